//! The plane's part in revisions: it keeps them for others to fetch, and fetches those that it has missed.
//!
//! A plane that has lost its state starts with the files that it was installed with. Those may admit users who
//! have been removed since, so it changes nothing until it has the agents' revision.

use std::collections::{BTreeSet, VecDeque};

use quorate_config::revisions::allowlist_of;
use quorate_config::{Allowlist, PlaneConfig};
use quorate_messages::{CallRequest, ToAgent};
use quorate_model::observation::NodeReport;
use quorate_model::revision::{Revision, RevisionQuery};
use quorate_model::{NodeId, NotDone, Span, Timestamp};
use quorate_store::Store;

use super::{Plane, StartError};
pub(super) use quorate_store::revisions::REVISION;

const PROPOSED_MAX: usize = 8;
/// An author delivers a revision to every host within this time, with details that a fetched one lacks.
const DELIVERED_WITHIN: Span = Span::secs(5);
/// How long changes wait for an agent's revisions. An agent of 0.18.0 sends none.
const SENT_WITHIN: Span = Span::secs(5);
const RETRY_AFTER: Span = Span::secs(10);

/// What the plane knows about revisions that only agents have.
#[derive(Default)]
pub(super) struct CatchingUp {
    /// The agents that have reported since the start.
    reported: BTreeSet<NodeId>,
    /// The newest revision that an agent runs.
    newest: u64,
    /// When to ask for it.
    ask_at: Timestamp,
    /// Until when changes are refused, unless it is applied or refused earlier.
    pub(super) awaited_until: Timestamp,
    /// The number and the users of a fetched revision. They apply even if its other files cannot.
    users: Option<(u64, Allowlist)>,
}

/// The revisions of recent dry runs, so that approvers can read what they sign.
#[derive(Default)]
pub(super) struct Proposed(VecDeque<Revision>);

impl Proposed {
    pub(super) fn add(&mut self, revision: &Revision) {
        self.0.retain(|other| other.digest() != revision.digest());
        self.0.push_front(Revision { signatures: vec![], ..revision.clone() });
        self.0.truncate(PROPOSED_MAX);
    }
}

/// The configuration with the stored revision in place of the shared files.
pub(super) fn resume(config: PlaneConfig, store: &dyn Store) -> Result<PlaneConfig, StartError> {
    let stored = store.document(REVISION)?.filter(|_| config.sources.allowed().is_some());
    let unusable = |why: &dyn std::fmt::Display| {
        StartError::Other(format!("the stored revision cannot be used: {why}"))
    };
    let stored = stored
        .as_deref()
        .map(serde_json::from_str)
        .transpose()
        .map_err(|error| unusable(&error))?;
    config.with_revision(stored).map_err(|problem| unusable(&problem))
}

impl Plane {
    pub(super) fn revision(&self, query: &RevisionQuery) -> Option<Revision> {
        match query {
            RevisionQuery::Proposed(start) => self
                .reloader
                .proposed
                .0
                .iter()
                .find(|one| one.digest().as_str().starts_with(start))
                .cloned(),
            _ => self.running().sources.find_revision(
                &self.config.cluster.cluster_id,
                &self.config.state_dir,
                query,
            ),
        }
    }

    /// The number of the running revision; `None` unless this plane accepts revisions.
    fn revision_number(&self) -> Option<u64> {
        let running = self.running.borrow();
        running.sources.allowed()?;
        Some(running.sources.revision().map_or(0, |own| own.number))
    }

    /// Tells an agent with another revision which one this plane runs. It then fetches or sends the rest.
    pub(super) fn compare_revision(&mut self, report: &NodeReport) {
        let (node, now) = (&report.member.node, self.now());
        let own = self.revision_number();
        let state = &mut self.catching_up;
        let is_first = !state.reported.contains(node) && state.reported.insert(node.clone());
        let Some((own, its)) = own.zip(report.revision.as_ref()) else { return };
        if its.number > own.max(state.newest) {
            state.newest = its.number;
            state.ask_at = if is_first { now } else { now + DELIVERED_WITHIN };
            if is_first {
                state.awaited_until = now + SENT_WITHIN;
            }
        }
        let asks = its.number > own && state.ask_at <= now;
        // An agent's first report may be read before its connection is known.
        if (asks || its.number < own)
            && let Some(agent) = self.agents.get(node)
            && agent.try_send(ToAgent::Revision(own)).is_ok()
            && asks
        {
            state.ask_at = now + RETRY_AFTER;
        }
    }

    /// Applies what an agent has sent. Every signature is checked against the users that this plane has.
    pub(super) fn take_revisions(&mut self, chain: Vec<Revision>) {
        let Some(last) = chain.last() else { return };
        if self.revision_number().is_none_or(|own| last.number <= own) {
            return;
        }
        self.catching_up.users = allowlist_of(last).ok().map(|users| (last.number, users));
        self.reloader.catch_up(chain);
    }

    /// Why a request has to wait for the agents' revision.
    pub(super) fn outdated_for(&self, who: &str, request: &CallRequest) -> Option<NotDone> {
        let own = self.revision_number()?;
        let state = &self.catching_up;
        let refusal = |why: String| Some(NotDone::new("revision", why));
        if let Some((number, users)) = &state.users
            && *number > own
            && self.is_run_by_several(*number)
            && users.roles(who).ne(self.running().setup.allowlist.roles(who))
        {
            return refusal(format!(
                "the agents run revision {number}, in which {who} has other roles or none, and the plane \
                 lacks that revision"
            ));
        }
        let reloads_own_files =
            matches!(request, CallRequest::Reload(it) if it.revisions.is_empty());
        if !request.is_change() || reloads_own_files {
            return None;
        }
        let is_new =
            self.controller.engine().snapshot().holder.is_none() && self.supervision.is_none();
        if is_new && state.reported.is_empty() {
            return refusal(
                "the plane is new and no agent has reported yet, so its list of users may be out of date. \
                 Hint: start an agent"
                    .into(),
            );
        }
        if state.newest > own && self.now() < state.awaited_until {
            return refusal(format!("the plane is fetching revision {}; try again", state.newest));
        }
        None
    }

    /// One faulty agent must not lock users out, unless it is the only one.
    fn is_run_by_several(&self, number: u64) -> bool {
        let nodes = &self.controller.engine().view().nodes;
        let revisions = nodes.iter().filter_map(|node| node.report.as_ref()?.revision.as_ref());
        revisions.filter(|its| its.number >= number).count() >= nodes.len().min(2)
    }
}
