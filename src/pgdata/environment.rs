//! The environment that the server had before the agent managed it, and that it passed to the
//! user's commands. The agent gives the same environment to everything it runs in the server's
//! place.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quorate_config::agent::PostgresConfig;
use quorate_os as os;
use rustix::process::Uid;

use crate::conf as files;

/// The maximum nesting depth of includes (`CONF_FILE_MAX_DEPTH`, `conffiles.h`).
const DEPTH_MAX: u8 = 10;

/// The process environment of one server.
#[derive(Clone, Debug)]
pub struct ServerEnvironment {
    pub data_dir: PathBuf,
    config_file: Option<PathBuf>,
    /// The agent logs in with a password file.
    pub(crate) has_passfile: bool,
    /// The user that runs the commands.
    user: Uid,
}

impl ServerEnvironment {
    /// The environment of this node's server.
    pub fn of(config: &PostgresConfig) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            config_file: config.current_config_file(),
            has_passfile: config.replication_passfile.is_some(),
            user: rustix::process::geteuid(),
        }
    }

    /// `PGDATA`, as `pg_ctl` sets it, and the variables that Debian's `pg_ctlcluster` reads from
    /// the `environment` file next to the configuration, such as archive credentials or a
    /// replication key. That file has the syntax of `postgresql.conf`.
    pub fn variables(&self) -> Vec<(String, OsString)> {
        let mut given = vec![];
        if let Some(main) = &self.config_file {
            self.read(&main.with_file_name("environment"), DEPTH_MAX, &mut given);
        }
        given.push(("PGDATA".to_owned(), self.data_dir.clone().into()));
        given
    }

    /// Reads the file as `read_conf_file` does (Debian's `PgCommon.pm`).
    fn read(&self, file: &Path, depth: u8, given: &mut Vec<(String, OsString)>) {
        // Whoever can write this file can run code as its reader (`LD_PRELOAD`). The database
        // account must not gain root through `sudo quorate doctor`.
        let is_own = file.metadata().is_ok_and(|m| [0, self.user.as_raw()].contains(&m.uid()));
        if self.user.is_root() || !is_own || depth == 0 {
            return;
        }
        for (name, value) in files::entries(&os::read_text(file).unwrap_or_default()) {
            let place = file.with_file_name("").join(&value);
            match name.to_ascii_lowercase().as_str() {
                "include" | "include_if_exists" => self.read(&place, depth - 1, given),
                "include_dir" => {
                    let all = std::fs::read_dir(place).into_iter().flatten().flatten();
                    let seen = all.filter(|e| !e.file_name().as_encoded_bytes().starts_with(b"."));
                    let sorted: BTreeSet<PathBuf> = seen.map(|entry| entry.path()).collect();
                    for one in sorted.iter().filter(|f| f.extension() == Some("conf".as_ref())) {
                        self.read(one, depth - 1, given);
                    }
                }
                _ => given.push((name, value.into())),
            }
        }
    }

    /// Builds a user command to run as the server would run it: in the data directory, with the
    /// server's umask (`SetDataDirectoryCreatePerm`, `file_perm.c`), and without protection from
    /// the OOM killer.
    pub fn shell(&self, line: &str) -> Command {
        let group_reads = self.data_dir.metadata().is_ok_and(|m| m.mode() & 0o750 == 0o750);
        let mask = if group_reads { "027" } else { "077" };
        let before = format!("umask {mask}; echo 0 2>/dev/null >/proc/self/oom_score_adj");
        let mut shell = os::child::without_secrets("sh");
        shell.arg("-c").arg(format!("{before}; {line}")).stdin(Stdio::null());
        shell.current_dir(&self.data_dir).envs(self.variables());
        shell
    }
}

#[cfg(any(test, feature = "testing"))]
impl ServerEnvironment {
    /// An environment for `data_dir`, with a non-root user who trusts the test's files.
    pub fn at(data_dir: &Path, config_file: Option<PathBuf>) -> Self {
        let user = Uid::from_raw(rustix::process::geteuid().as_raw().max(1));
        Self { data_dir: data_dir.to_owned(), config_file, has_passfile: false, user }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_user_command_gets_the_same_environment_as_under_the_server() {
        let top = tempfile::tempdir().unwrap();
        let (data_dir, main) = (top.path().join("data"), top.path().join("postgresql.conf"));
        std::fs::create_dir(&data_dir).unwrap();
        let its = ServerEnvironment::at(&data_dir, Some(main));
        let reports =
            |line: &str| String::from_utf8(its.shell(line).output().unwrap().stdout).unwrap();
        assert_eq!(reports("echo $PGDATA $PWD"), format!("{0} {0}\n", data_dir.display()));
        let text = "# environment variables for postgres processes\n# FOO = 'x'\n\n\
            KRB5_KTNAME='/etc/krb5.keytab'  # the host's\nTOKEN = 'o''er=1'\nplain=7 # seven\n";
        std::fs::write(top.path().join("environment"), text).unwrap();
        assert_eq!(reports("echo $FOO $KRB5_KTNAME $TOKEN $plain"), "/etc/krb5.keytab o'er=1 7\n");
        for (mode, mask) in [(0o700, "0077\n"), (0o750, "0027\n")] {
            std::fs::set_permissions(&data_dir, std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(reports("umask"), mask);
        }
    }

    #[test]
    fn the_file_is_read_as_debian_does_and_never_for_root() {
        let top = tempfile::tempdir().unwrap();
        let write = |name: &str, text| std::fs::write(top.path().join(name), text).unwrap();
        std::fs::create_dir(top.path().join("more")).unwrap();
        write("environment", "include 'secrets'\ninclude_dir = 'more'\ninclude 'absent'\n");
        write("secrets", r"A = 'a\'b\\c'");
        write("more/2.conf", "C = 3\n");
        write("more/1.conf", "B = 2\n");
        write("more/3.old", "D = 4\n");
        let its = ServerEnvironment::at(Path::new("/d"), Some(top.path().join("postgresql.conf")));
        let given = |of: &ServerEnvironment| -> Vec<String> {
            of.variables().iter().map(|(n, value)| format!("{n}={}", value.display())).collect()
        };
        assert_eq!(given(&its), [r"A=a'b\c", "B=2", "C=3", "PGDATA=/d"]);
        assert_eq!(given(&ServerEnvironment { user: Uid::ROOT, ..its.clone() }), ["PGDATA=/d"]);
        write("environment", "include 'environment'\n");
        assert_eq!(given(&its), ["PGDATA=/d"]);
    }
}
