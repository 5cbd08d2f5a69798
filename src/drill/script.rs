//! The scripted participant of `--auto`: it answers correctly and takes the expected path.

use quorate_access::ApprovalKey;
use quorate_messages::CallRequest;
use quorate_model::request::OperatorRequest;
use quorate_model::runbook::{Awaits, RunbookRequest, StepInput};
use quorate_model::{NodeId, Span};
use quorate_runbook::StepBody;

use crate::session::Session;

const REASON: &str = "scripted drill";
/// A step is entered this often before the run is given up.
const ATTEMPTS_MAX: u32 = 3;

/// The request that moves the run on; `None` while only the cluster or an approver can.
pub(super) fn next(session: &Session, name: &str, key: &ApprovalKey) -> Option<CallRequest> {
    let (drill, view) = (session.drill(), session.view());
    let Some(run) = session.run() else {
        let start =
            RunbookRequest::Start { runbook: drill.runbook.id.clone(), params: Default::default() };
        return session.is_ready().then_some(CallRequest::Runbook(start));
    };
    let ((current, step), at) = (run.at()?, run.step_ref()?);
    let input = match current.awaits {
        _ if step.attempt > ATTEMPTS_MAX => {
            let reason = format!("step {} failed {ATTEMPTS_MAX} times", step.id);
            return Some(CallRequest::Runbook(RunbookRequest::Abort { run: run.run, reason }));
        }
        Awaits::Done => StepInput::Done { note: REASON.into() },
        Awaits::Request => StepInput::Request { reason: REASON.into() },
        Awaits::Retry => StepInput::Retry,
        Awaits::Answer => {
            let index = current.number - 1;
            let StepBody::Ask { options, .. } = &drill.runbook.steps.get(index)?.body else {
                return None;
            };
            let next = drill.path.iter().skip_while(|step| **step != index).nth(1);
            let expected = options.iter().position(|option| Some(&option.goto) == next);
            // Off the path, take the option that leads back to it.
            let back = || options.iter().position(|option| drill.path.contains(&option.goto));
            StepInput::Answer {
                option: expected.or_else(back).unwrap_or(0) + 1,
                note: REASON.into(),
            }
        }
        Awaits::Execution => {
            let (plan, demoted) = view.plan.as_ref().map(|plan| (plan.digest(), plan.demoted()))?;
            let approval =
                key.approve(plan.clone(), name, REASON, view.made + Span::secs(900)).ok()?;
            let demoted = demoted.map_or("", NodeId::as_str).to_owned();
            return Some(CallRequest::Operate(OperatorRequest::Execute {
                plan,
                demoted,
                approval,
            }));
        }
        Awaits::Simulation | Awaits::Approval | Awaits::Cluster => return None,
    };
    Some(CallRequest::Runbook(RunbookRequest::Step { at, input }))
}
