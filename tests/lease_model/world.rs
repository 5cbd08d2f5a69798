//! The nodes, the network and the database around the production voter, claim and holder.

use std::collections::{BTreeMap, BTreeSet};

use quorate_lease::{
    Ack, Claim, ClaimRequest, Cut, Grant, Holder, Local, Refusal, ReleaseNotice, Renew, Standing,
    Terms, Voter, VoterChange, VoterRecord,
};
use quorate_model::loss::LossAssessment;
use quorate_model::{
    Epoch, Lsn, Member, Position, Span, SyncSet, SyncStage, TimelineHistory, Timestamp, VoterSet,
};

use super::bounds::{Bounds, Mutant};

pub const TERMS: Terms = Terms { duration: Span(2), grace: Span(0) };

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    Renew(Renew),
    Ack(Ack),
    NotAcked(Epoch),
    Claim(ClaimRequest),
    Grant(Grant),
    Release(ReleaseNotice),
    Change(VoterChange),
    Changed(Member, u64),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    pub to: usize,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    pub member: Member,
    pub durable: VoterRecord,
    /// `None` while crashed.
    pub voter: Option<Voter>,
    pub holder: Option<Holder>,
    pub claim: Option<Claim>,
    pub climbing: bool,
    pub log: Vec<u8>,
    pub timeline: u32,
    pub upstream: Option<usize>,
    pub writable: bool,
    /// The last won claim reported no data loss.
    pub clean: bool,
    pub paused: bool,
    /// The guard has paused the server, which is still `writable` because it may continue.
    pub lapsed: bool,
    /// A former primary whose server is down, so the end of its WAL is unknown.
    pub stopped: bool,
    /// The synchronous set that its server uses as primary.
    pub confirms: SyncSet,
    /// The new synchronous set, while a change is in progress.
    pub target: Option<SyncSet>,
    /// When the guard, a process separate from the agent, kills the server.
    pub guard: Option<u64>,
    /// Since when the node has had no guard and cannot start one.
    pub bare: Option<u64>,
    /// The agent restarted while the server was running, and is querying the voters.
    pub resuming: bool,
    /// The host was paused, and nothing on it has run since.
    pub woken: bool,
    /// The next write to its store fails.
    pub failing: bool,
    /// The record that a failed write may have left behind.
    pub cached: Option<VoterRecord>,
    /// The number of agent processes that have run on this node.
    pub process: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    pub time: u64,
    pub nodes: Vec<Node>,
    /// Messages in flight, keyed by fingerprint so that the order is deterministic.
    pub net: BTreeMap<u64, Message>,
    pub acknowledged: BTreeSet<u8>,
    /// claims, renewals, writes, crashes, pauses, releases, reinstalls, doubles, changes,
    /// sync_changes, hears, agent_crashes, guard_deaths, store_failures
    pub left: [u8; 14],
    pub fell: bool,
    /// A voter change took effect.
    pub changed: bool,
    /// The nodes on the other side of the partition.
    pub apart: Vec<usize>,
    /// The voters counted by `Bounds::gone` have lost power.
    pub lost: bool,
    /// A change of the synchronous set completed.
    pub resynced: bool,
}

pub fn fingerprint(message: &Message) -> u64 {
    use std::hash::{DefaultHasher, Hash as _, Hasher as _};
    let mut hasher = DefaultHasher::new();
    message.hash(&mut hasher);
    hasher.finish()
}
pub fn member(n: usize) -> Member {
    Member::new(format!("n{n}").as_str(), "a")
}
pub fn voters(count: usize) -> VoterSet {
    VoterSet { version: 1, members: (0..count).map(member).collect() }
}
/// A synchronous set of every voter except the primary.
pub fn sync_of(holder: usize, voters: &VoterSet) -> SyncSet {
    SyncSet {
        members: voters.members.iter().filter(|m| number(m) != holder).cloned().collect(),
        k: 1,
    }
}
pub fn number(m: &Member) -> usize {
    m.node.as_str()[1..].parse().unwrap()
}

impl Node {
    pub fn position(&self) -> Position {
        Position { timeline: self.timeline, lsn: Lsn(self.log.len() as u64) }
    }
    pub fn local(&self, mutant: Mutant) -> Local {
        let cut = if self.stopped {
            Cut::Nothing
        } else if self.upstream.is_none() || mutant == Mutant::NoCut {
            Cut::At(self.position())
        } else {
            Cut::Not
        };
        Local { not_writable: !self.writable, cut, unproved_timeline: false }
    }
    pub fn takes_writes(&self, mutant: Mutant) -> bool {
        self.writable && (!self.lapsed || mutant == Mutant::ChildEscapes)
    }
    pub fn acts(&self) -> bool {
        self.voter.is_some() && !self.paused
    }
}

impl World {
    pub fn send(&mut self, from: usize, to: usize, body: Body) {
        if self.apart.contains(&from) != self.apart.contains(&to) {
            return;
        }
        let message = Message { to, body };
        self.net.insert(fingerprint(&message), message);
    }
    pub fn broadcast(&mut self, from: usize, body: &Body) {
        for to in (0..self.nodes.len()).filter(|n| *n != from) {
            self.send(from, to, body.clone());
        }
    }

    /// A running agent stops its server before the lease expires and sends that deadline to its
    /// guard. The guard kills or pauses the server at the deadline, whatever happened to the agent.
    pub fn fence(&mut self, bounds: &Bounds) {
        let mutant = bounds.mutant;
        let now = Timestamp(self.time);
        for i in 0..self.nodes.len() {
            let node = &mut self.nodes[i];
            if node.paused {
                continue;
            }
            node.woken = false;
            let held = node.holder.as_ref().and_then(Holder::held_until);
            if node.acts() && node.bare.is_none() {
                let told = held.map(|until| until.0);
                node.guard = match mutant {
                    // The previous agent process's deadline applies until the voters have answered.
                    _ if node.resuming => told.filter(|until| *until > self.time).or(node.guard),
                    Mutant::GuardIsLate => told.map(|until| until + 1).filter(|_| node.writable),
                    _ => told.filter(|_| node.writable),
                };
            }
            let holds = node.holder.as_ref().is_some_and(|h| h.holds(now));
            node.resuming &= !holds;
            let is_due = node.writable && node.guard.is_some_and(|until| until <= self.time);
            let rides_out = bounds.rides_out && node.guard.is_some();
            if rides_out {
                let own_grant = |h: &Holder| h.is_promised_by(&node.member, now);
                let is_hasty = mutant == Mutant::ResumesWithoutLease
                    && node.holder.as_ref().is_some_and(own_grant);
                node.lapsed = is_due && !is_hasty;
            } else if is_due {
                (node.writable, node.stopped, node.guard) = (false, true, None);
            }
            node.lapsed &= node.writable;
            let ends = node.writable && !holds && !node.resuming && !rides_out;
            let found_dead = !node.writable && node.holder.is_some();
            if node.acts() && (ends || found_dead) {
                node.stopped |= node.writable;
                (node.writable, node.resuming, node.guard) = (false, false, None);
                let epoch = node.holder.take().map(|h| h.epoch());
                (node.claim, node.target) = (None, None);
                if let Some(epoch) = epoch {
                    self.release(i, epoch, true);
                }
            }
        }
    }

    /// The nodes that stream from this node and can append to its WAL.
    pub fn receivers(&self, n: usize) -> impl Iterator<Item = usize> {
        let log = &self.nodes[n].log;
        let receives = move |o: &Node| o.upstream == Some(n) && o.acts() && log.starts_with(&o.log);
        self.nodes.iter().enumerate().filter(move |(m, o)| *m != n && receives(o)).map(|(m, _)| m)
    }

    pub fn crash(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        node.stopped |= node.writable;
        (node.voter, node.holder, node.claim, node.writable, node.upstream) =
            (None, None, None, false, None);
        (node.guard, node.resuming) = (None, false);
    }

    /// The agent exits. Its server and its guard keep running.
    pub fn agent_crash(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        (node.voter, node.holder, node.claim, node.target) = (None, None, None, None);
        node.resuming = false;
    }

    /// Persists a record. Returns false if that failed, in which case no reply may depend on it.
    /// The process then exits, and the next one may or may not find the record.
    fn store(&mut self, n: usize, record: Option<VoterRecord>, bounds: &Bounds) -> bool {
        let Some(record) = record else { return true };
        let node = &mut self.nodes[n];
        if !node.failing {
            node.durable = record;
            return true;
        }
        node.failing = false;
        if bounds.mutant != Mutant::TrustsTheCache {
            node.cached = Some(record);
            self.agent_crash(n);
        }
        false
    }

    /// Applies a change to a node's voter and persists it.
    pub fn keep(&mut self, n: usize, change: impl FnOnce(&mut Voter) -> Option<VoterRecord>) {
        let node = &mut self.nodes[n];
        if let Some(record) = node.voter.as_mut().and_then(change) {
            node.durable = record;
        }
    }

    pub fn release(&mut self, n: usize, epoch: Epoch, promoted: bool) {
        let notice = ReleaseNotice {
            epoch,
            holder: self.nodes[n].member.clone(),
            final_position: None,
            promoted,
            since: (!promoted).then(|| self.nodes[n].durable.written_last()),
            process: 0,
        };
        self.keep(n, |voter| voter.release(Timestamp(0), &notice).persist);
        self.broadcast(n, &Body::Release(notice));
    }

    pub fn claim(&mut self, n: usize, epoch: Epoch, climbing: bool, bounds: &Bounds) {
        let Some(set) = self.nodes[n].durable.voters.clone() else { return };
        // An epoch bump keeps both the current and the target synchronous set.
        let sync = match &self.nodes[n].holder {
            Some(holder) if climbing => SyncStage { number: 0, sets: holder.sync().sets.clone() },
            _ => {
                let mut sync = sync_of(n, &set);
                sync.members.retain(|m| !bounds.falls_back || number(m) != 0);
                sync.into()
            }
        };
        let request = ClaimRequest {
            system: None,
            durability_warning: Default::default(),
            voters: set.clone(),
            epoch,
            candidate: self.nodes[n].member.clone(),
            duration: TERMS.duration,
            sync,
            plan: None,
            approvals: vec![],
            released: self.nodes[n].durable.released.clone(),
            process: 0,
        };
        let node = &mut self.nodes[n];
        if !climbing {
            (node.upstream, node.stopped) = (None, false);
        }
        let incumbent = node.durable.last_held().is_some_and(|w| w.holder == node.member);
        node.climbing = climbing;
        node.claim = Some(Claim::new(request.clone(), set, Timestamp(self.time), incumbent));
        self.broadcast(n, &Body::Claim(request.clone()));
        self.on_claim(n, &request, bounds);
    }

    pub fn on_claim(&mut self, at: usize, request: &ClaimRequest, bounds: &Bounds) {
        let now = Timestamp(self.time);
        let node = &mut self.nodes[at];
        let mut local = node.local(bounds.mutant);
        let mine = node.voter.as_ref().and_then(|v| v.record().voters.clone());
        let newer = mine.filter(|mine| {
            bounds.mutant == Mutant::AnyVoterSet && mine.version > request.voters.version
        });
        let request = &newer
            .map_or_else(|| request.clone(), |voters| ClaimRequest { voters, ..request.clone() });
        let voter = node.voter.as_mut().unwrap();
        if voter.would_grant(now, request, local).is_ok()
            && local.cut == Cut::Not
            && !voter.is_holder(now, &request.candidate)
        {
            node.upstream = None;
            local = node.local(bounds.mutant);
        }
        let reply = node.voter.as_mut().unwrap().claim(now, request, local);
        let persist = reply.persist.filter(|_| bounds.mutant != Mutant::RepliesBeforeDisk);
        if !self.store(at, persist, bounds) {
            return;
        }
        if let Ok(grant) = reply.reply {
            let to = number(&request.candidate);
            if to == at {
                self.on_grant(at, grant, bounds);
            } else {
                self.send(at, to, Body::Grant(grant));
            }
        }
    }

    pub fn on_grant(&mut self, at: usize, grant: Grant, bounds: &Bounds) {
        let now = Timestamp(self.time);
        let Some(claim) = &mut self.nodes[at].claim else { return };
        claim.grant(grant);
        let claim = claim.clone();
        let me = self.nodes[at].member.clone();
        let granted: Vec<Member> = claim.granted_by().cloned().collect();
        if !granted.contains(&me) {
            return;
        }
        let attested = self.nodes[at].durable.attested.clone();
        let (fetch, clean) = match claim.standing(&attested, false) {
            Standing::Won(win) => {
                let loss = if bounds.mutant == Mutant::OverrideKnowsAll {
                    claim.assessment().known_loss()
                } else {
                    win.loss
                };
                (
                    win.fetch,
                    matches!(loss, LossAssessment::None { .. })
                        || bounds.mutant == Mutant::MajorityIsEnough,
                )
            }
            // The mutant believes that any majority has every acknowledged write.
            Standing::Unfenced { .. } if bounds.mutant == Mutant::MajorityIsEnough => (None, true),
            Standing::Unfenced { .. } | Standing::Waiting { .. } => return,
        };
        // Every plan here tolerates no data loss, except after an override, which accepts it.
        if !clean && attested.is_empty() {
            return;
        }
        // An epoch bump counts only while the old lease is valid, or if no other node can have written since.
        let node = &self.nodes[at];
        let may_bump = |holder: &Holder| {
            let is_last = claim.overtakes(holder.epoch()).is_none();
            holder.holds(now)
                || node.lapsed && (is_last || bounds.mutant == Mutant::BumpsPastWinner)
        };
        if node.climbing && !node.holder.as_ref().is_some_and(may_bump) {
            self.nodes[at].claim = None;
            return;
        }
        if !node.climbing
            && let Some((from, target)) = fetch
        {
            let from = &self.nodes[from.as_str()[1..].parse::<usize>().unwrap()];
            // The voter that has the missing WAL was lost meanwhile, so the claim is abandoned.
            if from.position() < target {
                self.nodes[at].claim = None;
                return;
            }
            self.nodes[at].log = from.log.clone();
        }
        let request = claim.request().clone();
        let node = &mut self.nodes[at];
        if let Some(record) = node.voter.as_mut().unwrap().mark_won(request.epoch, false).persist {
            node.durable = record;
        }
        let mut holder =
            Holder::new(me, request.epoch, request.voters.clone(), request.sync.clone(), TERMS, 0);
        for voter in &granted {
            holder.granted(voter, claim.sent());
        }
        if !node.climbing {
            node.confirms = holder.sync_set();
            node.timeline = u32::try_from(request.epoch.0).unwrap();
        }
        node.holder = Some(holder);
        (node.claim, node.target) = (None, None);
        node.clean = clean;
        // A server becomes writable only if it has a guard.
        node.writable = node.bare.is_none();
        self.fence(bounds);
    }

    pub fn deliver(&mut self, message: Message, bounds: &Bounds) {
        let (now, at) = (Timestamp(self.time), message.to);
        if !self.nodes[at].acts() {
            return;
        }
        match message.body {
            Body::Renew(renew) => {
                let reply = self.nodes[at].voter.as_mut().unwrap().renew(now, &renew);
                if !self.store(at, reply.persist, bounds) {
                    return;
                }
                let node = &mut self.nodes[at];
                let from = number(&renew.holder);
                match reply.reply {
                    Ok(ack) => {
                        if node.holder.is_none() && node.claim.is_none() {
                            (node.upstream, node.stopped) = (Some(from), false);
                        }
                        self.send(at, from, Body::Ack(ack));
                    }
                    Err(Refusal::NewerEpoch { epoch, .. }) => {
                        self.send(at, from, Body::NotAcked(epoch))
                    }
                    Err(_) => {}
                }
            }
            Body::Ack(ack) => {
                let node = &mut self.nodes[at];
                if let Some(holder) = &mut node.holder {
                    if bounds.mutant == Mutant::CountsFromAnswer {
                        holder.granted(&ack.voter, now);
                    } else if bounds.mutant == Mutant::CountsFullLease {
                        holder.ack(&Ack { duration: TERMS.duration, ..ack });
                    } else {
                        holder.ack(&ack);
                    }
                }
                self.take_force(at);
            }
            Body::NotAcked(epoch) => {
                let node = &self.nodes[at];
                let may_bump = |h: &Holder| (h.holds(now) || node.lapsed) && epoch >= h.epoch();
                let holds = node.holder.as_ref().is_some_and(may_bump);
                if holds && node.claim.is_none() && bounds.mutant != Mutant::NoEpochBump {
                    self.claim(at, epoch.next(), true, bounds);
                }
            }
            Body::Change(change) => {
                let node = &mut self.nodes[at];
                let reply = node.voter.as_mut().unwrap().change(now, &change);
                if let Some(record) = reply.persist {
                    node.durable = record;
                }
                if reply.reply.is_ok() {
                    let (me, to) = (node.member.clone(), number(&change.holder));
                    self.send(at, to, Body::Changed(me, change.set.version));
                }
            }
            Body::Changed(voter, version) => {
                if let Some(holder) = &mut self.nodes[at].holder
                    && holder.next_voters().is_some_and(|next| next.version == version)
                {
                    holder.changed(&voter);
                }
                self.take_force(at);
            }
            Body::Claim(request) => self.on_claim(at, &request, bounds),
            Body::Grant(grant) => self.on_grant(at, grant, bounds),
            Body::Release(notice) => {
                let node = &mut self.nodes[at];
                if let Some(record) = node.voter.as_mut().unwrap().release(now, &notice).persist {
                    node.durable = record;
                }
            }
        }
    }

    /// The primary asks every voter, its own first, to renew the lease. The request carries the
    /// stage of its synchronous sets.
    pub fn renew(&mut self, n: usize, duration: Span) {
        let now = Timestamp(self.time);
        let node = &mut self.nodes[n];
        let Some(holder) = &mut node.holder else { return };
        let renew = holder.renew(now, Some(TimelineHistory::default()), None, 0);
        let renew = Renew { duration, ..renew };
        let own = node.voter.as_mut().unwrap().renew(now, &renew);
        if let Some(record) = own.persist {
            node.durable = record;
        }
        if let Ok(ack) = own.reply {
            holder.ack(&ack);
        }
        self.take_force(n);
        self.broadcast(n, &Body::Renew(renew));
    }

    /// The primary changes the voter set as the agent's state machine does: the new set's members
    /// are told first, and its own voter last.
    pub fn change_voters(&mut self, n: usize, change: impl FnOnce(&mut VoterSet), bounds: &Bounds) {
        self.left[8] -= 1;
        let now = Timestamp(self.time);
        let node = &mut self.nodes[n];
        let Some(holder) = &mut node.holder else { return };
        let mut set = holder.voters().clone();
        change(&mut set);
        let own = node.voter.as_ref().unwrap().record().voters.clone();
        let newest = holder.next_voters().or(own.as_ref()).unwrap_or(holder.voters());
        set.version = newest.next_version(holder.epoch());
        holder.begin_change(set.clone(), now);
        let message = VoterChange { epoch: holder.epoch(), holder: node.member.clone(), set };
        if bounds.mutant == Mutant::NewVotersAtOnce {
            self.put_in_force(n, &message);
        }
        self.broadcast_within(n, &message);
    }

    fn broadcast_within(&mut self, n: usize, message: &VoterChange) {
        let to: Vec<usize> = message.set.members.iter().map(number).filter(|m| *m != n).collect();
        for m in to {
            self.send(n, m, Body::Change(message.clone()));
        }
    }

    /// Puts a pending voter set into effect if it is ready.
    fn take_force(&mut self, n: usize) {
        let node = &self.nodes[n];
        let Some(holder) = &node.holder else { return };
        let Some(set) = holder.due(Timestamp(self.time)).cloned() else { return };
        let message = VoterChange { epoch: holder.epoch(), holder: node.member.clone(), set };
        self.put_in_force(n, &message);
        self.broadcast(n, &Body::Change(message));
    }

    fn put_in_force(&mut self, n: usize, message: &VoterChange) {
        let now = Timestamp(self.time);
        let node = &mut self.nodes[n];
        let reply = node.voter.as_mut().unwrap().change(now, message);
        if let Some(record) = reply.persist {
            node.durable = record;
        }
        if let Some(holder) = node.holder.as_mut().filter(|_| reply.reply.is_ok()) {
            let others = holder.voters().members != message.set.members;
            holder.take_force();
            self.changed |= others;
        }
    }

    /// Restarts a node. `kept` means that a failed write turns out to have been persisted.
    pub fn restart(&mut self, n: usize, kept: bool, mutant: Mutant) {
        let node = &mut self.nodes[n];
        let cached = node.cached.take().filter(|_| kept);
        if let Some(record) = cached {
            node.durable = record;
        }
        let mut record = node.durable.clone();
        if mutant == Mutant::NoBlackout {
            record.promised_max = Span::ZERO;
        }
        node.process += 1;
        node.voter = Some(Voter::restore(record.clone(), TERMS, Timestamp(self.time)));
        let mine = record.holder.as_ref() == Some(&node.member) && !record.is_released();
        if node.writable && mine && record.is_won() && node.guard.is_some() {
            // The server keeps running. The guard kills it if the voters do not answer in time.
            let (Some(set), Some(entry)) = (record.voters.clone(), record.last_won()) else {
                return;
            };
            node.holder = Some(Holder::new(
                node.member.clone(),
                record.epoch,
                set,
                entry.sync.clone(),
                TERMS,
                node.process * 1_000,
            ));
            node.resuming = true;
            node.guard = node.guard.filter(|_| mutant != Mutant::ForgetsItsGuard);
            return;
        }
        node.stopped |= node.writable;
        (node.writable, node.guard, node.upstream) = (false, None, None);
        // An agent that starts with its server down releases any epoch it held.
        if mine && record.epoch > Epoch(0) {
            self.release(n, record.epoch, record.is_won());
        }
    }
}
