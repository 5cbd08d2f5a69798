//! The Drill, War room, Auditor and Incident screens, and replay.

use quorate_model::Span;
use quorate_model::drill::{DrillInput, DrillProgress};
use quorate_model::history::{History, Newest, Overview};
use quorate_model::incident::{Incident, IncidentRecords, IncidentRequest, IncidentStatus, Outage};
use quorate_model::record::ChainVerdict;
use quorate_model::state::ClusterState;

use super::*;
use crate::event::{Found, Reading};
use crate::input::command::Action;
use crate::model::Screen;

fn incident() -> Incident {
    Incident {
        id: "inc-7".into(),
        cluster: "orders-eu".into(),
        drill: None,
        title: "ord-fra-1 failed".into(),
        declared_by: None,
        status: IncidentStatus::Open,
        severity: ClusterState::Critical,
        commander: Some("maria".into()),
        records: IncidentRecords { first: 1, last: 3, last_hash: "h".into(), later: vec![] },
        opened: WallTime(fixtures::NOW.0 - 80_000),
        acknowledged: None,
        resolved: None,
        application_outages: vec![],
        outage_is_lower_bound: false,
        diverged: vec![],
        outages: vec![Outage { from: WallTime(fixtures::NOW.0 - 83_000), until: None }],
        loss: None,
        plans: vec![],
        runs: vec![],
        review: None,
        saved_wal: vec![],
        partial_outages: vec![],
    }
}

fn in_trouble() -> ClusterView {
    let mut view = fixtures::orders_eu();
    view.incidents.recent = vec![incident()];
    view
}

fn answer(model: &mut Model, ms: u64, commands: Vec<Command>, found: Found) -> Vec<Command> {
    let [Command::Read(_, reading)] = &commands[..] else { panic!("{commands:?}") };
    feed(model, ms, Event::Read(reading.clone(), Ok(Box::new(found))))
}

#[test]
fn the_war_room_hides_names_sends_nothing_and_admits_stale_data() {
    let mut m = model((80, 24), &[in_trouble()]);
    write(&mut m, 0, "7");
    appearance::snapshot("war_room".into(), text(&m));
    assert!(!text(&m).contains("maria") && !text(&m).contains("oncall-ab"));
    write(&mut m, 100, "H");
    assert!(text(&m).contains("maria"), "{}", text(&m));
    for action in Action::ALL.iter().filter(|action| action.is_mutating()) {
        let mut m = m.clone();
        assert_eq!(command(&mut m, 200, &format!("{} pg-pdx-1", action.name())), []);
        assert!(m.overlay.is_none() && text(&m).contains("sends no requests"), "{action:?}");
    }
    feed(&mut m, 9_000, Event::Tick);
    assert!(
        text(&m).contains(" UNKNOWN · ") && !text(&m).contains("without writes"),
        "{}",
        text(&m)
    );
}

#[test]
fn a_broken_audit_log_shows_on_every_screen() {
    let mut view = fixtures::pay_ledger();
    view.chain = ChainVerdict::Broken { how: "truncated".into() };
    let mut m = model((80, 24), &[view]);
    for screen in Screen::ALL {
        m.screen = screen;
        assert!(text(&m).contains("AUDIT BROKEN"), "{screen:?}");
    }
}

#[test]
fn an_auditor_starts_at_home_opens_an_incident_and_is_offered_no_action() {
    fn none<T>() -> Newest<T> {
        Newest { count: 0, items: vec![] }
    }
    let mut m = model((80, 24), &[]);
    feed(&mut m, 0, Event::May(0, Access::ReadOnly));
    feed(&mut m, 0, Event::Auditor);
    let asked = feed(&mut m, 0, Event::View(0, Box::new(in_trouble())));
    let asked: Vec<_> = asked.into_iter().filter(|command| *command != Command::Bell).collect();
    let history = History {
        from: fixtures::NOW,
        to: fixtures::NOW,
        reliability: Default::default(),
        incidents: Newest { count: 1, items: vec![incident()] },
        role_changes: none(),
        refusals: none(),
        drills: none(),
        runbook_runs: 0,
        runbooks_completed: 0,
        backups_verified: 0,
        accepted_losses: vec![(
            fixtures::NOW,
            "ann accepted the loss of audit records: restored".into(),
        )],
        jobs: Default::default(),
        overview: None,
    };
    let overview = Some(Box::new(Overview {
        changes: none(),
        last_drill: None,
        last_restore_test: Some((fixtures::NOW, true)),
        recovery_ms: Some(83_000),
        objective_ppm: None,
    }));
    let tested = History { overview, ..history.clone() };
    assert_eq!(answer(&mut m, 10, asked, Found::Summary(history)), [], "it is read once");
    appearance::snapshot("auditor".into(), text(&m));
    let mut other = m.clone();
    let asked = command(&mut other, 100, "auditor 2026-01-01 2026-01-31");
    let (from, to) = (WallTime(1_767_225_600_000), WallTime(1_769_904_000_000));
    assert!(
        matches!(&asked[..], [Command::Read(_, r)] if *r == Reading::Summary(Some(from), Some(to)))
    );
    assert!(!text(&other).contains("inc-7"), "another period's answer is not shown");
    answer(&mut other, 110, asked, Found::Summary(tested));
    assert_shows(&other, "if every host is lost, the restore takes 1 min 23 s");

    let asked = press(&mut m, 100, KeyCode::Enter);
    assert!(matches!(&asked[..], [Command::Read(_, Reading::Incident(Some(id)))] if id == "inc-7"));
    answer(&mut m, 110, asked, Found::Incident(incident(), in_trouble().records));
    assert!(text(&m).contains("1 min 23 s so far") && !text(&m).contains(":note"), "{}", text(&m));
    write(&mut m, 200, ":switchover");
    assert_shows(&m, "unavailable: this session is read-only");
}

#[test]
fn a_note_goes_to_the_incident_on_the_screen() {
    let mut m = model((80, 24), &[in_trouble()]);
    let asked = command(&mut m, 0, "incident");
    answer(&mut m, 300, asked, Found::Incident(incident(), vec![]));
    let note = IncidentRequest::Note { id: "inc-7".into(), text: "paged".into() };
    assert_eq!(command(&mut m, 400, "note paged"), [Command::Change(Change::Incident(note))]);
}

#[test]
fn a_replay_shows_the_past_and_the_present_and_cannot_act() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    let (steady, mut records) = (fixtures::pay_ledger(), quorate_audit::sample_chain(2));
    let at = [WallTime(fixtures::NOW.0 - 60_000), WallTime(fixtures::NOW.0 - 50_000)];
    records.iter_mut().zip(at).for_each(|(record, wall)| record.record.wall = wall);
    let then =
        ClusterView { made: at[1], cluster: steady.cluster.clone(), ..fixtures::orders_eu() };
    let all = vec![ClusterView { made: at[0], ..steady }, then];
    let views = quorate_engine::journal::Views { all, confirmed: 1 };
    let asked = press(&mut m, 0, KeyCode::Char('9'));
    answer(&mut m, 10, asked, Found::Replay(incident(), records, views));
    assert!(text(&m).contains("step 1 of 2") && !text(&m).contains("CRITICAL"), "{}", text(&m));
    assert!(!text(&m).contains("RECOMPUTED"));
    write(&mut m, 100, "]]");
    let shown = text(&m);
    assert!(
        shown.contains("step 2 of 2 · now: HEALTHY")
            && shown.contains("CRITICAL")
            && shown.contains("RECOMPUTED")
            && shown.contains('╔'),
        "{shown}"
    );
    assert!(command(&mut m, 200, "execute x").is_empty() && text(&m).contains("this is a replay"));
    press(&mut m, 900, KeyCode::Esc);
    assert_eq!(
        (m.place(), m.view().unwrap().made),
        (Screen::Incident, fixtures::pay_ledger().made)
    );
}

#[test]
fn drill_commands_reach_the_runner_only_during_a_drill() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    assert!(command(&mut m, 0, "hint").is_empty() && text(&m).contains("not playing a drill"));
    let question = Some(("What failed?".to_owned(), vec!["This".to_owned(), "That".to_owned()]));
    let instruction = "Look around".to_owned();
    let progress =
        DrillProgress { question, instruction, duration: Span::secs(600), ..Default::default() };
    feed(&mut m, 200, Event::Drill(Box::new(progress)));
    write(&mut m, 300, "2");
    assert!(text(&m).contains("DRILL Look around"), "{}", text(&m));
    assert!(command(&mut m, 400, "pick 3").is_empty() && text(&m).contains("from 1 to 2"));
    assert_eq!(command(&mut m, 700, "pick 2"), [Command::Drill(DrillInput::Pick(2))]);
    assert_shows(&m, "2  That");
}
