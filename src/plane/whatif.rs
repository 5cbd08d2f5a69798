//! "If the primary died now" and "if this plan were executed": the simulator, fed with the plane's
//! current view. Each batch of runs has its own thread; the plane never waits for it.
//!
//! Nothing is simulated unless a plan is pending, a console is open, or the status has been requested.
//!
//! A request for the status starts 5 runs of each failure, and an open console gets up to 320. The
//! clusters of a plane take turns, at the lowest priority. A forecast is withdrawn 10 s after a
//! change of a role, of a node's health or of the policy.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_model::outlook::{ForecastView, Rehearsed};
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, NodeView};
use quorate_os as os;
use quorate_sim::forecast::{self, Sample};
use quorate_sim::{WarmCluster, whatif};
use quorate_wire::feed::Feed;
use tokio::sync::{Mutex, Notify, Semaphore, mpsc, oneshot, watch};

use crate::monitoring::Published;
use crate::running::Running;
use crate::runtime::Request;

/// How often the published view is read.
const VIEW_INTERVAL: Duration = Duration::from_secs(1);
/// How soon a plan that could not be simulated is tried again.
const PLAN_RETRY: Duration = Duration::from_secs(5);
/// The runs of each scenario in one batch for a console, and in the only one for a request of the status.
const RUNS: usize = 40;
const RUNS_UNWATCHED: usize = 5;
/// The runs of each scenario after which the percentiles no longer change.
const RUNS_MAX: usize = 320;
/// The shortest and the longest pause between two runs.
const RUN_PAUSE: (Duration, Duration) = (Duration::from_millis(40), Duration::from_millis(400));
/// Unless a console is waiting, a pause is this many times as long as its run: 5% of a core.
const PAUSE_FACTOR: u32 = 19;
/// An older forecast is made anew at the next request, even if nothing changed.
const FORECAST_MAX_AGE: Duration = Duration::from_secs(3_600);
/// A forecast is withdrawn after this many views that are unlike its basis. It has to outlast the first signs
/// of a failure, which is when an operator needs it.
const UNLIKE_MAX: u32 = 10;

/// However many clusters the plane has, one batch at a time runs in the background, and one for consoles.
static BACKGROUND: Mutex<()> = Mutex::const_new(());
static AWAITED: Mutex<()> = Mutex::const_new(());
/// The pending plans that are simulated at once.
static PLANS: Semaphore = Semaphore::const_new(2);

/// The result of a simulation.
#[derive(Debug)]
pub(super) enum Simulated {
    /// A failure of the primary.
    Death(ForecastView),
    /// The last forecast is for another state of the cluster.
    Outdated,
    /// The pending plan.
    Plan(Option<Rehearsed>),
}

/// The state that a simulation starts from.
#[derive(Clone)]
struct Basis {
    running: Arc<Running>,
    view: Arc<ClusterView>,
}

impl Basis {
    /// Only the policy and each node's role and health change a result much.
    fn is_like(&self, other: &Self) -> bool {
        let shape = |node: &NodeView| (node.node.clone(), node.role, node.verdict);
        self.running.setup.policy == other.running.setup.policy
            && self.view.nodes.iter().map(shape).eq(other.view.nodes.iter().map(shape))
    }

    fn has_primary(&self) -> bool {
        self.view.primary.is_some()
            && !matches!(self.view.engine_state(), ClusterState::Critical | ClusterState::Unknown)
    }

    fn cluster(&self) -> WarmCluster {
        whatif::stand(&self.running.setup.cluster, &self.running.setup.policy, &self.view)
    }
}

/// The runs from one cluster state, accumulated over minutes.
struct Forecast {
    begun: Instant,
    basis: Basis,
    /// Of a crash of the database, and of a failure of its host.
    samples: [Vec<Sample>; 2],
}

impl Forecast {
    fn runs(&self) -> usize {
        self.samples[0].len()
    }

    fn continues(&self, now: &Basis) -> bool {
        self.begun.elapsed() < FORECAST_MAX_AGE && self.basis.is_like(now)
    }

    /// Adds a batch, up to this many runs. `rest` gets each run's processor time, and returns whether to go on.
    fn extended(mut self, runs: usize, rest: impl Fn(Duration) -> bool) -> Option<Self> {
        let cluster = self.basis.cluster();
        let scenarios = [whatif::process_dies(), whatif::host_dies()];
        for (scenario, samples) in scenarios.iter().zip(&mut self.samples) {
            while samples.len() < runs {
                let began = os::thread_time();
                samples.push(Sample::from(&cluster.play(scenario, samples.len() as u64)));
                rest(os::thread_time().saturating_sub(began)).then_some(())?;
            }
        }
        Some(self)
    }

    fn view(&self) -> ForecastView {
        let [process, host] = &self.samples;
        let (process, host) =
            (forecast::sum_up("process", process), forecast::sum_up("host", host));
        ForecastView {
            made: self.basis.view.made,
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
        }
    }
}

/// `None` if the thread cannot be started, or panics.
async fn on_thread<T: Send + 'static>(
    nice: i32,
    work: impl FnOnce() -> Option<T> + Send + 'static,
) -> Option<T> {
    let (done, result) = oneshot::channel();
    let thread = os::threads::named("simulation").spawn(move || {
        // If the priority cannot be lowered, the pauses still limit the CPU use.
        let _ = rustix::process::nice(nice);
        let _ = done.send(work());
    });
    thread.ok()?;
    result.await.ok()?
}

/// The simulations of one cluster. Its tasks end with the main loop.
#[derive(Clone)]
pub(super) struct Simulations {
    pub(super) running: watch::Receiver<Arc<Running>>,
    pub(super) views: Published,
    pub(super) results: mpsc::Sender<Request>,
    /// Told of each request for the status, with which a console begins too.
    pub(super) requested: Arc<Notify>,
}

impl Simulations {
    fn basis(&self) -> Option<Basis> {
        Some(Basis { view: self.views.view()?, running: Arc::clone(&self.running.borrow()) })
    }

    async fn show(&self, result: Simulated) {
        let _ = self.results.send(Request::Simulated(Box::new(result))).await;
    }

    /// Simulates each pending plan.
    pub(super) async fn simulate_plans(self) {
        let mut timer = crate::runtime::every(VIEW_INTERVAL);
        let mut last = None::<Basis>;
        let mut retry_at = None;
        loop {
            timer.tick().await;
            let Some(basis) = self.basis() else { continue };
            last.take_if(|_| retry_at.is_some_and(|at| at <= Instant::now()));
            let is_new = !last
                .as_ref()
                .is_some_and(|last| last.view.plan == basis.view.plan && last.is_like(&basis));
            let plan = basis
                .view
                .plan
                .as_ref()
                .filter(|plan| is_new && plan.shares.is_empty() && plan.kind.is_role_change());
            let Some(plan) = plan.cloned() else { continue };
            last = Some(basis.clone());
            let rest = || std::thread::sleep(RUN_PAUSE.0);
            let turn = PLANS.acquire().await;
            // An operator waits for this result. At a lower priority it starves on a busy host.
            let result = on_thread(0, move || {
                whatif::rehearse(&basis.cluster(), &plan, basis.view.made, rest)
            });
            let result = result.await;
            drop(turn);
            let has_failed = result.is_none();
            self.show(Simulated::Plan(result)).await;
            // The view may have had the delays of a passing stall, with which no plan can be made.
            retry_at = has_failed.then(|| Instant::now() + PLAN_RETRY);
        }
    }

    /// Forecasts a failure of the primary.
    pub(super) async fn forecast_failures(self, feed: Feed) {
        let shown = watch::Sender::new(None);
        tokio::join!(self.run_batches(feed, &shown), self.withdraw_outdated(&shown));
    }

    async fn withdraw_outdated(&self, shown: &watch::Sender<Option<Basis>>) {
        let mut timer = crate::runtime::every(VIEW_INTERVAL);
        let mut unlike = 0;
        loop {
            timer.tick().await;
            let both = self.basis().filter(Basis::has_primary).zip(shown.borrow().clone());
            unlike =
                if both.is_some_and(|(now, shown)| !now.is_like(&shown)) { unlike + 1 } else { 0 };
            if unlike == UNLIKE_MAX {
                shown.send_replace(None);
                self.show(Simulated::Outdated).await;
            }
        }
    }

    async fn run_batches(&self, feed: Feed, shown: &watch::Sender<Option<Basis>>) {
        let mut timer = crate::runtime::every(VIEW_INTERVAL);
        let mut last = None::<Forecast>;
        loop {
            timer.tick().await;
            if !feed.is_watched() {
                self.requested.notified().await;
            }
            last.take_if(|_| shown.borrow().is_none());
            let current = || {
                last.as_ref().filter(|last| self.basis().is_some_and(|now| last.continues(&now)))
            };
            if current().is_some_and(|current| current.runs() >= RUNS_MAX || !feed.is_watched()) {
                continue;
            }
            let awaited = async {
                self.views
                    .until(|_| (feed.is_watched() && current().is_none()).then_some(()))
                    .await;
                AWAITED.lock().await
            };
            let _turn = tokio::select! {
                biased;
                permit = awaited => permit,
                permit = BACKGROUND.lock() => permit,
            };
            let Some(basis) = self.basis().filter(Basis::has_primary) else { continue };
            let forecast = last.filter(|last| last.continues(&basis)).unwrap_or_else(|| Forecast {
                begun: Instant::now(),
                basis: basis.clone(),
                samples: Default::default(),
            });
            let runs = if feed.is_watched() {
                (forecast.runs() / RUNS + 1) * RUNS
            } else {
                RUNS_UNWATCHED
            };
            let is_first = forecast.runs() < RUNS;
            let feed = feed.clone();
            let simulations = self.clone();
            let rest = move |took: Duration| {
                let factor = if is_first && feed.is_watched() { 0 } else { PAUSE_FACTOR };
                std::thread::sleep((took * factor).clamp(RUN_PAUSE.0, RUN_PAUSE.1));
                simulations.basis().is_some_and(|now| now.is_like(&basis))
            };
            last = on_thread(19, move || forecast.extended(runs, rest)).await;
            // Published only when the number of runs has doubled, so that an idle screen does not flicker.
            let is_due = |last: &&Forecast| last.runs().div_ceil(RUNS).is_power_of_two();
            if let Some(forecast) = last.as_ref().filter(is_due) {
                shown.send_replace(Some(forecast.basis.clone()));
                self.show(Simulated::Death(forecast.view())).await;
            }
        }
    }
}
