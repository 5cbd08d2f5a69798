//! The commands that work from files alone, run as a user runs them.

use std::process::{Command, Output};

use serde_json::Value;

/// A directory with a `cluster.yaml` of nodes with these statuses; the first is the primary.
struct Files(tempfile::TempDir);

impl Files {
    fn new(statuses: &[&str]) -> Self {
        let mut text =
            "cluster_id: c\nname: \"Prod\\e[31m\\nsecond\"\nregions: [r]\nnodes:\n".to_owned();
        for (status, n) in statuses.iter().zip(1..) {
            let role = if n == 1 { "primary" } else { "secondary" };
            text += &format!(
                "  - {{node_id: n{n}, hostname: h, role: {role}, region: r, status: {status}}}\n"
            );
        }
        let files = Self(tempfile::tempdir().unwrap());
        std::fs::write(files.0.path().join("cluster.yaml"), text).unwrap();
        files
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(line.split(' ')).args(["--cluster", "cluster.yaml"]).current_dir(&self.0);
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    /// The kind of the plan and its target.
    fn plan(&self, line: &str) -> String {
        let output = self.run(line);
        let json: Value = serde_json::from_slice(&output.stdout)
            .unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
        format!("{} {}", json["plan"]["kind"], json["plan"]["to"]["node"]).replace('"', "")
    }
}

#[test]
fn the_declared_status_of_a_node_counts() {
    for (statuses, expected) in [
        (["healthy", "healthy", "healthy"], "switchover n2"),
        (["healthy", "failed", "healthy"], "switchover n3"),
        (["healthy", "degraded", "unknown"], "switchover n3"),
    ] {
        assert_eq!(Files::new(&statuses).plan("plan"), expected, "{statuses:?}");
    }
    let failover = Files::new(&["failed", "healthy", "healthy"]).plan("plan");
    assert!(failover.starts_with("failover"), "{failover}");
}

#[test]
fn the_largest_cluster_can_be_planned() {
    let statuses = ["healthy"; quorate_config::cluster::NODES_MAX];
    assert_eq!(Files::new(&statuses).plan("plan --to n50"), "switchover n50");
}

#[test]
fn a_plan_never_overwrites_a_file_of_another_kind() {
    let files = Files::new(&["healthy"; 3]);
    let read = |name| std::fs::read(files.0.path().join(name)).ok();
    let before = read("cluster.yaml");
    assert_eq!(files.run("plan --output cluster.yaml").status.code(), Some(1));
    assert_eq!(read("cluster.yaml"), before);
    std::fs::write(files.0.path().join("flow.yaml"), "{policy_id: p, name: P}").unwrap();
    assert_eq!(files.run("plan --output flow.yaml").status.code(), Some(1));
    for _ in 0..2 {
        assert!(files.run("plan --output plan.json").status.success());
    }
    assert_eq!(files.run("plan --out cluster.yaml").status.code(), Some(1));
    assert!(files.run("plan --out json").status.success());
    assert!(read("json").is_some(), "only --output takes a format");
    assert_eq!((files.plan("plan --output -"), read("-")), ("switchover n2".into(), None));
}

#[test]
fn output_that_cannot_be_written_is_an_error() {
    let full = std::fs::File::create("/dev/full").unwrap();
    let output = Files::new(&["healthy"; 3]).command("status").stdout(full).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("No space left"));
}

#[test]
fn a_full_standard_error_does_not_change_the_exit_code() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command.args(["status", "--identity", "/nonexistent"]);
    let full = std::fs::File::create("/dev/full").unwrap();
    assert_eq!(command.stderr(full).status().unwrap().code(), Some(1));
}

#[test]
fn control_characters_in_a_name_are_shown_as_text() {
    let files = Files::new(&["healthy"; 3]);
    let table = String::from_utf8(files.run("status --output table").stdout).unwrap();
    assert!(table.contains(r"Prod\u{1b}[31m\nsecond"), "{table}");
}

#[test]
fn a_command_warns_of_each_site_that_no_node_has() {
    let files = Files::new(&["healthy, site: a", "healthy, site: b", "healthy, site: site-c"]);
    let policy = "policy_id: p\nname: P\nstrategy: manual\nsite_priority:\n- Site-C\n- d\n- b\n";
    std::fs::write(files.0.path().join("policy.yaml"), policy).unwrap();
    let warnings = String::from_utf8(files.run("plan --policy policy.yaml").stderr).unwrap();
    let places =
        warnings.lines().filter_map(|line| line.strip_prefix("quorate: warning: policy.yaml:"));
    assert_eq!(Vec::from_iter(places.map(|place| &place[..3])), ["5:3", "6:3"], "{warnings}");
}

#[test]
fn a_simulated_status_asks_for_no_backup() {
    let files = Files::new(&["healthy"; 3]);
    let path = files.0.path().join("cluster.yaml");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + "backup: {stanza: c}\n")
        .unwrap();
    let mut status = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let output = status.args(["status", "--check", "--cluster"]).arg(path).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
