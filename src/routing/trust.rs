//! The certificates with which PgBouncer can verify a cluster's servers.
//!
//! PgBouncer verifies with OpenSSL, and a failure would stop its logins. So whatever OpenSSL would refuse is
//! found here first.

use std::collections::BTreeSet;

use x509_parser::prelude::X509Certificate;

/// Verification ends this many seconds before a certificate expires.
const MARGIN_S: i64 = 600;
/// The longest chain that is followed.
const DEPTH_MAX: usize = 8;

/// A certificate in DER.
pub(crate) type Der = Vec<u8>;

fn parsed(der: &[u8]) -> Result<X509Certificate<'_>, String> {
    let parsed = x509_parser::parse_x509_certificate(der);
    Ok(parsed.map_err(|why| format!("a certificate cannot be read: {why}"))?.1)
}

fn has_issued(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    issuer.subject() == certificate.issuer()
        && certificate.verify_signature(Some(issuer.public_key())).is_ok()
}

/// The issuers of a server's certificate up to the root, or the certificate itself if it is self-signed.
///
/// # Errors
/// Why it cannot be verified at `now_s`, in seconds since 1970.
pub(crate) fn authorities(server: &Der, known: &[Der], now_s: i64) -> Result<Vec<Der>, String> {
    let mut current = parsed(server)?;
    let usage = current.extended_key_usage().ok().flatten();
    if usage.is_some_and(|usage| !usage.value.server_auth) {
        return Err("its certificate is not meant for a server".into());
    }
    let is_valid =
        |one: &X509Certificate<'_>| now_s + MARGIN_S < one.validity().not_after.timestamp();
    if !is_valid(&current) {
        return Err("its certificate has expired, or is about to".into());
    }
    let mut chain = vec![];
    while !has_issued(&current, &current) {
        let mut candidates = known.iter().filter_map(|der| Some((der, parsed(der).ok()?)));
        let found =
            candidates.find(|(_, one)| one.is_ca() && is_valid(one) && has_issued(one, &current));
        let Some((der, issuer)) = found.filter(|_| chain.len() < DEPTH_MAX) else {
            let issuer = current.issuer();
            return Err(format!(
                "its ssl_cert_file lacks a valid certificate of its authority, {issuer}; append that to the file"
            ));
        };
        chain.push(der.clone());
        current = issuer;
    }
    Ok(if chain.is_empty() { vec![server.clone()] } else { chain })
}

/// A subject that OpenSSL would take for one certificate, although several have it. Debian's self-signed
/// certificates have no identifier of their authority's key that would tell them apart.
pub(crate) fn ambiguous_subject(trusted: &BTreeSet<Der>) -> Option<String> {
    let all = Vec::from_iter(trusted.iter().filter_map(|der| parsed(der).ok()));
    let is_ambiguous = |one: &&X509Certificate<'_>| {
        let identifier = &x509_parser::oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER;
        all.iter().filter(|other| other.subject() == one.subject()).count() > 1
            && !matches!(one.get_extension_unique(identifier), Ok(Some(_)))
    };
    all.iter().find(is_ambiguous).map(|one| one.subject().to_string())
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    use super::*;

    fn named(name: &str, is_ca: IsCa) -> (CertificateParams, KeyPair) {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.is_ca = is_ca;
        (parameters, KeyPair::generate().unwrap())
    }

    fn self_signed(name: &str) -> Der {
        let (parameters, key) = named(name, IsCa::ExplicitNoCa);
        parameters.self_signed(&key).unwrap().der().to_vec()
    }

    #[test]
    fn a_server_is_verified_by_its_own_root_only() {
        let own = self_signed("db1");
        assert_eq!(authorities(&own, &[], 0), Ok(vec![own.clone()]));
        assert!(authorities(&own, &[], 1 << 40).unwrap_err().contains("expired"));

        let authority = || {
            let (parameters, key) = named("root", IsCa::Ca(BasicConstraints::Unconstrained));
            (parameters.self_signed(&key).unwrap().der().to_vec(), Issuer::new(parameters, key))
        };
        let ((root, issuer), (namesake, _)) = (authority(), authority());
        let (mut parameters, key) = named("db2", IsCa::NoCa);
        let issued = parameters.signed_by(&key, &issuer).unwrap().der().to_vec();
        let known = [namesake, root.clone()];
        assert_eq!(authorities(&issued, &known, 0), Ok(vec![root]));
        assert!(authorities(&issued, &known[..1], 0).unwrap_err().contains("CN=root"));

        parameters.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ClientAuth];
        let of_client = parameters.signed_by(&key, &issuer).unwrap().der().to_vec();
        assert!(authorities(&of_client, &known, 0).is_err());
    }

    #[test]
    fn two_self_signed_certificates_need_different_subjects() {
        let subject = |names: [&str; 2]| ambiguous_subject(&names.map(self_signed).into());
        assert_eq!(subject(["db1", "db2"]), None);
        assert_eq!(subject(["localhost", "localhost"]).as_deref(), Some("CN=localhost"));
    }
}
