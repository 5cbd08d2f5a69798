//! Country rules, critical drift and the ages of keys.

use quorate_model::WallTime;
use quorate_model::constraints::Resides;
use quorate_model::flows::Survey;
use quorate_model::keys::{FirstSeen, KeyAge};
use quorate_model::readiness::Serving;
use quorate_model::topology::{Cluster, Policy};
use serde_json::{from_value, json};

use super::*;

fn configured(more: &str, residency: &str) -> Result<(Cluster, Policy), String> {
    let node =
        |n, role| format!("{{node_id: node-{n}, hostname: h{n}, role: {role}, region: eu-west-1}}");
    let (first, second) = (node(1, "primary"), node(2, "secondary"));
    let text = format!(
        "{{cluster_id: c, name: C, regions: [eu-west-1], data_classes: [pii], nodes: [{first}, {second}], {more}}}"
    );
    let cluster = config::cluster::parse("c".as_ref(), &text).unwrap();
    let text = format!(
        "policy_id: p\nname: P\nstrategy: manual\nconstraints:\n  backup_in_second_region: true\n  residency: {{{residency}}}"
    );
    let policy = config::policy::parse("p".as_ref(), &text, &cluster)
        .map_err(|problem| problem.to_string())?;
    Ok((cluster, policy))
}

#[test]
fn each_kind_of_copy_can_break_a_country_rule() {
    let good = "backup: {stanza: s, repositories: {repo1: eu-central-1}}, receivers: {etl: eu-west-1}, encryption_key_region: eu-west-1";
    let country = "countries: {eu: {regions: [eu-west-1, eu-central-1], encryption_required: true, keys_in_jurisdiction: true}}";
    let steady = Site::manual().view();
    let found = |declared: &str, cipher: &str, tls: bool, backup_age_ms: i64| {
        let (cluster, policy) =
            configured(declared, &format!("classes: {{pii: {{countries: [eu]}}}}, {country}"))
                .unwrap();
        let (mut view, last) = (steady.clone(), steady.made.0 - backup_age_ms);
        let read = json!({"count": 1, "has_wal_time": true, "repos": [{"number": 1, "cipher": cipher, "last_backup": last}]});
        view.backup = from_value(json!({"node": "node-1", "repository": read})).unwrap();
        let report = view.nodes[0].report.as_mut().unwrap();
        report.backup = from_value(json!({"repository": {"Ok": read}})).unwrap();
        let senders = from_value(json!([{"name": "node-2", "is_encrypted": tls}, {"name": "other", "is_encrypted": true}])).unwrap();
        report.resource.serving = Some(Serving { senders, ..Serving::default() });
        let survey = Survey { cluster: &cluster, policy: &policy, view: &view, links: &[] };
        let undeclared =
            survey.flows().into_iter().find(|flow| flow.name == "receiver other").unwrap();
        assert!(undeclared.not_measured.contains("region"));
        quorate_model::wording::joined(survey.violations(), "; ")
    };
    let moved = |from, to| found(&good.replace(from, to), "aes", true, 0);
    assert_eq!(found(good, "aes", true, 0), "");
    for (violation, expected) in [
        (moved("eu-central-1", "us"), "backup repo1 has a copy of pii in us"),
        (moved("etl: eu-west-1", "etl: us"), "receiver etl has a copy of pii in us"),
        (moved("region: eu-west-1", "region: us"), "the encryption key of pii is in us"),
        (moved("eu-central-1", "eu-west-1"), "no recent backup is known outside eu-west-1"),
        (found(good, "aes", true, 100_000_000), "no recent backup is known"),
        (found(good, "none", true, 0), "backup repo1 has no cipher"),
        (found(good, "aes", false, 0), "node-2 replicates without TLS"),
    ] {
        assert!(violation.starts_with(expected), "{violation}");
    }
}

#[test]
fn a_link_is_judged_by_every_region_of_its_subscriber() {
    let link = "links: [{name: a, peer: far, direction: publish, database: d, tables: [t]}]";
    let (cluster, policy) = configured(link, "classes: {pii: {regions: [eu-west-1]}}").unwrap();
    let steady = Site::manual().view();
    let judged = |regions: &[&str]| {
        let mut links = quorate_engine::links::assess(&cluster, &policy, &[]);
        links[0].to_regions = regions.iter().map(ToString::to_string).collect();
        let mut flows =
            Survey { cluster: &cluster, policy: &policy, view: &steady, links: &links }.flows();
        flows.retain(|flow| flow.kind == "link");
        let forbidden =
            flows.iter().flat_map(|flow| &flow.violations).map(|one| one.region.clone());
        (String::from_iter(forbidden), flows[0].not_measured.contains("region"))
    };
    assert_eq!(judged(&["eu-west-1"]), (String::new(), false));
    assert_eq!(judged(&["eu-west-1", "us"]), ("us".into(), false));
    assert_eq!(judged(&[]), (String::new(), true), "the subscriber is not running");
}

#[test]
fn an_exception_cannot_lift_no_transfer_or_move_a_localised_primary() {
    let with = |rule: &str| {
        let exception =
            "{class: pii, to: us, basis: explicit_consent, until: 2099-01-01T00:00:00Z}";
        configured(
            "",
            &format!(
                "classes: {{pii: {{countries: [x]}}}}, exceptions: [{exception}], countries: {{x: {{regions: [eu-west-1], {rule}: true}}}}"
            ),
        )
    };
    for (rule, cause) in [("no_transfer", "x allows no transfer"), ("localisaton", "localisation")]
    {
        let error = with(rule).unwrap_err();
        assert!(error.starts_with("p:6:") && error.contains(cause), "{error}");
    }
    let rules = with("localisation").unwrap().1.constraints.residency;
    assert!(matches!(rules.of("pii", "us", WallTime(0)), Resides::Under(_)));
    assert!(matches!(rules.of_primary("pii", "us", WallTime(0)), Resides::Refused(_)));
    let crosses = |from: &str| rules.crosses_border(&from.into(), &"us".into());
    assert_eq!(["eu-west-1", "us", "ap"].map(crosses), [Some(true), Some(false), None]);
}

#[test]
fn critical_drift_blocks_a_switchover_but_not_a_failover() {
    let policy = format!("{MANUAL}constraints: {{drift_blocks_switchover: true}}");
    let mut site = Site::new(&policy, RBAC, Library::default());
    let plan = site.propose("ann", Proposal::default()).unwrap();
    site.approve("bob", &plan).unwrap();
    site.controller().drift = Some("fsync differs".into());
    assert_refused(site.execute("ann", &plan), "critical drift");
    site.submit("ann", OperatorRequest::Dismiss { plan, reason: "drift".into() }).unwrap();
    assert_refused(site.propose("ann", Proposal::default()), "critical drift");
    let plan = site.lose_primary();
    site.approve("bob", &plan).unwrap();
    site.execute("ann", &plan).unwrap();
}

#[test]
fn a_key_is_due_after_the_period_and_keeps_its_age_when_it_comes_back() {
    let policy = configured("", "classes: {pii: {regions: [eu-west-1]}}").unwrap().1;
    let mut seen = FirstSeen::default();
    let mut on = |day: i64, id| {
        let now = WallTime(day * 86_400_000);
        let age = KeyAge::new("key", seen.note("key", id, now), &policy, now);
        (age.row()[2].clone(), age.problem().is_some())
    };
    assert_eq!(on(0, "a"), ("not measured; due in 90 d at the latest".into(), false));
    assert_eq!([on(89, "a").1, on(90, "a").1], [false, true]);
    assert_eq!(on(91, "b"), ("due in 90 d".into(), false));
    assert!(on(92, "a").1);
}

#[test]
fn ireland_is_no_part_of_germany_but_a_running_cluster_keeps_its_nodes() {
    let (cluster, policy) = configured("", "classes: {pii: {countries: [germany]}}").unwrap();
    assert_eq!(quorate_model::residency::violations(&cluster, &policy, WallTime(0)).len(), 2);
    let directory = tempfile::tempdir().unwrap();
    let check = |policy| {
        config::check_intent(&cluster, ("p".as_ref(), policy), &directory.path().join("rbac.yaml"))
    };
    assert!(check(&policy).unwrap_err().to_string().contains("does not lie in germany"));

    let (_, meant) =
        configured("", "classes: {pii: {countries: [germany], regions: [eu-west-1]}}").unwrap();
    assert!(check(&meant).is_ok());
    std::fs::write(directory.path().join("rbac.yml"), "").unwrap();
    assert!(check(&meant).unwrap_err().to_string().contains("rbac.yml"));
}
