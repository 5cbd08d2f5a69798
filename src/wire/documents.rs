//! The envelopes of the large messages.
//!
//! `seal` and `open` are generic, so each crate that calls them compiles its own copy of serde's code for the type. That takes
//! minutes for a cluster view. [`Document`] is not generic, and so these are compiled here, once.

use quorate_messages::{CallReply, CallRequest, FromAgent, ToAgent};
use quorate_model::view::ClusterView;

use crate::proto::Envelope;

/// A message that always travels in the same kind of envelope.
pub trait Document: Sized {
    fn seal(&self) -> Envelope;
    fn open(envelope: &Envelope) -> Result<Self, tonic::Status>;
}

macro_rules! documents {
    ($($document:ty => $kind:literal,)*) => {$(
        impl Document for $document {
            #[inline(never)]
            fn seal(&self) -> Envelope {
                crate::seal($kind, self)
            }

            #[inline(never)]
            fn open(envelope: &Envelope) -> Result<Self, tonic::Status> {
                crate::open($kind, envelope)
            }
        }
    )*};
}

documents! {
    CallRequest => "call",
    CallReply => "call",
    FromAgent => "from-agent",
    ToAgent => "to-agent",
}

#[inline(never)]
pub fn view_to_json(view: &ClusterView) -> Vec<u8> {
    serde_json::to_vec(view).unwrap_or_default()
}

#[inline(never)]
pub fn view_from_json(json: &[u8]) -> serde_json::Result<ClusterView> {
    crate::from_json(json)
}
