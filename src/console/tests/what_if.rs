//! Playing a simulated failure.

use crossterm::event::KeyCode::{End, Enter, Right};
use quorate_model::resilience::{DomainLoss, Lost};
use quorate_sim::testing::primary_lost;

use super::*;
use crate::model::Screen;

fn playing(change: impl Fn(&mut DomainLoss)) -> Model {
    let (view, recording) = primary_lost(change);
    let mut m = model((80, 24), &[view]);
    let asked = submit(&mut m, "x");
    answer(&mut m, asked, Ok(Found::Simulation(recording.into())));
    m
}

#[test]
fn a_simulation_plays_steps_sends_nothing_and_gives_way() {
    let mut m = playing(|_| ());
    feed(&mut m, 1_400, Event::Tick);
    assert_shows(&m, "step 2 of");
    keys(&mut m, &[Enter, Right]);
    feed(&mut m, 3_000, Event::Tick);
    assert_shows(&m, "step 3 of");
    assert_eq!(submit(&mut m, ":verify"), []);
    keys(&mut m, &[End]);
    ["SIMULATION", "takes over automatically", "DATA LOSS  None"]
        .into_iter()
        .for_each(|words| assert_shows(&m, words));

    let mut stale = m.clone();
    feed(&mut stale, 60_000, Event::Tick);
    assert_eq!(stale.screen, Screen::Cluster);
    feed(&mut m, 5_200, Event::View(0, fixtures::orders_eu().into()));
    assert_eq!((m.screen, &*m.view().unwrap().name), (Screen::Cluster, "orders-eu"));
}

#[test]
fn a_lucky_run_does_not_promise_that_nothing_is_lost() {
    let mut m = playing(|loss| loss.loss = Lost::Unknown);
    keys(&mut m, &[End]);
    assert_shows(&m, "DATA LOSS  Unknown");
}
