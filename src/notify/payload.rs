//! The messages that each kind of receiver expects. Users' text is never interpreted as markup.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate_model::notification::Severity;
use ring::hmac;
use serde_json::{Value, json};

use crate::event::Event;

/// PagerDuty's limit on `summary`.
const PAGERDUTY_SUMMARY_MAX: usize = 1_024;
/// Slack recommends at most 4,000 characters, and escaping adds some.
const SLACK_TEXT_MAX: usize = 3_000;
const SUBJECT_MAX: usize = 160;
/// The length that every collector should accept over UDP (RFC 5426).
pub(super) const DATAGRAM_MAX: usize = 2_048;

/// At most `limit` bytes of the text, with an ellipsis if some are left out.
pub(super) fn truncated(text: &str, limit: usize) -> String {
    match text.len() <= limit {
        true => text.to_owned(),
        false => format!("{}…", &text[..text.floor_char_boundary(limit - '…'.len_utf8())]),
    }
}

/// The event in one line, such as `[CRITICAL] orders: inc-3 opened: …`.
pub(super) fn headline(event: &Event) -> String {
    let label =
        if event.resolved { "RESOLVED".into() } else { event.severity.word().to_uppercase() };
    let drill = if event.drill { "[DRILL] " } else { "" };
    let simulated = if event.simulated { "[SIMULATED] " } else { "" };
    format!("{drill}{simulated}[{label}] {}: {}", event.cluster, event.summary)
}

/// The `webhook-signature` header of the Standard Webhooks specification.
pub(super) fn signature(key: &str, id: &str, timestamp: i64, body: &str) -> Result<String, String> {
    let key = match key.strip_prefix("whsec_") {
        Some(encoded) => BASE64_STANDARD
            .decode(encoded)
            .map_err(|_| "the signing key begins with whsec_, but the rest is not base64")?,
        None => key.as_bytes().to_vec(),
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
    let tag = hmac::sign(&key, format!("{id}.{timestamp}.{body}").as_bytes());
    Ok(format!("v1,{}", BASE64_STANDARD.encode(tag)))
}

pub(super) fn slack(event: &Event) -> Value {
    let text = truncated(&headline(event), SLACK_TEXT_MAX);
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    // Mattermost and Rocket.Chat ignore `mrkdwn`, and would find mentions and links in the text.
    let text = text.replace('@', "@\u{200b}").replace("](", "]\u{200b}(");
    json!({"text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false})
}

pub(super) fn pagerduty(event: &Event, routing_key: &str) -> Value {
    let key = event.key.as_ref().unwrap_or(&event.id);
    if event.resolved {
        return json!({"routing_key": routing_key, "event_action": "resolve", "dedup_key": key});
    }
    json!({
        "routing_key": routing_key,
        "event_action": "trigger",
        "dedup_key": key,
        "client": "quorate",
        "payload": {
            "summary": truncated(&headline(event), PAGERDUTY_SUMMARY_MAX),
            "source": event.cluster,
            "severity": event.severity,
            "timestamp": event.timestamp,
            "class": event.kind,
            "custom_details": event,
        },
    })
}

/// The subject and the plain-text body.
pub(super) fn mail(event: &Event) -> (String, String) {
    let incident =
        event.incident.as_ref().map(|id| format!("Incident: {id}\n")).unwrap_or_default();
    let body = format!(
        "{}\n\nEvent:    {}\nTime:     {}\n{incident}Id:       {}\n",
        headline(event),
        event.kind.word(),
        event.timestamp,
        event.id
    );
    // A mail client would decode an RFC 2047 word that a user wrote.
    (truncated(&headline(event), SUBJECT_MAX).replace("=?", "= ?"), body)
}

/// An RFC 5424 message. A forwarded audit record is sent as JSON.
pub(super) fn syslog(event: &Event, facility: u64, host: &str) -> String {
    let severity = match event.severity {
        Severity::Critical => 2,
        Severity::Warning => 4,
        Severity::Info => 6,
    };
    let text = if event.record.is_some() { json!(event).to_string() } else { headline(event) };
    let priority = facility * 8 + severity;
    let kind = event.kind.word();
    format!("<{priority}>1 {} {host} quorate - {kind} - {text}", event.timestamp)
}
