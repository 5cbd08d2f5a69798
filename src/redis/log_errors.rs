//! Why a snapshot or the link to the primary fails. Redis says that only in its log.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::Path;

use quorate_model::error::ServerError;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_wire::redis::Info;

use crate::Setup;

const INTERVAL: Span = Span::secs(2);
const SEARCHED_BYTES: u64 = 64 << 10;

/// The lines with which a task fails, and those with which it succeeds. Valkey says `PRIMARY` for `MASTER`.
struct Task {
    failures: &'static [&'static str],
    successes: &'static [&'static str],
}

const SAVE: Task = Task {
    failures: &[
        "Failed opening the ",
        "Write error ",
        "Error moving temp DB file",
        "Can't save in background",
        "Background saving terminated by signal",
    ],
    successes: &["DB saved on disk"],
};
const LINK: Task = Task {
    failures: &[
        "Unable to AUTH to ",
        "Error reply to PING from ",
        "Unexpected reply to PSYNC from ",
        "aborted replication with an error",
        "Opening the temp file needed for ",
        "Write error or short write ",
        "Can't handle RDB format",
    ],
    successes: &["sync: Finished with success", "accepted a Partial Resynchronization"],
};

impl Task {
    /// The last failure since the last success.
    fn error(&self, log: &str) -> Option<ServerError> {
        let has = |line: &str, phrases: &[&str]| phrases.iter().any(|phrase| line.contains(phrase));
        let mut recent = log.lines().rev().take_while(|line| !has(line, self.successes));
        let line = recent.find(|line| has(line, self.failures))?;
        let message = line.split_once(" # ").map_or(line, |(_, message)| message);
        // The primary's own reply says the most.
        let reply = [": -", ": '-"].iter().find_map(|before| message.split_once(before));
        Some(ServerError::of_text(reply.map_or(message, |(_, reply)| reply.trim_end_matches('\''))))
    }
}

fn tail(path: &Path) -> std::io::Result<String> {
    let mut bytes = vec![];
    // Reading a pipe would take the lines from its real reader.
    if let Some(found) = Some(path.metadata()?).filter(std::fs::Metadata::is_file) {
        let mut file = std::fs::File::open(path)?;
        file.seek(SeekFrom::Start(found.len().saturating_sub(SEARCHED_BYTES)))?;
        file.take(SEARCHED_BYTES).read_to_end(&mut bytes)?;
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Reads the log on another thread, because its disk may be what fails.
#[derive(Default)]
pub(super) struct LogErrors {
    asked: Option<Timestamp>,
    reading: Option<tokio::task::JoinHandle<Option<ServerError>>>,
    found: Option<ServerError>,
}

impl LogErrors {
    /// The error behind what `info` shows to be failing, as of the last reading.
    pub(super) async fn see(&mut self, setup: &Setup, info: &Info) -> Option<ServerError> {
        let task = match info.is_primary() {
            true => (info.text("rdb_last_bgsave_status") == "err").then_some(&SAVE),
            false => (!info.is_linked()).then_some(&LINK),
        };
        let Some(task) = task else {
            *self = Self::default();
            return None;
        };
        if let Some(reading) = self.reading.take_if(|reading| reading.is_finished()) {
            self.found = reading.await.ok().flatten();
        }
        // A role change ends a link for a moment, so the first reading waits too.
        let asked = self.asked.get_or_insert_with(os::now);
        if self.reading.is_none() && os::now().since(*asked) >= INTERVAL {
            *asked = os::now();
            let (config, state_dir) = (setup.config.clone(), setup.state_dir.clone());
            self.reading = Some(tokio::spawn(async move {
                let path = crate::clients::log_file(&config, &state_dir).await;
                let log = tokio::task::spawn_blocking(move || tail(&path)).await.ok()?.ok()?;
                task.error(&log)
            }));
        }
        self.last()
    }

    pub(super) fn last(&self) -> Option<ServerError> {
        self.found.clone()
    }
}

/// Why a server exited, from the end of its output: its last warning of a known kind, or else its last one.
pub(super) fn last_words(output: &str) -> String {
    let warnings =
        || output.lines().rev().take(50).filter_map(|line| Some(line.split_once(" # ")?.1));
    let known = warnings().find(|line| ServerError::of_text(line).gist().is_some());
    let last = known.or(warnings().next()).or(output.lines().rfind(|line| !line.is_empty()));
    last.unwrap_or("its log says nothing").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::error::ErrorKind;

    #[test]
    fn only_a_failure_since_the_last_success_counts() {
        let refused = "7:S 04 Jan 2027 08:36:01.1 # Unable to AUTH to MASTER: -WRONGPASS invalid username-password pair\n\
            7:S 04 Jan 2027 08:36:01.2 # Error condition on socket for SYNC: Connection refused\n";
        let error = LINK.error(refused).unwrap();
        assert_eq!(
            (error.kind, &*error.reason),
            (ErrorKind::LoginRefused, "WRONGPASS invalid username-password pair")
        );
        assert_eq!(
            LINK.error(&format!("{refused}7:S * MASTER <-> REPLICA sync: Finished with success\n")),
            None
        );

        let denied = "9:C 04 Jan 2027 # Failed opening the temp RDB file temp-9.rdb (in server root dir /r) for saving: \
            Permission denied\n7:M 04 Jan 2027 # Background saving error\n";
        assert_eq!(SAVE.error(denied).unwrap().gist(), Some("Permission denied"));
    }
}
