//! Which host has the poolers' address. Any pooler leads to the primary, so no lease is involved: each agent decides
//! from its peers' reports, and an ARP probe keeps it from taking an address that is in use.

use serde::{Deserialize, Serialize};

use crate::message::Message;
use crate::{NodeId, Span};

/// A peer whose last answer is older than this is out of sight. An idle agent asks every 2 s.
pub const IN_SIGHT: Span = Span::millis(3_500);

/// How well a host would serve the address, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fitness {
    Fit,
    Drained,
    /// Its pooler runs, but does not answer in time, does not lead to the primary, or is blocked for other hosts.
    Impaired,
    /// Its pooler does not run, or its agent cannot add the address.
    #[default]
    Unable,
}

/// What an agent reports about the poolers' address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressReport {
    pub is_held: bool,
    pub fitness: Fitness,
    /// What the plane has last told it.
    pub is_drained: bool,
    /// Its pooler's clients wait while a drain lets the open transactions end. Only the agent itself needs this.
    #[serde(skip)]
    pub is_pausing: bool,
    /// Why it could not take the address, or cannot serve it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Message>,
    /// Its last attempt to connect to the address, while another host has that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe: Option<Probe>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub holder: NodeId,
    pub reach: Reach,
}

/// Whether one host can connect to the address on another. The greatest of several results counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reach {
    /// It has never reached any other host's pooler, so a firewall may admit only the applications.
    Untested,
    Blocked,
    Reached,
}

/// What the other hosts have found; `None` until one has tried.
pub fn reach_of<'a>(
    holder: &NodeId,
    reports: impl Iterator<Item = &'a AddressReport>,
) -> Option<Reach> {
    let probes = reports.filter_map(|report| report.probe.as_ref());
    probes.filter(|probe| probe.holder == *holder).map(|probe| probe.reach).max()
}

/// Why a host gives the address up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    NoMajority,
    /// Another host is fitter than this.
    Unfit(Fitness),
    /// Two hosts have claimed it at once.
    Duplicate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Stay,
    Leave(Departure),
    /// So many hosts are preferred, and may try first.
    Claim {
        rank: usize,
    },
}

impl Step {
    /// How long its reason has to last. Moving the address disconnects every client, so a doubt must not do it.
    pub fn patience(self) -> Span {
        match self {
            Self::Stay | Self::Leave(Departure::Unfit(Fitness::Unable)) => Span::ZERO,
            // By then the successor has heard of the drain, and is probing.
            Self::Leave(Departure::Unfit(Fitness::Drained)) => Span::secs(2),
            // The report of a host that has just left must expire first.
            Self::Leave(Departure::Duplicate) => IN_SIGHT + Span::secs(1),
            Self::Leave(Departure::NoMajority) => Span::secs(5),
            // Longer than the interval of a route's test.
            Self::Leave(Departure::Unfit(_)) => Span::secs(8),
            Self::Claim { rank } => Span::secs(4 * rank as u64),
        }
    }
}

/// `peers` are the route's other hosts that are in sight.
pub fn next_step(
    (me, own): (&NodeId, &AddressReport),
    peers: &[(&NodeId, &AddressReport)],
    sees_majority: bool,
) -> Step {
    let mut preferred =
        peers.iter().filter(|(node, peer)| (peer.fitness, *node) < (own.fitness, me));
    let best = peers.iter().map(|(_, peer)| peer.fitness).min();
    let is_outdone = best.is_some_and(|best| best < own.fitness);
    let is_unable = own.fitness == Fitness::Unable;
    let stays = |peer: &AddressReport| peer.is_held && peer.fitness <= own.fitness;
    match own.is_held {
        true if !sees_majority => Step::Leave(Departure::NoMajority),
        true if is_outdone => Step::Leave(Departure::Unfit(own.fitness)),
        true if preferred.any(|(_, peer)| peer.is_held) => Step::Leave(Departure::Duplicate),
        true => Step::Stay,
        false if !sees_majority || is_unable || peers.iter().any(|(_, peer)| stays(peer)) => {
            Step::Stay
        }
        false => Step::Claim { rank: preferred.count() },
    }
}

#[cfg(test)]
mod tests {
    use super::Fitness::*;
    use super::*;

    /// The steps of the hosts `a`, `b` and `c`, of which those in `holders` have the address.
    fn steps(fitness: [Fitness; 3], holders: &str, sees_majority: bool) -> [Step; 3] {
        let nodes = ["a", "b", "c"].map(NodeId::new);
        let reports = [0, 1, 2].map(|at| AddressReport {
            is_held: holders.contains(nodes[at].as_str()),
            fitness: fitness[at],
            ..AddressReport::default()
        });
        [0, 1, 2].map(|at| {
            let peers = nodes.iter().zip(&reports).filter(|(node, _)| **node != nodes[at]);
            next_step((&nodes[at], &reports[at]), &Vec::from_iter(peers), sees_majority)
        })
    }

    #[test]
    fn the_address_stays_unless_a_move_gains_something() {
        for fitness in [Fit, Drained, Impaired, Unable] {
            assert_eq!(steps([fitness; 3], "c", true), [Step::Stay; 3], "{fitness:?}");
        }
        assert_eq!(steps([Unable, Drained, Fit], "c", true), [Step::Stay; 3]);
        assert_eq!(steps([Impaired, Unable, Drained], "c", true), [Step::Stay; 3]);
    }

    #[test]
    fn the_address_is_blocked_only_if_no_other_host_reaches_it() {
        use Reach::*;
        let found = |probes: &[(&str, Reach)]| {
            let report = |(holder, reach): &(&str, Reach)| AddressReport {
                probe: Some(Probe { holder: NodeId::new(*holder), reach: *reach }),
                ..AddressReport::default()
            };
            reach_of(&NodeId::new("a"), Vec::from_iter(probes.iter().map(report)).iter())
        };
        assert_eq!(found(&[("a", Blocked), ("a", Reached)]), Some(Reached));
        assert_eq!(found(&[("a", Blocked), ("a", Untested)]), Some(Blocked));
        assert_eq!(found(&[("b", Blocked)]), None, "that was about an earlier holder");
    }

    #[test]
    fn the_fittest_host_claims_first() {
        let claim = |rank| Step::Claim { rank };
        assert_eq!(steps([Fit; 3], "", true), [claim(0), claim(1), claim(2)]);
        assert_eq!(steps([Unable, Drained, Fit], "", true), [Step::Stay, claim(1), claim(0)]);
        for fitness in [Drained, Impaired, Unable] {
            let leave = Step::Leave(Departure::Unfit(fitness));
            assert_eq!(steps([fitness, Fit, Fit], "a", true), [leave, claim(0), claim(1)]);
        }
    }

    #[test]
    fn nobody_has_it_without_a_majority_and_of_two_holders_one_leaves() {
        let leave = Step::Leave;
        assert_eq!(
            steps([Fit; 3], "a", false),
            [leave(Departure::NoMajority), Step::Stay, Step::Stay]
        );
        assert_eq!(
            steps([Fit; 3], "bc", true),
            [Step::Stay, Step::Stay, leave(Departure::Duplicate)]
        );
    }
}
