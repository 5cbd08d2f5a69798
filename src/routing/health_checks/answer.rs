//! Computes the response to a health check from the latest `RouterFacts`.

use std::sync::Arc;

use hyper::StatusCode;
use quorate_model::size::Size;
use quorate_model::{Epoch, Position, Span, Timestamp};
use serde::Serialize;

use crate::facts::RouterFacts;

/// The database's state is unknown if its last health check is older than this.
const HEALTH_CHECK_AGE_MAX: Span = Span::secs(5);
/// How long the primary's reported position is used to compute lag.
const PRIMARY_POSITION_AGE_MAX: Span = Span::secs(10);

/// The response to a health check.
#[derive(Debug)]
pub(crate) struct Answer {
    /// 200 if the check passes, 503 if it fails, 400 or 404 for an invalid request.
    pub(crate) code: StatusCode,
    /// The node's state, and the reason for a failure.
    pub(crate) body: Body,
}

/// The JSON body of a response.
#[derive(Debug, Serialize)]
pub(crate) struct Body {
    node: Arc<str>,
    cluster: Arc<str>,
    role: &'static str,
    state: &'static str,
    epoch: Epoch,
    /// How much longer writes may be acknowledged; null where they may not.
    lease_left_ms: Option<u64>,
    /// Replay lag behind the primary; null if unknown.
    lag_bytes: Option<u64>,
    /// Why the status is not 200; empty if it is.
    why: String,
}

type Held = Result<(), String>;

impl RouterFacts {
    pub(super) fn lease_left(&self, now: Timestamp) -> Option<Span> {
        self.held_until.map(|until| now.until(until)).filter(|left| *left > Span::ZERO)
    }

    /// Passes if this node holds the lease at `now` and its database is writable.
    fn primary(&self, now: Timestamp) -> Held {
        match (self.lease_left(now), self.writable) {
            (Some(_), true) => Ok(()),
            (Some(_), false) => {
                Err("this node holds the lease, but its database is not writable".into())
            }
            (None, true) if self.unmanaged.is_some() => self.require_recent_check(now),
            (None, _) => Err("this node does not hold the lease".into()),
        }
    }

    fn require_recent_check(&self, now: Timestamp) -> Held {
        let age = now.since(self.checked);
        if self.checked == Timestamp(0) || age > HEALTH_CHECK_AGE_MAX {
            return Err("no recent health check: the database's state is unknown".into());
        }
        Ok(())
    }

    fn runs(&self, now: Timestamp) -> Held {
        self.require_recent_check(now)?;
        if self.standby || self.writable {
            return Ok(());
        }
        Err(format!("the database is {}", self.state))
    }

    fn standby(&self, now: Timestamp, asked: &Asked) -> Held {
        self.require_recent_check(now)?;
        if !self.standby {
            return Err(format!("the database is not a standby: {}", self.state));
        }
        if let Some(tag) = &asked.tag {
            return Err(format!("node tags are not supported, but {tag} was requested"));
        }
        if asked.streaming && self.follows.is_none() {
            return Err("the standby is not streaming".into());
        }
        match (asked.lag, self.lag(now, if asked.received { self.received } else { self.replayed }))
        {
            (None, _) => Ok(()),
            (Some(limit), Some(lag)) if lag <= limit => Ok(()),
            (Some(limit), Some(lag)) => Err(format!("lag is {lag} bytes, the limit is {limit}")),
            (Some(_), None) => Err("replication lag is unknown".into()),
        }
    }

    /// Bytes behind the primary's reported position; `None` if the timelines differ or the report
    /// is too old.
    pub(super) fn lag(&self, now: Timestamp, here: Position) -> Option<u64> {
        let (ahead, at) = self.ahead.filter(|_| self.standby)?;
        let fresh = now.since(at) <= PRIMARY_POSITION_AGE_MAX && ahead.timeline == here.timeline;
        fresh.then(|| ahead.lsn.bytes_since(here.lsn))
    }
}

/// The conditions that the query string puts on a standby.
#[derive(Debug, Default)]
struct Asked {
    lag: Option<u64>,
    streaming: bool,
    /// Lag counts to the WAL that was received, not to the WAL that was replayed.
    received: bool,
    /// A required node tag.
    tag: Option<String>,
}

impl Asked {
    /// Rejects unknown parameters, because the caller would assume that they were checked.
    fn of(query: &str) -> Result<Self, String> {
        let mut asked = Self::default();
        for part in query.split('&').filter(|p| !p.is_empty()) {
            match part.split_once('=').unwrap_or((part, "")) {
                ("lag", value) => {
                    let wrong = || format!("lag={value}: expected bytes, or 10kB, 16MB, 1GB");
                    asked.lag = Some(Size::parse(&value.replace("%20", " ")).ok_or_else(wrong)?.0);
                }
                ("mode", mode) => asked.received = mode.eq_ignore_ascii_case("write"),
                ("replication_state", "streaming") => asked.streaming = true,
                // As Patroni does where a node has no such tag.
                (tag, _) if tag.starts_with("tag_") => asked.tag = Some(part.to_owned()),
                _ => {
                    return Err(format!(
                        "unknown parameter {part:?}: expected lag=, mode=, \
                         replication_state=streaming or tag_"
                    ));
                }
            }
        }
        Ok(asked)
    }
}

/// The response for `path` at `now`. An unknown state gives 503.
pub(crate) fn answer(path: &str, query: &str, facts: &RouterFacts, now: Timestamp) -> Answer {
    let (code, why) = match judge(path, query, facts, now) {
        Ok(Ok(())) => (StatusCode::OK, String::new()),
        Ok(Err(why)) => (StatusCode::SERVICE_UNAVAILABLE, why),
        Err((code, why)) => (code, why),
    };
    let role = match (facts.primary(now), facts.standby) {
        (Ok(()), _) => "primary",
        (Err(_), true) => "standby",
        (Err(_), false) => "none",
    };
    let body = Body {
        node: facts.node.clone(),
        cluster: facts.cluster.clone(),
        role,
        state: facts.state,
        epoch: facts.epoch,
        lease_left_ms: facts.lease_left(now).map(|left| left.0 / 1_000_000),
        lag_bytes: facts.lag(now, facts.replayed),
        why,
    };
    Answer { code, body }
}

fn judge(
    path: &str,
    query: &str,
    s: &RouterFacts,
    now: Timestamp,
) -> Result<Held, (StatusCode, String)> {
    let asked = || Asked::of(query).map_err(|why| (StatusCode::BAD_REQUEST, why));
    let confirms = |wanted: bool| match (s.synchronous, wanted) {
        (true, false) => Err("this node is a synchronous standby".into()),
        (false, true) => Err("this node is not a synchronous standby".into()),
        _ => Ok(()),
    };
    let primary = s.primary(now);
    Ok(match path.trim_end_matches('/') {
        "" | "/primary" | "/master" | "/leader" | "/read-write" => match primary {
            Ok(()) if s.read_only => Err("the database refuses writes: default_transaction_read_only is on, or Redis cannot save".into()),
            primary => primary,
        },
        // quorate has no standby clusters.
        "/standby-leader" | "/standby_leader" => Err("this node is not a standby leader".into()),
        "/replica" => s.standby(now, &asked()?),
        "/read-only" => primary.or(s.standby(now, &asked()?)),
        "/readiness" => primary.or(s.standby(now, &Asked { streaming: true, ..asked()? })),
        "/patroni" => Ok(()),
        "/sync" | "/synchronous" | "/quorum" => {
            s.standby(now, &asked()?).and_then(|()| confirms(true))
        }
        "/read-only-sync" | "/read-only-synchronous" | "/read-only-quorum" => {
            primary.or(s.standby(now, &asked()?).and_then(|()| confirms(true)))
        }
        "/async" | "/asynchronous" => s.standby(now, &asked()?).and_then(|()| confirms(false)),
        "/health" => s.runs(now),
        "/voter" if !s.votes => Err("this node is not a voter".into()),
        "/liveness" | "/voter" if now.since(s.at) <= s.turns_within => Ok(()),
        "/liveness" | "/voter" => Err("the agent's main loop is stalled".into()),
        _ => {
            let known = "no such path: /primary, /read-write, /leader, /replica, /read-only, \
                /sync, /async, /health, /liveness, /readiness, /voter, /metrics";
            return Err((StatusCode::NOT_FOUND, known.into()));
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::{Lsn, NodeId};

    const NOW: Timestamp = Timestamp(1_000_000_000_000);

    fn at(timeline: u32, lsn: u64) -> Position {
        Position { timeline, lsn: Lsn(lsn) }
    }
    fn primary() -> RouterFacts {
        RouterFacts {
            at: NOW,
            turns_within: Span::secs(5),
            checked: NOW,
            held_until: Some(NOW + Span::millis(1)),
            writable: true,
            state: "primary",
            ..RouterFacts::default()
        }
    }
    fn standby() -> RouterFacts {
        RouterFacts {
            at: NOW,
            turns_within: Span::secs(5),
            checked: NOW,
            standby: true,
            state: "standby",
            follows: Some(NodeId::new("node-1")),
            synchronous: true,
            replayed: at(3, 1_000),
            received: at(3, 3_000),
            ahead: Some((at(3, 3_048), NOW)),
            ..RouterFacts::default()
        }
    }
    fn code(of: &RouterFacts, target: &str, now: Timestamp) -> u16 {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        answer(path, query, of, now).code.as_u16()
    }
    const PRIMARY_PATHS: [&str; 5] = ["/", "/primary", "/master", "/leader", "/read-write"];

    #[test]
    fn a_node_is_primary_only_with_a_valid_lease_and_a_writable_database() {
        let mut node = primary();
        for path in PRIMARY_PATHS {
            assert_eq!(code(&node, path, NOW), 200, "{path}");
            // The lease expires by the clock, without any update from the loop.
            assert_eq!(code(&node, path, NOW + Span::millis(1)), 503, "{path}");
        }
        node.writable = false;
        assert!(PRIMARY_PATHS.iter().all(|path| code(&node, path, NOW) == 503));
        node = RouterFacts { read_only: true, ..primary() };
        assert_eq!((code(&node, "/read-write", NOW), code(&node, "/read-only", NOW)), (503, 200));
        node = RouterFacts { held_until: None, ..primary() };
        assert!(PRIMARY_PATHS.iter().all(|path| code(&node, path, NOW) == 503));
        // A writable server without a lease passes only `/health`.
        assert_eq!(code(&node, "/health", NOW), 200);
        for path in
            ["/replica", "/read-only", "/readiness", "/sync", "/async", "/standby-leader", "/voter"]
        {
            assert_eq!(code(&node, path, NOW), 503, "{path}");
        }
    }

    #[test]
    fn a_standby_is_checked_against_the_requested_conditions() {
        let node = standby();
        let asked = |target: &str| code(&node, target, NOW);
        for path in ["/replica", "/read-only", "/sync", "/quorum", "/health", "/readiness"] {
            assert_eq!(asked(path), 200, "{path}");
        }
        assert!(PRIMARY_PATHS.iter().all(|path| asked(path) == 503));
        assert_eq!((asked("/async"), asked("/standby-leader")), (503, 503));
        assert_eq!((asked("/replica?lag=2047"), asked("/replica?lag=2kB")), (503, 200));
        assert_eq!((asked("/replica?tag_dc=a"), asked("/primary?tag_dc=a")), (503, 503));
        assert_eq!((asked("/replica?lag=2MB"), asked("/async?lag=1TB")), (200, 503));
        for wrong in ["/replica?lag=", "/replica?lag=2x", "/replica?lag=99999999TB", "/sync?tag=a"]
        {
            assert_eq!(asked(wrong), 400, "{wrong}");
        }
        assert_eq!(asked("/replicas"), 404);
    }

    #[test]
    fn requests_written_for_patroni_get_its_status_codes() {
        let detached = RouterFacts { follows: None, ..standby() };
        for (target, expected) in [
            ("/patroni", [200, 200, 200]),
            ("/primary/", [200, 503, 503]),
            ("/replica/?lag=1.5GB", [503, 200, 200]),
            ("/read-only-synchronous", [200, 200, 200]),
            ("/readiness", [200, 200, 503]),
            ("/readiness?lag=1kB&mode=apply", [200, 503, 503]),
            ("/readiness?lag=1kB&mode=write", [200, 200, 503]),
        ] {
            let found = [&primary(), &standby(), &detached].map(|node| code(node, target, NOW));
            assert_eq!(found, expected, "{target}");
        }
    }

    #[test]
    fn unknown_values_are_not_reported() {
        let lag = |node: &RouterFacts, now| {
            (code(node, "/replica", now), code(node, "/replica?lag=1GB", now))
        };
        assert_eq!(lag(&standby(), NOW), (200, 200));
        let unreported = RouterFacts { ahead: None, ..standby() };
        assert_eq!(lag(&unreported, NOW), (200, 503));
        let parted = RouterFacts { replayed: at(2, 1_000), ..standby() };
        assert_eq!(lag(&parted, NOW), (200, 503), "another history has other numbers");
        let seen_long_ago = RouterFacts { checked: NOW + Span::secs(11), ..standby() };
        assert_eq!(lag(&seen_long_ago, NOW + Span::secs(11)), (200, 503));
        assert_eq!(lag(&standby(), NOW + Span::secs(6)), (503, 503), "no recent health check");
        assert_eq!(code(&standby(), "/health", NOW + Span::secs(6)), 503);
        assert_eq!(code(&standby(), "/liveness", NOW), 200);
        assert_eq!(code(&standby(), "/liveness", NOW + Span::secs(6)), 503);
        let alone = RouterFacts { follows: None, ..standby() };
        assert_eq!(code(&alone, "/replica?replication_state=streaming", NOW), 503);
    }
}
