//! Runs the commands of `run` steps, each on a thread of its own.

use std::collections::BTreeMap;

use quorate_model::Digest;
use quorate_model::invocation::Exit;
use quorate_os as os;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

use super::Plane;

/// Dropping a receiver kills its command.
pub(super) type Started = BTreeMap<Digest, oneshot::Receiver<(Exit, Vec<String>)>>;

impl Plane {
    /// Whether ending the main loop now would kill a command or interrupt a plan. Whatever ends it
    /// voluntarily has to wait for that.
    pub(super) fn is_at_work(&self) -> bool {
        !self.commands.is_empty() || self.controller.engine().snapshot().run.is_some()
    }

    /// Call it only after a decision has been stored.
    pub(super) fn start_commands(&mut self) {
        let mut earlier = std::mem::take(&mut self.commands);
        for (invocation, limit) in self.controller.running_commands() {
            let (digest, words) = (invocation.digest(), invocation.words.clone());
            let result = earlier.remove(&digest).unwrap_or_else(|| {
                let (mut sender, result) = oneshot::channel();
                // A failure drops the sender.
                let _ = os::on_own_thread("command", move || async move {
                    tokio::select! {
                        ended = os::program::observe(&words, limit) => drop(sender.send(ended)),
                        () = sender.closed() => {}
                    }
                });
                result
            });
            self.commands.insert(digest, result);
        }
    }

    pub(super) fn finish_command(&mut self) {
        let ended = self.commands.iter_mut().find_map(|(digest, result)| {
            let ended = match result.try_recv() {
                Ok(ended) => ended,
                Err(TryRecvError::Empty) => return None,
                Err(TryRecvError::Closed) => {
                    (Exit::Unknown("the command's thread failed".into()), vec![])
                }
            };
            Some((digest.clone(), ended))
        });
        if let Some((digest, ended)) = ended {
            self.commands.remove(&digest);
            let decision = self.controller.finish_command(self.now(), os::wall(), &digest, ended);
            self.settle(decision);
        }
    }
}
