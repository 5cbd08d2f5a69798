//! "If the primary died now" and "if this plan were executed": the simulator, fed with the plane's
//! current view. Each has a low-priority thread and rests between runs; the plane never waits for it.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::monitoring::Published;
use super::running::Running;
use crate::control::Setup;
use crate::model::outlook::{ForecastView, Rehearsed};
use crate::model::plan::digest_of;
use crate::model::topology::Policy;
use crate::model::view::{ClusterState, ClusterView};
use crate::model::{Digest, WallTime};
use crate::sim::forecast::{self, Sample};
use crate::sim::{self, WarmCluster, whatif};

/// How often these threads read the published view.
const VIEW_INTERVAL: Duration = Duration::from_secs(1);
/// The runs of each scenario between two reads of the view.
const RUNS: u64 = 40;
/// The runs of each scenario after which the percentiles no longer change.
const RUNS_MAX: usize = 2_000;
/// The pause between two runs.
const RUN_PAUSE: Duration = Duration::from_millis(40);
/// The forecast restarts from the current state after this, even if nothing changed.
const FORECAST_MAX_AGE: Duration = Duration::from_secs(600);

/// The result of a simulation.
pub(super) enum Simulated {
    /// A failure of the primary.
    Death(ForecastView),
    /// The pending plan.
    Plan(Option<Rehearsed>),
}

/// The runs from one cluster state, accumulated over minutes.
struct RunningForecast {
    begun: std::time::Instant,
    shape: Vec<String>,
    made: WallTime,
    stand: WarmCluster,
    process: Vec<Sample>,
    host: Vec<Sample>,
}

/// The policy and each node's role and health: only these change a simulation's result much.
fn shape(view: &ClusterView, policy: &Policy) -> Vec<String> {
    let nodes = view.nodes.iter().map(|n| format!("{} {:?} {:?}", n.node, n.role, n.verdict));
    nodes.chain([digest_of(policy).as_str().to_owned()]).collect()
}

/// Simulates each pending plan, until the plane exits.
pub(super) fn simulate_plans(
    running: &watch::Receiver<Arc<Running>>,
    views: &Published,
    forecasts: &mpsc::Sender<Simulated>,
) {
    // An operator waits for this result. At the lowest priority it starves on a busy host.
    let _ = rustix::process::nice(5);
    let mut simulated: Option<(Digest, Vec<String>)> = None;
    while !forecasts.is_closed() {
        std::thread::sleep(VIEW_INTERVAL);
        let Some(view) = views.view() else { continue };
        let Some(plan) =
            view.plan.as_ref().filter(|plan| plan.shares.is_empty() && plan.restore.is_none())
        else {
            continue;
        };
        let running = Arc::clone(&running.borrow());
        let Setup { cluster, policy, .. } = &running.setup;
        let now = Some((plan.digest(), shape(&view, policy)));
        if simulated != now {
            simulated = now;
            let stand = whatif::stand(cluster, policy, &view);
            let made = whatif::rehearse(&stand, plan, view.made, || std::thread::sleep(RUN_PAUSE));
            if forecasts.blocking_send(Simulated::Plan(made)).is_err() {
                return;
            }
        }
    }
}

/// Forecasts a failure of the primary, until the plane exits.
pub(super) fn forecast_failures(
    running: &watch::Receiver<Arc<Running>>,
    views: &Published,
    forecasts: &mpsc::Sender<Simulated>,
) {
    // If the priority cannot be lowered, the pauses still limit the CPU use.
    let _ = rustix::process::nice(19);
    let mut course: Option<RunningForecast> = None;
    loop {
        std::thread::sleep(VIEW_INTERVAL);
        if forecasts.is_closed() {
            return;
        }
        let Some(view) = views.view() else { continue };
        let running = Arc::clone(&running.borrow());
        let Setup { cluster, policy, .. } = &running.setup;
        let shape = shape(&view, policy);
        if view.primary.is_none()
            || matches!(view.state, ClusterState::Critical | ClusterState::Unknown)
        {
            continue;
        }
        let goes_on =
            |c: &RunningForecast| c.begun.elapsed() < FORECAST_MAX_AGE && c.shape == shape;
        let course = match &mut course {
            Some(course) if goes_on(course) => course,
            stale => {
                let stand = whatif::stand(cluster, policy, &view);
                let begun = std::time::Instant::now();
                stale.insert(RunningForecast {
                    begun,
                    shape,
                    made: view.made,
                    stand,
                    process: vec![],
                    host: vec![],
                })
            }
        };
        if course.process.len() >= RUNS_MAX {
            continue;
        }
        more(&course.stand, &whatif::process_dies(), &mut course.process);
        more(&course.stand, &whatif::host_dies(), &mut course.host);
        // Publish only when the number of runs has doubled, so that an idle screen does not
        // flicker.
        let runs = course.process.len();
        if !(runs as u64 / RUNS).is_power_of_two() && runs < RUNS_MAX {
            continue;
        }
        let (process, host) =
            (forecast::sum_up("process", &course.process), forecast::sum_up("host", &course.host));
        let made = ForecastView {
            made: course.made,
            runs: process.runs + host.runs,
            outage_p50: process.outage_p50,
            outage_p95: process.outage_p95,
            outage_p99: process.outage_p99,
            outage_max: process.outage_max,
            spread: process.spread,
            host_p50: host.outage_p50,
            host_p95: host.outage_p95,
            host_p99: host.outage_p99,
            losing: process.losing + host.losing,
            lost_max: process.lost_max.max(host.lost_max),
            read_only: process.read_only,
            host_read_only: host.read_only,
            worst_seed: process.worst_seed,
        };
        if forecasts.blocking_send(Simulated::Death(made)).is_err() {
            return;
        }
    }
}

fn more(stand: &WarmCluster, scenario: &sim::Scenario, samples: &mut Vec<Sample>) {
    // However many clusters the plane has, forecasts use the processor time of one.
    static TURN: Mutex<()> = Mutex::new(());
    let (_turn, next) = (TURN.lock(), samples.len() as u64);
    samples.extend((next..next + RUNS).map(|seed| {
        std::thread::sleep(RUN_PAUSE);
        Sample::from(&stand.play(scenario, seed))
    }));
}
