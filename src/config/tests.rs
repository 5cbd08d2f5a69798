//! Invalid files, and the error message for each.

use std::path::Path;

use super::{Allowlist, Problem, cluster, notifications, policy, probes, rbac, schedules};

const CLUSTER: &str = "\
cluster_id: prod-cluster
name: Production Cluster
quorum_size: 2
regions: [region-1, region-2]
nodes:
  - node_id: node-1
    hostname: 10.0.1.10
    role: primary
    region: region-1
    site: site-a
    status: healthy
    priority: 100
    capacity: 100.0
  - node_id: node-2
    hostname: 10.0.1.11
    role: secondary
    region: region-1
    site: site-b
  - node_id: node-3
    hostname: 10.0.1.12
    role: secondary
    region: region-2
    site: site-c
";
const POLICY: &str = "\
policy_id: auto-failover-policy
name: Automatic Failover Policy
strategy: automatic
max_failover_time_s: 60
require_quorum: true
region_priority: [region-1, region-2]
site_priority: [site-a, site-b, site-c]
min_healthy_nodes: 2
";

fn cluster_error(from: &str, to: &str) -> String {
    assert!(CLUSTER.contains(from), "{from:?} is not in the example");
    cluster::parse(Path::new("cluster.yaml"), &CLUSTER.replacen(from, to, 1))
        .unwrap_err()
        .to_string()
}
fn policy_error(from: &str, to: &str) -> String {
    let good = cluster::parse(Path::new("cluster.yaml"), CLUSTER).unwrap();
    policy::parse(Path::new("policy.yaml"), &POLICY.replacen(from, to, 1), &good)
        .unwrap_err()
        .to_string()
}

#[test]
fn the_documented_files_load() {
    let c = cluster::parse(Path::new("cluster.yaml"), CLUSTER).unwrap();
    assert_eq!((c.quorum_size, c.synchronous_standbys, c.nodes.len()), (2, 1, 3));
    let p = policy::parse(Path::new("policy.yaml"), POLICY, &c).unwrap();
    assert_eq!(p.min_healthy_nodes, 2);
    let without = CLUSTER.replacen("quorum_size: 2\n", "", 1);
    assert_eq!(
        cluster::parse(Path::new("c"), &without).unwrap().quorum_size,
        2,
        "default floor(N/2)+1"
    );
}

#[test]
fn an_unknown_key_is_reported_with_its_position_and_a_suggestion() {
    let text = cluster_error("hostname: 10.0.1.11", "hostnam: 10.0.1.11");
    assert!(text.starts_with("cluster.yaml:15:5: "), "{text}");
    assert!(text.contains("did you mean \"hostname\"?"), "{text}");
    let text = policy_error("require_quorum", "require_qorum");
    assert!(
        text.starts_with("policy.yaml:5:1: ") && text.contains("did you mean \"require_quorum\"?"),
        "{text}"
    );
}

#[test]
fn an_invalid_value_lists_the_valid_ones() {
    let text = cluster_error("role: primary", "role: primery");
    assert!(
        text.starts_with("cluster.yaml:8:11: ") && text.contains("did you mean \"primary\"?"),
        "{text}"
    );
    let text = policy_error("strategy: automatic", "strategy: automatik");
    assert!(
        text.starts_with("policy.yaml:3:11: ") && text.contains("did you mean \"automatic\"?"),
        "{text}"
    );
    let text = cluster_error("region: region-2", "region: region-3");
    assert!(text.starts_with("cluster.yaml:22:13: ") && text.contains("did you mean"), "{text}");
}

#[test]
fn two_primaries_are_refused() {
    let text = cluster_error("role: secondary", "role: primary");
    assert!(
        text.starts_with(
            "cluster.yaml:16:11: node-2 is a second primary; node-1 on line 8 is already the primary"
        ),
        "{text}"
    );
}

#[test]
fn a_quorum_below_the_majority_is_refused() {
    let text = cluster_error("quorum_size: 2", "quorum_size: 1");
    assert!(
        text.starts_with(
            "cluster.yaml:3:14: quorum_size 1 is out of range: with 3 nodes it must be at least 2"
        ),
        "{text}"
    );
}

#[test]
fn a_wrong_type_says_what_was_expected() {
    let text = cluster_error("priority: 100", "priority: high");
    assert!(text.starts_with("cluster.yaml:12:15: "), "{text}");
}

#[test]
fn a_node_used_twice_is_refused() {
    let text = cluster_error("node_id: node-3", "node_id: node-2");
    assert!(text.contains("node_id \"node-2\" is used twice"), "{text}");
}

/// The same nodes, with the first two as writers.
fn sharing(pattern: &str) -> String {
    let text = CLUSTER.replacen("nodes:", &format!("pattern: {pattern}\nnodes:"), 1);
    let text = text.replacen("capacity: 100.0", "share: 60\n    capacity: 100.0", 1);
    text.replacen("role: secondary", "role: primary\n    share: 40", 1)
}

#[test]
fn shares_belong_to_the_primaries_of_a_cluster_with_several() {
    let parse =
        |text: &str| cluster::parse(Path::new("cluster.yaml"), text).map_err(|e| e.to_string());
    let hybrid = parse(&sharing("hybrid")).unwrap();
    let shares = hybrid.declared_shares().unwrap();
    assert_eq!(shares.of.values().copied().collect::<Vec<_>>(), [60, 40, 0]);
    assert_eq!(hybrid.synchronous_standbys, 0, "they copy to each other afterwards");
    let why = parse(&sharing("active_active")).unwrap_err();
    assert!(why.contains("node-3 is a secondary of an active_active cluster"), "{why}");
    let why = parse(&sharing("active_passive")).unwrap_err();
    assert!(
        why.starts_with("cluster.yaml:14:12: node-1 has a share, which requires pattern"),
        "{why}"
    );
    let why = parse(&sharing("hybrid").replacen("share: 60", "share: 101", 1)).unwrap_err();
    assert!(why.contains("share 101 of node-1: expected 1 to its capacity, 100"), "{why}");
    let why = parse(&sharing("hybrid").replacen("    share: 40\n", "", 1)).unwrap_err();
    assert!(why.contains("node-2 is a primary of this hybrid cluster and needs a share"), "{why}");
    let why = parse(&sharing("hybrid").replacen(
        "quorum_size: 2",
        "quorum_size: 2\nsynchronous_standbys: 1",
        1,
    ))
    .unwrap_err();
    assert!(why.contains("synchronous_standbys is 1, but must be 0"), "{why}");
    let why = parse(&sharing("hybird")).unwrap_err();
    assert!(why.contains("did you mean \"hybrid\"?"), "{why}");
}

#[test]
fn agents_do_not_start_on_an_unsupported_cluster_pattern() {
    let cluster = cluster::parse(Path::new("cluster.yaml"), &sharing("hybrid")).unwrap();
    let why =
        cluster::check_single_writer(Path::new("cluster.yaml"), &cluster).unwrap_err().to_string();
    assert!(why.contains("planned and simulated"), "{why}");
}

fn policy_with(lines: &str) -> Result<quorate_model::topology::Policy, String> {
    let good = cluster::parse(Path::new("cluster.yaml"), CLUSTER).unwrap();
    let text = POLICY.replacen("max_failover_time_s: 60\n", "", 1) + lines;
    policy::parse(Path::new("policy.yaml"), &text, &good).map_err(|e| e.to_string())
}

#[test]
fn numbers_may_be_quoted_and_carry_units() {
    for same in ["90", "\"90\"", "90.0", "90s", "1m30s", "'90 s'"] {
        let policy = policy_with(&format!("max_failover_time_s: {same}")).unwrap();
        assert_eq!(policy.max_failover_time.as_millis(), 90_000, "{same}");
    }
    let sizes = "max_lag_bytes: 1.5MB\nconstraints: {min_disk_free_mb: 2GB}\nmax_loss_bytes: '7'";
    let p = policy_with(sizes).unwrap();
    assert_eq!(
        (p.max_lag_bytes, p.constraints.disk_free_min, p.max_loss_bytes),
        (3 << 19, 2 << 30, 7)
    );
    let text = CLUSTER.replacen("quorum_size: 2", "quorum_size: \"2\"\nlease_ms: 5s", 1);
    assert_eq!(cluster::parse(Path::new("c"), &text).unwrap().lease.as_millis(), 5_000);
    for wrong in ["500ms", "-1", "1.5", "'2.0'", "18446744073709551615", "soon"] {
        let refused = policy_with(&format!("max_failover_time_s: {wrong}")).unwrap_err();
        assert!(refused.starts_with("policy.yaml:8:"), "{refused}");
        assert!(refused.contains("is not a whole number of seconds from 0 to"), "{refused}");
    }
}

#[test]
fn syntax_errors_are_in_the_users_terms() {
    for (from, to, expected) in [
        ("hostname: 10.0.1.10", "hostname:", "7:13: hostname is empty; expected a value"),
        ("quorum_size: 2", "name: Again", "3:1: the key \"name\" appears twice; keep one"),
        (
            "quorum_size: 2",
            "quorum_size: two",
            "3:14: quorum_size is two; expected a whole number, 0 or greater",
        ),
        (
            "priority: 100",
            "agent_port: 70000",
            "12:17: agent_port is 70000; expected a port number from 1 to 65535",
        ),
        (
            "[region-1, region-2]",
            "region-1 region-2",
            "4:10: regions: expected a list, such as [a, b]",
        ),
        ("site: site-a", "site: [a]", "10:11: site: expected a single value, not a list or keys"),
    ] {
        assert_eq!(cluster_error(from, to), format!("cluster.yaml:{expected}"));
    }
    let refused = policy_error("require_quorum: true", "require_quorum: maybe");
    assert_eq!(refused, "policy.yaml:5:17: require_quorum is maybe; expected true or false");
}

#[test]
fn a_policy_that_would_be_misread_is_refused() {
    let twice = "constraints:\n  promotion:\n    - {node: node-2, rule: must_not}\n    \
                 - {node: node-2, rule: prefer}\n";
    let refused = policy_with(twice).unwrap_err();
    assert!(refused.starts_with("policy.yaml:11:") && refused.contains("line 10"), "{refused}");
}

#[test]
fn what_the_first_release_ran_with_loads_with_a_warning() {
    let rules = "constraints:\n  promotion:\n    - {node: node-2, rule: prefer}\n    \
                 - {node: node-2, rule: must_not, until: 2020-01-01T00:00:00Z}\n";
    let (policy, warnings) = Problem::warnings_of(|| policy_with(rules).unwrap());
    let rule_at =
        |now| policy.constraints.promotion[&"node-2".into()].at(quorate_model::WallTime(now)).rule;
    use quorate_model::constraints::Promotion::{MustNot, Prefer};
    assert_eq!(([0, i64::MAX].map(rule_at), warnings.len()), ([MustNot, Prefer], 1));

    let nodes = format!(
        "{CLUSTER}  - {{node_id: w, hostname: w, region: region-1, role: witness, postgres_port: 0}}\n"
    );
    let nodes = nodes.replace("quorum_size: 2", "quorum_size: 3");
    let (cluster, warnings) =
        Problem::warnings_of(|| cluster::parse(Path::new("c"), &nodes).unwrap());
    assert!(warnings[0].what.starts_with("w has port 0"));

    let text = POLICY.replace("site-c]", "Site-C]");
    let (_, warnings) =
        Problem::warnings_of(|| policy::parse(Path::new("p"), &text, &cluster).unwrap());
    assert_eq!(
        warnings[0].to_string(),
        "p:7:33: site \"Site-C\" is not the site of any node in the cluster (did you mean \"site-c\"?)"
    );
}

#[test]
fn names_and_addresses_that_would_fail_later_are_refused() {
    for (from, to, cause) in [
        ("node_id: node-3", "node_id: 3", "19:14: node_id \"3\" cannot be the name in a TLS"),
        ("node_id: node-3", "node_id: db.3", "cannot be the name in a TLS"),
        ("node_id: node-3", "node_id: Node-2", "is used twice: line 14 has \"node-2\""),
        ("node_id: node-3", "node_id: plane", "reserved"),
        ("10.0.1.12", "db3:5432", "20:15: hostname \"db3:5432\" is not a host name"),
        ("10.0.1.12", "10.0.1.256", "is not a host name"),
        ("10.0.1.12", "db3 sslmode=disable", "is not a host name"),
        ("priority: 100", "agent_port: 0", "has port 0"),
    ] {
        let refused = cluster_error(from, to);
        assert!(refused.contains(cause), "{refused}");
    }
    for host in ["db_3.example.com.", "fd00::3", "'[fd00::3]'"] {
        cluster::parse(Path::new("c"), &CLUSTER.replacen("10.0.1.12", host, 1)).unwrap();
    }
}

#[test]
fn clusters_and_files_have_size_limits() {
    let with = |nodes: usize| {
        let node =
            |i| format!("  - {{node_id: n{i}, hostname: h, role: secondary, region: region-1}}\n");
        CLUSTER.replacen("quorum_size: 2\n", "", 1) + &(3..nodes).map(node).collect::<String>()
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cluster.yaml");
    let read = |text: String| {
        std::fs::write(&path, text).unwrap();
        cluster::read(&path).map(|c| c.nodes.len()).map_err(|e| e.what)
    };
    assert_eq!(read(format!("\u{feff}{}", with(50).replace('\n', "\r\n"))), Ok(50));
    assert_eq!(read(with(51)).unwrap_err(), "the cluster has 51 nodes; the limit is 50");
    assert_eq!(read(with(100_000)).unwrap_err(), "is larger than the limit of 4096 KiB");
}

/// The packaged examples must be valid, because new clusters are configured from them.
#[test]
fn the_packaged_examples_load() {
    let directory = Path::new("../../packaging/examples");
    let agent = super::AgentConfig::read(&directory.join("agent.yaml")).unwrap();
    let plane = super::PlaneConfig::read(&directory.join("plane.yaml")).unwrap();
    assert_eq!(agent.plane.as_deref(), Some("10.0.0.9:7430"));
    let identity = super::Identity::read(directory).unwrap();
    assert_eq!(Some(&identity.plane), agent.plane.as_ref());
    let all: Vec<_> = plane.cluster.nodes.iter().map(|n| &n.node_id).collect();
    assert_eq!(all, identity.agents.keys().collect::<Vec<_>>());
    for node in all {
        let node_may = [super::allowlist::Permission::Node];
        assert!(plane.allowlist.allows(node.as_str(), &node_may), "{node}");
    }
}

#[test]
fn no_identity_may_use_the_name_that_the_plane_signs_policy_plans_with() {
    let path = std::path::Path::new("allowlist.yaml");
    let text = "identities:\n  - {name: policy lab, roles: [operator]}\n";
    let refused = super::allowlist::Allowlist::parse(path, text).unwrap_err().to_string();
    assert!(
        refused.contains("allowlist.yaml:2") && refused.contains("choose another"),
        "{refused}"
    );
}

#[test]
fn a_certificate_dn_is_compared_in_any_usual_notation() {
    let text = "allowed_nodes: [{node_id: db1, certificate_dn: '/O=Shop/CN=db1'}, {node_id: db2}]";
    let allowlist = Allowlist::parse(Path::new("allowlist.yaml"), text).unwrap();
    let warning = |name, subject| allowlist.pins().other_subject(name, subject);
    assert_eq!((warning("db1", "CN=db1, O=Shop"), warning("db2", "CN=db2")), (None, None));
    assert!(
        warning("db1", "CN=db1, O=Other")
            .unwrap()
            .contains("O=Other, and its certificate_dn is /O=Shop")
    );
}

#[test]
fn numbers_may_be_written_with_their_units_and_names() {
    let path = Path::new("f");
    let text = "channels: [{name: s, syslog: {server: 'h:514', transport: TCP, facility: local1}}]\n\
                error_budget: {availability_percent: 99.9%, window_days: 30d}";
    let read = notifications::Notifications::parse(path, text).unwrap();
    assert!(matches!(read.channels[0].target, notifications::Target::Syslog(_, _, 17)));
    assert_eq!(
        read.error_budget,
        Some(notifications::ErrorBudget { availability: 99.9, days: 30 })
    );
    let text = "probes: [{name: p, prometheus: {url: 'http://h', query: q}, warn_above: 1_000, fail_above: 16MB}]";
    let limits = &probes::parse(path, text, None).unwrap()[0].limits;
    assert_eq!((limits.warn.1, limits.fail.1), (Some(1e3), Some(16_777_216.0)));
    let text = "rbac: {approval_workflows: {manual_failover: {required_approvers: 1, allowed_roles: [admin], timeout_sec: 10m}}}";
    assert_eq!(
        rbac::Rbac::parse(path, text).unwrap().workflow_for(false).unwrap().timeout.as_millis(),
        600_000
    );
    let text = format!("{CLUSTER}backup: {{stanza: s, max_age_s: 35d}}");
    assert_eq!(
        cluster::parse(path, &text).unwrap().backup.unwrap().max_age.as_millis(),
        35 * 86_400_000
    );
    let text = format!(
        "identities: [{{name: a, roles: [viewer], fingerprint: 'sha256 Fingerprint=AB{}'}}]",
        ":AB".repeat(31)
    );
    assert!(Allowlist::parse(path, &text).unwrap().pins().is_pinned("a"));
}

#[test]
fn an_error_repeats_no_secret_that_was_pasted_in_place_of_a_section() {
    for entry in
        ["pagerduty: hunter2", "slack: https://h/hunter2", "min_severity: https://u:hunter2@h"]
    {
        let text = format!("channels:\n  - name: a\n    {entry}\n");
        let refused = notifications::Notifications::parse(Path::new("f"), &text).unwrap_err();
        assert!(!refused.to_string().contains("hunter2"), "{refused}");
    }
}

#[test]
fn a_list_that_is_commented_out_is_empty_but_a_policy_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    for (kind, key) in [("probes", "probes"), ("schedules", "jobs"), ("notifications", "channels")]
    {
        for text in
            ["".into(), format!("# {key}:\r\n"), format!("---\n{key}: # none\n#  - name: x\n")]
        {
            let path = directory.path().join(format!("{kind}.yaml"));
            std::fs::write(&path, &text).unwrap();
            let read = match kind {
                "probes" => probes::read(&path, None).map(|all| all.len()),
                "schedules" => {
                    schedules::parse(&path, &text, &"c".into(), false).map(|all| all.len())
                }
                _ => notifications::Notifications::read(&path).map(|all| all.channels.len()),
            };
            assert_eq!(read, Ok(0), "{text:?}");
        }
    }
    assert!(rbac::Rbac::parse("rbac.yaml".as_ref(), "# rbac:\n").is_err());
}
