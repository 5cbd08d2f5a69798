//! The confirmation dialog: only the typed name executes a plan.

use crossterm::event::{KeyEventKind, KeyEventState};
use quorate_health::Assessed as _;
use quorate_model::loss::LossAssessment;

use super::*;
use crate::model::{Model, Screen};

fn at_plan() -> Model {
    let mut m = model((80, 24), &[fixtures::ledger_us()]);
    m.screen = Screen::Plan;
    m
}

#[test]
fn the_typed_name_and_nothing_else_executes() {
    let mut m = at_plan();
    open_confirmation(&mut m, 0);
    assert_eq!(press(&mut m, 300, KeyCode::Enter), [], "Enter alone cancels");
    assert!(m.overlay.is_none());
    open_confirmation(&mut m, 300);
    write(&mut m, 1_000, "pg-iad-2");
    assert_eq!(press(&mut m, 2_000, KeyCode::Enter), [], "another name");
    assert!(text(&m).contains("pg-iad-2 is the new primary"), "{}", text(&m));
    write(&mut m, 2_100, "pg-iad-1");
    assert!(text(&m).contains("Enter executes the plan"), "{}", text(&m));
    let commands = press(&mut m, 2_500, KeyCode::Enter);
    let [Command::Change(Change::Execute(proof))] = commands.as_slice() else {
        panic!("{commands:?}")
    };
    let plan = fixtures::ledger_us().plan.unwrap();
    assert_eq!((proof.demoted().as_str(), proof.plan()), ("pg-iad-1", &plan.digest()));
}

#[test]
fn warnings_are_shown_and_never_keep_a_plan_from_being_confirmed() {
    use quorate_model::cost::{Costs, Warning};
    for count in [1, 30] {
        let mut view = fixtures::ledger_us().assessed().into_owned();
        let warning = |number| Warning { topic: "emptied".into(), text: format!("cost {number}") };
        let plan = view.plan.as_ref().unwrap().digest();
        let warnings = (0..count).map(warning).collect();
        view.assessment.as_mut().unwrap().costs = Some(Costs { plan, warnings, is_reading: false });
        let mut m = model((80, 24), &[view]);
        m.screen = Screen::Cluster;
        assert_shows(&m, "empties unlogged tables");
        m.screen = Screen::Plan;
        assert_shows(&m, "cost 0");
        open_confirmation(&mut m, 0);
        assert_shows(&m, if count == 1 { "cost 0" } else { "tables emptied; see the Change" });
        write(&mut m, 1_000, "pg-iad-1");
        assert_eq!(press(&mut m, 2_500, KeyCode::Enter).len(), 1, "{}", text(&m));
    }
}

#[test]
fn a_dialog_cannot_be_confirmed_in_its_first_second() {
    let mut m = at_plan();
    open_confirmation(&mut m, 0);
    write(&mut m, 210, "pg-iad-1");
    assert_eq!(press(&mut m, 400, KeyCode::Enter), []);
    assert!(text(&m).contains("read this dialog first"), "{}", text(&m));
    assert!(matches!(
        press(&mut m, 1_300, KeyCode::Enter).as_slice(),
        [Command::Change(Change::Execute(_))]
    ));
}

#[test]
fn pastes_and_held_keys_are_refused() {
    let mut m = at_plan();
    open_confirmation(&mut m, 0);
    feed(&mut m, 300, Event::Paste("pg-iad-1".into()));
    assert!(text(&m).contains("pasting is not accepted"));
    assert_eq!(press(&mut m, 1_310, KeyCode::Enter), [], "nothing was typed");
    open_confirmation(&mut m, 1_400);
    let held = KeyEvent {
        code: KeyCode::Char('p'),
        modifiers: KeyModifiers::NONE,
        kind: KeyEventKind::Repeat,
        state: KeyEventState::NONE,
    };
    feed(&mut m, 1_700, Event::Key(held));
    assert!(text(&m).contains("key repeat is not accepted"));
}

/// Characters and Enter in one burst, as from an unbracketed paste, do not confirm.
#[test]
fn an_unbracketed_paste_does_not_confirm() {
    let mut m = at_plan();
    open_confirmation(&mut m, 0);
    for c in "pg-iad-1".chars() {
        press(&mut m, 2_000, KeyCode::Char(c));
    }
    assert_eq!(press(&mut m, 2_000, KeyCode::Enter), []);
    assert!(text(&m).contains("press Enter again"), "{}", text(&m));
    // On a slow link, the last character and Enter may share a packet. A second Enter confirms.
    feed(&mut m, 3_000, Event::View(0, Box::new(fixtures::ledger_us())));
    press(&mut m, 3_000, KeyCode::Esc);
    open_confirmation(&mut m, 3_010);
    write(&mut m, 4_500, "pg-iad-1");
    assert_eq!(press(&mut m, 4_640, KeyCode::Enter), []);
    assert!(text(&m).contains("press Enter again"), "{}", text(&m));
    assert!(matches!(
        press(&mut m, 5_000, KeyCode::Enter).as_slice(),
        [Command::Change(Change::Execute(_))]
    ));
}

#[test]
fn q_quits_from_a_key_sequence_and_from_the_too_small_notice() {
    let mut m = at_plan();
    press(&mut m, 0, KeyCode::Char('g'));
    assert_eq!(press(&mut m, 100, KeyCode::Char('q')), [Command::Quit]);
    let mut m = at_plan();
    press(&mut m, 0, KeyCode::Char('?'));
    feed(&mut m, 100, Event::Resize(40, 10));
    assert!(text(&m).contains("q quits"));
    assert_eq!(press(&mut m, 200, KeyCode::Char('q')), [Command::Quit]);
}

/// An invalidated dialog names the change, takes no more input, and passes no key on to the screen
/// behind it.
#[test]
fn a_change_invalidates_the_dialog_and_is_named_in_it() {
    let closed = |change: fn(&mut ClusterView)| {
        let mut m = at_plan();
        open_confirmation(&mut m, 0);
        write(&mut m, 400, "pg-iad-");
        let mut v = fixtures::ledger_us();
        change(&mut v);
        feed(&mut m, 1_300, Event::View(0, Box::new(v)));
        write(&mut m, 1_400, "1q2");
        let shown = text(&m);
        // The sentence may wrap inside the dialog's border.
        let words: Vec<_> = shown.split_whitespace().filter(|word| word.is_ascii()).collect();
        assert!(words.join(" ").contains("Nothing was done"), "{shown}");
        assert!(!shown.contains('┏'), "an invalid dialog has no thick border\n{shown}");
        assert_eq!(press(&mut m, 1_900, KeyCode::Enter), [], "{shown}");
        assert!(m.overlay.is_none() && m.screen == Screen::Plan);
        shown
    };
    assert!(closed(|v| v.epoch = quorate_model::Epoch(42)).contains("epoch 41 → 42"));
    assert!(closed(|v| v.plan = None).contains("is no longer pending"));
    assert!(closed(|v| v.plan.as_mut().unwrap().number = 8).contains("the plan changed"));
    let other = closed(|v| {
        v.plan.as_mut().unwrap().to = quorate_model::Member::new("pg-pdx-1", "9c41");
    });
    assert!(other.contains("pg-iad-2 → pg-pdx-1"), "{other}");
    let mut m = at_plan();
    open_confirmation(&mut m, 0);
    feed(&mut m, 4_000, Event::Tick);
    assert!(text(&m).contains("status is 4 s old"), "{}", text(&m));
}

#[test]
fn unknown_data_loss_must_be_accepted_before_the_name_is_typed() {
    let mut view = fixtures::ledger_us();
    let plan = view.plan.as_mut().unwrap();
    plan.loss = LossAssessment::unknown("pg-iad-1 cannot be asked");
    plan.accept_unknown_loss = true;
    let mut m = model((80, 24), &[view]);
    m.screen = Screen::Plan;
    open_confirmation(&mut m, 0);
    write(&mut m, 300, "pg-iad-1");
    assert_eq!(press(&mut m, 1_500, KeyCode::Enter), [], "the name alone must not execute");
    write(&mut m, 1_600, "unknown");
    assert_eq!(press(&mut m, 2_000, KeyCode::Enter), []);
    write(&mut m, 2_100, "pg-iad-1");
    assert!(matches!(
        press(&mut m, 2_500, KeyCode::Enter).as_slice(),
        [Command::Change(Change::Execute(_))]
    ));
}

#[test]
fn stale_read_only_frozen_and_planeless_sessions_cannot_ask_for_a_change() {
    let told = |prepare: fn(&mut Model), ms| {
        let mut m = model((80, 24), &[fixtures::pay_ledger()]);
        prepare(&mut m);
        assert_eq!(command(&mut m, ms, "switchover pg-dub-2"), []);
        m.told.unwrap().text
    };
    assert!(told(|_| {}, 5_000).contains("old"));
    assert!(told(|m| m.doors[0].access = Access::ReadOnly, 0).contains("read-only"));
    // A user without an approval key can request plans, but not execute them.
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    m.doors[0].own_access = Access::Operator;
    feed(&mut m, 0, Event::May(0, Access::Approver));
    assert!(matches!(
        command(&mut m, 0, "switchover pg-dub-2")[..],
        [Command::Change(Change::Propose(_))]
    ));
    m.calling = None;
    assert_eq!(command(&mut m, 10, "execute"), []);
    assert!(m.told.as_ref().unwrap().text.contains("approval"), "{:?}", m.told);
    feed(&mut m, 20, Event::May(0, Access::ReadOnly));
    assert_eq!(m.doors[0].access, Access::ReadOnly, "the plane decides the access level");
    assert!(told(|m| m.frozen = m.seen().cloned().map(|s| (s, 0)), 0).contains("frozen"));
    assert!(
        told(|m| m.doors[0].link = Link::Live { target: "agent node-2".into(), plane: false }, 0)
            .contains("no plane")
    );
}
