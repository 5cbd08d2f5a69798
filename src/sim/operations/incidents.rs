//! Incidents, the ledger and the plane's rules for drills.

use quorate_audit::stored::Stored;
use quorate_audit::{GENESIS, seal};
use quorate_incident::report::{Readiness, Report};
use quorate_incident::{Ledger, postmortem};
use quorate_model::drill::DrillRequest;
use quorate_model::history::Configuration;
use quorate_model::incident::{Findings, Incident, IncidentRequest, IncidentStatus};
use quorate_model::loss::LossAssessment;
use quorate_model::record::ChainedRecord;
use quorate_model::resilience::{Hint, Returns};
use quorate_model::state::ClusterState;

use super::*;

impl Site {
    pub(super) fn automatic() -> Self {
        let mut site = Self::new(scenario::POLICY, RBAC, Library::load(None).unwrap());
        site.watch(1);
        site
    }

    fn log(&self) -> Vec<ChainedRecord> {
        (1..)
            .zip(&self.0.records)
            .map(|(n, (_, record))| seal(n, GENESIS, record.clone()))
            .collect()
    }

    /// Passes time, and lets the controller observe as the plane's loop does.
    pub(super) fn watch(&mut self, seconds: u64) {
        for _ in 0..seconds * 2 {
            let seen = self.controller().observed().unwrap_or(0);
            let new = (1..).zip(&self.0.records).skip(usize::try_from(seen).unwrap());
            let new: Vec<_> =
                new.map(|(n, (_, record))| seal(n, GENESIS, record.clone())).collect();
            self.0.plane_step(0, |controller, now, wall| {
                ((), controller.assess_and_observe(now, wall, &new))
            });
            self.pass(Span::millis(500));
        }
    }

    fn incidents(&self) -> Vec<Incident> {
        self.view().incidents.recent
    }

    pub(super) fn about(
        &mut self,
        who: &str,
        request: IncidentRequest,
    ) -> Result<CallReply, NotDone> {
        self.send(who, CallRequest::Incident(request))
    }

    pub(super) fn ledger(&self) -> Ledger {
        let mut ledger = Ledger::default();
        for record in self.log() {
            ledger.read(
                record.number,
                &Stored::parse(&serde_json::to_string(&record).unwrap()).unwrap().1,
            );
        }
        ledger
    }
}

fn close(id: &str) -> IncidentRequest {
    IncidentRequest::Close {
        id: id.into(),
        findings: Findings { cause: "a fuse".into(), ..Findings::default() },
    }
}

#[test]
fn the_last_restore_test_is_the_one_that_failed_after_one_that_passed() {
    let site = Site::automatic();
    let mut ledger = site.ledger();
    let verification = quorate_model::backup::BackupTask::Verify.describe();
    for (rule, text, has_passed) in [
        (quorate_model::rules::BACKUP, format!("node-2 completed {verification}: fine"), true),
        (
            quorate_model::rules::BACKUP_FAILED,
            format!("{verification} failed on node-2: gone"),
            false,
        ),
        (quorate_model::rules::BACKUP, "node-2 completed a full backup: 1F".into(), false),
    ] {
        let mut record = site.log().remove(0).record;
        (record.rule, record.text) = (rule, text);
        (record.kind, record.actor) = ("backup".into(), "node-2".into());
        record.data = serde_json::json!({"id": "1"});
        let line = serde_json::to_string(&seal(99, GENESIS, record)).unwrap();
        ledger.read(99, &Stored::parse(&line).unwrap().1);
        let overview = ledger.summary(None, None, site.0.wall()).overview.unwrap();
        assert_eq!(overview.last_restore_test.unwrap().1, has_passed);
    }
}

#[test]
fn a_failover_between_two_observations_gives_its_name_to_the_incident() {
    let mut site = Site::automatic();
    site.inject(Fault::PowerOff(vec![Whom::Primary]));
    site.pass(Span::secs(20));
    site.watch(1);
    assert_eq!(site.incidents()[0].title, "failover node-1 → node-2");
}

#[test]
fn an_automatic_failover_is_one_incident_from_first_sign_to_review() {
    let mut site = Site::automatic();
    site.inject(Fault::PowerOff(vec![Whom::Primary]));
    site.watch(20);
    let ([open], rto) = (&site.incidents()[..], site.view().run.unwrap().rto.unwrap()) else {
        panic!()
    };
    assert_eq!(
        (&*open.id, open.status, open.severity),
        ("inc-1", IncidentStatus::Open, ClusterState::Critical)
    );
    assert!(
        matches!(open.loss, Some(LossAssessment::None { .. })) && open.plans.len() == 1,
        "{open:?}"
    );
    let outage = open.outage(site.0.wall());
    assert!(outage.as_millis().abs_diff(rto.as_millis()) < 500, "{outage} and {rto}");
    let first_sign =
        site.log().into_iter().find(|r| r.record.text.contains("node-1: healthy →")).unwrap();
    assert!((open.records.first..open.records.first + 4).contains(&first_sign.number), "{open:?}");
    assert_eq!(site.view().incidents.last_failover.unwrap().outage, rto);

    assert_refused(site.about("ann", close("inc-1")), "still open");
    assert_refused(
        site.about("vic", IncidentRequest::Take { id: "inc-1".into() }),
        "lacks the permission",
    );
    site.about("ann", IncidentRequest::Note { id: "1".into(), text: "| <b>x\n# y".into() })
        .unwrap();
    assert_eq!(site.incidents()[0].commander.as_deref(), Some("ann"));
    site.about("bob", IncidentRequest::Take { id: "inc-1".into() }).unwrap();
    site.restart_plane(Span::secs(1));
    site.inject(Fault::PowerOn(nodes(&["node-1"])));
    site.watch(90);
    assert_eq!((site.incidents().len(), site.view().incidents.unreviewed), (1, 1));
    site.about("ann", close("inc-1")).unwrap();
    assert_refused(site.about("bob", close("inc-1")), "was closed by ann");

    let (ledger, now) = (site.ledger(), site.0.wall());
    let closed = ledger.incident(None).unwrap();
    assert_eq!((closed.status, closed.commander.as_deref()), (IncidentStatus::Closed, Some("bob")));
    assert_eq!((closed.outage(now), closed.records.later.len()), (outage, 2));
    let text = postmortem::markdown(closed, &site.log(), now);
    assert!(
        text.contains(r"note by ann: \| \<b\>x\\n\# y |") && text.contains("| Cause | a fuse |"),
        "{text}"
    );

    let history = ledger.summary(None, None, now);
    let (cluster, policy) = ((*site.0.cluster).clone(), (*site.0.policy).clone());
    let config = Configuration {
        cluster,
        policy,
        identities: vec![],
        workflows: vec![],
        break_glass_roles: vec![],
        flows: vec![],
        keys: vec![],
    };
    let report =
        Report::of(&history, &config, &ClusterView { losses: vec![], ..site.view() }, 99.0);
    let down = outage.as_millis();
    let observed = history.reliability.observed_ms;
    assert_eq!((report.mttr_ms, report.mtbf_ms), (Some(down), Some(observed - down)));
    assert!(
        report.error_budget_ms.abs_diff(observed / 100) <= 1
            && report.error_budget_remaining_ms < 0
    );
    let state = |name| report.readiness.iter().find(|item| item.item == name).unwrap().state;
    assert_eq!(
        ["recovery tests", "chaos tests", "error budget"].map(state),
        [Readiness::Met, Readiness::NotMeasured, Readiness::NotMet]
    );
    assert_eq!(["runbooks", "disaster recovery"].map(state), [Readiness::NotMeasured; 2]);
    assert_eq!(report.readiness.len(), 20);
    let mut view = site.view();
    view.losses = site.0.planes[0].engine().unwrap().domain_losses(&Default::default());
    view.losses.iter_mut().for_each(|loss| loss.needs(Returns::Operator, Hint::NoQuorum));
    let items = Report::of(&history, &config, &view, 99.0).readiness;
    let recovery = items.iter().find(|item| item.item == "disaster recovery").unwrap();
    assert_eq!(recovery.state, Readiness::NotMet);
    let midway = closed.outages[0].from + Span::secs(1);
    assert_eq!(ledger.summary(None, Some(midway), now).reliability.downtime_ms, 1_000);
    assert_eq!(ledger.summary(Some(now), None, now).incidents.count, 0);
}

#[test]
fn a_switchover_and_a_restart_of_the_plane_are_downtime_but_no_incident() {
    let mut site = Site::automatic();
    let plan =
        site.propose("ann", Proposal { reason: "patching".into(), ..Proposal::default() }).unwrap();
    site.approve("bob", &plan).unwrap();
    site.execute("ann", &plan).unwrap();
    site.watch(10);
    site.restart_plane(Span::secs(2));
    site.watch(10);
    assert_eq!((site.incidents(), site.view().incidents.last_failover), (vec![], None));
    let history = site.ledger().summary(None, None, site.0.wall());
    let [change] = &history.role_changes.items[..] else { panic!("{history:?}") };
    assert_eq!(
        (&change.plan, &*change.requested_by, &change.approved_by[..]),
        (&plan, "ann", &["bob".to_owned()][..])
    );
    assert_eq!((change.outcome, change.confidence), (Some(Outcome::Verified), Some(100)));
    assert!(change.approval_required && change.approved_at.is_some() && !change.break_glass);
    let measured = history.reliability;
    assert_eq!((measured.downtime_ms, measured.failures), (change.outage.unwrap().as_millis(), 0));
}

#[test]
fn break_glass_is_named_in_the_history() {
    let mut site = Site::manual();
    let plan = site.lose_primary();
    site.break_glass("cat", &plan).unwrap();
    site.outcome(&plan);
    let history = site.ledger().summary(None, None, site.0.wall());
    let change = &history.role_changes.items[0];
    assert_eq!((change.break_glass, change.executed_by.as_deref()), (true, Some("cat")));
    assert_eq!(history.reliability.failures, 1, "a log without incidents still has its failovers");
}

#[test]
fn five_degraded_minutes_open_an_incident_unless_the_node_is_drained() {
    for drained in [false, true] {
        let mut site = Site::automatic();
        if drained {
            site.submit(
                "ann",
                OperatorRequest::Drain { node: "node-3".into(), reason: Some("work".into()) },
            )
            .unwrap();
        }
        site.inject(Fault::PowerOff(nodes(&["node-3"])));
        site.watch(290);
        assert_eq!(site.incidents(), []);
        site.watch(20);
        let found: Vec<_> =
            site.incidents().iter().map(|i| (i.severity, i.outages.len())).collect();
        assert_eq!(found, if drained { vec![] } else { vec![(ClusterState::Degraded, 0)] });
    }
}

#[test]
fn a_declared_incident_stays_open_on_a_healthy_cluster_until_it_is_closed() {
    let mut site = Site::automatic();
    let declare = || IncidentRequest::Declare { title: "wrong totals".into() };
    site.about("ann", declare()).unwrap();
    site.watch(45);
    assert_refused(site.about("bob", declare()), "inc-1 is still open");
    site.about("ann", close("inc-1")).unwrap();
    assert_eq!(site.incidents()[0].status, IncidentStatus::Closed);
    assert_refused(site.about("ann", close("inc-7")), "no incident inc-7");
}

#[test]
fn a_drill_needs_the_policys_consent_and_never_runs_on_production() {
    let start = || {
        let (drill, title, runbook) = ("d".into(), "D".into(), "primary-failure".into());
        CallRequest::Drill(DrillRequest::Start { drill, title, runbook, lasts: Span::secs(10) })
    };
    let site = |environment: &str, policy: &str| {
        let mut site = Site::new(&format!("{MANUAL}{policy}"), RBAC, Library::load(None).unwrap());
        std::rc::Rc::make_mut(&mut site.0.cluster).environment = environment.into();
        site.restart_plane(Span::ZERO);
        site
    };
    assert_refused(
        site("production", "drills: true").send("ann", start()),
        "never run on production",
    );
    assert_refused(site("STAGING", "").send("ann", start()), "drills: true");
    let mut site = site("STAGING", "drills: true");
    assert_refused(site.send("vic", start()), "lacks the permission");
    site.send("ann", start()).unwrap();
    assert_refused(site.start("ann", "primary-failure", &[]), "nothing has failed yet");
    assert_refused(
        site.send("bob", CallRequest::Drill(DrillRequest::End(Box::default()))),
        "is run by ann",
    );
    site.restart_plane(Span::secs(620));
    assert!(site.view().drill.is_some());
    site.watch(1);
    let history = site.ledger().summary(None, None, site.0.wall());
    assert!(
        site.view().drill.is_none()
            && history.drills.items[0].left[0].contains("quorate drill end")
    );
}

#[test]
fn an_outage_that_began_while_the_plane_was_down_is_a_lower_bound() {
    for is_watched in [true, false] {
        let mut site = Site::automatic();
        site.inject(Fault::PowerOff(vec![Whom::Primary]));
        if !is_watched {
            site.restart_plane(Span::secs(20));
        }
        site.watch(30);
        let view = site.view();
        let (incident, last) =
            (&view.incidents.recent[0], view.incidents.last_failover.as_ref().unwrap());
        assert_eq!([incident.outage_is_lower_bound, last.outage_is_lower_bound], [!is_watched; 2]);
        assert_eq!(view.incidents.at_least(&view.run.unwrap().plan).is_empty(), is_watched);
        let recorded = site.log().into_iter().find_map(|one| match one.record.facts()? {
            quorate_model::event::EventFacts::PlanEnded(end) => Some(end.outage_is_lower_bound),
            _ => None,
        });
        assert_eq!(recorded, Some(!is_watched));
    }
}

#[test]
fn a_later_outage_of_an_incident_can_be_a_lower_bound_too() {
    let mut site = Site::automatic();
    site.inject(Fault::KillDatabase(vec![Whom::Primary]));
    site.watch(20);
    let first = site.view().run.unwrap().plan;
    site.inject(Fault::PowerOff(vec![Whom::Primary]));
    site.restart_plane(Span::secs(20));
    site.watch(600);
    let view = site.view();
    assert_eq!(view.incidents.recent[0].plans.len(), 2);
    assert_eq!(
        [first, view.run.unwrap().plan].map(|plan| view.incidents.at_least(&plan)),
        ["", "at least "]
    );
}

#[test]
fn a_primary_that_resumes_by_itself_adds_no_unknown_loss() {
    let mut site = Site::automatic();
    let all = || nodes(&["node-1", "node-2", "node-3", "node-4", "witness-1"]);
    let declare = IncidentRequest::Declare { title: "power cut".into() };
    site.send("ann", CallRequest::Incident(declare)).unwrap();
    site.watch(1);
    site.inject(Fault::PowerOff(all()));
    site.0.planes[0].reload_from_json();
    site.0.kill_plane(0);
    site.inject(Fault::PowerOn(all()));
    site.pass(Span::secs(40));
    site.0.start_plane(0);
    site.watch(5);
    assert_eq!(site.records(quorate_model::rules::ROLE_TAKEN).len(), 1);
    assert_eq!(site.incidents()[0].loss, None);
}

#[test]
fn switchovers_are_not_failures_and_a_new_primary_is_compared_with_the_former() {
    use quorate_model::finding::Code;
    let mut site =
        Site::new(MANUAL, "rbac: {roles: [{name: planner, permissions: []}]}", Library::default());
    for to in ["node-2", "node-1"].repeat(3) {
        let proposal = Proposal { to: Some(to.into()), ..Proposal::default() };
        let plan = site.propose("ann", proposal).unwrap();
        site.execute("ann", &plan).unwrap();
        site.watch(12);
        assert_eq!(site.view().primary, Some(to.into()));
    }
    assert_eq!((site.view().state, site.incidents().len()), (ClusterState::Healthy, 0));

    let lacking = vec!["the Redis user web".into()];
    let found =
        quorate_model::drift::Difference { from: "node-2".into(), to: "node-1".into(), lacking };
    site.0.plane_step(0, |controller, now, wall| {
        ((), controller.input(now, wall, quorate_engine::Input::Differences(vec![found])))
    });
    assert_eq!(site.view().finding(Code::PrimaryDiffers).unwrap().subject, "node-1");
}
