//! `quorate resilience`, and the warnings that `init` and `config check` take from it.

use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use quorate_client::history;
use quorate_config::plane::PlaneFiles;
use quorate_config::{PlaneConfig, Problem};
use quorate_model::protection::Domain;
use quorate_model::resilience::{DomainLoss, Hint, Places};
use quorate_model::{Span, WallTime};
use quorate_os::errln;
use quorate_presentation::number;
use quorate_sim::{Conditions, whatif};
use quorate_wire::Client;

use crate::Outcome;
use crate::files::FileArguments;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    #[command(flatten)]
    files: FileArguments,
    /// Assess the cluster that this plane.yaml names, from the files alone.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["cluster", "policy"])]
    config: Option<PathBuf>,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

fn from_files(plane: &PlaneConfig) -> Vec<DomainLoss> {
    if plane.cluster.supervisor.is_some() {
        return vec![];
    }
    let conditions = Conditions {
        write_interval: Span::secs(1),
        begins: quorate_os::wall(),
        ..Conditions::default()
    };
    let mut places = plane.places();
    // Other planes of the same etcd have their own files.
    places.planes.extend(plane.store.etcd.as_ref().map(|_| Default::default()));
    let places = Places::declared(&plane.cluster).unwrap_or(places);
    whatif::declared(&plane.cluster, &plane.policy, &conditions, Span::secs(2), false)
        .domain_losses(&places)
}

/// Warns of the losses that the clusters of a `plane.yaml` seem meant to survive, but do not: a node if
/// there is a standby, and a region if there are several.
pub(super) fn warn(path: &Path) -> Result<(), Problem> {
    for plane in PlaneFiles::read(path)?.clusters.into_values() {
        let plane = plane?;
        let is_known = |host: &&String| plane.cluster.nodes.iter().any(|n| n.hostname == **host);
        if let Some(host) = plane.host.as_ref().filter(|host| !is_known(host)) {
            let what =
                format!("host {host:?} is the hostname of no node of {}", plane.cluster.cluster_id);
            Problem::file(path, what).warn();
        }
        let losses = from_files(&plane);
        let regions = losses.iter().filter(|loss| loss.kind == Domain::Region).count();
        let is_meant = |loss: &&DomainLoss| match loss.kind {
            _ if plane.policy.survive == Some(loss.kind) => true,
            _ if matches!(loss.hint, Some(Hint::Manual | Hint::Asynchronous | Hint::Redis)) => {
                false
            }
            Domain::Node => plane.cluster.voting_data_nodes().count() > 1,
            Domain::Region => regions > 1,
            Domain::Site => plane.cluster.protection.across == Domain::Site,
        };
        for loss in losses.iter().filter(is_meant).filter(|loss| loss.is_survived() != Some(true)) {
            Problem::file(path, format!("{}: {}", plane.cluster.cluster_id, loss.sentence()))
                .warn();
        }
    }
    Ok(())
}

/// What the last restore test says about the loss of every host.
#[derive(Default, serde::Serialize)]
struct EveryHost {
    has_backups: bool,
    tested_at: Option<String>,
    passed: Option<bool>,
    recovery_ms: Option<u64>,
}

impl EveryHost {
    /// `None` if this user may not read the history.
    async fn ask(client: &Client, has_backups: bool) -> Option<Self> {
        if !has_backups {
            return Some(Self::default());
        }
        let overview =
            history::summary(client, Some(quorate_os::wall()), None).await.ok()?.overview?;
        let (at, passed) = overview.last_restore_test.unzip();
        Some(Self {
            has_backups,
            tested_at: at.map(WallTime::rfc3339),
            passed,
            recovery_ms: overview.recovery_ms,
        })
    }

    fn answer(&self) -> String {
        match (&self.tested_at, self.recovery_ms) {
            _ if !self.has_backups => "the data is lost, because quorate makes no backups".into(),
            (Some(at), Some(ms)) => {
                format!(
                    "restoring the data took {} in the test of {at:.10}",
                    number::span(Span::millis(ms))
                )
            }
            (Some(at), None) if self.passed == Some(false) => {
                format!("the restore test of {at:.10} failed. Hint: run quorate backup verify")
            }
            _ => "the time of a restore is not measured. Hint: run quorate backup verify".into(),
        }
    }
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let mut every_host = None;
    let losses =
        match (&arguments.config, arguments.files.with(&arguments.operator)?.warm_cluster()?) {
            (Some(path), _) => from_files(&PlaneConfig::read(path)?),
            (None, Some(warm)) => {
                let unlocated = Places { planes: vec![Default::default()], ..Places::default() };
                warm.domain_losses(&Places::declared(warm.cluster()).unwrap_or(unlocated))
            }
            (None, None) => {
                let identity = arguments.operator.identity()?;
                crate::runtime()?.block_on(async {
                    let client = IdentityArguments::client(&identity)?;
                    let view = IdentityArguments::view(&client).await?;
                    every_host = EveryHost::ask(&client, view.backup.is_some()).await;
                    color_eyre::eyre::Ok(view.losses)
                })?
            }
        };
    if losses.is_empty() {
        errln!(
            "quorate: not assessed: that needs a control plane of this release, agents, one primary and \
             no running plan. Check `quorate why`"
        );
        return Ok(Outcome::Refused);
    }
    if Format::or_default(arguments.output) == Format::Json {
        output::json(&serde_json::json!({ "losses": losses, "every_host": every_host }));
        return Ok(Outcome::Done);
    }
    let mut notes: Vec<String> = vec![];
    let row = |loss: &DomainLoss| {
        let note = loss.advice().map(|advice| {
            let known = notes.iter().position(|note| *note == advice);
            notes.extend(known.is_none().then_some(advice));
            format!("[{}]", known.map_or(notes.len(), |at| at + 1))
        });
        loss.cells(note.unwrap_or_default())
    };
    let rows: Vec<_> = losses.iter().map(row).collect();
    output::table(DomainLoss::COLUMNS, rows.into_iter());
    for (at, note) in notes.iter().enumerate() {
        say!("[{}] {}", at + 1, output::text(note));
    }
    if let Some(every_host) = every_host {
        say!("If every host is lost, {}", every_host.answer());
    }
    Ok(Outcome::Done)
}
