//! What the adapter has observed and done, until the driver sends it to the agent.

use quorate_machine::Resource;
use quorate_model::event::{ServerChange, ServerEvent};
use quorate_model::message::{Message, message};
use quorate_model::observation::{Blocked, Found, ResourceFacts};
use quorate_model::{NodeId, Span, Timestamp, WallTime};
use quorate_os as os;
use quorate_pgclient::commit_waits::WAIT_MAX;
use quorate_pgdata::wal;

use crate::setup::Setup;

/// How long a notice, such as one about a reverted setting, stays on the screen.
const NOTED_MAX: Span = Span::secs(12);
/// The prefix of a finding's action when the server could not be stopped.
/// How long a repeated finding counts as a duplicate, in milliseconds.
const DUPLICATE_WINDOW_MS: i64 = 3_600_000;
/// The maximum number of findings in a report.
const FOUND_MAX: usize = 8;

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) resource: Resource,
    pub(crate) facts: ResourceFacts,
    /// The last notice, and when it was given.
    notice: (Message, Timestamp),
    has_failed_to_stop: bool,
}

impl Report {
    pub(crate) fn new() -> Self {
        let facts = ResourceFacts {
            kind: "postgres".into(),
            since: os::wall(),
            ..ResourceFacts::default()
        };
        Self { facts, ..Self::default() }
    }

    pub(crate) fn note(&mut self, words: impl Into<Message>) {
        let words = words.into();
        if self.facts.trouble.is_empty() || self.facts.trouble == self.notice.0 {
            self.facts.trouble.clone_from(&words);
        }
        self.notice = (words, os::now());
    }

    pub(crate) fn forget_note(&mut self) {
        let (words, at) = &self.notice;
        if !words.is_empty() && os::now().since(*at) >= NOTED_MAX {
            if self.facts.trouble == *words {
                self.facts.trouble.clear();
            }
            self.notice.0.clear();
        }
    }

    /// Adds a finding and the action taken to the report, from which they reach the audit log.
    pub(crate) fn note_found(&mut self, what: impl Into<Message>, done: String) {
        let (at, what) = (os::wall(), what.into());
        self.facts.found.push(Found { at, what, done, diverged: None, saved_in: None });
        let surplus = self.facts.found.len().saturating_sub(FOUND_MAX);
        self.facts.found.drain(..surplus);
    }

    /// Adds what happened to the server to the report, from which it reaches the audit log.
    pub(crate) fn note_event(&mut self, at: WallTime, change: ServerChange) {
        self.facts.events.push(ServerEvent { noticed: os::wall(), at, change, cause: None });
        let surplus = self.facts.events.len().saturating_sub(FOUND_MAX);
        self.facts.events.drain(..surplus);
    }

    pub(crate) fn note_crash(&mut self, cause: &str) {
        self.note_event(os::wall(), ServerChange::Crashed);
        self.facts.events.last_mut().into_iter().for_each(|event| event.cause = Some(cause.into()));
    }

    /// Like `note_found`, but skips recent duplicates, so retries do not displace other findings.
    pub(crate) fn note_found_once(&mut self, what: String, done: String) {
        let lately = |f: &&Found| os::wall().0 - f.at.0 < DUPLICATE_WINDOW_MS;
        let mut same = self.facts.found.iter().filter(|f| f.what == what && f.done == done);
        if !same.any(|f| lately(&f)) {
            self.note_found(what, done);
        }
    }

    /// Records the server before stopping it, because a new goal may interrupt the stop. A server
    /// that cannot be stopped is found again at every poll, but recorded only once.
    pub(crate) fn note_running(&mut self, setup: &Setup, why: &str) {
        let timeline = wal::newest_timeline(&setup.config.data_dir).unwrap_or_default();
        let what = message!("{why}").and(format!("timeline {timeline}"));
        let known = |f: &Found| f.what == what && self.has_failed_to_stop;
        if !self.facts.found.last().is_some_and(known) {
            self.has_failed_to_stop = false;
            self.note_found(what, "stopping the server".into());
        }
    }

    /// Updates the last finding with the result of the stop.
    pub(crate) fn note_ended(&mut self, failure: Option<&str>) {
        self.has_failed_to_stop = failure.is_some();
        let done = match failure {
            None => "stopped immediately; diverged WAL is saved when the node is rebuilt".into(),
            Some(failure) => format!("NOT stopped: {failure}"),
        };
        if let Some(found) = self.facts.found.last_mut().filter(|f| f.done != done) {
            (found.at, found.done) = (os::wall(), done);
        }
    }

    /// The standbys that have acknowledged nothing for as long as blocked commits have waited.
    pub(crate) fn stalled_standbys(&self) -> Vec<NodeId> {
        let is_blocked = matches!(self.facts.blocked, Some(Blocked::Waiting { .. }));
        let stalled =
            self.resource.stalls.iter().filter(|(_, stall)| is_blocked && *stall >= WAIT_MAX);
        stalled.map(|(node, _)| node.clone()).collect()
    }
}
