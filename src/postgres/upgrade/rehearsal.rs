//! Tries on a scratch server of the new version what `pg_upgrade --check` leaves out: whether it starts with
//! this host's files, and whether it accepts the schema.
//!
//! That server has the settings of `tools::isolate`, and runs in binary upgrade mode. It listens only on a
//! socket in a private directory, and has no archiver, no background workers and no tablespaces.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use quorate_model::text::shortened;
use quorate_os as os;
use quorate_pgdata::conf::users_value;
use quorate_pgdata::programs::Programs;
use rustix::process::Signal;

use super::{Result, Site};

/// The settings that name files, which may be relative to the data directory.
const FILES: [&str; 8] = [
    "hba_file",
    "ident_file",
    "ssl_cert_file",
    "ssl_key_file",
    "ssl_ca_file",
    "ssl_crl_file",
    "ssl_crl_dir",
    "ssl_dh_params_file",
];
const PRIVATE: [&str; 6] = [
    "unix_socket_group=",
    "min_dynamic_shared_memory=0",
    "wal_buffers=-1",
    "lc_messages=C",
    "log_line_prefix=",
    "log_min_messages=warning",
];
const START_MAX: Duration = Duration::from_secs(120);
/// After this long, the rest of the schema is reported as not checked.
const SCHEMA_MAX: Duration = Duration::from_secs(1_200);

impl Site<'_> {
    /// Starts and stops the new server with this host's access rules and TLS files.
    pub(crate) async fn rehearse_start(&self, new: &Programs) -> Result {
        let mut settings = vec![format!("ssl={}", users_value(new, self.postgres, "ssl").await?)];
        for name in FILES {
            let path = users_value(new, self.postgres, name).await?;
            if !path.is_empty() {
                settings.push(format!("{name}={}", self.postgres.data_dir.join(path).display()));
            }
        }
        self.with_server(new, &settings, async { Ok(()) }).await
    }

    /// Restores the live schema as `pg_upgrade` would. Returns `false` if that has taken too long.
    pub(crate) async fn rehearse_schema(&self, new: &Programs) -> Result<bool> {
        let owner = self.owner()?;
        // The state directory may be on a small volume.
        let script = self.new.join("schema.sql");
        let restore = async {
            let mut dump = self.client("pg_dumpall", &owner)?;
            dump.args(["--binary-upgrade", "--schema-only", "--quote-all-identifiers"]);
            dump.args(["--no-tablespaces", "--no-subscriptions", "--no-role-passwords"]);
            dump.args(["--no-password", "--no-sync", "--lock-wait-timeout=60000"]);
            dump.arg("--host").arg(&self.postgres.socket_dir);
            dump.arg(format!("--port={}", self.postgres.port)).arg("--file").arg(&script);
            let dumped = dump.output().await?;
            if !dumped.status.success() {
                let why = String::from_utf8_lossy(&dumped.stderr);
                return Err(format!("cannot dump the schema: {}", first_line(&why)).into());
            }
            let mut psql = self.client("psql", &owner)?;
            psql.args(["-X", "-w", "--echo-errors", "--set=ON_ERROR_STOP=1", "--output=/dev/null"]);
            // This overrides what the script sets for a role or a database, as `pg_upgrade` does.
            psql.env("PGOPTIONS", "-c default_transaction_read_only=off -c statement_timeout=0");
            psql.arg("--host").arg(&self.work).arg(format!("--port={}", self.scratch_port()));
            let restored = psql.arg("--file").arg(&script).arg("template1").output().await?;
            if restored.status.success() {
                return Ok(());
            }
            let [output, errors] =
                [&restored.stdout, &restored.stderr].map(|it| String::from_utf8_lossy(it));
            Err(format!("PostgreSQL {} rejects {}", self.to, rejection(&output, &errors)).into())
        };
        let limited = async {
            match tokio::time::timeout(SCHEMA_MAX, restore).await {
                Ok(result) => result.map(|()| true),
                Err(_) => Ok(false),
            }
        };
        let fast =
            ["fsync=off", "full_page_writes=off", "synchronous_commit=off"].map(String::from);
        self.with_server(new, &fast, limited).await
    }

    /// Does `work` while the scratch server runs, and then stops that cleanly.
    async fn with_server<T>(
        &self,
        new: &Programs,
        settings: &[String],
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let log = self.work.join("rehearsal.log");
        let mut command = new.command("postgres");
        command.arg("-b").arg("-D").arg(&self.new).arg("-k").arg(&self.work);
        command.arg(format!("--port={}", self.scratch_port()));
        for setting in settings.iter().map(String::as_str).chain(PRIVATE) {
            command.args(["-c", setting]);
        }
        let mut server = command.stdout(Stdio::null()).stderr(fs::File::create(&log)?).spawn()?;
        let ready = async {
            let status = || fs::read_to_string(self.new.join("postmaster.pid")).unwrap_or_default();
            while status().lines().nth(7).map(str::trim) != Some("ready") {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            _ = server.wait() => {
                let why = refusal(&os::end_of(&log, 0));
                return Err(format!("PostgreSQL {} would not start: {why}", self.to).into());
            }
            ready = tokio::time::timeout(START_MAX, ready) => {
                ready.map_err(|_| format!("PostgreSQL {} did not start in time", self.to))?;
            }
        }
        let result = work.await;
        server.id().inspect(|pid| os::signal(*pid, Signal::INT));
        server.wait().await?;
        result
    }
}

fn first_line(text: &str) -> &str {
    text.lines().next().unwrap_or_default().trim()
}

/// Why a server has not started, from its log. The cause of a bad access rule precedes the FATAL line.
fn refusal(log: &str) -> String {
    let lines = Vec::from_iter(log.lines().filter_map(|line| line.split_once(":  ")));
    let is_cause = |(index, (level, _)): &(usize, &(&str, &str))| {
        let has_context = lines.get(index + 1).is_some_and(|(next, _)| *next == "CONTEXT");
        has_context || ["FATAL", "PANIC", "CONTEXT"].contains(level)
    };
    let causes = lines.iter().enumerate().filter(is_cause).map(|(_, (_, text))| *text);
    Vec::from_iter(causes).join("; ")
}

/// The statement at which `psql` has stopped, with its database and the error.
fn rejection(output: &str, errors: &str) -> String {
    let after =
        |text: &str, label| text.split_once(label).map(|(_, rest)| first_line(rest).to_owned());
    let statement = after(errors, "STATEMENT:  ").unwrap_or("the schema".into());
    let database = output.rsplit_once("connected to database \"");
    let database = database.and_then(|(_, rest)| rest.split_once("\" as user"));
    let place = database.map(|(name, _)| format!(" in database {name}")).unwrap_or_default();
    let error = after(errors, "ERROR:  ").unwrap_or_else(|| errors.trim().into());
    format!("{}{place}: {error}", shortened(statement.trim_end_matches(" AS"), 120))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_start_names_the_file_and_the_line() {
        let log = "LOG:  starting PostgreSQL 17.10\n\
            LOG:  invalid value for clientcert: \"1\"\n\
            CONTEXT:  line 9 of configuration file \"/d/pg_hba.conf\"\n\
            FATAL:  could not load /d/pg_hba.conf\n\
            LOG:  database system is shut down\n";
        let expected = "invalid value for clientcert: \"1\"; line 9 of configuration file \
            \"/d/pg_hba.conf\"; could not load /d/pg_hba.conf";
        assert_eq!(refusal(log), expected);
    }

    #[test]
    fn a_rejected_statement_is_named_without_its_body() {
        let output = "You are now connected to database \"a\" as user \"p\".\n\
            You are now connected to database \"shop\" as user \"p\".\n";
        let errors = "psql:s.sql:9: ERROR:  column \"timed\" does not exist\nLINE 2: timed\n\
            psql:s.sql:9: STATEMENT:  CREATE VIEW \"public\".\"v\" AS\n SELECT 'secret'";
        let expected =
            r#"CREATE VIEW "public"."v" in database shop: column "timed" does not exist"#;
        assert_eq!(rejection(output, errors), expected);
    }
}
