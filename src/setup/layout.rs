//! What a new cluster has besides PostgreSQL servers and one plane, and the lines of configuration for it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_model::DatabaseKind;
use quorate_model::supervised::Tool;
use quorate_wire::address::Address;
use serde::Serialize;
use serde_json::{Value, json};

/// The default is a PostgreSQL cluster with one plane.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    pub engine: DatabaseKind,
    pub nodes: BTreeMap<String, NodeLayout>,
    /// `None` for one, if there is a standby.
    pub synchronous_standbys: Option<usize>,
    pub commits_alone: bool,
    pub lag_limits: Option<quorate_model::estimate::LagLimits>,
    /// The tool that runs the cluster now.
    pub source: Option<Tool>,
    /// The data and the configuration come from a backup, and not from a server on this host.
    pub is_from_backup: bool,
    /// The name that Sentinel clients ask for.
    pub master_name: Option<String>,
    pub redis_user: Option<String>,
    pub redis_password: Option<String>,
    pub sentinel_password: Option<String>,
    /// The planes after the first.
    pub more_planes: Vec<Address>,
    pub etcd: Vec<String>,
    /// The contents of etcd's TLS files, by their keys in `plane.yaml`.
    pub etcd_files: BTreeMap<&'static str, String>,
    pub production: crate::production::Production,
}

#[derive(Clone, Debug, Default)]
pub struct NodeLayout {
    pub redis: Option<RedisServer>,
    pub http_port: Option<u16>,
    pub sentinel_port: Option<u16>,
    pub is_non_voting: bool,
    pub replicate_from: Option<String>,
    pub priority: Option<i64>,
    pub plane_port: Option<u16>,
}

/// Serialises as the `redis` section of `agent.yaml`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RedisServer {
    #[serde(skip)]
    pub port: u16,
    pub data_dir: PathBuf,
    pub config_file: Option<PathBuf>,
    pub socket: Option<PathBuf>,
    pub tls: Option<Value>,
}

pub(super) const REDIS_PASSWORD: &str = "agent/redis.password";
pub(super) const SENTINEL_PASSWORD: &str = "agent/sentinel.password";

/// One line for each field that has a value. JSON is valid YAML, whatever it contains.
fn lines(indent: usize, fields: &Value) -> String {
    let given = fields.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    given.map(|(key, value)| format!("{:indent$}{key}: {value}\n", "")).collect()
}

impl NodeLayout {
    pub(super) fn cluster_lines(&self) -> String {
        lines(
            4,
            &json!({
                "redis_port": self.redis.as_ref().map(|redis| redis.port),
                "voting": self.is_non_voting.then_some(false),
                "replicate_from": self.replicate_from,
                "plane_port": self.plane_port,
                "priority": self.priority,
            }),
        )
    }
}

impl Layout {
    pub fn node(&self, name: &str) -> NodeLayout {
        self.nodes.get(name).cloned().unwrap_or_default()
    }

    /// The `redis` and `sentinel` sections of a node's `agent.yaml`.
    pub(super) fn redis_sections(&self, name: &str, address: &Address) -> String {
        let node = self.node(name);
        let mut text = String::new();
        if let Some(redis) = &node.redis {
            let password = self.redis_password.as_ref().map(|_| REDIS_PASSWORD);
            let login = json!({"user": self.redis_user, "password_file": password});
            text = format!(
                "redis:\n{}{}",
                lines(2, &serde_json::to_value(redis).unwrap_or_default()),
                lines(2, &login)
            );
        }
        if let Some(port) = node.sentinel_port {
            let section = json!({
                "listen": address.listen(port),
                "name": self.master_name,
                "password_file": self.sentinel_password.as_ref().map(|_| SENTINEL_PASSWORD),
                "tls": node.redis.and_then(|redis| redis.tls),
            });
            text += &format!("sentinel:\n{}", lines(2, &section));
        }
        text
    }

    /// The `store` section of the plane with this name.
    pub(super) fn store_section(&self, name: &str) -> String {
        if self.etcd.is_empty() {
            return String::new();
        }
        let mut section = json!({"name": name, "endpoints": self.etcd});
        self.etcd_files
            .keys()
            .for_each(|key| section[*key] = format!("plane/etcd-{key}.pem").into());
        format!("store:\n  etcd:\n{}", lines(4, &section))
    }
}
