//! Approval workflows, as the control plane, the agents and the voters each enforce them.
//!
//! Orders and claims carry a list of signatures: the executor's first, then the approvals. A
//! workflow with N approvers therefore needs N + 1 distinct keys, whatever the plan claims about
//! its requester.

use std::collections::BTreeSet;

use quorate_config::Allowlist;
use quorate_config::rbac::Workflow;
use quorate_model::approval::break_glass_digest;
use quorate_model::loss::LossAssessment;
use quorate_model::permission::Privilege;
use quorate_model::plan::{Approval, Plan, PlanKind};
use quorate_model::text::counted;
use quorate_model::{Digest, WallTime};

use crate::check_signature;

/// The approvals that count: validly signed by an allowed role, not with the key of an `excluded`
/// user, and each key once.
pub fn counting<'a>(
    approvals: impl IntoIterator<Item = &'a Approval>,
    digest: &Digest,
    workflow: &Workflow,
    excluded: &[&str],
    allowlist: &Allowlist,
    now: WallTime,
) -> Vec<&'a Approval> {
    let mut keys: BTreeSet<_> = excluded.iter().filter_map(|n| allowlist.approval_key(n)).collect();
    let counts = |approval: &&Approval| {
        check_approver(&approval.by, workflow, allowlist).is_ok()
            && check_signature(approval, digest, allowlist, now).is_ok()
            && allowlist.approval_key(&approval.by).is_some_and(|key| keys.insert(key))
    };
    approvals.into_iter().filter(counts).collect()
}

/// Whether a user has a role that may approve under this workflow.
///
/// # Errors
/// With the roles that may.
pub fn check_approver(who: &str, workflow: &Workflow, allowlist: &Allowlist) -> Result<(), String> {
    if allowlist.has_role(who, &workflow.roles) {
        return Ok(());
    }
    let roles = workflow.roles.iter().map(String::as_str).collect::<Vec<_>>().join(" or ");
    Err(format!(
        "workflow {} needs an approver with role {roles}, which {who} lacks",
        workflow.name
    ))
}

/// Whether the signatures authorise this plan under its own workflow. The candidate and the old
/// primary, which hold the whole plan, check this.
///
/// # Errors
/// What is missing.
pub fn check_plan(
    plan: &Plan,
    digest: &Digest,
    signatures: &[Approval],
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    if !matches!(plan.kind, PlanKind::Failover | PlanKind::Resume)
        && breaks_glass(digest, signatures)
    {
        let kind = plan.kind.word();
        return Err(format!("break-glass applies only to a failover or resume, not to a {kind}"));
    }
    check_accepted_loss(plan, allowlist)?;
    let workflow = allowlist.rbac().workflow_for(plan.risks_unknown_loss());
    check(digest, signatures, workflow, &plan.requested_by, allowlist, now)
}

/// Keeps planned role changes out of the emergency workflow, whose approvers may be other users.
///
/// # Errors
/// If a switchover or failback accepts unknown data loss without need, and that would select its workflow. One from
/// a hung Redis has that need.
pub fn check_accepted_loss(plan: &Plan, allowlist: &Allowlist) -> Result<(), String> {
    let kind = plan.kind;
    let is_unknown = |loss: &LossAssessment| matches!(loss, LossAssessment::Unknown { .. });
    let is_needless =
        plan.accept_unknown_loss && !plan.redis_loss.iter().chain([&plan.loss]).any(is_unknown);
    if kind.is_planned() && is_needless && allowlist.rbac().emergency_override.is_some() {
        return Err(format!(
            "accepting unknown data loss selects the emergency_override workflow, which applies \
             only to a failover or resume, not to a {}",
            kind.word()
        ));
    }
    Ok(())
}

/// Whether the signatures could authorise a plan of which only the digest is known. Voters check
/// this, so they enforce the weaker of the two workflows.
///
/// # Errors
/// What an ordinary plan would be missing.
pub(crate) fn check_digest(
    digest: &Digest,
    signatures: &[Approval],
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    let under = |accepts_unknown_loss| {
        let workflow = allowlist.rbac().workflow_for(accepts_unknown_loss);
        check(digest, signatures, workflow, "", allowlist, now)
    };
    under(false).or_else(|why| under(true).map_err(|_| why))
}

fn breaks_glass(digest: &Digest, signatures: &[Approval]) -> bool {
    signatures.first().is_some_and(|first| first.plan == break_glass_digest(digest))
}

fn check(
    digest: &Digest,
    signatures: &[Approval],
    workflow: Option<&Workflow>,
    requester: &str,
    allowlist: &Allowlist,
    now: WallTime,
) -> Result<(), String> {
    let Some((executor, approvals)) = signatures.split_first() else {
        return Err("the plan needs an operator's signature and has none".into());
    };
    let who = executor.by.as_str();
    if breaks_glass(digest, signatures) {
        if !allowlist.has_role(who, &allowlist.rbac().break_glass) {
            return Err(format!("{who} has no role that break_glass in rbac.yaml allows"));
        }
        return check_signature(executor, &executor.plan, allowlist, now);
    }
    let Some(workflow) = workflow else {
        crate::check_approval(executor, digest, allowlist, now)?;
        return approvals.iter().try_for_each(|s| check_signature(s, digest, allowlist, now));
    };
    check_signature(executor, digest, allowlist, now)?;
    crate::check_acts(executor)?;
    if !allowlist.may_execute_approved(who) {
        return Err(format!("{who} has no role with {}", Privilege::TriggerManualFailover.word()));
    }
    let given = counting(approvals, digest, workflow, &[who, requester], allowlist, now).len();
    if given < workflow.required {
        return Err(format!(
            "workflow {} needs {} besides the requester and the executor, and the plan has {given}",
            workflow.name,
            counted(workflow.required, "approval")
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use quorate_config::rbac::Rbac;
    use quorate_model::approval::rejection_digest;
    use quorate_model::command::Instruction;
    use quorate_model::plan::PlanKind;
    use quorate_model::topology::Strategy;
    use quorate_model::{Epoch, Member};

    use super::*;
    use crate::{ApprovalKey, check_claim, check_order};

    const RBAC: &str = "rbac:
  approval_workflows:
    manual_failover: {required_approvers: 1, allowed_roles: [approver, admin], timeout_sec: 600}
    emergency_override: {required_approvers: 2, allowed_roles: [admin], timeout_sec: 300}
  break_glass: {allowed_roles: [admin]}
";
    /// Name, role and key. `alias` is another name for `bob`'s key.
    const USERS: [(&str, &str, u8); 6] = [
        ("ann", "operator", 1),
        ("bob", "approver", 2),
        ("alias", "approver", 2),
        ("cat", "admin", 3),
        ("dan", "admin", 4),
        ("eve", "viewer", 5),
    ];

    fn key(name: &str) -> ApprovalKey {
        let (.., seed) = USERS.iter().find(|(user, ..)| *user == name).unwrap();
        ApprovalKey::from_hex(&hex::encode([*seed; 32])).unwrap()
    }

    fn allowlist() -> Allowlist {
        let entry = |(name, role, _)| {
            format!(
                "  - {{name: {name}, roles: [{role}], approval_key: \"{}\"}}\n",
                key(name).public_hex()
            )
        };
        let text = format!("identities:\n{}", USERS.map(entry).concat());
        let rbac = Rbac::parse(Path::new("rbac.yaml"), RBAC).unwrap();
        Allowlist::parse_with_rbac(Path::new("allowlist.yaml"), &text, rbac).unwrap()
    }

    fn failover(requested_by: &str, accept_unknown_loss: bool) -> Plan {
        let plan = Plan::sample(Epoch(1), Member::new("a", "1"), Member::new("b", "2"));
        Plan {
            kind: PlanKind::Failover,
            requested_by: requested_by.into(),
            loss: quorate_model::wording::Basis::NeverWritten.proves(vec![], &[]),
            accept_unknown_loss,
            ..plan
        }
    }

    fn sign(name: &str, digest: Digest) -> Approval {
        key(name).approve_with(digest, name, "test", WallTime(1_000), [0; 16])
    }

    /// Whether the candidate, and whether a voter, accepts these signatures.
    fn accepted(plan: &Plan, approvals: Vec<Approval>) -> (bool, bool) {
        let (list, now) = (allowlist(), WallTime(1));
        let voter = check_claim(Some(&plan.digest()), &approvals, Strategy::Manual, &list, now);
        let instruction =
            Instruction::Arm { plan: Box::new(plan.clone()), approvals, late_transfer: None };
        (check_order(&instruction, (Strategy::Manual, 0), &list, now).is_ok(), voter.is_ok())
    }

    #[test]
    fn agents_and_voters_need_one_key_more_than_the_workflow_has_approvers() {
        for (requester, unknown_loss, signers, expected) in [
            ("ann", false, &["ann", "bob"][..], (true, true)),
            ("ann", false, &[], (false, false)),
            ("ann", false, &["ann"], (false, false)),
            // A compromised plane gains nothing by naming another requester.
            ("someone", false, &["bob"], (false, false)),
            ("someone", false, &["bob", "bob"], (false, false)),
            ("someone", false, &["bob", "alias"], (false, false)),
            ("bob", false, &["cat", "ann"], (false, false)),
            ("ann", false, &["eve", "bob"], (false, false)),
            // Voters see only the digest: neither the requester nor the kind of plan.
            ("bob", false, &["ann", "bob"], (false, true)),
            ("ann", true, &["ann", "cat"], (false, true)),
            ("ann", true, &["ann", "cat", "bob"], (false, true)),
            ("ann", true, &["ann", "cat", "dan"], (true, true)),
        ] {
            let plan = failover(requester, unknown_loss);
            let signatures = signers.iter().map(|name| sign(name, plan.digest())).collect();
            assert_eq!(accepted(&plan, signatures), expected, "{requester} {signers:?}");
        }
    }

    #[test]
    fn a_rejection_or_an_approval_of_another_plan_is_no_approval() {
        let (plan, other) = (failover("ann", false), failover("ann", true));
        for digest in [rejection_digest(&plan.digest()), other.digest()] {
            let relabelled = Approval { plan: plan.digest(), ..sign("bob", digest.clone()) };
            for approval in [sign("bob", digest), relabelled] {
                let signatures = vec![sign("ann", plan.digest()), approval];
                assert_eq!(accepted(&plan, signatures), (false, false));
            }
        }
    }

    #[test]
    fn break_glass_needs_its_role_and_an_unplanned_change() {
        let alone = |name, plan: &Plan| {
            accepted(plan, vec![sign(name, break_glass_digest(&plan.digest()))])
        };
        let plan = failover("cat", false);
        assert_eq!(alone("cat", &plan), (true, true));
        assert_eq!(alone("bob", &plan), (false, false));
        assert!(!alone("cat", &Plan { kind: PlanKind::Switchover, ..plan }).0);
    }

    #[test]
    fn the_assessed_loss_selects_the_emergency_workflow() {
        let loss = quorate_model::loss::LossAssessment::unknown("the links are not drained");
        let plan = Plan { kind: PlanKind::Diversion, loss, ..failover("ann", false) };
        let signed =
            |names: &[&str]| Vec::from_iter(names.iter().map(|name| sign(name, plan.digest())));
        assert!(!accepted(&plan, signed(&["ann", "bob"])).0);
        assert!(accepted(&plan, signed(&["ann", "cat", "dan"])).0);
    }
}
