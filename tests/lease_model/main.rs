//! Bounded model checking of every interleaving of three voters, and of five with tighter bounds.
//! It covers crashes, restarts, paused hosts, a reinstalled node, lost, late, duplicated and
//! reordered messages, a release, an epoch bump, an added or removed voter, a changed synchronous
//! set, an agent restart while its server runs, a dead guard, a failing store and a paused server. The modules under
//! test are the production ones; only time, the network and the database are modelled.
//!
//! Invariants: at most one node holds the lease; at most one database accepts writes (except on
//! paused hosts); the guard kills before the lease expires; at most one lease is held unguarded; a
//! primary that reported no data loss has every acknowledged write; a voter's epoch never
//! decreases. Reachability: a stranded voter rejoins; a changed set takes effect. A mutant shows
//! that each check can fail.

#![allow(clippy::too_many_lines, reason = "a scenario or a sample reads best in one piece")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a failed expectation is a failed test"
)]
mod bounds;
mod model;
mod world;

use stateright::{Checker, HasDiscoveries, Model};

use bounds::{Bounds, Mutant, QUIET};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Lowers this process's priority, because live tests that run concurrently depend on timing.
fn patient() {
    rustix::process::nice(19).unwrap();
}

fn explore(bounds: Bounds) -> impl Checker<Bounds> {
    patient();
    bounds.checker().threads(2).spawn_bfs().join()
}

fn holds(bounds: Bounds) {
    let name = format!("{bounds:?}");
    let checked = explore(bounds);
    println!("{} states, {} unique: {name}", checked.state_count(), checked.unique_state_count());
    checked.assert_properties();
}

fn fails(bounds: Bounds, property: &'static str) {
    patient();
    let name = format!("{bounds:?}");
    let checked = bounds
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::AnyOf([property].into()))
        .spawn_bfs()
        .join();
    assert!(checked.discovery(property).is_some(), "the check {property:?} did not catch {name}");
}

/// The last of five voters missed the addition of two voters. Then the network partitions.
const MISSED: Bounds =
    Bounds { voters: 5, stale: 1, parted: true, confirming: 1, time: 3, writes: 0, ..QUIET };
const ONE_HOLDER: &str = "at most one node holds the lease";
const ONE_WRITER: &str = "at most one database accepts writes";
const GUARD_KILLS: &str = "the guard kills before the lease ends";
const ONE_UNGUARDED: &str = "at most one lease is held unguarded";
const EPOCHS_RISE: &str = "epochs only rise";
const NO_LOSS: &str = "no acknowledged write is lost if no loss was reported";

#[test]
fn lost_late_doubled_and_reordered_messages() {
    holds(Bounds { time: 2, doubles: 1, ..QUIET });
}

#[test]
fn two_claims_at_once() {
    holds(Bounds { claims: 2, renewals: 0, ..QUIET });
}

#[test]
fn crashes_and_restarts() {
    holds(Bounds { crashes: 1, writes: 0, ..QUIET });
}

#[test]
fn a_crash_before_any_renewal() {
    holds(Bounds { crashes: 1, writes: 0, renewals: 0, ..QUIET });
}

#[test]
fn a_paused_host() {
    holds(Bounds { pauses: 1, writes: 2, renewals: 0, ..QUIET });
}

#[test]
fn a_release_overtakes_earlier_messages() {
    holds(Bounds { releases: 1, renewals: 0, doubles: 1, ..QUIET });
}

#[test]
fn a_reinstalled_node_is_not_a_member() {
    holds(Bounds { reinstalls: 1, renewals: 0, ..QUIET });
    holds(Bounds { reinstalls: 1, writes: 0, ..QUIET });
}

#[test]
fn a_stranded_voter_rejoins() {
    holds(Bounds { time: 2, writes: 0, strands: true, ..QUIET });
}

#[test]
fn an_agent_restarts_under_its_database() {
    holds(Bounds { agent_crashes: 1, writes: 0, renewals: 0, ..QUIET });
    holds(Bounds { agent_crashes: 2, writes: 0, claims: 0, ..QUIET });
}

#[test]
fn a_guard_dies_and_none_can_be_started() {
    holds(Bounds { guard_deaths: 1, writes: 0, renewals: 0, ..QUIET });
    holds(Bounds { guard_deaths: 1, writes: 0, claims: 0, ..QUIET });
}

#[test]
fn a_write_to_a_store_fails() {
    holds(Bounds { store_failures: 1, writes: 0, renewals: 0, doubles: 1, ..QUIET });
    holds(Bounds { store_failures: 1, writes: 0, time: 1, ..QUIET });
}

/// The primary's lease has just lapsed.
const LAPSED: Bounds = Bounds { rides_out: true, start: 2, time: 2, writes: 0, ..QUIET };
/// The same, and a node that wins may write and give up its lease.
const OVERTAKEN: Bounds = Bounds { writes: 1, releases: 1, renewals: 2, ..LAPSED };

#[test]
fn a_lease_lapses_and_is_regained_or_lost() {
    holds(LAPSED);
}

#[test]
fn a_paused_primary_meets_a_winner_or_late_grants() {
    holds(OVERTAKEN);
    holds(Bounds { start: 1, time: 3, ..LAPSED });
    holds(Bounds { agent_crashes: 1, ..LAPSED });
}

const SHORTENED: Bounds = Bounds { shortens: true, time: 3, renewals: 2, ..LAPSED };

#[test]
fn a_short_renewal_follows_or_overtakes_a_full_one() {
    holds(SHORTENED);
    holds(Bounds { crashes: 1, renewals: 1, ..SHORTENED });
}

#[test]
fn mutant_counts_a_short_grant_as_full_is_caught() {
    let bounds = Bounds { mutant: Mutant::CountsFullLease, renewals: 1, claims: 1, ..SHORTENED };
    fails(bounds, ONE_WRITER);
}

#[test]
fn mutant_resumes_without_a_lease_is_caught() {
    fails(Bounds { mutant: Mutant::ResumesWithoutLease, ..LAPSED }, ONE_WRITER);
}

#[test]
fn mutant_bumps_past_a_winner_is_caught() {
    fails(Bounds { mutant: Mutant::BumpsPastWinner, ..OVERTAKEN }, NO_LOSS);
}

#[test]
fn mutant_child_escapes_is_caught() {
    fails(Bounds { mutant: Mutant::ChildEscapes, ..LAPSED }, ONE_WRITER);
}

#[test]
fn mutant_unguarded_for_ever_is_caught() {
    let mutant = Mutant::UnguardedForEver;
    let bounds = Bounds { mutant, guard_deaths: 1, renewals: 2, ..QUIET };
    fails(Bounds { writes: 0, claims: 0, ..bounds }, ONE_UNGUARDED);
}

#[test]
fn mutant_forgets_its_guard_is_caught() {
    let mutant = Mutant::ForgetsItsGuard;
    fails(Bounds { mutant, agent_crashes: 1, renewals: 0, writes: 0, ..QUIET }, ONE_WRITER);
}

#[test]
fn mutant_guard_is_late_is_caught() {
    let bounds = Bounds { mutant: Mutant::GuardIsLate, agent_crashes: 1, writes: 0, ..QUIET };
    fails(bounds.clone(), GUARD_KILLS);
    fails(bounds, ONE_WRITER);
}

#[test]
fn mutant_trusts_the_cache_is_caught() {
    let mutant = Mutant::TrustsTheCache;
    let bounds = Bounds { mutant, store_failures: 1, crashes: 1, doubles: 1, writes: 0, ..QUIET };
    fails(Bounds { renewals: 0, ..bounds }, EPOCHS_RISE);
}

#[test]
fn mutant_majority_is_enough_is_caught() {
    fails(Bounds { mutant: Mutant::MajorityIsEnough, renewals: 0, ..QUIET }, NO_LOSS);
}

#[test]
fn mutant_no_blackout_is_caught() {
    fails(Bounds { mutant: Mutant::NoBlackout, crashes: 1, writes: 0, ..QUIET }, ONE_HOLDER);
}

#[test]
fn mutant_counts_from_the_answer_is_caught() {
    fails(Bounds { mutant: Mutant::CountsFromAnswer, ..QUIET }, ONE_HOLDER);
}

#[test]
fn mutant_no_cut_is_caught() {
    fails(Bounds { mutant: Mutant::NoCut, pauses: 1, writes: 1, renewals: 0, ..QUIET }, NO_LOSS);
}

#[test]
fn mutant_reinstalled_votes_is_caught() {
    fails(
        Bounds { mutant: Mutant::ReinstalledVotes, reinstalls: 1, writes: 0, ..QUIET },
        ONE_HOLDER,
    );
}

#[test]
fn mutant_no_epoch_bump_is_caught() {
    let bounds = Bounds { mutant: Mutant::NoEpochBump, time: 2, writes: 0, strands: true, ..QUIET };
    assert!(explore(bounds).discovery("a stranded voter grants to the primary again").is_none());
}

/// Checks custom bounds:
/// `BOUNDS=time=2,sync_changes=1 cargo nextest run --test lease_model --run-ignored all manual`.
#[test]
#[ignore = "bounds come from the environment"]
fn manual() {
    let mut bounds = QUIET;
    for (key, value) in std::env::var("BOUNDS")
        .unwrap_or_default()
        .split(',')
        .filter_map(|pair| pair.split_once('='))
    {
        let number: u8 = value.parse().unwrap();
        match key {
            "voters" => bounds.voters = number.into(),
            "strangers" => bounds.non_members = number.into(),
            "stale" => bounds.stale = number.into(),
            "resumed" => bounds.resumed = number > 0,
            "parted" => bounds.parted = number > 0,
            "confirming" => bounds.confirming = number.into(),
            "rides_out" => bounds.rides_out = number > 0,
            "start" => bounds.start = number.into(),
            "time" => bounds.time = number.into(),
            "claims" => bounds.claims = number,
            "renewals" => bounds.renewals = number,
            "writes" => bounds.writes = number,
            "crashes" => bounds.crashes = number,
            "pauses" => bounds.pauses = number,
            "releases" => bounds.releases = number,
            "reinstalls" => bounds.reinstalls = number,
            "doubles" => bounds.doubles = number,
            "changes" => bounds.changes = number,
            "sync_changes" => bounds.sync_changes = number,
            "hears" => bounds.hears = number,
            "agent_crashes" => bounds.agent_crashes = number,
            "guard_deaths" => bounds.guard_deaths = number,
            "store_failures" => bounds.store_failures = number,
            "gone" => bounds.gone = number.into(),
            "resizes" => bounds.resizes = number > 0,
            "falls_back" => bounds.falls_back = number > 0,
            _ => panic!("{key:?} is not a bound"),
        }
    }
    holds(bounds);
}

#[test]
fn a_voter_is_added() {
    holds(Bounds { non_members: 1, changes: 1, time: 2, renewals: 0, writes: 0, ..QUIET });
    // The new voter may grant a lease before the new set takes effect.
    holds(Bounds { non_members: 1, changes: 1, time: 0, renewals: 1, writes: 0, ..QUIET });
}

#[test]
fn a_change_of_voters_is_reverted() {
    holds(Bounds { non_members: 1, changes: 2, time: 1, renewals: 0, writes: 0, ..QUIET });
}

#[test]
fn a_voter_is_removed() {
    holds(Bounds {
        voters: 4,
        confirming: 2,
        changes: 1,
        time: 2,
        renewals: 0,
        writes: 0,
        ..QUIET
    });
}

#[test]
fn a_reinstalled_node_is_readmitted() {
    // The old incarnation is removed and the new one added. The node may have been down for both
    // changes, and learns of them from a peer.
    holds(Bounds {
        reinstalls: 1,
        changes: 2,
        confirming: 1,
        hears: 1,
        time: 1,
        renewals: 0,
        writes: 0,
        ..QUIET
    });
}

#[test]
fn permanently_lost_voters_are_overridden() {
    holds(Bounds { gone: 2, claims: 2, releases: 1, time: 0, ..QUIET });
    holds(Bounds { gone: 2, time: 2, writes: 0, ..QUIET });
}

#[test]
fn mutant_attested_lives_is_caught() {
    fails(
        Bounds {
            mutant: Mutant::AttestedLives,
            gone: 2,
            claims: 2,
            time: 2,
            releases: 1,
            renewals: 0,
            writes: 0,
            ..QUIET
        },
        ONE_HOLDER,
    );
}

#[test]
fn mutant_override_knows_all_is_caught() {
    let bounds = Bounds {
        mutant: Mutant::OverrideKnowsAll,
        gone: 2,
        claims: 2,
        releases: 1,
        time: 0,
        ..QUIET
    };
    fails(bounds, NO_LOSS);
}

#[test]
fn the_synchronous_set_changes() {
    holds(Bounds { sync_changes: 1, resizes: true, releases: 1, time: 0, renewals: 0, ..QUIET });
    holds(Bounds { sync_changes: 1, crashes: 1, time: 0, renewals: 0, ..QUIET });
    holds(Bounds { confirming: 1, sync_changes: 1, releases: 1, time: 0, renewals: 0, ..QUIET });
}

const FALLBACK: Bounds = Bounds {
    falls_back: true,
    confirming: 1,
    sync_changes: 1,
    releases: 1,
    time: 0,
    renewals: 0,
    ..QUIET
};

#[test]
fn the_primary_falls_back() {
    holds(FALLBACK);
}

#[test]
fn mutant_falls_back_early_is_caught() {
    fails(Bounds { mutant: Mutant::FallsBackEarly, ..FALLBACK }, NO_LOSS);
}

#[test]
fn five_voters() {
    holds(Bounds { voters: 5, time: 2, renewals: 0, writes: 0, ..QUIET });
    holds(Bounds { voters: 5, time: 1, claims: 2, renewals: 0, writes: 0, ..QUIET });
    holds(Bounds { voters: 5, time: 0, releases: 1, renewals: 0, ..QUIET });
}

#[test]
fn mutant_no_joint_stage_is_caught() {
    let bounds = Bounds {
        mutant: Mutant::NoJointStage,
        confirming: 1,
        sync_changes: 1,
        releases: 1,
        time: 0,
        renewals: 0,
        ..QUIET
    };
    fails(bounds, NO_LOSS);
}

#[test]
fn mutant_leaves_the_joint_stage_early_is_caught() {
    fails(
        Bounds {
            mutant: Mutant::LeavesJointEarly,
            sync_changes: 1,
            releases: 1,
            time: 0,
            renewals: 0,
            ..QUIET
        },
        NO_LOSS,
    );
}

#[test]
fn a_voter_missed_two_changes() {
    holds(Bounds { parted: false, renewals: 0, time: 2, ..MISSED });
    holds(MISSED);
}

/// The restarted agent's voter set may never have taken effect, so the agent makes no change until
/// a set that it proposed has.
const HALF: Bounds = Bounds {
    resumed: true,
    parted: true,
    non_members: 1,
    changes: 1,
    claims: 2,
    renewals: 1,
    writes: 0,
    ..QUIET
};

#[test]
fn an_agent_restarts_in_the_middle_of_a_change() {
    holds(Bounds { claims: 1, ..HALF });
    holds(Bounds { renewals: 0, time: 2, ..HALF });
}

#[test]
fn mutant_any_voter_set_is_caught() {
    fails(Bounds { mutant: Mutant::AnyVoterSet, ..MISSED }, ONE_HOLDER);
}

#[test]
fn mutant_new_voters_at_once_is_caught() {
    // The previous change skipped the joint stage too: only its proposer and the new voter know it.
    let bounds = Bounds {
        mutant: Mutant::NewVotersAtOnce,
        voters: 4,
        stale: 2,
        non_members: 1,
        changes: 1,
        ..MISSED
    };
    fails(bounds, ONE_HOLDER);
}

#[test]
fn mutant_replies_before_disk_is_caught() {
    fails(
        Bounds { mutant: Mutant::RepliesBeforeDisk, crashes: 1, writes: 0, renewals: 0, ..QUIET },
        EPOCHS_RISE,
    );
}
