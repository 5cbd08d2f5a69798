//! A certificate authority in memory: it signs certificates and revocation lists.

use std::time::{Duration, SystemTime};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData, RevokedCertParams,
    SerialNumber,
};
use sha2::{Digest as _, Sha256};

const DAY: Duration = Duration::from_secs(86_400);
/// Certificates are backdated by this much, so that a host whose clock is behind accepts them.
const CLOCK_SKEW: Duration = Duration::from_secs(3_600);

/// What a certificate may be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// An agent or a plane, which accepts connections and makes them.
    Service,
    /// A user, who only makes connections.
    User,
}

/// A new certificate and its private key.
pub struct Issued {
    /// The serial number in hex.
    pub serial: String,
    /// The certificate as PEM.
    pub certificate: String,
    /// The private key as PEM.
    pub key: String,
}

/// A certificate authority with its private key.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

/// The parameters of a certificate that is valid for `days`, or without a limit.
fn params(name: &str, days: Option<u32>, serial: &[u8]) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.serial_number = Some(SerialNumber::from_slice(serial));
    if let Some(days) = days {
        params.not_before = (SystemTime::now() - CLOCK_SKEW).into();
        params.not_after = (SystemTime::now() + days * DAY).into();
    }
    params
}

/// The first byte keeps the number positive and its encoding at full length.
fn serial_for(key: &impl PublicKeyData) -> Vec<u8> {
    let mut serial = Sha256::digest(key.der_bytes())[..12].to_vec();
    serial[0] = 0x40 | (serial[0] & 0x3f);
    serial
}

impl Authority {
    /// Creates an authority that is valid for `days`, or without a limit.
    ///
    /// # Errors
    /// If no key can be generated.
    pub fn new(name: &str, days: Option<u32>) -> Result<Self, rcgen::Error> {
        let key = KeyPair::generate()?;
        let mut params = params(name, days, &serial_for(&key));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pem = params.self_signed(&key)?.pem();
        Ok(Self { issuer: Issuer::new(params, key), pem })
    }

    /// An existing authority, from its certificate and key.
    pub(super) fn with_key(der: &[u8], key: KeyPair, pem: String) -> Result<Self, rcgen::Error> {
        Ok(Self { issuer: Issuer::from_ca_cert_der(&der.into(), key)?, pem })
    }

    /// The contents of `ca.pem`.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    pub(super) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate with a new key, valid for `days` or without a limit.
    ///
    /// # Errors
    /// If no key can be generated, or a service's name is not ASCII.
    pub fn issue(
        &self,
        name: &str,
        usage: Usage,
        days: Option<u32>,
    ) -> Result<Issued, rcgen::Error> {
        self.issue_in(None, name, usage, days)
    }

    /// Like [`Authority::issue`]; with a cluster's id, the certificate is refused in every other.
    ///
    /// # Errors
    /// As [`Authority::issue`].
    pub fn issue_in(
        &self,
        cluster: Option<&str>,
        name: &str,
        usage: Usage,
        days: Option<u32>,
    ) -> Result<Issued, rcgen::Error> {
        let served = [name];
        self.issue_serving(cluster, name, if usage == Usage::Service { &served } else { &[] }, days)
    }

    /// A client's certificate that is also a server's for these names and addresses.
    pub(super) fn issue_serving(
        &self,
        cluster: Option<&str>,
        name: &str,
        served: &[&str],
        days: Option<u32>,
    ) -> Result<Issued, rcgen::Error> {
        let key = KeyPair::generate()?;
        Ok(Issued { key: key.serialize_pem(), ..self.certify(&key, cluster, name, served, days)? })
    }

    /// The same for a key that stays with its owner.
    pub(super) fn certify(
        &self,
        key: &impl PublicKeyData,
        cluster: Option<&str>,
        name: &str,
        served: &[&str],
        days: Option<u32>,
    ) -> Result<Issued, rcgen::Error> {
        let serial = serial_for(key);
        let mut params = params(name, days, &serial);
        if let Some(cluster) = cluster {
            let unit = format!("{}{cluster}", quorate_config::pins::CLUSTER_UNIT);
            params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
        }
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages = vec![ClientAuth];
        if !served.is_empty() {
            params.subject_alt_names =
                CertificateParams::new(Vec::from_iter(served.iter().map(ToString::to_string)))?
                    .subject_alt_names;
            params.extended_key_usages.push(ServerAuth);
        }
        let certificate = params.signed_by(key, &self.issuer)?.pem();
        Ok(Issued { serial: hex::encode(serial), certificate, key: String::new() })
    }

    /// A signed revocation list as PEM, from serial numbers and the times of their revocation.
    pub(super) fn revocation_list(
        &self,
        revoked: &[(Vec<u8>, SystemTime)],
    ) -> Result<String, rcgen::Error> {
        let entry = |(serial, at): &(Vec<u8>, SystemTime)| RevokedCertParams {
            serial_number: SerialNumber::from_slice(serial),
            revocation_time: (*at).into(),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: SystemTime::now().into(),
            // The list is replaced only by the next revocation, so it must not expire before that.
            next_update: (SystemTime::now() + crate::pki::AUTHORITY_DAYS * DAY).into(),
            // Entries are never removed, so their count grows with every list.
            crl_number: SerialNumber::from(revoked.len() as u64),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.issuer)?.pem()
    }
}
