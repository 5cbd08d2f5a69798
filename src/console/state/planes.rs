//! Support for several planes in one console: connection state, and whose view of a cluster is
//! shown.

use quorate_model::Member;
use quorate_model::state::Maker;

use crate::event::Link;
use crate::input::confirm::STALE;
use crate::model::{Model, Seen};

/// Number of connection attempts kept.
const TRIES_MAX: usize = 20;

pub(crate) fn on_link(model: &mut Model, endpoint: usize, link: Link) {
    let (endpoint, now) = (&mut model.doors[endpoint], model.moment.wall);
    let words = match &link {
        Link::Lost { why, attempt, .. } => Some(format!("{why}; attempt {attempt} is next")),
        Link::Live { target, .. } => Some(format!("connected to {target}")),
        Link::Idle | Link::Connecting { .. } => None,
    };
    if let Some(words) = words.filter(|w| endpoint.tries.back().is_none_or(|(_, last)| last != w)) {
        endpoint.tries.push_back((now, words));
        if endpoint.tries.len() > TRIES_MAX {
            endpoint.tries.pop_front();
        }
    }
    endpoint.link = link;
}

/// Prefixes the last message with its plane's name, if that is not the current cluster's plane.
pub(crate) fn prefix_plane_name(model: &mut Model, endpoint: usize) {
    if endpoint == model.door_number() {
        return;
    }
    let name = format!("{}: ", model.doors[endpoint].name());
    if let Some(last) = model.log.back_mut() {
        last.text.insert_str(0, &name);
        model.told = Some(last.clone());
    }
}

/// Whether to ignore a view. It is ignored if another connection has an equally good view of the
/// cluster, or shows a different cluster with the same id, which must not be replaced.
pub(crate) fn is_duplicate_view(model: &mut Model, seen: &Seen) -> bool {
    let first = model.clusters.get(&seen.view.cluster).filter(|first| first.door != seen.door);
    let Some(first) = first else { return false };
    let members = |seen: &Seen| -> Vec<Member> {
        seen.view.nodes.iter().filter_map(|n| Some(n.report.as_ref()?.member.clone())).collect()
    };
    let (ours, theirs) = (members(first), members(seen));
    // A view saved by an earlier session may be of a cluster that no longer exists.
    let alive = first.older == quorate_model::Span::ZERO;
    if alive && !ours.is_empty() && !theirs.is_empty() && !ours.iter().any(|m| theirs.contains(m)) {
        let words = format!(
            "{} and {} are different clusters with the same cluster_id: only the first is shown",
            model.whole_name(first),
            model.whole_name(seen)
        );
        if model.log.iter().all(|told| told.text != words) {
            model.tell(words, true);
        }
        return true;
    }
    let worth = |seen: &Seen| (seen.view.source == Maker::Plane, model.doors[seen.door].access);
    first.age(model.moment.now) <= STALE && worth(first) >= worth(seen)
}
