//! `quorate pki renew --all` and `quorate pki revoke --reason`: changes that reach the running hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_access::certificates::{CertificateChange, Exclusion};
use quorate_access::reload::missing_for;
use quorate_client::node_changes;
use quorate_config as config;
use quorate_config::{Allowlist, Identity};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::reload::SignOff;
use quorate_model::seal::Seal;
use quorate_model::view::ClusterView;
use quorate_model::wording::joined;
use quorate_model::{Digest, NotDone, WallTime};
use quorate_os as os;
use quorate_os::errln;
use quorate_setup::authority::Usage;
use quorate_setup::pki::{Entry, Pki};
use quorate_wire::Client;
use quorate_wire::certificates::{Description, LeaderRequest, Request, refusal};
use quorate_wire::tls::Credentials;
use serde_json::json;

use super::hosts::{Service, ask, within};
use crate::Outcome;
use crate::identity::{IdentityArguments, refused};
use crate::output::{self, Format, say};
use crate::revisions::{Delivery, Hosts};

/// How long the planes get to elect a leader after their etcd members have restarted.
const ELECTION_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy)]
pub(crate) enum Task<'a> {
    /// For this many days.
    Renew(u32),
    /// A name or a serial number.
    Revoke(&'a str),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Status {
    Ready,
    Renewed,
    Delivered,
    Revoked,
    Skipped,
    Failed,
}

/// A service's label, its result, and the details.
type Row = (String, Status, String);

fn cells((label, status, detail): &Row) -> [String; 3] {
    let status = match status {
        Status::Ready => "ready",
        Status::Renewed => "renewed",
        Status::Delivered => "delivered",
        Status::Revoked => "revoked",
        Status::Skipped => "skipped",
        Status::Failed => "failed",
    };
    [label.clone(), status.into(), detail.clone()]
}

/// A change, and the cluster as it is before it.
struct Survey {
    change: CertificateChange,
    view: ClusterView,
    users: Allowlist,
    services: Vec<Service>,
    leader: Description,
    /// The authority's certificates, without those of other clusters.
    issued: Vec<Entry>,
    /// The certificates of planes that the revoked host has, or may have, and that stay valid.
    left: Vec<Entry>,
    /// A service that shows that this copy lacks certificates of the node that is revoked by name.
    renewed_elsewhere: Option<String>,
}

impl Survey {
    /// Whether this list has the certificate that a node or a user is taken to use.
    fn is_shut_out(&self, name: &str, list: &BTreeSet<String>) -> bool {
        let agent = self.services.iter().find(|service| service.label == name);
        if let Some(own) = agent.and_then(Service::description) {
            return list.contains(&own.serial);
        }
        let own = self.issued.iter().filter(|entry| entry.name == name && !entry.is_replaced);
        let (revoked, others): (Vec<_>, Vec<_>) =
            own.partition(|entry| list.contains(&entry.serial));
        !revoked.is_empty() && others.iter().all(|entry| entry.state == "expired")
    }

    fn check(&self, author: &Identity) -> Result<(), NotDone> {
        let before = &self.leader.revoked;
        let after = &self.change.serials();
        let knows_more =
            |one: &&Service| one.description().is_some_and(|own| !own.revoked.is_subset(after));
        if let Some(Service { label, .. }) = self.services.iter().find(knows_more) {
            return Err(refusal(format!(
                "{label} has a newer revocation list than this copy of the authority. Hint: use the \
                 current copy, or append that host's certificates/revoked.pem to authority/ca.pem"
            )));
        }
        if let Some(label) = &self.renewed_elsewhere {
            return Err(refusal(format!(
                "{label} uses a certificate that this copy of the authority does not have, so the \
                 revocation would miss it. Hint: use the current copy"
            )));
        }
        let nodes = self.view.nodes.iter().map(|node| node.node.as_str());
        let names =
            BTreeSet::from_iter(nodes.chain(self.users.users()).filter(|name| *name != "plane"));
        let (earlier, mut names): (Vec<_>, Vec<_>) = names
            .into_iter()
            .filter(|name| self.is_shut_out(name, after))
            .partition(|name| self.is_shut_out(name, before));
        for user in earlier.iter().filter(|name| self.users.approval_key(name).is_some()) {
            let user = output::text(user);
            errln!(
                "quorate: warning: {user} is revoked, but can still approve. Hint: remove {user} from allowlist.yaml"
            );
        }
        // An agent that cannot be asked may use any of its certificates.
        let unasked = self.services.iter().filter(|one| one.found.is_err() && one.name != "plane");
        names.extend(unasked.map(|one| one.name.as_str()).filter(|name| {
            self.change
                .revoked
                .iter()
                .any(|(serial, owner)| owner == name && !before.contains(serial))
        }));
        // A revoked plane would still win elections in etcd, and then reach no agent.
        let is_new =
            |entry: &&Entry| after.contains(&entry.serial) && !before.contains(&entry.serial);
        let may_be_in_use = |plane: &Service| {
            self.issued.iter().filter(is_new).any(|entry| plane.may_use_as_plane(entry))
        };
        let mut planes = self.services.iter().filter(|one| one.name == "plane");
        let hits_plane = planes.any(|plane| {
            plane
                .description()
                .map_or_else(|| may_be_in_use(plane), |own| after.contains(&own.serial))
        });
        names.extend(hits_plane.then_some("plane"));
        let own = Credentials::read(&author.tls).map_err(refusal)?.serial();
        names.extend(after.contains(&own).then_some(author.name.as_str()));
        let votes = self.view.nodes.iter().filter_map(|node| Some(&node.report.as_ref()?.vote));
        let voters =
            votes.max_by_key(|vote| vote.voters_version).into_iter().flat_map(|vote| &vote.members);
        let voters = voters.map(|voter| {
            let runs = node_changes::member(&self.view, &voter.node).is_ok_and(|now| now == *voter);
            (voter.node.as_str(), runs && !earlier.contains(&voter.node.as_str()))
        });
        let primary = self.view.primary.as_ref().map(|node| node.as_str());
        Exclusion { voters: voters.collect(), names, author: &author.name, primary }
            .check(&self.users)
    }

    /// Why a service gets nothing.
    fn obstacle(&self, service: &Service) -> Option<(Status, String)> {
        let is_revoked = match service.description() {
            Some(own) => self.change.revoked.contains_key(&own.serial),
            None => self.is_shut_out(&service.name, &self.change.serials()),
        };
        match &service.found {
            _ if is_revoked => {
                Some((Status::Revoked, "needs a new certificate: quorate node enrol".into()))
            }
            Err(why) => Some((Status::Skipped, why.clone())),
            Ok((_, own)) if !own.has_opted_in => {
                Some((Status::Skipped, "has not set accept_revisions".into()))
            }
            Ok(_) => None,
        }
    }

    fn is_pinned(&self, name: &str) -> bool {
        self.users.pins().is_pinned(name)
            || self
                .services
                .iter()
                .filter_map(Service::description)
                .any(|own| own.pinned.contains(name))
    }

    /// Without a permit, it is a dry run.
    async fn carry_out(&self, pki: &Pki, permit: Option<&Seal>) -> Vec<Row> {
        let (mut rows, mut members) = (vec![], vec![]);
        for service in &self.services {
            if let Some((status, why)) = self.obstacle(service) {
                rows.push((service.label.clone(), status, why));
                continue;
            }
            let days = self.change.days.filter(|_| !self.is_pinned(&service.name));
            let result = match permit {
                Some(permit) => Some(service.deliver(pki, permit, days).await),
                None => None,
            };
            let (status, detail) = match result {
                Some(Err(why)) => (Status::Failed, why),
                _ if days != self.change.days => (
                    Status::Skipped,
                    "is pinned; see \"Pinning\" in docs/operate/certificates.md".into(),
                ),
                Some(Ok(serial)) if days.is_some() => {
                    (Status::Renewed, format!("uses certificate {serial}"))
                }
                Some(Ok(_)) => (Status::Delivered, "enforces the list".into()),
                None => (Status::Ready, String::new()),
            };
            let has_member = service.description().is_some_and(|own| own.has_member);
            members.extend(
                (has_member && days.is_some() && status != Status::Failed).then_some(service),
            );
            rows.push((service.label.clone(), status, detail));
        }
        // The leader may lose the lead with its member, which should happen only once.
        members.sort_by_key(|plane| {
            plane.description().is_some_and(|own| own.plane == self.leader.plane)
        });
        for plane in members {
            let (status, detail) = match permit {
                None => (Status::Ready, "may restart".into()),
                Some(permit) => match plane.update_member(permit).await {
                    Ok(()) => (Status::Renewed, String::new()),
                    Err(why) => (
                        Status::Skipped,
                        format!("may need a restart for its new certificate: {why}"),
                    ),
                },
            };
            rows.push((plane.label.replacen("plane", "etcd", 1), status, detail));
        }
        rows
    }

    /// The users with a certificate of this authority, and when their newest one expires.
    fn users(&self) -> BTreeMap<&str, &str> {
        let is_users = |entry: &&Entry| {
            entry.usage == Usage::User
                && self.users.is_member(&entry.name)
                && !self.change.revoked.contains_key(&entry.serial)
        };
        self.issued.iter().filter(is_users).map(|entry| (&*entry.name, &*entry.expires)).collect()
    }

    fn print(&self, rows: &[Row], other_clusters: &[String]) {
        print_effects(&self.change, &self.leader, output::line);
        say!("");
        output::table(["SERVICE", "STATUS", "DETAILS"], rows.iter().map(cells));
        if rows.iter().any(|(_, status, _)| matches!(status, Status::Skipped | Status::Failed)) {
            if self.change.days.is_some() {
                say!(
                    "\nRenewals do not catch up on their own. Remove the cause, and repeat this command."
                );
            } else {
                say!(
                    "\nA service that accepts revisions fetches the list from an agent when it returns."
                );
                say!(
                    "To repeat this command, name a serial number, or a newer certificate is revoked too."
                );
            }
        }
        let serials = self.change.serials();
        let is_user = |name: &str| {
            self.issued.iter().any(|entry| entry.name == name && entry.usage == Usage::User)
        };
        for user in
            self.users.users().filter(|user| is_user(user) && self.is_shut_out(user, &serials))
        {
            say!(
                "\nA certificate that another copy of the authority has issued to {user} stays valid."
            );
            match self.users.approval_key(user) {
                Some(_) => say!(
                    "The approval key of {user} still counts. Remove {user} from allowlist.yaml."
                ),
                None => say!("To be sure, remove {user} from allowlist.yaml."),
            }
        }
        for Entry { serial, host, .. } in &self.left {
            match host {
                Some(host) => say!(
                    "\nThe plane on {host} still has the valid certificate {serial}. Once that plane is \
                     moved or replaced, revoke it by that serial number."
                ),
                None => say!(
                    "\nThe certificate {serial} of a plane stays valid, and its host is unknown. No \
                     running plane uses it, so you can revoke it by that serial number."
                ),
            }
        }
        let of_hosts = self.issued.iter().filter(|entry| serials.contains(&entry.serial));
        let of_hosts = of_hosts
            .filter(|entry| !entry.is_replaced && !self.leader.revoked.contains(&entry.serial));
        let hosts =
            BTreeSet::from_iter(of_hosts.chain(&self.left).filter_map(|entry| entry.host.as_ref()));
        for host in hosts.iter().filter(|_| self.leader.has_member) {
            say!(
                "\nThe etcd certificate on {host} cannot be revoked. To replace etcd's authority, see \
                 \"The etcd members\" in docs/operate/planes.md."
            );
        }
        if !other_clusters.is_empty() {
            say!(
                "\nSkipped clusters, each of which needs --cluster: {}",
                other_clusters.join(", ")
            );
        }
        if self.change.days.is_some() {
            say!("\nUsers are skipped. Renew each with `quorate pki renew DIR`:");
            self.users().iter().for_each(|(name, expires)| say!("  {name} expires at {expires}"));
        } else {
            say!("\nUsers are skipped: {}", joined(self.users().keys(), ", "));
            say!("They need the authority's ca.pem only to refuse a revoked node or plane.");
        }
    }
}

fn print_effects(change: &CertificateChange, leader: &Description, print: fn(&str)) {
    print(&output::text(&format!("Change {} of {}", change.digest().short(), change.cluster)));
    change
        .effects(&leader.revoked)
        .iter()
        .for_each(|effect| print(&format!("  {}", output::text(effect))));
}

pub(crate) fn run(dir: &Path, task: Task<'_>, delivery: &Delivery) -> Result<Outcome> {
    let mut pki = Pki::open(dir)?;
    let identity = delivery.operator.identity()?;
    let done = crate::runtime()?.block_on(deliver(&mut pki, &identity, task, delivery))?;
    Ok(done.unwrap_or_else(|why| refused(&why)))
}

/// The survey, and the certificates to revoke. `plane` is left with the leader.
async fn survey(
    pki: &Pki,
    identity: &Identity,
    plane: &Client,
    task: Task<'_>,
) -> Result<(Survey, Vec<Entry>)> {
    let newest = Hosts::of(identity).await?.newest;
    let text = newest.files.get("cluster.yaml").map_or("", |text| text);
    let cluster = config::cluster::parse("cluster.yaml".as_ref(), text)?;
    let (days, mut chosen) = match task {
        Task::Renew(days) => (Some(days), vec![]),
        Task::Revoke(which) => (None, pki.matching(which)?),
    };
    let is_own =
        |entry: &Entry| entry.cluster.as_ref().is_none_or(|own| *own == cluster.cluster_id);
    chosen.retain(is_own);
    if days.is_none() && chosen.is_empty() {
        return Err(eyre!("that certificate is for another cluster; name it with --cluster"));
    }
    let mut issued = pki.entries()?;
    let services = Service::all(identity, &cluster, &IdentityArguments::view(plane).await?).await?;
    let left = match task {
        Task::Revoke(which) => spare_planes(which, &mut chosen, &issued, &services),
        Task::Renew(_) => vec![],
    };
    let by_name = if let Task::Revoke(which) = task { Some(which) } else { None };
    let renewed_elsewhere = by_name.and_then(|name| renewed_elsewhere(name, &issued, &services));
    let serials = pki.revoked_serials().chain(chosen.iter().map(|entry| entry.serial.clone()));
    let revoked = BTreeMap::from_iter(serials.map(|serial| {
        let entry = issued.iter().find(|entry| entry.serial == serial);
        (serial, entry.map_or("an unknown name".into(), |entry| entry.name.clone()))
    }));
    issued.retain(is_own);
    let trusted = quorate_wire::credentials::certificates(&identity.tls.ca)?;
    if quorate_wire::credentials::certificates(&pki.ca_file())?
        .iter()
        .all(|own| !trusted.contains(own))
    {
        return Err(eyre!(
            "{} is not the authority of {}",
            pki.ca_file().display(),
            cluster.cluster_id
        ));
    }
    let survey = Survey {
        view: IdentityArguments::view(plane).await?,
        leader: ask(plane, Request::Describe).await.map_err(|why| eyre!("the plane {why}"))?,
        change: CertificateChange {
            cluster: cluster.cluster_id,
            days,
            revoked,
            signatures: vec![],
        },
        users: config::revisions::allowlist_of(&newest)?,
        services,
        issued,
        left,
        renewed_elsewhere,
    };
    Ok((survey, chosen))
}

/// For the revocation of a node by its name: takes the certificate of a plane that is still in use out of
/// `chosen`. Returns it, with the valid ones whose host is unknown and that no plane uses.
fn spare_planes(
    which: &str,
    chosen: &mut Vec<Entry>,
    issued: &[Entry],
    services: &[Service],
) -> Vec<Entry> {
    let is_node = |entry: &Entry| entry.name == which && entry.usage == Usage::Service;
    if which == "plane" || !chosen.iter().any(is_node) {
        return vec![];
    }
    let is_used = |entry: &Entry| services.iter().any(|service| service.may_use_as_plane(entry));
    let mut left = Vec::from_iter(chosen.extract_if(.., |entry| is_used(entry)));
    let is_rogue =
        |entry: &&Entry| entry.name == "plane" && entry.host.is_none() && !is_used(entry);
    left.extend(issued.iter().filter(is_rogue).cloned());
    left.retain(|entry| entry.state == "valid");
    left
}

/// The agent `name` if its certificate is not among those issued. If it cannot be asked, any such service.
fn renewed_elsewhere(name: &str, issued: &[Entry], services: &[Service]) -> Option<String> {
    let is_unknown = |service: &&Service| {
        service
            .description()
            .is_some_and(|own| issued.iter().all(|entry| entry.serial != own.serial))
    };
    let is_node = issued.iter().any(|entry| entry.name == name && entry.usage == Usage::Service);
    let found = match services.iter().find(|service| service.label == name && service.found.is_ok())
    {
        Some(named) => Some(named).filter(is_unknown),
        None => services.iter().find(is_unknown).filter(|_| is_node),
    };
    found.map(|service| service.label.clone())
}

async fn deliver(
    pki: &mut Pki,
    identity: &Identity,
    task: Task<'_>,
    delivery: &Delivery,
) -> Result<Result<Outcome, NotDone>> {
    let plane = Client::of(identity)?;
    let (survey, mut chosen) = Box::pin(survey(pki, identity, &plane, task)).await?;
    if pki.revoked_serials().any(|serial| !survey.leader.revoked.contains(&serial)) {
        errln!(
            "quorate: warning: this includes earlier revocations that were not delivered. Hint: to \
             drop them, see \"Revocation\" in docs/operate/certificates.md"
        );
    }
    let digest = survey.change.digest();
    let proposal = Request::Leader(LeaderRequest::Propose(survey.change.clone()));
    let needed: Option<SignOff> =
        match survey.check(identity).and(plane.certificates(&proposal).await?) {
            Ok(needed) => needed,
            Err(why) => return Ok(Err(why)),
        };
    let mut others = vec![];
    if let Ok(CallReply::Clusters(all)) = plane.call(&CallRequest::Clusters).await {
        others.extend(
            all.iter()
                .filter(|one| one.cluster != survey.change.cluster)
                .map(|one| one.cluster.to_string()),
        );
    }
    // The certificates of a plane's first cluster do not name it.
    for other in &others {
        let Ok(view) =
            IdentityArguments::view(&plane.clone().about(Some(&other.as_str().into()))).await
        else {
            continue;
        };
        let is_theirs = |entry: &&Entry| {
            entry.cluster.is_none()
                && view.nodes.iter().any(|node| node.node.as_str() == entry.name)
        };
        if let Some(Entry { name, .. }) = chosen.iter().find(is_theirs) {
            return Ok(Err(refusal(format!(
                "{name} is a node of {other}; name that with --cluster"
            ))));
        }
    }
    let mut permit: Option<Seal> = None;
    if let Some(reason) = delivery.reason.as_ref().filter(|_| !delivery.dry_run) {
        let signatures = delivery.signatures(identity, &digest, reason)?;
        let signed = CertificateChange { signatures, ..survey.change.clone() };
        match plane.certificates(&Request::Leader(LeaderRequest::Permit(signed))).await? {
            Ok(granted) => permit = Some(granted),
            Err(why) => return Ok(Err(why)),
        }
        if !chosen.is_empty() {
            pki.revoke_all(&mut chosen)?;
        }
    }
    let rows = survey.carry_out(pki, permit.as_ref()).await;
    if Format::or_default(delivery.output) == Format::Json {
        let services = rows.iter().map(cells).map(
            |[name, status, details]| json!({"name": name, "status": status, "details": details}),
        );
        output::json(&json!({
            "digest": digest, "applied": permit.is_some(), "sign_off": needed,
            "revoked": survey.change.revoked, "services": Vec::from_iter(services),
            "skipped_users": survey.users(), "skipped_clusters": others, "left_valid": survey.left,
        }));
    } else {
        survey.print(&rows, &others);
        if let Some(needed) = needed.filter(|_| permit.is_none()) {
            say!("\nThe {}", missing_for("the same command", &needed, &identity.name, 0));
        }
    }
    let Some(permit) = permit else { return Ok(Ok(Outcome::Done)) };
    let results = Request::Leader(LeaderRequest::Record(permit, rows.iter().map(cells).collect()));
    let recorded = within(ELECTION_MAX, async || {
        plane.call(&CallRequest::View).await.map_err(|error| error.to_string())?;
        ask::<()>(&plane, results.clone()).await
    });
    if let Err(why) = recorded.await {
        errln!(
            "quorate: warning: the audit log has the change, but not its results: {}",
            output::text(&why)
        );
    }
    let has = |wanted| rows.iter().any(|(_, status, _)| *status == wanted);
    Ok(Ok(match () {
        () if has(Status::Failed) => Outcome::NotDone,
        () if has(Status::Skipped) => Outcome::Degraded,
        () if survey.left.iter().any(|entry| entry.host.is_some()) => Outcome::Degraded,
        () if has(Status::Revoked) && survey.change.days.is_some() => Outcome::Degraded,
        () => Outcome::Done,
    }))
}

/// Shows a change that waits for its sign-off. Returns its digest, and until when to sign it.
pub(crate) async fn show_proposed(identity: &Identity, start: &str) -> Option<(Digest, WallTime)> {
    let plane = Client::of(identity).ok()?;
    plane.call(&CallRequest::View).await.ok()?;
    let found: Option<CertificateChange> =
        ask(&plane, Request::Leader(LeaderRequest::Find(start.into()))).await.ok()?;
    let change = found.filter(|change| change.digest().as_str().starts_with(start))?;
    let needed: SignOff =
        ask(&plane, Request::Leader(LeaderRequest::Propose(change.clone()))).await.ok()?;
    print_effects(&change, &ask(&plane, Request::Describe).await.ok()?, |line| errln!("{line}"));
    Some((change.digest(), os::wall() + needed.timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(name: &str, serial: &str, host: Option<&str>) -> Entry {
        Entry {
            name: name.into(),
            serial: serial.into(),
            expires: String::new(),
            fingerprint: String::new(),
            state: "valid",
            usage: Usage::Service,
            cluster: None,
            is_replaced: false,
            host: host.map(Into::into),
        }
    }

    /// A service that uses this certificate, or cannot be asked.
    fn service(label: &str, serial: Option<&str>) -> Service {
        let directory = quorate_setup::testing::written(&quorate_setup::testing::orders());
        let files =
            config::AgentConfig::read(&directory.path().join("nodes/db1/agent.yaml")).unwrap().tls;
        let described = |serial: &str| {
            let own = Description { serial: serial.into(), ..Description::default() };
            (Client::new("127.0.0.1:1", "db1", &files).unwrap(), own)
        };
        let name = label.split(' ').next().unwrap().into();
        Service { name, label: label.into(), found: serial.map(described).ok_or(String::new()) }
    }

    #[tokio::test]
    async fn a_copy_that_lacks_a_renewal_cannot_revoke_the_node_by_name() {
        let issued = [certificate("db1", "01", None), certificate("db3", "03", None)];
        let found = |of_db1, of_db3| {
            renewed_elsewhere("db3", &issued, &[service("db1", of_db1), service("db3", of_db3)])
        };
        assert_eq!(found(Some("01"), Some("03")), None);
        assert_eq!(found(Some("01"), None), None);
        assert_eq!(found(Some("11"), Some("13")).as_deref(), Some("db3"));
        assert_eq!(found(Some("11"), None).as_deref(), Some("db1"));
    }

    #[tokio::test]
    async fn a_plane_certificate_of_a_revoked_host_is_revoked_or_named() {
        let issued = [
            certificate("db3", "03", None),
            certificate("plane", "13", Some("db3")),
            certificate("plane", "99", None),
        ];
        let serials = |all: Vec<Entry>| Vec::from_iter(all.into_iter().map(|entry| entry.serial));
        let outcome = |plane: Service| {
            let mut chosen = issued[..2].to_vec();
            let left = spare_planes("db3", &mut chosen, &issued, &[plane]);
            (serials(chosen).join(" "), serials(left).join(" "))
        };
        assert_eq!(outcome(service("plane db1", Some("11"))), ("03 13".into(), "99".into()));
        assert_eq!(outcome(service("plane db3", Some("13"))), ("03".into(), "13 99".into()));
    }
}
