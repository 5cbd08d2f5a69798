//! Notification channels and their failed deliveries, as text.

use quorate_model::WallTime;
use quorate_model::notification::{ChannelStatus, FailedDelivery};
use quorate_model::text::counted;

/// What to show if there are no channels.
pub const NONE: &str =
    "No channel is configured. Add notifications.yaml beside plane.yaml, and run `quorate reload`.";

/// The headings of [`row`].
pub const COLUMNS: [&str; 7] =
    ["CHANNEL", "KIND", "STATE", "BEHIND", "SENT", "LAST SENT", "RETRY AT"];

/// One channel in a table.
pub fn row(channel: &ChannelStatus) -> [String; 7] {
    let time = |at: Option<WallTime>| at.map_or("-".into(), |at| format!("{:.8}Z", at.clock()));
    [
        channel.name.clone(),
        channel.kind.clone(),
        channel.state.word(),
        channel.behind.to_string(),
        channel.delivered.to_string(),
        time(channel.last_delivery),
        time(channel.next_attempt),
    ]
}

/// The failed deliveries of all channels, newest first.
pub fn failures(channels: &[ChannelStatus]) -> Vec<(WallTime, String)> {
    let of = |channel: &ChannelStatus| {
        let line = |failed: &FailedDelivery| (failed.at, failure(channel, failed));
        channel.failures.iter().map(line).collect::<Vec<_>>()
    };
    let mut all: Vec<_> = channels.iter().flat_map(of).collect();
    all.sort_by_key(|(at, _)| std::cmp::Reverse(*at));
    all
}

fn failure(channel: &ChannelStatus, failed: &FailedDelivery) -> String {
    let FailedDelivery { record, event, attempts, error, .. } = failed;
    let attempts = counted(*attempts as usize, "attempt");
    let then = match *record {
        0 => return format!("{}: {event}: {error} ({attempts})", channel.name),
        _ if failed.skipped => "skipped",
        _ if *record > channel.cursor => "retrying",
        _ => "delivered later",
    };
    format!("{}: {event}, record {record}: {error} ({attempts}, {then})", channel.name)
}
