//! Applying and recording changes of the configuration.

use quorate_engine::{Decision, Input};
use quorate_messages::CallRequest;
use quorate_model::reload::{AppliedChange, FileChange, SIGHUP, file_names};
use quorate_model::text::visible;
use quorate_model::{NodeId, NotDone, Timestamp, WallTime, rules};
use serde_json::json;

use crate::{Controller, Setup, Transaction};

const KIND: &str = "configuration";
const RULE: (u16, &str) = (rules::RECONFIGURED, KIND);

impl Controller {
    /// Replaces the routes, the policy, the allowlist and the runbooks. Open runs keep the text they began with.
    ///
    /// # Errors
    /// While a plan is being executed.
    pub fn reconfigure(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        setup: &Setup,
        change: &AppliedChange,
    ) -> Result<Decision, NotDone> {
        if let Some(run) = &self.engine.snapshot().run {
            let why = format!("plan {} is running; reload when it has ended", run.digest.short());
            return Err(NotDone::new("plan", why));
        }
        let mut transaction = Transaction::new(now, wall);
        let actor = if change.author == SIGHUP { "plane" } else { &change.author };
        let text = visible(&format!("the plane reloaded {change}")).into_owned();
        self.record(&mut transaction, RULE, actor, text, json!({ "change": change }));
        (self.allowlist, self.library) = (setup.allowlist.clone(), setup.library.clone());
        self.sends_messages = setup.sends_messages;
        self.schedule.jobs = setup.jobs.clone();
        self.engine.adopt(setup.policy.clone());
        self.engine.adopt_cluster(&setup.cluster);
        // A replay takes the new policy from the checkpoint.
        self.checkpoint_journal();
        self.feed(&mut transaction, Input::Wakeup);
        Ok(transaction.decision)
    }

    /// Records a change that an agent reports.
    pub fn record_agent_change(
        &self,
        now: Timestamp,
        wall: WallTime,
        node: &NodeId,
        change: &AppliedChange,
    ) -> Decision {
        let mut transaction = Transaction::new(now, wall);
        let text = visible(&format!("{node} reloaded {change}")).into_owned();
        self.record(&mut transaction, RULE, node.as_str(), text, json!({ "change": change }));
        transaction.decision
    }

    /// Records that the plane started with other files than it last ran with.
    pub fn record_offline_change(
        &self,
        now: Timestamp,
        wall: WallTime,
        files: &[FileChange],
    ) -> Decision {
        let mut transaction = Transaction::new(now, wall);
        let names = file_names(files);
        let text = format!("a restart of the plane applied {names}, with no author or sign-off");
        self.record(&mut transaction, RULE, "plane", text, json!({"change": {"files": files}}));
        transaction.decision
    }

    /// Records that the caller refused a request which [`Controller::request`] had permitted.
    pub fn record_refusal(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        (who, request): (&str, &CallRequest),
        refusal: NotDone,
    ) -> Decision {
        let mut transaction = Transaction::new(now, wall);
        self.reject(&mut transaction, who, request, refusal.into());
        transaction.decision
    }
}
