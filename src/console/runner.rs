//! The event loop. It turns signals, keys, network messages and timers into events, and performs
//! the resulting commands. It blocks on nothing else.

use std::io::Write as _;
use std::sync::Arc;
use std::time::Duration;

use crossterm::event::{Event as TerminalEvent, MouseButton, MouseEventKind};
use quorate_config::Identity;
use quorate_model::charts::Samples;
use quorate_model::drill::{DrillInput, DrillProgress};
use quorate_model::seal::Filter;
use quorate_model::staged_incident::Incident;
use quorate_model::state::{ClusterState, Phase};
use quorate_model::view::ClusterView;
use quorate_model::{ClusterId, Span, Timestamp};
use quorate_os as os;
use quorate_os::errln;
use quorate_presentation::votes::SEEN_WITHIN;
use quorate_supervised::Servers;
use ratatui::Terminal;
use ratatui::backend::Backend as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc};
use tokio_stream::StreamExt as _;

use crate::connection::reader::{Reader, without_plane};
use crate::connection::requests::CommandExecutor;
use crate::connection::{link, proofs};
use crate::event::{Client, Command, Event, Moment, Proof};
use crate::input::keymap::Keymap;
use crate::model::{Access, Door, Model, Screen};
use crate::output::paint::Paint;
use crate::output::ticker::Ticker;
use crate::output::{clipboard, export, keyboard, terminal};
use crate::state::charts::Stretch;
use crate::theme::background::{Ground, Taken};
use crate::theme::reload::Watched;
use crate::theme::{Depth, Theme};
use crate::update::update;
use crate::{saved, view};

/// Where cluster views come from.
pub enum Source {
    /// Planes, or their agents, each with the identity to connect as.
    Identities(Vec<Identity>),
    /// A lab that is still starting. It sends progress messages, then the identity or an error.
    Starting(mpsc::Receiver<Result<Step, String>>),
    /// The same for a drill, whose runner also sends its progress and takes the participant's
    /// input. The console closes if the runner stops sending.
    Drill(mpsc::Receiver<Result<Step, String>>, mpsc::Sender<DrillInput>),
    /// Views that this process makes itself, from the tool at this address. There is no plane.
    Views(String, mpsc::Receiver<ClusterView>),
}

/// Progress of a lab that is starting.
pub enum Step {
    /// A progress message.
    Sentence(String),
    /// The lab is running and accepts this identity.
    Ready(Box<Identity>),
    /// The state of a drill.
    Drill(Box<DrillProgress>),
}

/// How the console looks and behaves.
pub struct Options {
    /// Name and text of the theme; `None` uses the settings, or else what suits the terminal. A
    /// name that is not built in is a file, which is reloaded when it changes.
    pub theme: Option<(String, String)>,
    /// Name and text of the keymap; `None` uses the settings, or else the default.
    pub keymap: Option<(String, String)>,
    /// Draw only ASCII characters.
    pub ascii: bool,
    /// The id or name of the cluster to show first.
    pub cluster: Option<String>,
    /// Disable all commands that make changes.
    pub read_only: bool,
    /// Error messages to show at startup.
    pub trouble: Vec<String>,
    /// Open on the War room screen.
    pub war_room: bool,
}

/// Minimum interval between frames. `FRAME_SSH` applies over SSH.
const FRAME: Duration = Duration::from_millis(33);
const FRAME_SSH: Duration = Duration::from_millis(100);
/// Over SSH, each byte of a frame delays the next frame by this much, for less than 3 kB/s.
const BYTE_SSH: Duration = Duration::from_micros(360);
/// Maximum delay of a frame: one tick of the on-screen clock.
const FRAME_MAX: Duration = Duration::from_secs(1);
/// Redraw interval during the last seconds of a countdown.
const COUNTDOWN: Span = Span::millis(200);

/// The I/O side of a `Door`.
struct PlaneConnection {
    identity: Arc<Identity>,
    reader: Reader,
    /// Sends changes; `None` in a read-only console.
    executor: Option<CommandExecutor>,
    /// Triggers an immediate reconnection attempt.
    now: Arc<Notify>,
}

struct Runner {
    model: Model,
    terminal: Terminal<Paint<std::io::Stdout>>,
    /// One for each entry of `Model::doors`.
    connections: Vec<PlaneConnection>,
    servers: Option<Arc<Servers>>,
    read_only: bool,
    events: mpsc::Sender<Event>,
    /// Receives the clusters that each plane lists.
    discoveries: mpsc::Sender<(Identity, Vec<ClusterId>)>,
    depth: Depth,
    /// The theme and keymap files, reloaded when they change.
    theme_file: Option<Watched>,
    keymap_file: Option<Watched>,
    /// Where the participant's input goes during a drill.
    drill: Option<mpsc::Sender<DrillInput>>,
    quit: bool,
}

/// Runs the console until the user quits.
///
/// # Errors
/// If the theme or keymap is invalid, or there is no terminal.
pub async fn run(source: Source, options: Options) -> Result<(), String> {
    run_with(source, options, Local::default()).await
}

/// What this process can do without a plane.
#[derive(Default)]
pub struct Local {
    /// Stages incidents in a lab that it has started.
    pub lab: Option<mpsc::Sender<Incident>>,
    /// The servers that it queries itself.
    pub servers: Option<Arc<Servers>>,
}

pub async fn run_with(
    source: Source,
    options: Options,
    Local { lab, servers }: Local,
) -> Result<(), String> {
    let depth =
        Depth::of(env("NO_COLOR").as_deref(), env("COLORTERM").as_deref(), env("TERM").as_deref());
    // With NO_COLOR, crossterm would also drop bold and reverse, which mark the selection. The
    // theme handles NO_COLOR instead.
    crossterm::style::force_color_output(true);
    let (settings, trouble) = saved::settings();
    let asked = options.theme.is_some()
        || Theme::built_in(&settings.theme, depth).is_some()
        || env("COLORFGBG").is_some();
    let theme = theme(&options, &settings.theme, depth)?;
    let file = |asked: &Option<(String, String)>, known: &[(&str, &str)]| {
        let (name, _) = asked.as_ref()?;
        known.iter().all(|(n, _)| n != name).then(|| Watched::file(name))
    };
    let theme_file = file(&options.theme, crate::theme::BUILT_IN);
    let keymap_file = file(&options.keymap, crate::input::keymap::BUILT_IN);
    let keymap = keymap(options.keymap, &settings.keymap)?;
    let size = terminal::size();
    let (events, mut inbox) = mpsc::channel(256);
    let (discoveries, mut discovered) = mpsc::channel(8);
    let (samples, mut sampled) = mpsc::channel(8);
    let mut model = Model::new(String::new(), Access::ReadOnly, theme, keymap, size);
    model.moment = moment();
    model.screens.demo = lab.as_ref().map(|_| Default::default());
    model.glyphs = match (options.ascii, view::Glyphs::by_name(&settings.glyphs)) {
        (true, _) => view::Glyphs::Ascii,
        (false, Some(kept)) => kept,
        (false, None) => {
            saved::glyphs(env("TERM").as_deref(), env("LC_ALL"), env("LC_CTYPE"), env("LANG"))
        }
    };
    model.zone = chrono::Local::now().offset().local_minus_utc();
    for why in trouble.into_iter().chain(options.trouble) {
        model.tell(why, true);
    }
    let mouse = settings.mouse;
    model.settings = settings;
    restore_views(&mut model, &source, options.cluster, options.read_only);
    if options.war_room {
        model.screen = Screen::WarRoom;
    }
    // Install the handlers first, so that an early signal still restores the terminal.
    let mut end = signal(SignalKind::terminate()).map_err(|e| e.to_string())?;
    let mut hangup = signal(SignalKind::hangup()).map_err(|e| e.to_string())?;
    let guard = terminal::Guard::take().map_err(|e| format!("no terminal: {e}"))?;
    let terminal = Terminal::new(Paint::on(std::io::stdout())).map_err(|e| e.to_string())?;
    let mut runner = Runner {
        model,
        terminal,
        connections: vec![],
        servers,
        read_only: options.read_only,
        events,
        discoveries,
        depth,
        theme_file,
        keymap_file,
        drill: None,
        quit: false,
    };
    terminal::mouse(mouse);
    let guessed = !asked && Theme::for_light(depth).is_some();
    let mut ground = Ground::ask();
    // Draw the first frame before connecting.
    runner.draw();
    let mut starting = None;
    match source {
        Source::Identities(identities) => runner.connect(identities),
        Source::Starting(steps) => starting = Some(steps),
        Source::Views(address, views) => runner.follow(address, views),
        Source::Drill(steps, inputs) => (starting, runner.drill) = (Some(steps), Some(inputs)),
    }
    let over_ssh = std::env::var_os("SSH_CONNECTION").is_some();
    let mut frame = FRAME;
    let read_keys = || keyboard::read().map_err(|e| format!("cannot read the terminal: {e}"));
    let mut keys = read_keys()?;
    let mut ticker = Ticker::new();
    let mut dirty = false;
    let mut drawn = tokio::time::Instant::now();
    while !runner.quit {
        let tick = quorate_os::now() + wake(&runner.model).max(Span::millis(1));
        let mut together = false;
        // Unbiased, so that a held key cannot starve signals or views.
        let event = tokio::select! {
            _ = end.recv() => break,
            _ = hangup.recv() => break,
            key = keys.next() => match key.map(|(key, with_last)| { together = with_last; key }) {
                Some(Ok(TerminalEvent::Key(key))) => match ground.take(&key) {
                    Taken::Key => Some(Event::Key(key)),
                    Taken::KeyAfterEsc => {
                        runner.escape();
                        Some(Event::Key(key))
                    }
                    Taken::Part => None,
                    Taken::Ground { light } => {
                        runner.model.on_light = Some(light);
                        dirty = true;
                        if let Some(theme) = Theme::for_light(depth).filter(|_| light && guessed) {
                            runner.model.theme = Arc::new(theme);
                        }
                        None
                    }
                },
                Some(Ok(TerminalEvent::Paste(text))) => Some(Event::Paste(text)),
                Some(Ok(TerminalEvent::Resize(..))) => { let (width, height) = terminal::size(); Some(Event::Resize(width, height)) }
                Some(Ok(TerminalEvent::Mouse(turn))) => match turn.kind {
                    MouseEventKind::ScrollDown => Some(Event::Wheel(true)),
                    MouseEventKind::ScrollUp => Some(Event::Wheel(false)),
                    MouseEventKind::Down(MouseButton::Left) => {
                        Some(Event::Click(turn.column, turn.row))
                    }
                    _ => None,
                },
                Some(Ok(_)) => None,
                // The terminal is gone.
                Some(Err(_)) | None => break,
            },
            Some(event) = inbox.recv() => Some(event),
            Some((identity, clusters)) = discovered.recv() => { runner.add_clusters(&identity, clusters); None }
            Some((stretch, found)) = sampled.recv() => { runner.model.on_samples(stretch, found); Some(Event::Tick) }
            step = next_step(&mut starting) => match step {
                Some(Ok(Step::Sentence(text))) => Some(Event::Progress(text)),
                Some(Ok(Step::Ready(identity))) => { runner.connect(vec![*identity]); None }
                Some(Err(why)) => Some(Event::Failed(why)),
                Some(Ok(Step::Drill(progress))) => Some(Event::Drill(progress)),
                None if runner.drill.is_some() => break,
                None => { starting = None; None }
            },
            () = ticker.until(tick) => if keyboard::is_closed() { break } else { Some(Event::Tick) },
            () = tokio::time::sleep_until(drawn + frame), if dirty => None,
        };
        let typed = matches!(event, Some(Event::Key(_) | Event::Paste(_) | Event::Resize(..)));
        if let Some(event) = event {
            dirty |= !can_wait(&runner.model, &event);
            if matches!(event, Event::Tick) {
                runner.reload_files();
                if ground.held() {
                    runner.escape();
                }
            }
            let moment = moment();
            if matches!(event, Event::Key(_)) {
                // The keyboard thread knows when the key arrived; this loop may be late.
                runner.model.burst.0 = if together { moment.now } else { Timestamp(0) };
            }
            for command in update(&mut runner.model, moment, event) {
                if matches!(command, Command::Suspend | Command::Client(_)) {
                    ground.settle(&mut (&mut keys).map(|(key, _)| key)).await;
                }
                if let Command::Client(client) = &command {
                    keyboard::stop(&mut keys).await;
                    Box::pin(runner.run_client(client, &mut inbox)).await;
                    keys = read_keys()?;
                }
                runner.act(command);
            }
            runner.fetch_samples(&samples);
            let chosen = runner.model.screens.demo.as_mut().and_then(|demo| demo.chosen.take());
            if lab
                .as_ref()
                .zip(chosen)
                .is_some_and(|(lab, incident)| lab.try_send(incident).is_err())
            {
                runner.model.tell("the lab is busy; try again", true);
            }
        }
        // Redraw at once after a key. Other events are batched into the next frame.
        if dirty && (typed && keys.as_ref().is_empty() || drawn.elapsed() >= frame) {
            runner.draw();
            let sent = std::mem::take(&mut runner.terminal.backend_mut().sent);
            if over_ssh {
                // Do not delay the frame that shows the result of a key.
                let sent = if typed { 0 } else { u32::try_from(sent).unwrap_or(u32::MAX) };
                frame = (BYTE_SSH * sent).clamp(FRAME_SSH, FRAME_MAX);
            }
            dirty = false;
            drawn = tokio::time::Instant::now();
        }
        if typed {
            // Keep queued keys from starving the connection task.
            tokio::task::yield_now().await;
        }
    }
    ground.settle(&mut keys.map(|(key, _)| key)).await;
    terminal::mouse(false);
    drop(guard);
    for seen in runner.model.clusters.values() {
        if let Some(way) = runner.connections.get(seen.door) {
            saved::save_view(&saved::key(&way.identity), &seen.view);
        }
    }
    Ok(())
}

fn env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// The theme from the command line, else the saved one, else the default for this terminal.
fn theme(options: &Options, saved: &str, depth: Depth) -> Result<Theme, String> {
    Ok(match &options.theme {
        Some((name, text)) => Theme::parse(name, text, depth)
            .map_err(|p| format!("theme {name}: {}", p.join("; ")))?,
        None => Theme::built_in(saved, depth)
            .or_else(|| Theme::built_in(Theme::name_for(depth, env("COLORFGBG").as_deref()), depth))
            .ok_or("no theme")?,
    })
}

/// The keymap from the command line, else the saved one, else the default.
fn keymap(asked: Option<(String, String)>, saved: &str) -> Result<Keymap, String> {
    let built_in = |name: &str| {
        crate::input::keymap::BUILT_IN
            .iter()
            .find(|(n, _)| *n == name)
            .map(|(_, text)| (*text).to_owned())
    };
    let keymap_text = asked
        .map(|(_, text)| text)
        .or_else(|| built_in(saved))
        .unwrap_or_else(|| crate::input::keymap::BUILT_IN[0].1.to_owned());
    Keymap::parse(&keymap_text).map_err(|p| format!("keymap: {}", p.join("; ")))
}

/// Loads the saved views, and selects the requested cluster.
fn restore_views(model: &mut Model, source: &Source, cluster: Option<String>, read_only: bool) {
    if let Source::Identities(identities) = source {
        model.doors = identities.iter().map(|of| Door::of(of, read_only)).collect();
        // Show the saved views, with their real age, until the planes respond.
        for (endpoint, identity) in identities.iter().enumerate() {
            if let Some(seen) = saved::last_view(&saved::key(identity), model.moment, endpoint) {
                model.see(seen);
            }
        }
        if identities.len() > 1 && cluster.is_none() {
            model.screen = Screen::Fleet;
        }
    }
    let meant = cluster.iter().flat_map(|name| model.meant(name));
    model.cluster = meant.chain(model.clusters.values()).next().map(|s| s.view.cluster.clone());
    model.wanted = cluster;
}

/// Whether the event is a view of a steady cluster with nothing new, which can wait for the next
/// tick.
fn can_wait(model: &Model, event: &Event) -> bool {
    let Event::View(_, next) = event else { return false };
    let is_steady = |view: &ClusterView| {
        (view.state, view.phase.phase) == (ClusterState::Healthy, Phase::Steady)
    };
    model.clusters.get(&next.cluster).is_some_and(|seen| {
        seen.age(model.moment.now) < SEEN_WITHIN
            && is_steady(&seen.view)
            && is_steady(next)
            && seen.view.record_count == next.record_count
    })
}

/// The time until the screen next changes without an event: the next second, the next step in the
/// last ten seconds of a countdown, or a key hint.
fn wake(model: &Model) -> Span {
    let next_second = 1_000 - u64::try_from(model.moment.wall.0.rem_euclid(1_000)).unwrap_or(0);
    let mut next = Span::millis(next_second);
    let counts = |left: Option<Span>| left.is_some_and(|l| l > Span::ZERO && l < Span::secs(10));
    let since = model.since();
    let phase = model.view().and_then(|v| v.phase.deadline);
    let retry = match &model.door().link {
        crate::event::Link::Lost { retry_at, .. } => Some(model.moment.now.until(*retry_at)),
        _ => None,
    };
    if counts(phase.map(|d| Span(d.0.saturating_sub(since.0)))) || counts(retry) {
        next = next.min(COUNTDOWN);
    }
    if let Some((_, since)) = &model.prefix {
        let hint = model.moment.now.until(*since + view::HINT_AFTER);
        if hint > Span::ZERO {
            next = next.min(hint);
        }
    }
    next
}

async fn next_step(
    steps: &mut Option<mpsc::Receiver<Result<Step, String>>>,
) -> Option<Result<Step, String>> {
    match steps {
        Some(steps) => steps.recv().await,
        None => std::future::pending().await,
    }
}

pub(super) fn moment() -> Moment {
    Moment { now: os::now(), wall: os::wall() }
}

impl Runner {
    fn connect(&mut self, identities: Vec<Identity>) {
        self.model.doors.clear();
        for identity in identities {
            // An identity that lists `agents` belongs to one cluster.
            let has_several = identity.agents.is_empty() || !identity.clusters.is_empty();
            if has_several
                && self.connections.iter().all(|way| way.identity.plane != identity.plane)
            {
                os::tasks::spawn(link::discover(identity.clone(), self.discoveries.clone()));
            }
            self.add(identity);
        }
    }

    fn add(&mut self, identity: Identity) {
        let endpoint = self.model.doors.len();
        self.model.doors.push(Door::of(&identity, self.read_only));
        let executor = (!self.read_only)
            .then(|| CommandExecutor::of(endpoint, &identity, self.events.clone()));
        let (identity, now) = (Arc::new(identity), Arc::new(Notify::new()));
        os::tasks::spawn(link::run(endpoint, identity.clone(), self.events.clone(), now.clone()));
        self.connections.push(PlaneConnection {
            reader: Reader::new(identity.clone()),
            identity,
            executor,
            now,
        });
    }

    /// Connects to those of a plane's clusters that have no connection yet.
    fn add_clusters(&mut self, identity: &Identity, clusters: Vec<ClusterId>) {
        let is_only = clusters.len() == 1;
        for id in clusters {
            let mut of_plane =
                self.connections.iter().filter(|way| way.identity.plane == identity.plane);
            if !of_plane.any(|way| way.identity.cluster.as_ref().map_or(is_only, |own| *own == id))
            {
                self.add(identity.for_cluster(id));
            }
        }
    }

    fn follow(&mut self, target: String, mut views: mpsc::Receiver<ClusterView>) {
        self.model.doors[0].plane.clone_from(&target);
        let events = self.events.clone();
        os::tasks::spawn(async move {
            let mut event = Some(Event::Link(0, crate::event::Link::Live { target, plane: true }));
            while let Some(next) = event
                && events.send(next).await.is_ok()
            {
                event = views.recv().await.map(|view| Event::View(0, Box::new(view)));
            }
        });
    }

    /// The connection of `cluster`, or of the current cluster if that is `None`.
    fn way(&self, cluster: Option<&ClusterId>) -> Option<&PlaneConnection> {
        let seen = cluster.map_or(self.model.seen(), |id| self.model.clusters.get(id));
        self.connections.get(seen.map_or(0, |seen| seen.door))
    }

    fn fetch_samples(&mut self, out: &mpsc::Sender<(Stretch, Result<Samples, String>)>) {
        if let Some((stretch, way)) = self.model.missing_samples().zip(self.way(None)) {
            let reader = way.reader.clone();
            let out = out.clone();
            os::tasks::spawn(async move {
                let found = reader.samples(&stretch.1).await;
                out.send((stretch, found)).await
            });
        }
    }

    fn escape(&mut self) {
        let esc = crossterm::event::KeyCode::Esc.into();
        for command in update(&mut self.model, moment(), Event::Key(esc)) {
            self.act(command);
        }
    }

    /// Reloads the theme and keymap if their files have changed. An invalid file is not applied.
    fn reload_files(&mut self) {
        let why = |e: std::io::Error| vec![e.to_string()];
        let theme = self.theme_file.as_mut().and_then(Watched::changed).map(|text| {
            let name = self.model.theme.name.clone();
            text.map_err(why).and_then(|text| Theme::parse(&name, &text, self.depth))
        });
        let keymap = self.keymap_file.as_mut().and_then(Watched::changed);
        let keymap = keymap.map(|text| text.map_err(why).and_then(|text| Keymap::parse(&text)));
        let told = |read: Result<(), Vec<String>>, what: &str| match read {
            Ok(()) => (format!("{what} reloaded"), false),
            Err(p) => (format!("{what} not reloaded: {}", p.join("; ")), true),
        };
        for (words, bad) in [
            theme.map(|t| told(t.map(|t| self.model.theme = Arc::new(t)), "theme")),
            keymap.map(|k| told(k.map(|k| self.model.keymap = Arc::new(k)), "keymap")),
        ]
        .into_iter()
        .flatten()
        {
            self.model.tell(words, bad);
        }
    }

    fn draw(&mut self) {
        // A closed terminal is detected when its event stream ends.
        let _ = self.paint();
    }

    /// Draws a frame. Only changed cells are written to the terminal.
    fn paint(&mut self) -> std::io::Result<()> {
        self.terminal.autoresize()?;
        let mut frame = self.terminal.get_frame();
        view::view(&self.model, &mut frame);
        self.terminal.flush()?;
        self.terminal.swap_buffers();
        self.terminal.backend_mut().flush()
    }

    fn act(&mut self, command: Command) {
        match command {
            Command::Quit => self.quit = true,
            Command::Suspend => self.suspend(),
            Command::Client(_) => self.take_terminal_back(),
            Command::Change(change) => match self.way(None).and_then(|way| way.executor.as_ref()) {
                Some(executor) => executor.carry_out(change),
                None => self.model.tell("this console is read-only", true),
            },
            Command::Records { cluster, first, limit } => {
                if let Some(way) = self.way(Some(&cluster)) {
                    os::tasks::spawn(link::records(
                        way.identity.clone(),
                        self.events.clone(),
                        cluster,
                        (first, limit),
                    ));
                }
            }
            Command::Read(cluster, reading) => {
                if let Some(way) = self.way(Some(&cluster)) {
                    let reader = way.reader.clone();
                    let events = self.events.clone();
                    os::tasks::spawn(async move {
                        let found = reader.read(&reading).await;
                        events.send(Event::Read(reading, found)).await
                    });
                } else {
                    let servers = self.servers.clone();
                    let events = self.events.clone();
                    os::tasks::spawn(async move {
                        let found = without_plane(servers.as_deref(), &reading).await;
                        events.send(Event::Read(reading, found.map(Box::new))).await
                    });
                }
            }
            Command::Drill(input) => {
                if self.drill.as_ref().is_none_or(|runner| runner.try_send(input).is_err()) {
                    self.model.tell("the drill's runner is busy; try again", true);
                }
            }
            Command::Retry => self.connections.iter().for_each(|way| way.now.notify_one()),
            Command::Copy(text) => self.copy(&text),
            Command::CopyScreen => {
                let text = self.screen(export::text);
                self.copy(&text);
            }
            Command::Save => self.save(),
            Command::Export(records) => {
                let unsearched = self.model.view().map_or(0, |view| self.model.not_here(view).0);
                match Filter::exactly(records.iter().map(|record| record.number).collect()) {
                    Ok(filter) => self.prove(Proof::Export(filter, unsearched)),
                    Err(why) => self.model.tell(why, true),
                }
            }
            Command::Prove(proof) => self.prove(proof),
            Command::Theme(name) => {
                if let Some(theme) = Theme::built_in(name, self.depth) {
                    self.model.theme = Arc::new(theme);
                }
            }
            Command::Keymap(name) => {
                let text = crate::input::keymap::BUILT_IN.iter().find(|(n, _)| *n == name);
                if let Some(Ok(keymap)) = text.map(|(_, text)| Keymap::parse(text)) {
                    self.model.keymap = Arc::new(keymap);
                }
            }
            Command::Keep(settings) => {
                terminal::mouse(settings.mouse);
                if let Err(why) = saved::save_settings(&settings) {
                    self.model.tell(format!("settings were not saved: {why}"), true);
                }
            }
            Command::Bell => {
                let _ =
                    std::io::stdout().write_all(b"\x07").and_then(|()| std::io::stdout().flush());
            }
        }
    }

    fn copy(&mut self, text: &str) {
        let inside = |name| std::env::var_os(name).is_some();
        let codes = clipboard::codes(text, inside("TMUX"), inside("STY"));
        let mut out = std::io::stdout();
        let sent = write!(out, "{codes}").and_then(|()| out.flush());
        self.model.tell(
            if sent.is_ok() {
                "sent to the terminal's clipboard"
            } else {
                "could not write to the terminal's clipboard"
            },
            sent.is_err(),
        );
    }

    fn file(&self, what: &str) -> String {
        format!("quorate-{what}{}", self.model.moment.wall.rfc3339().replace([':', '.'], "-"))
    }

    fn save(&mut self) {
        let theme = self.model.theme.clone();
        let (text, ansi, svg) = self.screen(|buffer| {
            (export::text(buffer), export::ansi(buffer), export::svg(buffer, &theme))
        });
        let name = self.file("");
        let saved = std::fs::write(format!("{name}.txt"), text)
            .and_then(|()| std::fs::write(format!("{name}.ans"), ansi))
            .and_then(|()| std::fs::write(format!("{name}.svg"), svg));
        match saved {
            Ok(()) => self.model.tell(format!("saved {name}.svg, .ans and .txt"), false),
            Err(e) => self.model.tell(format!("could not save {name}: {e}"), true),
        }
    }

    fn prove(&mut self, proof: Proof) {
        let Some(way) = self.way(None) else {
            return self.model.tell("this needs a control plane", true);
        };
        let identity = way.identity.clone();
        let events = self.events.clone();
        let name =
            self.file(if matches!(proof, Proof::Incident(_)) { "incident-" } else { "audit-" });
        let runtime = tokio::runtime::Handle::current();
        self.model.tell("reading the audit log", false);
        tokio::task::spawn_blocking(move || {
            let proved = runtime.block_on(proofs::prove(&identity, proof, &name));
            _ = events.blocking_send(Event::Proved(proved));
        });
    }

    /// Renders the current screen into a buffer and passes it to `read`.
    fn screen<T>(&self, read: impl FnOnce(&ratatui::buffer::Buffer) -> T) -> T {
        let (width, height) = self.model.size;
        let backend = ratatui::backend::TestBackend::new(width.max(1), height.max(1));
        // Drawing into memory does not fail.
        let mut memory = match Terminal::new(backend) {
            Ok(memory) => memory,
            Err(never) => match never {},
        };
        let _ = memory.draw(|frame| view::view(&self.model, frame));
        read(memory.backend().buffer())
    }

    fn suspend(&mut self) {
        terminal::restore();
        errln!("quorate: console suspended; any run continues. Type `fg` to return.");
        // As the terminal would: a wrapper script stops too, and without a shell the signal is discarded.
        let _ = rustix::process::kill_current_process_group(rustix::process::Signal::TSTP);
        // Resumed by SIGCONT.
        self.take_terminal_back();
    }

    /// The model keeps following the clusters meanwhile.
    async fn run_client(&mut self, client: &Client, inbox: &mut mpsc::Receiver<Event>) {
        terminal::restore();
        let mut child = match crate::output::client::start(client) {
            Ok(child) => child,
            Err(why) => {
                return self.model.tell(format!("cannot start {}: {why}", client.program), true);
            }
        };
        loop {
            tokio::select! {
                _ = child.wait() => return,
                Some(event) = inbox.recv() => {
                    update(&mut self.model, moment(), event).into_iter().for_each(|command| self.act(command));
                }
            }
        }
    }

    fn take_terminal_back(&mut self) {
        let _ = terminal::enter();
        terminal::mouse(self.model.settings.mouse);
        self.terminal.backend_mut().forget();
        let _ = self.terminal.clear();
        let (width, height) = terminal::size();
        for command in update(&mut self.model, moment(), Event::Resize(width, height)) {
            self.act(command);
        }
    }
}
