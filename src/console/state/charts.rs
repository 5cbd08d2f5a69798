//! The samples behind the charts. The console takes them from its views, and asks the plane once for those
//! from before it was opened, or for those of a replayed incident.

use std::collections::BTreeMap;

use crate::console::model::Model;
use crate::model::ClusterId;
use crate::model::charts::Samples;
use crate::model::view::{ClusterView, Maker};

/// A cluster, and the id of an incident or `None` for the present.
pub(crate) type Stretch = (ClusterId, Option<String>);

#[derive(Clone, Debug, Default)]
pub(crate) struct Charts {
    samples: BTreeMap<Stretch, Samples>,
    asked: Option<Stretch>,
}

impl Charts {
    pub(super) fn note(&mut self, view: &ClusterView) {
        self.samples.entry((view.cluster.clone(), None)).or_default().note(view);
    }
}

impl Model {
    fn stretch(&self) -> Option<Stretch> {
        Some((
            self.view()?.cluster.clone(),
            self.replay.as_ref().map(|replay| replay.incident.clone()),
        ))
    }

    pub(crate) fn samples(&self) -> Option<&Samples> {
        self.charts.samples.get(&self.stretch()?)
    }

    /// What to ask the plane for, once.
    pub(crate) fn missing_samples(&mut self) -> Option<Stretch> {
        let has_plane = self.seen()?.view.source == Maker::Plane && self.stale().is_none();
        let wanted = self.stretch().filter(|_| has_plane)?;
        (self.charts.asked.replace(wanted.clone()).as_ref() != Some(&wanted)).then_some(wanted)
    }

    pub(crate) fn on_samples(&mut self, stretch: Stretch, found: Result<Samples, String>) {
        match (found, &stretch.1) {
            (Ok(found), _) => self.charts.samples.entry(stretch).or_default().merge(found.0),
            (Err(why), Some(id)) => self.tell(format!("no charts from {id}.charts: {why}"), true),
            // The charts then begin now.
            (Err(_), None) => {}
        }
    }
}
