//! The life cycle of an approval request.

use quorate_engine::Input;
use quorate_model::approval::{ApprovalRequest, Ending};
use quorate_model::{WallTime, rules};

use super::*;

fn switchover(to: &str) -> Proposal {
    Proposal { to: Some(NodeId::new(to)), reason: "patching".into(), ..Proposal::default() }
}

fn last_ending(site: &Site) -> Ending {
    site.view().approvals.history.last().unwrap().ending
}

#[test]
fn a_plan_runs_only_after_another_user_has_approved_it() {
    let mut site = Site::manual();
    let plan = site.propose("ann", switchover("node-2")).unwrap();
    assert_eq!(site.records(rules::APPROVAL_REQUESTED)[0].data["notify"][0], "bob");
    assert_refused(site.execute("ann", &plan), "needs 1 approval and has 0");
    assert_refused(site.approve("ann", &plan), "ann requested plan");
    assert_refused(site.approve("olga", &plan), "no role that an approval workflow allows");
    site.approve("bob", &plan).unwrap();
    assert_refused(site.approve("bob", &plan), "each key counts once");
    assert_refused(site.execute("bob", &plan), "own approval does not count");
    assert_refused(site.execute("pat", &plan), "continuity:trigger_manual_failover");
    assert_refused(site.propose("olga", switchover("node-3")), "which a new plan would discard");
    site.pass(Span::secs(5));
    assert!(site.view().run.is_none(), "an approval starts nothing");

    site.execute("olga", &plan).unwrap();
    assert_eq!(site.outcome(&plan), Outcome::Verified);
    let names = "requested by ann, approved by bob, executed by olga";
    assert_eq!(site.view().run.unwrap().authority.unwrap().to_string(), names);
    assert!(site.records(rules::EXECUTED)[0].text.contains(names));
    assert_eq!(site.records(rules::REQUEST_REFUSED).len(), 7, "every refusal is audited");
}

#[test]
fn accepting_data_loss_does_not_give_a_switchover_the_emergency_approvers() {
    let mut site = Site::manual();
    let flagged = Proposal { accept_unknown_loss: true, ..switchover("node-2") };
    assert_refused(site.propose("ann", flagged), "only to a failover or resume");
}

#[test]
fn a_signature_is_submitted_only_by_its_signer_and_counts_only_for_its_plan() {
    let mut site = Site::manual();
    let old = site.propose("ann", switchover("node-2")).unwrap();
    let plan = site.propose("ann", switchover("node-2")).unwrap();
    assert_refused(site.approve("bob", &old), "was invalidated");
    let sign = |key: ApprovalKey| {
        CallRequest::Approval(
            key.decide(Verdict::Approve, plan.clone(), "bob", "ok", WallTime(i64::MAX / 2))
                .unwrap(),
        )
    };
    assert_refused(site.send("cat", sign(key("bob"))), "cannot submit bob's signature");
    assert_refused(site.send("bob", sign(key("ann"))), "does not match");
    assert_eq!(site.request().missing(), 1);
}

#[test]
fn approvals_and_their_deadline_survive_a_restart_of_the_plane() {
    let mut site = Site::manual();
    let plan = site.lose_primary();
    site.approve("bob", &plan).unwrap();
    let before = site.request();
    // The agents reconnect late, so for a while the plane has no evidence for the plan.
    site.inject(Fault::Cut(vec![Whom::Plane(0)], vec![Whom::All], true));
    site.restart_plane(Span::secs(20));
    site.pass(Span::secs(8));
    assert_refused(site.execute("ann", &plan), "");
    site.inject(Fault::Heal);
    site.until(|view| view.approvals.request.as_ref().is_none_or(|r| r.blocked.is_none()));
    let after = site.request();
    assert_eq!(
        (after.plan, after.approvals, after.expires),
        (before.plan, before.approvals, before.expires)
    );
    site.execute("ann", &plan).unwrap();
    assert_eq!(site.outcome(&plan), Outcome::Verified);
}

#[test]
fn a_request_is_reminded_of_at_half_time_and_expires_despite_a_restart() {
    let mut site = Site::new(MANUAL, &RBAC.replace("600", "60"), Library::default());
    let plan = site.propose("ann", switchover("node-2")).unwrap();
    site.pass(Span::secs(29));
    assert!(site.records(rules::APPROVAL_REMINDER).is_empty());
    site.pass(Span::secs(2));
    site.restart_plane(Span::secs(20));
    site.pass(Span::secs(8));
    assert_eq!(site.records(rules::APPROVAL_REMINDER).len(), 1);
    assert_eq!(site.request().plan, plan);
    site.pass(Span::secs(2));
    assert_eq!(last_ending(&site), Ending::Expired);
    assert_refused(site.approve("bob", &plan), "expired");
}

#[test]
fn one_rejection_ends_a_request_and_a_withdrawal_frees_it() {
    let mut site = Site::manual();
    let plan = site.propose("ann", switchover("node-2")).unwrap();
    site.approve("bob", &plan).unwrap();
    site.decide("cat", Verdict::Reject, &plan).unwrap();
    assert_eq!(site.records(rules::REJECTED)[0].actor, "cat");
    assert_eq!((site.view().plan, last_ending(&site)), (None, Ending::Rejected));

    let again = site.propose("ann", switchover("node-2")).unwrap();
    assert_eq!(site.request().missing(), 1, "bob's approval was for the first digest");
    site.approve("bob", &again).unwrap();
    site.submit("ann", OperatorRequest::Dismiss { plan: again, reason: "later".into() }).unwrap();
    assert_eq!(site.records(rules::APPROVAL_ENDED)[0].data["notify"][0], "bob");
    site.propose("ann", switchover("node-3")).unwrap();
}

#[test]
fn approvals_do_not_pass_to_the_plan_that_replaces_theirs() {
    let mut site = Site::manual();
    site.inject(Fault::KillDatabase(vec![Whom::Primary]));
    let first = site.until(|view| view.plan.is_some()).plan.unwrap();
    site.approve("bob", &first.digest()).unwrap();
    site.inject(Fault::PowerOff(vec![Whom::Node(first.to.node.clone())]));
    site.until(|view| view.plan.as_ref().is_some_and(|plan| *plan != first));
    let request = site.request();
    assert_eq!((request.missing(), request.replaces.unwrap().approved_by), (1, vec!["bob".into()]));
    assert_refused(site.execute("ann", &request.plan), "has 0");
}

#[test]
fn an_operators_plan_keeps_its_approvals_while_its_target_is_away() {
    let mut site = Site::manual();
    let plan = site.propose("ann", switchover("node-2")).unwrap();
    site.approve("bob", &plan).unwrap();
    site.inject(Fault::PowerOff(nodes(&["node-2"])));
    site.pass(Span::secs(15));
    let request = site.request();
    assert!(request.blocked.is_some() && request.changes.iter().any(|change| !change.passes));
    assert_refused(site.execute("ann", &plan), "node-2");
    site.inject(Fault::PowerOn(nodes(&["node-2"])));
    site.until(|view| view.approvals.request.as_ref().unwrap().blocked.is_none());
    site.execute("ann", &plan).unwrap();
}

#[test]
fn an_automatic_failover_waits_for_no_approver_and_voids_the_request() {
    let mut site = Site::new(scenario::POLICY, RBAC, Library::default());
    let plan = site.propose("ann", switchover("node-3")).unwrap();
    site.approve("bob", &plan).unwrap();
    site.inject(Fault::KillDatabase(vec![Whom::Primary]));
    let view = site.until(|view| view.run.as_ref().is_some_and(|run| run.outcome.is_some()));
    assert_eq!(view.run.unwrap().outcome, Some(Outcome::Verified));
    assert_eq!((view.plan, last_ending(&site)), (None, Ending::Invalidated));
}

#[test]
fn unknown_data_loss_needs_its_permission_and_the_emergency_workflow() {
    let mut site = Site::manual();
    site.lose_primary();
    let lossy = || Proposal { accept_unknown_loss: true, ..Proposal::default() };
    assert_refused(site.propose("pat", lossy()), "continuity:override_constraints");
    let plan = site.propose("ann", lossy()).unwrap();
    assert_refused(site.approve("bob", &plan), "needs an approver with role admin");
    site.approve("cat", &plan).unwrap();
    assert_refused(site.execute("ann", &plan), "needs 2 approvals and has 1");
    site.approve("dan", &plan).unwrap();
    site.execute("ann", &plan).unwrap();
    assert_eq!(site.outcome(&plan), Outcome::Verified);
}

#[test]
fn the_maintenance_window_is_checked_again_at_execution() {
    // Simulated time begins on the hour.
    let hour = Conditions::default().begins.clock()[..2].to_owned();
    let window = format!(
        "{{days: [mon, tue, wed, thu, fri, sat, sun], from: \"{hour}:00\", to: \"{hour}:02\"}}"
    );
    let policy = format!("{MANUAL}constraints:\n  maintenance_windows: [{window}]\n");
    let mut site = Site::new(&policy, RBAC, Library::default());
    let plan = site.propose("ann", switchover("node-2")).unwrap();
    site.approve("bob", &plan).unwrap();
    site.pass(Span::secs(130));
    assert_refused(site.execute("ann", &plan), "window");
}

#[test]
fn break_glass_runs_a_failover_alone_and_opens_a_review() {
    let mut site = Site::manual();
    let planned = site.propose("cat", switchover("node-2")).unwrap();
    assert_refused(site.break_glass("cat", &planned), "only to a failover");
    site.submit("cat", OperatorRequest::Dismiss { plan: planned, reason: "test".into() }).unwrap();
    let plan = site.lose_primary();
    assert_refused(site.break_glass("ann", &plan), "no role that break_glass");
    site.break_glass("cat", &plan).unwrap();
    assert_eq!(site.outcome(&plan), Outcome::Verified);
    assert!(site.view().run.unwrap().authority.unwrap().break_glass);
    assert_eq!(site.records(rules::BREAK_GLASS)[0].actor, "cat");

    site.restart_plane(Span::secs(1));
    let close = || {
        CallRequest::Approval(ApprovalRequest::CloseReview {
            plan: plan.clone(),
            reason: "fine".into(),
        })
    };
    assert_refused(site.send("cat", close()), "another approver has to review it");
    assert_refused(site.send("olga", close()), "no role");
    assert_eq!(site.view().approvals.reviews.len(), 1);
    site.send("bob", close()).unwrap();
    assert_eq!(
        (site.view().approvals.reviews.len(), site.records(rules::REVIEW_CLOSED).len()),
        (0, 1)
    );
}

#[test]
fn agents_refuse_what_a_plane_without_the_workflow_lets_through() {
    let mut site =
        Site::new(MANUAL, "rbac: {roles: [{name: planner, permissions: []}]}", Library::default());
    // The plane keeps the allowlist that it started with.
    site.0.allowlist = allowlist(RBAC);
    let plan = site.lose_primary();
    assert_eq!(site.view().approvals.mismatched.len(), 4);
    site.execute("ann", &plan).unwrap();
    assert_eq!(site.outcome(&plan), Outcome::Aborted);
    assert!(site.records(rules::REFUSED)[0].text.contains("needs 1 approval"));
    assert_eq!(site.view().last_primary.unwrap().as_str(), "node-1");
}

#[test]
fn without_workflows_one_approver_acts_alone_and_an_operator_cannot_execute() {
    let mut site =
        Site::new(MANUAL, "rbac: {roles: [{name: planner, permissions: []}]}", Library::default());
    let plan = site.lose_primary();
    assert_refused(site.execute("olga", &plan), "continuity:trigger_manual_failover");
    assert_refused(site.approve("bob", &plan), "no approval workflow");
    assert_refused(site.break_glass("cat", &plan), "break_glass");
    site.execute("ann", &plan).unwrap();
    assert_eq!(site.outcome(&plan), Outcome::Verified);
    assert_eq!(site.view().run.unwrap().authority.unwrap().executed_by, "ann");
    assert!(site.0.records.iter().all(|(_, record)| !(600..700).contains(&record.rule)));
}

#[test]
fn readers_and_unknown_identities_change_nothing() {
    let mut site = Site::manual();
    for who in ["vic", "stranger"] {
        assert_refused(site.propose(who, switchover("node-2")), "lacks the permission");
        assert_refused(site.start(who, "primary-failure", &[]), "lacks the permission");
        assert_refused(
            site.submit(who, OperatorRequest::Verify { reason: "x".into() }),
            "lacks the permission",
        );
    }
    assert!(site.send("vic", CallRequest::Approvals).is_ok());
    assert_refused(site.send("pat", CallRequest::Audit { first: 1, limit: 1 }), "view_audit");
    assert_refused(site.send("stranger", CallRequest::View), "read_status");
}

#[test]
fn a_journal_with_approvals_replays() {
    let mut site = Site::manual();
    site.controller().restart_journal("test");
    let plan = site.lose_primary();
    site.approve("bob", &plan).unwrap();
    site.execute("ann", &plan).unwrap();
    site.outcome(&plan);
    use quorate_engine::journal::{self, Entry};
    let text = site.controller().take_journal().join("\n");
    let entries = journal::parse(Path::new("journal"), &text).unwrap();
    let is_deadline = |e: &Entry| matches!(e, Entry::Input { input, .. } if matches!(**input, Input::Deadline { .. }));
    assert!(entries.iter().any(is_deadline));
    let replayed = journal::replay(&entries, "test", None);
    assert_eq!(replayed.differs, None);
    assert!(replayed.records.iter().any(|record| record.rule == rules::VERIFIED));
}

#[test]
fn relayed_signatures_pass_the_same_checks_as_their_signers_own_requests() {
    let mut site = Site::manual();
    let plan = site.propose("pat", Proposal::default()).unwrap();
    let expires = site.0.wall() + Span::secs(900);
    let sign = |who: &str| key(who).approve(plan.clone(), who, "go", expires).unwrap();
    let relay = |executor: Option<&str>, approvals: &[&str]| CallRequest::Relay {
        plan: plan.clone(),
        executor: executor.map(sign),
        approvals: approvals.iter().copied().map(sign).collect(),
    };
    assert_refused(site.send("pat", relay(Some("ann"), &[])), "needs 1 approval");
    assert_refused(site.send("pat", relay(Some("ann"), &["ann"])), "another user has to execute");
    assert_refused(site.send("pat", relay(Some("ann"), &["olga"])), "olga has no role");
    assert_refused(site.send("vic", relay(Some("ann"), &["bob"])), "vic lacks the permission");
    let forged = key("pat").approve(plan.clone(), "ann", "go", expires).ok();
    let forged =
        CallRequest::Relay { plan: plan.clone(), executor: forged, approvals: vec![sign("bob")] };
    assert_refused(site.send("pat", forged), "ann's signature does not match");
    assert!(site.request().approvals.is_empty());
    // Two approvals are two keys, but neither approver has asked for an execution.
    site.send("pat", relay(None, &["bob", "cat"])).unwrap();
    assert_refused(site.send("pat", relay(Some("cat"), &[])), "another user has to execute");
    assert_refused(site.send("pat", relay(Some("vic"), &[])), "vic lacks the permission");
    site.send("pat", relay(Some("ann"), &[])).unwrap();
    assert_eq!(site.outcome(&plan), Outcome::Verified);
    let authority = site.view().run.unwrap().authority.unwrap();
    assert_eq!((&*authority.requested_by, &*authority.executed_by), ("pat", "ann"));
    assert_eq!(site.records(quorate_model::rules::RELAYED).len(), 3);
}

#[test]
fn a_drain_moves_no_traffic_to_the_reserve_without_an_approval() {
    let cluster = "{cluster_id: c, name: C, regions: [eu-central-1], engine: service, pattern: hybrid,
        routes: [{name: web, nodes: [a], client: {address: 'h:80'}, haproxy: {socket: /s, backend: web}}],
        nodes: [
          {node_id: a, hostname: a, region: eu-central-1, role: primary, share: 50, service_port: 80},
          {node_id: b, hostname: b, region: eu-central-1, role: primary, share: 50, capacity: 50, service_port: 80},
          {node_id: c, hostname: c, region: eu-central-1, role: secondary, service_port: 80}]}";
    let mut site = Site::of(cluster, MANUAL, RBAC, Library::default());
    let drain = |node: &str| OperatorRequest::Drain { node: node.into(), reason: Some("r".into()) };
    assert_refused(site.submit("olga", drain("a")), "to the reserve c, which needs an approval");
    site.submit("olga", drain("b")).unwrap();
}

#[test]
fn no_request_puts_a_long_text_in_the_audit_log() {
    let mut site = Site::manual();
    let reason = "x".repeat(100_000);
    for instruction in [
        OperatorRequest::Hold { lasts: Some(Span::secs(60)), reason: reason.clone() },
        OperatorRequest::Drain { node: "node-2".into(), reason: Some(reason.clone()) },
        OperatorRequest::Drain { node: reason.as_str().into(), reason: None },
    ] {
        assert_refused(
            site.submit("cat", instruction.clone()),
            "has 100000 characters; the limit is 1000",
        );
        assert!(site.submit("vic", instruction).is_err());
    }
    let refusals = site.records(rules::REQUEST_REFUSED);
    let longest = refusals.iter().map(|record| serde_json::to_string(record).unwrap().len()).max();
    assert!(refusals.len() == 6 && longest < Some(10_000), "{longest:?}");
}

#[test]
fn warnings_rest_on_fresh_readings_and_are_audited_as_they_were_at_the_execution() {
    use quorate_model::cost::{Work, WorkKind, Workload};
    let mut site = Site::manual();
    let plan = site.propose("ann", switchover("node-2")).unwrap();
    site.approve("bob", &plan).unwrap();
    site.controller().show_facts(Default::default());
    let read = |site: &mut Site, user: &str| {
        let controller = site.controller();
        let now = controller.engine().snapshot().at;
        let request = controller.workload_request(now).unwrap();
        assert_eq!(controller.workload_request(now), None);
        let (kind, age, database) = (WorkKind::Dump, Span::ZERO, "d".into());
        let work = Work { kind, pid: 7, user: user.into(), database, age, percent: None };
        for node in ["node-1", "node-2", "node-3"] {
            let workload = Workload { work: vec![work.clone()], ..Workload::default() };
            controller.show_workload(node.into(), now, (request.plan.clone(), Ok(workload)));
        }
    };
    let topics =
        |site: &Site| Vec::from_iter(site.view().warnings(&plan).iter().map(|it| it.topic.clone()));
    assert!(site.view().costs(&plan).unwrap().is_reading);
    read(&mut site, "earlier");
    assert_eq!(topics(&site), ["work"]);
    site.pass(Span::secs(10));
    assert_eq!(topics(&site), ["not_checked"]);
    read(&mut site, "later");
    site.execute("ann", &plan).unwrap();
    assert!(site.records(rules::WARNED)[0].text.contains("later in d"));
}
