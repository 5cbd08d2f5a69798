//! Dispatches every action, whether it came from a key, the prompt, a menu or a form.

use super::command::Action;
use super::confirm::Confirm;
use super::navigation;
use super::request::{self, NO_REASON, Values};
use crate::event::{Change, Command};
use crate::model::{Model, Overlay, Screen};
use crate::screen::{self, Done};

/// The message for an Enter that arrived in one burst with the preceding text.
pub(crate) const TOGETHER: &str = "Enter arrived together with the text: press Enter again";

/// Performs an action, or reports why it is unavailable.
pub(crate) fn act(model: &mut Model, action: Action, argument: &str) -> Vec<Command> {
    if let Some(why) = action.unavailable(model) {
        model.tell(format!("{}: {why}", action.name()), true);
        return vec![];
    }
    let done = screen::act(model, action, argument).or_else(|| {
        match Values::parse(action, argument, model.moment.wall) {
            Ok(values) => request::send(model, action, values),
            Err(why) => Some(Err(why)),
        }
    });
    if let Some(done) = done {
        return report(model, action, done);
    }
    match action {
        Action::Execute | Action::BreakGlass => {
            if model.place() != Screen::Runbook {
                model.go_to(Screen::Plan);
            }
            match model.seen().map(|seen| Confirm::open(&seen.view, model.moment.now)) {
                Some(Ok(mut confirm)) => {
                    confirm.break_glass = action == Action::BreakGlass;
                    let own =
                        own_reason(model).filter(|_| argument.is_empty() && !confirm.break_glass);
                    confirm.give_reason(own.unwrap_or(argument));
                    model.overlay = Some(Overlay::Confirm(Box::new(confirm)));
                }
                Some(Err(why)) => model.tell(why, true),
                None => {}
            }
        }
        Action::Dismiss => {
            if let Some(digest) = model.screens.runbook.dismissible.clone() {
                (model.calling, model.asked) = (Some(model.moment.now), Some(action));
                return vec![Command::Change(Change::Dismiss(digest))];
            }
        }
        Action::Psql | Action::RedisCli => {
            let client = super::client::of(model, action, argument);
            return report(model, action, client.map(|client| Some(Command::Client(client))));
        }
        Action::Stage => super::demo::stage(model, argument.parse().ok()),
        Action::Menu => super::menu::open(model, argument == "cluster"),
        Action::Acknowledge if argument.is_empty() => {
            model.tell(
                "reset-limits: add a reason for the audit log, as in :reset-limits TEXT",
                true,
            );
        }
        Action::Acknowledge => {
            model.calling = Some(model.moment.now);
            return vec![Command::Change(Change::Acknowledge(argument.to_owned()))];
        }
        Action::Verify => {
            model.calling = Some(model.moment.now);
            return vec![Command::Change(Change::Verify)];
        }
        other => return navigation::act(model, other, argument),
    }
    vec![]
}

pub(super) fn report(model: &mut Model, action: Action, done: Done) -> Vec<Command> {
    let done = done.inspect_err(|why| model.tell(format!("{}: {why}", action.name()), true));
    done.into_iter().flatten().collect()
}

/// The reason that this user gave for requesting the pending plan, which need not be typed again.
fn own_reason(model: &Model) -> Option<&str> {
    let request = model.view()?.approvals.request.as_ref()?;
    let is_own = request.requested_by.as_ref() == Some(&model.door().who)
        && model.place() != Screen::Runbook;
    Some(&*request.reason).filter(|reason| is_own && *reason != NO_REASON)
}
