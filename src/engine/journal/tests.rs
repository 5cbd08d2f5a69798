//! Replays of a failover by the same build and by another, with and without a difference.

use quorate_model::fixtures::stepped_down;
use quorate_model::observation::NodeReport;
use quorate_model::topology::Strategy;

use super::*;
use crate::testing::World;

/// The journal of a failover's start, written by the build `one`, and the records that it made.
fn recording() -> (Vec<Entry>, Vec<Record>) {
    let mut world = World::steady(Strategy::Automatic);
    let mut writer = Writer::new("one");
    let reports = ["n1", "n2", "n3"].map(|node| NodeReport { sequence: 999, ..stepped_down(node) });
    let inputs = reports.into_iter().map(|report| Input::Report(Box::new(report)));
    let mut records = vec![];
    for (input, step) in
        [Input::Wakeup].into_iter().chain(inputs).chain([Input::Wakeup]).zip(1_u32..)
    {
        let (at, wall) = (Timestamp(world.now().0 + u64::from(step)), WallTime(step.into()));
        records.extend_from_slice(writer.handle(&mut world.engine, at, wall, input).records());
    }
    assert!(records.len() > 3, "{records:?}");
    (parse(Path::new("journal"), &writer.take().join("\n")).unwrap(), records)
}

/// Changes the last decision, as if other code had made it.
fn changed(change: impl FnOnce(&mut Option<Vec<Record>>)) -> Vec<Entry> {
    let mut entries = recording().0;
    let Some(Entry::Decided { digest, records, .. }) = entries.last_mut() else { panic!() };
    *digest = quorate_model::digest::digest_of(&"other");
    change(records);
    entries
}

fn history(replayed: &Replayed, recomputed: bool) -> Vec<Record> {
    let events = replayed.history.iter().filter(|event| event.recomputed == recomputed);
    events.map(|event| event.record.clone()).collect()
}

fn confirmed_views(entries: &[Entry]) -> usize {
    let views = views(entries, "two", &[WallTime(1), WallTime(5)]);
    assert_eq!(views.all.len(), 2);
    views.confirmed
}

#[test]
fn only_the_writing_build_must_reproduce_the_digests() {
    let (entries, records) = recording();
    let replayed = replay(&entries, "one", None);
    assert_eq!((replayed.differs, history(&replayed, false)), (None, records));

    let reworded = changed(|records| records.as_mut().unwrap()[0].text = "other words".into());
    assert_eq!(replay(&reworded, "one", None).differs, Some(WallTime(5)));
    let replayed = replay(&reworded, "two", None);
    assert_eq!((replayed.differs, replayed.reworded, confirmed_views(&reworded)), (None, 1, 2));
    assert_eq!(history(&replayed, false)[0].text, "other words");
}

#[test]
fn a_record_that_was_edited_under_its_digest_is_a_difference() {
    let edits: [fn(&mut Record); 2] = [|it| it.text.push('!'), |it| it.data["facts"] = 1.into()];
    for (edit, build) in edits.into_iter().zip(["one", "two"]) {
        let mut entries = recording().0;
        let Some(Entry::Decided { records: Some(all), .. }) = entries.last_mut() else { panic!() };
        edit(&mut all[0]);
        assert_eq!(replay(&entries, build, None).differs, Some(WallTime(5)));
    }
}

#[test]
fn a_replay_that_differs_shows_what_was_recorded() {
    let entries = changed(|records| records.as_mut().unwrap().truncate(1));
    let replayed = replay(&entries, "two", None);
    assert_eq!((replayed.differs, confirmed_views(&entries)), (Some(WallTime(5)), 1));
    assert_eq!(replayed.history.len(), 1);
    assert_eq!(history(&replayed, false), recording().1[..1]);
}

#[test]
fn a_journal_without_records_takes_them_from_the_audit_log_or_labels_the_replays() {
    let (mut entries, records) = (changed(|records| *records = None), recording().1);
    let replayed = replay(&entries, "two", None);
    assert_eq!((replayed.differs, confirmed_views(&entries)), (None, 1));
    assert_eq!(history(&replayed, true), records);

    let mut missing = MissingRecords::of(&mut entries);
    records.iter().for_each(|record| missing.offer(record.clone()));
    assert_eq!(history(&replay(&entries, "two", None), false), records);
    assert_eq!(confirmed_views(&entries), 2);
}
