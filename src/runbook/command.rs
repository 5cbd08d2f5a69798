//! The `run` step: prepare, approve, confirm, wait.
//!
//! The arguments are fixed when the step is entered, so an attempt's number and its digest both name exactly what
//! runs. The start is stored before the plane starts the program, and each attempt starts it at most once.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_access::workflow;
use quorate_config::Allowlist;
use quorate_config::commands::{Command, Commands};
use quorate_config::rbac::Workflow;
use quorate_model::invocation::{CommandRequest, Exit, Invocation, PendingCommand};
use quorate_model::permission::Privilege;
use quorate_model::plan::Approval;
use quorate_model::runbook::{Awaits, CurrentStep, Progress, Stage, StepInput, StepRef};
use quorate_model::text::counted;
use quorate_model::{Digest, NotDone, Span, WallTime, rules};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::definition::{Call, StepBody};
use crate::run::{Facts, PLANE, Run};
use crate::runs::{Runs, refused};

/// What may run, and who may run it.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    pub commands: &'a Commands,
    pub users: &'a Allowlist,
    pub is_drill: bool,
}

/// The command of the current attempt.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Prepared {
    invocation: Invocation,
    values: BTreeMap<String, String>,
    request: Option<CommandRequest>,
    approvals: Vec<Approval>,
    started_by: Option<String>,
    /// Its time limit, while the process that started it lives.
    #[serde(skip)]
    attended: Option<Span>,
}

impl Prepared {
    fn declared<'a>(
        &self,
        rights: Rights<'a>,
    ) -> Result<(&'a Command, Option<&'a Workflow>), String> {
        let command = rights.commands.find(&self.invocation.name, &self.values)?;
        if command.describe(&self.values)? != self.invocation.words {
            return Err("the command has changed in plane.yaml".into());
        }
        Ok((command, command.workflow(rights.users.rbac())?))
    }

    fn pending(&self, rights: Rights<'_>, wall: WallTime) -> Option<PendingCommand> {
        let ((command, workflow), users) = (self.declared(rights).ok()?, rights.users);
        let digest = self.invocation.digest();
        let mut taken = Vec::from_iter(self.request.as_ref().map(|request| &*request.by));
        let given = workflow.map_or(vec![], |workflow| {
            workflow::counting(&self.approvals, &digest, workflow, &taken, users, wall)
        });
        let required = workflow.map_or(0, |workflow| workflow.required);
        taken.extend(given.iter().map(|approval| &*approval.by));
        let is_free = |name: &&str| !taken.iter().any(|other| users.is_same_signer(name, other));
        // The executor's own approval does not count.
        let is_permitted = |name: &&str| {
            users.may(name, command.permission)
                && (given.len() > required
                    || !given.iter().any(|own| users.is_same_signer(name, &own.by)))
        };
        Some(PendingCommand {
            eligible: workflow
                .iter()
                .flat_map(|workflow| users.signers(&workflow.roles))
                .filter(is_free)
                .map(Into::into)
                .collect(),
            permitted: users.users().filter(is_permitted).map(Into::into).collect(),
            approved_by: given.iter().map(|approval| approval.by.clone()).collect(),
            invocation: self.invocation.clone(),
            request: self.request.clone(),
            digest,
            required,
        })
    }
}

impl Run {
    pub(super) fn running_command(&self) -> Option<&Prepared> {
        self.attempt.command.as_ref().filter(|command| command.started_by.is_some())
    }

    fn waiting_command(&self) -> Option<&Prepared> {
        self.attempt
            .command
            .as_ref()
            .filter(|command| command.started_by.is_none() && self.attempt.paused.is_none())
    }

    pub(super) fn lose_command(&mut self) {
        self.attempt.command.iter_mut().for_each(|command| command.attended = None);
    }

    fn tend_command(&mut self, rights: Rights<'_>, facts: Facts<'_>) {
        let runbook = Arc::clone(&self.runbook);
        let Some(step) = runbook.steps.get(self.at).filter(|_| self.attempt.paused.is_none())
        else {
            return;
        };
        let StepBody::Run(call) = &step.body else { return };
        let checked = match &self.attempt.command {
            _ if rights.is_drill => {
                self.end_step(Progress::NotTaken, PLANE, "a drill runs no command", facts);
                return self.enter(step.next, facts);
            }
            Some(Prepared { request: Some(request), .. }) if request.expires <= facts.wall => {
                Err("its request has expired".into())
            }
            Some(prepared) => prepared.declared(rights).map(drop),
            None => self.prepare(call, rights, facts),
        };
        if let Err(why) = checked {
            self.fail(PLANE, &format!("the command was not run: {why}"), facts);
        }
    }

    fn prepare(&mut self, call: &Call, rights: Rights<'_>, facts: Facts<'_>) -> Result<(), String> {
        let now = self.evaluator(facts);
        let mut values = BTreeMap::new();
        for (name, value) in &call.with {
            values.insert(
                name.clone(),
                value.resolve(&now).ok_or_else(|| format!("{} is unknown now", value.source()))?,
            );
        }
        let command = rights.commands.find(&call.command, &values)?;
        command.workflow(rights.users.rbac())?;
        let invocation = Invocation {
            cluster: facts.view.cluster.clone(),
            at: StepRef {
                run: self.number,
                step: self.runbook.target_name(self.at).into(),
                attempt: self.steps[self.at].attempt,
            },
            made: facts.wall,
            name: call.command.clone(),
            words: command.describe(&values)?,
        };
        let text = format!("has the command {}", invocation.line());
        self.record_step(
            rules::RUNBOOK_COMMAND,
            PLANE,
            &text,
            json!({"command": invocation, "digest": invocation.digest()}),
        );
        self.attempt.command = Some(Prepared {
            invocation,
            values,
            request: None,
            approvals: vec![],
            started_by: None,
            attended: None,
        });
        Ok(())
    }

    fn end_command(&mut self, exit: Exit, output: Vec<String>, facts: Facts<'_>) {
        let Some(Prepared { started_by: Some(who), invocation, .. }) = self.attempt.command.take()
        else {
            return;
        };
        let (status, result) = match &exit {
            Exit::Status(status) => {
                (Some(status), format!("{} exited with status {status}", invocation.name))
            }
            Exit::NotStarted(why) | Exit::Unknown(why) => (None, why.clone()),
        };
        let text =
            output.last().map_or("has no output".into(), |line| format!("printed last: {line}"));
        self.record_step(
            rules::RUNBOOK_COMMAND,
            PLANE,
            &text,
            json!({"exit_status": status, "output": output}),
        );
        self.steps[self.at].output = output;
        match exit {
            Exit::Status(0) => self.succeed(&who, &result, facts),
            Exit::Status(_) | Exit::NotStarted(_) => self.fail(&who, &result, facts),
            // `on_failure` would assume that the command has failed.
            Exit::Unknown(_) => {
                self.end_step(Progress::Unknown, PLANE, &result, facts);
                self.pause(format!("The result of {} is unknown: {result}. Check the other system, then skip the step or retry it.", invocation.name));
            }
        }
    }

    pub(super) fn show_command(&self, current: &mut CurrentStep, facts: Facts<'_>) {
        let Some(prepared) = &self.attempt.command else { return };
        current.command = Some(prepared.invocation.line());
        let stage = |name: &str, state, detail| Stage { name: name.into(), state, detail };
        if let Some(who) = &prepared.started_by {
            current.stages.push(stage("run", Progress::Active, format!("started by {who}")));
        } else if let Some(pending) = facts.approvals.command_of(self.number) {
            let state;
            (current.awaits, state) = match (pending.missing(), &pending.request) {
                (0, _) => (Awaits::Execution, Progress::Done),
                (_, None) => (Awaits::Request, Progress::Active),
                (_, Some(_)) => (Awaits::Approval, Progress::Active),
            };
            current.stages.push(stage("approve", state, pending.progress()));
            current.deadline = pending.request.as_ref().map(|request| request.expires);
        }
    }
}

impl Runs {
    /// Prepares the commands of steps that were just entered, and ends those that cannot go on.
    pub fn tend_commands(&mut self, rights: Rights<'_>, facts: Facts<'_>) {
        let lacks_data = self.lacks_data(facts);
        for run in &mut self.open {
            match run.running_command().map(|command| command.attended) {
                Some(None) => {
                    let why = "the plane restarted or lost the lead, and the command may still be running";
                    run.end_command(Exit::Unknown(why.into()), vec![], facts);
                }
                None if !lacks_data => run.tend_command(rights, facts),
                _ => {}
            }
        }
    }

    pub fn pending_commands(&self, rights: Rights<'_>, wall: WallTime) -> Vec<PendingCommand> {
        self.open.iter().filter_map(|run| run.waiting_command()?.pending(rights, wall)).collect()
    }

    /// What this process has to be running, each with its time limit.
    pub fn running_commands(&self) -> impl Iterator<Item = (&Invocation, Span)> {
        self.open
            .iter()
            .filter_map(Run::running_command)
            .filter_map(|command| Some((&command.invocation, command.attended?)))
    }

    /// The permission of the command at which a run waits.
    pub fn command_permission(&self, run: u64, rights: Rights<'_>) -> Option<Privilege> {
        Some(
            self.open
                .iter()
                .find(|open| open.number == run)?
                .waiting_command()?
                .declared(rights)
                .ok()?
                .0
                .permission,
        )
    }

    /// Requests the approvals of a command, or starts it. Returns `false` for any other input or step.
    pub fn command_input(
        &mut self,
        who: &str,
        (at, input): (&StepRef, &StepInput),
        rights: Rights<'_>,
        facts: Facts<'_>,
    ) -> Result<bool, NotDone> {
        let is_ready = !self.lacks_data(facts) && !rights.is_drill;
        let run = self.current(at)?;
        let (StepInput::Request { reason } | StepInput::Run { reason }, Some(mut prepared), None) =
            (input, run.attempt.command.clone(), &run.attempt.paused)
        else {
            return Ok(false);
        };
        if let Some(first) = &prepared.started_by {
            return refused(format!("{first} has already started the command"));
        } else if let Some(plan) = facts.executing() {
            return refused(format!("plan {} is being executed; wait for it", plan.plan.short()));
        }
        let known = prepared.declared(rights).ok().zip(prepared.pending(rights, facts.wall));
        let Some(((command, workflow), mut pending)) = known.filter(|_| is_ready) else {
            return refused("the control plane has just started; try again in a moment");
        };
        let name = &pending.invocation.name;
        let needed = counted(pending.missing(), "approval");
        let because = if reason.is_empty() { String::new() } else { format!(": {reason}") };
        let (text, data) = match (input, workflow, &pending.request) {
            (StepInput::Request { .. }, None, _) => {
                return refused(format!("{name} needs no approval: use `run`"));
            }
            (StepInput::Request { .. }, _, Some(first)) => {
                return refused(format!("{} has already requested it", first.by));
            }
            (StepInput::Request { .. }, Some(workflow), None) => {
                let reason = if reason.is_empty() {
                    format!("runbook {}", run.runbook.id)
                } else {
                    reason.clone()
                };
                prepared.request = Some(CommandRequest {
                    by: who.into(),
                    reason,
                    expires: facts.wall + workflow.timeout,
                });
                pending.eligible.retain(|other| !rights.users.is_same_signer(who, other));
                let text = format!(
                    "needs {needed} of command {} ({name}) from {}, requested by {who}",
                    pending.digest.short(),
                    pending.eligible.join(" or ")
                );
                (text, json!({"digest": pending.digest, "notify": pending.eligible}))
            }
            _ if pending.missing() > 0 => {
                return refused(format!("{name} needs {needed}: {}", pending.progress()));
            }
            _ if pending.permitted.iter().all(|other| other != who) => {
                return refused(format!(
                    "{who} approved {name}, so another operator has to run it"
                ));
            }
            _ => {
                (prepared.started_by, prepared.attended) =
                    (Some(who.into()), Some(command.timeout));
                run.attempt.deadline = Some(facts.wall + command.timeout);
                run.steps[run.at].output.clear();
                (
                    format!("has {name} started by {who}"),
                    json!({"command": pending.invocation, "approved_by": pending.approved_by}),
                )
            }
        };
        run.join(who);
        run.record_step(rules::RUNBOOK_COMMAND, who, &(text + &because), data);
        run.attempt.command = Some(prepared);
        Ok(true)
    }

    fn with_command(&mut self, digest: &Digest) -> Option<&mut Run> {
        self.open.iter_mut().find(|run| {
            run.attempt.command.as_ref().is_some_and(|own| own.invocation.digest() == *digest)
        })
    }

    /// Takes an admitted signature over a command's digest, or over its rejection.
    pub fn decide_command(&mut self, digest: &Digest, signature: &Approval, facts: Facts<'_>) {
        let Some(run) = self.with_command(digest) else { return };
        if signature.plan != *digest {
            run.fail(
                &signature.by,
                &format!("the command was rejected: {}", signature.reason),
                facts,
            );
        } else if let Some(prepared) = &mut run.attempt.command {
            prepared.approvals.retain(|earlier| earlier.by != signature.by);
            prepared.approvals.push(signature.clone());
        }
    }

    pub fn command_ended(
        &mut self,
        digest: &Digest,
        (exit, output): (Exit, Vec<String>),
        facts: Facts<'_>,
    ) {
        if let Some(run) = self.with_command(digest) {
            run.end_command(exit, output, facts);
        }
    }
}
