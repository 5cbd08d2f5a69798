//! Makes a Redis read-only shortly before the deadline at which it would be killed, because its data
//! is in memory.
//!
//! The guard and the self-fence each have a `Demoter`. It works on a thread of its own, so a server
//! that does not answer cannot delay the kill, and only a confirmed demotion prevents it.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_os::FolderId;
use quorate_wire::redis::{Connection, Error, Info, Login};
use serde::{Deserialize, Serialize};

use crate::deadline::Deadline;

/// The upstream of a detached replica. Nothing can listen on port 0.
pub const NOWHERE: (&str, u16) = ("127.0.0.1", 0);
/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(5);

/// How to reach the node's Redis. The agent sends it to the guard as JSON.
#[derive(Clone, Serialize, Deserialize)]
pub struct Target {
    pub socket: PathBuf,
    pub user: Option<String>,
    pub password: Option<String>,
    /// How long before the deadline the demotion begins.
    pub lead: Span,
}

/// A handle to the thread. Clones share it.
#[derive(Clone)]
pub struct Demoter(Arc<Shared>);

struct Shared {
    target: Mutex<Option<Target>>,
    /// When to begin, with the time of the kill.
    due: Deadline<Timestamp>,
    /// The time of a kill, and the directory of the server that was confirmed read-only for it.
    confirmed: Mutex<Option<(Timestamp, FolderId)>>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl std::fmt::Debug for Demoter {
    /// Omits the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Demoter").field("due", &self.0.due).finish_non_exhaustive()
    }
}

impl Demoter {
    /// Starts the thread, which does nothing until it has a target.
    pub fn start() -> std::io::Result<Self> {
        let (target, confirmed) = Default::default();
        let shared = Arc::new(Shared { target, due: Deadline::new()?, confirmed });
        let demoter = Self(Arc::clone(&shared));
        os::on_own_thread("demoter", move || async move {
            loop {
                let Some((begins, kill)) = shared.due.wait(|| ()) else { continue };
                shared.due.clear(begins);
                let Some(target) = locked(&shared.target).clone() else { continue };
                let left = os::now().until(kill).std();
                if let Ok(directory) = tokio::time::timeout(left, target.insist()).await {
                    *locked(&shared.confirmed) = Some((kill, directory));
                }
            }
        })?;
        Ok(demoter)
    }

    /// Takes effect with the next call of `arm`.
    pub fn set_target(&self, target: Target) {
        *locked(&self.0.target) = Some(target);
    }

    pub(crate) fn target(&self) -> Option<Target> {
        locked(&self.0.target).clone()
    }

    /// Sets the time of the kill, or clears it with `None`.
    pub(crate) fn arm(&self, kill: Option<Timestamp>) {
        if let Some(lead) = locked(&self.0.target).as_ref().map(|target| target.lead) {
            self.0.due.set(kill.map(|kill| (kill - lead, kill)));
        }
    }

    /// Whether a demotion is still to come, which would undo a promotion that is sent now.
    pub fn is_pending(&self) -> bool {
        self.0.due.armed().is_some_and(|(begins, _)| os::now() < begins)
    }

    /// The directory whose processes the kill at this time must leave running.
    pub(crate) fn spared(&self, kill: Timestamp) -> Option<FolderId> {
        let (confirmed_for, directory) = (*locked(&self.0.confirmed))?;
        (confirmed_for == kill).then_some(directory)
    }
}

impl Target {
    /// Tries until the server is read-only, and returns its working directory.
    async fn insist(&self) -> FolderId {
        let password = self.password.clone().map(Into::into);
        let login = Login { user: self.user.clone(), password, tls: None };
        loop {
            let demoted =
                async { demote(&mut Connection::unix(&self.socket, &login).await?).await };
            let pid =
                demoted.await.ok().and_then(|info| info.number("process_id")?.try_into().ok());
            if let Some(Ok(directory)) = pid.map(|pid| FolderId::of(&os::processes::folder(pid))) {
                return directory;
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Makes a primary a detached replica and disconnects its clients. Returns the `INFO` that confirms
/// that the server is read-only.
pub async fn demote(server: &mut Connection) -> Result<Info, Error> {
    let info = server.info().await;
    if info.as_ref().is_err_and(|error| error.is("BUSY")) {
        // These end a script that has not written, so that the next attempt succeeds.
        for command in ["SCRIPT", "FUNCTION"] {
            let _ = server.call::<()>(&[command, "KILL"]).await;
        }
    }
    if info?.is_primary() {
        server.call::<()>(&["REPLICAOF", NOWHERE.0, "0"]).await?;
    }
    // This also discards a promotion that a stalled agent has yet to send.
    disconnect_clients(server).await;
    let info = server.info().await?;
    if info.is_primary() {
        return Err(Error::Refused("the server was promoted again".into()));
    }
    Ok(info)
}

/// Makes all clients look for the primary again. One that stays connected only gets errors.
pub async fn disconnect_clients(server: &mut Connection) {
    let kill = |kind| ["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"];
    let _ = server.pipeline::<()>(&[&kill("normal"), &kill("pubsub")]).await;
}
