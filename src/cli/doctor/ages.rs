//! The ages of this node's keys, certificates and passwords.

use std::os::unix::fs::MetadataExt as _;

use quorate_config::AgentConfig;
use quorate_model::WallTime;
use quorate_model::keys::KeyAge;
use quorate_os as os;
use quorate_wire::renewed::Renewable as _;
use quorate_wire::tls::Credentials;

use super::{Finding, Verdict};

pub(super) fn of(config: &AgentConfig) -> Vec<Finding> {
    let tls = config.tls.in_use(&config.state_dir);
    let certificates = Credentials::read(&tls).map_or(vec![], |own| own.certificates(os::wall()));
    let dated = certificates.iter().filter_map(|certificate| {
        let file = if certificate.what == "authority" { &tls.ca } else { &tls.cert };
        Some((format!("{} certificate", certificate.what), file, (certificate.issued()?, true)))
    });
    // A file may have been copied or edited since its secret was made.
    let passfile =
        config.postgres.as_ref().and_then(|postgres| postgres.replication_passfile.as_ref());
    let files = [("private key", Some(&tls.key)), ("replication password", passfile)];
    let files = files.into_iter().filter_map(|(name, file)| {
        Some((name.into(), file?, (WallTime(file?.metadata().ok()?.mtime() * 1_000), false)))
    });
    let findings = dated.chain(files).map(|(name, file, since)| {
        let age = KeyAge::new(&name, since, &config.policy, os::wall());
        let finding = Finding {
            source: file.display().to_string(),
            ..Finding::new("key ages", &name, age.age())
        };
        match age.problem() {
            Some(why) => finding
                .but(Verdict::Mind, format!("{why}; hint: replace it (docs/operate/keys.md)")),
            None => finding,
        }
    });
    findings.collect()
}
