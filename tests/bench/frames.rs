//! `cargo bench --bench frames`: the cost of a console frame, and the latency from a key press to
//! its frame. Reports percentiles, excluding the terminal's own rendering time.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a benchmark that fails has no result")]

#[path = "fixture.rs"]
mod fixture;

use std::time::{Duration, Instant};

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use quorate_console::event::{Command, Event, Found, Link, Moment};
use quorate_console::input::keymap::{BUILT_IN, Keymap};
use quorate_console::model::{Access, Model, Screen};
use quorate_console::theme::{Depth, Theme};
use quorate_console::update::update;
use quorate_console::view;
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::{ClusterId, NodeId, Timestamp, WallTime};
use ratatui::Terminal;
use ratatui::backend::TestBackend;

const SIZE: (u16, u16) = (200, 60);
const FRAMES: u64 = 1_000;

fn moment(ms: u64) -> Moment {
    Moment { now: Timestamp(1_000_000_000_000 + ms * 1_000_000), wall: WallTime(1_800_000_000_000) }
}

fn sample_view(nodes: usize) -> ClusterView {
    let (engine, ..) = fixture::steady("bench", nodes);
    engine.view().clone()
}

fn console() -> Model {
    let theme = Theme::built_in("dark", Depth::True).unwrap();
    let keymap = Keymap::parse(BUILT_IN[0].1).unwrap();
    let mut model = Model::new("bench".into(), Access::Approver, theme, keymap, SIZE);
    let live = Event::Link(0, Link::Live { target: "plane".into(), plane: true });
    let _ = update(&mut model, moment(0), live);
    model
}

fn print_times(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |of: usize| times[(times.len() * of / 100).min(times.len() - 1)];
    println!(
        "{what:<44} p50 {:>8.3} ms  p99 {:>8.3} ms",
        at(50).as_secs_f64() * 1e3,
        at(99).as_secs_f64() * 1e3
    );
}

/// Measures a list of this many clusters, moving down one row before each frame.
fn fleet(clusters: usize) {
    let mut model = console();
    let one = sample_view(3);
    let receive_all = |model: &mut Model, at: Moment| {
        for i in 0..clusters {
            let name = format!("cluster-{i:05}");
            let view = ClusterView { cluster: ClusterId::new(&name), name, ..one.clone() };
            let _ = update(model, at, Event::View(0, Box::new(view)));
        }
    };
    model.screen = Screen::Fleet;
    let mut terminal = Terminal::new(TestBackend::new(SIZE.0, SIZE.1)).unwrap();
    let times = (0..FRAMES).map(|i| {
        if i % 50 == 0 {
            receive_all(&mut model, moment(i * 40));
        }
        let down = KeyEvent::new(KeyCode::Char('j'), KeyModifiers::NONE);
        let began = Instant::now();
        let _ = update(&mut model, moment(i * 40), Event::Key(down));
        terminal.draw(|frame| view::view(&model, frame)).unwrap();
        began.elapsed()
    });
    print_times(&format!("key to frame, fleet of {clusters} clusters"), times.collect());
}

/// Measures key-to-frame latency while a view of this many nodes arrives ten times a second.
fn key(nodes: usize) {
    let mut model = console();
    let view = sample_view(nodes);
    let _ = update(&mut model, moment(0), Event::View(0, Box::new(view.clone())));
    let mut terminal = Terminal::new(TestBackend::new(SIZE.0, SIZE.1)).unwrap();
    let times = (0..FRAMES).map(|i| {
        let code = KeyCode::Char(if i / 100 % 2 == 0 { 'j' } else { 'k' });
        let next = (i % 3 == 0).then(|| Event::View(0, Box::new(view.clone())));
        let began = Instant::now();
        // The key is queued behind a view that arrived just before it.
        if let Some(next) = next {
            let _ = update(&mut model, moment(i * 33), next);
        }
        let key = Event::Key(KeyEvent::new(code, KeyModifiers::NONE));
        let _ = update(&mut model, moment(i * 33 + 1), key);
        terminal.draw(|frame| view::view(&model, frame)).unwrap();
        began.elapsed()
    });
    print_times(&format!("key to frame, {nodes} nodes, ten views a second"), times.collect());
}

/// Measures the Cluster screen with full charts, while the selection moves along the write path.
fn charts() {
    let mut model = console();
    let _ = update(&mut model, moment(0), Event::View(0, sample_view(3).into()));
    let mut view = serde_json::to_value(model.view().unwrap()).unwrap();
    let primary = view["primary"].as_str().unwrap().to_owned();
    let mut terminal = Terminal::new(TestBackend::new(SIZE.0, SIZE.1)).unwrap();
    let times = (1..=FRAMES).map(|i| {
        let now = moment(i * 5_000);
        view["made"] = (view["made"].as_i64().unwrap() + 5_000).into();
        view["assessment"]["vitals"][&primary] = serde_json::json!({
            "commits_per_second": i * 37 % 900, "test_write_us": i * 997 % 9_000, "sessions": {"idle": i % 80},
        });
        let _ = update(&mut model, now, Event::View(0, serde_json::from_value(view.clone()).unwrap()));
        let key = if i % 2 == 0 { KeyCode::Left } else { KeyCode::Right };
        let began = Instant::now();
        let _ = update(&mut model, now, Event::Key(key.into()));
        terminal.draw(|frame| view::view(&model, frame)).unwrap();
        began.elapsed()
    });
    print_times("key to frame, write path and charts", times.collect());
    let screen = terminal.backend().to_string();
    assert!(screen.contains("test write") && screen.contains("min ─"), "{screen}");
}

/// Feeds a view of 200 nodes every second for a day, and draws a frame every minute.
fn soak() {
    let (mut model, mut view) = (console(), sample_view(3));
    let one = NodeView { report: None, ..view.nodes[1].clone() };
    let named = |i| NodeView { node: NodeId::new(format!("n{i}")), ..one.clone() };
    view.nodes.extend((4..=200).map(named));
    let mut terminal = Terminal::new(TestBackend::new(SIZE.0, SIZE.1)).unwrap();
    for second in 1..=24 * 3_600 {
        view.nodes.iter_mut().for_each(|node| node.lag_bytes = Some(second % 977));
        let _ = update(&mut model, moment(second * 1_000), Event::View(0, Box::new(view.clone())));
        if second % 60 == 0 {
            terminal.draw(|frame| view::view(&model, frame)).unwrap();
        }
        if [1, 6, 24].map(|hours| hours * 3_600).contains(&second) {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
            println!("history of 200 nodes after {} h: {}", second / 3_600, resident.trim());
        }
    }
}

/// Measures a node's Activity tab with 1,000 sessions. Each key moves down a row, or else regroups them.
fn sessions() {
    let (mut model, view) = (console(), sample_view(3));
    let session = |pid| serde_json::json!({"pid": pid, "started_us": 1, "application": format!("app{}", pid % 5), "state": "active", "transaction_ms": pid, "query": "SELECT * FROM orders WHERE id = $1 UNION ".repeat(6)});
    let activity =
        serde_json::json!({"activity": {"sessions": Vec::from_iter((0..1_000).map(session))}});
    let found = Box::new(Found::Node(serde_json::from_value(activity).unwrap()));
    (model.screen, model.node) = (Screen::Node, Some(view.nodes[0].node.clone()));
    let mut terminal = Terminal::new(TestBackend::new(SIZE.0, SIZE.1)).unwrap();
    let times = (0..FRAMES).map(|i| {
        let mut commands = update(&mut model, moment(i * 40), Event::View(0, view.clone().into()));
        let key = match i {
            0 => KeyCode::Right,
            _ if i % (FRAMES / 5) == 0 => KeyCode::Char('v'),
            _ => KeyCode::Down,
        };
        let began = Instant::now();
        commands.extend(update(&mut model, moment(i * 40), Event::Key(key.into())));
        terminal.draw(|frame| view::view(&model, frame)).unwrap();
        let took = began.elapsed();
        for command in commands {
            if let Command::Read(_, reading) = command {
                update(&mut model, moment(i * 40), Event::Read(reading, Ok(found.clone())));
            }
        }
        took
    });
    print_times("key to frame, 1,000 sessions", times.collect());
    assert!(terminal.backend().to_string().contains("v by application"));
}

fn main() {
    println!("{} x {}, {FRAMES} frames each", SIZE.0, SIZE.1);
    for clusters in [3, 1_000, 10_000] {
        fleet(clusters);
    }
    sessions();
    charts();
    for nodes in [3, 200] {
        key(nodes);
    }
    soak();
}
