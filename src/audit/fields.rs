//! The fields that an export shows for each record, derived from the record and from earlier ones
//! about the same plan. A field that the log does not hold is `null`.

use quorate_model::history::RoleChange;
use quorate_model::record::RecordKind;
use quorate_model::text::visible;
use quorate_model::view::Outcome;
use quorate_model::{NodeId, Span, WallTime, rules};
use serde::Serialize;

use crate::stored::{Contents, Stored};

/// The first line of a CSV export.
pub(super) const CSV_HEADER: &str = "audit_id,timestamp,operation,cluster_id,initiated_by,role,\
    source_node,target_node,reason,approval_required,approved_by,approved_at,success,duration_ms,\
    actions_executed,resource,region,ip_address,confidence,manifest_hash,signature,number,rule,\
    text,hash,checksum";

/// The id of a record in exports, such as `audit-orders-20260312-031246-1204`.
pub fn audit_id(cluster: &str, wall: WallTime, number: u64) -> String {
    id_at(cluster, &wall.rfc3339(), number)
}

fn id_at(cluster: &str, timestamp: &str, number: u64) -> String {
    let mut digits = timestamp.chars().filter(char::is_ascii_digit);
    let date: String = digits.by_ref().take(8).collect();
    let time: String = digits.take(6).collect();
    format!("audit-{cluster}-{date}-{time}-{number}")
}

/// The record number in an [`audit_id`].
pub fn number_in(id: &str) -> Option<u64> {
    id.strip_prefix("audit-")?.rsplit_once('-')?.1.parse().ok()
}

#[derive(Serialize)]
pub(super) struct Fields<'a> {
    audit_id: String,
    timestamp: String,
    operation: &'a str,
    cluster_id: &'a str,
    initiated_by: &'a str,
    role: Option<String>,
    source_node: Option<&'a NodeId>,
    target_node: Option<&'a NodeId>,
    reason: Option<&'a str>,
    approval: Option<Approval<'a>>,
    result: Option<OperationResult>,
    resource: Option<String>,
    region: Option<String>,
    ip_address: Option<String>,
    confidence: Option<u64>,
    manifest_hash: Option<String>,
    signature: Option<String>,
}

#[derive(Serialize)]
struct Approval<'a> {
    required: bool,
    approved_by: &'a [String],
    approved_at: Option<String>,
}

#[derive(Serialize)]
struct OperationResult {
    success: bool,
    duration_ms: Option<u64>,
    actions_executed: usize,
}

#[derive(serde::Deserialize)]
struct Signed {
    signature: Option<String>,
    approval: Option<Box<Signed>>,
}

impl<'a> Fields<'a> {
    pub(super) fn of(number: u64, record: &'a Contents<'_>, plan: Option<&'a RoleChange>) -> Self {
        let timestamp = record.wall.rfc3339();
        let ended = plan.filter(|_| record.kind() == RecordKind::Outcome);
        let refused = OperationResult { success: false, duration_ms: None, actions_executed: 0 };
        let result = ended.map(|plan| OperationResult {
            success: plan.outcome == Some(Outcome::Verified),
            duration_ms: plan.outage.map(Span::as_millis),
            actions_executed: plan.steps_done,
        });
        let signed = matches!(record.rule, rules::EXECUTED | rules::APPROVED);
        let signed = signed.then(|| record.evidence::<Signed>()).flatten();
        let (operation, initiated_by) = record.operation(plan);
        let origin =
            ended.map_or_else(|| record.origin(), |plan| plan.origin.clone()).unwrap_or_default();
        Self {
            audit_id: id_at(&record.cluster, &timestamp, number),
            timestamp,
            operation,
            cluster_id: &record.cluster,
            initiated_by,
            role: origin
                .role
                .or_else(|| (record.actor == "plane" && ended.is_none()).then(|| "plane".into())),
            source_node: plan.and_then(|plan| plan.from.as_ref()),
            target_node: plan.map(|plan| &plan.to),
            reason: plan.map(|plan| plan.reason.as_str()),
            approval: plan.map(|plan| Approval {
                required: plan.approval_required,
                approved_by: &plan.approved_by,
                approved_at: plan.approved_at.map(WallTime::rfc3339),
            }),
            result: result.or((record.rule == rules::REQUEST_REFUSED).then_some(refused)),
            resource: plan.map(|plan| format!("plan {}", plan.plan.short())),
            region: origin.region,
            ip_address: origin.address,
            confidence: ended.and_then(|plan| plan.confidence),
            manifest_hash: plan.map(|plan| format!("sha256:{}", plan.plan.as_str())),
            signature: signed.and_then(|s| s.signature.or_else(|| s.approval?.signature)),
        }
    }

    /// Appends the cells of [`CSV_HEADER`], without the checksum.
    pub(super) fn write_csv(&self, stored: &Stored<'_>, record: &Contents<'_>, row: &mut String) {
        fn text(value: Option<impl ToString>) -> String {
            value.map(|value| value.to_string()).unwrap_or_default()
        }
        let approval = self.approval.as_ref();
        let result = self.result.as_ref();
        let cells: [&str; 25] = [
            &self.audit_id,
            &self.timestamp,
            self.operation,
            self.cluster_id,
            self.initiated_by,
            self.role.as_deref().unwrap_or_default(),
            self.source_node.map_or("", NodeId::as_str),
            self.target_node.map_or("", NodeId::as_str),
            self.reason.unwrap_or_default(),
            &text(approval.map(|approval| approval.required)),
            &text(approval.map(|approval| approval.approved_by.join("; "))),
            approval.and_then(|approval| approval.approved_at.as_deref()).unwrap_or_default(),
            &text(result.map(|result| result.success)),
            &text(result.and_then(|result| result.duration_ms)),
            &text(result.map(|result| result.actions_executed)),
            self.resource.as_deref().unwrap_or_default(),
            self.region.as_deref().unwrap_or_default(),
            self.ip_address.as_deref().unwrap_or_default(),
            &text(self.confidence),
            self.manifest_hash.as_deref().unwrap_or_default(),
            self.signature.as_deref().unwrap_or_default(),
            &stored.number.to_string(),
            &record.rule.to_string(),
            &record.text,
            stored.hash,
        ];
        for (column, cell) in cells.into_iter().enumerate() {
            if column > 0 {
                row.push(',');
            }
            write_cell(cell, row);
        }
    }
}

/// Appends a cell on one line. An apostrophe keeps a spreadsheet from running it as a formula, also
/// where semicolons separate cells.
fn write_cell(cell: &str, row: &mut String) {
    let is_formula =
        |text: &str| text.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']);
    let cell = visible(cell);
    let quoted = cell.contains([',', '"', ';']);
    row.extend(quoted.then_some('"'));
    for (at, part) in cell.split(';').enumerate() {
        row.extend((at > 0).then_some(';'));
        row.extend(is_formula(part).then_some('\''));
        if quoted { row.push_str(&part.replace('"', "\"\"")) } else { row.push_str(part) }
    }
    row.extend(quoted.then_some('"'));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_stays_text_on_one_line() {
        for (cell, written) in [
            ("plain", "plain"),
            ("=1+1", "'=1+1"),
            (" @SUM(A1)", "' @SUM(A1)"),
            ("-2,\"x\"", "\"'-2,\"\"x\"\"\""),
            ("a;+cmd", "\"a;'+cmd\""),
            ("\t=1\r\n=2", "\\t=1\\r\\n=2"),
        ] {
            let mut row = String::new();
            write_cell(cell, &mut row);
            assert_eq!(row, written);
        }
    }

    #[test]
    fn an_id_names_its_record() {
        let id = audit_id("pay-ledger", WallTime(1_773_285_166_131), 1204);
        assert_eq!(id, "audit-pay-ledger-20260312-031246-1204");
        assert_eq!((number_in(&id), number_in("1204")), (Some(1204), None));
    }
}
