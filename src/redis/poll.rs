//! Health checks: turns `INFO` and a test write into the adapter's observations.

use quorate_adapter::catch_up::followers;
use quorate_model::error::{ServerError, is_of_redis_login};
use quorate_model::event::{ServerChange, ServerEvent};
use quorate_model::message::{Kind, Message, message};
use quorate_model::observation::{Blocked, CheckTimes, ResourceState, STREAMING, StandbyFacts};
use quorate_model::{DataFound, Lsn, Span, Timestamp, WallTime};
use quorate_os as os;
use quorate_wire::redis::{Connection, Error, Info};

use crate::{Done, Driver, Setup, call_on, is_detached};

/// Every Sentinel subscribes to this channel on each server that it monitors.
pub(super) const SENTINEL_CHANNEL: &str = "__sentinel__:hello";

/// A replica acknowledges once a second.
const SILENCE_MAX_S: u64 = 4;

fn at_maxclients(message: Message) -> Message {
    message.of_kind(Kind::NoFreeConnection).hint("close idle clients, or raise maxclients")
}

/// Writes the marker key, reads it back, and returns how long that took.
pub(super) async fn prove(setup: Setup, timeline: u32) -> Result<Span, String> {
    let began = os::now();
    let value = timeline.to_string();
    let mut connection = Connection::unix(&setup.config.socket, &setup.login).await?;
    let commands: [&[&str]; 2] = [&["SET", &setup.marker, &value], &["GET", &setup.marker]];
    let ((), read): ((), Option<String>) = connection.pipeline(&commands).await?;
    match read {
        Some(read) if read == value => Ok(os::now().since(began)),
        other => Err(format!("{} was set to {value}, but is {other:?}", setup.marker)),
    }
}

impl Driver {
    /// Checks the running server, and updates the observations.
    pub(super) async fn poll(&mut self) -> Done<Info> {
        let began = os::now();
        let answers = async {
            let info = Info::parse(&self.call::<String>(&["INFO"]).await?);
            let (_, sentinels): (String, u64) =
                self.call(&["PUBSUB", "NUMSUB", SENTINEL_CHANNEL]).await?;
            Ok::<_, Error>((info, sentinels))
        };
        let (info, sentinels) = match answers.await {
            Ok(answers) => answers,
            Err(error) => {
                self.note_failure(&error, began);
                return Err(explain(&error));
            }
        };
        self.busy.note_answer(os::now());
        self.facts.error = self.log_errors.see(&self.setup, &info).await;
        // A full disk must not stop the checks. Losing this update only loses a position.
        if self.update_lineage(|lineage| lineage.observe(&info)).is_err() {
            self.lineage.observe(&info);
        }
        self.facts.supervisor = if sentinels > 0 { "Redis Sentinel" } else { "" }.into();
        let connections = ["connected_clients", "connected_slaves"].map(|name| info.number(name));
        let is_reached = |limit: &u64| connections.iter().flatten().sum::<u64>() >= *limit;
        let limit = info.number("maxclients").filter(is_reached);
        self.facts.refuses = limit.map_or(Message::default(), |limit| {
            at_maxclients(message!("all {limit} connections are in use"))
        });
        let (refused, has_accepted) = self.client_writes.see(&info);
        self.setup.writes.note_clients(os::now(), refused, has_accepted);
        if refused.is_none() && crate::refusals::has_free_memory(&info) {
            self.setup.writes.forget_clients("OOM");
        }
        self.note_restart(&info);
        self.note_data(&info);
        self.note_role(&info, began);
        self.note_replicas(&info);
        // Clients wait during a pause.
        if !self.paused {
            self.check_fitness(&info).await;
        }
        Ok(info)
    }

    /// An error reply is a sign of life: the server may be serving other clients.
    fn note_failure(&mut self, error: &Error, began: Timestamp) {
        self.facts.error = match error {
            Error::Refused(reply) => Some(ServerError::of_redis(reply)),
            // A replica that cannot open its file for a snapshot answers nothing for seconds.
            Error::Unreachable(_) if !self.resource.writable => self.log_errors.last(),
            Error::Unreachable(_) => None,
        };
        let is_alive = matches!(error, Error::Refused(_)) && !error.is("BUSY");
        if !is_alive && self.resource.writable {
            // A test write would get no answer either.
            self.setup.writes.begin(began);
        }
        let is_alive = is_alive || self.is_only_busy(error);
        self.set_state(match (is_alive, self.resource.writable) {
            (true, true) => ResourceState::Primary,
            _ => ResourceState::Hung,
        });
        let took = is_alive.then(|| os::now().since(began));
        self.facts.check = CheckTimes { live: took, ready: took, deep: None };
        self.facts.refuses = if is_alive { explain(error) } else { Message::default() };
    }

    /// Whether a primary has not replied because it is running other commands.
    fn is_only_busy(&mut self, error: &Error) -> bool {
        let is_late = self.resource.writable && matches!(error, Error::Unreachable(_));
        let state =
            self.process.as_ref().filter(|_| is_late).and_then(|(pid, _)| os::state_of(*pid));
        self.busy.note_late(os::now(), state);
        self.busy.cause(os::now()).is_some()
    }

    /// Redis does not reload, and does not recover from a crash, so this is its only event.
    fn note_restart(&mut self, info: &Info) {
        let before = self.last_run.replace(info.run_id().to_owned());
        if before.is_some_and(|before| before != info.run_id()) {
            let noticed = os::wall();
            let uptime = info.number("uptime_in_seconds").unwrap_or(0).saturating_mul(1_000);
            let at = WallTime(noticed.0.saturating_sub_unsigned(uptime));
            self.facts.events =
                vec![ServerEvent { noticed, at, change: ServerChange::Restarted, cause: None }];
        }
    }

    fn note_data(&mut self, info: &Info) {
        let placed = self.lineage.place(info);
        let position = placed.as_ref().map(|placed| placed.position);
        if position != self.resource.position {
            self.advanced = os::now();
        }
        let resource = &mut self.resource;
        let facts = &mut self.facts;
        (resource.has_data, resource.position) = (placed.is_some(), position);
        facts.no_offset = placed.as_ref().is_some_and(|placed| !placed.is_exact);
        resource.data = DataFound {
            system: placed.as_ref().map(|placed| placed.system),
            history: placed.map(|placed| placed.history),
            ..DataFound::default()
        };
        resource.newest_timeline = Some(self.lineage.newest_timeline());
        resource.demoted = self.lineage.demoted(info);
        resource.restarted = self.lineage.is_restarted(info);
        (facts.position, facts.restarted) = (position.unwrap_or_default(), resource.restarted);
        (facts.flushed, facts.replayed) = (facts.position.lsn, facts.position.lsn);
    }

    fn note_role(&mut self, info: &Info, began: Timestamp) {
        let is_promoted = self.lineage.is_promoted(info);
        self.set_state(match (info.is_primary(), self.resource.has_data) {
            (true, _) => ResourceState::Primary,
            _ if info.is_loading() && is_detached(info) => ResourceState::Starting,
            (false, true) if !info.is_syncing() => ResourceState::Standby,
            (false, _) => ResourceState::Rebuilding,
        });
        let resource = &mut self.resource;
        let facts = &mut self.facts;
        (resource.writable, resource.receives_no_wal) = (info.is_primary(), is_detached(info));
        resource.history = resource.data.history.clone().filter(|_| is_promoted);
        facts.replication_id = self.lineage.find(info.replid()).filter(|_| is_promoted).cloned();
        info.version().clone_into(&mut facts.version);
        facts.loading =
            info.number("loading_loaded_bytes").map(|bytes| quorate_model::observation::Loading {
                bytes,
                total_bytes: info.number("loading_total_bytes").unwrap_or(0),
            });
        // The agent's own connections, and the one from the upstream, are no clients.
        let own = 1 + u64::from(self.connections.writer.is_some()) + u64::from(info.is_linked());
        let clients = info.number("connected_clients").unwrap_or(0).saturating_sub(own);
        facts.sessions = clients.try_into().unwrap_or(u32::MAX);
        let took = os::now().since(began);
        (facts.check.live, facts.check.ready) = (Some(took), resource.has_data.then_some(took));
        if !info.is_primary() {
            (resource.write_ok, facts.check.deep, facts.blocked) = (None, None, None);
        }
        let linked = self.following.as_ref().filter(|_| info.is_linked());
        facts.receiving_from = linked.map(|following| following.node.clone());
        // The primary's pings advance the offset, and `INFO` counts only whole seconds.
        facts.upstream_age = linked.map(|_| os::now().since(self.advanced));
    }

    fn note_replicas(&mut self, info: &Info) {
        let end = Lsn(info.offset());
        let mut standbys = vec![];
        let mut others = vec![];
        for replica in info.replicas().into_iter().filter(|_| info.is_primary()) {
            let announced = (replica.host, replica.port);
            let Some((node, _)) =
                self.setup.peers.iter().find(|(_, peer)| peer.announced == announced)
            else {
                others.push(format!(
                    "WAIT answered by the non-member replica {}:{}",
                    announced.0, announced.1
                ));
                continue;
            };
            standbys.push(StandbyFacts {
                node: node.clone(),
                state: match replica.online {
                    // Redis lists a replica whose host is gone until `repl-timeout` ends.
                    true if replica.silence_s > SILENCE_MAX_S => "silent",
                    true => STREAMING,
                    false => "catchup",
                }
                .into(),
                sync_state: "async".into(),
                sent: end,
                flushed: Lsn(replica.offset),
                replayed: Lsn(replica.offset),
                lag_bytes: end.bytes_since(Lsn(replica.offset)),
                lag: None,
                replay_lag: None,
            });
        }
        self.resource.followers = followers(&standbys);
        (self.resource.backed, self.resource.excluded) = (info.is_primary(), others);
        self.facts.standbys = standbys;
    }

    /// Sets the marker key when that is due. `PING` would succeed while writes are refused.
    pub(super) async fn check_writes(&mut self) -> Done<()> {
        let began = os::now();
        let interval = Span(self.setup.lease.0 / 4).min(Span::secs(2));
        let is_recent = self.resource.write_ok.is_some_and(|ok| began.since(ok) < interval);
        if is_recent || self.setup.demoter.is_paused() {
            return Ok(());
        }
        let words = ["SET", &self.setup.marker, &self.facts.position.timeline.to_string()];
        self.setup.writes.begin(began);
        let result = call_on::<()>(&mut self.connections.writer, &self.setup, &words).await;
        self.client_writes.note_own(result.is_ok());
        match &result {
            Ok(()) => self.setup.writes.complete(os::now()),
            Err(error) if error.is_at_maxclients() => self.setup.writes.skip(),
            Err(Error::Refused(error)) => self.setup.writes.refuse(error.clone()),
            Err(Error::Unreachable(_)) => {}
        }
        let result =
            result.or_else(|error| if self.is_only_busy(&error) { Ok(()) } else { Err(error) });
        let error = match &result {
            Ok(()) => None,
            // Only the second connection is refused, which `poll` reports.
            Err(error) if error.is_at_maxclients() => None,
            // Clients have logins of their own.
            Err(Error::Refused(error)) if is_of_redis_login(error) => None,
            Err(Error::Refused(error)) => Some(error.clone()),
            Err(error) => Some(format!("a test write got no reply ({error})")),
        };
        // After other errors, such as OOM, a replica with the same data would refuse too.
        let is_local =
            |error: &Error| error.is("MISCONF") || matches!(error, Error::Unreachable(_));
        self.failing_since =
            result.as_ref().is_err_and(is_local).then(|| self.failing_since.unwrap_or(began));
        let is_local =
            self.failing_since.is_some_and(|since| began.since(since) >= self.setup.lease);
        self.facts.blocked = error.map(|error| Blocked::Rejected { error, is_local });
        self.resource.write_ok = Some(began);
        self.facts.check.deep = Some(os::now().since(began));
        Ok(())
    }
}

pub(super) fn explain(error: &Error) -> Message {
    if matches!(error, Error::Refused(error) if is_of_redis_login(error)) {
        return message!("Redis refuses the agent: {error}").hint(
            "check redis.user and redis.password_file or redis_from in \
             agent.yaml; the user needs +@all ~* &*, and `user` or `requirepass` in \
             redis.config_file overrides the password",
        );
    }
    if error.is("BUSY") {
        return message!("Redis is BUSY running a script").hint(
            "SCRIPT KILL or FUNCTION KILL stops one that has not written; otherwise wait, or run \
                quorate switchover --accept-unknown-loss",
        );
    }
    match error {
        _ if error.is_at_maxclients() => at_maxclients(message!("{error}")),
        Error::Refused(_) => message!("Redis refuses the agent: {error}"),
        Error::Unreachable(_) => message!("Redis does not answer").because(error.to_string()),
    }
}
