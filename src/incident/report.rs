//! The reliability report: availability, recovery times, the readiness checklist and who holds
//! which role. An item without evidence is reported as not measured.

use quorate_health::Assessed as _;
use quorate_model::backup::BackupStatus;
use quorate_model::finding::{Answer, DataEffect, FailoverEffect, Finding};
use quorate_model::history::{Configuration, History, Reliability, RoleHolder};
use quorate_model::keys::KeyAge;
use quorate_model::plan::PlanKind;
use quorate_model::protection::Domain;
use quorate_model::resilience::first_unsurvived;
use quorate_model::state::ClusterState;
use quorate_model::text::counted;
use quorate_model::topology::{Policy, Strategy};
use quorate_model::view::{ClusterView, Outcome};
use quorate_model::{ClusterId, Span, freshness};
use quorate_presentation::number;
use serde::Serialize;

use crate::postmortem::{escaped, table};
use crate::recovery_tests;

/// The result of a checklist item.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Readiness {
    /// The evidence supports it.
    Met,
    /// The evidence contradicts it.
    NotMet,
    /// quorate has no evidence either way.
    NotMeasured,
}

impl Readiness {
    /// The words for tables.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Met => "met",
            Self::NotMet => "NOT MET",
            Self::NotMeasured => "not measured",
        }
    }
}

/// One item of the readiness checklist.
#[derive(Clone, Debug, Serialize)]
pub struct Item {
    /// The item's name.
    pub item: &'static str,
    /// Its result.
    pub state: Readiness,
    /// What the result rests on.
    pub evidence: String,
}

pub const FINDING_COLUMNS: [&str; 4] = ["Finding", "Subject", "Severity", "Now"];

pub fn finding_row(finding: &Finding) -> [String; 4] {
    let severity = finding
        .silenced
        .as_ref()
        .map_or(finding.severity.word(), |reason| format!("silenced: {reason}"));
    [finding.code.to_string(), finding.subject.clone(), severity, finding.summary.clone()]
}

/// The report for one cluster and period.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    /// The cluster that it describes.
    pub cluster: ClusterId,
    /// The start of the time that it covers, in RFC 3339.
    pub from: String,
    /// The end of that time.
    pub to: String,
    /// The measurements behind the figures.
    #[serde(flatten)]
    pub(crate) measured: Reliability,
    /// The share of the time with a writable primary; `None` if no time is covered.
    pub(crate) availability_percent: Option<f64>,
    /// The same as a number of nines; `None` without downtime.
    pub(crate) nines: Option<f64>,
    /// The mean length of an unplanned outage; `None` if there was none.
    pub mttr_ms: Option<u64>,
    /// The mean uptime between unplanned outages; `None` if there was none.
    pub mtbf_ms: Option<u64>,
    /// The availability objective.
    pub(crate) objective_percent: f64,
    /// The downtime that the objective allows in the time covered.
    pub error_budget_ms: u64,
    /// What is left of it; negative if it is overspent.
    pub error_budget_remaining_ms: i64,
    /// The number of incidents.
    pub(crate) incidents: usize,
    /// The time in which only some applications could write. It is no part of the downtime.
    pub(crate) partial_outage_ms: u64,
    /// The outages in which the database could write, but no route worked. They are no part of it either.
    pub(crate) route_outage_ms: u64,
    /// The readiness checklist.
    pub readiness: Vec<Item>,
    /// Who holds which role now.
    pub access: Vec<RoleHolder>,
    /// Where the data is now.
    pub data_flows: Vec<quorate_model::residency::Flow>,
    /// The scheduled restore tests and role changes, newest first.
    pub recovery_tests: Vec<quorate_model::schedule::JobRun>,
    /// The ages of the keys and certificates.
    pub keys: Vec<KeyAge>,
    /// What is wrong or unknown now, worst first.
    pub findings: Vec<Finding>,
}

impl Report {
    /// Builds the report against an availability objective, such as 99.99.
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        reason = "milliseconds"
    )]
    pub fn of(
        history: &History,
        config: &Configuration,
        view: &ClusterView,
        objective: f64,
    ) -> Self {
        let measured = history.reliability;
        let view = &*view.assessed();
        let Reliability { observed_ms, downtime_ms, failures, .. } = measured;
        let down = measured.share_down();
        let budget = (observed_ms as f64 * (100.0 - objective) / 100.0).round() as i64;
        let mut report = Self {
            cluster: view.cluster.clone(),
            from: history.from.rfc3339(),
            to: history.to.rfc3339(),
            measured,
            availability_percent: down.map(|down| 100.0 * (1.0 - down)),
            nines: down.filter(|down| *down > 0.0).map(|down| libm::log10(1.0 / down)),
            mttr_ms: measured.mttr_ms(),
            mtbf_ms: observed_ms.saturating_sub(downtime_ms).checked_div(failures),
            objective_percent: objective,
            error_budget_ms: budget.unsigned_abs(),
            error_budget_remaining_ms: budget.saturating_sub_unsigned(downtime_ms),
            incidents: history.incidents.count,
            partial_outage_ms: history.partial_outages().1,
            route_outage_ms: history.route_outages().1,
            readiness: vec![],
            keys: config.keys.clone(),
            findings: view.findings.clone(),
            recovery_tests: recovery_tests::all(history, &view.jobs),
            data_flows: config.flows.clone(),
            access: config.identities.clone(),
        };
        report.readiness = checklist(&report, history, config, view);
        report
    }

    /// The figures, each with its label.
    pub fn figures(&self) -> Vec<(&'static str, String)> {
        let time = |ms| number::span(Span::millis(ms));
        let mean = |ms: Option<u64>| ms.map_or("no unplanned outage".into(), time);
        let Reliability { observed_ms, downtime_ms, unplanned_downtime_ms, .. } = self.measured;
        let availability = self.availability_percent.map_or("not measured".into(), percent);
        let nines = self.nines.map(|nines| format!(" ({nines:.1} nines)")).unwrap_or_default();
        let left = self.error_budget_remaining_ms;
        let how = if left < 0 { "overspent by" } else { "remaining:" };
        let objective = self.objective_percent;
        let budget = time(self.error_budget_ms);
        let mut figures = vec![
            ("Period", format!("{} to {} ({})", self.from, self.to, time(observed_ms))),
            ("Availability", availability + &nines),
            (
                "Downtime",
                format!("{} ({} unplanned)", time(downtime_ms), time(unplanned_downtime_ms)),
            ),
            ("Incidents", self.incidents.to_string()),
            ("MTTR", mean(self.mttr_ms)),
            ("MTBF", mean(self.mtbf_ms)),
            (
                "Error budget",
                format!("{budget} at {objective}%; {how} {}", time(left.unsigned_abs())),
            ),
        ];
        let apart =
            [("Partial outages", self.partial_outage_ms), ("Route outages", self.route_outage_ms)];
        for (label, ms) in apart.into_iter().filter(|(_, ms)| *ms > 0) {
            figures.insert(3, (label, time(ms)));
        }
        if self.measured.plane_restarts > 0 {
            let restarts = counted(self.measured.plane_restarts, "time");
            let text = format!("outages while the plane was down; it restarted {restarts}");
            figures.push(("Not counted", text));
        }
        figures
    }

    /// The report as Markdown.
    pub fn markdown(&self) -> String {
        let figures = self.figures().into_iter().map(|(label, value)| [label.to_owned(), value]);
        let item =
            |i: &Item| [i.item.to_owned(), i.state.describe().to_owned(), i.evidence.clone()];
        format!(
            "# Reliability of {}\n\n{}## Readiness\n\n{}## Findings\n\n{}## Recovery tests\n\n{}\
             ## Keys\n\n{}## Access\n\n{}",
            escaped(self.cluster.as_str()),
            table(["Figure", "Value"], figures),
            table(["Item", "Result", "Evidence"], self.readiness.iter().map(item)),
            table(FINDING_COLUMNS, self.findings.iter().map(finding_row)),
            table(recovery_tests::COLUMNS, self.recovery_tests.iter().map(recovery_tests::row)),
            table(KeyAge::COLUMNS, self.keys.iter().map(KeyAge::row)),
            table(["Identity", "Roles", "Can sign"], self.access.iter().map(access_row)),
        )
    }
}

/// An availability. It is rounded down, so that an outage never shows as 100%.
pub fn percent(percent: f64) -> String {
    format!("{:.4}%", (percent * 1e4).floor() / 1e4)
}

/// An identity's name, its roles, and whether it has an approval key.
pub fn access_row(holder: &RoleHolder) -> [String; 3] {
    let signs = if holder.approval_key.is_some() { "yes" } else { "no" };
    [holder.name.clone(), holder.roles.join(", "), signs.to_owned()]
}

/// Not met if one is not; otherwise unknown if one is, or if there is none.
fn worst(results: impl IntoIterator<Item = Option<bool>>) -> Option<bool> {
    results.into_iter().min_by_key(|met| (*met != Some(false), met.is_some())).flatten()
}

/// The worst of several results, with the evidence of all.
fn combined(
    parts: impl Iterator<Item = (Option<bool>, String)>,
    none: &str,
) -> (Option<bool>, String) {
    let (results, evidence): (Vec<_>, Vec<_>) = parts.unzip();
    (worst(results), if evidence.is_empty() { none.into() } else { evidence.join("; ") })
}

/// Whether the data could be recovered without any node, and the evidence. Only a restore proves that.
fn recovery_from_backups(status: Option<&BackupStatus>, verified: usize) -> (Option<bool>, String) {
    let Some(status) = status else { return (None, "quorate manages no backups".into()) };
    match status.problem.as_deref().or(status.failures.first().map(String::as_str)) {
        _ if status.is_current().is_none() => {
            (None, "now the state of the backups is unknown".into())
        }
        Some(problem) => (Some(false), format!("now {problem}")),
        None => (
            (verified > 0).then_some(true),
            format!("now the backups are current; {} passed", counted(verified, "restore test")),
        ),
    }
}

fn checklist(
    report: &Report,
    history: &History,
    config: &Configuration,
    view: &ClusterView,
) -> Vec<Item> {
    let unmeasured = |name, why: &str| item(name, None, why.to_owned());
    // Whether all of several results are good; unknown if there are none.
    let all = |good: usize, of: usize| (of > 0).then_some(good == of);
    let policy = &config.policy;
    let known = view.state != ClusterState::Unknown;
    let changes = history.role_changes.items.iter();
    let failovers: Vec<_> = changes.clone().filter(|c| c.kind == PlanKind::Failover).collect();
    let verified = failovers.iter().filter(|c| c.outcome == Some(Outcome::Verified)).count();
    let timed: Vec<Span> = changes.filter_map(|change| change.outage).collect();
    let in_time = timed.iter().filter(|outage| **outage <= policy.max_failover_time).count();

    let drills = &history.drills.items;
    let passed = drills.iter().filter(|drill| drill.passed).count();
    let reported = reporting_nodes(view);
    // An auditor sees what a policy has silenced, too.

    let eligible = view.outlook.candidates.iter().filter(|candidate| candidate.eligible).count();
    let resolved = history.incidents.items.iter().filter(|incident| incident.resolved.is_some());
    let (resolved, reviewed) =
        (resolved.clone().count(), resolved.filter(|i| i.review.is_some()).count());
    let (votes, voters, quorum, nodes) = (view.votes, view.voters, view.quorum, view.nodes.len());
    let [breakers, limits, bulkheads, retries, error_budget] = limit_items(report, policy);
    let automatic = policy.strategy != Strategy::Manual;
    let held = if view.automation_off.is_some() { ", on hold" } else { "" };
    let runbooks = view.runbooks.available.len();

    let limit = number::span(policy.max_failover_time);
    let tests = [
        (
            all(verified, failovers.len()),
            format!("{verified} of {} failovers were verified", failovers.len()),
        ),
        (
            all(in_time, timed.len()),
            format!("{in_time} of {} role changes took at most {limit}", timed.len()),
        ),
    ];
    let tests = tests.into_iter().filter(|(met, _)| met.is_some());
    let tests = tests.chain(recovery_tests::results(&report.recovery_tests, &view.jobs));
    let (is_drilled, scheduled) =
        combined(recovery_tests::drills(&view.jobs), "no role change is scheduled");
    let (is_tested, tests) = combined(tests, "no role change or scheduled test in this period");
    vec![
        item(
            "consensus",
            known.then_some(votes >= quorum && voters >= 3),
            format!("now {votes} of {voters} voters grant the lease, {quorum} needed"),
        ),
        item(
            "detection",
            all(reported, nodes),
            format!("now {reported} of {nodes} nodes send heartbeats"),
        ),
        fencing(history),
        disaster_recovery(history, config, view),
        item(
            "chaos tests",
            all(passed, drills.len()),
            format!("{passed} of {} drills passed", drills.len()),
        ),
        unmeasured("resilience tests", "tests of the application are outside quorate"),
        item(
            "runbooks",
            (history.runbooks_completed > 0).then_some(true),
            format!(
                "{runbooks} available; {} started, {} completed",
                counted(history.runbook_runs, "run"),
                history.runbooks_completed
            ),
        ),
        item("recovery tests", is_tested, tests),
        breakers,
        limits,
        bulkheads,
        retries,
        error_budget,
        latency_budget(view),
        unmeasured("monitoring", "quorate cannot see whether anything watches it"),
        unmeasured("alert thresholds", "alerts are configured outside quorate"),
        item(
            "procedures",
            if config.workflows.is_empty() { Some(false) } else { all(reviewed, resolved) },
            format!(
                "{}; {reviewed} of {resolved} resolved incidents reviewed",
                counted(config.workflows.len(), "approval workflow")
            ),
        ),
        item(
            "automation",
            Some(automatic && held.is_empty()),
            format!("the strategy is {}{held}", policy.strategy.word()),
        ),
        item("drills scheduled", is_drilled, scheduled),
        match against(view, |one| one.effect.failover != FailoverEffect::None && one.degrades()) {
            Some(text) => item("capacity", Some(false), text),
            None => item(
                "capacity",
                known.then_some(eligible > 0),
                format!("now {} could take over", counted(eligible, "standby")),
            ),
        },
    ]
}

fn reporting_nodes(view: &ClusterView) -> usize {
    view.nodes.iter().filter(|n| n.heartbeat_age.is_some_and(|a| a < freshness::SUPERVISOR)).count()
}

/// `met` is `None` if it was not measured.
fn item(item: &'static str, met: Option<bool>, evidence: String) -> Item {
    let state = match met {
        Some(true) => Readiness::Met,
        Some(false) => Readiness::NotMet,
        None => Readiness::NotMeasured,
    };
    Item { item, state, evidence }
}

/// The first problem that `affects` an item.
fn against(view: &ClusterView, affects: fn(&Finding) -> bool) -> Option<String> {
    let found = view.findings.iter().find(|one| one.answer == Answer::Bad && affects(one));
    found.map(|finding| format!("now {}", finding.summary))
}

fn disaster_recovery(history: &History, config: &Configuration, view: &ClusterView) -> Item {
    let (recovers, backups) = match view
        .jobs
        .iter()
        .filter(|job| job.kind == "restore_test")
        .find_map(|job| job.problem())
    {
        Some(run) => (Some(false), format!("job {} {}", run.job, run.state.word())),
        None if let Some(text) = against(view, |one| one.effect.data == DataEffect::Backups) => {
            (Some(false), text)
        }
        None => recovery_from_backups(view.backup.as_ref(), history.backups_verified),
    };
    let (survives, regions) = match first_unsurvived(&view.losses, Domain::Region) {
        Some(loss) => (loss.is_survived(), loss.sentence()),
        None if view.losses.is_empty() => {
            (None, "the loss of a region cannot be assessed now".into())
        }
        None => (Some(true), "writes return automatically after the loss of any region".into()),
    };
    let elsewhere = quorate_model::flows::second_region(&config.cluster, view);
    let has_regions =
        config.cluster.backup.as_ref().is_some_and(|backup| !backup.regions.is_empty());
    let (outlasts, copy) = match elsewhere.region {
        Some(region) => (Some(true), format!("a recent backup is in {region}")),
        None if has_regions && !elsewhere.violations.is_empty() => {
            (Some(false), "no recent backup is outside the primary's region".into())
        }
        None => (None, "no backup is known to be in a second region".into()),
    };
    item(
        "disaster recovery",
        worst([recovers, survives, outlasts]),
        format!("{backups}; {regions}; {copy}"),
    )
}

/// The limits that keep a fault from spreading.
fn limit_items(report: &Report, policy: &Policy) -> [Item; 5] {
    let limits = &policy.constraints;
    let unmeasured = |name, why: &str| item(name, None, why.to_owned());
    [
        item(
            "breakers",
            Some(limits.crash_loop_failures > 0),
            format!(
                "crash-loop limit: {} within {}",
                counted(limits.crash_loop_failures as usize, "failure"),
                number::span(limits.crash_loop_within)
            ),
        ),
        item(
            "limits",
            Some(limits.max_failovers_per_hour > 0),
            format!(
                "max_failovers_per_hour {}, cooldown {}",
                limits.max_failovers_per_hour,
                number::span(limits.cooldown)
            ),
        ),
        unmeasured("bulkheads", "connection pools are outside quorate"),
        unmeasured("retries", "clients' retries are outside quorate"),
        item(
            "error budget",
            report.availability_percent.map(|_| report.error_budget_remaining_ms >= 0),
            format!(
                "{} used of {}",
                number::span(Span::millis(report.measured.downtime_ms)),
                number::span(Span::millis(report.error_budget_ms))
            ),
        ),
    ]
}

fn fencing(history: &History) -> Item {
    let plans = history.incidents.items.iter().flat_map(|incident| &incident.plans);
    let promoted = plans.filter(|p| p.kind == PlanKind::Failover && p.times.is_some());
    let (promoted, fenced) =
        (promoted.clone().count(), promoted.filter(|p| p.fence.is_some()).count());
    item(
        "split-brain prevention",
        (promoted > 0).then_some(fenced == promoted),
        format!("{fenced} of {promoted} failovers in incidents proved the fence"),
    )
}

fn latency_budget(view: &ClusterView) -> Item {
    let budgets = view.probes.iter().filter_map(|probe| {
        let budget = probe.budget.as_ref()?;
        Some((budget.met, format!("now {} has its {budget}", probe.name)))
    });
    let (is_fast, latencies) = combined(budgets, "no probe has a latency budget");
    item("latency budget", is_fast, latencies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disaster_recovery_needs_current_backups_and_a_tested_restore() {
        let current = BackupStatus { node: Some("a".into()), ..BackupStatus::default() };
        let old = BackupStatus { problem: Some("too old".into()), ..current.clone() };
        let failed = BackupStatus { failures: vec!["a gap".into()], ..current.clone() };
        let met = |status, verified| recovery_from_backups(status, verified).0;
        let unknown = BackupStatus::default();
        assert_eq!([met(None, 1), met(Some(&unknown), 1), met(Some(&current), 0)], [None; 3]);
        assert_eq!([met(Some(&old), 1), met(Some(&failed), 1)], [Some(false); 2]);
        assert_eq!(met(Some(&current), 1), Some(true));
    }
}
