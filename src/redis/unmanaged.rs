//! A Redis that no agent manages: before its adoption, and after its release.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_config::redis::RedisConfig;
use quorate_config::{AgentConfig, real};
use quorate_model::{DatabaseKind, NodeId};
use quorate_os as os;
use quorate_os::Process;
use quorate_wire::redis::{Connection, Error, Info, host_and_port};
use tokio::sync::watch;

use crate::poll::{SENTINEL_CHANNEL, explain};
use crate::{POLL_INTERVAL, lineage_file, login, server};

/// The local server, which is reached over TCP because it does not have the agent's socket.
#[derive(Clone, Debug)]
pub struct PlainRedis {
    pub config: RedisConfig,
    address: String,
    /// The configuration file that an agent writes.
    generated: PathBuf,
}

/// The result of one poll.
#[derive(Clone, Debug)]
pub struct Status {
    pub info: Info,
    pub process: Option<Process>,
    pub is_monitored: bool,
    /// The user's Unix socket, which the agent's replaces.
    pub socket: String,
    /// What has to change before the adoption.
    pub obstacles: Vec<String>,
}

impl PlainRedis {
    pub fn of(agent: &AgentConfig) -> Option<Self> {
        Some(Self {
            config: agent.redis.clone()?,
            generated: server::config_file(&agent.state_dir),
            address: agent.node.address_for(DatabaseKind::Redis),
        })
    }

    async fn connect(&self) -> Result<Connection, Error> {
        Connection::tcp(&self.address, &login(&self.config).map_err(Error::Refused)?).await
    }

    pub async fn status(&self) -> Result<Status, String> {
        let commands: [&[&str]; 3] = [
            &["INFO"],
            &["PUBSUB", "NUMSUB", SENTINEL_CHANNEL],
            &["CONFIG", "GET", "dir", "unixsocket"],
        ];
        let answers = async { self.connect().await?.pipeline(&commands).await };
        let (info, (_, sentinels), mut settings): (
            String,
            (String, u64),
            BTreeMap<String, String>,
        ) = answers.await.map_err(|error| explain(&error))?;
        let info = Info::parse(&info);
        let mut obstacles = vec![];
        let directory = settings.remove("dir").unwrap_or_default();
        let file = info.text("config_file");
        if sentinels > 0 {
            obstacles.push(
                "Sentinel monitors this server; hint: stop and disable every Sentinel".into(),
            );
        }
        if real(Path::new(&directory)) != real(&self.config.data_dir) {
            obstacles.push(format!(
                "Redis keeps its data in {directory}; hint: set redis.data_dir to that"
            ));
        }
        if file.is_empty() {
            obstacles.push(
                "Redis runs without a configuration file, so a restart would lose its \
                 settings; hint: start it with one"
                    .into(),
            );
        } else if real(Path::new(file)) == real(&self.generated) {
            obstacles.push(
                "Redis has not restarted since its release; hint: run SHUTDOWN SAVE, and \
                 start its service"
                    .into(),
            );
        } else if self.config.config_file.as_deref().map(real) != Some(real(Path::new(file))) {
            obstacles.push(format!(
                "Redis was started with {file}; hint: set redis.config_file to that"
            ));
        } else if let Err(error) = std::fs::File::open(file) {
            obstacles.push(format!("cannot read {file}: {error}"));
        }
        let process = info.number("process_id").and_then(|pid| Process::of(pid.try_into().ok()?));
        // Debian's unit has PrivateUsers, which hides the working directory even from the same user.
        let is_own = |&Process { pid, .. }: &Process| {
            os::processes::folder(pid).read_link().is_ok()
                || os::processes::is_named(pid, &["redis-server", "valkey-server"])
                    && os::pid(pid)
                        .is_some_and(|pid| rustix::process::test_kill_process(pid).is_ok())
        };
        match process.filter(is_own) {
            Some(process) => obstacles.extend(os::managers::restarting_unit(process.pid).await),
            None => obstacles.push(
                "Redis runs as another user, or in a container; hint: run the agent beside \
                 it, as the same user"
                    .into(),
            ),
        }
        // The agent waits until the directory is unused, and later kills whatever runs in it.
        let directories = os::FolderId::of(&self.config.data_dir).ok().into_iter().collect();
        let is_sentinel = |pid: &u32| {
            ["[sentinel]", "--sentinel"]
                .iter()
                .any(|word| os::processes::command_of(*pid).contains(word))
        };
        if sentinels == 0 && os::processes_in(&directories).iter().any(is_sentinel) {
            obstacles.push(format!(
                "a Sentinel runs in {directory}; hint: stop it, or give it another dir"
            ));
        }
        let socket = settings.remove("unixsocket").unwrap_or_default();
        Ok(Status { info, process, is_monitored: sentinels > 0, socket, obstacles })
    }

    /// Polls the server until the receiver is dropped.
    pub fn watch(self) -> watch::Receiver<Result<Status, String>> {
        let (found, status) = watch::channel(Err("Redis has not been checked yet".into()));
        os::tasks::spawn(async move {
            while found.send(self.status().await).is_ok() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        status
    }

    /// Saves the settings and the data, and waits until the server has exited. Without the settings,
    /// the next start might load another file than the one that has the data.
    pub async fn stop(&self) -> Result<(), String> {
        let process = self.status().await?.process.ok_or("Redis does not run on this host")?;
        let mut connection = self.connect().await?;
        connection
            .call::<()>(&["CONFIG", "REWRITE"])
            .await
            .map_err(|error| format!("CONFIG REWRITE failed: {error}"))?;
        if let Err(Error::Refused(why)) = connection.call::<()>(&["SHUTDOWN", "SAVE"]).await {
            return Err(format!("SHUTDOWN SAVE failed: {why}"));
        }
        while process.still_runs() {
            let info = async { self.connect().await?.info().await }.await;
            let has_resumed = |info: Info| {
                info.number("process_id") == Some(process.pid.into())
                    && info.text("shutdown_in_milliseconds").is_empty()
            };
            if info.is_ok_and(has_resumed) {
                return Err("SHUTDOWN SAVE failed; see the server log".into());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(())
    }

    /// Makes the server's role outlast a restart by its own service, after its agent has stopped.
    /// Returns messages that describe what was done.
    pub async fn give_back(
        &self,
        agent: &AgentConfig,
        upstream: Option<&NodeId>,
    ) -> Result<Vec<String>, String> {
        let mut connection = Connection::unix(&self.config.socket, &login(&self.config)?).await?;
        let mut role = String::new();
        let directory = quorate_adapter::tls::directory(&agent.state_dir);
        let directory = directory.to_string_lossy();
        if self.config.tls.is_none() {
            // A build without TLS has no such setting.
            let _ = connection.call::<()>(&["CONFIG", "SET", "tls-replication", "no"]).await;
            crate::tls::withdraw(&mut connection, &agent.state_dir).await?;
            crate::tls::stop_requiring(&agent.state_dir)?;
        }
        if let Some(node) = upstream {
            let route = agent.routes.get(node).and_then(|route| host_and_port(&route.redis));
            let (host, port) =
                route.ok_or_else(|| format!("no address is configured for {node}"))?;
            connection.call::<()>(&["REPLICAOF", host, &port.to_string()]).await?;
            role = format!("replicaof {host} {port}\n");
        } else if !connection.info().await?.is_primary() {
            return Err("Redis is a replica, and its primary is unknown".into());
        }
        let mut done = vec![];
        let is_private = self.config.socket.starts_with(&agent.state_dir);
        for file in self.config.config_file.iter().chain([&self.generated]) {
            // `CONFIG REWRITE` also records the agent's socket, which the unit may not create.
            let socket = self.config.socket.to_string_lossy();
            let is_agents = |line: &&str, text: &str| match &*line
                .split_whitespace()
                .next()
                .unwrap_or_default()
                .to_lowercase()
            {
                "replicaof" | "slaveof" => true,
                "unixsocket" => *file != self.generated && is_private && line.contains(&*socket),
                "tls-replication" => self.config.tls.is_none(),
                "tls-port" | "tls-cert-file" | "tls-key-file" | "tls-ca-cert-file" => {
                    text.contains(&format!("{directory}/"))
                }
                _ => false,
            };
            let written = std::fs::read_to_string(file).and_then(|text| {
                let kept: String = text
                    .lines()
                    .filter(|line| !is_agents(line, &text))
                    .flat_map(|line| [line, "\n"])
                    .collect();
                // In place, because the directory may belong to root.
                std::fs::write(file, kept + &role)
            });
            written.map_err(|error| {
                format!("cannot record the server's role in {}: {error}", file.display())
            })?;
            done.push(format!(
                "{} now has {}",
                file.display(),
                if role.is_empty() { "no replicaof" } else { role.trim() }
            ));
        }
        // With this file, a later agent would take the server for its own.
        let lineage = lineage_file(&self.config);
        if lineage.exists() {
            std::fs::remove_file(&lineage)
                .map_err(|error| format!("{}: {error}", lineage.display()))?;
        }
        done.push(format!(
            "until it is restarted by its own service, Redis runs with the settings in {}: \
             restart it (SHUTDOWN SAVE) before you start a Sentinel",
            self.generated.display()
        ));
        Ok(done)
    }
}
