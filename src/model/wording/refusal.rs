//! Why no plan can be made, or why a request is refused.

use serde::{Deserialize, Serialize};

use super::{joined, score};
use crate::avoidable_loss::AvoidableLoss;
use crate::constraints::AutomationOff;
use crate::loss::LossAssessment;
use crate::plan::{Candidate, Check, PlanKind};
use crate::share::ShareChange;
use crate::state::Verdict;
use crate::{Digest, Epoch, NodeId, NotDone, Span};

worded! {
    /// A refusal. Its text is the name of the check that refused, and the reason.
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    Refusal -> (&'static str, String) {
        // No plan can be made.
        NeverHeld => (PLAN, "this cluster has never had a primary".into()),
        Supervised { why: String } => (PLAN, why.clone()),
        NothingToMove { node: NodeId } => (
            PLAN,
            format!("{node} is not the primary: there is nothing to switch over from"),
        ),
        AlreadyPrimary { node: NodeId } => (PLAN, format!("{node} is already the primary")),
        HolderUndeclared { node: NodeId } =>
            (PLAN, format!("the last primary, {node}, is not in the cluster file")),
        OnlyFormerHolder { node: NodeId } =>
            (PLAN, format!("only the last primary, {node}, can resume as primary")),
        NoVerdict { node: NodeId } => (PLAN, format!(
            "{node} has no confirmed lease but has not been declared failed: wait until its \
             health is determined"
        )),
        Restore { why: String } => ("restore", why.clone()),
        Upgrade { why: String } => ("upgrade", why.clone()),
        Maintenance { why: String } => ("state", why.clone()),
        WouldLose { losses: Vec<AvoidableLoss> } =>
            (PLAN, joined(losses.iter().map(AvoidableLoss::refusal), "; ")),
        Diversion { why: String } => ("link", why.clone()),
        Rollout { why: String } => ("rollout", why.clone()),
        HeldBack { check: Check } => (PLAN, check.to_string()),
        NoTarget { node: NodeId } =>
            (PLAN, format!("{node} is not a node of this cluster that can be promoted")),
        NotEligible { candidate: Candidate } =>
            (PLAN, format!("not eligible: {}", failing(candidate))),
        AsksToFree { candidate: Candidate } => (PLAN, format!(
            "not eligible: {}; or let the plan unblock replay: --free-replay, or :free-replay",
            failing(candidate)
        )),
        NoCandidate { table: Vec<Candidate> } =>
            (PLAN, format!("no safe candidate: {}", joined(table.iter().map(failing), "; "))),
        CandidateUnheard => (PLAN, "the candidate has never been seen".into()),
        TooMuchLoss { loss: LossAssessment, most: u64 } => (PLAN, format!(
            "data loss would be {} and the policy allows {most} B ({}); an operator can accept \
             unknown data loss",
            loss.short(),
            loss.reason()
        )),
        TooMuchLag { loss: LossAssessment, limits: String } => (PLAN, format!(
            "accept_estimated_loss allows {limits}, but {}; an operator can accept unknown data loss",
            loss.reason()
        )),
        AtHome { node: NodeId } => (PLAN, format!("the preferred node, {node}, is already the primary")),
        NoData => (PLAN, "no node holds data".into()),
        NotWellYet { node: NodeId, well: Span, wanted: Span, least: u64 } => (PLAN, format!(
            "{node} has been healthy (score ≥ {}) for {well}, the policy requires {wanted}: {} \
             left; a switchover to it does not have to wait",
            score(*least),
            Span(wanted.0.saturating_sub(well.0))
        )),
        NotWell { node: NodeId, wanted: Span, least: u64 } => (PLAN, format!(
            "{node} is not healthy enough: it must be healthy with a score of at least {} for \
             {wanted}",
            score(*least)
        )),
        NoSingleRole =>
            (PLAN, format!("{SEVERAL}: there is no single primary to resume")),
        NoSingleTarget { node: NodeId } => (
            PLAN,
            format!("{SEVERAL}: cannot switch over to {node}; name the node to evacuate instead \
                     (away)"),
        ),
        NoShares => (PLAN, "no node has a share of the traffic".into()),
        CannotShare { node: NodeId } =>
            (PLAN, format!("{node} is not a node of this cluster that can take a share")),
        AsDeclared => (PLAN, "the shares already match the configuration".into()),
        SameShares { shares: Vec<ShareChange> } =>
            (PLAN, format!("the shares would not change: {}", joined(shares, ", "))),
        NoCarrier { table: Vec<Candidate> } => (
            PLAN,
            format!("no node is left to serve the load: {}", joined(table.iter().map(named), "; ")),
        ),

        // A plan cannot be executed or dismissed.
        Runs { plan: Digest } => ("one run at a time", format!("plan {} is already running", plan.short())),
        NotWaiting { plan: Digest } => (PLAN, format!(
            "plan {} is not pending; it was dismissed, expired, executed or replaced. Request a \
             new plan",
            plan.short()
        )),
        WorldMoved { moved: Vec<Moved> } => ("world moved", joined(moved, "; ")),
        WrongName { typed: String } =>
            ("typed name", format!("{typed:?} is not the node that this plan demotes")),
        WrongNode { typed: String, wanted: String } => ("typed name", format!("{typed:?} is not {wanted}")),
        NoSuchPlan { plan: Digest } => (PLAN, format!("plan {} is neither pending nor running", plan.short())),
        TooLate { plan: Digest, begun: Begun } =>
            (PLAN, format!("plan {} can no longer be stopped: {begun}", plan.short())),
        WouldBeginAgain => (PLAN, "the policy would restart the plan immediately; run `quorate \
                                   hold --for 30m --reason WORDS` first".into()),

        // Voters and history.
        OnlyOverride => ("holder", "no reachable node is primary; if too few voters are left, an \
                                    override is the only option".into()),
        TooFewPromise { promised: usize, needed: usize, voters: usize } => ("promises", format!(
            "{needed} of the resulting {voters} voters must grant the lease, but only {promised} \
             do or are reachable: remove or readmit a lost voter first"
        )),
        Undeclared { node: NodeId } =>
            ("cluster file", format!("{node} is not declared in the cluster file")),
        HolderIsHistory { node: NodeId } =>
            ("holder", format!("{node} is the primary: its data is authoritative")),
        SoundData { node: NodeId } => ("data", format!(
            "{node} has an intact copy of the cluster's data: promote that node instead"
        )),
        OtherSystem { node: NodeId, found: Option<u64>, signed: u64 } => ("data", match found {
            Some(found) => format!("{node} now has system identifier {found}, not {signed}"),
            None => format!("{node} now has no data, but system identifier {signed} was signed"),
        }),
        Silent { node: NodeId } => ("heard", format!("{node} is unreachable")),
        LeaseRuns { left: Span } => ("lease", format!(
            "a lease is valid for another {left}: until then a node may still be primary; retry \
             the same request after it expires"
        )),
        NoNeedToOverride => ("holder", "the cluster has a primary: change the voter set without \
                                        an override (`quorate node remove`)".into()),
        Alive { node: NodeId, answered: Option<NodeId> } => ("attestation", match answered {
            None => format!("{node} was seen within the last 10 s: it is not powered off"),
            Some(by) => format!("{node} answered {by} within the last 5 s: it is not powered off"),
        }),

        // It is not safe to stop a host.
        NotDrained { node: NodeId } => ("drained", format!("{node} is not drained")),
        HasShare =>
            ("several writers", format!("{SEVERAL}: move its share away with quorate evacuate")),
        NoHolder => ("holder", "no reachable node is primary".into()),
        HolderUnheard { node: NodeId } => ("holder", format!("{node} is not reporting as primary")),
        Holds { node: NodeId } => (
            "role",
            format!("{node} is the primary: switch over first"),
        ),
        TooFewLeft { left: usize, voters: usize, needed: usize } => (
            "quorum",
            format!("only {left} of {voters} voters would be reachable, {needed} needed"),
        ),
        TooFewConfirm { node: NodeId, left: usize, needed: usize } => (
            "synchronous standbys",
            format!(
                "too few synchronous standbys would be streaming ({left} of {needed}): commits \
                 would block until {node} returns; lower synchronous_standbys first, or fix the \
                 other standbys"
            ),
        ),

        // Holds.
        NotHeld => ("hold", "no hold is active".into()),
        HoldOutOfRange { most: Span } =>
            ("hold", format!("a hold must last between 1 s and {most}")),
        HeldLonger { hold: AutomationOff } => ("hold", format!(
            "{} already has a hold until {}: {}; to shorten it, run `quorate hold --end` first",
            hold.owner,
            hold.until.rfc3339(),
            hold.reason
        )),
    }
}

sentences! {
    /// What has changed since a plan or a request was made.
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    Moved {
        Epoch { then: Epoch, now: Epoch } => format!("epoch {then} → {now}"),
        Holder { then: Option<NodeId>, now: Option<NodeId> } => {
            let [then, now] = [then, now].map(|n| n.as_ref().map_or("none", NodeId::as_str));
            format!("primary {then} → {now}")
        },
        Voters { then: u64, now: u64 } =>
            format!("voter set version changed from {then} to {now}"),
        Loss { then: LossAssessment, now: LossAssessment } => format!("loss {} → {now}", then.short()),
        Source { node: NodeId, verdict: Verdict, kind: PlanKind } =>
            format!("{node} is {}, but the plan is a {}", verdict.word(), kind.word()),
        Check { node: NodeId, then: Option<Box<Check>>, now: Check } => format!(
            "{node} is no longer ready: {} {} → {} (needs {})",
            now.name,
            then.as_ref().map_or("not checked", |then| &then.value),
            now.value,
            now.limit
        ),
        Constraint { now: Check } => format!("{}: {}", now.name, now.value),
        Supervisor { what: String } => what.clone(),
        Gone { node: NodeId } => format!("{node} is no longer a member of this cluster"),
        Logical { why: String } => why.clone(),
        Loses { loss: AvoidableLoss } => loss.refusal(),
        Reinstalled { node: NodeId } => format!("{node} was reinstalled"),
    }
}

sentences! {
    /// The irreversible action that a running plan has started.
    #[derive(Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    Begun {
        Shares => "the nodes are applying their new shares".into(),
        Diversion => "the poolers are being pointed elsewhere".into(),
        Stop { node: NodeId } => format!("{node} was told to stop its server"),
        Claim { node: NodeId } => format!("{node} is requesting votes to become primary"),
        OutOfReach { node: NodeId } =>
            format!("{node} was told to become primary and cannot be reached to cancel that"),
        Repair { node: NodeId } => format!("{node} was told to make the change"),
        Upgraded => "the voters have committed the upgrade".into(),
    }
}

const PLAN: &str = "plan";
const SEVERAL: &str = "this cluster has several writable nodes";

fn failing(candidate: &Candidate) -> String {
    format!("{}: {}", candidate.node, joined(candidate.failing(), "; "))
}

fn named(candidate: &Candidate) -> String {
    format!("{} ({})", candidate.node, joined(candidate.failing().map(|check| &check.name), ", "))
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.describe().1)
    }
}

impl From<Refusal> for NotDone {
    fn from(refusal: Refusal) -> Self {
        let (check, why) = refusal.describe();
        Self { reason: Some(Box::new(refusal)), ..Self::new(check, why) }
    }
}
