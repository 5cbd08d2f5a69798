//! Routes records without delivering them, for the tests of this crate and of the simulator.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "only tests run this")]

use std::path::Path;

use quorate_config::notifications::{Channel, Notifications};
use quorate_model::record::Record;
use serde_json::{Value, json};

use crate::event::Context;

pub(crate) fn channels(directory: &Path, entries: &[&str]) -> Result<Vec<Channel>, String> {
    let text = format!("channels:\n  - {}\n", entries.join("\n  - "));
    let parsed = Notifications::parse(&directory.join("notifications.yaml"), &text);
    parsed.map(|file| file.channels).map_err(|problem| problem.to_string())
}

/// The events that a channel, given as YAML, receives for these records.
pub fn routed<'a>(entry: &str, records: impl Iterator<Item = &'a Record>) -> Vec<Value> {
    let (channel, mut context) =
        (&channels(Path::new(""), &[entry]).unwrap()[0], Context::default());
    let chained = records.zip(1..).map(|(record, n)| quorate_audit::seal(n, "", record.clone()));
    chained.filter_map(|record| context.read(&record, channel)).map(|event| json!(event)).collect()
}
