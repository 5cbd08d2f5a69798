//! The six screens in the row of tabs, and the pages that each has.

use quorate_model::view::ClusterView;
use quorate_presentation::{Ink, Sentence};

use super::Done;
use crate::input::command::Action;
use crate::input::palette;
use crate::model::{Model, Screen};
use crate::view;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tab {
    Fleet,
    Cluster,
    Change,
    Activity,
    Incident,
    Audit,
}

impl Tab {
    pub(crate) const ALL: [Self; 6] =
        [Self::Fleet, Self::Cluster, Self::Change, Self::Activity, Self::Incident, Self::Audit];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Fleet => "Fleet",
            Self::Cluster => "Cluster",
            Self::Change => "Change",
            Self::Activity => "Activity",
            Self::Incident => "Incident",
            Self::Audit => "Audit",
        }
    }

    /// The command that opens it. A user's keymap may have a key only for the second.
    pub(crate) fn actions(self) -> &'static [Action] {
        match self {
            Self::Fleet => &[Action::Fleet],
            Self::Cluster => &[Action::Cluster],
            Self::Change => &[Action::Plan],
            Self::Activity => &[Action::Statements, Action::Activity],
            Self::Incident => &[Action::Incident],
            Self::Audit => &[Action::Audit],
        }
    }
}

impl Screen {
    /// `None` for the console's own messages and settings.
    pub(crate) fn tab(self) -> Option<Tab> {
        use Screen::*;
        Some(match self {
            Fleet => Tab::Fleet,
            Cluster | Why | Region | Links | Backups | Schedules | Notifications => Tab::Cluster,
            Runbooks | WhatIf | Simulation | Runbook | Plan | Approvals | Run => Tab::Change,
            Node => Tab::Activity,
            Drill | Incident | WarRoom | Incidents => Tab::Incident,
            Auditor | Audit | Config => Tab::Audit,
            Log | Settings => return None,
        })
    }
}

/// The pages of the current screen that have something to show, and the one that is open.
fn pages(model: &Model, view: &ClusterView) -> Vec<(Screen, &'static str)> {
    let has_plane = !view.is_attached();
    let has_run = model.runbook_run().is_some() || view.runbooks.joinable().next().is_some();
    let has_plan =
        view.plan.is_some() || model.run().is_some() || !view.approvals.history.is_empty();
    let all: &[_] = match model.place().tab() {
        _ if model.replay.is_some() => &[],
        Some(Tab::Cluster) => &[
            (Screen::Cluster, "Overview", true),
            (Screen::Region, "Regions", model.has_regions() && has_plane),
            (Screen::Links, "Links", !view.links.is_empty()),
            (Screen::Backups, "Backups", view.backup.is_some()),
            (Screen::Schedules, "Jobs", !view.jobs.is_empty()),
            (Screen::Notifications, "Channels", !view.channels.is_empty()),
            (Screen::Why, "Why", false),
        ],
        Some(Tab::Change) => &[
            (Screen::Runbooks, "Runbooks", true),
            (Screen::WhatIf, "What if", true),
            (Screen::Runbook, "Steps", has_run),
            (Screen::Plan, "Plan", has_plan),
        ],
        Some(Tab::Incident) => &[
            (Screen::Drill, "Drill", model.screens.drill.is_some()),
            (Screen::Incident, "Incident", has_plane),
            (Screen::WarRoom, "War room", true),
            (Screen::Incidents, "All", has_plane),
        ],
        Some(Tab::Audit) => &[
            (Screen::Auditor, "Answers", has_plane),
            (Screen::Audit, "Log", true),
            (Screen::Config, "Revisions", view.revision.is_some()),
        ],
        _ => &[],
    };
    let shown = all.iter().filter(|(screen, _, exists)| *exists || *screen == current(model));
    shown.map(|(screen, name, _)| (*screen, *name)).collect()
}

fn current(model: &Model) -> Screen {
    match model.place() {
        Screen::Approvals | Screen::Run => Screen::Plan,
        other => other,
    }
}

/// The key that turns the pages, and their names; empty if there is only one.
pub(crate) fn strip(model: &Model) -> Sentence {
    let all = model.view().map_or(vec![], |view| pages(model, view));
    if all.len() < 2 || model.place() == Screen::Simulation {
        return Sentence::new();
    }
    let key = view::keys_of(model, Action::NextPage).into_iter().next().unwrap_or(":page".into());
    all.into_iter().fold(Sentence::new().say(Ink::Key, key), |strip, (screen, name)| {
        let name = name.replace(' ', "\u{a0}");
        match screen == current(model) {
            true => strip.say(Ink::Strong, format!(" [{name}]")),
            false => strip.say(Ink::Muted, format!(" {name}")),
        }
    })
}

/// Goes to the next page, or to the previous one.
pub(super) fn turn(model: &mut Model, is_back: bool) -> Done {
    let all = pages(model, model.view().ok_or("no status received yet")?);
    let at = all.iter().position(|(screen, _)| *screen == current(model));
    let at = at.filter(|_| all.len() > 1).ok_or("this screen has only one page")?;
    match all[(at + if is_back { all.len() - 1 } else { 1 }) % all.len()].0 {
        Screen::Runbook if model.runbook_run().is_none() => {
            Ok(palette::act(model, Action::Runbook, "").pop())
        }
        screen => super::show(model, screen),
    }
}
