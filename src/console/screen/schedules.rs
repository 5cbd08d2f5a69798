//! The scheduled jobs, with their last results and next times.

use quorate_messages::CallRequest;
use quorate_model::schedule::JobStatus;
use quorate_model::text::counted;
use quorate_model::view::ClusterView;
use quorate_presentation::{Ink, Sentence, jobs};
use ratatui::text::Line;

use super::listing::{Noun, facts, of_plane};
use crate::input::command::Action;
use crate::model::Model;
use crate::state::dialogs::{Item, item};

pub(super) struct Jobs;

impl Noun for Jobs {
    type Entry = JobStatus;
    const COMMAND: Action = Action::Schedules;
    const OTHERS: &[Action] = &[Action::Jobs, Action::RunJob];
    const COLUMNS: &[&str] = &jobs::COLUMNS;
    const WIDTHS: &[usize] = &[17, 12, 11, 17];
    const NONE: &str = jobs::NONE;

    fn entries<'a>(_: &'a Model, view: &'a ClusterView) -> Result<&'a [JobStatus], &'a str> {
        of_plane(view, &view.jobs)
    }

    fn row(_: &ClusterView, one: &JobStatus) -> (Ink, Vec<String>) {
        (
            jobs::ink(one.problem().or(one.current.as_ref()).or(one.last.as_ref())),
            jobs::cells(one).into(),
        )
    }

    fn headline(view: &ClusterView) -> Sentence {
        let problems = view
            .jobs
            .iter()
            .filter_map(|job| Some(format!("{} {}", job.name, job.problem()?.state.word())));
        match (view.jobs.len(), &Vec::from_iter(problems)[..]) {
            (0, _) => Sentence::text("None is scheduled"),
            (count, []) => {
                Sentence::text(format!("{}, none failed or overdue", counted(count, "job")))
            }
            (_, problems) => Sentence::new().say(Ink::Bad, problems.join(", ")),
        }
    }

    fn details(model: &Model, _: &ClusterView, one: &JobStatus) -> Vec<Line<'static>> {
        let runs = one
            .current
            .iter()
            .chain(&one.last)
            .map(|run| (run.state.word(), run.summary().to_string()));
        facts(model, runs.chain(one.schedule.clone().map(|when| ("schedule", when))))
    }

    fn actions(_: &ClusterView, selected: Option<&JobStatus>) -> Vec<Item> {
        Vec::from_iter(selected.map(|job| {
            let effect = format!("This starts the {} now.", job.kind.replace('_', " "));
            item(
                "Run now…",
                Action::RunJob.asking(
                    format!("Run {}", job.name),
                    effect,
                    CallRequest::RunJob { job: job.name.clone() },
                ),
            )
        }))
    }
}
