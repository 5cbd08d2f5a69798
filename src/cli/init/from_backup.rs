//! The options of `quorate init` that make a cluster from a backup repository.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use quorate_config as config;
use quorate_config::agent::with_version;
use quorate_model::WallTime;
use quorate_model::text::visible;
use quorate_os as os;
use quorate_os::account::Account;
use quorate_pgdata::needs;
use quorate_pgdata::paths::ServerPaths;
use quorate_postgres::backup::carried;
use quorate_postgres::backup::source::{self, Found};
use quorate_setup::deployment::POSTGRES_PORT;
use quorate_setup::{Deployment, FileSet, SetupError, bundle};

const HEADING: &str = "From a backup";
/// The directory for the old cluster's shared files.
const PREVIOUS: &str = "previous";

#[derive(Debug, Args)]
pub(super) struct FromBackupArguments {
    /// Restore the first primary from this pgBackRest repository: its directory, or a pgbackrest.conf.
    ///
    /// The repository is only read. `quorate install` restores it on the first node's host.
    #[arg(long, value_name = "DIR|FILE", help_heading = HEADING)]
    #[arg(conflicts_with_all = ["from_patroni", "from_sentinel", "engine", "passfile"])]
    from_backup: Option<PathBuf>,
    /// The stanza to restore; default: the only one.
    #[arg(long, value_name = "NAME", help_heading = HEADING, requires = "from_backup")]
    stanza: Option<String>,
    /// The last moment to keep, with its zone; default: the end of the archive.
    #[arg(long, value_name = "TIME", help_heading = HEADING, requires = "from_backup")]
    #[arg(value_parser = |text: &str| WallTime::parse(text, os::wall(), false))]
    to_time: Option<WallTime>,
}

pub(super) struct FromBackup {
    /// The contents of the old repository's `pgbackrest.conf`.
    config: String,
    pub(super) found: Found,
}

impl FromBackupArguments {
    pub(super) fn read(&self) -> Result<Option<FromBackup>> {
        let Some(source) = self.from_backup.as_deref().map(config::real) else { return Ok(None) };
        if os::on_path("pgbackrest").is_none() {
            let why = "--from-backup needs pgBackRest on this host. Hint: apt install pgbackrest";
            return Err(SetupError::Invalid(why.into()).into());
        }
        let text = match source.is_dir() {
            true => format!("[global]\nrepo1-path={}\n", source.display()),
            false => config::read_text(&source)?,
        };
        let find = || {
            let mut file = tempfile::NamedTempFile::new()?;
            file.write_all(text.as_bytes())?;
            let found = source::find(file.path(), self.stanza.as_deref(), self.to_time);
            let found = crate::runtime()?.block_on(Box::pin(found));
            let failed = |why| {
                SetupError::Invalid(format!("cannot restore from {}: {why}", source.display()))
            };
            color_eyre::eyre::Ok(found.map_err(failed)?)
        };
        // That user restores it, and a shared file system may refuse root.
        let found = match Account::named("postgres") {
            Ok(user) if rustix::process::geteuid().is_root() => user.act(find)?,
            _ => find(),
        };
        Ok(Some(FromBackup { config: text, found: found? }))
    }
}

/// Makes the sections for any of these stanzas apply to `new`.
fn renamed_sections(config: &str, old: [&str; 2], new: &str) -> String {
    let line = |line: &str| {
        let name = line.trim().strip_prefix('[').and_then(|rest| rest.split([':', ']']).next());
        match name.filter(|name| old.contains(name)) {
            Some(name) => line.replacen(name, new, 1) + "\n",
            None => format!("{line}\n"),
        }
    };
    config.lines().map(line).collect()
}

impl FromBackup {
    /// The old data directory, under the backup's version if its path has one.
    pub(super) fn data_dir(&self) -> PathBuf {
        let Found { data_dir, origin, .. } = &self.found;
        with_version(data_dir, origin.major).unwrap_or(data_dir.clone())
    }

    pub(super) fn paths(&self, data_dir: &Path) -> ServerPaths {
        let usual = ServerPaths::of(data_dir);
        let bin_dir = format!("/usr/lib/postgresql/{}/bin", self.found.origin.major);
        ServerPaths { bin_dir: usual.config_file.as_ref().map(|_| bin_dir.into()), ..usual }
    }

    /// Gives the new cluster a stanza that no other has. pgBackRest would let a copy write to its original's.
    pub(super) fn complete(&self, deployment: &mut Deployment) -> Result<()> {
        if deployment.is_local() {
            return Err(SetupError::Invalid("--from-backup needs separate hosts".into()).into());
        }
        deployment.layout.is_from_backup = true;
        if let Some(backups) = &mut deployment.layout.production.backups {
            let now = os::wall().seconds().replace(['-', ':', 'Z'], "").replace(' ', "-");
            let stanza = format!("{:.47}-{now}", deployment.cluster);
            backups.config = renamed_sections(
                &backups.config,
                [&deployment.cluster, &self.found.origin.stanza],
                &stanza,
            );
            backups.stanza = Some(stanza);
        }
        Ok(())
    }

    pub(super) fn files(&self, deployment: &Deployment) -> Result<FileSet> {
        let Found { origin, carried, .. } = &self.found;
        let mut files = FileSet::default();
        for (at, (node, directory)) in
            deployment.nodes.iter().zip(deployment.node_directories()).enumerate()
        {
            let Some(paths) = &node.server else { continue };
            files.add(directory.join(needs::FILE), carried.needs.text());
            let is_in_data_dir = paths.config_file.is_none();
            for (name, contents) in carried.files(paths, node.address.port.unwrap_or(POSTGRES_PORT))
            {
                // A clone brings along the files in the data directory.
                let is_provided = at > 0 || origin.has_only_own_files && name != carried::SETTINGS;
                if !(is_in_data_dir && is_provided) {
                    files.add_secret(directory.join(bundle::POSTGRES).join(name), contents);
                }
            }
            if at == 0 {
                files.add(
                    directory.join(bundle::ORIGIN),
                    serde_json::to_string_pretty(origin)? + "\n",
                );
                files.add_secret(directory.join(bundle::ORIGIN_CONFIG), &self.config);
            }
        }
        for (name, text) in &carried.shared {
            files.add_secret(Path::new(PREVIOUS).join(name), text);
        }
        Ok(files)
    }

    /// What will be restored, and what the backup lacks.
    pub(super) fn summary(&self, deployment: &Deployment) -> String {
        let Found { origin, label, reaches, carried, has_gap, warnings, .. } = &self.found;
        let needs = &carried.needs;
        let mib = needs.data_mib + needs.tablespaces.values().sum::<u64>();
        let mut lines = vec![
            format!(
                "Stanza {}: PostgreSQL {}, {mib} MiB, from backup {label}.",
                origin.stanza, origin.major
            ),
            match reaches {
                Some(end) => format!(
                    "It can be recovered up to about {}, the time of its last usable WAL file.",
                    end.seconds()
                ),
                None => "How far it can be recovered is unknown, because the repository's files have lost their \
                         times. `install` prints the time of the last commit."
                    .into(),
            },
        ];
        if *has_gap && origin.to_time.zip(*reaches).is_none_or(|(time, end)| time > end) {
            lines.push("Warning: the archive has a gap there, so later commits are lost. `install` needs --to-gap.".into());
        }
        lines.extend(warnings.iter().map(|why| format!("Warning: cannot use {why}")));
        lines.extend(
            origin.to_time.map(|time| format!("Commits after {} are left out.", time.seconds())),
        );
        let directories = needs.tablespaces.keys().chain(&needs.wal_dir);
        lines.extend(
            directories
                .map(|own| format!("Each data node needs the empty directory {}.", own.display())),
        );
        let is_in_data_dir =
            deployment.nodes[0].server.as_ref().is_some_and(|paths| paths.config_file.is_none());
        let mut lacks = carried.omissions();
        if carried.is_missing() {
            lacks.push("the list of locales and extensions that the hosts need".into());
            if !(origin.has_only_own_files && is_in_data_dir) {
                lacks.push(format!(
                    "the server's configuration. It gets the default settings, and admits only local clients.\n  \
                     Before you install, edit the files in each nodes/*/{}",
                    bundle::POSTGRES
                ));
            }
        } else {
            lines.push(format!(
                "The old cluster's shared files are in {PREVIOUS}/, for reference only."
            ));
        }
        if let Some(stanza) =
            deployment.layout.production.backups.as_ref().and_then(|own| own.stanza.as_ref())
        {
            lines.push(format!(
                "New backups go to the stanza {stanza}. The old one is never changed."
            ));
        }
        lines.extend(lacks.iter().map(|what| format!("The backup lacks {what}.")));
        lines
            .iter()
            .flat_map(|text| text.lines())
            .map(|line| format!("{}\n", visible(line)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_stanzas_own_options_follow_it_to_its_new_name() {
        let config = "[global]\r\n[old]\nrepo1-cipher-pass=old\n [orders:archive-push]\n[older]";
        let renamed = "[global]\n[new]\nrepo1-cipher-pass=old\n [new:archive-push]\n[older]\n";
        assert_eq!(super::renamed_sections(config, ["orders", "old"], "new"), renamed);
    }
}
