//! An agent's or a plane's side of a renewal or a revocation.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use quorate_access::certificates::CertificateChange;
use quorate_config::{AgentConfig, TlsFiles};
use quorate_model::digest::digest_of;
use quorate_model::seal::Seal;
use quorate_model::{NotDone, Span, WallTime};
use quorate_os as os;
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

use super::{Description, KEY_REQUEST, KeyRequest, Purpose, Reply, Request, refusal};
use crate::revocable::serial_of;
use crate::signing::Authorities;
use crate::tls::{Credentials, common_name};

const PERMIT: &str = "quorate certificate permit\n";
const PERMIT_VALIDITY: Span = Span::secs(15 * 60);

pub struct Recipient {
    own: Credentials,
    /// The files of a plane's etcd member, and the plane's state directory.
    member: Option<(TlsFiles, PathBuf)>,
    /// The keys that wait for their certificates. The lock also keeps two deliveries apart.
    new_keys: Mutex<BTreeMap<Purpose, KeyPair>>,
}

impl Recipient {
    pub fn new(own: Credentials, member: Option<(TlsFiles, PathBuf)>) -> Self {
        Self { own, member, new_keys: Mutex::default() }
    }

    fn credentials(&self) -> Result<BTreeMap<Purpose, Credentials>, NotDone> {
        let mut all = BTreeMap::from([(Purpose::Service, self.own.clone())]);
        if let Some((files, state_dir)) = &self.member {
            all.insert(Purpose::Etcd, Credentials::of_service(files, state_dir).map_err(refusal)?);
        }
        Ok(all)
    }

    pub fn describe(&self, has_opted_in: bool) -> Description {
        self.own.observe();
        Description {
            plane: None,
            has_opted_in,
            has_member: self.member.is_some(),
            serial: self.own.serial(),
            revoked: self.own.revoked(),
            pinned: self.own.pins().names().cloned().collect(),
        }
    }

    pub fn sign_permit(&self, change: &CertificateChange) -> Result<Seal, NotDone> {
        self.own.sign(PERMIT, &(change, os::wall() + PERMIT_VALIDITY)).map_err(refusal)
    }

    /// The change that a plane has permitted this user.
    pub fn permitted(&self, who: &str, permit: &Seal) -> Result<CertificateChange, NotDone> {
        let invalid = |why: &str| refusal(format!("the permit is not valid: {why}"));
        let trusted = Authorities::read(&self.own.configured().ca).map_err(refusal)?;
        let signer = trusted.signer(PERMIT, permit, os::wall()).map_err(|why| invalid(&why))?;
        let is_revoked =
            serial_of(&signer).is_none_or(|serial| self.own.now().revoked.contains(&serial));
        let (change, expires): (CertificateChange, WallTime) =
            serde_json::from_str(&permit.statement).map_err(refusal)?;
        if is_revoked || common_name(&signer).as_deref() != Some("plane") {
            Err(invalid("no current plane has signed it"))
        } else if expires < os::wall() {
            Err(invalid("it has expired; check the clocks"))
        } else if change.signatures.first().is_none_or(|author| author.by != who) {
            Err(invalid("it is another user's"))
        } else {
            Ok(change)
        }
    }

    pub fn answer_as_agent(&self, config: &AgentConfig, who: &str, request: Request) -> Reply {
        self.answer(who, request, config.sources.allowed().is_some(), |change| {
            change.authorize(&config.cluster.cluster_id, &config.allowlist, os::wall()).map(drop)
        })
    }

    /// `check` is what this service asks of a change besides its permit.
    pub fn answer(
        &self,
        who: &str,
        request: Request,
        has_opted_in: bool,
        check: impl Fn(&CertificateChange) -> Result<(), NotDone>,
    ) -> Reply {
        let permitted =
            |permit| self.permitted(who, permit).and_then(|change| check(&change).map(|()| change));
        match &request {
            Request::Describe => Ok(json!(self.describe(has_opted_in))),
            Request::List => Ok(json!(self.own.delivered_list())),
            _ if !has_opted_in => Err(refusal("this host does not accept revisions")),
            Request::NewKeys(permit) if permitted(permit)?.days.is_some() => self.make_keys(permit),
            Request::Install { permit, certificates, list } => {
                self.install(&permitted(permit)?, certificates, list.as_deref())
            }
            _ => Err(refusal("this request is not part of the change")),
        }
    }

    fn make_keys(&self, permit: &Seal) -> Reply {
        let mut new_keys = self.new_keys.lock().unwrap_or_else(PoisonError::into_inner);
        let mut requests = BTreeMap::new();
        for (purpose, current) in self.credentials()? {
            let key = KeyPair::generate().map_err(refusal)?;
            let csr =
                CertificateParams::default().serialize_request(&key).and_then(|csr| csr.pem());
            let request = KeyRequest { permit: digest_of(permit), csr: csr.map_err(refusal)? };
            requests.insert(purpose, current.sign(KEY_REQUEST, &request).map_err(refusal)?);
            new_keys.insert(purpose, key);
        }
        Ok(json!(requests))
    }

    fn install(
        &self,
        change: &CertificateChange,
        certificates: &BTreeMap<Purpose, String>,
        list: Option<&str>,
    ) -> Reply {
        let mut new_keys = self.new_keys.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(list) = list {
            self.own.keep_list(list, &change.serials()).map_err(refusal)?;
        }
        for (purpose, current) in self.credentials()? {
            let Some(certificate) = certificates.get(&purpose) else { continue };
            let key = new_keys.remove(&purpose).filter(|_| change.days.is_some());
            let key = key.ok_or_else(|| refusal("no new key waits for this certificate"))?;
            // The first key in the file counts, whatever the certificate's text has.
            current.keep_certificate(&(key.serialize_pem() + certificate)).map_err(refusal)?;
        }
        Ok(json!(()))
    }
}
