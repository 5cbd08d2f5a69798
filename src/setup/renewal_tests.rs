//! A renewal and a revocation between an authority and the services, without a network.

use std::path::PathBuf;

use quorate_access::ApprovalKey;
use quorate_access::certificates::{CertificateChange, Exclusion};
use quorate_config::{AgentConfig, Identity, PlaneConfig};
use quorate_model::Span;
use quorate_model::seal::Seal;
use quorate_os as os;
use quorate_wire::certificates::{Purpose, Recipient, Request};
use quorate_wire::tls::Credentials;

use crate::pki::{Kind, Pki};
use crate::testing::{orders, written};

const RBAC: &str = "rbac: {approval_workflows: {manual_failover: {required_approvers: 1, \
    allowed_roles: [approver], timeout_sec: 60}}}";

struct Site {
    out: tempfile::TempDir,
    pki: Pki,
    config: AgentConfig,
    agent: Recipient,
    plane: Recipient,
}

impl Site {
    fn new() -> Self {
        let mut deployment = orders();
        deployment.users = ["ann", "ben", "cy"].map(|name| (name.into(), Kind::Operator)).into();
        let out = written(&deployment);
        let path = |name| out.path().join(name);
        std::fs::write(path("nodes/db1/rbac.yaml"), RBAC).unwrap();
        let mut config = AgentConfig::read(&path("nodes/db1/agent.yaml")).unwrap();
        config.state_dir = path("state");
        let plane = PlaneConfig::read(&path("plane/plane.yaml")).unwrap().tls;
        Self {
            agent: Recipient::new(
                Credentials::of_service(&config.tls, &config.state_dir).unwrap(),
                None,
            ),
            plane: Recipient::new(Credentials::read(&plane).unwrap(), None),
            pki: Pki::open(out.path()).unwrap(),
            config,
            out,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.out.path().join(name)
    }

    fn change(&self, days: Option<u32>, signers: &[&str]) -> CertificateChange {
        let revoked = self.pki.revoked_serials().map(|serial| (serial, String::new())).collect();
        let change =
            CertificateChange { cluster: "orders".into(), days, revoked, signatures: vec![] };
        let sign = |name: &&str| {
            let key =
                ApprovalKey::of(&Identity::read(&self.path("users").join(name)).unwrap()).unwrap();
            key.approve(change.digest(), name, "test", os::wall() + Span::secs(100)).unwrap()
        };
        CertificateChange { signatures: signers.iter().map(sign).collect(), ..change.clone() }
    }

    fn permit(&self) -> Seal {
        self.plane.sign_permit(&self.change(Some(400), &["ann", "ben"])).unwrap()
    }

    fn ask(&self, request: Request) -> Result<serde_json::Value, String> {
        self.agent
            .answer_as_agent(&self.config, "ann", request)
            .map_err(|refusal| refusal.why.into())
    }

    fn request(&self, permit: &Seal) -> Seal {
        serde_json::from_value(
            self.ask(Request::NewKeys(permit.clone())).unwrap()["service"].take(),
        )
        .unwrap()
    }

    fn install(
        &self,
        permit: &Seal,
        certificate: Option<&str>,
        list: Option<String>,
    ) -> Result<(), String> {
        let certificates =
            certificate.map(|pem| (Purpose::Service, pem.into())).into_iter().collect();
        self.ask(Request::Install { permit: permit.clone(), certificates, list }).map(drop)
    }

    fn revoke(&mut self, name: &str) -> (Seal, Option<String>) {
        self.pki.revoke_all(&mut self.pki.matching(name).unwrap()).unwrap();
        (self.permit(), self.pki.list().unwrap())
    }

    fn restarted(&self) -> Credentials {
        Credentials::of_service(&self.config.tls, &self.config.state_dir).unwrap()
    }
}

#[track_caller]
fn assert_refused<T>(result: Result<T, impl ToString>, words: &str) {
    let why = result.err().expect("a refusal").to_string();
    assert!(why.contains(words), "{why}");
}

#[test]
fn a_renewed_certificate_lasts_until_the_configured_one_is_replaced() {
    use std::os::unix::fs::MetadataExt as _;
    let site = Site::new();
    for _ in 0..2 {
        let permit = site.permit();
        let (old, new) = site
            .pki
            .answer((Purpose::Service, &site.request(&permit)), &permit, "db1", 400)
            .unwrap();
        assert_eq!(site.restarted().serial(), old);
        site.install(&permit, Some(&new.certificate), None).unwrap();
        assert_eq!(
            [site.agent.describe(true).serial, site.restarted().serial()],
            [&*new.serial; 2]
        );
        site.request(&permit);
        assert_refused(site.install(&permit, Some(&new.certificate), None), "does not match");
        assert_eq!(site.restarted().serial(), new.serial);
    }
    let stored = Vec::from_iter(site.path("state/certificates").read_dir().unwrap().flatten());
    assert_eq!((stored.len(), stored[0].metadata().unwrap().mode() & 0o777), (1, 0o600));
    let (_, by_hand) = site.pki.renew(&site.path("nodes/db1/agent"), 9).unwrap();
    assert_eq!(site.agent.describe(true).serial, by_hand.serial);
}

#[test]
fn only_a_hosts_current_key_gets_a_certificate_for_its_own_name() {
    let (mut site, foreign) = (Site::new(), Site::new());
    let permit = site.permit();
    let request = site.request(&permit);
    let answer = |pki: &Pki, request, permit: &Seal, name| {
        pki.answer((Purpose::Service, request), permit, name, 1)
    };
    let altered = Seal { statement: site.request(&permit).statement, ..request.clone() };
    assert_refused(answer(&site.pki, &altered, &permit, "db1"), "does not match");
    assert_refused(answer(&site.pki, &request, &permit, "plane"), "signed by db1");
    assert_refused(answer(&site.pki, &request, &site.permit(), "db1"), "made for an earlier");
    assert_refused(answer(&foreign.pki, &request, &permit, "db1"), "not issued by this authority");
    assert_refused(site.pki.answer((Purpose::Etcd, &request), &permit, "db1", 1), "only planes");
    site.pki.mark_replaced(&site.restarted().serial()).unwrap();
    assert_refused(answer(&site.pki, &request, &permit, "db1"), "has replaced its key");
    site.revoke("db1");
    assert_refused(answer(&site.pki, &request, &permit, "db1"), "is revoked");
}

#[test]
fn an_agent_needs_a_planes_permit_and_the_sign_off() {
    let site = Site::new();
    let signed = site.change(Some(1), &["ann", "ben"]);
    for (signer, change, why) in [
        (&site.plane, site.change(Some(1), &["ann", "ann"]), "needs 1 valid signature"),
        (&site.plane, site.change(Some(1), &["ben", "cy"]), "another user's"),
        (&site.plane, site.change(None, &["ann", "ben"]), "not part of the change"),
        (&site.plane, CertificateChange { days: Some(2), ..signed.clone() }, "approved plan"),
        (
            &site.plane,
            CertificateChange { cluster: "other".into(), ..signed.clone() },
            "this cluster",
        ),
        (&site.agent, signed, "no current plane"),
    ] {
        assert_refused(site.ask(Request::NewKeys(signer.sign_permit(&change).unwrap())), why);
    }
}

#[test]
fn a_revocation_is_never_taken_back() {
    let mut site = Site::new();
    let (first, older) = site.revoke("cy");
    let (second, newer) = site.revoke("vote");
    assert_refused(site.install(&first, None, newer.clone()), "not the one that was signed off");
    assert_refused(
        site.install(&first, None, Site::new().revoke("cy").1),
        "not signed by a trusted",
    );
    site.install(&second, None, newer).unwrap();
    assert_refused(site.install(&first, None, older.clone()), "older than this host's");
    let ca = std::fs::read_to_string(&site.config.tls.ca).unwrap();
    std::fs::write(&site.config.tls.ca, ca + &older.unwrap()).unwrap();
    assert_eq!(
        Recipient::new(site.restarted(), None).describe(true).revoked,
        site.pki.revoked_serials().collect()
    );
    std::fs::write(site.path("state/certificates/revoked.pem"), "").unwrap();
    assert_refused(
        Credentials::of_service(&site.config.tls, &site.config.state_dir),
        "revoked.pem",
    );
    assert_eq!(site.agent.describe(true).revoked.len(), 2);
}

#[test]
fn a_revocation_leaves_a_quorum_and_no_approval_key() {
    let users = Site::new().config.allowlist;
    for (name, down, refusal) in [
        ("db2", "", None),
        ("db2", "db2", None),
        ("db2", "db3", Some("no quorum")),
        ("db1", "", Some("is the primary")),
        ("plane", "", Some("a plane uses")),
        ("removed", "db3", None),
        ("ben", "", Some("approval key of ben would stay valid")),
        ("ann", "", Some("your own")),
    ] {
        let exclusion = Exclusion {
            names: vec![name],
            author: "ann",
            primary: Some("db1"),
            voters: ["db1", "db2", "db3"].map(|voter| (voter, voter != down)).into(),
        };
        match refusal {
            Some(why) => assert_refused(exclusion.check(&users), why),
            None => exclusion.check(&users).unwrap(),
        }
    }
}

#[test]
fn a_hosts_name_matches_the_certificates_of_its_plane_even_after_a_renewal() {
    let site = Site::new();
    site.pki.issue("plane", Kind::Plane, 1, &site.path("nodes/db1/plane")).unwrap();
    site.pki.renew(&site.path("nodes/db1/plane"), 1).unwrap();
    std::fs::remove_dir_all(site.path("nodes/db1")).unwrap();
    let names =
        |host| Vec::from_iter(site.pki.matching(host).unwrap().into_iter().map(|one| one.name));
    assert_eq!(names("db1"), ["db1", "plane", "plane"]);
    assert_eq!(names("vote"), ["vote"]);
}

#[test]
fn a_host_takes_a_longer_list_from_a_peer_but_no_older_or_foreign_one() {
    let revoke = |site: &mut Site, name| {
        let mut entries = site.pki.matching(name).unwrap();
        site.pki.revoke_all(&mut entries).unwrap();
        site.pki.list().unwrap().unwrap()
    };
    let mut site = Site::new();
    let own = Credentials::of_service(&site.config.tls, &site.config.state_dir).unwrap();
    let older = revoke(&mut site, "ben");
    own.keep_longer_list(&revoke(&mut site, "cy")).unwrap();
    own.keep_longer_list(&older).unwrap();
    own.keep_longer_list(&revoke(&mut Site::new(), "ann")).unwrap_err();
    own.keep_longer_list(&revoke(&mut site, "db1")).unwrap_err();
    assert_eq!(own.revoked_count(), 2);
}
