//! The typed facts of a real sequence of records, and the lines that are written from them.

use quorate_model::event::EventFacts;
use quorate_model::record::Record;
use quorate_presentation::events;

use crate::Fault;
use crate::region_tests::node;
use crate::testing::warm_cluster;

/// The records of a cluster that forms, loses its primary and fails over.
fn failover() -> Vec<Record> {
    let mut world = warm_cluster(&[3], "").world();
    let primary = world.durable().holder.as_ref().unwrap().node.to_string();
    world.inject(&Fault::PowerOff(node(&primary)));
    world.reach("the failover", |world| world.durable().last_run.is_some());
    world.records.iter().map(|(_, record)| record.clone()).collect()
}

#[test]
fn a_record_without_facts_is_read_from_its_sentence_with_the_same_result() {
    let typed = failover().into_iter().filter(|record| record.data.get("facts").is_some());
    let mut kinds = std::collections::BTreeSet::new();
    for record in typed {
        let mut old = record.clone();
        old.data.as_object_mut().unwrap().remove("facts");
        assert_eq!(old.facts(), Some(record.facts().unwrap()), "{}", record.text);
        kinds.insert(record.kind);
    }
    assert!(["outcome", "state", "verdict"].iter().all(|kind| kinds.contains(*kind)), "{kinds:?}");
}

#[test]
fn the_line_of_a_failover_comes_from_its_facts_and_not_from_its_sentence() {
    let is_end = |record: &Record| matches!(record.facts(), Some(EventFacts::PlanEnded(_)));
    let mut end = failover().into_iter().find(is_end).unwrap();
    end.text.clear();
    let line = events::line(&end);
    assert!(
        line.starts_with("Writes are back after ") && line.ends_with(", no data lost"),
        "{line}"
    );
}
