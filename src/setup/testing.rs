//! A sample deployment, for the tests of this crate and of those above it.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "only tests run this")]

use std::path::Path;

use quorate_pgdata::paths::ServerPaths;

use crate::Deployment;
use crate::deployment::Member;
use crate::pki::Kind;

pub(crate) fn member(name: &str, address: &str, data_dir: &str) -> Member {
    let server = (!data_dir.is_empty()).then(|| ServerPaths::of(Path::new(data_dir)));
    Member { name: name.into(), address: address.parse().unwrap(), server }
}

pub fn orders() -> Deployment {
    Deployment {
        cluster: "orders".into(),
        nodes: vec![
            member("db1", "10.0.0.1", "/var/lib/postgresql/15/main"),
            member("no", "[fd00::2]:5433", "/srv/\"pg\": #data"),
            member("vote", "vote.example", ""),
        ],
        plane: "10.0.0.9".parse().unwrap(),
        regions: vec![],
        agent_port: 7420,
        users: vec![("oncall".into(), Kind::Operator), ("zoë@example".into(), Kind::Auditor)],
        layout: Default::default(),
        superuser: "postgres".into(),
        passfile: Some("*:*:*:postgres:secret\n".into()),
    }
}

pub fn written(deployment: &Deployment) -> tempfile::TempDir {
    let out = tempfile::tempdir().unwrap();
    deployment.files().unwrap().write(out.path()).unwrap();
    out
}
