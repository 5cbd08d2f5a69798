//! Host name lookups that a slow or dead name server cannot turn into an outage.
//!
//! A lookup runs on its own thread and always finishes, even if the connection attempt that started
//! it has timed out. The last result for each name is kept, on disk too if [`Resolver::persist`] was
//! called, and is used whenever a new one is not ready in time.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;

/// How long a connection waits for a new result when a cached one exists.
const FRESH_WAIT: Duration = Duration::from_millis(50);
/// A lookup that takes longer is reported.
const SLOW: Duration = Duration::from_secs(1);
/// The least time between two lookups of one name.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// A name whose lookup was slow or failed is looked up again this often, until it works.
const RECHECK_AFTER: Duration = Duration::from_secs(10);

type Lookup = dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync;

/// The names that one process has looked up.
#[derive(Clone)]
pub struct Resolver {
    lookup: Arc<Lookup>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    names: BTreeMap<String, Name>,
    file: Option<PathBuf>,
}

#[derive(Default)]
struct Name {
    addresses: Vec<IpAddr>,
    /// When the running lookup began, and a channel that closes when it ends.
    running: Option<(Instant, watch::Receiver<()>)>,
    ended: Option<Instant>,
    /// What was wrong with the last lookup; empty if nothing was.
    problem: String,
}

impl Name {
    fn problem(&self) -> Option<&str> {
        match &self.running {
            _ if !self.problem.is_empty() => Some(&self.problem),
            Some((began, _)) if began.elapsed() > SLOW => Some("has not finished"),
            _ => None,
        }
    }
}

/// This process's resolver, which asks the operating system.
pub fn system() -> &'static Resolver {
    static SYSTEM: LazyLock<Resolver> = LazyLock::new(|| {
        Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.map(|found| found.ip()).collect()))
    });
    &SYSTEM
}

/// The host and port of `host:port` or `[ipv6]:port`.
fn split(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| io::Error::other("expected host:port"))?;
    Ok((host.trim_matches(['[', ']']), port))
}

impl Resolver {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync + 'static) -> Self {
        Self { lookup: Arc::new(lookup), state: Arc::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Loads the addresses that an earlier process saved in `file`, and saves new ones there. It is
    /// only a cache: a file that is missing or damaged is ignored.
    pub fn persist(&self, file: PathBuf) {
        let saved = std::fs::read(&file).ok().and_then(|json| crate::from_json(&json).ok());
        let saved: BTreeMap<String, Vec<IpAddr>> = saved.unwrap_or_default();
        let mut state = self.state();
        for (host, addresses) in saved {
            state.names.entry(host).or_insert(Name { addresses, ..Name::default() });
        }
        state.file = Some(file);
    }

    /// The socket addresses of `host:port`. For a name that was never resolved, it waits for the
    /// lookup for at most `patience`.
    ///
    /// # Errors
    /// If no address is known by then.
    pub async fn resolve(&self, address: &str, patience: Duration) -> io::Result<Vec<SocketAddr>> {
        let (host, port) = split(address)?;
        if let Ok(literal) = host.parse::<IpAddr>() {
            return Ok(vec![(literal, port).into()]);
        }
        let (running, wait) = {
            let mut state = self.state();
            let name = state.names.entry(host.to_owned()).or_default();
            self.start(host, name, REPEAT_AFTER);
            let wait = match name.problem() {
                _ if name.addresses.is_empty() => patience,
                Some(_) => Duration::ZERO,
                None => FRESH_WAIT,
            };
            (name.running.clone(), wait)
        };
        if let Some((_, mut ended)) = running {
            let _ = tokio::time::timeout(wait, ended.changed()).await;
        }
        let state = self.state();
        let name = &state.names[host];
        if name.addresses.is_empty() {
            let problem = name.problem().unwrap_or("has not finished");
            return Err(io::Error::other(format!("the DNS lookup of {host} {problem}")));
        }
        Ok(name.addresses.iter().map(|ip| (*ip, port).into()).collect())
    }

    /// The last known addresses of a host whose lookups are slow or failing, for programs that would
    /// otherwise look it up themselves. Empty for any other host.
    pub fn fallback(&self, host: &str) -> Vec<IpAddr> {
        let state = self.state();
        let name = state.names.get(host).filter(|name| name.problem().is_some());
        name.map_or(vec![], |name| name.addresses.clone())
    }

    /// The last known addresses of a host, for a program that must never wait for the name server. They are looked up
    /// again in the background.
    pub fn known(&self, host: &str) -> Vec<IpAddr> {
        if host.parse::<IpAddr>().is_ok() {
            return vec![];
        }
        let mut state = self.state();
        let name = state.names.entry(host.to_owned()).or_default();
        self.start(host, name, REPEAT_AFTER);
        name.addresses.clone()
    }

    /// What is wrong with name resolution; empty if nothing is. Calling it also repeats the lookups
    /// that went wrong, so that the problem clears.
    pub fn problem(&self) -> String {
        let mut first = String::new();
        for (host, name) in &mut self.state().names {
            let Some(problem) = name.problem() else { continue };
            if first.is_empty() {
                first = format!("the DNS lookup of {host} {problem}");
            }
            self.start(host, name, RECHECK_AFTER);
        }
        first
    }

    /// Starts a lookup, unless one is running or ended less than `pause` ago.
    fn start(&self, host: &str, name: &mut Name, pause: Duration) {
        if name.running.is_some() || name.ended.is_some_and(|ended| ended.elapsed() < pause) {
            return;
        }
        let (done, ended) = watch::channel(());
        let resolver = self.clone();
        let host = host.to_owned();
        let began = Instant::now();
        let thread = quorate_os::threads::named("resolver").spawn(move || {
            let found = (resolver.lookup)(&host);
            resolver.finish(host, found, began.elapsed(), done);
        });
        name.running = thread.ok().map(|_| (began, ended));
    }

    fn finish(
        &self,
        host: String,
        found: io::Result<Vec<IpAddr>>,
        took: Duration,
        done: watch::Sender<()>,
    ) {
        let mut state = self.state();
        let name = state.names.entry(host).or_default();
        (name.running, name.ended) = (None, Some(Instant::now()));
        name.problem = match &found {
            Err(error) => format!("failed ({error})"),
            Ok(_) if took > SLOW => format!("took {} s", took.as_secs()),
            Ok(_) => String::new(),
        };
        let Some(found) = found.ok().filter(|found| *found != name.addresses) else { return };
        name.addresses = found;
        let all = state.names.iter().map(|(host, name)| (host, &name.addresses));
        let json = serde_json::to_vec(&all.collect::<BTreeMap<_, _>>()).unwrap_or_default();
        let file = state.file.clone();
        // Connections do not wait for the disk.
        drop((state, done));
        if let Some(file) = file
            && let Err(error) = quorate_os::write_durably(&file, &json)
        {
            tracing::warn!("cannot save addresses in {}: {error}", file.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const SHORT: Duration = Duration::from_millis(10);
    const LONG: Duration = Duration::from_secs(60);

    /// A resolver whose lookups end only when the test sends their result.
    fn controlled() -> (Resolver, mpsc::Sender<io::Result<Vec<IpAddr>>>) {
        let (results, receiver) = mpsc::channel();
        let receiver = Mutex::new(receiver);
        let lookup = move |_: &str| receiver.lock().unwrap().recv().map_err(io::Error::other)?;
        (Resolver::new(lookup), results)
    }

    async fn until(holds: impl Fn() -> bool) {
        while !holds() {
            tokio::time::sleep(SHORT).await;
        }
    }

    #[tokio::test]
    async fn a_slow_lookup_finishes_and_its_result_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("addresses.json");
        let (ip, expected) = ([10, 0, 0, 2].into(), ["10.0.0.2:7420".parse().unwrap()]);
        let (resolver, results) = controlled();
        resolver.persist(file.clone());
        let early = resolver.resolve("db2:7420", SHORT).await.unwrap_err();
        assert_eq!(early.to_string(), "the DNS lookup of db2 has not finished");
        results.send(Ok(vec![ip])).unwrap();
        assert_eq!(resolver.resolve("db2:7420", LONG).await.unwrap(), expected);
        until(|| file.exists()).await;

        let (restarted, results) = controlled();
        restarted.persist(file);
        assert_eq!(restarted.resolve("db2:7420", LONG).await.unwrap(), expected);
        results.send(Err(io::Error::other("no answer"))).unwrap();
        until(|| restarted.problem() == "the DNS lookup of db2 failed (no answer)").await;
        assert_eq!(restarted.resolve("db2:7420", LONG).await.unwrap(), expected);
        assert_eq!(restarted.fallback("db2"), [ip]);
    }

    #[tokio::test]
    async fn a_changed_address_is_followed_and_a_literal_is_never_looked_up() {
        let (resolver, results) = controlled();
        assert!(resolver.resolve("[::1]:1", SHORT).await.unwrap()[0].ip().is_loopback());
        for last in [2, 3] {
            let ip = IpAddr::from([10, 0, 0, last]);
            results.send(Ok(vec![ip])).unwrap();
            while resolver.resolve("db2:1", LONG).await.unwrap()[0].ip() != ip {
                tokio::time::sleep(SHORT).await;
            }
        }
    }
}
