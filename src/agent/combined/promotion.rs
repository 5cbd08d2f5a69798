//! Decides whether the Redis beside a newly promoted PostgreSQL is promoted too. No I/O.

use quorate_adapter::RedisReport;
use quorate_adapter::acceptance::Acceptance;
use quorate_machine::Resource;
use quorate_model::loss::LossAssessment;
use quorate_model::wording::Basis;
use quorate_model::{NodeId, TimelineHistory};

/// What the decision rests on.
pub(super) struct Evidence<'a> {
    pub(super) me: &'a NodeId,
    pub(super) own: &'a Resource,
    /// The history of the promoted PostgreSQL.
    pub(super) postgres: &'a TimelineHistory,
    /// The other data nodes, with their reports since the promotion began.
    pub(super) peers: Vec<(&'a NodeId, Option<&'a RedisReport>)>,
    pub(super) accepted: Acceptance,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No node has any Redis data, so this one starts with what it has loaded.
    Bootstrap,
    Promote(LossAssessment),
    /// Redis stays read-only, for this reason.
    Withhold(String),
}

pub(super) fn decide(evidence: &Evidence<'_>) -> Verdict {
    let Evidence { me, own, postgres, peers, accepted } = evidence;
    let withhold = |why: &str| Verdict::Withhold(why.to_owned());
    if own.newest_timeline.is_some_and(|newest| newest >= postgres.timeline) {
        return withhold("it stopped after its promotion, and a replica may have newer data");
    }
    let Some(position) = own.position else {
        let is_empty = |word: &Option<&RedisReport>| word.is_some_and(|word| word.is_empty);
        let all_empty = own.stopped.is_none() && peers.iter().all(|(_, word)| is_empty(word));
        return if all_empty {
            Verdict::Bootstrap
        } else {
            withhold("it has none of the cluster's data")
        };
    };
    if position.timeline == 1
        && peers.iter().all(|(_, word)| word.is_some_and(|word| word.is_empty))
    {
        return Verdict::Promote(Basis::NeverWritten.proves(vec![], &[]));
    }
    // An older epoch's final offset says nothing about the epochs since.
    let previous = postgres.left.last().map(|(timeline, _)| *timeline);
    let ends = peers.iter().filter_map(|(node, word)| Some((*node, word.as_ref()?.demoted?)));
    let mut ends = ends.chain(own.demoted.map(|end| (*me, end)));
    let end =
        ends.find(|(_, end)| Some(end.timeline) == previous && end.timeline == position.timeline);
    let loss = match end {
        Some((holder, end)) if position.lsn >= end.lsn => {
            let basis = Basis::HandedOver { holder: holder.clone(), offset: end.lsn.0 };
            return Verdict::Promote(basis.proves(vec![holder.clone()], &[]));
        }
        Some((holder, end)) => Basis::HandedOverAhead {
            holder: holder.clone(),
            end: end.lsn.0,
            reached: position.lsn.0,
        }
        .bounds(end.lsn.bytes_since(position.lsn)),
        None => Basis::NoFinalOffset.unknown(),
    };
    let is_later =
        |word: &Option<&RedisReport>| word.is_some_and(|word| word.timeline > position.timeline);
    match accepted {
        Acceptance { by_operator: true, .. } => Verdict::Promote(loss),
        _ if own.restarted => withhold("it has not caught up with a primary since it restarted"),
        _ if peers.iter().any(|(_, word)| is_later(word)) => {
            withhold("another node has data of a later epoch")
        }
        Acceptance { by_policy: true, .. } => Verdict::Promote(loss),
        _ => withhold("it may lack acknowledged writes, and the policy does not accept that"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::{Lsn, Position};

    fn at(timeline: u32, offset: u64) -> Option<Position> {
        Some(Position { timeline, lsn: Lsn(offset) })
    }

    /// PostgreSQL went from timeline 5 to 6.
    fn verdict(
        own: &Resource,
        peer: Option<RedisReport>,
        by_policy: bool,
        by_operator: bool,
    ) -> String {
        let postgres = TimelineHistory { timeline: 6, left: vec![(4, Lsn(1)), (5, Lsn(2))] };
        let (me, other) = (NodeId::new("me"), NodeId::new("other"));
        let (peers, accepted) =
            (vec![(&other, peer.as_ref())], Acceptance { by_policy, by_operator, kills: false });
        match decide(&Evidence { me: &me, own, postgres: &postgres, peers, accepted }) {
            Verdict::Promote(loss) => loss.short(),
            Verdict::Bootstrap => "bootstrap".into(),
            Verdict::Withhold(_) => "withheld".into(),
        }
    }

    fn demoted(end: Option<Position>) -> Option<RedisReport> {
        Some(RedisReport { demoted: end, timeline: end?.timeline, ..RedisReport::default() })
    }

    #[test]
    fn only_the_previous_primarys_final_offset_proves_no_loss() {
        let own = Resource { position: at(5, 100), ..Resource::default() };
        assert_eq!(verdict(&own, demoted(at(5, 100)), false, false), "none (proved)");
        assert_eq!(verdict(&own, demoted(at(5, 101)), false, false), "withheld");
        assert_eq!(verdict(&own, None, false, false), "withheld");
        assert_eq!(verdict(&own, None, true, false), "unknown");
        let stale = Resource { position: at(4, 100), ..Resource::default() };
        assert_eq!(verdict(&stale, demoted(at(4, 100)), false, false), "withheld");
        assert_eq!(verdict(&stale, demoted(at(5, 100)), true, false), "withheld");
    }

    #[test]
    fn an_empty_or_restarted_server_does_not_replace_data() {
        let empty = Some(RedisReport { is_empty: true, ..RedisReport::default() });
        assert_eq!(verdict(&Resource::default(), empty, false, false), "bootstrap");
        assert_eq!(verdict(&Resource::default(), None, true, true), "withheld");
        assert_eq!(verdict(&Resource::default(), demoted(at(5, 1)), true, true), "withheld");
        let restarted = Resource { position: at(5, 9), restarted: true, ..Resource::default() };
        assert_eq!(verdict(&restarted, None, true, false), "withheld");
        assert_eq!(verdict(&restarted, None, false, true), "unknown");
        let crashed = Resource { newest_timeline: Some(6), ..restarted };
        assert_eq!(verdict(&crashed, None, true, true), "withheld");
    }
}
