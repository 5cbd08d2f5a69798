//! The main loop's part in links: it joins the views of both clusters, and raises the alerts.

use std::collections::BTreeMap;

use super::Plane;
use super::reload::document;
use crate::engine::links::{assess, lasting_loss};
use crate::model::link::{LinkState, PeerFacts};
use crate::model::notification::{Condition, EventKind};
use crate::model::{Span, Timestamp};
use crate::os;
use crate::plane::clusters::Clusters;
use crate::store::{self, StoreError};

/// The store's document with the time at which a linked cluster last may have lost commits.
const LAST_LOSS: &str = "last_loss";
/// A role change interrupts a link for less.
const ALERT_AFTER: Span = Span::secs(15);

/// For each direction, when it last streamed and its last known count of conflicts.
pub(super) type LinkHistory = BTreeMap<String, (Timestamp, Option<u64>)>;

impl Plane {
    pub(super) fn watch_links(&mut self, clusters: &Clusters) {
        let engine = self.controller.engine();
        let views = if engine.cluster().links.is_empty() { vec![] } else { clusters.views() };
        let views = Vec::from_iter(views.iter().map(|view| &**view));
        let own = views.iter().find(|view| view.cluster == engine.cluster().cluster_id);
        let loss = own.and_then(|own| lasting_loss(own));
        self.controller.links = assess(engine.cluster(), engine.policy(), &views);
        if loss > self.warnings.last_loss {
            self.warnings.last_loss = loss;
            self.keep(document(LAST_LOSS, &loss));
        }
    }

    pub(super) fn resume_links(&mut self) -> Result<(), StoreError> {
        self.warnings.last_loss = match store::parsed(self.store.local(), LAST_LOSS) {
            // Only a cluster that has had a loss has the document, so ask for a new verification.
            Err(error @ StoreError::Damaged { .. }) => {
                tracing::error!("{error}");
                let now = os::wall();
                self.keep(document(LAST_LOSS, &now));
                Some(now)
            }
            found => found?,
        };
        Ok(())
    }

    pub(super) fn peer_facts(&self) -> PeerFacts {
        let subscribes =
            self.controller.engine().cluster().links.iter().any(|link| link.subscribes);
        let copies = if subscribes { self.controller.survey().outside_copies() } else { vec![] };
        PeerFacts { copies, last_loss: self.warnings.last_loss }
    }

    /// `raised` gives the subjects of the open alerts, which end with their links.
    pub(super) fn link_conditions(
        &mut self,
        raised: [(EventKind, Vec<String>); 2],
    ) -> Vec<Condition> {
        let (now, links, mut found) = (self.now(), &self.controller.links, vec![]);
        for link in links {
            let (label, problem) = (link.label(), link.warning());
            let (streamed, conflicts) =
                self.warnings.links.entry(label.clone()).or_insert((now, None));
            if problem.is_none() {
                *streamed = now;
            }
            // The first alert is already open when the slot comes near its limit.
            let is_at_risk = link.state == LinkState::Broken
                || link.retained_bytes > link.limit_bytes.map(|limit| limit / 2);
            let at_risk = problem.clone().filter(|_| is_at_risk);
            found.push(Condition {
                kind: EventKind::LinkUnhealthy,
                subject: format!("{label} (slot)"),
                problem: at_risk,
            });
            if problem.is_none() || now.since(*streamed) >= ALERT_AFTER {
                found.push(Condition {
                    kind: EventKind::LinkUnhealthy,
                    subject: label.clone(),
                    problem,
                });
            }
            let has_more = conflicts.is_some() && link.conflicts > *conflicts;
            *conflicts = link.conflicts.or(*conflicts);
            let problem = has_more.then(|| {
                format!("link {label} has new conflicts: both clusters changed the same row")
            });
            found.push(Condition { kind: EventKind::LinkConflict, subject: label, problem });
        }
        for (kind, subjects) in raised {
            let is_gone = |subject: &String| {
                links.iter().all(|link| link.label() != subject.trim_end_matches(" (slot)"))
            };
            found.extend(subjects.into_iter().filter(is_gone).map(|subject| Condition {
                kind,
                subject,
                problem: None,
            }));
        }
        found
    }
}
