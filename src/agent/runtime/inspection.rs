//! Answers inquiries and carries out interventions. Each runs on another thread than the lease and the health
//! checks, with a database connection of its own that ends with it.

use std::io::{Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_messages::CallReply;
use quorate_model::NotDone;
use quorate_model::inspection::{CHARS_MAX, Inquiry, Inspection, LINES_MAX, LogSource, LogTail};
use quorate_model::permission::Privilege;
use quorate_model::remedy::{Intervened, Remedy};
use quorate_model::text::{TEXT_MAX, has_words, shortened, visible};
use quorate_os as os;
use quorate_pgclient::secrets::without_secrets;
use quorate_pgclient::{activity, remedies};
use quorate_postgres::monitor::server_log;
use quorate_redis::clients;
use quorate_routing::pgbouncer;
use quorate_wire::Document as _;
use quorate_wire::proto::Envelope;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::vitals::Application;

const WORK_MAX: Duration = Duration::from_secs(3);
/// How much of the end of a log file is searched.
const SEARCHED_BYTES: u64 = 1 << 20;

/// One at a time, so that any number of consoles take one of the connections reserved for superusers.
static SERVER: Semaphore = Semaphore::const_new(1);
/// A log on a hung disk blocks one thread, and no intervention.
static FILES: Semaphore = Semaphore::const_new(1);

/// The log files of the last answers, newest first. No other path that a client names is opened.
static SERVED: Mutex<Vec<PathBuf>> = Mutex::new(vec![]);
const SERVED_MAX: usize = 16;

/// `None` if the work did not end in time.
async fn apart<T: Send + 'static>(
    turns: &'static Semaphore,
    work: impl AsyncFnOnce() -> T + Send + 'static,
) -> Option<T> {
    let run = async {
        let turn = turns.acquire().await.ok()?;
        let work = move || {
            let _turn = turn;
            let runtime = quorate_os::threads::local_runtime().ok()?;
            runtime.block_on(async { timeout(WORK_MAX, work()).await.ok() })
        };
        tokio::task::spawn_blocking(work).await.ok()?
    };
    timeout(WORK_MAX, run).await.ok()?
}

fn too_slow() -> String {
    format!("the node did not answer within {} s", WORK_MAX.as_secs())
}

fn postgres(config: &AgentConfig) -> Result<&PostgresConfig, &'static str> {
    config
        .postgres
        .as_ref()
        .filter(|_| config.resource.has_postgres())
        .ok_or("this node has no PostgreSQL")
}

/// The reply is encoded on the other thread too, because it can be large.
pub(super) async fn answer(
    config: Arc<AgentConfig>,
    (reads, application): (&super::reads::ReadLog, &Application),
    who: &str,
    inquiry: Inquiry,
) -> Envelope {
    let refusal = |check, why| CallReply::Refused(NotDone::new(check, why)).seal();
    if inquiry != Inquiry::Replication && !config.allowlist.may(who, Privilege::ViewActivity) {
        return refusal(
            "role",
            format!(
                "{who} may not read queries and logs; that needs {}",
                Privilege::ViewActivity.word()
            ),
        );
    }
    reads.note(who, &inquiry).await;
    let turns = if matches!(inquiry, Inquiry::Log(..) | Inquiry::RotatedLog(..)) {
        &FILES
    } else {
        &SERVER
    };
    let application = application.clone();
    let work = async move || match inspect(&config, &application, inquiry).await {
        Ok(found) => CallReply::Inspection(found).seal(),
        Err(why) => refusal("node", why),
    };
    apart(turns, work).await.unwrap_or_else(|| refusal("node", too_slow()))
}

async fn inspect(
    config: &AgentConfig,
    application: &Application,
    inquiry: Inquiry,
) -> Result<Inspection, String> {
    let redis = config.redis.as_ref().ok_or("this node has no Redis");
    Ok(match inquiry {
        Inquiry::Activity => {
            let mut found =
                activity::sessions(postgres(config)?, None).await.map_err(activity::failure)?;
            found.transactions_per_second = *application.transaction_rate.borrow();
            Inspection::Activity(found)
        }
        Inquiry::FindInActivity(sought) => Inspection::Activity(
            activity::sessions(postgres(config)?, Some(&sought))
                .await
                .map_err(activity::failure)?,
        ),
        Inquiry::FindInClients(sought) => {
            Inspection::Clients(clients::find(redis?, |one| sought.includes(one)).await?)
        }
        Inquiry::Replication => Inspection::Replication(
            activity::replication(postgres(config)?).await.map_err(activity::failure)?,
        ),
        Inquiry::Statements => {
            // The figures are of use without their texts.
            let _ = application.postgres.fetch_texts(postgres(config)?).await;
            Inspection::Statements(
                application.postgres.lock().ledger.report(os::now(), os::wall())?,
            )
        }
        Inquiry::Commands => Inspection::Statements(application.redis.report(redis?).await?),
        Inquiry::Clients => Inspection::Clients(clients::read(redis?).await?),
        Inquiry::Log(_, filter) | Inquiry::RotatedLog(_, filter) if filter.len() > TEXT_MAX => {
            return Err(format!("a filter is limited to {TEXT_MAX} bytes"));
        }
        Inquiry::RotatedLog(origin, filter) => {
            Inspection::Log(rotated(origin.as_ref(), &filter).map_err(|e| e.to_string())?)
        }
        Inquiry::Log(LogSource::Agent, filter) => {
            let (numbers, lines) = quorate_os::recent_log::lines();
            let numbered = numbers.clone().rev().zip(lines.iter().rev().map(Vec::as_slice));
            Inspection::Log(select(
                format!("agent, pid {}", std::process::id()),
                numbers,
                numbered,
                &filter,
            ))
        }
        Inquiry::Log(source, filter) => {
            let path = match (source, postgres(config)) {
                (LogSource::Server, Ok(postgres)) => {
                    server_log::log_file(postgres, &config.state_dir)
                }
                (LogSource::Server, _) if redis.is_err() => {
                    return Err("this node has no server".into());
                }
                _ => clients::log_file(redis?, &config.state_dir).await,
            };
            Inspection::Log(
                tail(&path, &filter).map_err(|e| format!("cannot read {}: {e}", path.display()))?,
            )
        }
    })
}

pub(super) async fn intervene(config: Arc<AgentConfig>, remedy: Remedy) -> Intervened {
    let reconnects = matches!(remedy, Remedy::AllowWrites(_)).then(|| Arc::clone(&config));
    let work = async move || {
        apply(&config, remedy).await.unwrap_or_else(|why| Intervened::Refused(why.into()))
    };
    match (apart(&SERVER, work).await, reconnects) {
        (Some(Intervened::Done(done)), Some(config)) => {
            Intervened::Done(done + &reconnect_poolers(&config).await)
        }
        (outcome, _) => outcome.unwrap_or_else(|| Intervened::Unknown(too_slow())),
    }
}

async fn apply(config: &AgentConfig, remedy: Remedy) -> Result<Intervened, &'static str> {
    let redis = config.redis.as_ref().ok_or("this node has no Redis");
    let (me, routes) = (&config.node.node_id, &config.cluster.routes);
    Ok(match remedy {
        Remedy::KillClients(shown) => clients::kill(redis?, &shown).await,
        Remedy::KillScript => clients::kill_script(redis?).await,
        Remedy::ResumePooler(name) => {
            let mut own = routes.iter().filter(|route| route.updaters(me).contains(me));
            let pooler = own.find(|route| route.name == name).and_then(|route| route.pooler());
            pgbouncer::resume_forgotten(pooler.ok_or("this node has no such PgBouncer route")?)
                .await
        }
        remedy => {
            let own_roles =
                Vec::from_iter(routes.iter().filter_map(|one| one.client.user.as_deref()));
            remedies::intervene(postgres(config)?, &config.state_dir, &own_roles, remedy).await
        }
    })
}

/// A session keeps the defaults of its role and database, and a pooler keeps its sessions. Returns a clause
/// for each pooler that this agent has had reconnect.
async fn reconnect_poolers(config: &AgentConfig) -> String {
    let me = &config.node.node_id;
    let own = config.cluster.routes.iter().filter(|route| route.updaters(me).contains(me));
    let all = own.map(|route| async move {
        timeout(WORK_MAX / 3, pgbouncer::reconnect(route.pooler()?)).await.ok()?.ok()?;
        Some(format!("; PgBouncer ({}) reconnects", route.name))
    });
    futures_util::future::join_all(Vec::from_iter(all)).await.into_iter().flatten().collect()
}

fn rotated(path: &Path, filter: &str) -> std::io::Result<LogTail> {
    if !SERVED.lock().unwrap_or_else(PoisonError::into_inner).iter().any(|own| own == path) {
        return Err(std::io::Error::other("that is not a recent log file"));
    }
    let written = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    let beside = path.with_file_name("").read_dir()?.flatten().map(|file| file.path());
    let newer = beside.filter(|own| {
        own != path && own.extension() == path.extension() && written(own) >= written(path)
    });
    Ok(LogTail { precedes_gap: newer.count() > 1, ..tail(path, filter)? })
}

fn tail(path: &Path, filter: &str) -> std::io::Result<LogTail> {
    // Reading a pipe would take the lines from its real reader.
    let found = std::fs::metadata(path)?;
    if !found.is_file() {
        return Err(std::io::Error::other("it is not a regular file"));
    }
    let mut file = std::fs::File::open(path)?;
    let mut bytes = vec![];
    let start = file.seek(SeekFrom::Start(found.len().saturating_sub(SEARCHED_BYTES)))?;
    file.take(SEARCHED_BYTES).read_to_end(&mut bytes)?;
    // The last line may be half written, and the first may begin in the middle.
    bytes.truncate(bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    let end = start + bytes.len() as u64;
    let lines = bytes.split_inclusive(|byte| *byte == b'\n').rev().scan(end, |at, line| {
        *at -= line.len() as u64;
        (*at > start || start == 0).then_some((*at, line))
    });
    let mut served = SERVED.lock().unwrap_or_else(PoisonError::into_inner);
    served.retain(|own| own != path);
    served.insert(0, path.into());
    served.truncate(SERVED_MAX);
    Ok(LogTail {
        inode: found.ino(),
        ..select(path.display().to_string(), start..end, lines, filter)
    })
}

fn select<'a>(
    origin: String,
    mut searched: Range<u64>,
    newest_first: impl Iterator<Item = (u64, &'a [u8])>,
    filter: &str,
) -> LogTail {
    let shown = |(at, line)| {
        let line = Some(String::from_utf8_lossy(line)).filter(|line| has_words(line, filter))?;
        let line =
            shortened(&visible(&without_secrets(line.trim_end()).replace('\t', "  ")), CHARS_MAX);
        // A filter must not confirm a guess at what was masked.
        has_words(&line, filter).then_some((at, line))
    };
    let mut lines = Vec::from_iter(newest_first.filter_map(shown).take(LINES_MAX));
    searched.start = lines.get(LINES_MAX - 1).map_or(searched.start, |(at, _)| *at);
    lines.reverse();
    LogTail { origin, searched, lines, inode: 0, precedes_gap: false }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(log: &[u8], filter: &str) -> LogTail {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, log).unwrap();
        tail(file.path(), filter).unwrap()
    }

    #[test]
    fn a_log_is_whole_lines_of_text_without_known_secrets() {
        let log = b"a \x1b[2J \xff\r\nERROR password=hunter2\nhalf";
        assert_eq!(
            read(log, "").lines,
            [(0, "a \\u{1b}[2J \u{fffd}".into()), (10, "ERROR password=***".into())]
        );
        assert_eq!(read(log, "error PASS").lines.len(), 1);
        assert_eq!(read(log, "hunter").lines, []);
    }

    #[test]
    fn a_long_log_says_where_the_search_began() {
        let log = "123456789\n".repeat(200_000);
        let all = read(log.as_bytes(), "");
        assert_eq!((all.lines.len(), all.searched), (LINES_MAX, 1_995_000..2_000_000));
        assert_eq!(read(log.as_bytes(), "x").searched.start, 2_000_000 - SEARCHED_BYTES);
    }

    #[test]
    fn only_a_file_that_was_served_is_read_after_its_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let [first, second, third] =
            ["1.log", "2.log", "3.log"].map(|name| directory.path().join(name));
        std::fs::write(&first, "a\n").unwrap();
        assert!(rotated(&first, "").is_err());
        tail(&first, "").unwrap();
        std::fs::write(&first, "a\nb\n").unwrap();
        for (next, precedes_gap) in [(second, false), (third, true)] {
            std::fs::write(next, "").unwrap();
            let found = rotated(&first, "").unwrap();
            assert_eq!((found.lines.len(), found.precedes_gap), (2, precedes_gap));
        }
    }
}
