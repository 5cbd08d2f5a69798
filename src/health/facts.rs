//! What a plane knows about itself and its surroundings, which its engine does not.

use std::collections::BTreeMap;

use quorate_model::leader::PlaneStatus;
use quorate_model::link::Link;
use quorate_model::notification::ChannelStatus;
use quorate_model::outlook::IfDied;
use quorate_model::reason::NodeReason;
use quorate_model::record::ChainVerdict;
use quorate_model::region::RegionPlan;
use quorate_model::resilience::{Hint, Places, Returns};
use quorate_model::revision::RevisionState;
use quorate_model::view::ClusterView;
use quorate_model::{NodeId, Span, WallTime};

/// The plane's facts at one moment. A problem is `None` or empty if it is known to be absent.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// When they were gathered.
    pub at: WallTime,
    pub chain: ChainVerdict,
    /// The planes that share an etcd; empty without it.
    pub planes: Vec<PlaneStatus>,
    pub places: Places,
    /// How many clusters the plane has.
    pub clusters: usize,
    pub channels: Vec<ChannelStatus>,
    pub revision: Option<RevisionState>,
    /// Why the last decision could not be stored.
    pub store_failure: Option<String>,
    pub etcd_unwritable: Option<String>,
    /// A file that was meant as `rbac.yaml`.
    pub ignored_rbac: Option<String>,
    pub secret_problem: Option<String>,
    pub etcd_space: Option<String>,
    pub etcd_uncompacted: Option<String>,
    /// The agents whose messages cannot be read, and why.
    pub unreadable: BTreeMap<NodeId, String>,
    /// The first critical difference between the settings of the processes.
    pub drift: Option<String>,
    /// Whether `cluster.yaml` is among the differences.
    pub has_cluster_drift: bool,
    /// The nodes whose settings have not been read.
    pub uncompared: Vec<NodeId>,
    /// The nodes whose certificates have a subject that the allowlist does not expect.
    pub other_subjects: Vec<(NodeId, String)>,
    /// The keys and certificates that are due for rotation.
    pub old_keys: Vec<(String, String)>,
    /// The users whose requests keep being refused.
    pub refused: Vec<(String, String)>,
    /// The probes whose last results are mixed.
    pub unsettled_probes: Vec<String>,
    /// The longest that a probe may go without a result.
    pub probe_age_max: Span,
    /// An estimate of the time that a failover would lose.
    pub exposure: Option<Span>,
    /// How this cluster differs from the peer of a link.
    pub link_differences: Vec<(Link, Vec<String>)>,
    /// The advice to move this cluster out of its region, from all clusters of the plane.
    pub evacuation: Option<RegionPlan>,
    pub error_budget: Budget,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Budget {
    #[default]
    NotConfigured,
    Unknown,
    Left,
    Exhausted(String),
}

impl Facts {
    /// Copies the facts that users see into a view, and corrects its forecasts by them.
    pub fn show(&self, view: &mut ClusterView) {
        (view.chain, view.revision) = (self.chain.clone(), self.revision.clone());
        (view.planes, view.channels) = (self.planes.clone(), self.channels.clone());
        view.exposure = self.exposure;
        for node in &mut view.nodes {
            if let Some(cause) = self.unreadable.get(&node.node) {
                node.say(node.verdict, NodeReason::Text(cause.clone().into()));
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
        view.outlook.if_primary_died = IfDied::Text("no failover until etcd accepts writes".into());
        (view.outlook.forecast, view.phase.recovery_options) = (None, vec![]);
        view.planes.iter_mut().for_each(|plane| plane.problem = Some("etcd refuses writes".into()));
        view.failover_unavailable = Some(why.clone());
    }
}
