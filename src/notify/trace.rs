//! A role change as an OpenTelemetry trace, in OTLP's binary encoding. The messages have only the fields that
//! quorate sets, and a `oneof` appears as the one member in use.

use prost::Message;
use quorate_model::record::Record;
use quorate_model::text::visible;
use quorate_model::view::{StepState, StepView};
use quorate_model::{WallTime, rules};
use serde::Deserialize as _;
use sha2::{Digest as _, Sha256};

use crate::event::Event;

const KIND_INTERNAL: i32 = 1;
const STATUS_OK: i32 = 1;
const STATUS_ERROR: i32 = 2;

macro_rules! messages {
    ($($name:ident { $($field:ident: $type:ty = $how:tt,)* })*) => {
        $(#[derive(Clone, PartialEq, Message)] struct $name { $(#[prost $how] $field: $type,)* })*
    };
}

messages! {
    Export { resource_spans: ResourceSpans = (message, required, tag = "1"), }
    ResourceSpans {
        resource: Resource = (message, required, tag = "1"),
        scope_spans: ScopeSpans = (message, required, tag = "2"),
    }
    Resource { attributes: Vec<KeyValue> = (message, repeated, tag = "1"), }
    ScopeSpans { spans: Vec<Span> = (message, repeated, tag = "2"), }
    Span {
        trace_id: Vec<u8> = (bytes = "vec", tag = "1"),
        id: Vec<u8> = (bytes = "vec", tag = "2"),
        parent_id: Vec<u8> = (bytes = "vec", tag = "4"),
        name: String = (string, tag = "5"),
        kind: i32 = (int32, tag = "6"),
        start_ns: u64 = (fixed64, tag = "7"),
        end_ns: u64 = (fixed64, tag = "8"),
        attributes: Vec<KeyValue> = (message, repeated, tag = "9"),
        status: Status = (message, required, tag = "15"),
    }
    Status { code: i32 = (int32, tag = "3"), }
    KeyValue { key: String = (string, tag = "1"), value: Text = (message, required, tag = "2"), }
    Text { text: String = (string, required, tag = "1"), }
}

#[derive(Clone, PartialEq, Message)]
struct ExportResponse {
    #[prost(message, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_spans: i64,
    #[prost(string, tag = "2")]
    error_message: String,
}

/// What a receiver has rejected, although it answered with success.
pub(super) fn rejection(answer: &[u8]) -> Option<String> {
    use quorate_model::text::{shortened, visible};
    let partial = ExportResponse::decode(answer).ok()?.partial_success?;
    let why = shortened(&visible(&partial.error_message), 200);
    (partial.rejected_spans > 0)
        .then(|| format!("the receiver rejected {} of the spans: {why}", partial.rejected_spans))
}

fn attributes<const N: usize>(pairs: [(&str, &str); N]) -> Vec<KeyValue> {
    pairs
        .map(|(key, text)| KeyValue { key: key.into(), value: Text { text: visible(text).into() } })
        .into()
}

/// The record that ended a role change, and what earlier ones said about it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Trace {
    pub(super) name: &'static str,
    /// `None` if the channel did not see it begin.
    pub(super) began: Option<WallTime>,
    pub(super) outcome: Record,
}

/// The ids derive from the event's, so a repeated delivery has the same. A test is a single span at `now`.
pub(super) fn encode(event: &Event, now: WallTime) -> Vec<u8> {
    let id = |part: usize| Sha256::digest(format!("{} {part}", event.id));
    let nanos = |time: WallTime| time.0.unsigned_abs() * 1_000_000;
    let status = |is_ok| Status { code: if is_ok { STATUS_OK } else { STATUS_ERROR } };
    let mut root = Span {
        trace_id: id(0)[8..24].into(),
        id: id(0)[..8].into(),
        name: "test".into(),
        kind: KIND_INTERNAL,
        start_ns: nanos(now),
        end_ns: nanos(now),
        attributes: attributes([
            ("quorate.result", &event.summary),
            ("quorate.audit_id", &event.id),
        ]),
        ..Span::default()
    };
    let mut spans = vec![];
    if let Some(Trace { name, began, outcome }) = &event.trace {
        let steps = Vec::<StepView>::deserialize(&outcome.data["steps"]).unwrap_or_default();
        let steps = steps.iter().filter_map(|step| Some((step, step.took?.0)));
        let total = steps.clone().map(|(_, took)| took).sum();
        root.start_ns = began.map_or(nanos(outcome.wall).saturating_sub(total), nanos);
        let mut at = root.start_ns;
        // Each step begins when the one before it ends.
        for (number, (step, took)) in (1..).zip(steps) {
            spans.push(Span {
                id: id(number)[..8].into(),
                parent_id: root.id.clone(),
                name: step.kind.word().into(),
                start_ns: at,
                end_ns: at + took,
                attributes: attributes([
                    ("quorate.node", step.node.as_str()),
                    ("quorate.result", &step.found),
                ]),
                status: status(step.state == StepState::Done),
                ..root.clone()
            });
            at += took;
        }
        (root.name, root.end_ns) = ((*name).into(), at.max(nanos(outcome.wall)));
        if outcome.rule != rules::ROLE_TAKEN {
            root.status = status(outcome.rule == rules::VERIFIED);
        }
    }
    spans.insert(0, root);
    let attributes = attributes([
        ("service.name", "quorate"),
        ("service.version", env!("CARGO_PKG_VERSION")),
        ("quorate.cluster", event.cluster.as_str()),
        ("quorate.drill", &(event.drill || event.simulated).to_string()),
    ]);
    let resource_spans =
        ResourceSpans { resource: Resource { attributes }, scope_spans: ScopeSpans { spans } };
    Export { resource_spans }.encode_to_vec()
}
