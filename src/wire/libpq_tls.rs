//! Verifies a PostgreSQL server as libpq does for each `sslmode`.

use std::path::Path;
use std::sync::Arc;

use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme,
};
use x509_parser::prelude::X509Certificate;

use crate::trusted_file::TrustedFile;

#[derive(Debug)]
struct Verifier {
    /// Without them, the connection is only encrypted.
    roots: Option<TrustedFile>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

/// `client` has the paths of a certificate and its key. A name is checked only against `roots`.
pub fn config(
    client: Option<(&Path, &Path)>,
    roots: Option<&Path>,
    checks_name: bool,
) -> Result<ClientConfig, String> {
    let mut config = crate::outbound::tls_as(client, None, false)?;
    let provider = Arc::clone(config.crypto_provider());
    let algorithms = provider.signature_verification_algorithms;
    let roots = roots.map(|file| TrustedFile::read(file, provider)).transpose()?;
    config.dangerous().set_certificate_verifier(Arc::new(Verifier {
        roots,
        checks_name,
        algorithms,
    }));
    Ok(config)
}

/// Unlike rustls, this reads certificates of version 1, which `openssl x509 -req` long made.
fn parsed<'a>(certificate: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, Error> {
    let parsed = x509_parser::parse_x509_certificate(certificate);
    Ok(parsed.map_err(|_| CertificateError::BadEncoding)?.1)
}

/// The common name counts only in a certificate without alternative names.
fn has_common_name(certificate: &X509Certificate<'_>, name: &str) -> bool {
    let common = certificate.subject().iter_common_name().next().and_then(|own| own.as_str().ok());
    matches!(certificate.subject_alternative_name(), Ok(None))
        && common.is_some_and(|common| common.eq_ignore_ascii_case(name))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        server: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        use CertificateError::{NotValidForName, NotValidForNameContext};
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        match roots.verify_server_cert(server, intermediates, name, ocsp, now) {
            // The name is checked last, so the chain and the dates are valid.
            Err(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. }))
                if !self.checks_name || has_common_name(&parsed(server)?, &name.to_str()) =>
            {
                Ok(ServerCertVerified::assertion())
            }
            Err(_) if parsed(server)?.version().0 == 0 => Err(Error::General(
                "an X.509 version 1 certificate cannot be verified; issue one with a subjectAltName"
                    .into(),
            )),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let certificate = parsed(certificate)?;
        let key = certificate.public_key().raw.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
