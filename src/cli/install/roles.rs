//! The roles that quorate needs on the primary, and the function with which PgBouncer looks up passwords.

use std::fmt;
use std::path::Path;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::agent::PostgresConfig;
use quorate_config::hba::{PEER_USER, POOLER_USER, ROUTE_USER, looked_up_databases};
use quorate_model::link::sql::literal;
use quorate_model::route::Login;
use quorate_model::topology::Cluster;
use quorate_pgclient::lookups;
use quorate_pgclient::session::Session;
use quorate_pgdata::passfile;
use quorate_setup::bundle::POOLER_PASSWORD;
use secrecy::ExposeSecret as _;

use crate::host::ETC;
use crate::output::say;

/// Something that the primary lacks.
pub(super) enum Missing {
    Role(&'static str),
    /// The lookup functions in this database, and the right to connect to it.
    Lookup(String),
    /// Only that right.
    Connect(String),
    /// A pooled database, which is not created.
    Database(String),
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Role(PEER_USER) => {
                write!(f, "create the superuser {PEER_USER}, for connections between the servers")
            }
            Self::Role(POOLER_USER) => {
                write!(f, "create the role {POOLER_USER}, with which PgBouncer looks up passwords")
            }
            Self::Role(role) => {
                write!(f, "create the role {role}, for test writes through the routes")
            }
            Self::Lookup(name) => {
                write!(
                    f,
                    "create the schema pg_quorate in {name} for PgBouncer, and let quorate's roles connect"
                )
            }
            Self::Connect(name) => write!(f, "let {ROUTE_USER} connect to {name}"),
            Self::Database(name) => {
                write!(f, "WARNING: PgBouncer cannot serve {name} until you create that database")
            }
        }
    }
}

/// A route's login as [`POOLER_USER`]. A cluster that began without PgBouncer has no password for that role, and
/// uses the route's, which the same hosts keep in the same `auth_file`.
pub(super) fn pooler_login(client: &Login, is_present: impl Fn(&Path) -> bool) -> Login {
    let own = Path::new(ETC).join(POOLER_PASSWORD);
    let is_routes = client.user.as_deref() == Some(ROUTE_USER) && !is_present(&own);
    let password_file = if is_routes { client.password_file.clone() } else { Some(own) };
    Login { user: Some(POOLER_USER.into()), password_file, ..client.clone() }
}

/// A password as the server stores it, so that its log never has the password itself.
pub(super) fn hashed(password: &str) -> String {
    literal(&postgres_protocol::password::scram_sha_256(password.as_bytes()))
}

pub(super) struct Roles<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) postgres: &'a PostgresConfig,
    /// Whether [`PEER_USER`] is among them.
    pub(super) has_peer: bool,
}

impl Roles<'_> {
    fn login(&self, role: &str) -> Option<Login> {
        let mut routes = self.cluster.routes.iter();
        match role {
            POOLER_USER => routes
                .find(|route| !looked_up_databases(route).is_empty())
                .map(|route| pooler_login(&route.client, Path::exists)),
            _ => routes
                .map(|route| route.client.clone())
                .find(|own| own.user.as_deref() == Some(role)),
        }
    }

    /// `None` on a standby.
    pub(super) async fn missing(&self) -> Result<Option<Vec<Missing>>> {
        let session = Session::connect(self.postgres).await?;
        let roles =
            session.values("SELECT rolname FROM pg_roles WHERE NOT pg_is_in_recovery()").await?;
        if roles.is_empty() {
            return Ok(None);
        }
        let of_routes =
            [ROUTE_USER, POOLER_USER].into_iter().filter(|role| self.login(role).is_some());
        let needed = self.has_peer.then_some(PEER_USER).into_iter().chain(of_routes);
        let needed = needed.filter(|name| roles.iter().all(|role| role != name));
        let mut missing = Vec::from_iter(needed.map(Missing::Role));
        let databases = session.databases().await?;
        for (name, needs) in lookups::needs(self.cluster) {
            if databases.iter().all(|own| own != name) {
                missing.extend(needs.has_lookup().then(|| Missing::Database(name.into())));
            } else if !needs.are_met(self.postgres, name).await? {
                let kind = if needs.has_lookup() { Missing::Lookup } else { Missing::Connect };
                missing.push(kind(name.into()));
            }
        }
        Ok(Some(missing))
    }

    /// Creates what a running primary lacks. A role that exists is never changed.
    pub(super) async fn create(&self) -> Result<()> {
        let Ok(session) = Session::connect(self.postgres).await else { return Ok(()) };
        for missing in self.missing().await?.into_iter().flatten() {
            match missing {
                Missing::Role(role) => {
                    session.execute_unbounded(&self.creation_of(role)?).await?;
                    say!("Created the role {role}.");
                }
                Missing::Lookup(name) | Missing::Connect(name) => {
                    lookups::needs(self.cluster)[name.as_str()].meet(self.postgres, &name).await?;
                    say!("Prepared the database {name} for the routes.");
                }
                Missing::Database(_) => {}
            }
        }
        Ok(())
    }

    fn creation_of(&self, role: &str) -> Result<String> {
        let no_password = || eyre!("no file has a password for {role}");
        if role == PEER_USER {
            let hash = hashed(&passfile::password(self.postgres, role).ok_or_else(no_password)?);
            // No standby can acknowledge a commit before this role exists.
            return Ok(format!(
                "SET LOCAL synchronous_commit = local; \
                 CREATE ROLE {role} LOGIN SUPERUSER REPLICATION PASSWORD {hash}"
            ));
        }
        let login = self.login(role).ok_or_else(no_password)?;
        let password = quorate_wire::outbound::password(&login).map_err(|why| eyre!(why))?;
        let hash = hashed(password.ok_or_else(no_password)?.expose_secret());
        Ok(format!("CREATE ROLE {role} LOGIN PASSWORD {hash}"))
    }
}
