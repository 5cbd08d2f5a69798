//! Formats what a cluster view says about incidents and past failovers.

use quorate_model::view::ClusterView;

use crate::number;

/// When a failover last succeeded on the cluster.
pub fn last_failover(view: &ClusterView) -> String {
    let Some(last) = &view.incidents.last_failover else { return "none on record".into() };
    let drill = if last.drill.is_some() { " in a drill" } else { "" };
    let (age, outage) = (number::lasting(last.at.until(view.made)), number::span(last.outage));
    let at_least = if last.outage_is_lower_bound { "at least " } else { "" };
    format!("last succeeded {age} ago{drill}, outage {at_least}{outage}")
}

/// How long applications could not write, or else how long only some could.
pub fn outage(
    incident: &quorate_model::incident::Incident,
    now: quorate_model::WallTime,
) -> String {
    match (incident.application_outage(now), incident.partial_outage(now)) {
        (full, partial) if full.0 == 0 && partial.0 > 0 => {
            format!("{}, partial", crate::number::span(partial))
        }
        _ if incident.outages_of_applications().is_empty() => "none".into(),
        (full, _) => incident.at_least().to_owned() + &crate::number::span(full),
    }
}
