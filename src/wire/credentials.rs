//! This process's certificate, key and authority: read at start and again whenever the files change,
//! so that a renewal needs no restart. New files that peers would reject are refused with a warning,
//! and the previous ones stay in use. Revocation lists in the authority's file are enforced.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_config::TlsFiles;
use quorate_config::pins::Pins;
use quorate_model::observation::Certificate;
use quorate_model::{Span, WallTime};
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::client::danger::ServerCertVerifier as _;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime,
};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::version::TLS13;
use tokio_rustls::rustls::{ClientConfig, CommonState, RootCertStore, ServerConfig};

use crate::renewed::Renewed;
use crate::revocable::{Serial, revoked_in};

/// A certificate file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {why}")]
pub struct TlsError {
    /// The path of the file.
    pub file: String,
    /// What is wrong with the file.
    pub why: String,
}

impl TlsError {
    pub(super) fn new(path: &Path, why: impl std::fmt::Display) -> Self {
        Self { file: path.display().to_string(), why: why.to_string() }
    }
}

/// How long a new connection waits for the files to be checked.
const READ_MAX: Duration = Duration::from_millis(200);
/// The ALPN protocol name that gRPC needs.
const HTTP2: &[u8] = b"h2";

/// The most recently loaded TLS configuration, shared by clients and servers in this process.
#[derive(Clone, Debug)]
pub struct Credentials(Arc<Shared>, Arc<Mutex<Arc<Pins>>>);

#[derive(Debug)]
struct Shared {
    files: TlsFiles,
    /// `None` for a user.
    renewed: Option<Renewed>,
    reading: Mutex<Reading>,
    loaded: Mutex<Arc<Loaded>>,
}

#[derive(Debug)]
struct Reading {
    /// The state of the files that are in use.
    stamps: [Stamp; 5],
    /// Why newer files were refused, so that it is logged once.
    refused: String,
}

/// The TLS configurations built from one set of files.
#[derive(Debug)]
pub(super) struct Loaded {
    pub(super) server: Arc<ServerConfig>,
    /// Like `server`, for HTTP/1.1, and a client needs no certificate.
    pub(super) https: Arc<ServerConfig>,
    pub(super) client: Arc<ClientConfig>,
    /// The certificate chain and its key.
    pub(super) own: CertifiedKey,
    /// The certificates in the authority's revocation lists.
    pub(super) revoked: BTreeSet<Serial>,
    validity: Vec<Validity>,
    /// The certificate's common name, which is this process's identity.
    pub(super) name: String,
    /// Why a peer with the same authorities would reject it as a client, and as a server.
    rejected: [Option<String>; 2],
}

impl Loaded {
    /// Why these files must not replace `previous`. Only the uses that `previous` was fit for count:
    /// a user's certificate, for example, need not be valid for a server.
    fn unfit_to_replace(&self, previous: &Self, wall: WallTime) -> Option<String> {
        if self.name != previous.name {
            return Some(format!("it is issued to {:?}, not {:?}", self.name, previous.name));
        }
        // Peers do not check the dates of an authority that they trust.
        for Validity { what, from, until } in self.validity.iter().filter(|v| v.what != AUTHORITY) {
            if !(*from..*until).contains(&wall.0) {
                let (from, until) = (WallTime(*from).rfc3339(), WallTime(*until).rfc3339());
                return Some(format!(
                    "the {what} certificate is valid only from {from} to {until}"
                ));
            }
        }
        let mut uses = self.rejected.iter().zip(&previous.rejected);
        uses.find_map(|(now, before)| now.clone().filter(|_| before.is_none()))
    }
}

const AUTHORITY: &str = "authority";

/// A certificate's validity period, in ms since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Validity {
    what: &'static str,
    from: i64,
    until: i64,
}

/// A file's inode, size and ctime, used to detect changes; `None` if it cannot be read.
type Stamp = Option<(u64, u64, i64, i64)>;

fn stamp(path: &Path) -> Stamp {
    use std::os::unix::fs::MetadataExt as _;
    let found = std::fs::metadata(path).ok()?;
    Some((found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
}

impl Credentials {
    /// Reads the files.
    ///
    /// # Errors
    /// [`TlsError`] naming the file.
    pub fn read(files: &TlsFiles) -> Result<Self, TlsError> {
        Self::with(files, None)
    }

    /// Those of an agent or a plane, with what was delivered to its state directory.
    pub fn of_service(files: &TlsFiles, state_dir: &Path) -> Result<Self, TlsError> {
        Self::with(files, Some(Renewed::in_directory(state_dir)))
    }

    fn with(files: &TlsFiles, renewed: Option<Renewed>) -> Result<Self, TlsError> {
        let stamps = stamps(files, renewed.as_ref());
        let loaded = Arc::new(load_in_use(files, renewed.as_ref())?);
        let shared = Shared {
            files: files.clone(),
            renewed,
            reading: Mutex::new(Reading { stamps, refused: String::new() }),
            loaded: Mutex::new(loaded),
        };
        Ok(Self(Arc::new(shared), Arc::default()))
    }

    /// Enforces an allowlist's pins on every connection, in both directions.
    #[must_use]
    pub fn pinned(self, pins: &Pins) -> Self {
        Self(self.0, Arc::new(Mutex::new(Arc::new(pins.clone()))))
    }

    /// Replaces the pins, in every clone.
    pub fn repin(&self, pins: &Pins) {
        *self.1.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(pins.clone());
    }

    pub(super) fn pins(&self) -> Arc<Pins> {
        Arc::clone(&self.1.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Why peers with these pins would refuse this process; `None` if they would not.
    pub fn refused_by(&self, pins: &Pins) -> Option<String> {
        let loaded = self.now();
        pins.refuses_certificate(&loaded.name, &loaded.own.cert[0])
    }

    /// Checks a completed handshake against the pins, before any message is sent. `server` is the
    /// name that was called; `None` for an incoming connection.
    pub(super) fn admit(&self, tls: &CommonState, server: Option<&str>) -> std::io::Result<()> {
        let der = tls.peer_certificates().and_then(<[_]>::first).map_or(&[][..], |der| der);
        let name = server.map(String::from).or_else(|| crate::tls::common_name(der));
        let suite = tls.negotiated_cipher_suite().and_then(|suite| suite.suite().as_str());
        let suite = suite.unwrap_or_default().replace("TLS13_", "TLS_");
        let refused = self.pins().refuses_certificate(&name.unwrap_or_default(), der);
        refused
            .or_else(|| self.pins().refuses_suite(&suite))
            .map_or(Ok(()), |why| Err(std::io::Error::other(why)))
    }

    /// Reads the files again if they changed. May wait for the disk.
    pub fn observe(&self) {
        // Only one check runs at a time, so that a hung disk blocks only one thread.
        let Ok(mut known) = self.0.reading.try_lock() else { return };
        let found = stamps(&self.0.files, self.0.renewed.as_ref());
        if known.stamps == found {
            return;
        }
        let loaded = load_in_use(&self.0.files, self.0.renewed.as_ref()).and_then(|loaded| {
            let unfit = self.unfit_as_next(&loaded);
            unfit.map_or(Ok(loaded), |why| Err(TlsError::new(&self.0.files.cert, why)))
        });
        match loaded {
            Ok(loaded) => {
                *known = Reading { stamps: found, refused: String::new() };
                let until = loaded.validity.iter().map(|v| v.until).min().unwrap_or_default();
                tracing::info!("certificates reloaded: valid until {}", WallTime(until).rfc3339());
                *self.0.loaded.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(loaded);
            }
            // The files are tried again each time, because they may only be not valid yet.
            Err(error) if known.refused == error.to_string() => {}
            Err(error) => {
                tracing::warn!("the new certificates are refused and the old stay in use: {error}");
                known.refused = error.to_string();
            }
        }
    }

    pub(super) fn unfit_as_next(&self, next: &Loaded) -> Option<String> {
        let unfit = next.unfit_to_replace(&self.now(), WallTime(now_ms()));
        unfit.or_else(|| self.pins().refuses_certificate(&next.name, &next.own.cert[0]))
    }

    /// The files that the configuration names.
    pub(super) fn configured(&self) -> &TlsFiles {
        &self.0.files
    }

    pub(super) fn renewed(&self) -> Option<&Renewed> {
        self.0.renewed.as_ref()
    }

    /// Why peers would reject these files for the node called `name`; `None` if they would not.
    /// Expiry is reported by [`Credentials::certificates`].
    pub fn unfit_for_node(&self, name: &str) -> Option<String> {
        let loaded = self.now();
        let unfit = self.unfit_for_user(name).or_else(|| loaded.rejected[1].clone());
        unfit.or_else(|| self.pins().refuses_certificate(name, &loaded.own.cert[0]))
    }

    /// The same for a user, whose certificate need not be valid for a server.
    pub fn unfit_for_user(&self, name: &str) -> Option<String> {
        let loaded = self.now();
        if loaded.name != name {
            return Some(format!("it is issued to {:?}, not {name:?}", loaded.name));
        }
        loaded.rejected[0].clone()
    }

    pub(super) fn now(&self) -> Arc<Loaded> {
        Arc::clone(&self.0.loaded.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reloads the files if they changed, waiting at most `READ_MAX` for the disk.
    pub async fn refresh(&self) {
        let me = self.clone();
        let observe = tokio::task::spawn_blocking(move || me.observe());
        // After a timeout, the previous credentials stay in use.
        let _ = tokio::time::timeout(READ_MAX, observe).await;
    }

    /// Refreshes the credentials and returns them, for a new connection.
    pub(super) async fn current(&self) -> Arc<Loaded> {
        self.refresh().await;
        self.now()
    }

    /// The remaining validity of each certificate.
    pub fn certificates(&self, wall: WallTime) -> Vec<Certificate> {
        self.now().validity.iter().map(|found| certificate(found, found.what, wall)).collect()
    }
}

fn now_ms() -> i64 {
    chrono::Utc::now().timestamp_millis()
}

/// The certificate of a file that expires first, labelled `what`.
///
/// # Errors
/// When it cannot be read.
pub fn certificate_in(path: &Path, what: &str, wall: WallTime) -> Result<Certificate, TlsError> {
    let all = validities("", path, &certificates(path)?)?;
    let first = all.iter().min_by_key(|v| v.until).unwrap_or(&all[0]);
    Ok(certificate(first, what, wall))
}

fn certificate(found: &Validity, what: &str, wall: WallTime) -> Certificate {
    Certificate {
        what: what.to_owned(),
        until: WallTime(found.until),
        left: coarse(found.until.saturating_sub(wall.0)),
        lifetime: millis(found.until.saturating_sub(found.from)),
    }
}

/// Saturates at about 584 years, because some certificates never expire.
fn millis(ms: i64) -> Span {
    Span(u64::try_from(ms).unwrap_or(0).saturating_mul(1_000_000))
}

/// Rounds down to whole days, hours, minutes or seconds, so that reports do not change constantly.
fn coarse(ms: i64) -> Span {
    const MINUTE: i64 = 60_000;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;
    let unit = match ms {
        _ if ms >= 2 * DAY => DAY,
        _ if ms >= 2 * HOUR => HOUR,
        _ if ms >= 2 * MINUTE => MINUTE,
        _ => 1_000,
    };
    millis(ms - ms.rem_euclid(unit))
}

fn stamps(files: &TlsFiles, renewed: Option<&Renewed>) -> [Stamp; 5] {
    [
        stamp(&files.ca),
        stamp(&files.cert),
        stamp(&files.key),
        renewed.and_then(|renewed| stamp(&renewed.in_use(files).cert)),
        renewed.and_then(|renewed| stamp(&renewed.list_file())),
    ]
}

/// The bytes of a PEM file, without a byte order mark.
fn pem(path: &Path) -> Result<Vec<u8>, TlsError> {
    quorate_os::read_text(path)
        .map(String::into_bytes)
        .map_err(|e| TlsError::new(path, format!("cannot be read: {e}")))
}

/// Reads the certificates in a PEM file; it is an error if there are none.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all = CertificateDer::pem_slice_iter(&pem(path)?)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|e| TlsError::new(path, format!("cannot be read: {e}")));
    match all {
        Ok(found) if found.is_empty() => Err(TlsError::new(path, "contains no certificate")),
        other => other,
    }
}

pub(super) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_slice(&pem(path)?)
        .map_err(|e| TlsError::new(path, format!("cannot be read: {e}")))
}

fn validities(
    what: &'static str,
    path: &Path,
    certificates: &[CertificateDer<'_>],
) -> Result<Vec<Validity>, TlsError> {
    let ms = |at: x509_parser::time::ASN1Time| at.timestamp().saturating_mul(1_000);
    let one = |der: &CertificateDer<'_>| {
        let (_, certificate) =
            x509_parser::parse_x509_certificate(der).map_err(|e| TlsError::new(path, e))?;
        let validity = certificate.validity();
        Ok(Validity { what, from: ms(validity.not_before), until: ms(validity.not_after) })
    };
    certificates.iter().map(one).collect()
}

fn load_in_use(files: &TlsFiles, renewed: Option<&Renewed>) -> Result<Loaded, TlsError> {
    match renewed {
        Some(renewed) => load(&renewed.in_use(files), renewed.list(&files.ca)?),
        None => load(files, None),
    }
}

pub(super) fn load(
    files: &TlsFiles,
    delivered: Option<CertificateRevocationListDer<'static>>,
) -> Result<Loaded, TlsError> {
    let (authorities, chain) = (certificates(&files.ca)?, certificates(&files.cert)?);
    let key = || private_key(&files.key);
    let mut roots = RootCertStore::empty();
    for authority in &authorities {
        roots.add(authority.clone()).map_err(|e| TlsError::new(&files.ca, e))?;
    }
    let roots = Arc::new(roots);
    let provider = Arc::new(crate::tls::provider());
    let unusable = |e| {
        TlsError::new(
            &files.cert,
            format!("does not match the key in {}: {e}", files.key.display()),
        )
    };
    let versions = |e| TlsError::new(&files.cert, e);
    let unusable_ca = |e| TlsError::new(&files.ca, e);
    let mut lists: Vec<_> = CertificateRevocationListDer::pem_slice_iter(&pem(&files.ca)?)
        .collect::<Result<_, _>>()
        .map_err(|e| TlsError::new(&files.ca, format!("cannot be read: {e}")))?;
    lists.extend(delivered);
    // A handshake consults only an authority's first list, and the longest is its newest.
    lists.sort_by_cached_key(|list| std::cmp::Reverse(revoked_in(list).len()));
    let revoked = lists.iter().flat_map(|list| revoked_in(list)).collect();
    // An authority that has revoked nothing has no list.
    let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
        .with_crls(lists.clone())
        .allow_unknown_revocation_status();
    let verifier = clients.clone().build().map_err(unusable_ca)?;
    let server_verifier = WebPkiServerVerifier::builder_with_provider(roots, provider.clone())
        .with_crls(lists)
        .allow_unknown_revocation_status()
        .build()
        .map_err(unusable_ca)?;
    let own = validities("own", &files.cert, &chain[..1])?;
    let intermediates = validities("intermediate", &files.cert, &chain[1..])?;
    // Checked at a time when the whole chain is valid, so that dates hide no other fault.
    let valid_from = own.iter().chain(&intermediates).map(|v| v.from).max().unwrap_or_default();
    let at = UnixTime::since_unix_epoch(Duration::from_millis(valid_from.try_into().unwrap_or(0)));
    let name = crate::tls::common_name(&chain[0]).unwrap_or_default();
    let as_client = verifier.verify_client_cert(&chain[0], &chain[1..], at).map(drop);
    let as_server = || -> Result<(), Box<dyn std::error::Error>> {
        let name = ServerName::try_from(name.as_str())?;
        Ok(server_verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], at).map(drop)?)
    };
    let ca = files.ca.display();
    let rejected = [
        as_client.err().map(|e| format!("not valid as a client certificate under {ca}: {e}")),
        as_server().err().map(|e| format!("not valid as a server certificate under {ca}: {e}")),
    ];
    let server = |verifier, protocol: &[u8]| -> Result<_, TlsError> {
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(versions)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key()?)
            .map_err(unusable)?;
        server.alpn_protocols = vec![protocol.to_vec()];
        Ok(Arc::new(server))
    };
    let https = server(clients.allow_unauthenticated().build().map_err(unusable_ca)?, b"http/1.1")?;
    let server = server(verifier, HTTP2)?;
    let certified = CertifiedKey::from_der(chain.clone(), key()?, &provider).map_err(unusable)?;
    let mut client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(versions)?
        .with_webpki_verifier(server_verifier)
        .with_client_auth_cert(chain.clone(), key()?)
        .map_err(unusable)?;
    client.alpn_protocols = vec![HTTP2.to_vec()];
    let mut validity = own;
    // While one authority replaces another, the one that lasts longest counts.
    let trusted = validities(AUTHORITY, &files.ca, &authorities)?;
    validity.extend(trusted.into_iter().max_by_key(|v| v.until));
    validity.extend(intermediates.into_iter().min_by_key(|v| v.until));
    Ok(Loaded {
        server,
        https,
        client: Arc::new(client),
        own: certified,
        revoked,
        validity,
        name,
        rejected,
    })
}

#[cfg(test)]
#[path = "credentials_tests.rs"]
mod tests;
