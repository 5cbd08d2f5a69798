//! What a server had from whoever started it before an agent did, and what the owner's commands had
//! from the server. The same holds for all that the agent runs in its place.

use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::files;
use crate::agent::host;
use crate::config::agent::PostgresConfig;

/// Those of one server.
#[derive(Clone, Debug)]
pub struct Surroundings {
    pub(super) data_dir: PathBuf,
    pub(super) config_file: Option<PathBuf>,
}

impl Surroundings {
    /// Of this node's.
    pub fn of(config: &PostgresConfig) -> Self {
        Self { data_dir: config.data_dir.clone(), config_file: config.config_file.clone() }
    }

    /// `PGDATA`, as `pg_ctl` sets it, and what Debian's `pg_ctlcluster` takes from the file
    /// `environment` beside the configuration: an archive's credentials, a receiver's key. The syntax
    /// is that of `postgresql.conf`.
    pub fn variables(&self) -> Vec<(String, OsString)> {
        let file = self.config_file.as_ref().map(|main| main.with_file_name("environment"));
        let text = file.and_then(|file| host::read_text(file).ok()).unwrap_or_default();
        let given = files::entries(&text).map(|(name, value)| (name, value.into()));
        given.chain([("PGDATA".to_owned(), self.data_dir.clone().into())]).collect()
    }

    /// A command of the owner's, as the server would run it: in its folder, making files that nobody
    /// else reads (`SetDataDirectoryCreatePerm`, `file_perm.c`), and not spared when memory runs out.
    pub(super) fn shell(&self, line: &str) -> Command {
        let group_reads = self.data_dir.metadata().is_ok_and(|m| m.mode() & 0o750 == 0o750);
        let mask = if group_reads { "027" } else { "077" };
        let before = format!("umask {mask}; echo 0 2>/dev/null >/proc/self/oom_score_adj");
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{before}; {line}")).stdin(Stdio::null());
        shell.current_dir(&self.data_dir).envs(self.variables());
        shell
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_command_of_the_owners_finds_what_it_finds_under_the_server() {
        let top = tempfile::tempdir().unwrap();
        let (data_dir, main) = (top.path().join("data"), top.path().join("postgresql.conf"));
        std::fs::create_dir(&data_dir).unwrap();
        let its = Surroundings { data_dir: data_dir.clone(), config_file: Some(main) };
        let says =
            |line: &str| String::from_utf8(its.shell(line).output().unwrap().stdout).unwrap();
        assert_eq!(says("echo $PGDATA $PWD"), format!("{0} {0}\n", data_dir.display()));
        let text = "# environment variables for postgres processes\n# FOO = 'x'\n\n\
            KRB5_KTNAME='/etc/krb5.keytab'  # the host's\nTOKEN = 'o''er=1'\nplain=7 # seven\n";
        std::fs::write(top.path().join("environment"), text).unwrap();
        assert_eq!(says("echo $FOO $KRB5_KTNAME $TOKEN $plain"), "/etc/krb5.keytab o'er=1 7\n");
        for (mode, mask) in [(0o700, "0077\n"), (0o750, "0027\n")] {
            std::fs::set_permissions(&data_dir, std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(says("umask"), mask);
        }
    }
}
