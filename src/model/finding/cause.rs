//! Follows the links between findings, so that a reader shows each cause once, with its consequences.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::{Action, Effect, Finding};

/// Names one finding of the same view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindingId {
    pub code: Cow<'static, str>,
    pub subject: String,
}

/// A finding that no other explains, and all that lead to it.
pub struct Cause<'a> {
    /// That finding under its title, with the worst severity and effect of all members.
    pub finding: Finding,
    /// Worst first, and including it.
    pub members: Vec<&'a Finding>,
}

impl Finding {
    pub fn id(&self) -> FindingId {
        FindingId { code: self.code.clone(), subject: self.subject.clone() }
    }

    pub fn has_id(&self, id: &FindingId) -> bool {
        self.code == id.code && self.subject == id.subject
    }

    /// This finding, and then each that the last one links to.
    pub fn chain<'a>(&'a self, all: &'a [Finding]) -> impl Iterator<Item = &'a Finding> {
        let next = |last: &&'a Finding| {
            let id = last.caused_by.as_ref().or(last.part_of.as_ref())?;
            all.iter().find(|one| one.is_problem() && one.has_id(id))
        };
        // The view may come from another program, whose links could form a circle.
        std::iter::successors(Some(self), next).take(all.len())
    }
}

impl<'a> Cause<'a> {
    /// A finding without regard to the others.
    pub fn alone(finding: &'a Finding) -> Self {
        Self { finding: finding.clone(), members: vec![finding] }
    }

    pub(crate) fn of(root: &Finding, members: Vec<&'a Finding>) -> Self {
        let mut finding = root.clone();
        finding.summary = finding.title.take().unwrap_or(finding.summary);
        for member in &members {
            if member.severity > finding.severity {
                finding.severity = member.severity;
                finding.answer = member.answer;
            }
            finding.is_tentative &= member.is_tentative;
            finding.effect = Effect {
                writes: finding.effect.writes.max(member.effect.writes),
                data: finding.effect.data.max(member.effect.data),
                failover: finding.effect.failover.max(member.effect.failover),
            };
        }
        Self { finding, members }
    }

    pub fn consequences(&self) -> impl Iterator<Item = &'a Finding> {
        self.members.iter().copied().filter(|one| one.caused_by.is_some())
    }

    /// Whether the engine's recovery options are meant for it, or for one of its consequences.
    pub fn has_recovery_options(&self) -> bool {
        self.members.iter().any(|one| one.action == Action::Recover)
    }
}
