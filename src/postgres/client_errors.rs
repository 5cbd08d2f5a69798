//! Counts clients' errors in the server's log. The statistics have only rollbacks, with
//! which many drivers also end a successful read.

use std::path::PathBuf;

use quorate_model::client_errors::{Counts, OTHER, UNKNOWN_STATE, quotable, sqlstate};
use quorate_model::inspection::CHARS_MAX;
use quorate_model::statements::Errors;
use quorate_model::text::{shortened, visible};
use quorate_os as os;
use quorate_pgclient::secrets::without_secrets;

use crate::monitor::server_log::as_text;

const WRITING: [&str; 7] = ["INSERT", "UPDATE", "DELETE", "MERGE", "COPY", "CALL", "nextval"];
const ERROR_MAX: usize = 160;

#[derive(Default)]
pub struct ErrorLog {
    /// The log, and its size when it was last read.
    read: Option<(PathBuf, u64)>,
}

/// The end of what was logged in one interval.
pub struct Stretch {
    text: String,
    is_structured: bool,
    /// How many times as long the whole stretch is.
    scale: f64,
}

impl ErrorLog {
    /// What was logged since the last call.
    pub fn read(&mut self, log: PathBuf) -> Option<Stretch> {
        // Reading a pipe would take the lines from its real reader.
        let size = log.metadata().ok().filter(|file| file.is_file())?.len();
        let (before, read) = self.read.replace((log.clone(), size))?;
        let from = if before == log && read <= size { read } else { 0 };
        let text = if from < size { os::end_of(&log, from) } else { String::new() };
        let is_structured = log.extension().is_some_and(|form| form == "csv" || form == "json");
        let scale = ((size - from) as f64 / text.len().max(1) as f64).max(1.0);
        Some(Stretch { text, is_structured, scale })
    }
}

impl Stretch {
    fn scaled(&self, count: &mut u64) {
        *count = (*count as f64 * self.scale) as u64;
    }

    pub fn failed_writes(&self) -> Counts {
        let mut errors = count(&self.text, self.is_structured);
        errors.values_mut().for_each(|count| self.scaled(count));
        errors
    }

    /// All errors of clients, and their refused logins.
    pub fn errors(&self) -> Errors {
        let mut all = Errors::new();
        let mut last = None;
        for line in self.text.lines() {
            let converted = if self.is_structured { as_text(line) } else { None };
            let (state, message) = match labelled(converted.as_deref().unwrap_or(line)) {
                Some(("ERROR", message)) => (sqlstate(message).unwrap_or(UNKNOWN_STATE), message),
                Some(("FATAL", message)) if let Some(state) = sqlstate(message) => (state, message),
                Some(("STATEMENT", statement)) => {
                    if let Some((_, texts)) = last.take().and_then(|state| all.get_mut(state)) {
                        texts[1] = statement.into();
                    }
                    continue;
                }
                _ => continue,
            };
            let state = logged_state(line, self.is_structured).unwrap_or(state);
            let (count, texts) = all.entry(state.into()).or_default();
            (*count, *texts, last) = (*count + 1, [message.into(), String::new()], Some(state));
        }
        for (count, texts) in all.values_mut() {
            self.scaled(count);
            *texts = texts.each_ref().map(|text| shortened(&without_secrets(text), CHARS_MAX));
        }
        all
    }
}

/// The SQLSTATE in a line of the CSV, JSON or verbose format.
fn logged_state(line: &str, is_structured: bool) -> Option<&str> {
    let forms: &[(&str, char)] = match is_structured {
        true => &[("\"state_code\":\"", '"'), (",ERROR,", ','), (",FATAL,", ',')],
        false => &[("ERROR:  ", ':'), ("FATAL:  ", ':')],
    };
    let state = forms
        .iter()
        .find_map(|(before, after)| Some(line.split_once(before)?.1.split_once(*after)?.0))?;
    // An application's own message may begin with anything, but a state has a digit.
    let is_state = state.len() == 5 && state.contains(|c: char| c.is_ascii_digit());
    (is_state && state.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'A'..=b'Z')))
        .then_some(state)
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

    #[test]
    fn errors_are_counted_by_their_sqlstate_with_the_latest_statement() {
        let errors = |text: &str, is_structured| {
            Stretch { text: text.into(), is_structured, scale: 2.0 }.errors()
        };
        let found = errors(
            "t ERROR:  division by zero\nt STATEMENT:  SELECT 1/0\nt ERROR:  division by zero\nt DETAIL:  d\n\
             t STATEMENT:  SELECT 2/0\nt ERROR:  P0001: no stock\nt ERROR:  no stock\nt FATAL:  terminating connection\n",
            false,
        );
        assert_eq!(Vec::from_iter(found.keys()), ["22012", "P0001", "other"]);
        assert_eq!(found["22012"], (4, ["division by zero".into(), "SELECT 2/0".into()]));
        for line in [
            r#"t,,,9,,s,1,"INSERT",t,,0,ERROR,P0001,"no stock",,"#,
            r#"{"pid":9,"error_severity":"ERROR","state_code":"P0001","message":"no stock"}"#,
        ] {
            assert_eq!(errors(line, true)["P0001"].1[0], "no stock");
        }
    }
}
