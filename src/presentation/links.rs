//! Links and their writers, as text.

use quorate_model::link::{LinkState, LinkStatus};
use quorate_model::text::counted;
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span};

use crate::applications::{Row, details};
use crate::number;
use crate::text::{Ink, Sentence};

fn ink(link: &LinkStatus) -> Ink {
    match link.state {
        LinkState::Streaming => Ink::Good,
        LinkState::Degraded | LinkState::Copying | LinkState::Missing => Ink::Warn,
        LinkState::Stopped | LinkState::Broken => Ink::Bad,
        LinkState::Unknown => Ink::Unknown,
    }
}

pub fn lag(link: &LinkStatus) -> String {
    let time = link.lag_ms.map_or("unknown".into(), |ms| number::span(Span::millis(ms)));
    link.lag_bytes.map_or(time.clone(), |bytes| format!("{time} ({})", number::bytes(bytes)))
}

pub fn row(view: &ClusterView, link: &LinkStatus) -> Row {
    let count = |count: Option<u64>, what| {
        count.filter(|count| *count > 0).map(|count| counted(count as usize, what))
    };
    let counts = [
        Some(format!("lag {}", lag(link))),
        count(link.apply_errors, "error"),
        count(link.conflicts, "conflict"),
    ];
    let counts = quorate_model::wording::joined(counts.into_iter().flatten(), ", ");
    let name = if link.from == view.cluster {
        format!("{} to {}", link.name, link.to)
    } else if link.to == view.cluster {
        format!("{} from {}", link.name, link.from)
    } else {
        link.label()
    };
    Row {
        what: "link",
        name,
        state: link.state.word(),
        ink: ink(link),
        details: details([Some(link.why.to_string()), Some(counts), link.notices.first().cloned()]),
    }
}

/// One line for each active-active writer, with the worst link on which it sends to another writer.
pub fn writers(view: &ClusterView) -> Vec<Sentence> {
    let mut links = Vec::from_iter(view.links.iter().filter(|link| link.active_active));
    let sent_by = |id| view.links.iter().filter(move |link| link.from == id);
    let is_lost = |id: &ClusterId| sent_by(id.clone()).all(|link| link.writer.is_none());
    links.sort_by_key(|link| {
        (
            &link.from,
            is_lost(&link.to),
            link.state == LinkState::Streaming,
            std::cmp::Reverse(link.lag_ms),
        )
    });
    links.dedup_by_key(|link| &link.from);
    let line = |link: &LinkStatus| {
        let place = link.region.as_ref().map(|region| format!(" in {region}")).unwrap_or_default();
        let mut to = vec![&link.to];
        to.extend(
            link.third.iter().filter(|id| link.state == LinkState::Streaming && !is_lost(id)),
        );
        to.sort();
        let to = quorate_model::wording::joined(to, ", ");
        let diverted = sent_by(link.from.clone()).find(|link| link.diverted);
        let diverted =
            diverted.map(|link| format!(", diverted to {}", link.to)).unwrap_or_default();
        match &link.writer {
            Some(node) => Sentence::text(format!("{}/{node}{place} → {to}: ", link.from))
                .say(ink(link), link.state.word())
                .say(Ink::Text, format!(", lag {}", lag(link)))
                .say(Ink::Warn, diverted),
            None => Sentence::text(format!("{}{place}: ", link.from))
                .say(Ink::Bad, "no writer is seen; what it has not sent is unknown"),
        }
    };
    links.into_iter().map(line).collect()
}
