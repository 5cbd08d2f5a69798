//! What 0.6.0, 0.12.0, 0.13.0, 0.16.2 and 0.18.0 stored and printed, after a revision, a change of settings, a job and a
//! switchover.

use quorate_control::Saved;
use quorate_model::revision::Revision;
use quorate_model::runbook::RunbookRun;
use quorate_model::seal::Seal;

use super::*;

fn samples() -> [tempfile::TempDir; 5] {
    ["e70c99ba", "ded384fd", "2f1a715b", "b702ae28", "7dc00bf7"]
        .map(|commit| unpacked(&format!("tests/formats/{commit}")))
}

#[test]
fn the_planes_store_opens_whole_and_its_journal_replays() {
    for files in samples() {
        let mut store = Sqlite::open(&files.path().join("plane/state/plane.sqlite")).unwrap();
        let records = store::verify(&store).unwrap().unwrap();
        assert!(records >= read(&files, "audit.jsonl").lines().count() as u64, "{records}");
        let snapshot: Snapshot = assert_round_trip(&store.document("engine").unwrap().unwrap());
        assert!(snapshot.hold.is_some());
        let saved =
            Saved::load(|name| Ok(store.document(name).unwrap()), |name, e| format!("{name}: {e}"));
        assert!(saved.unwrap().is_some());
        assert_round_trip::<Revision>(&store.document("revision").unwrap().unwrap());
        assert_shows_its_records(files.path(), "plane/state/plane.sqlite");
        let record = store.records(records, 1).unwrap().remove(0).record;
        store.append(&Batch { records: &[record], ..Batch::default() }).unwrap();
        assert_eq!(store::verify(&store).unwrap(), Ok(records + 1));
    }
}

#[test]
fn a_store_with_a_journal_of_version_4_opens_whole() {
    let files = unpacked("tests/formats/0.18.0");
    let store = Sqlite::open(&files.path().join("plane.sqlite")).unwrap();
    assert_eq!(store::verify(&store).unwrap(), Ok(93));
    assert_round_trip::<Snapshot>(&store.document("engine").unwrap().unwrap());
    // The plane adds to a record's data when it logs it, so the rest is compared.
    let without_data = |record: Record| (record.at, record.rule, record.epoch, record.text);
    let logged = store.records(1, 1_000).unwrap().into_iter();
    let logged = Vec::from_iter(logged.map(|chained| without_data(chained.record)));
    drop(store);
    let shown = replayed(files.path(), "plane.sqlite");
    assert_eq!(shown.len(), 85);
    for (record, is_recomputed) in shown {
        let record = without_data(record);
        assert!(!is_recomputed && logged.contains(&record), "{record:?}");
    }
}

#[test]
fn the_agents_state_and_both_configurations_load() {
    for files in samples() {
        let agent = Sqlite::open_alone(&files.path().join("node-1/state/agent.sqlite")).unwrap();
        let vote: VoterRecord = assert_round_trip(&agent.document("voter").unwrap().unwrap());
        assert_eq!(vote.voters.unwrap().members.len(), 3);
        let heads = read(&files, "node-1/state/audit-heads.jsonl");
        heads.lines().for_each(|line| _ = assert_round_trip::<Seal>(line));
        assert_round_trip::<quorate_postgres::archive::Archive>(&read(
            &files,
            "node-1/state/restore.json",
        ));
        // Reading an agent's configuration verifies its newest revision.
        let agent = AgentConfig::read(&files.path().join("node-1/agent.yaml")).unwrap();
        let plane = PlaneConfig::read(&files.path().join("plane/plane.yaml")).unwrap();
        assert!(agent.cluster.backup.is_some() && plane.cluster.backup.is_some());
        quorate(files.path(), &["config", "check", "schedules.yaml"]);
    }
}

#[test]
fn exports_keep_their_seals_and_the_status_its_keys() {
    for files in samples() {
        let verified =
            quorate(files.path(), &["audit", "verify", "--file", "sealed.jsonl", "--ca", "ca.pem"]);
        assert!(verified.contains("sealed by the control plane of lab"), "{verified}");
        quorate(files.path(), &["audit", "verify", "--chain-only", "--file", "audit.jsonl"]);
        let mut status: Value = serde_json::from_str(&read(&files, "json/status.json")).unwrap();
        // The command line adds these keys to the view.
        status.as_object_mut().unwrap().remove("writes").unwrap();
        status.as_object_mut().unwrap().remove("next");
        assert_round_trip::<ClusterView>(&status.to_string());
        assert_round_trip::<Vec<RunbookRun>>(&read(&files, "json/runbook-status.json"));
    }
}

#[test]
fn an_export_is_verified_only_against_an_authority() {
    let files = unpacked("tests/formats/b702ae28");
    let verify = |more: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(["audit", "verify", "--file"]).args(more).current_dir(files.path());
        command.env_clear().env("HOME", files.path()).output().unwrap().status.code().unwrap()
    };
    assert_eq!(verify(&["sealed.jsonl", "--ca", "ca.pem"]), 0);
    assert_eq!(verify(&["sealed.jsonl"]), 5);
    assert_eq!(verify(&["audit.jsonl", "--ca", "ca.pem"]), 5, "it has no seal");
}

#[test]
fn an_incidents_recording_replays() {
    for files in
        ["tests/formats/2f1a715b", "tests/formats/b702ae28", "tests/formats/7dc00bf7"].map(unpacked)
    {
        assert!(!replayed(files.path(), "plane/state/incidents/inc-1.journal").is_empty());
    }
}

/// A flag that has become a hidden alias is no longer in the help, so it is tried.
#[test]
fn every_command_and_flag_is_still_accepted() {
    let files = unpacked("tests/formats/7dc00bf7");
    let pages = read(&files, "help.txt");
    for page in pages.split("==> quorate").skip(1) {
        let (command, page) = page.split_once('\n').unwrap();
        let words: Vec<&str> = command.split_whitespace().collect();
        let help = quorate(files.path(), &[&words[..], &["--help"]].concat());
        let options = page.lines().map(str::trim).filter(|line| line.starts_with('-'));
        let flags =
            options.filter_map(|line| line.split([' ', '[']).find(|word| word.starts_with("--")));
        for flag in flags.filter(|flag| !help.split([' ', '[', '\n']).any(|word| word == *flag)) {
            let mut tried = Command::new(env!("CARGO_BIN_EXE_quorate"));
            let error = tried.args(&words).args([flag, "--help"]).output().unwrap().stderr;
            assert!(
                !String::from_utf8_lossy(&error).contains("unexpected argument"),
                "{command} {flag}"
            );
        }
    }
}

#[test]
fn the_documented_keys_of_status_are_those_of_the_last_release() {
    let manual = std::fs::read_to_string("docs/reference/findings.md").unwrap();
    let section =
        manual.split("\n## ").find(|part| part.starts_with("The JSON of status")).unwrap();
    let sample = read(&unpacked("tests/formats/b702ae28"), "json/status.json");
    let known = keys(&serde_json::from_str(&sample).unwrap(), "");
    let paths = section.lines().filter_map(|row| row.strip_prefix("| `")?.split('`').next());
    let paths = Vec::from_iter(paths.map(|path| format!(".{}", path.replace("[]", ""))));
    let missing = Vec::from_iter(paths.iter().filter(|path| !known.contains(*path)));
    assert!(paths.len() > 30 && missing.is_empty(), "{missing:?}");
}

#[test]
fn every_metric_is_still_documented() {
    let manual = std::fs::read_to_string("docs/reference/metrics.md").unwrap();
    let later = samples()
        .map(|files| read(&files, "metrics-plane.txt") + &read(&files, "metrics-agents.txt"));
    let page = read(&unpacked("tests/formats/0de2d45"), "metrics.txt") + &later.concat();
    let names = page.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let is_listed = |name: &str| match name.strip_prefix("quorate_vital_") {
        Some(vital) => manual.contains(&format!("`{vital}`")),
        None => manual.contains(name),
    };
    let missing: Vec<_> = names.filter(|name| !is_listed(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn a_message_is_text_in_a_pipe_unless_json_is_requested() {
    let files = samples().into_iter().next().unwrap();
    let line = ["audit", "verify", "--chain-only", "--file", "audit.jsonl", "--output", "json"];
    let json: Value = serde_json::from_str(&quorate(files.path(), &line)).unwrap();
    assert_eq!(json["message"], quorate(files.path(), &line[..5]).trim_end());
}
