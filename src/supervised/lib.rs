//! Clients for the tools that run a supervised cluster: Patroni, Redis Sentinel, Redis Cluster
//! and etcd. `postgres` asks the servers themselves.
//!
//! A [`Client`] turns a tool's answers into one `Observation`, and asks the tool for a switchover
//! after a new observation has confirmed the plan. It decides nothing else: `engine::supervised`
//! judges the outcome. Observing changes nothing, and needs nothing on the cluster's hosts.

mod etcd;
mod http;
mod import;
mod observer;
mod patroni;
mod postgres;
mod redis_cluster;
mod sentinel;
mod sentinel_switchover;

pub use import::Import;
pub use observer::Observer;
pub use postgres::{Logins, Servers};

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_config::secret::Secret;
use quorate_model::NodeId;
use quorate_model::plan::Plan;
use quorate_model::queried::QueriedServers;
use quorate_model::state::Verdict;
use quorate_model::supervised::{Attempt, Observation, Server, Setting, Supervisor, Tool};
use quorate_model::topology::Cluster;
use secrecy::SecretString;

/// How often a cluster is polled.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The most members or Sentinels that are asked.
const ASKED_MAX: usize = 64;

enum Api {
    Postgres(Arc<Servers>),
    /// With the connections to its members, if there is a login.
    Patroni(patroni::Patroni, Option<Arc<Servers>>),
    Sentinel(sentinel::Sentinels),
    Etcd(etcd::Etcd),
    RedisCluster(redis_cluster::RedisCluster),
}

/// The connection to one supervised cluster.
pub struct Client {
    api: Api,
    /// The declared names by address, for servers that their tool has no names for.
    names: Vec<(String, NodeId)>,
}

fn password(file: Option<&PathBuf>) -> Result<Option<SecretString>, String> {
    file.and_then(|file| quorate_os::secrets::read_local(&Secret::File(file.clone()))).transpose()
}

/// Runs the futures concurrently, and returns their results in order.
async fn all<T>(futures: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
    futures_util::future::join_all(futures.into_iter().take(ASKED_MAX)).await
}

/// Marks a Redis master that is otherwise healthy, if it runs out of memory.
fn check_memory(server: &mut Server, info: Option<&quorate_wire::redis::Info>) {
    let fullness = info.and_then(|info| info.fullness());
    let (state, why) = match fullness.filter(|_| server.verdict == Verdict::Healthy) {
        Some(100..) => (Server::AT_MAXMEMORY, "it has reached its maxmemory, and refuses writes"),
        Some(90..) => (Server::NEAR_MAXMEMORY, "it is near its maxmemory, and cannot evict"),
        _ => return,
    };
    server.state = state.into();
    server.mark(Verdict::Degraded, why);
}

impl Client {
    /// Reads the passwords and certificates. It does not connect yet.
    ///
    /// # Errors
    /// A message, if a file cannot be used.
    pub fn new(supervisor: &Supervisor, cluster: Option<&Cluster>) -> Result<Self, String> {
        Self::with_logins(supervisor, cluster, None)
    }

    /// The same, with logins to PostgreSQL that may contain passwords.
    fn with_logins(
        supervisor: &Supervisor,
        cluster: Option<&Cluster>,
        logins: Option<Logins>,
    ) -> Result<Self, String> {
        let unnamed = cluster.filter(|_| !matches!(supervisor.tool, Tool::Patroni | Tool::Etcd));
        let names = Vec::from_iter(unnamed.iter().flat_map(|cluster| {
            cluster
                .nodes
                .iter()
                .map(|node| (node.address_for(cluster.engine), node.node_id.clone()))
        }));
        let servers = |logins| Arc::new(Servers::new(logins, &names));
        let api = match supervisor.tool {
            Tool::Postgres => {
                Api::Postgres(servers(logins.map_or_else(|| Logins::of(supervisor), Ok)?))
            }
            Tool::Patroni => Api::Patroni(
                patroni::Patroni::new(http::Http::new(supervisor)?),
                logins.map(servers),
            ),
            Tool::RedisCluster => {
                let declared = names.iter().map(|(address, _)| address.clone());
                Api::RedisCluster(redis_cluster::RedisCluster::new(supervisor)?.knowing(declared))
            }
            Tool::Etcd => Api::Etcd(etcd::Etcd::new(http::Http::new(supervisor)?)),
            Tool::Sentinel => Api::Sentinel(sentinel::Sentinels::new(supervisor)?),
        };
        Ok(Self { api, names })
    }

    fn servers(&self) -> Option<&Arc<Servers>> {
        match &self.api {
            Api::Postgres(servers) | Api::Patroni(_, Some(servers)) => Some(servers),
            _ => None,
        }
    }

    /// What SQL showed in the last poll.
    pub fn queried(&self) -> QueriedServers {
        self.servers().map(|servers| servers.queried()).unwrap_or_default()
    }

    /// Polls the cluster.
    ///
    /// # Errors
    /// A message, if the tool is unreachable, refuses the login or is not what it should be.
    pub async fn observe(&self) -> Result<Observation, String> {
        let mut observation = match &self.api {
            Api::Postgres(servers) => return Ok(servers.observe().await),
            Api::Patroni(patroni, servers) => {
                let observation = patroni.observe().await?;
                if let Some(servers) = servers {
                    servers.follow(&observation).await;
                }
                observation
            }
            Api::Sentinel(sentinels) => sentinels.observe().await?,
            Api::RedisCluster(cluster) => cluster.observe().await?,
            Api::Etcd(etcd) => etcd.observe().await?,
        };
        let servers = observation.servers.iter_mut().map(|server| &mut server.node);
        for node in servers.chain(&mut observation.leader) {
            if let Some((_, name)) = self.names.iter().find(|(address, _)| address == node.as_str())
            {
                node.clone_from(name);
            }
        }
        Ok(observation)
    }

    /// Describes the cluster for `quorate init`.
    pub async fn import(self) -> Result<Import, String> {
        match self.api {
            Api::Patroni(patroni, _) => patroni.import().await,
            Api::Sentinel(sentinels) => sentinels.import().await,
            _ => Err("only Patroni and Sentinel can be imported".into()),
        }
    }

    /// The leader and the plan's target, if a new poll finds the cluster as the plan expects it.
    async fn recheck(&self, plan: &Plan) -> Result<(Server, Server, Observation), String> {
        let now = self.observe().await?;
        let to = now
            .server(&plan.to.node)
            .ok_or_else(|| format!("{} is no longer a member", plan.to.node))?;
        let is_same = plan.supervised.as_ref().is_some_and(|then| then.identity == now.identity);
        let from =
            now.leading().filter(|_| is_same).ok_or("the leader or the members have changed")?;
        match now.obstacles.iter().chain(&to.obstacles).next() {
            Some(obstacle) => Err(obstacle.clone()),
            None if to.verdict != Verdict::Healthy => Err(format!("{}: {}", to.node, to.why)),
            None => Ok((from.clone(), to.clone(), now.clone())),
        }
    }

    /// Checks the plan against the cluster, and asks the tool once.
    pub async fn switch_over(&self, plan: &Plan) -> Attempt {
        let (from, to, now) = match self.recheck(plan).await {
            Ok(found) => found,
            Err(why) => return Attempt::Refused(format!("nothing was started: {why}")),
        };
        match &self.api {
            Api::Patroni(patroni, _) => patroni.switch_over(&from, &to).await,
            Api::RedisCluster(_) | Api::Postgres(_) => {
                Attempt::Refused("this cluster is only observed".into())
            }
            Api::Etcd(etcd) => etcd.transfer(&from, &to).await,
            Api::Sentinel(sentinels) => {
                let restore = now.preconditions(&to.node).restore;
                sentinels
                    .switch_over((&from, &to), &restore, async || {
                        self.recheck(plan).await.map(drop)
                    })
                    .await
            }
        }
    }

    /// Restores the settings of a switchover whose end was not seen.
    ///
    /// # Errors
    /// A message, if a server still has a temporary setting.
    pub async fn restore(&self, settings: &[Setting]) -> Result<(), String> {
        match &self.api {
            Api::Sentinel(sentinels) => sentinels.restore(settings).await,
            _ => Ok(()),
        }
    }
}
