//! What runs out, and what is overloaded, by the vitals. A warning has the figure, the time left and the
//! largest known consumer.

use quorate_model::error::{ErrorKind, ServerError};
use quorate_model::finding::{Action, Code, Finding, Part};
use quorate_model::message::Message;
use quorate_model::observation::{Blocked, NodeReport, ResourceFacts, ResourceState};
use quorate_model::readiness::Slot;
use quorate_model::size::Size;
use quorate_model::state::Verdict;
use quorate_model::text::counted;
use quorate_model::view::NodeView;
use quorate_model::vitals::{INTERVAL, SLOW_REPLY_US, Vital, Vitals, can_evict, percent};
use quorate_model::{NodeId, Span, freshness};

use super::{Case, sessions, statements};
use crate::answers::{Answers, Fresh, Missing};
use crate::trends::Trend;

/// A resource warns at this percentage, and from the lower one if it will run out soon.
pub const NEARLY_FULL: u64 = 90;
const FILLING: u64 = 70;
const SOON: Span = Span::secs(3_600);
/// A disk warns from this percentage, if it fills so fast that it lasts only minutes.
const RUSHING: (u64, Span) = (30, Span::secs(600));
/// A sequence or the transaction IDs warn from half their range, if the rest lasts less than this.
const DAY: Span = Span::secs(86_400);
/// Freezing a large database takes days.
const AGE_WARNS: u64 = 1_500_000_000;
/// A transaction this old may be what holds back VACUUM.
const OLD_TRANSACTION: Span = Span::secs(3_600);
/// How long overload has to last.
const SUSTAINED: Span = Span::secs(30);
/// Ordinary benchmarks keep every CPU busy, but with fewer tasks each.
const RUNNABLE_MAX: u64 = 10;
const PRESSURE_MAX: u64 = 50;
const SLOW_WRITE: Span = Span::millis(500);
/// A consumer is named if it has this much of what is used.
const LARGE_PERCENT: u64 = 10;

pub(super) fn check(case: &Case<'_>, answers: &mut Answers) {
    for node in &case.view.nodes {
        let Some(trend) = case.trends.and_then(|all| all.of(&node.node)) else { continue };
        let id = &node.node;
        let evidence = case.server(node).ok_or(Missing::FromNode).and_then(|server| {
            let age = Some(trend.at.until(case.view.made));
            let unchecked = || Missing::from(Code::NotChecked.about(id));
            Fresh::within(server.get(), age, freshness::VITALS).ok_or_else(unchecked)
        });
        answers.judge((Part::Vitals, Some(id.as_str())), evidence, |server| {
            let is_primary = case.view.primary.as_ref() == Some(id);
            let of_primary = is_primary.then(|| {
                [ages(id, server, trend), memory(id, server, trend), sequence(id, server, trend)]
            });
            let is_the_load = statements::is_the_load(server, &trend.now);
            let overload = overload(id, trend).map(|found| found.self_explained(!is_the_load));
            let slow = statements::slow(case, id, &trend.now);
            let is_full = matches!(server.blocked, Some(Blocked::Full { .. }));
            let of_any = [
                sessions::filling(id, &trend.now).filter(|_| !is_full),
                sessions::idle_transactions(id, &trend.now),
                slow.map(|found| found.self_explained(is_the_load && overload.is_some())),
                overload,
                statements::errors(case, id, &trend.now),
                sessions::pool(case, &trend.now),
            ];
            let of_resources = of_primary.into_iter().flatten().chain(of_any).flatten();
            of_resources.chain(super::consumers::check(case, id, server, trend))
        });
    }
}

fn in_about(time: Span) -> String {
    match time.as_millis().div_ceil(60_000).max(1) as usize {
        minutes @ ..120 => counted(minutes, "minute"),
        minutes @ ..2_880 => counted(minutes / 60, "hour"),
        minutes => counted(minutes / 1_440, "day"),
    }
}

/// The end of a sentence about something that grows.
fn forecast(trend: &Trend, vital: Vital, label: &str, left: u64) -> String {
    let time = trend.time_left(vital, label, left);
    time.map(|time| format!(", about {} left", in_about(time))).unwrap_or_default()
}

/// How full something is, if that calls for a warning.
fn fullness(trend: &Trend, vital: Vital, label: &str, limit: u64) -> Option<String> {
    let used = trend.now.of(vital, label)?;
    let share = percent(used, limit);
    let left = limit.saturating_sub(used);
    let is_soon = || trend.time_left(vital, label, left).is_some_and(|time| time < SOON);
    // A copy of the primary fills a standby's disk fast, and ends by itself.
    let is_serving =
        trend.now.get(Vital::Connections).or(trend.now.get(Vital::RedisKeys)).is_some();
    let rush = trend.time_left_at_once(vital, label, left).filter(|time| *time < RUSHING.1);
    match rush.filter(|_| vital == Vital::UsedBytes && share >= RUSHING.0 && is_serving) {
        Some(time) => Some(format!("{share}% full, about {} left", in_about(time))),
        None => (share >= NEARLY_FULL || share >= FILLING && is_soon())
            .then(|| format!("{share}% full{}", forecast(trend, vital, label, left))),
    }
}

/// Whether half of a range is used, and the rest would not last a day.
fn runs_out(trend: &Trend, vital: Vital, label: &str, limit: u64) -> bool {
    let used = trend.now.of(vital, label).unwrap_or(0);
    let time = || trend.time_left(vital, label, limit.saturating_sub(used));
    used >= limit / 2 && time().is_some_and(|time| time < DAY)
}

/// The fullest sequence, unless its error is known already.
fn sequence(node: &NodeId, server: &ResourceFacts, trend: &Trend) -> Option<Finding> {
    let error = server.writes.as_ref().and_then(|writes| writes.client_error.as_deref());
    let has_failed = error.is_some_and(quorate_model::client_errors::is_of_range);
    let filling = trend.now.each(Vital::SequenceUsed).filter_map(|(name, used)| {
        let limit = trend.now.of(Vital::SequenceLimit, name)?;
        let share = percent(used, limit).min(100);
        let is_near = share >= NEARLY_FULL || runs_out(trend, Vital::SequenceUsed, name, limit);
        (is_near && !has_failed).then_some((share, name, limit.saturating_sub(used)))
    });
    let (share, name, left) = filling.max()?;
    let found = Code::SequenceFilling.about(node);
    Some(match left {
        0 => found
            .saying(format!("sequence {name} has run out"))
            .writes(quorate_model::writes::Writes::Partly),
        _ => found
            .saying(format!(
                "sequence {name} is {share}% used{}",
                forecast(trend, Vital::SequenceUsed, name, left)
            ))
            .adding(format!("it has {left} more values")),
    })
}

/// The fullest volume of a node, if it is nearly full.
pub(super) fn disk(case: &Case<'_>, report: &NodeReport) -> Option<Finding> {
    let node = &report.member.node;
    let trend = case.vitals(&report.member.node)?;
    let fullest = |used: Vital, free: Vital| {
        let volumes = trend.now.each(used).filter_map(|(path, value)| {
            let limit = value.saturating_add(trend.now.of(free, path)?);
            Some((percent(value, limit), path, value, fullness(trend, used, path, limit)?))
        });
        volumes.max()
    };
    let found = Code::DiskFilling.about(node).self_explained(true);
    let Some((_, path, used, how)) = fullest(Vital::UsedBytes, Vital::FreeBytes) else {
        let (_, path, _, how) = fullest(Vital::UsedInodes, Vital::FreeInodes)?;
        let found = found.saying(format!("the inodes of {path} on {node} are {how}"));
        return Some(found.remedied(format!("delete files on that volume of {node}")));
    };
    let summary = format!("the disk of {node} is {how}");
    let free = Size(trend.now.of(Vital::FreeBytes, path)?);
    let found = found
        .saying(&summary)
        .detailed(Message::from(&summary).because(format!("{free} free in {path}")));
    let wal = report.disks.iter().rfind(|space| ["data", "wal"].contains(&&*space.what));
    let is_large = |bytes: &u64| {
        wal.is_some_and(|space| space.path == path) && percent(*bytes, used) >= LARGE_PERCENT
    };
    let archive = trend.now.get(Vital::ArchiveWal).filter(is_large);
    let slots = || report.resource.serving.iter().flat_map(|serving| &serving.slots);
    let droppable = |name: &str| slots().find(|slot| slot.name == name && slot.may_be_dropped());
    // The slot of a standby that keeps up retains only WAL that the server would keep anyway.
    let mut others = case.view.nodes.iter().filter(|other| other.node != *node);
    let all_keep_up =
        case.view.primary.as_ref() != Some(node) || others.all(|it| it.verdict == Verdict::Healthy);
    let is_of_standby = |name: &str| {
        name.starts_with("quorate_") && !slots().any(|slot| slot.name == name && slot.logical)
    };
    let slot = (trend.now.each(Vital::SlotWal))
        .filter(|(name, bytes)| is_large(bytes) && !(all_keep_up && is_of_standby(name)))
        .max_by_key(|(name, bytes)| (*bytes, droppable(name).is_some()));
    Some(match (slot, archive) {
        (Some((name, bytes)), _) if Some(bytes) >= archive => {
            let found = found.saying(format!("{summary}: slot {name} retains {}", Size(bytes)));
            match droppable(name) {
                Some(slot) => dropping(case, found, node, slot),
                None if is_of_standby(name) => found,
                None => found.remedied(format!(
                    "let the consumer of {name} catch up, or add disk space on {node}"
                )),
            }
        }
        (_, Some(bytes)) => found
            .saying(format!("{summary}: {} of WAL is not archived", Size(bytes)))
            .remedied(format!("repair the archive or archive_command on {node}"))
            .self_explained(false),
        _ => found,
    })
}

pub(super) fn dropping(case: &Case<'_>, found: Finding, node: &NodeId, slot: &Slot) -> Finding {
    // Without a primary, the command is refused, and the slot may be the last copy.
    if case.view.primary.is_none() {
        return found.remedied(format!("add disk space on {node}"));
    }
    found
        .remedied(format!("drop slot {}, unless its consumer will return", slot.name))
        .by(Action::DropSlot { node: node.clone(), slot: slot.name.clone() })
}

/// The higher of the two ages, with its name.
fn oldest_id(trend: &Trend) -> Option<(u64, Vital, &'static str)> {
    let kinds = [(Vital::TransactionAge, "transaction"), (Vital::MultixactAge, "multixact")];
    kinds.into_iter().filter_map(|(vital, name)| Some((trend.now.get(vital)?, vital, name))).max()
}

/// VACUUM freezes nothing that an open transaction can see, and waits for its locks.
fn vacuum(trend: &Trend, vital: Vital, least_age: Span) -> String {
    let old = |vital| {
        let age = trend.now.get(vital).map(Span::millis);
        trend.now.subject(vital).filter(|_| age >= Some(least_age))
    };
    let prepared = old(Vital::OldestPrepared).map(|gid| format!("prepared transaction {gid}"));
    let holder = prepared.or(old(Vital::OldestTransaction).map(Into::into));
    let is_slot_old = trend.now.get(Vital::SlotAge).is_some_and(|age| age >= AGE_WARNS / 2);
    let slot = trend.now.subject(Vital::SlotAge).filter(|_| is_slot_old);
    let first = slot.map(|slot| format!("advance or drop slot {slot}, then "));
    let first = first.or(holder.map(|holder| format!("end {holder}, then "))).unwrap_or_default();
    let database = trend.now.subject(vital).unwrap_or("?");
    format!("{first}run VACUUM in every database, beginning with {database}")
}

/// The age at which PostgreSQL stops assigning ids.
fn age_limit(server: &ResourceFacts, vital: Vital) -> u64 {
    let is_before_14 = server.version.starts_with("13");
    let margin = match vital {
        Vital::MultixactAge if is_before_14 => 100,
        _ if is_before_14 => 1_000_000,
        _ => 3_000_000,
    };
    (1 << 31) - 1 - margin
}

fn ages(node: &NodeId, server: &ResourceFacts, trend: &Trend) -> Option<Finding> {
    let (age, vital, kind) = oldest_id(trend)?;
    let limit = age_limit(server, vital);
    if age < AGE_WARNS && !runs_out(trend, vital, "", limit) {
        return None;
    }
    let left = limit.saturating_sub(age);
    // A test write is newer evidence than the vitals.
    if left == 0 && server.writes.is_none() {
        return Some(Code::Wraparound.about(node).remedied(vacuum(trend, vital, INTERVAL)));
    }
    let summary = format!(
        "{node} has used {}% of its {kind} ids{}",
        percent(age, limit).min(100),
        forecast(trend, vital, "", left)
    );
    let found = Code::WraparoundNear
        .about(node)
        .saying(summary)
        .adding(format!("it refuses writes after {left} more"));
    Some(found.remedied(vacuum(trend, vital, OLD_TRANSACTION)))
}

/// The cause of refused writes, if it is the age. The server's message may be in any language.
pub(super) fn at_wraparound(case: &Case<'_>, node: &NodeId, error: &str) -> Option<Finding> {
    let oldest = case.vitals(node).and_then(|trend| Some((trend, oldest_id(trend)?)));
    let server = case.node(node).and_then(|node| case.server(node));
    let is_at_limit = (oldest.zip(server)).is_some_and(|((_, (age, vital, _)), server)| {
        age + 1_000 >= age_limit(server.get(), vital)
    });
    let found =
        (is_at_limit || error.contains("wraparound")).then(|| Code::Wraparound.about(node))?;
    Some(match oldest {
        Some((trend, (_, vital, _))) => found.remedied(vacuum(trend, vital, INTERVAL)),
        None => found,
    })
}

/// A cache that evicts is full by design.
fn memory(node: &NodeId, server: &ResourceFacts, trend: &Trend) -> Option<Finding> {
    let limit = trend.now.get(Vital::RedisMemoryLimit)?;
    // An older agent does not count the keys.
    let [keys, expiring] =
        [Vital::RedisKeys, Vital::RedisExpiringKeys].map(|vital| trend.now.get(vital).unwrap_or(1));
    let policy = trend.now.subject(Vital::RedisMemoryLimit);
    let policy = policy.filter(|policy| !can_evict(policy, keys, expiring))?;
    let how = fullness(trend, Vital::RedisMemory, "", limit)?;
    let summary = format!("Redis on {node} is {how}: maxmemory is {}", Size(limit));
    let record = server.redis().and_then(|redis| redis.writes.as_ref());
    let refusal =
        record.and_then(|own| own.refused.as_ref().or(own.clients.as_ref().map(|one| &one.error)));
    let is_reached = refusal.is_some_and(|error| is_out_of_memory(error));
    let found = Code::MemoryFilling.about(node).saying(&summary).self_explained(!is_reached);
    let found = with_buffers(node, &trend.now, found);
    Some(match policy {
        "noeviction" => found,
        _ => found.adding(format!("{policy} can evict only {expiring} of {keys} keys")),
    })
}

fn is_out_of_memory(error: &str) -> bool {
    error.starts_with("OOM")
}

/// Names the clients' buffers if they take much of `maxmemory`. Neither a higher limit nor fewer keys help then.
fn with_buffers(node: &NodeId, now: &Vitals, found: Finding) -> Finding {
    let both = now.get(Vital::RedisClientMemory).zip(now.get(Vital::RedisMemoryLimit));
    let Some((buffers, limit)) = both.filter(|(buffers, limit)| percent(*buffers, *limit) >= 25)
    else {
        return found;
    };
    let summary = format!(
        "clients' buffers take {} of the maxmemory of {} on {node}",
        Size(buffers),
        Size(limit)
    );
    found
        .saying(summary)
        .remedied(format!("on {node}, kill the client with the largest tot-mem in CLIENT LIST"))
}

/// Redis refuses writes while it cannot save. Its log has the reason for a snapshot, and its reply that for the AOF.
fn with_save_error(case: &Case<'_>, node: &NodeId, reply: &str, found: Finding) -> Finding {
    let own =
        case.node(node).and_then(|node| node.report.as_ref()?.resource.redis()?.error.clone());
    let error = own.unwrap_or_else(|| ServerError::of_text(reply));
    let remedy = match error.kind {
        ErrorKind::DiskFull => format!("free disk space on {node}"),
        ErrorKind::PermissionDenied => format!("make the directory of Redis writable on {node}"),
        _ => format!("find the failed save in the server's log on {node}, and remove its cause"),
    };
    found.saying(format!("Redis on {node} cannot save to disk")).with_error(error).remedied(remedy)
}

/// Names why Redis refuses writes, if it is for its memory or its disk.
pub(super) fn with_redis_cause(
    case: &Case<'_>,
    node: &NodeId,
    error: &str,
    found: Finding,
) -> Finding {
    if error.starts_with("MISCONF") {
        return with_save_error(case, node, error, found);
    }
    if !is_out_of_memory(error) {
        return found;
    }
    let limit = case.vitals(node).and_then(|trend| trend.now.get(Vital::RedisMemoryLimit));
    let limit = limit.map(|limit| format!(" of {}", Size(limit))).unwrap_or_default();
    let summary =
        format!("Redis on {node} has reached its maxmemory{limit}, and refuses writes (OOM)");
    let found = found.saying(summary).remedied(Code::MemoryFilling.about(node).remedy);
    case.vitals(node).into_iter().fold(found, |found, trend| with_buffers(node, &trend.now, found))
}

fn busy_redis(code: Code, node: &NodeId, cause: &str) -> Finding {
    code.about(node)
        .saying(format!("Redis on {node} is busy with {cause}"))
        .remedied("stop the clients that send them; a failover would only move them")
}

/// A server that answers late.
pub(super) fn busy(node: &NodeId, server: &ResourceFacts) -> Finding {
    match server.redis().filter(|redis| redis.busy) {
        Some(redis) => busy_redis(Code::ServerBusy, node, &redis.refuses),
        None => Code::ServerBusy.about(node),
    }
}

fn overload(node: &NodeId, trend: &Trend) -> Option<Finding> {
    let stays = |vital, least| trend.least(vital, "", SUSTAINED) >= Some(least);
    if let Some(command) = trend.now.subject(Vital::RedisCommands)
        && trend.least(Vital::TestWrite, "", INTERVAL + INTERVAL) >= Some(SLOW_REPLY_US)
    {
        return Some(busy_redis(Code::Overloaded, node, &format!("slow commands: {command}")));
    }
    // The queue is the whole host's, and the pressure that of the server's control group.
    let waits_for_cpu = trend.now.get(Vital::CpuPressure).is_none_or(|own| own >= PRESSURE_MAX);
    let (summary, plural, remedy) = if stays(Vital::CpuQueue, RUNNABLE_MAX) && waits_for_cpu {
        let active = trend.now.of(Vital::Sessions, "active").filter(|count| *count > 0);
        let active =
            active.map(|count| format!(", and {}", counted(count as usize, "active session")));
        let queue = trend.now.get(Vital::CpuQueue)?;
        (
            format!(
                "the CPUs of {node} are saturated: {queue} tasks each{}",
                active.unwrap_or_default()
            ),
            "the CPUs of {} are saturated",
            "find the expensive queries or processes on",
        )
    } else if stays(Vital::MemoryPressure, PRESSURE_MAX) {
        let share = trend.now.get(Vital::MemoryPressure)?;
        (
            format!("{node} waits for memory {share}% of the time"),
            "{} wait for memory",
            "find what uses the memory of",
        )
    } else if stays(Vital::IoPressure, PRESSURE_MAX)
        && stays(Vital::TestWrite, SLOW_WRITE.0 / 1_000)
    {
        let latency = Span(trend.now.get(Vital::TestWrite)?.saturating_mul(1_000));
        (
            format!("the disks of {node} are saturated: a commit takes {latency}"),
            "the disks of {} are saturated",
            "find what uses the disks of",
        )
    } else {
        return None;
    };
    Some(
        Code::Overloaded
            .about(node)
            .saying(summary)
            .of_several(plural)
            .remedied(format!("{remedy} {node}")),
    )
}

/// A Redis replica whose full synchronisations keep starting over.
pub(super) fn full_sync_loop(
    case: &Case<'_>,
    node: &NodeView,
    report: &NodeReport,
) -> Option<Finding> {
    let primary = case.view.primary.as_ref()?;
    let replica = report.resource.redis()?;
    let is_running = !matches!(replica.state, ResourceState::Stopped(_));
    let trend = case.vitals(primary).filter(|_| is_running && replica.receiving_from.is_none())?;
    let since = case.history?.unlinked_since.get(&node.node)?;
    let attempts = trend.rise(Vital::RedisFullSyncs, since.until(case.view.made))?;
    // The other replicas may each have had one.
    (attempts as usize >= case.view.nodes.len().max(3)).then_some(())?;
    let limit = trend.now.subject(Vital::RedisFullSyncs).map(|limit| format!(" (now {limit})"));
    let id = &node.node;
    let found = Code::FullSyncLoop.about(id);
    if let Some(error) = replica.last_error()
        && matches!(error.kind, ErrorKind::DiskFull | ErrorKind::PermissionDenied)
    {
        return Some(super::replication::cannot_write(found, error));
    }
    Some(
        found
            .saying(format!("{id} has begun {attempts} full synchronisations, and completed none"))
            .remedied(format!(
                "raise client-output-buffer-limit{} on {primary}, if its log names that limit",
                limit.unwrap_or_default()
            )),
    )
}
