//! Random runs under a manual policy with no operator present. After arbitrary faults everything is
//! repaired, and an operator follows only the displayed recovery options until clients can write.

use quorate_model::topology::Strategy;
use quorate_model::{Span, Timestamp};

use super::{Day, RECOVERY_MAX, STORM, shape, storm};
use crate::random::Random;
use crate::scenario::fault::Fault;
use crate::world::World;

/// Time allowed for a recovery option before the next one is tried.
const PATIENCE: Span = Span::secs(8);

/// Runs the simulation for this seed.
pub fn day(seed: u64, keep_facts: bool) -> Day {
    let mut random = Random::new(seed ^ 0x6e6f_626f_6479);
    let (cluster, mut policy, conditions, words) = shape(&mut random);
    policy.strategy = Strategy::Manual;
    let mut world = World::formed(&cluster, &policy, &conditions, seed);
    world.keep_facts = keep_facts;
    world.run_until(Timestamp(Span::secs(3).0));
    let begin = world.now;
    for (at, fault) in storm(&mut random, &cluster) {
        world.run_watched(begin + at);
        world.inject(&fault);
    }
    world.run_watched(begin + STORM);
    // In half of the runs, all hosts lose power together.
    if random.chance(500) {
        world.inject(&Fault::PowerOff(vec![crate::scenario::fault::Whom::All]));
        world.run_watched(begin + STORM + Span::secs(30));
    }
    world.repair(None, &mut random);
    world.oracle.watch(world.now);
    let mended = world.now;
    // The operator arrives after all nodes are reachable and the leases have expired.
    world.run_watched(mended + Span::secs(15) - PATIENCE);
    let writable = world.operator_recovers(RECOVERY_MAX + RECOVERY_MAX + RECOVERY_MAX);
    // Recovery needs two operators if reinstalls destroyed the last copies or too few voters
    // remain. In every other state, one operator's recovery option must be enough.
    if !writable && world.has_a_majority() && world.hosts.iter().any(|h| h.db.has_data) {
        let seen = world.state_words();
        world.oracle.stuck(world.now, format!("no recovery option restored writes: {seen}"));
    }
    Day::of(world, format!("{words}, manual and unattended"))
}

impl World {
    /// The operator tries one recovery option after another, for at most `most`. Returns whether
    /// clients can write.
    pub(crate) fn operator_recovers(&mut self, most: Span) -> bool {
        let begin = self.now;
        let mut tried = 0;
        while self.now < begin + most {
            self.run_watched(self.now + PATIENCE);
            if self.oracle.last_ack() > self.now - Span::secs(2) {
                return true;
            }
            let _ = self.operator_takes_recovery_option(tried);
            tried += 1;
        }
        false
    }
}
