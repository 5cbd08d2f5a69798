//! Checks the plane's forecast for a primary failure: "none (proved)" is true only while another
//! host has the WAL of every acknowledged write.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate_model::outlook::{IfDied, Then};
use quorate_model::view::ClusterView;
use quorate_model::{Epoch, NodeId};

use crate::harness::ledger::{Acknowledged, is_proved, received};

/// The longest time for a write to reach another host, and the maximum age of a view.
const ARRIVES_MAX: Duration = Duration::from_secs(5);

/// An uninterrupted period in which the forecast is zero data loss.
struct Sentence {
    primary: NodeId,
    epoch: Epoch,
    since: Instant,
    /// A write from that period, to look for on the other nodes.
    write: Option<Acknowledged>,
}

pub struct Foreseen {
    ports: BTreeMap<String, u16>,
    reported: Option<Sentence>,
}

impl Foreseen {
    pub fn new(ports: BTreeMap<String, u16>) -> Self {
        Self { ports, reported: None }
    }

    /// Checks the current forecast against the latest acknowledged write; returns any violation.
    pub async fn compare(
        &mut self,
        view: &ClusterView,
        newest: Option<Acknowledged>,
    ) -> Option<String> {
        let Some(primary) = spared(view) else {
            self.reported = None;
            return None;
        };
        let now = (primary, view.epoch);
        if self.reported.as_ref().is_none_or(|s| (&s.primary, s.epoch) != now) {
            let (primary, epoch) = (now.0.clone(), now.1);
            self.reported = Some(Sentence { primary, epoch, since: Instant::now(), write: None });
        }
        let output = self.reported.as_mut()?;
        let write = *output.write.get_or_insert(newest.filter(|w| w.at > output.since)?);
        if write.at.elapsed() < ARRIVES_MAX {
            return None;
        }
        output.write = None;
        let mut furthest = 0;
        for (_, port) in self.ports.iter().filter(|(node, _)| *node != primary.as_str()) {
            // A server that is down cannot be asked what WAL it has.
            furthest = received(*port).await?.max(furthest);
        }
        (furthest < write.end).then(|| {
            format!(
                "the forecast loss if {primary} fails is none (proved), but a write acknowledged \
                 {ARRIVES_MAX:?} ago ends at {} while the others have WAL up to {furthest}",
                write.end
            )
        })
    }
}

/// The primary, if the forecast for its failure is zero data loss.
fn spared(view: &ClusterView) -> Option<&NodeId> {
    let IfDied::Judged(death) = &view.outlook.if_primary_died else { return None };
    let Then::Promotes { loss, .. } = &death.then else { return None };
    (!death.failed && is_proved(loss)).then_some(&death.node)
}
