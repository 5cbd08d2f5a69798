//! The self-fence: a dedicated thread that pauses or kills this node's server when the lease ends. Setting
//! its deadline never blocks, and it depends on no store, socket, guard or file. The guard
//! does the same from another process, in case the agent is frozen or dead.

use std::sync::Arc;

use quorate_model::{Span, Timestamp};
use quorate_os as os;

use crate::deadline::Deadline;
use crate::demotion::Demoter;
use crate::lapse::{Pausing, Watcher, until_kill};
use crate::managed_server::ManagedServer;

/// How long to keep killing processes that do not exit.
const KILL_MAX: Span = Span::secs(30);

/// The agent's handle to the self-fence thread.
#[derive(Debug)]
pub struct Fence {
    deadline: Arc<Deadline<()>>,
    /// `None` without Redis.
    demoter: Option<Demoter>,
}

struct SelfFence<F> {
    managed: ManagedServer,
    demoter: Option<Demoter>,
    max_pause: Span,
    ask_to_resume: F,
}

impl<F: Fn()> Watcher for SelfFence<F> {
    const NAME: &'static str = "the agent";

    fn pausing(&self) -> Option<Pausing> {
        self.managed.pausing(self.max_pause, self.demoter.as_ref())
    }

    fn spared(&self, until: Timestamp) -> Option<os::FolderId> {
        self.demoter.as_ref()?.spared(until)
    }

    fn resume(&self) {
        (self.ask_to_resume)();
    }
}

impl Fence {
    /// Starts the thread. It calls `ask_to_resume` when the guard may end a pause, which the guard may not know of.
    ///
    /// # Errors
    /// If no thread or file descriptor is available.
    pub fn start(
        managed: ManagedServer,
        demoter: Option<Demoter>,
        max_pause: Span,
        ask_to_resume: impl Fn() + Clone + Send + Sync + 'static,
    ) -> std::io::Result<Self> {
        let deadline = Arc::new(Deadline::new()?);
        if let Some(demoter) = &demoter {
            demoter.leave_resuming_to(ask_to_resume.clone());
        }
        let fence = Self { deadline: Arc::clone(&deadline), demoter: demoter.clone() };
        os::threads::named("self-fence").spawn(move || {
            let watcher = SelfFence { managed: managed.clone(), demoter, max_pause, ask_to_resume };
            loop {
                let (at, ()) = until_kill(&deadline, &watcher);
                let spared = watcher.spared(at);
                let mut directories = managed.known_folders();
                directories.retain(|directory| Some(*directory) != spared);
                let server = managed.server().filter(|server| Some(server.folder) != spared);
                let until = os::now() + KILL_MAX;
                let (killed, remaining) =
                    os::kill_all_in(&directories, server.map(|server| server.process), until);
                if spared.is_some() {
                    tracing::error!("lease expired: Redis takes no writes");
                }
                if spared.is_none() || killed > 0 {
                    let late = os::now().since(at);
                    tracing::error!(
                        killed,
                        survivors = remaining.len(),
                        "lease expired: the database was killed {late} after its deadline"
                    );
                }
            }
        })?;
        Ok(fence)
    }

    /// Resolves when Redis could not be paused because it accepts no connection.
    pub async fn shut_out(&self) {
        match &self.demoter {
            Some(demoter) => demoter.shut_out().await,
            None => std::future::pending().await,
        }
    }

    /// Fences the server at `until`, unless the deadline is changed first.
    pub fn arm(&self, until: Timestamp) {
        self.set(Some(until));
    }

    /// Clears the deadline. Call only when no writable server is running.
    pub fn stand_down(&self) {
        self.set(None);
    }

    fn set(&self, until: Option<Timestamp>) {
        self.deadline.set(until.map(|until| (until, ())));
        if let Some(demoter) = &self.demoter {
            demoter.arm(until);
        }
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
        let fence = Fence::start(server, None, Span::ZERO, || ()).unwrap();
        let began = os::now();
        fence.arm(began + Span::millis(150));
        fence.arm(began + Span::millis(300));
        assert_eq!(child.wait().unwrap().code(), None, "killed by a signal");
        assert!(os::now() >= began + Span::millis(300), "not before the newest deadline");
    }
}
