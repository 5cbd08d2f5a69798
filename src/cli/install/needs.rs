//! Records what a running server needs of its host, and checks a new host against that.

use std::path::{Path, PathBuf};
use std::process::Command;

use color_eyre::Result;
use quorate_config as config;
use quorate_config::AgentConfig;
use quorate_os as os;
use quorate_os::errln;
use quorate_pgdata::needs::{FILE, Needs};
use quorate_postgres::host_needs::{output_of, survey};
use quorate_setup::FileSet;

use super::node::Node;
use super::plan::Plan;
use crate::{host, output};

fn warn(text: &str) {
    errln!("quorate: warning: {}", output::text(text));
}

/// Writes the needs of this host's server to these nodes' directories.
pub(crate) fn record(local: &AgentConfig, directories: &[PathBuf]) -> Result<()> {
    let Some(postgres) = &local.postgres else { return Ok(()) };
    let ask = || crate::runtime()?.block_on(survey(postgres, warn));
    let as_owner = || host::agent_user(local)?.act(ask)?;
    let found = match os::postmaster(&postgres.data_dir) {
        // Only the caller may be able to read the password.
        Some(_) => as_owner().or_else(|why: color_eyre::Report| ask().map_err(|_| why.to_string())),
        None => Err("it does not run on this host".into()),
    };
    let mut file = FileSet::default();
    match found {
        Ok(needs) => file.add(FILE.into(), needs.text()),
        Err(why) => warn(&format!(
            "cannot ask the server which locales, extensions and directories it needs: {why}"
        )),
    }
    for directory in directories {
        file.remove_existing(directory);
        file.write(directory)?;
    }
    Ok(())
}

/// What the node's directory says that its server needs; `None` if it does not say.
pub(super) fn read(node: &Node) -> Result<Option<Needs>> {
    let file = node.directory.join(FILE);
    file.exists().then(|| Ok(config::parse(&file, &config::read_text(&file)?)?)).transpose()
}

pub(super) fn check(node: &Node, needs: &Needs, data_dir: &Path, plan: &mut Plan) -> Result<()> {
    let locales = output_of(Command::new("locale").arg("-a")).unwrap_or_default();
    plan.obstacles.extend(node.user.act(|| needs.lacking(&node.user, data_dir, &locales))?);
    Ok(())
}

/// For a node whose data directory is empty once the earlier steps are done.
pub(super) fn plan(node: &Node, data_dir: &Path, plan: &mut Plan) -> Result<()> {
    let Some(needs) = read(node)? else { return Ok(()) };
    check(node, &needs, data_dir, plan)?;
    if let Some(wal_dir) = needs.wal_dir {
        let text = format!("keep the WAL in {}", wal_dir.display());
        plan.change(&text, &data_dir.join("pg_wal"), move |link| match link.read_link() {
            Ok(target) if target == wal_dir => Ok(()),
            _ => std::os::unix::fs::symlink(wal_dir, link),
        });
    }
    Ok(())
}
