//! The main loop's part in incidents: it lets the controller observe, hands the journal to the
//! recorder, and passes questions about the past to the historian.

use quorate_messages::{CallReply, HistoryRequest};
use quorate_model::history::{Configuration, RoleHolder, WorkflowSummary};
use quorate_model::incident::Incident;
use quorate_model::permission::Privilege;
use quorate_model::state::Phase;
use quorate_model::view::ClusterView;
use quorate_os as os;

use super::{Caller, Plane};

impl Plane {
    /// Shows the controller the records that were stored since the last call.
    pub(super) fn observe(&mut self, view: &ClusterView) {
        // A store that was rolled back may have fewer records than were observed.
        let seen = self.controller.observed().unwrap_or(0).min(self.audit_log.count());
        let records: Vec<_> =
            self.audit_log.recent().filter(|r| r.number > seen).cloned().collect();
        let now = self.now();
        let decision = self.controller.observe(view, now, os::wall(), &records);
        if !decision.is_empty() {
            self.settle(decision);
        }
        self.recorder.sample(
            self.store.local(),
            (view, self.audit_log.count()),
            self.open_incident(),
        );
        let steady = view.phase.phase == Phase::Steady;
        if steady && now.since(self.checkpointed) >= self.idle.checkpoint_interval() {
            // A checkpoint ends a block anyway.
            self.flush_journal(now);
            self.checkpointed = now;
            self.controller.checkpoint_journal();
        }
    }

    /// Hands over journal lines that have been stored.
    pub(super) fn record_journal(&mut self, lines: &[String]) {
        self.recorder.record(self.store.local(), lines, self.open_incident());
    }

    fn open_incident(&self) -> Option<u64> {
        Incident::number_of(&self.controller.open_incident()?.id)
    }

    pub(super) fn ask_historian(&self, request: HistoryRequest, caller: Caller) {
        if let HistoryRequest::Charts { incident: None, .. } = request {
            let _ = caller
                .send(Ok(CallReply::Journal { lines: self.recorder.recent_samples(), next: None }));
            return;
        }
        let open = self.controller.open_incident().cloned();
        let budget = self.running().notifications.error_budget;
        self.historian.ask(request, open, move |mut reply| {
            if let CallReply::History(history) = &mut reply
                && let Some(overview) = &mut history.overview
            {
                overview.objective_ppm =
                    budget.map(|budget| (budget.availability * 1e4).round() as u32);
            }
            let _ = caller.send(Ok(reply));
        });
    }

    pub(super) fn configuration(&mut self) -> Configuration {
        let setup = &self.running().setup;
        let (list, rbac) = (&setup.allowlist, setup.allowlist.rbac());
        let holder = |name: &str| {
            let granted = Privilege::ALL.iter().filter(|privilege| list.may(name, **privilege));
            RoleHolder {
                name: name.to_owned(),
                roles: list.roles(name).map(ToOwned::to_owned).collect(),
                permissions: granted.map(|privilege| privilege.word().to_owned()).collect(),
                approval_key: list.approval_key(name).map(hex::encode),
            }
        };
        let workflows =
            rbac.workflows().chain(&rbac.policy_change).map(|workflow| WorkflowSummary {
                name: workflow.name.to_owned(),
                required_approvers: workflow.required,
                allowed_roles: workflow.roles.iter().cloned().collect(),
                timeout_sec: workflow.timeout.as_millis() / 1_000,
            });
        Configuration {
            cluster: setup.cluster.clone(),
            policy: setup.policy.clone(),
            keys: self.key_ages(),
            flows: self.controller.survey().flows(),
            identities: list.users().map(holder).collect(),
            workflows: workflows.collect(),
            break_glass_roles: rbac.break_glass.iter().cloned().collect(),
        }
    }
}
