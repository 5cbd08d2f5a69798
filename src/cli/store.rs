//! `quorate store`: maintenance of a control plane's stored data, on its host.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand, ValueEnum};
use color_eyre::Result;
use color_eyre::eyre::{WrapErr as _, eyre};
use quorate_config::plane::PlaneFiles;
use quorate_model::ClusterId;
use quorate_model::leader::{LeaderToken, PlaneStatus};
use quorate_model::text::counted;
use quorate_os as os;
use quorate_plane::{recorder, storage};
use quorate_store as store;
use quorate_store::StateDir;
use quorate_store::etcd::{self, Client, Etcd, Overview, Standby, Term};

use crate::Outcome;
use crate::output::{self, Format, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Path to this host's plane.yaml.
    #[arg(long, global = true, default_value = "/etc/quorate/plane.yaml")]
    config: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Destination {
    /// Share the state between several planes.
    Etcd,
    /// Keep it on this plane alone.
    Sqlite,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the planes that share an etcd, and how far each is behind.
    Status {
        /// Output format; default: `table` on a terminal, otherwise `json`.
        #[arg(long, value_enum)]
        output: Option<Format>,
    },
    /// Run this host's etcd member, as quorate-etcd.service does.
    ///
    /// A member without data takes the place of the former one with its name.
    Member {
        /// Only promote the member that runs as this process.
        #[arg(long, hide = true)]
        promote: Option<u32>,
    },
    /// Move the state between the embedded store and etcd.
    ///
    /// Stop all planes first. plane.yaml needs its store.etcd section in both directions. The audit
    /// chains are verified, and agents refuse every earlier plane once they have seen the next one.
    Migrate {
        /// Where the state is kept from now on.
        #[arg(long, value_enum)]
        to: Destination,
        /// With `--to sqlite`: etcd is lost, so use this plane's copy as it is.
        #[arg(long)]
        without_etcd: bool,
    },
    /// Remove a plane that is gone, so that etcd no longer keeps audit records for it.
    ///
    /// If quorate runs etcd, the plane's member is removed too.
    Forget {
        /// The plane's name.
        plane: String,
    },
    /// Encrypt all of this plane's data with the configured key.
    ///
    /// Set store.encryption.key to the new key, and list the old one in previous_keys. Then pass
    /// --online, or stop the plane. On a stopped plane, the command also encrypts existing data for
    /// the first time, or decrypts it if there is no key.
    RotateKey {
        /// Have the running planes do it. They read the key again, or run `rotate_command`.
        #[arg(long)]
        online: bool,
        #[command(flatten)]
        operator: crate::identity::IdentityArguments,
    },
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    if let Command::RotateKey { online: true, operator } = &arguments.command {
        return crate::schedule::rotate_key(operator);
    } else if let Command::Member { promote } = arguments.command {
        // An error in a cluster's files must not stop etcd.
        return crate::member::run(&arguments.config, promote);
    }
    let files = PlaneFiles::read(&arguments.config)?;
    let runtime = crate::runtime()?;
    let client = || Ok::<_, color_eyre::Report>(runtime.block_on(storage::etcd_client(&files))?);
    let etcd =
        || client()?.ok_or_else(|| eyre!("{} has no store.etcd", arguments.config.display()));
    let stopped = || {
        Ok::<_, color_eyre::Report>((lock(&files)?, runtime.block_on(storage::state_dir(&files))?))
    };
    match arguments.command {
        Command::Member { .. } => {}
        Command::Status { output } => status(client()?.as_ref(), output)?,
        Command::Forget { ref plane } => {
            etcd::forget(&etcd()?, plane)?;
            match files.store.etcd.as_ref().and_then(|etcd| etcd.member.as_ref()) {
                Some(_) => say!("{plane} and its etcd member were removed."),
                None => say!(
                    "{plane} was removed. If it starts again, the leader sends it what it lacks."
                ),
            }
        }
        Command::Migrate { to: Destination::Etcd, without_etcd: true } => {
            return Err(eyre!("--without-etcd needs --to sqlite"));
        }
        Command::Migrate { to: Destination::Etcd, .. } => {
            let (_lock, state) = stopped()?;
            with_term(&etcd()?, &state, |term| to_etcd(term, &state))?;
            say!("The state is in etcd. Start this plane first, and then the others.");
        }
        Command::Migrate { to: Destination::Sqlite, without_etcd } => {
            let (_lock, state) = stopped()?;
            match if without_etcd { None } else { client()? } {
                Some(client) => with_term(&client, &state, |term| {
                    verify(&state)?;
                    Ok(term.set_retired(true)?)
                })
                .wrap_err("the migration failed (if etcd is lost, pass --without-etcd)")?,
                None if state.token()?.revision > 0 && !without_etcd => {
                    return Err(eyre!(
                        "etcd may have newer data. Hint: put store.etcd back, or pass --without-etcd"
                    ));
                }
                None => verify(&state)?,
            }
            let generation = state.token()?.next_generation(os::wall());
            state.remember(LeaderToken { generation, revision: 0 })?;
            say!("The state is on this plane. Start it without store.etcd, and start no other.");
        }
        Command::RotateKey { .. } => {
            let (_lock, state) = stopped()
                .map_err(|error| eyre!("{error:#}. To rotate without a stop, pass --online"))?;
            rotate(&state)?;
        }
    }
    Ok(Outcome::Done)
}

/// Takes the plane's port, so that it neither runs nor starts meanwhile.
fn lock(files: &PlaneFiles) -> Result<std::net::TcpListener> {
    let directory = &files.state_dir;
    let user = rustix::process::geteuid().as_raw();
    if let Some(owner) = directory.metadata().map(|m| m.uid()).ok().filter(|owner| *owner != user) {
        return Err(eyre!(
            "{} belongs to another user, who could not write the new files. Hint: sudo -u '#{owner}'",
            directory.display()
        ));
    }
    std::net::TcpListener::bind(&files.listen)
        .wrap_err_with(|| format!("stop the plane first: {} is not free", files.listen))
}

fn with_term(
    client: &Client,
    state: &StateDir,
    work: impl FnOnce(&Arc<Term>) -> Result<()>,
) -> Result<()> {
    let stored = state.stored().into_iter().collect();
    let term = Standby::new(client, state.clone(), stored).take_over(os::wall())?;
    let result = std::thread::scope(|scope| {
        let (_working, done) = std::sync::mpsc::channel::<()>();
        let own = &term;
        let interval = client.config().lease / 5;
        quorate_os::threads::spawn_in(scope, "etcd-lease", move || {
            let is_due =
                || done.recv_timeout(interval) == Err(std::sync::mpsc::RecvTimeoutError::Timeout);
            while is_due() && own.renew().is_ok() {}
        });
        work(&term)
    });
    term.resign();
    result
}

fn to_etcd(term: &Arc<Term>, state: &StateDir) -> Result<()> {
    verify(state)?;
    for id in state.stored() {
        Etcd::open(Arc::clone(term), id.clone(), state.open(&id)?)?;
    }
    Ok(term.set_retired(false)?)
}

/// A chain that is already broken is reported and kept as it is, because it is evidence.
fn verify(state: &StateDir) -> Result<()> {
    for id in state.stored() {
        match store::verify(&state.open(&id)?)? {
            Ok(count) => say!("{id}: {} verified", counted(count as usize, "audit record")),
            Err(broken) => say!("{id}: WARNING: {broken}"),
        }
    }
    Ok(())
}

fn rotate(state: &StateDir) -> Result<()> {
    let stored: Vec<ClusterId> = state.stored();
    // A missing key is found before anything changes.
    stored.iter().try_for_each(|id| state.open(id).map(drop))?;
    for id in &stored {
        recorder::reencrypt(&state.of(id), &state.keys)
            .wrap_err_with(|| format!("the incident recordings of {id} cannot be rewritten"))?;
        state.open(id)?.reencrypt()?;
    }
    verify(state)?;
    match state.keys.current_id() {
        Some(id) => say!("All data in {} is encrypted with key {id}.", state.path.display()),
        None => say!("No data in {} is encrypted.", state.path.display()),
    }
    Ok(())
}

fn status(client: Option<&Client>, format: Option<Format>) -> Result<()> {
    let overview = client.map(Overview::read).transpose()?;
    let mut planes = overview.as_ref().map(Overview::planes).unwrap_or_default();
    if let Some(why) = client.map(Client::refuses_writes).transpose()?.flatten() {
        planes.iter_mut().for_each(|plane| plane.problem = Some(why.clone()));
    }
    let token = overview.as_ref().and_then(Overview::leader).map(|(_, token)| token.to_string());
    let row = |plane: &PlaneStatus| {
        let (name, problem) = (plane.name.clone(), plane.problem.clone().unwrap_or_default());
        [name, plane.role.word().into(), plane.behind.to_string(), problem]
    };
    match (Format::or_default(format), client) {
        (Format::Json, _) => {
            let store = if client.is_some() { "etcd" } else { "sqlite" };
            output::json(&serde_json::json!({ "store": store, "token": token, "planes": planes }));
        }
        (_, None) => say!("This plane has the embedded store, so no other plane can take over."),
        _ => output::table(["PLANE", "ROLE", "RECORDS BEHIND", "PROBLEM"], planes.iter().map(row)),
    }
    Ok(())
}
