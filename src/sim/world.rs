//! A whole cluster on a virtual clock: hosts with their agents, guards, disks and databases, a
//! network, planes, and clients that number their writes. A seed produces the same sequence of
//! events on every machine.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use quorate_access::ApprovalKey;
use quorate_config::Allowlist;
use quorate_lease::{EpochSync, Terms, VoterRecord};
use quorate_machine::Setup;
use quorate_messages::{PeerMessage, PeerReply};
use quorate_model::command::{Command, CommandReply};
use quorate_model::observation::NodeReport;
use quorate_model::record::Record;
use quorate_model::topology::{Cluster, Node, Policy, Role};
use quorate_model::{
    Digest, Epoch, Lsn, Member, Members, NodeId, Position, Span, SyncSet, Timestamp, VoterSet,
    WallTime,
};
use quorate_runbook::Library;

use crate::invariants::oracle::Oracle;
use crate::net::Net;
use crate::node::database::{Chunk, Entry, Waiting};
use crate::node::guard::Guard;
use crate::node::host::Host;
use crate::plane::Plane;
use crate::queue::Queue;
use crate::random::Random;

/// Timing parameters of a simulated cluster, fixed before the run starts.
#[derive(Clone, Debug)]
pub struct Conditions {
    /// Time between two heartbeats of an agent.
    pub heartbeat: Span,
    /// Typical time of a flush, per node.
    pub flush: BTreeMap<NodeId, Span>,
    /// Typical one-way delay within a site.
    pub delay_near: Span,
    /// Typical one-way delay between regions.
    pub delay_far: Span,
    /// Time between two client writes; zero disables writes.
    pub write_interval: Span,
    /// Minimum and maximum duration of a promotion.
    pub promotion: (Span, Span),
    /// Maximum drift of a host's clock from simulated time, in parts per million.
    pub drift_ppm: u64,
    /// How long a server stays paused after its lease has lapsed.
    pub max_pause: Span,
    /// Wall-clock time at the start, in milliseconds since 1970. Dated policy rules are evaluated
    /// against it.
    pub begins: WallTime,
}

impl Default for Conditions {
    fn default() -> Self {
        Self {
            heartbeat: Span::millis(100),
            flush: BTreeMap::new(),
            delay_near: Span(250_000),
            delay_far: Span::millis(12),
            write_interval: Span::millis(25),
            promotion: (Span::millis(25), Span::millis(90)),
            drift_ppm: 400,
            max_pause: quorate_config::agent::MAX_PAUSE,
            begins: WallTime(WALL),
        }
    }
}

/// Typical time of a flush where nothing was measured.
const FLUSH: Span = Span::millis(1);
/// More events than this in one simulated second count as a message storm. A busy second has about
/// 10,000.
const STORM: u64 = 300_000;
/// Default wall-clock start: 2026-01-01 00:00:00 UTC, in milliseconds.
const WALL: i64 = 1_767_225_600_000;
/// Name of the simulated operator.
pub(super) const OPERATOR: &str = "operator";
/// Name of the second operator, for requests that need two signatures.
pub(super) const SECOND: &str = "second";
/// The approval keys of the two operators. They are not secret.
const OPERATOR_KEYS: [&str; 2] = [
    "5150515051505150515051505150515051505150515051505150515051505150",
    "5250525052505250525052505250525052505250525052505250525052505250",
];

/// A scheduled event.
#[derive(Clone, Debug)]
pub(super) enum Event {
    /// The deadline of the agent's state machine.
    Wake { host: usize, born: u64 },
    /// Time for a heartbeat.
    Beat { host: usize, born: u64 },
    /// The adapter runs a health check of its database.
    ServerPoll { host: usize, born: u64 },
    /// The adapter's next step.
    Step { host: usize, born: u64, step: u64 },
    /// The adapter learns that the server's processes are gone.
    Died { host: usize, born: u64 },
    /// A peer's message.
    Ask { to: usize, from: usize, born: u64, message: Rc<PeerMessage>, sent: Timestamp },
    /// The reply to a peer's message.
    Answer { to: usize, from: usize, born: u64, reply: Box<PeerReply>, sent: Timestamp },
    /// The result of the agent's probe of another host.
    HostProbed { host: usize, born: u64, probed: quorate_machine::HostProbed },
    /// A command from a plane.
    Command { to: usize, plane: usize, command: Box<Command> },
    /// The agent's process starts.
    AgentStart { host: usize },
    /// The guard's deadline.
    Guard { host: usize, until: Timestamp },
    /// The agent's self-fencing deadline, which the agent's other work cannot delay.
    SelfFence { host: usize, born: u64, until: Timestamp },
    /// A flush is done.
    Flushed { host: usize, starts: u64, end: Lsn },
    /// WAL arrives from an upstream.
    Log { to: usize, connection: u64, chunk: Box<Chunk> },
    /// A standby acknowledges WAL.
    LogAck { to: usize, from: usize, connection: u64, flushed: Lsn },
    /// A standby tries to connect.
    Connect { host: usize, starts: u64, tries: u64 },
    /// The standby's connection reaches the upstream.
    Connected { to: usize, from: usize, connection: u64, at: Position },
    /// A client's write arrives.
    Write { to: usize, write: u64 },
    /// The reply to a write: acknowledged or rejected.
    Written { write: u64, from: usize, taken: bool },
    /// A client that never got a reply checks whether its write was committed.
    Again { to: usize, starts: u64, commit: Waiting },
    /// The client's next write.
    Client,
    /// A node of a multi-writer cluster sends its replication state to its peers.
    Copy { host: usize, starts: u64 },
    /// A peer receives that state.
    Copied { to: usize, from: usize, has: Vec<usize>, sent: Timestamp },
    /// The peer acknowledges the writes it now has.
    CopyConfirmed { to: usize, from: usize, have: usize, sent: Timestamp },
    /// The router polls the nodes.
    Poll,
    /// An agent's report.
    Report { plane: usize, report: Box<NodeReport> },
    /// An agent's reply to a command.
    Reply { plane: usize, from: usize, reply: CommandReply },
    /// The plane's deadline.
    PlaneWake { plane: usize, started: u64 },
    /// The operator approves the pending plan.
    Approve { plane: usize, digest: Digest },
    /// The script's fault with this index is due.
    Script(usize),
}

/// State of the simulated clients.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) next: u64,
    pub(super) target: usize,
    /// Send times of unanswered writes, by write number.
    pub(super) open: BTreeMap<u64, Timestamp>,
    pub(super) interval: Span,
    /// Used only in multi-writer clusters.
    pub(super) router: crate::node::sharing::Router,
}

/// One entry of a run's event log.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
pub struct Fact {
    /// When it happened, in nanoseconds of simulated time.
    pub at: Timestamp,
    /// Source of the entry: a node, a plane, the operator or the script.
    pub who: String,
    /// Number of the rule that fired; 0 if none.
    pub rule: u16,
    /// What happened, as text.
    pub text: String,
}

/// A cluster, its clients and its planes, on a virtual clock.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(super) now: Timestamp,
    pub(super) random: Random,
    pub(super) queue: Queue<Event>,
    pub(super) cluster: Rc<Cluster>,
    pub(super) policy: Rc<Policy>,
    pub(super) conditions: Rc<Conditions>,
    pub(super) terms: Terms,
    pub(super) hosts: Vec<Host>,
    pub(super) net: Net,
    pub(super) planes: Vec<Plane>,
    pub(super) client: Client,
    pub(super) oracle: Oracle,
    pub(super) born: u64,
    pub(super) connections: u64,
    pub(super) allowlist: Arc<Allowlist>,
    /// The runbooks of planes that start from now on.
    pub(super) library: Arc<Library>,
    /// Whether a channel receives the messages of runbooks.
    pub(super) sends_messages: bool,
    pub(super) jobs: Arc<[quorate_model::schedule::Job]>,
    /// The approval keys of [`OPERATOR`] and [`SECOND`].
    pub(super) keys: Rc<[ApprovalKey; 2]>,
    /// How long the operator takes to confirm a plan; `None` if no operator is present.
    pub(super) approve_after: Option<Span>,
    /// Whether the event log is kept. What-if runs need only the outcome.
    pub(super) keep_facts: bool,
    pub(super) facts: Vec<Fact>,
    pub(super) records: Vec<(usize, Record)>,
    pub(super) events: u64,
    /// When the planes' views were last checked.
    pub(super) checked_at: Timestamp,
    /// The current simulated second, and the event count at its start.
    second: (u64, u64),
    pub(super) script: Vec<crate::scenario::fault::Fault>,
    /// The primary when the script started.
    pub(super) first: Option<usize>,
    /// Script events that matched no node.
    pub(super) unplayed: Vec<String>,
    /// Counts of the recovery options that were tried.
    pub(super) walked: crate::invariants::recovery_options::Walked,
    /// When a node was last seen accepting writes.
    pub(super) writable_at: Timestamp,
    /// When the operator last requested a verification write. `proved_at` is when one last
    /// succeeded.
    pub(super) verify_asked_at: Option<Timestamp>,
    pub(super) proved_at: Timestamp,
}

/// Number of planes. In the network, the planes and then the clients are numbered after the hosts.
pub(super) const PLANES: usize = 2;

impl World {
    /// A running cluster: the declared primary holds the lease and all standbys follow it.
    pub(crate) fn formed(
        cluster: &Cluster,
        policy: &Policy,
        conditions: &Conditions,
        seed: u64,
    ) -> Self {
        let primary = cluster.nodes.iter().position(|n| n.role == Role::Primary).unwrap_or(0);
        Self::formed_under(cluster, policy, conditions, seed, primary, Epoch(7))
    }

    /// Like `formed`, with the node at index `primary` as the primary of `epoch`.
    pub(crate) fn formed_under(
        cluster: &Cluster,
        policy: &Policy,
        conditions: &Conditions,
        seed: u64,
        primary: usize,
        epoch: Epoch,
    ) -> Self {
        let mut world = Self::blank(cluster, policy, conditions, seed);
        if world.has_several_writers() {
            world.form_sharing();
            return world.begun();
        }
        let voters = world.hosts.iter().filter(|h| !h.node.non_voting);
        let members: Members = voters.map(|h| h.record.me.clone()).collect();
        let holder = world.hosts[primary].record.me.clone();
        let standby = |n: &&Node| {
            let is_near = cluster.neighbours(&holder.node).any(|near| *near == n.node_id);
            n.role != Role::Witness && n.node_id != holder.node && !is_near
        };
        let sync: Members = members
            .iter()
            .filter(|m| cluster.nodes.iter().filter(standby).any(|n| n.node_id == m.node))
            .cloned()
            .collect();
        let k = cluster.synchronous_standbys.min(sync.len());
        let sync = SyncSet { members: sync, k };
        let end = Lsn(0x0300_0000);
        let timeline = u32::try_from(epoch.0).unwrap_or(u32::MAX);
        for (index, host) in world.hosts.iter_mut().enumerate() {
            host.record = VoterRecord {
                voters: (!host.node.non_voting)
                    .then(|| VoterSet { version: 1, members: members.clone() }),
                epoch,
                holder: Some(holder.clone()),
                promised_max: cluster.lease,
                history: vec![EpochSync {
                    epoch,
                    holder: holder.clone(),
                    sync: sync.clone().into(),
                    won: true,
                    promoted: true,
                    durability_warning: quorate_model::loss::DurabilityWarning::default(),
                }],
                ..host.record.clone()
            };
            host.durable_record = host.record.clone();
            if host.node.role == Role::Witness {
                continue;
            }
            host.db.has_data = true;
            host.db.running = true;
            host.db.starts = 1;
            host.db.history.timeline = timeline;
            host.db.history.left = vec![(timeline - 1, Lsn(0x0200_0000))];
            host.db.log.push(Entry { end, timeline, write: 0 });
            (host.db.end, host.db.flushed, host.durable_log) = (end, end, end);
            if index == primary {
                host.db.primary = true;
                let index_of = |m: &Member| {
                    cluster.nodes.iter().position(|n| n.node_id == m.node).unwrap_or(0)
                };
                host.db.sync = (sync.members.iter().map(index_of).collect(), k);
                host.db.is_standby = false;
                let until = host.clock(Timestamp(0)) + cluster.lease;
                host.guard = Some(Guard { until: Some(until), guards: host.volume });
                host.lease_end = Timestamp(cluster.lease.0);
            }
        }
        world.client.target = primary;
        world.oracle.wrote(Timestamp(0), holder.node.as_str(), timeline);
        world.begun()
    }

    /// A cluster of empty hosts, which the declared primary bootstraps.
    pub(crate) fn unformed(
        cluster: &Cluster,
        policy: &Policy,
        conditions: &Conditions,
        seed: u64,
    ) -> Self {
        Self::blank(cluster, policy, conditions, seed).begun()
    }

    /// Starts the agents, the first plane and the clients.
    fn begun(mut self) -> Self {
        for host in 0..self.hosts.len() {
            self.start_agent(host);
        }
        self.start_plane(0);
        if self.client.interval > Span::ZERO {
            self.queue.push(Timestamp(1_000_000), Event::Client);
        }
        self
    }

    fn blank(cluster: &Cluster, policy: &Policy, conditions: &Conditions, seed: u64) -> Self {
        // A simulated node has one database, and an agent.
        let engine = if cluster.engine.capabilities().has_companion {
            Default::default()
        } else {
            cluster.engine
        };
        let cluster = &Cluster { engine, supervisor: None, routes: vec![], ..cluster.clone() };
        let mut random = Random::new(seed);
        let hosts: Vec<Host> = cluster
            .nodes
            .iter()
            .map(|node| {
                let me = Member::new(
                    node.node_id.clone(),
                    quorate_model::Incarnation::new(format!("{}-1", node.node_id)),
                );
                let offset = 1_000_000_000_000 + random.below(1_000_000_000_000);
                let range = conditions.drift_ppm * 2 + 1;
                let drift = i64::try_from(random.below(range)).unwrap_or(0)
                    - i64::try_from(conditions.drift_ppm).unwrap_or(0);
                let flush = conditions.flush.get(&node.node_id).copied().unwrap_or(FLUSH);
                Host::new(node.clone(), VoterRecord::new(me), offset, drift, flush)
            })
            .collect();
        let places = hosts.len() + PLANES + 1;
        let region = |place: usize| hosts.get(place).map(|h| h.node.region.as_str());
        let net = Net::new(places, |from, to| match (region(from), region(to)) {
            (Some(a), Some(b)) if a != b => conditions.delay_far,
            _ => conditions.delay_near,
        });
        let keys = OPERATOR_KEYS.map(|key| {
            ApprovalKey::from_hex(key)
                .unwrap_or_else(|_| unreachable!("the constant has 64 hex digits"))
        });
        let operator = |who: &str, key: &ApprovalKey| {
            format!(
                "  - {{name: {who}, roles: [operator, approver], approval_key: \"{}\"}}\n",
                key.public_hex()
            )
        };
        let text =
            format!("identities:\n{}{}", operator(OPERATOR, &keys[0]), operator(SECOND, &keys[1]));
        let allowlist = Allowlist::parse(std::path::Path::new("simulation"), &text)
            .unwrap_or_else(|_| unreachable!("the text above is a valid allowlist"));
        let planes = (0..PLANES).map(|_| Plane::new(&mut random)).collect();
        Self {
            now: Timestamp(0),
            random,
            queue: Queue::new(),
            terms: Terms::for_duration(cluster.lease),
            client: Client {
                next: 1,
                target: 0,
                open: BTreeMap::new(),
                interval: conditions.write_interval,
                router: crate::node::sharing::Router::default(),
            },
            cluster: Rc::new(cluster.clone()),
            policy: Rc::new(policy.clone()),
            conditions: Rc::new(conditions.clone()),
            hosts,
            net,
            planes,
            oracle: Oracle::default(),
            born: 0,
            connections: 0,
            allowlist: Arc::new(allowlist),
            library: Arc::default(),
            sends_messages: false,
            jobs: Arc::default(),
            keys: Rc::new(keys),
            approve_after: None,
            keep_facts: true,
            facts: vec![],
            records: vec![],
            events: 0,
            checked_at: Timestamp(0),
            second: (0, 0),
            script: vec![],
            walked: crate::invariants::recovery_options::Walked::default(),
            writable_at: Timestamp(0),
            verify_asked_at: None,
            proved_at: Timestamp(0),
            first: None,
            unplayed: vec![],
        }
    }

    pub(super) fn wall(&self) -> WallTime {
        WallTime(
            self.conditions.begins.0 + i64::try_from(self.now.0 / 1_000_000).unwrap_or(i64::MAX),
        )
    }
    pub(super) fn index(&self, node: &NodeId) -> Option<usize> {
        self.hosts.iter().position(|h| h.node.node_id == *node)
    }
    pub(super) fn name(&self, host: usize) -> NodeId {
        self.hosts[host].node.node_id.clone()
    }
    pub(super) fn plane_place(&self, plane: usize) -> usize {
        self.hosts.len() + plane
    }
    pub(super) fn client_place(&self) -> usize {
        self.hosts.len() + PLANES
    }
    pub(super) fn after(&mut self, span: Span, event: Event) {
        self.queue.push(self.now + span, event);
    }
    pub(super) fn fact(&mut self, who: impl ToString, rule: u16, text: impl Into<String>) {
        if self.keep_facts {
            self.facts.push(Fact { at: self.now, who: who.to_string(), rule, text: text.into() });
        }
    }

    pub(super) fn setup(&self, host: usize) -> Setup {
        Setup {
            cluster: self.cluster.cluster_id.clone(),
            me: self.hosts[host].record.me.clone(),
            nodes: self.cluster.nodes.iter().map(|n| n.node_id.clone()).collect(),
            witnesses: self
                .cluster
                .nodes
                .iter()
                .filter(|n| n.role == Role::Witness)
                .map(|n| n.node_id.clone())
                .collect(),
            founder: self.hosts[host].node.role == Role::Primary,
            terms: self.terms,
            shortens_lease: self.cluster.shortens_lease,
            max_pause: self.max_pause(),
            synchronous_standbys: self.cluster.synchronous_standbys,
            protection: self.cluster.protection,
            lag_limits: self.cluster.accept_estimated_loss,
            non_voting: self
                .cluster
                .nodes
                .iter()
                .filter(|n| n.non_voting)
                .map(|n| n.node_id.clone())
                .collect(),
            replicate_from: self.hosts[host].node.replicate_from.clone(),
            neighbours: self.cluster.neighbours(&self.name(host)).cloned().collect(),
            declared_shares: self.cluster.declared_shares(),
            strategy: self.policy.strategy,
            reclaim_after: self.policy.reclaim_after,
            first_round: self.hosts[host].clock(self.now).0,
            database: self.cluster.engine.capabilities(),
        }
    }

    /// Processes all events up to `until` and advances the clock to it.
    pub(super) fn run_until(&mut self, until: Timestamp) {
        while self.queue.next_at().is_some_and(|at| at <= until) {
            self.step();
        }
        self.now = self.now.max(until);
    }

    /// Processes the next event.
    pub(super) fn step(&mut self) {
        let Some((at, event)) = self.queue.pop() else { return };
        self.now = self.now.max(at);
        self.events += 1;
        let second = self.now.0 / 1_000_000_000;
        if second != self.second.0 {
            self.second = (second, self.events);
        }
        if self.events - self.second.1 > STORM {
            let seen = format!("more than {STORM} events in one second; the run was aborted");
            self.oracle.broken(self.now, "nobody floods the others", seen);
            self.queue = Queue::new();
            return;
        }
        self.dispatch(event);
    }

    /// Delivers an event. A paused host or frozen agent queues it; a dead one drops it.
    fn dispatch(&mut self, event: Event) {
        let (host, of_agent) = match &event {
            Event::Wake { host, .. }
            | Event::Beat { host, .. }
            | Event::ServerPoll { host, .. }
            | Event::Step { host, .. }
            | Event::HostProbed { host, .. }
            | Event::Died { host, .. } => (Some(*host), true),
            Event::Ask { to, .. } | Event::Answer { to, .. } | Event::Command { to, .. } => {
                (Some(*to), true)
            }
            Event::SelfFence { host, .. } if self.hosts[*host].frozen => (Some(*host), true),
            Event::Guard { host, .. }
            | Event::SelfFence { host, .. }
            | Event::Flushed { host, .. }
            | Event::Copy { host, .. }
            | Event::Connect { host, .. }
            | Event::AgentStart { host } => (Some(*host), false),
            Event::Copied { to, .. }
            | Event::CopyConfirmed { to, .. }
            | Event::Log { to, .. }
            | Event::LogAck { to, .. }
            | Event::Connected { to, .. }
            | Event::Again { to, .. }
            | Event::Write { to, .. } => (Some(*to), false),
            Event::Written { .. }
            | Event::Client
            | Event::Poll
            | Event::Report { .. }
            | Event::Reply { .. }
            | Event::PlaneWake { .. }
            | Event::Approve { .. }
            | Event::Script(_) => (None, false),
        };
        if let Some(index) = host {
            let host = &mut self.hosts[index];
            if !host.up {
                return;
            }
            if host.paused.is_some() {
                host.backlog.push(event);
                return;
            }
            if of_agent {
                if host.frozen {
                    host.inbox.push(event);
                    return;
                }
                let Some(agent) = &host.agent else { return };
                if agent.busy_until > self.now {
                    let until = agent.busy_until;
                    return self.defer_event(index, event, until);
                }
            }
        }
        match event {
            Event::Wake { host, born } => self.agent_wake(host, born),
            Event::Beat { host, born } => self.agent_beat(host, born),
            Event::ServerPoll { host, born } => self.agent_health_check(host, born),
            Event::Step { host, born, step } => self.adapter_step(host, born, step),
            Event::HostProbed { host, born, probed } => self.host_probed(host, born, &probed),
            Event::Died { host, born } => self.adapter_died(host, born),
            Event::Ask { to, from, born, message, sent } => {
                self.agent_asked(to, from, born, &message, sent)
            }
            Event::Answer { to, from, born, reply, sent } => {
                self.agent_answered(to, from, born, *reply, sent)
            }
            Event::Command { to, plane, command } => self.agent_ordered(to, plane, *command),
            Event::AgentStart { host } => self.start_agent(host),
            Event::Guard { host, until } => self.guard_fires(host, until),
            Event::SelfFence { host, born, until } => self.self_fence(host, born, until),
            Event::Flushed { host, starts, end } => self.flushed(host, starts, end),
            Event::Again { to, starts, commit } => self.asked_again(to, starts, commit),
            Event::Log { to, connection, chunk } => self.log_arrives(to, connection, &chunk),
            Event::LogAck { to, from, connection, flushed } => {
                self.log_confirmed(to, from, connection, flushed)
            }
            Event::Connect { host, starts, tries } => self.connect(host, starts, tries),
            Event::Connected { to, from, connection, at } => {
                self.connected(to, from, connection, at)
            }
            Event::Write { to, write } if self.has_several_writers() => {
                self.shared_write(to, write)
            }
            Event::Copy { host, starts } => self.copy(host, starts),
            Event::Copied { to, from, has, sent } => self.copied(to, from, &has, sent),
            Event::CopyConfirmed { to, from, have, sent } => {
                self.copy_confirmed(to, from, have, sent)
            }
            Event::Poll => self.poll(),
            Event::Write { to, write } => self.write_arrives(to, write),
            Event::Written { write, from, taken } => self.client_told(write, from, taken),
            Event::Client => self.client_writes(),
            Event::Report { plane, report } => self.plane_receives_report(plane, *report),
            Event::Reply { plane, from, reply } => self.plane_receives_reply(plane, from, reply),
            Event::PlaneWake { plane, started } => self.plane_wakes(plane, started),
            Event::Approve { plane, digest } => self.operator_approves(plane, &digest),
            Event::Script(line) => self.perform_script(line),
        }
    }
}
