//! What a plane knows about itself and its surroundings, which its engine does not.

use std::collections::BTreeMap;

use crate::model::leader::PlaneStatus;
use crate::model::link::Link;
use crate::model::notification::ChannelStatus;
use crate::model::outlook::IfDied;
use crate::model::reason::NodeReason;
use crate::model::record::ChainVerdict;
use crate::model::region::RegionPlan;
use crate::model::resilience::{Hint, Places, Returns};
use crate::model::revision::RevisionState;
use crate::model::view::ClusterView;
use crate::model::{NodeId, Span, WallTime};

/// The plane's facts at one moment. A problem is `None` or empty if it is known to be absent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Facts {
    /// When they were gathered.
    pub(crate) at: WallTime,
    pub(crate) chain: ChainVerdict,
    /// The planes that share an etcd; empty without it.
    pub(crate) planes: Vec<PlaneStatus>,
    pub(crate) places: Places,
    /// How many clusters the plane has.
    pub(crate) clusters: usize,
    pub(crate) channels: Vec<ChannelStatus>,
    pub(crate) revision: Option<RevisionState>,
    /// Why the last decision could not be stored.
    pub(crate) store_failure: Option<String>,
    pub(crate) etcd_unwritable: Option<String>,
    /// A file that was meant as `rbac.yaml`.
    pub(crate) ignored_rbac: Option<String>,
    pub(crate) secret_problem: Option<String>,
    pub(crate) etcd_space: Option<String>,
    pub(crate) etcd_uncompacted: Option<String>,
    /// The agents whose messages cannot be read, and why.
    pub(crate) unreadable: BTreeMap<NodeId, String>,
    /// The first critical difference between the settings of the processes.
    pub(crate) drift: Option<String>,
    /// Whether `cluster.yaml` is among the differences.
    pub(crate) has_cluster_drift: bool,
    /// The nodes whose settings have not been read.
    pub(crate) uncompared: Vec<NodeId>,
    /// The nodes whose certificates have a subject that the allowlist does not expect.
    pub(crate) other_subjects: Vec<(NodeId, String)>,
    /// The keys and certificates that are due for rotation.
    pub(crate) old_keys: Vec<(String, String)>,
    /// The users whose requests keep being refused.
    pub(crate) refused: Vec<(String, String)>,
    /// The probes whose last results are mixed.
    pub(crate) unsettled_probes: Vec<String>,
    /// The longest that a probe may go without a result.
    pub(crate) probe_age_max: Span,
    /// An estimate of the time that a failover would lose.
    pub(crate) exposure: Option<Span>,
    /// How this cluster differs from the peer of a link.
    pub(crate) link_differences: Vec<(Link, Vec<String>)>,
    /// The advice to move this cluster out of its region, from all clusters of the plane.
    pub(crate) evacuation: Option<RegionPlan>,
    pub(crate) error_budget: Budget,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Budget {
    #[default]
    NotConfigured,
    Unknown,
    Left,
    Exhausted(String),
}

impl Facts {
    /// Copies the facts that users see into a view, and corrects its forecasts by them.
    pub(crate) fn show(&self, view: &mut ClusterView) {
        (view.chain, view.revision) = (self.chain.clone(), self.revision.clone());
        (view.planes, view.channels) = (self.planes.clone(), self.channels.clone());
        view.exposure = self.exposure;
        for node in &mut view.nodes {
            if let Some(cause) = self.unreadable.get(&node.node) {
                node.say(node.verdict, NodeReason::Words(cause.clone().into()));
            }
        }
        // A failover or a fallback follows the agents' files, and the forecast this plane's.
        if self.has_cluster_drift {
            let changes = view.losses.iter_mut().filter(|loss| loss.downtime_ms != Some(0));
            changes.for_each(|loss| loss.needs(Returns::Operator, Hint::Drift));
        }
        let Some(why) = &self.etcd_unwritable else { return };
        let failovers = view.losses.iter_mut().filter(|loss| loss.fails_over);
        failovers.for_each(|loss| loss.needs(Returns::Operator, Hint::Policy));
        view.outlook.if_primary_died =
            IfDied::Words("no failover until etcd accepts writes".into());
        (view.outlook.forecast, view.phase.ways_out) = (None, vec![]);
        view.planes.iter_mut().for_each(|plane| plane.problem = Some("etcd refuses writes".into()));
        view.failover_unavailable = Some(why.clone());
    }
}
