//! `quorate uninstall`: takes a host out of quorate's control.
//!
//! When a cluster leaves, `prepare` runs once on the workstation, and `leave` on each host. `retired` is for the
//! host of a node that `quorate node retire` has removed. As in `install`, each step follows from the state of
//! the host, so a second run continues an interrupted one.

mod leave;
mod prepare;
mod retired;

use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use quorate_model::topology::Cluster;

use super::plan::{Consent, Plan, systemctl};
use super::{list, lock_host, refuse};
use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::release::Progress;

const COMMAND: &str = "uninstall";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// On the workstation: export the audit log, suspend automatic failover, and print the hosts' commands in order.
    #[arg(long, conflicts_with_all = ["retired", "released", "primary", "keep_synchronous"])]
    prepare: bool,
    /// With --prepare: the directory for that export.
    #[arg(long, default_value = ".", requires = "prepare")]
    dir: PathBuf,
    /// This node was retired, so stop its server and PgBouncer, and delete its keys. Its data stays.
    #[arg(long, conflicts_with_all = ["released", "primary", "keep_synchronous"])]
    retired: bool,
    #[command(flatten)]
    progress: Progress,
    /// Keep `synchronous_standby_names`, with which commits wait while those standbys are down.
    #[arg(long)]
    keep_synchronous: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    operator: IdentityArguments,
}

/// Stops and disables those of the units that are in use.
fn disable(units: &[&str], plan: &mut Plan) {
    for unit in units {
        if ["is-active", "is-enabled"].iter().any(|query| systemctl(&[query, unit]).is_ok()) {
            plan.systemctl(&format!("stop and disable {unit}"), &["disable", "--now", unit]);
        }
    }
}

fn delete(path: &Path, plan: &mut Plan) {
    if let Ok(found) = path.symlink_metadata() {
        plan.change(&format!("delete {}", path.display()), path, move |path| {
            if found.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }
        });
    }
}

/// Takes away the agent's privilege for this cluster's virtual IPs.
fn delete_sudoers(cluster: &Cluster, plan: &mut Plan) {
    for route in &cluster.routes {
        if let Some(ip) = route.ip() {
            delete(super::routes::sudoers_file(ip).as_ref(), plan);
        }
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<Outcome> {
    if arguments.prepare {
        return prepare::run(arguments);
    }
    let _lock = match lock_host()? {
        Ok(lock) => lock,
        Err(why) => return Ok(refuse(COMMAND, why)),
    };
    let plan = if arguments.retired { retired::plan()? } else { leave::plan(arguments)? };
    let remaining = plan.remaining.clone();
    if let Some(outcome) = plan.offer(COMMAND, arguments.consent)? {
        return Ok(outcome);
    }
    list("Left to you:", &remaining);
    Ok(if remaining.is_empty() { Outcome::Done } else { Outcome::Degraded })
}
