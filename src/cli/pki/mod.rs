//! `quorate pki`: manages the certificate authority that `quorate init` created.

mod delivery;
mod hosts;
mod password;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand, value_parser};
use color_eyre::Result;
use quorate_os::errln;

pub(super) use delivery::{Task, run as deliver, show_proposed};
use quorate_access::certificates::key_stays_valid;
use quorate_config::{Allowlist, member};
use quorate_setup::SetupError;
use quorate_setup::pki::{self, AUTHORITY_DAYS, CERTIFICATE_DAYS, Entry, Kind, Pki};

use crate::Outcome;
use crate::identity::refused;
use crate::output::{self, Format, say};
use crate::revisions::Delivery;

const DRY_RUN: &str =
    "Check every host, and show the sign-off that is needed, without changing anything";

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The directory that `quorate init` wrote, or its authority subdirectory.
    #[arg(long, global = true, default_value = ".")]
    dir: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Args)]
struct Validity {
    /// How many days the certificate is valid.
    #[arg(long, default_value_t = CERTIFICATE_DAYS)]
    #[arg(value_parser = value_parser!(u32).range(1..=i64::from(AUTHORITY_DAYS)))]
    days: u32,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create an identity, and print its entry for allowlist.yaml.
    Issue {
        /// The name of the user or node.
        name: String,
        /// The kind of identity: viewer, auditor, operator, node or plane.
        #[arg(long, value_enum, default_value = "viewer")]
        kind: Kind,
        /// Limit the certificate to this cluster. Nodes need it if two clusters use the same name.
        #[arg(long, value_name = "ID")]
        cluster: Option<String>,
        /// The directory to write. Existing files are never overwritten.
        #[arg(long)]
        out: PathBuf,
        #[command(flatten)]
        validity: Validity,
    },
    /// Replace a certificate and its key, an approval key, or the replication password.
    ///
    /// Running agents and planes load a new certificate within 3 s. The old certificate stays valid
    /// until it expires or is revoked.
    #[command(mut_arg("reason", |reason| reason.required_unless_present_any(["directory", "replication_password"])))]
    #[command(mut_arg("dry_run", |flag| flag.help(DRY_RUN)))]
    Renew {
        /// The directory of a user, a node or the plane.
        #[arg(required_unless_present_any = ["all", "replication_password"], conflicts_with_all = ["all", "dry_run", "reason", "signatures"])]
        directory: Option<PathBuf>,
        /// Renew the certificates of the running agents, planes and etcd members, on their hosts.
        #[arg(long, conflicts_with = "approval_key")]
        all: bool,
        #[command(flatten)]
        delivery: Delivery,
        /// Replace the user's approval key instead. This does not need the authority.
        #[arg(long, conflicts_with = "days")]
        approval_key: bool,
        /// Write a new replication password to the nodes' directories, and print the command for each host.
        #[arg(long, conflicts_with_all = ["directory", "all", "approval_key", "days", "dry_run", "signatures"])]
        replication_password: bool,
        #[command(flatten)]
        validity: Validity,
    },
    /// Revoke certificates, and deliver the revocation list to the agents and the planes.
    ///
    /// Without --reason or --dry-run, only the authority's ca.pem changes, and the cluster is not asked.
    #[command(mut_arg("reason", |reason| reason.required_unless_present("name_or_serial")))]
    #[command(mut_arg("signatures", |files| files.requires("reason")))]
    #[command(mut_arg("dry_run", |flag| flag.help(DRY_RUN)))]
    Revoke {
        /// A serial number, or a name to revoke all of its certificates, including those of a host's plane.
        name_or_serial: String,
        #[command(flatten)]
        delivery: Delivery,
    },
    /// List the issued certificates.
    Show {
        /// Output format; default: table on a terminal, otherwise json.
        #[arg(long, value_enum)]
        output: Option<Format>,
    },
}

/// Reports a request that cannot be carried out as a usage error.
pub(super) fn outcome(result: Result<()>) -> Result<Outcome> {
    match result {
        Err(error) if matches!(error.downcast_ref(), Some(SetupError::Invalid(_))) => {
            errln!("quorate: {}", output::text(&error.to_string()));
            Ok(Outcome::Usage)
        }
        other => other.map(|()| Outcome::Done),
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    execute(&arguments.command, &arguments.dir).or_else(|error| outcome(Err(error)))
}

fn execute(command: &Command, dir: &Path) -> Result<Outcome> {
    const RELOAD: &str = "and run `quorate config apply`. Without revisions, do so on every host, and run `quorate reload`";
    match command {
        Command::Issue { name, kind, cluster, out, validity } => {
            let entry =
                Pki::open(dir)?.issue_in(cluster.as_deref(), (name, *kind), validity.days, out)?;
            say!("Wrote {}. Add this line to allowlist.yaml {RELOAD}:\n{entry}", out.display());
        }
        Command::Renew { replication_password: true, .. } => password::renew(dir)?,
        Command::Renew { directory: Some(directory), approval_key: true, .. } => {
            let (public, old) = pki::rotate_approval_key(directory)?;
            say!("Replaced the approval key. The old key is in {}.", old.display());
            say!("Set this in the user's entry in allowlist.yaml {RELOAD}:");
            say!("approval_key: \"{public}\"");
        }
        Command::Renew { directory: Some(directory), validity, .. }
            if directory.join(member::FILE).exists() =>
        {
            let pki = Pki::open(dir)?;
            check_has_plane(dir, directory)?;
            for service in ["agent", "plane"] {
                let (_, new) = pki.renew(&directory.join(service), validity.days)?;
                say!("Renewed the certificate of {} until {}.", new.name, new.expires);
                say!("If allowlist.yaml pins {}, first add: {}", new.name, new.fingerprint);
            }
            say!("Renewed the etcd member's certificate too.");
            say!("Copy {} to its host, and run `quorate install` with it.", directory.display());
        }
        Command::Renew { directory: Some(directory), validity, .. } => {
            let mut below = ["", "agent", "plane"].iter().map(|name| directory.join(name));
            let found = below.find(|directory| directory.join("cert.pem").exists());
            let directory = found.as_ref().unwrap_or(directory);
            let (old, new) = Pki::open(dir)?.renew(directory, validity.days)?;
            say!("Renewed the certificate of {} until {}.", new.name, new.expires);
            say!("Install cert.pem and key.pem from {} where they are used.", directory.display());
            say!("If allowlist.yaml pins {}, first add: {}", new.name, new.fingerprint);
            say!("To invalidate the old one afterwards: quorate pki revoke {}", old.serial);
        }
        Command::Renew { directory: None, validity, delivery, .. } => {
            return delivery::run(dir, Task::Renew(validity.days), delivery);
        }
        Command::Revoke { name_or_serial, delivery }
            if delivery.dry_run || delivery.reason.is_some() =>
        {
            return delivery::run(dir, Task::Revoke(name_or_serial), delivery);
        }
        Command::Revoke { name_or_serial, .. } => {
            let pki = Pki::open(dir)?;
            let ca_file = pki.ca_file();
            pki.matching(name_or_serial)?;
            let users = Allowlist::read(&dir.join("shared/allowlist.yaml"));
            if users.is_ok_and(|users| users.approval_key(name_or_serial).is_some()) {
                return Ok(refused(&key_stays_valid(name_or_serial)));
            }
            let before = quorate_os::files::aside(&ca_file);
            std::fs::copy(&ca_file, &before)?;
            table(pki.revoke(name_or_serial)?);
            say!(
                "\nNo host knows this yet. To deliver the list, repeat the command with --reason."
            );
            say!("Otherwise copy {} over every host's ca.pem.", ca_file.display());
            say!("Until then, you can undo it by putting {} back.", before.display());
        }
        Command::Show { output } => {
            let entries = Pki::open(dir)?.entries()?;
            match Format::or_default(*output) {
                Format::Json => output::json(&serde_json::json!({ "certificates": entries })),
                Format::Table => table(entries),
            }
        }
    }
    Ok(Outcome::Done)
}

/// A host whose plane has moved must get no new keys for it.
fn check_has_plane(root: &Path, directory: &Path) -> Result<(), SetupError> {
    let name = member::MemberFlags::read(&directory.join(member::FILE))?.name;
    match quorate_config::cluster::read(&root.join("shared/cluster.yaml")) {
        Ok(cluster) if cluster.plane_nodes().all(|(node, _)| node.node_id.as_str() != name) => {
            Err(SetupError::Invalid(format!(
                "{name} no longer has a plane_port. Hint: delete plane, plane.yaml and etcd.yaml in {}",
                directory.display()
            )))
        }
        _ => Ok(()),
    }
}

fn table(entries: Vec<Entry>) {
    let rows = entries.into_iter().map(|entry| {
        let replaced = if entry.is_replaced { ", replaced on its host" } else { "" };
        let name = entry.host.map_or(entry.name, |host| format!("plane on {host}"));
        [name, entry.serial, entry.expires, format!("{}{replaced}", entry.state)]
    });
    output::table(["NAME", "SERIAL", "EXPIRES", "STATE"], rows);
}
