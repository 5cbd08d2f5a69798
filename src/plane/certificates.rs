//! A plane's part in renewals and revocations. All of it runs off the main loops, and may block.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use quorate_access::certificates::CertificateChange;
use quorate_access::revision::sign_off;
use quorate_config::plane::PlaneFiles;
use quorate_config::store::EtcdConfig;
use quorate_model::NotDone;
use quorate_model::permission::Privilege;
use quorate_model::rules::{RECONFIGURED, REQUEST_REFUSED};
use quorate_model::wording::joined;
use quorate_os as os;
use quorate_os::processes;
use quorate_store::etcd::member;
use quorate_wire::certificates::{LeaderRequest, Recipient, Reply, Request, refusal};
use quorate_wire::renewed::Renewable as _;
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::clusters::Cluster;
use crate::runtime::Request as Inward;
use crate::supervisor::Host;

const PROPOSED_MAX: usize = 8;
/// The largest request to the leader, which has space for about 3,000 revoked certificates.
const REQUEST_BYTES_MAX: usize = 128 << 10;

pub(super) struct Certificates {
    host: Host,
    recipient: Recipient,
    has_opted_in: bool,
    etcd: Option<EtcdConfig>,
    state_dir: PathBuf,
    /// The changes of recent dry runs, so that approvers can read what they sign.
    proposed: Mutex<VecDeque<CertificateChange>>,
}

fn record(
    cluster: &Cluster,
    rule: u16,
    who: &str,
    text: String,
    data: Value,
) -> Result<(), NotDone> {
    let (stored, was_stored) = oneshot::channel();
    // If the main loop has ended, no answer comes.
    let _ = cluster.requests.blocking_send(Inward::Record {
        rule,
        actor: who.into(),
        text,
        data,
        stored,
    });
    match was_stored.blocking_recv() {
        Ok(true) => Ok(()),
        Ok(false) => Err(NotDone::new("store", "the plane cannot write to the audit log")),
        Err(_) => Err(NotDone::new("plane", "the plane no longer leads; try again")),
    }
}

impl Certificates {
    pub(super) fn new(host: Host, files: &PlaneFiles) -> Self {
        let state_dir = quorate_config::whole(&files.state_dir);
        let member = files.store.etcd.as_ref().and_then(EtcdConfig::member_files);
        Self {
            recipient: Recipient::new(
                host.credentials.clone(),
                member.zip(Some(state_dir.clone())),
            ),
            has_opted_in: files
                .clusters
                .values()
                .flatten()
                .any(|own| own.sources.allowed().is_some()),
            etcd: files.store.etcd.clone(),
            proposed: Mutex::default(),
            state_dir,
            host,
        }
    }

    pub(super) fn answer(&self, who: &str, request: Request) -> Reply {
        match request {
            Request::Describe => {
                let mut own = self.recipient.describe(self.has_opted_in);
                own.plane = self.etcd.as_ref().map(|etcd| etcd.name.clone());
                // The caller may have no role in a cluster, and must not learn its names.
                let clusters = self.host.clusters.running();
                let is_pinned = own.pinned.contains("plane")
                    || clusters.iter().any(|cluster| cluster.allowlist().pins().is_pinned("plane"));
                own.pinned = is_pinned.then(|| "plane".into()).into_iter().collect();
                Ok(json!(own))
            }
            Request::UpdateMember(permit) => {
                self.recipient.permitted(who, &permit)?;
                self.update_member().map(Value::from)
            }
            request => self.recipient.answer(who, request, self.has_opted_in, |_| Ok(())),
        }
    }

    pub(super) fn answer_as_leader(
        &self,
        cluster: &Cluster,
        who: &str,
        request: LeaderRequest,
    ) -> Reply {
        let users = cluster.allowlist();
        let needed = match request {
            LeaderRequest::Find(_) | LeaderRequest::Propose(_) => Privilege::ViewAudit,
            LeaderRequest::Permit(_) | LeaderRequest::Record(..) => Privilege::ConfigurePolicy,
        };
        if !users.may(who, needed) {
            return Err(NotDone::new("role", format!("{who} has no role with {}", needed.word())));
        } else if json!(request).to_string().len() > REQUEST_BYTES_MAX {
            return Err(NotDone::new("input", "the request is larger than 128 KiB"));
        }
        let proposed = || self.proposed.lock().unwrap_or_else(PoisonError::into_inner);
        match request {
            LeaderRequest::Propose(change) => {
                let digest = change.digest();
                let mut all = proposed();
                all.retain(|other| other.digest() != digest);
                all.push_front(CertificateChange { signatures: vec![], ..change });
                all.truncate(PROPOSED_MAX);
                Ok(json!(sign_off(digest, &users)))
            }
            LeaderRequest::Find(start) => Ok(json!(proposed().iter().find(|change| {
                change.cluster == cluster.id && change.digest().as_str().starts_with(&start)
            }))),
            LeaderRequest::Permit(change) => {
                self.permit(cluster, who, &change).inspect_err(|why| {
                    let text = format!("a change of certificates by {who} was {why}");
                    let _ = record(cluster, REQUEST_REFUSED, who, text, Value::Null);
                })
            }
            LeaderRequest::Record(permit, hosts) => {
                let digest = self.recipient.permitted(who, &permit)?.digest();
                let results =
                    joined(hosts.iter().map(|[name, status, _]| format!("{name} {status}")), ", ");
                let text =
                    format!("{who} reports on certificate change {}: {results}", digest.short());
                record(cluster, RECONFIGURED, who, text, json!({"hosts": hosts})).map(Value::from)
            }
        }
    }

    fn permit(&self, cluster: &Cluster, who: &str, change: &CertificateChange) -> Reply {
        let approvers = change.authorize(&cluster.id, &cluster.allowlist(), os::wall())?;
        let author = &change.signatures[0];
        let shared = self.host.allowlist.borrow().clone();
        let view = cluster.published.view();
        if author.by != who {
            return Err(NotDone::new("approval", "the change is another user's"));
        } else if shared.is_some_and(|users| !users.may(who, Privilege::ConfigurePolicy)) {
            let why = format!(
                "the clusters share the plane's certificates, so {who} needs configure_policy in all"
            );
            return Err(NotDone::new("role", why));
        } else if view
            .is_some_and(|view| view.run.as_ref().is_some_and(|run| run.outcome.is_none()))
        {
            return Err(NotDone::new("plan", "a plan is running; try again when it has ended"));
        }
        let effects = change.effects(&self.recipient.describe(true).revoked).join(", ");
        let mut text = format!(
            "{who} began certificate change {} to {effects}: {}",
            change.digest().short(),
            author.reason
        );
        if !approvers.is_empty() {
            text += &format!(
                " (signed off by {})",
                joined(approvers.iter().map(|given| &given.by), " and ")
            );
        }
        record(cluster, RECONFIGURED, who, text, json!({"certificates": change}))?;
        Ok(json!(self.recipient.sign_permit(change)?))
    }

    /// etcd reads its certificate for each connection, so it has to restart only when the path changes.
    /// Returns `true` once it has the right one and all members serve.
    fn update_member(&self) -> Result<bool, NotDone> {
        let etcd = self.etcd.as_ref().map(|etcd| etcd.in_use(&self.state_dir));
        let etcd = etcd.ok_or_else(|| refusal("this plane has no etcd member"))?;
        let (pid, file) =
            member::process(&etcd).ok_or_else(|| refusal("the member is not running"))?;
        member::check_all_serve(&etcd).map_err(refusal)?;
        if etcd.certificate.is_some_and(|(renewed, _)| renewed == file) {
            return Ok(true);
        }
        // Only the unit and the image's entry point start it again.
        let is_unit =
            processes::service_of(pid).is_some_and(|unit| unit.ends_with("quorate-etcd.service"));
        if !is_unit && !os::is_in_own_image() {
            return Err(refusal("quorate-etcd.service does not run the member"));
        }
        tracing::info!("restarting the etcd member for its new certificate");
        os::signal(pid, rustix::process::Signal::TERM);
        Ok(false)
    }
}
