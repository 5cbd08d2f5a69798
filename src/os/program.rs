//! Runs the programs that the configuration names, without a shell.

use std::process::Stdio;

use quorate_model::Span;
use quorate_model::invocation::Exit;
use quorate_model::text::{shortened, visible};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, Command};

/// How much of each output is kept.
const OUTPUT_BYTES_MAX: u64 = 16 << 10;
const MESSAGE_CHARS_MAX: usize = 300;
const LINES_MAX: usize = 10;
/// The end of the error of a program that failed silently.
pub const NO_OUTPUT: &str = "no output";

/// Kills a process group unless it is emptied first.
pub(super) struct Group(pub(super) Option<Pid>);

/// Starts a program in a process group of its own.
pub(super) fn start(
    words: &[impl AsRef<str>],
    prepare: impl FnOnce(&mut Command),
) -> Result<(Child, Group), String> {
    let (program, arguments) = words.split_first().ok_or("the command is empty")?;
    let mut command = Command::from(crate::child::command(program.as_ref()));
    prepare(
        command.args(arguments.iter().map(AsRef::as_ref)).stdin(Stdio::null()).process_group(0),
    );
    let child =
        command.spawn().map_err(|error| format!("cannot run {}: {error}", program.as_ref()))?;
    let group = Group(child.id().and_then(|pid| Pid::from_raw(pid.try_into().ok()?)));
    Ok((child, group))
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = self.0.map(|group| kill_process_group(group, Signal::KILL));
    }
}

async fn read(stream: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = vec![];
    if let Some(mut stream) = stream {
        let _ = (&mut stream).take(OUTPUT_BYTES_MAX).read_to_end(&mut bytes).await;
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Checks that a program exists and may be run, without running it.
pub fn check(program: &str) -> Result<(), String> {
    let path = if program.contains('/') { Some(program.into()) } else { crate::on_path(program) };
    let path: std::path::PathBuf = path.ok_or_else(|| format!("{program} is not on PATH"))?;
    rustix::fs::access(&path, rustix::fs::Access::EXEC_OK)
        .map_err(|error| format!("cannot run {program}: {error}"))
}

/// Returns the standard output. Dropping the future kills the program and its children, so that a late
/// one cannot undo a newer update.
pub async fn run(
    words: &[impl AsRef<str>],
    variables: &[(&str, String)],
    input: &str,
) -> Result<String, String> {
    let (mut child, mut group) = start(words, |command| {
        command.envs(variables.iter().cloned());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    })?;
    let program = words[0].as_ref();
    if let Some(mut stdin) = child.stdin.take() {
        // A program that does not read its input is judged by its exit status.
        let _ = stdin.write_all(input.as_bytes()).await;
    }
    let (output, errors) = tokio::join!(read(child.stdout.take()), read(child.stderr.take()));
    let status =
        child.wait().await.map_err(|error| format!("cannot wait for {program}: {error}"))?;
    group.0 = None;
    if status.success() {
        return Ok(output);
    }
    let last =
        errors.lines().rev().chain(output.lines().rev()).find(|line| !line.trim().is_empty());
    let last: String = last.unwrap_or(NO_OUTPUT).chars().take(MESSAGE_CHARS_MAX).collect();
    Err(format!("{program} failed ({status}): {}", visible(&last)))
}

/// Runs a program for at most `limit`. Returns how it ended, and the last lines of both its outputs.
pub async fn observe(words: &[String], limit: Span) -> (Exit, Vec<String>) {
    let pipe = std::io::pipe().and_then(|(reader, writer)| {
        Ok((
            tokio::net::unix::pipe::Receiver::from_owned_fd(reader.into())?,
            writer.try_clone()?,
            writer,
        ))
    });
    let started = pipe.map_err(|error| format!("cannot create a pipe: {error}")).and_then(
        |(reader, output, errors)| {
            Ok((reader, start(words, |command| _ = command.stdout(output).stderr(errors))?))
        },
    );
    let (mut reader, (mut child, group)) = match started {
        Ok(started) => started,
        Err(why) => return (Exit::NotStarted(why), vec![]),
    };
    let mut end = vec![];
    let mut exit = Exit::Unknown(format!("the command was killed after {limit}"));
    let mut read = Box::pin(futures_util::future::maybe_done(async {
        while reader.read_buf(&mut end).await.is_ok_and(|count| count > 0) {
            end.drain(..end.len().saturating_sub(OUTPUT_BYTES_MAX as usize));
        }
    }));
    tokio::select! {
        Ok(status) = child.wait() => {
            exit = status.code().map_or(Exit::Unknown(format!("the command ended with {status}")), Exit::Status);
        }
        _ = futures_util::future::join(&mut read, std::future::pending::<()>()) => {}
        () = tokio::time::sleep(limit.std()) => {}
    }
    drop(group);
    // A child that has left the group may keep the pipe open.
    let _ =
        tokio::time::timeout(Span::secs(1).std(), futures_util::future::join(read, child.wait()))
            .await;
    let text = String::from_utf8_lossy(&end).replace('\t', " ");
    let lines = Vec::from_iter(text.split(['\r', '\n']).filter(|line| !line.trim().is_empty()));
    let last = &lines[lines.len().saturating_sub(LINES_MAX)..];
    (exit, last.iter().map(|line| shortened(&visible(line), MESSAGE_CHARS_MAX)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn values_are_not_interpreted_and_a_failure_has_the_last_line() {
        let value = [("VALUE", "$(exit 1); x".to_owned())];
        assert_eq!(run(&["printenv", "VALUE"], &value, "").await.unwrap(), "$(exit 1); x\n");
        let failed = run(&["sh", "-c", "echo a >&2; cat >&2; exit 3"], &[], "no zone\n\n").await;
        assert_eq!(failed.unwrap_err(), "sh failed (exit status: 3): no zone");
    }

    #[tokio::test]
    async fn the_end_of_the_output_is_kept_however_a_program_ends() {
        let run = async |script: &str, seconds| {
            observe(&["sh", "-c", script].map(String::from), Span::secs(seconds)).await
        };
        let (exit, lines) = run("seq 100000; printf '\\033[2J' >&2; sleep 600 & exit 3", 300).await;
        assert_eq!(
            (exit, lines.len(), &*lines[8], &*lines[9]),
            (Exit::Status(3), 10, "100000", r"\u{1b}[2J")
        );
        for script in ["sleep 600", "kill -9 $$"] {
            assert!(matches!(run(script, 1).await.0, Exit::Unknown(_)), "{script}");
        }
        assert!(matches!(observe(&["/absent".into()], Span::secs(1)).await.0, Exit::NotStarted(_)));
    }

    #[test]
    fn a_program_that_is_missing_or_not_executable_fails_its_check() {
        assert_eq!(
            ["sh", "/bin/sh", "no-such", "/etc/passwd"].map(|p| check(p).is_ok()),
            [true, true, false, false]
        );
    }
}
