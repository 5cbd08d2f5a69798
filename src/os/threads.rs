//! Threads and runtimes with a stated stack size.
//!
//! Unoptimised code keeps several copies of each nested future on the stack, so Rust's default of
//! 2 MiB would make a thread depend on the optimiser. Only the pages that are used take memory.

use std::io;
use std::thread::{JoinHandle, Scope, ScopedJoinHandle};

use crate::tasks::Runtime;

/// The same as the usual limit of the main thread.
const STACK_BYTES: usize = 8 << 20;

/// The builder of a thread.
pub fn named(name: &str) -> std::thread::Builder {
    std::thread::Builder::new().name(name.into()).stack_size(STACK_BYTES)
}

/// Starts a thread. Like `std::thread::spawn`, it panics if the system refuses.
pub fn spawn<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    named(name).spawn(work).unwrap_or_else(|error| refused(name, &error))
}

/// Like [`spawn`], for a thread that borrows from its scope.
pub fn spawn_in<'scope, T: Send + 'scope>(
    scope: &'scope Scope<'scope, '_>,
    name: &str,
    work: impl FnOnce() -> T + Send + 'scope,
) -> ScopedJoinHandle<'scope, T> {
    named(name).spawn_scoped(scope, work).unwrap_or_else(|error| refused(name, &error))
}

fn refused(name: &str, error: &io::Error) -> ! {
    panic!("cannot start the thread {name}: {error}")
}

/// The builder of a runtime whose tasks run on the calling thread.
pub fn local_builder() -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.thread_stack_size(STACK_BYTES);
    builder
}

/// A runtime with I/O and timers, whose tasks run on the calling thread.
pub fn local_runtime() -> io::Result<Runtime> {
    local_builder().enable_all().build().map(Runtime::from)
}

/// A runtime with I/O and timers, and its own worker threads.
pub fn pool(name: &str, workers: usize) -> io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .thread_name(name)
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build()
        .map(Runtime::from)
}
