//! How a plane tells callers that it does not lead, and how agents and the leader exchange tokens.

use quorate_model::leader::LeaderToken;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};

/// The metadata key of a [`NotLeading`] status. Its value is `follows` or `none`.
const NOT_LEADING: &str = "quorate-not-leading";
/// The metadata key of the token: the highest that the agent has obeyed, or the plane's own.
const TOKEN: &str = "quorate-leader-token";

/// Why a plane takes no requests. The request had no effect, and another plane may take it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotLeading {
    /// The plane with this name leads.
    #[error("is a standby; the leader is {0}")]
    Follows(String),
    /// It knows of no leader, for this reason.
    #[error("reports that failover is unavailable: {0}")]
    NoLeader(String),
}

impl From<NotLeading> for Status {
    fn from(why: NotLeading) -> Self {
        let (kind, message) = match why {
            NotLeading::Follows(name) => ("follows", format!("{FOLLOWS}{name}")),
            NotLeading::NoLeader(why) => ("none", why),
        };
        let mut status = Status::new(Code::Aborted, message);
        status.metadata_mut().insert(NOT_LEADING, MetadataValue::from_static(kind));
        status
    }
}

/// An earlier release shows the message as it is.
const FOLLOWS: &str = "this plane is a standby; the leader is ";

impl NotLeading {
    /// The reason, if that is what `status` is.
    pub fn of(status: &Status) -> Option<Self> {
        let (kind, message) = (status.metadata().get(NOT_LEADING)?, status.message());
        Some(match message.strip_prefix(FOLLOWS) {
            Some(name) if kind == "follows" => Self::Follows(name.to_owned()),
            _ => Self::NoLeader(message.to_owned()),
        })
    }
}

/// The sender's token; the default one if it is an earlier release.
pub fn token_in(metadata: &MetadataMap) -> LeaderToken {
    metadata.get(TOKEN).and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or_default()
}

/// Adds a token to a request or a response.
pub fn add_token(metadata: &mut MetadataMap, token: LeaderToken) {
    if let Ok(value) = token.to_string().parse() {
        metadata.insert(TOKEN, value);
    }
}

/// Refuses a plane whose token is lower than one that the agent has obeyed.
///
/// # Errors
/// The explanation, for both of them.
pub fn check_token(plane: LeaderToken, obeyed: LeaderToken) -> Result<(), String> {
    if plane >= obeyed {
        return Ok(());
    }
    Err(format!(
        "the agent has obeyed a later control plane (token {obeyed}), and refuses this one (token \
         {plane}). Hint: if that plane is gone for good, stop this one and run `quorate store migrate`"
    ))
}
