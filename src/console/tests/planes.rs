//! Several planes in one console: a command reaches only the current cluster's plane.

use quorate_messages::CallReply;
use quorate_model::{ClusterId, Span};

use super::*;
use crate::event::CallFailed;
use crate::model::{Door, Screen};

/// Two planes with one cluster each. The first is current.
fn two() -> Model {
    let mut m = model((160, 45), &[fixtures::pay_ledger()]);
    m.doors.push(Door::new("oncall-ab".into(), Access::Approver));
    for (endpoint, word) in m.doors.iter_mut().zip(["prod", "staging"]) {
        endpoint.context.word = word.into();
    }
    feed(&mut m, 0, Event::Link(1, Link::Live { target: "plane".into(), plane: true }));
    feed(&mut m, 0, Event::View(1, Box::new(fixtures::ledger_us())));
    m
}

fn require_recent_check(m: &Model) -> &str {
    m.seen().unwrap().view.cluster.as_str()
}

#[test]
fn no_change_is_requested_from_a_list_of_several_clusters() {
    let mut m = two();
    let first = require_recent_check(&m).to_owned();
    m.screen = Screen::Fleet;
    press(&mut m, 10, KeyCode::Down);
    assert_eq!(command(&mut m, 100, "drain pg-dub-2"), []);
    assert!(m.told.as_ref().unwrap().text.contains("open a cluster first"), "{:?}", m.told);
    assert_eq!(require_recent_check(&m), first);
}

/// A silent plane comes back while the user is typing a command for another plane's cluster.
#[test]
fn an_incoming_view_does_not_replace_the_selected_cluster() {
    let mut m = two();
    let first = require_recent_check(&m).to_owned();
    m.wanted = Some("ledger-eu".into());
    press(&mut m, 10, KeyCode::Char(':'));
    let mut other = fixtures::orders_eu();
    other.name = "ledger-eu".into();
    feed(&mut m, 5_000, Event::View(1, Box::new(other)));
    assert_eq!(require_recent_check(&m), first, "a stale cluster stays selected");
    press(&mut m, 5_100, KeyCode::Esc);
    command(&mut m, 5_200, &format!("cluster {first}"));
    feed(&mut m, 7_000, Event::View(1, Box::new(fixtures::orders_eu())));
    assert_eq!(require_recent_check(&m), first, "the user selected it");
}

#[test]
fn a_reply_about_another_cluster_does_not_change_the_screen() {
    let mut m = two();
    m.screen = Screen::Cluster;
    let plan = || CallReply::Plan {
        digest: fixtures::failover().digest(),
        plan: fixtures::failover().into(),
    };
    feed(&mut m, 10, Event::Reply(1, Ok(plan())));
    assert_eq!(m.screen, Screen::Cluster);
    assert!(m.told.as_ref().unwrap().text.starts_with("staging: the plan "), "{:?}", m.told);
    let failed = CallFailed { why: "it is gone".into(), outcome_unknown: false };
    feed(&mut m, 20, Event::Reply(1, Err(failed)));
    assert!(m.told.as_ref().unwrap().text.starts_with("staging: failed"), "{:?}", m.told);
    feed(&mut m, 30, Event::Reply(0, Ok(plan())));
    assert_eq!(m.screen, Screen::Plan);
}

#[test]
fn two_clusters_of_one_name_are_told_apart() {
    let mut m = two();
    let name = m.seen().unwrap().view.name.clone();
    let mut copy = fixtures::pay_ledger();
    copy.cluster = ClusterId::new("another");
    feed(&mut m, 10, Event::View(1, Box::new(copy)));
    command(&mut m, 100, &format!("cluster {name}"));
    let told = m.told.clone().unwrap().text;
    assert!(
        told.contains(&format!("prod/{name}")) && told.contains(&format!("staging/{name}")),
        "{told}"
    );
    command(&mut m, 900, &format!("cluster staging/{name}"));
    assert_eq!(require_recent_check(&m), "another");
}

/// With a copied `cluster.yaml`, the copy's plane must not replace production's, even when that is
/// silent for three seconds.
#[test]
fn a_cluster_with_a_duplicate_id_does_not_replace_the_first() {
    let mut m = two();
    let mut copy = fixtures::pay_ledger();
    copy.name = "copy".into();
    for report in copy.nodes.iter_mut().filter_map(|n| n.report.as_mut()) {
        report.member.incarnation = quorate_model::Incarnation::new("of the copy");
    }
    for ms in [10, 9_000] {
        feed(&mut m, ms, Event::View(1, Box::new(copy.clone())));
        assert_eq!(m.seen().unwrap().door, 0);
        assert!(m.told.as_ref().unwrap().text.contains("same cluster_id"), "{:?}", m.told);
    }
    // Two planes of the same cluster may replace each other.
    feed(&mut m, 9_100, Event::View(1, Box::new(fixtures::pay_ledger())));
    assert_eq!(m.seen().unwrap().door, 1);
}

#[test]
fn an_unreachable_plane_makes_only_its_own_clusters_stale() {
    let mut m = two();
    m.screen = Screen::Fleet;
    let why = "connection refused".into();
    let (since, retry_at) = (moment(0).now, moment(9_000).now);
    feed(&mut m, 0, Event::Link(0, Link::Lost { why, attempt: 2, retry_at, since }));
    feed(&mut m, 5_000, Event::View(1, Box::new(fixtures::ledger_us())));
    assert!(m.seen().unwrap().age(m.moment.now) > Span::secs(3));
    let drawn = text(&m);
    assert!(!drawn.contains("the data below"), "{drawn}");
    assert!(drawn.contains("UNREACHABLE PLANES") && drawn.contains("prod: "), "{drawn}");
    assert_eq!(command(&mut m, 5_100, "retry"), [Command::Retry]);
}
