//! Gives a refusal on data residency grounds an audit record of its own, which a compliance team can
//! subscribe to.

use quorate_model::flows::Survey;
use quorate_model::plan::{Candidate, Check};
use quorate_model::wording::{CheckName, Refusal};
use quorate_model::{NotDone, rules};

use crate::{Controller, Transaction};

fn is_residency(check: &Check) -> bool {
    check.name == CheckName::Residency
}

/// The failed check of a candidate that only residency rules out.
pub(super) fn blocking(table: &[Candidate]) -> Option<&Check> {
    let only = table.iter().filter(|candidate| candidate.failing().all(is_residency));
    only.flat_map(Candidate::failing).next()
}

/// The residency check behind a refused request, if there is one.
pub(super) fn refusing(refusal: &NotDone) -> Option<&Check> {
    match refusal.reason.as_deref() {
        Some(Refusal::NoCandidate { table }) => blocking(table),
        _ => refusal.failing.iter().find(|check| is_residency(check)),
    }
}

impl Controller {
    pub(super) fn record_residency(
        &self,
        transaction: &mut Transaction,
        who: &str,
        check: Option<&Check>,
    ) {
        if let Some(check @ Check { value, limit, .. }) = check {
            let text = format!(
                "data residency blocked a role change for {who}: {value} (allowed: {limit})"
            );
            let rule = (rules::RESIDENCY_REFUSED, "residency");
            self.record(transaction, rule, who, text, serde_json::json!({ "check": check }));
        }
    }

    /// What is known about the copies of the data.
    pub fn survey(&self) -> Survey<'_> {
        let Self { engine, links, .. } = self;
        Survey { cluster: engine.cluster(), policy: engine.policy(), view: engine.view(), links }
    }
}
