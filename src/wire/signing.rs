//! Signs statements about the audit log with the plane's TLS key, and verifies them against the
//! certificate authority. An auditor therefore needs only `ca.pem`.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate_model::WallTime;
use quorate_model::seal::{Seal, Statement};
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

use crate::credentials::{self, Credentials, TlsError};

/// Precedes the signed text. No TLS handshake signs a message that begins like this.
const CONTEXT: &str = "quorate audit seal\n";

const SCHEMES: [SignatureScheme; 4] = [
    SignatureScheme::ED25519,
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::RSA_PSS_SHA256,
];

impl Credentials {
    /// Signs a statement with this process's key.
    ///
    /// # Errors
    /// If the key cannot sign.
    pub fn seal(&self, statement: &Statement) -> Result<Seal, String> {
        self.sign(CONTEXT, statement)
    }

    /// `context` is a line that tells this kind of document from all others.
    pub(super) fn sign(
        &self,
        context: &str,
        statement: &impl serde::Serialize,
    ) -> Result<Seal, String> {
        let own = &self.now().own;
        let signer = own.key.choose_scheme(&SCHEMES).ok_or("the TLS key's type cannot sign")?;
        let statement = serde_json::to_string(statement).map_err(|e| e.to_string())?;
        let signature = signer.sign(format!("{context}{statement}").as_bytes());
        Ok(Seal {
            statement,
            scheme: signer.scheme().into(),
            signature: BASE64_STANDARD.encode(signature.map_err(|e| e.to_string())?),
            certificates: own.cert.iter().map(|der| BASE64_STANDARD.encode(der)).collect(),
        })
    }
}

/// The certificate authorities that an auditor trusts.
#[derive(Debug)]
pub struct Authorities(Vec<CertificateDer<'static>>);

impl Authorities {
    /// Reads a PEM file.
    ///
    /// # Errors
    /// If it cannot be read or has no certificate.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        credentials::certificates(path).map(Self)
    }

    /// Checks that a control plane signed the seal. Its certificate has to have been valid at the
    /// time in the statement, so that an export outlives it.
    ///
    /// # Errors
    /// Why the seal is not to be trusted.
    pub fn verify(&self, seal: &Seal) -> Result<(), String> {
        let signer = self.signer(CONTEXT, seal, seal.claimed().ok_or("it is damaged")?.at)?;
        match crate::tls::common_name(&signer).unwrap_or_default() {
            name if name == "plane" => Ok(()),
            name => Err(format!("it was signed by {name:?}, not by the control plane")),
        }
    }

    /// The certificate of the service that signed a document, if it was valid at that time.
    pub(super) fn signer(
        &self,
        context: &str,
        seal: &Seal,
        at: WallTime,
    ) -> Result<CertificateDer<'static>, String> {
        let damaged = || "it is damaged".to_owned();
        let decode = |text: &String| BASE64_STANDARD.decode(text).map_err(|_| damaged());
        let chain = seal.certificates.iter().map(|text| decode(text).map(CertificateDer::from));
        let chain = chain.collect::<Result<Vec<_>, _>>()?;
        let (own, intermediates) = chain.split_first().ok_or_else(damaged)?;
        let certificate = webpki::EndEntityCert::try_from(own).map_err(|_| damaged())?;
        let at = u64::try_from(at.0).map_err(|_| damaged())?;
        let at = UnixTime::since_unix_epoch(Duration::from_millis(at));
        let anchors = self.0.iter().filter_map(|der| webpki::anchor_from_trusted_cert(der).ok());
        let anchors: Vec<_> = anchors.collect();
        let algorithms = crate::tls::provider().signature_verification_algorithms;
        let usage = webpki::KeyUsage::server_auth();
        certificate
            .verify_for_usage(algorithms.all, &anchors, intermediates, at, usage, None, None)
            .map_err(|e| format!("its certificate was not issued by this authority ({e})"))?;
        let message = format!("{context}{}", seal.statement);
        let signature = decode(&seal.signature)?;
        let of_scheme = algorithms.mapping.iter().filter(|(s, _)| u16::from(*s) == seal.scheme);
        of_scheme
            .flat_map(|(_, algorithms)| algorithms.iter())
            .any(|with| certificate.verify_signature(*with, message.as_bytes(), &signature).is_ok())
            .then(|| own.clone())
            .ok_or_else(|| "its signature does not match its statement".to_owned())
    }
}

#[cfg(test)]
#[path = "signing_tests.rs"]
mod tests;
