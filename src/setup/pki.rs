//! The authority's directory, and the operations of `quorate pki`.
//!
//! | File | Contents |
//! |---|---|
//! | `ca.pem` | The authority's certificate, followed by its revocation list if there is one |
//! | `ca.key` | Its private key |
//! | `issued/SERIAL.pem` | Every certificate that it has issued |
//! | `issued/SERIAL.replaced` | Empty. The host has confirmed a renewal of that certificate. |
//! | `issued/SERIAL.host` | The host of a plane's certificate, once that has been renewed |
//! | `addresses.yaml` | The part of `identity.yaml` that all users share |
//! | `etcd/ca.pem`, `etcd/ca.key` | The authority of the planes' own etcd, if there is one |

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_access::ApprovalKey;
use quorate_config::read_text;
use quorate_config::yaml::quoted;
use quorate_model::WallTime;
use quorate_os::files::replace;
use rcgen::KeyPair;
use serde::Serialize;
use tokio_rustls::rustls::pki_types::ServerName;
use x509_parser::pem::Pem;

use crate::authority::{Authority, Issued, Usage};
use crate::{FileSet, SetupError, planes};

/// The validity of a new authority.
pub const AUTHORITY_DAYS: u32 = 3_650;
/// The default validity of a certificate.
pub const CERTIFICATE_DAYS: u32 = 365;

/// A revocation list is matched to its authority by name, so an authority that replaces another needs a new one.
pub(super) fn new_authority(owner: &str) -> Result<Authority, SetupError> {
    let name = format!("quorate authority {} of {owner}", &crate::bundle::password()?[..6]);
    Ok(Authority::new(&name, Some(AUTHORITY_DAYS))?)
}

/// The kind of an identity, which decides its files and its roles in the allowlist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Kind {
    /// A user who sees the status.
    Viewer,
    /// A user who operates the cluster and approves plans, with every permission.
    Operator,
    /// A user who also reads the audit log.
    Auditor,
    /// An agent.
    Node,
    /// The control plane.
    Plane,
}

impl Kind {
    /// Checks that `name` can be a certificate's common name, and a directory's name.
    pub(super) fn check_name(self, name: &str) -> Result<(), SetupError> {
        let allowed = |c: char| c.is_alphanumeric() || "-_.@".contains(c);
        let why = match self {
            Kind::Plane if name == "plane" => return Ok(()),
            Kind::Plane => "the control plane is always named plane",
            _ if name.eq_ignore_ascii_case("plane") => "it is reserved for the control plane",
            Kind::Node if ServerName::try_from(name).is_err() => "use a host name, such as db1",
            _ if !name.starts_with(char::is_alphanumeric)
                || name.len() > 63
                || !name.chars().all(allowed) =>
            {
                "use 1 to 63 letters, digits, '-', '_', '.' or '@', and begin with a letter or digit"
            }
            _ => return Ok(()),
        };
        Err(SetupError::Invalid(format!("the name {name:?} cannot be used: {why}")))
    }
}

/// A new identity, whose files were added to a [`FileSet`].
pub(super) struct NewIdentity {
    pub(super) issued: Issued,
    /// Its line for `allowlist.yaml`.
    pub(super) entry: String,
}

/// Creates identities under one authority.
pub(super) struct Enrolment<'a> {
    pub(super) authority: &'a Authority,
    /// The contents of `addresses.yaml`.
    pub(super) addresses: &'a str,
    pub(super) days: u32,
    /// The cluster that the certificates are limited to.
    pub(super) cluster: Option<&'a str>,
}

impl Enrolment<'_> {
    pub(super) fn add(
        &self,
        files: &mut FileSet,
        directory: &Path,
        (name, kind): (&str, Kind),
    ) -> Result<NewIdentity, SetupError> {
        kind.check_name(name)?;
        let (usage, roles) = match kind {
            Kind::Viewer => (Usage::User, "viewer"),
            Kind::Operator => (Usage::User, "operator, approver"),
            Kind::Auditor => (Usage::User, "auditor"),
            Kind::Node => (Usage::Service, "node"),
            Kind::Plane => (Usage::Service, "plane"),
        };
        let issued = self.authority.issue_in(self.cluster, name, usage, Some(self.days))?;
        files.add_certificate(directory, self.authority, &issued);
        let name = quoted(name);
        if usage == Usage::User {
            files.add(directory.join("identity.yaml"), format!("name: {name}\n{}", self.addresses));
        }
        let mut signs = String::new();
        if kind == Kind::Operator {
            let key = ApprovalKey::generate().map_err(SetupError::Invalid)?;
            files.add_secret(directory.join("approval.key"), key.to_hex());
            signs = format!(", approval_key: \"{}\"", key.public_hex());
        }
        Ok(NewIdentity { issued, entry: format!("  - {{name: {name}, roles: [{roles}]{signs}}}") })
    }
}

/// The path, relative to the authority's directory, that records a certificate.
pub(super) fn record_of(issued: &Issued) -> PathBuf {
    Path::new("issued").join(format!("{}.pem", issued.serial))
}

/// A certificate that the authority has issued.
#[derive(Clone, Debug, Serialize)]
pub struct Entry {
    /// The common name.
    pub name: String,
    /// The serial number in hex.
    pub serial: String,
    /// The end of its validity, in RFC 3339 format.
    pub expires: String,
    /// The value that pins it in `allowlist.yaml`.
    pub fingerprint: String,
    /// `valid`, `expired` or `revoked`.
    pub state: &'static str,
    #[serde(skip)]
    pub usage: Usage,
    /// The cluster that it is limited to.
    #[serde(skip)]
    pub cluster: Option<quorate_model::ClusterId>,
    #[serde(rename = "replaced")]
    pub is_replaced: bool,
    /// The host of a plane's certificate, if it is known. All planes have one name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
}

/// An authority's directory, locked against other `quorate pki` commands.
pub struct Pki {
    pub(super) directory: PathBuf,
    pub(super) authority: Authority,
    /// Serial numbers, with the time of their revocation.
    revoked: Vec<(Vec<u8>, SystemTime)>,
    _lock: File,
}

/// The DER contents of the PEM sections that have this label.
fn sections(text: &str, label: &str) -> Vec<Vec<u8>> {
    let all = Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok);
    all.filter(|pem| pem.label == label).map(|pem| pem.contents).collect()
}

/// The text without its revocation lists.
fn without_lists(text: &str) -> String {
    let mut inside = false;
    let keep = |line: &&str| {
        let skip = inside || line.starts_with("-----BEGIN X509 CRL");
        inside = skip && !line.starts_with("-----END X509 CRL");
        !skip
    };
    text.lines().filter(keep).flat_map(|line| [line, "\n"]).collect()
}

impl Pki {
    /// Opens the authority in `directory`, or in its subdirectory `authority`.
    ///
    /// # Errors
    /// If `ca.pem` or `ca.key` is missing or unusable.
    pub fn open(directory: &Path) -> Result<Self, SetupError> {
        let below = directory.join("authority");
        let directory = if below.is_dir() { below } else { directory.to_owned() };
        let (key_file, ca_file) = (directory.join("ca.key"), directory.join("ca.pem"));
        let lock = File::open(&key_file).and_then(|file| file.lock().map(|()| file));
        let lock = lock.map_err(|e| {
            let hint = "pass the directory that `quorate init` wrote with --dir";
            SetupError::file(&key_file, format!("cannot be read: {e}; {hint}"))
        })?;
        let key = KeyPair::from_pem(&read_text(&key_file)?);
        let key = key.map_err(|e| SetupError::file(&key_file, format!("is not a key: {e}")))?;
        let pem = read_text(&ca_file)?;
        // The file has two certificates while one authority replaces another.
        let own = sections(&pem, "CERTIFICATE").into_iter().find(|der| {
            x509_parser::parse_x509_certificate(der).is_ok_and(|(_, certificate)| {
                *certificate.public_key().subject_public_key.data == *key.public_key_raw()
            })
        });
        let own = own.ok_or_else(|| SetupError::file(&ca_file, "has no certificate for ca.key"))?;
        let mut revoked = vec![];
        let lists = sections(&pem, "X509 CRL");
        // A damaged list must not be replaced by one that forgets its entries.
        let damaged = || SetupError::file(&ca_file, "has a damaged revocation list");
        if lists.len() != pem.matches("-----BEGIN X509 CRL").count() {
            return Err(damaged());
        }
        for der in lists {
            let (_, list) = x509_parser::parse_x509_crl(&der).map_err(|_| damaged())?;
            let entries = list.iter_revoked_certificates();
            revoked.extend(
                entries.map(|e| (e.raw_serial().to_vec(), e.revocation_date.to_datetime().into())),
            );
        }
        revoked.sort();
        revoked.dedup_by(|later, first| later.0 == first.0);
        let authority = Authority::with_key(&own, key, pem)?;
        Ok(Self { directory, authority, revoked, _lock: lock })
    }

    /// The path of the `ca.pem` that every host and user should have.
    pub fn ca_file(&self) -> PathBuf {
        self.directory.join("ca.pem")
    }

    pub(super) fn entry(&self, path: &Path) -> Result<Entry, SetupError> {
        let der = sections(&read_text(path)?, "CERTIFICATE").into_iter().next().unwrap_or_default();
        self.entry_of(&der).ok_or_else(|| SetupError::file(path, "contains no certificate"))
    }

    pub(super) fn entry_of(&self, der: &[u8]) -> Option<Entry> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
        let serial = hex::encode(certificate.raw_serial());
        let expires = WallTime(certificate.validity().not_after.timestamp() * 1_000);
        let state = match self.revoked.iter().any(|(serial, _)| serial == certificate.raw_serial())
        {
            true => "revoked",
            false if expires < quorate_os::wall() => "expired",
            false => "valid",
        };
        let usages = certificate.extended_key_usage().ok().flatten();
        let name = quorate_wire::tls::common_name(der).unwrap_or_default();
        Some(Entry {
            host: (name == "plane").then(|| self.host_of(&serial, der)).flatten(),
            name,
            cluster: quorate_config::pins::cluster_of(der),
            is_replaced: self.replaced_marker(&serial).exists(),
            serial,
            expires: expires.rfc3339(),
            state,
            usage: match usages.is_some_and(|usages| usages.value.server_auth) {
                true => Usage::Service,
                false => Usage::User,
            },
            fingerprint: quorate_config::pins::fingerprint(der),
        })
    }

    fn host_marker(&self, serial: &str) -> PathBuf {
        self.directory.join("issued").join(format!("{serial}.host"))
    }

    /// The recorded host of a plane's certificate, or else the one whose directory has it.
    fn host_of(&self, serial: &str, der: &[u8]) -> Option<String> {
        if let Ok(recorded) = std::fs::read_to_string(self.host_marker(serial)) {
            return Some(recorded.trim().to_owned());
        }
        let root = self.directory.join("..");
        let hosts =
            [root.join("nodes"), root].into_iter().flat_map(std::fs::read_dir).flatten().flatten();
        let has_it = |host: &std::fs::DirEntry| {
            let text =
                std::fs::read_to_string(host.path().join("plane/cert.pem")).unwrap_or_default();
            sections(&text, "CERTIFICATE").first().is_some_and(|own| own == der)
        };
        hosts.filter(has_it).find_map(|host| host.file_name().into_string().ok())
    }

    /// Records the host of these certificates of a plane.
    pub fn mark_host(&self, serials: [&str; 2], host: &str) -> Result<(), SetupError> {
        serials.into_iter().map(|serial| self.host_marker(serial)).try_for_each(|marker| {
            std::fs::write(&marker, host).map_err(|error| SetupError::file(&marker, error))
        })
    }

    /// Every certificate that the authority has issued, by name and expiry.
    ///
    /// # Errors
    /// If a file in `issued` cannot be read.
    pub fn entries(&self) -> Result<Vec<Entry>, SetupError> {
        let issued = self.directory.join("issued");
        let files = std::fs::read_dir(&issued).map_err(|e| SetupError::file(&issued, e))?;
        let files = files.flatten().map(|file| file.path());
        let files = files.filter(|path| path.extension().is_some_and(|e| e == "pem"));
        let mut entries = files.map(|path| self.entry(&path)).collect::<Result<Vec<_>, _>>()?;
        entries.sort_by(|a, b| (&a.name, &a.expires).cmp(&(&b.name, &b.expires)));
        Ok(entries)
    }

    /// Records a certificate before anyone can use it, so that it can always be revoked.
    pub(super) fn record(&self, issued: &Issued) -> Result<PathBuf, SetupError> {
        let mut record = FileSet::default();
        record.add(record_of(issued), &issued.certificate);
        record.write(&self.directory)?;
        Ok(self.directory.join(record_of(issued)))
    }

    /// Writes a new identity to `out`, and returns its line for `allowlist.yaml`.
    ///
    /// # Errors
    /// If the name is invalid, or one of the files exists.
    pub(crate) fn issue(
        &self,
        name: &str,
        kind: Kind,
        days: u32,
        out: &Path,
    ) -> Result<String, SetupError> {
        self.issue_in(None, (name, kind), days, out)
    }

    /// Like [`Pki::issue`]; with a cluster's id, the certificate is refused in every other.
    ///
    /// # Errors
    /// As [`Pki::issue`].
    pub fn issue_in(
        &self,
        cluster: Option<&str>,
        (name, kind): (&str, Kind),
        days: u32,
        out: &Path,
    ) -> Result<String, SetupError> {
        let addresses = read_text(&self.directory.join("addresses.yaml"))?;
        let enrolment =
            Enrolment { authority: &self.authority, addresses: &addresses, days, cluster };
        let mut files = FileSet::default();
        let identity = enrolment.add(&mut files, Path::new(""), (name, kind))?;
        let record = self.record(&identity.issued)?;
        files.write(out).inspect_err(|_| drop(std::fs::remove_file(record)))?;
        Ok(identity.entry)
    }

    /// Replaces `cert.pem` and `key.pem` in `directory`, and returns the old and the new entry.
    ///
    /// # Errors
    /// If the certificate is revoked or from another authority, or a file cannot be replaced.
    pub fn renew(&self, directory: &Path, days: u32) -> Result<(Entry, Entry), SetupError> {
        let file = directory.join("cert.pem");
        let old = self.entry(&file)?;
        let refused = |why| Err(SetupError::Invalid(format!("{} {why}", file.display())));
        if !self.entries()?.iter().any(|entry| entry.fingerprint == old.fingerprint) {
            return refused("was not issued by this authority");
        }
        // After a renewal on the host, this one may have been revoked while its name stays in use.
        let is_current = |entry: &Entry| {
            (&entry.name, &entry.cluster) == (&old.name, &old.cluster) && entry.state != "revoked"
        };
        if old.state == "revoked" && !(old.is_replaced && self.entries()?.iter().any(is_current)) {
            return refused("is revoked; create a new identity with `quorate pki issue`");
        }
        let issued = self.authority.issue_in(
            old.cluster.as_ref().map(|id| id.as_str()),
            &old.name,
            old.usage,
            Some(days),
        )?;
        let record = self.record(&issued)?;
        if let Some(host) = &old.host {
            self.mark_host([&old.serial, &issued.serial], host)?;
        }
        // If this is interrupted, the old certificate is still there to renew from.
        replace(&directory.join("key.pem"), &issued.key)?;
        replace(&file, &issued.certificate)?;
        if directory.join("..").join(quorate_config::member::FILE).exists() && old.name == "plane" {
            let directory = directory.join(planes::ETCD);
            let authority = self.etcd_authority()?;
            let issued =
                planes::issue(&authority, &self.entry(&directory.join("cert.pem"))?.name, days)?;
            for (name, text) in [
                ("ca.pem", authority.pem()),
                ("key.pem", &issued.key),
                ("cert.pem", &issued.certificate),
            ] {
                replace(&directory.join(name), text)?;
            }
        }
        Ok((old, self.entry(&record)?))
    }

    /// The authority of the planes' own etcd. An operator replaces it by emptying its directory.
    pub(super) fn etcd_authority(&self) -> Result<Authority, SetupError> {
        let own = self.directory.join(planes::ETCD);
        let mut files = FileSet::default();
        if own.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
            planes::new_authority(&mut files, Path::new(""))?;
            files.write(&self.directory)?;
        }
        Ok(Self::open(&own)?.authority)
    }

    /// Writes a certificate for the planes' own etcd to `directory`. It is valid for a day.
    pub fn issue_for_etcd(&self, directory: &Path) -> Result<(), SetupError> {
        let authority = self.etcd_authority()?;
        let mut files = FileSet::default();
        files.add_certificate(
            Path::new(""),
            &authority,
            &planes::issue(&authority, "localhost", 1)?,
        );
        files.write(directory)
    }

    /// Revokes the certificate with this serial number, or all of this name or host, and returns them.
    ///
    /// # Errors
    /// If none matches, or `ca.pem` cannot be replaced.
    pub fn revoke(mut self, which: &str) -> Result<Vec<Entry>, SetupError> {
        let mut entries = self.matching(which)?;
        self.revoke_all(&mut entries)?;
        Ok(entries)
    }

    /// The certificate with this serial number, or all with this name and those of that host's plane.
    pub fn matching(&self, which: &str) -> Result<Vec<Entry>, SetupError> {
        let mut entries = self.entries()?;
        entries.retain(|entry| {
            entry.name == which
                || entry.host.as_deref() == Some(which)
                || entry.serial.eq_ignore_ascii_case(which)
        });
        if entries.is_empty() {
            let why = format!("no certificate has the name or serial number {which:?}");
            return Err(SetupError::Invalid(format!("{why}; `quorate pki show` lists them")));
        }
        Ok(entries)
    }

    pub fn revoke_all(&mut self, entries: &mut [Entry]) -> Result<(), SetupError> {
        for entry in entries.iter_mut().filter(|entry| entry.state != "revoked") {
            self.revoked.push((hex::decode(&entry.serial).unwrap_or_default(), SystemTime::now()));
            entry.state = "revoked";
        }
        let list = self.list()?.unwrap_or_default();
        Ok(replace(&self.ca_file(), &(without_lists(self.authority.pem()) + &list))?)
    }

    /// The revocation list as PEM; `None` if nothing is revoked.
    pub fn list(&self) -> Result<Option<String>, SetupError> {
        let list =
            (!self.revoked.is_empty()).then(|| self.authority.revocation_list(&self.revoked));
        Ok(list.transpose()?)
    }

    pub fn revoked_serials(&self) -> impl Iterator<Item = String> {
        self.revoked.iter().map(|(serial, _)| hex::encode(serial))
    }
}

/// Replaces `approval.key` in `directory`, and returns the new public key and the path where the
/// old key is kept. That key is the only valid one until the allowlist changes.
///
/// # Errors
/// If there is no valid key to replace, or a file cannot be written.
pub fn rotate_approval_key(directory: &Path) -> Result<(String, PathBuf), SetupError> {
    let file = directory.join("approval.key");
    let old = ApprovalKey::from_hex(&read_text(&file)?).map_err(|e| SetupError::file(&file, e))?;
    let kept = PathBuf::from(format!("approval.key.{}", &old.public_hex()[..8]));
    let mut backup = FileSet::default();
    backup.add_secret(kept.clone(), old.to_hex());
    backup.write(directory)?;
    let new = ApprovalKey::generate().map_err(SetupError::Invalid)?;
    replace(&file, &new.to_hex())?;
    Ok((new.public_hex(), directory.join(kept)))
}
