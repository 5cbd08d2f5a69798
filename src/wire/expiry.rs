//! Errors about expired certificates, with the date and the way back.

use std::io;

use quorate_model::WallTime;
use quorate_os as os;
use tokio_rustls::rustls::{CertificateError, Error};

use crate::credentials::Credentials;

fn expired(what: &str, at: WallTime) -> io::Error {
    io::Error::other(format!(
        "{what} expired at {}. Hint: run `quorate pki renew DIR` where the authority is kept, and \
         for a host `quorate install DIR` on it; see \"After expiry\" in docs/operate/certificates.md",
        at.seconds()
    ))
}

impl Credentials {
    /// A server would only close the connection.
    pub(super) fn check_own_expiry(&self) -> io::Result<()> {
        let now = os::wall();
        match self.certificates(now).first().filter(|own| own.until < now) {
            Some(own) => {
                Err(expired(&format!("the certificate of {}", self.now().name), own.until))
            }
            None => Ok(()),
        }
    }

    /// The error of a handshake, in other words if either side's certificate has expired.
    pub(super) fn explain_expiry(&self, error: io::Error) -> io::Error {
        match error.get_ref().and_then(|cause| cause.downcast_ref()) {
            Some(Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after, ..
            })) => expired("its certificate", WallTime(not_after.as_secs().cast_signed() * 1_000)),
            _ => self.check_own_expiry().err().unwrap_or(error),
        }
    }
}
