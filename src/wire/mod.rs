//! The wire: generated code, envelopes, TLS and identities. No other room sees protobuf.

pub mod changing;
pub mod channel;
pub mod credentials;
pub mod feed;
pub mod message;
mod proving;
pub mod refusals;
pub mod tls;

pub use channel::{Client, Refused};
pub use message::{CallReply, CallRequest, FromAgent, Hello, PeerMessage, PeerReply, ToAgent};

/// What `build.rs` makes of `quorate.proto`.
#[allow(missing_docs, reason = "generated")]
#[allow(clippy::all, clippy::pedantic, reason = "generated")]
pub mod proto {
    tonic::include_proto!("quorate.v1");
}

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Puts a document into an envelope.
pub fn seal<T: Serialize>(kind: &str, document: &T) -> proto::Envelope {
    // Model types serialise without failing: string keys, no foreign types.
    proto::Envelope {
        kind: kind.to_owned(),
        body: serde_json::to_vec(document).unwrap_or_default(),
        program: PROGRAM.into(),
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
    serde_json::from_slice(&envelope.body).map_err(|e| {
        let why = format!("unreadable {kind}: {e}{}", written_by(&envelope.program));
        tonic::Status::invalid_argument(why)
    })
}

/// The version of this program, which stands on all that it sends.
const PROGRAM: &str = env!("CARGO_PKG_VERSION");

/// Behind why a document could not be read, where another version wrote it.
fn written_by(program: &str) -> String {
    match program {
        PROGRAM => String::new(),
        "" => format!("; an older quorate wrote it, and this is {PROGRAM}: upgrade the other end"),
        other => {
            format!("; quorate {other} wrote it, and this is {PROGRAM}: upgrade the older one")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_of_another_version_is_refused_with_both() {
        let mut envelope = seal("call", &"no request");
        let refused = |envelope: &proto::Envelope| {
            open::<CallRequest>("call", envelope).unwrap_err().to_string()
        };
        assert!(!refused(&envelope).contains("upgrade"), "the same program: no matter of versions");
        envelope.program = "9.1.0".into();
        let said = refused(&envelope);
        assert!(said.contains("quorate 9.1.0 wrote it") && said.contains(PROGRAM), "{said}");
    }
}
