//! The `passwords` section of `agent.yaml`.
//!
//! Everything that logs in reads a password file. For a variable or a command, that file is the agent's copy of the
//! last value, so no login, restart or failover waits for a secret store.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use quorate_model::route::Method;
use serde::Deserialize;

use crate::problem::Spanned;
use crate::secret::{Secret, SecretEntry};
use crate::{AgentConfig, Problem, names};

#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct PasswordsEntry {
    /// The secret that takes the place of `redis.password_file`.
    redis_from: Option<Spanned<SecretEntry>>,
    /// The secret that takes the place of `sentinel.password_file`.
    sentinel_from: Option<Spanned<SecretEntry>>,
    /// The password that takes the place of `postgres.replication_passfile`.
    pub(super) replication_from: Option<Spanned<SecretEntry>>,
    /// The passwords that take the place of the links' `passfile`, by the link's name.
    #[serde(default)]
    links: BTreeMap<String, LinkPassword>,
    /// The passwords of the routes in `cluster.yaml`, by the route's name.
    #[serde(default)]
    routes: BTreeMap<String, RoutePasswords>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct RoutePasswords {
    /// The secret that takes the place of `client.password_file`.
    client_from: Option<Spanned<SecretEntry>>,
    /// The secret that takes the place of `pgbouncer.admin_password_file`. Default: the client's, for the same user.
    admin_from: Option<Spanned<SecretEntry>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct LinkPassword {
    /// The password of the link's role, in every peer. Required.
    password_from: Spanned<SecretEntry>,
}

/// A password of which the agent keeps a copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Password {
    /// Such as `redis` or `routes.pooler.client`.
    pub name: String,
    pub source: Secret,
    pub copy: PathBuf,
    /// Whether a new value needs a restart of the agent.
    pub is_read_at_start: bool,
    /// Whether libpq reads the copy.
    is_passfile: bool,
}

impl Password {
    /// The contents of the copy.
    pub fn written(&self, value: &str) -> String {
        match self.is_passfile {
            true => format!("*:*:*:*:{}\n", value.replace('\\', "\\\\").replace(':', "\\:")),
            false => value.to_owned(),
        }
    }
}

impl PasswordsEntry {
    pub(super) fn apply(
        &self,
        path: &Path,
        mut agent: AgentConfig,
    ) -> Result<AgentConfig, Problem> {
        let mut file = |name: String, entry: &Spanned<SecretEntry>, is_read_at_start| {
            let copy = agent.state_dir.join("passwords").join(&name);
            match Secret::check(path, entry)? {
                Secret::File(own) => return Ok::<_, Problem>(own),
                source => agent.passwords.push(Password {
                    name,
                    source,
                    copy: copy.clone(),
                    is_read_at_start,
                    is_passfile: false,
                }),
            }
            Ok(copy)
        };
        for (name, entry, place) in [
            ("redis", &self.redis_from, agent.redis.as_mut().map(|own| &mut own.password_file)),
            (
                "sentinel",
                &self.sentinel_from,
                agent.sentinel.as_mut().map(|own| &mut own.password_file),
            ),
        ] {
            let Some(entry) = entry else { continue };
            let place = place.ok_or_else(|| {
                Problem::at(path, entry, format!("the file has no {name}: section"))
            })?;
            *place = Some(file(name.into(), entry, true)?);
        }
        for (name, RoutePasswords { client_from, admin_from }) in &self.routes {
            let Some(first) = client_from.as_ref().or(admin_from.as_ref()) else { continue };
            names::id(path, &Spanned::new(name.clone(), first.referenced, first.defined), "route")?;
            let [client, admin] =
                [("client", client_from), ("admin", admin_from)].map(|(part, entry)| {
                    entry
                        .as_ref()
                        .map(|entry| file(format!("routes.{name}.{part}"), entry, false))
                        .transpose()
                });
            let (client, admin) = (client?, admin?);
            // A revision may be about to add the route, or may have removed it.
            let Some(route) = agent.cluster.routes.iter_mut().find(|route| route.name == *name)
            else {
                Problem::at(path, first, format!("the cluster has no route {name}")).warn();
                continue;
            };
            if let Method::Pgbouncer(pooler) = &mut route.method {
                let shared = client.clone().filter(|_| pooler.admin.user == route.client.user);
                pooler.admin.password_file = admin.or(shared).or(pooler.admin.password_file.take());
            }
            route.client.password_file = client.or(route.client.password_file.take());
        }
        self.apply_passfiles(path, agent)
    }

    fn apply_passfiles(&self, path: &Path, mut agent: AgentConfig) -> Result<AgentConfig, Problem> {
        let mut file = |name: String, entry| {
            let source = Secret::check(path, entry)?;
            let copy = agent.state_dir.join("passwords").join(&name);
            agent.passwords.push(Password {
                name,
                source,
                copy: copy.clone(),
                is_read_at_start: false,
                is_passfile: true,
            });
            Ok::<_, Problem>(copy)
        };
        if let Some(entry) = &self.replication_from {
            let absent = || Problem::at(path, entry, "the file has no postgres: section");
            let postgres = agent.postgres.as_mut().ok_or_else(absent)?;
            postgres.replication_passfile = Some(file("replication".into(), entry)?);
        }
        for (name, LinkPassword { password_from: entry }) in &self.links {
            names::id(path, &Spanned::new(name.clone(), entry.referenced, entry.defined), "link")?;
            let copy = file(format!("links.{name}"), entry)?;
            if agent.cluster.links.iter().all(|link| link.name != *name) {
                Problem::at(path, entry, format!("the cluster has no link {name}")).warn();
            }
            for link in agent.cluster.links.iter_mut().filter(|link| link.name == *name) {
                link.passfile = Some(copy.clone());
            }
        }
        Ok(agent)
    }
}
