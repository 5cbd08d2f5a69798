//! The main loop's part in having the audit log witnessed: it signs heads, sends them to the agents
//! and records conflicts. The decisions are in [`Witnesses`](crate::witnesses::Witnesses).

use quorate_messages::{CallReply, ToAgent};
use quorate_model::seal::{Head, Statement};
use quorate_model::text::visible;
use quorate_model::{Digest, NodeId, NotDone, rules};
use quorate_os as os;

use super::Plane;

impl Plane {
    /// Asks an agent that has just connected for its newest head.
    pub(super) fn ask_for_head(&mut self, node: NodeId) {
        if let Some(agent) = self.agents.get(&node) {
            let _ = agent.try_send(ToAgent::AuditHead(None));
        }
        self.audit_log.witnesses().connected(node);
    }

    pub(super) fn compare_head(&mut self, node: &NodeId, head: Option<Head>) {
        let number = head.as_ref().map_or(0, |head| head.number);
        // An unreadable record is not the witnessed one either.
        let logged = self.store.records(number, 1).unwrap_or_default();
        let logged = logged.iter().find(|r| r.number == number).map(|r| r.hash.as_str());
        let count = self.audit_log.count();
        let data = serde_json::json!({ "head": head });
        let conflict = self.audit_log.witnesses().reported(node, head, logged, count);
        if let Some(why) = conflict {
            self.note(rules::AUDIT_CONFLICT, "plane", why, data);
        }
    }

    /// Checks the newest head, and signs it for the agents that do not have it. Called once a second.
    pub(super) fn send_heads(&mut self) {
        let head = self.audit_log.head();
        let due = self.audit_log.witnesses().due(head.number);
        if !due.is_empty() || !self.idle.skips_head_check() {
            self.audit_log.check_head(self.store.local());
        }
        let mut signed = None;
        for (node, accepted_loss) in due {
            let cluster = self.config.cluster.cluster_id.clone();
            let head = head.clone();
            signed.take_if(|(words, _)| *words != accepted_loss);
            let (_, seal) = signed.get_or_insert_with(|| {
                let at = os::wall();
                let words = accepted_loss.clone();
                let statement = Statement { cluster, at, head, accepted_loss, export: None };
                (words, self.credentials.seal(&statement))
            });
            let seal =
                seal.as_ref().inspect_err(|why| tracing::error!("cannot sign a head: {why}"));
            let sent = seal.ok().zip(self.agents.get(&node)).is_some_and(|(seal, agent)| {
                agent.try_send(ToAgent::AuditHead(Some(Box::new(seal.clone())))).is_ok()
            });
            if !sent {
                self.audit_log.witnesses().not_sent(&node);
            }
        }
    }

    /// Accepts that the log no longer contains the heads that the agents have.
    pub(super) fn accept_audit_loss(&mut self, who: &str, reason: &str) -> CallReply {
        let Some(conflict) = self.audit_log.witnesses().conflict().map(ToOwned::to_owned) else {
            let why = "no agent has a head that the audit log lacks";
            return CallReply::Refused(NotDone::new("audit", why));
        };
        let words = format!("{who} accepted the loss of audit records: {}", visible(reason));
        let data = serde_json::json!({ "conflict": conflict, "reason": reason });
        if !self.note(rules::AUDIT_LOSS_ACCEPTED, who, words.clone(), data) {
            return CallReply::Refused(NotDone::new("store", self.trouble.clone()));
        }
        self.audit_log.witnesses().accept(&words);
        self.publish();
        CallReply::Accepted { plan: Digest::new("") }
    }

    fn note(&mut self, rule: u16, actor: &str, text: String, data: serde_json::Value) -> bool {
        let decision = self.controller.note(self.now(), os::wall(), rule, actor, text, data);
        self.settle(decision)
    }
}
