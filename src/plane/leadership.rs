//! The thread that takes a plane from standby to leader and back.
//!
//! A leader's token is a generation and the etcd revision of its election. etcd compares it with
//! every write, and a decision takes effect only after that write. Each agent stores the highest
//! token that it has seen, so a paused former leader changes nothing. Migrating the store or
//! refilling etcd raises the generation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_config::plane::listed_clusters;
use quorate_model::ClusterId;
use quorate_model::leader::{LeaderToken, PlaneStatus};
use quorate_os as os;
use quorate_store::StateDir;
use quorate_store::etcd::{Client, Standby, Step, Term, Upkeep};
use quorate_wire::NotLeading;
use tokio::sync::watch;

use crate::clusters::Clusters;

/// How often a standby reads etcd, and a leader checks its term.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const UPKEEP_INTERVAL: Duration = Duration::from_millis(500);
/// How often a standby lists its directory of clusters.
const LIST_INTERVAL: Duration = Duration::from_secs(2);
/// A former leader waits this long, so that another plane goes first.
const REST: Duration = Duration::from_secs(1);

/// Whether this plane manages the clusters.
#[derive(Clone)]
pub(super) enum Role {
    /// It has the embedded store, so there is no other plane.
    Alone(LeaderToken),
    Leader(Arc<Term>),
    Standby(NotLeading),
}

impl Role {
    /// The token for agents, or why this plane takes no requests.
    pub(super) fn token(&self) -> Result<LeaderToken, NotLeading> {
        match self {
            Self::Alone(token) => Ok(*token),
            Self::Leader(term) => {
                term.check().map(|()| term.token()).map_err(|e| NotLeading::NoLeader(e.to_string()))
            }
            Self::Standby(why) => Err(why.clone()),
        }
    }

    pub(super) fn term(&self) -> Option<Arc<Term>> {
        match self {
            Self::Leader(term) => Some(Arc::clone(term)),
            Self::Alone(_) | Self::Standby(_) => None,
        }
    }

    pub(super) fn taking_over() -> Self {
        Self::Standby(NotLeading::NoLeader("a new leader is starting".into()))
    }

    pub(super) fn starting() -> Self {
        Self::Standby(NotLeading::NoLeader("the control plane is starting".into()))
    }
}

/// A plane's part in the elections.
pub(super) struct Candidate {
    pub(super) client: Client,
    pub(super) state: StateDir,
    pub(super) clusters: BTreeSet<ClusterId>,
    pub(super) running: Clusters,
    /// The path of `plane.yaml`.
    pub(super) file: std::path::PathBuf,
    pub(super) role: watch::Sender<Role>,
    pub(super) planes: watch::Sender<Vec<PlaneStatus>>,
}

impl Candidate {
    /// Runs until `role` has no receiver, and then gives up its lease.
    pub(super) fn run(self) {
        let mut has_led = false;
        while let Some(term) = self.stand_by(std::mem::replace(&mut has_led, true)) {
            tracing::info!(token = %term.token(), "this plane is now the leader");
            self.role.send_replace(Role::Leader(Arc::clone(&term)));
            self.lead(&term);
            term.resign();
        }
    }

    fn stand_by(&self, has_led: bool) -> Option<Arc<Term>> {
        let mut standby = Standby::new(&self.client, self.state.clone(), self.clusters.clone());
        if has_led && !self.role.is_closed() {
            // The next leader would otherwise report this plane as down, which is right if it has stalled.
            if !self.running.have_stalled() {
                let _ = standby.renew(Duration::ZERO);
            }
            std::thread::sleep(REST);
        }
        let mut listed: Option<Instant> = None;
        while !self.role.is_closed() {
            if listed.is_none_or(|at| at.elapsed() >= LIST_INTERVAL) {
                (standby.listed, listed) = (listed_clusters(&self.file), Some(Instant::now()));
            }
            self.report(match standby.step(os::wall()) {
                Ok(Step::Leads(term)) => return Some(term),
                Ok(Step::Follows(name)) => NotLeading::Follows(name),
                Ok(Step::Defers(why)) => NotLeading::NoLeader(why),
                Err(error) => NotLeading::NoLeader(error.to_string()),
            });
            std::thread::sleep(POLL_INTERVAL);
        }
        None
    }

    fn report(&self, why: NotLeading) {
        if !matches!(&*self.role.borrow(), Role::Standby(before) if *before == why) {
            match why {
                NotLeading::Follows(_) => tracing::info!("this plane {why}"),
                NotLeading::NoLeader(_) => tracing::warn!("this plane {why}"),
            }
            self.role.send_replace(Role::Standby(why));
        }
    }

    /// Renews the lease until the term ends. Upkeep has its own thread, so that it delays no renewal.
    ///
    /// A hung disk can stop every other thread, so this one decides whether the plane still works.
    fn lead(&self, term: &Arc<Term>) {
        let own = Arc::clone(term);
        let state = self.state.clone();
        let planes = self.planes.clone();
        quorate_os::threads::spawn("etcd-upkeep", move || {
            let mut upkeep = Upkeep::new(Arc::clone(&own), state);
            let mut logged = None;
            while own.check().is_ok() {
                let failed = upkeep.step().map(|found| planes.send_replace(found)).err();
                let failed = failed.map(|error| error.to_string());
                if let Some(error) = failed.as_ref().filter(|_| failed != logged) {
                    tracing::warn!("{error}");
                }
                logged = failed;
                std::thread::sleep(UPKEEP_INTERVAL);
            }
        });
        let mut renewed = Instant::now();
        let mut has_run = false;
        while !self.role.is_closed() {
            // Until all main loops have run in this term, a stalled one is left from an earlier term.
            let have_stalled = self.running.have_stalled();
            if have_stalled && has_run {
                let why = "its decisions have stalled; is its disk responding?";
                return self.report(NotLeading::NoLeader(why.into()));
            }
            has_run |= !have_stalled;
            let is_due = renewed.elapsed() >= self.client.config().lease / 5;
            renewed = if is_due { Instant::now() } else { renewed };
            if let Err(error) = if is_due { term.renew() } else { term.check() } {
                return self.report(NotLeading::NoLeader(error.to_string()));
            }
            std::thread::sleep(POLL_INTERVAL / 2);
        }
    }
}
