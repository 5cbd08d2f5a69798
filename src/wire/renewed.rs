//! The certificates and the revocation list that were delivered to a service, in `STATE_DIR/certificates`.
//!
//! A certificate and its key are one file, so that they change together. It is named after the configured
//! certificate that it stands in for, so it no longer applies once an operator replaces that.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use quorate_config::TlsFiles;
use quorate_config::pins::subject_of;
use quorate_config::store::EtcdConfig;
use quorate_model::text::counted;
use sha2::{Digest as _, Sha256};
use tokio_rustls::rustls::pki_types::CertificateRevocationListDer as List;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use crate::credentials::{Credentials, TlsError, certificates, load};
use crate::revocable::{revoked_in, serial_of};

const UNTRUSTED: &str = "the revocation list is not signed by a trusted authority";

#[derive(Debug)]
pub(super) struct Renewed(PathBuf);

impl Renewed {
    pub(super) fn in_directory(state_dir: &Path) -> Self {
        Self(state_dir.join("certificates"))
    }

    fn file_for(&self, configured: &TlsFiles) -> Result<PathBuf, TlsError> {
        let digest = Sha256::digest(&certificates(&configured.cert)?[0]);
        Ok(self.0.join(format!("{}.pem", hex::encode(&digest[..16]))))
    }

    pub(super) fn in_use(&self, configured: &TlsFiles) -> TlsFiles {
        let renewed = self.0.exists().then(|| self.file_for(configured).ok()).flatten();
        match renewed.filter(|file| file.exists()) {
            Some(file) => with_pair_in(configured, &file),
            None => configured.clone(),
        }
    }

    pub(super) fn list_file(&self) -> PathBuf {
        self.0.join("revoked.pem")
    }

    /// The delivered list, unless its authority is no longer trusted.
    pub(super) fn list(&self, ca: &Path) -> Result<Option<List<'static>>, TlsError> {
        let file = self.list_file();
        let list = match std::fs::read(&file) {
            Err(error)
                if [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind()) =>
            {
                return Ok(None);
            }
            Err(error) => Err(format!("cannot be read: {error}")),
            Ok(pem) => trusted_list(&pem, ca),
        };
        list.map_err(|why| TlsError::new(&file, format!("{why}. Hint: copy it from another host")))
    }

    /// Replaces a file atomically, if `check` accepts the new one. Only this user can read it.
    fn replace(
        &self,
        file: &Path,
        text: &str,
        check: impl FnOnce(&Path) -> Result<(), String>,
    ) -> Result<(), String> {
        let failed = |error| format!("cannot write to {}: {error}", self.0.display());
        std::fs::create_dir_all(&self.0).map_err(failed)?;
        let mut checked = Ok(());
        let written = quorate_os::write_prepared(file, text.as_bytes(), 0o600, |new| {
            checked = check(new.path());
            checked.clone().map_err(std::io::Error::other)
        });
        checked?;
        // The directory may be new.
        written.and_then(|()| std::fs::File::open(self.0.join(".."))?.sync_all()).map_err(failed)
    }
}

fn serials(list: &[u8]) -> BTreeSet<String> {
    revoked_in(list).iter().map(|(_, serial)| hex::encode(serial)).collect()
}

/// `None` if no authority in `ca` has signed it.
fn trusted_list(pem: &[u8], ca: &Path) -> Result<Option<List<'static>>, String> {
    const DAMAGED: &str = "the revocation list is damaged";
    let der = List::from_pem_slice(pem).map_err(|_| DAMAGED)?;
    let (_, list) = x509_parser::parse_x509_crl(&der).map_err(|_| DAMAGED)?;
    let is_signed = certificates(ca).into_iter().flatten().any(|authority| {
        x509_parser::parse_x509_certificate(&authority)
            .is_ok_and(|(_, authority)| list.verify_signature(authority.public_key()).is_ok())
    });
    Ok(is_signed.then_some(der))
}

fn with_pair_in(files: &TlsFiles, file: &Path) -> TlsFiles {
    TlsFiles { ca: files.ca.clone(), cert: file.into(), key: file.into() }
}

/// Configured certificates that a renewal can stand in for.
pub trait Renewable {
    /// The files that a service with this state directory uses in place of these.
    fn in_use(&self, state_dir: &Path) -> Self;
}

impl Renewable for TlsFiles {
    fn in_use(&self, state_dir: &Path) -> Self {
        Renewed::in_directory(state_dir).in_use(self)
    }
}

impl Renewable for EtcdConfig {
    fn in_use(&self, state_dir: &Path) -> Self {
        let own = self.member_files().map(|files| files.in_use(state_dir));
        let certificate = own.map(|own| (own.cert, own.key)).or(self.certificate.clone());
        Self { certificate, ..self.clone() }
    }
}

impl Credentials {
    /// The serial number of the certificate in use, in hex.
    pub fn serial(&self) -> String {
        hex::encode(serial_of(&self.now().own.cert[0]).unwrap_or_default().1)
    }

    /// The serial numbers that the issuer of that certificate has revoked.
    pub(super) fn revoked(&self) -> BTreeSet<String> {
        let loaded = self.now();
        let (own, _) = serial_of(&loaded.own.cert[0]).unwrap_or_default();
        let revoked = loaded.revoked.iter().filter(|(issuer, _)| *issuer == own);
        revoked.map(|(_, serial)| hex::encode(serial)).collect()
    }

    /// Stores a certificate with its key, if peers would accept it in place of the current one.
    pub(super) fn keep_certificate(&self, pem: &str) -> Result<(), String> {
        let renewed = self.renewed().ok_or("there is no state directory")?;
        let file = renewed.file_for(self.configured()).map_err(|error| error.to_string())?;
        let list = renewed.list(&self.configured().ca).map_err(|error| error.to_string())?;
        renewed.replace(&file, pem, |new| {
            let unfit = match load(&with_pair_in(self.configured(), new), list) {
                Ok(next)
                    if subject_of(&next.own.cert[0]) != subject_of(&self.now().own.cert[0]) =>
                {
                    Some("it has another subject".into())
                }
                Ok(next) => self.unfit_as_next(&next),
                Err(error) => Some(error.why),
            };
            unfit.map_or(Ok(()), |why| Err(format!("the new certificate is refused: {why}")))
        })?;
        self.observe();
        Ok(())
    }

    /// The number of certificates that it refuses as revoked.
    pub fn revoked_count(&self) -> usize {
        self.now().revoked.len()
    }

    pub(super) fn delivered_list(&self) -> Option<String> {
        std::fs::read_to_string(self.renewed()?.list_file()).ok()
    }

    /// Stores a peer's revocation list, unless it adds nothing.
    pub fn keep_longer_list(&self, pem: &str) -> Result<(), String> {
        let list = trusted_list(pem.as_bytes(), &self.configured().ca)?.ok_or(UNTRUSTED)?;
        let theirs = serials(&list);
        if theirs.is_subset(&self.revoked()) {
            return Ok(());
        }
        self.keep_list(pem, &theirs)?;
        tracing::info!("fetched a revocation list with {}", counted(theirs.len(), "certificate"));
        Ok(())
    }

    /// Stores a revocation list that has exactly the approved serial numbers.
    pub(super) fn keep_list(&self, pem: &str, approved: &BTreeSet<String>) -> Result<(), String> {
        // A delivery and a fetch must not both compare their lists with the same stored one.
        static KEEPING: Mutex<()> = Mutex::new(());
        let _keeping = KEEPING.lock();
        let renewed = self.renewed().ok_or("there is no state directory")?;
        let list = trusted_list(pem.as_bytes(), &self.configured().ca)?;
        let list = list.ok_or(UNTRUSTED)?;
        // The stored list is not in effect while the other files are refused.
        let mut known = self.revoked();
        known.extend(
            renewed.list(&self.configured().ca).iter().flatten().flat_map(|stored| serials(stored)),
        );
        if serials(&list) != *approved {
            return Err("the revocation list is not the one that was signed off".into());
        } else if !known.is_subset(approved) {
            return Err("the revocation list is older than this host's".into());
        } else if approved.contains(&self.serial()) {
            return Err("the revocation list has this host's own certificate".into());
        }
        renewed.replace(&renewed.list_file(), pem, |_| {
            load(&renewed.in_use(self.configured()), Some(list))
                .map(drop)
                .map_err(|error| error.to_string())
        })?;
        self.observe();
        Ok(())
    }
}
