//! A node's tabs: when they read, and which session a form terminates.

use crossterm::event::KeyCode::{End, Enter, Esc, Right, Up};
use quorate_health::Assessed as _;
use quorate_messages::CallRequest;
use quorate_model::finding;
use quorate_model::inspection::*;
use quorate_model::remedy::{Intervention, Remedy};
use quorate_model::sessions::{Doing, Owner};

use super::*;

fn sessions(started_us: i64, protected: Option<&str>) -> Result<Found, String> {
    let session = Backend {
        id: SessionId { pid: 41, started_us },
        query: "SELECT '\u{1b}[2J', hunter2".into(),
        protected: protected.map(Into::into),
        ..Backend::default()
    };
    Ok(Found::Node(Inspection::Activity(Activity {
        sessions: vec![session],
        ..Activity::default()
    })))
}

fn on_activity(protected: Option<&str>) -> Model {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    let asked = keys(&mut m, &[Enter, Enter, Right, Right]);
    assert_eq!(
        answer(&mut m, asked, sessions(7, protected)),
        Reading::Node("pg-dub-1".into(), Inquiry::Activity)
    );
    m
}

#[test]
fn a_form_terminates_the_session_that_it_was_opened_for() {
    let mut m = on_activity(None);
    assert_shows(&m, "SELECT '\\u{1b}[2J'");
    keys(&mut m, &[KeyCode::Tab, Enter]);
    choose(&mut m, "Terminate");
    // Meanwhile another session gets the pid.
    let asked = feed(&mut m, 3_000, Event::Tick);
    answer(&mut m, asked, sessions(8, None));
    let remedy = Remedy::Terminate(SessionId { pid: 41, started_us: 7 });
    let expected = Intervention { node: "pg-dub-1".into(), remedy, reason: "lock".into() };
    assert_eq!(sent(submit(&mut m, "lock")), Change::Call(CallRequest::Intervene(expected).into()));
}

/// `shop` has the most sessions, and `billing` has idle ones.
fn crowd() -> Activity {
    let session = |pid: i32| {
        let (application, user, state) = match pid {
            ..5 => ("billing", "bill", "idle"),
            5 => ("billing", "bill", "active"),
            _ => ("shop", "app", "active"),
        };
        Backend {
            id: SessionId { pid, started_us: 1 },
            application: application.into(),
            user: user.into(),
            client: format!("10.0.0.{}", pid % 2),
            state: state.into(),
            state_ms: Some(840_000),
            query: format!("SELECT {pid}"),
            ..Backend::default()
        }
    };
    Activity {
        sessions: (1..20).map(session).collect(),
        max_connections: 100,
        ..Activity::default()
    }
}

/// The console after Enter on the NEXT of a finding with this action.
fn after_next(action: finding::Action, found: Activity) -> Model {
    let mut view = fixtures::pay_ledger().assessed().into_owned();
    view.findings =
        vec![finding::Finding { action, ..finding::Code::ConnectionsFull.about("pg-dub-1") }];
    let mut m = model((80, 24), &[view]);
    let asked = keys(&mut m, &[Enter]);
    answer(&mut m, asked, Ok(Found::Node(Inspection::Activity(found))));
    m
}

fn remedy(commands: Vec<Command>) -> Remedy {
    match &sent(commands) {
        Change::Call(call) if let CallRequest::Intervene(asked) = &**call => asked.remedy.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn next_ends_the_idle_sessions_of_the_group_that_is_blamed_and_its_menu_limits_the_role() {
    let owner = Owner { application: "billing".into(), user: "bill".into() };
    let action =
        finding::Action::TerminateSessions { node: "pg-dub-1".into(), owner, state: Doing::Idle };
    let mut m = after_next(action, crowd());
    ["▌billing", "14:00", "Terminate 4 idle sessions of billing"]
        .into_iter()
        .for_each(|words| assert_shows(&m, words));
    let mut other = m.clone();
    let Remedy::TerminateSessions(selection) = remedy(submit(&mut m, "leak")) else { panic!() };
    assert_eq!(Vec::from_iter(selection.ids.iter().map(|id| id.0)), [1, 2, 3, 4]);

    keys(&mut other, &[Esc, Enter]);
    choose(&mut other, "Limit the connections of bill");
    keys(&mut other, &[KeyCode::Backspace, Enter]);
    assert_eq!(
        remedy(submit(&mut other, "leak")),
        Remedy::LimitRole { role: "bill".into(), limit: 2, shown: -1 }
    );
}

#[test]
fn one_key_regroups_and_a_lock_queue_opens_as_its_tree() {
    let mut m = after_next(finding::Action::Manual, crowd());
    for words in ["▌shop", "10.0.0.1", "BY WAIT EVENT", "SELECT ?", "SESSION 1 ", "BY APPLICATION"]
    {
        assert_shows(&m, words);
        keys(&mut m, &[KeyCode::Char('v')]);
    }
    let mut queue = crowd();
    queue.sessions[8].blocked_by = vec![3];
    let m = after_next(
        finding::Action::Manual,
        Activity { sessions: lock_tree(queue.sessions), ..queue },
    );
    assert_shows(&m, "└ 9");
}

#[test]
fn a_prepared_transaction_has_no_default_outcome() {
    let prepared = Prepared { gid: "order-7".into(), xid: 900, blocks: 3, ..Prepared::default() };
    let action = finding::Action::FinishPrepared { node: "pg-dub-1".into() };
    let mut m = after_next(action, Activity { prepared: vec![prepared], ..crowd() });
    keys(&mut m, &[Enter]);
    assert_shows(&m, "coordinator knows");
    keys(&mut m, &[Up, Enter]);
    assert_shows(&m, "Roll back order-7");
    let request = format!("{:?}", sent(submit(&mut m, "it has aborted")));
    assert!(
        request.contains(r#"Finish { gid: "order-7", xid: 900, commits: false }"#),
        "{request}"
    );
}

#[test]
fn a_protected_session_has_no_form() {
    let mut m = on_activity(Some("it is replication"));
    keys(&mut m, &[Enter]);
    assert_shows(&m, "Terminate (they must all stay)");
    keys(&mut m, &[Esc, KeyCode::Tab, Enter, Enter]);
    assert_shows(&m, "Terminate (it is replication)");
}

#[test]
fn a_tab_reads_only_while_it_is_open_and_keeps_nothing_out_of_date() {
    let mut m = on_activity(None);
    assert_eq!(feed(&mut m, 2_000, Event::Tick), []);
    let mut failing = m.clone();
    let asked = feed(&mut failing, 2_900, Event::Tick);
    assert_eq!(feed(&mut failing, 9_000, Event::Tick), []);
    answer(&mut failing, asked, Err("no answer".into()));
    assert!(!text(&failing).contains("hunter2"));

    keys(&mut m, &[Esc]);
    assert_eq!(feed(&mut m, 9_000, Event::Tick), []);
    assert!(!format!("{m:?}").contains("hunter2"));
    assert_eq!(submit(&mut m, "7:activity"), []);
}

#[test]
fn a_log_follows_its_end_unless_a_line_is_selected() {
    let log = |end: u64| {
        Ok(Found::Node(Inspection::Log(LogTail {
            lines: (0..=end).map(|at| (at, format!("line {at}."))).collect(),
            ..LogTail::default()
        })))
    };
    let mut m = on_activity(None);
    let asked = keys(&mut m, &[Right]);
    answer(&mut m, asked, log(100));
    for (ms, key, end, shown) in [(3_000, Up, 200, "line 99."), (6_000, End, 300, "line 300.")] {
        keys(&mut m, &[key]);
        let asked = feed(&mut m, ms, Event::Tick);
        answer(&mut m, asked, log(end));
        assert_shows(&m, shown);
    }
}

#[test]
fn settings_that_differ_come_first_and_an_unread_node_is_named() {
    use quorate_model::drift::{Setting, Settings};
    let with = |work_mem: &str| {
        let values = [("fsync", "on"), ("work_mem", work_mem)]
            .map(|(name, value)| (name.into(), Setting::Text(value.into())));
        Ok(Settings {
            sections: [("postgresql".into(), values.into())].into(),
            ..Settings::default()
        })
    };
    let mut m = on_activity(None);
    let asked = keys(&mut m, &[Right; 4]);
    answer(
        &mut m,
        asked,
        Ok(Found::Settings(vec![
            ("pg-dub-1".into(), with("1")),
            ("b".into(), with("2")),
            ("c".into(), Err("down".into())),
        ])),
    );
    ["▌work_mem", "b: 2", "c: down", "1 difference with 1 other node"]
        .into_iter()
        .for_each(|words| assert_shows(&m, words));
}

#[test]
fn a_node_with_a_problem_is_not_called_healthy() {
    let mut view = fixtures::pay_ledger().assessed().into_owned();
    view.findings = vec![quorate_model::finding::Code::ArchiveFailing.about("pg-dub-1")];
    let mut m = model((80, 24), &[view]);
    keys(&mut m, &[KeyCode::Tab, Enter, Enter]);
    assert!(text(&m).lines().nth(2).unwrap().contains("DEGRADED"), "{}", text(&m));
}
