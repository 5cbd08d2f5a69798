//! An agent's own evidence for an automatic diversion, which no user has signed. No I/O.

use quorate_model::link::Diversion;
use quorate_model::topology::{Cluster, Strategy};
use quorate_model::{Span, Timestamp, WallTime};
use quorate_routing::facts::RouterFacts;

/// A version further ahead of the clock would outrank the plans that return the clients.
const AHEAD_MAX_MS: u64 = 86_400_000;

#[derive(Clone, Copy, Default)]
pub(super) struct Outage {
    /// When a primary was last reached, or else when the agent started.
    since: Option<Timestamp>,
    /// Whether this host's files allow an automatic diversion.
    is_allowed: bool,
    /// Whether they do, and it is due.
    pub(super) is_stranded: bool,
}

impl Outage {
    pub(super) fn observe(&mut self, facts: &RouterFacts, cluster: &Cluster, strategy: Strategy) {
        let now = facts.at;
        let seen = facts.held_until.map(|_| now).or(facts.ahead.map(|(_, at)| at));
        let granted = facts.primary.as_ref().is_some_and(|(_, until)| now < *until);
        let limit: Option<Span> = cluster.divert_after().filter(|_| strategy != Strategy::Manual);
        let since = *self.since.insert(self.since.max(seen).unwrap_or(now));
        self.is_allowed = limit.is_some();
        self.is_stranded = !granted && limit.is_some_and(|limit| now.since(since) >= limit);
    }

    /// Whether to follow the plane's command.
    pub(super) fn admit(self, diversion: &Diversion, now: WallTime) -> Result<(), String> {
        let is_usual =
            diversion.to.is_some() && diversion.version < now.0.unsigned_abs() + AHEAD_MAX_MS;
        match self {
            _ if !is_usual => Err("this diversion needs an operator's signature".into()),
            Self { is_allowed: false, .. } => {
                Err("this node's files have no divert_after_s, or have strategy: manual".into())
            }
            Self { is_stranded: false, .. } => {
                Err("this node has reached a primary within divert_after_s".into())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsigned_diversion_needs_the_hosts_opt_in_and_its_own_outage() {
        // The primary was last reached at 1 s, and its lease was granted until `lease_until`.
        let at = |second, key: &str, strategy, lease_until| {
            let file = format!(
                "cluster_id: a\nname: A\nregions: [r]\nnodes:
- {{node_id: n1, hostname: h1, role: primary, region: r}}
- {{node_id: n2, hostname: h2, role: secondary, region: r}}\nlinks:
- {{name: x, peer: b, direction: both, conflicts: last_write_wins, database: d, tables: [t], hosts: ['h:1'], {key}}}"
            );
            let (mut outage, time) =
                (Outage::default(), |second| Timestamp(0) + Span::secs(second));
            let facts = RouterFacts {
                at: time(second),
                ahead: Some((Default::default(), time(1))),
                primary: Some(("n1".into(), time(lease_until))),
                ..RouterFacts::default()
            };
            outage.observe(
                &facts,
                &quorate_config::cluster::parse("f".as_ref(), &file).unwrap(),
                strategy,
            );
            outage
        };
        let (key, away) =
            ("divert_after_s: 20", Diversion { to: Some("b".into()), ..Diversion::default() });
        let stranded = at(21, key, Strategy::Automatic, 5);
        assert_eq!(stranded.admit(&away, WallTime(0)), Ok(()));
        for other in [Diversion::default(), Diversion { version: u64::MAX, ..away.clone() }] {
            assert!(stranded.admit(&other, WallTime(0)).is_err());
        }
        for outage in [
            at(20, key, Strategy::Automatic, 5),
            at(21, key, Strategy::Automatic, 22),
            at(21, key, Strategy::Manual, 5),
            at(21, "", Strategy::Automatic, 5),
        ] {
            assert!(outage.admit(&away, WallTime(0)).is_err() && !outage.is_stranded);
        }
    }
}
