//! What is wrong with a file, where, and what was probably meant.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use serde::{Deserialize, Deserializer};
use serde_saphyr::Location;

thread_local! {
    static WARNINGS: RefCell<Option<Vec<Problem>>> = const { RefCell::new(None) };
}

/// An error in a configuration file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The file's path.
    pub file: PathBuf,
    /// Line and column, from 1; `None` if the error concerns the whole file.
    pub place: Option<(u64, u64)>,
    /// What is wrong and what was expected.
    pub what: String,
    /// A suggested correction; empty if no valid word is close.
    pub hint: String,
}

/// A value and its place in a file. Unlike the YAML library's type, it can have a JSON Schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spanned<T> {
    pub value: T,
    /// Where the value is used.
    pub(crate) referenced: Location,
    /// Where it is written, which differs for an alias.
    pub(crate) defined: Location,
}

impl<T> Spanned<T> {
    pub(crate) fn new(value: T, referenced: Location, defined: Location) -> Self {
        Self { value, referenced, defined }
    }
}

impl<'de, T: serde::de::DeserializeOwned> Deserialize<'de> for Spanned<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let found = serde_saphyr::Spanned::<crate::erased::Erased<T>>::deserialize(from)?;
        Ok(Self::new(found.value.0, found.referenced, found.defined))
    }
}

impl Problem {
    /// An error that concerns the whole file.
    pub fn file(file: &Path, what: impl Into<String>) -> Self {
        Self { file: file.to_owned(), place: None, what: what.into(), hint: String::new() }
    }
    /// An error at the position of `value`.
    pub fn at<T>(file: &Path, value: &Spanned<T>, what: impl Into<String>) -> Self {
        Self { place: place(value.referenced), ..Self::file(file, what) }
    }
    /// An error at a line and column, both from 1.
    pub fn line(file: &Path, line: u64, column: u64, what: impl Into<String>) -> Self {
        Self { place: Some((line, column)), ..Self::file(file, what) }
    }
    /// Reports a problem that does not keep the file from loading: to [`Problem::warnings_of`], or else
    /// once for each process, to its log or its standard error.
    pub fn warn(self) {
        static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
        WARNINGS.with_borrow_mut(|collected| match collected {
            Some(collected) if collected.contains(&self) => {}
            Some(collected) => collected.push(self),
            None if LOGGED.lock().is_ok_and(|mut logged| logged.insert(self.to_string())) => {
                match tracing::dispatcher::has_been_set() {
                    true => tracing::warn!("{self}"),
                    false => {
                        _ = writeln!(
                            std::io::stderr(),
                            "quorate: warning: {}",
                            quorate_model::text::visible(&self.to_string())
                        )
                    }
                }
            }
            None => {}
        });
    }

    /// Reads files with `read`, and returns their warnings too.
    pub fn warnings_of<T>(read: impl FnOnce() -> T) -> (T, Vec<Self>) {
        let outer = WARNINGS.replace(Some(vec![]));
        (read(), WARNINGS.replace(outer).unwrap_or_default())
    }

    /// Adds the valid word nearest to `wrong` as a hint.
    pub fn nearest<'a>(mut self, wrong: &str, valid: impl IntoIterator<Item = &'a str>) -> Self {
        if let Some(word) = nearest(wrong, valid) {
            self.hint = format!("did you mean {word:?}?");
        }
        self
    }
    /// Translates the position of an error in an embedded block to the enclosing `file`, whose
    /// `text` has that block under `key`.
    pub fn inside(self, file: &Path, text: &str, key: &str) -> Self {
        let Some(at) = text
            .lines()
            .position(|line| line.strip_prefix(key).is_some_and(|rest| rest.starts_with(':')))
        else {
            return self;
        };
        let indent =
            text.lines().nth(at + 1).map_or(0, |line| line.len() - line.trim_start().len());
        let place = self.place.map(|(line, column)| (line + at as u64 + 1, column + indent as u64));
        Self { file: file.to_owned(), place, ..self }
    }
    pub(super) fn from_yaml(file: &Path, error: &serde_saphyr::Error) -> Self {
        let text = in_users_terms(error.without_snippet());
        // The position is shown in our own form.
        let what = text
            .split(" at line ")
            .next()
            .unwrap_or(&text)
            .lines()
            .next()
            .unwrap_or(&text)
            .to_owned();
        let what = match what.find("line ") {
            Some(0) => what.split_once(": ").map_or(what.clone(), |(_, rest)| rest.to_owned()),
            _ => what,
        };
        let wrong = what.split('`').nth(1).unwrap_or("").to_owned();
        let valid = what
            .split_once("expected ")
            .map_or("", |(_, list)| list)
            .trim_start_matches("one of ")
            .to_owned();
        let problem = Self { place: error.location().and_then(place), ..Self::file(file, what) };
        // A syntax error names no word, so it gets no suggestion.
        let valid =
            valid.split([',', ' ', '`']).filter(|word| !word.is_empty() && !wrong.is_empty());
        problem.nearest(&wrong, valid)
    }
}

/// Rewords the parser's messages, which name Rust types and parser options.
fn in_users_terms(error: &serde_saphyr::Error) -> String {
    use serde_saphyr::Error;
    match error {
        Error::NullIntoString { .. } => "expected a value".into(),
        Error::MultipleDocuments { .. } => {
            "a second YAML document begins here; expected one".into()
        }
        Error::Budget { .. } => {
            "the file has too many values or aliases, or is nested too deeply".into()
        }
        Error::DuplicateMappingKey { key: Some(key), .. } => {
            format!("the key {key:?} appears twice; keep one")
        }
        Error::SerdeUnknownVariant { variant, expected, .. } => {
            format!("unknown variant `{variant}`, expected one of {}", expected.join(", "))
        }
        Error::SerdeUnknownField { field, expected, .. } => {
            format!("unknown field `{field}`, expected one of {}", expected.join(", "))
        }
        Error::InvalidScalar { ty, .. } => match *ty {
            "u16" => "expected a port number from 1 to 65535",

            ty if ty.starts_with("bool") => "expected true or false",
            ty if ty.starts_with('u') => "expected a whole number, 0 or greater",
            ty if ty.starts_with('i') => "expected a whole number",
            _ => "expected a number",
        }
        .into(),
        Error::Unexpected { expected, .. } => match *expected {
            what if what.starts_with("mapping") => "expected lines of the form key: value".into(),
            what if what.starts_with("sequence") => "expected a list, such as [a, b]".into(),
            what if what.contains("scalar") => "expected a single value, not a list or keys".into(),
            what => format!("expected {what}"),
        },
        _ => error.render_with_formatter(&serde_saphyr::UserMessageFormatter),
    }
}

fn place(location: Location) -> Option<(u64, u64)> {
    (location.line() > 0).then(|| (location.line(), location.column()))
}

/// The valid word nearest to `wrong`, if one is near.
pub fn nearest<'a>(wrong: &str, valid: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let wrong = wrong.to_lowercase();
    let distance = |word: &str| strsim::damerau_levenshtein(&wrong, &word.to_lowercase());
    let scored = valid.into_iter().map(|word| (distance(word), word));
    scored.min().filter(|(distance, word)| *distance <= word.len().max(3) / 3).map(|(_, word)| word)
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.file.display())?;
        if let Some((line, column)) = self.place {
            write!(f, ":{line}:{column}")?;
        }
        write!(f, ": {}", self.what)?;
        if !self.hint.is_empty() {
            write!(f, " ({})", self.hint)?;
        }
        Ok(())
    }
}
impl std::error::Error for Problem {}
