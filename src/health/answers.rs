//! Collects the parts' answers. The only way to a good one leads through `Fresh`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use quorate_model::Span;
use quorate_model::finding::{Answer, Code, Finding, Part};

/// Evidence that is known to be recent enough.
#[derive(Clone, Copy)]
pub(super) struct Fresh<T>(T);

impl<T> Fresh<T> {
    /// `None` if the evidence is older than `limit`, or of unknown age.
    pub(super) fn within(evidence: T, age: Option<Span>, limit: Span) -> Option<Self> {
        (age? <= limit).then_some(Self(evidence))
    }

    /// A piece of the evidence, which is as fresh as the whole.
    pub(super) fn part<U>(self, pick: impl FnOnce(T) -> Option<U>) -> Option<Fresh<U>> {
        pick(self.0).map(Fresh)
    }

    pub(super) fn get(self) -> T {
        self.0
    }
}

/// Why a subject has no fresh evidence.
pub(super) enum Missing {
    /// A finding about a node or the primary gives the cause.
    FromNode,
    /// A finding about the plane does.
    FromPlane,
    Because(Box<Finding>),
}

impl From<Finding> for Missing {
    fn from(finding: Finding) -> Self {
        Self::Because(Box::new(finding))
    }
}

pub(super) type Evidence<T> = Result<Fresh<T>, Missing>;
/// The subjects without fresh evidence; `None` stands for all of a part's.
pub(super) type Unknown = Vec<(Part, Option<String>)>;

#[derive(Default)]
pub(super) struct Answers {
    findings: Vec<Finding>,
    parts: BTreeMap<Cow<'static, str>, Answer>,
    unknown: Unknown,
    /// For each unknown subject, the parts whose findings can explain it.
    causes: Vec<&'static [Part]>,
}

impl Answers {
    /// Answers for one subject of a part, or for the whole part. It is good if `check` finds nothing.
    pub(super) fn judge<T, F: IntoIterator<Item = Finding>>(
        &mut self,
        (part, subject): (Part, Option<&str>),
        evidence: Evidence<T>,
        check: impl FnOnce(T) -> F,
    ) {
        let worst = self.parts.entry(part.word().into()).or_insert(Answer::Good);
        match evidence {
            Ok(Fresh(evidence)) => check(evidence).into_iter().for_each(|one| self.add(part, one)),
            Err(missing) => {
                *worst = Answer::Unknown;
                self.unknown.push((part, subject.map(Into::into)));
                let causes = match missing {
                    Missing::FromNode => {
                        &[Part::Primary, Part::Agents, Part::Nodes, Part::Members][..]
                    }
                    Missing::FromPlane => &[Part::Planes],
                    Missing::Because(finding) => {
                        self.add(part, *finding);
                        Part::ALL
                    }
                };
                self.causes.push(causes);
            }
        }
    }

    /// Adds a finding that needs no fresh evidence, because it can only make a part worse.
    pub(super) fn add(&mut self, part: Part, finding: Finding) {
        // Several parts may rest on the same check.
        if self.findings.iter().any(|one| {
            one.code == finding.code
                && one.detail == finding.detail
                && one.subject == finding.subject
        }) {
            return;
        }
        self.findings.push(Finding { part: part.word().into(), ..finding });
    }

    /// The findings, each part's answer before them, and what is unknown. Nothing counts as explained
    /// unless a plan runs, or a finding about its cause degrades the cluster.
    pub(super) fn finish(mut self) -> (Vec<Finding>, BTreeMap<Cow<'static, str>, Answer>, Unknown) {
        let is_explained = |causes: &[Part]| {
            // A query that has failed says so itself.
            let is_cause = |one: &Finding| {
                causes.iter().any(|part| one.part == part.word())
                    || one.is(Code::NotChecked) && one.error.is_some()
            };
            self.findings
                .iter()
                .any(|one| one.degrades() && is_cause(one) || one.is(Code::PlanRunning))
        };
        let first = self.causes.iter().position(|causes| !is_explained(causes));
        if let Some((part, subject)) = first.map(|at| &self.unknown[at]) {
            self.add(*part, Code::NotChecked.about(subject.as_deref().unwrap_or(part.word())));
        }
        (self.findings, self.parts, self.unknown)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The unrelated finding may be silenced, and the cluster would then count as healthy.
    #[test]
    fn an_unrelated_problem_does_not_explain_missing_evidence() {
        let is_reported = |missing, part, code: Code| {
            let mut answers = Answers::default();
            answers.add(part, code.about("n2"));
            answers.judge((Part::Slots, Some("n2")), Err(missing), |()| None);
            answers.finish().0.iter().any(|one| one.is(Code::NotChecked))
        };
        assert!(is_reported(Missing::FromNode, Part::Jobs, Code::JobFailed));
        assert!(is_reported(Missing::FromPlane, Part::Agents, Code::NodeDown));
        assert!(!is_reported(Missing::FromNode, Part::Agents, Code::NodeDown));
    }
}
