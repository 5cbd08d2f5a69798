//! Changes inside a server, such as terminating a session. The request is stored before the agent gets it, and is never
//! sent twice.

use std::collections::BTreeMap;

use quorate_messages::{CallReply, ToAgent};
use quorate_model::remedy::{Intervened, Intervention, Remedy};
use quorate_model::text::{TEXT_MAX, shortened, visible};
use quorate_model::{NodeId, Span, Timestamp, rules};
use quorate_os as os;
use serde_json::json;

use super::{Caller, Plane};

/// Shorter than a call's timeout, so that the operator is told what was recorded.
const ANSWER_MAX: Span = Span::secs(4);

#[derive(Default)]
pub(super) struct Interventions {
    /// By the number of the request's audit record.
    pending: BTreeMap<u64, Pending>,
}

struct Pending {
    who: String,
    asked: Intervention,
    caller: Caller,
    deadline: Timestamp,
}

impl Plane {
    pub(super) fn intervene(&mut self, who: &str, asked: &Intervention, caller: Caller) {
        let text = format!("{who} requested {}: {}", asked.describe(), asked.reason);
        let is_stored = self.record_intervention(who, &text, json!(asked));
        let node = &asked.node;
        let number = self.audit_log.count();
        let pending = Pending {
            who: who.into(),
            asked: asked.clone(),
            caller,
            deadline: self.now() + ANSWER_MAX,
        };
        let is_planned = matches!(asked.remedy, Remedy::ResumePooler(_))
            && (self.controller.engine().view().run.as_ref())
                .is_some_and(|run| run.outcome.is_none());
        let why = match self.agents.get(node) {
            _ if !is_stored => self.trouble.clone(),
            Some(_) if is_planned => "a plan is running, and may have paused it".into(),
            Some(agent) if agent.try_send(ToAgent::Intervene(number, asked.clone())).is_ok() => {
                self.interventions.pending.insert(number, pending);
                return;
            }
            None if self.controller.engine().cluster().node(node).is_none() => {
                format!("{node} is not a node of this cluster")
            }
            _ => format!("no agent of {node} is connected"),
        };
        self.conclude_intervention(pending, Intervened::Refused(why));
    }

    pub(super) fn intervened(&mut self, node: &NodeId, number: u64, outcome: Intervened) {
        let found = self
            .interventions
            .pending
            .extract_if(number..=number, |_, one| one.asked.node == *node)
            .next();
        if let Some((_, pending)) = found {
            self.conclude_intervention(pending, outcome);
        }
    }

    pub(super) fn expire_interventions(&mut self) {
        let now = self.now();
        for (_, pending) in
            Vec::from_iter(self.interventions.pending.extract_if(.., |_, one| one.deadline <= now))
        {
            self.conclude_intervention(
                pending,
                Intervened::Unknown("the agent did not answer in time".into()),
            );
        }
    }

    fn conclude_intervention(
        &mut self,
        Pending { who, asked, caller, .. }: Pending,
        outcome: Intervened,
    ) {
        let (word, text) = match &outcome {
            Intervened::Done(what) => ("done", format!("{}: {what}", asked.node)),
            Intervened::Refused(why) => {
                ("refused", format!("{} was refused: {why}", asked.describe()))
            }
            Intervened::Unknown(why) => {
                ("unknown", format!("the outcome of {} is unknown: {why}", asked.describe()))
            }
        };
        self.record_intervention(
            &who,
            &text,
            json!({"node": asked.node, "remedy": asked.remedy, "outcome": word}),
        );
        let _ = caller.send(Ok(CallReply::Intervened(outcome)));
    }

    fn record_intervention(&mut self, who: &str, text: &str, data: serde_json::Value) -> bool {
        let rule = (rules::INTERVENTION, "intervention");
        let text = shortened(&visible(text), 2 * TEXT_MAX);
        let decision = self.controller.note_as(self.now(), os::wall(), rule, who, text, data);
        self.settle(decision)
    }
}
