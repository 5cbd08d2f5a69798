//! Patroni and Sentinel in a lab: their files, and their start. Each takes the place of a node's
//! agent. Their traffic does not pass through the lab's proxy.

use std::path::Path;
use std::process::Stdio;

use quorate_model::supervised::Tool;
use quorate_pgdata::programs::Programs;
use quorate_setup::FileSet;

use crate::cluster::{Lab, LabError, io};
use crate::engine::{program, redis_program};
use crate::layout::Options;
use crate::ports::Ports;
use crate::process;

/// The `supervisor` section of the lab's `cluster.yaml`.
pub(super) fn section(tool: Tool, id: &str, ports: &Ports) -> String {
    let list = |scheme: &str, ports: &mut dyn Iterator<Item = &u16>| {
        ports.map(|port| format!("\"{scheme}127.0.0.1:{port}\"")).collect::<Vec<_>>().join(", ")
    };
    match tool {
        Tool::Sentinel => format!(
            "supervisor: {{tool: sentinel, name: {id}, endpoints: [{}]}}\n",
            list("", &mut ports.sentinel.values())
        ),
        _ => format!(
            "supervisor: {{tool: patroni, endpoints: [{}]}}\n",
            list("http://", &mut ports.http.values())
        ),
    }
}

/// The fastest settings that Patroni 4 permits.
fn patroni_file(
    dir: &Path,
    options: &Options,
    node: &str,
    ports: &Ports,
) -> Result<String, LabError> {
    let programs =
        Programs::find(options.postgres.as_deref()).map_err(|e| LabError(e.to_string()))?;
    let (api, postgres) =
        (format!("127.0.0.1:{}", ports.http[node]), format!("127.0.0.1:{}", ports.postgres[node]));
    let (home, etcd) = (dir.join(node), dir.join("etcd"));
    let file = serde_json::json!({
        "scope": "lab",
        "name": node,
        "restapi": {"listen": api, "connect_address": api},
        "etcd3": {
            "host": format!("127.0.0.1:{}", ports.etcd.unwrap_or_default().0), "protocol": "https",
            "cacert": etcd.join("ca.pem"), "cert": etcd.join("cert.pem"), "key": etcd.join("key.pem"),
        },
        "bootstrap": {
            "dcs": {
                "ttl": 20, "loop_wait": 1, "retry_timeout": 3, "primary_start_timeout": 0,
                "synchronous_mode": options.synchronous_standbys > 0,
                "postgresql": {"use_pg_rewind": true, "parameters": {"shared_buffers": "32MB"}},
            },
            "initdb": ["no-sync", {"auth": "trust"}],
        },
        "postgresql": {
            "listen": postgres, "connect_address": postgres,
            "data_dir": home.join("data"), "bin_dir": programs.path("postgres").parent(), "pgpass": home.join("pgpass"),
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "postgres"}},
            "parameters": {"unix_socket_directories": home},
            "basebackup": {"checkpoint": "fast"},
        },
        "watchdog": {"mode": "off"},
    });
    Ok(format!("{file:#}\n"))
}

/// Adds each node's files.
pub(super) fn add_files(
    files: &mut FileSet,
    (dir, tool): (&Path, Tool),
    options: &Options,
    ports: &Ports,
) -> Result<(), LabError> {
    let first = ports.redis.values().next().copied().unwrap_or_default();
    for node in ports.agent.keys() {
        let home = Path::new(node);
        if tool == Tool::Patroni {
            files.add(home.join("patroni.yaml"), patroni_file(dir, options, node, ports)?);
            continue;
        }
        // The lab recognises its processes by the paths in their command lines.
        let common = |name: &str, port: u16| {
            format!(
                "bind 127.0.0.1\nport {port}\ndir {:?}\nset-proc-title no\n",
                dir.join(node).join(name)
            )
        };
        let port = ports.redis[node];
        let upstream =
            if port == first { String::new() } else { format!("replicaof 127.0.0.1 {first}\n") };
        files.add(
            home.join("redis/redis.conf"),
            format!("{}repl-diskless-sync-delay 0\n{upstream}", common("redis", port)),
        );
        let monitor = format!(
            "sentinel monitor lab 127.0.0.1 {first} {}\nsentinel down-after-milliseconds lab 1000\nsentinel failover-timeout lab 3000\n",
            options.nodes / 2 + 1
        );
        files.add(
            home.join("sentinel/sentinel.conf"),
            common("sentinel", ports.sentinel[node]) + &monitor,
        );
    }
    Ok(())
}

impl Lab {
    fn start_program(
        &self,
        program: &Path,
        node: &str,
        (file, flag): (&str, Option<&str>),
    ) -> Result<u32, LabError> {
        let file = self.dir().join(node).join(file);
        let (path, log) = (file.display().to_string(), file.with_extension("log"));
        let arguments: Vec<&str> = std::iter::once(&*path).chain(flag).collect();
        process::start(program, &arguments, self.state.user.as_ref(), Stdio::null(), &log, &[])
            .map_err(io(program.display()))
    }

    /// Starts a node's Redis, which no agent does under Sentinel, unless it is running.
    pub(super) fn start_supervised_redis(&self, node: &str) -> Result<(), LabError> {
        if self.redis_pid(node).is_none() {
            let pid = self.start_program(&redis_program()?, node, ("redis/redis.conf", None))?;
            crate::planes::wait_listening(pid, self.state.ports.redis[node]);
        }
        Ok(())
    }

    /// Starts a node's Patroni or Sentinel, and returns its pid.
    pub(super) fn start_supervisor(&self, tool: Tool, node: &str) -> Result<u32, LabError> {
        match tool {
            Tool::Sentinel => self.start_program(
                &redis_program()?,
                node,
                ("sentinel/sentinel.conf", Some("--sentinel")),
            ),
            _ => self.start_program(
                &program("patroni", "patroni python3-etcd")?,
                node,
                ("patroni.yaml", None),
            ),
        }
    }
}
