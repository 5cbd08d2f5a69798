//! For each kind of finding: where its cause can be read, and which runbooks may stand in for its remedy.

use quorate_model::finding::Code::*;
use quorate_model::finding::{Action, Code, Finding, Part};
use quorate_model::writes::Writes;

/// The findings of a row.
#[derive(Clone, Copy)]
enum Of {
    Codes(&'static [Code]),
    Parts(&'static [Part]),
    /// Those that quorate or its recovery options deal with.
    Recovery,
    /// Those that stop all writes, and have a remedy of their own.
    OwnOutage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Log,
    Statements,
    Activity,
    PrimarysActivity,
    /// The log of the server that archives.
    ArchiversLog,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Runbooks {
    /// One that replaces the primary would not help.
    None,
    /// The suggested ones, unless another problem may have brought them up.
    IfAlone,
    Suggested,
    /// Also any open one, because most change roles.
    Any,
}

#[rustfmt::skip]
const PLACES: &[(Of, Place)] = &[
    (Of::Codes(&[StatementsSlow, ErrorsRising]), Place::Statements),
    (Of::Codes(&[
        ArchiveFailing, ArchiveBacklog, ClientsFailing, Flapping, ServerUnhealthy, ServerCrashes, LagUnknown,
        NotStreaming, RecoveryFailing, RecoveryStalled, SubscriptionDown, ReplayStalled,
    ]), Place::Log),
    (Of::Codes(&[
        ConnectionsFull, ConnectionsFilling, IdleTransactions, LockWaits, Overloaded, ReplayBlocked, ServerBusy,
        WritesOverdue,
    ]), Place::Activity),
    (Of::Codes(&[PoolWaiting, ReadsBlocked]), Place::PrimarysActivity),
    (Of::Parts(&[Part::Archive, Part::Backups]), Place::ArchiversLog),
];

#[rustfmt::skip]
const RUNBOOKS: &[(Of, Runbooks)] = &[
    (Of::Parts(&[Part::Routes, Part::Links]), Runbooks::Suggested),
    (Of::OwnOutage, Runbooks::None),
    (Of::Codes(&[StatementsSlow, ErrorsRising, SequenceFilling]), Runbooks::None),
    (Of::Recovery, Runbooks::Any),
    (Of::Codes(&[NoPlane]), Runbooks::Any),
    (Of::Parts(&[Part::Agents, Part::Nodes, Part::Members, Part::Replication, Part::Successors]), Runbooks::Any),
];

/// The first row that applies.
fn look_up<T: Copy>(table: &[(Of, T)], finding: &Finding) -> Option<T> {
    let applies = |of: Of| match of {
        Of::Codes(codes) => codes.iter().any(|code| finding.is(*code)),
        Of::Parts(parts) => parts.iter().any(|part| finding.part == part.word()),
        Of::Recovery => matches!(finding.action, Action::Recover | Action::Wait),
        Of::OwnOutage => finding.effect.writes == Writes::No && finding.action != Action::Recover,
    };
    table.iter().find(|(of, _)| applies(*of)).map(|(_, value)| *value)
}

pub(super) fn place(finding: &Finding) -> Option<Place> {
    look_up(PLACES, finding)
}

pub(super) fn runbooks(finding: &Finding) -> Runbooks {
    look_up(RUNBOOKS, finding).unwrap_or(Runbooks::IfAlone)
}
