//! Runs futures behind a pointer, because Tokio's scheduler is compiled again for each type that it runs.

use std::pin::Pin;

pub use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// Hides a future's type. A large `async fn` is compiled in each crate and codegen unit that awaits it, but
/// only once if a plain function returns it like this.
pub fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    Box::pin(future)
}

/// Use this in place of `tokio::spawn`.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(boxed(task))
}

/// Tokio's runtime, with methods that hide their future's type.
pub struct Runtime(tokio::runtime::Runtime);

impl From<tokio::runtime::Runtime> for Runtime {
    fn from(runtime: tokio::runtime::Runtime) -> Self {
        Self(runtime)
    }
}

impl Runtime {
    pub fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.block_on_boxed(Box::pin(future))
    }

    fn block_on_boxed<T>(&self, future: Pin<Box<dyn Future<Output = T> + '_>>) -> T {
        let mut output = None;
        self.run(std::pin::pin!(async { output = Some(future.await) }));
        output.unwrap_or_else(|| unreachable!("the future has completed"))
    }

    fn run(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        self.0.block_on(future);
    }

    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.0.spawn(boxed(task))
    }

    pub(crate) fn handle(&self) -> &Handle {
        self.0.handle()
    }

    pub fn enter(&self) -> tokio::runtime::EnterGuard<'_> {
        self.0.enter()
    }

    pub fn shutdown_background(self) {
        self.0.shutdown_background();
    }
}
