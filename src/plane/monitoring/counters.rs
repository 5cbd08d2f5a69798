//! What has happened since the plane started. Every series exists from the start, at zero, so that
//! `increase()` sees the first event.

use std::collections::BTreeMap;

use quorate_model::plan::{PlanKind, StepKind};
use quorate_model::state::Verdict;
use quorate_model::view::{ClusterView, Outcome, RunView};
use quorate_model::{Digest, NodeId, Span};
use quorate_wire::metrics::{Metrics, millis, seconds};

/// The upper bounds of the histograms' buckets, in milliseconds.
const BOUNDS_MS: [u64; 11] = [25, 50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 30_000, 120_000];
/// The `reason` label of each unsuccessful outcome.
const FAILURES: [(Outcome, &str); 5] = [
    (Outcome::NotRouted, "not_routed"),
    (Outcome::Unproved, "unverified"),
    (Outcome::Aborted, "aborted"),
    (Outcome::RolledBack, "rolled_back"),
    (Outcome::Unknown, "unknown"),
];
const PROBLEMS: [Verdict; 3] = [Verdict::Degraded, Verdict::Suspect, Verdict::Failed];

#[derive(Clone, Default)]
struct Histogram {
    /// Cumulative counts, one for each of `BOUNDS_MS`.
    buckets: [u64; BOUNDS_MS.len()],
    count: u64,
    sum: Span,
}

impl Histogram {
    fn add(&mut self, took: Span) {
        for (bucket, bound) in self.buckets.iter_mut().zip(BOUNDS_MS) {
            *bucket += u64::from(took <= Span::millis(bound));
        }
        self.count += 1;
        self.sum = Span(self.sum.0.saturating_add(took.0));
    }

    fn write(&self, page: &mut Metrics, labels: &[(&str, &str)], unit: fn(Span) -> f64) {
        let bounds = BOUNDS_MS.map(|bound| unit(Span::millis(bound)).to_string());
        let buckets = bounds.iter().map(String::as_str).zip(self.buckets);
        for (bound, count) in buckets.chain([("+Inf", self.count)]) {
            page.suffixed("_bucket", &[labels, &[("le", bound)]].concat(), count);
        }
        page.suffixed("_sum", labels, unit(self.sum));
        page.suffixed("_count", labels, self.count);
    }
}

#[derive(Clone, Default)]
pub(super) struct Counters {
    /// The plan of the last execution that was counted, or that ended before the plane started.
    counted: Option<Digest>,
    successes: Histogram,
    failures: Histogram,
    /// In the order of `FAILURES`.
    reasons: [u64; FAILURES.len()],
    validation: Histogram,
    /// The time without writes of each failover that promoted a standby.
    outages: Histogram,
    /// Each node's last verdict, and how often it changed to each of `PROBLEMS`.
    nodes: BTreeMap<NodeId, (Verdict, [u64; PROBLEMS.len()])>,
}

fn ended(view: &ClusterView) -> Option<(&RunView, Outcome)> {
    view.run.as_ref().and_then(|run| Some((run, run.outcome?)))
}

impl Counters {
    pub(super) fn new(view: &ClusterView) -> Self {
        let mut counters =
            Self { counted: ended(view).map(|(run, _)| run.plan.clone()), ..Self::default() };
        counters.count(view);
        counters
    }

    pub(super) fn count(&mut self, view: &ClusterView) {
        self.count_execution(view);
        self.nodes.retain(|id, _| view.nodes.iter().any(|node| node.node == *id));
        for node in &view.nodes {
            let first = (node.verdict, Default::default());
            let (last, counts) = self.nodes.entry(node.node.clone()).or_insert(first);
            if std::mem::replace(last, node.verdict) != node.verdict
                && let Some(index) = PROBLEMS.iter().position(|problem| *problem == node.verdict)
            {
                counts[index] += 1;
            }
        }
    }

    pub(super) fn count_execution(&mut self, view: &ClusterView) {
        let Some((run, outcome)) = ended(view) else { return };
        if self.counted.replace(run.plan.clone()).as_ref() == Some(&run.plan) {
            return;
        }
        match FAILURES.iter().position(|(failure, _)| *failure == outcome) {
            None => self.successes.add(run.age),
            Some(index) => {
                self.failures.add(run.age);
                self.reasons[index] += 1;
            }
        }
        let verification = run.steps.iter().find(|step| step.kind == StepKind::Verify);
        if let Some(took) = verification.and_then(|step| step.took) {
            self.validation.add(took);
        }
        if run.body.kind == PlanKind::Failover && outcome.is_promoted() {
            self.outages.add(run.rto.unwrap_or(run.age));
        }
    }

    pub(super) fn write(&self, page: &mut Metrics) {
        let statuses = [("success", &self.successes), ("failure", &self.failures)];
        page.family("failover_executions_total", "counter", "Executed plans of any kind.");
        for (status, histogram) in statuses {
            page.sample(&[("status", status)], histogram.count);
        }
        page.family("failover_success_total", "counter", "Executed plans that were verified.")
            .sample(&[], self.successes.count);
        page.family("failover_failures_total", "counter", "Executed plans that did not succeed.");
        for ((_, reason), count) in FAILURES.iter().zip(self.reasons) {
            page.sample(&[("reason", reason)], count);
        }
        page.family("failover_execution_ms", "histogram", "The time to execute a plan.");
        for (status, histogram) in statuses {
            histogram.write(page, &[("status", status)], millis);
        }
        page.family("failover_validation_ms", "histogram", "The time to verify a new primary.");
        self.validation.write(page, &[], millis);
        page.family("failover_total", "counter", "Promotions after a primary failed.")
            .sample(&[], self.outages.count);
        page.family("failover_duration_seconds", "histogram", "A failover's time without writes.");
        self.outages.write(page, &[], seconds);
        // Untyped, because a counter's name should end in _total.
        let help = "How often a node became degraded, suspect or failed.";
        page.family("continuity_health_check_errors", "untyped", help);
        for (node, (_, counts)) in &self.nodes {
            for (problem, count) in PROBLEMS.iter().zip(counts) {
                page.sample(&[("node", node.as_str()), ("type", problem.word())], count);
            }
        }
    }
}
