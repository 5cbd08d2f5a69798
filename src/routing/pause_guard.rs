//! The process that resumes a paused PgBouncer if its agent dies or hangs.
//!
//! The agent starts it before every pause, and writes one line with the pooler and a time limit. A second
//! line dismisses it. If its input ends or the limit passes first, it resumes the databases.
//!
//! If both processes die, the next agent finds the pause in a `.paused` file beside the route's file.

use std::process::Stdio;
use std::time::{Duration, Instant};

use quorate_model::Span;
use quorate_model::route::Pooler;
use tokio::io::AsyncWriteExt as _;
use tokio::process::ChildStdin;

use crate::pgbouncer;

/// A PgBouncer that has not answered for this long has stopped, and a restart resumes it.
const ATTEMPTS_MAX: Duration = Duration::from_secs(600);

/// The agent's end of the guard's input.
pub(super) struct PauseGuard(ChildStdin);

impl PauseGuard {
    pub(super) async fn start(pooler: &Pooler, limit: Span) -> Result<Self, String> {
        let failed = |error: std::io::Error| {
            format!("cannot start the process that guards a pause: {error}")
        };
        // Use the running binary, even if its file has been replaced.
        let mut command = tokio::process::Command::new("/proc/self/exe");
        command
            .arg0("quorate")
            .arg("pause-guard")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null());
        let mut input =
            command.spawn().map_err(failed)?.stdin.take().ok_or("the guard has no input")?;
        input
            .write_all(format!("{}\n", serde_json::json!([pooler, limit])).as_bytes())
            .await
            .map_err(failed)?;
        Ok(Self(input))
    }

    pub(super) async fn dismiss(mut self) {
        // This fails only if the guard has exited.
        let _ = self.0.write_all(b"resumed\n").await;
    }
}

/// The guard's main function.
///
/// # Errors
/// If its input is invalid, or PgBouncer could not be resumed.
pub async fn run() -> Result<(), String> {
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).map_err(|error| error.to_string())?;
    let (pooler, limit): (Pooler, Span) =
        serde_json::from_str(&line).map_err(|error| error.to_string())?;
    let (sender, dismissed) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(std::io::stdin().lines().next().is_some()));
    if dismissed.recv_timeout(limit.std()) == Ok(true) {
        return Ok(());
    }
    let began = Instant::now();
    while let Err(why) = pgbouncer::resume(&pooler).await {
        if began.elapsed() > ATTEMPTS_MAX {
            return Err(format!("cannot resume PgBouncer: {why}"));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}
