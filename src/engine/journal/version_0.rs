//! Reading journal lines that commit f6a8d8f wrote (format version 0).
//!
//! Like version 1, it did not record its version, and one journal can hold both. So a line is
//! converted only if it does not parse as it is.

use serde_json::{Value, json};

/// Rewrites a version 0 line as version 1.
pub(crate) fn migrate(line: &mut Value) {
    if let Some(engine) = line.get_mut("checkpoint").and_then(Value::as_object_mut) {
        let added = [
            ("stalled", json!(false)),
            ("refused_in_a_row", json!(0)),
            ("verify_asked", json!("")),
            ("epoch_since", engine.get("started").cloned().unwrap_or_default()),
            ("last_doubt", json!(quorate_model::loss::DurabilityWarning::default())),
            ("stalemate", json!(crate::planning::stalemate::Stalemate::default())),
            ("withheld", json!({})),
        ];
        for (key, value) in added {
            engine.entry(key).or_insert(value);
        }
        let nodes = engine.get_mut("nodes").and_then(Value::as_object_mut);
        for node in nodes.into_iter().flatten().filter_map(|(_, node)| node.as_object_mut()) {
            node.entry("fit").or_insert(json!(false));
            node.get_mut("report").into_iter().for_each(migrate_report);
        }
    }
    line.pointer_mut("/input/input/report").into_iter().for_each(migrate_report);
}

/// A release was the pair `[epoch, holder]`. Assuming that the epoch was written in is the cautious
/// choice.
fn migrate_report(report: &mut Value) {
    let releases = report.pointer_mut("/vote/releases").and_then(Value::as_array_mut);
    for release in releases.into_iter().flatten().filter(|release| release.is_array()) {
        *release = json!({"epoch": release[0], "holder": release[1], "promoted": true});
    }
}
