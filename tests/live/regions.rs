//! Regions: evacuation, residency and configuration drift.

use quorate_lab::{Options, What, measure};
use quorate_model::evacuation::Standing;
use quorate_model::rules;
use quorate_model::topology::Strategy;
use quorate_model::view::ClusterView;
use serde_json::Value;

use crate::clusters::IDS;
use crate::harness::{Cluster, comes_true, quick};

fn standing(view: &ClusterView) -> Option<&Standing> {
    view.evacuation.as_ref().map(|part| &part.standing)
}

impl Cluster {
    /// Starts an evacuation that waits for approvals, and kills the command that started it.
    fn start_evacuation(&self, options: &str) {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_quorate"));
        command
            .args("evacuate --leave region-1 --confirm region-1".split(' '))
            .args(options.split(' '));
        command.env("QUORATE_IDENTITY", self.lab.as_ref().unwrap().identity("operator"));
        let mut child = command.spawn().unwrap();
        self.until_in("lab", "the wait for approvals", |view| {
            view.evacuation.as_ref().is_some_and(|part| {
                part.blocked.as_ref().is_some_and(|why| why.contains("needs 1 approval"))
            })
        });
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

#[test]
fn an_evacuation_is_stopped_resumed_approved_and_survives_a_killed_plane() {
    let options =
        Options { clusters: 3, regions: 3, approvals: 1, strategy: Strategy::Manual, ..quick() };
    let mut cluster = Cluster::start(options);
    // A stall of the host makes nodes suspect, and their cluster then rightly refuses its plan.
    comes_true("every part to be stopped before it begins", 120, || {
        IDS.iter().for_each(|id| drop(cluster.until_in(id, "calm", measure::is_steady)));
        cluster.start_evacuation("--concurrency 1");
        cluster.runs(&["evacuate", "--leave", "region-1", "--stop", "--reason", "not yet"]);
        IDS.iter().all(|id| {
            let view = cluster.until_in(id, "the stop", |view| standing(view).unwrap().has_ended());
            eprintln!("{id}: {:?}", standing(&view));
            assert_eq!(
                view.last_primary.as_ref().or(view.primary.as_ref()),
                Some(&"node-1".into())
            );
            standing(&view) == Some(&Standing::NotBegun) && view.plan.is_none()
        })
    });
    assert_eq!(cluster.json("evacuate --leave region-1 --status").0, 5);

    // Meanwhile the region loses the last cluster's primary.
    cluster.lab().others()[1].kill("node-1", What::Host).unwrap();
    cluster.until_in("lab-3", "the policy's plan", |view| view.plan.is_some());
    cluster.start_evacuation("--resume");
    let approve = |id: &str| {
        let plan =
            cluster.until_in(id, "its plan", |view| view.plan.is_some()).plan.unwrap().digest();
        cluster
            .runs_as("second", &["approve", plan.as_str(), "--cluster", id, "--reason", "agreed"]);
    };
    approve("lab-3");
    approve("lab");
    let has_moved = |view: &ClusterView| matches!(standing(view), Some(Standing::Moved { .. }));
    cluster.until_in("lab", "the first wave", has_moved);
    assert_eq!(standing(&cluster.until_in("lab-3", "a view", |_| true)), Some(&Standing::Waiting));

    cluster.lab().kill_plane().unwrap();
    cluster.lab().start_plane().unwrap();
    cluster
        .until_in("lab-2", "its turn", |view| view.evacuation.as_ref().unwrap().blocked.is_some());
    cluster.runs_as(
        "second",
        &["evacuate", "--leave", "region-1", "--approve", "--confirm", "region-1"],
    );
    for id in IDS {
        let view = cluster.until_in(id, "the end", |view| {
            standing(view).unwrap().has_ended() && view.primary.is_some()
        });
        assert!(
            has_moved(&view) && view.primary.unwrap().as_str() != "node-1",
            "{:?}",
            view.evacuation
        );
    }
    let (code, run) = cluster.json("evacuate --leave region-1 --status");
    assert_eq!((code, run["plan"]["waves"].as_array().unwrap().len()), (0, 3), "{run}");
    let region = cluster.json("regions").1["regions"][0].take();
    assert_eq!((&region["primaries"], &region["nodes"]), (&0.into(), &3.into()), "{region}");
    assert!(region["failed_checks"].to_string().contains("lab-3/node-1"), "{region}");
}

#[test]
fn a_forbidden_standby_is_shown_a_layer_allows_it_and_drift_is_found() {
    let allowed_regions = vec!["region-1".into(), "region-2".into()];
    let mut cluster = Cluster::start(Options { regions: 3, allowed_regions, ..quick() });
    let (dir, view) = (cluster.lab().dir().to_owned(), cluster.steady());
    assert_eq!(view.residency_violations[0].node.as_str(), "node-3");
    let (code, line, _) = cluster.quorate(&["status", "--check"]);
    assert!(code == 6 && line.contains("node-3 has a copy of customer_data in region-3"), "{line}");
    let transfer = |text: &str| {
        let is_it = |record: &quorate_model::record::Record| {
            record.rule == rules::REPLICATES_ACROSS && record.text.contains(text)
        };
        cluster.until(text, 30, |view| view.records.iter().any(|r| is_it(&r.record)));
    };
    transfer("to region-3; customer_data is NOT ALLOWED");
    let (code, found) = cluster.json("config drift");
    assert_eq!(
        (code, &found["drift"], &found["unknown"]),
        (0, &Value::Array(vec![]), &Value::Array(vec![]))
    );

    // Only the plane reloads the new layer at first.
    std::fs::create_dir_all(dir.join("layers/environments")).unwrap();
    let layer = "constraints:\n  residency:\n    exceptions:\n      - {class: customer_data, to: region-3, \
        basis: explicit_consent, until: 2999-01-01T00:00:00Z}\n";
    std::fs::write(dir.join("layers/environments/lab.yaml"), layer).unwrap();
    cluster.edit_file("policy.yaml", "name:", "layers: layers\nname:");
    quorate_os::signal(
        cluster.lab.as_ref().unwrap().plane_pid().unwrap(),
        rustix::process::Signal::HUP,
    );
    transfer("to region-3; customer_data under explicit consent, until 2999");
    cluster.until("the difference to be the only problem", 60, |view| {
        view.residency_violations.is_empty() && view.why.contains("differs between plane and")
    });
    assert_eq!(cluster.quorate(&["status", "--check"]).0, 6);
    let (code, found) = cluster.json("config drift");
    assert!(
        code == 7 && found["drift"][0]["key"].as_str().unwrap().contains("residency"),
        "{found}"
    );
    cluster.runs(&["reload", "--reason", "the exception"]);
    comes_true("the warning to end", 60, || cluster.quorate(&["status", "--check"]).0 == 0);

    let own = "work_mem = '9MB'\nlock_timeout = '9s'\narchive_cleanup_command = 'true hunter2'\n";
    cluster.edit_file("node-2/data/postgresql.conf", "#work_mem", &format!("{own}#work_mem"));
    quorate_os::signal(
        cluster.lab().status()[1].pids.postmaster.unwrap(),
        rustix::process::Signal::HUP,
    );
    comes_true("the drift", 30, || cluster.json("config drift").0 == 6);
    let found = cluster.json("config drift").1;
    let row = |d: &Value| {
        ["severity", "key", "region_b", "value_b"].map(|at| d[at].as_str().unwrap()).join(" ")
    };
    assert_eq!(
        found["drift"].as_array().unwrap().iter().map(row).collect::<Vec<_>>(),
        [
            "warning postgresql.archive_cleanup_command region-2 (hidden)",
            "info postgresql.work_mem region-2 9216 kB",
        ]
    );
}

#[test]
fn a_lost_region_of_standbys_opens_an_incident_at_once() {
    let options =
        Options { synchronous_standbys: 0, ..quick() }.with_layout("2+2+w".parse().unwrap());
    let mut cluster = Cluster::start(options);
    assert!(cluster.steady_at("node-1").incidents.open().is_none());
    cluster.lab().kill_region("region-2").unwrap();
    let view = cluster.until("an incident", 60, |view| view.incidents.open().is_some());
    let incident = view.incidents.open().unwrap();
    assert_eq!((&*incident.title, incident.outages.len()), ("region-2 is lost", 0));
}

#[test]
fn advice_to_evacuate_is_a_finding_that_opens_the_plan() {
    let mut cluster = Cluster::start(Options { regions: 3, ..quick() });
    cluster.steady_at("node-1");
    let closed = format!("127.0.0.1:{}", crate::harness::free_port());
    let probe = |name| serde_json::json!({"name": name, "tcp": closed, "region": "region-1", "interval_ms": 200});
    let probes = serde_json::json!({"probes": [probe("shop"), probe("cart")]});
    cluster.edit_file("plane/probes.yaml", "", &probes.to_string());
    cluster.runs(&["reload", "--reason", "probes"]);
    let is_advised =
        |view: &ClusterView| view.findings.iter().any(|one| one.code == "evacuation_advised");
    cluster.until("the advice", 30, is_advised);
    let console = cluster.console_of("operator");
    console.open("evacuate region-1 to region-2");
    assert!(console.wait(":evacuate region-1").contains("of 1 nodes are healthy"));
    cluster.runs(&["evacuate", "--leave", "region-1", "--confirm", "region-1"]);
    cluster.until("its end", 30, |view| !is_advised(view));
}

#[test]
fn a_rule_refuses_a_new_clone_and_leaves_a_running_standby_alone() {
    let allowed_regions = vec!["region-1".into(), "region-2".into()];
    let options = Options {
        engine: quorate_lab::Engine::PostgresRedis,
        regions: 3,
        allowed_regions,
        ..quick()
    };
    let (lenient, strict) = ("{regions:", "{refuse_new_copies: true, regions:");
    let mut cluster = Cluster::start(Options { agents: false, ..options });
    cluster.edit_file("policy.yaml", lenient, strict);
    crate::harness::NODES.iter().for_each(|node| cluster.lab().start_agent(node).unwrap());
    cluster.until("both refusals", 90, |view| {
        let server = view.nodes[2].report.as_ref().map(|report| &report.resource);
        [server, server.and_then(|own| own.redis())].iter().all(|own| {
            own.is_some_and(|own| own.trouble.contains("refuses a new copy in region-3"))
        })
    });
    assert!(!cluster.dir("node-3").join("data/PG_VERSION").exists());
    assert_eq!(cluster.redis("node-3", &["DBSIZE"]), Ok(0));

    for (old, new) in [(strict, lenient), (lenient, strict)] {
        cluster.edit_file("policy.yaml", old, new);
        cluster.runs(&["reload", "--reason", "another rule"]);
        cluster.steady();
    }
    let primary = cluster.switch_over(&[]).primary.unwrap();
    cluster.ask(primary.as_str(), "CREATE TABLE later ()").unwrap();
    comes_true("node-3 follows", 30, || cluster.ask("node-3", "TABLE later").is_ok());
    cluster.steady();
    let (code, out, error) = cluster.quorate(&["node", "rebuild", "node-3", "--reason", "test"]);
    assert!(code == 3 && format!("{out}{error}").contains("refuses a new copy"), "{out}{error}");
}
