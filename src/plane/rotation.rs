//! Rotates the store's key while the plane runs.
//!
//! The leader reads the new key from where `plane.yaml` says, and announces its id through etcd. Each
//! standby reads the key from its own source, rewrites its copies, and announces the id too. Only then
//! does the leader write with the key, so no plane meets data that it cannot read.

use std::path::PathBuf;
use std::time::Duration;

use quorate_config::plane::{PlaneFiles, read_store};
use quorate_model::WallTime;
use quorate_model::leader::{PlaneRole, PlaneStatus};
use quorate_os as os;
use quorate_os::program;
use quorate_store::{Key, StateDir};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::{recorder, storage};

/// The limit for `rotate_command`, and for each wait for the other planes.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// Longer than SQLite sleeps between its attempts to get a lock, so the main loop gets its turn.
const PAUSE: Duration = Duration::from_millis(30);

/// When the rotation was due, and where its result goes.
pub(super) type Request = (WallTime, oneshot::Sender<Result<String, String>>);

struct Rotator {
    file: PathBuf,
    state: StateDir,
    /// `None` without etcd.
    planes: Option<watch::Receiver<Vec<PlaneStatus>>>,
}

pub(super) fn start(
    files: &PlaneFiles,
    state: StateDir,
    planes: watch::Receiver<Vec<PlaneStatus>>,
) -> mpsc::UnboundedSender<Request> {
    let (sender, requests) = mpsc::unbounded_channel();
    if state.keys.current_id().is_some() {
        let planes = files.store.etcd.as_ref().map(|_| planes);
        os::tasks::spawn(Rotator { file: files.file.clone(), state, planes }.run(requests));
    }
    sender
}

/// Waits until nothing is `missing`.
async fn until(missing: impl Fn() -> Option<String>) -> Result<(), String> {
    let began = Instant::now();
    while missing().is_some() && began.elapsed() < WAIT_MAX {
        sleep(Duration::from_millis(200)).await;
    }
    missing().map_or(Ok(()), Err)
}

impl Rotator {
    async fn run(self, mut requests: mpsc::UnboundedReceiver<Request>) {
        let mut began = WallTime(0);
        let mut result = Err(String::new());
        loop {
            match timeout(Duration::from_secs(1), requests.recv()).await {
                Ok(None) => return,
                Ok(Some((due, answer))) => {
                    // Every cluster asks, but they share the key.
                    if began < due || began > os::wall() {
                        (began, result) = (os::wall(), self.rotate().await);
                    }
                    let _ = answer.send(result.clone());
                }
                Err(_) => {
                    if let Err(why) = self.follow_leader().await {
                        tracing::warn!("cannot rotate the store's key: {why}");
                        sleep(Duration::from_secs(10)).await;
                    }
                }
            }
        }
    }

    /// The key that is configured now, and the command that replaces it.
    async fn configured(&self) -> Result<(Key, Vec<String>), String> {
        let store = read_store(&self.file).map_err(|problem| problem.to_string())?;
        let secret = store.key.ok_or("plane.yaml has no key; decrypting the store needs a stop")?;
        let key = storage::read_key("encryption.key", &secret).await;
        Ok((key.map_err(|error| error.to_string())?, store.rotate_command))
    }

    async fn follow_leader(&self) -> Result<(), String> {
        let keys = &self.state.keys;
        let wanted = keys.ring().wanted.take();
        let Some(wanted) = wanted.filter(|id| keys.ring().announced.as_ref() != Some(id)) else {
            return Ok(());
        };
        let (key, _) = self.configured().await?;
        if key.id() != wanted {
            return Err(format!(
                "the leader has key {wanted}, and this plane's source gives {}",
                key.id()
            ));
        }
        self.rewrite(key).await?;
        keys.ring().announced = Some(wanted);
        Ok(())
    }

    async fn rotate(&self) -> Result<String, String> {
        let (before, (key, command)) = (self.state.keys.current_id(), self.configured().await?);
        // This comes first, because the command may discard a key that an unfinished rotation needs.
        let mut rewritten = self.apply(key).await?;
        if self.state.keys.current_id() == before && !command.is_empty() {
            let made = timeout(WAIT_MAX, program::run(&command, &[], "")).await;
            made.map_err(|_| "rotate_command took longer than 2 minutes")??;
            rewritten = self.apply(self.configured().await?.0).await?;
        }
        let id = self.state.keys.current_id().unwrap_or_default();
        match rewritten {
            0 if before.as_ref() == Some(&id) => Err(format!(
                "store.encryption.key still gives key {id}. Hint: replace it, or set rotate_command"
            )),
            _ => Ok(format!("the store is encrypted with key {id}")),
        }
    }

    /// Brings all planes to a key. Returns how many values this one has rewritten.
    async fn apply(&self, key: Key) -> Result<u64, String> {
        let Some(planes) = &self.planes else { return self.rewrite(key).await };
        let keys = &self.state.keys;
        let id = key.id();
        if let Some(down) = planes.borrow().iter().find(|plane| plane.role == PlaneRole::Down) {
            return Err(format!("{} is down, and its copy would keep the old key", down.name));
        }
        keys.ring().announced = Some(id.clone());
        let lacking = || {
            let name =
                planes.borrow().iter().find(|plane| plane.key.as_ref() != Some(&id))?.name.clone();
            Some(format!("{name} does not use key {id} yet; see its log, and try again"))
        };
        until(|| planes.borrow().is_empty().then(|| "etcd has not listed the planes".into()))
            .await?;
        if let Err(why) = until(lacking).await {
            keys.ring().announced = None;
            return Err(why);
        }
        let count = self.rewrite(key).await.inspect_err(|_| keys.ring().announced = None)?;
        until(|| {
            (keys.ring().in_etcd.as_ref() != Some(&id)).then(|| "etcd still has the old key".into())
        })
        .await?;
        Ok(count)
    }

    async fn rewrite(&self, key: Key) -> Result<u64, String> {
        let state = self.state.clone();
        state.keys.switch_to(key);
        // Not a blocking task, which would delay a shutdown.
        let (done, result) = oneshot::channel();
        quorate_os::threads::spawn("rotation", move || {
            let one = |id| -> Result<u64, Box<dyn std::error::Error>> {
                recorder::reencrypt(&state.of(&id), &state.keys)?;
                Ok(state.open(&id)?.reencrypt_rows(|| std::thread::sleep(PAUSE))?)
            };
            done.send(
                state
                    .stored()
                    .into_iter()
                    .map(|id| one(id).map_err(|error| error.to_string()))
                    .sum(),
            )
        });
        result.await.map_err(|error| error.to_string())?
    }
}
