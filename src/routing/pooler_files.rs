//! Keeps PgBouncer's access rules like the primary's, and its TLS like the local server's.
//!
//! The agent writes these files for every route that looks up passwords. They take effect once `pgbouncer.ini`
//! names them, so `quorate install` can show beforehand whom the rules would refuse.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use quorate_adapter as adapter;
use quorate_adapter::tls;
use quorate_config::AgentConfig;
use quorate_config::hba::{POOLER_USER, ROUTE_USER, looked_up_databases, on_server};
use quorate_model::link::sql::literal;
use quorate_model::message::{Message, message};
use quorate_model::pooler_access::{Client, Gap, Rules, ServerRule, Surroundings};
use quorate_model::route::{AccessRules, Pooler, Route, Unverified};
use quorate_model::topology::Node;
use quorate_model::wording::joined;
use quorate_os as os;
use quorate_pgclient::lookups::LOOKUP;
use quorate_pgdata::conf::{is_on_at_start, value_at_start};
use quorate_wire::outbound::{self, Postgres};
use sha2::{Digest as _, Sha256};

use crate::pgbouncer::{self, FALLBACK, await_logins, text};
use crate::session_reset;

/// How many refused clients are reported.
const REFUSED_MAX: usize = 50;
const NAME_LOOKUP_MAX: Duration = Duration::from_millis(500);
/// Changed files are loaded after this long, even if that cuts a login to the server short.
const RELOAD_DELAY_MAX: Duration = Duration::from_secs(30);
/// PgBouncer needs a file descriptor for each, besides those for its servers.
pub const CLIENTS_MAX: u64 = 10_000;

/// It overrides the mode that stands before it. The servers' certificates need not have their nodes' names.
const VERIFIES: &str = "server_tls_sslmode = verify-ca\n";

/// What the settings of a pooler depend on.
#[derive(Default)]
pub struct Features {
    /// The primary has the function of [`LOOKUP`].
    pub has_lookup: bool,
    pub has_prepared_statements: bool,
    /// The digest of its certificate.
    pub certificate: Option<String>,
    pub requires_tls: bool,
    /// The digest of the certificates with which it verifies the server.
    pub authorities: Option<String>,
}

pub fn settings(pooler: &Pooler, features: &Features) -> String {
    let mut text = format!(
        "; Written by quorate. Lines after the %include in pgbouncer.ini override these.\n\
         auth_hba_file = {}\nmax_client_conn = {CLIENTS_MAX}\nignore_startup_parameters = extra_float_digits\n\
         tcp_keepidle = 10\ntcp_keepintvl = 5\ntcp_keepcnt = 3\nserver_tls_sslmode = {}\n",
        pooler.hba_file().display(),
        if features.requires_tls { "require" } else { "prefer" }
    );
    if let Some(digest) = &features.authorities {
        let file = pooler.authorities_file();
        let _ = writeln!(
            text,
            "; Authorities {digest}\n{VERIFIES}server_tls_ca_file = {}",
            file.display()
        );
    }
    text.extend(features.has_lookup.then(|| format!("auth_query = {LOOKUP}\n")));
    text.extend(features.has_prepared_statements.then_some("max_prepared_statements = 200\n"));
    if pooler.resets_sessions == Some(true) {
        text.extend(session_reset::lines().map(|line| line + "\n"));
    }
    if let Some(digest) = &features.certificate {
        // PgBouncer loads some CA file in any case, and does not start on a host that lacks the system's.
        let _ = writeln!(
            text,
            "; Certificate {digest}\nclient_tls_sslmode = allow\nclient_tls_cert_file = {0}\nclient_tls_key_file = {0}\n\
             client_tls_ca_file = {0}",
            pooler.pair_file().display()
        );
    }
    text
}

/// After a release, no agent follows the servers' certificates.
pub async fn stop_verifying(pooler: &Pooler) -> Result<(), String> {
    let file = pooler.settings_file();
    let text = os::read_text(&file).unwrap_or_default();
    if text.contains(VERIFIES) {
        quorate_os::files::replace(&file, text.replace(VERIFIES, "").as_bytes())
            .map_err(|why| why.to_string())?;
        // A PgBouncer that is stopped reads the file when it starts.
        if let Ok(admin) = Postgres::connect(&pooler.admin).await {
            admin.rows("RELOAD").await?;
        }
    }
    Ok(())
}

/// An entry of the owner's that leads to another cluster. PgBouncer has one mode for all of its servers.
async fn foreign_entry(
    config: &AgentConfig,
    pooler: &Pooler,
    admin: &Postgres,
) -> Result<Option<String>, String> {
    let is_foreign = |row: &&tokio_postgres::SimpleQueryRow| {
        let (host, port) = (text(row, "host"), text(row, "port"));
        let is_node = |node: &Node| node.hostname == host && node.postgres_port.to_string() == port;
        let is_socket = host.is_empty() || host.starts_with(['/', '@']);
        !is_socket
            && !pooler.databases.contains_key(&text(row, "name"))
            && !config.cluster.data_nodes().any(is_node)
    };
    Ok(admin.rows("SHOW DATABASES").await?.iter().find(is_foreign).map(|row| text(row, "name")))
}

/// The certificates with which the pooler is to verify the server.
async fn authorities(
    config: &AgentConfig,
    pooler: &Pooler,
    admin: &Postgres,
) -> Result<Result<String, Unverified>, String> {
    if pooler.verifies_server != Some(true) {
        return Ok(Err(Unverified::Undecided));
    }
    let bundle = match foreign_entry(config, pooler, admin).await? {
        Some(name) => Err(format!("its database {name} does not name a node of this cluster")),
        None => crate::authorities::bundle(config),
    };
    Ok(bundle.map_err(Unverified::Blocked))
}

fn named(pooler: &Pooler) -> Vec<(&str, &str)> {
    let all = pooler.databases.iter().filter(|(name, _)| *name != FALLBACK);
    all.map(|(name, settings)| (name.as_str(), on_server(name, settings))).collect()
}

/// The owner's further entries for the route's databases, with their names on the server.
async fn aliases(pooler: &Pooler, admin: &Postgres) -> Result<Vec<(String, String)>, String> {
    let (pooled, rows) = (named(pooler), admin.rows("SHOW DATABASES").await?);
    let all = rows.iter().map(|row| (text(row, "name"), text(row, "database")));
    let is_alias = |(name, on_server): &(String, String)| {
        !pooler.databases.contains_key(name) && pooled.iter().any(|(_, own)| own == on_server)
    };
    Ok(all.filter(is_alias).collect())
}

/// The pooler's rules for those of the server. `names` has the addresses of the host names in them.
pub fn rules(
    (route, pooler): (&Route, &Pooler),
    aliases: &[(String, String)],
    server: &[ServerRule],
    names: BTreeMap<String, Vec<IpAddr>>,
) -> Result<Rules, String> {
    let all = if_addrs::get_if_addrs()
        .map_err(|why| format!("cannot list this host's addresses: {why}"))?;
    let network = |own: &if_addrs::Interface| match &own.addr {
        if_addrs::IfAddr::V4(own) => ipnet::IpNet::new(own.ip.into(), own.prefixlen).ok(),
        if_addrs::IfAddr::V6(own) => ipnet::IpNet::new(own.ip.into(), own.prefixlen).ok(),
    };
    let interfaces = BTreeSet::from_iter(all.iter().filter_map(network)).into_iter().collect();
    let logins =
        [&route.client, &pooler.admin].map(|login| login.user.as_deref().unwrap_or("postgres"));
    let agents = Vec::from_iter(BTreeSet::from(logins));
    let here = Surroundings { interfaces, names };
    let mut databases = named(pooler);
    databases.extend(aliases.iter().map(|(name, on_server)| (name.as_str(), on_server.as_str())));
    Ok(Rules::new(server, &databases, (&agents, &[ROUTE_USER, POOLER_USER]), &here))
}

/// The result of `pg_quorate.access_rules`.
#[derive(serde::Deserialize)]
#[serde(rename_all = "snake_case")]
enum Answer {
    Rules(Vec<ServerRule>),
    InvalidLine(u32),
    NotLoaded,
}

/// Asks the primary, through the pooler. `None` if the route's database has no function for that.
pub(super) async fn server_rules(
    route: &Route,
    session: &Postgres,
) -> Option<Result<Vec<ServerRule>, Message>> {
    let pooler = route.pooler()?;
    let (name, settings) = pooler.databases.get_key_value(route.client.database.as_ref()?)?;
    looked_up_databases(route).contains(&on_server(name, settings)).then_some(())?;
    let names = BTreeSet::from_iter(named(pooler).into_iter().map(|(_, name)| literal(name)));
    let sql = format!(
        "SELECT pg_quorate.access_rules(ARRAY[{}]::pg_catalog.text[])",
        joined(names, ", ")
    );
    let found = session.rows(&sql).await.map_err(Message::from).and_then(|rows| {
        let json = rows.first().and_then(|row| row.get(0));
        match serde_json::from_str(json.unwrap_or_default()).map_err(|error| error.to_string())? {
            Answer::Rules(rules) => Ok(rules),
            Answer::InvalidLine(line) => {
                Err(message!("line {line} of the primary's pg_hba.conf is invalid"))
            }
            Answer::NotLoaded => {
                Err(message!("the primary has not loaded its changed pg_hba.conf")
                    .hint("run SELECT pg_reload_conf()"))
            }
        }
    });
    Some(found)
}

/// The owner's certificate of the local server, so that clients can verify both alike, or else the node's.
fn certificate(config: &AgentConfig, pooler: &Pooler) -> Option<Vec<u8>> {
    let current = || std::fs::read(pooler.pair_file()).ok();
    let of_node = || std::fs::read(tls::directory(&config.state_dir).join(tls::PAIR)).ok();
    let Some(postgres) = &config.postgres else { return of_node() };
    let has_own = is_on_at_start(postgres, "ssl");
    let of_owner = || {
        let files = [("ssl_cert_file", "server.crt"), ("ssl_key_file", "server.key")];
        let [cert, key] = files.map(|(name, usual)| {
            postgres.data_dir.join(value_at_start(postgres, name).unwrap_or(usual.into()))
        });
        // PgBouncer does not start with an encrypted key, or with half of a renewal.
        outbound::tls_as(Some((&cert, &key)), None, false).ok()?;
        tls::pair(&cert, &key).ok()
    };
    match (os::postmaster(&postgres.data_dir), has_own) {
        // A clone may be replacing the server's files.
        (None, true) => current().or_else(of_owner),
        (None, false) => current(),
        (Some(_), true) => of_owner().or_else(current),
        (Some(_), false) => None,
    }
    .or_else(of_node)
}

/// A client in a line of PgBouncer's log, which also has those that have left.
fn logged_client(line: &str) -> Option<Client> {
    let (before, login) = line.split_once(" login attempt: db=")?;
    let (database, rest) = login.split_once(" user=")?;
    let (user, tls) = rest.rsplit_once(" tls=")?;
    let address = before.rsplit_once('@')?.1.rsplit_once(':')?.0.trim_matches(['[', ']']);
    let has_tls = !tls.starts_with("no");
    Some(Client {
        user: user.into(),
        database: database.into(),
        address: address.parse().ok(),
        has_tls,
    })
}

async fn clients(admin: &Postgres, log: &str) -> Result<Vec<Client>, String> {
    let rows = admin.rows("SHOW CLIENTS").await?;
    let connected = rows.iter().map(|row| Client {
        user: text(row, "user"),
        database: text(row, "database"),
        address: text(row, "addr").parse().ok(),
        has_tls: !text(row, "tls").is_empty(),
    });
    let logged = if log.is_empty() { String::new() } else { os::end_of(log.as_ref(), 0) };
    Ok(connected.chain(logged.lines().filter_map(logged_client)).collect())
}

/// Takes the `listen_addr` of PgBouncer, or the `listen_addresses` of PostgreSQL.
pub fn is_reached_by_other_hosts(listen_addr: &str) -> bool {
    listen_addr.split(',').map(str::trim).any(|one| {
        !["", "localhost"].contains(&one) && !one.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
    })
}

#[derive(Default)]
pub(super) struct PoolerFiles {
    /// PgBouncer has read the files as they are. An earlier agent may have ended before that.
    is_loaded: bool,
    /// Since when a reload has waited for a moment without logins.
    delayed_since: Option<Instant>,
    rules: Option<Rules>,
    refused: BTreeSet<Client>,
    /// A client can inherit another's session, as of the last [`Self::follow`].
    pub(super) leaks_sessions: bool,
    /// As of the last [`Self::follow`].
    pub(super) unverified: Option<Unverified>,
}

impl PoolerFiles {
    fn write(&mut self, path: &Path, contents: &[u8]) -> Result<(), String> {
        let written = quorate_os::files::update(path, contents, 0o640);
        self.is_loaded &=
            !written.map_err(|why| format!("cannot write {}: {why}", path.display()))?;
        Ok(())
    }

    async fn write_rules(
        &mut self,
        (route, pooler): (&Route, &Pooler),
        server: &[ServerRule],
        admin: &Postgres,
    ) -> Result<(), String> {
        let mut names = BTreeMap::new();
        for name in BTreeSet::from_iter(server.iter().filter_map(ServerRule::host_name)) {
            let address = format!("{name}:0");
            if let Ok(found) =
                quorate_wire::resolver::system().resolve(&address, NAME_LOOKUP_MAX).await
            {
                let found = BTreeSet::from_iter(found.iter().map(std::net::SocketAddr::ip));
                names.insert(name.to_owned(), Vec::from_iter(found));
            }
        }
        let new = rules((route, pooler), &aliases(pooler, admin).await?, server, names)?;
        self.write(&pooler.hba_file(), new.text().as_bytes())?;
        self.rules = Some(new);
        Ok(())
    }

    fn write_settings(
        &mut self,
        config: &AgentConfig,
        pooler: &Pooler,
        has_prepared_statements: bool,
        authorities: Option<&str>,
    ) -> Result<(), String> {
        let digest = |bytes: &[u8]| hex::encode(&Sha256::digest(bytes)[..8]);
        if let Some(authorities) = authorities {
            self.write(&pooler.authorities_file(), authorities.as_bytes())?;
        }
        let pair = certificate(config, pooler);
        pair.iter().try_for_each(|pair| self.write(&pooler.pair_file(), pair))?;
        let old = os::read_text(pooler.settings_file()).unwrap_or_default();
        let features = Features {
            has_lookup: self.rules.is_some() || old.contains(LOOKUP),
            has_prepared_statements,
            certificate: pair.as_deref().map(digest),
            authorities: authorities.map(|pem| digest(pem.as_bytes())),
            requires_tls: config.postgres.as_ref().is_some_and(adapter::tls::postgres_requires_tls),
        };
        self.write(&pooler.settings_file(), settings(pooler, &features).as_bytes())
    }

    /// PgBouncer does not start, or admits no one, while one of its files is missing.
    pub(super) fn restore(
        &mut self,
        config: &AgentConfig,
        (route, pooler): (&Route, &Pooler),
    ) -> Result<(), String> {
        if looked_up_databases(route).is_empty() {
            return Ok(());
        }
        if !pooler.hba_file().exists() {
            let only_agent = rules((route, pooler), &[], &[], [].into())?;
            let text = self.rules.as_ref().unwrap_or(&only_agent).text();
            self.write(&pooler.hba_file(), text.as_bytes())?;
        }
        let old = os::read_text(pooler.settings_file());
        let lacks_file = |old: &str| {
            let files = [
                ("tls_cert_file", pooler.pair_file()),
                ("server_tls_ca_file", pooler.authorities_file()),
            ];
            files.iter().any(|(key, file)| old.contains(key) && !file.exists())
        };
        if old.is_err() || old.is_ok_and(|old| lacks_file(&old)) {
            self.write_settings(config, pooler, false, None)?;
        }
        Ok(())
    }

    /// `server` is the result of [`server_rules`], or `None` if the test write has failed before.
    pub(super) async fn follow(
        &mut self,
        config: &AgentConfig,
        (route, pooler): (&Route, &Pooler),
        admin: &Postgres,
        server: Option<Result<Vec<ServerRule>, Message>>,
    ) -> Result<Option<Gap>, String> {
        let rows = admin.rows("SHOW CONFIG").await?;
        let found =
            BTreeMap::from_iter(rows.iter().map(|row| (text(row, "key"), text(row, "value"))));
        let value = |key: &str| found.get(key).map_or("", String::as_str);
        let leaked =
            std::mem::replace(&mut self.leaks_sessions, session_reset::leaks(pooler, value));
        if leaked && !self.leaks_sessions {
            // The idle connections still have what their last clients left.
            pgbouncer::reconnect(pooler).await?;
        }
        let is_included = Path::new(value("auth_hba_file")) == pooler.hba_file();
        let mut written = match server {
            Some(Ok(server)) => {
                self.write_rules((route, pooler), &server, admin).await.map_err(Message::from)
            }
            Some(Err(why)) => Err(why),
            None => Ok(()),
        };
        // The finding stays, and `install`, which it advises, names the entry.
        let waits = self.leaks_sessions
            && session_reset::with_connect_query(
                &os::read_text(value("conffile")).unwrap_or_default(),
            )
            .is_some();
        let pooler = &Pooler {
            resets_sessions: pooler.resets_sessions.filter(|_| !waits),
            ..pooler.clone()
        };
        if !looked_up_databases(route).is_empty() {
            let version = admin.rows("SHOW VERSION").await?;
            let has_prepared_statements = version
                .iter()
                .any(|row| session_reset::keeps_prepared_statements(pooler, &text(row, "version")));
            let authorities = authorities(config, pooler, admin).await?;
            let is_open = is_included && !value("server_tls_sslmode").starts_with("verify");
            self.unverified = match &authorities {
                _ if !is_open || pooler.verifies_server == Some(false) => None,
                Err(Unverified::Undecided)
                    if config.cluster.replication_tls != Some(true) || !tls::is_remote(config) =>
                {
                    None
                }
                Err(why) => Some(why.clone()),
                Ok(_) => {
                    Some(Unverified::Blocked("PgBouncer has another server_tls_sslmode".into()))
                }
            };
            written = self
                .write_settings(
                    config,
                    pooler,
                    has_prepared_statements,
                    authorities.as_deref().ok(),
                )
                .map_err(Message::from)
                .and(written);
        }
        if is_included && !self.is_loaded {
            let delay = self.delayed_since.get_or_insert_with(Instant::now).elapsed();
            if await_logins(admin).await || delay >= RELOAD_DELAY_MAX {
                admin.rows("RELOAD").await?;
                (self.is_loaded, self.delayed_since) = (true, None);
            }
        }
        let applies_rules = value("auth_type") == "hba";
        if applies_rules && !(is_included && pooler.databases.contains_key(FALLBACK)) {
            return Ok(written.err().filter(|_| is_included).map(Gap::Stale));
        } else if pooler.access_rules == Some(AccessRules::Own)
            || !is_reached_by_other_hosts(value("listen_addr"))
        {
            return Ok(None);
        }
        let Some(rules) = &self.rules else { return Ok(Some(Gap::Unenforced { refused: None })) };
        self.refused.extend(clients(admin, value("logfile")).await?);
        self.refused.retain(|client| !rules.admit(client));
        self.refused = std::mem::take(&mut self.refused).into_iter().take(REFUSED_MAX).collect();
        Ok(Some(Gap::Unenforced { refused: Some(self.refused.iter().cloned().collect()) }))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_client_that_has_left_is_found_in_the_log() {
        let of = |place: &str, tls: &str| {
            let line = format!(
                "[7] LOG C-0x1: shop/a@b@{place}:41 login attempt: db=shop user=a@b tls={tls}"
            );
            super::logged_client(&line).unwrap().to_string()
        };
        assert_eq!(of("10.0.0.9", "no replication=no"), "a@b to shop from 10.0.0.9 without TLS");
        assert_eq!(of("[fd00::1]", "TLSv1.3/TLS_AES_256_GCM_SHA384"), "a@b to shop from fd00::1");
        assert_eq!(of("unix(88)", "no"), "a@b to shop at the Unix socket");
    }
}
