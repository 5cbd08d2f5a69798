//! Renewals and revocations, which an operator takes from the authority to each agent and plane.
//!
//! The leading plane checks the sign-off, records the change, and signs a permit. A standby plane has no
//! current list of users, and relies on the permit. An agent also checks the sign-off itself. Only
//! certificates, requests for them and the revocation list travel.
//!
//! A service that missed a delivery fetches the list from an agent. The authority has signed it, and it can
//! only shut out more.

mod recipient;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tonic::{Response, Status};

use quorate_access::certificates::CertificateChange;
use quorate_model::seal::Seal;
use quorate_model::{Digest, NotDone};
use quorate_os as os;
pub use recipient::Recipient;

use crate::proto::Envelope;
use crate::signing::Authorities;
use crate::tls::Credentials;
use crate::{Client, Refused};

/// The kind of these messages' envelopes.
pub const KIND: &str = "certificates";
const KEY_REQUEST: &str = "quorate certificate request\n";
/// A plane may have to ask each etcd member.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Each `Seal` is the permit.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Returns a [`Description`].
    Describe,
    /// Returns the revocation list that was delivered, if any. Nodes and planes may ask.
    List,
    /// Returns a signed [`KeyRequest`] for each [`Purpose`].
    NewKeys(Seal),
    /// The certificates for those keys, and the revocation list.
    Install {
        permit: Seal,
        certificates: BTreeMap<Purpose, String>,
        list: Option<String>,
    },
    /// Restarts a plane's etcd member if it runs with other files. Returns whether it had the right ones.
    UpdateMember(Seal),
    Leader(LeaderRequest),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaderRequest {
    /// Keeps a change for its approvers to read. Returns the sign-off that it needs, if any.
    Propose(CertificateChange),
    /// Returns such a change, by the start of its digest.
    Find(String),
    /// Returns the permit.
    Permit(CertificateChange),
    /// Adds each host's name, status and details to the audit log.
    Record(Seal, Vec<[String; 3]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// The agent's or the plane's own connections.
    Service,
    Etcd,
}

/// What an agent or a plane runs with.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Description {
    /// The name of one of several planes.
    pub plane: Option<String>,
    pub has_opted_in: bool,
    pub has_member: bool,
    /// That of its own certificate.
    pub serial: String,
    pub revoked: BTreeSet<String>,
    /// The names that it admits only with particular certificates.
    pub pinned: BTreeSet<String>,
}

#[derive(Serialize, Deserialize)]
pub struct KeyRequest {
    /// The digest of the permit, so that a request cannot be used again.
    pub permit: Digest,
    /// A certificate signing request as PEM. Only its key counts.
    pub csr: String,
}

impl KeyRequest {
    /// The request in a seal, and the certificate that has signed it.
    pub fn open(seal: &Seal, trusted: &Authorities) -> Result<(Self, Vec<u8>), String> {
        let signer = trusted.signer(KEY_REQUEST, seal, os::wall())?;
        Ok((
            serde_json::from_str(&seal.statement).map_err(|error| error.to_string())?,
            signer.to_vec(),
        ))
    }
}

pub type Reply = Result<serde_json::Value, NotDone>;

pub fn refusal(why: impl std::fmt::Display) -> NotDone {
    NotDone::new(KIND, why.to_string())
}

/// Answers on another thread, because that waits for the disk.
pub async fn respond(
    answer: impl FnOnce() -> Reply + Send + 'static,
) -> Result<Response<Envelope>, Status> {
    let reply = tokio::task::spawn_blocking(answer).await;
    let reply = reply.map_err(|_| Status::unavailable("the service is shutting down"))?;
    Ok(Response::new(crate::seal(KIND, &reply)))
}

impl Client {
    pub async fn certificates<T: DeserializeOwned>(
        &self,
        request: &Request,
    ) -> Result<Result<T, NotDone>, Refused> {
        self.send(KIND, request, TIMEOUT).await
    }

    /// Takes this agent's revocation list, if it has more than the one in `own`.
    pub async fn fetch_revocations(&self, own: &Credentials) -> Result<(), String> {
        let reply =
            self.certificates::<Option<String>>(&Request::List).await.map_err(|error| error.why)?;
        let Some(list) = reply.map_err(|refusal| refusal.why)? else { return Ok(()) };
        let own = own.clone();
        let kept = tokio::task::spawn_blocking(move || own.keep_longer_list(&list));
        kept.await.map_err(|error| error.to_string())?
    }
}
