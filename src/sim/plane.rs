//! Simulated control planes around the production engine, the clients, and the operator.

use std::sync::Arc;

use quorate_control::{Answer, Controller, Saved, Setup};
use quorate_engine::{Decision, Effect, Engine, Input};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::command::{CommandReply, HistoryDeclaration, OverrideRequest, VoterRequest};
use quorate_model::observation::NodeReport;
use quorate_model::plan::{Approval, Plan, Proposal};
use quorate_model::record::Durable;
use quorate_model::request::OperatorRequest;
use quorate_model::{Digest, Member, NotDone, Span, Timestamp, VoterSet, WallTime};

use crate::net::Carries;
use crate::random::Random;
use crate::scenario::fault::Membership;
use crate::world::{Event, OPERATOR, SECOND, World};

/// Validity of the simulated operator's approvals, in milliseconds.
const APPROVAL_MS: i64 = 600_000;
/// After this long without a reply, a client abandons its write and tries another node.
const CLIENT_TIMEOUT: Span = Span::secs(1);

/// A control plane.
#[derive(Clone, Debug)]
pub(super) struct Plane {
    offset: u64,
    /// `None` while it is down.
    pub(super) controller: Option<Controller>,
    /// The state on the plane's disk.
    saved: Option<Saved>,
    pub(super) last: Timestamp,
    started: u64,
    paused: bool,
    wake: Timestamp,
    asked: Option<Digest>,
    /// Since when no database has accepted writes while this plane was running.
    pub(super) writerless_since: Option<Timestamp>,
    /// Since when the plane has predicted zero loss although only one host has some acknowledged
    /// write.
    pub(super) unbacked_since: Option<Timestamp>,
    /// Since when the plane has shown CRITICAL although a reachable primary acknowledges writes.
    pub(super) denied_since: Option<Timestamp>,
    /// Since when waiting has been the plane's only recovery option.
    pub(super) waits_since: Option<Timestamp>,
}

struct Kept(Timestamp);
impl Durable for Kept {
    fn at(&self) -> Timestamp {
        self.0
    }
}

impl Plane {
    pub(super) fn new(random: &mut Random) -> Self {
        let offset = 1_000_000_000_000 + random.below(1_000_000_000_000);
        let last = Timestamp(0);
        Self {
            offset,
            controller: None,
            saved: None,
            last,
            started: 0,
            paused: false,
            wake: Timestamp(0),
            asked: None,
            writerless_since: None,
            unbacked_since: None,
            denied_since: None,
            waits_since: None,
        }
    }
    pub(super) fn is_up(&self) -> bool {
        self.controller.is_some()
    }
    pub(super) fn engine(&self) -> Option<&Engine> {
        self.controller.as_ref().map(Controller::engine)
    }
    /// Replaces what is on its disk by what the JSON documents of that state read back as.
    #[cfg(test)]
    pub(super) fn reload_from_json(&mut self) {
        let documents = self.saved.as_ref().unwrap().documents();
        let find =
            |name: &str| Ok(documents.iter().find(|(n, _)| *n == name).map(|(_, d)| d.clone()));
        self.saved = Saved::load(find, |_, error| error).unwrap();
    }
    pub(super) fn is_paused(&self) -> bool {
        self.paused
    }
    fn clock(&mut self, now: Timestamp) -> Timestamp {
        self.last = Timestamp(self.offset + now.0).max(self.last + Span(1));
        self.last
    }
}

impl World {
    pub(super) fn start_plane(&mut self, plane: usize) {
        let wall = self.wall();
        let world_now = self.now;
        let here = &mut self.planes[plane];
        let now = here.clock(world_now);
        here.started += 1;
        here.paused = false;
        let setup = Setup {
            cluster: (*self.cluster).clone(),
            policy: (*self.policy).clone(),
            allowlist: Arc::clone(&self.allowlist),
            library: Arc::clone(&self.library),
            sends_messages: self.sends_messages,
            jobs: Arc::clone(&self.jobs),
        };
        let (controller, decision) = Controller::start(setup, here.saved.clone(), now, wall);
        here.controller = Some(controller);
        self.apply_decision(plane, decision);
        self.schedule_plane(plane);
    }

    pub(super) fn kill_plane(&mut self, plane: usize) {
        self.planes[plane].controller = None;
    }

    pub(super) fn pause_plane(&mut self, plane: usize, paused: bool) {
        self.planes[plane].paused = paused;
        if !paused {
            self.schedule_plane(plane);
        }
    }

    fn schedule_plane(&mut self, plane: usize) {
        let here = &mut self.planes[plane];
        let Some(controller) = &here.controller else { return };
        let at = Timestamp(controller.next_wakeup().0.saturating_sub(here.offset))
            .max(self.now + Span(100_000));
        here.wake = at;
        let started = here.started;
        self.queue.push(at, Event::PlaneWake { plane, started });
    }

    pub(super) fn plane_wakes(&mut self, plane: usize, started: u64) {
        let here = &self.planes[plane];
        if here.started == started && here.wake == self.now {
            self.plane_step(plane, |controller, now, wall| ((), controller.wake(now, wall)));
        }
    }

    pub(super) fn plane_receives_report(&mut self, plane: usize, report: NodeReport) {
        self.plane_input(plane, Input::Report(Box::new(report)));
    }

    pub(super) fn plane_receives_reply(&mut self, plane: usize, from: usize, reply: CommandReply) {
        let node = self.name(from);
        self.plane_input(plane, Input::Reply { node, reply });
    }

    pub(super) fn plane_input(&mut self, plane: usize, input: Input) {
        self.plane_step(plane, |controller, now, wall| {
            let mut decision = controller.input(now, wall, input);
            if controller.engine().next_wakeup().0 <= decision.at() {
                decision.append(controller.input(now, wall, Input::Wakeup));
            }
            ((), decision)
        });
    }

    /// A user's request, through the same entry as the gRPC server's.
    pub(super) fn plane_request(
        &mut self,
        plane: usize,
        who: &str,
        request: &CallRequest,
    ) -> Result<CallReply, NotDone> {
        match self
            .plane_step(plane, |controller, now, wall| controller.request(now, wall, who, request))
        {
            Some(Answer::Reply(CallReply::Refused(refusal))) => Err(refusal),
            Some(Answer::Reply(reply)) => Ok(reply),
            Some(Answer::Denied(why)) => Err(NotDone::new("role", why)),
            Some(Answer::Permitted) => Err(NotDone::new("plane", "a simulated plane has no store")),
            None => Err(NotDone::new("plane", "the control plane does not respond")),
        }
    }

    /// One call of a plane's controller; `None` if the plane is down or paused.
    pub(super) fn plane_step<T>(
        &mut self,
        plane: usize,
        call: impl FnOnce(&mut Controller, Timestamp, WallTime) -> (T, Decision),
    ) -> Option<T> {
        let wall = self.wall();
        let world_now = self.now;
        let here = &mut self.planes[plane];
        if here.paused || !here.is_up() {
            return None;
        }
        let now = here.clock(world_now);
        let controller = here.controller.as_mut()?;
        let before = controller.next_wakeup();
        let (result, decision) = call(controller, now, wall);
        let engine = controller.engine();
        assert!(engine.next_wakeup().0 >= engine.snapshot().at, "a wake-up moves its deadline");
        let moved = controller.next_wakeup() != before;
        self.apply_decision(plane, decision);
        if moved {
            self.schedule_plane(plane);
        }
        Some(result)
    }

    /// Persists a decision, then sends its commands.
    fn apply_decision(&mut self, plane: usize, decision: Decision) {
        if decision.is_empty() {
            return;
        }
        let here = &mut self.planes[plane];
        here.saved = here.controller.as_ref().map(Controller::saved);
        if self.keep_facts {
            for record in decision.records() {
                self.fact(
                    if plane == 0 { "plane" } else { "plane 2" },
                    record.rule,
                    record.text.clone(),
                );
            }
        }
        self.records.extend(decision.records().iter().map(|r| (plane, r.clone())));
        let kept = Kept(decision.at());
        for effect in decision.release(&kept) {
            let Effect::Command { node, command } = effect else { continue };
            let Some(to) = self.index(&node) else { continue };
            let place = self.plane_place(plane);
            if let Some(at) = self.net.stream(self.now, &mut self.random, place, to, Carries::Calls)
            {
                // A millisecond for the plane's own disk.
                self.queue.push(at + Span::millis(1), Event::Command { to, plane, command });
            }
        }
        self.schedule_approval(plane);
    }

    /// Schedules the operator's approval of a newly pending plan.
    fn schedule_approval(&mut self, plane: usize) {
        let Some(after) = self.approve_after else { return };
        let here = &mut self.planes[plane];
        let pending =
            here.engine().and_then(|e| e.snapshot().pending.as_ref()).map(|p| p.digest.clone());
        if pending.is_some() && pending != here.asked {
            here.asked.clone_from(&pending);
            if let Some(digest) = pending {
                self.after(after, Event::Approve { plane, digest });
            }
        }
    }

    pub(super) fn operator_approves(&mut self, plane: usize, digest: &Digest) {
        let nonce = u128::from(self.now.0).to_be_bytes();
        let expires = WallTime(self.wall().0 + APPROVAL_MS);
        let Some(engine) = self.planes[plane].engine() else { return };
        let Some(pending) = engine.snapshot().pending.as_ref().filter(|p| p.digest == *digest)
        else {
            return;
        };
        let demoted = pending.plan.demoted().map_or(String::new(), |n| n.as_str().to_owned());
        let approval =
            self.keys[0].approve_with(digest.clone(), OPERATOR, "simulated", expires, nonce);
        let request = OperatorRequest::Execute { plan: digest.clone(), demoted, approval };
        let _ = self.operator_sends(plane, request);
    }

    /// The operator requests a plan and confirms it, by default one second later.
    pub(super) fn operator_proposes(&mut self, proposal: Proposal) {
        let before = self.approve_after;
        self.approve_after = Some(before.unwrap_or(Span::secs(1)));
        self.operator_requests(OperatorRequest::Propose(Proposal {
            reason: "simulated".into(),
            ..proposal
        }));
        self.approve_after = before;
    }

    /// Sends a request as the simulated operator. A refusal is added to the event log.
    fn operator_sends(
        &mut self,
        plane: usize,
        request: OperatorRequest,
    ) -> Result<CallReply, NotDone> {
        let reply = self.plane_request(plane, OPERATOR, &CallRequest::Operate(request));
        reply.inspect_err(|refusal| self.fact(OPERATOR, 0, refusal.to_string()))
    }

    /// The plan that the operator's proposal yields.
    ///
    /// # Errors
    /// The reason why no plan was made.
    pub(super) fn operator_plans(
        &mut self,
        plane: usize,
        request: OperatorRequest,
    ) -> Result<Plan, String> {
        match self.operator_sends(plane, request).map_err(|refusal| refusal.why)? {
            CallReply::Plan { plan, .. } => Ok(*plan),
            _ => Err("the request did not produce a plan".into()),
        }
    }

    /// The last finished role change, according to the first running plane.
    pub(super) fn last_run(&self) -> Option<quorate_model::view::RunView> {
        self.planes.iter().find_map(|p| p.engine()).and_then(|e| e.snapshot().last_run.clone())
    }

    /// The operator requests a role change and confirms it immediately. Returns the plan's number.
    ///
    /// # Errors
    /// The reason why no matching plan was made.
    pub(super) fn operator_changes_primary(
        &mut self,
        shown: &quorate_engine::evacuation::Move,
    ) -> Result<u64, String> {
        let instruction = shown.request("rehearsal");
        let plane = (0..self.planes.len())
            .find(|p| self.planes[*p].is_up())
            .ok_or("no control plane is running")?;
        let plan = self.operator_plans(plane, instruction)?;
        quorate_engine::evacuation::still_fits(shown, &plan)?;
        let (number, digest) = (plan.number, plan.digest());
        self.operator_approves(plane, &digest);
        Ok(number)
    }

    pub(super) fn operator_requests(&mut self, request: OperatorRequest) {
        if let Some(plane) = (0..self.planes.len()).find(|p| self.planes[*p].is_up()) {
            let _ = self.operator_sends(plane, request);
        }
    }

    pub(super) fn operator_dismisses(&mut self) {
        let pending = self
            .planes
            .iter()
            .filter_map(|p| p.engine())
            .find_map(|e| e.snapshot().pending.as_ref());
        if let Some(plan) = pending.map(|p| p.digest.clone()) {
            self.operator_requests(OperatorRequest::Dismiss { plan, reason: "simulated".into() });
        }
    }

    /// Two operators attest that these hosts are powered off.
    pub(super) fn operators_override(&mut self, gone: &[usize]) {
        let newest = self
            .hosts
            .iter()
            .filter(|h| h.up)
            .filter_map(|h| h.record.voters.as_ref())
            .max_by_key(|v| v.version)
            .cloned();
        let Some(voters) = newest else { return };
        let named = |m: &&Member| gone.iter().any(|h| self.hosts[*h].node.node_id == m.node);
        let remove: Vec<Member> = voters.members.iter().filter(named).cloned().collect();
        let cluster = self.cluster.cluster_id.clone();
        let members = voters.members.iter().filter(|m| !remove.contains(m)).cloned().collect();
        let Some(engine) = self.planes.iter().find_map(|p| p.engine()) else { return };
        let view = engine.view();
        let newest = view
            .nodes
            .iter()
            .filter_map(|n| n.report.as_ref())
            .map(|r| r.vote.epoch)
            .fold(view.epoch, std::cmp::max);
        let left = VoterSet { version: voters.override_version(newest), members };
        let instruction = OverrideRequest {
            cluster,
            left,
            remove,
            accept_unknown_loss: true,
            reason: "simulated".into(),
        };
        let approvals = self.signed_by_both(&instruction.digest());
        self.operator_requests(OperatorRequest::Override { instruction, approvals });
    }

    /// The signatures of both operators, each with their own key.
    pub(super) fn signed_by_both(&self, digest: &Digest) -> Vec<Approval> {
        let nonce = u128::from(self.now.0).to_be_bytes();
        let expires = WallTime(self.wall().0 + APPROVAL_MS);
        let signers = [OPERATOR, SECOND].into_iter().zip(self.keys.iter());
        signers
            .map(|(who, key)| key.approve_with(digest.clone(), who, "simulated", expires, nonce))
            .collect()
    }

    /// Two operators sign that this node's data is the cluster's authoritative history.
    pub(super) fn operators_sign_history(&mut self, host: usize) {
        let here = &self.hosts[host];
        let Some(engine) = self.planes.iter().find_map(|p| p.engine()) else { return };
        let instruction = HistoryDeclaration {
            cluster: self.cluster.cluster_id.clone(),
            member: here.record.me.clone(),
            system: here.db.system,
            timeline: here.db.history.timeline,
            over: engine.view().last_epoch(),
            reason: "simulated".into(),
        };
        let approvals = self.signed_by_both(&instruction.digest());
        self.operator_requests(OperatorRequest::History { instruction, approvals });
    }

    /// The operator changes the voter set through the plane.
    pub(super) fn operator_changes_voters(&mut self, what: Membership, host: usize) {
        let Some(plane) = (0..self.planes.len()).find(|p| self.planes[*p].is_up()) else { return };
        let Some(engine) = self.planes[plane].engine() else { return };
        let view = engine.view();
        let node = view.nodes.iter().find(|n| Some(&n.node) == view.primary.as_ref());
        let Some(holder) = node.and_then(|n| n.report.as_ref()) else { return };
        let now = self.hosts[host].record.me.clone();
        let former = holder.vote.members.iter().find(|m| m.node == now.node).cloned();
        let (remove, add) = match what {
            Membership::Add => (None, Some(now)),
            Membership::Remove => (former, None),
            Membership::Readmit => (former.filter(|f| *f != now), Some(now)),
        };
        let from_version = holder.vote.voters_version;
        let instruction = VoterRequest {
            cluster: self.cluster.cluster_id.clone(),
            from_version,
            remove,
            add,
            reason: "simulated".into(),
        };
        let nonce = u128::from(self.now.0).to_be_bytes();
        let expires = WallTime(self.wall().0 + APPROVAL_MS);
        let approval =
            self.keys[0].approve_with(instruction.digest(), OPERATOR, "simulated", expires, nonce);
        self.operator_requests(OperatorRequest::Voters { instruction, approval });
    }

    pub(super) fn client_writes(&mut self) {
        let interval = self.client.interval;
        if interval == Span::ZERO {
            return;
        }
        let write = self.client.next;
        self.client.next += 1;
        let late = self
            .client
            .open
            .values()
            .next()
            .is_some_and(|sent| self.now.since(*sent) > CLIENT_TIMEOUT);
        if late {
            self.client.open.clear();
            if !self.has_several_writers() {
                self.next_target();
            }
        }
        let several = self.has_several_writers();
        let to = if several { self.routed() } else { Some(self.client.target) };
        let Some(to) = to else { return self.after(interval, Event::Client) };
        self.client.open.insert(write, self.now);
        let place = self.client_place();
        if let Some(at) = self.net.stream(self.now, &mut self.random, place, to, Carries::Calls)
            && self.hosts[to].up
        {
            self.queue.push(at, Event::Write { to, write });
        }
        self.after(interval, Event::Client);
    }

    fn next_target(&mut self) {
        let hosts = self.hosts.len();
        let data = |i: &usize| self.hosts[*i].node.role != quorate_model::topology::Role::Witness;
        let next = (1..=hosts).map(|step| (self.client.target + step) % hosts).find(data);
        self.client.target = next.unwrap_or(0);
    }

    pub(super) fn tell_client(&mut self, from: usize, write: u64, taken: bool) {
        let place = self.client_place();
        if let Some(at) = self.net.stream(self.now, &mut self.random, from, place, Carries::Calls) {
            self.queue.push(at, Event::Written { write, from, taken });
        }
    }

    pub(super) fn client_told(&mut self, write: u64, from: usize, taken: bool) {
        self.client.open.remove(&write);
        if !taken && from == self.client.target {
            self.next_target();
        }
    }
}
