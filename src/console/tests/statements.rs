//! Statements on the screens that must not be false or contradict each other.

use quorate_model::observation::Certificate;
use quorate_model::state::Verdict;
use quorate_model::{Epoch, Lsn, Span};

use super::*;

const WIDE: (u16, u16) = (160, 48);

fn screen(size: (u16, u16), view: ClusterView) -> String {
    text(&table(size, view))
}

fn row<'a>(screen: &'a str, name: &str) -> Vec<&'a str> {
    let table = screen.lines().skip_while(|line| !line.contains("NODE "));
    let line = table.filter_map(|line| line.split('│').nth(1)).find(|cells| cells.contains(name));
    line.unwrap().split_whitespace().collect()
}

/// The Cluster screen with its details open.
fn details(view: ClusterView) -> Model {
    let mut model = model(WIDE, &[view]);
    keys(&mut model, &letters(" "));
    model
}

/// Appends an event that happened a minute ago.
fn record(view: &mut ClusterView, kind: &str, text: &str, data: serde_json::Value) {
    let last = view.records.last().unwrap();
    let mut record = last.record.clone();
    (record.kind, record.text, record.data) = (kind.into(), text.into(), data);
    (record.at, record.wall, record.epoch) =
        (Timestamp(1), WallTime(fixtures::NOW.0 - 60_000), view.epoch);
    view.records.push(quorate_audit::seal(last.number + 1, &last.hash.clone(), record));
    view.record_count += 1;
}

#[test]
fn the_node_table_has_the_columns_of_a_replication_overview() {
    let cells = "◇ pg-dub-2 standby ✓ streaming 41 7/3A01F2C8 quorum 96 KiB <2 s";
    assert_eq!(row(&screen((80, 24), fixtures::pay_ledger()), "pg-dub-2").join(" "), cells);
    let wide = screen(WIDE, fixtures::pay_ledger());
    assert!(row(&wide, "pg-dub-2").contains(&"pg-dub-2:5432"), "{wide}");
}

#[test]
fn a_primary_that_is_not_adopted_yet_is_shown_as_primary_without_a_position() {
    let mut view = fixtures::pay_ledger();
    (view.primary, view.last_primary) = (None, None);
    view.nodes[1].verdict = Verdict::Degraded;
    let report = view.nodes[1].report.as_mut().unwrap();
    (report.beside, report.resource.position.lsn) = ("primary".into(), Lsn(0));
    let screen = screen((80, 24), view);
    assert_eq!(row(&screen, "pg-dub-2").join(" "), "▌◇ pg-dub-2 primary ◐ unmanaged <2 s");
}

#[test]
fn a_change_of_primary_without_a_plan_is_the_last_change() {
    let mut view = fixtures::pay_ledger();
    view.epoch = Epoch(43);
    record(&mut view, "role", "pg-dub-1 resumed as primary", serde_json::Value::Null);
    view.records.last_mut().unwrap().record.actor = "pg-dub-1".into();
    assert_shows(&details(view), "last change: pg-dub-1 resumed as primary · noticed 1 min");
}

#[test]
fn the_newest_state_change_is_marked_in_the_diagram() {
    let mut view = fixtures::pay_ledger();
    let node = serde_json::json!({"node": "pg-dub-1", "from": "suspect", "to": "healthy"});
    record(&mut view, "verdict", "pg-dub-1: suspect → healthy", node);
    let cluster = serde_json::json!({"from": "DEGRADED", "to": "HEALTHY"});
    record(&mut view, "state", "cluster: DEGRADED → HEALTHY", cluster);
    let mut model = model(WIDE, &[view]);
    assert!(!text(&model).contains("routine"));
    keys(&mut model, &[KeyCode::Enter, KeyCode::Enter]);
    let node = text(&model);
    assert!(
        node.contains("[healthy]") && node.contains("suspect → healthy at 03:11:49Z"),
        "{node}"
    );
}

#[test]
fn a_read_only_user_is_not_asked_to_act() {
    let mut model = model(WIDE, &[fixtures::ledger_us()]);
    assert_shows(&model, "You: execute");
    model.doors[0].access = Access::ReadOnly;
    assert_shows(&model, "Waiting for an operator to execute");
    assert_eq!(model.focused_command(), None);
    assert!(
        !text(&model).contains("► NEXT") && !text(&model).contains("[Execute"),
        "{}",
        text(&model)
    );
}

#[test]
fn after_a_failover_the_summary_says_that_the_former_primary_is_fenced() {
    let screen = screen((80, 24), fixtures::verified());
    let summary: Vec<_> = screen.lines().take(5).flat_map(str::split_whitespace).collect();
    assert!(summary.join(" ").contains("pg-dub-1 is down, and fenced"), "{screen}");
    assert!(row(&screen, "pg-dub-1").contains(&"ex-primary"), "{screen}");
}

#[test]
fn a_line_that_does_not_fit_ends_with_an_ellipsis() {
    let screen = text(&model((72, 24), &[fixtures::failing_over()]));
    let line = screen.lines().find(|line| line.contains("steady ━")).unwrap();
    assert!(line.ends_with("…│"), "{screen}");
}

#[test]
fn a_certificate_that_outlasts_the_clock_has_only_a_date() {
    let (what, until) = ("own".to_owned(), WallTime(67_090_118_400_000));
    let certificate = Certificate { what, until, left: Span(u64::MAX), lifetime: Span(u64::MAX) };
    assert!(certificate.ends("db1").contains("db1 expires at 4096-01-01"));
}

#[test]
fn a_failing_channel_is_named_with_its_cause_and_its_columns_line_up() {
    use quorate_model::notification::{ChannelState, ChannelStatus, FailedDelivery};
    let mut view = fixtures::pay_ledger();
    let (event, error) = ("incident".into(), "no answer within 10 s".into());
    let failed =
        FailedDelivery { at: view.made, record: 7, event, attempts: 5, error, skipped: false };
    let (name, kind, state) = ("pager".into(), "pagerduty".into(), ChannelState::Suspended);
    view.channels =
        vec![ChannelStatus { name, kind, state, failures: vec![failed], ..Default::default() }];
    let mut model = model((80, 24), &[view]);
    command(&mut model, 0, "notifications");
    let screen = text(&model);
    let column = |word| screen.lines().find_map(|line| line.find(word)).unwrap();
    assert_eq!(column("STATE"), column("suspended"), "{screen}");
    assert!(
        screen.contains("do not reach pager") && screen.contains("record 7: no answer"),
        "{screen}"
    );
}

#[test]
fn a_restore_is_not_shown_as_a_failover() {
    use quorate_model::plan::{Plan, PlanKind};
    let restore = Some(quorate_model::restore::Restore {
        to_time: WallTime(0),
        accepts_end: false,
        accepts_gap: false,
        timeline: 41,
        new_timeline: 51,
        members: vec![],
    });
    let plan = Plan { kind: PlanKind::Restore, restore, ..fixtures::failover() };
    let title = "restore on pg-dub-2 to 1970-01-01 00:00:00Z";
    let pending = ClusterView { plan: Some(plan.clone()), ..fixtures::pay_ledger() };
    let summary = quorate_presentation::headline::yours(&pending).to_string();
    assert!(summary.contains(title), "{summary}");

    let (mut running, mut ended) = (fixtures::failing_over(), fixtures::verified());
    let suggests = |view: &ClusterView| {
        let library = quorate_runbook::Library::load(None).unwrap();
        library.summaries(Some(view)).iter().any(|runbook| runbook.suggested)
    };
    assert!(suggests(&running));
    for view in [&mut running, &mut ended] {
        view.run.as_mut().unwrap().body = plan.clone();
    }
    assert!(!suggests(&running), "the cluster is stopped on purpose");
    let (running, ended) = (screen(WIDE, running), text(&details(ended)));
    assert!(
        running.contains("carrying out the restore") && !running.contains("41 → 42"),
        "{running}"
    );
    assert!(ended.contains(title), "{ended}");
}
