//! Menus and forms: what they reach, what they refuse, and what they are bound to.

use crossterm::event::KeyCode::{Down, Enter, Esc, Right};
use quorate_client::node_changes::NodeChange;
use quorate_model::Span;
use quorate_model::runbook::{Awaits, RunbookRequest, StepInput};

use super::*;
use crate::model::Screen;

fn cluster_menu(view: ClusterView) -> Model {
    let mut m = model((80, 24), &[view]);
    keys(&mut m, &letters("1m"));
    m
}

#[test]
fn a_standby_is_drained_from_its_menu_with_a_reason() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    keys(&mut m, &[Down, Enter]);
    choose(&mut m, "Drain");
    assert_eq!(submit(&mut m, ""), []);
    assert_shows(&m, "Reason is empty");
    assert_eq!(
        sent(submit(&mut m, "ディスク交換")),
        Change::Node(NodeChange::Drain, "pg-dub-2".into(), "ディスク交換".into())
    );
}

#[test]
fn settings_are_requested_from_a_form() {
    let mut m = cluster_menu(fixtures::pay_ledger());
    choose(&mut m, "Change PostgreSQL");
    submit(&mut m, "work_mem");
    assert_shows(&m, "expected NAME=VALUE");
    submit(&mut m, "=8MB DateStyle='iso -- dmy'");
    let Change::Propose(proposal) = sent(submit(&mut m, "it's a=b -- c")) else { panic!() };
    let changes = proposal.maintenance.unwrap().changes;
    assert_eq!((changes.len(), changes["datestyle"].as_deref()), (2, Some("iso -- dmy")));
    assert_eq!(proposal.reason, "it's a=b -- c");
}

#[test]
fn an_unavailable_item_gives_its_reason_and_opens_nothing() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    keys(&mut m, &[Enter]);
    assert_shows(&m, "Drain (it is the primary; switch over first)");
    choose(&mut m, "Drain");
    assert!(matches!(m.overlay, Some(Overlay::Menu(_))));

    feed(&mut m, 2_000, Event::Permissions(0, "plan".into()));
    keys(&mut m, &[Esc, Down, Enter]);
    assert_shows(&m, "Drain (your roles do not allow it)");
    assert_shows(&m, "Switch over to pg-dub-2…");
}

#[test]
fn a_hold_has_a_default_duration_and_checks_it() {
    let mut m = cluster_menu(fixtures::pay_ledger());
    choose(&mut m, "Hold");
    assert_eq!(submit(&mut m, "x"), []);
    assert_shows(&m, "expected a duration");
    keys(&mut m, &[KeyCode::Backspace, Enter]);
    assert_eq!(
        sent(submit(&mut m, "disk swap")),
        Change::Hold(Some(Span::secs(3_600)), "disk swap".into())
    );
}

#[test]
fn a_switchover_and_a_restore_only_request_a_plan() {
    let mut m = cluster_menu(fixtures::pay_ledger());
    choose(&mut m, "Switch over");
    keys(&mut m, &[Right, Enter]);
    let Change::Propose(proposal) = sent(submit(&mut m, "patching")) else { panic!() };
    assert_eq!((proposal.to.unwrap().as_str(), proposal.reason.as_str()), ("pg-fra-1", "patching"));

    let mut m =
        cluster_menu(ClusterView { backup: Some(Default::default()), ..fixtures::pay_ledger() });
    choose(&mut m, "Restore");
    submit(&mut m, "2026-01-02 03:04");
    assert_shows(&m, "expected a time with its zone");
    submit(&mut m, ":05Z");
    let Change::Propose(proposal) = sent(submit(&mut m, "dropped table")) else { panic!() };
    assert_eq!(proposal.restore.unwrap().to_time.seconds(), "2026-01-02 03:04:05Z");
}

#[test]
fn a_form_acts_on_the_plan_that_it_names() {
    for (label, input) in [("Approve", letters("ok")), ("Dismiss", vec![Right])] {
        let mut view = guided::awaiting_approval();
        let shown = view.plan.as_ref().unwrap().digest();
        let mut m = cluster_menu(view.clone());
        choose(&mut m, label);
        view.plan.as_mut().unwrap().number += 1;
        feed(&mut m, 3_000, Event::View(0, Box::new(view)));
        let (Change::Decide { plan, .. } | Change::Dismiss(plan)) =
            sent(keys(&mut m, &[input, vec![Enter]].concat()))
        else {
            panic!()
        };
        assert_eq!(plan, shown, "{label}");
    }
}

#[test]
fn a_held_enter_sends_nothing_from_any_screen() {
    for screen in Screen::ALL {
        let mut m = model((80, 24), &[guided::with_runbook(Some(0))]);
        (m.screen, m.screens.runbook.run) = (screen, Some(1));
        // The first repeat of a key comes late.
        for ms in [0].into_iter().chain((500..1_500).step_by(33)) {
            let commands = press(&mut m, ms, Enter);
            assert!(
                !commands.iter().any(|command| matches!(command, Command::Change(_))),
                "{screen:?}"
            );
        }
    }
}

#[test]
fn one_enter_finishes_a_task_that_has_been_on_the_screen() {
    let mut view = guided::with_runbook(Some(0));
    let current = view.runbooks.runs[0].current.as_mut().unwrap();
    (current.awaits, current.check) = (Awaits::Done, None);
    let mut m = model((80, 24), &[view]);
    write(&mut m, 0, "8");
    assert_eq!(press(&mut m, 500, Enter), []);
    assert_eq!(press(&mut m, 900, Enter), []);
    assert!(matches!(
        sent(press(&mut m, 1_700, Enter)),
        Change::Runbook(RunbookRequest::Step { input: StepInput::Done { .. }, .. })
    ));
}

#[test]
fn a_question_is_a_list_without_a_default() {
    let mut view = guided::with_runbook(Some(0));
    let current = view.runbooks.runs[0].current.as_mut().unwrap();
    (current.awaits, current.options) =
        (Awaits::Answer, vec!["Yes".into(), "No: switch back".into()]);
    let is_no = |commands| {
        matches!(
            sent(commands),
            Change::Runbook(RunbookRequest::Step {
                input: StepInput::Answer { option: 2, .. },
                ..
            })
        )
    };
    let mut m = model((80, 24), &[view]);
    assert_eq!(keys(&mut m, &[KeyCode::Char('8'), Enter, Enter, Enter, Enter]), []);
    assert!(is_no(keys(&mut m, &[KeyCode::Char('2'), Enter])));
    assert!(is_no(submit(&mut m, ":answer no")));
}

#[test]
fn the_filter_works_on_the_node_table() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    submit(&mut m, "/witness");
    assert_shows(&m, "/witness · 1 of 5");
    assert!(!text(&m).contains("◇ pg-fra-2"), "{}", text(&m));
}
