//! Reads secrets. An error names the source, and never contains what was read.

use std::process::Stdio;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_config::secret::Secret;
use quorate_model::Span;
use quorate_model::backoff::{Attempts, Backoff};
use secrecy::SecretString;
use tokio::sync::watch;

/// The largest secret, in bytes.
const SECRET_BYTES_MAX: u64 = 16 << 10;
/// How long a process that cannot go on without a secret waits for it.
pub const NEEDED_MAX: Duration = Duration::from_secs(30);
/// A source that takes longer than this is reported.
pub const CHECK_MAX: Duration = Duration::from_secs(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The least time after a check that a refused login has asked for.
const REFUSAL_BACKOFF: Backoff = Backoff::steep(Span::secs(1), Span::secs(10));

static REFUSALS: LazyLock<watch::Sender<()>> = LazyLock::new(|| watch::Sender::new(()));

/// Has the watched secrets read again soon, because a login has failed and its password may be old.
pub fn note_refused_login() {
    REFUSALS.send_replace(());
}

fn checked(source: &str, text: &str) -> Result<SecretString, String> {
    match quorate_model::text::decoded(text.as_bytes()).trim() {
        "" => Err(format!("{source} is empty")),
        text if text.contains(char::is_control) => Err(format!("{source} has more than one line")),
        text => Ok(text.into()),
    }
}

/// Reads a file or a variable; `None` for a command. May wait for the disk.
pub fn read_local(secret: &Secret) -> Option<Result<SecretString, String>> {
    let (source, text) = match secret {
        Secret::File(path) => {
            let text = quorate_config::read_limited(path, SECRET_BYTES_MAX);
            (path.display().to_string(), text.map_err(|problem| problem.to_string()))
        }
        Secret::Env(name) => {
            let source = format!("the variable {name}");
            (source.clone(), std::env::var(name).map_err(|_| format!("{source} is not set")))
        }
        Secret::Command(..) => return None,
    };
    Some(text.and_then(|text| checked(&source, &text)))
}

/// Reads any secret. Dropping the future kills the command and its children.
pub async fn read(secret: &Secret) -> Result<SecretString, String> {
    let Secret::Command(program, arguments) = secret else {
        let secret = secret.clone();
        let read = tokio::task::spawn_blocking(move || read_local(&secret)).await;
        return read.ok().flatten().unwrap_or_else(|| Err("the secret was not read".into()));
    };
    let failed = |error| format!("cannot run {program}: {error}");
    let words = Vec::from_iter([program].into_iter().chain(arguments));
    let (mut child, mut group) = crate::program::start(&words, |command| {
        _ = command.stdout(Stdio::piped()).stderr(Stdio::null())
    })?;
    let mut output = String::new();
    if let Some(stdout) = child.stdout.take() {
        use tokio::io::AsyncReadExt as _;
        stdout.take(SECRET_BYTES_MAX + 1).read_to_string(&mut output).await.map_err(failed)?;
    }
    if output.len() as u64 > SECRET_BYTES_MAX {
        return Err(format!("{program} printed more than {} KiB", SECRET_BYTES_MAX >> 10));
    }
    let status = child.wait().await.map_err(failed)?;
    group.0 = None;
    match status {
        status if status.success() => checked(&format!("the output of {program}"), &output),
        status => Err(format!("{program} failed ({status})")),
    }
}

/// Like [`read`], with a time limit.
pub async fn read_within(secret: &Secret, limit: Duration) -> Result<SecretString, String> {
    let read = tokio::time::timeout(limit, read(secret)).await;
    read.unwrap_or_else(|_| Err(format!("it was not read within {} s", limit.as_secs())))
}

/// What each command of `read_or_last` last printed. It outlasts reloads and elections.
static LAST: Mutex<Vec<(Secret, Option<SecretString>)>> = Mutex::new(vec![]);

fn last() -> MutexGuard<'static, Vec<(Secret, Option<SecretString>)>> {
    LAST.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Like [`read`], but a command that fails, or takes longer than `patience`, gives its last value.
pub async fn read_or_last(secret: &Secret, patience: Duration) -> Result<SecretString, String> {
    let known = last().iter().find(|(own, _)| own == secret).and_then(|(_, value)| value.clone());
    let value = match read_within(secret, if known.is_some() { patience } else { NEEDED_MAX }).await
    {
        Ok(value) => value,
        Err(why) => {
            return known
                .inspect(|_| tracing::warn!("using the last value of a secret: {why}"))
                .ok_or(why);
        }
    };
    last()
        .iter_mut()
        .filter(|(own, _)| own == secret)
        .for_each(|(_, known)| *known = Some(value.clone()));
    Ok(value)
}

/// Runs new commands in the background, so that they have a last value before it is needed.
pub fn remember<'a>(secrets: impl IntoIterator<Item = &'a Secret>) {
    let mut last = last();
    for secret in
        secrets.into_iter().filter(|secret| matches!(secret, Secret::Command(..))).cloned()
    {
        if last.iter().all(|(own, _)| *own != secret) {
            last.push((secret.clone(), None));
            // A delivery reports any failure.
            let _ = crate::on_own_thread("secrets", || async move {
                _ = read_or_last(&secret, NEEDED_MAX).await
            });
        }
    }
}

/// Repeats `check` on a thread of its own, and publishes the problems that it returns. A refused login
/// makes the next check due.
pub fn watch<T: From<String> + Send + Sync + 'static>(
    check: impl AsyncFn() -> Vec<T> + Send + 'static,
) -> watch::Receiver<Vec<T>> {
    let (sender, problems) = watch::channel(vec![]);
    let own = sender.clone();
    let mut refusals = REFUSALS.subscribe();
    let started = crate::on_own_thread("secrets", || async move {
        let mut asked = Attempts::default();
        while own.send(check().await).is_ok() {
            let interval =
                if own.borrow().is_empty() { CHECK_INTERVAL } else { CHECK_INTERVAL / 6 };
            if tokio::time::timeout(interval, refusals.changed()).await.is_err() {
                asked.reset();
                continue;
            }
            tokio::time::sleep(asked.wait(crate::now()).unwrap_or_default().std()).await;
            asked.count(REFUSAL_BACKOFF, crate::now());
            refusals.mark_unchanged();
        }
    });
    if let Err(error) = started {
        sender.send_replace(vec![format!("cannot check the secrets: {error}").into()]);
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_refused_login_has_the_secrets_read_again_at_once() {
        let checks = std::sync::atomic::AtomicU32::new(0);
        let (count, mut counted) = tokio::sync::watch::channel(0);
        let _problems = super::watch::<String>(async move || {
            count.send_replace(checks.fetch_add(1, std::sync::atomic::Ordering::Relaxed) + 1);
            vec![]
        });
        counted.wait_for(|count| *count >= 1).await.unwrap();
        note_refused_login();
        let again = counted.wait_for(|count| *count >= 2);
        assert!(tokio::time::timeout(CHECK_INTERVAL / 2, again).await.is_ok());
    }
}
