//! Riding out a lapse of the lease.
//!
//! The guard and the self-fence pause the server at their deadline, without being told. The machine goes on renewing.
//! It lets the server continue by giving the guard a new deadline, or else ends the lease and so has the server killed.

use quorate_lease::Holder;
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::loss::Suspicion;
use quorate_model::observation::ResourceState;
use quorate_model::{Lsn, Span, Timestamp, VoterSet};

use crate::{Effect, LeaseState, Machine, Output};

/// The longest interval between the renewals of a paused primary.
const RETRY: Span = Span::millis(200);
/// How long the health checks may take to notice that the server runs again.
const CHECKED_WITHIN: Span = Span::secs(2);

const PAUSED: &str = "the lease has lapsed, so the server is paused";
/// When the server continues, its standbys may have disconnected, and queued cancel requests end the waits for them.
const UNCONFIRMED: &str =
    "the server was paused, and commits that it then released may be on no standby";

/// A lapse of the lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    /// The end of the lease that the guard knows.
    pub(super) lease_end: Timestamp,
    /// The current holder's renewals carry the durability warning.
    pub(super) is_warned: bool,
}

/// The durability warning that a pause leaves, until the standbys have the WAL from before it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unconfirmed {
    /// The end of the WAL at the first poll after the pause.
    until: Option<Lsn>,
}

impl Machine {
    /// Whether the lease has lapsed and the server is paused, or is being killed after that.
    pub fn is_paused(&self) -> bool {
        self.pause.is_some()
    }

    /// The server's state for a report. A pause is no hang, although the health checks get no answer.
    pub fn reported_state(&self, found: &ResourceState) -> ResourceState {
        let is_explained = self.is_paused()
            || self.continued_at.is_some_and(|at| self.now.since(at) < CHECKED_WITHIN);
        if is_explained && *found == ResourceState::Hung {
            return ResourceState::Primary;
        }
        found.clone()
    }

    /// Gives up a lease that has lapsed, because Redis could not be paused.
    pub fn pause_failed(&mut self, now: Timestamp) -> Output {
        self.process(now, |machine, output| {
            if let LeaseState::Holding { holder, .. } | LeaseState::Resuming { holder, .. } =
                &machine.lease_state
            {
                machine.end(holder.epoch(), "the lease expired", output);
            }
        })
    }

    /// When a server is killed that was paused for the lease that ends at `lease_end`.
    pub(super) fn pause_limit(&self, lease_end: Timestamp) -> Timestamp {
        lease_end - self.fencing_time() + self.setup.max_pause
    }

    pub(super) fn renew_interval(&self, now: Timestamp) -> Span {
        let usual = self.requested_terms().renew_interval();
        let has_lapsed = self.guarded_until.is_some_and(|end| now + self.fencing_time() >= end);
        if has_lapsed { usual.min(RETRY) } else { usual }
    }

    /// The reason to stop if operators have removed voters during a lapse. The holder would count their grants, and
    /// its renewals would withdraw the data loss that the operators have accepted.
    pub(super) fn overridden(&self, holder: &Holder) -> Option<String> {
        let overrides = |voters: &VoterSet| VoterSet::overrides_of(voters.version);
        let is_overridden = overrides(self.record().voters.as_ref()?) > overrides(holder.voters());
        let has_lapsed = self.is_paused() || !holder.holds(self.now);
        (is_overridden && has_lapsed).then(|| "an override has removed voters".into())
    }

    /// Begins, continues or ends a pause. Returns why the lease must be given up; `None` if it need not.
    pub(super) fn advance_pause(&mut self, now: Timestamp, output: &mut Output) -> Option<String> {
        let fences_at = now + self.fencing_time();
        let LeaseState::Holding { holder, .. } = &self.lease_state else { return None };
        let held_until = holder.held_until().unwrap_or(Timestamp(0));
        let has_lease =
            fences_at < held_until || self.is_paused() && planted(Bug::ResumesWithoutLease);
        let has_standbys = holder.sync().sets.iter().any(|set| set.k > 0);
        // A server that hangs or has no guard would only stay paused until it is killed.
        let is_given_up = self
            .withheld_since
            .is_some_and(|since| now.since(since) >= self.granted_terms().renew_interval());
        let told = self.guarded_until.filter(|_| self.setup.max_pause > Span::ZERO);
        let Some(told) = told.filter(|_| has_lease || !is_given_up) else {
            return (!has_lease).then(|| "the lease expired".into());
        };
        // The guard acts on the deadline that it was told, even if a grant has arrived since.
        let lease_end = told.min(held_until);
        if self.pause.is_none() && fences_at >= lease_end {
            self.pause = Some(Pause { lease_end, is_warned: false });
            PAUSED.clone_into(&mut self.complaint);
            output.effects.extend([Effect::Note(PAUSED.into()), Effect::Report]);
            self.renew_now(now);
        }
        let pause = self.pause?;
        if now >= self.pause_limit(pause.lease_end) {
            return Some(format!("the lease was not regained within {}", self.setup.max_pause));
        }
        if has_lease && has_standbys && !pause.is_warned {
            self.warn_of_pause(now, pause);
        } else if has_lease {
            let lasted = fences_at.since(pause.lease_end);
            let note = format!("the lease is regained: the server continues after {lasted}");
            output.effects.extend([Effect::Note(note), Effect::Report]);
            self.complaint.clear();
            self.pause = None;
            self.continued_at = Some(now);
        }
        None
    }

    /// The warning is sent only once a majority answers again. A minority that had saved it would block a failover,
    /// although the server never ran.
    fn warn_of_pause(&mut self, now: Timestamp, pause: Pause) {
        if let LeaseState::Holding { holder, .. } = &mut self.lease_state {
            holder.start_over_with_warning(UNCONFIRMED.into());
        }
        self.pause = Some(Pause { is_warned: true, ..pause });
        self.unconfirmed = Some(Unconfirmed { until: None });
        self.renew_now(now);
    }

    pub(super) fn renew_now(&mut self, now: Timestamp) {
        if let LeaseState::Holding { renew_at, .. } = &mut self.lease_state {
            *renew_at = now;
        }
    }

    /// The warning that the last pause has left, given the newest observation; `None` once it is over.
    pub(super) fn warning_of_pause(&mut self) -> Option<Suspicion> {
        let mut unconfirmed = self.unconfirmed?;
        if let Some((end, polled)) = self.resource.written
            && !self.is_paused()
            && self.continued_at.is_some_and(|at| polled >= at)
        {
            let until = *unconfirmed.until.get_or_insert(end.lsn);
            let is_over = self.resource.confirmed.is_some_and(|confirmed| confirmed >= until);
            self.unconfirmed = (!is_over).then_some(unconfirmed);
        }
        self.unconfirmed.map(|_| Suspicion { why: UNCONFIRMED.into(), own_log: false })
    }
}
