//! Distributes load over nodes. Uses only integer arithmetic, so every machine gets the same
//! result.

use std::collections::BTreeMap;

use quorate_model::NodeId;

/// A node that could carry load.
#[derive(Clone, Debug)]
pub(crate) struct Carrier {
    pub(crate) node: NodeId,
    /// The declared share; load is distributed in proportion to it.
    pub(crate) declared: u64,
    /// Units that it can carry.
    pub(crate) capacity: u64,
}

/// The share of each node, and the load that is left over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Distribution {
    pub(crate) of: BTreeMap<NodeId, u64>,
    /// Units that no node can carry.
    pub(crate) shed: u64,
}

/// Distributes `demand` over the active nodes in proportion to their declared shares, each up to
/// its capacity. The remainder goes to as few reserve nodes as possible, in their order. What is
/// still left is shed.
pub(crate) fn distribute(demand: u64, active: &[Carrier], reserve: &[Carrier]) -> Distribution {
    let mut of: BTreeMap<NodeId, u64> = active.iter().map(|c| (c.node.clone(), 0)).collect();
    let mut left = demand;
    // A node whose part exceeds its capacity gets its capacity; the others share the remainder.
    let mut open: Vec<&Carrier> = active.iter().filter(|c| c.capacity > 0).collect();
    while !open.is_empty() {
        let weight: u64 = open.iter().map(|c| c.declared).sum::<u64>().max(1);
        let part = |c: &Carrier| {
            u64::try_from(u128::from(left) * u128::from(c.declared) / u128::from(weight))
                .unwrap_or(u64::MAX)
        };
        let parts: Vec<(&Carrier, u64)> = open.iter().map(|c| (*c, part(c))).collect();
        let full: Vec<&Carrier> =
            parts.iter().filter(|(c, part)| *part >= c.capacity).map(|(c, _)| *c).collect();
        if full.is_empty() {
            left -= parts.iter().map(|(_, part)| part).sum::<u64>();
            // Rounding leaves less than one unit for each.
            for (carrier, part) in parts {
                let more = left.min(1);
                of.insert(carrier.node.clone(), part + more);
                left -= more;
            }
            break;
        }
        for carrier in &full {
            let units = carrier.capacity.min(left);
            of.insert(carrier.node.clone(), units);
            left -= units;
        }
        open.retain(|c| full.iter().all(|f| f.node != c.node));
    }
    for carrier in reserve {
        let units = carrier.capacity.min(left);
        of.insert(carrier.node.clone(), units);
        left -= units;
    }
    Distribution { of, shed: left }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn carriers(parts: &[(u64, u64)], prefix: &str) -> Vec<Carrier> {
        let carrier = |(i, (declared, capacity)): (usize, &(u64, u64))| Carrier {
            node: NodeId::new(format!("{prefix}-{i}")),
            declared: *declared,
            capacity: *capacity,
        };
        parts.iter().enumerate().map(carrier).collect()
    }
    fn units(d: &Distribution) -> Vec<u64> {
        d.of.values().copied().collect()
    }

    #[test]
    fn declared_shares_are_kept_when_all_nodes_are_available() {
        let d = distribute(100, &carriers(&[(50, 80), (30, 80), (20, 80)], "n"), &[]);
        assert_eq!((units(&d), d.shed), (vec![50, 30, 20], 0));
    }

    #[test]
    fn a_lost_share_goes_to_the_others_in_proportion_and_within_capacity() {
        let d = distribute(100, &carriers(&[(30, 80), (20, 80)], "n"), &[]);
        assert_eq!((units(&d), d.shed), (vec![60, 40], 0));
        let d = distribute(100, &carriers(&[(30, 50), (20, 80)], "n"), &[]);
        assert_eq!(
            (units(&d), d.shed),
            (vec![50, 50], 0),
            "the first is full, the second takes the rest"
        );
    }

    #[test]
    fn the_reserve_takes_only_the_load_that_the_tier_cannot_serve() {
        let (tier, reserve) =
            (carriers(&[(30, 50), (20, 40)], "n"), carriers(&[(0, 40), (0, 40)], "r"));
        let d = distribute(80, &tier, &reserve);
        assert_eq!(
            (units(&d), d.shed),
            (vec![48, 32, 0, 0], 0),
            "the tier carries it: nobody is promoted"
        );
        let d = distribute(100, &tier, &reserve);
        assert_eq!(
            (units(&d), d.shed),
            (vec![50, 40, 10, 0], 0),
            "as few of the reserve as possible"
        );
        let d = distribute(200, &tier, &reserve);
        assert_eq!(
            (units(&d), d.shed),
            (vec![50, 40, 40, 40], 30),
            "the rest is shed and reported"
        );
    }

    proptest! {
        #[test]
        fn load_is_conserved_and_no_node_is_overloaded(
            demand in 0u64..1_000,
            tier in proptest::collection::vec((1u64..200, 0u64..200), 0..6),
            reserve in proptest::collection::vec((0u64..1, 0u64..200), 0..4),
        ) {
            let (tier, reserve) = (carriers(&tier, "n"), carriers(&reserve, "r"));
            let d = distribute(demand, &tier, &reserve);
            prop_assert_eq!(d.of.values().sum::<u64>() + d.shed, demand);
            for c in tier.iter().chain(&reserve) {
                prop_assert!(d.of[&c.node] <= c.capacity);
            }
            let full = tier.iter().all(|c| d.of[&c.node] == c.capacity);
            prop_assert!(full || reserve.iter().all(|c| d.of[&c.node] == 0), "promoted before the tier was full: {:?}", d);
            prop_assert!(d.shed == 0 || tier.iter().chain(&reserve).all(|c| d.of[&c.node] == c.capacity));
        }
    }
}
