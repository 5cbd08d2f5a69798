//! The changes to a host: each has its description, and the work that makes it.

use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use color_eyre::Result;
use color_eyre::eyre::{WrapErr as _, eyre};
use quorate_config as config;
use quorate_model::text::decoded;
use quorate_os::account::Account;
use quorate_os::files::as_owner_of;

use super::{confirms, list, refuse};
use crate::Outcome;
use crate::output::say;

/// The user and group of a new file or directory, and its mode.
#[derive(Clone, Copy)]
pub(super) struct Access(pub(super) (u32, u32), pub(super) u32);

impl Access {
    pub(super) const PUBLIC: Self = Self((0, 0), 0o644);

    pub(super) fn of(user: &Account, mode: u32) -> Self {
        Self((user.uid, user.gid()), mode)
    }
}

#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct Consent {
    /// List the changes without making them.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask.
    #[arg(long, short)]
    yes: bool,
}

#[derive(Default)]
pub(super) struct Plan {
    listed: Vec<String>,
    /// Changes that `finish` or the agent makes afterwards.
    pub(super) announced: Vec<String>,
    steps: Vec<Box<dyn FnOnce() -> Result<()>>>,
    /// Why nothing may be changed.
    pub(super) obstacles: Vec<String>,
    /// What the operator has to do, with the exact lines.
    pub(super) remaining: Vec<String>,
    /// The data directories that are moved aside.
    pub(super) moved: Vec<PathBuf>,
    /// Whether the operator has consented to that.
    pub(super) may_move: bool,
}

/// A file of the host, in any encoding; `None` if it does not exist.
pub(super) fn read_bytes(path: &Path) -> Result<Option<Vec<u8>>> {
    match as_owner_of(path, || std::fs::read(path)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        found => found.map(Some).wrap_err_with(|| format!("cannot read {}", path.display())),
    }
}

/// The same as text, which is not to be written back.
pub(super) fn read(path: &Path) -> Result<Option<String>> {
    Ok(read_bytes(path)?.map(|bytes| decoded(&bytes).into_owned()))
}

pub(super) fn systemctl(arguments: &[&str]) -> Result<String> {
    let done = std::process::Command::new("systemctl")
        .args(arguments)
        .output()
        .wrap_err("cannot run systemctl")?;
    match done.status.success() {
        true => Ok(decoded(&done.stdout).trim().into()),
        false => {
            Err(eyre!("systemctl {} failed: {}", arguments.join(" "), decoded(&done.stderr).trim()))
        }
    }
}

/// An existing file keeps its owner and mode, and is copied first.
fn write(path: &Path, contents: &[u8], Access(owner, mode): Access) -> io::Result<()> {
    let path = &config::real(path);
    let Ok(old) = path.metadata() else {
        std::fs::create_dir_all(path.parent().unwrap_or(path))?;
        return quorate_os::files::write_as(path, contents, owner, mode);
    };
    let owner = (old.uid(), old.gid());
    let before = std::fs::read(path)?;
    if before != contents {
        if ![0, old.uid()].contains(&rustix::process::geteuid().as_raw()) {
            return Err(io::Error::other("it has to have the same owner as its directory"));
        }
        quorate_os::files::write_as(&quorate_os::files::aside(path), &before, owner, old.mode())?;
        quorate_os::files::write_as(path, contents, owner, old.mode())?;
    }
    Ok(())
}

impl Plan {
    /// Shows the changes, asks, and makes them. Returns the outcome of the command if they were not made.
    pub(super) fn offer(self, command: &str, consent: Consent) -> Result<Option<Outcome>> {
        let refused = |why: &str| Some(refuse(command, why));
        if !self.obstacles.is_empty() {
            self.obstacles.iter().for_each(|why| _ = refused(why));
            return Ok(Some(Outcome::Refused));
        }
        let changes = Vec::from_iter(self.listed.iter().chain(&self.announced));
        list(&format!("On this host, quorate {command} will:"), changes.iter().copied());
        if changes.is_empty() {
            say!("Nothing on this host needs to change.");
        }
        if consent.dry_run {
            list("Left to you:", &self.remaining);
            return Ok(Some(Outcome::Done));
        }
        for directory in self.moved.iter().filter(|_| !self.may_move) {
            let question =
                format!("Stop using the data in {}, and move it aside?", directory.display());
            if consent.yes || !confirms(&question)? {
                return Ok(refused(
                    "data is moved aside only with your consent (--move-data); nothing was changed",
                ));
            }
        }
        if !changes.is_empty() && !consent.yes && !confirms("Go ahead?")? {
            return Ok(refused("the changes were not confirmed (--yes); nothing was changed"));
        }
        self.carry_out().map(|()| None)
    }

    /// Adds a step. Several may share a description, and one without is harmless to repeat.
    pub(super) fn step(&mut self, text: &str, work: impl FnOnce() -> Result<()> + 'static) {
        if !text.is_empty() && !self.listed.iter().any(|other| other == text) {
            self.listed.push(text.into());
        }
        self.steps.push(Box::new(work));
    }

    /// Adds a step that works on one path.
    pub(super) fn change(
        &mut self,
        text: &str,
        path: &Path,
        work: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
    ) {
        let path = path.to_owned();
        self.step(text, move || {
            as_owner_of(&path, || work(&path))
                .wrap_err_with(|| format!("cannot change {}", path.display()))
        });
    }

    pub(super) fn systemctl(&mut self, text: &str, arguments: &[&str]) {
        let arguments = Vec::from_iter(arguments.iter().map(ToString::to_string));
        self.step(text, move || {
            systemctl(&Vec::from_iter(arguments.iter().map(String::as_str))).map(drop)
        });
    }

    /// Returns whether the file changes.
    pub(super) fn write(
        &mut self,
        text: &str,
        path: &Path,
        contents: impl AsRef<[u8]>,
        access: Access,
    ) -> Result<bool> {
        let contents = contents.as_ref().to_vec();
        let differs = read_bytes(path)?.is_none_or(|old| old != contents);
        if differs {
            self.change(text, path, move |path| write(path, &contents, access));
        }
        Ok(differs)
    }

    /// Adds lines to the end of a file, as that is by then.
    pub(super) fn append(&mut self, path: &Path, lines: String) {
        self.change(&format!("add to {}:\n{lines}", path.display()), path, move |path| {
            let added = format!("\n# Added by quorate install.\n{lines}\n").into_bytes();
            write(path, &[std::fs::read(path)?, added].concat(), Access::PUBLIC)
        });
    }

    /// Creates a directory if it is missing by then. It gets its name only once it has its owner.
    pub(super) fn directory(&mut self, path: &Path, Access((uid, gid), mode): Access) {
        self.change("", path, move |path| {
            if path.exists() {
                return Ok(());
            }
            let next = path.with_added_extension("next");
            std::fs::create_dir_all(path.parent().unwrap_or(path))?;
            std::fs::DirBuilder::new().recursive(true).mode(mode).create(&next)?;
            std::os::unix::fs::lchown(&next, Some(uid), Some(gid))?;
            std::fs::rename(next, path)
        });
    }

    pub(super) fn carry_out(self) -> Result<()> {
        let done = self.steps.into_iter().try_for_each(|step| step());
        done.map_err(|error| eyre!("{error:#}\nHint: remove the cause, and run this command again"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_a_copy_and_the_encoding_and_is_not_repeated() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| directory.path().join(name);
        std::fs::write(file("a.conf"), b"caf\xe9").unwrap();
        let text = read_bytes(&file("a.conf")).unwrap().unwrap();
        for (end, changes) in [("1", true), ("1", false), ("2", true)] {
            let mut plan = Plan::default();
            assert_eq!(
                plan.write(
                    "edit",
                    &file("a.conf"),
                    [&text, end.as_bytes()].concat(),
                    Access::PUBLIC
                )
                .unwrap(),
                changes
            );
            plan.carry_out().unwrap();
        }
        let found = ["a.conf.before-quorate", "a.conf.before-quorate.2", "a.conf"]
            .map(|name| std::fs::read(file(name)).unwrap());
        assert_eq!(found, [&b"caf\xe9"[..], b"caf\xe91", b"caf\xe92"]);
    }
}
