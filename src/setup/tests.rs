//! What `init` writes is valid, and the authority's later operations keep it so.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use quorate_config::{AgentConfig, Allowlist, Identity, PlaneConfig, TlsFiles};
use quorate_model::topology::Role;
use quorate_wire::address::Address;
use quorate_wire::tls::Credentials;

use super::pki::{Kind, Pki, rotate_approval_key};
use super::testing::{member, orders, written};
use super::{Deployment, check};

fn problems(path: &Path) -> Vec<String> {
    let results = check::files(path).into_iter().map(|file| check::check(&file));
    results.filter_map(|result| Some(result.err()?.to_string())).collect()
}

#[test]
fn every_directory_is_ready_to_use() {
    let out = written(&orders());
    let path = |name: &str| out.path().join(name);
    assert_eq!(check::files(out.path()).len(), 9);
    assert_eq!(problems(out.path()), [""; 0]);
    let agent = |name| AgentConfig::read(&path(&format!("nodes/{name}/agent.yaml"))).unwrap();
    let debian = agent("db1").postgres.unwrap();
    assert_eq!(debian.config_file.unwrap(), Path::new("/etc/postgresql/15/main/postgresql.conf"));
    let standby = agent("no");
    assert_eq!((standby.listen.as_str(), standby.node.postgres_port), ("[::]:7420", 5433));
    assert_eq!(standby.postgres.unwrap().data_dir, Path::new("/srv/\"pg\": #data"));
    assert_eq!(agent("vote").node.role, Role::Witness);
    let allowlist = PlaneConfig::read(&path("plane/plane.yaml")).unwrap().allowlist;
    assert!(allowlist.may_sign("oncall") && !allowlist.may_sign("zoë@example"));
    assert_eq!(Identity::read(&path("users/oncall")).unwrap().plane, "10.0.0.9:7430");
    for secret in [
        "authority/ca.key",
        "nodes/db1/agent/key.pem",
        "nodes/no/agent/passfile",
        "users/oncall/approval.key",
    ] {
        assert_eq!(
            path(secret).metadata().unwrap().permissions().mode() & 0o777,
            0o600,
            "{secret}"
        );
    }
}

#[test]
fn a_cluster_on_loopback_gets_distinct_ports_and_is_not_exposed() {
    let node = |n| member(&format!("db{n}"), &format!("127.0.0.1:543{n}"), &format!("/data/{n}"));
    let plane = "127.0.0.1:7423".parse().unwrap();
    let out = written(&Deployment { nodes: (1..=3).map(node).collect(), plane, ..orders() });
    let agent = |n| AgentConfig::read(&out.path().join(format!("nodes/db{n}/agent.yaml"))).unwrap();
    let listens = [1, 2, 3].map(|n| agent(n).listen);
    assert_eq!(listens, ["127.0.0.1:7420", "127.0.0.1:7424", "127.0.0.1:7426"]);
    assert_eq!(agent(1).state_dir, out.path().join("nodes/db1/state"));
}

#[test]
fn nothing_is_written_if_one_file_exists() {
    let out = tempfile::tempdir().unwrap();
    let mine = out.path().join("nodes/vote/policy.yaml");
    std::fs::create_dir_all(mine.parent().unwrap()).unwrap();
    std::fs::write(&mine, "mine").unwrap();
    let error = orders().files().unwrap().write(out.path()).unwrap_err().to_string();
    assert!(error.contains("policy.yaml exists"), "{error}");
    assert_eq!(std::fs::read_to_string(mine).unwrap(), "mine");
    assert!(!out.path().join("authority").exists());
}

#[test]
fn an_invalid_description_is_refused_with_its_cause() {
    let refused = |change: fn(&mut Deployment)| {
        let mut deployment = orders();
        change(&mut deployment);
        deployment.files().err().unwrap().to_string()
    };
    for (error, cause) in [
        (refused(|d| d.cluster = "two words".into()), "cluster_id \"two words\""),
        (refused(|d| d.nodes[1].name = "../x".into()), "use a host name"),
        (refused(|d| d.users[0].0 = "..".into()), "begin with a letter"),
        (refused(|d| d.users[0].0 = "DB1".into()), "used twice"),
        (refused(|d| d.users[0].0 = "Plane".into()), "reserved"),
        (refused(|d| d.plane.host = "localhost".into()), "use loopback addresses"),
        (refused(|d| d.nodes[1].address.host = "10.0.0.1".into()), "same host"),
        (refused(|d| d.agent_port = u16::MAX), "too high"),
    ] {
        assert!(error.contains(cause), "{cause}: {error}");
    }
    assert_eq!("fd00::1".parse(), Ok(Address { host: "fd00::1".into(), port: None }));
    for wrong in ["db1:0", "db1:", "db 1", "", "http://db1"] {
        assert!(wrong.parse::<Address>().is_err(), "{wrong}");
    }
}

#[test]
fn a_check_finds_what_would_stop_a_service_or_isolate_it() {
    let changed = |file: &str, from: &str, to: &str| {
        let out = written(&orders());
        let file = out.path().join(file);
        std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace(from, to)).unwrap();
        let [problem] = problems(out.path()).try_into().unwrap();
        problem
    };
    for (problem, cause) in [
        (changed("plane/policy.yaml", "automatic", "automatc"), "policy.yaml:4"),
        (changed("nodes/db1/allowlist.yaml", "\"vote\"", "veto"), "vote is in the cluster"),
        (changed("nodes/db1/agent.yaml", "\"db1\"", "\"no\""), "issued to \"db1\""),
        (changed("nodes/db1/agent.yaml", "agent/passfile", "absent"), "absent: cannot be read"),
        (changed("nodes/db1/agent.yaml", "agent/passfile", "policy.yaml"), "mode is 0600"),
        (changed("users/oncall/identity.yaml", "oncall", "other"), "issued to \"oncall\""),
    ] {
        assert!(problem.contains(cause), "{cause}: {problem}");
    }
    let out = written(&orders());
    for kind in ["cluster", "policy", "allowlist", "plane"] {
        let copy = out.path().join("plane/next.yml");
        std::fs::copy(out.path().join(format!("plane/{kind}.yaml")), &copy).unwrap();
        assert_eq!(check::check(&copy), Ok(kind));
    }
}

#[test]
fn a_renewal_keeps_the_identity_and_replaces_the_key() {
    let (out, other) = (written(&orders()), written(&orders()));
    let (pki, node) = (Pki::open(out.path()).unwrap(), out.path().join("nodes/db1/agent"));
    let key = std::fs::read(node.join("key.pem")).unwrap();
    let (old, new) = pki.renew(&node, 900).unwrap();
    assert!(new.name == "db1" && new.expires > old.expires, "{new:?}");
    assert_ne!(std::fs::read(node.join("key.pem")).unwrap(), key);
    let entry = pki.issue("bob", Kind::Operator, 30, &out.path().join("users/bob")).unwrap();
    assert!(entry.contains("\"bob\", roles: [operator, approver], approval_key"), "{entry}");
    let (public, kept) = rotate_approval_key(&out.path().join("users/bob")).unwrap();
    let kept = quorate_access::ApprovalKey::from_hex(&std::fs::read_to_string(kept).unwrap());
    assert!(entry.contains(&kept.unwrap().public_hex()) && !entry.contains(&public));
    assert_eq!(problems(out.path()), [""; 0]);
    assert!(pki.issue("carol", Kind::Auditor, 30, &out.path().join("users/bob")).is_err());
    assert_eq!(pki.entries().unwrap().len(), 8);
    let foreign = pki.renew(&other.path().join("users/oncall"), 30).unwrap_err().to_string();
    assert!(foreign.contains("not issued by this authority"), "{foreign}");
}

fn credentials(directory: &Path) -> Credentials {
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| directory.join(name));
    Credentials::read(&TlsFiles { ca, cert, key }).unwrap()
}

/// Whether `client` gets as far as sending a request to a plane that has these credentials.
async fn reaches(client: &Credentials, plane: &Credentials) -> bool {
    use tokio::io::AsyncReadExt as _;
    use tokio_stream::StreamExt as _;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut incoming = quorate_wire::tls::incoming(listener, plane.clone());
    let client =
        quorate_wire::Client::with(&address, "plane", client, std::time::Duration::from_secs(5))
            .unwrap();
    let received =
        async { while incoming.next().await.unwrap().unwrap().read_u8().await.is_err() {} };
    tokio::select! {
        biased;
        () = received => true,
        _ = client.call(&quorate_messages::CallRequest::View) => false,
    }
}

async fn connects(client: &Path, plane: &Credentials) -> bool {
    reaches(&credentials(client), plane).await
}

fn allowlist(text: &str) -> Result<Allowlist, String> {
    Allowlist::parse(Path::new("allowlist.yaml"), text).map_err(|problem| problem.to_string())
}

const SETTINGS: &str = "security_settings:\n  require_tls: true\n  min_tls_version: \"1.3\"\n  \
    cipher_suites: [TLS_AES_256_GCM_SHA384]\n  certificate_pinning: true\n";

#[tokio::test]
async fn a_pin_refuses_another_valid_certificate_in_both_directions() {
    let out = written(&orders());
    let (pki, path) = (Pki::open(out.path()).unwrap(), |name: &str| out.path().join(name));
    let pin = |name: &str| {
        pki.entries().unwrap().into_iter().find(|entry| entry.name == name).unwrap().fingerprint
    };
    let list = allowlist(&format!(
        "allowed_nodes: [{{node_id: db1, region: r, fingerprint: '{}, {}'}}]\n\
         identities: [{{name: plane, roles: [plane], fingerprint: '{}'}}]\n{SETTINGS}",
        pin("vote"),
        pin("db1").to_uppercase(),
        pin("plane")
    ));
    let list = list.unwrap();
    assert!(list.is_member("db1"));
    pki.issue("db1", Kind::Node, 30, &path("db1-again")).unwrap();
    pki.issue("plane", Kind::Plane, 30, &path("plane-again")).unwrap();
    let pinned = |directory| credentials(&path(directory)).pinned(list.pins());
    let (db1, plane) = (pinned("nodes/db1/agent"), pinned("plane/plane"));
    assert!(reaches(&db1, &plane).await);
    assert!(connects(&path("users/oncall"), &plane).await, "a name without a pin");
    assert!(!connects(&path("db1-again"), &plane).await);
    assert!(!reaches(&db1, &credentials(&path("plane-again"))).await);
    assert!(pinned("db1-again").unfit_for_node("db1").unwrap().contains("pins another"));
    assert!(list.pins().refuses_suite("TLS_AES_128_GCM_SHA256").is_some());
}

#[test]
fn security_settings_that_cannot_be_honoured_are_errors() {
    let short = "allowed_nodes:\n  - node_id: db1\n    fingerprint: sha256:abcd1234...\n";
    assert!(allowlist(&format!("{short}{SETTINGS}")).unwrap_err().contains("allowlist.yaml:3:"));
    let unpinned = format!("{short}{}", SETTINGS.replace("pinning: true", "pinning: false"));
    assert!(allowlist(&unpinned).unwrap().is_member("db1"));
    for (from, to, cause) in [
        ("tls: true", "tls: false", "require_tls cannot be turned off"),
        ("1.3", "1.4", "min_tls_version"),
        ("AES_256_GCM_SHA384", "AES_128_GCM_SHA256", "must include"),
        ("SHA384", "SHA385", "did you mean"),
        (short, "", "expected identities"),
    ] {
        let error = allowlist(&unpinned.replace(from, to)).unwrap_err();
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[tokio::test]
async fn a_revoked_certificate_is_refused_without_a_restart() {
    let out = written(&orders());
    let path = |name: &str| out.path().join(name);
    let plane = PlaneConfig::read(&path("plane/plane.yaml")).unwrap();
    let plane = Credentials::read(&plane.tls).unwrap();
    let revoke = |name, at: &str| {
        Pki::open(out.path()).unwrap().revoke(name).unwrap();
        std::fs::copy(path("authority/ca.pem"), path(at).join("ca.pem")).unwrap();
        plane.observe();
    };
    assert!(connects(&path("users/oncall"), &plane).await);
    revoke("oncall", "plane/plane");
    // A later list still has the earlier entry.
    revoke("vote", "plane/plane");
    assert!(!connects(&path("users/oncall"), &plane).await);
    assert!(!connects(&path("nodes/vote/agent"), &plane).await);
    assert!(connects(&path("nodes/db1/agent"), &plane).await);
    revoke("plane", "nodes/db1/agent");
    assert!(!connects(&path("nodes/db1/agent"), &plane).await, "clients check servers too");
    let renewal = Pki::open(out.path()).unwrap().renew(&path("users/oncall"), 30);
    assert!(renewal.unwrap_err().to_string().contains("is revoked"));
}

#[tokio::test]
async fn a_revocation_closes_an_open_connection() {
    use tokio::io::AsyncReadExt as _;
    use tokio_stream::StreamExt as _;
    let out = written(&orders());
    let (path, plane) =
        (|name: &str| out.path().join(name), credentials(&out.path().join("plane/plane")));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, user) =
        (listener.local_addr().unwrap().to_string(), credentials(&path("users/oncall")));
    let client =
        quorate_wire::Client::with(&address, "plane", &user, std::time::Duration::from_secs(5))
            .unwrap();
    tokio::spawn(async move { client.call(&quorate_messages::CallRequest::View).await.map(drop) });
    let mut open =
        quorate_wire::tls::until_revoked(listener, plane.clone()).next().await.unwrap().unwrap();
    for (revoked, stays_open) in [("vote", true), ("oncall", false)] {
        Pki::open(out.path()).unwrap().revoke(revoked).unwrap();
        std::fs::copy(path("authority/ca.pem"), path("plane/plane/ca.pem")).unwrap();
        plane.observe();
        assert_eq!(open.read_u8().await.is_ok(), stays_open, "{revoked}");
    }
}

#[test]
fn what_would_fail_at_start_or_in_a_failover_fails_the_check() {
    let route = "routes: [{name: r, command: [x], client: {address: 'h:1', user: u, password_file: gone}}]\nnodes:";
    for (file, from, to, cause) in [
        ("plane/plane.yaml", "listen: ", "listen: 7430 #", "listen is 7430; expected host:port"),
        (
            "plane/plane.yaml",
            "# http: {monitoring: ",
            "http: {monitoring: 7431} #",
            "monitoring is 7431; expected host:port",
        ),
        ("nodes/db1/agent.yaml", "listen: ", "listen: ':7420' #", "expected host:port"),
        ("nodes/db1/cluster.yaml", "nodes:", route, "gone: cannot be read"),
    ] {
        let out = written(&orders());
        let text = std::fs::read_to_string(out.path().join(file)).unwrap();
        std::fs::write(out.path().join(file), text.replacen(from, to, 1)).unwrap();
        assert!(problems(out.path()).concat().contains(cause), "{:?}", problems(out.path()));
    }
}

#[test]
fn a_name_that_refers_to_nothing_is_reported() {
    let out = written(&orders());
    let plane = out.path().join("plane");
    let channel = "channels: [{name: a, clusters: [Orders], webhook: {url: 'http://h'}}]";
    std::fs::write(plane.join("notifications.yaml"), channel).unwrap();
    std::fs::write(plane.join("Probe.yml"), "").unwrap();
    let allowlist = std::fs::read_to_string(plane.join("allowlist.yaml")).unwrap();
    let entry = "  - {name: ann, roles: [viewer], clusters: [orders, ordres]}\n";
    std::fs::write(plane.join("allowlist.yaml"), allowlist + entry).unwrap();
    let (checked, warnings) =
        quorate_config::Problem::warnings_of(|| check::check(&plane.join("plane.yaml")));
    assert_eq!(checked, Ok("plane"));
    let found: Vec<_> =
        warnings.iter().map(|warning| format!("{} {}", warning.what, warning.hint)).collect();
    assert_eq!(
        found,
        [
            "is not read; the name has to be probes.yaml ",
            "this plane has no cluster \"Orders\" did you mean \"orders\"?",
            "this plane has no cluster \"ordres\" did you mean \"orders\"?",
        ]
    );
}

#[test]
fn regions_are_written_and_checked() {
    let placed = |regions: &[(&str, &str)]| {
        let names = |list: &str| list.split(',').map(String::from).collect();
        let regions =
            regions.iter().map(|(region, list)| ((*region).into(), names(list))).collect();
        Deployment { regions, ..orders() }.files()
    };
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("out");
    placed(&[("east", "db1"), ("no", "no"), ("third", "vote,plane")]).unwrap().write(&out).unwrap();
    let plane = quorate_config::PlaneConfig::read(&out.join("plane/plane.yaml")).unwrap();
    assert_eq!(plane.region.as_deref(), Some("third"));
    assert_eq!(plane.cluster.protection.across, quorate_model::protection::Domain::Region);
    assert_eq!(plane.cluster.nodes[1].region, "no");
    for wrong in ["db1,no", "db1,no,vote,db1", "db1,no,vote,db9"] {
        assert!(placed(&[("east", wrong)]).is_err(), "{wrong}");
    }
}

#[test]
fn a_plane_on_the_host_of_a_node_is_placed_with_it() {
    let beside = || Deployment { plane: "vote.example".parse().unwrap(), ..orders() };
    let dir = tempfile::tempdir().unwrap();
    beside().files().unwrap().write(&dir.path().join("out")).unwrap();
    let plane =
        quorate_config::PlaneConfig::read(&dir.path().join("out/plane/plane.yaml")).unwrap();
    assert_eq!(plane.places().planes[0].host.as_deref(), Some("vote.example"));
    let regions = [("east", ["db1", "plane"]), ("west", ["no", "vote"])];
    let regions = regions.map(|(name, all)| (name.into(), all.map(String::from).into())).into();
    let refusal = Deployment { regions, ..beside() }.files().err().unwrap().to_string();
    assert!(refusal.contains("host of vote, which is not in east"), "{refusal}");
}

#[test]
fn several_planes_and_both_databases_pass_the_check() {
    let mut both = orders();
    both.layout.engine = quorate_model::DatabaseKind::PostgresRedis;
    for name in ["db1", "no"] {
        let redis =
            super::layout::RedisServer { port: 6379, data_dir: "/r".into(), ..Default::default() };
        both.layout.nodes.entry(name.into()).or_default().redis = Some(redis);
    }
    both.layout.more_planes = vec!["10.0.0.8".parse().unwrap()];
    assert!(both.files().is_err(), "there is no etcd");
    both.layout.etcd = vec!["http://127.0.0.1:2379".into()];
    let out = written(&both);
    assert_eq!(problems(out.path()), [""; 0]);
    let agent = AgentConfig::read(&out.path().join("nodes/no/agent.yaml")).unwrap();
    assert_eq!(
        (agent.plane.as_deref(), agent.redis.is_some()),
        (Some("10.0.0.9:7430,10.0.0.8:7430"), true)
    );
    let second = quorate_config::PlaneConfig::read(&out.path().join("plane-2/plane.yaml")).unwrap();
    assert_eq!(second.store.etcd.unwrap().name, "plane-2");
}

#[test]
fn an_enrolled_node_is_ready_to_use_and_known_in_every_directory() {
    let out = written(&orders());
    let (path, pki) = (|name: &str| out.path().join(name), Pki::open(out.path()).unwrap());
    let shared = || quorate_config::revisions::read_directory(&path("shared")).unwrap();
    for (like, host) in [("db1", "10.0.0.4"), ("db4", "10.0.0.14")] {
        let (before, mut files) = shared();
        let newcomer = super::newcomer::Newcomer {
            root: out.path().into(),
            name: "db4".into(),
            address: host.parse().unwrap(),
            region: Some("west".into()),
            like: before.node(&like.into()).unwrap().clone(),
            is_witness: false,
            plane_port: None,
        };
        for (name, text) in &mut files {
            *text = newcomer.added_to(name.as_ref(), text).unwrap().into();
        }
        newcomer.write(&pki, (&before, &files), None).unwrap();
        let agent = AgentConfig::read(&path("nodes/db4/agent.yaml")).unwrap();
        newcomer.record(&agent.cluster).unwrap();
        assert_eq!((agent.node.role, &*agent.node.hostname), (Role::Secondary, host));
        assert_eq!((shared().1, problems(out.path())), (files, vec![]));
        assert_eq!(
            Identity::read(&path("users/oncall")).unwrap().agents[&"db4".into()],
            format!("{host}:7420")
        );
    }
    assert_eq!(pki.entries().unwrap().iter().filter(|entry| entry.name == "db4").count(), 1);
}

#[test]
fn three_planes_are_spread_over_the_regions_with_an_authority_of_their_own() {
    let mut deployment = orders();
    assert!(deployment.clone().place_planes(5).is_err());
    deployment
        .nodes
        .splice(2..2, [member("db3", "10.0.0.3", "/d"), member("db4", "10.0.0.4", "/d")]);
    let region =
        |(name, nodes): (&str, &str)| (name.into(), nodes.split(' ').map(Into::into).collect());
    deployment.regions = [("a", "db1 no"), ("b", "db3 db4"), ("c", "vote")].map(region).into();
    deployment.place_planes(3).unwrap();
    let out = written(&deployment);
    let path = |name: &str| out.path().join("nodes").join(name);
    assert_eq!(problems(out.path()), [""; 0]);
    let planes = "[fd00::2]:7430,10.0.0.4:7430,vote.example:7430";
    assert_eq!(AgentConfig::read(&path("db1/agent.yaml")).unwrap().plane.unwrap(), planes);
    assert_eq!(Identity::read(&path("../users/oncall")).unwrap().plane, planes);
    let flags = quorate_config::member::MemberFlags::read(&path("db4/etcd.yaml")).unwrap();
    assert_eq!(flags.others, ["[fd00::2]:7440", "vote.example:7440"]);
    for (name, text) in [
        ("notifications.yaml", "url: {file: ./hook.url}"),
        ("hook.url", ""),
        ("pgbouncer.password", ""),
    ] {
        std::fs::write(path("db4").join(name), text).unwrap();
    }
    let of_plane =
        super::planes::files_in(&path("db4")).into_iter().filter(|name| !name.starts_with("plane"));
    assert_eq!(
        Vec::from_iter(of_plane),
        ["etcd.yaml", "hook.url", "notifications.yaml", "plane.yaml"].map(Path::new)
    );
    let read = |name: &str| std::fs::read(path("db4/plane").join(name)).unwrap();
    assert_ne!(read("etcd/ca.pem"), read("ca.pem"));
    let before = [read("etcd/ca.pem"), read("etcd/cert.pem")];
    Pki::open(out.path()).unwrap().renew(&path("db4/plane"), 9).unwrap();
    assert!(read("etcd/ca.pem") == before[0] && read("etcd/cert.pem") != before[1]);
}

#[test]
fn a_first_witness_gets_no_password_and_a_revoked_certificate_is_replaced() {
    let out = written(&orders());
    let (cluster, mut files) =
        quorate_config::revisions::read_directory(&out.path().join("shared")).unwrap();
    let newcomer = super::newcomer::Newcomer {
        root: out.path().into(),
        name: "new".into(),
        address: "10.0.0.4".parse().unwrap(),
        region: None,
        like: cluster.nodes[0].clone(),
        is_witness: true,
        plane_port: None,
    };
    for (name, text) in &mut files {
        *text = newcomer.added_to(name.as_ref(), text).unwrap().into();
    }
    for issued in 1..=2 {
        let pki = Pki::open(out.path()).unwrap();
        newcomer.write(&pki, (&cluster, &files), None).unwrap();
        assert_eq!((problems(out.path()), pki.revoke("new").unwrap().len()), (vec![], issued));
    }
    let agent = AgentConfig::read(&newcomer.directory().join("agent.yaml")).unwrap();
    assert!(agent.node.role == Role::Witness && agent.postgres.is_none());
    assert_eq!(quorate_os::files::files_below(&newcomer.directory().join("agent")).len(), 3);
}

fn in_production() -> Deployment {
    use super::production::{Backups, Production};
    let mut deployment = orders();
    deployment.nodes.push(member("db3", "10.0.0.3", "/var/lib/postgresql/15/main"));
    let at = chrono::NaiveTime::from_hms_opt(2, 30, 0).unwrap();
    deployment.layout.production = Production {
        pooled: vec!["shop".into()],
        pooler_ip: Some(([10, 0, 0, 101].into(), "eth0".into())),
        virtual_ip: Some(([10, 0, 0, 100].into(), "eth0".into())),
        backups: Some(Backups { config: Backups::config_for("/mnt/backups", 7), stanza: None, at }),
    };
    deployment
}

#[test]
fn the_backup_repository_is_neither_the_root_nor_in_the_data() {
    let is_refused = |repository: &str| {
        let mut deployment = in_production();
        let backups = deployment.layout.production.backups.as_mut().unwrap();
        backups.config = super::production::Backups::config_for(repository, 7);
        deployment.layout.production.check(&deployment).is_err()
    };
    let places =
        ["/", "/var/lib/postgresql/15/main/backups", "/var/lib/postgresql/15/main-backups"];
    assert_eq!(places.map(is_refused), [true, true, false]);
}

#[test]
fn a_pooler_and_backups_need_no_edit_and_a_witness_gets_none_of_their_secrets() {
    let out = written(&in_production());
    let path = |name: &str| out.path().join(name);
    assert_eq!(problems(out.path()), [""; 0]);
    let schedules = std::fs::read_to_string(path("plane/schedules.yaml")).unwrap();
    assert!(schedules.contains("30 2 * * sun"), "{schedules}");
    for file in ["pgbackrest.conf", "agent/pooler.password"] {
        assert_eq!(
            ["db1", "vote"].map(|node| path(&format!("nodes/{node}/{file}")).exists()),
            [true, false]
        );
    }
    let mut agent = AgentConfig::read(&path("nodes/db1/agent.yaml")).unwrap();
    agent.cluster.pg_hba = vec!["host shop intern all reject".into()];
    let own =
        "host all blocked all reject\nhostssl all web 10.9.0.0/16 md5\nhost all all all reject";
    let postgres = agent.postgres.clone().unwrap();
    let enforced = quorate_config::hba::lines(&agent.cluster, (&postgres, true), own, |node| {
        Vec::from_iter(node.hostname.parse())
    });
    let of_db1 = enforced.first.iter().filter_map(|line| line.split_once(" 10.0.0.1/32 "));
    let of_db1 = of_db1.map(|(start, rest)| format!("{start} {}", rest.split(' ').next().unwrap()));
    let expected = [
        "hostssl all,replication \"postgres\" md5",
        "host all quorate_route scram-sha-256",
        "host \"shop\" quorate_pooler scram-sha-256",
        "host \"shop\" blocked,intern reject",
        "host \"shop\" web md5",
    ];
    assert_eq!(
        (Vec::from_iter(of_db1), enforced.last),
        (expected.map(String::from).into(), vec![])
    );
    if let quorate_model::route::Method::Pgbouncer(pooler) = &mut agent.cluster.routes[0].method {
        pooler.access_rules = None;
    }
    let lines = |file: &str, is_resolved: bool| {
        quorate_config::hba::lines(&agent.cluster, (&postgres, false), file, |node| {
            node.hostname.parse().into_iter().filter(|_| is_resolved).collect()
        })
    };
    let first = lines("", true);
    let with_blocks =
        |file: &str| quorate_config::hba::with_blocks(file, &first).unwrap().to_string();
    let file = with_blocks("host all blocked all reject");
    // A declared rule and the owner's apply to the clients of a PgBouncer without rules, but not to its lookups.
    let users = file.lines().filter_map(|line| line.split(' ').nth(2));
    let mut users = Vec::from_iter(
        users.filter(|user| ["quorate_pooler", "intern", "blocked", "all"].contains(user)),
    );
    users.dedup();
    assert_eq!(users, ["quorate_pooler", "intern", "blocked", "all"], "{file}");
    assert_eq!(with_blocks(&file), file);
    assert!(with_blocks(&format!("{file}# added\n")).contains("reject\n# added\n"));
    assert_eq!(lines(&file, false), first);
}

#[test]
fn a_virtual_ip_that_is_special_or_belongs_to_a_node_is_refused() {
    for address in ["0.0.0.0", "127.0.0.2", "224.0.0.1", "255.255.255.255", "10.0.0.3"] {
        let mut deployment = in_production();
        deployment.layout.production.virtual_ip = Some((address.parse().unwrap(), "eth0".into()));
        let why = deployment.files().err().expect(address).to_string();
        assert!(why.contains("--virtual-ip"), "{why}");
    }
}

#[test]
fn a_retired_bootstrap_node_leaves_its_routes_and_hands_on_its_role() {
    let out = written(&in_production());
    let file = out.path().join("shared/cluster.yaml");
    let without = |name, text: &str| super::retirement::without(name, "db3", &file, text);
    let text = without("db1", &std::fs::read_to_string(&file).unwrap()).unwrap();
    assert!(!text.contains("db1") && text.contains("# The same file"), "{text}");
    let cluster = quorate_config::cluster::parse(&file, &text).unwrap();
    assert_eq!(cluster.node(&"db3".into()).unwrap().role, Role::Primary);
    assert_eq!(without("db1", &text).unwrap(), text);
    let last = without("db3", &without("no", &text).unwrap());
    assert!(last.unwrap_err().to_string().contains("only db3 runs the route"));
}

#[test]
fn an_expired_certificate_is_no_error_once_its_host_has_renewed_it() {
    let out = written(&orders());
    let own = out.path().join("nodes/db1/agent");
    let pki = Pki::open(out.path()).unwrap();
    let (_, new) = pki.renew(&own, 0).unwrap();
    assert_eq!(problems(out.path()).len(), 1);
    pki.mark_replaced(&new.serial).unwrap();
    assert_eq!(problems(out.path()), [""; 0]);
}
