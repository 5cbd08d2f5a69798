//! Passes input from peers, the plane and the adapter to the machine, and builds the agent's
//! report.

use quorate_access as access;
use quorate_adapter::acceptance::Acceptance;
use quorate_adapter::{PeerReport, Seen};
use quorate_config::AgentConfig;
use quorate_machine::Stakes;
use quorate_messages::{PeerMessage, PeerReply};
use quorate_model::Timestamp;
use quorate_model::avoidable_loss::UnloggedPolicy;
use quorate_model::command::{CommandReply, Instruction};
use quorate_model::database::Companion;
use quorate_model::observation::{NodeReport, Pids, VoteFacts};
use quorate_model::topology::Node;
use quorate_os as os;

use super::peers::Answered;
use super::shutdown::Leaving;
use super::{Agent, Request};
use crate::unmanaged::UnmanagedServer;

/// Asks the main loop to restart the server, and returns whether it agreed.
pub(super) async fn restart_standby(requests: &tokio::sync::mpsc::Sender<Request>) -> bool {
    let (answer, reply) = tokio::sync::oneshot::channel();
    let command = quorate_model::command::Command {
        id: "maintenance".into(),
        instruction: Instruction::Restart,
    };
    let _ = requests.send(Request::Instruction(command, answer)).await;
    reply.await.is_ok_and(|reply| reply.outcome.is_ok())
}

impl Agent {
    pub(super) fn request(&mut self, request: Request) {
        let now = os::now();
        match request {
            Request::Peer(message, _) if self.is_isolated() && message != PeerMessage::Hello => {}
            // A voter that cannot save its record does not reply, so it counts as unreachable.
            Request::Peer(
                PeerMessage::Renew(_)
                | PeerMessage::Ask(_)
                | PeerMessage::Claim(_)
                | PeerMessage::Change(_)
                | PeerMessage::Install(_),
                _,
            ) if !self.record.is_saved() => {}
            Request::Peer(PeerMessage::Install(_), _)
                if self.beside.as_ref().is_some_and(UnmanagedServer::blocks_bootstrap) => {}
            Request::Peer(message, answer) => {
                self.note_renewal_traffic(&message);
                if let PeerMessage::Renew(renew) = &message {
                    self.routers.send_modify(|facts| facts.note_renewal(renew));
                }
                let approved = self.approved(&message);
                let (output, mut reply) = self.machine.message(now, message, approved);
                if let PeerReply::Hello(hello) = &mut reply {
                    hello.report = self.shown.borrow().report.clone().map(Box::new);
                    if !self.record.is_saved() {
                        hello.rest_on(self.record.saved());
                    }
                }
                if self.perform(output) {
                    // The peer may have given up waiting.
                    let _ = answer.send(reply);
                }
            }
            Request::Attached { founding, protocol } => {
                self.machine.set_founding(founding);
                self.machine.note_plane_protocol(protocol);
            }
            Request::SendsUnlogged => {
                self.machine.note_sending(now);
                self.leaving.iter_mut().for_each(Leaving::extend_grace);
            }
            Request::Instruction(command, answer) => {
                self.asked.clone_from(&command.id);
                let authority = self.authority(&command.instruction);
                let outcome = self
                    .backup_command(&command.id, &command.instruction, &authority)
                    .or_else(|| self.logical.command(&command.instruction, &authority));
                if let Some(outcome) =
                    outcome.or_else(|| self.maintainer.command(&command.instruction, &authority))
                {
                    let _ = answer.send(CommandReply { id: command.id, outcome });
                    return;
                }
                if let Instruction::Demote { plan, .. } = &command.instruction {
                    let kills =
                        authority.is_ok() && Acceptance::allows_kill(plan, &self.config.policy);
                    self.adapter.acceptance.send_modify(|accepted| accepted.kills = kills);
                }
                if let Instruction::Drain { is_drained } = command.instruction {
                    self.routers.send_modify(|facts| facts.is_drained = is_drained);
                }
                let pause = self.routing.request(&command.instruction);
                let (output, outcome) =
                    self.machine.receive_instruction(now, command.instruction, authority);
                if let Some(request) = pause.filter(|_| outcome.is_ok()) {
                    self.routing.obey(request);
                }

                if self.perform(output) {
                    let _ = answer.send(CommandReply { id: command.id, outcome });
                }
            }
        }
    }

    /// Tells the adapter who accepts an unknown data loss.
    pub(super) fn publish_acceptance(&self) {
        self.adapter.acceptance.send_modify(|accepted| {
            accepted.by_policy = Acceptance::is_in(&self.config.policy);
            accepted.by_operator = self.machine.accepts_unknown_loss();
        });
    }

    /// Each voter verifies the operator's approval itself, if the policy requires one.
    fn approved(&self, message: &PeerMessage) -> Result<(), String> {
        let PeerMessage::Claim(claim) = message else { return Ok(()) };
        access::check_claim(
            claim.plan.as_ref(),
            &claim.approvals,
            self.config.policy.strategy,
            &self.config.allowlist,
            os::wall(),
        )
    }

    fn authority(&self, instruction: &Instruction) -> Result<(), String> {
        // It needs no signature, so this agent's own probe has to agree.
        if matches!(instruction, Instruction::EndLease { .. }) {
            let shown = self.shown.borrow();
            let frozen = shown.report.as_ref().and_then(|own| own.resource.strain.frozen_volume());
            return frozen.map(drop).ok_or_else(|| "no volume of this node is frozen".into());
        }
        let policy = &self.config.policy;
        if let Some(verdict) =
            access::check_accepted_by_policy(instruction, policy, self.config.cluster.engine)
        {
            return verdict;
        }
        access::check_order(
            instruction,
            (policy.strategy, policy.max_loss_bytes),
            &self.config.allowlist,
            os::wall(),
        )
    }

    pub(super) fn seen(&mut self, seen: Seen) {
        let (resource, facts, server_pid) = match seen {
            Seen::Now(now) => *now,
            Seen::Asks(peer) => return self.peers.send(&peer, PeerMessage::Hello),
        };
        let changed = facts.state.word() != self.facts.state.word()
            || facts.receiving_from != self.facts.receiving_from
            || facts.standbys.len() != self.facts.standbys.len()
            || facts.check.ready.is_some() != self.facts.check.ready.is_some()
            || facts.proof != self.facts.proof
            || facts.unproved != self.facts.unproved
            || facts.checkpoint != self.facts.checkpoint
            || facts.replication_id != self.facts.replication_id
            || facts.restarted != self.facts.restarted
            || Companion::differs(facts.companion.as_deref(), self.facts.companion.as_deref())
            || facts.trouble != self.facts.trouble;
        self.report_due |= changed;
        self.facts = facts;
        self.server_pid = server_pid;
        if resource.settled > 0
            && !resource.writable
            && let Some(supervisor) = &mut self.guard_supervisor
        {
            supervisor.nothing_writes();
        }
        let now = os::now();
        self.routers.send_modify(|facts| facts.checked = now);
        self.machine.note_late_poll(self.facts.strain.late_poll);
        self.machine.note_stakes(self.stakes());
        let output = self.machine.observed(now, resource);
        self.perform(output);
    }

    fn stakes(&self) -> Stakes {
        let AgentConfig { cluster, policy, node, .. } = &self.config;
        let has_uncopied_data = self.facts.serving.as_ref().is_some_and(|own| {
            let peers = &self.shown.borrow().peers;
            let lacks_slot = |standby: &Node| {
                let report = peers.get(&standby.node_id);
                own.has_slot_missing_on(report.and_then(|(it, _)| it.resource.serving.as_ref()))
            };
            let mut standbys = cluster.voting_data_nodes().filter(|it| it.node_id != node.node_id);
            own.unlogged.is_some() && policy.unlogged_tables != UnloggedPolicy::Disposable
                || standbys.any(lacks_slot)
        });
        Stakes {
            has_uncopied_data,
            may_lose_commits: policy.max_loss_bytes > 0,
            may_lose_keys: policy.redis.accept_unknown_loss,
        }
    }

    pub(super) fn answered(&mut self, answered: Answered) {
        self.peers.note(&answered);
        if let PeerReply::Hello(hello) = &answered.reply {
            self.follow_restore(hello.report.as_deref());
        }
        if self.is_isolated() {
            return;
        }
        let now = os::now();
        if let PeerReply::Hello(hello) = &answered.reply
            && let Some(report) = &hello.report
        {
            let report = (**report).clone();
            self.reloader.note_peer(answered.from.as_str(), report.revision.as_ref());
            report
                .maintenance
                .iter()
                .for_each(|its| self.maintainer.offer(its, answered.from.as_str()));
            report.logical.iter().for_each(|its| self.logical.offer(&its.diversion));
            let asked = Timestamp(now.0.saturating_sub(answered.took.0));
            let word = PeerReport::of(&report, asked, &self.setup.me.node);
            self.adapter
                .peer_reports
                .send_modify(|peer_reports| _ = peer_reports.insert(answered.from.clone(), word));
            self.database.note_peer(&report);
            self.routers.send_modify(|facts| facts.receive(now, &report));
            self.shown.send_modify(|s| _ = s.peers.insert(answered.from.clone(), (report, now)));
        }
        let output = self.machine.reply(now, &answered.from, answered.reply);
        self.perform(output);
    }

    pub(super) fn report(&mut self) {
        self.report_due = false;
        self.sequence += 1;
        let now = os::now();
        let vote = VoteFacts {
            upgrade: self.record.saved().upgrade.clone(),
            ..self.machine.vote_facts(now)
        };
        let holding = self.machine.holding_facts(now);
        let complaint = [
            self.record.complaint(holding.is_some()),
            if self.unguarded.is_empty() {
                String::new()
            } else {
                format!("no guard: {}", self.unguarded)
            },
        ]
        .into_iter()
        .find(|text| !text.is_empty())
        .unwrap_or_else(|| self.machine.complaint().to_owned());
        let mut resource = self.facts.clone();
        resource.state = self.machine.reported_state(&resource.state);
        self.database.add_writes(&mut resource);
        self.vitals.add_to(&mut resource);
        let disks = self.disks.found();
        let (runs, has_postgres) = (self.server_pid.is_some(), self.config.resource.has_postgres());
        resource.strain.volumes = has_postgres.then(|| self.volumes.faults(&disks, runs)).flatten();
        let runs_redis = (!has_postgres && self.config.redis.is_some()).then_some(runs);
        resource.strain.other_volumes = self.volumes.other_faults(&disks, runs_redis);
        resource.strain.warmth = self.warmer.reported(&self.config);
        if let Some(serving) = &mut resource.serving {
            serving.transfer.speed = self.mover.speed();
            serving.transfer.exits_in = self.leaving.as_ref().map(Leaving::time_left);
        }
        let report = NodeReport {
            member: self.setup.me.clone(),
            process: self.process,
            sequence: self.sequence,
            sent: os::wall(),
            pids: Pids {
                agent: std::process::id(),
                guard: self.guard,
                postmaster: self.server_pid,
            },
            vote,
            holding,
            resource,
            peers: self.peers.probes(),
            armed: self.machine.armed(),
            shares: self.machine.shares().cloned(),
            disks,
            unguarded: self.unguarded.clone(),
            copies: self.disks.copies(),
            stale: self.disks.stale(),
            workflows: self.config.allowlist.workflow_digest().to_owned(),
            resolver: quorate_wire::resolver::system().problem(),
            certificates: {
                let mut all = self.credentials.certificates(os::wall());
                let serving = self.facts.serving.as_ref();
                all.extend(serving.map_or(vec![], |s| s.certificates.clone()));
                all
            },
            beside: self.beside.as_ref().map_or(String::new(), |b| b.role().to_owned()),
            other_manager: self.beside.as_ref().and_then(UnmanagedServer::other_manager),
            has_active_manager: self
                .beside
                .as_ref()
                .is_some_and(|server| server.facts().has_active_manager),
            secret_problems: self.secret_problems.borrow().clone(),
            encryption: self.encryption.borrow().clone(),
            broken_lookups: self.broken_lookups.borrow().clone(),
            hba_problem: self.hba_problem.borrow().clone(),
            revision: self.reloader.revision_state(),
            maintenance: self.maintainer.report.borrow().clone(),
            logical: self.logical.reported(),
            sentinel: self.config.sentinel.as_ref().map(|sentinel| sentinel.listen.clone()),
            activity: self.machine.activity(),
            complaint,
            data: self.machine.data().clone(),
            mark: self.record.saved().data.high,
            data_fault: self.machine.data_fault(),
            backup: self
                .config
                .cluster
                .backup
                .as_ref()
                .map(|_| Box::new(self.restoring.backups.report())),
            routes: self.routing.reports.borrow().clone(),
            message_parts: vec![],
        };
        self.shown.send_modify(|s| s.report = Some(report.with_message_parts()));
    }
}
