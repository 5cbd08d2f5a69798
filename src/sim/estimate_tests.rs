//! `accept_estimated_loss`, on two databases and a witness.

use quorate_model::Span;
use quorate_model::loss::LossAssessment;
use quorate_model::resilience::{Hint, Lost, Returns};

use crate::chaos::regions::cluster;
use crate::region_tests::{after, losses, node, outcome, row};
use crate::testing::warm_cluster;
use crate::{Fault, WarmCluster, Whom};

fn accepting(limits: &str) -> WarmCluster {
    warm_cluster(&[2, 0], &format!("synchronous_standbys: 0\naccept_estimated_loss: {{{limits}}}"))
}

/// The primary has reached only the witness for this long.
fn isolated(limits: &str, seconds: u64) -> WarmCluster {
    let mut warm = accepting(limits);
    warm.inject(&Fault::Cut(node("n1"), [node("n2"), vec![Whom::Plane(0)]].concat(), true));
    warm.after_idle(Span::secs(seconds))
}

/// Why no standby is promoted after the primary's host is lost.
fn refusal(warm: WarmCluster) -> String {
    let dead = after(warm, Fault::PowerOff(node("n1")));
    assert_eq!(dead.view().primary, None);
    assert!(outcome(&dead, Fault::Switchover(None, true)).writable, "an operator can decide");
    serde_json::to_string(&dead.view().outlook).unwrap()
}

#[test]
fn a_lag_within_the_limits_fails_over_with_an_unknown_loss() {
    let healthy = accepting("max_lag: 5s");
    assert_eq!(row(&losses(&healthy), "n1"), (Returns::Automatic, Lost::Unknown, None));
    for (warm, lag_s) in [(healthy, 0..1), (isolated("max_lag: 5s", 3), 2..5)] {
        let ended = outcome(&warm, Fault::PowerOff(node("n1")));
        let estimate = ended.account.as_ref().and_then(LossAssessment::estimate).unwrap();
        assert!(ended.writable && lag_s.contains(&estimate.lag.std().as_secs()), "{estimate}");
    }
}

#[test]
fn a_primary_that_reached_only_the_witness_for_a_minute_needs_an_operator() {
    assert!(refusal(isolated("max_lag: 5s", 60)).contains("the estimated lag was"));
}

#[test]
fn the_limit_in_bytes_applies_too() {
    assert!(
        refusal(isolated("max_lag: 1m, max_lag_bytes: 1kB", 3)).contains("the estimated lag was")
    );
}

#[test]
fn a_witness_that_has_forgotten_its_last_renewal_leaves_no_estimate() {
    let mut warm = isolated("max_lag: 5s", 10);
    warm.inject(&Fault::PowerOff(node("n1")));
    let mut warm = warm.after_idle(Span::millis(300));
    warm.inject(&Fault::RestartAgent(node("n3")));
    assert!(refusal(warm).contains("a voter has restarted"));
}

#[test]
fn the_forecast_turns_bad_with_the_lag() {
    let lagging = after(accepting("max_lag: 5s"), Fault::Cut(node("n1"), node("n2"), true));
    assert_eq!(
        row(&losses(&lagging), "n1"),
        (Returns::Operator, Lost::Unknown, Some(Hint::Estimate))
    );
}

#[test]
fn only_asynchronous_postgresql_takes_the_key() {
    for keys in ["", "synchronous_fallback: alone", "engine: redis"] {
        let refused = cluster(&[3], &format!("{keys}\naccept_estimated_loss: {{max_lag: 5}}"));
        assert!(refused.unwrap_err().what.starts_with("accept_estimated_loss needs"), "{keys}");
    }
}

#[test]
fn a_former_primary_that_is_reachable_supplies_its_commits() {
    let mut warm = accepting("max_lag: 1m");
    warm.inject(&Fault::Cut(node("n1"), node("n2"), true));
    let mut warm = warm.after_idle(Span::secs(3));
    warm.inject(&Fault::KillDatabase(node("n1")));
    let view =
        after(warm.after_idle(Span::millis(50)), Fault::Heal).after_idle(Span::secs(10)).view();
    assert!(view.primary.is_some());
    let loss = view.run.map(|run| run.body.loss);
    assert!(loss.as_ref().is_none_or(|loss| loss.within(0)), "{loss:?}");
}
