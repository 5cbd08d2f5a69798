//! Observes a Redis that Sentinels run. Every Sentinel is asked, because each has its own view.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::state::Verdict;
use quorate_model::supervised::{Observation, Server, Setting, Supervisor};
use quorate_model::{Lsn, NodeId, Position};
use quorate_wire::redis::{ClientTls, Connection, Error, Info, Login};

use crate::http::Discovered;
use crate::{Import, all, password};

/// The setting that makes the old master refuse writes once a replica has left it.
pub(super) const GUARD: &str = "min-replicas-to-write";
pub(super) const PRIORITY: &str = "replica-priority";

/// What a Sentinel knows about one server, or about another Sentinel.
#[derive(Clone, Debug, Default)]
pub(super) struct Entry(BTreeMap<String, String>);

impl Entry {
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    fn has(&self, flag: &str) -> bool {
        self.text("flags").split(',').any(|set| set == flag)
    }

    pub(super) fn address(&self) -> String {
        match self.text("ip") {
            ip if ip.contains(':') => format!("[{ip}]:{}", self.text("port")),
            host => format!("{host}:{}", self.text("port")),
        }
    }
}

/// One Sentinel's view.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) address: String,
    run_id: String,
    version: String,
    pub(super) master: Entry,
    pub(super) replicas: Vec<Entry>,
    pub(super) peers: Vec<Entry>,
}

impl View {
    /// Late in a failover, a Sentinel has raised its epoch and sends clients to the promoted replica,
    /// but still lists the old master.
    fn take_promoted(&mut self, ip: &str, port: &str) {
        let is_named =
            |replica: &&mut Entry| (replica.text("ip"), replica.text("port")) == (ip, port);
        let Some(promoted) = self.replicas.iter_mut().find(is_named) else { return };
        for name in ["ip", "port", "runid"] {
            let theirs = promoted.0.insert(name.into(), self.master.text(name).into());
            self.master.0.insert(name.into(), theirs.unwrap_or_default());
        }
        promoted.0.insert("flags".into(), self.master.text("flags").replace("master", "slave"));
        promoted.0.remove("master-link-status");
        self.master.0.insert("flags".into(), "master,failover_in_progress".into());
    }
}

/// What a Redis server says itself: `INFO`, and the value of [`GUARD`].
type Own = Result<(Info, Result<String, Error>), Error>;

pub(super) struct Sentinels {
    pub(super) name: String,
    configured: Vec<String>,
    discovered: Discovered,
    pub(super) login: Login,
    pub(super) redis_login: Login,
}

fn server(entry: &Entry, own: &Own, master: (&Entry, &Own), epoch: u64) -> Server {
    let (address, leads) = (entry.address(), entry.has("master"));
    let info = own.as_ref().ok().map(|(info, _)| info);
    let ahead = master
        .1
        .as_ref()
        .ok()
        .map(|(info, _)| info)
        .filter(|ahead| !leads && info.is_some_and(|own| own.replid() == ahead.replid()));
    let is_linked = info.map_or(entry.text("master-link-status") == "ok", |own| {
        own.is_linked() && (ahead.is_some() || master.1.is_err())
    });
    let mut server = Server {
        node: NodeId::new(&address),
        id: address.clone(),
        role: if leads { "master" } else { "replica" }.into(),
        state: if leads {
            "running"
        } else if is_linked {
            "connected"
        } else {
            "link down"
        }
        .into(),
        verdict: Verdict::Healthy,
        position: info
            .zip(epoch.try_into().ok())
            .map(|(info, timeline)| Position { timeline, lsn: Lsn(info.offset()) }),
        lag: ahead.zip(info).map(|(ahead, own)| ahead.offset().saturating_sub(own.offset())),
        address: address.clone(),
        ..Server::default()
    };
    if let Some(flag) =
        ["o_down", "s_down", "disconnected"].into_iter().find(|flag| entry.has(flag))
    {
        // Only a master is ever objectively down.
        let verdict = if flag == "o_down" || !leads && flag == "s_down" {
            Verdict::Failed
        } else {
            Verdict::Suspect
        };
        server.state = flag.into();
        server.mark(verdict, format!("Sentinel flags it {flag}"));
    } else if info.is_some_and(|info| info.is_primary() != leads) {
        server.mark(
            Verdict::Suspect,
            format!("Sentinel lists it as a {}, but its role is the other", server.role),
        );
    } else if !leads && !is_linked {
        server.mark(Verdict::Degraded, "it is not replicating from the master");
    }
    crate::check_memory(&mut server, info);
    let setting = |name: &str, value: &str| Setting {
        address: address.clone(),
        name: name.into(),
        value: value.into(),
    };
    match own {
        Ok((_, Ok(guard))) if leads => server.settings = vec![setting(GUARD, guard)],
        Ok((info, Ok(_))) => server.settings = vec![setting(PRIORITY, info.text("slave_priority"))],
        Err(why) | Ok((_, Err(why))) => {
            server.obstacles.push(format!("quorate cannot control Redis at {address}: {why}"))
        }
    }
    if !leads && entry.text("slave-priority") == "0" {
        server.obstacles.push("its replica-priority is 0".into());
    }
    server
}

/// Builds the observation from the Sentinels' views, the newest first, and the servers' answers.
fn observation(name: &str, views: &[View], own: &[Own]) -> Observation {
    let (view, master) = (&views[0], &views[0].master);
    let epoch = master.number("config-epoch");
    let mut entries: Vec<(&Entry, &Own)> =
        std::iter::once(master).chain(&view.replicas).zip(own).collect();
    // Sentinel's own order of preference.
    entries[1..].sort_by_key(|(entry, _)| {
        (
            entry.number("slave-priority"),
            u64::MAX - entry.number("slave-repl-offset"),
            entry.text("runid"),
        )
    });
    let servers: Vec<Server> =
        entries.iter().map(|(entry, own)| server(entry, own, entries[0], epoch)).collect();
    // A majority counts every Sentinel that was ever known, dead ones included.
    let voters = views.iter().map(|view| view.peers.len() + 1).max().unwrap_or(1);
    let down = view.peers.iter().filter(|peer| peer.has("s_down"));
    let quorum = (voters / 2 + 1).max(master.number("quorum").try_into().unwrap_or(0));
    let down: Vec<String> = down.map(Entry::address).collect();
    let votes = view.peers.len() + 1 - down.len();
    let mut warnings = vec![];
    let mut obstacles = servers[0].obstacles.clone();
    if !down.is_empty() {
        warnings.push(format!(
            "Sentinels that are down still count towards the majority: {}",
            down.join(", ")
        ));
    }
    if votes < quorum {
        warnings.push(format!("no failover: {votes} Sentinels are up, and {quorum} are needed"));
    }
    if voters < 3 {
        warnings.push(format!(
            "{} cannot survive the loss of one",
            quorate_model::text::counted(voters, "Sentinel")
        ));
    }
    if let Some(other) = views.iter().find(|other| other.master.address() != master.address()) {
        obstacles.push(format!(
            "the Sentinel at {} names {} as master",
            other.address,
            other.master.address()
        ));
        warnings.extend(obstacles.last().cloned());
    }
    if views.iter().any(|view| view.master.has("failover_in_progress")) {
        obstacles.push("a Sentinel failover is in progress".into());
        warnings.extend(obstacles.last().cloned());
    }
    let is_fit = |(server, (entry, _)): &(&Server, &(&Entry, &Own))| {
        !server.verdict.is_suspect_or_failed() && entry.number("slave-priority") > 0
    };
    let forecast = match servers.iter().zip(&entries).skip(1).find(is_fit) {
        _ if votes < quorum => "no failover: too few Sentinels are up".into(),
        None => "no failover: Sentinel has no replica that it could promote".into(),
        Some((best, _)) => format!(
            "Sentinel promotes a replica, probably {}, after {} ms; data loss unknown",
            best.address,
            master.number("down-after-milliseconds")
        ),
    };
    Observation {
        is_standby: false,
        name: name.into(),
        identity: format!("{}/{}/{epoch}", master.address(), master.text("runid")),
        leader: Some(servers[0].node.clone()),
        facts: vec![
            ("version".into(), format!("Sentinel {}", view.version)),
            (
                "down-after".into(),
                format!(
                    "{} ms, quorum {}",
                    master.number("down-after-milliseconds"),
                    master.number("quorum")
                ),
            ),
            (
                "Sentinels".into(),
                views
                    .iter()
                    .map(|view| &*view.address)
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .collect::<Vec<_>>()
                    .join(", "),
            ),
        ],
        epoch,
        servers,
        votes,
        voters,
        quorum,
        warnings,
        obstacles,
        forecast,
        slots: None,
    }
}

impl Sentinels {
    pub(super) fn new(supervisor: &Supervisor) -> Result<Self, String> {
        let identity = supervisor.cert.clone().zip(supervisor.key.clone());
        let tls = (supervisor.ca.is_some() || identity.is_some())
            .then(|| ClientTls { ca: supervisor.ca.clone(), identity });
        let login = |user: &Option<String>, file: &Option<_>| {
            Ok::<_, String>(Login {
                user: user.clone(),
                password: password(file.as_ref())?,
                tls: tls.clone(),
            })
        };
        Ok(Self {
            name: supervisor.name.clone().unwrap_or_default(),
            configured: supervisor.endpoints.clone(),
            discovered: Discovered::default(),
            login: login(&supervisor.user, &supervisor.password_file)?,
            redis_login: login(&supervisor.redis_user, &supervisor.redis_password_file)?,
        })
    }

    pub(super) async fn view(&self, address: String) -> Result<View, String> {
        let ask = async {
            let mut sentinel = Connection::tcp(&address, &self.login).await?;
            let info = sentinel.info().await?;
            if ![info.text("redis_mode"), info.text("server_mode")].contains(&"sentinel") {
                return Err(Error::Refused("this is a Redis server, not a Sentinel".into()));
            }
            let commands = ["MASTER", "REPLICAS", "SENTINELS", "GET-MASTER-ADDR-BY-NAME"]
                .map(|what| ["SENTINEL", what, &self.name]);
            let (master, replicas, peers, (ip, port)): (_, Vec<_>, Vec<_>, (String, String)) =
                sentinel.pipeline(&commands.each_ref().map(|words| &words[..])).await?;
            let mut view = View {
                address: address.clone(),
                run_id: info.run_id().into(),
                version: info.version().into(),
                master: Entry(master),
                replicas: replicas.into_iter().map(Entry).collect(),
                peers: peers.into_iter().map(Entry).collect(),
            };
            view.take_promoted(&ip, &port);
            Ok(view)
        };
        ask.await.map_err(|error| format!("{address}: {error}"))
    }

    /// The views of all Sentinels that answer, the newest configuration first. Never empty.
    pub(super) async fn views(&self) -> Result<Vec<View>, String> {
        let mut addresses = self.configured.clone();
        addresses.extend(
            self.discovered.get().into_iter().filter(|found| !self.configured.contains(found)),
        );
        let answers =
            all(addresses.into_iter().map(|address| self.view(address)).collect::<Vec<_>>()).await;
        let errors: Vec<String> =
            answers.iter().filter_map(|answer| answer.clone().err()).collect();
        let (mut views, mut seen): (Vec<View>, _) =
            (answers.into_iter().flatten().collect(), BTreeSet::new());
        views.retain(|view| seen.insert(view.run_id.clone()));
        if views.is_empty() {
            return Err(format!(
                "cannot query Sentinel for {:?} at {}",
                self.name,
                errors.join("; ")
            ));
        }
        views.sort_by_key(|view| {
            (u64::MAX - view.master.number("config-epoch"), !view.master.has("o_down"))
        });
        let peers: BTreeSet<String> =
            views.iter().flat_map(|view| view.peers.iter().map(Entry::address)).collect();
        self.discovered.set(peers.into_iter());
        Ok(views)
    }

    /// The name may be empty if the Sentinel monitors one master.
    pub(super) async fn import(mut self) -> Result<Import, String> {
        let address = self.configured.first().cloned().unwrap_or_default();
        let masters = async {
            Connection::tcp(&address, &self.login).await?.call(&["SENTINEL", "MASTERS"]).await
        };
        let masters: Vec<BTreeMap<String, String>> = masters.await.map_err(|error| {
            let hint =
                if error.is("NOAUTH") { ". Hint: pass --sentinel-password-file" } else { "" };
            format!("cannot query Sentinel at {address}: {error}{hint}")
        })?;
        match &Vec::from_iter(masters.into_iter().filter_map(|mut master| master.remove("name")))[..]
        {
            [only] => self.name.clone_from(only),
            names if names.contains(&self.name) => {}
            names => {
                return Err(format!(
                    "name one of this Sentinel's masters with --cluster: {}",
                    names.join(", ")
                ));
            }
        }
        let mut view = self.view(address).await?;
        view.replicas.sort_by_key(Entry::address);
        let mut servers = vec![];
        for address in [&view.master].into_iter().chain(&view.replicas).map(Entry::address) {
            let read = async {
                let mut server = Connection::tcp(&address, &self.redis_login).await?;
                let names = [
                    "CONFIG",
                    "GET",
                    "dir",
                    "unixsocket",
                    "replica-priority",
                    "tls-port",
                    "tls-*-file",
                ];
                let mut settings: BTreeMap<String, String> = server.call(&names).await?;
                settings
                    .insert("config_file".into(), server.info().await?.text("config_file").into());
                Ok(settings)
            };
            let settings = read.await.map_err(|error: Error| {
                format!(
                    "cannot query Redis at {address}: {error}. Hint: pass \
                     --redis-password-file, or run SENTINEL RESET if that server is gone"
                )
            })?;
            servers.push((address, settings));
        }
        let attached = async {
            Connection::tcp(&view.master.address(), &self.redis_login).await?.info().await
        };
        let attached =
            attached.await.map_err(|error| format!("cannot query the master: {error}"))?;
        let mut found = Import::of_sentinel(&self.name, &view, servers)?;
        found.note_unlisted(&attached.replicas());
        Ok(found)
    }

    async fn own(&self, address: String) -> Own {
        let mut server = Connection::tcp(&address, &self.redis_login).await?;
        let info = server.info().await?;
        Ok((
            info,
            server
                .call::<(String, String)>(&["CONFIG", "GET", GUARD])
                .await
                .map(|(_, value)| value),
        ))
    }

    pub(super) async fn observe(&self) -> Result<Observation, String> {
        let views = self.views().await?;
        let servers = std::iter::once(&views[0].master).chain(&views[0].replicas);
        let own = all(servers.map(|entry| self.own(entry.address())).collect::<Vec<_>>()).await;
        Ok(observation(&self.name, &views, &own))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(text: &str) -> Entry {
        Entry(
            text.split(' ')
                .filter_map(|pair| pair.split_once('='))
                .map(|(k, v)| (k.into(), v.into()))
                .collect(),
        )
    }

    #[test]
    fn dead_sentinels_count_towards_the_majority() {
        let peers = ["sentinel", "sentinel,s_down", "sentinel,s_down", "sentinel,s_down"];
        let view = View {
            master: entry("ip=a port=1 flags=master quorum=2"),
            replicas: vec![entry(
                "ip=b port=1 flags=slave slave-priority=100 master-link-status=ok",
            )],
            peers: peers.map(|flags| entry(&format!("ip=s port=2 flags={flags}"))).into(),
            ..View::default()
        };
        let denied = || Err(Error::Refused("NOAUTH".into()));
        let found = observation("m", &[view], &[denied(), denied()]);
        assert_eq!((found.votes, found.voters, found.quorum), (2, 5, 3));
        assert!(
            found
                .warnings
                .contains(&"no failover: 2 Sentinels are up, and 3 are needed".to_owned())
        );
        assert!(found.forecast.starts_with("no failover") && found.obstacles[0].contains("NOAUTH"));
        assert_eq!((found.servers[1].verdict, found.servers[1].lag), (Verdict::Healthy, None));
    }
}
