//! Clusters in which several nodes accept writes. There is no lease and no voting. Each node saves
//! the newest traffic shares that it was given, and its resource then serves its share.

use quorate_model::plan::Plan;
use quorate_model::share::Shares;
use quorate_model::{Epoch, NodeId};

use crate::{Effect, Goal, Machine, Output};

impl Machine {
    /// The shares in force: the last ones received, or else those in the cluster file. `None` with
    /// a single primary.
    pub fn shares(&self) -> Option<&Shares> {
        self.setup
            .declared_shares
            .as_ref()
            .map(|declared| self.record().shares.as_ref().unwrap_or(declared))
    }

    /// The resource's goal under the shares in force.
    pub(super) fn sharing_goal(&self) -> Option<Goal> {
        let shares = self.shares().filter(|_| !self.is_witness())?;
        Some(Goal::Sharing {
            epoch: shares.epoch,
            units: shares.of.get(&self.setup.me.node).copied().unwrap_or(0),
        })
    }

    /// Applies a plan's shares. Refuses older shares, and different shares of the same epoch.
    pub(super) fn take_shares(&mut self, plan: &Plan, output: &mut Output) -> Result<(), String> {
        let Some(have) = self.shares() else {
            return Err("this cluster has one writer: there are no shares".into());
        };
        if plan.cluster != self.setup.cluster {
            return Err(format!("the plan is for cluster {}", plan.cluster));
        }
        let news = plan.sets();
        if *have == news {
            return Ok(());
        }
        if have.epoch >= news.epoch {
            return Err(format!(
                "the plan is out of date: it sets the shares of epoch {}, but those of epoch {} \
                 are in force",
                news.epoch, have.epoch
            ));
        }
        let words: Vec<String> =
            news.of.iter().map(|(node, units)| format!("{node} {units}")).collect();
        output.effects.push(Effect::Note(format!(
            "shares of epoch {}: {}",
            news.epoch,
            words.join(", ")
        )));
        self.adopt_shares(news, output);
        Ok(())
    }

    /// Handles the shares that a peer reports. Newer shares, or different ones of the same epoch,
    /// are in force if a majority of nodes has them, so a node that was offline catches up. Each
    /// node of that majority has checked the plan's authority.
    pub(super) fn on_peer_shares(&mut self, peer: &NodeId, shares: Shares, output: &mut Output) {
        // Two partitioned planes may have set different shares in one epoch. Those that a majority
        // has win.
        if self.shares().is_none_or(|have| have.epoch > shares.epoch || *have == shares) {
            self.kept_elsewhere.remove(peer);
            return;
        }
        let majority = self.setup.nodes.len() / 2 + 1;
        self.kept_elsewhere.insert(peer.clone(), shares.clone());
        if self.kept_elsewhere.values().filter(|s| **s == shares).count() < majority {
            return;
        }
        self.kept_elsewhere.clear();
        output.effects.push(Effect::Note(format!(
            "adopting the shares of epoch {} from a majority of nodes",
            shares.epoch
        )));
        self.adopt_shares(shares, output);
    }

    fn adopt_shares(&mut self, shares: Shares, output: &mut Output) {
        let record = self.voter.keep_shares(shares);
        Self::persist(output, Some(record));
        if let Some(goal) = self.sharing_goal() {
            self.set_goal(goal, output);
        }
        output.effects.push(Effect::Report);
    }

    /// The epoch in which a test write can be committed here; `None` if this node serves no writes.
    pub(super) fn serves(&self) -> Option<Epoch> {
        match self.goal {
            Goal::Sharing { epoch, units } if units > 0 && self.resource.writable => Some(epoch),
            _ => None,
        }
    }
}
