//! An agent's decisions on revisions.

use quorate_config::AgentConfig;
use quorate_config::revisions::Archive;

use super::*;
use crate::ApprovalKey;
use crate::reload::review_revisions;

const CLUSTER: &str = "cluster_id: c\nname: C\nregions: [r]\nnodes: [{node_id: db1, hostname: h, role: primary, region: r}]\n";
const AGENT: &str = "{node_id: db1, cluster: cluster.yaml, policy: policy.yaml, allowlist: allowlist.yaml, \
    state_dir: ., listen: 'h:1', tls: {ca: a, cert: b, key: c}, resource: sim, \
    postgres: {data_dir: d, socket_dir: s}, accept_revisions: true, \
    revisions_may_use: {paths: [routes, '*.password'], commands: [/bin/move]}}";
const RBAC: &str = "rbac: {approval_workflows: {policy_change: {required_approvers: 1, allowed_roles: \
     [approver], timeout_sec: 60}}}";
const EXPIRY: WallTime = WallTime(1_000);

fn key(name: &str) -> ApprovalKey {
    ApprovalKey::from_hex(&hex::encode([name.as_bytes()[0]; 32])).unwrap()
}

fn users(names: &[&str]) -> String {
    let entry = |name: &&str| {
        format!(
            "- {{name: {name}, roles: [approver], approval_key: '{}'}}\n",
            key(name).public_hex()
        )
    };
    format!("identities:\n{}", names.iter().map(entry).collect::<String>())
}

fn base() -> Revision {
    let policy = "{policy_id: p, name: p, strategy: automatic, min_healthy_nodes: 1}";
    let files = [
        ("cluster.yaml", CLUSTER),
        ("policy.yaml", policy),
        ("allowlist.yaml", &users(&["ann", "bob"])),
    ];
    Revision::base("c".into(), files.map(|(name, text)| (name.into(), text.into())).into())
}

fn next(parent: &Revision, (file, text): (&str, &str), signers: &[&str]) -> Revision {
    let mut revision = parent.child(parent.files.clone(), WallTime(0));
    revision.files.insert(file.into(), text.into());
    revision.signatures = signers
        .iter()
        .map(|name| key(name).approve_with(revision.digest(), name, "test", EXPIRY, [0; 16]))
        .collect();
    revision
}

struct Host(tempfile::TempDir);

impl Host {
    fn with(files: &Revision) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in
            files.files.iter().map(|(name, text)| (&**name, &**text)).chain([("agent.yaml", AGENT)])
        {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        Self(directory)
    }

    fn offer(&self, chain: &[&Revision], wall: WallTime, source: Source) -> Result<Change, String> {
        let path = self.0.path().join("agent.yaml");
        let (running, new) = (
            AgentConfig::read(&path).unwrap(),
            AgentConfig::read_with(&path, chain.last().copied()).unwrap(),
        );
        let [running, new] =
            [&running, &new].map(|AgentConfig { cluster, policy, allowlist, sources, .. }| Files {
                cluster,
                policy,
                allowlist,
                sources,
            });
        let request = ReloadRequest {
            revisions: chain.iter().copied().cloned().collect(),
            ..ReloadRequest::default()
        };
        let reviewed = review_revisions(running, new, &request.revisions, source);
        let (mut change, node) = (reviewed.map_err(|refusal| refusal.why)?, "db1".into());
        let applied = authorize(
            &mut change,
            (running, new),
            &request,
            Receiver { node: Some(&node), wall, source },
        );
        applied.map_err(|refusal| refusal.why)?.ok_or("nothing to apply")?;
        quorate_store::revisions::keep(
            &Archive::in_directory(self.0.path()),
            &request.revisions,
            new.sources,
        )
        .unwrap();
        Ok(change)
    }

    #[track_caller]
    fn refuses(&self, chain: &[&Revision], part: &str) {
        for source in [Source::User, Source::Host, Source::Hosts] {
            let why = self.offer(chain, EXPIRY, source).unwrap_err();
            assert!(why.contains(part), "{why}");
        }
    }
}

#[test]
fn an_unsigned_altered_or_replayed_revision_is_refused() {
    let (host, rbac) = (Host::with(&base()), ("rbac.yaml", RBAC));
    let more = ("allowlist.yaml", &*users(&["ann", "bob", "eve"]));
    host.refuses(&[&next(&base(), rbac, &[])], "not signed");
    host.refuses(&[&next(&base(), more, &["eve"])], "eve is not an approver");
    host.refuses(
        &[&next(&base(), ("allowlist.yaml", &users(&["bob"])), &["ann"])],
        "undo this one",
    );
    let first = next(&base(), rbac, &["ann"]);
    host.refuses(
        &[&Revision { signatures: first.signatures.clone(), ..next(&base(), more, &[]) }],
        "approved plan",
    );
    host.offer(&[&first], EXPIRY, Source::User).unwrap();
    host.refuses(&[&next(&first, more, &["ann", "ann", "eve"])], "needs 1 valid signature");
    host.refuses(&[&next(&next(&base(), more, &[]), rbac, &["ann", "bob"])], "does not follow");
    host.offer(&[&next(&first, more, &["ann", "bob"])], EXPIRY, Source::User).unwrap();
    host.refuses(&[&first], "not newer than revision 2");
}

/// Three users, of whom `cat` is an administrator, under these workflows.
fn with_workflows(workflows: &str) -> Revision {
    let mut base = base();
    let list = users(&["ann", "bob"])
        + &users(&["cat"]).replace("approver", "admin")["identities:\n".len()..];
    base.files.insert("allowlist.yaml".into(), list.into());
    base.files.insert(
        "rbac.yaml".into(),
        format!("rbac: {{approval_workflows: {{{workflows}}}}}").into(),
    );
    base
}

const MANUAL: &str =
    "manual_failover: {required_approvers: 1, allowed_roles: [approver], timeout_sec: 60}";

#[test]
fn without_policy_change_the_strictest_workflow_signs_a_revision_off() {
    let emergency =
        "emergency_override: {required_approvers: 1, allowed_roles: [admin], timeout_sec: 60}";
    for (workflows, too_few, enough) in [
        (MANUAL.to_owned(), &["ann"][..], &["ann", "bob"]),
        (format!("{MANUAL}, {emergency}"), &["ann", "bob"], &["ann", "cat"]),
    ] {
        let base = with_workflows(&workflows);
        let offer = |signers| {
            let revision = next(&base, ("rbac.yaml", RBAC), signers);
            Host::with(&base).offer(&[&revision], EXPIRY, Source::User)
        };
        assert!(offer(too_few).unwrap_err().contains("needs 1 valid signature"));
        offer(enough).unwrap();
    }
}

#[test]
fn the_only_approver_has_a_revision_signed_off_by_an_executor() {
    let mut base = with_workflows(MANUAL);
    let with_role =
        |name, role| users(&[name]).replace("approver", role)["identities:\n".len()..].to_owned();
    let list = users(&["ann"]) + &with_role("bob", "operator") + &with_role("cat", "viewer");
    base.files.insert("allowlist.yaml".into(), list.into());
    let offer = |signers| {
        let revision = next(&base, ("allowlist.yaml", &users(&["ann", "eve"])), signers);
        Host::with(&base).offer(&[&revision], EXPIRY, Source::User)
    };
    for too_few in [&["ann"][..], &["ann", "ann"], &["ann", "cat"]] {
        let why = offer(too_few).unwrap_err();
        assert!(why.contains("ask bob to run"), "{why}");
    }
    offer(&["ann", "bob"]).unwrap();
}

#[test]
fn a_revision_from_before_that_rule_counts_only_if_two_hosts_have_it() {
    let base = with_workflows(MANUAL);
    let old = next(&base, ("rbac.yaml", RBAC), &["ann"]);
    let new = next(&old, ("allowlist.yaml", &users(&["ann", "bob"])), &["ann", "bob"]);
    for source in [Source::User, Source::Host] {
        let why = Host::with(&base).offer(&[&old, &new], EXPIRY, source).unwrap_err();
        assert!(why.contains("revision 1 lacks the sign-off of manual_failover"), "{why}");
    }
    Host::with(&base).offer(&[&old, &new], EXPIRY, Source::Hosts).unwrap();
}

#[test]
fn a_host_that_was_away_verifies_each_revision_with_the_users_before_it() {
    let first = next(&base(), ("allowlist.yaml", &users(&["ann", "cat"])), &["ann"]);
    let second = |author| next(&first, ("allowlist.yaml", &users(&["bob", "cat"])), &[author]);
    let (host, late) = (Host::with(&base()), WallTime(EXPIRY.0 * 1_000));
    host.refuses(&[&first, &second("bob")], "bob is not an approver");
    assert!(
        host.offer(&[&first, &second("cat")], late, Source::User).unwrap_err().contains("expired")
    );
    host.offer(&[&first, &second("cat")], late, Source::Host).unwrap();

    let new = Host::with(&second("cat"));
    new.refuses(&[&first], "not the one that the revisions began with");
    new.offer(&[&first, &second("cat")], late, Source::Host).unwrap();
}

#[test]
fn a_host_that_was_away_accepts_the_retirement_of_a_node() {
    let mut own = base();
    let two = CLUSTER.replace("}]", "}, {node_id: db2, hostname: i, role: secondary, region: r}]");
    own.files.insert("cluster.yaml".into(), two.into());
    let listed = users(&["ann", "bob"]) + "- {name: db2, roles: [node]}\n";
    own.files.insert("allowlist.yaml".into(), listed.into());
    let first = next(&own, ("cluster.yaml", CLUSTER), &["ann"]);
    let second = next(&first, ("allowlist.yaml", &users(&["ann", "bob"])), &["ann"]);
    let offer = |source| Host::with(&own).offer(&[&first, &second], EXPIRY, source);
    assert!(offer(Source::User).unwrap_err().contains("db2 is part of the cluster"));
    assert!(offer(Source::Host).unwrap().restart_keys.contains(&"nodes".into()));
}

#[test]
fn a_new_path_command_or_query_needs_the_hosts_permission() {
    let route = |client: &str, method: &str| {
        format!("routes: [{{name: a, client: {{address: {client}}}, {method}}}]")
    };
    let pooler = |file: &str, line: &str| {
        route(
            "'h:1', password_file: a.password",
            &format!("nodes: [db1], pgbouncer: {{file: {file}, databases: {{d: '{line}'}}}}"),
        )
    };
    let mut own = base();
    own.files.insert(
        "cluster.yaml".into(),
        (CLUSTER.to_owned() + &route("'h:1', password_file: /secret", "command: [/bin/own]"))
            .into(),
    );
    for (section, expected) in [
        (route("'h:1', password_file: /secret", "command: [/bin/own], timeout_s: 9"), Ok("")),
        (route("'other:1', password_file: /secret", "command: [/bin/own]"), Err("path /secret")),
        (route("'h:1'", "command: [/bin/own, more]"), Err("command /bin/own")),
        (route("'h:1'", "command: [/bin/move, more]"), Ok("")),
        (pooler("routes/a.ini", ""), Ok("")),
        (pooler("routes/../agent.yaml", ""), Err("the path")),
        (pooler("routes/a.ini", "connect_query=x"), Err("SQL")),
        (pooler("routes/a.ini", "password = x"), Err("never delivered")),
        ("backup: {stanza: s}".into(), Ok("")),
        ("backup: {stanza: s, verify_query: x}".into(), Err("SQL")),
        ("synchronous_fallback: none".into(), Ok("")),
        ("lease_ms: 9000".into(), Ok("lease_ms")),
    ] {
        let (host, revision) = (
            Host::with(&own),
            next(&own, ("cluster.yaml", &format!("{CLUSTER}{section}")), &["ann"]),
        );
        match expected {
            Ok(restart) => assert_eq!(
                host.offer(&[&revision], EXPIRY, Source::User).unwrap().restart_keys.concat(),
                restart
            ),
            Err(part) => host.refuses(&[&revision], part),
        }
    }
}

#[test]
fn a_stored_revision_of_version_1_keeps_its_signature() {
    let stored = Archive::in_directory("../../tests/formats/0.4.0".as_ref()).get(1).unwrap();
    assert_eq!(author(&stored, &allowlist_of(&stored).unwrap(), None).unwrap().reason, "sample");
}

#[test]
fn files_that_were_only_copied_and_new_opt_ins_are_no_pending_changes() {
    let (host, more) = (Host::with(&base()), users(&["ann", "bob", "eve"]));
    host.offer(&[&next(&base(), ("allowlist.yaml", &more), &["ann"])], EXPIRY, Source::Host)
        .unwrap();
    let sources = AgentConfig::read(&host.0.path().join("agent.yaml")).unwrap().sources;
    let pending = |file: &str, text: &str| {
        std::fs::write(host.0.path().join(file), text).unwrap();
        (sources.overridden().count(), sources.changed().len())
    };
    let opted_in = AGENT.replace("paths: [", "paths: [more, ");
    assert_ne!(opted_in, AGENT);
    assert_eq!(pending("agent.yaml", &opted_in), (0, 0));
    assert_eq!(pending("agent.yaml", &opted_in.replace("db1", "db2")), (0, 1));
    assert_eq!(pending("allowlist.yaml", &users(&["ann"])), (1, 1));
}

#[test]
fn a_revision_cannot_send_the_hosts_password_to_another_server() {
    let route = |address| {
        format!(
            "{CLUSTER}routes: [{{name: a, client: {{address: '{address}'}}, command: [/bin/move]}}]"
        )
    };
    let mut own = base();
    own.files.insert("cluster.yaml".into(), route("h:1").into());
    let (host, moved) =
        (Host::with(&own), next(&own, ("cluster.yaml", &route("other:1")), &["ann"]));
    Host::with(&own).offer(&[&moved], EXPIRY, Source::User).unwrap();
    let agent = AGENT.replacen('{', "{passwords: {routes: {a: {client_from: {env: SECRET}}}}, ", 1);
    std::fs::write(host.0.path().join("agent.yaml"), agent).unwrap();
    host.refuses(&[&moved], "passwords/routes.a.client");
}

#[test]
fn a_hosts_administrator_signs_off_one_revision_on_that_host() {
    let first =
        next(&base(), ("rbac.yaml", &RBAC.replace("policy_change", "manual_failover")), &["ann"]);
    let [host, other] = [(); 2].map(|()| Host::with(&base()));
    let replacing = |name, author| {
        let mut new = next(&first, ("allowlist.yaml", &users(&["ann", name])), &[]);
        new.signatures.push(key(author).approve_with(
            new.digest(),
            author,
            WITHOUT_APPROVERS,
            EXPIRY,
            [0; 16],
        ));
        new
    };
    let (second, file) = (replacing("cy", "ann"), host.0.path().join("signed-off"));
    std::fs::write(&file, second.digest().short()).unwrap();
    host.refuses(&[&first, &second], "needs 1 valid signature");
    std::fs::write(&file, format!("\u{feff}{} bob left\r\n", second.digest().as_str())).unwrap();
    other.refuses(&[&first, &second], "needs 1 valid signature");
    host.refuses(&[&first, &replacing("eve", "ann")], "needs 1 valid signature");
    host.refuses(&[&first, &replacing("cy", "cy")], "cy is not an approver");
    let mut disguised = second.clone();
    disguised.signatures[0].reason = "an old revision".into();
    other.refuses(&[&first, &disguised], "signature");
    let unmarked = next(&first, ("allowlist.yaml", &users(&["ann", "cy"])), &["ann"]);
    assert!(host.offer(&[&first, &unmarked], EXPIRY, Source::User).is_err());
    host.offer(&[&first, &second], EXPIRY, Source::User).unwrap();
}

#[test]
fn too_few_operators_are_named() {
    let shortages = |names: &[&str], rbac: Option<&str>| {
        let mut revision = next(&base(), ("allowlist.yaml", &users(names)), &[]);
        revision.files.extend(rbac.map(|text| ("rbac.yaml".into(), text.into())));
        crate::operators::shortages(&allowlist_of(&revision).unwrap()).concat()
    };
    assert!(shortages(&["ann"], None).contains("lost quorum"));
    assert!(shortages(&["ann", "also_anns_key"], None).contains("lost quorum"));
    assert_eq!(shortages(&["ann", "bob"], None), "");
    assert!(shortages(&["ann", "bob"], Some(RBAC)).contains("if ann or bob leaves"));
    assert_eq!(shortages(&["ann", "bob", "cy"], Some(RBAC)), "");
}
