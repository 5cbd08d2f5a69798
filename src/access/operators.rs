//! Whether a cluster has enough operators for the days on which one is not enough.

use std::collections::BTreeSet;

use quorate_config::Allowlist;
use quorate_model::permission::Privilege;

use crate::revision::is_possible_without;

/// What these users could not recover from.
pub fn shortages(users: &Allowlist) -> Vec<String> {
    let mut found = vec![];
    let signers = users.users().filter(|user| users.may(user, Privilege::EmergencyOverride));
    let keys = BTreeSet::from_iter(signers.filter_map(|user| users.approval_key(user))).len();
    if keys < 2 {
        found.push(format!(
            "recovering from a lost quorum takes two operators, and the cluster has {keys}"
        ));
    }
    let needed = Vec::from_iter(users.users().filter(|user| !is_possible_without(users, &[user])));
    if is_possible_without(users, &[]) && !needed.is_empty() {
        found.push(format!(
            "if {} leaves, only root on every host can change the users",
            needed.join(" or ")
        ));
    }
    found
}
