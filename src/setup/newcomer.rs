//! A host that joins an existing cluster, as a new node or in place of a lost host.

use std::path::{Path, PathBuf};

use quorate_config as config;
use quorate_config::agent::{PostgresConfig, with_version};
use quorate_config::sources::Texts;
use quorate_config::yaml::quoted;
use quorate_config::{AgentConfig, read_text, staleness};
use quorate_model::revision::FILES;
use quorate_model::topology::{Cluster, Node, Role};
use quorate_wire::address::Address;
use serde_json::{Value, json};

use crate::edit::{edited, push};
use crate::pki::{CERTIFICATE_DAYS, Kind, Pki};
use crate::planes::{self, NodePlane};
use crate::{FileSet, SetupError, bundle};

/// The keys of a node with a database that a witness takes over, in `cluster.yaml`.
const WITNESS_KEYS: [&str; 4] = ["node_id", "role", "region", "agent_port"];
/// Those that it does not, in `agent.yaml`.
const DATABASE_KEYS: [&str; 6] =
    ["resource", "postgres", "redis", "sentinel", "passwords", "allow_settings"];

pub struct Newcomer {
    /// The directory that `init` wrote.
    pub root: PathBuf,
    pub name: String,
    pub address: Address,
    pub region: Option<String>,
    /// The node whose entry and directory are copied; itself if it exists.
    pub like: Node,
    pub is_witness: bool,
    /// The port of the plane that its host is to run.
    pub plane_port: Option<u16>,
}

impl Newcomer {
    pub fn directory(&self) -> PathBuf {
        self.root.join("nodes").join(&self.name)
    }

    /// Whether it is a witness that is modelled on a node with a database.
    fn drops_database(&self) -> bool {
        self.is_witness && self.like.role != Role::Witness
    }

    fn edit_nodes(&self, nodes: &mut Value) {
        let find = |nodes: &Value, name: &str| {
            nodes.as_array()?.iter().position(|node| node["node_id"] == name)
        };
        if find(nodes, &self.name).is_none()
            && let Some(like) = find(nodes, self.like.node_id.as_str())
        {
            let mut entry = nodes[like].clone();
            entry["node_id"] = json!(self.name);
            entry["role"] = json!(if self.is_witness { "witness" } else { "secondary" });
            if let Some(keys) = entry.as_object_mut() {
                keys.remove("plane_port");
                keys.retain(|key, _| !self.drops_database() || WITNESS_KEYS.contains(&&**key));
            }
            push(nodes, entry);
        }
        let Some(entry) = find(nodes, &self.name).map(|own| &mut nodes[own]) else { return };
        entry["hostname"] = json!(self.address.host);
        self.plane_port.inspect(|port| entry["plane_port"] = json!(port));
        if let Some(region) = &self.region {
            entry["region"] = json!(region);
        }
    }

    /// Gives a new node the PgBouncer of its model. Without that, it would refuse those clients as the primary.
    fn edit_routes(&self, routes: &mut Value) {
        let like = json!(self.like.node_id);
        for route in routes.as_array_mut().into_iter().flatten().filter(|_| !self.is_witness) {
            let has_like = route["nodes"].as_array().is_some_and(|nodes| nodes.contains(&like));
            if has_like && route.get("pgbouncer").is_some() {
                push(&mut route["nodes"], json!(self.name));
            }
        }
    }

    /// One of the shared files, with this node.
    pub fn added_to(&self, path: &Path, text: &str) -> Result<String, SetupError> {
        Kind::Node.check_name(&self.name)?;
        if path.ends_with("cluster.yaml") {
            let text = edited(path, text, "nodes", |nodes| self.edit_nodes(nodes))?;
            let add = |regions: &mut Value| {
                self.region.iter().for_each(|region| push(regions, json!(region)))
            };
            let text = edited(path, &text, "regions", add)?;
            return edited(path, &text, "routes", |routes| self.edit_routes(routes));
        } else if !path.ends_with("allowlist.yaml") || self.like.node_id.as_str() == self.name {
            return Ok(text.into());
        }
        edited(path, text, "identities", |all| {
            push(all, json!({"name": self.name, "roles": ["node"]}))
        })
    }

    /// Writes the node's directory with these shared files. One that exists keeps a current certificate, so this
    /// can be repeated. `local` is an agent of the cluster on this host, which has today's passwords and settings.
    pub fn write(
        &self,
        pki: &Pki,
        (cluster, shared): (&Cluster, &Texts),
        local: Option<&AgentConfig>,
    ) -> Result<(), SetupError> {
        let own = self.directory();
        let like = self.root.join("nodes").join(self.like.node_id.as_str());
        for service in ["agent", "plane"].map(|service| own.join(service)) {
            let held = pki.entry(&service.join("cert.pem"));
            if held.is_ok_and(|held| held.state != "valid" || held.is_replaced) {
                for file in ["ca.pem", "key.pem", "cert.pem"] {
                    // One that remains is reported when its successor is written.
                    let _ = std::fs::remove_file(service.join(file));
                }
            }
        }
        let mut set = FileSet::default();
        if !own.join("agent.yaml").exists() {
            let text = read_text(&like.join("agent.yaml"))?;
            let text = if self.drops_database() { without_database(&text) } else { text };
            let postgres = local.and_then(|local| local.postgres.as_ref());
            let text = postgres.map_or(text.clone(), |local| with_moved_paths(&text, local));
            let renamed = text.lines().map(|line| match line.starts_with("node_id:") {
                true => format!("node_id: {}\n", quoted(&self.name)),
                false => format!("{line}\n"),
            });
            let own_names = ["agent.yaml", "agent/ca.pem", "agent/cert.pem", "agent/key.pem"];
            let of_plane = planes::files_in(&like);
            for name in quorate_os::files::files_below(&like) {
                if own_names.iter().chain(&FILES).all(|other| name != **other)
                    && !of_plane.contains(&name)
                    && !self.drops_database()
                {
                    set.add_secret(name.clone(), bundle::read(&like.join(name))?);
                }
            }
            set.add("agent.yaml".into(), String::from_iter(renamed));
        }
        if !own.join("agent/cert.pem").exists() {
            pki.issue_in(
                Some(cluster.cluster_id.as_str()),
                (&self.name, Kind::Node),
                CERTIFICATE_DAYS,
                &own.join("agent"),
            )?;
        }
        set.add("agent/ca.pem".into(), pki.authority.pem());
        self.add_plane(pki, cluster, &mut set)?;
        set.remove_existing(&own);
        set.write(&own)?;
        let mut current = FileSet::default();
        for name in FILES {
            let _ = std::fs::remove_file(own.join(name));
            shared.get(name).inspect(|text| current.add(name.into(), &***text));
        }
        for (name, text) in local
            .filter(|_| !self.is_witness)
            .map(|local| current_files(local, &own))
            .unwrap_or_default()
        {
            current.add_secret(name, text);
        }
        current.remove_existing(&own);
        pki.entry(&own.join("agent/cert.pem"))?;
        current.write(&own)
    }

    /// Adds its plane and its etcd member, if it has them. A new plane gets another one's configuration.
    fn add_plane(&self, pki: &Pki, cluster: &Cluster, set: &mut FileSet) -> Result<(), SetupError> {
        let Some((node, port)) =
            cluster.plane_nodes().find(|(node, _)| node.node_id.as_str() == self.name)
        else {
            return Ok(());
        };
        let own = self.directory();
        let plane = NodePlane { cluster, node, port, directory: PathBuf::new() };
        let others = cluster.plane_nodes().map(|(node, _)| node.node_id.as_str());
        let like = [&*self.name]
            .into_iter()
            .chain(others)
            .find(|name| own.with_file_name(name).join("plane.yaml").exists());
        let text = match like.map(|name| own.with_file_name(name)) {
            Some(like) => {
                let made = [
                    "plane.yaml",
                    config::member::FILE,
                    "plane/etcd",
                    "plane/ca.pem",
                    "plane/cert.pem",
                    "plane/key.pem",
                ];
                for name in planes::files_in(&like) {
                    if like != own && !made.iter().any(|made| name.starts_with(made)) {
                        set.add_secret(name.clone(), bundle::read(&like.join(name))?);
                    }
                }
                let file = like.join("plane.yaml");
                edited(&file, &read_text(&file)?, "store", |store| {
                    _ = store.pointer_mut("/etcd/name").map(|name| *name = json!(self.name))
                })?
            }
            None => plane.plane_yaml(),
        };
        let placed = text.lines().map(|line| match line.split_once(':') {
            Some(("host", _)) => format!("host: {}\n", quoted(&node.hostname)),
            Some(("region", _)) => format!("region: {}\n", quoted(&node.region)),
            _ => format!("{line}\n"),
        });
        set.add("plane.yaml".into(), String::from_iter(placed));
        if !own.join("plane/cert.pem").exists() {
            pki.issue("plane", Kind::Plane, CERTIFICATE_DAYS, &own.join("plane"))?;
        }
        set.add("plane/ca.pem".into(), pki.authority.pem());
        plane.add_member(set, &pki.etcd_authority()?, false)
    }

    /// Adds the node to `shared`, so that the next revision keeps it, and to the users' files.
    pub fn record(&self, cluster: &Cluster) -> Result<(), SetupError> {
        let edit = |path: &Path, text: &str| self.added_to(path, text);
        record(&self.root, cluster, (&self.name, self.plane_port.is_some()), edit)
    }
}

/// Records a node's arrival or departure below `root`: `edit` changes each file in `shared`, and the users'
/// files get the addresses of `cluster`.
pub fn record(
    root: &Path,
    cluster: &Cluster,
    (name, has_plane): (&str, bool),
    edit: impl Fn(&Path, &str) -> Result<String, SetupError>,
) -> Result<(), SetupError> {
    // Otherwise this edit would make the directory look up to date.
    let marker = root.join("shared").join(staleness::MARKER);
    if root.join("shared").exists() && !marker.exists() {
        let mut first = crate::FileSet::default();
        first.add(staleness::MARKER.into(), staleness::FIRST);
        first.write(&root.join("shared"))?;
    }
    for path in FILES.map(|name| root.join("shared").join(name)).iter().filter(|path| path.exists())
    {
        quorate_os::files::replace(path, &edit(path, &read_text(path)?)?)?;
    }
    let users = root.join("users").read_dir().into_iter().flatten().flatten();
    let paths = users
        .map(|user| user.path().join("identity.yaml"))
        .chain([root.join("authority/addresses.yaml")]);
    let update = |agents: &mut Value| {
        _ = agents.as_object_mut().map(|agents| match cluster.node(&name.into()) {
            Some(node) => agents.insert(name.into(), json!(node.agent_address)),
            None => agents.remove(name),
        });
    };
    for path in paths.filter(|path| path.exists()) {
        let mut text = edited(&path, &read_text(&path)?, "agents", update)?;
        if has_plane {
            text = edited(&path, &text, "plane", |all| *all = json!(cluster.plane_addresses()))?;
        }
        quorate_os::files::replace(&path, &text)?;
    }
    Ok(())
}

/// An `agent.yaml` with the paths to which a major upgrade has moved this host's directories.
fn with_moved_paths(text: &str, local: &PostgresConfig) -> String {
    let version = |file: &Path| file.ancestors().nth(2)?.file_name()?.to_str()?.parse::<u32>().ok();
    let (Some(named), Some(file)) = (&local.config_file, local.current_config_file()) else {
        return text.into();
    };
    let Some(major) = version(&file).filter(|_| file != *named) else { return text.into() };
    // Data on a volume of its own stays where it is.
    let data = with_version(&local.data_dir, major).filter(|_| local.data_dir.is_symlink());
    let programs = local.bin_dir.as_ref().and_then(|own| Some((own, with_version(own, major)?)));
    let moves = [Some((named, file)), data.map(|data| (&local.data_dir, data)), programs];
    moves.into_iter().flatten().fold(text.into(), |text, (old, new)| {
        text.replace(&*old.to_string_lossy(), &new.to_string_lossy())
    })
}

/// An `agent.yaml` for a witness.
fn without_database(text: &str) -> String {
    let mut is_kept = true;
    let kept = text.lines().filter(|line| {
        if line.starts_with(char::is_alphabetic) {
            is_kept = !DATABASE_KEYS.contains(&line.split(':').next().unwrap_or_default().trim());
        }
        is_kept
    });
    kept.chain(["resource: none"]).flat_map(|line| [line, "\n"]).collect()
}

/// The servers' configuration on this host, and its versions of the passwords in `directory`.
fn current_files(local: &AgentConfig, directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let postgres = local.postgres.as_ref().and_then(|own| own.current_config_file());
    let mut found = bundle::server_files(
        postgres.as_deref(),
        local.redis.as_ref().and_then(|own| own.config_file.as_deref()),
    );
    let is_password = |name: &PathBuf| {
        name.starts_with("agent") && name.extension().is_none_or(|end| end != "pem")
    };
    for name in quorate_os::files::files_below(directory).into_iter().filter(is_password) {
        let file = config::whole(local.sources.path("agent.yaml")).with_file_name(&name);
        found.extend(
            quorate_os::files::as_owner_of(&file, || std::fs::read(&file))
                .ok()
                .map(|text| (name, text)),
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_enrolled_after_an_upgrade_gets_the_paths_that_have_moved() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let yaml = |data: u32, rest: u32| {
            let root = root.display();
            format!(
                "data_dir: {root}/lib/{data}/main\nconfig_file: {root}/etc/{rest}/main/postgresql.conf\n\
                 bin_dir: /usr/lib/postgresql/{rest}/bin\n"
            )
        };
        let local = PostgresConfig {
            data_dir: root.join("lib/15/main"),
            config_file: Some(root.join("etc/15/main/postgresql.conf")),
            bin_dir: Some("/usr/lib/postgresql/15/bin".into()),
            ..config::agent::PostgresConfig::sample()
        };
        assert_eq!(with_moved_paths(&yaml(15, 15), &local), yaml(15, 15));
        std::fs::create_dir_all(root.join("etc/17/main")).unwrap();
        std::fs::write(root.join("etc/17/main").join(config::agent::MOVED_MARKER), "").unwrap();
        assert_eq!(with_moved_paths(&yaml(15, 15), &local), yaml(15, 17));
        std::fs::create_dir_all(root.join("lib/15")).unwrap();
        std::os::unix::fs::symlink(root.join("lib/17/main"), &local.data_dir).unwrap();
        assert_eq!(with_moved_paths(&yaml(15, 15), &local), yaml(17, 17));
    }
}
