//! Finds the primary of the cluster that clients are diverted to. It asks that cluster's servers, so a
//! diverted route follows their failovers without a control plane.

use futures_util::future::select_ok;
use quorate_model::link::{Diversion, Link};
use quorate_model::route::{Login, Written};
use quorate_model::{Epoch, Span};
use quorate_wire::outbound::Postgres;

use crate::target::Target;
use crate::worker::limited;

const ANSWER_MAX: Span = Span::secs(2);
const SUCCESSOR_INTERVAL: Span = Span::millis(100);

#[derive(Clone)]
pub(super) struct PeerPrimary {
    address: (String, u16),
    /// What a test write must find.
    pub(super) identity: Written,
}

impl PeerPrimary {
    /// `last` is asked first. The publication tells the peer from any other cluster, but is absent
    /// during a reseed.
    pub(super) async fn find(
        link: &Link,
        client: &Login,
        last: Option<Self>,
        must_publish: bool,
    ) -> Result<Self, String> {
        if let Some(last) = last.filter(|last| link.hosts.contains(&last.address))
            && let Ok(found) = Self::ask(link, client, last.address, must_publish).await
        {
            return Ok(found);
        }
        let found = select_ok(
            link.hosts
                .iter()
                .map(|address| Box::pin(Self::ask(link, client, address.clone(), must_publish))),
        )
        .await;
        found
            .map(|(primary, _)| primary)
            .map_err(|why| format!("cannot find the primary of {}: {why}", link.peer))
    }

    /// Waits until the peer has a primary on a later timeline.
    pub(super) async fn await_successor(&self, link: &Link, client: &Login) {
        loop {
            match Self::find(link, client, None, false).await {
                Ok(found) if found.identity.timeline > self.identity.timeline => return,
                _ => tokio::time::sleep(SUCCESSOR_INTERVAL.std()).await,
            }
        }
    }

    async fn ask(
        link: &Link,
        client: &Login,
        address: (String, u16),
        must_publish: bool,
    ) -> Result<Self, String> {
        let (host, port) = address.clone();
        let login = Login {
            host,
            port,
            database: Some(link.database.clone()),
            ca: link.ca.clone(),
            ..client.clone()
        };
        let sql = format!(
            "SET search_path = pg_catalog, pg_temp; SELECT 1, pg_walfile_name(pg_current_wal_lsn()), \
             (pg_control_system()).system_identifier WHERE NOT pg_is_in_recovery() \
             AND (NOT {must_publish} OR '{}' IN (SELECT pubname FROM pg_publication))",
            link.object_name(&link.peer)
        );
        let rows = limited(ANSWER_MAX, async { Postgres::connect(&login).await?.rows(&sql).await })
            .await?;
        let identity = crate::test_write::server_of(&rows)
            .ok_or("no server publishes the link and accepts writes")?;
        Ok(Self { address, identity })
    }

    pub(super) fn target(&self, unresolved: &Target) -> Target {
        let ((host, port), timeline) =
            (self.address.clone(), self.identity.timeline.unwrap_or_default());
        Target { host, port, epoch: Epoch(timeline.into()), ..unresolved.clone() }
    }
}

/// The target of a diverted route, before its server is known.
pub(super) fn unresolved(diversion: &Diversion) -> Option<Target> {
    let node = diversion.to.as_ref()?.as_str().into();
    Some(Target {
        epoch: Epoch(0),
        node,
        host: String::new(),
        port: 0,
        diversion: diversion.clone(),
    })
}
