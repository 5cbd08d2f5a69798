//! Certificate files as operators install and renew them.

use std::time::SystemTime;

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use super::*;

type Issuer = CertifiedIssuer<'static, KeyPair>;

const HOUR: Duration = Duration::from_secs(3_600);

fn params(name: &str, hours: u32) -> CertificateParams {
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = (SystemTime::now() - 2 * HOUR).into();
    params.not_after = (SystemTime::now() + hours * HOUR).into();
    params
}

fn authority(name: &str, hours: u32, parent: Option<&Issuer>) -> Issuer {
    let (mut params, key) = (params(name, hours), KeyPair::generate().unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    match parent {
        Some(parent) => CertifiedIssuer::signed_by(params, key, parent),
        None => CertifiedIssuer::self_signed(params, key),
    }
    .unwrap()
}

/// Writes the key and the chain into one file, with a byte order mark.
fn install(directory: &Path, root: &Issuer, issuer: &Issuer, own: &CertificateParams) -> TlsFiles {
    let key = KeyPair::generate().unwrap();
    let leaf = own.signed_by(&key, issuer).unwrap().pem();
    let intermediate = if issuer.pem() == root.pem() { String::new() } else { issuer.pem() };
    let (ca, both, next) = ["ca.pem", "both.pem", "next"].map(|name| directory.join(name)).into();
    std::fs::write(&ca, root.pem()).unwrap();
    std::fs::write(&next, format!("\u{feff}{}{leaf}{intermediate}", key.serialize_pem())).unwrap();
    std::fs::rename(next, &both).unwrap();
    TlsFiles { ca, cert: both.clone(), key: both }
}

fn hours_left(certificate: &Certificate) -> u64 {
    (certificate.until.0 - now_ms() + 60_000).unsigned_abs() / 3_600_000
}

#[test]
fn an_intermediate_that_expires_first_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let root = authority("root", 9_000, None);
    let intermediate = authority("issuing", 1, Some(&root));
    let files = install(directory.path(), &root, &intermediate, &params("node-1", 8_760));
    let credentials = Credentials::read(&files).unwrap();
    let found = credentials.certificates(WallTime(now_ms()));
    let found: Vec<_> = found.iter().map(|c| (c.what.as_str(), hours_left(c))).collect();
    assert_eq!(found, [("own", 8_760), ("authority", 9_000), ("intermediate", 1)]);
    assert_eq!(hours_left(&certificate_in(&files.cert, "server", WallTime(0)).unwrap()), 1);
    assert_eq!(credentials.unfit_for_node("node-1"), None);
    assert!(credentials.unfit_for_node("node-2").unwrap().contains("issued to \"node-1\""));
}

#[test]
fn a_renewal_that_peers_would_reject_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (root, other) = (authority("root", 9_000, None), authority("other", 9_000, None));
    let install = |issuer, own: &_| install(directory.path(), &root, issuer, own);
    let credentials = Credentials::read(&install(&root, &params("node-1", 24))).unwrap();
    let renew = |issuer, change: fn(&mut CertificateParams)| {
        let mut own = params("node-1", 48);
        change(&mut own);
        install(issuer, &own);
        credentials.observe();
        let refused = credentials.0.reading.lock().unwrap().refused.clone();
        (hours_left(&credentials.certificates(WallTime(0))[0]), refused)
    };
    for ((hours, refused), cause) in [
        (renew(&other, |_| {}), "UnknownIssuer"),
        (renew(&root, |p| p.extended_key_usages = vec![ServerAuth]), "as a client"),
        (renew(&root, |p| p.extended_key_usages = vec![ClientAuth]), "as a server"),
        (renew(&root, |p| p.subject_alt_names.clear()), "as a server"),
        (renew(&root, |p| *p = params("node-2", 48)), "issued to \"node-2\""),
        (renew(&root, |p| p.not_after = (SystemTime::now() - HOUR).into()), "valid only from"),
        (renew(&root, |p| p.not_before = (SystemTime::now() + HOUR).into()), "valid only from"),
    ] {
        assert!(hours == 24 && refused.contains(cause), "{cause}: {hours} h, {refused}");
    }
    assert_eq!(renew(&root, |_| {}), (48, String::new()));
}

#[test]
fn remaining_validity_is_reported_in_readable_steps() {
    let minutes = |n: i64| n * 60_000;
    for (ms, told) in [
        (minutes(60 * 24 * 3 + 7), minutes(60 * 24 * 3)),
        (minutes(60 * 5 + 7), minutes(60 * 5)),
        (minutes(7) + 5_250, minutes(7)),
        (5_250, 5_000),
        (-1, 0),
    ] {
        assert_eq!(coarse(ms), millis(told), "{ms}");
    }
    assert_eq!(coarse(i64::MAX), Span(u64::MAX));
}

#[tokio::test]
async fn a_slow_handshake_does_not_count_as_a_request_that_was_sent() {
    let directory = tempfile::tempdir().unwrap();
    let root = authority("root", 9_000, None);
    let files = install(directory.path(), &root, &root, &params("ann", 24));
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let client = crate::Client::new(&address, "plane", &files).unwrap();
    // Each step of connecting starts late, as on an overloaded host.
    tokio::spawn(async {
        loop {
            std::thread::sleep(Duration::from_millis(200));
            tokio::task::yield_now().await;
        }
    });
    let error = client.send::<()>("call", &(), HOUR).await.unwrap_err();
    assert!(error.unreachable && !error.outcome_unknown, "{error}");
}
