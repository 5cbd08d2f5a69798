//! A message in the parts that readers use separately, like PostgreSQL's primary message, detail and hint.
//!
//! It is stored and sent as one string, as every release expects. A report carries the parts beside those
//! strings. A message that arrives without parts is shown whole, and never taken apart.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Like `format!`, for a [`Message`].
#[doc(hidden)]
#[macro_export]
macro_rules! __message {
    ($($format:tt)*) => { $crate::message::Message::from(format!($($format)*)) };
}
pub use __message as message;

/// Implements `Display` for types that have a method `message`.
macro_rules! display_message {
    ($($name:ty),*) => {$(
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.message())
            }
        }
    )*};
}
pub(crate) use display_message;

/// Reads as `subject: what: cause; details (hint: hint); others`. Messages that read alike are equal.
#[derive(Clone, Default)]
pub struct Message {
    text: String,
    parts: Option<Box<Parts>>,
}

/// The problems that code tells apart by their message alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    NoFreeConnection,
    NotStarted,
    LoginRefused,
    UnfinishedTask,
    CancelledWait,
    #[serde(other)]
    Other,
}

/// The parts of one message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Parts {
    kind: Option<Kind>,
    subject: String,
    what: String,
    cause: String,
    details: String,
    hint: String,
    /// Further messages, each with its own hint.
    others: String,
}

/// Joins the pieces that are not empty.
fn join(pieces: &[&str], between: &str) -> String {
    crate::wording::joined(pieces.iter().filter(|piece| !piece.is_empty()), between)
}

impl Parts {
    fn summary(&self) -> String {
        join(&[&self.subject, &self.what, &self.cause], ": ")
    }

    fn text(&self) -> String {
        let fact = join(&[&self.summary(), &self.details], "; ");
        let first =
            if self.hint.is_empty() { fact } else { format!("{fact} (hint: {})", self.hint) };
        join(&[&first, &self.others], "; ")
    }

    /// Takes over the kind and the hint of a message that becomes a part of this one.
    fn inherit(&mut self, inner: Self) {
        self.kind = self.kind.or(inner.kind);
        self.others = join(&[&self.others, &inner.others], "; ");
        if self.hint.is_empty() {
            self.hint = inner.hint;
        }
    }
}

impl Message {
    fn parts(&self) -> Parts {
        let whole = || Parts { what: self.text.clone(), ..Parts::default() };
        self.parts.as_deref().cloned().unwrap_or_else(whole)
    }

    fn with(self, change: impl FnOnce(&mut Parts)) -> Self {
        let mut parts = self.parts();
        change(&mut parts);
        Self { text: parts.text(), parts: Some(parts.into()) }
    }

    /// Names the node, or whatever else the message is about.
    pub fn about(self, subject: impl ToString) -> Self {
        self.with(|own| own.subject = join(&[&subject.to_string(), &own.subject], ": "))
    }

    /// Puts words before it.
    pub fn after(self, words: &str) -> Self {
        self.with(|own| {
            let first = if own.subject.is_empty() { &mut own.what } else { &mut own.subject };
            first.insert_str(0, words);
        })
    }

    /// Adds the cause to the summary. Its details and its hint stay apart.
    pub fn because(self, cause: impl Into<Self>) -> Self {
        let cause = cause.into().parts();
        self.with(|own| {
            own.cause = join(&[&own.cause, &cause.summary()], ": ");
            own.details = join(&[&own.details, &cause.details], "; ");
            own.inherit(cause);
        })
    }

    /// Adds a detail, or another message.
    pub fn and(self, detail: impl Into<Self>) -> Self {
        let detail = detail.into();
        if self.is_empty() || detail.is_empty() {
            return if self.is_empty() { detail } else { self };
        }
        self.with(|own| match own.hint.is_empty() {
            true => {
                let detail = detail.parts();
                own.details = join(&[&own.details, &detail.summary(), &detail.details], "; ");
                own.inherit(detail);
            }
            false => own.others = join(&[&own.others, &detail], "; "),
        })
    }

    /// Sets what to do about it, as an instruction.
    pub fn hint(self, hint: impl Into<String>) -> Self {
        self.with(|own| own.hint = hint.into())
    }

    pub fn of_kind(self, kind: Kind) -> Self {
        self.with(|own| own.kind = Some(kind))
    }

    pub fn is(&self, kind: Kind) -> bool {
        self.parts.as_ref().is_some_and(|parts| parts.kind == Some(kind))
    }

    /// The fewest words, followed by the subject in parentheses.
    pub fn gist(&self) -> String {
        let Parts { subject, what, .. } = self.parts();
        if subject.is_empty() { what } else { format!("{what} ({subject})") }
    }

    /// One line, with the subject and the cause.
    pub fn summary(&self) -> String {
        self.parts().summary()
    }

    /// The facts that a reader lacks who has seen `summary`, about `subject`.
    pub(crate) fn beyond(&self, subject: &str, summary: &str) -> String {
        let own = self.parts();
        let first = match &own {
            _ if own.summary() == summary => String::new(),
            Parts { what, cause, .. } if what == summary => cause.clone(),
            Parts { what, cause, .. } if own.subject == subject => join(&[what, cause], ": "),
            _ => own.summary(),
        };
        join(&[&first, &own.details], "; ")
    }

    pub fn advice(&self) -> Option<&str> {
        self.parts.as_ref().map(|parts| &*parts.hint).filter(|hint| !hint.is_empty())
    }

    /// What has to be sent beside the string.
    pub(crate) fn sent_beside(&self) -> Option<Parts> {
        self.parts.as_deref().cloned()
    }

    /// Takes its parts back from those that were sent beside it.
    pub(crate) fn restore(&mut self, all: &[Parts]) {
        self.parts = all.iter().find(|parts| parts.text() == self.text).cloned().map(Box::new);
    }

    /// The whole text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The first message, with the others as its details.
impl FromIterator<Message> for Message {
    fn from_iter<I: IntoIterator<Item = Message>>(all: I) -> Self {
        all.into_iter().fold(Self::default(), Self::and)
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self { text, parts: None }
    }
}

impl From<&str> for Message {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<&String> for Message {
    fn from(text: &String) -> Self {
        text.clone().into()
    }
}

impl From<&Message> for Message {
    fn from(message: &Message) -> Self {
        message.clone()
    }
}

impl From<Box<dyn std::error::Error + Send + Sync>> for Message {
    fn from(error: Box<dyn std::error::Error + Send + Sync>) -> Self {
        error.downcast().map_or_else(|other| other.to_string().into(), |own| *own)
    }
}

impl From<Message> for String {
    fn from(message: Message) -> Self {
        message.text
    }
}

impl Deref for Message {
    type Target = str;
    fn deref(&self) -> &str {
        &self.text
    }
}

impl AsRef<str> for Message {
    fn as_ref(&self) -> &str {
        &self.text
    }
}

impl<T: AsRef<str> + ?Sized> PartialEq<T> for Message {
    fn eq(&self, other: &T) -> bool {
        self.text == other.as_ref()
    }
}

impl Eq for Message {}

impl PartialOrd for Message {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Message {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.text.cmp(&other.text)
    }
}

impl Hash for Message {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.text)
    }
}

impl std::error::Error for Message {}

impl fmt::Debug for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.text, f)
    }
}

impl Serialize for Message {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::message;
    #[test]
    fn parts_stay_apart_whatever_their_punctuation() {
        let inner = message!("a; b").and("c: d").hint("call f(x); retry");
        let all = message!("it failed").because(inner).about("n1").and(message!("e").hint("wait"));
        assert_eq!(all, "n1: it failed: a; b; c: d (hint: call f(x); retry); e (hint: wait)");
        assert_eq!([all.gist(), all.summary()], ["it failed (n1)", "n1: it failed: a; b"]);
        assert_eq!(all.advice(), Some("call f(x); retry"));
        assert_eq!(all.beyond("n1", &all.summary()), "c: d");
        assert_eq!(all.beyond("n1", "n1 is unhealthy"), "it failed: a; b; c: d");
    }
}
