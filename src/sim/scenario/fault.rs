//! The faults that a script can inject, and the selectors for their targets.

use std::rc::Rc;

use quorate_engine::{Input, RefusedRequest};
use quorate_lease::VoterRecord;
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::topology::{Cluster, Role};
use quorate_model::{Incarnation, Member, NodeId, Span};

use super::manual_changes::{Replacement, Setting};
use crate::invariants::checks::Reported;
use crate::world::{Event, PLANES, World};

/// A wrong setting is found within this.
const UNSEEN_MAX: Span = Span::secs(1);

/// Selects the targets of a fault. It is resolved when the fault is injected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Whom {
    /// The current primary.
    Primary,
    /// The node that was primary when the script started.
    FormerPrimary,
    /// The nth data node other than the primary, counted from 1.
    Secondary(usize),
    /// Every other node with data.
    Secondaries,
    /// The first `synchronous_standbys` standbys, and at least one.
    Confirming,
    /// Every data node that the residency policy allows.
    Permitted,
    /// Every node without data.
    Witnesses,
    /// Every node but the primary.
    Others,
    /// Just enough nodes other than the primary, taken from the end, that no quorum remains.
    MostOthers,
    /// Every host without power.
    Powerless,
    /// Every data node and witness, but not the planes or the clients.
    All,
    /// Every node of a region.
    Region(String),
    /// Every node of the primary's region.
    PrimaryRegion,
    /// A node by its name.
    Node(NodeId),
    /// A plane, by index. Scripts count from 1.
    Plane(usize),
    /// The clients, which share one place in the simulated network.
    Clients,
}

impl Whom {
    /// Reads one word of a script. The words are `primary`, `former primary`, `secondary`,
    /// `secondary 2`, `secondaries`, `confirming`, `permitted`, `witnesses`, `others`, `most
    /// others`, `powerless`, `all`, `region NAME`, `region of primary`, `plane`, `plane 2`,
    /// `clients` and the names of nodes.
    ///
    /// # Errors
    /// The words there are.
    pub(crate) fn parse(text: &str, nodes: &[NodeId], regions: &[String]) -> Result<Self, String> {
        let number = |word: &str| word.parse::<usize>().ok().filter(|n| *n > 0);
        let known = match text.split_once(' ') {
            Some(("secondary", n)) => number(n).map(Whom::Secondary),
            Some(("plane", n)) => number(n).filter(|n| *n <= PLANES).map(|n| Whom::Plane(n - 1)),
            Some(("region", "of primary")) => Some(Whom::PrimaryRegion),
            Some(("region", name)) => {
                regions.iter().any(|r| r == name).then(|| Whom::Region(name.to_owned()))
            }
            _ => match text {
                "primary" => Some(Whom::Primary),
                "former primary" => Some(Whom::FormerPrimary),
                "secondary" => Some(Whom::Secondary(1)),
                "secondaries" => Some(Whom::Secondaries),
                "confirming" => Some(Whom::Confirming),
                "permitted" => Some(Whom::Permitted),
                "witnesses" => Some(Whom::Witnesses),
                "others" => Some(Whom::Others),
                "most others" => Some(Whom::MostOthers),
                "powerless" => Some(Whom::Powerless),
                "all" => Some(Whom::All),
                "plane" => Some(Whom::Plane(0)),
                "clients" => Some(Whom::Clients),
                name => nodes.iter().find(|n| n.as_str() == name).cloned().map(Whom::Node),
            },
        };
        known.ok_or_else(|| {
            let names: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
            format!(
                "expected primary, former primary, secondary, secondary 2, secondaries, \
                 confirming, permitted, witnesses, others, most others, powerless, all, region of \
                 primary, region NAME ({}), plane, plane 2, clients or a node ({})",
                regions.join(", "),
                names.join(", ")
            )
        })
    }
}

/// A failure, a repair or an operator action.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Fault {
    /// kill -9 of the database.
    KillDatabase(Vec<Whom>),
    /// The database runs but does not respond.
    HangDatabase(Vec<Whom>),
    /// A hung database responds again.
    ResumeDatabase(Vec<Whom>),
    /// kill -9 of the agent; its supervisor starts it again after two seconds.
    KillAgent(Vec<Whom>),
    /// The agent's process is stopped (SIGSTOP).
    FreezeAgent(Vec<Whom>),
    /// A frozen agent resumes.
    ThawAgent(Vec<Whom>),
    /// The whole host is paused.
    PauseHost(Vec<Whom>),
    /// The host is paused and its clock stops, like a suspended virtual machine.
    SuspendHost(Vec<Whom>),
    /// The host resumes and processes everything that arrived during the pause.
    ResumeHost(Vec<Whom>),
    /// The host loses its power.
    PowerOff(Vec<Whom>),
    /// The host is powered on again.
    PowerOn(Vec<Whom>),
    /// The host comes back with nothing on its disks.
    Reinstall(Vec<Whom>),
    /// Partitions the first group from the second; in both directions if true.
    Cut(Vec<Whom>, Vec<Whom>, bool),
    /// Every link works again.
    Heal,
    /// Degrades the links from the first group to the second: delay, then messages lost and
    /// duplicated per thousand.
    Degrade(Vec<Whom>, Vec<Whom>, Option<Span>, u64, u64),
    /// Sets the typical flush time.
    SlowDisk(Vec<Whom>, Span),
    /// No space is left.
    FillDisk(Vec<Whom>),
    /// The disk reports flushes that it only caches.
    LyingDisk(Vec<Whom>),
    /// What is read is not what was written.
    CorruptDisk(Vec<Whom>),
    /// Writing and flushing fail.
    BreakDisk(Vec<Whom>),
    /// Clears all disk faults.
    MendDisk(Vec<Whom>),
    /// kill -9 of the guard.
    KillGuard(Vec<Whom>),
    /// Kills the guard and prevents a new one from starting.
    NoGuard(Vec<Whom>),
    /// Allows a guard to start again.
    MendGuard(Vec<Whom>),
    /// The agent is replaced at once, under a running database.
    RestartAgent(Vec<Whom>),
    /// An operator promotes a standby manually.
    PromoteByHand(Vec<Whom>),
    /// An operator or a systemd unit starts a stopped database.
    StartByHand(Vec<Whom>),
    /// The data directory is replaced with other data.
    ReplaceData(Vec<Whom>, Replacement),
    /// The data directory is renamed under the running server.
    MoveData(Vec<Whom>),
    /// The data is on another volume from now on.
    MoveVolume(Vec<Whom>),
    /// An operator sets an unsafe value behind the agent's back (true), or restores it (false).
    Setting(Vec<Whom>, Setting, bool),
    /// kill -9 of a plane.
    KillPlane(usize),
    /// A plane starts.
    StartPlane(usize),
    /// A plane is paused.
    PausePlane(usize),
    /// A paused plane resumes.
    ResumePlane(usize),
    /// Changes `synchronous_standbys` in the cluster file, and restarts the agents and planes.
    Synchronous(usize),
    /// Sets the time between two writes; zero disables writes.
    Load(Span),
    /// Sessions commit without waiting for a standby.
    AsyncSessions(bool),
    /// Cancels the current waits for standbys. The commits are acknowledged anyway.
    CancelWaits,
    /// The operator requests and confirms a role change: optional target, and whether an unknown
    /// loss is accepted.
    Switchover(Option<Vec<Whom>>, bool),
    /// The operator moves traffic off these nodes of a multi-writer cluster.
    Drain(Vec<Whom>),
    /// The operator drains these hosts (true) or undrains them (false).
    Idle(Vec<Whom>, bool),
    /// The operator requests a restart of these standbys' servers.
    RestartServer(Vec<Whom>),
    /// The operator requests and confirms a failback.
    Failback,
    /// The operator requests that the former primary resume.
    Resume,
    /// The operator takes the first recovery option shown.
    RecoveryOption,
    /// The operator adds, removes or readmits a node.
    Node(Membership, Vec<Whom>),
    /// The operator dismisses the pending plan.
    Dismiss,
    /// The operator resets the cooldown, rate limit and crash-loop counters.
    Acknowledge,
    /// The operator suspends automatic role changes for this long; `None` ends the hold.
    Hold(Option<Span>),
    /// The operator requests a verification of the current state.
    Verify,
    /// Two operators remove these voters, attesting that they are powered off.
    Override(Vec<Whom>),
    /// Two operators sign that this node's data is the authoritative history.
    History(Vec<Whom>),
    /// The fleet guard suspects the observer for this reason; an empty string clears the suspicion.
    FleetSuspects(String),
    /// This user sends a request without permission; true if the identity is unknown.
    RefusedRequest(String, bool),
    /// Sets how long the operator takes to confirm plans; `None` if no operator is present.
    Operator(Option<Span>),
}

/// A change to the voter set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Membership {
    /// The node becomes a voter.
    Add,
    /// The node stops being a voter.
    Remove,
    /// The node's new incarnation replaces its old one.
    Readmit,
}

/// Time that the supervisor takes to restart a killed agent.
pub(crate) const SUPERVISOR: Span = Span::secs(2);

impl Fault {
    /// The targets of a fault that has no effect unless it matches a host.
    fn hosts(&self) -> Option<&[Whom]> {
        match self {
            Fault::KillDatabase(w)
            | Fault::HangDatabase(w)
            | Fault::KillAgent(w)
            | Fault::FreezeAgent(w)
            | Fault::PauseHost(w)
            | Fault::SuspendHost(w)
            | Fault::BreakDisk(w)
            | Fault::KillGuard(w)
            | Fault::NoGuard(w)
            | Fault::RestartAgent(w)
            | Fault::PromoteByHand(w)
            | Fault::StartByHand(w)
            | Fault::ReplaceData(w, _)
            | Fault::MoveData(w)
            | Fault::MoveVolume(w)
            | Fault::Setting(w, _, _)
            | Fault::PowerOff(w)
            | Fault::Reinstall(w)
            | Fault::SlowDisk(w, _)
            | Fault::FillDisk(w)
            | Fault::LyingDisk(w)
            | Fault::CorruptDisk(w)
            | Fault::Drain(w)
            | Fault::Idle(w, _)
            | Fault::RestartServer(w)
            | Fault::Node(_, w)
            | Fault::Override(w)
            | Fault::History(w)
            | Fault::Switchover(Some(w), _) => Some(w),
            _ => None,
        }
    }
}

impl World {
    /// The network endpoints that these selectors currently match.
    pub(crate) fn places(&self, whom: &[Whom]) -> Vec<usize> {
        let mut places: Vec<usize> = whom.iter().flat_map(|w| self.places_of(w)).collect();
        places.sort_unstable();
        places.dedup();
        places
    }

    fn places_of(&self, whom: &Whom) -> Vec<usize> {
        let primary = self.primary();
        let data = |i: &usize| self.hosts[*i].node.role != Role::Witness;
        let all = 0..self.hosts.len();
        let secondaries = || all.clone().filter(|i| Some(*i) != primary).filter(data);
        match whom {
            Whom::Primary => primary.into_iter().collect(),
            Whom::FormerPrimary => self.first.into_iter().collect(),
            Whom::Confirming => {
                secondaries().take(self.cluster.synchronous_standbys.max(1)).collect()
            }
            Whom::Permitted => all.filter(data).filter(|i| self.may_hold(*i)).collect(),
            Whom::MostOthers => {
                let others: Vec<usize> = all.clone().filter(|i| Some(*i) != primary).collect();
                let spared = (self.hosts.len() / 2).saturating_sub(1).min(others.len());
                others[spared..].to_vec()
            }
            Whom::Powerless => all.filter(|i| !self.hosts[*i].up).collect(),
            Whom::PrimaryRegion => {
                let region = primary.map(|p| &self.hosts[p].node.region);
                all.filter(|i| Some(&self.hosts[*i].node.region) == region).collect()
            }
            Whom::Secondary(n) => secondaries().nth(n - 1).into_iter().collect(),
            Whom::Secondaries => secondaries().collect(),
            Whom::Witnesses => all.filter(|i| !data(i)).collect(),
            Whom::Others => all.filter(|i| Some(*i) != primary).collect(),
            Whom::All => all.collect(),
            Whom::Region(name) => all.filter(|i| self.hosts[*i].node.region == *name).collect(),
            Whom::Node(node) => self.index(node).into_iter().collect(),
            Whom::Plane(n) => vec![self.plane_place(*n)],
            Whom::Clients => vec![self.client_place()],
        }
    }

    /// The current primary, or else the most recent one.
    pub(crate) fn primary(&self) -> Option<usize> {
        let writable = (0..self.hosts.len())
            .filter(|i| self.hosts[*i].db.primary && !self.hosts[*i].db.is_manual)
            .max_by_key(|i| self.hosts[*i].db.history.timeline);
        writable.or_else(|| {
            let last =
                self.hosts.iter().filter_map(|h| h.record.last_won()).max_by_key(|w| w.epoch)?;
            self.index(&last.holder.node)
        })
    }

    pub(crate) fn perform_script(&mut self, line: usize) {
        if let Some(fault) = self.script.get(line).cloned() {
            if fault
                .hosts()
                .is_some_and(|whom| !self.places(whom).into_iter().any(|p| p < self.hosts.len()))
            {
                self.unplayed.push(format!(
                    "event {}: {}: matches no node of this cluster",
                    line + 1,
                    self.describe(&fault)
                ));
            }
            self.inject(&fault);
        }
    }

    /// Applies a fault and adds it to the event log.
    #[expect(clippy::too_many_lines, reason = "one short arm for each variant")]
    pub(crate) fn inject(&mut self, fault: &Fault) {
        let text = self.describe(fault);
        self.fact("script", 0, text);
        match fault {
            Fault::KillDatabase(whom) => self.on_hosts(whom, Self::kill_database),
            Fault::HangDatabase(whom) => {
                self.on_hosts(whom, |w, h| w.hosts[h].db.hung = w.hosts[h].db.running)
            }
            Fault::ResumeDatabase(whom) => self.on_hosts(whom, Self::resume_database),
            Fault::KillAgent(whom) => self.on_hosts(whom, Self::kill_agent),
            Fault::FreezeAgent(whom) => self.on_hosts(whom, Self::freeze_agent),
            Fault::ThawAgent(whom) => self.on_hosts(whom, Self::thaw_agent),
            Fault::PauseHost(whom) => self.on_hosts(whom, Self::pause_host),
            Fault::SuspendHost(whom) => self.on_hosts(whom, Self::suspend_host),
            Fault::ResumeHost(whom) => self.on_hosts(whom, Self::resume_host),
            Fault::PowerOff(whom) => self.on_hosts(whom, Self::power_off),
            Fault::PowerOn(whom) => self.on_hosts(whom, Self::power_on),
            Fault::Reinstall(whom) => self.on_hosts(whom, Self::reinstall_and_boot),
            Fault::Cut(from, to, both) => {
                for (a, b) in self.links(from, to) {
                    self.net.link(a, b).cut = true;
                    if *both {
                        self.net.link(b, a).cut = true;
                    }
                }
            }
            Fault::Heal => self
                .net
                .each()
                .for_each(|(_, _, link)| (link.cut, link.loss, link.twice) = (false, 0, 0)),
            Fault::Degrade(from, to, delay, loss, twice) => {
                for (a, b) in self.links(from, to) {
                    let link = self.net.link(a, b);
                    (link.delay, link.loss, link.twice) =
                        (delay.unwrap_or(link.delay), *loss, *twice);
                }
            }
            Fault::SlowDisk(whom, flush) => {
                self.on_hosts(whom, |w, h| w.hosts[h].disk.flush = *flush)
            }
            Fault::FillDisk(whom) => self.on_hosts(whom, |w, h| w.hosts[h].disk.full = true),
            Fault::LyingDisk(whom) => {
                // Such a disk voids the guarantees, so they are not checked from here on.
                self.oracle.forgiven = true;
                self.on_hosts(whom, |w, h| w.hosts[h].disk.lies = true);
            }
            Fault::CorruptDisk(whom) => self.on_hosts(whom, |w, h| w.hosts[h].disk.corrupt = true),
            Fault::MendDisk(whom) => self.on_hosts(whom, Self::repair_disk),
            Fault::BreakDisk(whom) => self.on_hosts(whom, |w, h| w.hosts[h].disk.broken = true),
            Fault::KillGuard(whom) => self.on_hosts(whom, Self::guard_dies),
            Fault::NoGuard(whom) => {
                for host in self.hosts_of(whom) {
                    self.hosts[host].can_guard = false;
                    self.guard_dies(host);
                }
            }
            Fault::MendGuard(whom) => self.on_hosts(whom, |w, h| w.hosts[h].can_guard = true),
            Fault::RestartAgent(whom) => self.on_hosts(whom, Self::restart_agent),
            Fault::PromoteByHand(whom) => self.on_hosts(whom, Self::promote_manually),
            Fault::StartByHand(whom) => self.on_hosts(whom, Self::start_manually),
            Fault::ReplaceData(whom, with) => self.on_hosts(whom, |w, h| w.replace_data(h, *with)),
            Fault::MoveData(whom) => self.on_hosts(whom, Self::move_data_away),
            Fault::MoveVolume(whom) => self.on_hosts(whom, Self::move_volume),
            Fault::Setting(whom, setting, wrong) => {
                self.on_hosts(whom, |w, h| w.set_wrong(h, *setting, *wrong))
            }
            Fault::KillPlane(plane) => self.kill_plane(*plane),
            Fault::StartPlane(plane) => self.start_plane(*plane),
            Fault::PausePlane(plane) => self.pause_plane(*plane, true),
            Fault::ResumePlane(plane) => self.pause_plane(*plane, false),
            Fault::Synchronous(k) => self.set_synchronous_standbys(*k),
            Fault::Load(interval) => {
                let stood = self.client.interval == Span::ZERO;
                self.client.interval = *interval;
                if stood && *interval > Span::ZERO {
                    self.after(*interval, Event::Client);
                }
            }
            Fault::AsyncSessions(on) => {
                for host in &mut self.hosts {
                    host.db.asynchronous = *on;
                    host.db.cancelled += u32::from(*on && host.db.primary);
                }
            }
            Fault::CancelWaits => self.cancel_waits(),
            Fault::Switchover(to, accept) => {
                let to = to.as_ref().and_then(|w| self.places(w).first().map(|i| self.name(*i)));
                self.operator_proposes(Proposal {
                    to,
                    accept_unknown_loss: *accept,
                    ..Proposal::default()
                });
            }
            Fault::Idle(whom, is_idle) => {
                for host in self.hosts_of(whom) {
                    let reason = is_idle.then(|| "simulated".into());
                    self.operator_requests(OperatorRequest::Drain {
                        node: self.name(host),
                        reason,
                    });
                }
            }
            Fault::RestartServer(whom) => {
                for host in self.hosts_of(whom) {
                    let node = self.name(host);
                    let reason = "simulated".into();
                    self.operator_requests(OperatorRequest::Restart { node, reason });
                }
            }
            Fault::Drain(whom) => {
                let away = self.hosts_of(whom).into_iter().map(|h| self.name(h)).collect();
                self.operator_proposes(Proposal { away, ..Proposal::default() });
            }
            Fault::Resume => {
                self.operator_proposes(Proposal { resume: true, ..Proposal::default() })
            }
            Fault::RecoveryOption => {
                let _ = self.operator_takes_recovery_option(0);
            }
            Fault::Failback => {
                self.operator_proposes(Proposal { failback: true, ..Proposal::default() })
            }
            Fault::Node(what, whom) => {
                self.on_hosts(whom, |w, h| w.operator_changes_voters(*what, h))
            }
            Fault::Dismiss => self.operator_dismisses(),
            Fault::Hold(lasts) => {
                let lasts = *lasts;
                let reason = "simulated".into();
                self.operator_requests(OperatorRequest::Hold { lasts, reason });
            }
            Fault::Acknowledge => {
                self.operator_requests(OperatorRequest::Acknowledge { reason: "simulated".into() })
            }
            Fault::Verify => {
                self.verify_asked_at = Some(self.now);
                self.operator_requests(OperatorRequest::Verify { reason: "simulated".into() });
            }
            Fault::Override(whom) => {
                let gone = self.hosts_of(whom);
                self.operators_override(&gone);
            }
            Fault::History(whom) => {
                for host in self.hosts_of(whom) {
                    self.operators_sign_history(host);
                }
            }
            Fault::FleetSuspects(why) => {
                (0..PLANES).for_each(|p| self.plane_input(p, Input::Fleet(why.clone())))
            }
            Fault::RefusedRequest(who, unknown_identity) => {
                let refused = RefusedRequest {
                    who: who.clone(),
                    unknown_identity: *unknown_identity,
                    asked: "a plan".into(),
                    why: "not permitted by the allowlist".into(),
                };
                (0..PLANES).for_each(|p| self.plane_input(p, Input::Refused(refused.clone())));
            }
            Fault::Operator(after) => self.approve_after = *after,
        }
    }

    fn resume_database(&mut self, host: usize) {
        self.hosts[host].db.hung = false;
        self.flush(host);
    }

    fn kill_agent(&mut self, host: usize) {
        self.hosts[host].agent = None;
        self.hosts[host].inbox.clear();
        self.note_unfenceable(host);
        self.after(SUPERVISOR, Event::AgentStart { host });
    }

    fn freeze_agent(&mut self, host: usize) {
        self.hosts[host].frozen = true;
        self.note_unfenceable(host);
    }

    fn thaw_agent(&mut self, host: usize) {
        self.hosts[host].frozen = false;
        if self.hosts[host].db.is_manual {
            self.hosts[host].manual_change_at = self.now;
        }
        let inbox = std::mem::take(&mut self.hosts[host].inbox);
        self.wake_up(inbox);
    }

    fn pause_host(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        here.paused = here.paused.or(Some(self.now));
        self.note_unfenceable(host);
    }

    fn suspend_host(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        here.paused = here.paused.or(Some(self.now));
        here.clock_stopped = here.clock_stopped.or(Some(self.now));
        self.note_unfenceable(host);
    }

    fn resume_host(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        // No health check could run during the pause.
        if let Some(since) = here.paused.take() {
            here.db.wrong.stood_still(since, self.now);
        }
        here.catch_up(self.now);
        if here.db.is_manual {
            here.manual_change_at = self.now;
        }
        let backlog = std::mem::take(&mut here.backlog);
        self.wake_up(backlog);
    }

    fn repair_disk(&mut self, host: usize) {
        let disk = &mut self.hosts[host].disk;
        (disk.full, disk.lies) = (false, false);
        (disk.corrupt, disk.broken) = (false, false);
        disk.flush = disk.flush.min(Span::millis(2));
    }

    fn reinstall_and_boot(&mut self, host: usize) {
        self.power_off(host);
        self.reinstall(host);
        self.power_on(host);
    }

    /// Changes `cluster.yaml`, and restarts every process that can be restarted.
    fn set_synchronous_standbys(&mut self, k: usize) {
        let cluster = Cluster { synchronous_standbys: k, ..(*self.cluster).clone() };
        self.cluster = Rc::new(cluster);
        for host in 0..self.hosts.len() {
            if self.hosts[host].answers() && !self.hosts[host].frozen {
                self.restart_agent(host);
            }
        }
        for plane in 0..PLANES {
            if self.planes[plane].is_up() && !self.planes[plane].is_paused() {
                self.kill_plane(plane);
                self.start_plane(plane);
            }
        }
    }

    fn hosts_of(&self, whom: &[Whom]) -> Vec<usize> {
        self.places(whom).into_iter().filter(|place| *place < self.hosts.len()).collect()
    }

    fn on_hosts(&mut self, whom: &[Whom], mut act: impl FnMut(&mut Self, usize)) {
        self.hosts_of(whom).into_iter().for_each(|host| act(self, host));
    }

    /// Every link from one group of places to another.
    fn links(&self, from: &[Whom], to: &[Whom]) -> Vec<(usize, usize)> {
        let (from, to) = (self.places(from), self.places(to));
        let pairs = from.iter().flat_map(|a| to.iter().map(move |b| (*a, *b)));
        pairs.filter(|(a, b)| a != b).collect()
    }

    /// Redelivers events after a pause. Processes resume in any order, but each receives its own
    /// events in order.
    fn wake_up(&mut self, events: Vec<Event>) {
        let guard = self.random.span(Span::ZERO, Span::millis(20));
        let rest = self.random.span(Span::ZERO, Span::millis(20));
        for event in events {
            let fences = matches!(event, Event::Guard { .. } | Event::SelfFence { .. });
            let after = if fences { guard } else { rest };
            self.after(after, event);
        }
    }

    fn power_off(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        let durable = here.durable_log;
        // The agent starts every server with fsync on its command line. If a server was run
        // manually without it, writes acknowledged before the next health check are exempt from the
        // data-loss checks.
        let unseen = here.db.wrong.fsync.is_some_and(|at| self.now.since(at) < UNSEEN_MAX);
        here.clock_stopped = None;
        (here.loose, here.bare_since) = (false, None);
        here.db.lose_power(durable);
        here.record = here.durable_record.clone();
        (here.up, here.paused, here.frozen, here.agent, here.guard) =
            (false, None, false, None, None);
        here.backlog.clear();
        here.inbox.clear();
        if unseen {
            self.oracle.excuse(&self.hosts[host].db);
        }
    }

    fn power_on(&mut self, host: usize) {
        if !self.hosts[host].up {
            self.hosts[host].up = true;
            let after = self.random.span(Span::millis(200), Span::secs(2));
            self.after(after, Event::AgentStart { host });
        }
    }

    fn reinstall(&mut self, host: usize) {
        self.forget_votes(host);
        let here = &mut self.hosts[host];
        here.db = crate::node::database::Database::empty();
        here.durable_log = quorate_model::Lsn(0);
        here.rogue = false;
        // Once every disk has been wiped, no node can know that anything was ever written.
        self.oracle.forgiven |= self.hosts.iter().all(|h| h.record.voters.is_none());
        self.note_all_gone();
    }

    /// A new incarnation, with an empty record.
    pub(crate) fn forget_votes(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        let count = here
            .record
            .me
            .incarnation
            .as_str()
            .rsplit_once('-')
            .and_then(|(_, n)| n.parse::<u64>().ok())
            .unwrap_or(1)
            + 1;
        let me = Member {
            node: here.node.node_id.clone(),
            incarnation: Incarnation::new(format!("{}-{count}", here.node.node_id)),
        };
        here.record = VoterRecord::new(me);
        here.durable_record = here.record.clone();
    }

    fn cancel_waits(&mut self) {
        for host in 0..self.hosts.len() {
            let here = &mut self.hosts[host];
            // Waits cannot be cancelled on a paused host or in a hung server.
            if here.paused.is_some() || here.db.is_unresponsive() {
                continue;
            }
            let db = &mut here.db;
            let waiting: Vec<_> =
                db.waiting.iter().copied().filter(|w| w.end <= db.flushed && db.primary).collect();
            db.waiting.retain(|w| w.end > db.flushed);
            db.cancelled += u32::try_from(waiting.len()).unwrap_or(u32::MAX);
            let message = Reported { waited: false, named: true };
            for commit in waiting {
                self.acknowledge(host, commit, message);
                self.tell_client(host, commit.write, true);
            }
        }
    }

    fn names(&self, whom: &[Whom]) -> String {
        let name = |place: usize| match place.checked_sub(self.hosts.len()) {
            None => self.name(place).as_str().to_owned(),
            Some(n) if n < PLANES => format!("plane {}", n + 1),
            Some(_) => "clients".into(),
        };
        self.places(whom).into_iter().map(name).collect::<Vec<_>>().join(", ")
    }

    #[expect(clippy::too_many_lines, reason = "one short arm for each variant")]
    fn describe(&self, fault: &Fault) -> String {
        let n = |whom: &[Whom]| self.names(whom);
        match fault {
            Fault::KillDatabase(w) => format!("the database of {} is killed", n(w)),
            Fault::HangDatabase(w) => format!("the database of {} hangs", n(w)),
            Fault::ResumeDatabase(w) => format!("the database of {} responds again", n(w)),
            Fault::KillAgent(w) => format!("the agent of {} is killed", n(w)),
            Fault::FreezeAgent(w) => format!("the agent of {} is frozen", n(w)),
            Fault::ThawAgent(w) => format!("the agent of {} resumes", n(w)),
            Fault::PauseHost(w) => format!("the host of {} is paused", n(w)),
            Fault::SuspendHost(w) => {
                format!("the host of {} is paused and its clock stops", n(w))
            }
            Fault::ResumeHost(w) => format!("the host of {} resumes", n(w)),
            Fault::PowerOff(w) => format!("{} loses power", n(w)),
            Fault::PowerOn(w) => format!("{} is powered on", n(w)),
            Fault::Reinstall(w) => format!("{} is reinstalled with empty disks", n(w)),
            Fault::Cut(from, to, both) => format!(
                "network partition from {} to {}{}",
                n(from),
                n(to),
                if *both { ", in both directions" } else { "" }
            ),
            Fault::Heal => "the network is restored".into(),
            Fault::Degrade(from, to, delay, loss, twice) => {
                let delay = delay.map_or(String::new(), |d| format!(", {d} each way"));
                format!("from {} to {}: {loss} ‰ lost, {twice} ‰ duplicated{delay}", n(from), n(to))
            }
            Fault::SlowDisk(w, flush) => format!("a disk flush on {} takes {flush}", n(w)),
            Fault::FillDisk(w) => format!("the disk of {} is full", n(w)),
            Fault::LyingDisk(w) => format!("the disk of {} reports flushes without writing", n(w)),
            Fault::CorruptDisk(w) => {
                format!("the disk of {} returns corrupt data", n(w))
            }
            Fault::BreakDisk(w) => format!("the disk of {} fails to write", n(w)),
            Fault::MendDisk(w) => format!("the disk of {} is repaired", n(w)),
            Fault::KillGuard(w) => format!("the guard of {} is killed", n(w)),
            Fault::NoGuard(w) => format!("the guard of {} is killed and cannot restart", n(w)),
            Fault::MendGuard(w) => format!("the guard of {} can start again", n(w)),
            Fault::RestartAgent(w) => format!("the agent of {} is restarted", n(w)),
            Fault::PromoteByHand(w) => format!("an operator manually promotes {}", n(w)),
            Fault::StartByHand(w) => {
                format!("an operator manually starts the database of {}", n(w))
            }
            Fault::ReplaceData(w, Replacement::OtherCluster) => {
                format!("the data of {} is replaced with another cluster's", n(w))
            }
            Fault::ReplaceData(w, Replacement::OlderBackup) => {
                format!("the data of {} is replaced with an older copy", n(w))
            }
            Fault::ReplaceData(w, Replacement::OlderHost) => {
                format!("the whole host of {} is restored from an older copy", n(w))
            }
            Fault::ReplaceData(w, Replacement::RunByHand) => {
                format!("the data of {} is replaced with a copy that was run manually", n(w))
            }
            Fault::MoveData(w) => format!("the data directory of {} is moved away", n(w)),
            Fault::MoveVolume(w) => format!("the data of {} is moved to another volume", n(w)),
            Fault::Setting(w, setting, true) => {
                format!("an operator sets an unsafe {} on {}", setting.name(), n(w))
            }
            Fault::Setting(w, setting, false) => {
                format!("an operator restores {} on {}", setting.name(), n(w))
            }
            Fault::KillPlane(p) => format!("plane {} is killed", p + 1),
            Fault::StartPlane(p) => format!("plane {} starts", p + 1),
            Fault::PausePlane(p) => format!("plane {} is paused", p + 1),
            Fault::ResumePlane(p) => format!("plane {} resumes", p + 1),
            Fault::Synchronous(k) => {
                format!("synchronous_standbys is set to {k} in the cluster file")
            }
            Fault::Load(Span::ZERO) => "the clients stop writing".into(),
            Fault::Load(interval) => format!("the clients write every {interval}"),
            Fault::AsyncSessions(on) => format!(
                "sessions commit {} waiting for standbys",
                if *on { "without" } else { "after" }
            ),
            Fault::CancelWaits => "waits for standbys are cancelled".into(),
            Fault::Switchover(to, accept) => {
                let to = to.as_ref().map_or("the best node".to_owned(), |w| n(w));
                format!(
                    "an operator requests a role change to {to}{}",
                    if *accept { " and accepts unknown data loss" } else { "" }
                )
            }
            Fault::Node(Membership::Add, w) => format!("an operator adds {} to the voters", n(w)),
            Fault::Node(Membership::Remove, w) => {
                format!("an operator removes {} from the voters", n(w))
            }
            Fault::Node(Membership::Readmit, w) => format!("an operator readmits {}", n(w)),
            Fault::Drain(w) => format!("an operator moves traffic off {}", n(w)),
            Fault::Idle(w, true) => format!("an operator drains {}", n(w)),
            Fault::Idle(w, false) => format!("an operator undrains {}", n(w)),
            Fault::RestartServer(w) => format!("an operator restarts the server of {}", n(w)),
            Fault::Failback => "an operator requests a failback".into(),
            Fault::Resume => "an operator requests that the former primary resume".into(),
            Fault::RecoveryOption => "an operator takes the first recovery option".into(),
            Fault::Dismiss => "an operator dismisses the pending plan".into(),
            Fault::Acknowledge => "an operator acknowledges the incident".into(),
            Fault::Hold(Some(lasts)) => format!("an operator sets a hold for {lasts}"),
            Fault::Hold(None) => "an operator ends the hold".into(),
            Fault::Verify => "an operator requests a verification".into(),
            Fault::History(w) => {
                format!("two operators declare the history of {} authoritative", n(w))
            }
            Fault::Override(w) => format!("two operators remove {} as powered off", n(w)),
            Fault::FleetSuspects(why) if why.is_empty() => {
                "the fleet guard trusts the observer again".into()
            }
            Fault::FleetSuspects(why) => format!("the fleet guard suspects the observer: {why}"),
            Fault::RefusedRequest(who, _) => format!("{who} sends a request without permission"),
            Fault::Operator(Some(after)) => format!("an operator confirms plans after {after}"),
            Fault::Operator(None) => "no operator is present".into(),
        }
    }
}
