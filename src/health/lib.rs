//! Decides a cluster's health, once, for every reader. No I/O.
//!
//! `assess` takes the engine's view and the plane's `Facts`, and has each configured `Part` answer (`checks`).
//! A part is good only if `Answers::judge` gets fresh evidence in which the check finds nothing. `History`
//! adds what takes memory: since when, what repeats and what stands still. The ranked findings then give the
//! view its state, and `alerts` the notifications. `causes` links each to the one that explains it.
//!
//! Findings describe, and never decide. The engine keeps a state of its own for that.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod alerts;
mod answers;
mod causes;
mod checks;
mod facts;
#[cfg(test)]
mod finding_tests;
mod history;
mod trends;

use std::borrow::Cow;
use std::cmp::Reverse;

use answers::Answers;
use checks::Case;
pub use checks::{NEARLY_FULL, role};
pub use facts::{Budget, Facts};
pub use history::History;
use quorate_engine::Engine;
use quorate_model::finding::{Answer, Assessment, Code, Finding, Part, Silence};
use quorate_model::message::Message;
use quorate_model::notification::Severity;
use quorate_model::queried::QueriedServers;
use quorate_model::reason::StateReason;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_model::writes::Writes;
pub use trends::Trends;

/// What is known besides the view. A client knows none of it.
#[derive(Clone, Copy, Default)]
pub struct Sources<'a> {
    /// The engine that drew the view.
    pub engine: Option<&'a Engine>,
    pub plane: Option<&'a Facts>,
    pub history: Option<&'a History>,
    pub trends: Option<&'a Trends>,
    pub queried: Option<&'a QueriedServers>,
    /// The codes that `attach --ignore` names.
    pub ignored: &'a [String],
}

/// Gives a view its findings, and the state that follows from them.
pub fn assess(view: &mut ClusterView, sources: Sources<'_>) {
    let lags = view.primary.as_ref().and_then(|primary| sources.queried?.get(primary));
    for (id, lag) in lags.iter().flat_map(|primary| &primary.replay_lags) {
        view.nodes
            .iter_mut()
            .filter(|node| node.node == *id)
            .for_each(|node| node.lag = Some(*lag));
    }
    let (findings, assessment) = findings(view, sources);
    let (state, reason) = state(view, &findings);
    if let Some(reason) = reason {
        view.say(state, reason);
    }
    if sources.engine.is_some() {
        let is_listed = |one: &&Finding| one.degrades() && one.rule().is_some_and(|r| r.is_warning);
        view.warnings = findings.iter().filter(is_listed).map(|one| one.detail.clone()).collect();
    }
    (view.findings, view.assessment) = (findings, Some(assessment));
}

/// The findings, worst first.
fn findings(view: &ClusterView, sources: Sources<'_>) -> (Vec<Finding>, Assessment) {
    let case = Case::new(view, sources);
    let mut answers = Answers::default();
    Part::ALL.iter().for_each(|part| checks::ask(*part, &case, &mut answers));
    let (mut findings, mut parts, unknown) = answers.finish();
    findings.iter_mut().for_each(|finding| finding.shell = checks::shell::of(&case, finding));
    if view.supervisor.is_some() {
        findings = findings.into_iter().map(checks::by_hand).collect();
    } else {
        checks::add_strain(&case, &mut findings);
    }
    findings.extend(unexplained(view, &findings));
    if let Some(history) = sources.history {
        history.complete(&mut findings, &unknown, view.made);
    }
    sources.engine.iter().for_each(|engine| silence(&mut findings, &engine.policy().silences));
    ignore(&mut findings, sources.ignored);
    findings.sort_by_key(|one| {
        let is_symptom = one.rule().is_some_and(|rule| rule.is_symptom);
        let code = Code::named(&one.code);
        (Reverse(one.severity), !one.is_problem(), !one.stops_writes(), is_symptom, code)
    });
    causes::link(view, &mut findings);
    for finding in &findings {
        let worst = parts.entry(finding.part.clone()).or_insert(Answer::Good);
        *worst = finding.answer.max(*worst);
    }
    let worst = |of_routes: bool| {
        let own = findings.iter().filter(|one| (one.part == Part::Routes.word()) == of_routes);
        own.map(|one| one.effect.writes).max().unwrap_or(Writes::Yes)
    };
    let (database_writes, routes) = (worst(false), worst(true));
    let writes = if view.diverted_to.is_some() { routes } else { database_writes.max(routes) };
    let restorable_until = match view.backup.as_ref().and_then(|status| status.repository.as_ref())
    {
        Some(read) => read.recoverable.filter(|_| read.has_wal_time).map(|(_, until)| until),
        None => sources.history.and_then(|history| history.restorable_until),
    };
    let engine_state = view.state;
    let degraded_since = (engine_state == ClusterState::Degraded)
        .then(|| sources.history.and_then(|history| history.degraded_since).unwrap_or(view.made));
    (
        findings,
        Assessment {
            engine_state,
            writes,
            database_writes,
            parts,
            restorable_until,
            degraded_since,
            failing_since: checks::failing_since(&case),
            vitals: case.current_vitals(),
            costs: None,
            unknown,
        },
    )
}

/// A finding may risk writes although its code seldom does, as when a lost region had the primary.
fn silence(findings: &mut [Finding], silences: &[Silence]) {
    // These two may be usual for an application. They stay in the answer about writes.
    let may_be_silenced = |one: &&mut Finding| {
        !one.effect.is_vital() || one.is(Code::LockWaits) || one.is(Code::ClientsFailing)
    };
    for finding in findings.iter_mut().filter(may_be_silenced) {
        let is_its = |one: &&Silence| one.code == finding.code && one.subject == finding.subject;
        if let Some(silence) = silences.iter().find(is_its) {
            (finding.severity, finding.silenced) = (Severity::Info, Some(silence.reason.clone()));
        }
    }
}

/// An outage cannot be ignored.
fn ignore(findings: &mut [Finding], codes: &[String]) {
    let is_ignored = |one: &&mut Finding| {
        one.severity < Severity::Critical && codes.iter().any(|code| one.code == **code)
    };
    for finding in findings.iter_mut().filter(is_ignored) {
        finding.severity = Severity::Info;
        finding.silenced = Some("--ignore".into());
        // No application is meant to write there.
        if finding.is(Code::DatabaseReadOnly) {
            finding.effect.writes = Writes::Yes;
        }
    }
}

/// The engine's own reason, if no finding accounts for its state. An older plane sends nothing else.
fn unexplained(view: &ClusterView, findings: &[Finding]) -> Option<Finding> {
    let (code, least) = match view.state {
        ClusterState::Healthy => return None,
        ClusterState::Degraded => (Code::ClusterDegraded, Severity::Warning),
        ClusterState::Critical => (Code::NoPrimary, Severity::Critical),
        ClusterState::Unknown => (Code::PrimaryUnknown, Severity::Critical),
    };
    findings
        .iter()
        .all(|one| one.severity < least)
        .then(|| code.about("cluster").quoting(&view.why))
}

/// The state of the worst finding, and its reason unless the engine's stands.
fn state(view: &ClusterView, findings: &[Finding]) -> (ClusterState, Option<StateReason>) {
    let worst = findings.first().filter(|worst| worst.degrades());
    let state = worst.map_or(ClusterState::Healthy, Finding::state);
    let of_plane = [Code::EtcdUnwritable, Code::StoreFailing, Code::AgentUnreadable];
    let trouble = findings.iter().find(|one| one.degrades() && of_plane.iter().any(|c| one.is(*c)));
    let reason = match (trouble, worst) {
        (Some(trouble), _) if view.state == ClusterState::Healthy => {
            StateReason::Plane { trouble: Message::from(&trouble.detail) }
        }
        (Some(trouble), _) => {
            StateReason::Plane { trouble: Message::from(&trouble.detail).and(&view.why) }
        }
        _ if state == view.state => return (state, None),
        (None, Some(worst)) => StateReason::Text(Message::from(&worst.detail)),
        (None, None) if findings.iter().any(|one| one.is_tentative && one.silenced.is_none()) => {
            StateReason::Text("no problem has lasted long enough to count".into())
        }
        (None, None) => StateReason::Text("every problem is silenced".into()),
    };
    (state, Some(reason))
}

/// Gives a view its findings.
pub trait Assessed: Clone {
    /// This view with findings. One from an older release, or straight from an engine, gets them here.
    fn assessed(&self) -> Cow<'_, Self>;
}

impl Assessed for ClusterView {
    fn assessed(&self) -> Cow<'_, Self> {
        if self.assessment.is_some() {
            return Cow::Borrowed(self);
        }
        let mut view = self.clone();
        assess(&mut view, Sources::default());
        Cow::Owned(view)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_engine::testing::World;
    use quorate_model::topology::Strategy;

    #[test]
    fn a_problem_that_is_too_new_to_count_is_not_called_silenced() {
        let mut view = World::steady(Strategy::Automatic).engine.view().clone();
        view.state = ClusterState::Degraded;
        let found = Code::ArchiveFailing.about("n1").at(Severity::Info);
        let reason = StateReason::Text("no problem has lasted long enough to count".into());
        assert_eq!(
            state(&view, &[Finding { is_tentative: true, ..found }]),
            (ClusterState::Healthy, Some(reason))
        );
    }
}
