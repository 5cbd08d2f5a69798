//! Parses YAML as people write it.
//!
//! The parser is strict. Where it stops at something whose meaning is clear, the text is corrected in
//! place and parsed again: a list or a section without a value is empty, any other such key is left out, a word gets
//! its usual case, and a single value becomes a list. Lines keep their numbers, so later errors still point into the
//! user's file.

use std::ops::Range;
use std::path::Path;

use serde::de::DeserializeOwned;
use serde_saphyr::{Error, Options};

use crate::Problem;
use crate::erased::Erased;

/// The most text that is parsed for one file, over all attempts, in bytes.
const WORK_MAX: usize = 8 << 20;

pub(super) fn options() -> Options {
    let mut options = Options::default();
    // One anchor may stand for the roles of every user. The expansion has limits of its own.
    options.budget.iter_mut().for_each(|budget| budget.enforce_alias_anchor_ratio = false);
    // Templates put numbers in quotes.
    options.coerce_quoted_scalars = true;
    options
}

/// The text without document markers that nothing follows.
pub(super) fn without_last_marker(text: &str) -> &str {
    let mut end = text.len();
    for line in text.split_inclusive('\n').rev() {
        match line.split('#').next().unwrap_or_default().trim_end() {
            "" => end -= line.len(),
            "---" | "..." => return without_last_marker(&text[..end - line.len()]),
            _ => break,
        }
    }
    text
}

pub fn parse<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, Problem> {
    let mut file = File { path, text: without_last_marker(text).into(), empty: vec![], work: 0 };
    loop {
        match serde_saphyr::from_str_with_options(&file.text, options()) {
            Ok(Erased(parsed)) => {
                warn_of_empty_keys(path, without_last_marker(text));
                return Ok(parsed);
            }
            Err(error) => file.correct(&error)?,
        }
    }
}

/// A key without a value counts as absent, which may lift the restriction that it was meant to be.
fn warn_of_empty_keys(path: &Path, text: &str) {
    let lines = text.lines().map(|line| line.split(" #").next().unwrap_or_default().trim_end());
    let mut lines = (1..)
        .zip(lines)
        .filter(|(_, line)| !line.is_empty() && !line.trim().starts_with('#'))
        .peekable();
    let indent = |line: &str| line.len() - line.trim_start().len();
    while let Some((number, line)) = lines.next() {
        let entry = line.trim_start_matches([' ', '-']);
        let column = line.len() - entry.len();
        let is_key = |key: &&str| key.chars().all(|c| c.is_alphanumeric() || "_-.".contains(c));
        let Some(key) =
            [":", ": ~", ": null"].iter().find_map(|end| entry.strip_suffix(end)).filter(is_key)
        else {
            // What is indented below a value continues it.
            let column = if entry.contains(": ") { column } else { indent(line) };
            while lines.next_if(|(_, next)| indent(next) > column).is_some() {}
            continue;
        };
        let is_value = |next: &str| {
            indent(next) > column || indent(next) == column && next.trim().starts_with('-')
        };
        if !lines.peek().is_some_and(|(_, next)| is_value(next)) {
            let what = format!("{key} has no value, so it has no effect and the default applies");
            Problem::line(path, number, column as u64 + 1, what).warn();
        }
    }
}

/// Parses an optional file whose content is the list `key`. With all of it commented out, the list is empty.
pub(super) fn parse_list<T: DeserializeOwned>(
    path: &Path,
    text: &str,
    key: &str,
) -> Result<T, Problem> {
    let mut lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
    let is_empty =
        lines.all(|line| ["", "---", "..."].contains(&line) || line.strip_suffix(':') == Some(key));
    parse(path, if is_empty { "{}" } else { text })
}

struct File<'a> {
    path: &'a Path,
    text: String,
    /// The keys that were left out, each with the error to report if it is required.
    empty: Vec<(String, Problem)>,
    work: usize,
}

/// The key and the value at which the parser stopped, as positions in the text.
struct Entry {
    key: Range<usize>,
    value: Range<usize>,
    /// It is not inside braces or brackets.
    has_own_line: bool,
}

impl Entry {
    /// The parser locates its own errors at the value, and those of a type's own checks at the key.
    fn at(text: &str, (line, column): (u64, u64), may_be_key: bool) -> Option<Self> {
        let mut lines = text.split_inclusive('\n');
        let start: usize = lines.by_ref().take(usize::try_from(line).ok()? - 1).map(str::len).sum();
        let line = lines.next()?.trim_end();
        let at = line.char_indices().nth(usize::try_from(column).ok()?.checked_sub(1)?);
        let at = at.map_or(line.len(), |(at, _)| at);
        let is_in_key = |c: char| c.is_alphanumeric() || "_-.".contains(c);
        let after = if may_be_key { line[at..].trim_start_matches(is_in_key) } else { &line[at..] };
        // An empty value is located at its colon.
        let colon = if after.starts_with(':') {
            line.len() - after.len()
        } else {
            line[..at].trim_end().strip_suffix(':')?.len()
        };
        let key = line[..colon].trim_end_matches(is_in_key).len();
        let has_own_line = line[..key].trim_matches([' ', '-']).is_empty();
        let rest = line[colon + 1..].split(" #").next()?;
        let rest = if has_own_line { rest } else { rest.split([',', '}', ']']).next()? };
        let value = start + colon + 1 + rest.len() - rest.trim_start().len();
        let is_content = |next: &&str| !next.trim().is_empty() && !next.trim().starts_with('#');
        let has_block = lines.find(is_content).is_some_and(|next| {
            let indent = next.len() - next.trim_start().len();
            indent > key || indent == key && next.trim_start().starts_with('-')
        });
        let entry = Self {
            key: start + key..start + colon,
            value: value..value + rest.trim().len(),
            has_own_line,
        };
        (key < colon && !(has_own_line && has_block)).then_some(entry)
    }
}

/// Puts the key and its value before what was expected. A value that may be a secret is left out.
fn describe(key: &str, value: Option<&String>, error: &str) -> String {
    let Some(expected) = error.find("expected ").map(|at| &error[at..]) else {
        return format!("{key}: {error}");
    };
    // Where a section or a list belongs, people paste URLs, keys and connection strings.
    let is_secret = expected.contains("key: value")
        || expected.contains("a list")
        || key.ends_with("_from")
        || crate::drift::SECRET.iter().any(|word| format!("_{key}").contains(word));
    match value {
        None => format!("{key} is empty; {expected}"),
        Some(value) if is_secret || value.contains(['@', '=', '/']) => format!("{key}: {expected}"),
        Some(value) => {
            format!("{key} is {}; {expected}", quorate_model::text::shortened(value, 40))
        }
    }
}

impl File<'_> {
    /// Corrects the text at the error, or else describes it.
    fn correct(&mut self, error: &Error) -> Result<(), Problem> {
        let problem = Problem::from_yaml(self.path, error);
        let error = error.without_snippet();
        if let Error::SerdeMissingField { field, .. } = error {
            let found = self.empty.iter().rfind(|(key, _)| key == field);
            return Err(found.map_or(problem, |(_, empty)| empty.clone()));
        }
        if let (Error::Eof { .. }, Some((_, empty))) = (error, self.empty.last()) {
            return Err(empty.clone());
        }
        let is_own_check = matches!(error, Error::SerdeInvalidType { .. } | Error::Message { .. });
        let is_about_value = is_own_check
            || matches!(
                error,
                Error::NullIntoString { .. }
                    | Error::InvalidScalar { .. }
                    | Error::Unexpected { .. }
                    | Error::SerdeUnknownVariant { .. }
            );
        let entry = problem
            .place
            .filter(|_| is_about_value)
            .and_then(|place| Entry::at(&self.text, place, is_own_check));
        let Some(entry) = entry else { return Err(problem) };
        let (key, value) =
            (self.text[entry.key.clone()].to_owned(), self.text[entry.value.clone()].to_owned());
        let is_empty = ["", "~", "null"].contains(&&*value.to_lowercase());
        let problem = Problem {
            what: describe(&key, (!is_empty).then_some(&value), &problem.what),
            ..problem
        };
        self.work += self.text.len();
        let (range, corrected) = match error {
            _ if self.work > WORK_MAX => return Err(problem),
            // Leaving these out could lift a restriction.
            Error::Unexpected { expected: "mapping start", .. } if is_empty => {
                (entry.value, " {}".into())
            }
            Error::Unexpected { expected: "sequence start", .. } if is_empty => {
                (entry.value, " []".into())
            }
            _ if is_empty && entry.has_own_line => {
                let range = entry.key.start..entry.value.end;
                self.empty.push((key, problem));
                (range.clone(), " ".repeat(range.len()))
            }
            Error::SerdeUnknownVariant { variant, expected, .. } => {
                let usual = variant.to_lowercase().replace('-', "_");
                if !expected.contains(&&*usual) || !value.contains(variant) {
                    return Err(problem);
                }
                (entry.value, value.replace(variant, &usual))
            }
            Error::Unexpected { expected, .. }
                if expected.starts_with("sequence")
                    && !is_empty
                    && !value.contains([' ', ',', '{', '[', '*', '|', '>']) =>
            {
                (entry.value, format!("[{value}]"))
            }
            _ => return Err(problem),
        };
        self.text.replace_range(range, &corrected);
        Ok(())
    }
}

/// A YAML scalar that is always read back as this text.
pub fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::number::Seconds;
    use quorate_model::topology::Role;

    #[derive(Debug, PartialEq, serde::Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Sample {
        limit_s: Seconds,
        #[serde(default)]
        note: String,
        #[serde(default)]
        count: u32,
        #[serde(default)]
        flag: bool,
        role: Option<Role>,
        #[serde(default)]
        to: Vec<String>,
        #[serde(default)]
        more: Vec<Sample>,
    }

    fn read(text: &str) -> Result<Sample, String> {
        parse(Path::new("f"), text).map_err(|problem| problem.to_string())
    }

    #[test]
    fn what_is_clear_means_the_same_as_the_clean_text() {
        let clean = read("{limit_s: 5, role: primary, to: [a@b], more: [{limit_s: 1, to: [é]}]}");
        assert!(clean.is_ok());
        for typed in [
            "limit_s: 5\nrole: PRIMARY # é\nto: a@b\nmore: [{to: é, limit_s: 1}]\n---\n# the end\n",
            "note:\r\ncount: ~ # none\r\nlimit_s: 5\r\nrole: 'Primary'\r\nto: 'a@b'\r\nmore:\r\n- note:\r\n  limit_s: 1\r\n  to: é\r\n",
        ] {
            assert_eq!(read(typed), clean, "{typed}");
        }
        let quoted =
            read("limit_s: '5'\ncount: \"16\"\nmore: [{count: '2', limit_s: 1, flag: \"true\"}]");
        assert_eq!(
            quoted.map(|it| (it.count, it.more[0].count, it.more[0].flag)),
            Ok((16, 2, true))
        );
        let aliases = format!("limit_s: 5\nto: [&a x{}]", ", *a".repeat(150));
        assert_eq!(read(&aliases).unwrap().to.len(), 151);
    }

    #[test]
    fn a_list_without_a_value_is_empty_and_does_not_get_its_default() {
        #[derive(serde::Deserialize)]
        struct Limited {
            #[serde(default = "everywhere")]
            to: Vec<String>,
        }
        fn everywhere() -> Vec<String> {
            vec!["*".into()]
        }
        for typed in ["to:", "to: # none\r\n", "to: ~\n", "to: NULL", "{to: , a: 1}"] {
            assert_eq!(parse::<Limited>("f".as_ref(), typed).unwrap().to, [""; 0], "{typed}");
        }
    }

    #[test]
    fn an_error_names_the_key_the_value_and_what_was_expected() {
        for (typed, error) in [
            ("note:\nlimit_s:\n", "f:2:1: limit_s is empty; expected a whole number of seconds"),
            ("{limit_s: , count: 1}", "limit_s is empty; expected a whole number of seconds"),
            ("note:\nlimit_s: 1\ncount: two", "f:3:8: count is two; expected a whole number"),
            ("limit_s: 5x", "f:1:10: limit_s: 5x is not a whole number of seconds"),
            ("limit_s: 1\nrole: BOSS", "f:2:7: role is BOSS; expected one of primary"),
            ("limit_s: 1\nto: a, b", "f:2:5: to: expected a list"),
            ("limit_s: 1\nmore: [{limit_s: 1, more: a b}]", "more: expected a list"),
            ("limit_s: 1\nnote:\n  a: b", "f:3:3: expected a single value"),
            ("limit_s: 1\n---\nlimit_s: 2", "f:3:1: "),
        ] {
            let refused = read(typed).unwrap_err();
            assert!(refused.contains(error), "{typed}: {refused}");
        }
    }

    #[test]
    fn a_key_without_a_value_gets_a_warning_with_its_line() {
        let text = "a:\r\nb:\n- name: x\n  clusters: # some\n    # - staging\n- text: |\n    Steps:\nc:\n  d: ~";
        let (_, warnings) =
            Problem::warnings_of(|| parse::<serde_json::Value>("f".as_ref(), text).unwrap());
        assert_eq!(
            Vec::from_iter(warnings.iter().filter_map(|own| own.place)),
            [(1, 1), (4, 3), (9, 3)]
        );
    }
}
