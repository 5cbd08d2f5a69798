//! A winner fetches missing WAL from another voter, and renews its lease meanwhile.

use quorate_lease::claim::Win;
use quorate_lease::{Ack, Claim, Holder};
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::{NodeId, Position, Span, Timestamp};

use crate::attempt::{Attempt, Stage};
use crate::{Effect, Goal, Machine, Output, Upstream};

/// A fetch is abandoned after this long without progress.
const FETCH_MAX: Span = Span::secs(10);
/// How often to poll a source whose server is not running yet.
const SOURCE_INTERVAL: Span = Span::millis(200);

/// The state of a WAL fetch.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Fetching {
    /// The claim that was won.
    pub(super) claim: Box<Claim>,
    /// The claim's result, with its fence level and data loss.
    pub(super) win: Win,
    /// Renews the lease for as long as the fetch takes.
    pub(super) holder: Holder,
    /// The position to fetch up to.
    target: Position,
    /// The source node.
    from: NodeId,
    /// When the source was last asked whether its server still has the WAL that it voted with, and
    /// its answer. Nothing is fetched until the answer is yes.
    word: Option<(Timestamp, bool)>,
    /// When all the WAL had arrived. It is used once the source confirms its answer after that.
    complete: Option<Timestamp>,
    /// When to send the next renewal.
    renew_at: Timestamp,
    /// The local position at the last check.
    reached: Option<Position>,
    /// When to give up, unless more WAL arrives.
    until: Timestamp,
}

impl Fetching {
    pub(super) fn describe(&self) -> String {
        let from = &self.from;
        let target = self.target;
        if self.complete.is_some() {
            format!("fetched all WAL up to {target}, waiting for {from} to confirm it")
        } else if self.is_sound() {
            format!("fetching WAL from {from} up to {target}")
        } else {
            format!("waiting for the server on {from}, to fetch WAL up to {target}")
        }
    }

    fn is_sound(&self) -> bool {
        self.word.is_some_and(|(_, sound)| sound) || planted(Bug::FetchesAnything)
    }

    fn is_confirmed(&self) -> bool {
        let after = |complete| self.word.is_some_and(|(asked, sound)| sound && asked >= complete);
        self.complete.is_some_and(after) || planted(Bug::FetchesAnything)
    }

    pub(super) fn next_wakeup(&self) -> Timestamp {
        let end = self.holder.held_until().unwrap_or(self.until);
        self.until.min(self.renew_at).min(end)
    }
}

impl Machine {
    /// Starts a fetch after a win. `missing` is the node that has the missing WAL, and the position
    /// to fetch up to.
    pub(super) fn fetch(
        &mut self,
        now: Timestamp,
        missing: (NodeId, Position),
        claim: Box<Claim>,
        win: Win,
        holder: Holder,
        output: &mut Output,
    ) {
        let Some(attempt) = &mut self.attempt else { return };
        let (from, target) = missing;
        attempt.stage = Stage::Fetching(Box::new(Fetching {
            claim,
            win,
            holder,
            target,
            from,
            word: None,
            complete: None,
            renew_at: now,
            reached: self.resource.position,
            until: now + FETCH_MAX,
        }));
        output.effects.push(Effect::Report);
        self.advance_fetching(now, output);
    }

    fn fetching(&mut self) -> Option<&mut Fetching> {
        Self::fetching_of(&mut self.attempt)
    }

    fn fetching_of(attempt: &mut Option<Attempt>) -> Option<&mut Fetching> {
        match attempt.as_mut().map(|a| &mut a.stage) {
            Some(Stage::Fetching(fetching)) => Some(fetching),
            _ => None,
        }
    }

    /// The holder of the lease that is won but not yet used, during a fetch.
    pub(super) fn fetching_holder(attempt: &mut Option<Attempt>) -> Option<&mut Holder> {
        Self::fetching_of(attempt).map(|f| &mut f.holder)
    }

    /// Records whether the source still has the WAL that it voted with. A grant gives only a
    /// timeline and an LSN, and a copy that was run manually can match both.
    pub(super) fn on_source_ack(&mut self, ack: &Ack) {
        let now = self.now;
        let Some(fetching) = self.fetching().filter(|f| f.from == ack.voter.node) else { return };
        // Replies can be reordered.
        let asked = fetching.holder.sent(ack.round);
        let newer = asked.filter(|asked| fetching.word.is_none_or(|(before, _)| before < *asked));
        let Some(asked) = newer.filter(|_| fetching.claim.request().epoch == ack.epoch) else {
            return;
        };
        // An older agent does not report this.
        let sound = ack.serves.unwrap_or(true);
        if sound && !fetching.is_sound() {
            fetching.until = now + FETCH_MAX;
        }
        fetching.word = Some((asked, sound));
    }

    pub(super) fn advance_fetching(&mut self, now: Timestamp, output: &mut Output) {
        let (here, writable) = (self.resource.position, self.resource.writable);
        let interval = self.setup.terms.renew_interval();
        let system = self.voter.record().data.system;
        let receives = matches!(self.goal, Goal::Standby { upstream: Some(_), .. });
        let Some(fetching) = self.fetching() else { return };
        let (from, target) = (fetching.from.clone(), fetching.target);
        let sound = fetching.is_sound();
        let all = here.is_some_and(|p| p.timeline == target.timeline && p.lsn >= target.lsn);
        if sound && all && !writable {
            if fetching.is_confirmed() {
                let Fetching { claim, win, holder, .. } = fetching.clone();
                if self.claim_lacks_warning(&claim) {
                    let why = "a setting changed while WAL was being fetched: the voters do not \
                               know that commits would not wait for standbys";
                    return self.abandon(why, output);
                }
                self.become_primary(now, &claim, &win, holder, output);
                return;
            }
            if fetching.complete.is_none() {
                (fetching.complete, fetching.renew_at) = (Some(now), now);
                fetching.until = now + FETCH_MAX;
            }
        }
        if !sound && receives {
            let why = format!("{from} no longer has the WAL that it voted with");
            self.abandon(&why, output);
            return;
        }
        if here > fetching.reached {
            (fetching.reached, fetching.until) = (here, now + FETCH_MAX);
        }
        if now >= fetching.until {
            let why = if fetching.complete.is_some() {
                "all WAL arrived, but the source did not confirm that it is the WAL it voted with"
                    .into()
            } else if sound {
                format!("no progress for {FETCH_MAX}")
            } else {
                format!(
                    "for {FETCH_MAX} the source did not report that its server runs on the WAL it \
                     voted with"
                )
            };
            self.abandon(&format!("could not fetch WAL up to {target} from {from}: {why}"), output);
        } else if !fetching.holder.holds(now) {
            let why = format!("the lease expired before WAL up to {target} arrived from {from}");
            self.abandon(&why, output);
        } else {
            let epoch = fetching.claim.request().epoch;
            if now >= fetching.renew_at {
                // Renew more often while waiting for the source's answer.
                let asks = !sound || fetching.complete.is_some();
                let next = if asks { interval.min(SOURCE_INTERVAL) } else { interval };
                fetching.renew_at = now + next;
                let mut holder = fetching.holder.clone();
                self.send_renewal(now, &mut holder, None, output);
                if let Some(fetching) = self.fetching() {
                    fetching.holder = holder;
                }
            }
            if sound {
                let upstream = Upstream { node: from, epoch, history: None, system };
                self.set_goal(Goal::Standby { upstream: Some(upstream), may_init: false }, output);
            }
        }
    }
}
