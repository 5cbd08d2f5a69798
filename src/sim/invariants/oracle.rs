//! Safety invariants, checked against what clients were told. The oracle sees the whole simulation
//! and is invisible to the simulated processes.

use std::collections::BTreeMap;

use quorate_model::loss::{FenceRung, LossAssessment};
use quorate_model::{Epoch, Lsn, Member, Span, Timestamp};
use serde::Serialize;

use crate::node::database::Database;

/// A write that was acknowledged to a client.
#[derive(Clone, Copy, Debug)]
struct Acknowledged {
    at: Timestamp,
    waited: bool,
    write: u64,
    end: Lsn,
    /// A declared exception to the data-loss assessment, such as a cancelled wait or an
    /// asynchronous session.
    named: bool,
    lost: bool,
}

/// An acknowledgement that a database gives to a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack<'a> {
    pub(crate) who: &'a str,
    pub(crate) timeline: u32,
    pub(crate) end: Lsn,
    pub(crate) write: u64,
    /// Commits wait for standbys, as far as its client knows.
    pub(crate) waited: bool,
    /// The write has no durability guarantee.
    pub(crate) named: bool,
    /// The write is in the newest primary's WAL. One that was replicated in time may be
    /// acknowledged late.
    pub(crate) kept: bool,
    /// Nothing on the host could have fenced the database in time.
    pub(crate) loose: bool,
}

/// The newest promotion.
#[derive(Clone, Debug, Default)]
pub(crate) struct Newest {
    pub(crate) timeline: u32,
    pub(crate) who: String,
    /// How the earlier primaries were reported to be fenced.
    pub(crate) fence: Option<FenceRung>,
    /// Bytes of acknowledged writes that it lacks.
    pub(crate) missing: u64,
}

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// When, in simulated nanoseconds.
    pub at: Timestamp,
    /// Name of the invariant.
    pub law: &'static str,
    /// What was observed.
    pub seen: String,
}

/// Records acknowledgements, promotions and votes, and collects violations.
#[derive(Clone, Debug, Default)]
pub(crate) struct Oracle {
    acknowledged: Vec<Acknowledged>,
    newest: Newest,
    /// The highest epoch that each voter has sent in a reply.
    spoke: BTreeMap<Member, Epoch>,
    writers: BTreeMap<u32, String>,
    last_ack: Timestamp,
    gap: Span,
    watching_since: Timestamp,
    pub(crate) violations: Vec<Violation>,
    /// The guarantees no longer apply and are not checked, for example because a disk fakes flushes
    /// or every copy of the data is gone.
    pub(crate) forgiven: bool,
    pub(crate) lost: Vec<u64>,
    /// Number of writes accepted in a multi-writer cluster. `met` counts those that conflicted.
    shared: usize,
    pub(crate) met: usize,
}

impl Oracle {
    pub(crate) fn broken(&mut self, at: Timestamp, invariant: &'static str, seen: String) {
        if !self.forgiven && self.violations.len() < 8 {
            self.violations.push(Violation { at, law: invariant, seen });
        }
    }

    /// Checks that only the newest primary acknowledges writes. Two fences allow exceptions, and
    /// only if nothing on the old host could stop it: after a lease expiry it may still
    /// acknowledge, and after a sync fence it may acknowledge commits that do not wait.
    pub(crate) fn acked(&mut self, now: Timestamp, ack: &Ack<'_>) {
        let late = ack.timeline < self.newest.timeline && !ack.kept;
        let told = ack.loose
            && match self.newest.fence {
                Some(FenceRung::LeaseExpired) => true,
                Some(FenceRung::SyncFenced | FenceRung::WatchdogPassed) => !ack.waited,
                Some(FenceRung::Stopped | FenceRung::Demoted | FenceRung::PoweredOff) | None => {
                    false
                }
            };
        // A setting was changed manually just before the host paused, so no other node knew.
        let unreported = ack.named && ack.loose;
        if late && !told && !unreported {
            let seen = format!(
                "{} acknowledged write {} on timeline {} after {} was promoted on {}",
                ack.who, ack.write, ack.timeline, self.newest.who, self.newest.timeline
            );
            self.broken(now, "one writer at a time", seen);
        }
        let gap = now.since(self.last_ack.max(self.watching_since));
        if self.watching_since > Timestamp(0) && gap > self.gap {
            self.gap = gap;
        }
        self.last_ack = now;
        if late {
            self.lost.push(ack.write);
        }
        let (write, end, named) = (ack.write, ack.end, ack.named);
        let waited = ack.waited;
        self.acknowledged.push(Acknowledged { at: now, waited, write, end, named, lost: late });
    }

    /// Records an epoch that a voter has sent. The voter must never fall back below it.
    pub(crate) fn spoke(&mut self, voter: &Member, epoch: Epoch) {
        let slot = self.spoke.entry(voter.clone()).or_insert(epoch);
        *slot = (*slot).max(epoch);
    }

    /// Checks the epoch that a starting voter reads from its store.
    pub(crate) fn remembers(&mut self, now: Timestamp, voter: &Member, epoch: Epoch) {
        let message = self.spoke.get(voter).copied().unwrap_or(Epoch(0));
        if epoch < message {
            let seen =
                format!("{} voted in epoch {message} but restarted with epoch {epoch}", voter.node);
            self.broken(now, "epochs only rise", seen);
        }
    }

    /// Number and end LSN of the newest synchronous write acknowledged by `then`.
    pub(crate) fn newest_until(&self, then: Timestamp) -> Option<(u64, Lsn)> {
        let told = self.acknowledged.iter().rev().skip_while(|a| a.at > then);
        let mut safe = told.take(16).filter(|a| a.waited && !a.named && !a.lost);
        safe.next().map(|a| (a.write, a.end))
    }

    pub(crate) fn newest(&self) -> &Newest {
        &self.newest
    }

    /// Checks that only one database writes WAL on each timeline.
    pub(crate) fn wrote(&mut self, now: Timestamp, who: &str, timeline: u32) {
        match self.writers.get(&timeline) {
            None => _ = self.writers.insert(timeline, who.to_owned()),
            Some(writer) if writer == who => {}
            Some(writer) => {
                let seen = format!("{who} and {writer} both wrote timeline {timeline}");
                self.broken(now, "one writer of a timeline", seen);
            }
        }
    }

    /// An agent holds the lease before another's lease has expired.
    pub(crate) fn overlap(&mut self, now: Timestamp, seen: String) {
        self.broken(now, "one lease at a time", seen);
    }

    /// A voter's epoch went down.
    pub(crate) fn epoch_fell(&mut self, now: Timestamp, seen: String) {
        self.broken(now, "epochs only rise", seen);
    }

    /// Checks a promotion against the `assessment` and `fence` declared for it. They are `None` if the
    /// node relied only on its own WAL.
    pub(crate) fn promoted(
        &mut self,
        now: Timestamp,
        who: &str,
        db: &Database,
        assessment: Option<&LossAssessment>,
        (fence, lease): (Option<FenceRung>, Span),
    ) {
        // This host was paused after it won, and another node won since. The newer primary answers
        // for the writes in between, and any acknowledgement by this one is checked in `acked`.
        if db.history.timeline < self.newest.timeline {
            return;
        }
        let mut missing = vec![];
        for ack in self.acknowledged.iter_mut().filter(|a| !a.lost) {
            if !db.has(ack.end, ack.write) {
                ack.lost = true;
                self.lost.push(ack.write);
                if !ack.named {
                    missing.push(*ack);
                }
            }
        }
        let bytes = missing.len() as u64 * crate::node::database::WRITE_BYTES;
        let covered = match assessment {
            // The time in which a host was paused does not count.
            Some(LossAssessment::Unknown { estimate: Some(estimate), .. }) => {
                let gaps =
                    missing.windows(2).map(|two| two[1].at.since(two[0].at).min(Span::millis(200)));
                Span(gaps.map(|gap| gap.0).sum())
                    <= estimate.lag + quorate_model::estimate::SAMPLE_AGE_MAX + lease
            }
            Some(LossAssessment::Unknown { .. }) => true,
            Some(LossAssessment::AtMost { bytes: most, .. }) => bytes <= *most,
            Some(LossAssessment::None { .. }) | None => missing.is_empty(),
        };
        if !covered {
            let message = assessment.map_or("own WAL only".to_owned(), LossAssessment::short);
            let first = missing.first().map_or(0, |a| a.write);
            let seen = format!(
                "{who} was promoted without {} acknowledged writes (first {first}); data-loss \
                 assessment: {message}",
                missing.len()
            );
            self.broken(now, "no acknowledged write is lost that the account did not name", seen);
        }
        let timeline = db.history.timeline;
        self.newest = Newest { timeline, who: who.to_owned(), fence, missing: bytes };
    }

    /// Exempts acknowledged writes that `db` lacks from the data-loss checks.
    pub(crate) fn excuse(&mut self, db: &Database) {
        for ack in self.acknowledged.iter_mut().filter(|a| !db.has(a.end, a.write)) {
            ack.named = true;
        }
    }

    /// Checks at the end of a run that the primary has all acknowledged writes.
    pub(crate) fn settle(&mut self, now: Timestamp, who: &str, db: &Database) {
        let missing: Vec<u64> = self
            .acknowledged
            .iter()
            .filter(|a| !a.lost && !a.named && !db.has(a.end, a.write))
            .map(|a| a.write)
            .collect();
        if !missing.is_empty() {
            let seen = format!(
                "{} acknowledged writes are not on {who} (first {})",
                missing.len(),
                missing[0]
            );
            self.broken(now, "no acknowledged write is lost that the account did not name", seen);
        }
    }

    /// Records a write in a multi-writer cluster. `meets` means that it conflicts with an unseen
    /// write to the same key on another node.
    pub(crate) fn took(&mut self, now: Timestamp, meets: bool) {
        let gap = now.since(self.last_ack.max(self.watching_since));
        if self.watching_since > Timestamp(0) && gap > self.gap {
            self.gap = gap;
        }
        self.last_ack = now;
        self.shared += 1;
        self.met += usize::from(meets);
    }

    /// A serving node lacks writes that a drained node accepted.
    pub(crate) fn left_behind(&mut self, now: Timestamp, seen: String) {
        self.broken(now, "a drained node leaves nothing behind", seen);
    }

    /// The cluster did not become writable again.
    pub(crate) fn stuck(&mut self, now: Timestamp, seen: String) {
        self.broken(now, "healed means writable", seen);
    }

    /// Starts measuring the longest time without an acknowledgement.
    pub(crate) fn watch(&mut self, now: Timestamp) {
        self.watching_since = now;
        self.gap = Span::ZERO;
    }

    /// The longest time without an acknowledgement, up to now.
    pub(crate) fn longest_gap(&self, now: Timestamp) -> Span {
        self.gap.max(now.since(self.last_ack.max(self.watching_since)))
    }
    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len() + self.shared
    }
    pub(crate) fn last_ack(&self) -> Timestamp {
        self.last_ack
    }
}
