//! The events that channels receive for the records of simulated incidents.

use quorate_model::rules;
use serde_json::Value;

use super::*;

const PAGER: &str = "{name: a, min_severity: critical, pagerduty: {routing_key_from: {env: K}}}";
const CHAT: &str = "{name: a, min_severity: warning, slack: {url_from: {env: U}}}";

impl Site {
    fn events(&self, channel: &str) -> Vec<Value> {
        quorate_notify::testing::routed(channel, self.0.records.iter().map(|(_, record)| record))
    }

    fn has_event(&self, kind: &str, words: &str) -> bool {
        let fits = |e: &Value| e["type"] == kind && e["summary"].as_str().unwrap().contains(words);
        self.events(CHAT).iter().any(fits)
    }
}

#[test]
fn an_incident_pages_under_one_key_and_is_resolved_and_a_switchover_pages_nobody() {
    let mut site = Site::manual();
    site.watch(1);
    let plan = site.propose("ann", Proposal::default()).unwrap();
    site.approve("bob", &plan).unwrap();
    site.execute("ann", &plan).unwrap();
    assert_eq!(site.outcome(&plan), Outcome::Verified);
    site.watch(60);
    assert_eq!(site.events(PAGER), [Value::Null; 0]);
    assert!(site.has_event("approval_wanted", plan.short()));

    let mut site = Site::manual();
    site.watch(1);
    let plan = site.lose_primary();
    site.watch(310);
    site.approve("bob", &plan).unwrap();
    site.execute("ann", &plan).unwrap();
    site.inject(Fault::PowerOn(nodes(&["node-1"])));
    site.watch(180);
    let pages = site.events(PAGER);
    assert!(
        pages.len() >= 3 && pages.iter().all(|page| page["key"] == pages[0]["key"]),
        "{pages:#?}"
    );
    let resolved: Vec<bool> = pages.iter().map(|page| page["resolved"] == true).collect();
    assert_eq!(resolved.iter().position(|resolved| *resolved), Some(pages.len() - 1));
    assert!(
        site.has_event("action_needed", "waiting") && site.has_event("approval_expiring", "still")
    );
    assert!(site.has_event("failover_started", "failover node-1 → node-2: ann confirmed"));
    assert!(
        site.has_event("failover_finished", "verified") && site.has_event("incident", "resolved")
    );
}

#[test]
fn break_glass_is_an_event_of_its_own() {
    let mut site = Site::manual();
    let plan = site.lose_primary();
    site.break_glass("cat", &plan).unwrap();
    assert!(site.has_event("break_glass", "cat executes"));
}

#[test]
fn a_residency_rule_that_blocks_a_request_or_a_failover_is_an_event() {
    let cluster = format!("{}data_classes: [eu]\n", scenario::CLUSTER);
    let policy = "policy_id: p\nname: P\nstrategy: automatic\n\
                  constraints: {residency: {classes: {eu: {regions: [eu-central-1]}}}}\n";
    let mut site = Site::of(&cluster, policy, RBAC, Library::default());
    let abroad = Proposal { to: Some(NodeId::new("node-3")), ..Proposal::default() };
    assert!(site.propose("ann", abroad).is_err());
    assert!(site.has_event("residency_refusal", "for ann"), "{:#?}", site.events(CHAT));
    site.inject(Fault::PowerOff(nodes(&["node-1", "node-2"])));
    site.pass(Span::secs(30));
    assert!(site.has_event("residency_refusal", "for plane"), "{:#?}", site.events(CHAT));
    assert!(site.records(rules::RESIDENCY_REFUSED).len() < 5, "not with every retry");
}

#[test]
fn a_runbooks_message_needs_no_operator_if_a_channel_receives_it() {
    let text = "id: r\ntitle: R\nsteps: [{id: tell, notify: hello}, {id: work, task: Work.}]";
    let runbook = quorate_runbook::Runbook::parse(Path::new("r"), text).unwrap();
    for (sends_messages, step) in [(false, "tell"), (true, "work")] {
        let mut site = Site::new(MANUAL, RBAC, Library::of([runbook.clone()]));
        site.0.sends_messages = sends_messages;
        site.restart_plane(Span::ZERO);
        site.pass(Span::secs(3));
        site.start("ann", "r", &[]).unwrap();
        assert_eq!(site.step(), step);
        let events = site.events("{name: a, events: [runbook_message], syslog: {server: 'h:1'}}");
        assert!(events.len() == 1 && events[0]["summary"].as_str().unwrap().ends_with("hello"));
    }
}

#[test]
fn a_full_disk_and_an_expiring_certificate_are_conditions_of_their_own_process() {
    use quorate_model::notification::EventKind::{CertificateExpiry, LowDiskSpace};
    use quorate_model::observation::Certificate;
    let mut site = Site::manual();
    let problems = |site: &mut Site| -> Vec<_> {
        let keys = [CertificateExpiry, LowDiskSpace].map(|kind| (kind, "plane".into()));
        let all = quorate_health::alerts::conditions(&site.controller().assess(), keys).into_iter();
        let all = all.filter(|one| matches!(one.kind, CertificateExpiry | LowDiskSpace));
        all.filter(|condition| condition.problem.is_some()).map(|c| (c.kind, c.subject)).collect()
    };
    assert_eq!(problems(&mut site), []);
    let (left, lifetime) = (Span::secs(3_600), Span::secs(365 * 86_400));
    let expiring = quorate_engine::Input::Certificates(vec![Certificate {
        left,
        lifetime,
        ..Default::default()
    }]);
    site.0.plane_step(0, |controller, now, wall| ((), controller.input(now, wall, expiring)));
    site.inject(Fault::FillDisk(nodes(&["node-4"])));
    site.pass(Span::secs(3));
    assert_eq!(
        problems(&mut site),
        [(LowDiskSpace, "node-4".into()), (CertificateExpiry, "plane".into())]
    );
}
