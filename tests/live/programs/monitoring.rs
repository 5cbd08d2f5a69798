//! Alertmanager, OpenTelemetry's definitions, OpenSearch and MinIO.

use quorate_lab::{Options, What};
use quorate_model::probe::ProbeState::{self, Failed, Healthy, Unknown};
use serde_json::Value;

use super::{bash, install_commands, installed, serve, shell};
use crate::harness::{Cluster, comes_true, free_port, quick};
use crate::metrics::Prometheus;
use crate::notifications::Requests;

#[test]
fn alertmanager_delivers_a_failover_and_a_failing_archive() {
    let mut cluster = Cluster::start(Options { backups: true, regions: 3, ..quick() });
    let (primary, directory) = (cluster.primary(), cluster.directory.path().to_owned());
    cluster.runs(&["backup", "run"]);
    let (port, hook) = (free_port(), free_port());
    let pages = Requests::listen(hook);
    let config = format!(
        "route: {{receiver: r, group_wait: 1s, group_interval: 1s}}\nreceivers: [{{name: r, webhook_configs: [{{url: 'http://127.0.0.1:{hook}/hook'}}]}}]"
    );
    std::fs::write(directory.join("am.yml"), config).unwrap();
    let _manager = serve(
        &mut bash(
            &directory,
            &format!(
                "exec prometheus-alertmanager --config.file=am.yml --storage.path=am --cluster.listen-address= --web.listen-address=127.0.0.1:{port}"
            ),
        ),
        port,
    );
    let alerting = format!(
        "alerting: {{alertmanagers: [{{static_configs: [{{targets: ['127.0.0.1:{port}']}}]}}]}}"
    );
    let prometheus =
        Prometheus::start(&directory, &[cluster.lab().plane_http_address().unwrap()], &alerting);
    let has = |status: &str, words: &str| {
        let mut alerts = pages
            .to("/hook")
            .into_iter()
            .flat_map(|(_, page)| page["alerts"].as_array().unwrap().clone());
        alerts.any(|alert| {
            alert["status"] == status
                && alert["labels"]["severity"] == "warning"
                && alert["annotations"]["summary"].as_str().unwrap().contains(words)
        })
    };
    let dashboard: Value = serde_json::from_str(
        &include_str!("../../../assets/monitoring/dashboard.json").replace("$cluster", "lab"),
    )
    .unwrap();
    for (title, regions) in [("Health by region", 3), ("Replication lag by region", 2)] {
        let panel = dashboard["panels"]
            .as_array()
            .unwrap()
            .iter()
            .find(|panel| panel["title"] == title)
            .unwrap();
        comes_true(title, 90, || {
            prometheus.query(panel["targets"][0]["expr"].as_str().unwrap()).len() == regions
        });
    }
    assert!(!has("firing", ""));
    cluster.lab().kill(&primary, What::Postgres).unwrap();
    comes_true("the failover's alert", 90, || has("firing", "lab failed over"));
    let primary = cluster.primary();
    for (mode, status) in [(0, "firing"), (700, "resolved")] {
        shell(&directory, &format!("chmod {mode} lab/backups/repo/archive"));
        cluster.ok(&primary, "SELECT pg_switch_wal()");
        comes_true(status, 450, || has(status, &format!("archive_failing ({primary})")));
    }
}

#[test]
fn a_role_change_is_a_trace_with_a_span_for_each_step() {
    let (mut cluster, port) = (Cluster::start(quick()), free_port());
    let directory = cluster.directory.path().to_owned();
    let mut receiver = std::process::Command::new("python3");
    receiver.args(["-c", include_str!("traces.py"), &port.to_string()]).current_dir(&directory);
    let _receiver = serve(receiver.env("PYTHONPATH", installed("opentelemetry-proto")), port);
    cluster.edit_file(
        "plane/notifications.yaml",
        "",
        &format!("channels: [{{name: t, otlp: {{url: 'http://127.0.0.1:{port}'}}}}]"),
    );
    cluster.runs(&["reload", "--reason", "traces"]);
    cluster.runs(&["notify", "test", "t"]);
    let spans = || {
        serde_json::from_slice::<Vec<Value>>(&std::fs::read(directory.join("spans.json")).unwrap())
            .unwrap()
    };
    let check = |cluster: &Cluster, kind: &str, status: &str| {
        comes_true(kind, 90, || spans()[0]["name"] == kind);
        let run = cluster.until("the outcome", 30, |_| true).run.unwrap();
        let steps =
            run.steps.iter().filter(|step| step.took.is_some()).map(|step| step.kind.word());
        assert_eq!(
            Vec::from_iter(spans()[1..].iter().map(|span| span["name"].clone())),
            Vec::from_iter(steps)
        );
        assert!(spans().len() > 3 && spans()[0]["status"]["code"] == status, "{:?}", spans());
    };
    let primary = cluster.primary();
    cluster.lab().kill(&primary, What::Postgres).unwrap();
    check(&cluster, "failover", "STATUS_CODE_OK");
    let route = format!(
        "routes: [{{name: r, timeout_s: 1, command: ['true'], client: {{address: '127.0.0.1:{}'}}}}]\nnodes:",
        free_port()
    );
    let primary = cluster.primary();
    cluster.edit_file("cluster.yaml", "\nnodes:", &format!("\n{route}"));
    cluster.runs(&["reload", "--reason", "a route that fails"]);
    println!("{:?}", cluster.quorate(&["switchover", "--confirm", &primary, "--reason", "test"]));
    check(&cluster, "switchover", "STATUS_CODE_ERROR");
}

#[test]
fn the_example_probes_follow_opensearch_and_minio() {
    let (search, store, [http, transport, s3]) =
        (installed("opensearch"), installed("minio-server"), [(); 3].map(|()| free_port()));
    let (example, url) = ("https://search.us.example.com:9200", format!("http://127.0.0.1:{http}"));
    let directory = crate::harness::on_disk();
    let home = directory.path();
    // OpenSearch refuses to run as root, and writes into its installation.
    shell(home, "chmod 777 .");
    let mut command = bash(
        home,
        &format!(
            "cp -r {search}/libexec/opensearch .; mkdir opensearch/plugins; \
        OPENSEARCH_TMPDIR=$PWD OPENSEARCH_JAVA_HOME={search}/lib/jvm exec opensearch/bin/opensearch -q -Ediscovery.type=single-node \
        -Ecluster.routing.allocation.disk.threshold_enabled=false -Enetwork.host=127.0.0.1 -Ehttp.port={http} -Etransport.port={transport}"
        ),
    );
    crate::harness::as_user(&mut command);
    let search = serve(command.current_dir(home), http);
    let store = serve(
        &mut bash(
            home,
            &format!(
                "HOME=$PWD MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=1 exec {store}/bin/minio server --quiet --address 127.0.0.1:{s3} 'disk{{1...4}}'"
            ),
        ),
        s3,
    );
    let cluster = Cluster::prepared(quick(), |lab| {
        install_commands(lab, (example, &url));
        shell(
            lab,
            &format!(
                r#"sed -n -e 's|{example}|{url}|; s|https://minio.example.com:9000|http://127.0.0.1:{s3}|' \
            -e '/^probes:/p; /# MinIO/,/equals: green/p' "$EXAMPLES/probes.yaml.example" >plane/probes.yaml"#
            ),
        );
    });
    let are = |states: [ProbeState; 2]| {
        cluster.until(&format!("{states:?}"), 120, |view| {
            view.probes.iter().map(|probe| probe.state).eq(states)
        })
    };
    are([Healthy; 2]);
    // An index whose replica has no node, and too few disks for a write quorum.
    shell(
        home,
        &format!(
            "curl -fsS -X PUT {url}/orders; for n in 1 2 3; do mv disk$n gone$n; touch disk$n; done"
        ),
    );
    are([Failed; 2]);

    // This build has no replication plugin, so only the failure of the example can be tested.
    cluster.runs(&["runbook", "start", "opensearch-promote", "index=orders"]);
    cluster.runs(&["runbook", "done", "opensearch-promote", "fence"]);
    let (code, printed, _) =
        cluster.quorate(&["runbook", "run", "opensearch-promote", "promote", "--yes"]);
    assert!(code == 5 && printed.contains("no handler found"), "{printed}");
    drop((search, store));
    are([Unknown; 2]);
}
