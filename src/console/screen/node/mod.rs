//! The Activity screen, of one node. Its Health tab shows the cluster's status of the node. The others ask its agent, and only
//! while they are open.

mod activity;
pub(crate) mod groups;
mod health;
mod log;
mod remedies;
mod replication;
mod settings;
mod statements;

use quorate_model::inspection::{Inquiry, Inspection, LogSource};
use quorate_model::remedy::Remedy;
use quorate_model::state::Verdict;
use quorate_model::topology::Role;
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::{DatabaseKind, NodeId};
use quorate_presentation::{Ink, Sentence, headline, next_step};

use super::{Component, Done, Selection};
use crate::event::{Command, Found, Reading};
use crate::input::command::Action;
use crate::input::intent::{Intent, Subject, intervene};
use crate::input::menu;
use crate::model::{Model, Overlay, Screen};
use crate::state::dialogs::{Menu, item};
use crate::state::readings::Topic;
use crate::state::screens::{NodeState, Tab};
use crate::view::page::Page;
use crate::view::{self, list};
pub(crate) use health::in_words;

impl Tab {
    fn of(view: &ClusterView, node: &NodeView) -> &'static [Tab] {
        use Tab::*;
        match view.engine {
            _ if view.has_own_login() => &[Statements, Activity, Replication, Settings, Health],
            _ if view.supervisor.is_some() => &[Health],
            _ if node.declared == Role::Witness => &[Health, AgentLog],
            DatabaseKind::Postgres => {
                &[Statements, Activity, Replication, Log, AgentLog, Settings, Health]
            }
            DatabaseKind::PostgresRedis => &[
                Statements,
                Activity,
                Replication,
                Log,
                AgentLog,
                Settings,
                Commands,
                Clients,
                RedisLog,
                Health,
            ],
            DatabaseKind::Redis => &[Commands, Clients, Log, AgentLog, Health],
            _ => &[Health, AgentLog],
        }
    }

    fn name(self) -> &'static str {
        match self {
            Tab::Health => "Health",
            Tab::Statements => "Statements",
            Tab::Commands => "Redis commands",
            Tab::Activity => "Sessions",
            Tab::Clients => "Redis clients",
            Tab::Log => "Log",
            Tab::RedisLog => "Redis log",
            Tab::AgentLog => "Agent log",
            Tab::Replication => "Slots",
            Tab::Settings => "Settings",
        }
    }
}

/// The node's tabs. A replay has only what was recorded.
fn tabs(model: &Model) -> &'static [Tab] {
    model
        .view()
        .zip(model.node_view())
        .filter(|_| model.replay.is_none())
        .map_or(&[Tab::Health], |(view, node)| Tab::of(view, node))
}

pub(crate) fn tab(model: &Model) -> Tab {
    let wanted = match model.screens.node.tab {
        Tab::Statements => [Tab::Statements, Tab::Commands],
        Tab::Activity => [Tab::Activity, Tab::Clients],
        Tab::Log => [Tab::Log, Tab::AgentLog],
        other => [other; 2],
    };
    wanted.into_iter().find(|tab| tabs(model).contains(tab)).unwrap_or_default()
}

pub(crate) fn show(model: &mut Model, node: &NodeId, tab: Tab) {
    model.node = Some(node.clone());
    model.screens.node = NodeState { tab, ..NodeState::default() };
    model.selected.retain(|(screen, _), _| *screen != Screen::Node);
    model.filters.remove(&Screen::Node);
    model.focus.remove(&Screen::Node);
    model.go_to(Screen::Node);
}

pub(crate) fn show_offer(model: &mut Model, node: &NodeId, offer: next_step::Offer) {
    show(model, node, Tab::Activity);
    model.screens.node.offer = Some(offer);
}

/// The remedies of the node's findings that need no listing, worst first.
fn remedies<'a>(view: &'a ClusterView, id: &'a NodeId) -> impl Iterator<Item = Intent> + 'a {
    view.problems().filter_map(move |finding| {
        let target = next_step::target_of(view, finding)?;
        let is_own = match &target {
            next_step::Target::Intervene(asked) => asked.node == *id,
            next_step::Target::Repair(repair) => repair.node == *id,
            _ => false,
        };
        is_own.then(|| target.into())
    })
}

fn worst_remedy(model: &Model, name: &str) -> Result<Intent, String> {
    let id = meant(model, name)?;
    let view = model.view().ok_or("no status received yet")?;
    let found = remedies(view, &id).next();
    found.ok_or_else(|| format!("no finding of {id} has such a remedy"))
}

/// The node of this name, or else the one that is shown or selected, or else the primary.
pub(crate) fn meant(model: &Model, name: &str) -> Result<NodeId, String> {
    let view = model.view().ok_or("no status received yet")?;
    let named =
        |name: &str| view.nodes.iter().map(|node| &node.node).find(|id| id.as_str() == name);
    let selected = || {
        let panel = model.focus().filter(|_| model.place() == Screen::Cluster)?;
        let key = model.chosen(panel)?;
        named(key.strip_prefix("Node ").unwrap_or(key))
    };
    let shown = model.node.as_ref().filter(|_| model.place() == Screen::Node).or_else(selected);
    match name {
        "" => shown
            .or(view.primary.as_ref())
            .or(view.last_primary.as_ref())
            .cloned()
            .ok_or("name a node".into()),
        _ => named(name).cloned().ok_or_else(|| format!("unknown node {name}")),
    }
}

/// The database of the selected statement or session.
pub(crate) fn selected_database(model: &Model) -> Option<String> {
    let database = match inspection(model).filter(|_| model.place() == Screen::Node)? {
        Inspection::Activity(found) => &activity::tables(model, found).session?.database,
        _ => &statements::selected(model)?.database,
    };
    Some(database.clone()).filter(|name| !name.is_empty())
}

fn inspection(model: &Model) -> Option<&Inspection> {
    match model.found()? {
        Ok(Found::Node(found)) => Some(found),
        _ => None,
    }
}

pub(super) struct NodeScreen;

impl Component for NodeScreen {
    fn name(&self) -> &'static str {
        "activity"
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let Some(node) = model.node_view() else { return Page::new(vec![]) };
        let mut page = match (inspection(model), model.found()) {
            _ if view.supervisor.is_some() && tab(model) == Tab::Health => {
                return view::supervised::node_page(model, view, node);
            }
            _ if tab(model) == Tab::Health => return health::page(model, view, node),
            (Some(Inspection::Statements(found)), _) => statements::page(model, view, found),
            (Some(Inspection::Activity(found)), _) => activity::page(model, found),
            (Some(Inspection::Clients(found)), _) => activity::clients(model, found),
            (Some(Inspection::Log(found)), _) => log::page(model, found),
            (Some(Inspection::Replication(found)), _) => replication::page(model, found),
            (_, Some(Ok(Found::Settings(found)))) => settings::page(model, &node.node, found),
            _ => Page::new(vec![list::text(
                model,
                "unread",
                &tab(model).name().to_uppercase(),
                &[Sentence::text(model.unread())],
            )]),
        };
        page.keys =
            vec![Action::NextTab, Action::Filter, Action::Freeze, Action::Open, Action::Back];
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let Some(node) =
            model.node_view().filter(|_| view.supervisor.is_none() || view.has_own_login())
        else {
            return view::zones::of_cluster(model, view);
        };
        let current = tab(model);
        let mut lines = match view.supervisor {
            Some(_) => quorate_presentation::answers::lines(view, model.since()),
            None => health::summary_lines(view, node),
        };
        if current != Tab::Health {
            let own = inspection(model).and_then(activity::summary);
            lines.splice(1.., own.unwrap_or_else(|| vec![crate::view::parts::cluster_line(view)]));
        }
        let bar = tabs(model).iter().fold(Sentence::new(), |bar, tab| {
            match (*tab == current, tab.name().replace(' ', "\u{a0}")) {
                (true, name) => bar.say(Ink::Key, format!("[{name}] ")),
                (false, name) => bar.say(Ink::Text, format!("{name} ")),
            }
        });
        let keys = [Action::PreviousTab, Action::NextTab]
            .map(|action| view::keys_of(model, action).concat());
        lines.insert(0, headline::Line::quiet("tabs", bar.say(Ink::Key, keys.concat())));
        lines
    }

    fn path(&self, model: &Model, view: &ClusterView) -> Vec<String> {
        super::in_cluster(view, model.node.as_ref().map_or("", NodeId::as_str))
    }

    fn menu(&self, model: &Model, view: &ClusterView, (panel, _): Selection<'_>) -> Option<Menu> {
        remedies::menu(model, panel).or_else(|| Some(menu(view, model.node_view()?)))
    }

    fn open(&self, model: &mut Model, (panel, _): Selection<'_>) -> Option<Vec<Command>> {
        remedies::menu(model, panel).map(|_| menu::on_enter(model))
    }

    fn act(&self, model: &mut Model, action: Action, argument: &str) -> Option<Done> {
        let tab = match action {
            Action::Terminate if !argument.is_empty() => {
                return Some(
                    Err("it takes no argument; select the session under :activity".into()),
                );
            }
            Action::Terminate => return Some(super::confirm(model, remedies::termination(model))),
            Action::ResumeReplay => {
                return Some(super::confirm(
                    model,
                    meant(model, argument)
                        .map(|node| intervene(action, &node, Remedy::ResumeReplay)),
                ));
            }
            Action::Remedy => return Some(super::confirm(model, worst_remedy(model, argument))),
            Action::Nodes if model.place() == Screen::Node && groups::regroup(model) => {
                return Some(Ok(None));
            }
            Action::Copy if argument.is_empty() && model.place() == Screen::Node => {
                return statements::explain(model)
                    .map(|line| line.map(|line| Some(Command::Copy(line))));
            }
            Action::Statements => Tab::Statements,
            Action::Activity => Tab::Activity,
            Action::ServerLog => Tab::Log,
            Action::NextTab | Action::PreviousTab | Action::NextPage | Action::PreviousPage
                if model.place() == Screen::Node =>
            {
                let all = tabs(model);
                let by = if matches!(action, Action::NextTab | Action::NextPage) {
                    1
                } else {
                    all.len() - 1
                };
                all[(all.iter().position(|one| *one == tab(model))? + by) % all.len()]
            }
            _ => return None,
        };
        if model.place() == Screen::WarRoom {
            return Some(Err("the war room shows no queries or logs; leave it first".into()));
        }
        Some(meant(model, argument).map(|node| show(model, &node, tab)).map(|()| None))
    }

    fn topic(&self, model: &Model) -> Option<Topic> {
        // The agent searches further back than the lines here, once the filter is complete.
        let is_typing = matches!(model.overlay, Some(Overlay::Filter(_)));
        let log = |source| Inquiry::Log(source, if is_typing { "" } else { model.filter() }.into());
        let inquiry = match tab(model) {
            Tab::Health => return None,
            Tab::Settings => return Some(Topic::Fixed(Reading::Settings)),
            Tab::Statements => Inquiry::Statements,
            Tab::Commands => Inquiry::Commands,
            Tab::Activity => Inquiry::Activity,
            Tab::Clients => Inquiry::Clients,
            Tab::Replication => Inquiry::Replication,
            Tab::Log => log(LogSource::Server),
            Tab::RedisLog => log(LogSource::Redis),
            Tab::AgentLog => log(LogSource::Agent),
        };
        Some(Topic::Fixed(Reading::Node(model.node.clone()?, inquiry)))
    }

    fn after_event(&self, model: &mut Model) -> Option<Command> {
        match tab(model) {
            Tab::Activity => {
                model.screens.node.layout =
                    inspection(model).map(|_| groups::layout(model)).or(model.screens.node.layout);
                remedies::open_offer(model);
            }
            _ => log::resume_following(model),
        }
        None
    }

    fn has_own_filter(&self, model: &Model) -> bool {
        tab(model) != Tab::Health
    }
}

/// Why a node cannot become the primary, as far as the console can tell.
pub(crate) fn why_not_primary(view: &ClusterView, name: &str) -> Option<&'static str> {
    let node = view.nodes.iter().find(|node| node.node.as_str() == name)?;
    match node.role {
        _ if view.primary.as_ref() == Some(&node.node) => Some("it is the primary"),
        Role::Witness => Some("a witness has no data"),
        _ if node.verdict == Verdict::Failed => Some("it has failed"),
        _ if node.drained.is_some() => Some("it is drained"),
        _ => None,
    }
}

pub(crate) fn menu(view: &ClusterView, node: &NodeView) -> Menu {
    let id = &node.node;
    let is_primary = view.primary.as_ref() == Some(&node.node);
    let of_node = |action: Action| action.on(Subject::Node(id.clone()));
    let verb = if view.primary.is_some() { "Switch" } else { "Fail" };
    let unfit = why_not_primary(view, id.as_str());
    let promote = item(format!("{verb} over to {id}…"), of_node(Action::Switchover));
    let tabs = Tab::of(view, node);
    let tab = |label, tab| item(label, Action::Open.on(Subject::Tab(id.clone(), tab)));
    let mut items = vec![tab("Details", Tab::Health)];
    items.extend(remedies(view, id).filter_map(|intent| match &intent.subject {
        Subject::Request(request) => Some(item(format!("{}…", request.title), intent.clone())),
        _ => None,
    }));
    items.extend(
        view.plan
            .iter()
            .map(|plan| item(format!("Review the {}", next_step::title(plan)), Action::Plan)),
    );
    items.extend([
        promote.unless(unfit.is_some(), unfit.unwrap_or_default()),
        item("Restart its server…", of_node(Action::Restart))
            .unless(is_primary, "it is the primary; switch over first")
            .unless(node.role == Role::Witness, "a witness has no server")
            .unless(
                !quorate_presentation::votes::is_fresh(node, quorate_model::Span::ZERO),
                "it does not report",
            ),
        match node.drained {
            Some(_) => item("Undrain…", of_node(Action::Undrain)),
            None => item("Drain…", of_node(Action::Drain))
                .unless(is_primary && node.share.is_none(), "it is the primary; switch over first"),
        },
    ]);
    items.extend(
        tabs.iter()
            .filter(|one| {
                matches!(
                    one,
                    Tab::Statements | Tab::Commands | Tab::Activity | Tab::Clients | Tab::Log
                )
            })
            .map(|one| tab(one.name(), *one)),
    );
    let client = if view.engine == DatabaseKind::Redis { Action::RedisCli } else { Action::Psql };
    let has_server = tabs.len() > 2 || view.supervisor.is_some();
    items.extend(has_server.then(|| item(format!("Open {}", client.name()), of_node(client))));
    items.push(item("Actions of the cluster…", Action::Menu.on(Subject::Cluster)));
    Menu::new(id.as_str(), items)
}
