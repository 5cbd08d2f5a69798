//! Formats what a cluster view says about incidents and past failovers.

use super::number;
use crate::model::view::ClusterView;

/// When a failover last succeeded on the cluster.
pub(crate) fn last_failover(view: &ClusterView) -> String {
    let Some(last) = &view.incidents.last_failover else { return "none on record".into() };
    let drill = if last.drill.is_some() { " in a drill" } else { "" };
    let (age, outage) = (number::lasting(last.at.until(view.made)), number::span(last.outage));
    let at_least = if last.outage_is_lower_bound { "at least " } else { "" };
    format!("last succeeded {age} ago{drill}, outage {at_least}{outage}")
}
