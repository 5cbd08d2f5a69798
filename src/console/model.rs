//! The console's state. It is a plain value, so tests can build one and check what `update` does to
//! it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_access::permissions::Permissions;
use quorate_config::Identity;
use quorate_config::identity::Context;
use quorate_model::state::Maker;
use quorate_model::view::{ClusterView, RunView};
use quorate_model::wording::Part;
use quorate_model::{ClusterId, Digest, NodeId, NotDone, Span, Timestamp, WallTime};
use quorate_presentation::number;
use tui_input::Input;

use crate::event::{Link, Moment};
use crate::input::command::Action;
use crate::input::confirm::{Confirm, STALE};
use crate::input::confirm_removal::Sure;
use crate::input::keymap::{Key, Keymap};
use crate::settings::Settings;
use crate::state::history::Trace;
use crate::theme::Theme;
use crate::view::Glyphs;

/// A page of the console; one is shown at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Screen {
    Fleet,
    Cluster,
    Node,
    Plan,
    Run,
    Audit,
    Why,
    Log,
    Settings,
    Approvals,
    Runbooks,
    Runbook,
    Drill,
    WarRoom,
    Auditor,
    Incident,
    Notifications,
    Region,
    /// The scheduled jobs.
    Schedules,
    /// The failures that can be simulated.
    WhatIf,
    /// One of them, played on the map.
    Simulation,
    /// The backups in the repository.
    Backups,
    /// The logical replication links to and from the cluster.
    Links,
    /// The revisions of the shared configuration files, with their diffs.
    Config,
    /// The cluster's incidents, newest first.
    Incidents,
}

impl Screen {
    /// Every screen, in declaration order.
    pub(crate) const ALL: [Screen; 25] = [
        Screen::Fleet,
        Screen::Cluster,
        Screen::Node,
        Screen::Plan,
        Screen::Run,
        Screen::Audit,
        Screen::Why,
        Screen::Log,
        Screen::Settings,
        Screen::Approvals,
        Screen::Runbooks,
        Screen::Runbook,
        Screen::Drill,
        Screen::WarRoom,
        Screen::Auditor,
        Screen::Incident,
        Screen::Notifications,
        Screen::Region,
        Screen::Schedules,
        Screen::WhatIf,
        Screen::Simulation,
        Screen::Backups,
        Screen::Links,
        Screen::Config,
        Screen::Incidents,
    ];
    /// Its name in the help.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Screen::Plan => "plan",
            Screen::Run => "run",
            Screen::Approvals => "approvals",
            Screen::Why => "why",
            _ => self.component().name(),
        }
    }
}

/// What this session may request. A read-only session cannot send changes. The server checks access
/// again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// May only read.
    ReadOnly,
    /// May request plans and stop and start nodes, but cannot sign.
    Operator,
    /// May also approve: the identity has an approval key.
    Approver,
}

impl Access {
    /// The access level of an identity, before the plane restricts it.
    pub(crate) fn of(identity: &Identity, read_only: bool) -> Self {
        match &identity.approval_key {
            _ if read_only => Access::ReadOnly,
            Some(_) => Access::Approver,
            None => Access::Operator,
        }
    }

    /// Parses the access level that a plane reports. A plane that reports none checks each call.
    pub(crate) fn granted(word: Option<&str>) -> Self {
        match word {
            Some("look") => Access::ReadOnly,
            Some("operate") => Access::Operator,
            _ => Access::Approver,
        }
    }
}

/// A dialog or input line drawn over the panels.
#[derive(Clone, Debug)]
pub(crate) enum Overlay {
    /// Keys and commands.
    Help {
        /// First line shown.
        scroll: usize,
        /// The search text.
        filter: String,
    },
    /// The command prompt.
    Palette {
        /// The text typed so far.
        input: Input,
        /// How far back in the history the line is; 0 for a new one.
        selected: usize,
    },
    /// The filter input line.
    Filter(Input),
    /// The full, untruncated text of the selection.
    ReadAll {
        /// First line shown.
        scroll: usize,
    },
    /// The confirmation of an evacuation, or of its approval.
    Evacuation(Box<crate::state::dialogs::EvacuationDialog>),
    /// A request was refused.
    Refused(NotDone),
    /// The outcome of a request is unknown, for the given reason.
    Unknown(String),
    /// The result of a verification.
    Verified(Verified),
    /// The confirmation dialog for executing a plan.
    Confirm(Box<Confirm>),
    /// The confirmation dialog for removing a voter.
    Sure(Box<Sure>),
    /// A list of actions or answers.
    Menu(Box<crate::state::dialogs::Menu>),
    /// The arguments of a command.
    Form(Box<crate::state::dialogs::Form>),
    /// The result of an export, or of a check of the audit log.
    Proved(crate::event::Proved),
}

/// The result of `:verify`.
#[derive(Clone, Debug)]
pub(crate) struct Verified {
    /// When the result arrived, formatted for display.
    pub(crate) at: String,
    /// Each check's name, whether it passed, and its finding.
    pub(crate) parts: Vec<Part>,
}

impl Verified {
    /// The result as text for the clipboard.
    pub(crate) fn text(&self) -> String {
        let part = |(name, held, found): &Part| {
            format!("{name}: {}: {found}", if *held { "passed" } else { "FAILED" })
        };
        let parts: Vec<String> = self.parts.iter().map(part).collect();
        format!("{}\n{}", self.at, parts.join("\n"))
    }
}

/// A cluster view and the time it was received.
#[derive(Clone, Debug)]
pub(crate) struct Seen {
    /// The cluster view.
    pub(crate) view: Arc<ClusterView>,
    /// When it was received, by the console's clock.
    pub(crate) at: Timestamp,
    /// Its age at that time. A view saved by an earlier session may predate the clock, which starts
    /// at boot.
    pub(crate) older: Span,
    /// The index in `Model::doors` of the connection that delivered it.
    pub(crate) door: usize,
}

impl Seen {
    /// The age of the view.
    pub(crate) fn age(&self, now: Timestamp) -> Span {
        Span(now.since(self.at).0.saturating_add(self.older.0))
    }
}

/// A connection to one plane, and the user's identity on it.
#[derive(Clone, Debug)]
pub(crate) struct Door {
    /// The user's name.
    pub(crate) who: String,
    /// The plane's address.
    pub(crate) plane: String,
    /// The name and colour that distinguish this plane from others.
    pub(crate) context: Context,
    /// The access level of the identity itself.
    pub(crate) own_access: Access,
    /// The effective access level: `own_access`, limited by what the plane grants.
    pub(crate) access: Access,
    /// What the plane allows this user.
    pub(super) permissions: Permissions,
    /// The state of the connection.
    pub(crate) link: Link,
    /// Recent connection attempts, newest last.
    pub(crate) tries: VecDeque<(WallTime, String)>,
}

impl Door {
    /// Creates an idle connection without an address.
    pub(crate) fn new(who: String, access: Access) -> Self {
        Self {
            who,
            plane: String::new(),
            context: Context::default(),
            own_access: access,
            access,
            permissions: Permissions::ALL,
            link: Link::Idle,
            tries: VecDeque::new(),
        }
    }

    /// Creates an idle connection for an identity.
    pub(crate) fn of(identity: &Identity, read_only: bool) -> Self {
        Self {
            plane: identity.plane.clone(),
            context: identity.context.clone(),
            ..Self::new(identity.name.clone(), Access::of(identity, read_only))
        }
    }

    /// The display name: the context, or else the address.
    pub(crate) fn name(&self) -> &str {
        if self.context.word.is_empty() { &self.plane } else { &self.context.word }
    }
}

/// A one-line message for the user.
#[derive(Clone, Debug)]
pub struct Told {
    /// The message text.
    pub(crate) text: String,
    /// Whether it is an error, which stays until a key is pressed.
    pub(crate) bad: bool,
    /// When it was shown, by the console's clock.
    pub(crate) at: Timestamp,
    /// When it was shown, by the wall clock.
    pub(crate) wall: quorate_model::WallTime,
}

/// Number of messages kept for the Messages screen.
const LOG_MAX: usize = 50;

/// The console's state.
#[derive(Clone, Debug)]
pub struct Model {
    /// The time of the latest event.
    pub(crate) moment: Moment,
    /// The terminal's size, as (columns, rows).
    pub(crate) size: (u16, u16),
    /// The connections to planes; at least one.
    pub(crate) doors: Vec<Door>,
    /// The newest view of each cluster.
    pub(crate) clusters: BTreeMap<ClusterId, Seen>,
    /// The current cluster; `None` until one is known.
    pub(crate) cluster: Option<ClusterId>,
    /// Whether the current cluster was chosen or seen live, so that no other replaces it.
    pub(crate) settled: bool,
    /// The id or name of the cluster requested at startup, until its first view arrives.
    pub(crate) wanted: Option<String>,
    /// The recent lag of each node, in bytes.
    pub(crate) lags: BTreeMap<(ClusterId, NodeId), Trace>,
    /// The recent figures of each cluster.
    pub(crate) charts: crate::state::charts::Charts,
    /// The recent φ × 1000 of each node's heartbeat.
    pub(crate) phis: BTreeMap<(ClusterId, NodeId), Trace>,
    /// The frozen view, and how many views have arrived since.
    pub(crate) frozen: Option<(Seen, u32)>,
    /// The current screen.
    pub screen: Screen,
    /// The previous screen.
    pub(crate) before: Screen,
    /// The open dialog, if any.
    pub(crate) overlay: Option<Overlay>,
    /// The node shown on the Node screen.
    pub node: Option<NodeId>,
    /// The key of the selected row in each panel of each screen.
    pub(crate) selected: BTreeMap<(Screen, &'static str), String>,
    /// The focused panel of each screen.
    pub(crate) focus: BTreeMap<Screen, &'static str>,
    /// First line shown of each panel that was scrolled.
    pub(crate) scroll: BTreeMap<(Screen, &'static str), usize>,
    /// The active filter of each screen.
    pub(crate) filters: BTreeMap<Screen, String>,
    /// The message shown in the footer, if any.
    pub(crate) told: Option<Told>,
    /// Recent messages, oldest first.
    pub(crate) log: VecDeque<Told>,
    /// When the call in progress started; `None` if there is none.
    pub(crate) calling: Option<Timestamp>,
    /// The cluster and plan that this console executed. Until its run is reported, other runs are
    /// not shown.
    pub(crate) awaited: Option<(ClusterId, Digest)>,
    /// Whether the last call got no reply, so that its outcome is unknown.
    pub(super) unsure: bool,
    /// The action behind the call in progress, where the reply alone does not identify it.
    pub(super) asked: Option<Action>,
    /// Each screen's own state.
    pub(super) screens: crate::state::screens::States,
    /// What the open screen has read.
    pub(super) readings: crate::state::readings::Readings,
    /// The incident that `frozen` shows a moment of.
    pub(super) replay: Option<crate::state::replay::Replay>,
    /// The prompt's history, and the cursor of a dialog.
    pub(super) typing: crate::input::line::Typing,
    /// Progress messages from a lab that is starting.
    pub(crate) starting: Vec<String>,
    /// The keys of an incomplete sequence, and when it began.
    pub(crate) prefix: Option<(Vec<Key>, Timestamp)>,
    /// The settings saved between sessions.
    pub(crate) settings: Settings,
    /// The active theme.
    pub(crate) theme: Arc<Theme>,
    /// Whether the terminal's background is light; `None` if the terminal has not reported it.
    pub(crate) on_light: Option<bool>,
    /// The active keymap.
    pub(crate) keymap: Arc<Keymap>,
    /// The active glyph set.
    pub(crate) glyphs: Glyphs,
    /// The local offset from UTC, in seconds.
    pub(crate) zone: i32,
    /// The time of the last key and the number of keys in its burst, used to detect pasting.
    pub(crate) burst: (Timestamp, u32),
}

impl Model {
    /// Creates the state of a console that has received nothing yet.
    pub fn new(
        who: String,
        access: Access,
        theme: Theme,
        keymap: Keymap,
        size: (u16, u16),
    ) -> Self {
        Self {
            moment: Moment::default(),
            size,
            doors: vec![Door::new(who, access)],
            clusters: BTreeMap::new(),
            lags: BTreeMap::new(),
            charts: Default::default(),
            phis: BTreeMap::new(),
            cluster: None,
            settled: false,
            wanted: None,
            frozen: None,
            screen: Screen::Cluster,
            before: Screen::Fleet,
            overlay: None,
            node: None,
            selected: BTreeMap::new(),
            focus: BTreeMap::new(),
            scroll: BTreeMap::new(),
            filters: BTreeMap::new(),
            told: None,
            log: VecDeque::new(),
            calling: None,
            on_light: None,
            awaited: None,
            unsure: false,
            asked: None,
            screens: Default::default(),
            readings: Default::default(),
            replay: None,
            typing: Default::default(),
            starting: vec![],
            prefix: None,
            settings: Settings::default(),
            theme: Arc::new(theme),
            keymap: Arc::new(keymap),
            glyphs: Glyphs::default(),
            zone: 0,
            burst: (Timestamp(0), 0),
        }
    }

    /// Stores a cluster's newest view.
    pub(super) fn see(&mut self, seen: Seen) {
        let cells = unicode_width::UnicodeWidthStr::width(self.whole_name(&seen).as_str());
        self.screens.fleet.put(&seen, cells);
        self.clusters.insert(seen.view.cluster.clone(), seen);
        self.mark_stale_clusters();
    }
    /// With several planes, marks the clusters of a silent plane as stale, rather than the whole
    /// screen.
    pub(super) fn mark_stale_clusters(&mut self) {
        if self.doors.len() > 1 {
            self.screens.fleet.silence(self.moment.now);
        }
    }

    /// Goes to a screen.
    pub(crate) fn go_to(&mut self, screen: Screen) {
        if self.screen != screen {
            self.frozen.take_if(|_| !screen.component().stays_frozen());
            self.screens.runbook.shown = None;
            self.before = self.screen;
            self.screen = screen;
            // These screens open with the focus on their next step.
            self.focus.retain(|of, _| {
                !matches!(of, Screen::Runbook | Screen::Plan | Screen::Approvals | Screen::Run)
            });
        }
    }

    /// The index of the current cluster's connection.
    pub(crate) fn door_number(&self) -> usize {
        self.seen().map_or(0, |seen| seen.door)
    }
    /// The current cluster's connection.
    pub(crate) fn door(&self) -> &Door {
        &self.doors[self.door_number()]
    }
    /// The name `plane/cluster`, which distinguishes clusters of the same name.
    pub(crate) fn whole_name(&self, seen: &Seen) -> String {
        format!("{}/{}", self.doors[seen.door].name(), seen.view.name)
    }
    /// The clusters whose id, name or `plane/cluster` name is `name`.
    pub(crate) fn meant(&self, name: &str) -> Vec<&Seen> {
        let is = |seen: &&Seen| {
            seen.view.cluster.as_str() == name
                || seen.view.name == name
                || self.whole_name(seen) == name
        };
        self.clusters.values().filter(is).collect()
    }

    /// The screen that is drawn.
    pub(crate) fn place(&self) -> Screen {
        match self.screen {
            Screen::Node if self.node_view().is_none() => Screen::Cluster,
            Screen::Drill if self.screens.drill.is_none() => Screen::Cluster,
            Screen::Runbook if self.runbook_run().is_none() => Screen::Runbooks,
            other => other,
        }
    }
    /// The newest view of the current cluster.
    pub(crate) fn seen(&self) -> Option<&Seen> {
        self.cluster
            .as_ref()
            .and_then(|id| self.clusters.get(id))
            .or_else(|| self.clusters.values().next())
    }
    /// The view on the screen with its receive time: the frozen one, or else the newest.
    pub(crate) fn shown(&self) -> Option<&Seen> {
        self.frozen.as_ref().map(|(seen, _)| seen).or_else(|| self.seen())
    }
    /// The view on the screen.
    pub fn view(&self) -> Option<&ClusterView> {
        self.shown().map(|s| &*s.view)
    }
    /// The age of the view on the screen; zero while it is frozen or simulated.
    pub(crate) fn since(&self) -> Span {
        match (&self.frozen, self.seen()) {
            (None, Some(seen)) if self.screen != Screen::Simulation => seen.age(self.moment.now),
            _ => Span::ZERO,
        }
    }
    /// The end time of charts: now, or the time of the frozen view.
    pub(crate) fn charts_end(&self) -> Timestamp {
        self.frozen.as_ref().map_or(self.moment.now, |(seen, _)| seen.at)
    }
    /// The current or last run, as last reported by a plane. `None` while a run started from this
    /// console has not been reported yet.
    pub(crate) fn run(&self) -> Option<&RunView> {
        let view = self.view()?;
        let before = || self.screens.run.get(&view.cluster).filter(|_| view.source != Maker::Plane);
        let run = view.run.as_ref().or_else(before)?;
        self.awaited(&view.cluster).is_none_or(|plan| *plan == run.plan).then_some(run)
    }
    /// The plan that this console executed in `cluster`, if its run has not been reported yet.
    pub(crate) fn awaited(&self, cluster: &ClusterId) -> Option<&Digest> {
        self.awaited.as_ref().filter(|(of, _)| of == cluster).map(|(_, plan)| plan)
    }
    /// The node shown on the Node screen.
    pub(crate) fn node_view(&self) -> Option<&quorate_model::view::NodeView> {
        let id = self.node.as_ref()?;
        self.view()?.nodes.iter().find(|n| n.node == *id)
    }
    /// The age of the newest view; `None` if there is none.
    pub(crate) fn age(&self) -> Option<Span> {
        self.seen().map(|s| s.age(self.moment.now))
    }
    /// Whether the screen shows stale data. On the Fleet screen, one silent plane among several
    /// makes only its own rows stale.
    pub(crate) fn is_old(&self) -> bool {
        let fresh =
            self.screens.fleet.ages(self.moment.now).is_some_and(|(newest, _)| newest <= STALE);
        let of_others = self.place() == Screen::Fleet && fresh;
        self.frozen.is_none() && self.stale().is_some() && !of_others
    }
    /// Why the data cannot be acted on; `None` while it is fresh.
    pub(crate) fn stale(&self) -> Option<String> {
        match self.age() {
            None => Some("no status received yet".into()),
            Some(age) if age > STALE => Some(format!(
                "the status is {} old, limit {}",
                number::since(age),
                number::since(STALE)
            )),
            Some(_) => None,
        }
    }
    /// The key of the row that the user selected in a panel of this screen.
    pub(crate) fn chosen(&self, panel: &'static str) -> Option<&str> {
        self.selected.get(&(self.place(), panel)).map(String::as_str)
    }
    /// This screen's filter; empty if it has none.
    pub(super) fn filter(&self) -> &str {
        self.filters.get(&self.place()).map_or("", |filter| filter.trim())
    }
    /// First line shown of a panel.
    pub(crate) fn scrolled(&self, panel: &'static str) -> usize {
        self.scroll.get(&(self.place(), panel)).copied().unwrap_or(0)
    }
    /// The panel that the user focused on this screen.
    pub(crate) fn focus(&self) -> Option<&'static str> {
        self.focus.get(&self.place()).copied()
    }
    /// Shows a message in the footer and adds it to the message log. `bad` marks an error.
    pub(crate) fn tell(&mut self, text: impl Into<String>, bad: bool) {
        let told = Told { text: text.into(), bad, at: self.moment.now, wall: self.moment.wall };
        self.log.push_back(told.clone());
        if self.log.len() > LOG_MAX {
            self.log.pop_front();
        }
        self.told = Some(told);
    }
    /// Formats a time in the configured zone, with the date if it is not today.
    pub(crate) fn clock(&self, wall: WallTime) -> String {
        if self.settings.local {
            let shifted = self.local(wall);
            let (hours, minutes) = (self.zone / 3_600, self.zone.abs() / 60 % 60);
            let clock = shifted.clock();
            let zone =
                if minutes == 0 { format!("{hours:+}") } else { format!("{hours:+}:{minutes:02}") };
            let today = self.local(self.moment.wall);
            let words =
                with_date_unless_today(shifted, today, clock.trim_end_matches('Z').to_owned());
            format!("{words}{zone}")
        } else {
            with_date_unless_today(
                wall,
                self.moment.wall,
                wall.clock().trim_end_matches('Z').to_owned(),
            ) + "Z"
        }
    }
    /// The width of a column of times, given the oldest one.
    pub(crate) fn clock_cells(&self, oldest: WallTime) -> usize {
        let cells = |wall| self.clock(wall).chars().count();
        cells(oldest).max(cells(self.moment.wall))
    }
    pub(super) fn local(&self, wall: WallTime) -> WallTime {
        WallTime(wall.0 + i64::from(self.zone) * 1_000)
    }
}

/// A time of day, with seconds today and with the date on another day.
fn with_date_unless_today(wall: WallTime, today: WallTime, clock: String) -> String {
    const DAY_MS: i64 = 86_400_000;
    if wall.0.div_euclid(DAY_MS) == today.0.div_euclid(DAY_MS) {
        return clock;
    }
    let whole = wall.rfc3339();
    let day = whole.split('T').next().unwrap_or_default();
    match (day.split_once('-'), clock.rsplit_once(':')) {
        (Some((_, date)), Some((minute, _))) => {
            format!("{date} {minute}")
        }
        _ => clock,
    }
}
