//! The main loop's part in links: it joins the views of their clusters.

use std::collections::BTreeMap;

use quorate_config::drift;
use quorate_engine::Input;
use quorate_engine::links::{assess, lasting_loss, news};
use quorate_model::link::{Link, PeerFacts};
use quorate_os as os;
use quorate_store as store;
use quorate_store::StoreError;

use super::Plane;
use super::reload::document;
use crate::clusters::Clusters;

/// The store's document with the time at which a linked cluster last may have lost commits.
const LAST_LOSS: &str = "last_loss";

impl Plane {
    pub(super) fn watch_links(&mut self, clusters: &Clusters) {
        let engine = self.controller.engine();
        let views = if engine.cluster().links.is_empty() { vec![] } else { clusters.views() };
        let views = Vec::from_iter(views.iter().map(|view| &**view));
        let own = views.iter().find(|view| view.cluster == engine.cluster().cluster_id);
        let loss = own.and_then(|own| lasting_loss(own));
        let compare = |link: &Link| {
            let facts = |id: &quorate_model::ClusterId| {
                views.iter().find(|view| view.cluster == *id).map(|it| &it.for_peers)
            };
            let own = facts(&link.own)?;
            let peer = facts(&link.peer)?;
            let users = Vec::from_iter(own.users.iter().chain(&peer.users).map(String::as_str));
            let found =
                drift::of_link(link, &users, own.settings.as_ref()?, peer.settings.as_ref()?);
            Some((link.clone(), found))
        };
        self.observed.link_differences =
            engine.cluster().links.iter().filter_map(compare).collect();
        let mut lacks = BTreeMap::<_, Vec<_>>::new();
        for link in engine.cluster().active_active() {
            let reversed = Link { own: link.peer.clone(), peer: link.own.clone(), ..link.clone() };
            for (link, found) in [link, &reversed].into_iter().filter_map(compare) {
                lacks.entry(link.own).or_default().extend(found);
            }
        }
        let links = assess(engine.cluster(), engine.policy(), &views);
        let peers = news(engine.cluster(), &links, &views, engine.peers());
        let is_new = peers != engine.peers().cloned().unwrap_or_default();
        self.controller.links = links;
        self.controller.show_lacks(lacks);
        if is_new {
            self.input(Input::Peers(peers));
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
        let engine = self.controller.engine();
        let links = &engine.cluster().links;
        let users = Vec::from_iter(
            links.iter().filter(|link| link.subscribes).map(|link| link.user.clone()),
        );
        let copies =
            if users.is_empty() { vec![] } else { self.controller.survey().outside_copies() };
        let primary = links.first().and_then(|_| engine.view().last_primary.as_ref());
        PeerFacts {
            copies,
            settings: primary.and_then(|node| self.observed.drift.for_peers(node)),
            users,
            last_loss: self.observed.last_loss,
            poolers: self.controller.engine().diverted_poolers(),
        }
    }
}
