//! PgBouncer. The agent writes the database entries to an included file, and uses the admin console.
//!
//! The file records its epoch, which is compared under a lock, so an older epoch cannot replace it.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::Write as _;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::timeout;
use tokio_postgres::SimpleQueryRow;

use super::Target;
use super::pause_guard::PauseGuard;
use crate::model::Span;
use crate::model::inspection::Intervened;
use crate::model::message::{Message, message};
use crate::model::route::Pooler;
use crate::model::text::visible;
use crate::model::topology::Node;
use crate::os;
use crate::wire::outbound::Postgres;

const HEADER: &str = "; Written by quorate for epoch ";
const DIVERSION: &str = "; Diversion ";
/// The limit for connecting, and for a command that waits for no client.
pub(super) const COMMAND_MAX: Span = Span::secs(2);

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

async fn lock(pooler: &Pooler) -> Result<File, String> {
    let path = pooler.file.with_extension("lock");
    let failed = |error| format!("cannot lock {}: {error}", path.display());
    let file = File::options().create(true).append(true).open(&path).map_err(failed)?;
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
}

impl Database {
    fn leads_to(&self, host: &str, port: u16) -> bool {
        self.address.0 == host && self.address.1 == port.to_string()
    }
}

async fn databases(admin: &Postgres) -> Result<BTreeMap<String, Database>, String> {
    let database = |row: &SimpleQueryRow| {
        let address = (text(row, "host"), text(row, "port"));
        (text(row, "name"), Database { address, is_paused: text(row, "paused") == "1" })
    };
    Ok(admin.rows("SHOW DATABASES").await?.iter().map(database).collect())
}

/// The clients of a route's pools, and the server connections that they hold.
#[derive(Default)]
pub(in crate::agent) struct Pools {
    pub(in crate::agent) active: u64,
    pub(in crate::agent) waiting: u64,
    pub(in crate::agent) servers: u64,
    pub(in crate::agent) longest_wait_ms: u64,
}

pub(in crate::agent) async fn pools(pooler: &Pooler) -> Result<Pools, String> {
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
fn command(verb: &str, name: &str) -> String {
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

/// Points the databases at `target`, and returns whether any led elsewhere.
///
/// # Errors
/// If the file has a newer epoch, or PgBouncer does not show the new address afterwards.
pub async fn update(pooler: &Pooler, target: &Target) -> Result<bool, Message> {
    redirect(pooler, target, true).await
}

/// Like [`update`]. With `kills`, the connections of each database that changes and is not paused are
/// closed.
async fn redirect(pooler: &Pooler, target: &Target, kills: bool) -> Result<bool, Message> {
    let _lock = lock(pooler).await?;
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
    super::must_not_be_older(target.epoch, stored, &format!("empty {path}"))?;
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
    // Connections to a host that has died would hang. KILL closes them, and leaves the database paused.
    let running = moved.iter().filter(|(_, was)| kills && !was.is_paused);
    let databases: BTreeMap<_, _> =
        running.map(|(name, _)| ((*name).clone(), String::new())).collect();
    if !databases.is_empty() {
        let paused = Paused::guarded(Pooler { databases, ..pooler.clone() }, Span::ZERO).await?;
        for name in paused.pooler.databases.keys() {
            admin.rows(&command("KILL", name)).await?;
        }
        paused.resume().await;
    }
    Ok(!moved.is_empty() || astray(&before).is_some())
}

/// The file that lists the paused databases. It is locked while their agent lives.
fn pause_file(pooler: &Pooler) -> PathBuf {
    pooler.file.with_extension("paused")
}

/// Databases that may be paused. If this is dropped or its process dies, the guard resumes them. If
/// the guard dies too, the next agent does, from the pause file.
pub struct Paused<'a> {
    pooler: Pooler,
    guard: PauseGuard,
    _lock: File,
    _of: PhantomData<&'a Pooler>,
}

impl Paused<'_> {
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
        Ok(Self { pooler, guard, _lock: lock, _of: PhantomData })
    }

    /// Points the paused databases at `target`. Their clients keep waiting.
    pub(super) async fn redirect(&self, pooler: &Pooler, target: &Target) -> Result<bool, Message> {
        redirect(pooler, target, false).await
    }

    /// Resumes the databases, or else leaves that to the guard, which keeps trying.
    pub(crate) async fn resume(self) {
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
    let databases = names.flatten().map(|name| (name, String::new())).collect();
    resume(&Pooler { databases, ..pooler.clone() }).await?;
    std::fs::remove_file(&path)
        .map_err(|error| format!("cannot remove {}: {error}", path.display()))
}

/// Ends a pause that was made by hand.
pub(in crate::agent) async fn resume_forgotten(pooler: &Pooler) -> Intervened {
    // A plan's agent shares this lock from before its pause until after it.
    let lock = File::open(pause_file(pooler)).ok();
    if lock.as_ref().is_some_and(|file| file.try_lock().is_err()) {
        return Intervened::Refused("a plan has paused it, and will resume it".into());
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
        Ok::<_, String>(BTreeMap::from_iter(names.map(|name| (name, String::new()))))
    };
    match paused.await {
        Err(why) => Intervened::Refused(why),
        Ok(databases) if databases.is_empty() => Intervened::Refused("it is not paused".into()),
        Ok(databases) => match resume(&Pooler { databases, ..pooler.clone() }).await {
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
pub(crate) async fn pause(pooler: &Pooler) -> Result<Paused<'_>, String> {
    let (budget, mut paused) = (pooler.pause_budget, pooler.clone());
    paused.databases.retain(|name, _| name == FALLBACK || !pooler.databases.contains_key(FALLBACK));
    // Each PAUSE occupies a connection until its transactions have ended.
    let connect = async {
        let admin = Postgres::connect(&pooler.admin).await?;
        must_be_alone(&admin, pooler).await?;
        let each = paused.databases.keys().map(|_| Postgres::connect(&pooler.admin));
        Ok::<_, String>((admin, try_join_all(each).await?))
    };
    let (admin, each) =
        timeout(COMMAND_MAX.std(), connect).await.map_err(|_| "PgBouncer does not answer")??;
    let paused = Paused::guarded(paused, budget + pooler.pause_limit).await?;
    let commands: Vec<_> =
        paused.pooler.databases.keys().map(|name| command("PAUSE", name)).collect();
    // Unlike a database, PgBouncer as a whole cannot be paused twice, and several agents may share it.
    let all = try_join_all(each.iter().zip(&commands).map(|(admin, sql)| async move {
        match admin.rows(sql).await {
            Err(why) if why.contains("already suspended/paused") => Ok(()),
            done => done.map(drop),
        }
    }));
    let why = match timeout(budget.std(), all).await {
        Ok(Ok(_)) => return Ok(paused),
        Ok(Err(why)) => why,
        Err(_) => {
            let client = timeout(COMMAND_MAX.std(), busy_client(&admin, &paused.pooler)).await;
            let client = client.ok().flatten().unwrap_or_default();
            format!("a transaction was still open after {budget} (pause_budget_ms){client}")
        }
    };
    drop(each);
    paused.resume().await;
    Err(why)
}

/// Describes a client that still has a server connection, as the end of a sentence.
async fn busy_client(admin: &Postgres, paused: &Pooler) -> Option<String> {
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

/// Has each server connection replaced once its client releases it.
pub(in crate::agent) async fn reconnect(pooler: &Pooler) -> Result<(), String> {
    let admin = Postgres::connect(&pooler.admin).await?;
    // PgBouncer counts a login that this cuts short as failed, and then refuses that pool's clients.
    let no_login = async {
        while admin
            .rows("SHOW POOLS")
            .await
            .is_ok_and(|pools| pools.iter().any(|pool| text(pool, "sv_login") != "0"))
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let _ = timeout(COMMAND_MAX.std() / 4, no_login).await;
    for name in pooler.databases.keys() {
        admin.rows(&command("RECONNECT", name)).await?;
    }
    Ok(())
}
