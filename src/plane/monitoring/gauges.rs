//! The cluster's current state as metrics. A value that is unknown has no sample.

use std::fmt::Display;

use quorate_model::link::{LinkState, LinkStatus};
use quorate_model::probe::{ProbeState, ProbeStatus};
use quorate_model::route::RouteState;
use quorate_model::state::Verdict;
use quorate_model::view::{ClusterView, NodeView, Owner};
use quorate_model::vitals::Vital;
use quorate_model::writes::Writes;
use quorate_wire::metrics::{Metrics, millis, seconds};

pub(super) fn write(view: &ClusterView, page: &mut Metrics) {
    cluster(view, page);
    findings(view, page);
    nodes(view, page);
    applications(view, page);
    links(view, page);
    jobs(view, page);
    vitals(view, page);
    if !view.channels.is_empty() {
        let help = "1 if the channel's last delivery failed.";
        page.family("quorate_notification_channel_failing", "gauge", help);
    }
    for channel in &view.channels {
        page.sample(&[("channel", &channel.name)], u8::from(channel.state.is_down()));
    }
}

fn vitals(view: &ClusterView, page: &mut Metrics) {
    for vital in Vital::ALL.iter().copied() {
        let metric = vital.metric();
        let samples =
            view.vitals().flat_map(|(node, own)| own.each(vital).map(move |one| (node, one)));
        for (index, (node, (label, value))) in samples.enumerate() {
            if index == 0 {
                page.family(metric.name, "gauge", metric.help);
            }
            let labels = [("node", node.as_str()), (metric.label, label)];
            let labels = &labels[..if metric.label.is_empty() { 1 } else { 2 }];
            page.sample(labels, value as f64 / f64::from(metric.divisor));
        }
    }
}

fn cluster(view: &ClusterView, page: &mut Metrics) {
    use quorate_model::state::ClusterState::{Critical, Degraded, Healthy, Unknown};
    page.family("quorate_cluster_state", "gauge", "1 for the cluster's current state.");
    for state in [Healthy, Degraded, Critical, Unknown] {
        page.sample(&[("state", &state.word().to_lowercase())], u8::from(view.state == state));
    }
    page.family(
        "quorate_writes",
        "gauge",
        "1 for the current answer to whether applications can write.",
    );
    let answers = [
        ("yes", Writes::Yes),
        ("partly", Writes::Partly),
        ("no", Writes::No),
        ("unknown", Writes::Unknown),
    ];
    for (word, answer) in answers {
        page.sample(&[("answer", word)], u8::from(view.writes() == answer));
    }
    let healthy = view.nodes.iter().filter(|node| node.verdict == Verdict::Healthy).count();
    page.gauge("continuity_nodes_healthy", "The number of healthy nodes.", &[], Some(healthy));
    let share = (view.voters > 0).then(|| view.votes as f64 / view.voters as f64);
    let help = "The fraction of the voters that grant the primary's lease.";
    page.gauge("continuity_cluster_quorum", help, &[], share);
    let help = "1 if a quorum grants the primary's lease.";
    page.flag("continuity_quorum_reached", help, &[], super::health::has_quorum(view));
    let last = view.incidents.last_failover.as_ref().map(|last| last.at.0 / 1_000);
    page.gauge("failover_last_timestamp", "When a failover last succeeded.", &[], last);
    let help = "An estimate of the time that a failover would lose now.";
    page.gauge("quorate_rpo_estimate_seconds", help, &[], view.exposure.map(seconds));
    page.gauge(
        "quorate_rpo_target_seconds",
        "The policy's rpo_target_ms.",
        &[],
        view.rpo_target.map(seconds),
    );
    page.gauge("quorate_epoch", "The highest known epoch.", &[], Some(view.epoch.0));
    for (name, help, value) in [
        ("quorate_has_primary", "1 if the cluster has a primary.", view.primary.is_some()),
        (
            "quorate_operator_needed",
            "1 if an operator must approve, decide or intervene.",
            view.phase.owner == Owner::Operator,
        ),
        (
            "quorate_automation_suspended",
            "1 during a hold on automatic failover.",
            view.automation_off.is_some(),
        ),
        ("quorate_incident_open", "1 during an incident.", view.incidents.open().is_some()),
        ("quorate_audit_chain_broken", "1 if the audit log is damaged.", view.chain.is_broken()),
    ] {
        page.flag(name, help, &[], value);
    }
}

fn findings(view: &ClusterView, page: &mut Metrics) {
    page.family("quorate_finding", "gauge", "1 for each current finding.");
    // The worst comes first, and stands for the others with its code and subject.
    let mut seen = std::collections::BTreeSet::new();
    for one in view.findings.iter().filter(|one| seen.insert((&one.code, &one.subject))) {
        let severity = one.severity.word();
        page.sample(&[("code", &one.code), ("severity", &severity), ("subject", &one.subject)], 1);
    }
}

fn links(view: &ClusterView, page: &mut Metrics) {
    let mut each = |name, kind, help, value: fn(&LinkStatus) -> Option<f64>| {
        if !view.links.is_empty() {
            page.family(name, kind, help);
        }
        for (link, value) in view.links.iter().filter_map(|link| Some((link, value(link)?))) {
            page.sample(
                &[("link", &link.name), ("from", link.from.as_str()), ("to", link.to.as_str())],
                value,
            );
        }
    };
    each(
        "quorate_link_up",
        "gauge",
        "1 if the link streams, and nothing is wrong with it.",
        |link| Some(f64::from(link.state == LinkState::Streaming)),
    );
    each("quorate_link_lag_bytes", "gauge", "WAL that the subscriber has not confirmed.", |link| {
        Some(link.lag_bytes? as f64)
    });
    each("quorate_link_lag_seconds", "gauge", "How far the subscriber is behind.", |link| {
        Some(link.lag_ms? as f64 / 1e3)
    });
    each("quorate_link_retained_bytes", "gauge", "WAL that the link's slot retains.", |link| {
        Some(link.retained_bytes? as f64)
    });
    each("quorate_link_apply_errors_total", "counter", "Errors of the subscription.", |link| {
        Some(link.apply_errors? as f64)
    });
    each("quorate_link_conflicts_total", "counter", "Changes that met a conflict.", |link| {
        Some(link.conflicts? as f64)
    });
}

fn jobs(view: &ClusterView, page: &mut Metrics) {
    if !view.jobs.is_empty() {
        let help =
            "1 if the job is overdue, or its last run failed, was missed or was interrupted.";
        page.family("quorate_job_failing", "gauge", help);
    }
    for job in view.jobs.iter().filter(|job| job.schedule.is_some()) {
        let is_failing = job.problem().is_some();
        if is_failing || job.last.is_some() {
            // Prometheus sets the label `job` itself.
            page.sample(&[("name", &job.name)], u8::from(is_failing));
        }
    }
}

fn applications(view: &ClusterView, page: &mut Metrics) {
    if let Some(backup) = &view.backup {
        let repository = backup.repository.as_ref();
        let newest =
            repository.and_then(|repository| repository.newest.as_ref()).map(|newest| newest.ended);
        let (from, until) = repository.and_then(|repository| repository.recoverable).unzip();
        let until = until.filter(|_| repository.is_some_and(|repository| repository.has_wal_time));
        for (name, help, time) in [
            (
                "quorate_backup_last_timestamp_seconds",
                "When the last backup was completed.",
                newest,
            ),
            (
                "quorate_recoverable_from_timestamp_seconds",
                "The earliest time that can be restored.",
                from,
            ),
            (
                "quorate_recoverable_until_timestamp_seconds",
                "The latest time that can be restored.",
                until,
            ),
        ] {
            page.gauge(name, help, &[], time.map(|time| time.0 / 1_000));
        }
        page.gauge(
            "quorate_backup_current",
            "1 if the backups are recent enough.",
            &[],
            backup.is_current().map(u8::from),
        );
        page.gauge(
            "quorate_backup_failures",
            "How many of the last backup and the last verification have failed.",
            &[],
            Some(backup.failures.len()),
        );
    }
    if !view.routes.is_empty() {
        page.family(
            "quorate_route_up",
            "gauge",
            "1 if a write through the route reached the primary.",
        );
    }
    for route in &view.routes {
        let node = route.node.as_ref().map_or("", |node| node.as_str());
        page.sample(
            &[("route", &route.name), ("node", node)],
            u8::from(route.state == RouteState::Routed),
        );
    }
    let mut per_probe = |name, help, value: fn(&ProbeStatus) -> Option<f64>| {
        if !view.probes.is_empty() {
            page.family(name, "gauge", help);
        }
        for (probe, value) in view.probes.iter().filter_map(|probe| Some((probe, value(probe)?))) {
            page.sample(
                &[("probe", &probe.name), ("region", probe.region.as_deref().unwrap_or_default())],
                value,
            );
        }
    };
    per_probe("quorate_probe_healthy", "1 if the probe is healthy.", |probe| {
        Some(f64::from(probe.state == ProbeState::Healthy))
    });
    per_probe("quorate_probe_value", "The value of the probe's last check.", |probe| probe.value);
    per_probe("quorate_probe_duration_seconds", "How long the probe's last check took.", |probe| {
        probe.latency.map(seconds)
    });
}

fn per_node<T: Display>(
    (view, page): (&ClusterView, &mut Metrics),
    (name, help): (&'static str, &str),
    value: impl Fn(&NodeView) -> Option<T>,
) {
    page.family(name, "gauge", help);
    for node in &view.nodes {
        if let Some(value) = value(node) {
            page.sample(&[("node", node.node.as_str())], value);
        }
    }
}

fn nodes(view: &ClusterView, page: &mut Metrics) {
    per_node((view, page), ("continuity_node_status", "1 if the node is healthy."), |node| {
        Some(u8::from(node.verdict == Verdict::Healthy))
    });
    per_node((view, page), ("quorate_node_primary", "1 if the node is the primary."), |node| {
        Some(u8::from(view.primary.as_ref() == Some(&node.node)))
    });
    let missed = ("continuity_consecutive_failures", "Heartbeats overdue by a whole interval.");
    per_node((view, page), missed, |node| {
        Some(node.heartbeat_age?.0.checked_div(node.interval?.0)?.saturating_sub(1))
    });
    let lag = ("pg_replication_lag_seconds", "How far a standby is behind the primary.");
    per_node((view, page), lag, |node| node.lag.map(seconds));
    let lag = ("quorate_replication_lag_bytes", "WAL that a standby has not flushed.");
    per_node((view, page), lag, |node| node.lag_bytes);
    let expiry = "When the first of the node's certificates expires.";
    per_node((view, page), ("quorate_certificate_expiry_timestamp_seconds", expiry), |node| {
        node.report.as_ref()?.certificates.iter().map(|found| found.until.0 / 1_000).min()
    });
    let free = ("quorate_disk_free_ratio", "The free fraction of the node's fullest volume.");
    per_node((view, page), free, |node| {
        let report = node.report.as_ref()?;
        let others = report.disks.iter().map(|volume| (volume.free, volume.total));
        let volumes = others.chain([(report.resource.disk_free, report.resource.disk_total)]);
        let known = volumes.filter(|(_, total)| *total > 0);
        known.map(|(free, total)| free as f64 / total as f64).min_by(f64::total_cmp)
    });
    let help = "The time for the node's server to answer its liveness query.";
    page.family("continuity_heartbeat_latency_ms", "summary", help);
    for node in &view.nodes {
        let checks = node.health.iter().flat_map(|health| &health.layers);
        for live in checks.filter(|check| check.name == "live") {
            for (quantile, took) in [("0.5", live.p50), ("0.95", live.p95), ("0.99", live.p99)] {
                page.sample(&[("node", node.node.as_str()), ("quantile", quantile)], millis(took));
            }
        }
    }
}

/// The gauges about planes and regions.
pub(super) fn write_fleet(view: &ClusterView, page: &mut Metrics) {
    for plane in &view.planes {
        let is_ready =
            plane.role == quorate_model::leader::PlaneRole::Leader || plane.can_take_over();
        let help = "1 if a plane leads, or could take over.";
        page.flag("quorate_plane_ready", help, &[("plane", &plane.name)], is_ready);
    }
    for node in &view.nodes {
        if let Some(score) = quorate_engine::regions::score(node) {
            let labels = [("node", node.node.as_str()), ("region", node.region())];
            let help = "A node's health score, from 0 to 1. The mean over a region is its health.";
            page.gauge("quorate_node_health", help, &labels, Some(score as f64 / 1e3));
        }
    }
    let help = "Copies of data in regions that their class forbids.";
    page.gauge(
        "quorate_residency_violations",
        help,
        &[],
        Some(view.residency_violations.len() as f64),
    );
}
