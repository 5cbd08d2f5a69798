//! The main loop's part in links: it joins the views of their clusters.

use super::Plane;
use super::reload::document;
use crate::engine::Input;
use crate::engine::links::{assess, lasting_loss, news};
use crate::model::link::PeerFacts;
use crate::os;
use crate::plane::clusters::Clusters;
use crate::store::{self, StoreError};

/// The store's document with the time at which a linked cluster last may have lost commits.
const LAST_LOSS: &str = "last_loss";

impl Plane {
    pub(super) fn watch_links(&mut self, clusters: &Clusters) {
        let engine = self.controller.engine();
        let views = if engine.cluster().links.is_empty() { vec![] } else { clusters.views() };
        let views = Vec::from_iter(views.iter().map(|view| &**view));
        let own = views.iter().find(|view| view.cluster == engine.cluster().cluster_id);
        let loss = own.and_then(|own| lasting_loss(own));
        let links = assess(engine.cluster(), engine.policy(), &views);
        let peers = news(engine.cluster(), &links, &views, engine.peers());
        let is_new = peers != engine.peers().cloned().unwrap_or_default();
        self.controller.links = links;
        if is_new {
            let decision = self.controller.input(self.now(), os::wall(), Input::Peers(peers));
            self.settle(decision);
        }
        if loss > self.observed.last_loss {
            self.observed.last_loss = loss;
            self.keep(document(LAST_LOSS, &loss));
        }
    }

    pub(super) fn resume_links(&mut self) -> Result<(), StoreError> {
        self.observed.last_loss = match store::parsed(self.store.local(), LAST_LOSS) {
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
        PeerFacts {
            copies,
            last_loss: self.observed.last_loss,
            poolers: self.controller.engine().diverted_poolers(),
        }
    }
}
