//! What follows from a kind of finding. The table of all kinds is in `codes`.

use super::{Answer, DataEffect, Effect, FailoverEffect};
use crate::Span;
use crate::notification::{EventKind, Severity};
use crate::writes::Writes;

/// How a finding reaches the notification channels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alert {
    /// As an event of the kind `finding`, unless a change of the engine's state has announced it.
    General,
    /// As an event of this kind, with this subject or else the finding's.
    Own(EventKind, Option<&'static str>),
    /// The audit record of the failure is the event.
    Recorded,
}

/// The defaults of a finding, and how its readers treat it. `{}` in a text stands for the subject.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    pub summary: &'static str,
    pub remedy: &'static str,
    pub(crate) severity: Severity,
    pub answer: Answer,
    pub effect: Effect,
    /// Until it has lasted this long, it only shows.
    pub grace: Span,
    pub alert: Alert,
    /// The engine's own state reflects it.
    pub is_engines: bool,
    /// It opens an incident if it lasts, and keeps one open.
    pub is_incident: bool,
    /// It is a failure of its subject, which may come and go.
    pub is_failure: bool,
    /// It is also listed in the view's `warnings`.
    pub is_warning: bool,
    /// It names no cause, so the cause is unknown unless another finding explains it.
    pub is_symptom: bool,
}

pub(super) const fn warning(summary: &'static str, remedy: &'static str) -> Rule {
    Rule {
        summary,
        remedy,
        severity: Severity::Warning,
        answer: Answer::Bad,
        effect: Effect {
            writes: Writes::Yes,
            data: DataEffect::None,
            failover: FailoverEffect::None,
        },
        grace: Span::ZERO,
        alert: Alert::General,
        is_engines: false,
        is_incident: false,
        is_failure: false,
        is_warning: false,
        is_symptom: false,
    }
}

pub(super) const fn critical(summary: &'static str, remedy: &'static str) -> Rule {
    Rule { severity: Severity::Critical, ..warning(summary, remedy) }.writes(Writes::No).engine()
}

pub(super) const fn info(summary: &'static str, remedy: &'static str) -> Rule {
    Rule { severity: Severity::Info, ..warning(summary, remedy) }
}

pub(super) const fn advice(summary: &'static str, remedy: &'static str) -> Rule {
    Rule { answer: Answer::Advice, ..info(summary, remedy) }
}

impl Rule {
    pub(super) const fn unknown(self) -> Self {
        Self { answer: Answer::Unknown, ..self }
    }

    pub(super) const fn writes(self, writes: Writes) -> Self {
        Self { effect: Effect { writes, ..self.effect }, is_incident: true, ..self }
    }

    pub(super) const fn data(self, data: DataEffect) -> Self {
        Self { effect: Effect { data, ..self.effect }, ..self }
    }

    pub(super) const fn weakens(self) -> Self {
        Self { effect: Effect { failover: FailoverEffect::Weakened, ..self.effect }, ..self }
    }

    pub(super) const fn blocks(self) -> Self {
        Self { effect: Effect { failover: FailoverEffect::Blocked, ..self.effect }, ..self }
    }

    pub(super) const fn after(self, seconds: u64) -> Self {
        Self { grace: Span::secs(seconds), ..self }
    }

    pub(super) const fn alerts(self, kind: EventKind) -> Self {
        Self { alert: Alert::Own(kind, None), ..self }
    }

    pub(super) const fn alerts_as(self, kind: EventKind, subject: &'static str) -> Self {
        Self { alert: Alert::Own(kind, Some(subject)), ..self }
    }

    pub(super) const fn recorded(self) -> Self {
        Self { alert: Alert::Recorded, ..self }
    }

    pub(super) const fn engine(self) -> Self {
        Self { is_engines: true, is_incident: true, ..self }
    }

    /// Test writes may show it while the engine's state is good.
    pub(super) const fn beyond_engine(self) -> Self {
        Self { is_engines: false, ..self }
    }

    pub(super) const fn incident(self) -> Self {
        Self { is_incident: true, ..self }
    }

    pub(super) const fn failure(self) -> Self {
        Self { is_failure: true, ..self }
    }

    pub(super) const fn symptom(self) -> Self {
        Self { is_symptom: true, ..self }
    }

    pub(super) const fn listed(self) -> Self {
        Self { is_warning: true, ..self }
    }
}

impl Effect {
    /// Whether writes or acknowledged commits are at stake, so that no policy may silence the finding.
    pub fn is_vital(self) -> bool {
        self.writes != Writes::Yes || self.data == DataEffect::AtRisk
    }
}
