//! What differs for a service behind HAProxy: its data is not quorate's concern, its sessions are counted by
//! the proxies, and the shares take effect when those have their weights.

use quorate_model::DatabaseKind;
use quorate_model::route::RouteState;
use quorate_model::wording::joined;

use crate::handlers::{Evidence, Sharing};

impl Evidence<'_> {
    pub(crate) fn is_service(&self) -> bool {
        self.cluster.engine == DatabaseKind::Service
    }
}

impl Sharing<'_> {
    /// The routes that have failed, as one clause.
    pub(super) fn failed_routes(&self) -> Option<String> {
        let mut failed = self.routing().routes(None);
        failed.retain(|route| route.state == RouteState::Failed);
        (!failed.is_empty()).then(|| format!("route {}", joined(&failed, "; route ")))
    }
}
