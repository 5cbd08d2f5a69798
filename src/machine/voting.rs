//! Handles peers' renewals, claims, releases and replies, and bootstraps the first voter set.

use quorate_lease::{Ack, ClaimRequest, Grant, Refusal, ReleaseNotice, Renew};
use quorate_messages::{Hello, PeerMessage, PeerReply};
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::protection::PROTOCOL;
use quorate_model::{Epoch, NodeId, Position, Timestamp, VoterSet};

use crate::membership::REACHABLE_WITHIN;
use crate::{
    Attempt, BOOTSTRAP_INTERVAL, Effect, FIRST_VERSION, Founding, Goal, LeaseState, Machine, Met,
    Output, Reason, Resource, Upstream,
};

const UNCONFIRMED: &str = "waiting for the control plane to confirm that the cluster is new";
const REPEATED: &str = "cannot bootstrap: this node has no data, but the cluster has had a primary";

impl Machine {
    /// Handles a peer's message. The reply may be sent only after the output's record is durable.
    pub fn message(
        &mut self,
        now: Timestamp,
        message: PeerMessage,
        approved: Result<(), String>,
    ) -> (Output, PeerReply) {
        let mut reply = PeerReply::Noted;
        let output = self
            .process(now, |machine, output| reply = machine.answer(now, message, approved, output));
        (output, reply)
    }

    fn answer(
        &mut self,
        now: Timestamp,
        message: PeerMessage,
        approved: Result<(), String>,
        output: &mut Output,
    ) -> PeerReply {
        let me = self.setup.me.clone();
        if self.setup.declared_shares.is_some() {
            // With several writers there are no votes or leases; peers only exchange hellos.
            let why = Refusal::UnknownIdentity {
                why: "several nodes accept writes in this cluster: there is no voting".into(),
            };
            return if matches!(message, PeerMessage::Hello) {
                PeerReply::Hello(self.hello(&self.resource))
            } else {
                PeerReply::Refused { by: me, why }
            };
        }
        let refused = |why| PeerReply::Refused { by: me.clone(), why };
        match message {
            PeerMessage::Renew(renew) if self.only_observes() => {
                let reported = self.voter.observe(now, &renew);
                Self::persist(output, reported.persist);
                if reported.reply {
                    self.follow(&renew, output);
                }
                PeerReply::Noted
            }
            PeerMessage::Ask(_) | PeerMessage::Claim(_) if self.only_observes() => PeerReply::Noted,
            PeerMessage::Ask(claim) | PeerMessage::Claim(claim)
                if let Some(why) = self.upgrade_refusal(&claim) =>
            {
                refused(why)
            }
            PeerMessage::Renew(renew) => {
                let reported = self.voter.renew(now, &renew);
                Self::persist(output, reported.persist);
                match reported.reply {
                    Ok(ack) => {
                        let ack = Ack { serves: Some(self.serves_its_wal()), ..ack };
                        self.estimator.note_granted(&renew);
                        self.note_grant(now, &renew);
                        self.on_holder_renewal(now, &renew, output);
                        self.follow(&renew, output);
                        PeerReply::Ack(ack)
                    }
                    Err(refusal) => {
                        if matches!(refusal, Refusal::Promised { .. }) {
                            self.on_newer_winner(renew.won(), output);
                        }
                        refused(refusal)
                    }
                }
            }
            PeerMessage::Ask(request) => {
                let mut answer = self.voter.ask(now, &request, self.local());
                answer.refusal = answer.refusal.or_else(|| self.awaits_holder(now, &request));
                PeerReply::Answer(answer)
            }
            PeerMessage::Claim(request) => {
                let approved = approved.map_err(|why| Refusal::NotApproved { why });
                let granted = approved.and_then(|()| self.grant_claim(now, &request, output));
                granted.map_or_else(refused, PeerReply::Grant)
            }
            PeerMessage::Release(notice) => {
                self.released(&notice, output);
                PeerReply::Noted
            }
            PeerMessage::Hello => PeerReply::Hello(self.hello(&self.resource)),
            PeerMessage::Change(change) => {
                let reported = self.voter.change(now, &change);
                Self::persist(output, reported.persist);
                match reported.reply {
                    Ok(()) => PeerReply::Changed { voter: me, version: change.set.version },
                    Err(refusal) => refused(refusal),
                }
            }
            PeerMessage::Install(set) => {
                let reported = self.voter.install(set);
                Self::persist(output, reported.persist);
                match reported.reply {
                    Ok(()) => PeerReply::Noted,
                    Err(refusal) => refused(refusal),
                }
            }
        }
    }

    fn grant_claim(
        &mut self,
        now: Timestamp,
        request: &ClaimRequest,
        output: &mut Output,
    ) -> Result<Grant, Refusal> {
        if self.voter.would_grant(now, request, self.local()).is_ok()
            && let Some(why) = self.awaits_holder(now, request)
        {
            return Err(why);
        }
        let reported = self.voter.claim(now, request, self.local());
        Self::persist(output, reported.persist);
        if reported.reply == Err(Refusal::Cutting) {
            self.cut(output);
        }
        let mut grant = reported.reply?;
        // Detach, so that the grant also holds after a restart of the database.
        let helps = matches!(&self.goal, Goal::Standby { upstream: Some(u), .. } if u.node != grant.candidate.node);
        if helps {
            self.cut(output);
        }
        output.effects.push(Effect::Report);
        self.testifier()(&mut grant.reported);
        Ok(grant)
    }

    fn released(&mut self, notice: &ReleaseNotice, output: &mut Output) {
        let message = self.voter.release(self.now, notice);
        if message.persist.is_none() {
            return;
        }
        Self::persist(output, message.persist);
        let follows = matches!(self.goal, Goal::Standby { upstream: Some(_), .. });
        if message.reply && follows && self.attempt.as_ref().is_none_or(Attempt::is_waiting) {
            // No more WAL will come from that node. Detaching now fixes the end of the local WAL,
            // so the next grant is fast.
            self.cut(output);
        }
        // The winner released its epoch without writing, so the previous primary may resume.
        let nobody = matches!(self.lease_state, LeaseState::None) && self.attempt.is_none();
        if nobody && !notice.promoted && notice.holder != self.setup.me && self.is_incumbent() {
            self.plan_reclaim(self.now);
        }
        output.effects.push(Effect::Report);
    }

    fn hello(&self, resource: &Resource) -> Hello {
        let voters = self.voter.record().voters.clone();
        let version = voters.as_ref().map_or(0, |v| v.version);
        let resource_runs = resource.stopped.is_none() && resource.has_data;
        let releases = self.voter.record().released.clone();
        let won = self.voter.record().last_won().cloned();
        Hello {
            member: self.setup.me.clone(),
            voters_version: version,
            voters,
            won,
            history: self.voter.record().won_timeline().cloned(),
            resource_runs,
            releases,
            shares: self.shares().cloned(),
            writes: self.voter.record().writes,
            known: self.voter.record().known.clone(),
            taken: self.voter.record().taken,
            contests: self.contests,
            relays: self.relayed_timeline(),
            protocol: PROTOCOL,
            upgrade: self.voter.record().upgrade.clone(),
            report: None,
        }
    }

    /// Follows the winner that sent `renew`.
    fn follow(&mut self, renew: &Renew, output: &mut Output) {
        if renew.holder == self.setup.me
            || self.is_witness()
            || !matches!(self.lease_state, LeaseState::None)
        {
            return;
        }
        if self.attempt.is_some() {
            if self.attempt.as_ref().is_some_and(Attempt::is_waiting)
                && matches!(self.attempt.as_ref().map(|a| &a.reason), Some(Reason::Armed { plan, .. }) if renew.epoch <= plan.epoch)
            {
                // An armed candidate keeps streaming until it claims.
            } else {
                return;
            }
        }
        let before = match &self.goal {
            Goal::Standby { upstream: Some(upstream), .. } => {
                Some((upstream.epoch, upstream.history.is_some()))
            }
            Goal::Standby { upstream: None, .. }
            | Goal::Stopped(_)
            | Goal::HandOver { .. }
            | Goal::Primary { .. }
            | Goal::Sharing { .. } => None,
        };
        if renew.ended {
            if before.is_some() {
                self.cut(output);
            }
            return;
        }
        // There is no history to compare with until the promotion completes. A standby whose WAL
        // ends no later than the winner's may connect already. One with more WAL would acknowledge
        // commits that it does not have.
        if renew.promoted.is_none() && before.is_some() {
            return;
        }
        let shares = |ends: Position| {
            let here = self.resource.position;
            here.is_some_and(|here| here.timeline == ends.timeline && here.lsn <= ends.lsn)
        };
        let prepared = matches!(self.goal, Goal::Standby { upstream: None, .. })
            && self.is_settled()
            && (renew.ends.is_some_and(shares) || planted(Bug::FollowsAhead))
            && self.data_fault().is_none();
        if renew.promoted.is_none() && !prepared {
            self.unfollowed = Some(Box::new(renew.clone()));
            return;
        }
        // Failures from earlier epochs no longer matter.
        if renew.promoted.is_some() {
            self.complaint.clear();
        }
        let upstream = Upstream {
            node: self.source(renew),
            epoch: renew.epoch,
            history: renew.promoted.clone(),
            system: renew.system,
        };
        self.set_goal(Goal::Standby { upstream: Some(upstream), may_init: false }, output);
    }

    /// Follows a winner whose renewal arrived while this standby was detaching, if the grant is
    /// still valid. The winner did not need this vote, but its first commit needs this standby.
    pub(super) fn follow_late(&mut self, now: Timestamp, output: &mut Output) {
        let Some(renew) = self.unfollowed.take() else { return };
        let record = self.voter.record();
        let granted = (record.epoch, record.holder.as_ref()) == (renew.epoch, Some(&renew.holder));
        if granted && !record.is_released() && now < self.voter.lease_until() {
            self.follow(&renew, output);
        }
    }

    /// Handles a peer's reply.
    pub fn reply(&mut self, now: Timestamp, from: &NodeId, reply: PeerReply) -> Output {
        self.note_contact(now, from);
        self.process(now, |machine, output| match reply {
            PeerReply::Ack(ack) => machine.acked(&ack),
            PeerReply::Answer(answer) => machine.answered(answer),
            PeerReply::Grant(grant) => machine.granted(grant, output),
            PeerReply::Refused { by, why } => {
                if by.node == *from {
                    machine.claim_refused(from, &why);
                    machine.not_acked(now, from, &why);
                }
            }
            PeerReply::Hello(hello) => {
                if let Some(shares) = hello.shares {
                    machine.on_peer_shares(from, shares, output);
                }
                // A release is broadcast only once. A node that missed it learns of it here.
                for notice in &hello.releases {
                    machine.released(notice, output);
                }
                // The same goes for a newer voter set and for later primaries.
                let firm = matches!(
                    machine.lease_state,
                    LeaseState::Holding { .. } | LeaseState::Resuming { .. }
                ) || machine.contests;
                if let Some(set) = hello.voters.as_ref().filter(|_| !firm) {
                    let message = machine.voter.receive_set(set);
                    Self::persist(output, message.persist);
                }
                if let Some(line) = hello.history.as_ref().filter(|_| !firm)
                    && !machine.is_across_upgrade(line.timeline)
                {
                    let message = machine.voter.learn_line(line);
                    Self::persist(output, message.persist);
                }
                let version = machine.voter.record().voters.as_ref().map_or(0, |v| v.version);
                if let Some(won) = hello.won.clone() {
                    if !firm {
                        let message = machine.voter.learn(std::slice::from_ref(&won));
                        Self::persist(output, message.persist);
                    } else if !machine.contests && version == hello.voters_version {
                        machine.on_newer_winner(won, output);
                    }
                }
                machine.note_taken(hello.taken, output);
                machine.on_write_counts(&hello.member, hello.writes, &hello.known, output);
                machine.note_peer_upgrade(&hello.member, hello.upgrade.as_deref());
                let met = Met {
                    member: hello.member,
                    version: hello.voters_version,
                    contests: hello.contests,
                    runs: hello.resource_runs,
                    relays: hello.relays,
                    protocol: hello.protocol,
                    at: now,
                };
                machine.met.insert(from.clone(), met);
            }
            PeerReply::Changed { voter, version } => machine.voter_changed(now, &voter, version),
            PeerReply::Noted => {}
        })
    }

    /// Whether bootstrap is incomplete: there is no voter set here, there was never a primary, or a
    /// peer lacks the set.
    pub(super) fn is_bootstrapping(&self) -> bool {
        let record = self.voter.record();
        record.voters.is_none() || self.never_had_primary() || self.without_set().next().is_some()
    }

    /// Whether the cluster has never had a primary, as far as this node knows. False if the voter
    /// set was ever changed: this node may have joined later and not know the history.
    pub(super) fn never_had_primary(&self) -> bool {
        let record = self.voter.record();
        // This node's own first claim does not end the bootstrap if it was abandoned and released.
        let own = |h: &quorate_lease::EpochSync| {
            h.holder == self.setup.me
                && record
                    .released
                    .iter()
                    .any(|r| (r.epoch, &r.holder, r.promoted) == (h.epoch, &h.holder, false))
        };
        record.last_won().is_none()
            && (record.epoch == Epoch(0)
                || !record.history.is_empty() && record.history.iter().all(own))
            && record.voters.as_ref().is_none_or(|set| set.version == FIRST_VERSION)
    }

    fn without_set(&self) -> impl Iterator<Item = &NodeId> {
        let record = self.voter.record();
        let missing = |met: &Met| {
            met.version == 0 && record.voters.as_ref().is_some_and(|set| set.contains(&met.member))
        };
        self.met.iter().filter(move |(_, met)| missing(met)).map(|(node, _)| node)
    }

    /// The reason not to bootstrap if the data was written in an epoch but no voter remembers one.
    /// The state directories were then lost, and with them the record of who may have acknowledged
    /// commits.
    fn data_without_an_epoch(&self) -> Option<String> {
        let written = self.resource.data.history.as_ref().map(|l| l.timeline).filter(|t| *t > 1)?;
        (self.never_had_primary() && self.resource.has_data && !self.adopted).then(|| {
            format!(
                "cannot bootstrap: this node's data was written in epoch {written}, but no voter \
                 remembers an epoch, so the state directories were lost. Restore one of them, \
                 or choose which node's data is authoritative (docs/respond/recovery.md, \"When every \
                 state directory is lost\")"
            )
        })
    }

    pub fn set_founding(&mut self, founding: Founding) {
        self.founding = founding;
    }

    /// The reason not to bootstrap with an empty database.
    fn refuses_empty_database(&self) -> Option<&'static str> {
        if self.resource.has_data || self.adopted || !self.never_had_primary() {
            return None;
        }
        match self.founding {
            Founding::Permitted => None,
            Founding::Unconfirmed => Some(UNCONFIRMED),
            Founding::Repeated => Some(REPEATED),
        }
    }

    /// Bootstraps the cluster. The bootstrap node creates the first voter set once it has reached
    /// every node in the cluster file and none has a set. It then claims the first epoch.
    pub(super) fn found(&mut self, now: Timestamp, output: &mut Output) {
        if !self.setup.founder || !self.is_bootstrapping() || now < self.found_at {
            return;
        }
        self.found_at = now + BOOTSTRAP_INTERVAL;
        let belongs = "this node is new, but its peers already belong to a cluster: the node must \
                       be readmitted";
        let contested = self.met.iter().find(|(_, met)| met.contests).map(|(node, _)| {
            format!(
                "cannot bootstrap: the server on {node} accepts writes, but should be a standby; \
                 stop it, or make it a standby again"
            )
        });
        if let Some(why) = &contested {
            self.complaint.clone_from(why);
        }
        if self.beside {
            if self.peers_belong() {
                belongs.clone_into(&mut self.complaint);
            }
            // Contact the peers now, so that the bootstrap is fast later.
            return self.broadcast(&PeerMessage::Hello, output);
        }
        if let Some(why) = self.data_without_an_epoch() {
            self.complaint = why;
            return self.broadcast(&PeerMessage::Hello, output);
        }
        if [UNCONFIRMED, REPEATED].contains(&self.complaint.as_str()) {
            self.complaint.clear();
        }
        if let Some(why) = self.refuses_empty_database() {
            (if self.peers_belong() { belongs } else { why }).clone_into(&mut self.complaint);
            return self.broadcast(&PeerMessage::Hello, output);
        }
        if self.voter.record().voters.is_none() {
            let all_blank = self.met.values().all(|met| met.version == 0);
            // Ignore old hellos: that node may have been promoted and partitioned since.
            let here = |met: &Met| now.since(met.at) <= REACHABLE_WITHIN;
            let votes = |node: &NodeId| !self.setup.non_voting.contains(node);
            let voters = || self.met.values().filter(|met| votes(&met.member.node));
            let everybody = voters().filter(|met| here(met)).count() + 1
                == self.setup.nodes.iter().filter(|node| votes(node)).count();
            if everybody && all_blank && contested.is_none() {
                let mut members: quorate_model::Members =
                    voters().map(|met| met.member.clone()).collect();
                members.insert(self.setup.me.clone());
                let message = self.voter.install(VoterSet { version: FIRST_VERSION, members });
                Self::persist(output, message.persist);
            } else if !all_blank {
                belongs.clone_into(&mut self.complaint);
            }
        }
        if let Some(set) = self.voter.record().voters.clone() {
            for node in self.without_set().cloned().collect::<Vec<_>>() {
                output.effects.push(Effect::Send(node, PeerMessage::Install(set.clone())));
            }
            // Only now is it certain that there is no existing cluster to clone from.
            if self.never_had_primary() && self.attempt.is_none() && !self.resource.has_data {
                self.set_goal(Goal::Standby { upstream: None, may_init: true }, output);
            }
            let ready =
                self.is_settled() && self.resource.has_data && self.resource.position.is_some();
            if self.never_had_primary()
                && self.attempt.is_none()
                && ready
                && self.without_set().next().is_none()
            {
                self.attempt = Some(Attempt::new(now, Reason::Found, Epoch(0)));
            }
        }
        self.broadcast(&PeerMessage::Hello, output);
    }
}
