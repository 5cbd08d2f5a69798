//! The pooler, the virtual IP and the backups of a new cluster.

use std::net::Ipv4Addr;
use std::path::Path;

use chrono::{NaiveTime, Timelike as _};
use quorate_config::hba::{POOLER_USER, ROUTE_USER};
use quorate_config::yaml::quoted;
use quorate_model::wording::joined;

use crate::bundle::{self, POOLER_PASSWORD, ROUTE_PASSWORD};
use crate::deployment::POSTGRES_PORT;
use crate::{Deployment, FileSet, SetupError};

/// pgBackRest's configuration. It is quorate's own, so that no file of the host's owner changes.
pub const BACKUP_CONFIG: &str = "pgbackrest.conf";

#[derive(Clone, Debug, Default)]
pub struct Production {
    /// The databases that a PgBouncer on each data node serves.
    pub pooled: Vec<String>,
    /// The poolers' address, and its interface.
    pub pooler_ip: Option<(Ipv4Addr, String)>,
    /// The address that follows the primary, and its interface.
    pub virtual_ip: Option<(Ipv4Addr, String)>,
    pub backups: Option<Backups>,
}

#[derive(Clone, Debug)]
pub struct Backups {
    /// The contents of [`BACKUP_CONFIG`].
    pub config: String,
    /// `None` for the cluster's name.
    pub stanza: Option<String>,
    /// The time of the daily backup, in UTC.
    pub at: NaiveTime,
}

impl Backups {
    /// The configuration for a directory that all hosts share.
    pub fn config_for(repository: &str, days: u16) -> String {
        format!(
            "[global]\nrepo1-path={repository}\nrepo1-retention-full-type=time\n\
             repo1-retention-full={days}\nstart-fast=y\n"
        )
    }

    fn schedules(&self) -> String {
        let time = format!("{} {}", self.at.minute(), self.at.hour());
        // Half a day from the backups, so that neither waits for the other.
        let between = format!("{} {}", self.at.minute(), (self.at.hour() + 12) % 24);
        format!(
            "# The same file beside every plane.yaml.\ntime_zone: UTC\njobs:\n  \
             - {{name: full-backup, cron: \"{time} * * sun\", run: backup, type: full}}\n  \
             - {{name: backup, cron: \"{time} * * mon-sat\", run: backup}}\n  \
             - {{name: verify-backup, cron: \"{between} * * sun\", run: restore_test}}\n"
        )
    }
}

impl Production {
    /// The Debian packages that a data node needs for it.
    pub fn packages(&self) -> Vec<&'static str> {
        let all = [
            (!self.pooled.is_empty()).then_some("pgbouncer"),
            self.virtual_ip.as_ref().or(self.pooler_ip.as_ref()).map(|_| "sudo iputils-arping"),
            self.backups.as_ref().map(|_| "pgbackrest"),
        ];
        all.into_iter().flatten().collect()
    }

    pub(super) fn check(&self, deployment: &Deployment) -> Result<(), String> {
        let is_plain = |name: &&String| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
        };
        let has_postgres = deployment.nodes.iter().any(|node| node.server.is_some());
        let lines = self.backups.iter().flat_map(|backups| backups.config.lines());
        let is_directory = self
            .backups
            .iter()
            .all(|it| !it.config.contains("repo1-type") && !it.config.contains("repo1-host"));
        let repository =
            lines.filter(|_| is_directory).find_map(|line| line.strip_prefix("repo1-path="));
        let is_misplaced = |repository: &&str| {
            let repository = quorate_config::real(repository.as_ref());
            let mut servers = deployment.nodes.iter().filter_map(|node| node.server.as_ref());
            repository.parent().is_none()
                || servers
                    .any(|server| repository.starts_with(quorate_config::real(&server.data_dir)))
        };
        if !self.packages().is_empty() && (deployment.is_local() || !has_postgres) {
            Err("PgBouncer, a virtual IP and backups need PostgreSQL on separate hosts".into())
        } else if let Some(name) = self.pooled.iter().find(|name| !is_plain(name)) {
            Err(format!("--pgbouncer takes names of letters, digits, '_' and '-', not {name:?}"))
        } else if let Some(repository) = repository.filter(is_misplaced) {
            Err(format!(
                "the backup repository needs a directory of its own outside the data directory, not {repository}"
            ))
        } else {
            self.check_addresses(deployment)
        }
    }

    fn check_addresses(&self, deployment: &Deployment) -> Result<(), String> {
        let [pooler, primary] = [&self.pooler_ip, &self.virtual_ip].map(|ip| Some(ip.as_ref()?.0));
        if pooler.is_some() && pooler == primary {
            return Err("--pooler-ip and --virtual-ip need different addresses".into());
        }
        for (flag, ip) in [("--pooler-ip", pooler), ("--virtual-ip", primary)] {
            let Some(ip) = ip else { continue };
            if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || ip.is_broadcast() {
                return Err(format!("{flag} needs a free address in the nodes' network, not {ip}"));
            }
            if let Some(node) = deployment.nodes.iter().find(|it| it.address.host == ip.to_string())
            {
                return Err(format!("{flag} is the address of {}; choose a free one", node.name));
            }
        }
        Ok(())
    }

    /// The sections `routes` and `backup` of `cluster.yaml`.
    pub(super) fn cluster_lines(&self, deployment: &Deployment) -> String {
        let servers = Vec::from_iter(deployment.nodes.iter().filter(|node| node.server.is_some()));
        let client = |address: &str| {
            format!(
                "client: {{address: \"{address}\", user: {ROUTE_USER}, password_file: {ROUTE_PASSWORD}}}"
            )
        };
        let ip = |(address, interface): &(Ipv4Addr, String)| {
            format!(
                "{{address: {address}, interface: {}, run_with: [sudo, -n]}}",
                quoted(interface)
            )
        };
        let mut text = String::new();
        if !self.pooled.is_empty() {
            let entry = |name: &String| {
                format!("\n        {}: pool_mode=transaction auth_user={POOLER_USER}", quoted(name))
            };
            text += &format!(
                "  - name: pooler\n    nodes: [{}]\n    {}\n    pgbouncer:\n      \
                 file: /etc/pgbouncer/quorate/databases.ini\n      access_rules: pg_hba\n      reset_sessions: true\n      \
                 verify_server: true\n      databases:{}\n",
                joined(servers.iter().map(|node| quoted(&node.name)), ", "),
                client("127.0.0.1:6432"),
                String::from_iter(self.pooled.iter().map(entry)),
            );
            text.extend(self.pooler_ip.iter().map(|own| format!("      ip: {}\n", ip(own))));
        }
        if let Some(own @ (address, _)) = &self.virtual_ip {
            let port = servers.first().and_then(|node| node.address.port).unwrap_or(POSTGRES_PORT);
            text += &format!(
                "  - name: address\n    {}\n    virtual_ip: {}\n",
                client(&format!("{address}:{port}")),
                ip(own),
            );
        }
        if !text.is_empty() {
            text.insert_str(0, "routes:\n");
        }
        if let Some(backups) = &self.backups {
            let stanza = quoted(backups.stanza.as_ref().unwrap_or(&deployment.cluster));
            text += &format!("backup: {{stanza: {stanza}, config: {BACKUP_CONFIG}}}\n");
        }
        text
    }

    /// Adds what the data nodes and the planes need.
    pub(super) fn add(
        &self,
        deployment: &Deployment,
        files: &mut FileSet,
    ) -> Result<(), SetupError> {
        let password = bundle::password()? + "\n";
        let nodes = deployment.nodes.iter().zip(deployment.node_directories());
        for (_, directory) in nodes.filter(|(node, _)| node.server.is_some()) {
            if !self.pooled.is_empty() {
                files.add_secret(directory.join(POOLER_PASSWORD), &password);
            }
            if let Some(backups) = &self.backups {
                files.add_secret(directory.join(BACKUP_CONFIG), &backups.config);
            }
        }
        if let Some(backups) = &self.backups {
            for (directory, ..) in deployment.planes() {
                files.add(Path::new(&directory).join("schedules.yaml"), backups.schedules());
            }
        }
        Ok(())
    }
}
