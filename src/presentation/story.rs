//! An incident's story for an audience: its milestones, who is awaited, and the latest notes.

use quorate_model::incident::Incident;
use quorate_model::plan::StepKind;
use quorate_model::record::Record;
use quorate_model::text::counted;
use quorate_model::view::{ClusterView, StepState};
use quorate_model::wording::joined;
use quorate_model::{Span, WallTime, rules};

use crate::number;

pub struct Milestone {
    pub word: &'static str,
    /// `None` if it is still to come.
    pub at: Option<WallTime>,
    /// A narrow line drops the highest rank first.
    pub rank: u8,
}

fn records<'a>(
    view: &'a ClusterView,
    incident: &'a Incident,
) -> impl DoubleEndedIterator<Item = &'a Record> {
    let own = view.records.iter().filter(|one| one.number >= incident.records.first);
    own.map(|one| &one.record)
}

/// When the last plan had fenced the former primary.
fn fenced(view: &ClusterView, since: WallTime) -> Option<WallTime> {
    let run = view.run.as_ref()?;
    let fence = run
        .steps
        .iter()
        .position(|step| step.kind == StepKind::Fence && step.state == StepState::Done)?;
    let started =
        WallTime(run.ended.unwrap_or(view.made).0.saturating_sub_unsigned(run.age.as_millis()));
    let took = run.steps[..=fence].iter().filter_map(|step| step.took).map(|took| took.0).sum();
    Some(started + Span(took)).filter(|at| *at >= since)
}

/// When it began, what has happened since, in order, and then what is still to come.
pub fn milestones(view: &ClusterView, incident: &Incident) -> Vec<Milestone> {
    let periods =
        Vec::from_iter(incident.outages_of_applications().iter().chain(&incident.partial_outages));
    let began = periods.iter().map(|one| one.from).min();
    let word = match began {
        None => "began",
        Some(_) if incident.outages_of_applications().is_empty() => "some writes fail",
        Some(_) => "writes fail",
    };
    let began = began.unwrap_or(incident.opened);
    let within = |at: &WallTime| *at >= began && incident.resolved.is_none_or(|end| *at <= end);
    let last = |rule| {
        records(view, incident).filter(|one| one.rule == rule).map(|one| one.wall).rfind(within)
    };
    let mut all = Vec::from_iter(
        [
            ("detected", last(rules::FAILED), 4),
            ("responded", incident.acknowledged, 4),
            ("approved", last(rules::APPROVED), 1),
            ("executed", last(rules::EXECUTED), 3),
            ("fenced", fenced(view, began).filter(within), 2),
            ("remedy", last(rules::INTERVENTION), 1),
        ]
        .into_iter()
        .filter(|(_, at, _)| at.is_some())
        .map(|(word, at, rank)| Milestone { word, at, rank }),
    );
    let back = periods.iter().map(|one| one.until).max_by_key(|until| (until.is_none(), *until));
    all.extend(back.map(|at| Milestone { word: "writes back", at, rank: 0 }));
    all.push(Milestone {
        word: "resolved",
        at: incident.resolved,
        rank: if back.is_some() { 3 } else { 0 },
    });
    all.sort_by_key(|one| (one.at.is_none(), one.at));
    all.insert(0, Milestone { word, at: Some(began), rank: 0 });
    all
}

/// Who has to act before anything else happens. `is_operators` says whether NEXT waits for an operator.
pub fn awaited(
    view: &ClusterView,
    is_operators: bool,
    shows_names: bool,
    now: WallTime,
) -> Option<String> {
    let request = view.approvals.request.as_ref();
    // The policy's proposal matters only if nothing else would restore writes.
    let request = request.filter(|one| one.requested_by.is_some() || view.primary.is_none());
    let commander = view.incidents.open().and_then(|open| open.commander.clone());
    Some(match request {
        Some(request) if request.missing() > 0 => {
            let names = shows_names.then(|| format!(" of {}", joined(&request.eligible, ", ")));
            format!(
                "{}{}; {} of {} signed, and the plan expires in {}",
                counted(request.missing(), "approver"),
                names.unwrap_or_default(),
                request.approvals.len(),
                request.required,
                number::lasting(now.until(request.expires))
            )
        }
        Some(request) => {
            let name = request.requested_by.clone().filter(|_| shows_names);
            format!("{}, to execute the plan", name.unwrap_or("An operator".into()))
        }
        None if !is_operators => return None,
        None => match commander {
            Some(name) if shows_names => name,
            Some(_) => "The incident's commander".into(),
            None if view.incidents.open().is_some_and(|open| open.acknowledged.is_some()) => {
                "An operator".into()
            }
            None => "An operator; nobody has responded yet".into(),
        },
    })
}

/// The notes of the incident and of its runbooks, newest first.
pub fn notes<'a>(
    view: &'a ClusterView,
    incident: &'a Incident,
) -> impl Iterator<Item = (&'a Record, &'a str)> {
    records(view, incident).rev().filter_map(|record| Some((record, record.data["note"].as_str()?)))
}
