//! Verifies a server against a file of certificates, as OpenSSL does. The file may hold the server's
//! own self-signed certificate, which `openssl req -x509` marks as an authority's.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{WebPkiServerVerifier, verify_server_name};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use crate::credentials::certificates;

#[derive(Debug)]
pub(super) struct TrustedFile {
    listed: Vec<CertificateDer<'static>>,
    chains: Arc<WebPkiServerVerifier>,
}

impl TrustedFile {
    pub(super) fn read(path: &Path, provider: Arc<CryptoProvider>) -> Result<Self, String> {
        let listed = certificates(path).map_err(|error| error.to_string())?;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(listed.clone());
        let chains = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build();
        Ok(Self { listed, chains: chains.map_err(|error| format!("{}: {error}", path.display()))? })
    }
}

impl ServerCertVerifier for TrustedFile {
    fn verify_server_cert(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.listed.iter().any(|listed| listed == server) {
            return self.chains.verify_server_cert(server, intermediates, name, ocsp, now);
        }
        let (_, parsed) = x509_parser::parse_x509_certificate(server)
            .map_err(|_| CertificateError::BadEncoding)?;
        match i64::try_from(now.as_secs()).unwrap_or(i64::MAX) {
            now if now < parsed.validity().not_before.timestamp() => {
                Err(CertificateError::NotValidYet.into())
            }
            now if now > parsed.validity().not_after.timestamp() => {
                Err(CertificateError::Expired.into())
            }
            _ => verify_server_name(&ParsedCertificate::try_from(server)?, name)
                .map(|()| ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listed_certificate_is_accepted_for_its_own_name_and_period_only() {
        let issue = || {
            let mut parameters = rcgen::CertificateParams::new(["db1".to_owned()]).unwrap();
            parameters.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap()
        };
        let (own, other, file) = (issue(), issue(), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(&file, own.pem()).unwrap();
        let provider = Arc::new(crate::tls::provider());
        let trusted = TrustedFile::read(file.path(), provider).unwrap();
        let accepts = |certificate: &rcgen::Certificate, name: &'static str, now| {
            let name = ServerName::try_from(name).unwrap();
            trusted.verify_server_cert(certificate.der(), &[], &name, &[], now).is_ok()
        };
        assert!(accepts(&own, "db1", UnixTime::now()));
        assert!(!accepts(&own, "db2", UnixTime::now()));
        assert!(!accepts(&other, "db1", UnixTime::now()));
        assert!(!accepts(&own, "db1", UnixTime::since_unix_epoch(std::time::Duration::ZERO)));
    }
}
