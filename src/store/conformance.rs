//! Tests that every `Store` implementation must pass.

use quorate_model::record::Record;
use quorate_model::{Epoch, Timestamp, WallTime};

use crate::{Batch, Key, Keys, Sqlite, Store, verify};

pub(super) fn key(byte: u8) -> Key {
    Key::parse(&hex::encode([byte; 32])).unwrap()
}

pub(super) fn record(n: u64) -> Record {
    Record {
        cluster: "c".into(),
        at: Timestamp(n),
        wall: WallTime(0),
        epoch: Epoch(1),
        rule: 101,
        actor: "plane".into(),
        kind: "phase".into(),
        text: format!("record {n}"),
        data: serde_json::json!({"z": 1, "a": [1.5, null, "ü"]}),
    }
}

pub(super) fn keeps_what_it_was_given(store: &mut dyn Store) {
    let documents = [("voter", "one".to_owned())];
    let batch = Batch {
        at: Timestamp(7),
        records: &[record(1), record(2)],
        journal: &["input".to_owned()],
        documents: &documents,
    };
    store.append(&batch).unwrap();
    let documents = [("voter", "two".to_owned())];
    store
        .append(&Batch {
            at: Timestamp(8),
            records: &[record(3)],
            journal: &[],
            documents: &documents,
        })
        .unwrap();
    assert_eq!(store.document("voter").unwrap().as_deref(), Some("two"));
    assert_eq!(store.document("nobody").unwrap(), None);
    assert_eq!(store.journal().unwrap(), ["input"]);
    assert_eq!(store.record_count().unwrap(), 3);
    let texts: Vec<_> = store.records(2, 10).unwrap().into_iter().map(|r| r.record.text).collect();
    assert_eq!(texts, ["record 2", "record 3"]);
    assert_eq!(verify(store).unwrap(), Ok(3));
}

#[test]
fn the_sqlite_store_conforms_and_continues_its_chain() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("s.sqlite");
    keeps_what_it_was_given(&mut Sqlite::open(&path).unwrap());
    let mut again = Sqlite::open(&path).unwrap();
    again.append(&Batch { records: &[record(4)], ..Batch::default() }).unwrap();
    assert_eq!(verify(&again).unwrap(), Ok(4));
}

#[test]
fn a_store_is_written_whole_to_a_new_file() {
    use std::os::unix::fs::MetadataExt as _;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("s.sqlite");
    let inode = || std::fs::metadata(&path).unwrap().ino();
    let mut store = Sqlite::open_alone(&path).unwrap();
    keeps_what_it_was_given(&mut store);
    let before = inode();
    store.rewrite().unwrap();
    assert_ne!(inode(), before);
    store.append(&Batch { records: &[record(4)], ..Batch::default() }).unwrap();
    assert_eq!(verify(&store).unwrap(), Ok(4));
    // If the new file cannot be created, the old one stays in use.
    std::fs::create_dir(directory.path().join("s.sqlite-next")).unwrap();
    let before = inode();
    store.rewrite().unwrap_err();
    assert_eq!(inode(), before);
    store.append(&Batch { records: &[record(5)], ..Batch::default() }).unwrap();
    drop(store);
    assert_eq!(verify(&Sqlite::open(&path).unwrap()).unwrap(), Ok(5));
    let other = Sqlite::open_alone(&path).unwrap();
    assert!(Sqlite::open_alone(&path).is_err(), "one process alone");
    drop(other);
}

#[test]
fn a_full_disk_is_distinguished_from_a_failing_one() {
    use crate::StoreError;
    let of = |code: i32| {
        let error = rusqlite::Error::SqliteFailure(rusqlite::ffi::Error::new(code), None);
        StoreError::of("s".into(), "be read", error)
    };
    use rusqlite::ffi;
    assert!(matches!(of(ffi::SQLITE_FULL), StoreError::Full { .. }));
    for code in [ffi::SQLITE_IOERR, ffi::SQLITE_IOERR_FSYNC, ffi::SQLITE_CORRUPT] {
        assert!(of(code).is_broken(), "{code}");
    }
    assert!(matches!(of(ffi::SQLITE_BUSY), StoreError::Database { .. }));
}

#[test]
fn a_changed_file_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("s.sqlite");
    keeps_what_it_was_given(&mut Sqlite::open(&path).unwrap());
    let other = rusqlite::Connection::open(&path).unwrap();
    let refused = other
        .execute("UPDATE record SET body = replace(body, 'record 2', 'record 9')", [])
        .unwrap_err();
    assert!(refused.to_string().contains("never rewritten"), "{refused}");
    other
        .execute_batch(
            "DROP TRIGGER record_is_final; UPDATE record SET body = replace(body, \
        'record 2', 'record 9')",
        )
        .unwrap();
    let store = Sqlite::open(&path).unwrap();
    assert_eq!(verify(&store).unwrap().unwrap_err().number, 2);
}

#[test]
fn an_encrypted_store_conforms_and_opens_only_with_its_keys() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("s.sqlite");
    let open = |current: Option<u8>, previous: &[u8]| {
        let previous = previous.iter().copied().map(key).collect();
        Sqlite::open_with_keys(&path, Keys::new(current.map(key), previous))
    };
    let is_readable =
        || String::from_utf8_lossy(&std::fs::read(&path).unwrap()).contains("record 2");
    keeps_what_it_was_given(&mut open(Some(1), &[]).unwrap());
    assert!(!is_readable());
    assert!(open(Some(2), &[]).unwrap_err().to_string().contains(&key(1).id()));
    let fourth = Batch { records: &[record(4)], ..Batch::default() };
    open(Some(2), &[1]).unwrap().append(&fourth).unwrap();
    assert!(open(Some(1), &[]).is_err() && open(Some(2), &[]).is_err(), "it has values of both");
    open(Some(2), &[1]).unwrap().reencrypt().unwrap();
    assert_eq!(verify(&open(Some(2), &[]).unwrap()).unwrap(), Ok(4));
    open(None, &[2]).unwrap().reencrypt().unwrap();
    assert!(is_readable());
    open(Some(3), &[]).unwrap().reencrypt().unwrap();
    assert!(!is_readable(), "no free page keeps the text");
    let store = open(Some(3), &[]).unwrap();
    assert_eq!(store.journal().unwrap(), ["input"]);
    let other = rusqlite::Connection::open(&path).unwrap();
    assert!(other.execute("UPDATE record SET hash = ''", []).is_err(), "records are final again");
    other.execute("UPDATE document SET body = (SELECT body FROM journal)", []).unwrap();
    assert!(store.document("voter").unwrap_err().to_string().contains("changed or damaged"));
}
