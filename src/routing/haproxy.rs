//! HAProxy's runtime socket. Only the primary's server is ready; the other nodes' are in maintenance.
//! For a service, each server's weight is its node's share.
//!
//! The epoch is kept in a process variable. HAProxy cannot compare and set it in one step, so one agent
//! should own each HAProxy.

use std::collections::BTreeMap;

use quorate_model::message::{Message, message};
use quorate_model::route::Backend;
use quorate_model::share::Shares;
use quorate_model::{Epoch, NodeId};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use crate::target::Target;

const REPLY_BYTES_MAX: u64 = 1 << 20;
/// The bit of `srv_admin_state` that `set server … state maint` sets.
const FORCED_MAINTENANCE: u32 = 1;
const WEIGHT_MAX: u64 = 256;

async fn send(backend: &Backend, commands: &str) -> Result<String, String> {
    let exchange = async {
        let mut socket = UnixStream::connect(&backend.socket).await?;
        let mut reply = String::new();
        // HAProxy 2.6 has `set var` only in this mode.
        socket.write_all(format!("experimental-mode on; {commands}\n").as_bytes()).await?;
        socket.take(REPLY_BYTES_MAX).read_to_string(&mut reply).await?;
        Ok(reply)
    };
    exchange.await.map_err(|error: std::io::Error| {
        format!("cannot use {}: {error}", backend.socket.display())
    })
}

/// The commands that would leave only `primary` enabled, given the output of `show servers state`. The
/// others go first, so that two servers are never ready at once.
fn changes(
    backend: &str,
    state: &str,
    nodes: &[&str],
    primary: &str,
) -> Result<Vec<String>, String> {
    let server = |line: &str| {
        let columns: Vec<&str> = line.split(' ').collect();
        let flags: u32 = columns.get(6)?.parse().ok()?;
        Some((*nodes.iter().find(|node| **node == columns[3])?, flags & FORCED_MAINTENANCE == 0))
    };
    let servers: Vec<(&str, bool)> = state.lines().filter_map(server).collect();
    let Some((_, is_ready)) = servers.iter().find(|(name, _)| *name == primary) else {
        return Err(format!("HAProxy has no server {backend}/{primary}"));
    };
    let others = servers.iter().filter(|(name, is_ready)| *name != primary && *is_ready);
    let disable = |(name, _): &(&str, bool)| {
        format!(
            "set server {backend}/{name} state maint; shutdown sessions server {backend}/{name}"
        )
    };
    let enable = (!is_ready).then(|| format!("set server {backend}/{primary} state ready"));
    Ok(others.map(disable).chain(enable).collect())
}

/// Leaves only the target's server enabled among those named after `nodes`, and returns whether any
/// had to change.
///
/// # Errors
/// If HAProxy has a newer epoch, or does not show the change afterwards.
pub async fn update(backend: &Backend, nodes: &[&str], target: &Target) -> Result<bool, Message> {
    apply(backend, target.epoch, |state| changes(&backend.name, state, nodes, target.node.as_str()))
        .await
}

/// The commands that would make the weights proportional to the shares.
fn weight_changes(backend: &str, state: &str, shares: &Shares) -> Result<Vec<String>, String> {
    let largest = shares.of.values().copied().fold(WEIGHT_MAX, u64::max);
    let mut commands = vec![];
    for (node, units) in &shares.of {
        let mut servers = state.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let server = servers
            .find(|columns| columns.len() > 7 && columns[0] != "#" && columns[3] == node.as_str());
        let server = server.ok_or_else(|| format!("HAProxy has no server {backend}/{node}"))?;
        let weight = (units * WEIGHT_MAX).div_ceil(largest);
        if server[7] != weight.to_string() {
            commands.push((weight == 0, format!("set server {backend}/{node} weight {weight}")));
        }
    }
    // Zeros go last, so that some server always has a weight.
    commands.sort();
    Ok(commands.into_iter().map(|(_, command)| command).collect())
}

/// Sets each server's weight from its node's share. Returns whether any had to change, and the open
/// sessions of the nodes without a share.
///
/// # Errors
/// As [`update`].
pub(crate) async fn set_weights(
    backend: &Backend,
    shares: &Shares,
) -> Result<(bool, BTreeMap<NodeId, u32>), Message> {
    let changed =
        apply(backend, shares.epoch, |state| weight_changes(&backend.name, state, shares)).await?;
    // The columns are pxname, svname, qcur, qmax and scur.
    let sessions = |line: &str| {
        let mut columns = line.strip_prefix(&backend.name)?.strip_prefix(',')?.split(',');
        let node = NodeId::new(columns.next()?);
        let count = columns.nth(2)?.parse().ok()?;
        (count > 0 && shares.of.get(&node) == Some(&0)).then_some((node, count))
    };
    let statistics = send(backend, &format!("show stat {} 4 -1", backend.name)).await?;
    Ok((changed, statistics.lines().filter_map(sessions).collect()))
}

/// Sends the commands that `changes` derives from `show servers state`, and reads the result back.
async fn apply(
    backend: &Backend,
    epoch: Epoch,
    changes: impl Fn(&str) -> Result<Vec<String>, String>,
) -> Result<bool, Message> {
    let name = &backend.name;
    let variable = format!("proc.quorate_{}", name.replace('-', "_"));
    let read = async || {
        let state =
            send(backend, &format!("get var {variable}; show servers state {name}")).await?;
        let stored = state
            .split_once("value=<")
            .and_then(|(_, rest)| rest.split('>').next()?.parse::<u64>().ok());
        crate::target::must_not_be_older(epoch, stored, "restart HAProxy")?;
        let set = (stored != Some(epoch.0)).then(|| format!("set var {variable} int({epoch})"));
        Ok::<Vec<_>, Message>(set.into_iter().chain(changes(&state)?).collect())
    };
    let commands = read().await?;
    if commands.is_empty() {
        save_state(backend, false).await?;
        return Ok(false);
    }
    let reply = send(backend, &commands.join("; ")).await?;
    match read().await?.is_empty() {
        true => save_state(backend, true).await.map(|()| true).map_err(Message::from),
        false => Err(message!(
            "HAProxy did not apply the change ({})",
            reply.trim().lines().next().unwrap_or("no reply")
        )
        .hint("give the socket `level admin`")),
    }
}

/// Writes the servers' state for HAProxy's next start, after a change or if the file is missing.
async fn save_state(backend: &Backend, has_changed: bool) -> Result<(), String> {
    let is_due = |file: &&std::path::PathBuf| has_changed || !file.exists();
    let Some(file) = backend.state_file.as_ref().filter(is_due) else { return Ok(()) };
    let state = send(backend, &format!("show servers state {}", backend.name)).await?;
    quorate_os::write_durably(file, state.trim_start()).map_err(|error| {
        // An old state would lead to the former primary. Without the file, the next check tries again.
        let _ = std::fs::remove_file(file);
        format!("cannot write {}: {error}", file.display())
    })
}
