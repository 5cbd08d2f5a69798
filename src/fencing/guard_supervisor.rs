//! The guard's supervisor: a dedicated thread that starts the guard, sends it every deadline, and
//! replaces it if it dies, disagrees or has another version. It always works on the newest order.
//! The agent's loop never waits for it, and is notified of what the guard acknowledged.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use quorate_model::{Span, Timestamp};
use quorate_os as os;
use tokio::sync::mpsc;

use crate::demotion::Demoter;
use crate::guard::{Armed, Guard};
use crate::lapse::Pausing;
use crate::managed_server::ManagedServer;

/// How often to check that the guard is alive, in case its exit is not signalled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The delay between attempts to start a guard.
const RETRY: Duration = Duration::from_millis(200);

/// A numbered deadline for the guard; `until` is `None` to disarm it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Instruction {
    number: u64,
    until: Option<Timestamp>,
    /// How many of the self-fence's pauses are over.
    resumes: u64,
}

/// The supervisor's status, sent to the agent's loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The number of the newest order that the guard has acknowledged.
    pub(crate) confirmed: u64,
    /// The guard's PID; `None` if no guard responds.
    pub pid: Option<u32>,
    /// Why there is no guard; empty if there is one.
    pub trouble: String,
}

/// The agent loop's handle to the supervisor thread.
#[derive(Debug)]
pub struct Keeper {
    instruction: Arc<(Mutex<Instruction>, Condvar)>,
    /// Status updates, oldest first.
    pub kept: mpsc::UnboundedReceiver<Kept>,
    /// The numbers and times of unacknowledged orders, oldest first.
    pending: std::collections::VecDeque<(u64, Timestamp)>,
    /// A deadline was acknowledged since the guard was last disarmed.
    guarded: bool,
    /// An earlier guard that could not be adopted is being left running.
    waits: bool,
}

impl Keeper {
    /// Starts the thread, with the adopted guard if there is one. A guard that could not be adopted
    /// (it has another version, or the state directory was lost) may be armed with the only known
    /// deadline for the local server. It is left running until there is a deadline for a new guard,
    /// or the server is not writable.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(
        state_dir: &Path,
        server: ManagedServer,
        demoter: Option<Demoter>,
        max_pause: Span,
        adopted: Option<Guard>,
        armed: Option<Timestamp>,
    ) -> std::io::Result<Self> {
        let (told, kept) = mpsc::unbounded_channel();
        let guarded = armed.is_some();
        let waits = adopted.is_none() && Guard::is_left(state_dir);
        let first = Instruction { until: armed, ..Instruction::default() };
        let instruction = Arc::new((Mutex::new(first), Condvar::new()));
        let work = Work {
            state_dir: state_dir.to_owned(),
            managed: server,
            outdated: adopted.as_ref().is_some_and(Guard::is_outdated),
            guard: adopted,
            demoter,
            knows_target: None,
            max_pause,
            knows_pausing: None,
            waits,
            instruction: Arc::clone(&instruction),
            done: guarded.then_some(first),
            told,
        };
        os::threads::named("guard-keeper").spawn(move || work.run())?;
        let pending = std::collections::VecDeque::new();
        Ok(Self { instruction, kept, pending, guarded, waits })
    }

    /// Sets the time at which the guard fences the server (`None`: never). Does not block.
    pub fn set_deadline(&mut self, until: Option<Timestamp>) {
        let mut instruction = self.instruction.0.lock().unwrap_or_else(PoisonError::into_inner);
        *instruction = Instruction { number: instruction.number + 1, until, ..*instruction };
        self.instruction.1.notify_all();
        if until.is_some() {
            self.pending.push_back((instruction.number, os::now()));
        } else {
            // No acknowledgement is needed: a guard that misses this finds the server already
            // stopped.
            self.pending.clear();
            self.guarded = false;
        }
    }

    /// A function that asks the guard to end a pause of the self-fence's. It does not block.
    pub fn resumer(&self) -> impl Fn() + Clone + Send + Sync + use<> {
        let instruction = Arc::clone(&self.instruction);
        move || {
            instruction.0.lock().unwrap_or_else(PoisonError::into_inner).resumes += 1;
            instruction.1.notify_all();
        }
    }

    /// Call when a health check finds no writable server, so an earlier guard is no longer needed.
    pub fn nothing_writes(&mut self) {
        if std::mem::take(&mut self.waits) {
            self.set_deadline(None);
        }
    }

    /// Records a status update from the thread.
    pub fn note(&mut self, kept: &Kept) {
        let before = self.pending.len();
        self.pending.retain(|(number, _)| *number > kept.confirmed);
        self.guarded |= self.pending.len() < before;
    }

    /// When the oldest unacknowledged deadline was sent; `None` if all are acknowledged.
    pub fn unconfirmed(&self) -> Option<Timestamp> {
        self.pending.front().map(|(_, at)| *at)
    }

    /// Whether the guard is armed and has acknowledged the newest deadline.
    pub fn is_guarded(&self) -> bool {
        self.guarded && self.pending.is_empty()
    }
}

struct Work {
    state_dir: PathBuf,
    managed: ManagedServer,
    guard: Option<Guard>,
    /// `None` without Redis.
    demoter: Option<Demoter>,
    /// The PID of the guard that was told how to demote Redis.
    knows_target: Option<u32>,
    max_pause: Span,
    /// A guard's PID, and what it was last told about pausing.
    knows_pausing: Option<(u32, Option<Pausing>)>,
    /// The guard runs an older binary. It is replaced at the first order, or at once if it would
    /// kill a Redis that a new one demotes.
    outdated: bool,
    /// An earlier guard is left running until the first order.
    waits: bool,
    instruction: Arc<(Mutex<Instruction>, Condvar)>,
    /// The last order that the current guard acknowledged.
    done: Option<Instruction>,
    told: mpsc::UnboundedSender<Kept>,
}

impl Work {
    /// Runs until the agent's loop has exited.
    fn run(mut self) {
        let (mut last, mut watched) = (None, None);
        let mut came = Instant::now();
        loop {
            let trouble = self.work().map_or_else(|e| e.to_string(), |()| String::new());
            let pid = self.guard.as_ref().map(|g| g.pid);
            if std::mem::replace(&mut watched, pid) != pid {
                self.wake_on_guard_exit();
                came = Instant::now();
            }
            let confirmed = self.done.map_or(0, |instruction| instruction.number);
            let kept = Kept { confirmed, pid, trouble };
            let pause = if kept.trouble.is_empty() { POLL_INTERVAL } else { RETRY };
            if last.as_ref() != Some(&kept) {
                if self.told.send(kept.clone()).is_err() {
                    return;
                }
                last = Some(kept);
            }
            let instruction = self.instruction.0.lock().unwrap_or_else(PoisonError::into_inner);
            let lives = !self.guard.as_ref().is_some_and(Guard::is_gone);
            if Some(*instruction) == self.done && lives || pause == RETRY {
                // Poisoned or timed out: the order is read again in either case.
                drop(self.instruction.1.wait_timeout(instruction, pause));
            } else {
                drop(instruction);
            }
            if self.guard.as_ref().is_some_and(Guard::is_gone) {
                // Limit the restart rate of guards that exit immediately.
                std::thread::sleep(RETRY.saturating_sub(came.elapsed()));
            }
        }
    }

    /// Wakes the supervisor when the guard exits. If no thread can be started for that, the next
    /// poll or order detects the exit.
    fn wake_on_guard_exit(&self) {
        let Some(ended) = self.guard.as_ref().and_then(Guard::wait_for_end) else { return };
        let instruction = Arc::clone(&self.instruction);
        let _ = os::threads::named("guard-end").spawn(move || {
            ended();
            // Take the lock, so that the wakeup is not lost between the supervisor's check and its
            // wait.
            let _held = instruction.0.lock();
            instruction.1.notify_all();
        });
    }

    fn newest(&self) -> Instruction {
        *self.instruction.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One step towards the newest order.
    fn work(&mut self) -> std::io::Result<()> {
        let newest = self.newest();
        self.waits &= newest.number == 0;
        if self.waits {
            self.done = Some(newest);
            return Ok(());
        }
        let runs = || self.managed.server().is_some_and(|server| server.process.still_runs());
        let outdated = self.outdated
            && (newest.number > 0 || newest.resumes > 0 || self.demoter.is_some() && runs());
        self.outdated &= !outdated;
        if outdated || self.guard.as_ref().is_none_or(Guard::is_gone) {
            (self.guard, self.done) = (None, None);
            self.guard = Some(Guard::replace(&self.state_dir)?);
        }
        let order = self.newest();
        if self.done == Some(order) {
            return Ok(());
        }
        let Some(mut guard) = self.guard.take() else { return Ok(()) };
        match self.tell(&mut guard, order) {
            Ok(()) => {
                self.guard = Some(guard);
                self.done = Some(order);
            }
            // The guard died, froze, guards another directory or has another version. The next step
            // starts a new one.
            Err(error) => {
                os::signal(guard.pid, rustix::process::Signal::KILL);
                self.done = None;
                return Err(error);
            }
        }
        Ok(())
    }

    fn tell(&mut self, guard: &mut Guard, order: Instruction) -> std::io::Result<()> {
        let is_new = self.knows_target.replace(guard.pid) != Some(guard.pid);
        if is_new && let Some(target) = self.demoter.as_ref().and_then(Demoter::target) {
            guard.set_target(&target)?;
        }
        let Some(until) = order.until else { return guard.stand_down() };
        let folders = self.managed.folders();
        let pausing = self.managed.pausing(self.max_pause, self.demoter.as_ref());
        if self.knows_pausing.replace((guard.pid, pausing)) != Some((guard.pid, pausing)) {
            guard.set_pausing(pausing)?;
        }
        guard.arm(&Armed { until, folders })?;
        // A new guard does not know whether the last one has paused the server.
        if self.done.is_none_or(|done| done.resumes != order.resumes) {
            guard.resume()?;
        }
        Ok(())
    }
}
