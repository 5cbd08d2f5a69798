//! Loading `rbac.yaml` together with an allowlist.

use std::path::Path;

use quorate_model::permission::Privilege;

use crate::Allowlist;
use crate::rbac::Rbac;

const CONTINUITY: &str = include_str!("../../tests/inputs/rbac.yaml");

/// Users as (name, role, the byte that their key repeats).
fn load(rbac: &str, users: &[(&str, &str, u8)]) -> Result<Allowlist, String> {
    let entry = |(name, role, key): &(&str, &str, u8)| {
        format!(
            "  - {{name: {name}, roles: [{role}], approval_key: \"{}\"}}\n",
            hex::encode([*key; 32])
        )
    };
    let text = format!("identities:\n{}", users.iter().map(entry).collect::<String>());
    Rbac::parse(Path::new("rbac.yaml"), rbac)
        .and_then(|rbac| Allowlist::parse_with_rbac(Path::new("allowlist.yaml"), &text, rbac))
        .map_err(|problem| problem.to_string())
}

const TEAM: [(&str, &str, u8); 4] = [
    ("ann", "continuity_operator", 1),
    ("cat", "continuity_admin", 2),
    ("dan", "continuity_admin", 3),
    ("vic", "continuity_viewer", 4),
];

#[test]
fn roles_get_exactly_their_permissions() {
    let list = load(CONTINUITY, &TEAM).unwrap();
    let of =
        |name| Privilege::ALL.iter().filter(|p| list.may(name, **p)).copied().collect::<Vec<_>>();
    use quorate_model::permission::Privilege::*;
    assert_eq!(of("vic"), [ReadStatus, ViewAudit, ListPlans]);
    assert_eq!(
        of("ann"),
        [ReadStatus, ViewAudit, Simulate, GeneratePlan, Operate, TriggerManualFailover]
    );
    assert_eq!(of("cat"), Privilege::ALL);
    let required = |unknown_loss| list.rbac().workflow_for(unknown_loss).unwrap().required;
    assert_eq!((required(false), required(true)), (1, 2));
}

#[test]
fn a_workflow_that_the_users_cannot_satisfy_is_refused() {
    let same_key = [TEAM[0], TEAM[1], ("dan", "continuity_admin", 2)];
    // Too few approvers; two names for one key; no third user to execute.
    for users in [&TEAM[..2], &same_key, &TEAM[1..]] {
        let refusal = load(CONTINUITY, users).unwrap_err();
        assert!(
            refusal.starts_with("rbac.yaml:38:27: workflow emergency_override cannot"),
            "{refusal}"
        );
    }
}

#[test]
fn break_glass_needs_another_approver_to_review_it() {
    let rbac = "rbac:
  approval_workflows:
    manual_failover: {required_approvers: 1, allowed_roles: [sre_oncall], timeout_sec: 60}
  break_glass: {allowed_roles: [sre_oncall]}";
    let users = [("ann", "operator", 1), ("bob", "sre_oncall", 2), ("cat", "sre_oncall", 3)];
    let refusal = load(rbac, &users[..2]).unwrap_err();
    assert!(refusal.starts_with("rbac.yaml:4:32: break-glass by bob could never be"), "{refusal}");
    load(rbac, &users).unwrap();
}

#[test]
fn mistakes_are_refused_with_their_place_and_the_nearest_word() {
    let cut_off = CONTINUITY.split_inclusive("emergency_override:\n").next().unwrap();
    for (text, place, words) in [
        (CONTINUITY.replace("- sre_oncall", "- sre_oncal"), "34:11", "did you mean \"sre_oncall\""),
        (CONTINUITY.replace("continuity:simulate", "simulate"), "15:11", "\"continuity:simulate\""),
        (
            CONTINUITY.replace("    manual_failover", "    manual_failovr"),
            "30:5",
            "\"manual_failover\"",
        ),
        (CONTINUITY.replace("approvers: 1", "approvers: 0"), "31:27", "at least 1"),
        (CONTINUITY.replace("name: continuity_viewer", "name: admin"), "4:13", "built in"),
        (format!("{CONTINUITY}  break_glass: {{allowed_roles: [admin]}}\n"), "42:32", "no user"),
        (cut_off.to_owned(), "3", ""),
        (CONTINUITY.split_inclusive("approval_workflows:\n").next().unwrap().into(), "", "empty"),
        ("rbac:\n".into(), "", "empty"),
        (CONTINUITY.replace("approvers: 1", "approvers: 3"), "38:27", "fewer than the 3"),
        (CONTINUITY.replace("name: continuity_viewer", "name:"), "4", "name is empty"),
    ] {
        let refusal = load(&text, &TEAM).unwrap_err();
        assert!(
            refusal.starts_with(&format!("rbac.yaml:{place}")) && refusal.contains(words),
            "{refusal}"
        );
    }
    let refusal = load(CONTINUITY, &[("ann", "continuity_admn", 1)]).unwrap_err();
    assert!(
        refusal.starts_with("allowlist.yaml:2:25") && refusal.contains("\"continuity_admin\""),
        "{refusal}"
    );
}

#[test]
fn the_example_loads_and_its_digest_follows_the_approvers_keys() {
    let example = include_str!("../../packaging/examples/rbac.yaml.example");
    let digest = |key| {
        let users = [("ann", "operator", 1), ("bob", "sre_oncall", key)];
        load(example, &users).unwrap().workflow_digest().to_owned()
    };
    assert_ne!(digest(2), digest(3));
}
