//! The self-fence: a dedicated thread that kills this node's server when the lease ends. Setting
//! its deadline never blocks, and the kill depends on no store, socket, guard or file. The guard
//! does the same from another process, in case the agent is frozen or dead.

use std::sync::Arc;

use super::deadline::Deadline;
use super::managed_server::ManagedServer;
use crate::model::{Span, Timestamp};
use crate::os;

/// How long to keep killing processes that do not exit.
const KILL_MAX: Span = Span::secs(30);

/// The agent's handle to the self-fence thread.
#[derive(Debug)]
pub struct Fence(Arc<Deadline<()>>);

impl Fence {
    /// Starts the thread.
    ///
    /// # Errors
    /// If no thread or file descriptor is available.
    pub fn start(managed: ManagedServer) -> std::io::Result<Self> {
        let fence = Self(Arc::new(Deadline::new()?));
        let deadline = Arc::clone(&fence.0);
        os::threads::named("self-fence").spawn(move || {
            loop {
                let (at, ()) = deadline.passed(|| ());
                let server = managed.server().map(|s| s.process);
                let until = os::now() + KILL_MAX;
                let (killed, remaining) = os::kill_all_in(&managed.known_folders(), server, until);
                let late = os::now().since(at);
                tracing::error!(
                    killed,
                    survivors = remaining.len(),
                    "lease expired: the database was killed {late} after its deadline"
                );
            }
        })?;
        Ok(fence)
    }

    /// Kills the server at `until`, unless the deadline is changed first.
    pub fn arm(&self, until: Timestamp) {
        self.0.set(Some((until, ())));
    }

    /// Clears the deadline. Call only when no writable server is running.
    pub fn stand_down(&self) {
        self.0.set(None);
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// The server must not outlive the lease, even if the rest of the agent hangs.
    #[test]
    fn the_server_is_killed_at_the_deadline_but_not_while_it_is_extended() {
        let top = tempfile::tempdir().unwrap();
        let (state, data) = (top.path().join("state"), top.path().join("data"));
        std::fs::create_dir(&state).unwrap();
        std::fs::create_dir(&data).unwrap();
        let mut child = Command::new("sleep").arg("60").current_dir(&data).spawn().unwrap();
        let server = ManagedServer::open(&state, &data, top.path(), 1).unwrap();
        server.note(child.id()).unwrap();
        std::fs::remove_dir(&data).unwrap();
        let fence = Fence::start(server).unwrap();
        let began = os::now();
        fence.arm(began + Span::millis(150));
        fence.arm(began + Span::millis(300));
        assert_eq!(child.wait().unwrap().code(), None, "killed by a signal");
        assert!(os::now() >= began + Span::millis(300), "not before the newest deadline");
    }
}
