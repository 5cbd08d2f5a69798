//! Checks against the true state of the simulation: whether each acknowledgement is covered by a
//! lease, and whether records, reports and views are accurate.

use quorate_machine::Goal;
use quorate_model::injected_bugs::{Bug, planted};
use quorate_model::loss::{FenceRung, LossAssessment, Suspicion};
use quorate_model::observation::ResourceState;
use quorate_model::outlook::{IfDied, Then};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::view::ClusterView;
use quorate_model::wording::PartName;
use quorate_model::{Lsn, NodeId, Span, SyncSet, Timestamp};

use super::oracle::Ack;
use crate::node::database::{Database, SYSTEM, UPGRADED, Waiting};
use crate::node::host::Task;
use crate::world::World;

/// The durability behind an acknowledgement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reported {
    /// The client was guaranteed that the commit waited for standbys.
    pub(crate) waited: bool,
    /// The commit is a declared exception to the data-loss assessment.
    pub(crate) named: bool,
}

/// Name of the invariant that reports and views are accurate.
const TRUTHFUL: &str = "what is said is so";
/// Interval between checks of the planes' views.
const SCREENS: Span = Span::millis(500);
/// A working agent must find and stop a rogue primary within this time.
const ROGUE_PRIMARY_MAX: Span = Span::millis(1_000);
/// Tolerance for clock rounding.
pub(crate) const ROUNDING: Span = Span::millis(1);
/// Maximum age of the last report of a node that is shown as healthy.
const FRESH: Span = Span::secs(5);
/// A node that stops reporting must be suspected within this time.
const SILENCE_MAX: Span = Span::secs(2);

/// The unsafe setting that a health check finds, on a primary or a standby.
pub(crate) fn wrong_setting(db: &Database) -> Option<Suspicion> {
    let wrong = [
        (db.wrong.commit, "synchronous_commit = off", true),
        (
            db.wrong.names.filter(|_| !planted(Bug::TrustsItsSetting)),
            "synchronous_standby_names = ''",
            false,
        ),
        (db.wrong.fsync, "fsync = off", true),
    ];
    let mut now = wrong.into_iter().filter(|(since, ..)| since.is_some()).peekable();
    let why = now.peek()?.1.to_owned();
    Some(Suspicion { why: why.into(), own_log: now.any(|(.., own)| own) })
}

/// Updates the durability warning at a health check. It starts with an unsafe setting on a primary.
/// It ends when enough synchronous standbys have the WAL written before the fix, or when this node
/// follows another primary.
pub(crate) fn durability_warning(
    before: Option<(Suspicion, Option<Lsn>)>,
    db: &Database,
    follows: bool,
) -> Option<(Suspicion, Option<Lsn>)> {
    if !db.running || !db.primary {
        return before.filter(|_| !follows);
    }
    if let Some(mut found) = wrong_setting(db) {
        found.own_log |= before.is_some_and(|(before, _)| before.own_log);
        return Some((found, None));
    }
    let (what, until) = before?;
    let until = until.unwrap_or(db.end);
    let (members, k) = &db.sync;
    let has = |m: &&usize| db.senders.get(m).is_some_and(|s| s.flushed >= until);
    let enough = SyncSet::settled_by(members.len(), *k);
    let over = *k > 0 && members.iter().filter(has).count() >= enough;
    (!over).then_some((what, Some(until)))
}

impl World {
    /// Checks an acknowledgement at the moment it is given, and reports it to the oracle.
    pub(crate) fn acknowledge(&mut self, host: usize, commit: Waiting, message: Reported) {
        let name = self.name(host);
        self.note_unfenceable(host);
        self.hosts[host].acked_at = self.now;
        let here = &self.hosts[host];
        let acts = here.agent.is_some() && !here.frozen;
        if here.db.is_manual {
            // Writes acknowledged before the rogue primary is found are saved and reported as
            // diverged WAL.
            let age = self.now.since(here.manual_change_at);
            if acts && age > ROGUE_PRIMARY_MAX {
                let seen = format!(
                    "{name} has acknowledged writes for {age} on timeline {}, which no epoch \
                     opened",
                    here.db.history.timeline
                );
                self.oracle.broken(self.now, "nothing is writable without a lease", seen);
            }
            return;
        }
        let loose = here.loose;
        if !loose && self.now > here.lease_end + ROUNDING {
            let age = self.now.since(here.lease_end);
            let seen =
                format!("{name} acknowledged write {} {age} after its lease expired", commit.write);
            self.oracle.broken(self.now, "nothing is writable without a lease", seen);
        }
        let here = &self.hosts[host];
        let lease = self.cluster.lease;
        // By the host's clock: no lease time passes while that clock is stopped.
        let now = here.clock(self.now);
        let bare = here.bare_since.map_or(Span::ZERO, |since| now.since(since));
        if !loose && bare > lease + lease + Span::secs(1) {
            let seen = format!("{name} acknowledged write {}, unguarded for {bare}", commit.write);
            self.oracle.broken(self.now, "at most one lease is held unguarded", seen);
        }
        let timeline = here.db.history.timeline;
        let ack = Ack {
            who: name.as_str(),
            timeline,
            end: commit.end,
            write: commit.write,
            waited: message.waited,
            named: message.named,
            kept: self.is_kept(timeline, commit),
            loose,
        };
        self.oracle.acked(self.now, &ack);
    }

    /// Whether a newer primary, if there is one, has that write.
    fn is_kept(&self, timeline: u32, commit: Waiting) -> bool {
        let newer = self
            .hosts
            .iter()
            .filter(|h| {
                !h.rogue
                    && !h.db.is_manual
                    && [SYSTEM, UPGRADED].contains(&h.db.system)
                    && h.db.has_data
            })
            .map(|h| &h.db)
            .filter(|db| db.history.timeline > timeline);
        newer.max_by_key(|db| db.history.timeline).is_none_or(|db| db.has(commit.end, commit.write))
    }

    /// Whether synchronous commit was disabled too recently for the voters to know. The current
    /// lease may have been renewed before the agent's next health check.
    pub(crate) fn is_durability_warning_pending(&self, host: usize) -> bool {
        let lease = self.cluster.lease;
        let patience = lease + Span(lease.0 / 4) + Span::secs(1);
        let since = self.hosts[host].db.wrong.does_not_wait();
        since.is_some_and(|since| self.now.since(since) <= patience)
    }

    /// If a promotion relies on the fence "stopped", no earlier primary may still accept writes. A
    /// later one may, if this host and its clock were paused since its claim.
    pub(crate) fn check_fenced(&mut self, host: usize, fence: Option<FenceRung>) {
        if !matches!(fence, Some(FenceRung::Stopped | FenceRung::Demoted | FenceRung::PoweredOff)) {
            return;
        }
        let won = self.hosts[host].db.history.timeline;
        let other = (0..self.hosts.len()).find(|i| {
            let (h, earlier) = (&self.hosts[*i], self.hosts[*i].db.history.timeline <= won);
            *i != host && earlier && h.up && h.db.running && h.db.primary && !h.db.is_manual
        });
        if let Some(other) = other {
            let seen = format!(
                "{} was promoted with the fence \"{}\" while the database of {} accepts writes",
                self.name(host),
                fence.map_or("", FenceRung::describe),
                self.name(other)
            );
            self.oracle.broken(self.now, TRUTHFUL, seen);
        }
    }

    /// Checks an agent's claim, in a report or a release, that its database is stopped.
    pub(crate) fn check_stopped(&mut self, host: usize) {
        let here = &self.hosts[host];
        let unseen =
            here.db.is_manual && self.now.since(here.manual_change_at) <= ROGUE_PRIMARY_MAX;
        if here.db.running && here.db.primary && !unseen {
            let seen =
                format!("{} reports its database as stopped, but it is running", self.name(host));
            self.oracle.broken(self.now, TRUTHFUL, seen);
        }
    }

    /// Runs until `until`, checking the planes' views periodically.
    pub(crate) fn run_watched(&mut self, until: Timestamp) {
        while self.now < until {
            let due = (self.checked_at + SCREENS).max(self.now);
            self.run_until(due.min(until));
            if self.now >= due {
                self.checked_at = self.now;
                self.check_screens();
            }
        }
    }

    /// Checks the current view of every running plane.
    pub(crate) fn check_screens(&mut self) {
        // A rogue primary that has only just started cannot be told from the agent's server yet.
        let opened = |h: &crate::node::host::Host| {
            h.up && h.db.running
                && h.db.is_manual
                && self.now.since(h.manual_change_at) <= ROGUE_PRIMARY_MAX
        };
        let nobody = !self.hosts.iter().any(|h| h.accepts_writes() || opened(h));
        for plane in 0..self.planes.len() {
            let polls = self.planes[plane].is_up() && !self.planes[plane].is_paused();
            let since = self.planes[plane].writerless_since.unwrap_or(self.now);
            let since = since.max(self.writable_at);
            self.planes[plane].writerless_since = (nobody && polls).then_some(since);
            if !polls {
                (self.planes[plane].unbacked_since, self.planes[plane].denied_since) = (None, None);
            }
            if polls {
                self.check_recovery_options(plane);
                if self.has_several_writers() {
                    continue;
                }
                self.check_screen(plane);
            }
        }
    }

    fn check_screen(&mut self, plane: usize) {
        let Some(engine) = self.planes[plane].engine() else { return };
        let view = engine.view();
        let mut wrong = vec![];
        for node in view.nodes.iter().filter(|n| n.verdict == Verdict::Healthy) {
            let Some(host) = self.index(&node.node) else { continue };
            let reported = self.hosts[host].reported_at;
            if self.now.since(reported) > FRESH {
                let age = self.now.since(reported);
                wrong.push(format!("{} is shown healthy; its last report is {age} old", node.node));
            }
        }
        let writerless =
            self.planes[plane].writerless_since.map_or(Span::ZERO, |since| self.now.since(since));
        if view.state == ClusterState::Healthy && writerless > SILENCE_MAX {
            let text = "the cluster is shown healthy, but no database has accepted writes";
            wrong.push(format!("{text} for {writerless}"));
        }
        let denied = self.denied(view);
        let denied_since = denied.map(|_| self.planes[plane].denied_since.unwrap_or(self.now));
        if let Some((who, since)) = denied.zip(denied_since)
            && self.now.since(since) > SILENCE_MAX
        {
            let text = format!(
                "{who} acknowledges writes and is reachable, but the cluster is \
                                shown"
            );
            wrong.push(format!("{text} CRITICAL: {}", view.why));
        }
        if let Some(run) = &view.run
            && matches!(run.rpo, Some(LossAssessment::None { .. }))
            && run.body.to.node.as_str() == self.oracle.newest().who
            && self.oracle.newest().missing > 0
        {
            let missing = self.oracle.newest().missing;
            wrong.push(format!(
                "a role change reported zero data loss (proved), but lost \
                                {missing} B"
            ));
        }
        let mut unbacked_since = None;
        if let IfDied::Judged(death) = &view.outlook.if_primary_died
            && let Then::Promotes { loss: LossAssessment::None { .. }, to, .. } = &death.then
            && let Some(missing) = self.would_be_missing(&death.node)
        {
            let since = self.planes[plane].unbacked_since.unwrap_or(self.now);
            unbacked_since = Some(since);
            // A node that has just lost its disks may still have a recent report.
            if self.now.since(since) > SILENCE_MAX {
                wrong.push(format!(
                    "if {} failed, {to} would be promoted with zero data loss (proved), but no \
                     other host has write {missing}",
                    death.node
                ));
            }
        }
        if let Some(asked) = self.verify_asked_at
            && self.proved_at < asked
            && engine.verify().0.iter().any(|(part, held, _)| *part == PartName::Write && *held)
        {
            let (asked, made) = (self.now.since(asked), self.now.since(self.proved_at));
            wrong.push(format!(
                "a verification write requested {asked} ago is shown as read back; the last one \
                 was made {made} ago"
            ));
        }
        let here = &mut self.planes[plane];
        (here.unbacked_since, here.denied_since) = (unbacked_since, denied_since);
        for seen in wrong {
            self.oracle.broken(self.now, TRUTHFUL, seen);
        }
    }

    /// The only primary, if the view shows CRITICAL although that primary has just acknowledged
    /// writes and its agent is reachable from the plane.
    fn denied<'a>(&self, view: &'a ClusterView) -> Option<&'a NodeId> {
        let mut writers = self.hosts.iter().filter(|h| h.up && h.db.running && h.db.primary);
        let writer = writers.next().filter(|_| writers.next().is_none())?;
        let node = view.nodes.iter().find(|n| n.node == writer.node.node_id)?;
        let reported = node.heartbeat_age.is_some_and(|age| age <= SCREENS + SCREENS);
        // CRITICAL is correct in two cases: the primary has no confirmed lease and acknowledges
        // only until the last one expires, or it has a durability warning.
        let holding = node.report.as_ref().and_then(|r| r.holding.as_ref())?;
        let warning = holding.durability_warning.why != holding.durability_warning.inherited;
        let acks = self.now.since(writer.acked_at) <= SCREENS && !writer.db.is_manual;
        (reported && acks && !warning && view.state == ClusterState::Critical).then_some(&node.node)
    }

    /// A write that was acknowledged a while ago and exists only on this primary.
    fn would_be_missing(&self, primary: &NodeId) -> Option<u64> {
        let primary = self.index(primary)?;
        let (write, end) =
            self.oracle.newest_until(Timestamp(self.now.0 - SCREENS.0.min(self.now.0)))?;
        let others = self.hosts.iter().enumerate().filter(|(i, _)| *i != primary);
        let has = others.into_iter().any(|(_, h)| h.db.has_data && h.db.has(end, write));
        (!has && !self.is_durability_warning_pending(primary)).then_some(write)
    }

    /// Checks that an outgoing report is accurate.
    pub(crate) fn check_report(&mut self, host: usize, state: &ResourceState) {
        self.hosts[host].reported_at = self.now;
        if matches!(state, ResourceState::Stopped(_)) {
            self.check_stopped(host);
        }
    }

    /// A standby that was detached for a vote must receive no more WAL, because its LSN is part of
    /// that vote.
    pub(crate) fn check_cut(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        let Some(agent) = &mut here.agent else { return };
        let off = matches!(agent.goal.1, Goal::Standby { upstream: None, .. });
        // An agent's initial goal is not the result of a vote.
        let ordered = off && agent.generation > 0 && agent.task == Task::Settled;
        if !ordered || !here.db.running || here.db.is_manual {
            agent.cut = None;
            return;
        }
        let now = (agent.generation, here.db.starts, here.db.end);
        let (generation, starts, end) = *agent.cut.get_or_insert(now);
        if (generation, starts) != (now.0, now.1) {
            agent.cut = Some(now);
        } else if end != now.2 {
            let seen = format!(
                "{} was detached at {end}, but its WAL advanced to {}",
                here.node.node_id, now.2
            );
            self.oracle.broken(self.now, "a grant is a promise to stop helping", seen);
        }
    }
}
