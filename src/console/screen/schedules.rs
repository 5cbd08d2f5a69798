//! The Schedules screen: each job's last result and next time.

use super::Component;
use crate::console::input::command::Action;
use crate::console::model::Model;
use crate::console::view;
use crate::console::view::page::{Page, Panel, left};
use crate::console::view::parts;
use crate::model::text::counted;
use crate::model::view::{ClusterView, Maker};
use crate::presentation::headline::{Line, Mark};
use crate::presentation::{Ink, Said, jobs};

/// The columns after the name.
const WIDTHS: [usize; 4] = [13, 12, 18, 17];

pub(super) struct SchedulesScreen;

impl Component for SchedulesScreen {
    fn name(&self) -> &'static str {
        "schedules"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Schedules)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, _) = view::widths(model);
        let name = width.saturating_sub(WIDTHS.iter().sum::<usize>() + 1).clamp(8, 32);
        let row = |cells: [String; 5], inks: [Ink; 5]| {
            let columns = cells.iter().zip([name].into_iter().chain(WIDTHS)).zip(inks);
            columns
                .map(|((text, width), ink)| {
                    view::piece(model, ink, format!(" {}", left(text, width - 1)))
                })
                .collect()
        };
        let labelled = |label: &str, text: Said| {
            parts::labelled(model, &left(label, name - 1), Ink::Text, &text, name + 1, width)
        };
        let mut table = match view.jobs[..] {
            _ if view.source != Maker::Plane => {
                parts::said(model, &Said::text("No control plane is reachable."), 1, width)
            }
            [] => parts::said(model, &Said::text(jobs::NONE), 1, width),
            _ => vec![row(jobs::COLUMNS.map(Into::into), [Ink::Muted; 5])],
        };
        table.extend(view.jobs.iter().map(|job| {
            let next = job.current.as_ref().map_or(Ink::Text, |run| jobs::ink(Some(run)));
            row(
                jobs::cells(job),
                [Ink::Text, Ink::Muted, jobs::ink(job.last.as_ref()), Ink::Text, next],
            )
        }));
        let results = Vec::from_iter(jobs::runs(&view.jobs).into_iter().flat_map(|run| {
            let state = Said::new().say(jobs::ink(Some(run)), run.state.word());
            labelled(&run.job, state.say(Ink::Text, format!(": {}", run.summary())))
        }));
        let times = view
            .jobs
            .iter()
            .filter_map(|job| Some(labelled(&job.name, Said::text(job.schedule.clone()?))));
        let least = table.len().min(8);
        let mut page = Page::new(vec![Panel::lines("jobs", "JOBS", table).least(least)]);
        for (id, title, lines) in
            [("results", "RESULTS", results), ("times", "SCHEDULES", times.flatten().collect())]
        {
            page.panels.extend((!lines.is_empty()).then(|| Panel::lines(id, title, lines)));
        }
        page.keys = vec![Action::NextPanel, Action::ReadAll, Action::Back];
        page.foot = super::cluster::view_age(model, view);
        page
    }

    fn summary(&self, _: &Model, view: &ClusterView) -> Vec<Line> {
        let problems = view
            .jobs
            .iter()
            .filter_map(|job| Some(format!("{} {}", job.name, job.problem()?.state.word())));
        let (problems, quiet) =
            (Vec::from_iter(problems), |text: String| Line::quiet("jobs", Said::text(text)));
        let first = match view.jobs.len() {
            _ if view.source != Maker::Plane => {
                quiet("Unknown: only the control plane starts jobs".into())
            }
            0 => quiet("None is scheduled".into()),
            count if problems.is_empty() => {
                quiet(format!("{}, none failed or overdue", counted(count, "job")))
            }
            _ => Line::badge(Mark::Yours, Ink::Bad, "JOBS", Said::text(problems.join(", "))),
        };
        vec![first, super::runbook::cluster_line(view)]
    }
}
