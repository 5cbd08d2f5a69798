//! Who holds a server's connections, or those of its pool.

use quorate_model::finding::{Action, Code, Finding};
use quorate_model::sessions::{Doing, Owner};
use quorate_model::text::counted;
use quorate_model::vitals::{Vital, Vitals, percent};
use quorate_model::{NodeId, Span};

use super::Case;
use super::resources::NEARLY_FULL;

/// An application is blamed for the connections if it has this share of them.
const BLAMED_PERCENT: u64 = 25;
const IDLE_TRANSACTIONS_MAX: u64 = 10;
const POOL_WAIT_MAX: Span = Span::secs(5);
/// A pool's last vitals may date from a role change for this long.
const POOL_SETTLES: Span = Span::secs(15);

fn ending(found: Finding, node: &NodeId, owner: Owner, state: Doing) -> Finding {
    let what = if state == Doing::Idle { "sessions" } else { "transactions" };
    found
        .remedied(format!("end the idle {what} of {owner} on {node}"))
        .by(Action::TerminateSessions { node: node.clone(), owner, state })
}

/// Adds who has most of the connections. Idle ones are the clients' own doing, and not that of a wait.
pub(super) fn with_holder(found: Finding, node: &NodeId, now: Option<&Vitals>) -> Finding {
    let commonest = now.and_then(|now| now.largest(Vital::Sessions)).filter(|(_, all)| *all > 0);
    let Some((now, (state, all))) = now.zip(commonest) else { return found };
    let idle =
        [Doing::Idle, Doing::IdleInTransaction].into_iter().find(|one| one.describe() == state);
    let is_large = |count| percent(count, now.sum(Vital::Sessions).unwrap_or(0)) >= BLAMED_PERCENT;
    let Some((owner, count)) = now.largest_group(state).filter(|(_, count)| is_large(*count))
    else {
        let summary = format!("{}, {all} of them {state}", found.summary);
        return found.saying(summary).self_explained(idle.is_some());
    };
    let summary = format!("{}; {owner} has {count} {state}", found.summary);
    let found = found.saying(summary).self_explained(idle.is_some());
    match idle {
        Some(state) => ending(found, node, owner, state),
        None => found.remedied(format!("find what the sessions of {owner} on {node} run")),
    }
}

pub(super) fn filling(node: &NodeId, now: &Vitals) -> Option<Finding> {
    let (used, limit) =
        now.connections().filter(|(used, limit)| percent(*used, *limit) >= NEARLY_FULL)?;
    let summary = format!("{used} of {limit} connections of {node} are in use");
    Some(with_holder(Code::ConnectionsFilling.about(node).saying(summary), node, Some(now)))
}

/// They may fill a pool without anyone waiting yet.
pub(super) fn idle_transactions(node: &NodeId, now: &Vitals) -> Option<Finding> {
    let (owner, count) = now.largest_group(Doing::IdleInTransaction.describe())?;
    let summary = format!("{count} sessions of {owner} are idle in a transaction on {node}");
    let found = Code::IdleTransactions.about(node).saying(summary);
    (count >= IDLE_TRANSACTIONS_MAX).then(|| ending(found, node, owner, Doing::IdleInTransaction))
}

pub(super) fn pool(case: &Case<'_>, now: &Vitals) -> Option<Finding> {
    let is_changing = (case.view.run.as_ref())
        .is_some_and(|run| run.ended.is_none_or(|at| at.until(case.view.made) < POOL_SETTLES));
    let (route, wait) = now.largest(Vital::PoolWait)?;
    let clients = counted(now.of(Vital::PoolWaiting, route)? as usize, "client");
    (Span::millis(wait) >= POOL_WAIT_MAX && case.outage.is_none() && !is_changing).then(|| {
        let summary = format!("route {route} has {clients} waiting, for up to {} s", wait / 1_000);
        let found = Code::PoolWaiting.about(route).saying(summary);
        with_idle_transactions(case, &found, &clients).unwrap_or(found)
    })
}

/// Names the sessions that hold a pool's connections without using them.
fn with_idle_transactions(case: &Case<'_>, found: &Finding, clients: &str) -> Option<Finding> {
    let (primary, state) = (case.view.primary.as_ref()?, Doing::IdleInTransaction);
    let now = &case.vitals(primary)?.now;
    let idle = now.of(Vital::Sessions, state.describe())?;
    let group = now.largest_group(state.describe());
    let blamed = group.as_ref().map_or(idle, |(_, count)| *count);
    let poolers = case.view.nodes.iter().filter_map(|node| case.vitals(&node.node));
    let held: u64 = poolers.filter_map(|own| own.now.of(Vital::PoolServers, &found.subject)).sum();
    // Sessions that bypass the pool do not fill it. Queries would then hold as many connections as the pool does.
    let is_most_of_pool = (held / 2 + 1..=held).contains(&blamed);
    (is_most_of_pool && blamed > now.of(Vital::Sessions, "active")?).then_some(())?;
    let found = found.clone().self_explained(true);
    let Some((owner, count)) = group else {
        let sessions = counted(idle as usize, "session");
        let summary = format!("{}: {sessions} idle in a transaction", found.summary);
        return Some(
            found.saying(summary).remedied(format!("end the idle transactions on {primary}")),
        );
    };
    let (route, detail) = (&found.subject, found.summary.clone());
    let holds = counted(count as usize, "idle transaction");
    let verb = if count == 1 { "fills" } else { "fill" };
    let summary = format!("{holds} of {owner} {verb} route {route}; {clients} waiting");
    Some(ending(found.saying(summary).detailed(detail), primary, owner, state))
}
