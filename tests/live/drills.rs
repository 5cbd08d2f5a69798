//! Drills on real PostgreSQL: one in a terminal, the built-in ones with a script, and one whose
//! runner is killed.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::Terminal;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

/// A working directory, with a drill's lab in it that is removed when the test ends.
struct Place(tempfile::TempDir);

impl Place {
    fn new() -> Self {
        use std::os::unix::fs::PermissionsExt as _;
        let directory = crate::harness::scratch();
        std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        Self(directory)
    }

    fn lab(&self) -> PathBuf {
        self.0.path().join("lab")
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(line.split(' ')).current_dir(&self.0).env("QUORATE_IDENTITY", "lab/auditor");
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let Output { status, stdout, stderr } = self.run(line);
        let [stdout, stderr] = [stdout, stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(status.success(), "{line}: {status}\n{stdout}{stderr}");
        stdout
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(line)).unwrap()
    }

    fn until(&self, line: &str, words: &str) {
        let end = Instant::now() + Duration::from_secs(120);
        while !String::from_utf8_lossy(&self.run(line).stdout).contains(words) {
            let outputs = || [line, "status --output table"].map(|line| self.run(line));
            assert!(Instant::now() < end, "`{line}` never showed {words:?}: {:?}", outputs());
            // Without a pause, these commands help to saturate the CPUs, and the cluster is DEGRADED.
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if let Ok(lab) = quorate_lab::Lab::open(&self.lab()) {
            lab.down(false).unwrap();
        }
    }
}

/// The drill is `first-failover` without its two long waits.
#[test]
fn a_newcomer_plays_a_drill_beside_the_war_room_and_an_auditor_verifies_it() {
    let place = Place::new();
    let (file, lab) = (place.0.path().join("short.yaml"), place.lab());
    let source = place.ok("drill show first-failover --source").replace("at: 30s", "at: 2s");
    std::fs::write(&file, source + "ends_after: clients\n").unwrap();
    let (file, lab) = (file.display(), lab.display());
    let player = Terminal::start(80, 24, &format!("{PROGRAM} drill run {file} --dir {lab} --keep"));
    place.until("status", "\"drill\": {");
    let space =
        Terminal::start(120, 40, &format!("{PROGRAM} console --war-room --identity {lab}/auditor"));
    player.wait("Which node has failed?");
    space.wait("CRITICAL · inc-1 open");
    player.command("pick 2");
    player.wait("You: choose the runbook that fits");
    player.command("start primary-failure");
    player.wait("Step 1 of 12");
    player.command("done");
    player.wait("You: request the plan");
    space.wait("step 3 of 12: Fail over");
    player.command("request");
    player.wait("You: execute the failover");
    player.execute("practice", "node-1");
    player.wait("Step 11 of 12");
    player.command("done");
    place.until("incident list", "\"status\": \"resolved\"");
    assert!(player.wait("✓ PASSED").contains("score 100 of 100"));
    space.wait("HEALTHY · inc-1 resolved");

    let auditor = Terminal::start(100, 30, &format!("{PROGRAM} console --identity {lab}/auditor"));
    auditor.wait("scripted-approver (");
    auditor.keys(&["9"]);
    auditor.wait("step 1 of");
    assert!(
        std::fs::read_to_string(place.lab().join("plane/state/incidents/inc-1.charts"))
            .unwrap()
            .contains("lag_bytes")
    );
    assert_eq!(place.run("incident take inc-1").status.code(), Some(3));
    let incident = place.json("incident show");
    assert_eq!(
        (&incident["drill"], &incident["loss"]["account"]),
        (&"first-failover".into(), &"none".into())
    );
    place.ok("incident export inc-1");
    assert!(place.ok("audit pack --from 1d --out pack.tar.gz").contains("1 incident, 1 drill"));
    place.ok("audit export --out all.csv");
    let csv = std::fs::read_to_string(place.0.path().join("all.csv")).unwrap();
    let row = csv.lines().find(|row| {
        row.contains(r#",failover,lab,operator,"approver, operator",node-1,node-2,"#)
            && row.contains(",practice,true,scripted-approver,")
    });
    let id = row.unwrap().split(',').next().unwrap();
    assert_eq!(place.json(&format!("audit --audit-id {id}"))["record"]["kind"], "outcome");

    std::fs::copy(place.lab().join("auditor/ca.pem"), place.0.path().join("ca.pem")).unwrap();
    assert!(
        place
            .ok("audit export --out f.csv --kind failover --actor operator")
            .contains("of 1 records")
    );
    assert!(place.ok("drill end --dir lab").contains("nothing of it is left"));
    for file in ["inc-1/audit.jsonl", "all.csv"] {
        assert!(place.ok(&format!("audit verify --file {file} --ca ca.pem")).contains("sealed by"));
    }
    place.ok("replay inc-1/journal.jsonl");
}

fn passes(arguments: &str) {
    let place = Place::new();
    let report = place.json(&format!("drill run {arguments} --auto --dir lab --output json"));
    assert!(report["passed"] == true && report["load"]["lost"] == 0, "{report:#}");
    assert!(!place.lab().exists());
}

macro_rules! with_a_script {
    ($($test:ident $arguments:literal)*) => { $(#[test] fn $test() { passes($arguments) })* };
}

with_a_script! {
    first_failover_passes "first-failover"
    primary_host_lost_passes "primary-host-lost"
    network_partition_passes "network-partition"
    lagging_standby_passes "lagging-standby"
    writes_stop_passes "writes-stop"
    a_random_incident_is_ended "random"
    lost_quorum_passes "lost-quorum"
    region_lost_passes "region-lost"
    a_drill_passes_on_simulated_databases "primary-host-lost --simulated"
}

#[test]
fn the_faults_of_a_killed_runner_are_healed() {
    let place = Place::new();
    let mut runner = place.command("drill run lagging-standby --auto --dir lab");
    let mut runner = runner.stdout(Stdio::null()).spawn().unwrap();
    place.until("audit", "stalled the replication of node-3");
    place.until("status", "\"ready\": true");
    runner.kill().unwrap();
    runner.wait().unwrap();
    assert!(!place.run("drill run lost-quorum --auto --dir lab").status.success());
    assert!(place.ok("drill end --dir lab --keep").contains("faults are healed"));
    assert!(place.ok("audit").contains("not passed with score 0: its runner was gone"));
    let lab = quorate_lab::Lab::open(&place.lab()).unwrap();
    let caught_up = |view: Value| view["nodes"][2]["lag_bytes"] == 0;
    let end = Instant::now() + Duration::from_secs(60);
    while !caught_up(place.json("status")) {
        assert!(Instant::now() < end, "node-3 is still behind");
    }
    place.ok("drill end --dir lab");
    assert!(!place.lab().exists() && lab.plane_pid().is_none());
}
