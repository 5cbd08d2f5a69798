//! Maps Redis's random replication IDs to the cluster's epochs. No I/O.
//!
//! A promotion gives a server a new replication ID. The promoting agent binds it to the epoch, and
//! replicas learn the binding from that agent's report. Data under an unknown ID has no position.

use quorate_model::database::ReplicationId;
use quorate_model::{Lsn, Position, TimelineHistory};
use quorate_wire::redis::Info;
use serde::{Deserialize, Serialize};

use crate::is_detached;

/// How many replication IDs are remembered. An older snapshot has no position.
const KNOWN_MAX: usize = 64;

/// The contents of `quorate.json` in the data directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lineage {
    /// Oldest first.
    known: Vec<ReplicationId>,
    /// The ID that the local data had last.
    current: Option<ReplicationId>,
    /// The newest timeline that a promotion here may have begun.
    opened: u32,
    /// The last promotion here, until the server follows another node.
    term: Option<Term>,
    /// The run of the server that has caught up with a primary, or was one.
    synced: String,
}

/// A promotion. It is saved first, because the new replication ID is known only afterwards, and
/// changes again when a first replica connects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Term {
    run_id: String,
    /// The replication ID before the promotion.
    from: String,
    system: u64,
    history: TimelineHistory,
    /// The server was seen as a replica again.
    demoted: bool,
}

/// Where the server's data is in the cluster's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Placed {
    pub(super) system: u64,
    /// The history up to the timeline of `position`.
    pub(super) history: TimelineHistory,
    pub(super) position: Position,
    /// False for data from an AOF, which records no offset.
    pub(super) is_exact: bool,
}

impl Placed {
    /// Whether the primary with this ID has every write in the data. Without an offset, that is known
    /// only if the data came from this very primary.
    pub(super) fn is_part_of(&self, primary: &ReplicationId) -> bool {
        (self.is_exact || self.position.timeline == primary.history.timeline)
            && self.system == primary.system
            && primary.history.continues(self.position)
    }
}

impl Lineage {
    pub(super) fn bind(&mut self, id: ReplicationId) {
        if !self.known.contains(&id) {
            self.known.retain(|known| known.id != id.id);
            self.known.push(id);
            self.known.drain(..self.known.len().saturating_sub(KNOWN_MAX));
        }
    }

    pub(super) fn find(&self, id: &str) -> Option<&ReplicationId> {
        self.known.iter().find(|known| known.id == id)
    }

    /// Makes the server's present data the start of a new cluster's history.
    pub(super) fn bootstrap(&mut self, info: &Info, system: u64) {
        let history = TimelineHistory { timeline: 1, left: vec![] };
        self.bind(ReplicationId { id: info.replid().to_owned(), system, history, adopted: None });
    }

    /// Records that the server is about to be promoted to `timeline`.
    pub(super) fn open(&mut self, info: &Info, from: &Placed, timeline: u32) {
        let mut left = from.history.left.clone();
        left.push((from.position.timeline, from.position.lsn));
        self.opened = self.opened.max(timeline);
        info.run_id().clone_into(&mut self.synced);
        self.term = Some(Term {
            run_id: info.run_id().to_owned(),
            from: info.replid().to_owned(),
            system: from.system,
            history: TimelineHistory { timeline, left },
            demoted: false,
        });
    }

    /// Forgets the last promotion, before the server follows another node.
    pub(super) fn close(&mut self) {
        self.term = None;
    }

    /// Takes in a health check.
    pub(super) fn observe(&mut self, info: &Info) {
        self.term.take_if(|term| term.run_id != info.run_id());
        if let Some(term) = self.term.as_mut().filter(|t| !t.demoted && t.from != info.replid())
            && (info.is_primary() || is_detached(info))
        {
            term.demoted = !info.is_primary();
            let (system, history) = (term.system, term.history.clone());
            let adopted = (history.left.len() == 1).then(|| term.from.clone());
            self.bind(ReplicationId { id: info.replid().to_owned(), system, history, adopted });
        }
        if let Some(id) = self.find(info.replid()).filter(|_| !info.is_loading()) {
            self.current = Some(id.clone());
        }
    }

    /// Whether the server is a primary that an agent promoted.
    pub(super) fn is_promoted(&self, info: &Info) -> bool {
        info.is_primary() && self.is_in_term()
    }

    /// Whether the server was promoted, and has not been seen as a replica since.
    pub(super) fn is_in_term(&self) -> bool {
        self.term.as_ref().is_some_and(|term| !term.demoted)
    }

    /// Whether the server has the data that it was last promoted with.
    pub(super) fn is_of_term(&self, info: &Info) -> bool {
        let both = self.term.as_ref().zip(self.find(info.replid()));
        !info.is_loading() && both.is_some_and(|(term, id)| id.history == term.history)
    }

    /// The end of this node's last term as primary, while the server still has exactly that data.
    pub(super) fn demoted(&self, info: &Info) -> Option<Position> {
        let term = self.term.as_ref().filter(|term| term.demoted && is_detached(info))?;
        self.find(info.replid()).filter(|id| id.history == term.history)?;
        Some(Position { timeline: term.history.timeline, lsn: Lsn(info.offset()) })
    }

    /// `None` if the data is being replaced, or is not known to be the cluster's.
    pub(super) fn place(&self, info: &Info) -> Option<Placed> {
        if info.is_loading() {
            return None;
        }
        let lsn = Lsn(info.offset());
        let known = self.find(info.replid());
        let from_aof = lsn == Lsn(0) && info.text("aof_enabled") == "1" && !info.is_primary();
        let id = known.or(self.current.as_ref().filter(|_| from_aof))?;
        let mut history = id.history.clone();
        // A replica takes its new primary's ID before it has reached the switch point.
        if known.is_some()
            && let Some((before, _)) = history.left.pop_if(|(_, switch)| lsn < *switch)
        {
            history.timeline = before;
        }
        // A failed full synchronisation leaves the old ID on an empty server. The cluster's data is
        // never empty, because it has the agents' marker key.
        let is_empty = info.keys() == 0 && !info.is_primary() && history.timeline > 1;
        let position = Position { timeline: history.timeline, lsn };
        (!is_empty).then_some(Placed {
            system: id.system,
            history,
            position,
            is_exact: known.is_some(),
        })
    }

    /// The newest timeline that this node's server has, or may have written.
    pub(super) fn newest_timeline(&self) -> u32 {
        self.opened.max(self.current.as_ref().map_or(0, |id| id.history.timeline))
    }

    /// Whether the server may lack data that it had before it last started.
    pub(super) fn is_restarted(&self, info: &Info) -> bool {
        self.synced != info.run_id()
    }

    pub(super) fn caught_up(&mut self, info: &Info) {
        info.run_id().clone_into(&mut self.synced);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_from_an_aof_may_be_ahead_of_any_later_primary() {
        let first = TimelineHistory { timeline: 2, left: vec![(1, Lsn(0))] };
        let next = TimelineHistory { timeline: 3, left: vec![(1, Lsn(0)), (2, Lsn(0))] };
        let primary = |history: &TimelineHistory| ReplicationId {
            adopted: None,
            id: "p".into(),
            system: 7,
            history: history.clone(),
        };
        let position = Position { timeline: 2, lsn: Lsn(0) };
        let from_aof = Placed { system: 7, history: first.clone(), position, is_exact: false };
        assert!(from_aof.is_part_of(&primary(&first)));
        assert!(!from_aof.is_part_of(&primary(&next)));
        assert!(Placed { is_exact: true, ..from_aof }.is_part_of(&primary(&next)));
    }

    const DETACHED: &str = "role:slave\nmaster_host:127.0.0.1\nmaster_port:0";

    fn info(run: &str, role: &str, replid: &str, offset: u64, keys: u64) -> Info {
        Info::parse(&format!(
            "run_id:{run}\n{role}\nmaster_replid:{replid}\nmaster_repl_offset:{offset}\n\
             db0:keys={keys}"
        ))
    }

    fn at(lineage: &mut Lineage, info: &Info) -> Option<(u32, u64)> {
        lineage.observe(info);
        lineage.place(info).map(|placed| (placed.position.timeline, placed.position.lsn.0))
    }

    /// Promoted to timeline 2 at offset 10, under the ID `b`.
    fn promoted() -> Lineage {
        let (mut lineage, first) = (Lineage::default(), info("r1", DETACHED, "a", 10, 0));
        lineage.bootstrap(&first, 7);
        lineage.open(&first, &lineage.place(&first).unwrap(), 2);
        assert_eq!(at(&mut lineage, &info("r1", "role:master", "b", 10, 0)), Some((2, 10)));
        lineage
    }

    #[test]
    fn a_term_covers_every_id_until_the_demotion() {
        let mut lineage = promoted();
        assert_eq!(at(&mut lineage, &info("r1", "role:master", "c", 50, 1)), Some((2, 50)));
        let demoted = info("r1", DETACHED, "c", 60, 1);
        lineage.observe(&demoted);
        assert_eq!(lineage.demoted(&demoted), Some(Position { timeline: 2, lsn: Lsn(60) }));
        let rogue = info("r1", "role:master", "d", 70, 1);
        assert_eq!((at(&mut lineage, &rogue), lineage.is_promoted(&rogue)), (None, false));
    }

    #[test]
    fn a_restarted_server_is_placed_by_what_it_loaded() {
        let aof = format!("{DETACHED}\naof_enabled:1");
        for (role, replid, offset, keys, place) in [
            (DETACHED, "b", 30, 1, Some((2, 30))),
            (DETACHED, "b", 4, 1, Some((1, 4))),
            (DETACHED, "b", 30, 0, None),
            (DETACHED, "random", 0, 0, None),
            (DETACHED, "foreign", 90, 5, None),
            (&aof, "random", 0, 5, Some((2, 0))),
            (&aof, "random", 0, 0, None),
        ] {
            let (mut lineage, info) = (promoted(), info("r2", role, replid, offset, keys));
            assert_eq!(at(&mut lineage, &info), place, "{info:?}");
            assert!(lineage.is_restarted(&info) && lineage.demoted(&info).is_none());
            assert_eq!(lineage.newest_timeline(), 2);
        }
    }
}
