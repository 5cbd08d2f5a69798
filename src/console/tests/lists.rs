//! The lists of backups, jobs, links, revisions and incidents, and the export of a selection.

use crossterm::event::KeyCode::{Enter, Right};
use quorate_messages::CallRequest;
use quorate_model::backup::BackupTask;
use quorate_model::request::OperatorRequest;
use quorate_model::seal::Filter;

use super::*;

#[test]
fn the_help_finds_each_list() {
    for (word, name) in [
        ("backup", "backups"),
        ("job", "jobs"),
        ("link", "links"),
        ("revision", "config"),
        ("incidents", "incidents"),
    ] {
        let mut m = model((80, 24), &[fixtures::pay_ledger()]);
        keys(&mut m, &letters(&format!("?{word}")));
        assert_shows(&m, &format!(":{name} "));
    }
}

#[test]
fn without_a_plane_a_list_is_unknown_and_not_empty() {
    for name in [":backups", ":jobs", ":links"] {
        let mut m = model((80, 24), &[fixtures::no_plane()]);
        submit(&mut m, name);
        assert_shows(&m, "│ Unknown: no control plane");
    }
}

#[test]
fn a_first_backup_is_taken_from_the_empty_list_with_consent() {
    let mut m = model(
        (80, 24),
        &[ClusterView { backup: Some(Default::default()), ..fixtures::pay_ledger() }],
    );
    let asked = submit(&mut m, ":backups");
    answer(&mut m, asked, Ok(Found::Backups(vec![])));
    keys(&mut m, &[Enter]);
    choose(&mut m, "Take a full");
    assert_eq!(keys(&mut m, &[Enter]), []);
    let request = OperatorRequest::Backup { task: BackupTask::Full, node: None };
    assert_eq!(
        sent(keys(&mut m, &[Right, Enter])),
        Change::Call(CallRequest::Operate(request).into())
    );
}

#[test]
fn an_export_names_exactly_its_records_or_is_refused() {
    let filter = Filter::exactly(vec![4, 5, 9, 160]).unwrap();
    assert_eq!((filter.records, filter.also), (Some((4, 5)), vec![9, 160]));
    assert!(Filter::exactly((1..5_000).collect()).is_ok());
    assert!(Filter::exactly((1..5_000).step_by(2).collect()).is_err());
}
