//! Writes `standby.signal` after a server stops, so that it comes up as a standby if a service or
//! an operator starts it again. Otherwise *stopped* would hold only at the time of the check.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_model::Timestamp;
use quorate_os as os;
use quorate_os::{FolderId, Process};
use quorate_pgdata::control::system_identifier;
use quorate_pgdata::directory::STANDBY_SIGNAL;

/// The longest that a hung disk can delay fencing.
const SET_WITHIN: Duration = Duration::from_millis(500);

/// The data directory that this node's server ran on.
#[derive(Clone)]
pub(crate) struct Latch {
    pub(crate) path: PathBuf,
    pub(crate) directory: FolderId,
    pub(crate) system: u64,
}

/// The result of one attempt to set the latch.
#[derive(PartialEq)]
enum Tried {
    Set,
    /// This server was started in the directory before the latch was set.
    Overtaken(Process),
    /// The data has changed or is gone, a standby is running, or the disk failed or timed out.
    NotSet,
}

impl Latch {
    /// Returns false unless the latch is known to be set. Does not fsync, because a failover waits
    /// for this.
    pub(crate) fn set(self) -> bool {
        self.try_in_time() == Tried::Set
    }

    /// Like `set`, but also kills any server that a service manager has started since the kill.
    /// Gives up at `until`.
    pub(crate) fn set_after_kill(self, until: Timestamp) -> bool {
        loop {
            match self.clone().try_in_time() {
                Tried::Overtaken(server) if os::now() < until => {
                    os::kill_all_in(&[self.directory].into(), Some(server), until);
                }
                tried => return tried == Tried::Set,
            }
        }
    }

    fn try_in_time(self) -> Tried {
        let (done, told) = std::sync::mpsc::channel();
        // If the thread cannot be started, the result is `NotSet`.
        let _ = os::threads::named("latch").spawn(move || done.send(self.try_now()));
        told.recv_timeout(SET_WITHIN).unwrap_or(Tried::NotSet)
    }

    fn try_now(&self) -> Tried {
        let same = FolderId::of(&self.path).is_ok_and(|found| found.outlives(&self.directory));
        if !same || system_identifier(&self.path) != Some(self.system) {
            return Tried::NotSet;
        }
        let signal = self.path.join(STANDBY_SIGNAL);
        match os::postmaster(&self.path).and_then(Process::of) {
            Some(server) if !signal.exists() => Tried::Overtaken(server),
            None if signal.exists() || File::create(signal).is_ok() => Tried::Set,
            _ => Tried::NotSet,
        }
    }
}

/// Fsyncs `standby.signal`. Returns whether it exists and is now durable.
pub fn flush(data_dir: &Path) -> bool {
    let flushed = |path: &Path| File::open(path).and_then(|file| file.sync_all()).is_ok();
    flushed(&data_dir.join(STANDBY_SIGNAL)) && flushed(data_dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Span;

    #[test]
    fn a_server_started_between_the_kill_and_the_latch_is_killed_too() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().to_owned();
        std::fs::create_dir(path.join("global")).unwrap();
        std::fs::write(path.join("global/pg_control"), 7_u64.to_ne_bytes()).unwrap();
        let mut server =
            std::process::Command::new("sleep").arg("60").current_dir(&path).spawn().unwrap();
        std::fs::write(path.join("postmaster.pid"), server.id().to_string()).unwrap();
        let latch = Latch { directory: FolderId::of(&path).unwrap(), path, system: 7 };
        assert!(!latch.clone().set() && os::runs(server.id()), "a check kills nothing");
        assert!(latch.set_after_kill(os::now() + Span::secs(30)));
        assert!(!server.wait().unwrap().success() && data.path().join(STANDBY_SIGNAL).exists());
    }
}
