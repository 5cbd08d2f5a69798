//! Commands of the Drill, War room, Auditor and Incident screens, and of a replay.

use super::command::Action;
use super::navigation;
use crate::console::event::{Change, Command, Reading};
use crate::console::model::{Model, Screen};
use crate::console::state::evidence::Period;
use crate::model::drill::DrillInput;
use crate::model::incident::IncidentRequest;

/// Carries out `action` if it is one of these commands; `None` if it is not.
pub(crate) fn act(model: &mut Model, action: Action, argument: &str) -> Option<Vec<Command>> {
    let named = (!argument.is_empty()).then(|| argument.to_owned());
    let done = match action {
        Action::Drill | Action::WarRoom | Action::Auditor | Action::Incident => {
            show(model, action, named)
        }
        Action::Period => {
            model.evidence.period = model.evidence.period.next();
            Ok(None)
        }
        Action::Names => {
            model.war_room.toggle_names();
            Ok(None)
        }
        Action::Replay => {
            let selected = crate::console::view::selected_incident(model);
            let cluster = model.seen()?.view.cluster.clone();
            model.tell("loading the incident's journal", false);
            Ok(Some(Command::Read(cluster, Reading::Replay(named.or(selected)))))
        }
        Action::Earlier | Action::Later if model.replay.is_some() => {
            model.step_replay(if action == Action::Later { 1 } else { -1 });
            Ok(None)
        }
        Action::Take => change(model, action, |id| Ok(IncidentRequest::Take { id })),
        Action::Note if model.place() == Screen::Incident => change(model, action, |id| {
            Ok(IncidentRequest::Note { id, text: named.ok_or("add the note, as in :note TEXT")? })
        }),
        Action::Pick | Action::Hint | Action::CueDone | Action::EndDrill => {
            play(model, action, argument)
        }
        _ => return None,
    };
    Some(done.map_or_else(
        |why| {
            model.tell(format!("{}: {why}", action.name()), true);
            vec![]
        },
        Vec::from_iter,
    ))
}

type Done = Result<Option<Command>, String>;

fn show(model: &mut Model, action: Action, argument: Option<String>) -> Done {
    let screen = match (action, argument) {
        (Action::Drill, _) => Screen::Drill,
        (Action::WarRoom, _) => Screen::WarRoom,
        (Action::Incident, id) => {
            model.evidence.incident = id;
            Screen::Incident
        }
        (_, Some(period)) => {
            model.evidence.period = Period::parse(&period, model.moment.wall)?;
            Screen::Auditor
        }
        (_, None) => Screen::Auditor,
    };
    navigation::to(model, screen);
    Ok(None)
}

/// Sends a request about the incident on the screen.
fn change(
    model: &mut Model,
    action: Action,
    request: impl FnOnce(String) -> Result<IncidentRequest, String>,
) -> Done {
    let Some((incident, _)) = model.incident() else {
        show(model, Action::Incident, None)?;
        return Err("nothing was sent; this command acts on the incident shown here".into());
    };
    let request = request(incident.id.clone())?;
    (model.calling, model.asked) = (Some(model.moment.now), Some(action));
    Ok(Some(Command::Change(Change::Incident(request))))
}

fn play(model: &mut Model, action: Action, argument: &str) -> Done {
    let Some(progress) = &model.drill else { return Ok(None) };
    let input = match action {
        Action::Pick => {
            let (_, options) = progress.question.as_ref().ok_or("no question is open")?;
            let option = argument.parse().ok().filter(|n| (1..=options.len()).contains(n));
            let count = options.len();
            DrillInput::Pick(
                option.ok_or(format!("add a number from 1 to {count}, as in :pick 1"))?,
            )
        }
        Action::Hint if progress.hints_left == 0 => return Err("there are no more hints".into()),
        Action::Hint => DrillInput::Hint,
        Action::CueDone => DrillInput::CueDone,
        _ => DrillInput::End,
    };
    navigation::to(model, Screen::Drill);
    Ok(Some(Command::Drill(input)))
}
