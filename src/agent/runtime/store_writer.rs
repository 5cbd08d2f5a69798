//! Runs the writes of the voter's store on a thread of their own. On a frozen volume the agent then only loses its
//! vote, as on a full one, and can still report why.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_os as os;

/// How long the caller waits for a write that has just begun.
const WAIT_MAX: Duration = Duration::from_secs(2);

type Job<T> = Box<dyn FnOnce() -> T + Send>;

/// Does one write at a time on a store `S`, with a result `T`.
#[derive(Debug)]
pub(super) struct Writer<S, T> {
    store: Arc<Mutex<S>>,
    jobs: Sender<Job<T>>,
    results: Receiver<T>,
    is_writing: bool,
}

impl<S: Send + 'static, T: Send + 'static> Writer<S, T> {
    pub(super) fn start(store: S) -> std::io::Result<Self> {
        let (jobs, queue) = channel::<Job<T>>();
        let (done, results) = channel();
        let run = move || queue.iter().try_for_each(|job| done.send(job()).ok());
        os::threads::named("voter-store").spawn(run)?;
        Ok(Self { store: Arc::new(Mutex::new(store)), jobs, results, is_writing: false })
    }

    /// The result of `write`, or `None` if it is late. While an earlier one is late, `write` is dropped, and the
    /// result is that of the earlier one.
    pub(super) fn write(&mut self, write: impl FnOnce(&mut S) -> T + Send + 'static) -> Option<T> {
        let result = if self.is_writing {
            self.results.try_recv().ok()
        } else {
            let store = Arc::clone(&self.store);
            let job = move || write(&mut store.lock().unwrap_or_else(PoisonError::into_inner));
            self.jobs.send(Box::new(job)).ok()?;
            self.results.recv_timeout(WAIT_MAX).ok()
        };
        self.is_writing = result.is_none();
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_hangs_holds_up_only_the_first_caller_and_is_never_overtaken() {
        let mut writer = Writer::start(vec![]).unwrap();
        let push = |number| {
            move |all: &mut Vec<u8>| {
                all.push(number);
                all.clone()
            }
        };
        let (thaw, frozen) = channel::<()>();
        let first = move |all: &mut Vec<u8>| {
            frozen.recv().unwrap();
            push(1)(all)
        };
        assert_eq!(writer.write(first), None);
        assert_eq!(writer.write(push(2)), None);
        thaw.send(()).unwrap();
        assert_eq!(
            std::iter::repeat_with(|| writer.write(push(2))).flatten().next(),
            Some(vec![1])
        );
        assert_eq!(writer.write(push(3)), Some(vec![1, 3]));
    }
}
