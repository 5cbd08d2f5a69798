//! PostgreSQL servers that are known only through SQL. Each has one connection, and is polled by a task of
//! its own, so that one which hangs does not delay the others. `group` puts the answers together.

mod connect;
mod group;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_config::conninfo::Conninfo;
use quorate_model::drift::Settings;
use quorate_model::inspection::{Inquiry, Inspection};
use quorate_model::queried::{Gap, Queried, QueriedServers};
use quorate_model::supervised::{Observation, Supervisor};
use quorate_model::{NodeId, Span};
use quorate_os as os;
use quorate_pgclient::remote::{Polled, Remote};
use quorate_wire::redis::host_and_port;

use crate::{ASKED_MAX, all};
use connect::{Cause, Failure, Target};
use group::{Group, Sighting};

/// How long a round waits for a server before it uses the previous answer.
const ROUND_MAX: Duration = Duration::from_millis(700);
/// A refused password is tried this seldom, because each attempt is logged.
const LOGIN_INTERVAL: Span = Span::secs(10);

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How to log in to each server of a group.
#[derive(Clone)]
pub struct Logins(Vec<Target>);

impl Logins {
    /// The endpoints of `supervisor`. Its other keys come before a service and the environment.
    pub(crate) fn of(supervisor: &Supervisor) -> Result<Self, String> {
        Self::with(supervisor, vec![])
    }

    /// The same with more options, which also come before those.
    pub fn with(
        supervisor: &Supervisor,
        mut defaults: Vec<(&'static str, Option<String>)>,
    ) -> Result<Self, String> {
        let Supervisor { endpoints, user, password_file, ca, cert, key, .. } = supervisor;
        let path = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string());
        defaults.extend([
            ("user", user.clone()),
            ("password", password_file.as_ref().map(|_| String::new())),
            ("sslmode", ca.as_ref().map(|_| "verify-full".into())),
            ("sslrootcert", path(ca)),
            ("sslcert", path(cert)),
            ("sslkey", path(key)),
        ]);
        let mut targets: Vec<Target> = vec![];
        for endpoint in endpoints {
            let mut options = Conninfo::parse(endpoint)?;
            for (key, value) in &defaults {
                value.iter().for_each(|value| options.default_to(key, value));
            }
            if ca.is_some()
                && matches!(options.get("sslmode"), Some("disable" | "allow" | "prefer"))
            {
                return Err(
                    "a CA was given, but this sslmode allows a connection without TLS".into()
                );
            }
            options.complete(&|name| std::env::var(name).ok())?;
            let target = |options| Target { options, password_file: password_file.clone() };
            targets.extend(options.each_host()?.into_iter().map(target));
        }
        match targets.len() {
            ..=ASKED_MAX => Ok(Self(targets)),
            _ => Err(format!("a group has at most {ASKED_MAX} servers")),
        }
    }

    /// A login for the servers that a tool will list.
    pub fn of_members(login: &str) -> Result<Self, String> {
        let mut options = Conninfo::parse(login)?;
        options.complete(&|name| std::env::var(name).ok())?;
        Ok(Self(vec![Target { options, password_file: None }]))
    }

    /// The options of other drivers that have no effect.
    pub fn ignored(&self) -> BTreeSet<&str> {
        self.0.iter().flat_map(|own| &own.options.ignored).map(String::as_str).collect()
    }

    /// Sets the password of this user.
    pub fn add_password(&mut self, user: &str, password: &str) {
        let lacks = |own: &&mut Target| own.user() == user && own.options.get("password").is_none();
        self.0.iter_mut().filter(lacks).for_each(|own| own.options.set("password", password));
    }

    /// One connection string for each server, without its password.
    pub fn endpoints(&self) -> Vec<String> {
        self.0.iter().map(|target| target.options.written(|key| key != "password")).collect()
    }

    /// The shortest names that tell the servers apart.
    fn names(&self) -> Vec<String> {
        let label = |target: &Target| match target.hostname() {
            host if host.parse::<std::net::IpAddr>().is_ok() => host.to_owned(),
            host => host.split('.').next().unwrap_or(host).to_owned(),
        };
        let forms: [&dyn Fn(&Target) -> String; 3] =
            [&label, &|target| target.hostname().into(), &Target::address];
        let name = |(index, target): (usize, &Target)| {
            let is_unique = |form: &&dyn Fn(&Target) -> String| {
                self.0.iter().filter(|other| form(other) == form(target)).count() == 1
            };
            let numbered = || format!("{}-{}", label(target), index + 1);
            forms.into_iter().find(is_unique).map_or_else(numbered, |form| form(target))
        };
        self.0.iter().enumerate().map(name).collect()
    }
}

struct Member {
    node: NodeId,
    target: Target,
    remote: tokio::sync::Mutex<Option<Remote>>,
    /// Held during a poll, so that polls of a server that hangs do not pile up.
    polling: tokio::sync::Mutex<()>,
    last: Mutex<Option<Sighting>>,
}

impl Member {
    fn new(node: NodeId, target: Target) -> Arc<Self> {
        let (remote, polling, last) = Default::default();
        Arc::new(Self { node, target, remote, polling, last })
    }

    async fn query(&self) -> Result<Polled, Failure> {
        let mut kept = self.remote.lock().await;
        kept.take_if(|remote| remote.is_closed());
        let remote = match &mut *kept {
            Some(remote) => remote,
            none => none.insert(self.target.connect().await?),
        };
        Ok(remote.poll(&self.node).await?)
    }

    async fn poll(self: Arc<Self>) {
        let Ok(_turn) = self.polling.try_lock() else { return };
        let asked = os::now();
        let is_refused = |last: &Sighting| {
            last.fails_with(Cause::WrongPassword) && asked.since(last.answered) < LOGIN_INTERVAL
        };
        if locked(&self.last).as_ref().is_some_and(is_refused) {
            return;
        }
        let result = self.query().await;
        let mut last = locked(&self.last);
        let node = self.node.clone();
        let address = self.target.address();
        let new =
            Sighting { node, address, asked, answered: os::now(), writable_since: None, result };
        *last = Some(new.after(last.as_ref()));
    }

    /// The connection that the polls use, if the role may read everything over it.
    async fn connection(&self) -> Result<tokio::sync::MappedMutexGuard<'_, Remote>, String> {
        let node = &self.node;
        match locked(&self.last).as_ref().map(|last| &last.result) {
            Some(Err(failure)) => return Err(format!("cannot query {node}: {}", failure.why)),
            Some(Ok(polled)) if let Some(Gap::Privilege(role)) = &polled.queried.gap => {
                return Err(format!("unknown without {}", Gap::grant(role)));
            }
            _ => {}
        }
        tokio::sync::MutexGuard::try_map(self.remote.lock().await, Option::as_mut)
            .map_err(|_| format!("there is no connection to {node}"))
    }
}

/// The connections to a group of servers.
pub struct Servers {
    logins: Logins,
    members: Mutex<Vec<Arc<Member>>>,
    group: Mutex<Group>,
    queried: Mutex<QueriedServers>,
}

impl Servers {
    /// `declared` has the names of `cluster.yaml`, by address.
    pub(super) fn new(logins: Logins, declared: &[(String, NodeId)]) -> Self {
        let member = |(name, target): (String, &Target)| {
            let own = declared.iter().find(|(address, _)| *address == target.address());
            Member::new(own.map_or(NodeId::new(name), |(_, node)| node.clone()), target.clone())
        };
        let members = Vec::from_iter(logins.names().into_iter().zip(&logins.0).map(member));
        Self { logins, members: members.into(), group: Mutex::default(), queried: Mutex::default() }
    }

    fn members(&self) -> Vec<Arc<Member>> {
        locked(&self.members).clone()
    }

    async fn round(&self) -> Vec<Sighting> {
        let members = self.members();
        let is_first = members.iter().all(|member| locked(&member.last).is_none());
        let polls =
            Vec::from_iter(members.iter().map(|own| os::tasks::spawn(Arc::clone(own).poll())));
        let limit = if is_first { Duration::MAX } else { ROUND_MAX };
        // A poll that is late goes on, and counts in a later round.
        let _ = tokio::time::timeout(limit, all(polls)).await;
        let last = members.iter().filter_map(|member| locked(&member.last).clone());
        last.map(|sighting| sighting.at(os::now())).collect()
    }

    pub(super) async fn observe(&self) -> Observation {
        let mut sightings = self.round().await;
        let newest = sightings.iter().filter_map(|seen| seen.writable_since).max();
        // Only a later answer of the old primary tells a failover from a second writer.
        let mut older = sightings
            .iter()
            .filter(|seen| seen.writable_since.is_some_and(|since| Some(since) < newest));
        if older.any(|seen| Some(seen.asked) < newest) {
            sightings = self.round().await;
        }
        let (observation, queried) = locked(&self.group).observe(&sightings, os::now());
        *locked(&self.queried) = queried;
        observation
    }

    /// Polls the members that a tool lists, with the first login.
    pub(super) async fn follow(&self, listed: &Observation) {
        let known = self.members();
        let members = listed.servers.iter().take(ASKED_MAX).filter_map(|server| {
            let (host, port) = host_and_port(&server.address)?;
            let mut target = self.logins.0.first()?.clone();
            for (key, value) in [("host", host), ("hostaddr", ""), ("port", &port.to_string())] {
                target.options.set(key, value);
            }
            let is_same = |own: &&Arc<Member>| {
                own.node == server.node && own.target.address() == target.address()
            };
            let same = known.iter().find(is_same).cloned();
            Some(same.unwrap_or_else(|| Member::new(server.node.clone(), target)))
        });
        *locked(&self.members) = members.collect();
        let sightings = self.round().await;
        let (_, mut queried) = locked(&self.group).observe(&sightings, os::now());
        // The tool's verdict does not cover the login.
        for Sighting { node, result, .. } in sightings {
            if let Err(failure) = result {
                let gap = Some(Gap::Failure(failure.why));
                queried.insert(node, Queried { at: os::wall(), gap, ..Queried::default() });
            }
        }
        *locked(&self.queried) = queried;
    }

    pub(super) fn queried(&self) -> QueriedServers {
        locked(&self.queried).clone()
    }

    /// The user of a server that has asked for a password in vain.
    pub fn user_without_password(&self) -> Option<String> {
        let lacks = |own: &Arc<Member>| {
            locked(&own.last).as_ref().is_some_and(|last| last.fails_with(Cause::NoPassword))
        };
        self.members().into_iter().find(lacks).map(|member| member.target.user())
    }

    /// Whether a server has refused the last login for lack of a free connection.
    pub fn is_any_full(&self) -> bool {
        let is_full = |last: &Sighting| last.fails_with(Cause::Full);
        self.members().iter().any(|member| locked(&member.last).as_ref().is_some_and(is_full))
    }

    /// Each server's error, if none has answered.
    pub fn failure(&self) -> Option<String> {
        let why = |member: &Arc<Member>| {
            let Sighting { address, result, .. } = locked(&member.last).clone()?;
            Some(format!("cannot query PostgreSQL at {address}: {}", result.err()?.why))
        };
        let all: Vec<String> = self.members().iter().map(why).collect::<Option<_>>()?;
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// The address of each server that has a login.
    pub fn addresses(&self) -> BTreeMap<NodeId, String> {
        self.members().iter().map(|own| (own.node.clone(), own.target.address())).collect()
    }

    pub async fn inspect(&self, node: &NodeId, what: &Inquiry) -> Result<Inspection, String> {
        let member = self.members().into_iter().find(|member| member.node == *node);
        let member = member.ok_or_else(|| format!("add the URL of {node} to see inside it"))?;
        let mut remote = member.connection().await?;
        let found = match what {
            Inquiry::Activity => remote.activity().await.map(Inspection::Activity),
            Inquiry::Statements => remote.statements().await.map(Inspection::Statements),
            Inquiry::Replication => remote.replication().await.map(Inspection::Replication),
            _ => return Err("this needs an agent".into()),
        };
        found.map_err(|error| error.to_string())
    }

    pub async fn settings(&self) -> Vec<(NodeId, Result<Settings, String>)> {
        let read = |member: Arc<Member>| async move {
            let found = match member.connection().await {
                Ok(mut remote) => remote.settings().await.map_err(|error| error.to_string()),
                Err(why) => Err(why),
            };
            (member.node.clone(), found)
        };
        all(Vec::from_iter(self.members().into_iter().map(read))).await
    }
}
