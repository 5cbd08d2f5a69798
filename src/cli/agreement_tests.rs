//! Takes each source of evidence in turn, silences it and then fails it. Nothing that rests on it may stay
//! good, and every reader has to agree.

use std::sync::Arc;

use quorate_access::permissions::Permissions;
use quorate_config as config;
use quorate_control::{Controller, Setup};
use quorate_engine::Input;
use quorate_health::{Budget, Facts, alerts};
use quorate_incident::report::Report;
use quorate_incident::{Incidents, Observation};
use quorate_model::backup::{Backup, BackupReport, Repository};
use quorate_model::finding::{Alert, Answer, Code, Part};
use quorate_model::fixtures::{report, stepped_down};
use quorate_model::fleet::ClusterSummary;
use quorate_model::history::Configuration;
use quorate_model::link::{LinkState, LinkStatus};
use quorate_model::notification::{ChannelState, ChannelStatus, EventKind};
use quorate_model::observation::{Certificate, DiskSpace, NodeReport, ResourceState, Setback};
use quorate_model::probe::{ProbeState, ProbeStatus};
use quorate_model::readiness::{ArchiveFails, Serving};
use quorate_model::record::ChainVerdict;
use quorate_model::residency::Flow;
use quorate_model::route::{RouteReport, Written};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::supervised::{self, Server};
use quorate_model::view::ClusterView;
use quorate_model::vitals::{Vital, Vitals};
use quorate_model::writes::{WriteRecord, Writes};
use quorate_model::{Epoch, Lsn, NodeId, Span, Timestamp, WallTime};
use quorate_presentation::answers;
use quorate_presentation::next_step::{self, User};
use quorate_presentation::summary::{Attention, attention};
use quorate_runbook::Variables;
use serde_json::json;

use crate::Outcome;

const CLUSTER: &str = "
cluster_id: c
name: C
regions: [r]
data_classes: [local]
nodes:
  - {node_id: n1, hostname: h, role: primary, region: r}
  - {node_id: n2, hostname: h, role: secondary, region: r}
  - {node_id: n3, hostname: h, role: secondary, region: r}
";
const MANAGED: &str = "
routes: [{name: pool, nodes: [n3], client: {address: 'h:1'}, pgbouncer: {file: f, databases: {a: ''}}}]
backup: {stanza: s, max_wal_age_s: 3600}";
const SUPERVISED: &str = "supervisor: {tool: patroni, endpoints: ['http://a']}";
const POLICY: &str = "
policy_id: p
name: P
strategy: manual
rpo_target_ms: 1000
constraints: {residency: {classes: {local: {countries: [home]}}, countries: {home: [r]}}}
";
const STEP: Span = Span::millis(500);

/// Everything that a plane is told, all of it good at first.
#[derive(Clone)]
pub(super) struct Evidence {
    /// The nodes that report, or else the members that their tool lists.
    pub(super) reports: Vec<NodeReport>,
    /// Those of the first node.
    pub(super) vitals: Option<Vitals>,
    members: Option<Vec<Server>>,
    /// `None` once the plane has stopped gathering them.
    facts: Option<Facts>,
    link: LinkStatus,
    pub(super) probe: ProbeStatus,
    probe_runs: bool,
    job: Result<String, String>,
}

fn parsed<T: serde::de::DeserializeOwned>(value: serde_json::Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn good_report(node: &str) -> NodeReport {
    let mut report = report(node);
    let writes = WriteRecord { completed: Some(Span::ZERO), ..WriteRecord::default() };
    report.resource.writes = report.holding.is_some().then_some(writes);
    let offers = Some(vec!["archive_mode = on, with a command".into()]);
    report.resource.serving = Some(Serving { offers, ..Serving::default() });
    report.revision = Some(parsed(json!({"number": 1, "digest": "d"})));
    let newest = Backup { label: "l".into(), kind: "full".into(), ended: WallTime(0), bytes: 1 };
    let recoverable = Some((WallTime(0), WallTime(0)));
    let repository = Repository {
        count: 1,
        newest: Some(newest),
        recoverable,
        has_wal_time: true,
        ..Default::default()
    };
    report.backup =
        Some(BackupReport { repository: Some(Ok(repository)), ..Default::default() }.into());
    let (to, result) = (Some("n1".into()), Some(Ok(Written::default())));
    report
        .routes
        .insert("pool".into(), RouteReport { epoch: Epoch(2), to, result, ..Default::default() });
    report
}

impl Evidence {
    pub(super) fn good(is_supervised: bool) -> Self {
        let member = |name| Server {
            node: NodeId::new(name),
            verdict: Verdict::Healthy,
            lag: Some(0),
            ..Server::default()
        };
        let channel =
            ChannelStatus { name: "pager".into(), state: ChannelState::Ok, ..Default::default() };
        Self {
            reports: ["n1", "n2", "n3"]
                .map(good_report)
                .into_iter()
                .filter(|_| !is_supervised)
                .collect(),
            vitals: (!is_supervised).then(Vitals::default),
            members: is_supervised.then(|| ["n1", "n2", "n3"].map(member).into()),
            facts: Some(Facts {
                chain: ChainVerdict::Verified { to: 1 },
                channels: vec![channel],
                probe_age_max: Span::secs(5),
                exposure: Some(Span::ZERO),
                error_budget: Budget::Left,
                ..Facts::default()
            }),
            link: parsed(json!({"name": "l", "from": "c", "to": "far", "active_active": false,
                "state": "streaming", "why": "", "needs_verify": false, "diverted": false})),
            probe: ProbeStatus {
                name: "shop".into(),
                state: ProbeState::Healthy,
                ..Default::default()
            },
            probe_runs: true,
            job: Ok(String::new()),
        }
    }

    pub(super) fn node(&mut self, number: usize) -> &mut NodeReport {
        &mut self.reports[number - 1]
    }

    pub(super) fn serving(&mut self, number: usize) -> &mut Serving {
        self.node(number).resource.serving.as_mut().unwrap()
    }

    pub(super) fn facts(&mut self) -> &mut Facts {
        self.facts.as_mut().unwrap()
    }
}

/// A controller, with a plane's periodic work.
#[derive(Clone)]
pub(super) struct Plane {
    pub(super) controller: Controller,
    pub(super) now: Timestamp,
    sequence: u64,
}

impl Plane {
    fn new(is_supervised: bool, policy: &str) -> Self {
        Self::with_keys(if is_supervised { SUPERVISED } else { MANAGED }, policy)
    }

    fn with_keys(keys: &str, policy: &str) -> Self {
        let cluster = format!("{CLUSTER}{keys}");
        let cluster = config::cluster::parse("cluster".as_ref(), &cluster).unwrap();
        let policy =
            config::policy::parse("policy".as_ref(), &format!("{POLICY}{policy}"), &cluster)
                .unwrap();
        let jobs = "jobs: [{name: drift, cron: '* * * * *', run: drift_check}]";
        let jobs = config::schedules::parse("jobs".as_ref(), jobs, &cluster.cluster_id, false)
            .unwrap()
            .into();
        let allowlist = config::Allowlist::parse(
            "allowlist".as_ref(),
            "identities: [{name: a, roles: [admin]}]",
        );
        let (allowlist, library) = (Arc::new(allowlist.unwrap()), Arc::default());
        let setup = Setup { cluster, policy, allowlist, library, sends_messages: false, jobs };
        let controller = Controller::start(setup, None, Timestamp(1), WallTime(0)).0;
        Self { controller, now: Timestamp(1), sequence: 0 }
    }

    pub(super) fn start(is_supervised: bool, policy: &str) -> Self {
        let mut plane = Self::new(is_supervised, policy);
        let mut starting = Evidence::good(is_supervised);
        starting
            .reports
            .iter_mut()
            .skip(1)
            .for_each(|one| one.resource.state = ResourceState::Starting);
        plane.pass(&starting, Span::secs(2));
        plane.pass(&Evidence::good(is_supervised), Span::secs(8));
        plane
    }

    pub(super) fn wall(&self) -> WallTime {
        WallTime(0) + self.now.since(Timestamp(0))
    }

    pub(super) fn step(&mut self, evidence: &Evidence) -> ClusterView {
        let end = self.now + STEP;
        while self.now < end {
            self.now = self.controller.next_wakeup().clamp(self.now + Span(100), end + Span(100));
            _ = self.controller.wake(self.now, self.wall());
        }
        let (now, wall, controller) = (self.now, self.wall(), &mut self.controller);
        self.sequence += 1;
        for report in &evidence.reports {
            let report = NodeReport { sequence: self.sequence, sent: wall, ..report.clone() };
            _ = controller.input(now, wall, Input::Report(report.into()));
        }
        if let Some(vitals) = evidence.vitals.clone() {
            controller.show_vitals("n1".into(), wall, vitals);
        }
        if let Some(servers) = evidence.members.clone() {
            let seen = supervised::Observation {
                epoch: 1,
                leader: Some("n1".into()),
                votes: 3,
                servers,
                ..Default::default()
            };
            _ = controller.input(
                now,
                wall,
                Input::Supervisor(supervised::Event::Observed(Ok(seen.into()))),
            );
        }
        evidence
            .facts
            .iter()
            .for_each(|facts| controller.show_facts(Facts { at: wall, ..facts.clone() }));
        controller.links = vec![evidence.link.clone()];
        if evidence.probe_runs {
            controller
                .show_probes(vec![ProbeStatus { checked: Some(wall), ..evidence.probe.clone() }]);
        }
        _ = controller.tend_jobs(now, wall);
        for run in controller.jobs_for_the_plane() {
            _ = controller.finish_job(now, wall, &run.job, evidence.job.clone());
        }
        controller.assess()
    }

    pub(super) fn pass(&mut self, evidence: &Evidence, time: Span) -> ClusterView {
        (1..time.0 / STEP.0).for_each(|_| _ = self.step(evidence));
        self.step(evidence)
    }

    pub(super) fn hold(&mut self) {
        let instruction = quorate_model::request::OperatorRequest::Hold {
            lasts: Some(Span::secs(600)),
            reason: "r".into(),
        };
        _ = self.controller.input(
            self.now,
            self.wall(),
            Input::Operator { who: "a".into(), instruction },
        );
        assert!(self.controller.view().automation_off.is_some());
    }

    #[track_caller]
    fn until(
        &mut self,
        evidence: &Evidence,
        what: &str,
        holds: impl Fn(&ClusterView) -> bool,
    ) -> ClusterView {
        let found = (0..300).map(|_| self.step(evidence)).find(holds);
        found.unwrap_or_else(|| panic!("{what}: {:#?}", self.controller.view().findings))
    }
}

type Change = fn(&mut Evidence);

/// How to silence a part, how to fail it, and the finding that the failure gives.
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn faults(part: Part) -> (Change, Change, Code) {
    let (lose_primary, lose_standby): (Change, Change) =
        (|e| _ = e.reports.remove(0), |e| _ = e.reports.remove(1));
    let stall_plane: Change = |e| e.facts = None;
    match part {
        Part::Primary => (
            lose_primary,
            |e| e.reports = ["n1", "n2", "n3"].map(stepped_down).into(),
            Code::PrimaryFailed,
        ),
        Part::Agents => (|e| e.reports.clear(), lose_standby, Code::AgentSilent),
        Part::Nodes => (
            lose_standby,
            |e| {
                e.node(2).resource.state = ResourceState::Starting;
                e.node(2).resource.setback =
                    Some(Setback::after(None, "Permission denied", WallTime(0)));
            },
            Code::RecoveryFailing,
        ),
        Part::Members => (
            |e| e.members = None,
            |e| e.members.as_mut().unwrap()[1].verdict = Verdict::Failed,
            Code::MemberUnhealthy,
        ),
        Part::Replication => {
            (lose_standby, |e| e.node(1).resource.position.lsn = Lsn(1 << 20), Code::ReplayStalled)
        }
        Part::Successors => {
            (lose_standby, |e| e.serving(2).offers = Some(vec![]), Code::SuccessorDiffers)
        }
        Part::Routes => (
            |e| _ = e.reports.remove(2),
            |e| {
                e.node(3).routes.get_mut("pool").unwrap().result =
                    Some(Err("Connection refused".into()))
            },
            Code::RouteFailed,
        ),
        Part::Planes => (
            stall_plane,
            |e| e.facts().planes = vec![parsed(json!({"name": "b", "role": "down", "behind": 0}))],
            Code::StandbyPlaneUnready,
        ),
        Part::Store => (
            stall_plane,
            |e| e.facts().store_failure = Some("disk I/O error".into()),
            Code::StoreFailing,
        ),
        Part::Audit => (
            |e| e.facts().chain = ChainVerdict::NotChecked,
            |e| e.facts().chain = ChainVerdict::Broken { how: "at record 3".into() },
            Code::AuditBroken,
        ),
        Part::Archive => {
            (|e| e.serving(1).age = Some(Span::secs(600)), fail_archive, Code::ArchiveFailing)
        }
        Part::Backups => (
            |e| e.reports.iter_mut().for_each(|report| report.backup = None),
            |e| e.node(1).backup.as_mut().unwrap().repository = Some(Ok(Repository::default())),
            Code::BackupTooOld,
        ),
        Part::Jobs => (stall_plane, |e| e.job = Err("it differs".into()), Code::JobFailed),
        Part::Slots => (
            lose_standby,
            |e| {
                let slot = json!({"name": "s", "logical": true, "active": false, "holds": 0, "carried": false, "lost": true});
                e.serving(1).slots.push(parsed(slot));
            },
            Code::SlotLost,
        ),
        Part::Links => (
            |e| e.link.state = LinkState::Unknown,
            |e| e.link.state = LinkState::Stopped,
            Code::LinkUnhealthy,
        ),
        Part::Certificates => (
            lose_standby,
            |e| {
                e.serving(2)
                    .certificates
                    .push(Certificate { lifetime: Span::secs(9), ..Default::default() })
            },
            Code::CertificateExpiring,
        ),
        Part::Disks => (
            lose_standby,
            |e| e.node(2).disks.push(DiskSpace::new("data", "/d", (2 << 20, 1 << 30))),
            Code::DiskLow,
        ),
        Part::Vitals => (
            |e| e.vitals = None,
            |e| e.vitals.as_mut().unwrap().set(Vital::MultixactAge, Some(2_000_000_000)),
            Code::WraparoundNear,
        ),
        Part::Configuration => (
            |e| e.facts().uncompared = vec!["n2".into()],
            |e| e.facts().drift = Some("fsync differs".into()),
            Code::ConfigurationDrift,
        ),
        Part::Revisions => (
            lose_standby,
            |e| e.node(2).revision = Some(parsed(json!({"number": 2, "digest": "e"}))),
            Code::RevisionBehind,
        ),
        Part::Probes => {
            (|e| e.probe_runs = false, |e| e.probe.state = ProbeState::Failed, Code::ProbeFailing)
        }
        Part::Channels => (
            stall_plane,
            |e| e.facts().channels[0].state = ChannelState::Failing,
            Code::ChannelFailing,
        ),
        Part::Residency => (
            lose_standby,
            |e| {
                e.link.onward =
                    vec![Flow::new("repository", "repo1 of far", Some(&"abroad".into()), None)]
            },
            Code::ResidencyViolation,
        ),
        Part::Objectives => {
            (lose_primary, |e| e.facts().exposure = Some(Span::secs(9)), Code::RpoExceeded)
        }
        Part::ErrorBudget => (
            |e| e.facts().error_budget = Budget::Unknown,
            |e| e.facts().error_budget = Budget::Exhausted("overspent".into()),
            Code::ErrorBudgetExhausted,
        ),
        Part::Credentials => (
            stall_plane,
            |e| e.facts().other_subjects = vec![("n2".into(), "CN=other".into())],
            Code::IdentityDiffers,
        ),
    }
}

#[test]
fn what_a_successor_lacks_is_a_finding_and_a_line_of_the_plan() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    let lacking = vec!["the Redis user web".into()];
    let differences =
        vec![quorate_model::drift::Difference { from: "n1".into(), to: "n2".into(), lacking }];
    _ = plane.controller.input(plane.now, plane.wall(), Input::Differences(differences));
    evidence.node(2).backup.as_mut().unwrap().unwritable = Some("[13] Permission denied".into());
    let view = plane.pass(&evidence, Span::secs(2));
    let expected = ["n2 lacks the Redis user web", "n2 cannot write to the backup repository"];
    assert!(
        view.problems().zip(expected).filter(|(one, text)| one.summary.starts_with(text)).count()
            == 2
    );
    assert_eq!((view.state, view.engine_state()), (ClusterState::Degraded, ClusterState::Healthy));
    let proposal = quorate_model::plan::Proposal { to: Some("n2".into()), ..Default::default() };
    let instruction = quorate_model::request::OperatorRequest::Propose(proposal);
    _ = plane.controller.input(
        plane.now,
        plane.wall(),
        Input::Operator { who: "a".into(), instruction },
    );
    let plan = plane.controller.view().plan.unwrap().blast_radius.join("\n");
    assert!(expected.iter().all(|text| plan.contains(text)), "{plan}");
}

#[test]
fn an_outage_ends_with_the_first_pooler_that_works_although_another_has_no_result() {
    let mut plane = Plane::start(false, "");
    let mut evidence = Evidence::good(false);
    evidence.node(3).routes.get_mut("pool").unwrap().result = Some(Err("refused".into()));
    for _ in 0..30 {
        plane.step(&evidence);
        _ = plane.controller.assess_and_observe(plane.now, plane.wall(), &[]);
    }
    let mut view = plane.step(&Evidence::good(false));
    let state = quorate_model::route::RouteState::Updating;
    view.routes.push(quorate_model::route::RouteStatus { state, ..view.routes[0].clone() });
    view.assessment.as_mut().unwrap().writes = Writes::Unknown;
    _ = plane.controller.observe(&view, plane.now, plane.wall(), &[]);
    assert_eq!(
        plane.controller.open_incident().unwrap().application_outages[0].until,
        Some(plane.wall())
    );
}

#[test]
fn a_standbys_last_poll_does_not_show_that_a_silent_host_has_outlived_its_agent() {
    let mut plane = Plane::start(false, "");
    let mut evidence = Evidence::good(false);
    evidence.reports.remove(0);
    // An idle standby repeats one poll for this long.
    assert_eq!(plane.pass(&evidence, Span::secs(3)).finding(Code::AgentSilent), None);
    assert!(plane.pass(&evidence, Span::secs(2)).finding(Code::AgentSilent).is_some());
}

#[test]
fn a_frozen_pooler_is_unknown_at_once_and_its_outage_begins_with_its_last_write() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    let last_success = Some(plane.wall());
    evidence.node(3).routes.get_mut("pool").unwrap().is_overdue = true;
    assert_eq!(plane.pass(&evidence, Span::secs(10)).writes(), Writes::Unknown);
    let route = evidence.node(3).routes.get_mut("pool").unwrap();
    (route.result, route.last_success) = (Some(Err("no result".into())), last_success);
    for _ in 0..10 {
        plane.step(&evidence);
        _ = plane.controller.assess_and_observe(plane.now, plane.wall(), &[]);
    }
    let outage = plane.controller.open_incident().unwrap().application_outage(plane.wall());
    assert_eq!(outage.as_millis().div_ceil(500), 30);
}

fn fail_archive(evidence: &mut Evidence) {
    let reported = "cp: cannot create regular file: Permission denied".into();
    evidence.serving(1).archive =
        Some(ArchiveFails { file: "f".into(), age: Span::ZERO, times: 3, ends: false, reported });
}

fn raised(view: &ClusterView) -> Vec<(EventKind, String)> {
    alerts::conditions(view, []).into_iter().map(|one| (one.kind, one.subject)).collect()
}

/// Compares every reader with the worst finding.
#[track_caller]
pub(super) fn assert_agreement(plane: &Plane, view: &ClusterView) {
    let worst = view.problems().next().filter(|worst| worst.degrades());
    let (is_well, context) = (worst.is_none(), format!("{:#?}", view.findings));
    assert_eq!(view.state, worst.map_or(ClusterState::Healthy, |worst| worst.state()), "{context}");
    let next =
        next_step::of_cluster(view, User { name: "a", may: Permissions::ALL }, Span::ZERO).text;
    let (passes, metrics) = quorate_plane::answers_for(view);
    let variables = Variables::of(view, &Default::default(), None);
    let (cluster, policy) =
        (plane.controller.engine().cluster().clone(), plane.controller.engine().policy().clone());
    let (keys, flows, identities, workflows, break_glass_roles) = Default::default();
    let configuration =
        Configuration { cluster, policy, keys, flows, identities, workflows, break_glass_roles };
    let report = Report::of(
        &quorate_incident::Ledger::default().summary(None, None, view.made),
        &configuration,
        view,
        99.0,
    );
    for (reader, says_well) in [
        ("NEXT", next == "Nothing to do"),
        ("the fleet", attention(view) == Attention::Well),
        ("the list of clusters", ClusterSummary::of(view).state == ClusterState::Healthy),
        ("status --check", Outcome::of_check(view.state) == Outcome::Done),
        ("/health/deep", passes),
        (
            "the metrics",
            !metrics.contains("severity=\"warning\"") && !metrics.contains("severity=\"critical\""),
        ),
        ("conditions", variables.describe("cluster", "health") == "healthy"),
        ("the report", report.findings.iter().all(|finding| !finding.degrades())),
        (
            "notifications",
            raised(view).is_empty()
                && view.engine_state() == ClusterState::Healthy
                && worst.is_none_or(|worst| worst.rule().unwrap().alert != Alert::Recorded),
        ),
    ] {
        assert_eq!(says_well, is_well, "{reader}: {next}; {context}");
    }
    let answer = serde_json::to_string(&view.writes()).unwrap();
    assert!(
        metrics.contains(&format!("quorate_writes{{cluster=\"c\",answer={answer}}} 1")),
        "{metrics}"
    );
    let Some(worst) = worst else { return assert_eq!(view.writes(), Writes::Yes) };
    let cause = view.cause().unwrap();
    assert_eq!(cause.members[0], worst);
    let title = cause.finding.summary.to_lowercase();
    assert!(answers::cause(view).to_string().to_lowercase().starts_with(&title));
    assert!(metrics.contains(&format!("code=\"{}\"", worst.code)));
    assert!(variables.describe("findings", "code").contains(&*worst.code));
    assert_eq!(view.state == ClusterState::Critical, view.writes() == Writes::No, "{context}");
    let mut incidents = Incidents::default();
    for seconds in [0, 301] {
        let wall = view.made + Span::secs(seconds);
        incidents.observe(Observation { view, wall, stabilise: Span::ZERO, drill: None }, &[]);
    }
    let is_incident = view.problems().any(|one| one.degrades() && one.rule().unwrap().is_incident);
    assert_eq!(
        incidents.open().is_some(),
        is_incident && view.state != ClusterState::Unknown,
        "{context}"
    );
}

#[test]
fn no_part_stays_good_when_it_is_silent_or_fails_and_all_readers_agree() {
    let planes = [false, true].map(|is_supervised| Plane::start(is_supervised, ""));
    for part in Part::ALL.iter().copied() {
        let is_supervised = part == Part::Members;
        let (good, (silence, fail, code)) = (Evidence::good(is_supervised), faults(part));
        let answer = |view: &ClusterView| view.answer(part).unwrap();
        // A spent error budget is only advice, and has its own test.
        let cases = [(silence, Answer::Unknown), (fail, Answer::Bad)];
        for (change, expected) in
            cases.into_iter().take(if part == Part::ErrorBudget { 1 } else { 2 })
        {
            let (mut plane, mut changed) =
                (planes[usize::from(is_supervised)].clone(), good.clone());
            let view = plane.step(&good);
            assert!(answer(&view) <= Answer::Advice, "{part:?}: {:#?}", view.findings);
            assert_agreement(&plane, &view);

            change(&mut changed);
            let shows = |view: &ClusterView| match expected {
                Answer::Bad => view.finding(code).is_some_and(|found| found.degrades()),
                _ => answer(view) >= expected,
            };
            plane.until(&changed, &format!("{part:?} is not {expected:?}"), shows);
            let view = plane.pass(&changed, Span::secs(16));
            assert!(
                shows(&view) && view.state != ClusterState::Healthy,
                "{part:?}: {:#?}",
                view.findings
            );
            assert_agreement(&plane, &view);

            let is_good = |view: &ClusterView| {
                view.state == ClusterState::Healthy && answer(view) <= Answer::Advice
            };
            let after = plane.until(&good, &format!("{part:?} does not recover"), is_good);
            let cleared = alerts::conditions(&after, raised(&view));
            assert!(
                cleared.len() == raised(&view).len()
                    && cleared.iter().all(|one| one.problem.is_none())
            );
        }
    }
}

#[test]
fn a_finding_outlasts_its_nodes_silence_and_only_shows_during_its_grace() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    fail_archive(&mut evidence);
    let early = plane.pass(&evidence, Span::secs(5));
    assert_eq!(
        answers::cause(&early).to_string(),
        "WAL archiving is failing on n1: Permission denied"
    );
    assert!(answers::data(&early).to_string().ends_with("a restore ends at 00:00:00 UTC"));
    let late = plane.pass(&evidence, Span::secs(15));
    let states = [early.state, late.state, late.engine_state()];
    assert_eq!(states, [ClusterState::Healthy, ClusterState::Degraded, ClusterState::Healthy]);
    assert_eq!(
        Variables::of(&late, &Default::default(), None).describe("cluster", "state"),
        "healthy"
    );

    evidence.node(1).backup.as_mut().unwrap().repository = Some(Err("Permission denied".into()));
    evidence.reports[1..].iter_mut().for_each(|report| report.backup = None);
    let unread = answers::data(&plane.pass(&evidence, Span::secs(2))).to_string();
    assert!(unread.ends_with("a restore may end at 00:00:00 UTC"), "{unread}");

    evidence.reports.remove(0);
    let silent = plane.pass(&evidence, Span::secs(9));
    let (before, now) = (
        late.finding(Code::ArchiveFailing).unwrap(),
        silent.finding(Code::ArchiveFailing).unwrap(),
    );
    assert_eq!((now.answer, now.since), (Answer::Unknown, before.since));
    assert!(alerts::conditions(&silent, raised(&late)).iter().all(|one| one.problem.is_some()));
}

#[test]
fn a_spent_error_budget_and_lost_traces_alert_without_degrading_the_cluster() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    faults(Part::ErrorBudget).1(&mut evidence);
    faults(Part::Channels).1(&mut evidence);
    evidence.facts().channels[0].kind = "otlp".into();
    let view = plane.pass(&evidence, Span::secs(40));
    assert_eq!(view.state, ClusterState::Healthy);
    let kinds = Vec::from_iter(raised(&view).into_iter().map(|(kind, _)| kind));
    assert_eq!(kinds, [EventKind::Finding, EventKind::ErrorBudgetExhausted]);
}

#[test]
fn a_manual_strategy_is_not_forecast_as_a_blocked_failover() {
    let view = Plane::start(false, "").step(&Evidence::good(false));
    assert_eq!(view.losses[0].hint, Some(quorate_model::resilience::Hint::Manual));
    assert_eq!(answers::data(&view).to_string(), "Safe: no loss if n1 fails");
}

#[test]
fn a_silenced_finding_stays_listed_and_reaches_no_other_reader() {
    let silence = "silence: [{code: archive_failing, subject: n1, reason: a new archive}]";
    let (mut plane, mut evidence) = (Plane::start(false, silence), Evidence::good(false));
    fail_archive(&mut evidence);
    let view = plane.pass(&evidence, Span::secs(20));
    assert!(view.findings.iter().any(|one| one.is(Code::ArchiveFailing) && one.silenced.is_some()));
    assert!(answers::data(&view).to_string().contains("a restore ends"));
    assert_agreement(&plane, &view);
    evidence.serving(2).archive = evidence.serving(1).archive.clone();
    assert_eq!(plane.pass(&evidence, Span::secs(20)).state, ClusterState::Degraded);
}

#[test]
fn a_second_problem_of_a_degraded_cluster_has_its_own_alert() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    let general = |view: &ClusterView| {
        Vec::from_iter(raised(view).into_iter().filter(|(kind, _)| *kind == EventKind::Finding))
    };
    faults(Part::Nodes).1(&mut evidence);
    assert_eq!(general(&plane.pass(&evidence, Span::secs(20))), []);
    evidence.node(3).resource.receiving_from = None;
    let later = general(&plane.pass(&evidence, Span::secs(20)));
    assert!(later.contains(&(EventKind::Finding, "not_streaming n3".into())), "{later:?}");
}

#[test]
fn a_stopped_server_neither_repeats_its_hosts_findings_nor_keeps_them() {
    let (mut plane, mut evidence) = (Plane::start(false, ""), Evidence::good(false));
    faults(Part::Disks).1(&mut evidence);
    faults(Part::Nodes).1(&mut evidence);
    let count = |view: ClusterView| {
        view.problems().filter(|one| one.is(Code::DiskLow) || one.is(Code::DiskFull)).count()
    };
    assert_eq!(count(plane.pass(&evidence, Span::secs(5))), 1);
    evidence.node(2).disks.clear();
    assert_eq!(count(plane.pass(&evidence, Span::secs(1))), 0);
}

#[test]
fn a_node_that_keeps_failing_stays_a_finding_between_its_failures() {
    let (mut plane, good) = (Plane::start(false, ""), Evidence::good(false));
    let mut cut = good.clone();
    cut.reports.remove(1);
    let mut ailing = good.clone();
    faults(Part::Disks).1(&mut ailing);
    let mut cause = || {
        // A failure may begin with a lesser problem.
        plane.step(&ailing);
        plane.pass(&cut, Span::secs(8));
        answers::cause(&plane.pass(&good, Span::secs(8))).to_string()
    };
    let causes = [cause(), cause(), cause(), cause()];
    assert_eq!(
        causes[1..],
        ["Nothing is wrong", "n2 failed 3 times in a minute", "n2 failed 4 times in a minute"]
    );
    let (view, mut incidents) = (plane.step(&good), Incidents::default());
    incidents.observe(
        Observation { view: &view, wall: view.made, stabilise: Span::ZERO, drill: None },
        &[],
    );
    assert_eq!(incidents.open().unwrap().title, causes[3]);
    assert_eq!(plane.pass(&good, Span::secs(60)).state, ClusterState::Healthy);
}

#[test]
fn a_new_plane_that_cannot_reach_the_primary_claims_an_outage_only_once_its_lease_is_over() {
    let mut evidence = Evidence::good(false);
    evidence.reports.remove(0);
    for report in &mut evidence.reports {
        report.peers = vec![parsed(json!({"node": "n1", "answered": 0, "resource_runs": true}))];
        report.vote.lease_left = Span::secs(1);
    }
    let mut plane = Plane::new(false, "");
    let view = plane.pass(&evidence, Span::secs(15));
    assert_eq!((view.state, view.writes()), (ClusterState::Degraded, Writes::Unknown));
    evidence.reports.iter_mut().for_each(|report| report.vote.lease_left = Span::ZERO);
    let view = plane.pass(&evidence, Span::secs(2));
    assert_eq!((view.state, view.writes()), (ClusterState::Critical, Writes::No));
}

#[test]
fn the_rule_that_admitted_passwords_without_tls_is_a_finding() {
    let is_found = |kind: &str| {
        let keys = format!("{MANAGED}\npg_hba: [{kind} all all all scram-sha-256]\n");
        let view = Plane::with_keys(&keys, "").pass(&Evidence::good(false), Span::secs(10));
        view.finding(Code::PasswordsWithoutTls).is_some()
    };
    assert_eq!(["host", "hostssl"].map(is_found), [true, false]);
}
