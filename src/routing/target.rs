//! Where a route should lead.

use quorate_model::message::{Message, message};
use quorate_model::{Epoch, NodeId};

/// Where a route should lead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The epoch in which `node` is the primary.
    pub epoch: Epoch,
    /// The primary.
    pub node: NodeId,
    /// Its host name or address, without brackets.
    pub host: String,
    /// The port of its database.
    pub port: u16,
    /// If this leads to a peer, `node` is that cluster's id, and `epoch` its timeline.
    pub diversion: quorate_model::link::Diversion,
}

/// Fails if the route was last updated in a newer epoch. `hint` says how to reset it.
pub(crate) fn must_not_be_older(
    epoch: Epoch,
    stored: Option<u64>,
    hint: &str,
) -> Result<(), Message> {
    match stored.filter(|stored| *stored > epoch.0) {
        Some(stored) => Err(message!("the route has epoch {stored}, which is newer than {epoch}")
            .hint(format!("if the cluster was bootstrapped again, {hint}"))),
        None => Ok(()),
    }
}
