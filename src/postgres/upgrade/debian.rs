//! Debian keeps a cluster in `/etc/postgresql/VERSION/NAME` and `/var/lib/postgresql/VERSION/NAME`, and purging
//! a version's package deletes the clusters that are configured under it. So both move to the new version.
//! The data's old path stays as a link, because `agent.yaml` and pgBackRest's configuration name it.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use bstr::ByteSlice as _;
use quorate_config::agent::{MOVED_MARKER, PostgresConfig, with_version};
use quorate_config::real;
use quorate_os as os;
use rustix::fs::{Access, CWD, RenameFlags};

use super::Result;
use crate::backup::switch::flush;

/// A directory, and where it belongs under another version.
type Move = (PathBuf, PathBuf);

fn version_of(directory: &Path) -> Option<u32> {
    directory.parent()?.file_name()?.to_str()?.parse().ok()
}

fn configuration(postgres: &PostgresConfig, major: u32) -> Option<Move> {
    let now = postgres.current_config_file()?.parent()?.to_owned();
    let is_due = version_of(&now)? != major && now.join("start.conf").exists();
    with_version(&now, major).filter(|_| is_due).map(|next| (now, next))
}

/// `None` if the data is elsewhere, or a mount point is in the way.
fn data(postgres: &PostgresConfig, major: u32) -> Option<Move> {
    let now = real(&postgres.data_dir);
    let next = with_version(&now, major).filter(|_| version_of(&now) < Some(major))?;
    let existing = next.ancestors().skip(1).find(|above| above.exists())?;
    (os::mounts::of(&now) == os::mounts::of(existing)).then_some((now, next))
}

pub(crate) fn obstacle(postgres: &PostgresConfig, major: u32) -> Option<String> {
    let moves = [configuration(postgres, major)?].into_iter().chain(data(postgres, major));
    moves.into_iter().find_map(|(now, next)| {
        if next.exists() {
            let name = next.file_name()?.display();
            let hint = format!(
                "if that is the package's empty cluster, run pg_dropcluster --stop {major} {name}"
            );
            return Some(format!("{} exists. Hint: {hint}", next.display()));
        }
        let above = next.ancestors().find(|above| above.exists())?;
        let is_closed =
            |directory: &&Path| rustix::fs::access(*directory, Access::WRITE_OK).is_err();
        let closed = [&now, now.parent()?, above].into_iter().find(is_closed)?;
        Some(format!("the agent may not write in {}", closed.display()))
    })
}

/// Moves the configuration again if the data has gone back to its old version.
pub(crate) fn follow(postgres: &PostgresConfig, major: u32) {
    if postgres.main_file().with_file_name(MOVED_MARKER).exists()
        && let Err(why) = relocate(postgres, major)
    {
        tracing::warn!("cannot move the configuration to version {major}: {why}");
    }
}

/// The server must be stopped. The last step is the one after which nothing is left to do.
pub(crate) fn relocate(postgres: &PostgresConfig, major: u32) -> Result {
    let Some((now, next)) = configuration(postgres, major) else { return Ok(()) };
    if let Some((now, next)) = data(postgres, major) {
        create_parent(&now, &next)?;
        // A link to itself, which then changes places with the directory in one step.
        if next.read_link().ok().as_ref() != Some(&next) {
            symlink(&next, &next)?;
        }
        rustix::fs::renameat_with(CWD, &now, CWD, &next, RenameFlags::EXCHANGE)?;
        flush(&next.join(".."))?;
    }
    let from = version_of(&now).unwrap_or_default();
    let name = now.file_name().unwrap_or_default().display();
    let text = |path: &Path| path.display().to_string();
    let data_dir = real(&postgres.data_dir);
    let mut renamed = vec![(text(&now), text(&next))];
    renamed.extend(with_version(&data_dir, from).map(|old| (text(&old), text(&data_dir))));
    renamed.push((format!("'{from}/{name}"), format!("'{major}/{name}")));
    renamed.push((format!("/{from}-{name}.pid"), format!("/{major}-{name}.pid")));
    let files = quorate_os::files::files_below(&now).into_iter().map(|file| now.join(file));
    for file in files.chain([data_dir.join("postgresql.auto.conf")]) {
        if file.extension().is_some_and(|end| end == "conf") && !file.is_symlink() {
            rewrite(&file, &renamed)?;
        }
    }
    os::write_durably(&now.join(MOVED_MARKER), "A major upgrade has moved this directory.\n")?;
    create_parent(&now, &next)?;
    fs::rename(&now, &next)?;
    Ok(flush(&next.join(".."))?)
}

fn create_parent(now: &Path, next: &Path) -> Result {
    if let Some(parent) = next.parent().filter(|parent| !parent.exists()) {
        fs::create_dir(parent)?;
        fs::set_permissions(parent, now.join("..").metadata()?.permissions())?;
    }
    Ok(())
}

fn rewrite(file: &Path, renamed: &[(String, String)]) -> Result {
    // The server cannot read it either.
    let Ok(before) = fs::read(file) else { return Ok(()) };
    let mut text = before.clone();
    for (old, new) in renamed {
        for end in ['/', '\''] {
            text = text.replace(format!("{old}{end}"), format!("{new}{end}"));
        }
    }
    if text != before {
        let permissions = file.metadata()?.permissions();
        os::write_durably(file, text)?;
        fs::set_permissions(file, permissions)?;
    }
    Ok(())
}
