//! The options of `quorate init` for Redis, for several planes, and for a cluster that another tool runs.

use std::path::{Path, PathBuf};

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_model::DatabaseKind;
use quorate_model::supervised::{Supervisor, Tool};
use quorate_setup::Deployment;
use quorate_setup::layout::RedisServer;
use quorate_supervised::{Client, Import};

#[derive(Debug, Args)]
pub(super) struct LayoutArguments {
    /// Read the cluster from Patroni's REST API, such as `http://db1:8008`.
    #[arg(long, value_name = "URL", help_heading = "Taking over", conflicts_with_all = ["node", "engine", "from_sentinel"])]
    from_patroni: Option<String>,
    /// Let an asynchronous cluster fail over automatically, within Patroni's `maximum_lag_on_failover` and 5 s.
    #[arg(long, help_heading = "Taking over", requires = "from_patroni", conflicts_with_all = ["node", "engine", "from_sentinel"])]
    accept_loss: bool,
    /// Read the cluster from a Sentinel. If it monitors several masters, name one with --cluster.
    #[arg(long, value_name = "HOST:PORT", help_heading = "Taking over", conflicts_with_all = ["node", "engine"])]
    from_sentinel: Option<String>,
    /// CA certificate (PEM) of Patroni or Sentinel. For Sentinel, this turns TLS on.
    #[arg(long, value_name = "FILE", help_heading = "Taking over")]
    ca: Option<PathBuf>,
    /// Client certificate (PEM) for Patroni or Sentinel.
    #[arg(long, value_name = "FILE", help_heading = "Taking over", requires = "key")]
    cert: Option<PathBuf>,
    /// Private key of that certificate (PEM).
    #[arg(long, value_name = "FILE", help_heading = "Taking over", requires = "cert")]
    key: Option<PathBuf>,
    /// What the nodes run; default: postgres.
    #[arg(long, help_heading = "Redis", value_parser = ["postgres", "redis", "postgres+redis"])]
    engine: Option<String>,
    /// Redis's port, unless --node gives it. Servers on one machine count upwards.
    #[arg(long, value_name = "PORT", help_heading = "Redis", default_value_t = 6379)]
    redis_port: u16,
    /// The port at which the agents answer Sentinel clients. Agents on one machine count upwards.
    #[arg(long, value_name = "PORT", help_heading = "Redis", default_value_t = 26379)]
    sentinel_port: u16,
    /// Redis's data directory, in which {node} stands for the node's name; default: /var/lib/redis.
    #[arg(long, value_name = "DIR", help_heading = "Redis")]
    redis_data_dir: Option<String>,
    /// Your redis.conf, in which {node} stands for the node's name.
    #[arg(long, value_name = "FILE", help_heading = "Redis")]
    redis_config: Option<String>,
    /// The ACL user that the agents connect as.
    #[arg(long, value_name = "USER", help_heading = "Redis")]
    redis_user: Option<String>,
    /// A file with Redis's password, to copy to every node.
    #[arg(long, value_name = "FILE", help_heading = "Redis")]
    redis_password_file: Option<PathBuf>,
    /// A file with the password that Sentinel clients send, to copy to every node.
    #[arg(long, value_name = "FILE", help_heading = "Redis")]
    sentinel_password_file: Option<PathBuf>,
    /// Client URLs of the etcd that the planes share, separated by commas.
    #[arg(
        long,
        value_name = "URL",
        help_heading = "Several planes",
        value_delimiter = ',',
        conflicts_with = "add_to"
    )]
    etcd: Vec<String>,
    /// etcd's CA certificate (PEM), to copy to every plane.
    #[arg(long, value_name = "FILE", help_heading = "Several planes", requires = "etcd")]
    etcd_ca: Option<PathBuf>,
    /// A client certificate (PEM) for etcd.
    #[arg(long, value_name = "FILE", help_heading = "Several planes", requires_all = ["etcd_ca", "etcd_key"])]
    etcd_cert: Option<PathBuf>,
    /// Private key of that certificate (PEM).
    #[arg(long, value_name = "FILE", help_heading = "Several planes", requires = "etcd_cert")]
    etcd_key: Option<PathBuf>,
}

impl LayoutArguments {
    /// The running cluster; one without nodes if no tool is named.
    pub(super) fn import(&self, cluster: Option<&String>) -> Result<Import> {
        let patroni = self.from_patroni.clone().map(|url| (Tool::Patroni, url));
        let Some((tool, endpoint)) =
            patroni.or(self.from_sentinel.clone().map(|address| (Tool::Sentinel, address)))
        else {
            let mut empty = Import::default();
            empty.layout.engine =
                serde_json::from_value(self.engine.as_deref().unwrap_or("postgres").into())?;
            return Ok(empty);
        };
        let supervisor = Supervisor {
            tool,
            endpoints: vec![endpoint],
            name: (tool == Tool::Sentinel).then(|| cluster.cloned().unwrap_or_default()),
            user: None,
            password_file: self.sentinel_password_file.clone(),
            redis_user: self.redis_user.clone(),
            redis_password_file: self.redis_password_file.clone(),
            ca: self.ca.clone(),
            cert: self.cert.clone(),
            key: self.key.clone(),
        };
        let read = async {
            Client::new(&config::supervisor::check(Path::new(""), supervisor)?, None)?
                .import()
                .await
        };
        let found = crate::runtime()?.block_on(read).map_err(|why| eyre!(why))?;
        Ok(found.accepting_loss(self.accept_loss))
    }

    /// Adds what the options say. The first `servers` nodes have a database.
    pub(super) fn complete(&self, deployment: &mut Deployment, servers: usize) -> Result<()> {
        let (is_local, layout) = (deployment.is_local(), &mut deployment.layout);
        let read = |file: &Option<PathBuf>| file.as_deref().map(config::read_text).transpose();
        (layout.redis_password, layout.sentinel_password) =
            (read(&self.redis_password_file)?, read(&self.sentinel_password_file)?);
        (layout.redis_user, layout.etcd) = (self.redis_user.clone(), self.etcd.clone());
        for (key, file) in
            [("ca", &self.etcd_ca), ("cert", &self.etcd_cert), ("key", &self.etcd_key)]
        {
            layout.etcd_files.extend(read(file)?.map(|text| (key, text)));
        }
        for (index, node) in (0..).zip(&deployment.nodes).filter(|_| layout.engine.has_redis()) {
            let own = layout.nodes.entry(node.name.clone()).or_default();
            let offset = if is_local { index } else { 0 };
            own.sentinel_port.get_or_insert(self.sentinel_port.saturating_add(offset));
            let path = |given: &Option<String>| {
                given
                    .as_ref()
                    .map(|path| config::whole(Path::new(&path.replace("{node}", &node.name))))
            };
            if usize::from(index) < servers {
                let port = node.address.port.filter(|_| layout.engine == DatabaseKind::Redis);
                own.redis.get_or_insert(RedisServer {
                    port: port.unwrap_or(self.redis_port.saturating_add(offset)),
                    data_dir: path(&self.redis_data_dir)
                        .unwrap_or(if is_local { "redis" } else { "/var/lib/redis" }.into()),
                    config_file: path(&self.redis_config),
                    ..RedisServer::default()
                });
            }
        }
        Ok(())
    }
}
