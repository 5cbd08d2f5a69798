//! Forms. A form collects the values of one request, and sends it.

use crossterm::event::{KeyCode, KeyEvent};
use quorate_model::runbook::RunbookSummary;
use quorate_model::view::ClusterView;
use quorate_model::{Span, WallTime};
use quorate_presentation::next_step;
use tui_input::Input;

use super::command::Action;
use super::intent::{Intent, ONLY_PLANS, Subject};
use super::palette::{TOGETHER, act, report};
use super::request::{self, Values};
use super::{line, menu, prompt};
use crate::event::{Change, Command};
use crate::model::{Model, Overlay, Screen};
use crate::screen;
use crate::state::dialogs::{Field, Form, Kind};

/// An Enter this soon after the last one is a held key, and sends nothing.
const REPEAT_GAP: Span = Span::millis(150);
/// The first repeat of a held key comes within this time.
pub(crate) const FIRST_REPEAT: Span = Span::millis(700);

fn field(label: &str, kind: Kind, default: &str) -> Field {
    Field { label: label.into(), input: Input::new(default.into()), kind }
}

fn choice(label: &str, values: Vec<String>, default: Option<&str>) -> Field {
    let default = default.or(values.first().map(String::as_str)).unwrap_or_default().to_owned();
    field(label, Kind::Choice(values), &default)
}

impl Field {
    fn value(&self) -> &str {
        self.input.value().trim()
    }

    /// The values that the arrow keys choose from; empty for text.
    pub(crate) fn choices(&self) -> Vec<&str> {
        match &self.kind {
            Kind::Choice(values) | Kind::Parameter(values) => {
                values.iter().map(String::as_str).collect()
            }
            Kind::Consent => vec!["no", "yes"],
            _ => vec![],
        }
    }

    /// Stores its value, or says what is wrong with it.
    fn read(&self, into: &mut Values, now: WallTime) -> Result<(), String> {
        match (&self.kind, self.value()) {
            (Kind::Settings | Kind::SettingName, text) => {
                into.changes = Some(super::settings::parse(text, self.kind == Kind::SettingName)?);
            }
            (kind, "") if *kind != Kind::Optional => {
                return Err(format!("{} is empty", self.label));
            }
            (Kind::Optional | Kind::Required, text) => into.reason = text.into(),
            (Kind::Choice(_), name) => into.subject = name.into(),
            (Kind::Parameter(_), text) => _ = into.params.insert(self.label.clone(), text.into()),
            (Kind::Consent, "no") => {
                return Err("choose yes with the arrow keys, or press Esc".into());
            }
            (Kind::Consent, _) => {}
            (Kind::Count, text) => {
                into.count = Some(text.parse().or(Err("expected a whole number"))?)
            }
            (Kind::Duration, text) => {
                into.lasts =
                    Some(request::duration(text).ok_or("expected a duration, such as 30m or 2h")?)
            }
            (Kind::Time, text) => into.time = Some(restore_time(&text.replacen(' ', "T", 1), now)?),
        }
        Ok(())
    }
}

/// The target time of a restore. It has to be one word, with its time of day and its zone.
pub(super) fn restore_time(text: &str, now: WallTime) -> Result<WallTime, String> {
    match WallTime::parse(text, now, false) {
        Ok(time) if time > now => Err("that time is in the future".into()),
        Ok(time) if text.contains('T') && !text.contains(' ') => Ok(time),
        _ => Err(format!(
            "expected a time with its zone, such as {}",
            now.seconds().replace(' ', "T")
        )),
    }
}

/// Opens whatever leads to `intent`: a screen, a list, a form or a confirmation. It changes no database, though it
/// starts a runbook that has no parameters, and answers its question.
pub(crate) fn open(model: &mut Model, intent: &Intent) -> Vec<Command> {
    let Some(seen) = model.shown().cloned() else { return vec![] };
    let (action, subject) = (intent.action, &intent.subject);
    match action {
        _ if let Subject::Tab(node, tab) = subject => screen::node::show(model, node, *tab),
        _ if let Subject::Offer(node, offer) = subject => {
            screen::node::show_offer(model, node, offer.clone())
        }
        Action::Runbook
            if let Subject::Runbook(id) = subject
                && screen::runbooks::select_new(model, &seen.view, id) =>
        {
            return open(model, &Action::Start.on(subject.clone()));
        }
        Action::Answer | Action::Pick if *subject == Subject::None => {
            menu::open_question(model, action)
        }
        Action::Answer => return act(model, action, &subject.word()),
        Action::Execute | Action::BreakGlass => return act(model, action, ""),
        _ if !action.is_mutating() && action != Action::EndDrill => {
            return act(model, action, &subject.word());
        }
        _ if let Some(why) = action.unavailable(model) => {
            model.tell(format!("{}: {why}", action.name()), true)
        }
        _ => {
            if matches!(action, Action::Approve | Action::Reject | Action::CloseReview) {
                model.go_to(Screen::Approvals);
                model.focus.extend(
                    (action == Action::CloseReview).then_some((Screen::Approvals, "reviews")),
                );
                screen::runbook::commands::pin(model);
            }
            let (title, effect, fields) = describe(model, &seen.view, intent);
            if action == Action::Start && fields.is_empty() {
                return act(model, action, &subject.word());
            }
            let intent = intent.clone();
            let hint = String::new();
            let last_enter = model.moment.now;
            let form =
                Form { intent, title, effect, fields, at: 0, hint, is_edited: false, last_enter };
            model.overlay = Some(Overlay::Form(Box::new(form)));
        }
    }
    vec![]
}

/// The title, the effect and the fields of a command's form.
fn describe(model: &Model, view: &ClusterView, intent: &Intent) -> (String, String, Vec<Field>) {
    use Action::*;
    let (action, subject, given) = (intent.action, &intent.subject, &*intent.subject.word());
    let reason = || field("Reason", Kind::Required, "");
    let note = || field("Note", Kind::Optional, "");
    let consent = || vec![field("Go ahead", Kind::Consent, "no")];
    let time = || field("Time", Kind::Time, "");
    let running = view.run.as_ref().filter(|run| run.outcome.is_none()).map(|run| &run.body);
    let plan = running.or(view.plan.as_ref()).map(next_step::title).unwrap_or_default();
    let at = model.runbook_run().and_then(|run| run.at());
    let step = at
        .map(|(current, step)| format!("step {}: {}", current.number, step.title))
        .unwrap_or_default();
    let (title, effect, fields): (String, &str, _) = match action {
        _ if let Subject::Request(request) = subject => {
            let fields = request
                .clone()
                .text()
                .map_or_else(consent, |(label, _)| vec![field(label, Kind::Required, "")]);
            let limit =
                request.clone().limit().map(|it| field("Limit", Kind::Count, &it.to_string()));
            (request.title.clone(), &request.effect, limit.into_iter().chain(fields).collect())
        }
        Switchover | AcceptLoss => {
            let mut targets = prompt::ranked_nodes(model);
            targets.retain(|node| screen::node::why_not_primary(view, node).is_none());
            let target = given.is_empty().then(|| choice("New primary", targets, None));
            let title = match (action, &view.primary) {
                (AcceptLoss, _) => "Fail over with data loss",
                (_, None) => "Fail over",
                _ => "Switch over",
            };
            let to = if given.is_empty() { String::new() } else { format!(" to {given}") };
            (format!("{title}{to}"), ONLY_PLANS, target.into_iter().chain([reason()]).collect())
        }
        SetSetting => (
            "Change PostgreSQL settings".into(),
            ONLY_PLANS,
            vec![field("Settings", Kind::Settings, ""), reason()],
        ),
        ResetSetting => (
            "Reset a PostgreSQL setting".into(),
            ONLY_PLANS,
            vec![field("Name", Kind::SettingName, ""), reason()],
        ),
        Failback => ("Fail back".into(), ONLY_PLANS, vec![reason()]),
        Resume => ("Resume the former primary".into(), ONLY_PLANS, vec![reason()]),
        Restore => {
            ("Restore, and discard later commits".into(), ONLY_PLANS, vec![time(), reason()])
        }
        Approve if is_plan_cut(model) => (
            format!("Approve the {plan}"),
            "This signs the whole plan, also what is out of view.",
            vec![field("Read all", Kind::Consent, "no"), reason()],
        ),
        Approve => (
            format!("Approve the {plan}"),
            "This signs the plan above. Another user executes it.",
            vec![reason()],
        ),
        Reject => (format!("Reject the {plan}"), "This ends the request.", vec![reason()]),
        Dismiss => (format!("Dismiss the {plan}"), "The plan is dropped.", consent()),
        Hold if *subject == Subject::CurrentHold => {
            ("End the hold".into(), "Automatic failover is possible again.", vec![reason()])
        }
        Hold => {
            let fields = vec![field("For", Kind::Duration, "1h"), reason()];
            (
                "Hold automatic role changes".into(),
                "There is no automatic failover meanwhile.",
                fields,
            )
        }
        Evacuate | ApproveEvacuation | StopEvacuation => {
            let fields =
                vec![choice("Region", model.regions(), Some(&model.shown_region())), reason()];
            match action {
                Evacuate => {
                    ("Evacuate a region".into(), "The plan and its confirmation follow.", fields)
                }
                StopEvacuation => {
                    ("Stop an evacuation".into(), "No further role change begins.", fields)
                }
                _ => (
                    "Approve an evacuation".into(),
                    "The plans and their confirmation follow.",
                    fields,
                ),
            }
        }
        Start
            if let Some(runbook) =
                view.runbooks.available.iter().find(|runbook| runbook.id == given) =>
        {
            (
                format!("Start “{}”", runbook.title),
                "Starting a runbook changes nothing.",
                parameters(model, runbook),
            )
        }
        Done => (format!("Finish {step}"), "The run goes on to the next step.", vec![note()]),
        RunCommand => (
            format!("Run {step}"),
            "This runs the command above on the plane's host now.",
            vec![reason()],
        ),
        ApproveCommand => (
            format!("Approve {step}"),
            "This signs all of the command; scroll it if it is cut.",
            vec![reason()],
        ),
        RejectCommand => (format!("Reject {step}"), "The step fails.", vec![reason()]),
        Request if model.pending_command().is_some() => (
            format!("Request {step}"),
            "This asks the approvers. Nothing runs yet.",
            vec![reason()],
        ),
        Request => {
            let current = at.map(|(current, _)| current);
            let restores = current.is_some_and(screen::runbook::commands::restores);
            let fields = Vec::from_iter(restores.then(time));
            match current.and_then(|current| current.command.as_ref()) {
                Some(command) => {
                    return (format!("Run {step}"), format!("This runs `{command}` now."), fields);
                }
                None => (format!("Request {step}"), ONLY_PLANS, fields),
            }
        }
        Skip => (format!("Skip {step}"), "The run goes on without it.", vec![reason()]),
        Waive => (
            format!("Waive the simulation of {step}"),
            "The plan can then be executed.",
            vec![reason()],
        ),
        RetryStep => (format!("Retry {step}"), "The step begins again.", consent()),
        EndDrill => ("End the drill".into(), "Its faults are healed, and it is scored.", consent()),
        Abort => ("Abort the run".into(), "Nothing is undone.", vec![reason()]),
        Note => (
            "Add a note".into(),
            "It is kept in the audit log.",
            vec![field("Note", Kind::Required, "")],
        ),
        Verify => {
            ("Verify the cluster".into(), "This commits a test write and reads it back.", consent())
        }
        Take => ("Take command of the incident".into(), "You become its commander.", consent()),
        Acknowledge => (
            "Reset the failover limits".into(),
            "Another automatic failover may follow at once.",
            vec![reason()],
        ),
        CloseReview => {
            // The form may cover the review's panel.
            let review = view.approvals.reviews.first().map(quorate_presentation::approval::review);
            return (
                "Close the break-glass review".into(),
                review.unwrap_or_default().to_string(),
                vec![reason()],
            );
        }
        Remove => (format!("Remove {given}"), "A confirmation follows.", vec![reason()]),
        _ => (
            format!("{} {given}", action.name()),
            "This takes effect at once, without a plan.",
            vec![reason()],
        ),
    };
    (title, effect.into(), fields)
}

/// Whether the form to approve a plan leaves part of it out of view.
fn is_plan_cut(model: &Model) -> bool {
    const FORM_ROWS: u16 = 5;
    let (shown, all) = crate::view::lines_in_view(model, "request", FORM_ROWS);
    shown < all
}

fn parameters(model: &Model, runbook: &RunbookSummary) -> Vec<Field> {
    let one = |param: &quorate_model::runbook::ParamSummary| {
        let choices = if param.is_node { prompt::ranked_nodes(model) } else { vec![] };
        field(&param.name, Kind::Parameter(choices), param.default.as_deref().unwrap_or_default())
    };
    runbook.params.iter().map(one).collect()
}

impl Form {
    /// Inserts pasted text into the selected field, if that takes text.
    pub(crate) fn paste(&mut self, text: &str) {
        if let Some(field) = self.fields.get_mut(self.at).filter(|field| field.choices().is_empty())
        {
            line::paste(&mut field.input, text);
            self.is_edited |= !text.is_empty();
        }
    }

    fn send(self, model: &mut Model, values: Values) -> Vec<Command> {
        let Intent { action, subject } = self.intent;
        // The plane takes the time of a runbook's restore as the reason of its request.
        let text = values.time.map_or(values.reason.clone(), WallTime::rfc3339);
        let done = match subject {
            Subject::Request(mut request) => {
                request.text().into_iter().for_each(|(_, place)| place.clone_from(&text));
                request.limit().into_iter().zip(values.count).for_each(|(place, new)| *place = new);
                Some(screen::send(model, action, Change::Call(request.call.into())))
            }
            _ => request::send(model, action, values),
        };
        match done {
            Some(done) => report(model, action, done),
            // The other commands take one text.
            None => act(model, action, &text),
        }
    }

    /// Handles Enter, and returns the values if the form is to be sent. An untouched form is sent only from its button.
    fn enter(&mut self, model: &Model) -> Option<Values> {
        let mut values = Values { subject: self.intent.subject.word(), ..Values::default() };
        let gap = if self.fields.is_empty() { FIRST_REPEAT } else { REPEAT_GAP };
        let is_held = model.moment.now.since(self.last_enter) < gap;
        self.last_enter = model.moment.now;
        let checked = self.fields.iter().take(self.at + 1).enumerate();
        if let Some((at, why)) = checked
            .filter_map(|(at, field)| Some((at, field.read(&mut values, model.moment.wall).err()?)))
            .next()
        {
            (self.at, self.hint) = (at, why);
        } else if self.at + usize::from(self.is_edited) < self.fields.len() {
            self.at += 1;
        } else if model.burst.1 > 1 {
            TOGETHER.clone_into(&mut self.hint);
        } else if is_held {
            "Enter came too quickly: press Enter again".clone_into(&mut self.hint);
        } else if let Some(why) = self.intent.action.unavailable(model) {
            self.hint = why;
        } else {
            return Some(values);
        }
        None
    }
}

pub(crate) fn on_key(model: &mut Model, key: &KeyEvent, mut form: Box<Form>) -> Vec<Command> {
    form.hint.clear();
    if key.code == KeyCode::Enter
        && let Some(values) = form.enter(model)
    {
        return form.send(model, values);
    }
    match (key.code, form.fields.get(form.at).map(Field::choices)) {
        (KeyCode::Enter, _) => {}
        (KeyCode::Down | KeyCode::Tab, _) => form.at = (form.at + 1).min(form.fields.len()),
        (KeyCode::Up | KeyCode::BackTab, _) => form.at = form.at.saturating_sub(1),
        (_, Some(choices)) if choices.is_empty() => {
            let input = &mut form.fields[form.at].input;
            let before = input.value().to_owned();
            line::edit(input, key);
            form.is_edited |= input.value() != before;
        }
        (KeyCode::Left | KeyCode::Right, Some(choices)) => {
            let at = choices.iter().position(|value| *value == form.fields[form.at].value());
            let by = if key.code == KeyCode::Left { choices.len() - 1 } else { 1 };
            let value = choices[at.map_or(0, |at| (at + by) % choices.len())].to_owned();
            (form.fields[form.at].input, form.is_edited) = (Input::new(value), true);
        }
        _ => {}
    }
    model.overlay = Some(Overlay::Form(form));
    vec![]
}
