//! The pages of the six screens, which `tabs` lists. Each is one module with its state, commands, menu and drawing,
//! behind [`Component`].
//!
//! What all screens share is elsewhere: `view` lays out and draws a `Page`, and `input` moves the
//! selection and runs menus and forms. A new page needs a variant of `Screen`, and a place in `tabs`.

pub(super) mod audit;
pub(super) mod auditor;
pub(super) mod backups;
pub(super) mod change;
pub(super) mod cluster;
pub(super) mod config;
pub(super) mod drill;
pub(super) mod fleet;
pub(super) mod incident;
pub(super) mod incidents;
pub(super) mod links;
mod listing;
pub(super) mod messages;
pub(super) mod node;
pub(super) mod notifications;
pub(super) mod region;
pub(super) mod runbook;
pub(super) mod runbooks;
pub(super) mod schedules;
pub(super) mod settings;
pub(super) mod simulation;
pub(super) mod tabs;
pub(super) mod war_room;
pub(super) mod what_if;

use quorate_model::view::ClusterView;
use quorate_presentation::headline;
use quorate_presentation::next_step::NextStep;
use ratatui::Frame;
use ratatui::layout::Rect;

use crate::event::{Change, Command};
use crate::input::command::Action;
use crate::input::form;
use crate::input::intent::Intent;
use crate::model::{Model, Screen};
use crate::state::dialogs::Menu;
use crate::state::readings::Topic;
use crate::view::{Page, zones};

/// The focused panel's id, and the key of its selected row.
pub(crate) type Selection<'a> = (&'static str, Option<&'a str>);

/// What a command asks the runner to do, or why it did nothing.
pub(crate) type Done = Result<Option<Command>, String>;

/// A screen. The defaults suit one that only shows something about the current cluster.
pub(crate) trait Component {
    /// The name in the title bar and the help.
    fn name(&self) -> &'static str;

    /// The command that opens it, unless `act` does that.
    fn command(&self) -> Option<Action> {
        None
    }

    /// Its panels, for both drawing and navigation.
    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a>;

    /// Its panels until the first status arrives.
    fn page_without_status<'a>(&self, model: &'a Model) -> Page<'a> {
        zones::waiting(model)
    }

    /// The sentences above the panels.
    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        zones::of_cluster(model, view)
    }

    /// Draws in place of the summary and the panels, and returns whether it did.
    fn draw(&self, _: &Model, _: &ClusterView, _: &mut Frame<'_>, _: Rect) -> bool {
        false
    }

    /// Its path in the title bar.
    fn path(&self, _: &Model, view: &ClusterView) -> Vec<String> {
        in_cluster(view, self.name())
    }

    /// The NEXT line of its summary.
    fn next_step(&self, _: &Model, _: &ClusterView) -> Option<NextStep> {
        None
    }

    /// Its menu; `None` for that of the cluster.
    fn menu(&self, _: &Model, _: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        None
    }

    /// Handles Enter, which never changes production. `None` leaves it to the shared panels.
    fn open(&self, _: &mut Model, _: Selection<'_>) -> Option<Vec<Command>> {
        None
    }

    /// Handles Esc, and returns the screen to go to.
    fn back(&self, _: &mut Model) -> Screen {
        Screen::Cluster
    }

    /// Carries out one of its own commands, from whichever screen; `None` for any other command.
    fn act(&self, _: &mut Model, _: Action, _argument: &str) -> Option<Done> {
        None
    }

    /// What it shows beyond the cluster's status. That is read only while the screen is open.
    fn topic(&self, _: &Model) -> Option<Topic> {
        None
    }

    /// Called after every event. Returns a further request, if one is due.
    fn after_event(&self, _: &mut Model) -> Option<Command> {
        None
    }

    /// Whether it shows one moment of one cluster, and so keeps a frozen display.
    fn stays_frozen(&self) -> bool {
        true
    }

    /// Whether `page` applies the filter itself.
    fn has_own_filter(&self, _: &Model) -> bool {
        false
    }
}

fn in_cluster(view: &ClusterView, last: &str) -> Vec<String> {
    vec!["fleet".into(), view.name.clone(), last.trim_end().into()]
}

fn show(model: &mut Model, screen: Screen) -> Done {
    model.go_to(screen);
    Ok(None)
}

/// Opens the form of a typed command that acts on the selection.
fn confirm(model: &mut Model, intent: Result<Intent, String>) -> Done {
    Ok(form::open(model, &intent?).pop())
}

pub(super) fn send(model: &mut Model, action: Action, change: Change) -> Done {
    (model.calling, model.asked) = (Some(model.moment.now), Some(action));
    Ok(Some(Command::Change(change)))
}

/// Offers a command to the current screen, and then to the others.
pub(super) fn act(model: &mut Model, action: Action, argument: &str) -> Option<Done> {
    let done = [model.place()].into_iter().chain(Screen::ALL).find_map(|screen| {
        let own = screen.component();
        let done = own.act(model, action, argument);
        done.or_else(|| (own.command() == Some(action)).then(|| show(model, screen)))
    });
    // The arrows turn the pages of a screen that has no other use for them.
    done.or_else(|| match action {
        Action::NextPage | Action::NextTab => Some(tabs::turn(model, false)),
        Action::PreviousPage | Action::PreviousTab => Some(tabs::turn(model, true)),
        _ => None,
    })
}

impl Model {
    /// The screen that is drawn.
    pub(crate) fn component(&self) -> &'static dyn Component {
        self.place().component()
    }
}

impl Screen {
    pub(crate) fn component(self) -> &'static dyn Component {
        match self {
            Screen::Log => &messages::MessagesScreen,
            Screen::Audit => &audit::AuditScreen,
            Screen::Auditor => &auditor::AuditorScreen,
            Screen::Cluster | Screen::Why => &cluster::ClusterScreen,
            Screen::Drill => &drill::DrillScreen,
            Screen::Fleet => &fleet::FleetScreen,
            Screen::Incident => &incident::IncidentScreen,
            Screen::Node => &node::NodeScreen,
            Screen::Notifications => &notifications::NotificationsScreen,
            Screen::Plan | Screen::Approvals | Screen::Run => &change::ChangeScreen,
            Screen::Region => &region::RegionScreen,
            Screen::Runbook => &runbook::RunbookScreen,
            Screen::Schedules => &schedules::Jobs,
            Screen::Settings => &settings::SettingsScreen,
            Screen::WarRoom => &war_room::WarRoomScreen,
            Screen::WhatIf => &what_if::WhatIfScreen,
            Screen::Simulation => &simulation::SimulationScreen,
            Screen::Backups => &backups::Backups,
            Screen::Links => &links::Links,
            Screen::Config => &config::Config,
            Screen::Incidents => &incidents::Incidents,
            Screen::Runbooks => &runbooks::RunbooksScreen,
        }
    }
}
