//! What the findings need memory for: since when each has lasted, which subjects keep failing, and which
//! nodes stand still. It is kept in memory only, and begins again with its plane.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use quorate_model::finding::{Action, Answer, Code, Finding, Part};
use quorate_model::notification::Severity;
use quorate_model::observation::ResourceState;
use quorate_model::state::Verdict;
use quorate_model::view::{ClusterView, NodeView, RunView};
use quorate_model::writes::Writes;
use quorate_model::{Lsn, NodeId, Span, WallTime};

use crate::answers::Unknown;

/// A subject flaps after this many failures within this time.
const FLAPS: (usize, Span) = (3, Span::secs(300));
/// It has stopped flapping once it has worked for this long.
const STEADY_AFTER: Span = Span::secs(60);
/// After this long without a failure, it has probably been repaired.
const REPAIRED_AFTER: Span = Span::secs(20);
/// A failure after a shorter recovery belongs to the previous one.
const RECOVERY_MIN: Span = Span::secs(2);
/// The nodes, routes and links have followed a role change after this long.
const SETTLED_AFTER: Span = Span::secs(30);
/// New conflicts on a link are shown for this long.
const CONFLICTS_SHOWN_FOR: Span = Span::secs(10);
/// The parts whose problems stay while there is no evidence, and the part that shows when there is none.
const LASTING: [(Part, Part); 5] = [
    (Part::Archive, Part::Archive),
    (Part::Slots, Part::Slots),
    (Part::Certificates, Part::Agents),
    (Part::Disks, Part::Agents),
    (Part::Configuration, Part::Agents),
];

#[derive(Clone, Debug, Default)]
pub struct History {
    /// The findings of the last view.
    last: Vec<Finding>,
    /// By subject.
    failures: BTreeMap<String, Failures>,
    progress: BTreeMap<NodeId, Progress>,
    /// The nodes that have been healthy. The first start of a node is not a failure.
    started: BTreeSet<NodeId>,
    /// The nodes whose server outlived their agent, until that reports again.
    lost_agents: Vec<String>,
    /// The primary whose server hung, until it serves again.
    pub(super) hung: Option<NodeId>,
    /// When a primary was last seen to run as one.
    pub(super) served_at: Option<WallTime>,
    /// Since when each Redis replica has been without a link to the primary.
    pub(super) unlinked_since: BTreeMap<NodeId, WallTime>,
    /// For each link, its count of conflicts and when that last rose.
    conflicts: BTreeMap<String, (u64, Option<WallTime>)>,
    /// How far a restore could get when the repository was last read.
    pub(super) restorable_until: Option<WallTime>,
    /// Since when the engine has been degraded.
    pub(super) degraded_since: Option<WallTime>,
}

#[derive(Clone, Debug)]
struct Failures {
    began: Vec<WallTime>,
    last: Finding,
    /// When the subject last had a problem that began with a failure.
    seen: WallTime,
    is_over: bool,
}

#[derive(Clone, Copy, Debug)]
struct Progress {
    mark: u64,
    since: WallTime,
    has_moved: bool,
}

/// Changes whenever a node applies WAL, or its recovery reports progress.
fn progress_mark(node: &NodeView) -> u64 {
    let mut hasher = DefaultHasher::new();
    node.server.as_ref().and_then(|server| server.position).map(|at| at.lsn.0).hash(&mut hasher);
    if let Some(server) = node.report.as_ref().map(|report| &report.resource) {
        let applied = if server.replayed > Lsn(0) { server.replayed } else { server.position.lsn };
        (applied.0, server.state.word(), &server.trouble).hash(&mut hasher);
        server.redis().map(|redis| redis.loading).hash(&mut hasher);
    }
    hasher.finish()
}

/// Whether a finding is a failure of its subject, and not the work of a plan, a drain or another node's failure.
fn is_own_failure(view: &ClusterView, finding: &Finding) -> bool {
    let is_recent = |run: &&RunView| run.ended.is_none_or(|at| at.until(view.made) < SETTLED_AFTER);
    let run = view.run.as_ref().filter(is_recent);
    let mut nodes = view.nodes.iter();
    let is_drained =
        nodes.any(|node| node.drained.is_some() && node.node.as_str() == finding.subject);
    let is_sure = [Code::PrimaryFailed, Code::AgentSilent, Code::NodeDown];
    let stalls = [Code::PrimarySuspect, Code::WritesOverdue];
    let is_primary_ailing = (view.problems())
        .any(|one| one.subject != finding.subject && stalls.iter().any(|code| one.is(*code)));
    let is_caused = match run {
        Some(run) if run.body.kind.is_planned() || run.body.restore.is_some() => true,
        _ if run.is_some() || view.primary.is_none() || is_primary_ailing => {
            !is_sure.iter().any(|code| finding.is(*code))
        }
        _ => false,
    };
    // A standby notices a lost primary before the plane does.
    let primary = view.nodes.iter().find(|node| Some(&node.node) == view.primary.as_ref());
    let has_primary_reported = primary
        .and_then(|primary| primary.heartbeat_age)
        .zip(finding.since)
        .is_some_and(|(age, since)| age < since.until(view.made));
    let is_of_stream = finding.is(Code::NotStreaming) || finding.is(Code::Partitioned);
    finding.degrades()
        && (has_primary_reported || !is_of_stream)
        && finding.rule().is_some_and(|rule| rule.is_failure)
        && !is_drained
        && !is_caused
}

impl History {
    /// Takes in a view that has its findings.
    pub fn remember(&mut self, view: &ClusterView) {
        let now = view.made;
        for (subject, failures) in self.failures.iter_mut().filter(|(_, known)| !known.is_over) {
            let is_its = |one: &Finding| one.subject == *subject && !one.is(Code::Flapping);
            match view.problems().any(|one| one.degrades() && is_its(one)) {
                true => failures.seen = now,
                false => failures.is_over = failures.seen.until(now) >= RECOVERY_MIN,
            }
        }
        for finding in view.problems().filter(|one| is_own_failure(view, one)) {
            let mut nodes = view.nodes.iter().map(|node| &node.node);
            if nodes.all(|node| node.as_str() != finding.subject || self.started.contains(node)) {
                self.note_failure(finding, now);
            }
        }
        self.failures.retain(|_, failures| failures.seen.until(now) <= FLAPS.1);
        for node in &view.nodes {
            if node.verdict == Verdict::Healthy && !self.started.contains(&node.node) {
                self.started.insert(node.node.clone());
            }
            let redis = node.report.as_ref().and_then(|report| report.resource.redis());
            let is_replica = view.primary.as_ref().is_some_and(|primary| *primary != node.node);
            if is_replica && redis.is_some_and(|redis| redis.receiving_from.is_none()) {
                self.unlinked_since.entry(node.node.clone()).or_insert(now);
            } else {
                self.unlinked_since.remove(&node.node);
            }
            let mark = progress_mark(node);
            let first = Progress { mark, since: now, has_moved: false };
            let known = self.progress.entry(node.node.clone()).or_insert(first);
            // A node that has all WAL has nothing to apply.
            if known.mark != mark || node.total_lag() == Some(0) {
                *known = Progress { has_moved: known.has_moved || known.mark != mark, ..first };
            }
        }
        if let Some(primary) =
            view.nodes.iter().find(|node| Some(&node.node) == view.primary.as_ref())
        {
            match primary.report.as_ref().map(|report| &report.resource.state) {
                Some(ResourceState::Hung) => self.hung = Some(primary.node.clone()),
                Some(ResourceState::Primary) => (self.hung, self.served_at) = (None, Some(now)),
                _ => {}
            }
        }
        let is_silent = |name: &String| {
            let mut unknown = view.assessment.iter().flat_map(|found| &found.unknown);
            unknown.any(|(part, node)| *part == Part::Agents && node.as_ref() == Some(name))
        };
        self.lost_agents.retain(is_silent);
        for finding in view.findings.iter().filter(|one| one.is(Code::AgentSilent)) {
            if !self.lost_agents.contains(&finding.subject) {
                self.lost_agents.push(finding.subject.clone());
            }
        }
        for (link, count) in view.links.iter().filter_map(|link| Some((link, link.conflicts?))) {
            let (known, rose) = self.conflicts.entry(link.label()).or_insert((count, None));
            *rose = if std::mem::replace(known, count) < count { Some(now) } else { *rose };
        }
        self.restorable_until = view.assessment.as_ref().and_then(|found| found.restorable_until);
        self.degraded_since = view.assessment.as_ref().and_then(|found| found.degraded_since);
        self.last.clone_from(&view.findings);
    }

    fn note_failure(&mut self, finding: &Finding, now: WallTime) {
        let first = || Failures { began: vec![], last: finding.clone(), seen: now, is_over: true };
        let failures = self.failures.entry(finding.subject.clone()).or_insert_with(first);
        let is_new = std::mem::take(&mut failures.is_over);
        if is_new {
            failures.began.retain(|at| at.until(now) <= FLAPS.1);
            failures.began.push(now);
        }
        // The recovery that follows says less than the failure.
        if is_new || !finding.is(Code::ServerRecovering) {
            failures.last = finding.clone();
        }
        failures.seen = now;
    }

    /// Adds what only memory shows, and dates the findings. Each only shows until its grace has passed.
    pub(super) fn complete(&self, findings: &mut Vec<Finding>, unknown: &Unknown, now: WallTime) {
        findings.extend(self.flapping(now));
        let is_unknown = |part: Part, node: &String| {
            unknown.iter().any(|(own, subject)| *own == part && subject.as_ref() == Some(node))
        };
        let lasts = |one: &&Finding| {
            let rests_on = LASTING.iter().find(|(part, _)| one.part == part.word());
            rests_on.is_some_and(|(_, source)| is_unknown(*source, &one.subject))
                && one.is_problem()
                && !one.is(Code::NotChecked)
                && findings.iter().all(|now| now.code != one.code || now.subject != one.subject)
        };
        // Only good evidence clears a finding.
        let stale = |one: &Finding| Finding { answer: Answer::Unknown, ..one.clone() };
        let lasting = Vec::from_iter(self.last.iter().filter(lasts).map(stale));
        findings.extend(lasting.into_iter().map(|one| one.writes(Writes::Yes)));
        for finding in findings {
            let is_same =
                |one: &&Finding| one.code == finding.code && one.subject == finding.subject;
            let before = self.last.iter().find(is_same).and_then(|one| one.since);
            let since = *finding.since.insert(before.or(finding.since).unwrap_or(now));
            if finding.rule().is_some_and(|rule| since.until(now) < rule.grace) {
                (finding.severity, finding.is_tentative) = (Severity::Info, true);
                if finding.effect.writes == Writes::Partly {
                    finding.effect.writes = Writes::Yes;
                }
            }
        }
    }

    fn flapping(&self, now: WallTime) -> impl Iterator<Item = Finding> {
        self.failures.iter().filter_map(move |(subject, Failures { began, last, seen, .. })| {
            (began.len() >= FLAPS.0 && seen.until(now) < STEADY_AFTER).then_some(())?;
            let minutes = began[0].until(began[began.len() - 1]).as_millis().div_ceil(60_000);
            let within =
                if minutes <= 1 { "a minute".into() } else { format!("{minutes} minutes") };
            let summary = format!("{subject} failed {} times in {within}", began.len());
            let found = Code::Flapping.about(subject).saying(summary);
            let mut found = found.adding(format!("the last time: {}", last.detail));
            if seen.until(now) >= REPAIRED_AFTER {
                let wait = format!("wait until {subject} has worked for a minute");
                found = found.remedied(wait).by(Action::Wait);
            }
            Some(Finding { part: last.part.clone(), since: Some(began[0]), ..found })
        })
    }

    /// How long the node has shown no progress, and whether it has ever shown any.
    pub(super) fn still_for(&self, node: &NodeView, now: WallTime) -> (Span, bool) {
        match self.progress.get(&node.node) {
            Some(known) if known.mark == progress_mark(node) => {
                (known.since.until(now), known.has_moved)
            }
            known => (Span::ZERO, known.is_some()),
        }
    }

    pub(super) fn has_lost_agent(&self, node: &NodeId) -> bool {
        self.lost_agents.iter().any(|name| name == node.as_str())
    }

    pub(super) fn has_new_conflicts(&self, link: &str, now: WallTime) -> bool {
        let rose = self.conflicts.get(link).and_then(|(_, rose)| *rose);
        rose.is_some_and(|at| at.until(now) < CONFLICTS_SHOWN_FOR)
    }
}
