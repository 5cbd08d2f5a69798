//! Answers users' requests about one cluster.

use quorate_control::Answer;
use quorate_messages::{CallReply, CallRequest};
use quorate_model::NotDone;
use quorate_model::record::{ChainedRecord, RecordKind};
use quorate_model::view::{ClusterView, Explanation};
use quorate_os as os;

use super::{Caller, Plane, idle};

impl Plane {
    pub(super) fn call(&mut self, who: &str, request: &CallRequest, caller: Caller) {
        if let Some(refusal) = self.outdated_for(who, request) {
            let _ = caller.send(Ok(CallReply::Refused(refusal)));
            return;
        }
        let (answer, decision) = self.controller.request(self.now(), os::wall(), who, request);
        let is_refused =
            request.is_change() && matches!(answer, Answer::Reply(CallReply::Refused(_)));
        if is_refused || matches!(answer, Answer::Denied(_)) {
            self.watch.note_refusal(who, self.last);
        }
        let stored = decision.is_empty() || self.settle(decision);
        if request.is_change() {
            self.idle = idle::Idle::default();
        }
        // The view is published first, so that it already shows what the reply says.
        if request.is_change() || self.news_due.is_some() {
            self.publish();
        }
        let reply = match answer {
            Answer::Denied(why) => Err(why),
            Answer::Permitted => return self.answer(who, request, caller),
            Answer::Reply(reply) if stored || matches!(reply, CallReply::Refused(_)) => Ok(reply),
            Answer::Reply(_) => Ok(CallReply::Refused(NotDone::new("store", self.trouble.clone()))),
        };
        // The caller may have gone.
        let _ = caller.send(reply);
    }

    /// Answers a request that the controller has permitted and left to this loop.
    fn answer(&mut self, who: &str, request: &CallRequest, caller: Caller) {
        let reply = match request {
            CallRequest::View => {
                self.status_requested.notify_one();
                CallReply::View(Box::new(self.full_view()))
            }
            &CallRequest::Audit { first, limit } => {
                return self.audit_log.page(first, limit, |page| _ = caller.send(Ok(page)));
            }
            CallRequest::Export(request) => {
                let reply = |page| _ = caller.send(Ok(page));
                return self.audit_log.export(who.to_owned(), request.clone(), reply);
            }
            CallRequest::History(request) => {
                return self.ask_historian(request.clone(), caller);
            }
            CallRequest::Reload(request) => {
                let from = self.watch.caller.as_ref().map(|(_, from)| *from);
                return self.reloader.ask((who, from), request.clone(), Some(caller));
            }
            CallRequest::TestChannel { channel } => {
                return self.test_channel(who, channel, caller);
            }
            CallRequest::Intervene(asked) => return self.intervene(who, asked, caller),
            CallRequest::AcceptAuditLoss { reason } => self.accept_audit_loss(who, reason),
            CallRequest::Why { within } => {
                let mut explanation = self.controller.engine().explain();
                let since = os::wall().0 - i64::try_from(within.as_millis()).unwrap_or(i64::MAX);
                let lately = |r: &&ChainedRecord| {
                    r.record.wall.0 >= since && r.record.kind() != RecordKind::Command
                };
                explanation.recent = self.audit_log.recent().filter(lately).cloned().collect();
                let ClusterView { state, why, reason, nodes, .. } = self.assess();
                let explanation =
                    Explanation { state, why: why.into(), reason, nodes, ..explanation };
                CallReply::Why(Box::new(explanation))
            }
            CallRequest::Configuration => CallReply::Configuration(Box::new(self.configuration())),
            CallRequest::Settings => {
                CallReply::Settings(quorate_config::drift::settings(self.running().sources.texts()))
            }
            CallRequest::Revision(query) => CallReply::Revision(self.revision(query).map(Box::new)),
            // The controller or the gRPC server answers these.
            CallRequest::Operate(_)
            | CallRequest::Approval(_)
            | CallRequest::Approvals
            | CallRequest::Runbook(_)
            | CallRequest::RunbookSource { .. }
            | CallRequest::Incident(_)
            | CallRequest::Drill(_)
            | CallRequest::RunJob { .. }
            | CallRequest::Relay { .. }
            | CallRequest::Evacuation(_)
            | CallRequest::Simulation
            | CallRequest::DryRun { .. }
            | CallRequest::Verify
            | CallRequest::Backups
            | CallRequest::NodeSettings { .. }
            | CallRequest::Link(_)
            | CallRequest::Inspect(_)
            | CallRequest::CheckSettings(_)
            | CallRequest::CheckUpgrade { .. }
            | CallRequest::AuditHeads { .. }
            | CallRequest::Clusters
            | CallRequest::Regions
            | CallRequest::ReloadClusters(_) => {
                let why = format!("{} cannot be requested in this way", request.describe());
                CallReply::Refused(NotDone::new("plane", why))
            }
        };
        let _ = caller.send(Ok(reply));
    }
}
