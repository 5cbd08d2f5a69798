//! Runs the binary in a pseudo-terminal against misbehaving servers. The console must show unknown
//! state as unknown, exit on request, and restore the terminal.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a failed expectation is a failed test"
)]

mod exits;
mod files;
#[allow(dead_code, reason = "the benchmarks use the rest")]
mod pty;
mod server;
mod trouble;

use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

const PROGRAM: &str = env!("CARGO_BIN_EXE_quorate");

/// Creates an operator identity for the plane at this address, signed by an unknown CA.
fn unknown_identity(directory: &Path, plane: &str) -> PathBuf {
    let mut authority = CertificateParams::new(vec![]).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let mut own = CertificateParams::new(vec!["oncall".to_owned()]).unwrap();
    own.distinguished_name.push(DnType::CommonName, "oncall");
    let key = KeyPair::generate().unwrap();
    let certificate = own.signed_by(&key, &authority).unwrap();
    let identity = directory.join("oncall");
    std::fs::create_dir_all(&identity).unwrap();
    for (name, text) in [
        ("ca.pem", authority.pem()),
        ("cert.pem", certificate.pem()),
        ("key.pem", key.serialize_pem()),
        ("identity.yaml", format!("name: oncall\nplane: {plane}\n")),
    ] {
        std::fs::write(identity.join(name), text).unwrap();
    }
    identity
}

/// The arguments that start a console with this identity.
fn console(identity: &Path) -> [&str; 3] {
    ["console", "--identity", identity.to_str().unwrap()]
}
