//! Copies the saved files of a cleanly stopped primary to the same place on its successor. From there
//! `keep` restores them as it does a node's own. Everything here blocks.

use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use quorate_model::NodeId;
use quorate_model::size::Size;
use quorate_os as os;
use quorate_pgdata::control::Control;
use quorate_pgdata::wal_records;
use quorate_wire as wire;
use quorate_wire::proto::Envelope;
use quorate_wire::unlogged;
use serde::{Deserialize, Serialize};

use super::keep::{self, Manifest, SAVED, Saved};
use super::{database_directories, is_number, names_in};

/// The disk is told to begin writing after this many bytes, so that it works while the rest arrives.
const WRITE_BACK_BYTES: u64 = 4 << 20;

#[derive(Debug, Serialize, Deserialize)]
struct Listing {
    manifest: Manifest,
    /// The name and length of each file, for each of the manifest's databases.
    files: Vec<Vec<(String, u64)>>,
}

impl Listing {
    /// Each file's path in the data directory, and its length.
    fn paths(&self) -> impl Iterator<Item = (PathBuf, u64)> {
        self.manifest.databases.iter().zip(&self.files).flat_map(|((database, _), files)| {
            files.iter().map(|(name, length)| (database.join(SAVED).join(name), *length))
        })
    }

    /// Checks that the files are of this cluster, stay within its databases' directories, and fit there.
    fn check(&self, data_dir: &Path, control: &Control) -> io::Result<()> {
        let Manifest { system, has_checksums, databases, gist, .. } = &self.manifest;
        if *system != control.system {
            return Err(io::Error::other("they belong to another database system"));
        }
        if *has_checksums != control.has_checksums {
            return Err(io::Error::other("only one of the two servers has data checksums"));
        }
        let is_fork = |(name, _): &(String, u64)| {
            let (fork, segment) = name.split_once('.').unwrap_or((name, "0"));
            let number = fork.strip_suffix("_fsm").or(fork.strip_suffix("_vm")).unwrap_or(fork);
            is_number(number) && is_number(segment)
        };
        let counts = databases.iter().map(|(_, count)| *count);
        if !counts.eq(self.files.iter().map(Vec::len))
            || !self.files.iter().flatten().all(is_fork)
            || !gist.iter().all(|index| self.paths().any(|(path, _)| path == *index))
        {
            return Err(io::Error::other("their list is not valid"));
        }
        let known = database_directories(data_dir)?;
        for ((database, _), files) in databases.iter().zip(&self.files) {
            if !known.contains(database) {
                // Replay may be about to create it.
                let why = format!("{} does not exist here", database.display());
                return Err(io::Error::new(io::ErrorKind::NotFound, why));
            }
            let needed = files.iter().fold(0, |sum, (_, length)| length.saturating_add(sum));
            let directory = data_dir.join(database);
            let (free, _) = os::disk(&directory);
            if needed > free {
                let (needed, free, directory) = (Size(needed), Size(free), directory.display());
                return Err(io::Error::other(format!(
                    "{directory} needs {needed}, and has {free}"
                )));
            }
        }
        Ok(())
    }
}

/// Saves the files unless that is done, and passes each message of the stream to `emit`.
pub fn send(
    data_dir: &Path,
    control: &Control,
    successor: &NodeId,
    mut emit: impl FnMut(Envelope) -> io::Result<()>,
) -> io::Result<()> {
    let manifest = match keep::save(data_dir, control)? {
        // Only the sequences of empty tables remain. Any other that is in use has made the plane refuse the plan.
        Saved::Nothing | Saved::Unsupported { has_rows: false, .. } => {
            return emit(wire::seal(unlogged::LISTING, &None::<Listing>));
        }
        Saved::Unsupported { init_fork, .. } => {
            let why = format!("the access method of {} is not built in", init_fork.display());
            return Err(io::Error::other(why));
        }
        Saved::Files => keep::manifest(data_dir).ok_or(io::Error::other("they were removed"))?,
    };
    let mut files = vec![];
    for (database, _) in &manifest.databases {
        let directory = data_dir.join(database).join(SAVED);
        let sized = |name: String| Ok((name.clone(), directory.join(name).metadata()?.len()));
        files.push(names_in(&directory)?.into_iter().map(sized).collect::<io::Result<_>>()?);
    }
    let listing = Listing { manifest, files };
    emit(wire::seal(unlogged::LISTING, &listing))?;
    for (path, length) in listing.paths() {
        let (mut file, mut checksum) = (File::open(data_dir.join(path))?, flate2::Crc::new());
        for start in (0..length).step_by(unlogged::CHUNK_BYTES) {
            let mut chunk = vec![0; (length - start).min(unlogged::CHUNK_BYTES as u64) as usize];
            file.read_exact(&mut chunk)?;
            checksum.update(&chunk);
            emit(unlogged::data(chunk))?;
        }
        emit(wire::seal(unlogged::CHECKSUM, &checksum.sum()))?;
    }
    keep::note_sent(data_dir, successor)
}

/// Stores all files of the stream durably, or none. Returns whether it has any.
///
/// The files are of use only with their shutdown checkpoint, which a slow standby may never have received. If they
/// are required, the promotion would then fail. Otherwise a voter may still supply that WAL.
pub fn receive(
    data_dir: &Path,
    control: &Control,
    is_required: bool,
    mut next: impl FnMut() -> io::Result<Envelope>,
) -> io::Result<bool> {
    let listing: Option<Listing> = open(unlogged::LISTING, &next()?)?;
    let Some(listing) = listing else { return Ok(false) };
    keep::replace(data_dir, || {
        listing.check(data_dir, control)?;
        if is_required && wal_records::record_end(data_dir, listing.manifest.checkpoint).is_none() {
            return Err(io::Error::other("this standby did not receive the shutdown checkpoint"));
        }
        for (database, _) in &listing.manifest.databases {
            std::fs::create_dir(data_dir.join(database).join(SAVED))?;
        }
        // The group can read every file of the server, or none.
        let mode = data_dir.join("PG_VERSION").metadata()?.permissions().mode();
        for (path, length) in listing.paths() {
            let file = File::options()
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(data_dir.join(&path))?;
            let mut sink = Sink::new(file);
            let mut message = next()?;
            while message.kind == unlogged::DATA && sink.length < length {
                sink.write(&message.body)?;
                message = next()?;
            }
            let checksum: u32 = open(unlogged::CHECKSUM, &message)?;
            if (sink.length, sink.checksum.sum()) != (length, checksum) {
                return Err(io::Error::other(format!("{} arrived damaged", path.display())));
            }
            sink.write_back();
        }
        for (path, _) in listing.paths() {
            File::open(data_dir.join(path))?.sync_all()?;
        }
        Ok(Manifest { is_fetched: true, ..listing.manifest })
    })?;
    Ok(true)
}

fn open<T: serde::de::DeserializeOwned>(kind: &str, message: &Envelope) -> io::Result<T> {
    wire::open(kind, message).map_err(|status| io::Error::other(status.message().to_owned()))
}

/// A file that is being received.
pub struct Sink {
    pub file: File,
    pub length: u64,
    checksum: flate2::Crc,
    /// The bytes that the disk was told to write.
    written_back: u64,
}

impl Sink {
    pub fn new(file: File) -> Self {
        Self { file, length: 0, checksum: flate2::Crc::new(), written_back: 0 }
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.update(bytes);
        self.file.write_all(bytes)?;
        self.length += bytes.len() as u64;
        if self.length - self.written_back >= WRITE_BACK_BYTES {
            self.write_back();
        }
        Ok(())
    }

    fn write_back(&mut self) {
        os::sys::begin_write_back(&self.file, self.written_back);
        self.written_back = self.length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Position;

    fn control(state: &str) -> Control {
        Control {
            state: state.into(),
            checkpoint: Position::default(),
            redo: Default::default(),
            segment_bytes: 0,
            system: "7".into(),
            demands: [0; 5],
            awaits_backup_end: false,
            consistent: Position::default(),
            has_checksums: true,
        }
    }

    fn data_dir(files: &[(&str, &[u8])]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for directory in ["base/5", "pg_tblspc"] {
            std::fs::create_dir_all(root.path().join(directory)).unwrap();
        }
        for (name, bytes) in [("PG_VERSION", &b"15"[..])].iter().chain(files) {
            std::fs::write(root.path().join(name), bytes).unwrap();
        }
        root
    }

    #[test]
    fn all_files_arrive_whole_or_none_does() {
        let rows = Vec::from_iter((0..600_000).map(|n| n as u8));
        let source = data_dir(&[("base/5/9", &rows), ("base/5/9_init", b""), ("base/5/9_vm", b"")]);
        let mut stream = vec![];
        send(source.path(), &control("shut down"), &"b".into(), |message| {
            stream.push(message);
            Ok(())
        })
        .unwrap();
        fn rewrite(stream: &mut [Envelope], old: &str, new: &str) {
            stream[0].body = bstr::ByteSlice::replace(&stream[0].body[..], old, new);
        }
        type Damage = fn(&mut Vec<Envelope>);
        let damages: [Damage; 7] = [
            |stream| stream.iter_mut().find(|it| it.kind == unlogged::DATA).unwrap().body[7] ^= 1,
            |stream| drop(stream.pop()),
            |stream| stream.insert(2, unlogged::data(vec![0])),
            |stream| rewrite(stream, "9_vm", "../8"),
            |stream| rewrite(stream, "base/5", "base/5/.."),
            |stream| rewrite(stream, r#""system":"7""#, r#""system":"8""#),
            |stream| rewrite(stream, r#""has_checksums":true"#, r#""has_checksums":false"#),
        ];
        let target = data_dir(&[]);
        let standby = control("in archive recovery");
        let fetch = |stream: Vec<Envelope>, is_required| {
            let mut stream = stream.into_iter();
            let next = || stream.next().ok_or(io::Error::other("ended"));
            receive(target.path(), &standby, is_required, next)
        };
        let without_wal = fetch(stream.clone(), true).unwrap_err();
        assert!(without_wal.to_string().contains("shutdown checkpoint"), "{without_wal}");
        let saved = target.path().join("base/5").join(SAVED);
        for (number, damage) in damages.into_iter().enumerate() {
            assert!(fetch(stream.clone(), false).unwrap());
            assert_eq!(keep::save(target.path(), &standby).unwrap(), Saved::Files);
            assert_eq!(std::fs::read(saved.join("9")).unwrap(), rows);
            let mut damaged = stream.clone();
            damage(&mut damaged);
            assert!(fetch(damaged, false).is_err(), "{number}");
            assert!(!keep::exists(target.path()) && !saved.exists(), "{number}");
        }
    }
}
