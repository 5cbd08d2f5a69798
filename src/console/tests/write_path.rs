//! The Cluster screen: what its picture marks, what its cards offer, and the keys that lead there.

use quorate_health::Assessed as _;
use quorate_messages::CallReply;
use quorate_model::charts::{Sample, Samples};
use quorate_model::drill::DrillProgress;
use quorate_model::message::Message;
use quorate_model::observation::Blocked;
use quorate_model::remedy::Intervened;
use quorate_model::route::{RouteState, RouteStatus};
use quorate_model::staged_incident::Incident;
use quorate_model::state::Verdict;
use quorate_model::topology::Role;
use quorate_presentation::write_path::{State, WritePath};

use super::*;
use crate::model::Screen;
use crate::view::Glyphs;
use KeyCode::{Char, Down, Enter, Esc, Right};

fn read_only() -> ClusterView {
    let mut view = fixtures::pay_ledger();
    let blocked = Blocked::ReadOnly { source: "/data/postgresql.auto.conf:3".into() };
    view.nodes[0].report.as_mut().unwrap().resource.blocked = Some(blocked);
    view
}

fn routed(state: RouteState) -> ClusterView {
    let route = RouteStatus {
        name: "main".into(),
        kind: "pgbouncer".into(),
        node: None,
        state,
        why: Message::default(),
    };
    ClusterView { routes: vec![route], ..fixtures::pay_ledger() }
}

fn see(model: &mut Model, view: ClusterView) {
    update(model, model.moment, Event::View(0, Box::new(view)));
}

#[test]
fn only_the_broken_parts_are_marked() {
    let marked = |view: ClusterView| {
        let WritePath { trunk, branches } = WritePath::of(&view);
        let bad = trunk.into_iter().chain(branches).filter(|part| part.state != State::Good);
        Vec::from_iter(
            bad.map(|part| format!("{} {}", part.name, part.status).replace('\u{a0}', " ")),
        )
    };
    assert_eq!(marked(routed(RouteState::Routed)), [""; 0]);
    assert_eq!(marked(routed(RouteState::Failed)), ["clients no writes", "main failed"]);
    assert_eq!(marked(routed(RouteState::Unknown)), ["clients unknown", "main not tested"]);
    assert_eq!(marked(read_only()), ["clients no writes", "pg-dub-1 refuses writes"]);
    assert_eq!(
        marked(fixtures::orders_eu()),
        ["clients no writes", "ord-fra-1 down 6 min", "ord-dub-1 down 8 min"]
    );
}

#[test]
fn a_stale_picture_claims_nothing() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    assert_shows(&m, "✓ clients");
    feed(&mut m, 9_000, Event::Tick);
    assert_shows(&m, "? clients");
    assert!(!text(&m).contains("✓ pg-") && !text(&m).contains("can write"), "{}", text(&m));
}

#[test]
fn up_to_nine_nodes_are_drawn_and_a_failed_one_is_never_left_out() {
    for (count, size, glyphs) in (1..=10)
        .flat_map(|count| [(count, (80, 24), Glyphs::Ascii), (count, (160, 48), Glyphs::Full)])
    {
        let mut view = routed(RouteState::Routed);
        view.nodes.truncate(1);
        view.nodes.extend(
            (1..count).map(|at| fixtures::node(&format!("db{at}"), Role::Secondary, "eu/a")),
        );
        let last = view.nodes.last_mut().unwrap();
        (last.verdict, last.heartbeat_age) = (Verdict::Failed, Some(quorate_model::Span::secs(70)));
        let screen = text(&Model { glyphs, ..model(size, &[view]) });
        assert_eq!(screen.contains("WRITE PATH"), count < 10, "{screen}");
        assert!(screen.contains(if count < 10 { "down 1 min" } else { "failed" }), "{screen}");
        assert!(screen.contains("Effect") && screen.contains("Fix"), "{screen}");
    }
}

#[test]
fn a_selected_part_opens_and_one_key_shows_the_table() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    keys(&mut m, &[Right, KeyCode::Left, Enter]);
    assert!(matches!(&m.overlay, Some(Overlay::Menu(menu)) if menu.title == "pg-dub-1"));
    keys(&mut m, &[Esc, Char('v')]);
    assert_shows(&m, "LSN");
    keys(&mut m, &[Char('v'), KeyCode::Left, Enter]);
    assert_shows(&m, "[Sessions]");
}

#[test]
fn one_key_opens_next_from_anywhere_and_the_card_shows_whether_it_worked() {
    let mut m = model((80, 24), &[read_only()]);
    keys(&mut m, &[Down, Down]);
    assert_shows(&m, "default_transaction_read_only [a]");
    keys(&mut m, &[Char('6'), Char('a')]);
    assert!(matches!(sent(submit(&mut m, "a mistake")), Change::Call(_)));
    let now = m.moment;
    update(
        &mut m,
        now,
        Event::Reply(0, Ok(CallReply::Intervened(Intervened::Done("reset".into())))),
    );
    assert_shows(&m, "Not solved yet");
    let mut silent = fixtures::pay_ledger();
    silent.nodes[0].heartbeat_age = Some(quorate_model::Span::secs(9));
    see(&mut m, silent);
    assert!(!text(&m).contains("Solved"), "silence solves nothing");
    see(&mut m, fixtures::pay_ledger());
    assert_shows(&m, "✓ Solved: pg-dub-1 refuses writes");
    see(&mut m, read_only());
    assert!(!text(&m).contains("Solved"), "it came back");
}

#[test]
fn a_card_names_the_change_before_its_problem() {
    let mut view = read_only().assessed().into_owned();
    view.findings[0].since = Some(view.made);
    let before = |view: &ClusterView| {
        let screen = text(&model((80, 30), std::slice::from_ref(view)));
        screen.lines().find(|line| line.contains("Before")).unwrap().contains("new policy")
    };
    for (ago, is_named) in [(60_000, true), (-9_000, false), (4_000_000, false)] {
        let last = &mut view.records.last_mut().unwrap().record;
        last.rule = quorate_model::rules::RECONFIGURED;
        last.text = "a new policy".into();
        last.wall = WallTime(view.made.0 - ago);
        assert_eq!(before(&view), is_named, "{ago}");
    }
}

#[test]
fn the_charts_begin_with_the_planes_samples() {
    let mut m = model((160, 48), &[fixtures::pay_ledger()]);
    assert!(!text(&m).contains("commits/s"), "an unknown figure is left out");
    let stretch = m.missing_samples().unwrap();
    assert_eq!(m.missing_samples(), None);
    let earlier =
        Sample { at: WallTime(fixtures::NOW.0 - 60_000), rate: Some(700), ..Sample::default() };
    m.on_samples(stretch, Ok(Samples([earlier].into())));
    assert_shows(&m, "commits/s");
    assert_shows(&m, "┐1,000");
}

#[test]
fn only_the_demo_can_break_its_lab() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    let before = text(&m);
    keys(&mut m, &[Char('b')]);
    assert_eq!(text(&m), before);
    m.screens.demo = Some(Default::default());
    keys(&mut m, &[Char('b')]);
    choose(&mut m, "The primary crashes");
    assert_eq!(m.screens.demo.unwrap().chosen, Some(Incident::Crash));
}

#[test]
fn the_random_drill_hides_the_cause_until_it_and_the_remedy_are_chosen() {
    let library = quorate_runbook::Library::load(None).unwrap();
    let drill = quorate_drill::random::drill(&library, Incident::ReadOnly, false).unwrap();
    let mut session =
        quorate_drill::session::Session::new(drill, "me", false, fixtures::pay_ledger());
    let broken = read_only().assessed().into_owned();
    session.advance(Default::default(), Some(broken.clone()), None);
    let tells = |progress: DrillProgress| {
        let mut m = model((160, 48), &[]);
        feed(&mut m, 0, Event::Drill(Box::new(progress)));
        see(&mut m, broken.clone());
        [Screen::Cluster, Screen::Why, Screen::WarRoom]
            .map(|screen| text(&Model { screen, ..m.clone() }).contains("read_only"))
    };
    let mut m = model((80, 24), &[]);
    feed(&mut m, 0, Event::Drill(Box::new(session.progress())));
    see(&mut m, broken.clone());
    let mut pick = |m: &mut Model, label: &str| {
        assert_eq!(tells(session.progress()), [false; 3]);
        let options = session.progress().question.unwrap().1;
        let number = options.iter().position(|option| option.starts_with(label)).unwrap() + 1;
        session.input(quorate_model::drill::DrillInput::Pick(number));
        m.overlay = None;
        update(m, m.moment, Event::Drill(Box::new(session.progress())));
    };
    keys(&mut m, &[Char('a')]);
    ["What is wrong?", "WRITE PATH", "PROBLEMS"]
        .into_iter()
        .for_each(|words| assert_shows(&m, words));
    pick(&mut m, "A setting makes the whole server");
    assert_shows(&m, "What ends it best?");
    pick(&mut m, "Switch over");
    assert_shows(&m, "A switchover interrupts every client");
    assert_eq!(tells(session.progress()), [true; 3]);

    session.advance(Default::default(), Some(broken.clone()), None);
    assert_eq!(session.ending(), None);
    session.advance(Default::default(), Some(fixtures::pay_ledger()), None);
    let report = session.finish(&fixtures::pay_ledger(), Default::default());
    assert!(!report.passed && report.debrief[1].happened.contains("default_transaction_read_only"));
}

#[test]
fn absurd_samples_are_drawn() {
    let mut m = model((160, 48), &[fixtures::pay_ledger()]);
    let most = Some(u64::MAX);
    let sample = |at| Sample {
        at: WallTime(at),
        rate: most,
        latency_us: most,
        lag_bytes: most,
        sessions: most,
        ..Sample::default()
    };
    let stretch = m.missing_samples().unwrap();
    m.on_samples(
        stretch,
        Ok(Samples([i64::MIN, fixtures::NOW.0 - 9_000, i64::MAX].map(sample).into())),
    );
    assert_shows(&m, "test write");
}

#[test]
fn an_outage_and_the_layers_of_the_sessions_read_without_colour() {
    let mut m = model((160, 48), &[fixtures::pay_ledger()]);
    let sample = |ago: i64| Sample {
        at: WallTime(fixtures::NOW.0 - ago * 5_000),
        rate: Some(90),
        sessions: Some(100),
        busy: Some([20, 20, 20, 20]),
        writes: (ago == 9).then_some(quorate_model::writes::Writes::No),
        ..Sample::default()
    };
    let stretch = m.missing_samples().unwrap();
    m.on_samples(stretch, Ok(Samples((1..60).map(sample).collect())));
    ["█╱╱", "─━━", "▓▓▓", "▞▞▞", "▒▒▒", "░░░"]
        .into_iter()
        .for_each(|cells| assert_shows(&m, cells));
}

#[test]
fn a_spike_is_cut_off_and_named() {
    let mut m = model((160, 48), &[fixtures::pay_ledger()]);
    let sample = |ago: i64| Sample {
        at: WallTime(fixtures::NOW.0 - ago * 5_000),
        rate: Some(if ago == 9 { 900 } else { 90 }),
        ..Sample::default()
    };
    let stretch = m.missing_samples().unwrap();
    m.on_samples(stretch, Ok(Samples((1..60).map(sample).collect())));
    assert_shows(&m, "┐100 ");
    assert_shows(&m, "│900");
}
