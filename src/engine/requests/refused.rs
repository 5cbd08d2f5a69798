//! Auditing of refused requests. Each request of a known user is recorded. Those of unknown
//! identities are counted and recorded in batches, so that outsiders cannot fill the audit log.

use quorate_model::{WallTime, rules};
use serde::{Deserialize, Serialize};

use crate::DecisionBuilder;
use crate::handlers::Requests;

/// The shortest interval between two records about unknown identities.
const UNKNOWN_IDENTITY_INTERVAL_MS: i64 = 600_000;

/// A request that was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedRequest {
    /// The name in the caller's certificate.
    pub who: String,
    /// Whether the name is an unknown identity, with no permissions here.
    #[serde(rename = "stranger")]
    pub unknown_identity: bool,
    /// What was requested, as a noun phrase.
    pub asked: String,
    /// Which check refused it, and why.
    pub why: String,
}

/// Refused requests from unknown identities that are not in the audit log yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnknownIdentities {
    /// The number of requests.
    pub(crate) count: u64,
    /// The caller and subject of the latest request; empty if there is none.
    pub(crate) last: String,
    /// When the previous batch was recorded; `None` if never.
    pub(crate) recorded: Option<WallTime>,
}

impl Requests<'_> {
    pub(crate) fn request_refused(
        &mut self,
        decision: &mut DecisionBuilder,
        refused: RefusedRequest,
    ) {
        let RefusedRequest { who, unknown_identity, asked, why } = &refused;
        if *unknown_identity {
            self.durable.unknown_identities.count += 1;
            self.durable.unknown_identities.last = format!("{who}, for {asked}");
            self.record_unknown_identities(decision);
            return;
        }
        let text = format!("{who} asked for {asked}, refused: {why}");
        let data = serde_json::json!({ "request": refused });
        self.evidence().note(decision, rules::REQUEST_REFUSED, who, "refused", text, data);
    }

    /// Records the first refusal at once, and later ones together when the interval has passed.
    pub(crate) fn record_unknown_identities(&mut self, decision: &mut DecisionBuilder) {
        let UnknownIdentities { count, last, recorded } = &self.durable.unknown_identities;
        let due = recorded.is_none_or(|at| self.wall.0 - at.0 >= UNKNOWN_IDENTITY_INTERVAL_MS);
        if *count == 0 || !due {
            return;
        }
        let text = match count {
            1 => format!("an unknown identity was refused: {last}"),
            count => format!("unknown identities were refused {count} times, the last: {last}"),
        };
        let data = serde_json::json!({ "strangers": self.durable.unknown_identities });
        self.evidence().note(decision, rules::REQUEST_REFUSED, "plane", "refused", text, data);
        self.durable.unknown_identities =
            UnknownIdentities { recorded: Some(self.wall), ..UnknownIdentities::default() };
    }
}
