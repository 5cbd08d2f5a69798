//! A lab's regions: where its nodes are, and the faults that hit a whole region.

use std::str::FromStr;

use quorate_model::estimate::LagLimits;
use quorate_os as os;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::cluster::{KILLED, wait_gone};
use crate::{Lab, LabError, Options, What};

/// The most nodes that a lab's block of ports holds.
const NODES_MAX: usize = 9;

/// Groups of nodes, such as `2+2+w`. Each is a number of databases, or 0 for a witness.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout(Vec<usize>);

impl FromStr for Layout {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let group = |word: &str| match word.trim() {
            "w" => Some(0),
            count => count.parse().ok().filter(|count| (1..=NODES_MAX).contains(count)),
        };
        let layout = text.split('+').map(group).collect::<Option<Vec<_>>>().map(Self);
        layout.filter(|layout| layout.0[0] > 0 && layout.nodes().count() <= NODES_MAX).ok_or_else(|| {
            format!("expected a layout such as 2+2+w, with databases first and at most {NODES_MAX} nodes")
        })
    }
}

impl Layout {
    /// Each node's group, and whether it is a witness.
    fn nodes(&self) -> impl Iterator<Item = (usize, bool)> {
        let groups = self.0.iter().enumerate();
        groups.flat_map(|(group, count)| std::iter::repeat_n((group, *count == 0), (*count).max(1)))
    }
}

fn index_of(node: &str) -> usize {
    node.trim_start_matches("node-").parse::<usize>().unwrap_or(1) - 1
}

impl Options {
    /// These options with the nodes of `layout`, and one region for each of its groups.
    #[must_use]
    pub fn with_layout(self, layout: Layout) -> Self {
        Self {
            nodes: layout.nodes().count(),
            regions: layout.0.len(),
            layout: Some(layout),
            ..self
        }
    }

    fn place_of(&self, node: &str) -> (usize, bool) {
        let index = index_of(node);
        self.layout.as_ref().and_then(|layout| layout.nodes().nth(index)).unwrap_or((index, false))
    }

    /// Whether the node has no database.
    pub fn is_witness(&self, node: &str) -> bool {
        self.place_of(node).1 || self.is_proxy_host(node)
    }

    pub(super) fn is_proxy_host(&self, node: &str) -> bool {
        self.proxy_host().as_deref() == Some(node)
    }

    pub(super) fn region_of(&self, node: &str) -> String {
        match self.regions {
            _ if self.is_proxy_host(node) => self.plane_region(),
            _ if let Some(index) = self.home_region => format!("region-{}", index + 1),
            0 | 1 => "local".into(),
            regions => format!("region-{}", self.place_of(node).0 % regions + 1),
        }
    }

    fn names(&self) -> impl Iterator<Item = String> {
        (1..=self.nodes).map(|number| format!("node-{number}"))
    }

    /// The planes are beside the first witness, or else beside the first primary.
    pub(super) fn plane_region(&self) -> String {
        if self.home_region.is_some() {
            return format!("region-{}", self.clusters + 1);
        }
        self.region_of(&self.names().find(|node| self.is_witness(node)).unwrap_or_default())
    }

    /// The keys of `cluster.yaml` with which the layout survives the most.
    pub(super) fn protection(&self) -> String {
        if let Some(max_lag) = self.accept_loss_ms.map(quorate_model::Span::millis) {
            return LagLimits { max_lag, ..LagLimits::DEFAULT }.line();
        }
        let databases = self.names().filter(|node| self.layout.is_some() && !self.is_witness(node));
        let regions: Vec<String> = databases.map(|node| self.region_of(&node)).collect();
        let count = |region: &String| regions.iter().filter(|other| *other == region).count();
        let is_spread = regions.iter().any(|region| count(region) < regions.len());
        let is_lonely = |region| regions.len() - count(region) == 1 || regions.len() == 2;
        let is_alone = self.nodes > 2 && regions.iter().any(is_lonely);
        [(is_spread, "synchronous_across: region\n"), (is_alone, "synchronous_fallback: alone\n")]
            .into_iter()
            .filter_map(|(applies, line)| applies.then_some(line))
            .collect()
    }
}

impl Lab {
    fn nodes_in(&self, region: &str) -> Result<Vec<String>, LabError> {
        let options = &self.state.options;
        let nodes: Vec<String> =
            self.nodes().filter(|node| options.region_of(node) == region).cloned().collect();
        if nodes.is_empty() {
            let all: std::collections::BTreeSet<_> =
                self.nodes().map(|node| options.region_of(node)).collect();
            let all = quorate_model::wording::joined(all, ", ");
            return Err(LabError(format!(
                "there is no region {region:?} in this lab; it has {all}"
            )));
        }
        Ok(nodes)
    }

    fn has_planes_in(&self, region: &str) -> bool {
        self.state.options.plane && self.state.options.plane_region() == region
    }

    /// Kills every process in a region at once, and returns the pids.
    ///
    /// # Errors
    /// If there is no such region, or a process survives.
    pub fn kill_region(&self, region: &str) -> Result<Vec<u32>, LabError> {
        if let Some(peer) = self.peer_in(region) {
            return peer.kill_region(region);
        }
        let nodes = self.nodes_in(region)?;
        let mut pids: Vec<u32> =
            nodes.iter().flat_map(|node| self.pids(node, What::Host)).collect();
        if self.has_planes_in(region) {
            let planes =
                (0..self.state.options.planes).filter_map(|index| self.pid_of_plane(index));
            pids.extend(planes.chain(self.etcd_pid()));
        }
        // Stopped first, so that no process sees another die.
        for signal in [Signal::STOP, Signal::KILL] {
            pids.iter().for_each(|pid| os::signal(*pid, signal));
        }
        wait_gone(&pids, KILLED).map(|()| pids)
    }

    /// Partitions a region from all others, or only `from` one. Its own nodes still reach each other.
    ///
    /// # Errors
    /// If there is no such region, or the proxy does not respond.
    pub fn cut_region(&self, region: &str, from: Option<&str>) -> Result<(), LabError> {
        for region in [region].into_iter().chain(from) {
            self.peer_in(region).as_ref().unwrap_or(self).nodes_in(region)?;
        }
        self.tell_every_net(&format!(
            "cut {region}{}",
            from.map(|from| format!("/{from}")).unwrap_or_default()
        ))
    }

    /// Restores a region's network, and starts its processes.
    ///
    /// # Errors
    /// If there is no such region, or a process does not start.
    pub fn heal_region(&mut self, region: &str) -> Result<(), LabError> {
        if let Some(mut peer) = self.peer_in(region) {
            return peer.heal_region(region);
        }
        let nodes = self.nodes_in(region)?;
        self.tell_every_net(&format!("heal {region}"))?;
        nodes.iter().try_for_each(|node| self.heal(node))?;
        if self.has_planes_in(region) {
            self.start_etcd()?;
            self.start_plane()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layout_places_the_nodes_and_chooses_their_protection() {
        let lab = |text: &str| Options::default().with_layout(text.parse().unwrap());
        let five = lab("2+2+w");
        let regions: Vec<String> = five.names().map(|node| five.region_of(&node)).collect();
        assert_eq!(regions, ["region-1", "region-1", "region-2", "region-2", "region-3"]);
        assert_eq!(five.plane_region(), "region-3");
        assert_eq!(five.protection(), "synchronous_across: region\n");
        assert_eq!(lab("2+2").plane_region(), "region-1");
        assert_eq!(
            Options { regions: 1, ..lab("2+w") }.protection(),
            "synchronous_fallback: alone\n"
        );
        assert_eq!(Options { regions: 3, ..Options::default() }.protection(), "");
        for wrong in ["", "w+2", "2+0", "2++w", "5+5", "two"] {
            assert!(wrong.parse::<Layout>().is_err(), "{wrong}");
        }
    }
}
