//! What the programs that an agent starts do not inherit from it.

use std::ffi::OsStr;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use process_wrap::std::{CommandWrap, ProcessSession};
use quorate_config::secret::Secret;

/// The variables of Vault's and OpenBao's clients, which hold the login of a secret's command.
const LOGIN_PREFIXES: [&str; 2] = ["VAULT_", "BAO_"];

/// The sources of the secrets of this process.
static SOURCES: Mutex<Vec<Secret>> = Mutex::new(vec![]);

/// Withholds the variables of this secret from now on.
pub fn note_source(secret: &Secret) {
    let mut sources = SOURCES.lock().unwrap_or_else(PoisonError::into_inner);
    if !sources.contains(secret) {
        sources.push(secret.clone());
    }
}

fn reveals(variable: &str, secret: &Secret) -> bool {
    match secret {
        Secret::File(_) => false,
        Secret::Env(name) => name == variable,
        Secret::Command(..) => LOGIN_PREFIXES.iter().any(|prefix| variable.starts_with(prefix)),
    }
}

/// Like [`command`], without the variables that hold this process's secrets. It is for a database and
/// whatever runs in its place.
pub fn without_secrets(program: impl AsRef<OsStr>) -> Command {
    let mut command = command(program);
    let sources = SOURCES.lock().unwrap_or_else(PoisonError::into_inner);
    for (name, _) in std::env::vars_os() {
        if sources.iter().any(|secret| reveals(&name.to_string_lossy(), secret)) {
            command.env_remove(name);
        }
    }
    command
}

/// Starts a server in a session of its own, and returns its PID. No signal from this process's terminal reaches
/// it, and this process's exit does not end its [pause](crate::pausing).
pub fn spawn_in_session(command: Command) -> std::io::Result<u32> {
    let mut child = CommandWrap::from(command).wrap(ProcessSession).spawn()?;
    let pid = child.id();
    std::thread::spawn(move || child.wait());
    Ok(pid)
}

/// A command that runs at normal CPU priority, even if this process has a higher one.
///
/// It goes through `nice`, which keeps the PID. Lowering the priority after the start would miss the
/// program's first children.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    lowered(program.as_ref(), rustix::process::getpriority_process(None).unwrap_or(0))
}

fn lowered(program: &OsStr, own_niceness: i32) -> Command {
    let Some(nice) = (own_niceness < 0).then(|| crate::on_path("nice")).flatten() else {
        return Command::new(program);
    };
    let mut command = Command::new(nice);
    command.args(["-n", &(-own_niceness).to_string(), "--"]).arg(program);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(command: &mut Command) -> String {
        String::from_utf8(command.output().unwrap().stdout).unwrap().trim().into()
    }

    #[test]
    fn only_a_raised_priority_is_undone() {
        let niceness = |own| printed(&mut lowered("nice".as_ref(), own)).parse::<i32>().unwrap();
        assert_eq!([niceness(-10), niceness(5)], [(niceness(0) + 10).min(19), niceness(0)]);
    }

    #[test]
    fn a_database_inherits_neither_a_secret_nor_the_login_for_one() {
        let name = "CARGO_PKG_LICENSE";
        note_source(&Secret::Env(name.into()));
        assert_ne!(printed(command("printenv").arg(name)), "");
        assert_eq!(printed(without_secrets("printenv").arg(name)), "");
        let vault = Secret::Command("vault".into(), vec![]);
        assert!(reveals("VAULT_TOKEN", &vault) && !reveals("PATH", &vault));
    }
}
