//! What `allowlist.yaml` requires of a TLS connection beyond a valid certificate: pinned
//! fingerprints and cipher suites.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use quorate_model::ClusterId;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use crate::Problem;
use crate::problem::Spanned;

/// The TLS 1.3 cipher suites. quorate's own processes always agree on the first.
const SUITES: [&str; 3] =
    ["TLS_AES_256_GCM_SHA384", "TLS_AES_128_GCM_SHA256", "TLS_CHACHA20_POLY1305_SHA256"];

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct SecuritySettings {
    /// Whether fingerprints are enforced. Default: `true`.
    certificate_pinning: Option<bool>,
    /// The permitted TLS 1.3 cipher suites, which must include `TLS_AES_256_GCM_SHA384`. Default:
    /// all three.
    cipher_suites: Option<Spanned<Vec<Spanned<String>>>>,
    /// `"1.2"` or `"1.3"`. quorate uses only TLS 1.3, which satisfies both.
    min_tls_version: Option<Spanned<String>>,
    /// Must be `true`, the default.
    require_tls: Option<Spanned<bool>>,
    /// Must be `true`, the default.
    validate_certificates: Option<Spanned<bool>>,
    /// Must be `true`, the default.
    mutual_auth: Option<Spanned<bool>>,
}

/// The pins and cipher suites that planes and agents enforce.
#[derive(Clone, Debug, Default)]
pub struct Pins {
    /// The SHA-256 digests of the certificates that each pinned name may use.
    digests: BTreeMap<String, Vec<[u8; 32]>>,
    /// Empty if every suite is permitted.
    suites: Vec<String>,
    disabled: bool,
    /// The `certificate_dn` of each name that has one.
    pub(super) subjects: BTreeMap<String, String>,
    /// A certificate that is limited to another cluster is refused.
    pub(super) cluster: Option<ClusterId>,
}

/// The organizational unit of a certificate that is limited to one cluster begins with this.
pub const CLUSTER_UNIT: &str = "quorate-cluster:";

/// The cluster that a DER certificate is limited to.
pub fn cluster_of(der: &[u8]) -> Option<ClusterId> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let mut units = certificate.subject().iter_organizational_unit();
    units.find_map(|unit| unit.as_str().ok()?.strip_prefix(CLUSTER_UNIT)).map(ClusterId::new)
}

/// A DER certificate's distinguished name.
pub fn subject_of(der: &[u8]) -> Option<String> {
    Some(x509_parser::parse_x509_certificate(der).ok()?.1.subject().to_string())
}

/// A DER certificate's fingerprint, as `allowlist.yaml` has it.
pub fn fingerprint(der: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(der)))
}

impl Pins {
    pub(super) fn new(path: &Path, settings: SecuritySettings) -> Result<Self, Problem> {
        for (key, value) in [
            ("require_tls", settings.require_tls),
            ("validate_certificates", settings.validate_certificates),
            ("mutual_auth", settings.mutual_auth),
        ] {
            if let Some(value) = value.filter(|value| !value.value) {
                return Err(Problem::at(path, &value, format!("{key} cannot be turned off")));
            }
        }
        let unknown = |version: &Spanned<String>| !["1.2", "1.3"].contains(&&*version.value);
        if let Some(version) = settings.min_tls_version.filter(unknown) {
            return Err(Problem::at(
                path,
                &version,
                "min_tls_version: expected \"1.2\" or \"1.3\"",
            ));
        }
        let mut suites = vec![];
        if let Some(list) = settings.cipher_suites {
            if let Some(suite) = list.value.iter().find(|suite| !SUITES.contains(&&*suite.value)) {
                let what = format!("{:?} is not a TLS 1.3 cipher suite", suite.value);
                return Err(Problem::at(path, suite, what).nearest(&suite.value, SUITES));
            }
            suites = list.value.iter().map(|suite| suite.value.clone()).collect();
            if !suites.iter().any(|suite| suite == SUITES[0]) {
                let what = format!("cipher_suites must include {}, which quorate uses", SUITES[0]);
                return Err(Problem::at(path, &list, what));
            }
        }
        let disabled = settings.certificate_pinning == Some(false);
        Ok(Self { suites, disabled, ..Self::default() })
    }

    /// Pins `name` to one or more fingerprints that are separated by commas.
    pub(super) fn add(
        &mut self,
        path: &Path,
        name: &str,
        text: &Spanned<String>,
    ) -> Result<(), Problem> {
        if self.disabled {
            return Ok(());
        }
        let digest = |one: &str| {
            let one = one.trim().to_ascii_lowercase();
            let digits = one
                .strip_prefix("sha256:")
                .or(one.strip_prefix("sha256 fingerprint="))?
                .replace(':', "");
            hex::decode(digits).ok()?.try_into().ok()
        };
        let digests: Option<Vec<[u8; 32]>> = text.value.split(',').map(digest).collect();
        let what = "fingerprint: expected sha256: and all 64 hex digits, as `quorate pki show \
                    --output json` or `openssl x509 -fingerprint -sha256` prints them";
        self.digests.insert(name.into(), digests.ok_or_else(|| Problem::at(path, text, what))?);
        Ok(())
    }

    /// Why `name` may not use this DER certificate; `None` if it may.
    pub fn refuses_certificate(&self, name: &str, der: &[u8]) -> Option<String> {
        if let Some((own, other)) =
            self.cluster.as_ref().and_then(|own| Some((own, cluster_of(der)?)))
            && *own != other
        {
            return Some(format!("the certificate of {name} is for cluster {other}, not {own}"));
        }
        let pinned = self.digests.get(name)?.contains(&Sha256::digest(der).into());
        (!pinned).then(|| {
            let found = fingerprint(der);
            format!("the certificate of {name} is {found}, and allowlist.yaml pins another")
        })
    }

    /// A warning if `subject` is not the `certificate_dn` of `name`. Tools differ in the order, the
    /// separators and the spaces that they print.
    pub fn other_subject(&self, name: &str, subject: &str) -> Option<String> {
        let parts = |name: &str| -> BTreeSet<String> {
            let parts = name
                .trim_start_matches("subject=")
                .split([',', '/'])
                .map(|part| part.to_lowercase().replace(' ', ""));
            parts.filter(|part| !part.is_empty()).collect()
        };
        let listed = self.subjects.get(name).filter(|listed| parts(listed) != parts(subject))?;
        Some(format!(
            "the certificate of {name} is issued to {subject}, and its certificate_dn is {listed}"
        ))
    }

    /// Only the cipher suites, for a handshake whose cluster is not known yet.
    #[must_use]
    pub fn suites_only(&self) -> Self {
        Self { suites: self.suites.clone(), ..Self::default() }
    }

    /// Whether `name` is tied to particular certificates.
    pub fn is_pinned(&self, name: &str) -> bool {
        self.digests.contains_key(name)
    }

    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.digests.keys()
    }

    /// Why a connection may not use this cipher suite; `None` if it may.
    pub fn refuses_suite(&self, suite: &str) -> Option<String> {
        let permitted = self.suites.is_empty() || self.suites.iter().any(|own| own == suite);
        (!permitted).then(|| format!("{suite} is not among the cipher_suites in allowlist.yaml"))
    }
}
