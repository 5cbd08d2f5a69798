//! Which finding explains which. The links only arrange the findings for their readers, and change
//! neither the state nor the alerts.

use quorate_model::finding::Code::*;
use quorate_model::finding::{Action, Answer, Code, Finding};
use quorate_model::topology::Role;
use quorate_model::view::ClusterView;
use quorate_model::writes::Writes;

/// Where a cause has to be.
#[derive(Clone, Copy)]
enum Scope {
    /// On the node or the route of its effect.
    Same,
    /// On the primary, or in what all writes depend on.
    Primary,
    /// On a standby that commits may wait for, or in a region.
    Standby,
    /// Anywhere but on the primary.
    Other,
    Any,
}

struct Row {
    causes: &'static [Code],
    scope: Scope,
    effects: &'static [Code],
    /// The first only says more than the second, and does not cause it.
    includes: bool,
}

const fn causes(causes: &'static [Code], scope: Scope, effects: &'static [Code]) -> Row {
    Row { causes, scope, effects, includes: false }
}

const fn includes(wholes: &'static [Code], scope: Scope, parts: &'static [Code]) -> Row {
    Row { includes: true, ..causes(wholes, scope, parts) }
}

const HOST_LOST: &[Code] = &[RegionLost, NodeDown, NodeUnreachable];
const NO_PRIMARY: &[Code] = &[
    PrimaryFailed,
    NoPrimary,
    NoQuorum,
    PrimaryUnknown,
    PrimarySuspect,
    RegionLost,
    ClusterEmptied,
];
#[rustfmt::skip]
const NODE_OUT: &[Code] = &[
    RegionLost, NodeDown, NodeUnreachable, AgentSilent, Partitioned, FullSyncLoop, RecoveryFailing,
    RecoveryStalled, ServerDown, ServerHung, ServerRecovering, NotStreaming, MemberUnhealthy,
];
const SLOW_STANDBY: &[Code] = &[VolumeFrozen, DiskSlow, ReplayBlocked, ReplayStalled];
const COMMITS_WAIT: &[Code] = &[CommitsBlocked, StandbyLacking, CommitsSlow];
const STRAIN: &[Code] = &[VolumeFrozen, DiskSlow, Overloaded, ServerBusy, ScriptBusy];
const LESS_PROTECTED: &[Code] = &[NoSuccessor, ResilienceLost, RpoExceeded, EstimateExceeded];
/// What follows when clients' statements wait.
#[rustfmt::skip]
const CLIENTS_WAIT: &[Code] = &[
    PoolWaiting, ConnectionsFull, ConnectionsFilling, ClientsFailing, RouteFailed, RouteUntested,
    ProbeFailing, ProbeSlow, ErrorsRising, StatementsSlow,
];

/// A finding is explained by the first row that applies, and there by the worst cause.
#[rustfmt::skip]
const TABLE: &[Row] = &[
    includes(&[NoQuorum], Scope::Any, &[NodeDown, NodeUnreachable]),
    includes(&[ClusterEmptied], Scope::Any, &[ServerDown, ServerRecovering, MemberUnhealthy]),
    includes(&[Wraparound], Scope::Same, &[WraparoundNear]),
    includes(&[WritesRefused, SomeWritesRefused], Scope::Same, &[MemoryFilling]),
    includes(&[ConnectionsFull], Scope::Same, &[ConnectionsFilling]),
    includes(&[ConnectionsFull, ConnectionsFilling, LockWaits], Scope::Same, &[IdleTransactions]),
    includes(&[ClientsFailing, SomeWritesRefused], Scope::Same, &[ErrorsRising]),
    includes(&[PoolWaiting], Scope::Any, &[IdleTransactions]),
    includes(&[PrimaryFailed], Scope::Same, &[MemberUnhealthy]),
    includes(&[RecoveryFailing], Scope::Same, &[ConfigurationInvalid, ReloadPending]),
    includes(&[EvacuationAdvised], Scope::Any, &[PrimaryUnknown]),

    // On one node.
    causes(&[DiskFull, VolumeFrozen], Scope::Same, &[
        RecoveryFailing, ServerDown, ServerHung, NotStreaming, ReplayStalled, StandbyLagging, CannotVote,
        FullSyncLoop,
    ]),
    causes(&[VolumeFrozen], Scope::Same, &[WritesRefused]),
    causes(&[DiskLow], Scope::Same, &[CannotVote]),
    causes(&[ConfigurationInvalid], Scope::Any, &[PoolerAccessGap]),
    causes(&[CannotVote], Scope::Same, &[NotStreaming, RecoveryFailing, LagUnknown]),
    causes(&[StatementsSlow], Scope::Same, &[Overloaded]),
    causes(&[Overloaded], Scope::Same, &[ServerBusy, StatementsSlow]),
    causes(&[ReadsBlocked], Scope::Same, &[StatementsSlow]),
    causes(&[ScriptBusy], Scope::Same, &[WritesRefused, ServerHung, RecoveryFailing, PrimarySuspect, EncryptionBlocked]),
    causes(STRAIN, Scope::Same, &[ServerUnhealthy, StandbyLagging]),
    causes(&[ReplayBlocked], Scope::Same, &[SuccessorUnfit]),
    causes(NODE_OUT, Scope::Same, &[Flapping, NotChecked, SlotNotCopied, RevisionBehind]),
    causes(SLOW_STANDBY, Scope::Same, &[SlotNotCopied]),
    causes(&[PrimaryFailed], Scope::Same, &[Flapping]),
    causes(&[NodeDown, NodeUnreachable, PrimaryFailed, PrimarySuspect], Scope::Same, &[StandbyPlaneUnready]),

    // A plane's store usually shares the volume of the agent's state.
    causes(&[CannotVote], Scope::Any, &[NoPlane, StandbyPlaneUnready, PrimaryUnknown]),

    // From the primary to its standbys.
    causes(&[PromotionReplaying], Scope::Any, &[PrimaryFailed, NoPrimary]),
    causes(&[MemberUnhealthy, ConnectionsFull], Scope::Any, &[PrimaryUnknown]),
    causes(NO_PRIMARY, Scope::Primary, &[NotStreaming, Partitioned, LagUnknown, BackupUnknown, LinkUnknown]),
    causes(&[VolumeFrozen], Scope::Primary, &[NotStreaming]),
    causes(&[LockWaits], Scope::Primary, &[ReadsBlocked]),
    causes(&[Overloaded, ServerBusy, ScriptBusy], Scope::Primary, &[NotStreaming, DurabilityWarning]),
    causes(&[VolumeFrozen, DiskSlow, CommitsBlocked], Scope::Primary, &[DurabilityWarning]),

    // The limit that ends one replica's synchronisation disconnects the others too.
    causes(&[FullSyncLoop], Scope::Any, &[NotStreaming, Flapping]),

    // From the standbys to the commits. A host that answers is easier to repair than one that is gone.
    causes(&[RecoveryFailing, FullSyncLoop, NotVoting], Scope::Standby, &[CommitsBlocked]),
    causes(NODE_OUT, Scope::Standby, &[CommitsBlocked, StandbyLacking, ProtectionReduced]),
    causes(SLOW_STANDBY, Scope::Standby, &[CommitsBlocked, CommitsSlow, ProtectionReduced]),
    causes(&[NodeUnreachable, Partitioned, ServerHung, NotStreaming], Scope::Standby, &[CommitsSlow]),
    causes(&[Overloaded, ServerBusy], Scope::Primary, COMMITS_WAIT),
    causes(&[StandbyLagging], Scope::Standby, &[CommitsSlow]),
    causes(NODE_OUT, Scope::Other, LESS_PROTECTED),
    causes(&[NotVoting], Scope::Other, LESS_PROTECTED),
    causes(&[PasswordStale], Scope::Any, &[NoSuccessor, ResilienceLost]),
    causes(&[ReplayBlocked, ReplayStalled, StandbyLagging, SuccessorUnfit, CannotVote], Scope::Standby, LESS_PROTECTED),

    // From the primary to the clients.
    causes(COMMITS_WAIT, Scope::Primary, &[WritesOverdue, WritesUntested, LockWaits]),
    causes(STRAIN, Scope::Primary, &[WritesOverdue, WritesUntested]),
    causes(&[VolumeFrozen, DiskSlow], Scope::Primary, &[LockWaits]),
    causes(&[RoutePaused], Scope::Same, &[PoolWaiting]),
    causes(COMMITS_WAIT, Scope::Primary, CLIENTS_WAIT),
    causes(&[WritesOverdue, LockWaits], Scope::Primary, CLIENTS_WAIT),
    causes(STRAIN, Scope::Primary, CLIENTS_WAIT),
    causes(&[Wraparound, WritesRefused, DatabaseReadOnly, ConnectionsFull], Scope::Primary, &[
        RouteFailed, RouteUntested, ProbeFailing, WritesUntested, ErrorsRising,
    ]),
    causes(&[StatementsSlow], Scope::Primary, &[
        ServerBusy, PoolWaiting, ConnectionsFull, ConnectionsFilling, ClientsFailing, ErrorsRising, ProbeSlow,
    ]),
    causes(NO_PRIMARY, Scope::Primary, &[RouteFailed, RouteUntested, ProbeFailing, ProbeSlow]),
    causes(&[PoolWaiting], Scope::Same, &[RouteFailed, RouteUntested]),
    causes(HOST_LOST, Scope::Any, &[RouteUntested]),
    // Such a node gets no renewals, so it cannot update or test its own route.
    causes(&[NotVoting, CannotVote], Scope::Any, &[RouteUntested, RouteFailed]),

    // From the archive.
    causes(&[ArchiveFailing], Scope::Same, &[DiskFull, DiskLow, DiskFilling]),
    causes(&[ArchiveFailing], Scope::Any, &[
        ArchiveBacklog, ArchiveEndUnknown, BackupTooOld, BackupFailed, SuccessorDiffers,
    ]),
];

impl Scope {
    fn holds(self, view: &ClusterView, cause: &Finding, effect: &Finding) -> bool {
        let primary = view.primary.as_ref().or(view.last_primary.as_ref());
        let node = view.nodes.iter().find(|node| node.node.as_str() == cause.subject);
        let is_primary = match node {
            Some(node) => Some(&node.node) == primary,
            None => cause.effect.writes != Writes::Yes,
        };
        match self {
            Self::Same => cause.subject == effect.subject,
            Self::Primary => is_primary,
            Self::Standby => {
                !is_primary
                    && node.is_none_or(|node| node.role != Role::Witness && !node.non_voting)
            }
            Self::Other => !is_primary,
            Self::Any => true,
        }
    }
}

fn is_among(finding: &Finding, codes: &[Code]) -> bool {
    codes.iter().any(|code| finding.is(*code))
}

/// Whether the table lets `cause` explain `effect`.
pub(super) fn explains(view: &ClusterView, cause: &Finding, effect: &Finding) -> bool {
    TABLE.iter().any(|row| row.applies(view, cause, effect))
}

impl Row {
    fn applies(&self, view: &ClusterView, cause: &Finding, effect: &Finding) -> bool {
        !effect.has_own_cause
            && is_among(effect, self.effects)
            && is_among(cause, self.causes)
            && self.scope.holds(view, cause, effect)
    }
}

/// Whether `from` may link to `to`. An id names the first problem that has it, and no chain is a circle.
fn may_link(all: &[Finding], from: &Finding, to: &Finding) -> bool {
    let named = all.iter().find(|one| one.is_problem() && one.has_id(&to.id()));
    named.is_some_and(|named| std::ptr::eq(named, to))
        && to.chain(all).all(|one| !std::ptr::eq(one, from))
}

/// Links each problem to the one that explains it or stands for it. They must be sorted, worst first.
pub(super) fn link(view: &ClusterView, all: &mut [Finding]) {
    for finding in all.iter_mut() {
        finding.caused_by = None;
        finding.part_of = None;
        finding.title = None;
    }
    for at in 0..all.len() {
        let effect = &all[at];
        let is_for_effect = |row: &&Row| effect.is_problem() && is_among(effect, row.effects);
        let found = TABLE.iter().filter(is_for_effect).find_map(|row| {
            let fits =
                |one: &&Finding| row.applies(view, one, effect) && may_link(all, effect, one);
            Some((row, all.iter().find(fits)?.id()))
        });
        // What was last seen on a host can be remedied only once that host is back.
        let is_of_host = |one: &&Finding| {
            one.is(NodeDown) && one.subject == effect.subject && may_link(all, effect, one)
        };
        let is_stale = effect.is_problem() && effect.answer == Answer::Unknown;
        let host = all.iter().find(is_of_host).filter(|_| is_stale).map(Finding::id);
        let effect = &mut all[at];
        match found {
            None if host.is_some() => effect.part_of = host,
            Some((row, id)) if row.includes => effect.part_of = Some(id),
            Some((_, id)) => {
                // A program that follows the findings must not act against a victim.
                if matches!(
                    effect.action,
                    Action::RestartServer { .. }
                        | Action::TerminateSession { .. }
                        | Action::TerminateSessions { .. }
                ) {
                    *effect = effect.clone().remedied("remove its cause first").by(Action::Wait);
                    effect.shell = None;
                }
                effect.caused_by = Some(id);
            }
            None => {}
        }
    }
    join_equals(view, all);
}

/// Whether two findings say the same about their nodes, or have one and the same remedy.
fn are_equal(view: &ClusterView, first: &Finding, second: &Finding) -> bool {
    let is_of_node =
        |one: &Finding| view.nodes.iter().any(|node| node.node.as_str() == one.subject);
    let form = |one: &Finding| {
        one.plural.clone().unwrap_or_else(|| one.summary.replacen(&one.subject, "{}", 1))
    };
    let has_target =
        matches!(first.action, Action::DropSlot { .. } | Action::TerminateSession { .. });
    let is_renewed = |one| is_among(one, &[CertificateExpiring, PlaneCertificateExpiring]);
    has_target && first.action == second.action
        || is_renewed(first) && first.plural.is_some() && first.plural == second.plural
        || first.code == second.code
            && (first.subject == second.subject || is_of_node(first) && is_of_node(second))
            && form(first) == form(second)
}

fn join_equals(view: &ClusterView, all: &mut [Finding]) {
    let is_root =
        |one: &Finding| one.is_problem() && one.caused_by.is_none() && one.part_of.is_none();
    for first in 0..all.len() {
        let mut others: Vec<String> = vec![];
        for second in first + 1..all.len() {
            let (lead, other) = (&all[first], &all[second]);
            if is_root(lead)
                && is_root(other)
                && are_equal(view, lead, other)
                && may_link(all, other, lead)
            {
                let is_new = other.subject != lead.subject && !others.contains(&other.subject);
                others.extend((is_new && other.code == lead.code).then(|| other.subject.clone()));
                all[second].part_of = Some(all[first].id());
            }
        }
        let lead = &mut all[first];
        let others = Vec::from_iter(others.iter().map(String::as_str));
        lead.title = (!others.is_empty()).then(|| match &lead.plural {
            Some(plural) => {
                let mut names = [&[lead.subject.as_str()], &others[..]].concat();
                names.sort_unstable();
                plural.replacen("{}", &crate::checks::listed(&names), 1)
            }
            None => format!("{} (also {})", lead.summary, crate::checks::listed(&others)),
        });
    }
}
