//! The clusters of a plane, as its servers find them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use quorate_config::Allowlist;
use quorate_engine::regions;
use quorate_model::fleet::ClusterSummary;
use quorate_model::permission::Privilege;
use quorate_model::region::{RegionDecision, RegionHealth, RegionPlan};
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span, Timestamp};
use quorate_presentation::summary::{self, Summary};
use quorate_wire::feed::Feed;
use quorate_wire::tls::Credentials;
use tokio::sync::{mpsc, watch};

use crate::monitoring::Published;
use crate::running::Running;
use crate::runtime::{Inbox, Request};

/// The way to one cluster's main loop.
pub(super) struct Cluster {
    pub(super) id: ClusterId,
    pub(super) requests: mpsc::Sender<Request>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) feed: Feed,
    pub(super) running: watch::Receiver<Arc<Running>>,
    pub(super) published: Published,
    /// With the pins of this cluster's allowlist.
    pub(super) credentials: Credentials,
}

impl Cluster {
    pub(super) fn running(&self) -> Arc<Running> {
        Arc::clone(&self.running.borrow())
    }

    pub(super) fn allowlist(&self) -> Arc<Allowlist> {
        Arc::clone(&self.running.borrow().setup.allowlist)
    }
}

/// A cluster, or why it is not running.
pub(super) type Slot = Result<Arc<Cluster>, String>;

/// Why a request reaches no cluster. The messages name no other cluster, because the caller may have
/// no role in it.
#[derive(Debug, thiserror::Error)]
pub(super) enum NotFound {
    #[error(
        "this plane has several clusters; name one with --cluster (`quorate status` lists them)"
    )]
    Unnamed,
    #[error("this plane has no cluster {0:.64}")]
    Unknown(String),
    #[error("cluster {0} is not running on this plane; `quorate status` says why")]
    Stopped(ClusterId),
}

/// Every cluster, shared by the supervisor and the servers.
#[derive(Clone, Default)]
pub(super) struct Clusters {
    slots: Arc<RwLock<BTreeMap<ClusterId, Slot>>>,
    /// The regions to evacuate, and when that was worked out. It takes every view, so the clusters share it.
    advice: Arc<Mutex<(Timestamp, Vec<RegionPlan>)>>,
}

const ADVICE_INTERVAL: Span = Span::secs(2);

impl Clusters {
    /// Replaces a cluster's entry; `None` removes it.
    pub(super) fn set(&self, id: &ClusterId, slot: Option<Slot>) {
        let mut all = self.slots.write().unwrap_or_else(PoisonError::into_inner);
        match slot {
            Some(slot) => _ = all.insert(id.clone(), slot),
            None => _ = all.remove(id),
        }
    }

    pub(super) fn count(&self) -> usize {
        self.slots.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    pub(super) fn all(&self) -> BTreeMap<ClusterId, Slot> {
        self.slots.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn running(&self) -> Vec<Arc<Cluster>> {
        self.slots
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .values()
            .flatten()
            .cloned()
            .collect()
    }

    /// The cluster with this id, or the only one.
    pub(super) fn find(&self, id: Option<&str>) -> Result<Arc<Cluster>, NotFound> {
        let all = self.slots.read().unwrap_or_else(PoisonError::into_inner);
        let (id, slot) = match id {
            Some(id) => all
                .get_key_value(&ClusterId::new(id))
                .ok_or_else(|| NotFound::Unknown(id.into()))?,
            None => all.first_key_value().filter(|_| all.len() == 1).ok_or(NotFound::Unnamed)?,
        };
        slot.clone().map_err(|_| NotFound::Stopped(id.clone()))
    }

    /// The newest view of each running cluster.
    pub(super) fn views(&self) -> Vec<Arc<ClusterView>> {
        self.running().iter().filter_map(|cluster| cluster.published.view()).collect()
    }

    /// Whether any cluster's main loop has stalled. A hung disk stops only those that have something to store.
    pub(super) fn have_stalled(&self) -> bool {
        self.running().iter().any(|cluster| cluster.published.is_hung())
    }

    /// The health of the regions, over these clusters.
    pub(super) fn regions(&self, visible: &[ClusterSummary]) -> Vec<RegionHealth> {
        let mut views = self.views();
        views.retain(|view| visible.iter().any(|listed| listed.cluster == view.cluster));
        regions::assess(&views.iter().map(|view| &**view).collect::<Vec<_>>())
    }

    /// The recommended evacuation that would move this cluster.
    pub(super) fn evacuation_advice(&self, id: &ClusterId, now: Timestamp) -> Option<RegionPlan> {
        let (made, plans) = &mut *self.advice.lock().unwrap_or_else(PoisonError::into_inner);
        if now >= *made + ADVICE_INTERVAL {
            let views = self.views();
            let all = regions::assess(&Vec::from_iter(views.iter().map(|view| &**view)));
            *made = now;
            *plans = all.into_iter().map(|region| region.plan).collect();
            plans.retain(|plan| {
                matches!(plan.decision, RegionDecision::Immediate | RegionDecision::Graceful)
            });
        }
        let plan = plans.iter().find(|plan| plan.clusters.contains(id))?;
        Some(RegionPlan { clusters: vec![id.clone()], ..plan.clone() })
    }

    /// The clusters that a user may see, those that need attention first. `name_in` identifies the
    /// user to a cluster. One that is not running has no allowlist, so `sees_stopped` decides.
    pub(super) fn list(
        &self,
        name_in: impl Fn(&Cluster) -> Option<String>,
        sees_stopped: bool,
    ) -> Vec<ClusterSummary> {
        let (mut unknown, mut known) = (vec![], vec![]);
        for (id, slot) in self.all() {
            let cluster = match slot {
                Ok(cluster) => cluster,
                Err(why) => {
                    unknown.extend(sees_stopped.then(|| ClusterSummary::unknown(id, why)));
                    continue;
                }
            };
            if !name_in(&cluster)
                .is_some_and(|name| cluster.allowlist().may(&name, Privilege::ReadStatus))
            {
                continue;
            }
            match cluster.published.view() {
                Some(view) => known.push((Summary::of(&view), ClusterSummary::of(&view))),
                None => {
                    unknown.push(ClusterSummary::unknown(id, "its main loop has stalled".into()))
                }
            }
        }
        known.sort_by(|(a, _), (b, _)| summary::order(a).cmp(&summary::order(b)));
        unknown.into_iter().chain(known.into_iter().map(|(_, listed)| listed)).collect()
    }
}
