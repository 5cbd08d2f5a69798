//! PgBouncer. The agent writes the database entries to an included file, and uses the admin console.
//!
//! The file records its epoch, which is compared under a lock, so an older epoch cannot replace it.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{OptionFuture, try_join_all};
use quorate_model::Span;
use quorate_model::message::{Message, message};
use quorate_model::remedy::Intervened;
use quorate_model::route::Pooler;
use quorate_model::text::visible;
use quorate_model::topology::Node;
use quorate_os as os;
use quorate_wire::outbound::Postgres;
use tokio::time::timeout;
use tokio_postgres::SimpleQueryRow;

use crate::pause_guard::PauseGuard;
use crate::target::Target;
use crate::{in_flight, kill};

const HEADER: &str = "; Written by quorate for epoch ";
const DIVERSION: &str = "; Diversion ";
/// The limit for connecting, and for a command that waits for no client.
pub(super) const COMMAND_MAX: Span = Span::secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The contents of the included file.
pub(crate) fn file(pooler: &Pooler, target: &Target) -> String {
    let Target { epoch, host, port, diversion, .. } = target;
    let mut text = format!("{HEADER}{epoch}\n");
    text.extend((!diversion.is_unused()).then(|| format!("{DIVERSION}{}\n", diversion.version)));
    for (name, settings) in &pooler.databases {
        text += &format!("{name} = host={host} port={port} {settings}\n");
    }
    text
}

pub(super) async fn lock(path: &Path) -> Result<File, String> {
    let failed = |error| format!("cannot lock {}: {error}", path.display());
    let file = File::options().create(true).read(true).append(true).open(path).map_err(failed)?;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => tokio::time::sleep(Duration::from_millis(2)).await,
            Err(TryLockError::Error(error)) => return Err(failed(error)),
        }
    }
}

/// The fallback entry, from which PgBouncer makes a database for any other name.
pub(super) const FALLBACK: &str = "*";

pub(super) fn text(row: &SimpleQueryRow, column: &str) -> String {
    row.try_get(column).ok().flatten().unwrap_or_default().to_owned()
}

/// A row of `SHOW DATABASES`.
struct Database {
    address: (String, String),
    is_paused: bool,
    has_servers: bool,
}

impl Database {
    fn leads_to(&self, host: &str, port: u16) -> bool {
        self.address.0 == host && self.address.1 == port.to_string()
    }
}

async fn databases(admin: &Postgres) -> Result<BTreeMap<String, Database>, String> {
    let database = |row: &SimpleQueryRow| {
        let address = (text(row, "host"), text(row, "port"));
        let is_paused = text(row, "paused") == "1";
        let has_servers = text(row, "current_connections") != "0";
        (text(row, "name"), Database { address, is_paused, has_servers })
    };
    Ok(admin.rows("SHOW DATABASES").await?.iter().map(database).collect())
}

/// The clients of a route's pools, and the server connections that they hold.
#[derive(Default)]
pub struct Pools {
    pub active: u64,
    pub waiting: u64,
    pub servers: u64,
    pub longest_wait_ms: u64,
}

pub async fn pools(pooler: &Pooler) -> Result<Pools, String> {
    let rows = Postgres::connect(&pooler.admin).await?.rows("SHOW POOLS").await?;
    let mut all = Pools::default();
    let is_own = |name: String| {
        name != "pgbouncer"
            && [FALLBACK, &name].iter().any(|name| pooler.databases.contains_key(*name))
    };
    for row in rows.iter().filter(|row| is_own(text(row, "database"))) {
        let number = |column| text(row, column).parse::<u64>().map_err(|_| format!("no {column}"));
        all.active += number("cl_active")?;
        all.waiting += number("cl_waiting")?;
        all.servers += number("sv_active")?;
        let wait = number("maxwait")? * 1_000 + number("maxwait_us")? / 1_000;
        all.longest_wait_ms = all.longest_wait_ms.max(wait);
    }
    Ok(all)
}

/// A command for one database, or for all of them if that is the fallback entry.
pub(super) fn command(verb: &str, name: &str) -> String {
    if name == FALLBACK { verb.into() } else { format!("{verb} \"{}\"", name.replace('"', "\"\"")) }
}

/// Fails if other PgBouncer processes serve some of the clients.
async fn must_be_alone(admin: &Postgres, pooler: &Pooler) -> Result<(), Message> {
    let shares =
        |row: &SimpleQueryRow| text(row, "key") == "so_reuseport" && text(row, "value") == "1";
    let port = pooler.admin.port;
    if admin.rows("SHOW CONFIG").await?.iter().any(shares) && os::listeners::is_shared(port) {
        return Err(message!("several PgBouncer processes share port {port} (so_reuseport), and a command reaches only \
             one").hint("give each its own port and route"));
    }
    Ok(())
}

/// What a test write does not show.
pub(super) enum Inspection {
    /// This database of the route is paused, or else all of PgBouncer.
    Paused(Option<String>),
    /// The warning is about a database that leads to a standby, and is not listed as read-only.
    Running { warning: Option<Message> },
}

/// Whether all of PgBouncer is paused. Before 1.19, only the error of a pause that is never allowed shows it.
async fn is_all_paused(admin: &Postgres) -> bool {
    admin.rows("PAUSE pgbouncer").await.is_err_and(|why| why.contains("already suspended/paused"))
}

/// A pause of all of PgBouncer is looked for only if the route `has_failed`, because PgBouncer logs that.
pub(super) async fn inspect(
    admin: &Postgres,
    pooler: &Pooler,
    standbys: &[&Node],
    has_failed: bool,
) -> Result<Inspection, Message> {
    must_be_alone(admin, pooler).await?;
    if has_failed && is_all_paused(admin).await {
        return Ok(Inspection::Paused(None));
    }
    let mut is_rogue = vec![];
    for (name, database) in databases(admin).await? {
        if database.is_paused && pooler.databases.contains_key(&name) {
            return Ok(Inspection::Paused(Some(name)));
        }
        let is_there = |node: &&&Node| {
            database.leads_to(node.hostname.trim_matches(['[', ']']), node.postgres_port)
        };
        let standby = standbys.iter().find(is_there).filter(|_| !pooler.read_only.contains(&name));
        is_rogue.extend(
            standby.map(|node| format!("{} leads to the standby {}", visible(&name), node.node_id)),
        );
    }
    let warning = is_rogue.first().map(|first| {
        message!("PgBouncer's database {first}")
            .hint("list it, or \"*\", under databases; or under read_only")
    });
    Ok(Inspection::Running { warning })
}

/// Whether the file leads to this server already, but for an earlier epoch. The server may have been a
/// standby meanwhile, and a reload refreshes only the pools whose address changes.
pub(super) fn has_resumed(pooler: &Pooler, target: &Target) -> bool {
    let old = std::fs::read_to_string(&pooler.file).unwrap_or_default();
    let new = file(pooler, target);
    old != new && old.lines().skip(1).eq(new.lines().skip(1))
}

/// Points the databases at `target`, and returns whether any led elsewhere. The requests in flight of those that
/// change are closed, unless they are paused.
///
/// # Errors
/// If the file has a newer epoch, or PgBouncer does not show the new address afterwards.
pub async fn update(pooler: &Pooler, target: &Target) -> Result<bool, Message> {
    let _lock = lock(&pooler.file.with_extension("lock")).await?;
    let path = pooler.file.display();
    let old = match std::fs::read_to_string(&pooler.file) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
        read => read.map_err(|error| format!("cannot read {path}: {error}"))?,
    };
    if !old.trim().is_empty() && !old.starts_with(HEADER) {
        return Err(message!("{path} was not written by quorate, so it is left alone")
            .hint("name a new, empty file"));
    }
    let stored = old.lines().next().and_then(|line| line.strip_prefix(HEADER)?.parse().ok());
    let diversion =
        old.lines().find_map(|line| line.strip_prefix(DIVERSION)?.parse().ok()).unwrap_or(0);
    if diversion > target.diversion.version {
        return Err(
            message!("{path} has a newer diversion").hint("if no agent knows it, empty the file")
        );
    }
    // The epochs of two clusters cannot be compared.
    let stored = stored.filter(|_| diversion == target.diversion.version);
    crate::target::must_not_be_older(target.epoch, stored, &format!("empty {path}"))?;
    let new = file(pooler, target);
    if new != old {
        os::write_durably(&pooler.file, &new)
            .map_err(|error| format!("cannot write {path}: {error}"))?;
    }
    let admin = Postgres::connect(&pooler.admin).await?;
    let is_right = |database: &Database| database.leads_to(&target.host, target.port);
    let astray = |all: &BTreeMap<String, Database>| {
        let mut names = pooler.databases.keys().filter(|name| *name != FALLBACK);
        names.find(|name| !all.get(*name).is_some_and(is_right))
    };
    let before = databases(&admin).await?;
    // `SHOW DATABASES` does not list the fallback entry, so only a reload makes sure of it. One for
    // each version of the file is enough: other entries may lead elsewhere on purpose.
    static RELOADED: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());
    let reloaded = || RELOADED.lock().unwrap_or_else(PoisonError::into_inner);
    let may_be_astray = pooler.databases.contains_key(FALLBACK)
        && reloaded().get(&pooler.file) != Some(&new)
        && before.iter().any(|(name, database)| name != "pgbouncer" && !is_right(database));
    if astray(&before).is_none() && new == old && !may_be_astray {
        return Ok(false);
    }
    // A login to the former server may never end.
    await_logins_of(&admin, |name| before.get(name).is_none_or(is_right)).await;
    admin.rows("RELOAD").await?;
    reloaded().insert(pooler.file.clone(), new);
    let after = databases(&admin).await?;
    if let Some(name) = astray(&after) {
        return Err(message!("PgBouncer's database {name} did not change")
            .hint(format!("put `%include {path}` last in [databases]")));
    }
    let has_moved = |name: &String| after.get(name).is_some_and(is_right);
    let moved: Vec<_> =
        before.iter().filter(|(name, was)| !is_right(was) && has_moved(name)).collect();
    let is_stale = |row: &SimpleQueryRow| {
        let database = text(row, "database");
        text(row, "close_needed") == "1"
            && moved.iter().any(|(name, was)| **name == database && !was.is_paused)
    };
    in_flight::close((&admin, pooler), in_flight::list(&admin, is_stale).await?).await?;
    Ok(!moved.is_empty() || astray(&before).is_some())
}

/// Closes every connection of these databases.
pub(super) async fn disconnect(admin: &Postgres, pooler: Pooler) -> Result<(), String> {
    // KILL leaves a database paused.
    let paused = Paused::guarded(pooler, Span::ZERO).await?;
    kill::kill(admin, &paused.pooler).await?;
    paused.resume().await;
    Ok(())
}

/// The file that lists the paused databases. It is locked while their agent lives.
fn pause_file(pooler: &Pooler) -> PathBuf {
    pooler.file.with_extension("paused")
}

/// Databases that may be paused. If this is dropped or its process dies, the guard resumes them. If
/// the guard dies too, the next agent does, from the pause file.
pub(super) struct Paused {
    pooler: Pooler,
    guard: PauseGuard,
    _lock: File,
}

impl Paused {
    async fn guarded(pooler: Pooler, lasts: Span) -> Result<Self, String> {
        let path = pause_file(&pooler);
        let record = || {
            let mut file = File::options().create(true).append(true).open(&path)?;
            // Another agent holds it exclusively only while it resumes the databases.
            let _ = file.try_lock_shared();
            let names: Vec<_> = pooler.databases.keys().collect();
            // A restart of the host ends the pause too, so the page cache is durable enough.
            writeln!(file, "{}", serde_json::json!(names)).map(|()| file)
        };
        let lock = record().map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        let guard = PauseGuard::start(&pooler, lasts + COMMAND_MAX + COMMAND_MAX).await?;
        Ok(Self { pooler, guard, _lock: lock })
    }

    /// Sends every `PAUSE` over `sender`, which is of no use afterwards: PgBouncer answers several of them once.
    /// Returns when they are answered, or `admin` shows that each database `is_done`.
    async fn begin(
        &self,
        (sender, admin): (Postgres, impl Future<Output = Result<Postgres, String>>),
        is_done: fn(&Database) -> bool,
    ) -> Result<(), String> {
        let names = || self.pooler.databases.keys();
        let send = async |name: &String| match sender.rows(&command("PAUSE", name)).await {
            // Unlike a database, PgBouncer as a whole cannot be paused twice, and several agents may share it.
            Err(why) if why.contains("already suspended/paused") => Ok(()),
            done => done.map(drop),
        };
        let shown = async {
            let admin = admin.await?;
            loop {
                let all = databases(&admin).await?;
                if names().all(|name| all.get(name).is_some_and(is_done)) {
                    return Ok(());
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            sent = try_join_all(names().map(send)) => sent.map(drop),
            shown = shown => shown,
        }
    }

    /// Ends a [`hold`]. The waiting clients go on to `target`, or get an error if there is none.
    pub(super) async fn end_hold(
        self,
        pooler: &Pooler,
        target: Option<&Target>,
    ) -> Result<(), Message> {
        let admin = Postgres::connect(&pooler.admin).await?;
        let Some(target) = target else {
            kill::kill(&admin, &self.pooler).await?;
            self.resume().await;
            return Ok(());
        };
        let is_held =
            |row: &SimpleQueryRow| self.pooler.databases.contains_key(&text(row, "database"));
        let stale = in_flight::list(&admin, is_held).await?;
        let updated = update(pooler, target).await;
        self.resume().await;
        updated?;
        Ok(in_flight::close((&admin, pooler), stale).await?)
    }

    /// Resumes the databases, or else leaves that to the guard, which keeps trying.
    pub(super) async fn resume(self) {
        if resume(&self.pooler).await.is_ok() {
            let _ = std::fs::remove_file(pause_file(&self.pooler));
            self.guard.dismiss().await;
        }
    }
}

/// Ends a pause whose agent has died.
pub(super) async fn resume_abandoned(pooler: &Pooler) -> Result<(), String> {
    let path = pause_file(pooler);
    let Some(file) = File::open(&path).ok().filter(|file| file.try_lock().is_ok()) else {
        return Ok(());
    };
    let text = std::io::read_to_string(&file).unwrap_or_default();
    let names = text.lines().filter_map(|line| serde_json::from_str::<Vec<String>>(line).ok());
    resume(&pooler.only(names.flatten())).await?;
    std::fs::remove_file(&path)
        .map_err(|error| format!("cannot remove {}: {error}", path.display()))
}

/// Ends a pause that was made by hand.
pub async fn resume_forgotten(pooler: &Pooler) -> Intervened {
    // An agent shares this lock from before its pause until after it.
    let lock = File::open(pause_file(pooler)).ok();
    if lock.as_ref().is_some_and(|file| file.try_lock().is_err()) {
        return Intervened::Refused("its agent has paused it, and will resume it".into());
    }
    let paused = async {
        let admin = Postgres::connect(&pooler.admin).await?;
        let is_own =
            |name: &str| [FALLBACK, name].iter().any(|name| pooler.databases.contains_key(*name));
        let own = databases(&admin)
            .await?
            .into_iter()
            .filter(|(name, one)| one.is_paused && is_own(name));
        let all = is_all_paused(&admin).await.then(|| FALLBACK.to_owned());
        let names = all.into_iter().chain(own.map(|(name, _)| name));
        Ok::<_, String>(pooler.only(names))
    };
    match paused.await {
        Err(why) => Intervened::Refused(why),
        Ok(paused) if paused.databases.is_empty() => Intervened::Refused("it is not paused".into()),
        Ok(paused) => match resume(&paused).await {
            Ok(()) => Intervened::Done("resumed PgBouncer".into()),
            Err(why) => Intervened::Unknown(why),
        },
    }
}

/// Makes new transactions wait, and waits for the open ones. With the fallback entry, all of PgBouncer
/// is paused, because any name may become a database.
///
/// # Errors
/// If one outlasts the budget. The databases are resumed then.
pub(super) async fn pause(pooler: &Pooler) -> Result<Paused, String> {
    let (paused, drained) = pause_regardless(pooler).await?;
    let Err(why) = drained else { return Ok(paused) };
    paused.resume().await;
    Err(why)
}

/// Like [`pause`], but the databases stay paused if a transaction is still open, which the second value tells.
pub(super) async fn pause_regardless(
    pooler: &Pooler,
) -> Result<(Paused, Result<(), String>), String> {
    let (budget, mut paused) = (pooler.pause_budget, pooler.clone());
    paused.databases.retain(|name, _| name == FALLBACK || !pooler.databases.contains_key(FALLBACK));
    let connect = || Postgres::connect(&pooler.admin);
    let prepare = async {
        let all = tokio::try_join!(connect(), connect())?;
        must_be_alone(&all.0, pooler).await?;
        Ok::<_, String>(all)
    };
    let (sender, admin) =
        timeout(COMMAND_MAX.std(), prepare).await.map_err(|_| "PgBouncer does not answer")??;
    let paused = Paused::guarded(paused, budget + pooler.pause_limit).await?;
    await_logins(&admin).await;
    let is_drained = |database: &Database| database.is_paused && !database.has_servers;
    let begun = paused.begin((sender, async { Ok(admin) }), is_drained);
    let drained = match timeout(budget.std(), begun).await {
        Ok(drained) => drained,
        Err(_) => {
            let client = timeout(COMMAND_MAX.std(), busy_client(&paused.pooler)).await;
            let client = client.ok().flatten().unwrap_or_default();
            Err(format!("a transaction was still open after {budget} (pause_budget_ms){client}"))
        }
    };
    Ok((paused, drained))
}

/// Makes new transactions wait in the databases that lead to `former`, whose server is gone. Each millisecond
/// until then may fail a client, so `open` is a connection that was kept for this.
pub(super) async fn hold(
    pooler: &Pooler,
    former: &Target,
    open: Option<Postgres>,
) -> Result<Paused, String> {
    let listed = async |admin: Postgres| databases(&admin).await.map(|all| (admin, all));
    let (sender, all) = match OptionFuture::from(open.map(listed)).await {
        Some(Ok(found)) => found,
        _ => listed(Postgres::connect(&pooler.admin).await?).await?,
    };
    let is_affected = |(name, database): &(String, Database)| {
        [FALLBACK, name].iter().any(|name| pooler.databases.contains_key(*name))
            && database.leads_to(&former.host, former.port)
            && !database.is_paused
    };
    let names = all.into_iter().filter(is_affected).map(|(name, _)| name);
    let paused = Paused::guarded(pooler.only(names), pooler.pause_limit).await?;
    paused.begin((sender, Postgres::connect(&pooler.admin)), |database| database.is_paused).await?;
    Ok(paused)
}

/// Describes a client that still has a server connection, as the end of a sentence.
async fn busy_client(paused: &Pooler) -> Option<String> {
    let admin = Postgres::connect(&paused.admin).await.ok()?;
    let is_paused =
        |name: String| [FALLBACK, &name].iter().any(|name| paused.databases.contains_key(*name));
    let clients = admin.rows("SHOW CLIENTS").await.ok()?;
    let client = clients
        .iter()
        .find(|row| !text(row, "link").is_empty() && is_paused(text(row, "database")))?;
    let [database, user, host, port] =
        ["database", "user", "addr", "port"].map(|column| text(client, column));
    Some(visible(&format!(": database {database}, client {user} at {host}:{port}")).to_string())
}

/// Resumes those databases that are paused.
pub(super) async fn resume(pooler: &Pooler) -> Result<(), String> {
    let all = async {
        let admin = Postgres::connect(&pooler.admin).await?;
        kill::finish(&admin, pooler).await?;
        for name in pooler.databases.keys() {
            match admin.rows(&command("RESUME", name)).await {
                Err(why) if !why.contains("is not paused") && !why.contains("no such database") => {
                    return Err(why);
                }
                _ => {}
            }
        }
        Ok(())
    };
    timeout(COMMAND_MAX.std(), all).await.map_err(|_| "PgBouncer does not answer")?
}

/// Waits briefly until PgBouncer is logging in to no server, and returns whether it got there. `PAUSE`, `RECONNECT`
/// and `RELOAD` cut a login short. PgBouncer counts that as a failure, and then refuses the pool's clients.
pub(super) async fn await_logins(admin: &Postgres) -> bool {
    await_logins_of(admin, |_| true).await
}

async fn await_logins_of(admin: &Postgres, is_awaited: impl Fn(&str) -> bool) -> bool {
    let logs_in = |pool: &SimpleQueryRow| {
        text(pool, "sv_login") != "0" && is_awaited(&text(pool, "database"))
    };
    let has_login = |pools: Vec<_>| pools.iter().any(logs_in);
    let none = async {
        while admin.rows("SHOW POOLS").await.is_ok_and(has_login) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    timeout(COMMAND_MAX.std() / 4, none).await.is_ok()
}

/// Has each server connection replaced once its client releases it.
pub async fn reconnect(pooler: &Pooler) -> Result<(), String> {
    let admin = Postgres::connect(&pooler.admin).await?;
    await_logins(&admin).await;
    for name in pooler.databases.keys() {
        admin.rows(&command("RECONNECT", name)).await?;
    }
    Ok(())
}
