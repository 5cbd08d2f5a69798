//! Where the planes run, and keeping the leader and the primary on different hosts.
//!
//! A plane and the node on its host count as one observer against a node that others still reach.

use std::sync::PoisonError;

use quorate_engine::Input;
use quorate_model::leader::{PlaneRole, PlaneStatus};
use quorate_model::resilience::{Place, Places};
use quorate_model::view::ClusterView;

use super::Plane;

impl Plane {
    /// The planes, with those of `cluster.yaml` that have never run, and their places.
    pub(super) fn planes(&self) -> (Vec<PlaneStatus>, Places) {
        let mut planes = self.storage.planes.borrow().clone();
        let mut places = self.config.places();
        let place = |plane: &PlaneStatus| Place {
            region: plane.region.clone(),
            host: plane.host.clone(),
            is_down: plane.role == PlaneRole::Down,
        };
        places.planes.extend(planes.iter().filter(|plane| plane.can_take_over()).map(place));
        if planes.is_empty()
            || self.config.store.etcd.as_ref().is_none_or(|etcd| etcd.member.is_none())
        {
            return (planes, places);
        }
        for (node, _) in self.config.cluster.plane_nodes() {
            let name = node.node_id.to_string();
            let role = PlaneRole::Down;
            if planes.iter().all(|plane| plane.name != name) {
                planes.push(PlaneStatus {
                    name,
                    role,
                    behind: 0,
                    problem: None,
                    region: None,
                    key: None,
                    host: None,
                    expiring: None,
                });
            }
        }
        // A plane uses only its host's member, so its lease is the evidence for both.
        places.etcd = planes.iter().map(place).collect();
        for plane in planes.iter_mut().filter(|plane| plane.role == PlaneRole::Down) {
            plane.problem =
                Some("quorate-plane or quorate-etcd is down there, or is partitioned".into());
        }
        (planes, places)
    }

    /// Called on a timer.
    pub(super) fn avoid_primary(&mut self, view: &ClusterView) {
        let Some(host) = self.config.host.clone() else { return };
        let is_only = self.storage.term.is_none() || view.planes.len() == 1;
        if self.trouble.is_empty()
            && self.controller.engine().plane_host() != Some(&(host.clone(), is_only))
        {
            self.input(Input::PlaneHost { host: host.clone(), is_only });
        }
        let durable = self.controller.engine().snapshot();
        let mut handover = self.storage.handover.lock().unwrap_or_else(PoisonError::into_inner);
        // A plan may have begun since the view was drawn.
        if self.observed.clusters == 1
            && !self.is_at_work()
            && durable.pending.is_none()
            && handover.is_due(&self.config.cluster, view, &host, self.now())
        {
            tracing::info!("this plane shares the primary's host, and lets another plane lead");
            self.storage.give_way();
        }
    }
}
