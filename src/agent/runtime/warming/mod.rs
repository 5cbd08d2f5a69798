//! Warms this standby's page cache at the plane's request. It has its own thread, so a slow disk delays
//! nothing else.

pub(super) mod listing;
mod reading;

use std::sync::Arc;
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::warming::{Pass, PassState, Pressure, WarmingRequest, Warmth};
use quorate_model::{NodeId, Span};
use quorate_os as os;
use quorate_wire::tls::Credentials;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::Shown;
use reading::Reading;

/// The least time between two continuous passes.
const PAUSE_MIN: Duration = Duration::from_secs(60);
/// Those passes take at most one part in this many of a CPU here, or of the primary's time for listing.
const PAUSE_FACTOR: u32 = 200;
/// They read at the policy's rate divided by this.
const CONTINUOUS_DIVISOR: u64 = 4;
const PAUSE: Duration = Duration::from_millis(250);
/// How far reading may get ahead of its rate after it has been slower.
const BURST: Duration = Duration::from_millis(100);

/// The handle on a thread that starts with the first request.
#[derive(Clone)]
pub(super) struct Warmer {
    requests: watch::Sender<Option<WarmingRequest>>,
    context: Context,
}

#[derive(Clone)]
struct Context {
    config: watch::Receiver<Arc<AgentConfig>>,
    credentials: Credentials,
    shown: watch::Receiver<Shown>,
    warmth: watch::Sender<Warmth>,
    ended: Arc<Notify>,
}

impl Warmer {
    pub(super) fn new(
        config: watch::Receiver<Arc<AgentConfig>>,
        credentials: Credentials,
        shown: watch::Receiver<Shown>,
    ) -> Self {
        let warmth = watch::Sender::default();
        let context = Context { config, credentials, shown, warmth, ended: Arc::default() };
        Self { requests: watch::Sender::new(None), context }
    }

    /// Replaces the request. A pass for another one stops.
    pub(super) fn request(&self, request: Option<WarmingRequest>) {
        if *self.requests.borrow() == request {
            return;
        }
        let starts = self.requests.is_closed().then(|| self.requests.subscribe());
        self.requests.send_replace(request);
        if let Some(requests) = starts {
            let context = self.context.clone();
            if let Err(error) = os::on_own_thread("warming", move || context.run(requests)) {
                tracing::warn!("cannot start warming: {error}");
            }
        }
    }

    pub(super) fn reported(&self, config: &AgentConfig) -> Option<Warmth> {
        config.resource.has_postgres().then(|| self.context.warmth.borrow().clone())
    }

    /// Returns when a pass that a plan waits for has ended.
    pub(super) async fn ended(&self) {
        self.context.ended.notified().await;
    }
}

impl Context {
    async fn run(self, mut requests: watch::Receiver<Option<WarmingRequest>>) {
        let mut after_idle = Instant::now();
        loop {
            let request = requests.borrow_and_update().clone();
            let work = async {
                match &request {
                    Some(request) if request.plan.is_some() => self.warm(request).await,
                    Some(request) => loop {
                        sleep_until(after_idle).await;
                        // A pass that is interrupted is repeated no sooner than this.
                        after_idle = Instant::now() + PAUSE_MIN / 6;
                        let cost = self.warm(request).await;
                        after_idle = Instant::now() + PAUSE_MIN.max(cost * PAUSE_FACTOR);
                    },
                    None => Duration::ZERO,
                };
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                changed = requests.changed() => if changed.is_err() { return },
                () = work => {}
            }
            self.warmth.send_modify(|warmth| _ = warmth.pass.take_if(|pass| !pass.has_ended()));
        }
    }

    /// Makes one pass, and returns the time that it has cost.
    async fn warm(&self, request: &WarmingRequest) -> Duration {
        let mut pass = Pass { plan: request.plan.clone(), ..Pass::default() };
        let had_failed = self.warmth.borrow().pass.as_ref().map(|last| last.state.clone());
        let mut cost = Duration::ZERO;
        self.publish(&pass);
        pass.state = match self.read(request, &mut pass, &mut cost).await {
            Ok(()) => PassState::Done,
            Err(why) => PassState::Failed(quorate_model::text::shortened(&why, 300)),
        };
        if pass.state == PassState::Done {
            self.warmth.send_modify(|warmth| warmth.warmed = Some(os::wall()));
        } else if had_failed.as_ref() != Some(&pass.state) {
            tracing::warn!("the cache was {pass}");
        }
        self.publish(&pass);
        if pass.plan.is_some() {
            self.ended.notify_one();
        }
        cost
    }

    fn publish(&self, pass: &Pass) {
        self.warmth.send_modify(|warmth| warmth.pass = Some(pass.clone()));
    }

    async fn read(
        &self,
        request: &WarmingRequest,
        pass: &mut Pass,
        cost: &mut Duration,
    ) -> Result<(), String> {
        let config = Arc::clone(&self.config.borrow());
        let postgres = config.postgres.as_ref().ok_or("this node has no PostgreSQL")?;
        let primary = &request.primary;
        let usual = self.shown.borrow().peers.get(primary).and_then(|(it, _)| it.commit_time());
        self.pressure(&config, primary, usual)?;
        let peer = quorate_wire::channel::client_for(&config, &self.credentials, primary.as_str());
        let asked = Instant::now();
        let list = peer.ok_or("the primary's address is unknown")?.hot_ranges().await?;
        *cost = asked.elapsed();
        let memory = os::load::available_memory().ok_or("the available memory is unknown")?;
        // The server needs the rest when it gets the clients.
        let mut reading = Reading::new(&postgres.data_dir, &list, memory / 4 * 3, pass);
        let divisor = if request.plan.is_some() { 1 } else { CONTINUOUS_DIVISOR };
        let rate = (config.policy.warming.bytes_per_second / divisor).max(1);
        let began = os::thread_time();
        let mut due = Instant::now();
        loop {
            let pressure = self.pressure(&config, primary, usual)?;
            pass.state = pressure.map_or(PassState::Reading, PassState::Paused);
            self.publish(pass);
            if pressure.is_some() {
                sleep(PAUSE).await;
                continue;
            }
            let Some(fetched) = reading.next(pass)? else { break };
            due =
                due.max(Instant::now() - BURST) + Duration::from_micros(fetched * 1_000_000 / rate);
            if due > Instant::now() {
                sleep_until(due).await;
            } else {
                tokio::task::yield_now().await;
            }
        }
        *cost = (*cost).max(os::thread_time().saturating_sub(began));
        match (pass.read, pass.omitted) {
            (0, 0) => Err("none of the primary's files exists here".into()),
            (0, _) => Err("no memory is available".into()),
            _ => Ok(()),
        }
    }

    /// An error means that this server has stopped following that primary, whatever the plane knows.
    fn pressure(
        &self,
        config: &AgentConfig,
        primary: &NodeId,
        usual: Option<Span>,
    ) -> Result<Option<Pressure>, String> {
        let shown = self.shown.borrow();
        let streams = |own: &&NodeReport| {
            own.resource.state == ResourceState::Standby && own.resource.receiving_from.is_some()
        };
        let own = shown.report.as_ref().filter(streams).ok_or("the standby is not streaming")?;
        let primary = shown.peers.get(primary).map(|(report, _)| report);
        Ok(own.pressure(primary, usual, config.policy.max_lag_bytes))
    }
}
