//! Role changes: promotion, following a primary, demotion and the hand-over of a switchover.

use std::time::Duration;

use quorate_adapter::Seen;
use quorate_fencing::demotion;
use quorate_lease::Terms;
use quorate_machine::Upstream;
use quorate_model::database::ReplicationId;
use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::message::{Message, message};
use quorate_model::{Epoch, NodeId, Span};
use quorate_os as os;
use quorate_wire::redis::{Connection, Error, Info, Replica, host_and_port};

use crate::tls::{self as encryption, Offered};
use crate::{
    Done, Driver, Following, NOWHERE, POLL_SOON, PROMOTE, Peer, Progress, exited, is_detached,
    server,
};

/// A replica that has not begun to synchronise by then is detached, unless the primary has queued it.
const CONNECTS_WITHIN: Span = Span::secs(5);
/// How long clients wait for a successor that is behind, before the switchover is cancelled.
const DRAIN_MAX: Duration = Duration::from_secs(1);
/// The length of the pause in ms. It ends even if the agent dies.
const PAUSE_MS: &str = "3000";
/// How long a demoted primary waits until its replicas have its last writes.
const FLUSH_MAX: Duration = Duration::from_millis(200);
/// How long to wait for the primary's agent to name its replication ID.
const ASK_MAX: Duration = Duration::from_millis(500);

/// Waits until `replica` has everything up to `end`.
async fn reaches(replica: &mut Connection, end: &Info) -> Result<(), Error> {
    loop {
        let at = replica.info().await?;
        if at.replid() == end.replid() && at.offset() >= end.offset() && !at.is_loading() {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

impl Driver {
    /// Promotes the server if necessary, and checks it.
    pub(super) async fn serve(&mut self, epoch: Epoch) -> Done {
        if self.process.is_none() {
            self.kill("found dead")?;
            return Err("Redis is not running".into());
        }
        self.resume_clients().await;
        let served = self.resource.history.is_some();
        let info = self.poll().await?;
        if served && !info.is_primary() && !is_detached(&info) {
            self.undo_manual_demotion().await?;
            return Err("the primary was made a replica manually".into());
        }
        let was_fenced =
            self.resource.demoted.is_some_and(|end| u64::from(end.timeline) == epoch.0);
        if was_fenced || served && !info.is_primary() {
            return Err("the server was made read-only because its lease was ending".into());
        }
        if !self.lineage.is_promoted(&info) {
            let placed = self.lineage.place(&info).filter(|_| !info.is_primary());
            let placed = placed.ok_or("Redis has none of the cluster's data")?;
            let timeline = u32::try_from(epoch.0).map_err(|e| e.to_string())?;
            self.setup.managed.save().map_err(|e| format!("cannot record the server: {e}"))?;
            self.update_lineage(|lineage| lineage.open(&info, &placed, timeline))?;
            self.following = None;
            // From here it may accept writes, even if the reply is lost.
            self.resource.writable = true;
            self.call::<()>(&PROMOTE).await?;
            self.poll().await?;
        }
        self.check_writes().await?;
        Ok(Progress::Reached)
    }

    /// Detaches a primary that an operator pointed at another server. It is killed if its data is
    /// already that server's, which must not pass for the cluster's.
    async fn undo_manual_demotion(&mut self) -> Done<()> {
        let detached = async {
            self.call::<()>(&["REPLICAOF", NOWHERE.0, "0"]).await?;
            Ok::<_, Error>(Info::parse(&self.call::<String>(&["INFO"]).await?))
        };
        let what = "REPLICAOF was run on the primary".to_owned();
        if detached.await.is_ok_and(|info| self.lineage.is_of_term(&info)) {
            self.found(what, "detached the server, which still has its data".into());
            return self.poll().await.map(drop);
        }
        self.found(what, "killed the server".into());
        self.resource.demoted = None;
        self.kill("kill").map(drop)
    }

    /// Makes the server read-only, and kills it only if that is not confirmed in time.
    pub(super) async fn fence(&mut self) -> Done {
        if self.process.is_none() {
            return self.kill("kill");
        }
        if self.resource.writable {
            let limit = Terms::for_duration(self.setup.lease).demotion_time();
            let insist = async {
                // The guard's own demotion may close the connection.
                while self.demote_now().await.is_err() {
                    tokio::time::sleep(POLL_SOON).await;
                }
            };
            if tokio::time::timeout(limit.std(), insist).await.is_err() {
                return self.kill("kill");
            }
            self.resource.writable = false;
        }
        self.resume_clients().await;
        // If the check fails, the lease is released without the final offset.
        let _ = self.poll().await;
        Ok(Progress::Reached)
    }

    async fn demote_now(&mut self) -> Result<(), Error> {
        // A server at `maxclients` accepts no new connection.
        let mut server = match self.connections.control.take() {
            Some(kept) => kept,
            None => Connection::unix(&self.setup.config.socket, &self.setup.login).await?,
        };
        let demoted = demotion::demote(&mut server).await;
        if !matches!(demoted, Err(Error::Unreachable(_))) {
            self.connections.control = Some(server);
        }
        demoted.map(drop)
    }

    pub(super) async fn stand_by(&mut self, upstream: Option<&Upstream>, may_init: bool) -> Done {
        if let Some(upstream) = upstream.filter(|upstream| upstream.history.is_some()) {
            self.replace_damaged_data(upstream).await?;
        }
        self.start().await?;
        let mut info = self.poll().await?;
        if info.is_loading() {
            return Ok(Progress::Waiting);
        }
        if std::mem::take(&mut self.owes_append_only)
            && let Err(why) = self.call::<()>(&["CONFIG", "SET", "appendonly", "yes"]).await
        {
            let what = format!("cannot turn appendonly on: {why}");
            self.found(
                what,
                "Redis runs without it, because it would have ignored its snapshot".into(),
            );
        }
        if info.is_primary() {
            if !self.lineage.is_promoted(&info) {
                let what = "the server accepted writes without a lease (REPLICAOF NO ONE)";
                self.found(what.into(), "made it a replica again".into());
            }
            info = self.demote(None).await?;
        }
        match upstream.filter(|upstream| upstream.history.is_some()) {
            Some(upstream) => self.follow(upstream, info).await?,
            None if !is_detached(&info) => drop(self.detach().await?),
            None => {}
        }
        if may_init && !self.resource.has_data {
            self.bootstrap().await?;
        }
        Ok(Progress::Reached)
    }

    /// Sets aside the files that the server cannot load, once a primary can refill it.
    async fn replace_damaged_data(&mut self, upstream: &Upstream) -> Done<()> {
        let is_damaged = |why: &&Message| ServerError::of_text(why).kind == ErrorKind::DamagedFile;
        let failure = self.starts.lasting_failure().filter(is_damaged).cloned();
        let Some(why) = failure.filter(|_| self.process.is_none()) else { return Ok(()) };
        if self.setup.copies.check().is_err() || self.ask(upstream).await.is_err() {
            return Ok(());
        }
        let aside = server::set_data_aside(&self.setup.config.data_dir);
        let aside =
            aside.map_err(|error| why.clone().and(format!("cannot move its files: {error}")))?;
        let Some(aside) = aside else { return Ok(()) };
        let done = format!(
            "moved its files to {}; it is refilled from {}",
            aside.display(),
            upstream.node
        );
        self.found(why.into(), done);
        self.starts.reset();
        Ok(())
    }

    /// Makes the loaded data, if any, the start of the cluster's history.
    async fn bootstrap(&mut self) -> Done<()> {
        let info = self.poll().await?;
        self.refuse_if_supervised()?;
        let system = getrandom::u64().map_err(|e| e.to_string())?;
        self.update_lineage(|lineage| lineage.bootstrap(&info, system))?;
        self.poll().await.map(drop)
    }

    fn refuse_if_supervised(&self) -> Done<()> {
        match self.facts.supervisor.as_str() {
            "" => Ok(()),
            tool => Err(message!("{tool} monitors this server")
                .hint("run SENTINEL REMOVE on every Sentinel")),
        }
    }

    /// Stops replication. The offset is final when this returns.
    async fn detach(&mut self) -> Done<Info> {
        self.following = None;
        self.call::<()>(&["REPLICAOF", NOWHERE.0, "0"]).await?;
        self.poll().await
    }

    async fn follow(&mut self, upstream: &Upstream, mut info: Info) -> Done<()> {
        let node = &upstream.node;
        let peer = self.setup.peers.get(node).cloned();
        let peer = peer.ok_or_else(|| format!("{node} is not a data node in cluster.yaml"))?;
        let route = &peer.route;
        let (host, port) =
            host_and_port(route).ok_or_else(|| format!("{route:?} is not host:port"))?;
        let has_tls = self.requires_tls();
        let is_current = |following: &&mut Following| {
            following.node == *node
                && following.tls_port.is_some() == has_tls
                && info.upstream() == Some((host, following.tls_port.unwrap_or(port)))
        };
        if let Some(following) = self.following.as_mut().filter(is_current) {
            following.was_linked |= info.is_linked();
            if info.is_linked() {
                self.full_syncs.note_linked(os::now());
                return self.catch_up(upstream, &peer, &info).await;
            }
            if info.is_syncing() {
                self.full_syncs.note_syncing();
            }
            let is_first = !following.was_linked && !self.full_syncs.has_begun();
            if info.is_syncing() || is_first && os::now().since(following.since) < CONNECTS_WITHIN {
                return Ok(());
            }
            if is_first && self.awaits_snapshot(&peer).await {
                self.following.iter_mut().for_each(|following| following.since = os::now());
                return Ok(());
            }
        }
        // Redis would reconnect to whatever listens there next, and copy even an empty server.
        if !is_detached(&info) {
            info = self.detach().await?;
        }
        if let Some(wait) = self.full_syncs.wait(upstream, os::now()) {
            return Err(message!("the full synchronisation from {node} has failed")
                .and(format!("retrying in {wait}")));
        }
        let id = self.ask(upstream).await?;
        if let Some(own) =
            self.resource.data.system.filter(|own| *own != id.system && upstream.system.is_some())
        {
            return Err(message!(
                "the local data belongs to another cluster (identifier {own}, expected {})",
                id.system
            ));
        }
        // An unreachable or empty primary must not cost this node its data.
        let primary = self.peer(&peer).await?.info().await?;
        if !primary.is_primary() {
            return Err(message!("the server at {route} is not a primary"));
        }
        // After an adoption the data has no position yet.
        let is_new = !self.resource.has_data && !crate::diverged::continues(&id, &info);
        if is_new {
            self.setup.copies.check()?;
        }
        if self.resource.has_data || is_new {
            self.save_if_diverged(&info, &id, node).await?;
        }
        self.update_lineage(|lineage| {
            lineage.close();
            lineage.bind(id);
        })?;
        (self.resource.receives_no_wal, self.resource.demoted) = (false, None);
        let tls_port = self.required_tls().await?.map(|tls| tls.port_of(&peer.node));
        let has_tls = tls_port.is_some();
        if self.setup.config.tls.is_none() {
            let mode = if has_tls { "yes" } else { "no" };
            let set = self.call::<()>(&["CONFIG", "SET", "tls-replication", mode]).await;
            // A build without TLS has no such setting.
            set.or_else(|error| if has_tls { Err(error) } else { Ok(()) })?;
        }
        self.call::<()>(&["REPLICAOF", host, &tls_port.unwrap_or(port).to_string()]).await?;
        self.following =
            Some(Following { node: node.clone(), tls_port, since: os::now(), was_linked: false });
        Ok(())
    }

    /// Whether the primary has queued this replica behind another snapshot, which the replica cannot tell.
    async fn awaits_snapshot(&mut self, peer: &Peer) -> bool {
        let read = async { Done::Ok(self.peer(peer).await?.info().await?) };
        let Ok(primary) = read.await else { return false };
        let own = &self.setup.node;
        let is_own = |it: &Replica| it.host == own.hostname && Some(it.port) == own.redis_port;
        primary.is_primary()
            && self.lineage.find(primary.replid()).is_some()
            && primary.replicas().iter().any(|replica| is_own(replica) && !replica.online)
    }

    /// Learns a replication ID that changed, and notes when a restarted replica has caught up.
    async fn catch_up(&mut self, upstream: &Upstream, peer: &Peer, info: &Info) -> Done<()> {
        if self.lineage.find(info.replid()).is_none() {
            let id = self.ask(upstream).await?;
            self.update_lineage(|lineage| lineage.bind(id))?;
            self.poll().await?;
        }
        if self.resource.restarted && self.resource.has_data {
            let end = self.peer(peer).await?.info().await?;
            tokio::time::sleep(POLL_SOON).await;
            let info = self.poll().await?;
            if info.replid() == end.replid() && info.offset() >= end.offset() {
                self.update_lineage(|lineage| lineage.caught_up(&info))?;
                self.poll().await?;
            }
        }
        Ok(())
    }

    fn requires_tls(&self) -> bool {
        self.setup.config.tls.is_none() && encryption::is_required(&self.setup.state_dir)
    }

    /// Opens the server's TLS port, if replication has to use it.
    pub(super) async fn required_tls(&mut self) -> Done<Option<Offered>> {
        if !self.requires_tls() {
            return Ok(None);
        }
        let mut server = match self.connections.control.clone() {
            Some(kept) => kept,
            None => Connection::unix(&self.setup.config.socket, &self.setup.login).await?,
        };
        match encryption::offer(&mut server, (&self.setup.node, &self.setup.state_dir), false).await
        {
            Err(_) if !self.requires_tls() => Ok(None),
            offered => Ok(Some(offered?)),
        }
    }

    async fn peer(&mut self, Peer { route, node, .. }: &Peer) -> Done<Connection> {
        if let Some(tls) = self.required_tls().await? {
            return Ok(tls.connect((node, route), &self.setup.login).await?);
        }
        let connection = Connection::tcp(route, &self.setup.login).await;
        connection.map_err(|error| message!("cannot connect to Redis at {route}: {error}"))
    }

    /// Asks the upstream's agent for the replication ID of the primary that it promoted.
    async fn ask(&mut self, upstream: &Upstream) -> Done<ReplicationId> {
        let node = &upstream.node;
        let began = os::now();
        let asking = async {
            loop {
                let _ = self.out.send(Seen::Asks(node.clone())).await;
                let fresh = |peer_reports: &quorate_adapter::PeerReports| {
                    let word = peer_reports.get(node).filter(|word| word.asked >= began)?;
                    word.redis.replication_id.clone()
                };
                let answered =
                    self.peer_reports.wait_for(|peer_reports| fresh(peer_reports).is_some());
                if let Ok(Ok(peer_reports)) = tokio::time::timeout(POLL_SOON, answered).await
                    && let Some(id) = fresh(&peer_reports)
                {
                    return id;
                }
                // A primary without a promoted Redis is asked again only now and then.
                if os::now().since(began) > Span::millis(100) {
                    tokio::time::sleep(POLL_SOON * 10).await;
                }
            }
        };
        let id = tokio::time::timeout(ASK_MAX, asking).await;
        id.map_err(|_| message!("the agent of {node} does not report a Redis primary"))
    }

    /// Pauses writes until the successor has all of them, and then demotes the server.
    pub(super) async fn hand_over(&mut self, successor: &NodeId) -> Done {
        if self.process.is_none() {
            return self.kill("found dead");
        }
        let info = match self.poll().await {
            Err(why) if self.facts.refuses.is_empty() && self.acceptance.borrow().kills => {
                self.found(why.into(), "killed the server, as the plan allows".into());
                return self.kill("kill");
            }
            polled => polled?,
        };
        if !info.is_primary() {
            self.resume_clients().await;
            return Ok(Progress::Reached);
        }
        self.refuse_if_supervised()?;
        let peer = self.setup.peers.get(successor).ok_or("the successor is not a data node")?;
        let mut replica = self.peer(&peer.clone()).await?;
        self.paused = true;
        self.call::<()>(&["CLIENT", "PAUSE", PAUSE_MS, "WRITE"]).await?;
        // The successor's own offset counts: a paused primary does not ask for acknowledgements.
        let end = self.poll().await?;
        let why = match tokio::time::timeout(DRAIN_MAX, reaches(&mut replica, &end)).await {
            Ok(Ok(())) => return self.demote(Some(replica)).await.map(|_| Progress::Reached),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("it is still behind after {} s", DRAIN_MAX.as_secs()),
        };
        self.resume_clients().await;
        Err(message!("Redis on {successor} did not reach offset {}: {why}", end.offset()))
    }

    /// Makes the primary a detached replica, and gives the successor, or else all its replicas, time
    /// to receive its last writes.
    async fn demote(&mut self, successor: Option<Connection>) -> Done<Info> {
        let streaming =
            self.resource.followers.iter().filter_map(|node| self.setup.peers.get(node));
        let streaming = Vec::from_iter(streaming.cloned());
        let end = self.detach().await?;
        let flushed = async {
            if let Some(mut successor) = successor {
                return drop(reaches(&mut successor, &end).await);
            }
            for peer in &streaming {
                if let Ok(mut replica) = self.peer(peer).await {
                    let _ = reaches(&mut replica, &end).await;
                }
            }
        };
        // What they lack afterwards shows in the data-loss assessment.
        let _ = tokio::time::timeout(FLUSH_MAX, flushed).await;
        // Waiting writers get READONLY, and all clients look for the primary again.
        self.resume_clients().await;
        if let Some(server) = &mut self.connections.control {
            demotion::disconnect_clients(server).await;
        }
        Ok(end)
    }

    /// A failure must not keep the server from being checked: the pause also ends on its own.
    async fn resume_clients(&mut self) {
        if self.paused && self.resource.writable {
            // The lease may have lapsed since, and only the guard knows that for certain.
            self.setup.demoter.resume();
        } else if self.paused {
            let _ = self.call::<()>(&["CLIENT", "UNPAUSE"]).await;
        }
        self.paused = false;
    }

    /// Stops the server cleanly. A demoted server is never killed while it saves its data.
    pub(super) async fn shut_down(&mut self) -> Done {
        if self.process.is_some() {
            match self.poll().await {
                Ok(info) if !info.is_primary() || self.demote(None).await.is_ok() => {}
                Err(why) if !self.resource.writable => return Err(why),
                _ => _ = self.fence().await?,
            }
            // The lease is released without waiting for the final snapshot.
            self.publish().await;
        }
        if self.process.is_some() {
            // The server closes the connection without a reply.
            if let Err(Error::Refused(why)) = self.call::<()>(&["SHUTDOWN", "NOW"]).await {
                return Err(message!("Redis does not shut down: {why}"));
            }
            exited(self.process.as_ref()).await;
        }
        self.kill("shutdown")
    }
}
