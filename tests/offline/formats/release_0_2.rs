//! What commit 0de2d45 stored and printed. Its etcd data is tested in `store::etcd`.

use quorate_control::Saved;
use quorate_model::incident::Incident;
use quorate_model::seal::Seal;

use super::*;

fn samples() -> tempfile::TempDir {
    unpacked("tests/formats/0de2d45")
}

#[test]
fn the_stores_and_journals_open_whole() {
    let files = samples();
    let mut store = Sqlite::open(&files.path().join("plane.sqlite")).unwrap();
    assert_eq!(store::verify(&store).unwrap(), Ok(100));
    let snapshot: Snapshot = assert_round_trip(&store.document("engine").unwrap().unwrap());
    let pending = snapshot.pending.unwrap();
    assert!(pending.plan.digest() == pending.digest && snapshot.hold.is_some());
    let saved =
        Saved::load(|name| Ok(store.document(name).unwrap()), |name, e| format!("{name}: {e}"));
    assert!(saved.unwrap().is_some());
    assert_shows_its_records(files.path(), "plane.sqlite");
    assert!(
        replayed(files.path(), "inc-1.journal").iter().any(|(record, _)| record.kind == "step")
    );
    let record = store.records(100, 1).unwrap().remove(0).record;
    store.append(&Batch { records: &[record], ..Batch::default() }).unwrap();
    assert_eq!(store::verify(&store).unwrap(), Ok(101));

    let agent = Sqlite::open_alone(&files.path().join("agent.sqlite")).unwrap();
    let vote: VoterRecord = assert_round_trip(&agent.document("voter").unwrap().unwrap());
    assert_eq!(vote.voters.unwrap().members.len(), 3);
    read(&files, "audit-heads.jsonl").lines().for_each(|line| _ = assert_round_trip::<Seal>(line));
}

#[test]
fn an_encrypted_store_opens_with_its_key() {
    let files = unpacked("tests/formats/0de2d45-encrypted");
    let key = store::Key::parse(read(&files, "store.key").trim()).unwrap();
    let (path, keys) = (files.path().join("plane.sqlite"), store::Keys::new(Some(key), vec![]));
    let store = Sqlite::open_with_keys(&path, keys).unwrap();
    assert!(store::verify(&store).unwrap().is_ok_and(|records| records > 10));
    let snapshot: Snapshot = assert_round_trip(&store.document("engine").unwrap().unwrap());
    assert!(snapshot.hold.is_some() && user_version(&path) == 3);
    journal::parse(&path, &store.journal().unwrap().join("\n")).unwrap();
}

#[test]
fn exports_keep_their_seals_and_plans_their_digests() {
    let files = samples();
    for export in ["sealed.jsonl", "sealed.csv", "extract.jsonl"] {
        let verified =
            quorate(files.path(), &["audit", "verify", "--file", export, "--ca", "ca.pem"]);
        assert!(verified.contains("sealed by the control plane of lab"), "{verified}");
    }
    quorate(files.path(), &["audit", "verify", "--file", "audit.jsonl", "--chain-only"]);
    for name in ["plan.json", "plan-live.json"] {
        let file: Value = serde_json::from_str(&read(&files, name)).unwrap();
        let plan: Plan = assert_round_trip(&file["plan"].to_string());
        assert_eq!(plan.digest().as_str(), file["digest"], "{name}");
    }
    quorate(files.path(), &["execute", "--plan", "plan.json", "--dry-run"]);
    assert_round_trip::<ClusterView>(&read(&files, "status.json"));
    assert!(
        serde_json::from_str::<Incident>(&read(&files, "incident.json")).unwrap().loss.is_some()
    );
}

#[test]
fn the_configuration_loads() {
    let files = samples();
    let below = files.path().join("process");
    std::fs::create_dir(&below).unwrap();
    for name in ["agent.yaml", "plane.yaml", "notifications.yaml", "probes.yaml"] {
        std::fs::rename(files.path().join(name), below.join(name)).unwrap();
    }
    let plane = PlaneConfig::read(&below.join("plane.yaml")).unwrap();
    assert_eq!((plane.probes.len(), plane.notifications.channels.len()), (1, 1));
    assert!(AgentConfig::read(&below.join("agent.yaml")).unwrap().allowlist.is_approver("second"));
    quorate(files.path(), &["runbook", "check", "runbook.yaml"]);
    quorate(files.path(), &["drill", "check", "drill.yaml"]);
}
