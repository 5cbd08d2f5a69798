//! Approvals as the console and the command line show them.

use quorate_model::approval::{ApprovalsView, Change, Remark, RequestView};
use quorate_model::plan::{Candidate, Check, Plan};
use quorate_model::view::ClusterView;
use quorate_model::wording::CheckName;
use quorate_model::{NodeId, Span};

use crate::Controller;

impl Controller {
    pub(super) fn approvals_view(&self) -> ApprovalsView {
        let rbac = self.allowlist.rbac();
        let differs = |theirs: &str| theirs != self.allowlist.workflow_digest();
        let nodes = self.engine.view().nodes.iter();
        ApprovalsView {
            configured: rbac.workflows().next().is_some(),
            request: self.request_view(),
            commands: if self.runs.any_open() {
                self.runs.pending_commands(self.rights(), self.engine.view().made)
            } else {
                vec![]
            },
            reviews: self.approvals.reviews.clone(),
            history: self.approvals.history.clone(),
            break_glass: self.allowlist.signers(&rbac.break_glass).map(str::to_owned).collect(),
            mismatched: nodes
                .filter(|node| node.report.as_ref().is_some_and(|r| differs(&r.workflows)))
                .map(|node| node.node.clone())
                .collect(),
        }
    }

    fn request_view(&self) -> Option<RequestView> {
        let view = self.engine.view();
        let open = self.approvals.open.as_ref()?;
        let plan = view.plan.as_ref()?;
        let workflow = self.workflow();
        let counting = self.counting(&open.plan, None, view.made);
        let approvals = open.given.iter().filter(|(approval, _)| counting.contains(&approval));
        let demoted = plan.demoted().map_or("", NodeId::as_str);
        let mut possible = self.engine.would_execute(&open.plan, demoted);
        if workflow.is_some() && plan.kind.is_planned() {
            possible = possible.and_then(|()| self.engine.check_window());
        }
        Some(RequestView {
            plan: open.plan.clone(),
            workflow: workflow.map(|workflow| workflow.name.to_owned()),
            required: workflow.map_or(0, |workflow| workflow.required),
            requested_by: open.requester.clone(),
            reason: open.reason.clone(),
            expires: match workflow {
                Some(workflow) => plan.made + workflow.timeout,
                None => view.made + self.engine.plan_time_left().unwrap_or(Span::ZERO),
            },
            approvals: approvals
                .map(|(a, at)| Remark { by: a.by.clone(), at: *at, text: a.reason.clone() })
                .collect(),
            eligible: workflow.map(|workflow| self.eligible(workflow)).unwrap_or_default(),
            changes: changes(plan, view),
            blocked: possible.err().map(|refusal| refusal.why.summary()),
            replaces: open.replaces.clone(),
        })
    }
}

/// The target's checks that pass or fail differently than in the plan, and its lag if that differs.
fn changes(plan: &Plan, view: &ClusterView) -> Vec<Change> {
    let target = &plan.to.node;
    let checks = |all: &'_ [Candidate]| -> Vec<Check> {
        all.iter().filter(|c| c.node == *target).flat_map(|c| c.checks.clone()).collect()
    };
    let before = checks(&plan.candidates);
    let changed = |now: Check| {
        let then = before.iter().find(|then| then.name == now.name);
        let differs = match then {
            Some(then) if now.name == CheckName::Lag => then.value != now.value,
            Some(then) => then.passed != now.passed,
            None => !now.passed,
        };
        differs.then(|| Change {
            what: format!("{target} {}", now.name),
            then: then.map_or_else(|| "passed".into(), |then| then.value.to_string()),
            now: now.value.to_string(),
            passes: now.passed,
        })
    };
    checks(&view.outlook.candidates).into_iter().filter_map(changed).collect()
}
