//! Network communication: gRPC over mutual TLS between agents, the plane and clients.
//!
//! The types of `quorate_messages` travel as JSON inside a protobuf envelope: `seal` wraps one and `open`
//! unwraps it, and the large ones are a `Document`. `Client` makes calls with timeouts, and reports a failure as `Refused`, which says
//! whether the server may have acted. `tls` accepts connections and identifies callers,
//! `credentials` reloads renewed certificates, and `resolver` caches DNS lookups. `feed` streams
//! the cluster view to consoles as a snapshot and patches. `signing` seals the audit log. `http`
//! and `metrics` serve health checks and Prometheus.
//!
//! It does not decide what a caller may do, and does not depend on the engine.

pub mod access_rules;
pub mod address;
pub mod certificates;
pub mod channel;
mod configuration;
pub mod credentials;
mod documents;
mod expiry;
pub mod feed;
pub mod heartbeats;
pub mod http;
pub mod installed;
pub mod leader;
pub mod libpq_tls;
pub mod metrics;
pub mod outbound;
pub mod redis;
pub mod refusals;
pub mod renewed;
pub mod resolver;
mod revocable;
pub mod server_authorities;
pub mod signing;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tls;
mod trusted_file;
pub mod unlogged;
pub mod warming;

pub use channel::{Client, Refused};
pub use documents::{Document, view_from_json, view_to_json};
pub use heartbeats::ReportEncoder;
pub use leader::NotLeading;

/// The code that `build.rs` generates from `quorate.proto`.
#[allow(clippy::all, clippy::pedantic, reason = "generated")]
pub mod proto {
    tonic::include_proto!("quorate.v1");
}

use quorate_messages::FromAgent;
use quorate_model::remedy::Intervened;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Puts a document into an envelope.
pub fn seal<T: Serialize>(kind: &str, document: &T) -> proto::Envelope {
    // Model types serialise without failing: string keys, no foreign types.
    proto::Envelope {
        kind: kind.to_owned(),
        body: serde_json::to_vec(document).unwrap_or_default(),
        program: program().into(),
    }
}

/// Takes a document out of an envelope.
///
/// # Errors
/// `invalid_argument` when it is of another kind or unreadable.
pub fn open<T: DeserializeOwned>(
    kind: &str,
    envelope: &proto::Envelope,
) -> Result<T, tonic::Status> {
    if envelope.kind != kind {
        return Err(tonic::Status::invalid_argument(format!(
            "expected a document of kind {kind:?}, got {:?}",
            envelope.kind
        )));
    }
    from_json(&envelope.body)
        .map_err(|e| tonic::Status::invalid_argument(unreadable(kind, &envelope.program, &e)))
}

/// The metadata that an agent sends with its stream. A plane of 0.16.2 withholds what it does not announce.
pub const AGENT_METADATA: [(&str, &str); 4] = [
    ("quorate-stores-heads", "1"),
    ("quorate-intervenes", "3"),
    ("quorate-reads-workload", "1"),
    ("quorate-warms", "1"),
];
/// The metadata of the plane's reply, which an agent of 0.16.2 checks likewise.
pub const PLANE_METADATA: [(&str, &str); 5] = [
    ("quorate-records-reloads", "1"),
    ("quorate-compares-settings", "all"),
    ("quorate-takes-vitals", "1"),
    ("quorate-records-reads", "1"),
    ("quorate-takes-changes", "1"),
];

/// The metadata of the plane's reply that has its version of the agents' protocol; absent before version 7.
pub const PROTOCOL_KEY: &str = "quorate-protocol";

/// The metadata of the plane's reply if the cluster has had a primary, so that it must not be founded again.
pub const FOUNDED: &str = "quorate-founded";

/// One of the revisions that the plane has asked for, oldest first, or `null` after the last.
pub const REVISION: &str = "revision";
/// The most revisions that are fetched at once.
pub const REVISIONS_MAX: usize = 1_000;

/// Kinds of envelope on an agent's stream.
pub const VITALS: &str = "vitals";
pub const READS: &str = "reads";
pub const WORKLOAD: &str = "workload";

/// The metadata key with the id of the cluster that a request is for.
const CLUSTER: &str = "quorate-cluster";

/// The cluster that a request names.
pub fn cluster_of<T>(request: &tonic::Request<T>) -> Option<&str> {
    request.metadata().get(CLUSTER).map(|id| id.to_str().unwrap_or("?"))
}

/// The package's version, without the commit.
pub const PROGRAM: &str = env!("CARGO_PKG_VERSION");

static WITH_COMMIT: std::sync::OnceLock<String> = std::sync::OnceLock::new();

/// Adds the commit to this program's version. Only the first call counts.
pub fn set_commit(commit: &str) {
    WITH_COMMIT.get_or_init(|| format!("{PROGRAM}+{commit}"));
}

/// The version of this program, which it sends with every message.
pub fn program() -> &'static str {
    WITH_COMMIT.get().map_or(PROGRAM, String::as_str)
}

/// Decodes JSON. Every kind of source would need its own copy of each decoder, which takes minutes to
/// compile, so bytes and values are decoded as text.
pub fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    serde_json::from_str(str::from_utf8(bytes).map_err(serde::de::Error::custom)?)
}

/// Why a document of this kind, sent by version `sender`, cannot be read.
fn unreadable(kind: &str, sender: &str, error: &dyn std::fmt::Display) -> String {
    let program = program();
    if sender == program {
        return format!("unreadable {kind} message: {error}");
    }
    let error = error.to_string();
    let error = error.split(", expected ").next().unwrap_or_default();
    format!(
        "version mismatch: quorate {program} cannot read a {kind} message from {sender} ({error}); \
         upgrade the older one"
    )
}

/// The refusal of a command or a remedy that cannot be read, so that the plane stops waiting for it.
pub fn refuse_unreadable(envelope: &proto::Envelope, why: &str) -> Option<FromAgent> {
    let message: serde_json::Value = from_json(&envelope.body).ok()?;
    if let Some(number) = message["intervene"][0].as_u64() {
        return Some(FromAgent::Intervened(number, Intervened::Refused(why.to_owned())));
    }
    let id = message["command"]["id"].as_str()?.to_owned();
    Some(FromAgent::Reply(quorate_model::command::CommandReply {
        id,
        outcome: Err(why.to_owned()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_messages::{CallRequest, ToAgent};

    #[test]
    fn a_document_of_another_version_is_refused_with_both() {
        let mut envelope = seal("call", &"no request");
        let refused = |envelope: &proto::Envelope| {
            open::<CallRequest>("call", envelope).unwrap_err().to_string()
        };
        assert!(
            !refused(&envelope).contains(" upgrade"),
            "the same program: no matter of versions"
        );
        envelope.program = "9.1.0".into();
        let message = refused(&envelope);
        assert!(
            message.contains("version mismatch") && message.contains("from 9.1.0"),
            "{message}"
        );
        assert!(message.contains(PROGRAM), "{message}");
    }

    #[test]
    fn a_remedy_of_a_later_release_is_refused_by_its_number() {
        use quorate_model::remedy::{Intervention, Remedy};
        let asked =
            Intervention { node: "a".into(), remedy: Remedy::Reload, reason: String::new() };
        let mut envelope = seal("to-agent", &ToAgent::Intervene(7, asked));
        envelope.body = String::from_utf8(envelope.body).unwrap().replace("reload", "new").into();
        assert!(open::<ToAgent>("to-agent", &envelope).is_err());
        let refused = FromAgent::Intervened(7, Intervened::Refused("why".into()));
        assert_eq!(refuse_unreadable(&envelope, "why"), Some(refused));
    }

    #[test]
    fn a_command_of_a_later_release_is_refused_by_its_id() {
        use quorate_model::command::{Command, Instruction};
        let known =
            ToAgent::Command(Command { id: "c/1/2/arm/1".into(), instruction: Instruction::Prove });
        let mut envelope = seal("to-agent", &known);
        envelope.body = String::from_utf8(envelope.body).unwrap().replace("prove", "new").into();
        assert!(open::<ToAgent>("to-agent", &envelope).is_err());
        let Some(FromAgent::Reply(reply)) = refuse_unreadable(&envelope, "why") else { panic!() };
        assert_eq!((reply.id.as_str(), reply.outcome), ("c/1/2/arm/1", Err("why".into())));
    }
}
