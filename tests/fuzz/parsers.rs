//! One entry point for each parser of external input, for the fuzzer and the corpus test. Each
//! returns whether the input was accepted. No input may cause a panic, and every error must be
//! printable.

use std::path::Path;

use prost::Message as _;
use quorate_config as config;
use quorate_engine::journal;
use quorate_messages::{CallReply, CallRequest, FromAgent, PeerMessage, PeerReply, ToAgent};
use quorate_sim::scenario;
use quorate_wire as wire;
use quorate_wire::Document as _;
use quorate_wire::proto::Envelope;

const HERE: &str = "input";

/// Parses `cluster.yaml`.
pub fn cluster(text: &str) -> bool {
    let result = config::cluster::parse(Path::new(HERE), text);
    if let Err(problem) = &result {
        assert!(!problem.to_string().is_empty(), "a parse error must have a message");
    }
    result.is_ok()
}

/// Parses `policy.yaml` against the simulator's built-in cluster.
pub fn policy(text: &str) -> bool {
    let Ok(cluster) = config::cluster::parse(Path::new(HERE), scenario::CLUSTER) else {
        return false;
    };
    let result = config::policy::parse(Path::new(HERE), text, &cluster);
    if let Err(problem) = &result {
        assert!(!problem.to_string().is_empty(), "a parse error must have a message");
    }
    result.is_ok()
}

/// Parses a scenario against the simulator's built-in cluster.
pub fn scenario(text: &str) -> bool {
    let Ok(cluster) = config::cluster::parse(Path::new(HERE), scenario::CLUSTER) else {
        return false;
    };
    let result = scenario::parse(Path::new(HERE), text, &cluster);
    if let Err(problem) = &result {
        assert!(!problem.to_string().is_empty(), "a parse error must have a message");
    }
    result.is_ok()
}

/// Parses a journal without replaying it: a fabricated journal may contain an engine state that is
/// unreachable in practice.
pub fn journal(text: &str) -> bool {
    let result = journal::parse(Path::new(HERE), text);
    if let Err(problem) = &result {
        assert!(!problem.to_string().is_empty(), "a parse error must have a message");
    }
    result.is_ok()
}

/// Decodes an envelope, and tries its body as every message type.
pub fn wire(data: &[u8]) -> bool {
    let Ok(envelope) = Envelope::decode(data) else { return false };
    let envelope = |kind: &str| Envelope { kind: kind.into(), ..envelope.clone() };
    let peer = wire::open::<PeerMessage>("peer", &envelope("peer")).is_ok()
        | wire::open::<PeerReply>("peer", &envelope("peer")).is_ok();
    let plane = FromAgent::open(&envelope("from-agent")).is_ok()
        | ToAgent::open(&envelope("to-agent")).is_ok();
    let operator =
        CallRequest::open(&envelope("call")).is_ok() | CallReply::open(&envelope("call")).is_ok();
    peer | plane | operator
}
