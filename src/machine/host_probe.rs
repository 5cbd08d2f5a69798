//! Tells a lost host from a slow one.
//!
//! A voter that has granted a short lease still refuses other candidates for the full lease, unless the holder's host
//! is silent. A kernel accepts or refuses a connection even while none of its processes runs. This only delays
//! failovers: the lease alone keeps two nodes from writing.

use quorate_lease::{ClaimRequest, Refusal, Renew, Terms};
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::{Epoch, Member, NodeId, Span, Timestamp};

use crate::{Effect, Machine, Output};
use quorate_messages::PeerMessage;

/// So many probes in a row must go unanswered, because one packet may be lost.
const UNANSWERED_MIN: u32 = 2;

/// The last renewal that this voter granted, if it was a short one.
#[derive(Clone, Debug)]
pub(super) struct ShortGrant {
    epoch: Epoch,
    holder: Member,
    at: Timestamp,
    duration: Span,
    probe: Probe,
    /// The probes in a row that got no answer.
    unanswered: u32,
    /// This node has missed the majority during a probe, so the fault may be its own.
    was_cut_off: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Probe {
    DueAt(Timestamp),
    BeganAt(Timestamp),
}

/// The result of [`Effect::ProbeHost`].
#[derive(Clone, Debug)]
pub struct HostProbed {
    pub node: NodeId,
    /// The time from the effect.
    pub began: Timestamp,
    /// The connection was neither accepted nor refused.
    pub is_unanswered: bool,
}

impl ShortGrant {
    fn is_host_silent(&self) -> bool {
        self.unanswered >= UNANSWERED_MIN && !self.was_cut_off
    }

    fn probe_timeout(&self) -> Span {
        Span(self.duration.0 / 4)
    }
}

impl Machine {
    pub(super) fn note_grant(&mut self, now: Timestamp, renew: &Renew) {
        let is_short = renew.duration < self.setup.terms.duration;
        self.short_grant = is_short.then(|| ShortGrant {
            epoch: renew.epoch,
            holder: renew.holder.clone(),
            at: now,
            duration: renew.duration,
            probe: Probe::DueAt(now + Span(renew.duration.0 / 3)),
            unanswered: 0,
            was_cut_off: false,
        });
    }

    /// That grant, until a full lease would have expired too.
    fn current_short_grant(&self, now: Timestamp) -> Option<&ShortGrant> {
        let record = self.voter.record();
        self.short_grant.as_ref().filter(|grant| {
            (record.epoch, record.holder.as_ref()) == (grant.epoch, Some(&grant.holder))
                && !record.is_released()
                && now < grant.at + self.setup.terms.promise()
        })
    }

    /// The terms of the lease that this voter has granted.
    pub(super) fn granted_terms(&self) -> Terms {
        let grant = self.current_short_grant(self.now);
        grant.map_or(self.setup.terms, |grant| Terms::for_duration(grant.duration))
    }

    /// Whether the host of the primary that has this voter's short lease does not answer.
    pub fn is_holder_silent(&self, now: Timestamp) -> bool {
        self.current_short_grant(now).is_some_and(ShortGrant::is_host_silent)
    }

    /// From when this voter supports another candidate than the holder.
    pub(super) fn free_at(&self, now: Timestamp) -> Timestamp {
        let lease_end = self.voter.lease_until();
        match self.current_short_grant(now) {
            Some(grant) if grant.holder == self.setup.me || grant.is_host_silent() => lease_end,
            Some(_) if planted(Bug::ReplacesSlowHost) => lease_end,
            Some(grant) => lease_end.max(grant.at + self.setup.terms.promise()),
            None => lease_end,
        }
    }

    /// The time until `free_at`; zero if the lease was released.
    pub fn grant_left(&self, now: Timestamp) -> Span {
        if self.voter.record().is_released() { Span::ZERO } else { now.until(self.free_at(now)) }
    }

    /// The refusal of a claim while the holder's host may only be slow.
    pub(super) fn awaits_holder(&self, now: Timestamp, claim: &ClaimRequest) -> Option<Refusal> {
        let grant = self.current_short_grant(now)?;
        let is_released = claim
            .released
            .iter()
            .any(|notice| (notice.epoch, &notice.holder) == (grant.epoch, &grant.holder));
        let left = self.grant_left(now);
        if is_released || claim.candidate == grant.holder || left == Span::ZERO {
            return None;
        }
        Some(Refusal::Promised { to: Some(grant.holder.clone()), left })
    }

    pub(super) fn probe_due_at(&self) -> Option<Timestamp> {
        let grant = self.current_short_grant(self.now)?;
        match grant.probe {
            Probe::DueAt(at) if grant.holder != self.setup.me && !grant.was_cut_off => Some(at),
            Probe::DueAt(_) | Probe::BeganAt(_) => None,
        }
    }

    pub(super) fn advance_host_probe(&mut self, now: Timestamp, output: &mut Output) {
        if self.probe_due_at().is_none_or(|at| now < at) {
            return;
        }
        let Some(grant) = &mut self.short_grant else { return };
        grant.probe = Probe::BeganAt(now);
        let node = grant.holder.node.clone();
        output.effects.push(Effect::ProbeHost { node, began: now, timeout: grant.probe_timeout() });
        // The replies show that this node's own network works.
        self.broadcast(&PeerMessage::Hello, output);
    }

    pub fn host_probed(&mut self, now: Timestamp, probed: &HostProbed) -> Output {
        self.process(now, |machine, output| {
            let had_majority = machine.majority_replied() >= Some(probed.began);
            let has_replied = machine.contact.replied_at(&probed.node) >= Some(probed.began);
            let Some(grant) = &mut machine.short_grant else { return };
            if grant.probe != Probe::BeganAt(probed.began) || grant.holder.node != probed.node {
                return;
            }
            let was_silent = grant.is_host_silent();
            grant.probe = Probe::DueAt(probed.began + grant.probe_timeout());
            if probed.is_unanswered && !has_replied {
                grant.unanswered += 1;
                grant.was_cut_off |= !had_majority && !planted(Bug::ProbesWhileCutOff);
            } else {
                grant.unanswered = 0;
            }
            if grant.is_host_silent() != was_silent {
                let answers = if was_silent { "may answer again" } else { "does not answer" };
                let note = format!("the host of {} {answers}", probed.node);
                output.effects.extend([Effect::Note(note), Effect::Report]);
            }
        })
    }
}
