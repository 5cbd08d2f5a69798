//! Reading the lines of an export, and the plain records of `quorate audit --output json`.
//!
//! A record's hash covers only the keys that a record has. So a line is accepted only if it has no
//! other key and none twice: otherwise a verified export could show a reader text that is not in the
//! audit log.

use std::collections::BTreeSet;
use std::io::{BufRead, Read as _};

use quorate_model::record::ChainedRecord;
use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use crate::Broken;

/// The longest line, which is also the largest message that a plane can send.
const LINE_BYTES_MAX: u64 = 16 << 20;

/// Why a line of an export is not accepted.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// It is not a record.
    #[error("{line}: not an audit record: {why}")]
    Unreadable {
        /// The line number, from 1.
        line: u64,
        /// Why the line could not be parsed.
        why: String,
    },
    /// It is a record with additions.
    #[error(transparent)]
    Altered(Broken),
}

/// The lines of an export, without a byte order mark, line ends or blank lines.
pub(super) struct Lines<R> {
    reader: R,
    line: u64,
    text: String,
}

impl<R: BufRead> Lines<R> {
    pub(super) fn new(reader: R) -> Self {
        Self { reader, line: 0, text: String::new() }
    }

    /// The next line and its number; `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<(u64, &str)>, ExportError> {
        loop {
            self.line += 1;
            self.text.clear();
            let why = match self.reader.by_ref().take(LINE_BYTES_MAX + 1).read_line(&mut self.text)
            {
                Ok(0) => return Ok(None),
                Ok(length) if length as u64 > LINE_BYTES_MAX => {
                    format!("longer than {} MiB", LINE_BYTES_MAX >> 20)
                }
                Ok(_) => {
                    // Only the first line can have a byte order mark, and an export may be large.
                    if self.line == 1 {
                        self.text = quorate_model::text::decoded(self.text.as_bytes()).into_owned();
                    }
                    if self.text.trim().is_empty() {
                        continue;
                    }
                    return Ok(Some((self.line, self.text.trim())));
                }
                Err(error) => error.to_string(),
            };
            return Err(ExportError::Unreadable { line: self.line, why });
        }
    }
}

pub(super) fn record(line: u64, json: &str) -> Result<ChainedRecord, ExportError> {
    let record: ChainedRecord = serde_json::from_str(json)
        .map_err(|e| ExportError::Unreadable { line, why: e.to_string() })?;
    // The usual case: the line is exactly as it was exported.
    if serde_json::to_string(&record).is_ok_and(|canonical| canonical == json) {
        return Ok(record);
    }
    let how = if serde_json::from_str::<UniqueKeys>(json).is_err() {
        "it has the same key twice"
    } else if serde_json::from_str::<Value>(json).ok() != serde_json::to_value(&record).ok() {
        "it has keys that its hash does not cover"
    } else {
        return Ok(record);
    };
    Err(ExportError::Altered(Broken { number: record.number, how: how.into() }))
}

/// Any JSON value in which no object repeats a key.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

macro_rules! accept {
    ($($method:ident($($value:ty)?))*) => {$(
        fn $method<E>(self $(, _: $value)?) -> Result<Self, E> {
            Ok(self)
        }
    )*};
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JSON")
    }
    accept!(visit_unit() visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str));
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }
    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self, A::Error> {
        let mut keys = BTreeSet::new();
        while let Some((key, Self)) = entries.next_entry::<String, Self>()? {
            if !keys.insert(key) {
                return Err(de::Error::custom("duplicate key"));
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<ChainedRecord>, String> {
        let mut lines = Lines::new(text.as_bytes());
        let next = || Some(lines.next().transpose()?.and_then(|(line, json)| record(line, json)));
        std::iter::from_fn(next).collect::<Result<_, _>>().map_err(|e| e.to_string())
    }

    fn lines() -> Vec<String> {
        crate::sample_chain(4).iter().map(|r| serde_json::to_string(r).unwrap()).collect()
    }

    #[test]
    fn what_editors_add_does_not_change_the_records() {
        let saved = format!("\u{feff}{}\r\n\r\n", lines().join("\r\n").replace("\":", "\": "));
        assert_eq!(read(&saved), Ok(crate::sample_chain(4)));
        assert!(read(&(lines()[0].clone() + "\n\n{")).unwrap_err().starts_with("3: not an audit"));
    }

    #[test]
    fn an_added_or_repeated_key_fails_at_its_record() {
        for (from, to, how) in [
            ("{\"number\"", "{\"note\":\"x\",\"number\"", "does not cover"),
            ("\"actor\"", "\"approved_by\":\"oncall\",\"actor\"", "does not cover"),
            ("{\"n\":3", "{\"n\":9,\"n\":3", "the same key twice"),
        ] {
            let mut lines = lines();
            lines[2] = lines[2].replacen(from, to, 1);
            let error = read(&lines.join("\n")).unwrap_err();
            assert!(error.contains("at record 3") && error.contains(how), "{to}: {error}");
        }
    }
}
