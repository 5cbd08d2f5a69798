//! The network: one link per direction between any two endpoints ("places": hosts, planes and the
//! clients). A link delays, drops, duplicates and reorders messages, and can fail in one direction
//! only.

use quorate_model::{Span, Timestamp};

use crate::random::Random;

/// One direction between two endpoints.
#[derive(Clone, Debug)]
pub(super) struct Link {
    /// The link is partitioned and drops everything.
    pub(super) cut: bool,
    /// Typical delay one way.
    pub(super) delay: Span,
    /// Messages lost, per thousand.
    pub(super) loss: u64,
    /// Messages duplicated, per thousand.
    pub(super) twice: u64,
    /// Latest arrival time on each byte stream (WAL, calls), which keeps delivery in order.
    last: [Timestamp; 2],
}

/// The kind of traffic on a byte stream. Each kind has its own connection.
#[derive(Clone, Copy, Debug)]
pub(super) enum Carries {
    /// WAL streaming between database servers.
    Log,
    /// Reports, commands and client writes.
    Calls,
}

/// All links, indexed by source and destination.
#[derive(Clone, Debug)]
pub(super) struct Net {
    places: usize,
    links: Vec<Link>,
}

impl Net {
    pub(super) fn new(places: usize, delay: impl Fn(usize, usize) -> Span) -> Self {
        let link = |i: usize| Link {
            cut: false,
            delay: delay(i / places, i % places),
            loss: 0,
            twice: 0,
            last: [Timestamp(0); 2],
        };
        Self { places, links: (0..places * places).map(link).collect() }
    }
    pub(super) fn link(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.places + to]
    }
    pub(super) fn each(&mut self) -> impl Iterator<Item = (usize, usize, &mut Link)> {
        let places = self.places;
        self.links.iter_mut().enumerate().map(move |(i, link)| (i / places, i % places, link))
    }
    pub(super) fn passes(&self, from: usize, to: usize) -> bool {
        !self.links[from * self.places + to].cut
    }
    /// Delivery delays of one message, which arrives zero, one or two times.
    pub(super) fn send(
        &mut self,
        random: &mut Random,
        from: usize,
        to: usize,
    ) -> [Option<Span>; 2] {
        let link = &self.links[from * self.places + to];
        if link.cut || (link.loss > 0 && random.chance(link.loss)) {
            return [None, None];
        }
        let once = random.delay(link.delay);
        let again = (link.twice > 0 && random.chance(link.twice))
            .then(|| random.delay(Span(link.delay.0 * 4)));
        [Some(once), again]
    }
    /// Arrival time of the next message on a byte stream: in order, and later if it must be
    /// retransmitted. `None` if the link is partitioned.
    pub(super) fn stream(
        &mut self,
        now: Timestamp,
        random: &mut Random,
        from: usize,
        to: usize,
        what: Carries,
    ) -> Option<Timestamp> {
        let link = &mut self.links[from * self.places + to];
        if link.cut {
            return None;
        }
        let again =
            if link.loss > 0 && random.chance(link.loss) { Span::millis(200) } else { Span::ZERO };
        let slot = match what {
            Carries::Log => 0,
            Carries::Calls => 1,
        };
        let at = (now + random.delay(link.delay) + again).max(link.last[slot] + Span(1));
        link.last[slot] = at;
        Some(at)
    }
}
