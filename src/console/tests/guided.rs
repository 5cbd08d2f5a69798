//! The Runbook and Approvals screens, and the commands typed on them.

use std::path::Path;

use quorate_access::Verdict;
use quorate_model::Span;
use quorate_model::approval::{ApprovalsView, Remark, RequestView, Review, break_glass_digest};
use quorate_model::runbook::{RunbookRequest, StepInput, StepRef};
use quorate_runbook::{Facts, Library, Runbook, Runs};

use super::*;
use crate::model::Screen;

const RUNBOOK: &str = "id: patching
title: Patch the primary's host
when: cluster.writable
contacts: [database on-call]
steps:
  - {id: backup, task: Confirm that a recent backup exists.}
  - {id: announce, notify: 'The primary of ${cluster.id} will change.'}
  - {id: switchover, move: {kind: switchover}, help: No commit is lost.}
  - {id: watch, check: {that: cluster.writable, for: 5m, timeout: 30m}}
";

/// A switchover that `sre-lead` requested and that needs one approval.
pub(super) fn awaiting_approval() -> ClusterView {
    let mut view = fixtures::ledger_us();
    let request = RequestView {
        plan: view.plan.as_ref().unwrap().digest(),
        workflow: Some("manual_failover".into()),
        required: 1,
        requested_by: Some("sre-lead".into()),
        reason: "kernel update, CHG-4471".into(),
        expires: view.made + Span::secs(161),
        approvals: vec![],
        eligible: vec!["admin-2".into(), "oncall-ab".into()],
        changes: vec![],
        blocked: None,
        replaces: None,
    };
    view.approvals =
        ApprovalsView { configured: true, request: Some(request), ..ApprovalsView::default() };
    view
}

/// The same cluster with a runbook; `sre-lead` has done this many steps of it, if it is started.
pub(super) fn with_runbook(steps_done: Option<usize>) -> ClusterView {
    let mut view = awaiting_approval();
    let library = Library::of([Runbook::parse(Path::new("patching.yaml"), RUNBOOK).unwrap()]);
    let facts = Facts {
        view: &view,
        approvals: &view.approvals,
        verification: &[],
        wall: view.made,
        sends_messages: false,
        others_in_failed_region: 0,
        links: &[],
        probes: &[],
    };
    let mut runs = Runs::default();
    if let Some(steps) = steps_done {
        runs.start("sre-lead", library.get("patching").unwrap(), &Default::default(), facts)
            .unwrap();
        runs.note("sre-lead", 1, "payments told\x1b[2J\nFAKE ROW", view.made).unwrap();
        for _ in 0..steps {
            let at = runs.view(facts)[0].step_ref().unwrap();
            runs.input("sre-lead", &at, &StepInput::Done { note: String::new() }, facts).unwrap();
            runs.advance(facts);
        }
    }
    (view.runbooks.runs, view.runbooks.available) =
        (runs.view(facts), library.summaries(Some(&view)));
    view
}

#[test]
fn the_cluster_screen_offers_a_runbook_and_one_without_parameters_starts_at_once() {
    let mut m = model((80, 24), &[with_runbook(None)]);
    assert!(text(&m).contains("Follow the runbook “Patch the primary's host"), "{}", text(&m));
    press(&mut m, 0, KeyCode::Char('8'));
    let start = RunbookRequest::Start { runbook: "patching".into(), params: Default::default() };
    assert_eq!(sent(press(&mut m, 1_600, KeyCode::Enter)), Change::Runbook(start));
    let mut m = model((80, 24), &[with_runbook(None)]);
    let Change::Runbook(RunbookRequest::Start { params, .. }) =
        sent(command(&mut m, 300, "start patching ticket=CHG 4471 node=a"))
    else {
        panic!()
    };
    assert_eq!((params["ticket"].as_str(), params["node"].as_str()), ("CHG 4471", "a"));
}

#[test]
fn a_command_applies_to_the_step_that_was_shown_when_typing_began() {
    let mut m = model((80, 24), &[with_runbook(Some(0))]);
    assert_eq!(command(&mut m, 0, "done"), [], "the run was not on the screen");
    assert_eq!(m.place(), Screen::Runbook);
    write(&mut m, 500, ":done ok");
    feed(&mut m, 800, Event::View(0, Box::new(with_runbook(Some(1)))));
    let at = StepRef { run: 1, step: "backup".into(), attempt: 1 };
    let expected = RunbookRequest::Step { at, input: StepInput::Done { note: "ok".into() } };
    assert_eq!(sent(press(&mut m, 900, KeyCode::Enter)), Change::Runbook(expected));
    assert!(text(&m).contains(r"payments told\u{1b}[2J\nFAKE ROW"), "{}", text(&m));
}

#[test]
fn an_approval_signs_the_plan_that_was_shown_when_typing_began() {
    let view = awaiting_approval();
    let shown = view.plan.as_ref().unwrap().digest();
    let mut m = model((80, 24), std::slice::from_ref(&view));
    assert_eq!(command(&mut m, 0, "approve ok"), [], "the plan was not on the screen");
    assert_eq!(m.place(), Screen::Approvals);
    assert_eq!(command(&mut m, 400, "approve"), [], "a reason is required");
    write(&mut m, 800, ":approve ok");
    let mut replaced = view;
    replaced.plan.as_mut().unwrap().number += 1;
    feed(&mut m, 1_100, Event::View(0, Box::new(replaced)));
    let change = sent(press(&mut m, 1_200, KeyCode::Enter));
    assert!(
        matches!(change, Change::Decide { verdict: Verdict::Approve, plan, .. } if plan == shown)
    );
}

#[test]
fn an_approver_confirms_having_read_changes_that_do_not_fit() {
    let mut view = awaiting_approval();
    let changes = (0..19).map(|number| (format!("s{number}"), Some("1".into()))).collect();
    let plan = view.plan.as_mut().unwrap();
    plan.maintenance =
        Some(Box::new(quorate_model::maintenance::Maintenance { changes, ..Default::default() }));
    view.approvals.request.as_mut().unwrap().plan = plan.digest();
    let mut m = model((80, 24), &[view]);
    assert!(keys(&mut m, &[KeyCode::Enter, KeyCode::Enter]).is_empty());
    assert_shows(&m, "choose yes");
    let answers = [vec![KeyCode::Right, KeyCode::Enter], letters("read")].concat();
    assert!(keys(&mut m, &answers).is_empty());
    assert_shows(&m, "also what is out of view");
    assert!(!keys(&mut m, &[KeyCode::Enter]).is_empty());
}

#[test]
fn the_confirmation_asks_for_a_reason_and_opens_only_with_enough_approvals() {
    let mut view = awaiting_approval();
    let mut m = model((80, 24), std::slice::from_ref(&view));
    command(&mut m, 0, "execute");
    assert!(m.overlay.is_none() && text(&m).contains("needs 1 more approval"), "{}", text(&m));
    let approval = Remark { by: "admin-2".into(), at: view.made, text: "ok".into() };
    view.approvals.request.as_mut().unwrap().approvals.push(approval);
    let mut requester = model((80, 24), std::slice::from_ref(&view));
    requester.doors[0].who = "sre-lead".into();
    command(&mut requester, 0, "execute");
    assert_shows(&requester, "Type the name");
    feed(&mut m, 300, Event::View(0, Box::new(view)));
    command(&mut m, 300, "execute");
    assert!(
        text(&m).contains("Type your reason") && text(&m).contains("✓ approved"),
        "{}",
        text(&m)
    );
    write(&mut m, 600, "pg-iad-1");
    assert_eq!(press(&mut m, 1_800, KeyCode::Enter), [], "that was the reason");
    write(&mut m, 1_900, "pg-iad-1");
    let Change::Execute(proof) = sent(press(&mut m, 2_200, KeyCode::Enter)) else { panic!() };
    assert_eq!((proof.reason(), &proof.signed_digest()), ("pg-iad-1", proof.plan()));
}

#[test]
fn a_tall_confirmation_covers_the_summary_before_it_asks_for_a_larger_terminal() {
    let outcomes: Vec<bool> = (0..16)
        .map(|lines| {
            let mut view = fixtures::ledger_us();
            view.plan.as_mut().unwrap().blast_radius = vec!["clients reconnect".into(); lines];
            let mut m = model((80, 24), &[view]);
            command(&mut m, 0, "execute patching");
            write(&mut m, 1_500, "pg-iad-1");
            let shown = text(&m)
                .lines()
                .filter(|line| line.contains('┃') && line.contains("clients reconnect"))
                .count();
            let executed = !press(&mut m, 2_000, KeyCode::Enter).is_empty();
            assert!(!executed || shown == lines, "{lines} lines, of which {shown} are shown");
            executed
        })
        .collect();
    assert!(outcomes[7] && !outcomes[15], "{outcomes:?}");
}

#[test]
fn break_glass_signs_its_own_digest_and_its_review_shows_on_every_screen() {
    let mut view = awaiting_approval();
    view.plan.as_mut().unwrap().kind = quorate_model::plan::PlanKind::Failover;
    view.approvals.break_glass = vec!["oncall-ab".into()];
    let plan = view.plan.as_ref().unwrap().digest();
    let executed = Remark { by: "admin-2".into(), at: view.made, text: "alone".into() };
    view.approvals.reviews.push(Review { plan: plan.clone(), summary: String::new(), executed });
    let mut m = model((80, 24), &[view]);
    for screen in Screen::ALL {
        m.screen = screen;
        assert!(text(&m).lines().next().unwrap().contains("BREAK-GLASS"), "{screen:?}");
    }
    command(&mut m, 0, "break-glass now");
    write(&mut m, 1_500, "pg-iad-1");
    let Change::Execute(proof) = sent(press(&mut m, 2_000, KeyCode::Enter)) else { panic!() };
    assert_eq!(proof.signed_digest(), break_glass_digest(&plan));
}

fn with_review(mut view: ClusterView) -> ClusterView {
    let executed = Remark { by: "other".into(), at: view.made, text: "no approver awake".into() };
    view.approvals.reviews =
        vec![Review { plan: fixtures::failover().digest(), summary: "failover".into(), executed }];
    view
}

#[test]
fn what_is_signed_is_on_the_screen_whatever_was_scrolled_before() {
    let mut view = with_review(awaiting_approval());
    view.approvals.request.as_mut().unwrap().reason = "a long reason ".repeat(70);
    let mut m = model((80, 24), &[view]);
    m.scroll.insert((Screen::Approvals, "request"), 9);
    keys(&mut m, &[KeyCode::Char('a')]);
    assert_shows(&m, "Data loss");
    assert_shows(&m, "Read all");
    keys(&mut m, &[KeyCode::Esc]);
    assert!(command(&mut m, 2_000, "close-review fine").is_empty());
    assert_shows(&m, "no approver awake");
}

#[test]
fn an_earlier_success_stands_for_neither_a_rejection_nor_a_review_nor_the_present() {
    use quorate_model::approval::{Ending, PastRequest};
    let screen = |view: &ClusterView, screen| {
        text(&Model { screen, ..model((80, 24), std::slice::from_ref(view)) })
    };
    let mut view = fixtures::verified();
    view.run.as_mut().unwrap().ended = Some(view.made);
    assert!(screen(&with_review(view.clone()), Screen::Approvals).contains("review open"));
    view.approvals.history.push(PastRequest {
        plan: awaiting_approval().plan.unwrap().digest(),
        summary: "switchover".into(),
        ending: Ending::Rejected,
        ended: Remark { by: "dba".into(), at: view.made + Span::secs(1), text: "not now".into() },
        approved_by: vec![],
    });
    let newest = screen(&view, Screen::Plan);
    assert!(
        newest.contains("rejected by dba: not now") && !newest.contains("VERIFIED"),
        "{newest}"
    );
    view.primary = None;
    let earlier = screen(&view, Screen::Run);
    assert!(earlier.contains("became primary") && earlier.contains("After"), "{earlier}");
}
