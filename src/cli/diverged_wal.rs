//! `quorate diverged-wal`: lists, inspects and deletes saved diverged WAL.
//!
//! A rewind or a clone first copies the WAL that it would erase to a directory, called a fork.
//! Transactions that the cluster lost can be looked up there.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::AgentConfig;
use quorate_model::Lsn;
use quorate_os as os;
use quorate_os::errln;
use quorate_pgdata::programs::Programs;
use quorate_pgdata::wal::begins;
use quorate_postgres::rebuild::diverged_wal::{self, DivergedWal};
use quorate_presentation::number;
use serde::Serialize;

use crate::Outcome;
use crate::output::{self, Format, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// List the diverged WAL saved on this host.
    List(Where),
    /// Show the transactions in a saved copy and the relations they changed.
    Show {
        /// Name of the copy, as shown by `list`.
        #[arg(value_name = "NAME")]
        saved_wal: String,
        #[command(flatten)]
        place: Where,
    },
    /// Delete copies that are no longer needed.
    Prune {
        /// Names of the copies to delete.
        #[arg(value_name = "NAME")]
        #[arg(required_unless_present = "older_than_days")]
        diverged: Vec<String>,
        /// Delete every copy saved more than this many days ago.
        #[arg(long, conflicts_with = "diverged")]
        older_than_days: Option<u64>,
        #[command(flatten)]
        place: Where,
    },
}

#[derive(Debug, Args)]
struct Where {
    #[command(flatten)]
    agent: crate::host::AgentFile,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let (What::List(place) | What::Show { place, .. } | What::Prune { place, .. }) =
        &arguments.what;
    place.agent.with(|_| execute(arguments))
}

fn execute(arguments: &Arguments) -> Result<Outcome> {
    match &arguments.what {
        What::List(place) => {
            let diverged = place.diverged()?;
            match Format::or_default(place.output) {
                Format::Json => output::json(&diverged),
                Format::Table => table(&diverged),
            }
            Ok(Outcome::Done)
        }
        What::Show { saved_wal: diverged, place } => show(&place.saved_wal(diverged)?, place),
        What::Prune { diverged, older_than_days, place } => {
            let gone = match older_than_days {
                None => {
                    diverged.iter().map(|name| place.saved_wal(name)).collect::<Result<Vec<_>>>()?
                }
                Some(runs) => {
                    let age = runs.saturating_mul(86_400_000).try_into().unwrap_or(i64::MAX);
                    let until = os::wall().0.saturating_sub(age);
                    place
                        .diverged()?
                        .into_iter()
                        .filter(|diverged| diverged.kept.0 < until)
                        .collect()
                }
            };
            for diverged in &gone {
                std::fs::remove_dir_all(&diverged.folder)
                    .map_err(|e| eyre!("{}: {e}", diverged.folder.display()))?;
                say!("removed {} ({})", diverged.folder.display(), number::bytes(diverged.bytes));
            }
            if gone.is_empty() {
                say!("nothing to remove");
            }
            Ok(Outcome::Done)
        }
    }
}

impl Where {
    fn config(&self) -> Result<AgentConfig> {
        self.agent.read()
    }

    fn diverged(&self) -> Result<Vec<DivergedWal>> {
        let config = self.config()?;
        let Some(postgres) = &config.postgres else { return Ok(vec![]) };
        Ok(diverged_wal::all(&config.state_dir, &postgres.data_dir)?)
    }

    fn saved_wal(&self, name: &str) -> Result<DivergedWal> {
        let found = self.diverged()?.into_iter().find(|diverged| diverged.name == name);
        found.ok_or_else(|| {
            eyre!("there is no diverged WAL {name:?} on this host; see `quorate diverged-wal list`")
        })
    }
}

fn table(all: &[DivergedWal]) {
    if all.is_empty() {
        say!("no diverged WAL is saved on this host");
        return;
    }
    say!("{:<44} {:>8} {:>10}  SAVED", "NAME", "SEGMENTS", "SIZE");
    for diverged in all {
        say!(
            "{:<44} {:>8} {:>10}  {}",
            diverged.name,
            diverged.segments,
            number::bytes(diverged.bytes),
            diverged.kept.rfc3339()
        );
    }
}

/// The contents of a fork.
#[derive(Debug, Default, PartialEq, Serialize)]
struct Held {
    /// The number of WAL records read.
    records: usize,
    /// Transactions that committed, and when.
    commits: Vec<Commit>,
    /// The number of records for each relation (tablespace/database/filenode).
    relations: BTreeMap<String, u64>,
    /// Where and why reading stopped. Reaching the end of the WAL is not an error.
    end: String,
}

#[derive(Debug, PartialEq, Serialize)]
struct Commit {
    transaction: String,
    at: Lsn,
    /// The commit time by the server's clock, as `pg_waldump` prints it.
    when: String,
}

fn show_unlogged(copy: &DivergedWal, tables: &str, place: &Where) {
    if matches!(Format::or_default(place.output), Format::Json) {
        return output::json(copy);
    }
    say!("{}  the files of unlogged tables, from {}", copy.name, copy.kept.rfc3339());
    say!("  largest tables: {}", quorate_model::text::visible(tables));
    say!("  directory: {}", copy.folder.display());
    say!(
        "  To get the rows back, see docs/reference/postgresql.md, \"Recovering emptied tables\"."
    );
}

/// The most transactions that the table lists; the rest are only counted.
const SHOWN: usize = 20;

fn show(diverged: &DivergedWal, place: &Where) -> Result<Outcome> {
    if let Some(tables) = &diverged.unlogged_tables {
        show_unlogged(diverged, tables, place);
        return Ok(Outcome::Done);
    }
    let config = place.config()?;
    let programs = match &config.postgres {
        Some(postgres) => Programs::of(postgres)?,
        None => Programs::find(None)?,
    };
    // The last segment of an abandoned timeline ends in `.partial`, which pg_waldump rejects.
    let whole = tempfile::tempdir()?;
    let mut segments = vec![];
    let mut partial = false;
    for entry in std::fs::read_dir(&diverged.folder)?.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let segment = name.strip_suffix(".partial").unwrap_or(&name);
        let link = whole.path().join(segment);
        if segment.len() == 24 && !link.exists() {
            partial |= segment != name;
            std::os::unix::fs::symlink(entry.path().canonicalize()?, link)?;
            segments.push(segment.to_owned());
        }
    }
    segments.sort_unstable();
    let directory = if partial { whole.path() } else { diverged.folder.as_path() };
    if diverged.segments == 0 {
        say!("{} is empty: no WAL was written after {}", diverged.name, diverged.from);
        return Ok(Outcome::Done);
    }
    // Records before the divergence point are shared with the cluster, so skip them.
    let first =
        segments.first().ok_or_else(|| eyre!("{} contains no WAL segment", diverged.name))?;
    let segment_bytes = std::fs::metadata(directory.join(first))?.len();
    let mut dump = std::process::Command::new(programs.path("pg_waldump"));
    dump.env("LC_ALL", "C").arg("--path").arg(directory);
    if diverged.from > Lsn(0)
        && begins(first, segment_bytes).is_some_and(|at| at <= diverged.from.0)
    {
        let timeline = diverged.timeline.to_string();
        dump.args(["--timeline", &timeline, "--start", &diverged.from.to_string()]);
    } else {
        dump.arg(first);
        dump.args(segments.last());
    }
    let message =
        dump.output().map_err(|e| eyre!("{}: {e}", programs.path("pg_waldump").display()))?;
    let held =
        read(&String::from_utf8_lossy(&message.stdout), &String::from_utf8_lossy(&message.stderr));
    if held.records == 0 && held.end.contains("could not find a valid record") {
        errln!(
            "quorate: unknown: no WAL record on timeline {} is readable after {}: none was \
             written, the WAL is damaged, or its version does not match {} ({})",
            diverged.timeline,
            diverged.from,
            programs.path("pg_waldump").display(),
            held.end
        );
        return Ok(Outcome::Unknown);
    }
    if held.records == 0 {
        errln!("quorate: unknown: cannot read any WAL record in {}: {}", diverged.name, held.end);
        return Ok(Outcome::Unknown);
    }
    match Format::or_default(place.output) {
        Format::Json => output::json(&held),
        Format::Table => {
            say!("{}  timeline {} from {}", diverged.name, diverged.timeline, diverged.from);
            say!(
                "  committed transactions missing from the cluster's history: {}",
                held.commits.len()
            );
            let skipped = held.commits.len().saturating_sub(SHOWN);
            if skipped > 0 {
                say!("    earlier transactions not shown: {skipped} (--output json shows all)");
            }
            for commit in &held.commits[skipped..] {
                say!("    {}  transaction {}  at {}", commit.when, commit.transaction, commit.at);
            }
            for (relation, records) in &held.relations {
                say!("  relation {relation}, WAL records: {records}");
            }
            say!("  reading stopped at: {}", held.end);
            say!(
                "  relations are tablespace/database/filenode; resolve them with \
                 pg_filenode_relation() or oid2name"
            );
            if !partial {
                say!("  to list every record: {dump:?}");
            }
        }
    }
    Ok(Outcome::Done)
}

/// Parses the standard output and standard error of `pg_waldump`.
fn read(records: &str, errors: &str) -> Held {
    let mut held = Held::default();
    let after = |line: &str, word: &str| {
        let rest = line.split_once(word)?.1.trim_start();
        Some(rest.split([',', ' ', ';']).next().unwrap_or_default().to_owned())
    };
    for line in records.lines() {
        held.records += usize::from(line.starts_with("rmgr:"));
        let commit = line.split_once("desc: COMMIT ");
        let prepared = line.split_once("desc: COMMIT_PREPARED ");
        let prepared =
            prepared.and_then(|(before, after)| Some((before, after.split_once(": ")?.1)));
        if let Some((_, when)) = commit.or(prepared) {
            let when = when.split(';').next().unwrap_or_default().trim().to_owned();
            let transaction = after(line, "tx:").unwrap_or_default();
            let at = after(line, "lsn:").and_then(|at| at.parse().ok()).unwrap_or(Lsn(0));
            held.commits.push(Commit { transaction, at, when });
        }
        for block in line.split("blkref #").skip(1) {
            if let Some(relation) = after(block, "rel ") {
                *held.relations.entry(relation).or_default() += 1;
            }
        }
    }
    held.end = errors.lines().last().unwrap_or("the end of the last segment").trim().to_owned();
    held
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_and_tables_are_read_from_wal() {
        let records = "\
rmgr: Heap        len (rec/tot):     54/   150, tx:        735, lsn: 0/030000D8, prev 0/030000A0, \
desc: INSERT off 6 flags 0x00, blkref #0: rel 1663/5/16385 blk 0 FPW
rmgr: Transaction len (rec/tot):     34/    34, tx:        735, lsn: 0/03000170, prev 0/030000D8, \
desc: COMMIT 2026-11-28 03:12:45.123456 UTC
";
        let errors = "pg_waldump: error: error in WAL record at 0/3000170: invalid record length\n";
        let held = read(records, errors);
        let when = "2026-11-28 03:12:45.123456 UTC".to_owned();
        let commit = Commit { transaction: "735".into(), at: Lsn(0x300_0170), when };
        assert_eq!(held.commits, [commit]);
        assert_eq!(held.relations, BTreeMap::from([("1663/5/16385".to_owned(), 1)]));
        assert!(held.end.ends_with("invalid record length"));
    }
}
