//! The decision to commit or abort a major upgrade.
//!
//! A voter votes once. A commit needs a majority, and an abort so many votes that no majority is left
//! for a commit, so no two nodes decide differently. Only the primary proposes a commit. Any vote for one
//! therefore proves the primary's vote too, and the others can always decide without it.

use std::collections::BTreeMap;

use quorate_model::upgrade::{Choice, UpgradeState};
use quorate_model::{Member, VoterSet};

/// The decision that these votes prove; `None` while it is unknown.
pub fn decide<'a>(
    upgrade: &'a UpgradeState,
    voters: &VoterSet,
    mut votes: BTreeMap<&'a Member, &'a Choice>,
) -> Option<Choice> {
    let is_commit = |vote: &&Choice| matches!(vote, Choice::Commit { .. });
    let proposal = votes.values().copied().find(is_commit);
    votes.extend(proposal.map(|commit| (&upgrade.primary, commit)));
    votes.retain(|voter, _| voters.contains(voter));
    if voters.version != upgrade.terms.voters_version {
        // An override has removed voters. Any survivor may know a decision, so all must be heard.
        let lost = Choice::Abort { why: format!("{} was removed", upgrade.primary.node) };
        let choice = votes.get(&upgrade.primary).map_or(lost, |vote| (*vote).clone());
        return (votes.len() == voters.members.len()).then_some(choice);
    }
    let (commits, aborts): (Vec<_>, Vec<_>) = votes.into_values().partition(is_commit);
    let is_lost = voters.members.len() - aborts.len() < voters.majority();
    let winner = if commits.len() >= voters.majority() { proposal } else { None };
    winner.or(aborts.first().copied().filter(|_| is_lost)).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::upgrade::{Stage, Upgrade};
    use quorate_model::{Digest, Epoch, NodeId, WallTime};

    const COMMIT: Choice = Choice::Commit { system: 2 };
    const ABORT: Choice = Choice::Abort { why: String::new() };

    /// Voter 0 is the primary. Returns whether the decision is a commit.
    fn decision(version: u64, voters: &[usize], votes: &[(usize, Choice)]) -> Option<bool> {
        let all = Vec::from_iter((0..7).map(|n| Member::new(NodeId::new(format!("n{n}")), "i")));
        let upgrade = UpgradeState {
            plan: Digest::new(""),
            made: WallTime(0),
            epoch: Epoch(2),
            primary: all[0].clone(),
            terms: Upgrade::default(),
            stage: Stage::Detached,
            vote: None,
            decision: None,
            problem: None,
            outage: None,
        };
        let set = VoterSet { version, members: voters.iter().map(|n| all[*n].clone()).collect() };
        let votes = votes.iter().map(|(n, vote)| (&all[*n], vote)).collect();
        decide(&upgrade, &set, votes).map(|choice| choice == COMMIT)
    }

    #[test]
    fn any_part_of_the_votes_gives_the_same_decision_or_none() {
        for count in 2..=6 {
            let voters = Vec::from_iter(0..count);
            for commits in (1..1_u32 << count).step_by(2) {
                let seeing = |seen: u32| {
                    let vote = |n| (n, if commits >> n & 1 == 1 { COMMIT } else { ABORT });
                    let votes = Vec::from_iter((0..count).filter(|n| seen >> n & 1 == 1).map(vote));
                    decision(0, &voters, &votes)
                };
                let expected = commits.count_ones() as usize * 2 > count;
                assert_eq!(seeing(!1), Some(expected), "without the primary: {commits:b}");
                assert!((0..1 << count).all(|seen| seeing(seen) != Some(!expected)), "{commits:b}");
            }
        }
    }

    #[test]
    fn a_node_without_a_vote_does_not_count() {
        assert_eq!(decision(0, &[0, 1, 2], &[(0, COMMIT), (3, COMMIT)]), None);
    }

    #[test]
    fn after_an_override_all_survivors_choose_data_that_one_of_them_has() {
        assert_eq!(decision(9, &[1, 2], &[(1, ABORT)]), None);
        assert_eq!(decision(9, &[1, 2], &[(1, ABORT), (2, COMMIT)]), Some(false));
        assert_eq!(decision(9, &[0, 1], &[(0, COMMIT), (1, ABORT)]), Some(true));
    }

    #[test]
    fn a_stored_vote_opens_whole() {
        let text = std::fs::read("../../tests/formats/0.13.0/voter-after-upgrade.json").unwrap();
        let record: crate::voter::VoterRecord = serde_json::from_slice(&text).unwrap();
        let stored: serde_json::Value = serde_json::from_slice(&text).unwrap();
        assert!(stored["upgrade"]["vote"]["commit"].is_object());
        assert_eq!(serde_json::json!(record)["upgrade"], stored["upgrade"]);
    }
}
