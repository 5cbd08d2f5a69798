//! Observes a Redis Cluster. Every node is asked, because each has its own view, and only a master
//! knows whether it serves its slots.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::state::Verdict;
use quorate_model::supervised::{Observation, Server, Slots, Supervisor};
use quorate_model::wording::joined;
use quorate_model::{Lsn, NodeId, Position};
use quorate_wire::redis::{ClientTls, Connection, Error, Info, Login};

use crate::http::Discovered;
use crate::{ASKED_MAX, all, password};

const SLOTS: u32 = 16_384;

/// One line of `CLUSTER NODES`.
struct Member {
    id: String,
    address: String,
    flags: String,
    master: String,
    epoch: u32,
    slots: Vec<(u32, u32)>,
}

impl Member {
    /// `asked` is the address of the node that answered, which may not know its own.
    fn parse(line: &str, asked: &str) -> Option<Self> {
        let fields = Vec::from_iter(line.split(' '));
        let [id, address, flags, master, _, _, epoch, _, slots @ ..] = &fields[..] else {
            return None;
        };
        // A slot that is being migrated is listed again, in brackets.
        let range = |text: &&str| {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            Some((first.parse().ok()?, last.parse().ok()?))
                .filter(|(first, last)| first <= last && *last < SLOTS)
        };
        let address = match address.split('@').next()?.rsplit_once(':')? {
            ("", _) if flags.contains("myself") => asked.to_owned(),
            ("", _) => format!("{id:.8}"),
            (host, port) if host.contains(':') => format!("[{host}]:{port}"),
            (host, port) => format!("{host}:{port}"),
        };
        let [id, flags, master] = [id, flags, master].map(ToString::to_string);
        let epoch = epoch.parse().ok()?;
        let slots = slots.iter().filter_map(range).collect();
        Some(Self { id, address, flags, master, epoch, slots })
            .filter(|member| !member.has("handshake"))
    }

    fn has(&self, flag: &str) -> bool {
        self.flags.split(',').any(|set| set == flag)
    }

    fn count(&self) -> u32 {
        self.slots.iter().map(|(first, last)| last - first + 1).sum()
    }
}

/// One node's view, with its `INFO` and `CLUSTER INFO`.
struct Answer {
    members: Vec<Member>,
    info: Info,
}

/// By node id.
type Answers = BTreeMap<String, Answer>;

fn server(member: &Member, answers: &Answers) -> Server {
    let info = |id| answers.get(id).map(|answer: &Answer| &answer.info);
    let own = info(&member.id);
    let is_master = member.has("master");
    let upstream =
        own.zip(info(&member.master)).filter(|(own, master)| own.replid() == master.replid());
    let (verdict, state, why) = match own {
        None if member.has("fail") => (Verdict::Failed, "failed", "the cluster flags it as failed"),
        None => (Verdict::Suspect, "no answer", "it does not answer"),
        _ if member.has("fail") => (Verdict::Suspect, "suspect", "other nodes flag it as failed"),
        Some(own) if own.is_primary() != is_master => {
            (Verdict::Suspect, "suspect", "the nodes disagree about its role")
        }
        Some(own) if own.text("cluster_state") != "ok" => {
            (Verdict::Degraded, "refusing", "it replies CLUSTERDOWN")
        }
        Some(own) if own.is_loading() => (Verdict::Degraded, "loading", "it is loading its data"),
        Some(_) if is_master => (Verdict::Healthy, "running", ""),
        Some(own) if own.is_linked() => (Verdict::Healthy, "connected", ""),
        Some(_) => (Verdict::Degraded, "link down", "it is not replicating"),
    };
    let mut server = Server {
        node: NodeId::new(&member.address),
        id: member.id.clone(),
        address: member.address.clone(),
        role: if is_master { "master" } else { "replica" }.into(),
        state: state.into(),
        verdict,
        why: why.into(),
        position: own.map(|own| Position { timeline: member.epoch, lsn: Lsn(own.offset()) }),
        lag: upstream.map(|(own, master)| master.offset().saturating_sub(own.offset())),
        ..Server::default()
    };
    crate::check_memory(&mut server, own);
    server
}

fn observation(newest: &Answer, answers: &Answers) -> Observation {
    let members =
        Vec::from_iter(newest.members.iter().map(|member| (member, server(member, answers))));
    let mut shards = Vec::from_iter(members.iter().filter(|(member, _)| member.count() > 0));
    shards.sort_by_key(|(master, _)| master.slots[0]);
    let count = |wanted: fn(&Server) -> bool| -> u32 {
        shards.iter().filter(|(_, server)| wanted(server)).map(|(master, _)| master.count()).sum()
    };
    // A master without memory still serves reads, and has a finding of its own.
    let served = count(|own| {
        own.verdict == Verdict::Healthy
            || [Server::NEAR_MAXMEMORY, Server::AT_MAXMEMORY].contains(&&*own.state)
    });
    let unknown = count(|own| own.verdict == Verdict::Suspect);
    let covered = count(|own| !own.verdict.is_suspect_or_failed());
    let mut facts =
        vec![("slots".to_owned(), format!("{covered} of {SLOTS} have a master that is up"))];
    let (mut lost, mut unprotected) = (vec![], vec![]);
    for (number, (master, server)) in (1..).zip(&shards) {
        let slots = match master.slots[..] {
            [(first, last)] => format!("slots {first}-{last}"),
            _ => format!("{} slots", master.count()),
        };
        let replicas = members.iter().filter(|(member, own)| {
            member.master == master.id
                && !own.verdict.is_suspect_or_failed()
                && answers[&member.id].info.is_linked()
        });
        let may_fail_over = replicas.clone().any(|(member, _)| !member.has("nofailover"));
        let replicas = joined(replicas.map(|(member, _)| &member.address), ", ");
        let state = match server.verdict {
            Verdict::Failed => "is down",
            Verdict::Suspect => "has an unreachable master",
            _ if replicas.is_empty() => "has no working replica",
            _ if !may_fail_over => "has only replicas with cluster-replica-no-failover",
            _ => "",
        };
        let warnings =
            if server.verdict.is_suspect_or_failed() { &mut lost } else { &mut unprotected };
        warnings.extend((!state.is_empty()).then(|| format!("shard {number} ({slots}) {state}")));
        let rest = if state.is_empty() { format!("→ {replicas}") } else { state.to_owned() };
        facts.push((format!("shard {number}"), format!("{slots}: {} {rest}", master.address)));
    }
    let unassigned = SLOTS.saturating_sub(count(|_| true));
    lost.extend((unassigned > 0).then(|| format!("{unassigned} slots belong to no node")));
    unprotected.extend((shards.len() < 3).then(|| "a failover needs three masters".to_owned()));
    facts.push(("version".into(), newest.info.version().into()));
    let forecast = match lost.iter().chain(&unprotected).next() {
        Some(why) => format!("slots may be lost: {why}"),
        None => "the other masters promote its replica; data loss unknown".into(),
    };
    Observation {
        epoch: newest.info.number("cluster_current_epoch").unwrap_or(0),
        votes: shards.iter().filter(|(_, server)| !server.verdict.is_suspect_or_failed()).count(),
        voters: shards.len(),
        quorum: shards.len() / 2 + 1,
        warnings: [lost, unprotected].concat(),
        slots: Some(Slots { total: SLOTS, served, unknown }),
        servers: members.into_iter().map(|(_, server)| server).collect(),
        forecast,
        facts,
        ..Observation::default()
    }
}

pub(super) struct RedisCluster {
    configured: Vec<String>,
    discovered: Discovered,
    login: Login,
}

impl RedisCluster {
    pub(super) fn new(supervisor: &Supervisor) -> Result<Self, String> {
        let Supervisor { endpoints, user, password_file, ca, cert, key, .. } = supervisor.clone();
        let tls =
            (ca.is_some() || cert.is_some()).then(|| ClientTls { ca, identity: cert.zip(key) });
        let login = Login { user, password: password(password_file.as_ref())?, tls };
        Ok(Self { configured: endpoints, discovered: Discovered::default(), login })
    }

    /// Has the first poll ask these nodes too, in case the configured ones are down.
    pub(super) fn knowing(self, addresses: impl Iterator<Item = String>) -> Self {
        self.discovered.set(addresses);
        self
    }

    async fn ask(&self, address: String) -> Result<(String, Answer), String> {
        let commands: [&[&str]; 3] = [&["CLUSTER", "NODES"], &["CLUSTER", "INFO"], &["INFO"]];
        let asked =
            async { Connection::tcp(&address, &self.login).await?.pipeline(&commands).await };
        let (nodes, cluster, info): (String, String, String) =
            asked.await.map_err(|error: Error| format!("{address}: {error}"))?;
        let members =
            Vec::from_iter(nodes.lines().filter_map(|line| Member::parse(line, &address)));
        let own = members.iter().find(|member| member.has("myself")).map(|own| own.id.clone());
        let own = own.ok_or_else(|| format!("{address} does not list itself"))?;
        Ok((own, Answer { members, info: Info::parse(&format!("{cluster}\n{info}")) }))
    }

    pub(super) async fn observe(&self) -> Result<Observation, String> {
        let known = self.discovered.get();
        let first = self.ask_known().await?;
        // A node that was not asked would appear not to answer.
        let is_complete = first.servers.iter().all(|own| known.contains(&own.address));
        if is_complete { Ok(first) } else { self.ask_known().await }
    }

    async fn ask_known(&self) -> Result<Observation, String> {
        let addresses =
            BTreeSet::from_iter(self.configured.iter().cloned().chain(self.discovered.get()));
        let replies =
            all(Vec::from_iter(addresses.into_iter().map(|address| self.ask(address)))).await;
        let error =
            replies.iter().find_map(|reply| reply.as_ref().err().cloned()).unwrap_or_default();
        let answers = Answers::from_iter(replies.into_iter().flatten());
        // A node that is partitioned suspects the most peers, and misses the latest promotions.
        let newest = answers.values().max_by_key(|Answer { members, .. }| {
            let reached = members.iter().filter(|member| !member.has("fail?")).count();
            (members.iter().map(|member| member.epoch).max(), reached)
        });
        let newest = newest.ok_or_else(|| format!("cannot query Redis Cluster at {error}"))?;
        if newest.members.len() > ASKED_MAX {
            return Err(format!(
                "the cluster has {} nodes; the limit is {ASKED_MAX}",
                newest.members.len()
            ));
        }
        self.discovered.set(newest.members.iter().map(|member| member.address.clone()));
        Ok(observation(newest, &answers))
    }
}
