//! Finds durability problems in the monitored settings, and computes the LSN that the synchronous
//! set has acknowledged. No I/O.

use quorate_model::message::message;
use quorate_model::observation::{StandbyFacts, nth};
use quorate_model::topology::Unsynchronised;
use quorate_model::{Lsn, SyncSet};
use quorate_pgclient::overrides::OwnSetting;
use quorate_pgclient::sql::PrimaryPoll;
use quorate_pgclient::sql::poll::Connection;
use quorate_pgdata::settings::{FLUSHING, WAITING};

use super::durability::{Scope, Wrong};
use crate::replication::receivers::is_name;

/// The LSN flushed by enough members of `sync` to satisfy a commit and to ensure that the grants
/// for any claim include one of them. `own` if replication is asynchronous.
pub(crate) fn confirmed(sync: &SyncSet, standbys: &[StandbyFacts], own: Lsn) -> Lsn {
    if sync.k == 0 {
        return own;
    }
    nth(sync, standbys, SyncSet::settled_by(sync.members.len(), sync.k), |s| s.flushed)
}

/// The problem to report for an unverified connection that uses a member's name.
pub(crate) fn strange(connection: &Connection) -> Wrong {
    let what = message!(
        "a replication connection from {} uses application_name {}, but that node's agent has not \
         verified it: it may have acknowledged commits",
        connection.place,
        connection.name
    )
    .hint(
        "if that agent is down, start it; \
         otherwise terminate the connection or give it another application_name",
    );
    Wrong { what, scope: Scope::Transactions, own_log: false, ..Wrong::default() }
}

/// Whether this value of `synchronous_commit` is safe with `k` synchronous standbys.
fn is_safe_commit_level(synchronous_commit: &str, k: usize) -> bool {
    let fine = if k > 0 { WAITING } else { FLUSHING };
    fine.contains(&synchronous_commit)
}

/// Checks the `synchronous_commit` overrides of roles, databases and subscriptions. Returns the
/// durability problems, and descriptions of the overrides that the policy excludes.
pub(crate) fn own_settings(
    found: &[OwnSetting],
    k: usize,
    listed: &Unsynchronised,
) -> (Vec<Wrong>, Vec<String>) {
    let (mut wrong, mut excluded) = (vec![], vec![]);
    for own in found.iter().filter(|own| !is_safe_commit_level(&own.value, k)) {
        if own.is_listed(listed) {
            excluded.push(format!(
                "commits of {} (synchronous_commit = {}, listed in the policy)",
                own.whose(),
                own.value
            ));
            continue;
        }
        // A subscription's worker applies a new value between transactions, and acknowledges to the
        // publisher only what is flushed locally.
        let by_session = own.subscription.is_none();
        let what = message!("synchronous_commit = {} for {}", own.value, own.whose())
            .because("its commits are acknowledged before a standby has them")
            .hint(format!("run {}", own.mend()));
        wrong.push(Wrong {
            what,
            scope: if by_session { Scope::Sessions } else { Scope::Transactions },
            own_log: by_session && !FLUSHING.contains(&own.value.as_str()),
            whose: own.ids,
        });
    }
    (wrong, excluded)
}

/// Checks all monitored settings of a primary. Returns the durability problems, and descriptions of
/// the commits that the policy excludes.
///
/// `wanted` is `synchronous_standbys`. It counts even while `sync` is a fallback, because a session keeps
/// its setting after the standbys have returned.
pub(crate) fn guarded(
    poll: &PrimaryPoll,
    (sync, wanted): (&SyncSet, usize),
    listed: &Unsynchronised,
    agent: &(String, String),
) -> (Vec<Wrong>, Vec<String>) {
    let (mut wrong, mut excluded) = (vec![], vec![]);
    let k = sync.k.max(wanted);
    let fine = |value: &str| is_safe_commit_level(value, k);
    let [fsync, pages, commits] = &poll.guarded.server;
    for (name, value) in [("fsync", fsync), ("full_page_writes", pages)] {
        if value != "on" {
            let what =
                message!("{name} = {value} is in effect: the server was not started by its agent")
                    .hint("switch over, then restart the server through the agent");
            wrong.push(Wrong {
                what,
                scope: Scope::Transactions,
                own_log: true,
                ..Wrong::default()
            });
        }
    }
    let mine = |own: &OwnSetting| {
        own.subscription.is_none()
            && own.role.as_ref().is_none_or(|r| *r == agent.0)
            && own.database.as_ref().is_none_or(|d| *d == agent.1)
    };
    if !fine(commits) && !poll.guarded.own.iter().any(mine) {
        let what = message!(
            "synchronous_commit = {commits} is in effect for the server: commits are acknowledged \
             before a standby has them"
        )
        .hint(
            "run ALTER SYSTEM RESET synchronous_commit, remove \
             it from the configuration files, and reload",
        );
        let own_log = !FLUSHING.contains(&commits.as_str());
        wrong.push(Wrong { what, scope: Scope::Transactions, own_log, ..Wrong::default() });
    }
    let (own, listed_ones) = own_settings(&poll.guarded.own, k, listed);
    wrong.extend(own);
    excluded.extend(listed_ones);
    for name in poll
        .guarded
        .twice
        .iter()
        .filter(|n| sync.members.iter().any(|m| is_name(m.node.as_str(), n)))
    {
        let what = message!(
            "two replication connections use application_name {name}: one is not that standby and \
             may have acknowledged commits"
        )
        .hint(
            "terminate it and give it another \
             application_name",
        );
        wrong.push(Wrong { what, scope: Scope::Transactions, own_log: false, ..Wrong::default() });
    }
    (wrong, excluded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::observation::STREAMING;
    use quorate_model::{Member, NodeId};

    fn set(k: usize) -> SyncSet {
        let members = ["a", "b", "c", "d"].iter().map(|n| Member::new(*n, "")).collect();
        SyncSet { members, k }
    }
    fn standbys(flushed: &[(&str, u64)]) -> Vec<StandbyFacts> {
        flushed
            .iter()
            .map(|(node, lsn)| StandbyFacts {
                node: NodeId::new(*node),
                state: STREAMING.into(),
                sync_state: "quorum".into(),
                sent: Lsn(*lsn),
                flushed: Lsn(*lsn),
                replayed: Lsn(*lsn),
                lag_bytes: 0,
                lag: None,
                replay_lag: None,
            })
            .collect()
    }

    #[test]
    fn the_acknowledged_position_is_one_that_any_claim_would_find() {
        let seen = standbys(&[("a", 40), ("b", 30), ("c", 20), ("tool", 99), ("d", 10)]);
        assert_eq!(confirmed(&set(1), &seen, Lsn(50)), Lsn(10), "4 − 1 + 1 of 4");
        assert_eq!(confirmed(&set(3), &seen, Lsn(50)), Lsn(20), "a commit waits for 3");
        assert_eq!(confirmed(&set(0), &seen, Lsn(50)), Lsn(50));
        assert_eq!(confirmed(&set(1), &seen[..2], Lsn(50)), Lsn(0), "too few are connected");
        let double = standbys(&[("a", 40), ("a", 5)]);
        assert_eq!(nth(&set(1), &double, 1, |s| s.flushed), Lsn(5), "of two names the lesser");
    }

    #[test]
    fn a_listed_role_is_excluded_by_name_and_another_is_wrong() {
        let own = |role: Option<&str>, database: Option<&str>| OwnSetting {
            subscription: None,
            ids: (0, 0),
            role: role.map(Into::into),
            database: database.map(Into::into),
            value: "off".into(),
        };
        let on = || "on".to_owned();
        let mut poll = PrimaryPoll::default();
        poll.guarded.server = [on(), on(), on()];
        poll.guarded.own = vec![own(Some("etl"), None), own(Some("app"), Some("logs"))];
        let listed = Unsynchronised { roles: vec!["etl".into()], databases: vec!["logs".into()] };
        let agent = ("postgres".to_owned(), "postgres".to_owned());
        let (wrong, excluded) = guarded(&poll, (&set(1), 1), &listed, &agent);
        assert!(wrong.is_empty() && excluded.len() == 2, "{wrong:?} {excluded:?}");
        assert!(excluded[0].contains("role etl"), "{excluded:?}");
        let (wrong, excluded) = guarded(&poll, (&set(1), 1), &Unsynchronised::default(), &agent);
        assert!(excluded.is_empty());
        assert!(
            wrong[0].what.contains("ALTER ROLE \"etl\" RESET synchronous_commit")
                && wrong[1].what.contains("IN DATABASE \"logs\""),
            "{wrong:?}"
        );
        poll.guarded.own.clear();
        poll.guarded.server = [on(), on(), "local".into()];
        assert_eq!(guarded(&poll, (&set(1), 1), &listed, &agent).0.len(), 1);
        assert!(
            guarded(&poll, (&set(0), 0), &listed, &agent).0.is_empty(),
            "no standby is waited for"
        );
        poll.guarded.server = ["off".into(), on(), on()];
        poll.guarded.twice = vec!["a".into(), "tool".into()];
        assert_eq!(guarded(&poll, (&set(1), 1), &listed, &agent).0.len(), 2);
    }

    #[test]
    fn sessions_that_would_not_wait_for_a_standby_are_tracked_during_a_fallback() {
        let agent = ("postgres".to_owned(), "postgres".to_owned());
        let listed = Unsynchronised { roles: vec!["etl".into()], databases: vec![] };
        for value in ["local", "remote_write"] {
            let own = |role: &str| OwnSetting {
                subscription: None,
                ids: (7, 0),
                role: Some(role.into()),
                database: None,
                value: value.into(),
            };
            let mut poll = PrimaryPoll::default();
            poll.guarded.server = ["on"; 3].map(Into::into);
            poll.guarded.own = vec![own("app"), own("etl")];
            let (wrong, excluded) = guarded(&poll, (&SyncSet::default(), 1), &listed, &agent);
            let scopes = Vec::from_iter(wrong.iter().map(|wrong| wrong.scope));
            assert_eq!((scopes, excluded.len()), (vec![Scope::Sessions], 1), "{value}");
        }
    }
}
