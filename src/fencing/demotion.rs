//! Stops a Redis's writes shortly before the deadline at which it would be killed, because its data is in memory.
//!
//! Its clients' writes are paused. It is made read-only if that fails, or if no new deadline comes in time.
//!
//! The guard and the self-fence each have a `Demoter`. It works on a thread of its own, so a server
//! that does not answer cannot delay the kill, and only a confirmation prevents it. Only the guard's ends a pause, on
//! the thread that also begins the next one.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_os::FolderId;
use quorate_wire::redis::{Connection, Error, Info, Login};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::deadline::Deadline;

/// The upstream of a detached replica. Nothing can listen on port 0.
pub const NOWHERE: (&str, u16) = ("127.0.0.1", 0);
/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(5);
/// Redis ends a pause by itself after its timeout, so that is a day.
const PAUSE: [&str; 4] = ["CLIENT", "PAUSE", "86400000", "WRITE"];
const UNPAUSE: [&str; 2] = ["CLIENT", "UNPAUSE"];
/// How often a pause is repeated, in case another client has ended it.
const PAUSE_INTERVAL: Span = Span::millis(100);

/// How to reach the node's Redis. The agent sends it to the guard as JSON.
#[derive(Clone, Serialize, Deserialize)]
pub struct Target {
    pub socket: PathBuf,
    pub user: Option<String>,
    pub password: Option<String>,
    /// How long before the deadline the pause or the demotion begins.
    pub lead: Span,
    /// How long its writes stay paused; zero to demote it at once.
    pub max_pause: Span,
}

/// A handle to the thread. Clones share it.
#[derive(Clone)]
pub struct Demoter(Arc<Shared>);

struct Shared {
    target: Mutex<Option<Target>>,
    /// When to begin, with the time of the kill.
    due: Deadline<Timestamp>,
    confirmed: Mutex<Option<Confirmed>>,
    /// Set in the agent, which leaves the end of a pause to the guard.
    ask_to_resume: OnceLock<Box<dyn Fn() + Send + Sync>>,
    shut_out: tokio::sync::Notify,
}

/// A server has confirmed that it takes no writes.
#[derive(Clone, Copy, Debug)]
struct Confirmed {
    /// Its working directory.
    directory: FolderId,
    /// The time of the kill that spares it.
    kill: Timestamp,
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
        let shared = Arc::new(Shared {
            target: Mutex::default(),
            due: Deadline::new()?,
            confirmed: Mutex::default(),
            ask_to_resume: OnceLock::new(),
            shut_out: tokio::sync::Notify::new(),
        });
        let demoter = Self(Arc::clone(&shared));
        os::on_own_thread("demoter", move || async move {
            let mut worker = Worker { shared, server: None, may_pause: true, is_full: false };
            loop {
                worker.serve_next().await;
            }
        })?;
        Ok(demoter)
    }

    /// Makes this the agent's demoter.
    pub(crate) fn leave_resuming_to(&self, ask_to_resume: impl Fn() + Send + Sync + 'static) {
        let _ = self.0.ask_to_resume.set(Box::new(ask_to_resume));
    }

    /// Has the guard end any pause of the clients, if its deadline lies ahead. Does not block.
    pub fn resume(&self) {
        match self.0.ask_to_resume.get() {
            Some(ask) => ask(),
            None => self.0.due.interrupt(),
        }
    }

    /// Resolves when the clients could not be paused because of `maxclients`. The agent may have a connection left to demote the server.
    pub async fn shut_out(&self) {
        self.0.shut_out.notified().await;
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

    /// Whether the server has stopped its writes for the current deadline.
    pub fn is_paused(&self) -> bool {
        self.0.due.armed().is_some_and(|(_, kill)| self.spared(kill).is_some())
    }

    /// The directory whose processes the kill at this time must leave running.
    pub(crate) fn spared(&self, kill: Timestamp) -> Option<FolderId> {
        let confirmed = (*locked(&self.0.confirmed))?;
        (confirmed.kill == kill).then_some(confirmed.directory)
    }
}

/// The thread's state.
struct Worker {
    shared: Arc<Shared>,
    /// Kept during a pause, because waiting clients may use up `maxclients`.
    server: Option<Connection>,
    /// False after an `UNPAUSE` without a reply, which could still undo a later pause.
    may_pause: bool,
    /// The last connection was refused because of `maxclients`.
    is_full: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Pause,
    Unpause,
    Demote,
}

impl Worker {
    async fn serve_next(&mut self) {
        let due = self.shared.due.wait(|| ());
        let target = locked(&self.shared.target).clone();
        match (due, target) {
            (Some((begins, kill)), Some(target)) => self.fence(&target, begins, kill).await,
            (None, Some(target)) => self.unpause(&target).await,
            (Some((begins, _)), None) => self.shared.due.clear(begins),
            (None, None) => {}
        }
        self.server = None;
    }

    async fn fence(&mut self, target: &Target, begins: Timestamp, kill: Timestamp) {
        let began = os::now();
        let by = kill.max(began + target.lead);
        // A slow server is waited for, but one that refuses must leave time for the demotion.
        while self.may_pause
            && target.max_pause > Span::ZERO
            && os::now().since(began) < Span(target.lead.0 / 3)
        {
            let attempt = timeout(os::now().until(by).std(), self.attempt(target, Step::Pause));
            if let Ok(Some(directory)) = attempt.await {
                return self.ride_out(target, directory, kill).await;
            }
            tokio::time::sleep(RETRY).await;
        }
        if std::mem::take(&mut self.is_full) {
            self.shared.shut_out.notify_one();
        }
        self.shared.due.clear(begins);
        self.demote(target, kill, by).await;
    }

    /// Keeps the clients paused until there is a new deadline, or else demotes the server.
    async fn ride_out(&mut self, target: &Target, directory: FolderId, mut kill: Timestamp) {
        let mut paused_at = os::now();
        while let Some((begins, newest)) = self.shared.due.armed() {
            kill = newest;
            if os::now() < begins {
                *locked(&self.shared.confirmed) = None;
                return self.unpause(target).await;
            }
            *locked(&self.shared.confirmed) = Some(Confirmed { directory, kill });
            if os::now() >= begins + target.max_pause {
                self.shared.due.clear(begins);
                break;
            }
            if os::now().since(paused_at) >= PAUSE_INTERVAL {
                paused_at = os::now();
                let _ = self.attempt(target, Step::Pause).await;
            }
            tokio::time::sleep(RETRY).await;
        }
        // If the agent has demoted it already, this ends a pause that began only afterwards.
        let is_demoted = self.demote(target, kill, os::now() + target.lead).await;
        if !is_demoted {
            tracing::warn!("Redis does not confirm that it is read-only: its writes stay paused");
        }
    }

    async fn demote(&mut self, target: &Target, kill: Timestamp, by: Timestamp) -> bool {
        let Some(directory) = self.insist(target, Step::Demote, by).await else { return false };
        *locked(&self.shared.confirmed) = Some(Confirmed { directory, kill });
        self.may_pause = true;
        true
    }

    async fn unpause(&mut self, target: &Target) {
        if let Some(ask) = self.shared.ask_to_resume.get() {
            return ask();
        }
        while let Some((begins, _)) = self.shared.due.armed()
            && os::now() < begins
            && tokio::net::UnixStream::connect(&target.socket).await.is_ok()
        {
            if self.insist(target, Step::Unpause, begins).await.is_some() {
                return;
            }
        }
    }

    /// Tries until the server confirms the step, and returns its working directory.
    async fn insist(&mut self, target: &Target, step: Step, by: Timestamp) -> Option<FolderId> {
        let attempts = async {
            loop {
                if let Some(directory) = self.attempt(target, step).await {
                    return directory;
                }
                tokio::time::sleep(RETRY).await;
            }
        };
        timeout(os::now().until(by).std(), attempts).await.ok()
    }

    async fn attempt(&mut self, target: &Target, step: Step) -> Option<FolderId> {
        let mut server = match self.server.take() {
            Some(kept) => kept,
            None => {
                let password = target.password.clone().map(Into::into);
                let login = Login { user: target.user.clone(), password, tls: None };
                let opened = Connection::unix(&target.socket, &login).await;
                self.is_full = opened.as_ref().is_err_and(Error::is_at_maxclients);
                opened.ok()?
            }
        };
        let info = match step {
            Step::Pause => {
                server.call::<()>(&PAUSE).await.ok()?;
                server.info().await
            }
            Step::Unpause => {
                let could_pause = std::mem::replace(&mut self.may_pause, false);
                let reply = server.call::<()>(&UNPAUSE).await;
                self.may_pause = could_pause && !matches!(reply, Err(Error::Unreachable(_)));
                reply.ok()?;
                server.info().await
            }
            Step::Demote => demote(&mut server).await,
        };
        let pid = info.ok()?.number("process_id")?.try_into().ok()?;
        self.server = Some(server);
        FolderId::of(&os::processes::folder(pid)).ok()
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
    // A paused replica would apply nothing.
    let _ = server.call::<()>(&UNPAUSE).await;
    Ok(info)
}

/// Makes all clients look for the primary again. One that stays connected only gets errors.
pub async fn disconnect_clients(server: &mut Connection) {
    let kill = |kind| ["CLIENT", "KILL", "TYPE", kind, "SKIPME", "yes"];
    let _ = server.pipeline::<()>(&[&kill("normal"), &kill("pubsub")]).await;
}
