//! Issues certificates, for the tests of this crate and of those above it.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "only tests run this")]

use std::path::Path;

use quorate_config::TlsFiles;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::credentials::Credentials;

/// Writes a new authority's `ca.pem` into `directory`, and issues a certificate for each name.
pub fn issue(directory: &Path, names: &[&str]) -> Vec<Credentials> {
    let named = |name: &str| {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    };
    let mut params = named("authority");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|file| directory.join(file));
    std::fs::write(&ca, authority.pem()).unwrap();
    let files = TlsFiles { ca, cert, key };
    let one = |name: &&str| {
        let key = KeyPair::generate().unwrap();
        std::fs::write(&files.cert, named(name).signed_by(&key, &authority).unwrap().pem())
            .unwrap();
        std::fs::write(&files.key, key.serialize_pem()).unwrap();
        Credentials::read(&files).unwrap()
    };
    names.iter().map(one).collect()
}
