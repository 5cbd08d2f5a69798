//! Data that earlier releases stored opens whole. `tests/formats/v1` was written by commit 5676be2
//! and `v0` by f6a8d8f; later directories are named after their commit. None is ever regenerated.

mod release_0_2;
mod since_0_6;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_config::{AgentConfig, PlaneConfig};
use quorate_engine::Snapshot;
use quorate_engine::journal::{self, Entry};
use quorate_lease::VoterRecord;
use quorate_messages as message;
use quorate_model::plan::Plan;
use quorate_model::record::Record;
use quorate_model::view::ClusterView;
use quorate_store as store;
use quorate_store::{Batch, Sqlite, Store as _, StoreError};
use serde::Deserialize as _;
use serde_json::Value;

/// A writable copy of the version 1 files, unpacked.
fn version_1() -> tempfile::TempDir {
    unpacked("tests/formats/v1")
}

fn unpacked(directory: &str) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    unpack(directory.as_ref(), copy.path());
    copy
}

fn read(files: &tempfile::TempDir, name: &str) -> String {
    std::fs::read_to_string(files.path().join(name)).unwrap()
}

fn unpack(directory: &Path, copy: &Path) {
    std::fs::create_dir_all(copy).unwrap();
    for entry in std::fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            unpack(&path, &copy.join(path.file_name().unwrap()));
            continue;
        }
        let mut from: Box<dyn std::io::Read> = Box::new(std::fs::File::open(&path).unwrap());
        let mut name = path.file_name().unwrap().to_str().unwrap();
        if let Some(unpacked) = name.strip_suffix(".gz") {
            (name, from) = (unpacked, Box::new(flate2::read::GzDecoder::new(from)));
        }
        let mut to = std::fs::File::create(copy.join(name)).unwrap();
        std::io::copy(&mut from, &mut to).unwrap();
    }
}

/// Every record of the journal's decisions is shown as the audit log has it, whatever this build decides.
fn assert_shows_its_records(directory: &Path, store: &str) {
    let mut shown = replayed(directory, store);
    let store = Sqlite::open(&directory.join(store)).unwrap();
    let entries =
        journal::parse(Path::new("journal"), &store.journal().unwrap().join("\n")).unwrap();
    let is_decided = |record: &Record| {
        entries.iter().any(|entry| matches!(entry, Entry::Decided { at, .. } if *at == record.at))
    };
    let logged = store.records(1, 10_000).unwrap().into_iter().map(|chained| chained.record);
    let mut logged = Vec::from_iter(logged.filter(is_decided).map(|record| (record, false)));
    // The plane adds the origin and its own facts when it logs a record.
    for (record, _) in logged.iter_mut().chain(&mut shown) {
        let mut data = record.data.as_object().cloned().unwrap_or_default();
        data.retain(|key, _| !["actor_origin", "facts"].contains(&key.as_str()));
        record.data = data.into();
    }
    assert!(logged.len() > 20 && shown == logged, "{} of {}", shown.len(), logged.len());
}

/// What `replay` prints, and whether each record is recomputed. Another build's journal may differ.
fn replayed(directory: &Path, journal: &str) -> Vec<(Record, bool)> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let output = command.args(["replay", journal]).current_dir(directory).output().unwrap();
    assert!(matches!(output.status.code(), Some(0 | 5)), "{output:?}");
    let events: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    let read = |event: &Value| (Record::deserialize(event).unwrap(), event["recomputed"] == true);
    events.iter().map(read).collect()
}

/// Runs the program in `directory`, expects success, and returns all that it printed.
fn quorate(directory: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let output = command.args(arguments).current_dir(directory).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{arguments:?}: {printed}");
    printed
}

fn user_version(store: &Path) -> u32 {
    let connection = rusqlite::Connection::open(store).unwrap();
    connection.pragma_query_value(None, "user_version", |row| row.get(0)).unwrap()
}

/// Every key and value of `old` is still in `new`.
fn assert_kept(old: &Value, new: &Value, at: &str) {
    match old {
        Value::Object(fields) => {
            fields
                .iter()
                .for_each(|(key, old)| assert_kept(old, &new[key], &format!("{at}.{key}")));
        }
        Value::Array(items) => {
            assert_eq!(Some(items.len()), new.as_array().map(Vec::len), "{at}");
            items.iter().enumerate().for_each(|(i, old)| assert_kept(old, &new[i], at));
        }
        _ => assert_eq!(old, new, "{at}"),
    }
}

fn assert_round_trip<T: serde::Serialize + serde::de::DeserializeOwned>(text: &str) -> T {
    let read: T = serde_json::from_str(text).unwrap();
    assert_kept(&serde_json::from_str(text).unwrap(), &serde_json::to_value(&read).unwrap(), "");
    read
}

#[test]
fn a_version_1_plane_store_verifies_replays_and_takes_new_records() {
    let files = version_1();
    let path = files.path().join("plane.sqlite");
    assert_shows_its_records(files.path(), "plane.sqlite");
    assert_eq!(user_version(&path), 0, "reading does not migrate");

    let mut store = Sqlite::open(&path).unwrap();
    assert_eq!(store::verify(&store).unwrap(), Ok(60));
    let snapshot: Snapshot = assert_round_trip(&store.document("engine").unwrap().unwrap());
    let pending = snapshot.pending.unwrap();
    assert_eq!(pending.plan.digest(), pending.digest);
    assert!(snapshot.hold.is_some());

    let record = store.records(60, 1).unwrap().remove(0).record;
    store.append(&Batch { records: &[record], ..Batch::default() }).unwrap();
    assert_eq!(store::verify(&store).unwrap(), Ok(61));
    assert_eq!(user_version(&path), store::format::VERSION);
}

#[test]
fn a_version_0_journal_is_read_also_after_an_upgrade() {
    let (old, new) = (unpacked("tests/formats/v0"), version_1());
    let lines = |files: &tempfile::TempDir| {
        Sqlite::open(&files.path().join("plane.sqlite")).unwrap().journal().unwrap()
    };
    let upgraded = [lines(&old), lines(&new)].concat();
    let entries = journal::parse(Path::new("journal"), &upgraded.join("\n")).unwrap();
    assert_eq!(entries.len(), upgraded.len());
    let replayed = journal::replay(&entries[..lines(&old).len()], "today", None);
    assert!(replayed.inputs > 100 && replayed.differs.is_some(), "it decides differently now");
    assert_shows_its_records(old.path(), "plane.sqlite");
    let policy = new.path().join("policy.yaml");
    let arguments = ["backtest", "plane.sqlite", "--runs", "1", "--output", "table", "--policy"];
    quorate(old.path(), &[&arguments[..], &[policy.to_str().unwrap()]].concat());
}

#[test]
fn a_version_1_agent_store_keeps_its_vote() {
    let files = version_1();
    let store = Sqlite::open_alone(&files.path().join("agent.sqlite")).unwrap();
    let vote: VoterRecord = assert_round_trip(&store.document("voter").unwrap().unwrap());
    assert_eq!(vote.me.node.as_str(), "node-1");
    assert_eq!(vote.voters.unwrap().members.len(), 3);
}

#[test]
fn version_1_exports_and_plans_keep_their_hashes() {
    let files = version_1();
    let read = |name| std::fs::read_to_string(files.path().join(name)).unwrap();
    let verified =
        quorate(files.path(), &["audit", "verify", "--file", "audit.jsonl", "--chain-only"]);
    let records = read("audit.jsonl").lines().count();
    assert!(verified.contains(&format!("record {records},")), "{verified}");
    for name in ["plan.json", "plan-live.json"] {
        let file: Value = serde_json::from_str(&read(name)).unwrap();
        let plan: Plan = assert_round_trip(&file["plan"].to_string());
        assert_eq!(plan.digest().as_str(), file["digest"], "{name}");
    }
    quorate(files.path(), &["execute", "--plan", "plan.json", "--dry-run"]);
    assert_round_trip::<ClusterView>(&read("status.json"));
}

#[test]
fn version_1_wire_messages_are_read_and_written_with_every_key() {
    let samples = std::fs::read_to_string(version_1().path().join("wire.txt")).unwrap();
    for (kind, body) in samples.lines().filter_map(|line| line.split_once(' ')) {
        match kind {
            "PeerMessage" => _ = assert_round_trip::<message::PeerMessage>(body),
            "PeerReply" => _ = assert_round_trip::<message::PeerReply>(body),
            "FromAgent" => _ = assert_round_trip::<message::FromAgent>(body),
            "ToAgent" => _ = assert_round_trip::<message::ToAgent>(body),
            "CallRequest" => _ = assert_round_trip::<message::CallRequest>(body),
            "CallReply" => _ = assert_round_trip::<message::CallReply>(body),
            other => panic!("no such message: {other}"),
        }
    }
}

/// The path of every key in a document, whichever array element has it.
fn keys(value: &Value, at: &str) -> BTreeSet<String> {
    match value {
        Value::Object(fields) => (fields.iter().map(|(key, inner)| (format!("{at}.{key}"), inner)))
            .flat_map(|(at, inner)| keys(inner, &at).into_iter().chain([at]))
            .collect(),
        Value::Array(items) => items.iter().flat_map(|item| keys(item, at)).collect(),
        _ => BTreeSet::new(),
    }
}

#[test]
fn commands_still_print_every_key_of_version_1() {
    let files = version_1();
    std::fs::create_dir(files.path().join("process")).unwrap();
    std::fs::rename(files.path().join("agent.yaml"), files.path().join("process/agent.yaml"))
        .unwrap();
    let samples = std::fs::read(files.path().join("output.json")).unwrap();
    for (line, old) in serde_json::from_slice::<serde_json::Map<_, _>>(&samples).unwrap() {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(line.split(' ')).args(["--output", "json"]).current_dir(files.path());
        let new = keys(&serde_json::from_slice(&command.output().unwrap().stdout).unwrap(), "");
        let missing: Vec<_> = keys(&old, "").into_iter().filter(|key| !new.contains(key)).collect();
        assert!(missing.is_empty(), "quorate {line}: {missing:?}");
        assert!(!line.starts_with("status") || new.contains(".phase.at_deadline"), "of version 0");
    }
}

#[test]
fn version_1_configuration_loads() {
    let files = version_1();
    let below = |name: &str| -> PathBuf {
        let path = files.path().join("process").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::rename(files.path().join(name), &path).unwrap();
        path
    };
    assert_eq!(PlaneConfig::read(&below("plane.yaml")).unwrap().cluster.nodes.len(), 3);
    assert_eq!(AgentConfig::read(&below("agent.yaml")).unwrap().node.node_id.as_str(), "node-1");
}

#[test]
fn data_of_a_later_release_is_refused_with_its_version() {
    let files = version_1();
    let path = files.path().join("plane.sqlite");
    rusqlite::Connection::open(&path).unwrap().pragma_update(None, "user_version", 99).unwrap();
    assert!(matches!(Sqlite::open(&path), Err(StoreError::TooNew { found: 99, .. })));
    let refused = journal::parse(Path::new("journal"), "\n{\"format\":99}\n").unwrap_err();
    assert!(refused.to_string().starts_with("journal:2:1: the journal has format version 99"));
}
