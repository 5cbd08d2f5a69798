//! Every kind of secret in a real Vault, which is then sealed, and hangs.

use quorate_lab::{Engine, Options, What};
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, Outcome};
use rustix::process::Signal;

use super::{bash, installed, serve, shell};
use crate::harness::{Cluster, NODES, edit, free_port, nothing_lost, quick};
use crate::notifications::Requests;
use crate::routes::are_routed;

fn count(view: &ClusterView, code: &str) -> usize {
    view.findings.iter().filter(|finding| finding.code == code).count()
}

#[test]
fn a_sealed_or_hung_vault_is_a_finding_and_delays_no_failover() {
    let (directory, programs, port, hook) =
        (tempfile::tempdir().unwrap(), installed("vault"), free_port(), free_port());
    let config = format!(
        "storage \"inmem\" {{}}\ndisable_mlock = true\ndisable_clustering = true\nlistener \"tcp\" {{\naddress = \"127.0.0.1:{port}\"\ntls_disable = true\n}}"
    );
    std::fs::write(directory.path().join("vault.hcl"), config).unwrap();
    let server = serve(
        &mut bash(
            directory.path(),
            &format!("exec {programs}/bin/vault server -config vault.hcl -log-level error"),
        ),
        port,
    );
    let client = format!(
        "env HOME=/nonexistent PATH={programs}/bin:/usr/bin VAULT_ADDR=http://127.0.0.1:{port}"
    );
    let run = |script: String| shell(directory.path(), &script);
    run(format!("{client} vault operator init -key-shares 1 -key-threshold 1 -format json >keys"));
    let client = format!("{client} VAULT_TOKEN={}", run("jq -r .root_token keys".into()));
    let vault = |words: &str| run(format!("{client} vault {words}"));
    let unseal = || vault("operator unseal $(jq -r .unseal_keys_hex[0] keys)");
    unseal();
    vault("secrets enable -path secret kv");
    let put = |redis, route| {
        vault(&format!(
            "kv put secret/db redis={redis} route={route} hook=http://127.0.0.1:{hook}/hook"
        ))
    };
    put("s3cret-r", "s3cret-1");
    let first_key = "11".repeat(32);
    vault(&format!("kv put secret/store key={first_key} previous={first_key}"));

    let words = |rest: &str| format!("{:?}", Vec::from_iter(format!("{client} {rest}").split(' ')));
    let from = |field: &str, path: &str| {
        format!("{{command: {}}}", words(&format!("vault kv get -field={field} secret/{path}")))
    };
    let pages = Requests::listen(hook);
    let mut cluster = Cluster::prepared(
        Options { engine: Engine::PostgresRedis, pgbouncer: true, planes: 2, ..quick() },
        |lab| {
            let passwords = format!(
                "passwords: {{redis_from: {}, routes: {{pooler: {{client_from: {}}}}}}}\nnode_id:",
                from("redis", "db"),
                from("route", "db")
            );
            NODES
                .iter()
                .for_each(|node| edit(&lab.join(node).join("agent.yaml"), "node_id:", &passwords));
            shell(lab, r#"cp "$EXAMPLES/vault-rotate-key.sh" ."#);
            let rotate = words(&format!("{}/vault-rotate-key.sh secret/store", lab.display()));
            let store = format!(
                "store:\n  encryption: {{key: {}, previous_keys: [{}], rotate_command: {rotate}}}\n",
                from("key", "store"),
                from("previous", "store")
            );
            for plane in ["plane", "plane-2"].map(|plane| lab.join(plane)) {
                edit(&plane.join("plane.yaml"), "store:\n", &store);
                std::fs::write(
                    plane.join("notifications.yaml"),
                    format!(
                        "channels: [{{name: hook, webhook: {{url_from: {}}}}}]",
                        from("hook", "db")
                    ),
                )
                .unwrap();
            }
        },
    );
    let set_pooler_password = |cluster: &mut Cluster, password: &str| {
        let _ = cluster.lab().kill_pgbouncer();
        shell(
            cluster.lab().dir(),
            &format!(
                r#"sed -i s/trust/scram-sha-256/ pgbouncer/pgbouncer.ini; echo '"postgres" "{password}"' >pgbouncer/users.txt"#
            ),
        );
        cluster.lab().start_pgbouncer().unwrap();
    };
    set_pooler_password(&mut cluster, "s3cret-1");
    let is_healthy = |view: &ClusterView| view.state == ClusterState::Healthy && are_routed(view);
    cluster.until("a healthy cluster", 120, is_healthy);
    assert!(cluster.redis::<()>("node-1", &["PING"]).unwrap_err().to_string().contains("NOAUTH"));
    let leader = cluster.redundant();
    cluster.runs(&["store", "rotate-key", "--online"]);
    assert_ne!(vault("kv get -field=key secret/store"), first_key);
    let target = quorate_lab::Target { redis: None, ..cluster.lab().target() };
    cluster.runtime.block_on(target.prepare(std::time::Duration::from_secs(20))).unwrap();
    let (before, load) = (cluster.steady(), cluster.load_on(target));

    vault("operator seal");
    let is_reported = |view: &ClusterView| {
        (count(view, "password_stale"), count(view, "secret_unreadable")) == (3, 1)
    };
    cluster.until("the findings", 120, is_reported);
    assert_eq!(cluster.quorate(&["store", "rotate-key", "--online"]).0, 5);
    quorate_os::signal(server.0.id(), Signal::STOP);
    cluster.lab().kill_plane().unwrap();
    cluster.led_by_another(&leader);
    let primary = before.primary.unwrap();
    cluster.lab().kill(primary.as_str(), What::Agent).unwrap();
    cluster.lab().start_agent(primary.as_str()).unwrap();
    let is_slow = |view: &ClusterView| {
        view.findings.iter().any(|one| {
            one.subject == primary.as_str()
                && serde_json::json!(one).to_string().contains("not read within")
        })
    };
    assert_eq!(
        cluster
            .until("the restarted agent's finding", 60, |view| is_slow(view) && is_reported(view))
            .epoch,
        before.epoch
    );
    cluster.lab().kill(primary.as_str(), What::Postgres).unwrap();
    let after = cluster.until("the failover", 60, |view| {
        view.run.as_ref().is_some_and(|run| run.outcome.is_some())
    });
    assert_eq!(after.run.unwrap().outcome, Some(Outcome::Verified));
    pages.event("failover_finished", false);
    load.reach(200);
    nothing_lost(&load.end(&cluster));

    quorate_os::signal(server.0.id(), Signal::CONT);
    unseal();
    set_pooler_password(&mut cluster, "s3cret-2");
    cluster.until("the old password to fail", 90, |view| !are_routed(view));
    put("s3cret-r", "s3cret-2");
    cluster.lab().start_plane().unwrap();
    cluster.until("the new password", 180, is_healthy);

    put("s3cret-n", "s3cret-2");
    let say = |text| {
        move |view: &ClusterView| {
            view.findings
                .iter()
                .filter(|one| serde_json::json!(one).to_string().contains(text))
                .count()
                == 3
        }
    };
    cluster.until("the refused password", 120, say("does not accept it"));
    assert_eq!(shell(cluster.lab().dir(), "cat node-1/state/passwords/redis"), "s3cret-r");
    let old =
        quorate_wire::redis::Login { password: Some("s3cret-r".into()), ..Default::default() };
    let on_each = |cluster: &Cluster, words: &[&str]| {
        NODES.map(|node| cluster.redis_as::<()>(&old, node, words).unwrap())
    };
    on_each(&cluster, &["ACL", "SETUSER", "default", ">s3cret-n"]);
    on_each(&cluster, &["CONFIG", "SET", "masterauth", "s3cret-n"]);
    cluster.until("the accepted password", 120, say("restart the agent"));
    for node in NODES {
        cluster.lab().kill(node, What::Agent).unwrap();
        cluster.lab().start_agent(node).unwrap();
    }
    cluster.until("the restarted agents", 120, |view| {
        is_healthy(view) && count(view, "password_stale") == 0
    });
    on_each(&cluster, &["ACL", "SETUSER", "default", "<s3cret-r"]);
    cluster.runs(&["switchover", "--confirm", cluster.steady().primary.unwrap().as_str()]);
    cluster.runs(&["audit", "verify"]);
    assert!(
        !(cluster.runs(&["audit"]) + &shell(cluster.lab().dir(), "cat plane*.log */agent.log"))
            .contains("s3cret")
    );
    assert_eq!(
        shell(cluster.lab().dir(), "stat -c %a node-1/state/passwords{,/redis}"),
        "700\n600"
    );
}
