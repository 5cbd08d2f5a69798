//! A cluster's agents and planes, as `quorate pki` finds and changes them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use color_eyre::Result;
use futures_util::future::join_all;
use quorate_config::Identity;
use quorate_model::seal::Seal;
use quorate_model::topology::Cluster;
use quorate_model::view::ClusterView;
use quorate_setup::pki::{Entry, Pki};
use quorate_wire::Client;
use quorate_wire::certificates::{Description, Purpose, Request};
use serde::de::DeserializeOwned;

/// How long a service gets to load what it has stored.
const LOAD_MAX: Duration = Duration::from_secs(10);
const RESTART_MAX: Duration = Duration::from_secs(60);

/// An agent or a plane.
pub(super) struct Service {
    /// The name in its certificate.
    pub(super) name: String,
    pub(super) label: String,
    /// The error is why it cannot be asked.
    pub(super) found: Result<(Client, Description), String>,
}

pub(super) async fn ask<T: DeserializeOwned>(
    client: &Client,
    request: Request,
) -> Result<T, String> {
    match client.certificates(&request).await {
        Ok(reply) => reply.map_err(|refusal| refusal.why.into()),
        Err(error) => Err(error.why),
    }
}

/// Repeats an attempt until it succeeds, or returns its last error.
pub(super) async fn within<T>(
    limit: Duration,
    attempt: impl AsyncFn() -> Result<T, String>,
) -> Result<T, String> {
    let began = Instant::now();
    loop {
        match attempt().await {
            Err(_) if began.elapsed() < limit => {
                tokio::time::sleep(Duration::from_millis(500)).await
            }
            result => return result,
        }
    }
}

impl Service {
    async fn find((name, label, addresses): (String, String, Client)) -> Self {
        let mut found = Err(String::new());
        // A busy host may miss one handshake.
        for client in [addresses.each(), addresses.each()].concat() {
            if found.is_err() {
                found =
                    ask::<Description>(&client, Request::Describe).await.map(|own| (client, own));
            }
        }
        let plane = found.as_ref().ok().and_then(|(_, own)| own.plane.as_ref());
        Self { name, label: plane.map_or(label, |name| format!("plane {name}")), found }
    }

    /// The agents, and then the planes.
    pub(super) async fn all(
        identity: &Identity,
        cluster: &Cluster,
        view: &ClusterView,
    ) -> Result<Vec<Self>> {
        let planes = Client::of(identity)?;
        let agents = planes.agents(identity).await?.into_iter();
        let mut wanted = Vec::from_iter(agents.map(|(name, client)| (name.clone(), name, client)));
        for (node, port) in cluster.plane_nodes() {
            let client = Client::new(&node.endpoint(port), "plane", &identity.tls)?;
            wanted.push(("plane".into(), format!("plane {}", node.node_id), client));
        }
        wanted.extend(
            planes.each().into_iter().map(|client| ("plane".into(), "plane".into(), client)),
        );
        let mut all = join_all(wanted.into_iter().map(Self::find)).await;
        // The leader's list names the planes that did not answer.
        all.retain(|one| one.found.is_ok() || one.label != "plane" || view.planes.is_empty());
        all.extend(view.planes.iter().map(|plane| Self {
            name: "plane".into(),
            label: format!("plane {}", plane.name),
            found: Err("cannot be reached at any address in identity.yaml".into()),
        }));
        all.sort_by_key(|one| (one.name == "plane", one.label.clone(), one.found.is_err()));
        all.dedup_by(|later, first| later.label == first.label);
        Ok(all)
    }

    /// Whether this is a plane that uses this certificate, or cannot be asked and may use it.
    pub(super) fn may_use_as_plane(&self, entry: &Entry) -> bool {
        let is_there = |host: &String| [&*format!("plane {host}"), "plane"].contains(&&*self.label);
        self.name == "plane"
            && entry.name == "plane"
            && match self.description() {
                Some(own) => own.serial == entry.serial,
                None => !entry.is_replaced && entry.host.as_ref().is_none_or(is_there),
            }
    }

    pub(super) fn description(&self) -> Option<&Description> {
        self.found.as_ref().ok().map(|(_, own)| own)
    }

    /// Delivers the revocation list, and with `days` new certificates. Returns the serial number in use
    /// once the service confirms both.
    pub(super) async fn deliver(
        &self,
        pki: &Pki,
        permit: &Seal,
        days: Option<u32>,
    ) -> Result<String, String> {
        let (client, before) = self.found.as_ref()?;
        let install = async |certificates, list| {
            ask::<()>(client, Request::Install { permit: permit.clone(), certificates, list }).await
        };
        let confirm = async |serial: &String| {
            within(LOAD_MAX, async || {
                let now: Description = ask(client, Request::Describe).await?;
                match now.serial == *serial
                    && pki.revoked_serials().all(|one| now.revoked.contains(&one))
                {
                    true => Ok(now.serial),
                    false => Err("has stored the files, but does not use them; see its log".into()),
                }
            })
            .await
        };
        // The list goes first, so that a refused renewal does not hold it up.
        install(BTreeMap::new(), pki.list().map_err(|error| error.to_string())?).await?;
        let Some(days) = days else { return confirm(&before.serial).await };
        let requests: BTreeMap<Purpose, Seal> =
            ask(client, Request::NewKeys(permit.clone())).await?;
        let answer = |purpose| {
            let request = requests.get(&purpose).ok_or("has made no request")?;
            pki.answer((purpose, request), permit, &self.name, days)
                .map_err(|error| error.to_string())
        };
        let (old, new) = answer(Purpose::Service)?;
        if let Some(host) = &before.plane {
            pki.mark_host([&old, &new.serial], host).map_err(|error| error.to_string())?;
        }
        let mut certificates = BTreeMap::from([(Purpose::Service, new.certificate)]);
        if before.has_member {
            certificates.insert(Purpose::Etcd, answer(Purpose::Etcd)?.1.certificate);
        }
        install(certificates, None).await?;
        let serial = confirm(&new.serial).await?;
        pki.mark_replaced(&old).map_err(|error| error.to_string())?;
        Ok(serial)
    }

    /// Waits until this plane's etcd member runs with its new certificate, and all members serve.
    pub(super) async fn update_member(&self, permit: &Seal) -> Result<(), String> {
        let (client, _) = self.found.as_ref()?;
        let update = async || ask::<bool>(client, Request::UpdateMember(permit.clone())).await;
        if within(LOAD_MAX, &update).await? {
            return Ok(());
        }
        within(RESTART_MAX, async || {
            update().await?.then_some(()).ok_or("it keeps its old files".into())
        })
        .await
    }
}
