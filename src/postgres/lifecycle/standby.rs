//! Runs the server as a standby, either following an upstream or detached.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use quorate_config::agent::{PostgresConfig, Route};
use quorate_machine::Upstream;
use quorate_model::observation::{ResourceState, StopEvidence};
use quorate_model::words::joined;
use quorate_model::{Lsn, NodeId, Position, Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::{session, sql};
use quorate_pgdata::settings::Moving;
use quorate_pgdata::{conf as files, directory};
use quorate_wire::resolver::{self, Resolver};
use rustix::process::Signal;

use super::choice::{self, First, Node, Running};
use super::data_identity;
use crate::connection::Connection;
use crate::monitor::replay_block;
use crate::parts::UpstreamLink;
use crate::report::Report;
use crate::{Done, Driver, Failed, Reached, Setup, failed, rebuild};

/// How long to wait for a standby to replay its local WAL before reporting that and retrying.
const WAL_END_TIMEOUT: Span = Span::secs(10);

/// How long a vote waits for the end of the local WAL to be known.
const DETACH_TIMEOUT: Span = Span::secs(3);

/// A WAL receiver that has not exited after this long is hung, unless it is runnable. It delays the vote.
const RECEIVER_ENDS_MAX: Span = Span::secs(2);

/// A start that takes longer than this is treated as a recovery of unknown length.
const START_MAX: Span = Span::secs(2);

/// The `application_name` of a standby until its WAL has been compared with the upstream's.
/// PostgreSQL accepts a diverged standby as long as the requested segment starts before the point
/// of divergence. Under a member's name, its flush position would then acknowledge commits
/// (`StartReplication`, `SyncRepReleaseWaiters`).
const JOINING: &str = quorate_model::readiness::Sender::JOINING;

/// Time for a WAL receiver to reconnect under its new name, unless replay is blocked.
const RENAMED_MAX: Span = Span::secs(1);

impl Setup {
    /// The connection string for `node`, with `name` as `application_name`. The primary identifies
    /// synchronous standbys by that name, so only the standby itself may use this node's name.
    pub(crate) fn conninfo(&self, node: &NodeId, name: &str) -> Option<String> {
        conninfo(&self.config, &self.routes, node, name)
    }
}

impl UpstreamLink {
    /// Whether the local WAL was compared with this upstream's. This also holds if the upstream now
    /// has a later epoch, or had not been promoted yet.
    fn is_compared(&self, upstream: &Upstream) -> bool {
        self.following.as_ref().is_some_and(|known| {
            let promoted = known.epoch == upstream.epoch && known.history.is_none();
            known.node == upstream.node && (known.history == upstream.history || promoted)
        })
    }

    /// Whether the WAL receiver is reconnecting under this node's name. During that moment the
    /// standby still counts as streaming from its upstream.
    pub(crate) fn is_renaming_receiver(&self) -> bool {
        self.joining.is_some_and(|(_, since)| os::now().since(since) < RENAMED_MAX)
    }

    /// Whether the WAL receiver that was told to take this node's name has yet to reconnect. A slow
    /// agent may have noted the PID of its successor, so the name counts too.
    fn is_rename_overdue(&mut self, receiver: Option<Receiver<'_>>, now: Timestamp) -> bool {
        let Some((told, since)) = self.joining else { return false };
        let is_late = now.since(since) >= RENAMED_MAX;
        if receiver.is_none_or(|receiver| receiver.pid != told || receiver.is_renamed()) {
            if is_late || receiver.is_some_and(|receiver| receiver.streams) {
                self.joining = None;
            }
            return false;
        }
        if is_late {
            self.joining = Some((told, now));
        }
        is_late
    }

    /// Terminates sessions that delay the renaming of the WAL receiver. The new name takes effect
    /// when replay next requests WAL, and the standby acknowledges no commits until then. Any such
    /// session is no older than this server.
    pub(crate) async fn check_receiver_rename(
        &mut self,
        connection: &mut Connection,
        report: &mut Report,
        poll: &sql::StandbyLook,
    ) {
        let (conninfo, streams) = (&*poll.receiver_conninfo, poll.streaming);
        let receiver = poll.receiver.map(|pid| Receiver { pid, conninfo, streams });
        let why = "this standby must acknowledge commits";
        if self.is_rename_overdue(receiver, os::now())
            && let Err(failure) = replay_block::terminate_blockers(connection, report, why).await
        {
            report.note(failure.0);
        }
    }
}

#[derive(Clone, Copy)]
struct Receiver<'a> {
    pid: u32,
    conninfo: &'a str,
    streams: bool,
}

impl Receiver<'_> {
    fn is_renamed(self) -> bool {
        let mut names =
            self.conninfo.split(' ').filter_map(|word| word.strip_prefix("application_name="));
        names.any(|name| name != JOINING)
    }
}

impl Driver {
    /// Makes the server a standby of `upstream`, or a detached standby for `None`.
    pub(crate) async fn stand_by(
        &mut self,
        upstream: Option<&Upstream>,
        may_init: bool,
    ) -> Result<Reached, Failed> {
        let data_dir = self.setup.config.data_dir.clone();
        if self.rebuilds.rewinding.is_some() {
            self.report.resource.deaf = upstream.is_none();
            if let Err(why) = self.end_rewind().await {
                tracing::warn!("pg_rewind did not complete: {}; the node must be cloned", why.0);
            }
        }
        let runs = self.adopt() && !self.kill_if_data_dir_moved().await;
        if !runs {
            // A stopped server receives no WAL, even if it then fails to start.
            self.report.resource.deaf = upstream.is_none();
            self.carry_on_exchange().await?;
        }
        if directory::has_data(&data_dir) {
            self.refuse_foreign(upstream)?;
            // Without the programs of that version, the start fails and says so.
            let major =
                directory::data_major(&data_dir).filter(|own| *own != self.setup.programs.major);
            if major.is_some_and(|major| !runs && self.use_version(major).is_ok()) {
                self.note_rebuilt()?;
            }
            // Before anything replays, rewinds or copies into an empty mount point.
            if !runs {
                data_identity::require_tablespaces(&self.setup)?;
            }
        }
        // A server that cannot start is not polled.
        if let Some(upstream) = upstream.filter(|_| directory::has_data(&data_dir)) {
            self.rebuilds.take_request(&self.setup, &self.report, &self.data, upstream);
        }
        let needs_copy = std::mem::take(&mut self.rebuilds.needs_copy);
        if !runs {
            // Report now: a server that is to be detached starts without an upstream, however long
            // that takes and even if it fails.
            self.tell().await;
        }
        let node = Node { runs, has_data: directory::has_data(&data_dir), needs_copy, may_init };
        let first = choice::first(node, upstream.filter(|u| u.history.is_some()));
        if matches!(first, First::Copy(_) | First::Initialise | First::Wait) {
            data_identity::require_volume(&self.setup)?;
        }
        match first {
            First::Replace(source) => return self.reclone(source).await.map(|()| Reached::Goal),
            First::KeepRunning => return self.attach(upstream).await,
            First::Wait => {
                self.wait_for_data();
                return Ok(Reached::Goal);
            }
            First::Copy(source) => self.first_clone(source).await?,
            First::Initialise => self.init().await?,
            First::Start => {}
        }
        self.check_and_start(upstream).await?;
        self.attach(upstream).await
    }

    fn wait_for_data(&mut self) {
        self.data.identify(&self.setup, &mut self.report);
        self.report.resource.position = None;
        self.report.facts.position = Default::default();
        self.report.resource.stopped = None;
        self.report.resource.writable = false;
        self.state(ResourceState::Stopped(StopEvidence {
            at: os::wall(),
            how: StopEvidence::NOTHING.into(),
            killed: 0,
            remaining: 0,
            final_position: None,
            looked: String::new(),
        }));
    }

    /// Starts the stopped server, after a rewind or a clone if its data needs one.
    async fn check_and_start(&mut self, upstream: Option<&Upstream>) -> Done {
        let data_dir = self.setup.config.data_dir.clone();
        if os::postmaster(&data_dir).is_some() {
            self.stop_unexpected_server(super::stop::STARTED_BY_OTHERS).await;
        }
        if directory::has_data(&data_dir) {
            self.data.note_files(&self.setup, &mut self.report);
            self.data.mark_if_opened(&self.setup, &mut self.report).await?;
            self.data.verify_wal(&self.setup);
            rebuild::drop_histories_it_left(&self.setup).await?;
            // A rewind or a clone would remove their files.
            if let Some(upstream) = upstream.filter(|u| u.history.is_some()) {
                self.give_up_unlogged(upstream).await?;
            }
        }
        if let Some(upstream) = upstream
            && let Err(why) = self.make_followable(upstream).await
        {
            // If the files were replaced, the next attempt must check them before a start.
            self.data.require_same_files(&data_dir)?;
            return Err(match self.start(None).await {
                Ok(()) => why,
                Err(also) => Failed::new(format!("{}; {}", why.0, also.0)),
            });
        }
        self.start(upstream.filter(|u| u.history.is_some())).await
    }

    /// Has the running server follow `upstream`, or detaches it.
    async fn attach(&mut self, upstream: Option<&Upstream>) -> Result<Reached, Failed> {
        // Check before any WAL is received: a new goal may have interrupted the start.
        self.stop_if_data_replaced().await?;
        if let Err(error) = self.connection.session().await {
            // Not consistent yet, perhaps because it needs WAL that only the upstream has.
            if let Some(upstream) = upstream.filter(|u| u.history.is_some()) {
                self.apply_settings(Some(upstream))?;
            } else if upstream.is_none() {
                self.detach_while_starting().await?;
            }
            self.check_startup_stall(upstream).await?;
            return Err(error.into());
        }
        self.server.starting.reset_stall_timer();
        let client = self.connection.session().await?;
        let recovery: bool = client.query_one("SELECT pg_is_in_recovery()", &[]).await?.get(0);
        if !recovery {
            // The server is primary without a lease, so stop it. If this node did not open its
            // timeline, also mark it as a rogue primary.
            let timeline = sql::timeline(self.connection.session().await?).await?;
            if self.data.expected.borrow().own == Some(timeline) {
                self.kill("ran as primary without a lease").await?;
            } else {
                self.stop_rogue_primary(
                    "the server ran as primary on a timeline that this node did not \
                                 open",
                )
                .await;
            }
            return failed("the server ran as primary without a lease; stopped");
        }
        self.report.resource.stopped = None;
        self.report.resource.writable = false;
        self.report.resource.deaf = false;
        self.checks.liveness.expect_writes(false);
        match upstream {
            None => self.cut().await.map(|()| Reached::Goal),
            Some(upstream) => self.follow(upstream).await,
        }
    }

    /// Detaches a server that does not accept connections, and so cannot be asked whether it is
    /// streaming. If it was started with an upstream, it may stream until it rereads its settings.
    /// Such a server is restarted, because this node's vote would otherwise wait for its recovery.
    async fn detach_while_starting(&mut self) -> Done {
        if self.settings.managed.without_upstream.is_some()
            && self.settings.managed.without_upstream == self.server.pid()
        {
            self.report.resource.deaf = true;
            self.tell().await;
            return Ok(());
        }
        let since = os::now().since(self.server.since);
        if self.report.facts.state == ResourceState::Starting && since > START_MAX {
            self.kill("it recovers, and may receive from a former holder").await?;
        }
        Ok(())
    }

    pub(crate) fn settings(&self, upstream: Option<&Upstream>) -> Moving {
        let compared = upstream.is_some_and(|u| self.upstream.is_compared(u));
        let name = if compared { self.setup.me.as_str() } else { JOINING };
        // A WAL receiver that waits for a name server ignores signals, and so holds up a promotion.
        let Setup { config, routes, .. } = &self.setup;
        let conninfo = upstream
            .and_then(|u| pinned_conninfo(config, routes, (&u.node, name), Resolver::known));
        let mut conninfo = conninfo.unwrap_or_default();
        if !conninfo.is_empty() && self.downstream.slots.is_synchronised(&self.setup) {
            conninfo = in_database(&conninfo, &self.setup.config.database);
        }
        Moving {
            conninfo,
            slot: upstream.map_or(String::new(), |u| {
                self.downstream.slots.own_slot(&self.setup, &self.downstream.peer_receivers, u)
            }),
            sync: quorate_pgdata::settings::sync_setting(&self.downstream.sync),
            restore: self.archiving.archive.restore_command(&self.setup),
            waited_for: self.downstream.slots.waited_for.clone(),
            retry: Some(quorate_pgdata::settings::RETRY_SOON.into()),
            receiver_timeout: Some(quorate_pgdata::settings::RECEIVER_TIMEOUT_USUAL.into()),
            unfilled: upstream.is_some() && os::now() < self.settings.managed.unfilled_until,
        }
    }

    /// Tells the server to stop streaming and to stop restoring from the archive. Returns true if
    /// WAL from the archive may not be replayed yet.
    pub(crate) fn stop_receiving_wal(&mut self) -> Result<bool, Failed> {
        self.upstream.following = None;
        self.report.facts.receiving_from = None;
        let tail = self.archiving.archive.close(&self.setup)?;
        self.apply_settings(None)?;
        Ok(tail)
    }

    /// Durably detaches the standby, then waits until no WAL receiver remains and the end of WAL is
    /// known.
    pub(crate) async fn cut(&mut self) -> Done {
        let tail = self.stop_receiving_wal()?;
        let mut quiet_since: Option<Timestamp> = None;
        let began = os::now();
        let mut written = began;
        loop {
            let client = self.connection.session().await?;
            let poll = sql::look_standby(client).await?;
            self.stop_if_promoted(&poll).await?;
            // Once this session sees the empty setting, the postmaster has signalled every process.
            // A receiver that was just starting appears within a moment, and exits. WAL from the
            // archive counts as received once it is replayed. The file must be checked too: a
            // concurrent ALTER SYSTEM may have written the old value back.
            let named = || files::auto_value(&self.setup.config.data_dir, "primary_conninfo");
            let cut = poll.moving.conninfo.is_empty() && named().is_none_or(|v| v.is_empty());
            let quiet = cut
                && poll.receiver.is_none()
                && (poll.exhausted || (poll.received.is_some() && !tail));
            let now = os::now();
            let since = now.since(began);
            if !cut && now.since(written) >= Span::millis(300) {
                // A concurrent ALTER SYSTEM overwrote the change.
                written = now;
                self.apply_settings(None)?;
            }
            let is_hung = |pid| os::runs(pid) && !self.checks.liveness.progress.excuses(pid, since);
            if cut && since >= RECEIVER_ENDS_MAX && poll.receiver.is_some_and(is_hung) {
                // The receiver is suspended or stuck on disk I/O. Restart the whole server without
                // an upstream.
                self.kill("its receiver of log did not end").await?;
                return failed(
                    "the WAL receiver did not exit when the standby was detached; \
                               restarting the server",
                );
            }
            if let Some(receiver) =
                poll.receiver.filter(|_| cut && now.since(began) >= Span::millis(10))
            {
                // The startup process may be too busy to terminate it.
                os::signal(receiver, Signal::TERM);
            }
            if !cut
                && since > DETACH_TIMEOUT
                && let Some(line) = sql::unreadable(self.connection.session().await?).await?
            {
                // Reloads have no effect, and the server acknowledges its upstream's commits as
                // long as it runs.
                self.kill("it could not be cut off: it cannot read its configuration").await?;
                return failed(format!(
                    "{line}; the server was killed, and starts again once that is fixed"
                ));
            }
            if cut
                && poll.receiver.is_none()
                && !self.report.resource.deaf
                && since > DETACH_TIMEOUT
            {
                // The end of WAL is unknown until replay finishes, which may be blocked. But the
                // standby certainly acknowledges no commits.
                self.report.resource.deaf = true;
                self.report.note(format!(
                    "the end of WAL is unknown until replay finishes (now at {})",
                    poll.replayed
                ));
                self.tell().await;
            }
            if !quiet {
                quiet_since = None;
                self.settings.managed.let_recovery_sleep(&self.setup, &self.server, &poll, since);
            } else if now.since(*quiet_since.get_or_insert(now)) >= Span::millis(8) {
                self.discard_partial_segment(poll.replayed).await?;
                if self.note_standby(&poll, true).is_some() {
                    self.archiving.archive.note_replayed(&self.setup);
                    if self.server.recovering.is_none() {
                        // This node may claim an epoch before the first poll.
                        self.settings
                            .monitor
                            .track_sessions(
                                &self.setup,
                                &mut self.connection,
                                &mut self.report,
                                &poll,
                            )
                            .await;
                    }
                    return Ok(());
                }
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Kills the server and removes a partially received segment, if there is one. A promotion or
    /// restart would otherwise end recovery before the known end of WAL.
    async fn discard_partial_segment(&mut self, replayed: Lsn) -> Done {
        let Some(line) = self.report.resource.data.line.clone() else { return Ok(()) };
        let from = Position { timeline: line.timeline_at(replayed), lsn: replayed };
        let data_dir = self.setup.config.data_dir.clone();
        if super::partial_wal::partial_first_segment(&data_dir, &line, from).is_none() {
            return Ok(());
        }
        let why = "the newest timeline's first segment was received only in part";
        self.kill(why).await?;
        super::partial_wal::clear(&data_dir)?;
        failed(format!("{why}; restarting the server without it"))
    }

    async fn follow(&mut self, upstream: &Upstream) -> Result<Reached, Failed> {
        crate::unlogged::keep::disarm(&self.setup.config.data_dir)?;
        if let Some(history) = &upstream.history {
            self.give_up_unlogged(upstream).await?;
            if self.archiving.archive.close(&self.setup)? {
                self.apply_settings(None)?;
            }
            let position = self.wait_for_wal_end().await?;
            self.archiving.archive.note_replayed(&self.setup);
            self.keep_backlog(history).await;
            if self.data.compared_with(&self.report, history).running(position) == Running::Rejoin {
                self.rejoin(upstream, position).await?;
                return Ok(Reached::Rebuilt);
            }
        } else {
            self.settings.managed.leave_unfilled(&self.setup);
        }
        // The local WAL is part of the upstream's history, so its acknowledgements are valid.
        let joined = !self.upstream.is_compared(upstream);
        self.upstream.following = Some(upstream.clone());
        self.settings.managed.reload_if_new(
            &self.setup,
            &self.server,
            self.settings(Some(upstream)),
        )?;
        if joined {
            let poll = sql::look_standby(self.connection.session().await?).await?;
            self.upstream.joining = poll.receiver.map(|receiver| (receiver, os::now()));
        }
        Ok(Reached::Goal)
    }

    /// The end of the local WAL, once the server has replayed what it had at startup.
    pub(super) async fn wait_for_wal_end(&mut self) -> Result<Position, Failed> {
        let began = os::now();
        loop {
            let tail = self.archiving.archive.tail;
            let client = self.connection.session().await?;
            let poll = sql::look_standby(client).await?;
            self.stop_if_promoted(&poll).await?;
            if (poll.exhausted || (poll.received.is_some() && !tail))
                && let Some(end) = self.note_standby(&poll, true)
            {
                return Ok(end);
            }
            self.settings.managed.let_recovery_sleep(
                &self.setup,
                &self.server,
                &poll,
                os::now().since(began),
            );
            if os::now().since(began) > WAL_END_TIMEOUT {
                return failed(format!(
                    "the end of WAL is not known yet: the server is still replaying local WAL (at \
                     {}; is replay paused, or blocked by a query?)",
                    poll.replayed
                ));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Options for connections to a peer. The short `wal_sender_timeout` lets the upstream detect a
/// dead standby. Other connections keep the user's value, because a logical consumer may spend
/// minutes on one transaction. A role's statement timeouts must not cancel a clone or a query.
const SENDER: &str = "-c wal_sender_timeout=5s -c statement_timeout=0 -c lock_timeout=0";

/// [`Setup::conninfo`] without a setup; `None` if `node` has no usable route.
pub(crate) fn conninfo(
    config: &PostgresConfig,
    routes: &BTreeMap<NodeId, Route>,
    node: &NodeId,
    name: &str,
) -> Option<String> {
    pinned_conninfo(config, routes, (node, name), Resolver::fallback)
}

/// `addresses` gives those that libpq is to use for a host name, if any.
fn pinned_conninfo(
    config: &PostgresConfig,
    routes: &BTreeMap<NodeId, Route>,
    (node, name): (&NodeId, &str),
    addresses: fn(&Resolver, &str) -> Vec<IpAddr>,
) -> Option<String> {
    let (host, port) = routes.get(node)?.postgres.rsplit_once(':')?;
    // An IPv6 address has brackets before a port, but libpq takes it without them.
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let passfile = config.replication_passfile.as_ref();
    // The empty password overrides a `PGPASSWORD` that the server has for the user's commands.
    let passfile = passfile.map(|p| quoted(&p.display().to_string()));
    let passfile = passfile.map(|file| format!(" password='' passfile={file}"));
    let options = config.replication_options.as_ref().map(|o| format!(" {}", o.trim()));
    let host = host_keywords(host, &addresses(resolver::system(), host));
    let major = directory::data_major(&config.data_dir).unwrap_or_default();
    let logins = session::newer_options(major);
    Some(format!(
        "{host} port={port} user={} application_name={name} options='{SENDER}{logins}'{}{}{} \
            connect_timeout=2 \
            tcp_user_timeout=4000 keepalives_idle=1 keepalives_interval=1 keepalives_count=3",
        quoted(config.peer_user()),
        passfile.unwrap_or_default(),
        crate::tls::peer_options(config),
        options.unwrap_or_default()
    ))
}

/// With `addresses`, libpq tries each of them in turn instead of asking the name server.
fn host_keywords(host: &str, addresses: &[IpAddr]) -> String {
    if addresses.is_empty() {
        return format!("host={}", quoted(host));
    }
    let hosts = quoted(&vec![host; addresses.len()].join(","));
    format!("host={hosts} hostaddr={}", joined(addresses, ","))
}

/// A connection string with a database added.
pub(crate) fn in_database(conninfo: &str, database: &str) -> String {
    format!("{conninfo} dbname={}", quoted(database))
}

/// A value in a connection string: quoted where it has to be.
pub(crate) fn quoted(value: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "._-/:@".contains(c);
    if !value.is_empty() && value.chars().all(plain) {
        return value.to_owned();
    }
    format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_receiver_that_lacks_the_nodes_name_has_queries_terminated() {
        let overdue = |pid, conninfo| {
            let mut link = UpstreamLink { joining: Some((7, Timestamp(0))), ..Default::default() };
            let receiver = Some(Receiver { pid, conninfo, streams: true });
            [1, 2].map(|n| link.is_rename_overdue(receiver, Timestamp(n * RENAMED_MAX.0)))
        };
        let joining = "application_name=quorate-joining fallback_application_name=walreceiver";
        assert_eq!([overdue(7, joining), overdue(7, "")], [[true; 2]; 2]);
        assert_eq!([overdue(8, ""), overdue(7, "port=1 application_name=db2")], [[false; 2]; 2]);
    }

    #[test]
    fn every_known_address_is_passed_to_libpq() {
        let both = ["::1".parse().unwrap(), "10.0.0.1".parse().unwrap()];
        assert_eq!(host_keywords("db1", &both), "host='db1,db1' hostaddr=::1,10.0.0.1");
        assert_eq!(host_keywords("db1", &[]), "host=db1");
    }

    #[test]
    fn odd_characters_of_a_path_are_quoted() {
        assert_eq!(quoted("/etc/quorate/pass"), "/etc/quorate/pass");
        assert_eq!(quoted("/a b/it's\\x"), "'/a b/it\\'s\\\\x'");
        assert_eq!(quoted(""), "''");
    }
}
