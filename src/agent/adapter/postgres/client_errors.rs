//! Counts clients' failed writes and logins in the server's log. The statistics have only rollbacks, with
//! which many drivers also end a successful read.

use std::path::PathBuf;

use super::monitor::server_log::as_text;
use super::without_secrets;
use crate::model::client_errors::{Counts, OTHER, Repeats, quotable};
use crate::model::text::{shortened, visible};
use crate::os;

const WRITING: [&str; 7] = ["INSERT", "UPDATE", "DELETE", "MERGE", "COPY", "CALL", "nextval"];
const ERROR_MAX: usize = 160;

#[derive(Default)]
pub(in crate::agent) struct LoggedErrors {
    /// The log, and its size when it was last read.
    read: Option<(PathBuf, u64)>,
    repeats: Repeats,
}

impl LoggedErrors {
    /// Reads what was logged since the last call, and returns the error that lasts.
    pub(in crate::agent) fn read(&mut self, log: PathBuf, commits: u64) -> Option<String> {
        // Reading a pipe would take the lines from its real reader.
        let size = log.metadata().ok().filter(|file| file.is_file())?.len();
        let (before, read) = self.read.replace((log.clone(), size))?;
        let from = if before == log && read <= size { read } else { 0 };
        let text = if from < size { os::end_of(&log, from) } else { String::new() };
        let is_structured = log.extension().is_some_and(|form| form == "csv" || form == "json");
        let mut errors = count(&text, is_structured);
        // The end of a long stretch stands for all of it.
        let scale = ((size - from) / (text.len() as u64).max(1)).max(1);
        errors.values_mut().for_each(|count| *count *= scale);
        self.repeats.see(errors, commits)
    }
}

/// The label and the text of a line. A line that continues another begins with a tab.
fn labelled(line: &str) -> Option<(&str, &str)> {
    let (prefix, text) = line.split_once(":  ").filter(|_| !line.starts_with('\t'))?;
    let label = prefix.rsplit(|c: char| !c.is_ascii_uppercase()).next()?;
    // With log_error_verbosity = verbose, the SQLSTATE comes first.
    let text =
        text.split_once(": ").filter(|(code, _)| code.len() == 5).map_or(text, |(_, rest)| rest);
    Some((label, text.split(" at character ").next()?))
}

fn count(log: &str, is_structured: bool) -> Counts {
    let mut counts = Counts::new();
    // An error whose statement has not been seen to write yet.
    let mut pending = None;
    for line in log.lines() {
        let converted = if is_structured { as_text(line) } else { None };
        let shown = |error| shortened(&visible(&without_secrets(quotable(error))), ERROR_MAX);
        match labelled(converted.as_deref().unwrap_or(line)) {
            Some(("ERROR", error)) => pending = Some(shown(error)),
            Some(("FATAL", error))
                if quotable(error) != OTHER && !error.contains("replication") =>
            {
                *counts.entry(shown(error)).or_default() += 1;
                pending = None;
            }
            Some(("LOG" | "WARNING" | "FATAL", _)) => pending = None,
            _ => {}
        }
        let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
        let writes = |word: &str| WRITING.iter().any(|verb| verb.eq_ignore_ascii_case(word));
        if let Some(error) = pending.take_if(|_| words.any(writes)) {
            *counts.entry(error).or_default() += 1;
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failed_writes_and_logins_count_in_every_format() {
        let denied = Counts::from([("permission denied for table t".into(), 1)]);
        let text = "t [1] ERROR:  42501: permission denied for table t\nt [1] STATEMENT:  \n\tinsert into t\n\
            t [2] ERROR:  permission denied for table t\nt [2] STATEMENT:  SELECT last_update FROM t\n\
            t [3] LOG:  statement: INSERT INTO t VALUES ('ERROR:  out of memory\n\tFATAL:  out of memory')\n\
            t [4] FATAL:  terminating connection due to administrator command\n";
        assert_eq!(count(text, false), denied);
        for line in [
            r#"t,,,9,,s,1,"INSERT",t,,0,ERROR,42501,"permission denied for table t",,"#,
            r#"{"pid":9,"error_severity":"ERROR","message":"permission denied for table t","statement":"DELETE FROM t"}"#,
        ] {
            assert_eq!(count(line, true), denied);
        }
        let login = "too many connections for role \"app\"";
        assert_eq!(count(&format!("t FATAL:  {login}"), false)[login], 1);
        assert_eq!(count("ERROR:  bad value \"secret\"\nSTATEMENT:  UPDATE t", false)[OTHER], 1);
    }
}
