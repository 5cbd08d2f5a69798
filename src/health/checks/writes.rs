//! Whether writes complete on a primary that has the lease. The effect comes from its record of test writes,
//! and the cause is named only where it is known.

use quorate_model::error::is_of_redis_login;
use quorate_model::finding::{Action, Code, Finding};
use quorate_model::message::Kind;
use quorate_model::observation::{Blocked, LockWaits, ResourceFacts};
use quorate_model::reason::StateReason;
use quorate_model::remedy::Remedy;
use quorate_model::text::{counted, shortened};
use quorate_model::vitals::Vital;
use quorate_model::writes::{WriteRecord, Writes};
use quorate_model::{NodeId, Span, WallTime, client_errors};

use super::{Case, resources};

/// A test write that has waited this long is overdue.
const OVERDUE: Span = Span::secs(5);
/// A completed one is evidence for this long.
const RECENT: Span = Span::secs(10);
/// The most characters of a server's error in a summary.
const ERROR_MAX: usize = 160;

pub(super) fn check(case: &Case<'_>, node: &NodeId, server: &ResourceFacts) -> Vec<Finding> {
    let redis = server.companion.as_ref().map(|redis| &redis.facts);
    let measured = [server].into_iter().chain(redis).filter_map(|own| measured(case, node, own));
    let mut found = Vec::from_iter(measured);
    if let Some(blocked) = &server.blocked {
        let named = of_setting(case, node, blocked);
        match found.iter_mut().find(|other| other.code == named.code) {
            // The setting has a remedy, which the server's error does not name.
            Some(same) if matches!(blocked, Blocked::ReadOnly { .. }) => {
                *same = Finding { since: same.since, ..named };
            }
            Some(_) => {}
            None => found.push(named),
        }
    }
    // The test write has its connection already.
    if let Some(full) = server.redis().filter(|redis| redis.refuses.is(Kind::NoFreeConnection)) {
        let summary = format!("Redis on {node} has reached maxclients; new clients are refused");
        let full = Code::ConnectionsFull.about(node).saying(summary).detailed(&full.refuses);
        found.push(full.self_explained(true));
    }
    found.extend(server.lock_waits.as_ref().map(|waits| locks(case, node, waits)));
    if let Some(error) = server.writes.as_ref().and_then(|writes| writes.client_error.as_ref()) {
        let failing = Code::ClientsFailing.about(node).writes(Writes::Partly);
        let failing = failing.saying(format!("clients of {node} fail with “{error}”"));
        let failing = failing.self_explained(!client_errors::is_of_waiting(error));
        let failing =
            Finding { sqlstate: client_errors::sqlstate(error).map(Into::into), ..failing };
        found.push(match client_errors::remedy(error) {
            Some(remedy) => failing.remedied(remedy),
            None => failing,
        });
    }
    found
}

/// When the last write completed, if those of the primary fail.
pub(crate) fn failing_since(case: &Case<'_>) -> Option<WallTime> {
    let report = case.primary()?.get();
    let redis = report.resource.companion.as_ref().map(|redis| &redis.facts);
    let records = [&report.resource].into_iter().chain(redis).filter_map(|own| own.writes.as_ref());
    let failing = records.filter_map(WriteRecord::failing_for).max()?;
    case.began(failing + case.node(&report.member.node)?.heartbeat_age?)
}

/// What one server's record shows.
fn measured(case: &Case<'_>, node: &NodeId, server: &ResourceFacts) -> Option<Finding> {
    let record = server.writes.as_ref()?;
    let finding = match (&record.refused, &record.clients, record.waiting) {
        (Some(error), ..) => refused(case, node, error),
        (_, Some(clients), _) if clients.of_all.is_some() => refused(case, node, &clients.error),
        (.., Some(waiting)) if waiting >= OVERDUE => overdue(node, server, waiting),
        (_, Some(clients), _) => {
            let found = Code::SomeWritesRefused.about(node);
            let summary = format!("{node} refuses some writes: {}", clients.error);
            let found = found.saying(summary);
            return Some(resources::with_redis_cause(case, node, &clients.error, found));
        }
        // Without a free connection no test write is sent.
        _ if record.completed.is_none_or(|age| age > RECENT) && server.blocked.is_none() => {
            return Some(Code::WritesUntested.about(node).by(Action::Wait));
        }
        _ => return None,
    };
    Some(Finding { since: failing_since(case), ..finding })
}

fn refused(case: &Case<'_>, node: &NodeId, error: &str) -> Finding {
    if is_of_redis_login(error) {
        return Code::WritesUntested
            .about(node)
            .saying(format!("Redis on {node} refuses its agent's test write"))
            .because(error)
            .remedied("restore Redis's password and the agent's rights, or change the agent's password and restart it");
    }
    let quoted = format!("{node} refuses writes: {error}");
    let found = Code::WritesRefused.about(node).saying(shortened(&quoted, ERROR_MAX));
    let found = Finding { detail: quoted.clone(), ..found };
    match resources::at_wraparound(case, node, error) {
        Some(wraparound) => Finding { detail: quoted, ..wraparound },
        None => resources::with_redis_cause(case, node, error, found),
    }
}

fn overdue(node: &NodeId, server: &ResourceFacts, waiting: Span) -> Finding {
    let found = Code::WritesOverdue.about(node);
    let detail = format!("a test write on {node} has waited {waiting}");
    let found = match &server.blocked {
        Some(blocked @ Blocked::Waiting { .. }) => {
            let found = found.recast(Code::CommitsSlow.about(node));
            return Finding { detail: format!("{detail}; {blocked}"), ..found };
        }
        _ if server.redis().is_some_and(|redis| redis.busy) => {
            found.recast(resources::busy(node, server))
        }
        _ => found,
    };
    Finding { detail, ..found }
}

/// What the server's own state says against writes.
fn of_setting(case: &Case<'_>, node: &NodeId, blocked: &Blocked) -> Finding {
    let detail = StateReason::Blocked { node: node.clone(), blocked: blocked.clone() }.message();
    let allow = |found: Finding, database: Option<&String>| {
        let action = Action::apply(Remedy::AllowWrites(database.cloned()), node);
        found.remedied("reset default_transaction_read_only").by(action)
    };
    match blocked {
        Blocked::ReadOnly { source } => {
            let found = Code::WritesRefused
                .about(node)
                .saying(format!("{node} refuses writes: default_transaction_read_only is on"))
                .detailed(detail);
            match source == Blocked::FOR_ALL_ROLES || source.contains("postgresql.auto.conf") {
                _ if source == "command line" || case.view.supervisor.is_some() => found,
                true => allow(found, None),
                false => found.remedied(format!(
                    "turn it off in {source}, and run quorate node reload {node}"
                )),
            }
        }
        Blocked::Rejected { error, .. } => refused(case, node, error),
        Blocked::Database { database } => {
            allow(Code::DatabaseReadOnly.about(database).detailed(detail), Some(database))
        }
        Blocked::Full { limit } => {
            let summary = format!("all {limit} connections of {node} are in use");
            let found = Code::ConnectionsFull.about(node).saying(summary).detailed(detail);
            super::sessions::with_holder(found, node, case.vitals(node).map(|trend| &trend.now))
        }
        // Behind a bulk write on a slow link all commits wait, and with `remote_apply` only some.
        Blocked::Waiting { .. } => Code::CommitsSlow.about(node).detailed(detail),
    }
}

fn locks(case: &Case<'_>, node: &NodeId, waits: &LockWaits) -> Finding {
    let LockWaits { sessions, blocker, queued_behind } = waits;
    let verb = if *sessions == 1 { "waits" } else { "wait" };
    let waiting = format!("{} {verb}", counted(*sessions as usize, "session"));
    let found = Code::LockWaits.about(node).writes(Writes::Partly);
    match blocker {
        Some((holder, holds)) if let Some((pid, what)) = queued_behind => found
            .saying(format!("{waiting} for a lock behind pid {pid} ({what}), which waits for pid {holder} ({holds})"))
            .remedied(format!("end session {pid} on {node} to free the queue, or else end {holder} to let it run"))
            .by(Action::TerminateSession { node: node.clone(), pid: *pid }),
        Some((pid, what)) => found
            .saying(format!("{waiting} for a lock of pid {pid} ({what})"))
            .remedied(format!("end that session on {node}"))
            .by(Action::TerminateSession { node: node.clone(), pid: *pid }),
        None => {
            let oldest =
                case.vitals(node).and_then(|trend| trend.now.subject(Vital::OldestPrepared));
            let oldest = oldest.map(|gid| format!("; the oldest is {gid}")).unwrap_or_default();
            found
                .saying(format!("{waiting} for a lock of a prepared transaction{oldest}"))
                .remedied("commit it or roll it back, as its coordinator has decided")
                .by(Action::FinishPrepared { node: node.clone() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_engine::testing::World;
    use quorate_model::fixtures::report;
    use quorate_model::topology::Strategy;

    #[test]
    fn a_refusal_of_the_agents_own_login_says_nothing_about_clients() {
        let errors =
            [("WRONGPASS", Writes::Unknown), ("NOPERM", Writes::Unknown), ("OOM", Writes::No)];
        for (code, expected) in errors {
            let mut world = World::steady(Strategy::Manual);
            let mut primary = report("n1");
            let refused = Some(format!("{code} the server's words"));
            primary.resource.writes = Some(WriteRecord { refused, ..WriteRecord::default() });
            world.receive(primary);
            world.pass(1);
            let mut view = world.engine.view().clone();
            let sources = crate::Sources { engine: Some(&world.engine), ..Default::default() };
            crate::assess(&mut view, sources);
            assert_eq!(view.writes(), expected, "{code}");
        }
    }
}
