//! Searches key sequences to check that nothing executes without the full name, Esc always goes
//! back, and only quit quits.

use std::collections::BTreeSet;

use quorate_messages::CallRequest;
use quorate_model::incident::IncidentRequest;
use quorate_model::request::OperatorRequest;

use super::*;
use crate::input::command::Action;
use crate::model::{Model, Screen, Verified};

fn alphabet() -> Vec<KeyCode> {
    "123468avgfhlwn[-/?: 1q"
        .chars()
        .map(KeyCode::Char)
        .chain([
            KeyCode::Enter,
            KeyCode::Esc,
            KeyCode::Up,
            KeyCode::Down,
            KeyCode::Tab,
            KeyCode::Backspace,
        ])
        .collect()
}

/// The parts of the model that affect how keys are handled.
fn shape(m: &Model) -> String {
    format!(
        "{:?}|{:?}|{:?}|{:?}|{:?}|{:?}|{:?}|{:?}|{}",
        m.cluster,
        m.screen,
        m.overlay.as_ref().map(|o| match o {
            Overlay::Confirm(c) => format!("gate {} {:?} {:?}", c.typed, c.field, c.broken),
            Overlay::Sure(s) => format!("sure {}", s.typed),
            Overlay::Palette { input, selected } => format!("palette {} {selected}", input.value()),
            Overlay::Filter(input) => format!("filter {}", input.value()),
            Overlay::Form(form) => {
                let values: Vec<_> = form.fields.iter().map(|field| field.input.value()).collect();
                format!("form {} {} {values:?}", form.title, form.at)
            }
            other => format!("{other:?}"),
        }),
        (&m.selected, &m.screens.cluster),
        m.focus,
        m.filters,
        m.frozen.is_some(),
        m.prefix.as_ref().map(|(keys, _)| keys),
        m.theme.name,
    )
}

fn starts() -> Vec<Model> {
    let mut all = vec![];
    for screen in Screen::ALL {
        for view in [fixtures::ledger_us(), fixtures::orders_eu()] {
            let mut m = model((80, 24), &[view]);
            m.screen = screen;
            m.node = m.view().map(|view| view.nodes[0].node.clone());
            all.push(m);
        }
    }
    let mut dialog = model((80, 24), &[fixtures::ledger_us()]);
    open_confirmation(&mut dialog, 0);
    all.push(dialog.clone());
    // All but the last letter.
    write(&mut dialog, 300, "pg-iad-");
    all.push(dialog);
    let mut sure = model((80, 24), &[fixtures::pay_ledger()]);
    command(&mut sure, 0, "remove pg-dub-2");
    write(&mut sure, 300, "pg-dub-");
    all.push(sure);
    let mut risky = fixtures::ledger_us();
    risky.plan.as_mut().unwrap().loss = quorate_model::wording::Basis::NoVoterSeen.unknown();
    let mut dialog = model((80, 24), &[risky]);
    open_confirmation(&mut dialog, 0);
    write(&mut dialog, 300, "unknow");
    all.push(dialog);
    for answer in [
        Overlay::Refused(quorate_model::wording::Refusal::NoHolder.into()),
        Overlay::Unknown("the plane broke off".into()),
        Overlay::Verified(Verified { at: "03:12:49Z".into(), parts: vec![] }),
    ] {
        all.push(Model { overlay: Some(answer), ..model((80, 24), &[fixtures::ledger_us()]) });
    }
    all
}

fn changes_no_database(call: &CallRequest) -> bool {
    matches!(
        call,
        CallRequest::Incident(IncidentRequest::Declare { .. })
            | CallRequest::Operate(OperatorRequest::Propose(_))
    )
}

/// Breadth first over distinct states, four keys deep.
#[test]
fn no_short_walk_of_keys_changes_production() {
    // Yield the CPU to timing-sensitive cluster tests running in parallel.
    rustix::process::nice(19).unwrap();
    let keys = alphabet();
    let mut seen = BTreeSet::new();
    let mut layer = starts();
    for depth in 0..4_u64 {
        let mut next = vec![];
        for model in &layer {
            for code in &keys {
                let mut m = model.clone();
                let whole_name = matches!(&m.overlay, Some(Overlay::Confirm(c))
                    if c.typed == c.wanted());
                // Late enough for the dialog to count as read, while the view is still fresh.
                for command in press(&mut m, 1_200 + 100 * depth, *code) {
                    match command {
                        Command::Change(Change::Execute(_)) => {
                            assert!(whole_name && *code == KeyCode::Enter, "{}", shape(model));
                        }
                        // A plan request changes nothing, and comes only from a fully typed
                        // command, or from a form.
                        Command::Change(Change::Propose(_))
                            if matches!(model.overlay, Some(Overlay::Form(_))) =>
                        {
                            assert_eq!(*code, KeyCode::Enter, "{}", shape(model));
                        }
                        // The same goes for a test write.
                        Command::Change(Change::Propose(_) | Change::Verify) => {
                            let whole = matches!(&model.overlay, Some(Overlay::Palette { input, .. })
                                if Action::by_name(input.value().split(' ').next().unwrap()).is_some());
                            assert!(whole && *code == KeyCode::Enter, "{}", shape(model));
                        }
                        Command::Change(Change::Call(ref call)) if changes_no_database(call) => {
                            let is_form = matches!(model.overlay, Some(Overlay::Form(_)));
                            assert!(is_form && *code == KeyCode::Enter, "{}", shape(model));
                        }
                        Command::Change(Change::Dismiss(_))
                        | Command::Change(Change::Acknowledge(_))
                        | Command::Change(Change::Hold(..) | Change::Call(_)) => {
                            panic!("{command:?} from {}", shape(model))
                        }
                        Command::Change(Change::Node(_, node, _)) => {
                            let typed = matches!(&model.overlay, Some(Overlay::Sure(s))
                                if s.typed == node.as_str());
                            assert!(typed && *code == KeyCode::Enter, "{}", shape(model));
                        }
                        Command::Quit => {
                            let typed = matches!(model.overlay, Some(Overlay::Palette { .. }));
                            assert!(typed || *code == KeyCode::Char('q'), "{}", shape(model));
                        }
                        _ => {}
                    }
                }
                if seen.insert(shape(&m)) {
                    next.extend((depth < 3).then(|| m.clone()));
                    esc_retreats(m);
                }
            }
        }
        layer = next;
    }
    assert!(seen.len() > 500, "{} distinct states", seen.len());
}

/// From any state, a few presses of Esc reach the Fleet screen without issuing a command.
fn esc_retreats(mut m: Model) {
    for i in 0..7 {
        let asked = press(&mut m, 1_700 + i * 20, KeyCode::Esc);
        let reads = |c: &Command| matches!(c, Command::Records { .. } | Command::Read(..));
        assert!(asked.iter().all(reads), "{asked:?}");
    }
    assert!(m.overlay.is_none() && m.screen == Screen::Fleet, "{}", shape(&m));
}

/// `q` quits from every screen in every connection state, except in a text field. C-c quits there
/// too.
#[test]
fn quitting_works_everywhere() {
    for screen in Screen::ALL {
        for link in [
            Link::Idle,
            Link::Connecting { target: "plane".into(), attempt: 3 },
            Link::Lost {
                why: "gone".into(),
                attempt: 2,
                retry_at: moment(9).now,
                since: moment(0).now,
            },
        ] {
            let mut m = model((80, 24), &[fixtures::pay_ledger()]);
            m.screen = screen;
            feed(&mut m, 10, Event::Link(0, link));
            assert_eq!(press(&mut m, 20, KeyCode::Char('q')), [Command::Quit]);
        }
    }
    let mut m = model((80, 24), &[fixtures::ledger_us()]);
    open_confirmation(&mut m, 0);
    assert_eq!(press(&mut m, 300, KeyCode::Char('q')), []);
    let interrupt = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
    assert_eq!(feed(&mut m, 320, Event::Key(interrupt)), [Command::Quit]);
}
