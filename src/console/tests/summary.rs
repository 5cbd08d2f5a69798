//! The summary's four answers, and what turns each good one bad.

use quorate_model::approval::Remark;
use quorate_model::loss::LossAssessment;
use quorate_model::message::Message;
use quorate_model::route::{RouteState, RouteStatus};
use quorate_model::state::{ClusterState, Maker};
use quorate_presentation::next_step::Target;

use super::*;
use crate::model::Screen;

/// The healthy cluster with a PgBouncer on each of three nodes.
fn pooled(states: [RouteState; 3]) -> ClusterView {
    let mut view = fixtures::pay_ledger();
    let route = |(node, state): (&quorate_model::view::NodeView, RouteState)| RouteStatus {
        name: "pooler".into(),
        kind: "pgbouncer".into(),
        node: Some(node.node.clone()),
        state,
        why: if state == RouteState::Failed {
            "connection refused".into()
        } else {
            Message::default()
        },
    };
    view.routes = view.nodes.iter().zip(states).map(route).collect();
    if states.contains(&RouteState::Failed) {
        view.state = ClusterState::Degraded;
    }
    view
}

#[test]
fn dead_poolers_turn_the_first_answer_bad_on_the_cluster_screen_and_in_the_war_room() {
    use RouteState::{Failed, Routed, Unknown};
    for (states, answer) in [
        ([Routed; 3], "Applications can write to pg-dub-1"),
        ([Routed, Failed, Routed], "Some applications cannot write"),
        ([Failed; 3], "Applications cannot write"),
        ([Unknown; 3], "the routes are not tested"),
    ] {
        for screen in [Screen::Cluster, Screen::WarRoom] {
            let m = Model { screen, ..model((80, 24), &[pooled(states)]) };
            assert_shows(&m, answer);
            assert_eq!(text(&m).contains("start or repair PgBouncer"), states.contains(&Failed));
        }
    }
    assert_shows(&model((80, 24), &[pooled([Failed; 3])]), "connection refused");
}

#[test]
fn a_pooler_that_stays_paused_is_named_as_the_cause() {
    let m = model((80, 24), &[pooled([RouteState::Paused; 3])]);
    for words in ["Applications cannot write", "is still paused on", "resume PgBouncer"] {
        assert_shows(&m, words);
    }
}

#[test]
fn the_war_room_marks_the_next_primary_although_it_has_no_upstream() {
    let mut view = fixtures::failing_over();
    view.nodes[1].verdict = quorate_model::state::Verdict::Degraded;
    assert_shows(
        &Model { screen: Screen::WarRoom, ..model((160, 48), &[view]) },
        "━ next primary ━",
    );
}

#[test]
fn a_silent_standby_that_still_streams_has_lost_only_its_agent() {
    use quorate_model::Span;
    use quorate_model::reason::*;
    use quorate_model::state::Verdict;
    for (seconds, words) in [(3, "pg-dub-2 is unreachable"), (11, "agent of pg-dub-2 is silent")] {
        let mut view = fixtures::pay_ledger();
        let (node, age) = (&mut view.nodes[1], Some(Span::secs(seconds)));
        (node.verdict, node.heartbeat_age) = (Verdict::Failed, age);
        node.reason = NodeReason::Silent { age, seeing: 0, observers: 3 };
        let list = vec![Problem::Node { node: node.node.clone(), verdict: node.verdict }];
        (view.state, view.reason) = (ClusterState::Degraded, StateReason::Unwell { list });
        assert_shows(&model((80, 24), &[view]), words);
    }
}

#[test]
fn a_failed_probe_or_a_hold_is_not_called_nothing() {
    assert_shows(&model((80, 24), &[fixtures::pay_ledger()]), "Nothing is wrong");
    let mut probed = fixtures::pay_ledger();
    let probe =
        serde_json::json!({"name": "checkout", "kind": "http", "state": "failed", "why": "503"});
    probed.probes.push(serde_json::from_value(probe).unwrap());
    assert_shows(&model((80, 24), &[probed]), "Probe checkout: failed");
}

#[test]
fn an_unknown_loss_stays_in_the_summary_after_the_failover() {
    let mut view = fixtures::verified();
    let run = view.run.as_mut().unwrap();
    run.ended = Some(view.made);
    assert_shows(&model((80, 24), std::slice::from_ref(&view)), "None lost in the failover");
    view.run.as_mut().unwrap().rpo = Some(LossAssessment::unknown("asynchronous"));
    assert_shows(&model((80, 24), &[view]), "The last writes before the failover may be lost");
}

fn next_for(name: &str, permissions: &str, view: &ClusterView) -> (String, Option<Target>) {
    let mut m = model((80, 24), std::slice::from_ref(view));
    m.doors[0].who = name.into();
    feed(&mut m, 0, Event::Permissions(0, permissions.into()));
    let next = m.next_step().unwrap();
    (next.text.split(" the ").next().unwrap().to_owned(), next.command)
}

#[test]
fn each_user_is_told_their_own_next_step() {
    const ALL: &str = "plan,operate,approve,execute,execute-approved";
    let mut view = guided::awaiting_approval();
    let waits = |text: &str| (text.to_owned(), None);
    assert_eq!(next_for("admin-2", ALL, &view), ("You: approve".into(), Some(Target::Approve)));
    assert_eq!(
        next_for("sre-lead", ALL, &view),
        waits("Waiting for admin-2 or oncall-ab to approve")
    );

    let approval = Remark { by: "admin-2".into(), at: view.made, text: "ok".into() };
    view.approvals.request.as_mut().unwrap().approvals.push(approval);
    assert_eq!(next_for("admin-2", ALL, &view), waits("Waiting for sre-lead to execute"));
    assert_eq!(next_for("sre-lead", ALL, &view), ("You: execute".into(), Some(Target::Execute)));
    assert_eq!(next_for("planner", "plan", &view), waits("Waiting for an operator to execute"));
}

#[test]
fn a_run_that_does_not_lead_to_the_pending_plan_does_not_hide_it() {
    let mut view = guided::with_runbook(Some(0));
    assert_eq!(
        next_for("admin-2", "plan,approve", &view).1.unwrap(),
        Target::Runbook(Some("1".into()))
    );
    view.runbooks.runs[0].steps.retain(|step| step.id != "switchover");
    assert_eq!(next_for("admin-2", "plan,approve", &view).1.unwrap(), Target::Approve);
}

#[test]
fn without_a_plane_the_last_step_stays_and_is_marked_stale() {
    let before = guided::with_runbook(Some(1));
    let mut m = model((80, 24), std::slice::from_ref(&before));
    keys(&mut m, &letters("8"));
    let source = Maker::Agent(before.nodes[0].node.clone());
    let of_agent = ClusterView { source, records: vec![], runbooks: Default::default(), ..before };
    feed(&mut m, 300, Event::View(0, Box::new(of_agent)));
    assert_shows(&m, "STALE");
    assert_shows(&m, "Step 2 of 4");
    assert_eq!(m.focused_command(), None);
}

#[test]
fn only_a_healthy_idle_cluster_keeps_its_lsn_for_a_moment() {
    use quorate_model::state::ClusterState::{Degraded, Healthy};
    for (ms, bytes, state, is_kept) in [
        (1, 200, Healthy, true),
        (5_000, 200, Healthy, false),
        (1, 9_000, Healthy, false),
        (1, 200, Degraded, false),
    ] {
        let mut view = fixtures::pay_ledger();
        let mut m = table((80, 24), view.clone());
        (view.made.0, view.state) = (view.made.0 + ms, state);
        let position = &mut view.nodes[0].report.as_mut().unwrap().resource.position;
        position.lsn.0 += bytes;
        let newest = position.lsn.to_string();
        feed(&mut m, 1, Event::View(0, Box::new(view)));
        assert_eq!(!text(&m).contains(&newest), is_kept, "{ms} ms, {bytes} B, {state:?}");
    }
}
