//! Why a node cannot follow the primary, by the kind of its error.

use quorate_model::DatabaseKind;
use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::finding::{Action, Finding};
use quorate_model::observation::ResourceFacts;

use super::Case;

/// Rewords `found` if the node cannot connect to its upstream, or the fault is on that host.
pub(super) fn of_error(case: &Case<'_>, found: &Finding, error: &ServerError) -> Option<Finding> {
    let id = &found.subject;
    let primary = case.view.primary.as_ref().filter(|primary| primary.as_str() != id);
    let peer = error.host.as_ref().or(primary.filter(|_| error.kind.is_of_connection()))?;
    let gist = error.gist().unwrap_or(&error.reason);
    let (predicate, remedy) = match error.kind {
        ErrorKind::LoginRefused if case.view.engine == DatabaseKind::Redis => (
            format!("cannot log in to {peer}: {gist}"),
            format!("correct masterauth on {id}, or that user's password on {peer}"),
        ),
        ErrorKind::LoginRefused => (
            format!("cannot log in to {peer}: {gist}"),
            format!("correct the replication password, or the replication rule on {peer}"),
        ),
        // The reason names the client's address, so it differs between the standbys.
        ErrorKind::NoAccessRule => (
            format!("cannot log in to {peer}: pg_hba.conf does not admit replication"),
            format!("add a replication rule to pg_hba.conf on {peer}, and reload"),
        ),
        ErrorKind::Tls => (
            format!("cannot connect to {peer} with TLS"),
            format!("correct the certificates of {peer}, or those that {id} trusts"),
        ),
        ErrorKind::Unreachable => (
            format!("cannot connect to the server of {peer}: {gist}"),
            format!("check the network from {id} to the port of {peer}"),
        ),
        ErrorKind::LimitReached => (
            format!("cannot connect to {peer}: {gist}"),
            format!("close connections on {peer}, or raise that limit"),
        ),
        ErrorKind::PermissionDenied | ErrorKind::DamagedFile => (
            format!("cannot copy a file of {peer}: {gist}"),
            format!("make that file readable on {peer}, or remove it"),
        ),
        _ => return None,
    };
    // A primary that is down or overloaded causes these too.
    let may_follow = matches!(error.kind, ErrorKind::Unreachable | ErrorKind::LimitReached);
    let found = (found.clone().saying(format!("{id} {predicate}")))
        .of_several(format!("{{}} {predicate}"))
        .remedied(remedy)
        .by(Action::Manual)
        .self_explained(!may_follow);
    Some(Finding {
        error: Some(ServerError { host: Some(peer.clone()), ..error.clone() }),
        ..found
    })
}

/// Rewords `found` if the replica cannot load the snapshots of the primary's Redis.
pub(super) fn of_version(case: &Case<'_>, found: &Finding, own: &ResourceFacts) -> Option<Finding> {
    let primary = case.primary()?.get();
    let (old, new) = (own.redis_release()?, primary.resource.redis_release()?);
    let is_unlinked = own.redis()?.receiving_from.is_none();
    (is_unlinked && old < new).then_some(())?;
    let (id, peer) = (&found.subject, &primary.member.node);
    let reason = format!("Redis {}.{} is older than {}.{}", old.0, old.1, new.0, new.1);
    let predicate = format!("cannot load the data of {peer}: {reason}");
    let found = (found.clone().saying(format!("{id} {predicate}")))
        .of_several(format!("{{}} {predicate}"))
        .remedied(format!("upgrade Redis on {id}"))
        .by(Action::Manual)
        .self_explained(true);
    Some(Finding {
        error: Some(ServerError::new(ErrorKind::IncompatibleVersion, &reason)),
        ..found
    })
}
