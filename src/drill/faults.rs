//! The journal of a drill's faults. Each is written to disk before it is injected, so that
//! `quorate drill end` can heal them after the runner was killed.

use std::fs::File;
use std::path::{Path, PathBuf};

use quorate_lab::{Lab, LabError};
use quorate_os as os;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::definition::Fault;

/// The contents of `drill.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Journal {
    #[serde(skip)]
    dir: PathBuf,
    /// The faults that have not been healed, each with its node.
    faults: Vec<(Fault, Option<String>)>,
    /// The drill's `steady_state`.
    pub(super) steady_state: String,
    /// Whether the plane was told of the drill.
    pub(super) started: bool,
    /// Whether the drill has ended and was reported.
    pub(super) ended: bool,
}

/// Whether `dir` is the directory of a drill.
pub(crate) fn is_drill(dir: &Path) -> bool {
    dir.join("drill.json").exists()
}

/// Takes the lock that a runner holds while it lives; `None` if another process has it.
pub(super) fn lock(dir: &Path) -> std::io::Result<Option<File>> {
    let directory = File::open(dir)?;
    match flock(&directory, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(Some(directory)),
        Err(rustix::io::Errno::WOULDBLOCK) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Whether `dir` is still the directory that `lock` was taken on.
pub(super) fn is_locked_by(dir: &Path, lock: &File) -> bool {
    use std::os::unix::fs::MetadataExt as _;
    let both = dir.metadata().ok().zip(lock.metadata().ok());
    both.is_some_and(|(now, then)| (now.dev(), now.ino()) == (then.dev(), then.ino()))
}

/// The file whose existence asks a living runner to end its drill.
pub(super) fn end_request(dir: &Path) -> PathBuf {
    dir.join("drill.end")
}

impl Journal {
    pub(super) fn create(dir: &Path, steady_state: &str) -> Result<Self, LabError> {
        let journal =
            Self { dir: dir.to_owned(), steady_state: steady_state.into(), ..Self::default() };
        journal.save().map(|()| journal)
    }

    pub(super) fn open(dir: &Path) -> Result<Self, LabError> {
        let journal = quorate_config::read_json(&dir.join("drill.json"));
        Ok(Self { dir: dir.to_owned(), ..journal.map_err(|e| LabError(e.to_string()))? })
    }

    pub(super) fn save(&self) -> Result<(), LabError> {
        let path = self.dir.join("drill.json");
        let text = serde_json::to_string(self).unwrap_or_default();
        os::write_durably(&path, text).map_err(|e| LabError(format!("{}: {e}", path.display())))
    }

    /// Injects or heals. A cue is only written down.
    pub(super) fn inject(&mut self, fault: &Fault, node: Option<&str>) -> Result<(), LabError> {
        if *fault == Fault::Heal {
            return self.heal(node).into_iter().next().map_or(Ok(()), |why| Err(LabError(why)));
        }
        self.faults.push((fault.clone(), node.map(ToOwned::to_owned)));
        self.save()?;
        let Some(node) = node else { return Ok(()) };
        // The participant may have used `quorate lab` meanwhile.
        let mut lab = Lab::open(&self.dir)?;
        match fault {
            Fault::Kill(what) => lab.kill(node, *what).map(drop),
            Fault::Freeze(what) => lab.freeze(node, *what, true).map(drop),
            Fault::CutNetwork => lab.cut(node),
            Fault::CutReplication => lab.stall_replication(node),
            Fault::Heal | Fault::Cue(_) => Ok(()),
        }
    }

    /// Heals one node, or all of them. Returns the faults that could not be healed.
    pub(super) fn heal(&mut self, only: Option<&str>) -> Vec<String> {
        let mut left = vec![];
        self.faults.retain(|(fault, node)| {
            let Some(node) = node.as_deref().filter(|node| only.is_none_or(|only| only == *node))
            else {
                return true;
            };
            let error = Lab::open(&self.dir).and_then(|mut lab| lab.heal(node)).err();
            left.extend(
                error.iter().map(|e| format!("{}, not healed: {e}", fault.describe(Some(node)))),
            );
            error.is_some()
        });
        // Healing twice is harmless, so a journal that was not updated is too.
        let _ = self.save();
        left
    }

    /// The cues that the leader was given, which only the leader can undo.
    pub(super) fn cues(&self) -> impl Iterator<Item = String> {
        self.faults.iter().filter_map(|(fault, _)| match fault {
            Fault::Cue(text) => Some(format!("undo manually: {text}")),
            _ => None,
        })
    }
}
