//! Downtime measurements: the same fault, repeated under load, each time on a healthy cluster. The
//! figures are reported, never asserted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use quorate_config::Identity;
use quorate_messages::{CallReply, CallRequest, reply};
use quorate_model::NodeId;
use quorate_model::finding::{Code, Finding};
use quorate_model::observation::ResourceState;
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::state::{ClusterState, Phase, Verdict};
use quorate_model::view::{ClusterView, NodeView};
use quorate_wire::Client;
use serde::Serialize;

use crate::load::{self, Report};
use crate::workload::Workload;
use crate::{Lab, LabError, What};

/// Longer than a kill or a switchover takes.
const UNDISTURBED: Duration = Duration::from_millis(600);

/// The event to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// Kill the primary's postmaster with SIGKILL.
    Kill,
    /// Perform a switchover.
    Switchover,
    /// Kill the primary's agent, guard and database together.
    Host,
    /// Freeze the primary's agent.
    Freeze,
    /// Partition the primary; clients can still reach it.
    Cut,
    /// Kill the primary's region.
    Region,
    /// Partition the region of the synchronous standbys.
    StandbyRegion,
    /// Perform a switchover to another region.
    RegionSwitchover,
}

/// Figures of all runs.
#[derive(Clone, Debug, Serialize)]
pub struct Figures {
    /// The measured event.
    pub(crate) event: Event,
    /// The longest outage of each run in ms, sorted.
    pub outages_ms: Vec<f64>,
    /// The median of `outages_ms`.
    pub median_ms: f64,
    /// The maximum of `outages_ms`.
    pub worst_ms: f64,
    /// Acknowledged inserts, over all runs.
    pub acknowledged: u64,
    /// Acknowledged inserts that were lost, over all runs.
    pub lost: u64,
    /// Rejected inserts, over all runs.
    pub failed: u64,
    /// Inserts with an unknown result, over all runs.
    pub unknown: u64,
    /// Acknowledgements by a former primary after its successor's first, over all runs.
    pub overlaps: u64,
    /// Runs in which the final rows could not be counted.
    pub unverified: u64,
    /// The outages of the baseline runs in ms, sorted; empty if no baseline was requested.
    pub floors_ms: Vec<f64>,
    /// The median of `floors_ms`; 0 without a baseline.
    pub floor_median_ms: f64,
}

fn lab_error(error: impl std::fmt::Display) -> LabError {
    LabError(error.to_string())
}

/// Fetches the cluster view from the lab's plane.
///
/// # Errors
/// If the plane does not answer.
pub async fn picture(client: &Client) -> Result<ClusterView, LabError> {
    client.read(reply::View).await.map_err(lab_error)
}

/// Waits until the view satisfies `holds`.
///
/// # Errors
/// If it does not within `limit`.
pub async fn until(
    client: &Client,
    limit: Duration,
    what: &str,
    holds: impl Fn(&ClusterView) -> bool,
) -> Result<ClusterView, LabError> {
    let end = Instant::now() + limit;
    let mut last = String::new();
    loop {
        match picture(client).await {
            Ok(view) if holds(&view) => return Ok(view),
            Ok(view) => {
                last = format!(
                    "{}: {}; phase {}",
                    view.state.word(),
                    view.why,
                    view.phase.phase.word()
                )
            }
            Err(error) => last = error.to_string() + " after " + &last,
        }
        if Instant::now() > end {
            return Err(LabError(format!(
                "waited {} s for: {what}. Last: {last}",
                limit.as_secs()
            )));
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
}

/// Whether the cluster is healthy and steady, and every standby is ready for promotion.
pub fn is_steady(view: &ClusterView) -> bool {
    let serving = |n: &NodeView| n.report.as_ref().and_then(|r| r.resource.serving.clone());
    let refused = |n: &NodeView| {
        serving(n).is_some_and(|s| s.reaches.iter().any(|reach| !reach.refused.is_empty()))
    };
    let line = |n: &NodeView| n.report.as_ref().map(|r| r.resource.position.timeline);
    let primary = view.nodes.iter().find(|n| Some(&n.node) == view.primary.as_ref());
    // A rejoining standby streams briefly before it reaches the new timeline.
    let behind = |n: &NodeView| {
        n.report.as_ref().is_some_and(|r| r.resource.state == ResourceState::Standby)
            && line(n) < primary.and_then(line)
    };
    let restarted = |n: &NodeView| {
        n.report.as_ref().and_then(|r| r.resource.redis()).is_some_and(|redis| redis.restarted)
    };
    // Patroni names its synchronous standby a moment after that has begun to acknowledge commits.
    let has_candidate = view.supervisor.is_none()
        || view.outlook.candidates.iter().any(|candidate| candidate.eligible);
    // Links, drift and the like. A standby plane may be down on purpose.
    let is_unsettled = |one: &Finding| {
        one.degrades()
            && one.rule().is_some_and(|rule| rule.is_warning)
            && !one.is(Code::StandbyPlaneUnready)
    };
    view.engine_state() == ClusterState::Healthy
        && !view.problems().any(is_unsettled)
        && has_candidate
        && view.phase.phase == Phase::Steady
        && !view.nodes.iter().any(|n| refused(n) || behind(n) || restarted(n))
}

/// Waits until a new lab with a layout is healthy. It accepts writes earlier, in fallback.
pub async fn await_protection(lab: &Lab) -> Result<(), LabError> {
    if lab.state.options.layout.is_none() || !lab.state.options.plane {
        return Ok(());
    }
    let identity = Identity::read(&lab.identity("operator")).map_err(lab_error)?;
    let client = Client::of(&identity).map_err(lab_error)?.about(lab.cluster().as_ref());
    let is_ready = |view: &ClusterView| {
        view.primary.is_some()
            && view.confined_to.is_none()
            && view.nodes.iter().all(|node| node.verdict == Verdict::Healthy)
    };
    // A lab that stays degraded is still usable, and its status says why.
    let _ = until(&client, Duration::from_secs(30), "every standby", is_ready).await;
    Ok(())
}

/// Runs one event under load on a steady cluster, then heals the affected node.
///
/// # Errors
/// If the event cannot be caused, or the cluster does not recover in time.
pub async fn once(
    lab: &mut Lab,
    client: &Client,
    identity: &Identity,
    event: Event,
) -> Result<Report, LabError> {
    once_under(Workload::default(), lab, client, identity, event).await
}

async fn until_steady(client: &Client) -> Result<ClusterView, LabError> {
    until(client, Duration::from_secs(300), "a healthy, steady cluster", is_steady).await
}

async fn once_under(
    workload: Workload,
    lab: &mut Lab,
    client: &Client,
    identity: &Identity,
    event: Event,
) -> Result<Report, LabError> {
    let steady = until_steady(client).await?;
    let primary = steady.primary.clone().ok_or_else(|| LabError("no primary".into()))?;
    let target = lab.target();
    target.prepare(Duration::from_secs(20)).await.map_err(LabError)?;
    let workload = workload.start(&target).await?;
    let (stop, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let running = quorate_os::tasks::spawn({
        let stop = Arc::clone(&stop);
        let count = Arc::clone(&count);
        async move { load::run(&target, stop, count).await }
    });
    reach(&count, 200).await?;
    if let Some(workload) = &workload {
        workload.check().await?;
    }
    let node = primary.as_str();
    let home = lab.state.options.region_of(node);
    let elsewhere = steady.nodes.iter().find(|other| {
        other.region() != home && other.declared != quorate_model::topology::Role::Witness
    });
    let region = match (event, elsewhere) {
        (Event::Region | Event::StandbyRegion | Event::RegionSwitchover, None) => {
            return Err(LabError("this needs a lab with --layout 2+2+w or similar".into()));
        }
        (Event::StandbyRegion, Some(standby)) => standby.region().to_owned(),
        _ => home,
    };
    match event {
        Event::Kill => _ = lab.kill(node, What::Postgres)?,
        Event::Host => _ = lab.kill(node, What::Host)?,
        Event::Freeze => _ = lab.freeze(node, What::Agent, true)?,
        Event::Cut => lab.cut(node)?,
        Event::Region => _ = lab.kill_region(&region)?,
        Event::StandbyRegion => lab.cut_region(&region, None)?,
        Event::Switchover => switchover(client, identity, &primary).await?,
        Event::RegionSwitchover => {
            let to = elsewhere.map(|standby| standby.node.clone());
            switchover_to(client, identity, &primary, to).await?;
        }
    }
    // Patroni and Sentinel need no plan after a crash. Until the plane has seen the crash, the next
    // run would take the former primary for the current one.
    let is_unplanned = steady.supervisor.is_some() && event != Event::Switchover;
    let moved = |v: &ClusterView| {
        event == Event::StandbyRegion
            || is_unplanned && (v.primary != steady.primary || v.epoch != steady.epoch)
            || v.primary.as_ref().is_some_and(|p| *p != primary)
                && v.run.as_ref().is_some_and(|r| r.outcome.is_some())
    };
    // Polling during the role change would take CPU time from what is measured.
    tokio::time::sleep(UNDISTURBED).await;
    until(client, Duration::from_secs(60), "a new primary", moved).await?;
    let after = count.load(Ordering::Relaxed);
    reach(&count, after + 200).await?;
    stop.store(true, Ordering::SeqCst);
    let report = running.await.map_err(lab_error)?;
    match event {
        Event::Region | Event::StandbyRegion => lab.heal_region(&region)?,
        _ => lab.heal(node)?,
    }
    Ok(report)
}

pub(super) async fn reach(count: &AtomicU64, wanted: u64) -> Result<(), LabError> {
    let end = Instant::now() + Duration::from_secs(60);
    while count.load(Ordering::Relaxed) < wanted {
        if Instant::now() > end {
            return Err(LabError("timed out waiting for acknowledged writes".into()));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// Plans and executes a switchover, as an operator would.
///
/// # Errors
/// If the plan cannot be signed, or the plane is unreachable or refuses it.
pub async fn switchover(
    client: &Client,
    identity: &Identity,
    from: &NodeId,
) -> Result<(), LabError> {
    switchover_to(client, identity, from, None).await
}

async fn switchover_to(
    client: &Client,
    identity: &Identity,
    from: &NodeId,
    to: Option<NodeId>,
) -> Result<(), LabError> {
    let request = CallRequest::Operate(OperatorRequest::Propose(Proposal {
        to,
        reason: "measured".into(),
        ..Proposal::default()
    }));
    let digest = match client.call(&request).await.map_err(lab_error)? {
        CallReply::Plan { digest, .. } => digest,
        other => return Err(LabError(format!("no plan: {other:?}"))),
    };
    let key = quorate_access::ApprovalKey::of(identity).map_err(LabError)?;
    let expires = quorate_model::WallTime(quorate_os::wall().0 + 60_000);
    let approval =
        key.approve(digest.clone(), &identity.name, "measured", expires).map_err(LabError)?;
    match client
        .call(&CallRequest::Operate(OperatorRequest::Execute {
            plan: digest,
            demoted: from.as_str().to_owned(),
            approval,
        }))
        .await
        .map_err(lab_error)?
    {
        CallReply::Accepted { .. } => Ok(()),
        other => Err(LabError(format!("not accepted: {other:?}"))),
    }
}

fn median(sorted: &[f64]) -> f64 {
    sorted.get(sorted.len() / 2).copied().unwrap_or(0.0)
}

fn outages(reports: &[Report]) -> Vec<f64> {
    let mut outages: Vec<f64> = reports.iter().map(|r| r.longest_outage_ms).collect();
    outages.sort_by(f64::total_cmp);
    outages
}

/// Measures `runs` events. With `floor`, each is followed by a baseline run on unmanaged servers.
///
/// # Errors
/// If a run fails, or `floor` is set for an event that has no baseline.
pub async fn run(
    lab: &mut Lab,
    event: Event,
    runs: usize,
    floor: bool,
    progress: impl FnMut(usize, &Report),
) -> Result<Figures, LabError> {
    run_under(Workload::default(), lab, event, runs, floor, progress).await
}

pub async fn run_under(
    workload: Workload,
    lab: &mut Lab,
    event: Event,
    runs: usize,
    floor: bool,
    mut progress: impl FnMut(usize, &Report),
) -> Result<Figures, LabError> {
    let is_redis =
        matches!(lab.state.options.engine, crate::Engine::Redis | crate::Engine::Sentinel);
    if workload != Workload::default() && (is_redis || lab.target().simulated) {
        return Err(LabError("--sessions and --pgbench need a lab with PostgreSQL".into()));
    }
    if floor && lab.state.options.engine != crate::Engine::Postgres {
        return Err(LabError("the baseline is for --engine postgres".into()));
    }
    if floor && lab.state.options.is_private {
        return Err(LabError(
            "the baseline asks for no passwords, so it needs a lab with --trust".into(),
        ));
    }
    if floor {
        crate::baseline::is_for(event)?;
    }
    let identity = Identity::read(&lab.identity("operator")).map_err(lab_error)?;
    let client = Client::of(&identity).map_err(lab_error)?.about(lab.cluster().as_ref());
    let (mut reports, mut floors) = (Vec::new(), Vec::new());
    workload.prepare(&lab.target()).await?;
    for i in 0..runs {
        // The repeated failovers are intentional, so reset the policy's cooldown and rate limit.
        let reason = format!("measuring {event:?}, run {} of {runs}", i + 1);
        let request = CallRequest::Operate(OperatorRequest::Acknowledge { reason });
        match client.call(&request).await.map_err(lab_error)? {
            CallReply::Accepted { .. } => {}
            other => return Err(LabError(format!("not acknowledged: {other:?}"))),
        }
        if floor {
            lab.target().begin_segment().await;
        }
        let report = once_under(workload, lab, &client, &identity, event).await?;
        progress(i + 1, &report);
        reports.push(report);
        if floor {
            // A node that is still rejoining would slow the baseline run down.
            until_steady(&client).await?;
            floors.push(lab.floor(event, workload).await?);
        }
    }
    let (outages, floors) = (outages(&reports), outages(&floors));
    let sum = |of: fn(&Report) -> u64| reports.iter().map(of).sum();
    Ok(Figures {
        event,
        median_ms: median(&outages),
        worst_ms: outages.last().copied().unwrap_or(0.0),
        outages_ms: outages,
        acknowledged: sum(|r| r.acknowledged),
        lost: sum(|r| r.lost),
        failed: sum(|r| r.failed),
        unknown: sum(|r| r.unknown),
        overlaps: sum(|r| r.overlaps),
        unverified: sum(|r| u64::from(!r.unverified.is_empty())),
        floor_median_ms: median(&floors),
        floors_ms: floors,
    })
}
