//! Typed results of the engine and the lease protocol, each defined next to its message.
//!
//! The engine and the lease code pick a variant and never format text themselves. `Finding` is the
//! result of a check, `Basis` the grounds of a data-loss assessment, `Progress` the status of a
//! plan step, `Proof` one part of a verification, and `Refusal` the reason a request is rejected.
//!
//! The messages live here rather than in `presentation` because they are hashed into plans and
//! audit records: an operator signs the text they read, and an agent of another version computes
//! the same digest. Clauses are separated by semicolons, most important first; `presentation` drops
//! the last ones on a narrow screen.

/// Defines an enum and the text of each variant in one table. Tests can enumerate the variants.
macro_rules! worded {
    ($(#[$meta:meta])* $name:ident -> $words:ty {
        $($(#[$variant_meta:meta])* $variant:ident $({ $($(#[$field_meta:meta])* $field:ident: $kind:ty),* $(,)? })? => $reported:expr,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$variant_meta])* $variant $({ $($(#[$field_meta])* $field: $kind),* })?,)*
        }

        impl $name {
            fn describe(&self) -> $words {
                match self {
                    $(Self::$variant $({ $($field),* })? => $reported,)*
                }
            }
        }

        #[cfg(any(test, feature = "testing"))]
        impl $crate::wording::sample::Sample for $name {
            fn sample(turn: &mut $crate::wording::sample::Choices<'_>) -> Self {
                let all: &[fn(&mut $crate::wording::sample::Choices<'_>) -> Self] =
                    &[$(|_turn| Self::$variant $({ $($field: _turn.next()),* })?,)*];
                all[turn.among(all.len())](turn)
            }
        }
    };
}

/// Like `worded!`, where the text is a single string. Also implements `Display`.
macro_rules! sentences {
    ($(#[$meta:meta])* $name:ident { $($table:tt)* }) => {
        worded!($(#[$meta])* $name -> String { $($table)* });

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.describe())
            }
        }
    };
}

/// Defines an enum of names that programs match on and that are serialised as their text.
/// `as "label"` displays a name differently, without changing what is stored.
macro_rules! names {
    ($(#[$meta:meta])* $name:ident { $($variant:ident = $word:literal $(as $label:literal)?,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        pub enum $name {
            $(#[doc = concat!("`", $word, "`")] #[serde(rename = $word)] $variant,)*
            /// A name from another version of quorate.
            #[serde(untagged)]
            Other(String),
        }

        impl $name {
            /// The name as serialised.
            pub fn word(&self) -> &str {
                match self {
                    $(Self::$variant => $word,)*
                    Self::Other(word) => word,
                }
            }
        }

        impl From<&str> for $name {
            fn from(word: &str) -> Self {
                match word {
                    $($word => Self::$variant,)*
                    other => Self::Other(other.to_owned()),
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.pad(match self {
                    $($(Self::$variant => $label,)?)*
                    _ => self.word(),
                })
            }
        }
    };
}

mod basis;
mod finding;
mod progress;
mod proof;
mod refusal;
#[cfg(any(test, feature = "testing"))]
pub mod sample;

pub use basis::{Basis, Excluded};
pub use finding::{CheckName, Finding, Space};
pub use progress::Progress;
pub use proof::PartName;
pub use proof::{Part, Proof};
pub use proof::{is_proved, mark, slot_problem, troubled_slots};
pub use refusal::Begun;
pub use refusal::{Moved, Refusal};

/// Joins the items with the separator `between`.
pub fn joined<T: ToString>(all: impl IntoIterator<Item = T>, between: &str) -> String {
    all.into_iter().map(|one| one.to_string()).collect::<Vec<_>>().join(between)
}

/// Formats a score given in thousandths: 850 becomes `0.85`.
pub fn score(milli: u64) -> String {
    format!("{}.{:02}", milli / 1_000, milli % 1_000 / 10)
}

/// Deserialises a typed value that is sent along with its text. A variant from a newer version
/// becomes `None`, and the text remains usable.
pub(super) fn if_known<'de, D, T>(from: D) -> Result<Option<T>, D::Error>
where
    D: serde::Deserializer<'de>,
    T: serde::de::DeserializeOwned,
{
    let value: serde_json::Value = serde::Deserialize::deserialize(from)?;
    Ok(serde_json::from_str(&value.to_string()).ok())
}

/// Like [`if_known`], for a value whose default means "see the text beside it".
pub(super) fn or_default<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: serde::Deserializer<'de>,
    T: serde::de::DeserializeOwned + Default,
{
    Ok(if_known(from)?.unwrap_or_default())
}
