//! Queries a lab's servers, and runs PostgreSQL's programs.

use std::path::PathBuf;
use std::process::Command;

use tokio_postgres::NoTls;

use crate::harness::{Cluster, as_user};

/// Where PostgreSQL's programs are: those that the labs of these tests run.
pub fn programs() -> Option<PathBuf> {
    if let Some(named) = std::env::var_os("QUORATE_TEST_POSTGRES") {
        return Some(named.into());
    }
    let versions = std::fs::read_dir("/usr/lib/postgresql").ok()?;
    let mut directories = versions.flatten().map(|version| version.path().join("bin"));
    directories.find(|directory| directory.join("pg_ctl").exists())
}

impl Cluster {
    pub(crate) fn port(&self, node: &str) -> u16 {
        self.lab.as_ref().unwrap().postgres_ports()[node]
    }

    /// Runs one statement on one node; returns the first column of each row, or the error message.
    pub fn ask(&self, node: &str, statement: &str) -> Result<Vec<String>, String> {
        let port = self.lab.as_ref().unwrap().postgres_ports()[node];
        self.runtime.block_on(async move {
            let words = |e: tokio_postgres::Error| {
                e.as_db_error().map_or_else(|| e.to_string(), |d| d.message().to_owned())
            };
            let settings = format!(
                "host=127.0.0.1 port={port} user=postgres dbname=postgres connect_timeout=3 \
                 application_name=a_client"
            );
            let (client, connection) =
                tokio_postgres::connect(&settings, tokio_postgres::NoTls).await.map_err(words)?;
            tokio::spawn(connection);
            let answer = client.simple_query(statement);
            let patience = std::time::Duration::from_secs(20);
            let rows = match tokio::time::timeout(patience, answer).await {
                Ok(rows) => rows.map_err(words)?,
                Err(_) => return Err("no answer in 20 s".into()),
            };
            let first = |m| match m {
                tokio_postgres::SimpleQueryMessage::Row(row) => row.get(0).map(ToOwned::to_owned),
                _ => None,
            };
            Ok(rows.into_iter().filter_map(first).collect())
        })
    }

    pub fn ok(&self, node: &str, statement: &str) -> Vec<String> {
        self.ask(node, statement).unwrap_or_else(|e| panic!("{node}: {statement}: {e}"))
    }

    /// Waits for something that a client sees.
    pub fn client_sees(&self, what: &str, seconds: u64, holds: impl Fn() -> bool) {
        let until = std::time::Instant::now() + std::time::Duration::from_secs(seconds);
        while !holds() {
            assert!(std::time::Instant::now() < until, "not seen: {what}");
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }

    /// The node on which a write is acknowledged.
    pub fn writer(&self, seconds: u64) -> String {
        let found = std::cell::RefCell::new(String::new());
        self.client_sees("a node that accepts writes", seconds, || {
            let nodes = ["node-1", "node-2", "node-3"];
            let takes = |n: &&&str| {
                let write = "create temp table if not exists w(i int); insert into w values (1); \
                             select pg_current_xact_id()";
                self.ask(n, write).is_ok()
            };
            let node = nodes.iter().find(takes);
            *found.borrow_mut() = node.map_or(String::new(), |n| (*n).to_owned());
            node.is_some()
        });
        found.into_inner()
    }

    /// Rows of `table` on `node`.
    pub fn count(&self, node: &str, table: &str) -> u64 {
        self.ok(node, &format!("select count(*) from {table}"))[0].parse().unwrap()
    }

    /// A program of PostgreSQL, as the user that the lab's servers run as.
    pub fn postgres(&self, program: &str, arguments: &[&str]) -> String {
        let (done, output) = self.postgres_tries(program, arguments);
        assert!(done, "{program} {arguments:?}: {output}");
        output
    }

    /// Where a program of PostgreSQL is.
    pub fn program(&self, program: &str) -> PathBuf {
        programs().map_or_else(|| program.into(), |directory| directory.join(program))
    }

    /// Like `postgres`, but returns whether the program succeeded, and its output.
    pub fn postgres_tries(&self, program: &str, arguments: &[&str]) -> (bool, String) {
        let mut command = Command::new(self.program(program));
        command.args(arguments).env("LC_ALL", "C").env("HOME", "/tmp").current_dir("/tmp");
        as_user(&mut command);
        let output = command.output().unwrap();
        let message = String::from_utf8_lossy(&output.stdout).into_owned()
            + &String::from_utf8_lossy(&output.stderr);
        (output.status.success(), message)
    }

    /// Runs each statement in its own transaction on `node`. Returns the last column of the last
    /// row.
    pub fn sql(&mut self, node: &str, statements: &[&str]) -> Result<String, String> {
        self.sql_as(node, "postgres", statements)
    }

    pub fn sql_as(&mut self, node: &str, user: &str, all: &[&str]) -> Result<String, String> {
        let port = self.lab().postgres_ports()[node];
        let mut config = tokio_postgres::Config::new();
        config.host("127.0.0.1").port(port).user(user).dbname("postgres");
        config.connect_timeout(std::time::Duration::from_secs(3));
        let words = |e: tokio_postgres::Error| {
            e.as_db_error().map_or_else(|| e.to_string(), |d| d.message().to_owned())
        };
        self.runtime.block_on(async {
            let (client, connection) = config.connect(NoTls).await.map_err(words)?;
            tokio::spawn(connection);
            let mut last = String::new();
            for sql in all {
                for message in client.simple_query(sql).await.map_err(words)? {
                    if let tokio_postgres::SimpleQueryMessage::Row(row) = message {
                        last = row.get(row.len() - 1).unwrap_or_default().to_owned();
                    }
                }
            }
            Ok(last)
        })
    }

    /// Waits until a query on `node` returns `wanted`.
    pub fn until_sql(&mut self, node: &str, sql: &str, wanted: &str) {
        let end = std::time::Instant::now() + std::time::Duration::from_secs(120);
        loop {
            let found = self.sql(node, &[sql]);
            if found.as_deref() == Ok(wanted) {
                return;
            }
            assert!(std::time::Instant::now() < end, "{node}: {sql} is {found:?}, not {wanted:?}");
            // Each query starts a new backend.
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
    }
}
