//! Every kind of plan, in the states that make one costly.

use std::collections::BTreeMap;

use quorate_model::backup::{BackupReport, Repository};
use quorate_model::cost::{Cost, Gap, Work, WorkKind, Workload};
use quorate_model::fixtures::{report, stepped_down};
use quorate_model::link::Divert;
use quorate_model::maintenance::{Maintenance, MaintenanceReport, Repair, Task};
use quorate_model::observation::NodeReport;
use quorate_model::plan::{Plan, Proposal};
use quorate_model::restore::RestoreRequest;
use quorate_model::topology::Role;
use quorate_model::upgrade::Upgrade;
use quorate_model::writes::WriteRecord;
use quorate_model::{NodeId, Span, WallTime};

use super::costs::Readings;
use super::plans::PlanRequest;
use crate::testing::{CLUSTER, World};

const KEYS: &str = "backup: {stanza: s}
links: [{name: a, peer: far, direction: both, conflicts: last_write_wins, database: d, tables: [t], hosts: ['h:1']}]";
const POOLER: &str = "{name: pool, nodes: [n1, n2], client: {address: 'h:1'}, pgbouncer: {file: f, databases: {d: ''}}}";
const ADDRESS: &str = "{name: address, client: {address: '10.0.0.9:1'}, virtual_ip: {address: 10.0.0.9, interface: e}}";
const RESIDENCY: &str = "policy_id: p\nname: P\nstrategy: manual
constraints: {residency: {classes: {home: {regions: [r], refuse_new_copies: true}}}}";

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Sound,
    Witness,
    StandbyDown,
    /// n2 is damaged, and the peer lacks an access rule.
    Defective,
    /// Both standbys are in a region that may get no new copy.
    Forbidden,
    /// n1 builds an index, and n2 serves reads.
    Busy,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Switchover,
    Failback,
    Failover,
    Resume,
    Reload,
    Restart,
    Rebuild,
    Restore,
    Upgrade,
    Diversion,
}

struct Case {
    world: World,
    proposal: Proposal,
    workloads: BTreeMap<NodeId, Result<Workload, String>>,
    state: State,
}

fn proposal(kind: Kind) -> Proposal {
    let maintaining =
        |wanted| Proposal { maintenance: Some(Box::new(wanted)), ..Proposal::default() };
    let to_n2 = Proposal { to: Some("n2".into()), ..Proposal::default() };
    match kind {
        Kind::Switchover | Kind::Failover => to_n2,
        Kind::Failback => Proposal { failback: true, ..to_n2 },
        Kind::Resume => Proposal { resume: true, ..Proposal::default() },
        Kind::Reload => maintaining(Maintenance {
            changes: [("work_mem".into(), Some("8MB".into()))].into(),
            ..Maintenance::default()
        }),
        Kind::Restart => {
            let wanted =
                Maintenance { restarts: vec!["n1".into(), "n2".into()], ..Maintenance::default() };
            Proposal { to: to_n2.to, ..maintaining(wanted) }
        }
        Kind::Rebuild => {
            let repair = Some(Repair { node: "n2".into(), task: Task::Rebuild });
            maintaining(Maintenance { repair, ..Maintenance::default() })
        }
        Kind::Restore => {
            let request = RestoreRequest { to_time: WallTime(0), to_latest: false, timeline: None };
            Proposal::restore(request, Some("n1".into()))
        }
        Kind::Upgrade => {
            let terms =
                Upgrade { from: 15, to: 17, has_backup_elsewhere: true, ..Upgrade::default() };
            Proposal { upgrade: Some(Box::new(terms)), ..Proposal::default() }
        }
        Kind::Diversion => Proposal { divert: Some(Divert::default()), ..Proposal::default() },
    }
}

fn add_route(world: &mut World, route: &str) {
    let text = format!("{CLUSTER}routes: [{route}]");
    let declared = quorate_config::cluster::parse("c".as_ref(), &text).unwrap();
    world.engine.cluster.routes.extend(declared.routes);
}

fn report_in(state: State, mut own: NodeReport) -> NodeReport {
    let repository =
        Repository { recoverable: Some((WallTime(0), WallTime(0))), ..Repository::default() };
    own.backup = Some(Box::new(BackupReport {
        repository: Some(Ok(repository)),
        ..BackupReport::default()
    }));
    own.maintenance = Some(MaintenanceReport::default());
    own.resource.serving.get_or_insert_default();
    (own.resource.disk_free, own.resource.disk_total) = (1 << 40, 1 << 41);
    let writes = WriteRecord { completed: Some(Span::ZERO), ..WriteRecord::default() };
    own.resource.writes = own.holding.is_some().then_some(writes);
    if matches!(state, State::Witness | State::StandbyDown) {
        own.resource.standbys.truncate(1);
    }
    if state == State::Defective && own.member.node.as_str() == "n2" {
        own.resource.corruption = Some("a page".into());
    }
    own
}

impl Case {
    fn new(kind: Kind, state: State) -> Self {
        let mut world = World::with_keys(KEYS);
        if kind == Kind::Diversion {
            add_route(&mut world, POOLER);
        }
        let engine = &mut world.engine;
        engine.cluster.links.retain(|_| kind == Kind::Diversion);
        if state == State::Witness {
            engine.cluster.nodes[2].role = Role::Witness;
        }
        if state == State::Forbidden {
            engine.cluster.data_classes = vec!["home".into()];
            engine.policy =
                quorate_config::policy::parse("p".as_ref(), RESIDENCY, &engine.cluster).unwrap();
            engine.cluster.nodes[1..].iter_mut().for_each(|node| node.region = "far".into());
        }
        engine.policy.constraints.failback.healthy_for = Span::ZERO;
        let has_failed = matches!(kind, Kind::Failover | Kind::Resume);
        let nodes = &["n1", "n2", "n3"][..if state == State::StandbyDown { 2 } else { 3 }];
        for _ in 0..60 {
            for node in nodes {
                let mut own = if has_failed { stepped_down(node) } else { report(node) };
                if has_failed && *node == "n1" && kind == Kind::Resume {
                    own.resource = report("n2").resource;
                    own.resource.receiving_from = None;
                    own.data.system = Some(1);
                }
                world.receive(report_in(state, own));
            }
            world.pass(100);
        }
        let idle = Workload {
            max_connections: 100,
            reserved: 3,
            bytes: Some(1 << 30),
            ..Workload::default()
        };
        let mut workloads = [idle.clone(), idle.clone(), idle];
        if state == State::Busy {
            let kind = WorkKind::ConcurrentIndexBuild;
            let age = Span::secs(68);
            let work = Work {
                kind,
                pid: 7,
                user: "app".into(),
                database: "d".into(),
                age,
                percent: Some(22),
            };
            (workloads[0].work, workloads[0].work_count) = (vec![work], 1);
            workloads[1].sessions = 4;
        }
        let workloads =
            nodes.iter().map(|node| NodeId::from(*node)).zip(workloads.map(Ok)).collect();
        Self { world, proposal: proposal(kind), workloads, state }
    }

    fn plan(&self, who: &str) -> Result<Plan, String> {
        let request = PlanRequest::of(who, self.proposal.clone());
        self.world.engine.planner().draft(&request).map_err(|none| none.why.to_string())
    }

    fn costs(&self, plan: &Plan) -> Vec<Cost> {
        let lacking = (self.state == State::Defective).then(|| "far lacks a rule".to_owned());
        let lacks = [("far".into(), Vec::from_iter(lacking))].into();
        self.world.engine.costs(plan, Some(Readings { workloads: &self.workloads, lacks: &lacks }))
    }

    fn answers(&self) -> Vec<Cost> {
        self.costs(&self.plan("ann").unwrap())
    }

    /// The answers in a word each, with the defect of a signed plan's target.
    fn summary(&self) -> String {
        fn word(cost: &Cost) -> String {
            match cost {
                Cost::Work { .. } => "work".into(),
                Cost::Readers { .. } => "reads".into(),
                Cost::Defect(_) => "defect".into(),
                Cost::Copies { only: Some(_) } => "one".into(),
                Cost::CommitsWait { .. } => "wait".into(),
                Cost::AfterAbort(cost) => format!("abort:{}", word(cost)),
                other => format!("{other:?}"),
            }
        }
        let Ok(plan) = self.plan("ann") else { return "refused".into() };
        let damage = format!("{} is damaged: a page", plan.to.node);
        let signed = plan.blast_radius.contains(&damage).then(|| "defect".to_owned());
        Vec::from_iter(signed.into_iter().chain(self.costs(&plan).iter().map(word))).join(" ")
    }
}

#[test]
fn every_kind_of_plan_states_its_costs_or_is_refused() {
    use State::{Busy, Defective, Forbidden, Sound, StandbyDown, Witness};
    let states = [Sound, Witness, StandbyDown, Defective, Forbidden, Busy];
    let expected = [
        (Kind::Switchover, ["", "wait", "wait", "refused", "refused", "work"]),
        (Kind::Failback, ["", "wait", "wait", "refused", "refused", "work"]),
        (Kind::Failover, ["", "one wait", "refused", "defect one", "refused", ""]),
        (Kind::Resume, ["", "", "", "", "", ""]),
        (Kind::Reload, ["", "", "", "", "", ""]),
        (Kind::Restart, ["", "refused", "refused", "refused", "refused", "work reads"]),
        (Kind::Rebuild, ["", "refused", "refused", "", "refused", "reads"]),
        (Kind::Restore, ["one", "one", "refused", "one", "refused", "work reads one"]),
        (Kind::Upgrade, ["one", "one abort:wait", "refused", "one", "refused", "work reads one"]),
        (Kind::Diversion, ["", "", "", "defect", "", ""]),
    ];
    let found =
        expected.map(|(kind, _)| (kind, states.map(|state| Case::new(kind, state).summary())));
    let wrong = found.iter().zip(expected).filter(|((_, found), (_, expected))| found != expected);
    assert_eq!(Vec::from_iter(wrong.map(|(row, _)| format!("{row:?}"))), [""; 0]);
}

#[test]
fn a_plan_names_the_routes_whose_clients_it_disconnects() {
    let of_clients = |kind| {
        let mut case = Case::new(kind, State::Sound);
        add_route(&mut case.world, POOLER);
        add_route(&mut case.world, ADDRESS);
        let mut costs = case.answers();
        costs.retain(|cost| matches!(cost, Cost::Disconnected { .. } | Cost::InFlight { .. }));
        costs
    };
    let address =
        || Cost::Disconnected { route: "address".into(), address: Some([10, 0, 0, 9].into()) };
    assert_eq!(of_clients(Kind::Switchover), [address()]);
    assert_eq!(of_clients(Kind::Restart), [address()]);
    assert_eq!(of_clients(Kind::Failover), [Cost::InFlight { route: "pool".into() }, address()]);
    assert_eq!(of_clients(Kind::Reload), []);
    assert_eq!(of_clients(Kind::Rebuild), []);
}

#[test]
fn the_open_work_stays_outside_the_digest() {
    let busy = Case::new(Kind::Switchover, State::Busy);
    assert_eq!(busy.answers().len(), 1);
    assert_eq!(busy.plan("ann"), Case::new(Kind::Switchover, State::Sound).plan("ann"));
}

#[test]
fn missing_evidence_is_not_checked() {
    let mut case = Case::new(Kind::Rebuild, State::Sound);
    case.workloads.clear();
    let gaps = case.answers().into_iter().map(|cost| match cost {
        Cost::NotChecked { gap, .. } => gap,
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(gaps), [Gap::Server("n2".into()), Gap::Space("n2".into())]);
}

#[test]
fn a_clone_that_does_not_fit_and_sessions_beyond_a_lower_limit_are_named() {
    let mut case = Case::new(Kind::Rebuild, State::Sound);
    let primary = Workload { sessions: 30, bytes: Some(2 << 40), ..Workload::default() };
    case.workloads.insert("n1".into(), Ok(primary));
    assert_eq!(
        case.answers(),
        [Cost::CloneTooLarge { node: "n2".into(), needed: 2 << 40, free: 1 << 40 }]
    );
    case.proposal = proposal(Kind::Restart);
    let wanted = case.proposal.maintenance.as_mut().unwrap();
    wanted.changes.insert("max_connections".into(), Some("20".into()));
    wanted.lowers = Some(vec!["max_connections".into()]);
    assert_eq!(case.answers(), [Cost::Connections { node: "n2".into(), limit: 17, open: 30 }]);
    assert!(!case.plan("ann").unwrap().blast_radius.concat().contains("reconnect"));
}

#[test]
fn a_restore_is_refused_only_if_commits_need_a_forbidden_clone() {
    let mut case = Case::new(Kind::Restore, State::Forbidden);
    assert!(case.plan("ann").unwrap_err().contains("n2 cannot be cloned again"));
    case.world.engine.cluster.nodes[1].region = "r".into();
    assert!(matches!(&case.answers()[1], Cost::CloneRefused { node, .. } if node.as_str() == "n3"));
}

#[test]
fn a_rebuild_from_the_backups_does_not_promise_the_old_data() {
    let mut case = Case::new(Kind::Rebuild, State::Sound);
    assert!(case.plan("ann").unwrap().way_back.contains("the old data stays"));
    case.world.engine.cluster.backup.as_mut().unwrap().rebuilds_standbys = true;
    assert!(case.plan("ann").unwrap().way_back.starts_with("none"));
}

#[test]
fn the_policy_waits_while_its_destination_is_worse() {
    for kind in [Kind::Failback, Kind::Switchover] {
        assert!(Case::new(kind, State::Sound).plan("policy p").is_ok());
        let why = Case::new(kind, State::Defective).plan("policy p").unwrap_err();
        assert_eq!(why, "n2 is damaged: a page");
    }
    assert!(Case::new(Kind::Failover, State::Defective).plan("policy p").is_ok());
}

#[test]
fn a_node_that_would_get_the_address_without_the_pooler_has_a_defect() {
    let mut case = Case::new(Kind::Switchover, State::Sound);
    case.proposal.to = Some("n3".into());
    let has_defect = |case: &Case| {
        case.plan("ann").unwrap().blast_radius.concat().contains("n3 has no PgBouncer")
    };
    add_route(&mut case.world, POOLER);
    assert!(!has_defect(&case));
    add_route(&mut case.world, ADDRESS);
    assert!(has_defect(&case));
    assert_eq!(case.world.engine.missing_pooler(&"n2".into()), None);
}
