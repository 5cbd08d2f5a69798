//! Checks the server's own configuration for what would make a role change fail.

use quorate_model::Span;
use quorate_model::message::{Kind, Message, message};
use quorate_os as os;
use quorate_wire::redis::{Connection, Error, Info};

use crate::Driver;

/// How often the commands and settings are checked. Each check counts in `INFO errorstats`.
const INTERVAL: Span = Span::secs(30);
const FILES_INTERVAL: Span = Span::secs(300);
/// How often a replica above its `maxmemory` asks for the primary's, and how long it waits.
const PRIMARY_INTERVAL: Span = Span::secs(2);
const PRIMARY_MAX: std::time::Duration = std::time::Duration::from_millis(500);

/// The commands of a role change. The first word alone is a syntax error, and so changes nothing.
const NEEDED: [&[&str]; 4] = [
    &["REPLICAOF", "NO", "ONE"],
    &["CLIENT", "PAUSE", "1", "WRITE"],
    &["CLIENT", "UNPAUSE"],
    &["CLIENT", "KILL", "TYPE", "normal"],
];

/// What `INFO` shows against promoting this replica.
fn problems_in(info: &Info, stops_on_failed_save: bool) -> Vec<Message> {
    let mut problems = vec![];
    if info.is_primary() {
        return problems;
    }
    if info.number("slave_priority") == Some(0) {
        problems.push(
            message!("replica-priority is 0, which forbids its promotion")
                .hint("raise replica-priority"),
        );
    }
    if info.text("aof_last_write_status") == "err"
        || stops_on_failed_save && info.text("rdb_last_bgsave_status") == "err"
    {
        problems.push(
            message!("Redis cannot save its data, so it would refuse writes as primary")
                .hint("make its directory writable, and free disk space"),
        );
    }
    let limit = info.number("maxmemory").filter(|limit| *limit > 0);
    if let Some(limit) = limit.filter(|limit| info.number("used_memory_dataset") > Some(*limit))
        && info.text("maxmemory_policy") == "noeviction"
    {
        problems.push(
            message!(
                "its data exceeds maxmemory ({limit} bytes), so it would refuse writes as primary"
            )
            .hint("raise its maxmemory"),
        );
    }
    problems
}

/// A server's `maxmemory`, and whether it evicts keys there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MemoryLimit {
    /// `u64::MAX` without a limit.
    bytes: u64,
    evicts: bool,
}

impl MemoryLimit {
    fn of(info: &Info) -> Self {
        let bytes = info.number("maxmemory").filter(|limit| *limit > 0).unwrap_or(u64::MAX);
        Self { bytes, evicts: info.text("maxmemory_policy") != "noeviction" }
    }
}

/// The limit of a replica that would evict keys as soon as it is promoted.
fn exceeded_limit(info: &Info) -> Option<u64> {
    let own = MemoryLimit::of(info);
    let used =
        info.number("used_memory")?.saturating_sub(info.number("mem_not_counted_for_evict")?);
    (!info.is_primary() && own.evicts && used > own.bytes).then_some(own.bytes)
}

/// The same, unless the primary evicts at that limit too, as a full cache does.
fn evicts_above(info: &Info, primary: Option<MemoryLimit>) -> Option<u64> {
    let limit = exceeded_limit(info)?;
    let is_tighter = match primary {
        Some(primary) => primary.bytes > limit || !primary.evicts,
        None => info.number("used_memory_dataset") > Some(limit),
    };
    is_tighter.then_some(limit)
}

/// The result of the last check of the commands and settings.
#[derive(Default)]
pub(super) struct Fitness {
    /// The run of the server that was checked, and when.
    checked: Option<(String, quorate_model::Timestamp)>,
    problems: Vec<Message>,
    stops_on_failed_save: bool,
    /// The configuration file's time of modification when it was last read, and when it is read again.
    files_checked: Option<(Option<std::time::SystemTime>, quorate_model::Timestamp)>,
    /// The limit that the primary last had, and when it was last asked.
    primary_limit: Option<MemoryLimit>,
    primary_asked: quorate_model::Timestamp,
}

impl Driver {
    /// Updates `facts.unfit` and `facts.evicts_above`.
    pub(super) async fn check_fitness(&mut self, info: &Info) {
        // An operator who fixes a problem waits for the next check.
        let interval = if self.fitness.problems.is_empty() { INTERVAL } else { Span::secs(5) };
        let is_current =
            |(run, at): &(String, _)| run == info.run_id() && os::now().since(*at) < interval;
        if !self.fitness.checked.as_ref().is_some_and(is_current) && !info.is_loading() {
            let mut problems = self.configuration_problems().await;
            problems.splice(..0, self.login_problem().await);
            let stops = self.setting("stop-writes-on-bgsave-error").await;
            self.fitness = Fitness {
                checked: Some((info.run_id().to_owned(), os::now())),
                problems,
                stops_on_failed_save: stops.as_deref() != Some("no"),
                ..self.fitness
            };
        }
        self.check_files().await;
        if exceeded_limit(info).is_some() && info.is_linked() {
            self.read_primary_limit().await;
        }
        self.facts.evicts_above = evicts_above(info, self.fitness.primary_limit);
        self.facts.unfit.clone_from(&self.fitness.problems);
        self.facts.unfit.extend(problems_in(info, self.fitness.stops_on_failed_save));
    }

    async fn read_primary_limit(&mut self) {
        let upstream = self.following.as_ref().and_then(|own| self.setup.peers.get(&own.node));
        let is_due = os::now().since(self.fitness.primary_asked) >= PRIMARY_INTERVAL;
        let Some(route) = upstream.filter(|_| is_due).map(|peer| peer.route.clone()) else {
            return;
        };
        self.fitness.primary_asked = os::now();
        let read = async { Connection::tcp(&route, &self.setup.login).await?.info().await };
        if let Ok(Ok(info)) = tokio::time::timeout(PRIMARY_MAX, read).await {
            self.fitness.primary_limit = Some(MemoryLimit::of(&info));
        }
    }

    /// An open connection outlasts a change of the password, but a role change needs new ones.
    async fn login_problem(&self) -> Option<Message> {
        let setup = &self.setup;
        let ping = async {
            Connection::unix(&setup.config.socket, &setup.login).await?.call::<()>(&["PING"]).await
        };
        let error = ping.await.err().filter(|error| error.is("WRONGPASS") || error.is("NOAUTH"))?;
        let problem =
            message!("Redis no longer accepts its agent's password").because(error.to_string());
        let hint = "restore Redis's password, or change the agent's and restart the agent";
        Some(problem.hint(hint).of_kind(Kind::LoginRefused))
    }

    /// Has Redis read the owner's file whenever that has changed, and now and then for the files that it includes.
    pub(super) async fn check_files(&mut self) {
        let Some(file) = self.setup.config.config_file.clone() else { return };
        let modified = file.metadata().and_then(|found| found.modified()).ok();
        let is_current = |(then, due): &(_, _)| *then == modified && os::now() < *due;
        if !self.fitness.files_checked.as_ref().is_some_and(is_current) {
            let mut found = crate::server::rejected_line(&self.setup, &file).await;
            if matches!(found, Ok(None)) && self.process.is_some() {
                // A start that is merely slow has not failed.
                found =
                    Ok(crate::server::refused_start(&self.setup, &file).await.unwrap_or_default());
            }
            let pause = if matches!(found, Ok(None)) { FILES_INTERVAL } else { Span::secs(5) };
            self.fitness.files_checked = Some((modified, os::now() + pause));
            if let Ok(problem) = found {
                self.facts.start_problem = problem;
            }
        }
    }

    /// `None` if `CONFIG` is disabled.
    async fn setting(&mut self, name: &str) -> Option<String> {
        let (_, value): (String, String) = self.call(&["CONFIG", "GET", name]).await.ok()?;
        Some(value)
    }

    async fn configuration_problems(&mut self) -> Vec<Message> {
        let user = self.setup.login.user.clone().unwrap_or_else(|| "default".into());
        let mut problems = vec![];
        for words in NEEDED {
            let command = words[0];
            let dry_run = [&["ACL", "DRYRUN", &user], words].concat();
            let is_unknown = matches!(self.call::<()>(&[command]).await,
                Err(Error::Refused(error)) if error.contains("unknown command"));
            if is_unknown {
                problems.push(
                    message!("Redis has no command {command}, which a role change needs").hint(
                        format!(
                            "remove \
                     rename-command {command} from redis.config_file, and restrict it with an ACL"
                        ),
                    ),
                );
            } else if self.call::<String>(&dry_run).await.is_ok_and(|reply| reply != "OK") {
                problems.push(
                    message!(
                        "the Redis user {user} may not run {command}, which a role change needs"
                    )
                    .hint("give it +@all"),
                );
            }
        }
        problems.dedup();
        // After a failover, the new primary and the failed one are no replicas.
        let left = self.setup.peers.len().saturating_sub(1);
        let wanted = self.setting("min-replicas-to-write").await.and_then(|n| n.parse().ok());
        problems.extend(wanted.filter(|wanted: &usize| *wanted > left).map(|wanted| {
            message!(
                "min-replicas-to-write is {wanted}, so Redis would refuse writes after a failover"
            )
            .hint(format!("set it to at most {left}"))
        }));
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_loses_keys_only_if_its_primary_keeps_more() {
        let evicts = |used, dataset, primary: Option<(u64, bool)>| {
            let info = Info::parse(&format!(
                "maxmemory:100\nmaxmemory_policy:allkeys-lru\nused_memory:{used}\n\
                 mem_not_counted_for_evict:10\nused_memory_dataset:{dataset}"
            ));
            evicts_above(&info, primary.map(|(bytes, evicts)| MemoryLimit { bytes, evicts }))
        };
        assert_eq!(evicts(150, 80, Some((300, true))), Some(100));
        assert_eq!(evicts(111, 80, Some((100, false))), Some(100));
        assert_eq!(evicts(111, 80, Some((100, true))), None, "a full cache");
        assert_eq!(evicts(110, 80, Some((300, true))), None);
        assert_eq!([80, 101].map(|dataset| evicts(150, dataset, None)), [None, Some(100)]);
    }

    #[test]
    fn a_replica_that_would_refuse_writes_is_unfit() {
        let count = |text: &str, stops| problems_in(&Info::parse(text), stops).len();
        let full = "maxmemory:10\nused_memory_dataset:11\nmaxmemory_policy:";
        assert_eq!(count(&format!("{full}noeviction"), true), 1);
        assert_eq!(count(&format!("{full}allkeys-lru"), true), 0);
        assert_eq!([true, false].map(|stops| count("rdb_last_bgsave_status:err", stops)), [1, 0]);
        assert_eq!(["0", "100"].map(|n| count(&format!("slave_priority:{n}"), true)), [1, 0]);
    }
}
