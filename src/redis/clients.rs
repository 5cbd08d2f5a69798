//! The commands behind a node's Clients tab, and the interventions.

use std::path::{Path, PathBuf};

use quorate_config::redis::RedisConfig;
use quorate_model::inspection::{CHARS_MAX, Clients, ROWS_MAX, RedisClient, SlowCommand};
use quorate_model::remedy::Intervened;
use quorate_model::sessions::{Member as _, Selection};
use quorate_model::text::shortened;
use quorate_model::{Span, WallTime};
use quorate_wire::redis::{Connection, Error};
use redis::Value;

/// `CLIENT LIST` has no limit and blocks the server, so more clients than this are listed only for a remedy.
const LISTED_MAX: u64 = 5_000;

pub(super) async fn connect(config: &RedisConfig) -> Result<Connection, String> {
    Connection::unix(&config.socket, &crate::login(config)?)
        .await
        .map_err(|why| format!("cannot query Redis: {why}"))
}

pub async fn read(config: &RedisConfig) -> Result<Clients, String> {
    list(config, LISTED_MAX, |_| true).await
}

/// The clients that are `wanted`, however many others there are.
pub async fn find(
    config: &RedisConfig,
    wanted: impl Fn(&RedisClient) -> bool,
) -> Result<Clients, String> {
    list(config, u64::MAX, wanted).await
}

async fn list(
    config: &RedisConfig,
    connections_max: u64,
    wanted: impl Fn(&RedisClient) -> bool,
) -> Result<Clients, String> {
    let mut server = connect(config).await?;
    let info = server.info().await?;
    let connections = info.number("connected_clients").unwrap_or(0)
        + info.number("connected_slaves").unwrap_or(0);
    let list = match connections <= connections_max {
        true => server.call(&["CLIENT", "LIST"]).await?,
        false => String::new(),
    };
    let own_user = config.user.as_deref().unwrap_or("default");
    Ok(Clients {
        at: quorate_os::wall(),
        connections,
        commands_per_second: info.number("instantaneous_ops_per_sec").unwrap_or(0),
        clients: list
            .lines()
            .map(|line| client(line, own_user))
            .filter(wanted)
            .take(ROWS_MAX)
            .collect(),
        slow_log: slow_log(&mut server).await?,
    })
}

pub(super) async fn slow_log(server: &mut Connection) -> Result<Vec<SlowCommand>, Error> {
    let entries: Vec<Value> = server.call(&["SLOWLOG", "GET", "128"]).await?;
    Ok(entries.iter().filter_map(slow_command).collect())
}

fn client(line: &str, own_user: &str) -> RedisClient {
    let text = |name| {
        shortened(line.split(' ').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default(), 100)
    };
    let number = |name| text(name).parse().unwrap_or(0);
    let flags = text("flags=");
    let protected = if flags.contains(['S', 'M']) {
        Some("it is replication")
    } else {
        (flags.contains('U') && text("user=") == own_user)
            .then_some("it may be one of quorate's own")
    };
    RedisClient {
        flags,
        protected: protected.map(Into::into),
        id: number("id="),
        address: text("addr="),
        user: text("user="),
        name: text("name="),
        idle_s: number("idle="),
        command: text("cmd="),
    }
}

pub async fn kill(config: &RedisConfig, shown: &Selection) -> Intervened {
    let was_shown = |one: &RedisClient| shown.ids.contains(&one.member_id());
    let (now, mut server) = match (find(config, was_shown).await, connect(config).await) {
        (Ok(now), Ok(server)) => (now, server),
        (Err(why), _) | (_, Err(why)) => return Intervened::Refused(why),
    };
    let mut killed = 0;
    for one in
        now.clients.iter().filter(|one| one.protected.is_none() && shown.includes(*one, now.at))
    {
        match server.call::<usize>(&["CLIENT", "KILL", "ID", &one.id.to_string()]).await {
            Ok(count) => killed += count,
            Err(why) => return Intervened::Unknown(format!("after {killed} clients: {why}")),
        }
    }
    match killed {
        0 => Intervened::Refused("they have all ended, changed or must stay".into()),
        _ => Intervened::Done(shown.outcome(killed, "client")),
    }
}

/// Redis itself refuses to kill a script that has written.
pub async fn kill_script(config: &RedisConfig) -> Intervened {
    let mut server = match connect(config).await {
        Ok(server) => server,
        Err(why) => return Intervened::Refused(why),
    };
    let killed = match server.call::<()>(&["SCRIPT", "KILL"]).await {
        // It is a function.
        Err(error) if error.is("BUSY") => server.call(&["FUNCTION", "KILL"]).await,
        killed => killed,
    };
    let why = match killed {
        Ok(()) => return Intervened::Done("killed the running script".into()),
        Err(Error::Unreachable(why)) => return Intervened::Unknown(why),
        Err(error) if error.is("NOTBUSY") => "no script is running".into(),
        Err(error) if error.is("UNKILLABLE") => {
            "the script has written, so Redis cannot kill it; wait for it, or fail over".into()
        }
        Err(Error::Refused(why)) => why,
    };
    Intervened::Refused(why)
}

pub(super) const RECENT_SLOW: &[&str] = &["SLOWLOG", "GET", "8"];

/// The name of the slowest command of the last minute. Its arguments are clients' data.
pub(super) fn slowest(log: &[Value]) -> Option<String> {
    let is_recent = |one: &SlowCommand| one.at.until(quorate_os::wall()) < Span::secs(60);
    let slowest =
        log.iter().filter_map(slow_command).filter(is_recent).max_by_key(|one| one.duration_us)?;
    slowest.command.split(' ').next().map(str::to_uppercase)
}

fn slow_command(entry: &Value) -> Option<SlowCommand> {
    let [Value::Int(id), Value::Int(at), Value::Int(took), Value::Array(words), ..] =
        entry.as_sequence()?
    else {
        return None;
    };
    let words = words.iter().filter_map(|word| match word {
        Value::BulkString(bytes) => Some(String::from_utf8_lossy(bytes)),
        _ => None,
    });
    Some(SlowCommand {
        id: id.unsigned_abs(),
        at: WallTime(at.saturating_mul(1_000)),
        duration_us: took.unsigned_abs(),
        command: shortened(&Vec::from_iter(words).join(" "), CHARS_MAX),
    })
}

/// The `logfile` of the running server, or else the file that has its output.
pub async fn log_file(config: &RedisConfig, state_dir: &Path) -> PathBuf {
    let named = async {
        connect(config)
            .await
            .ok()?
            .call::<Vec<String>>(&["CONFIG", "GET", "logfile"])
            .await
            .ok()?
            .pop()
    };
    match named.await.filter(|name| !name.is_empty()) {
        Some(name) => config.data_dir.join(name),
        None => state_dir.join(crate::server::LOG),
    }
}
