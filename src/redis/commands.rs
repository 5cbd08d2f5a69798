//! Measures the commands of Redis's clients, and their errors.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_config::redis::RedisConfig;
use quorate_model::statements::{Errors, Ledger, Source, Statements, Text, Work, id_of};
use quorate_os as os;
use quorate_wire::redis::Info;

/// Those of the agent, of replication, and of connecting.
const OWN: [&str; 14] = [
    "acl",
    "auth",
    "client",
    "config",
    "hello",
    "info",
    "ping",
    "psync",
    "replconf",
    "replicaof",
    "role",
    "select",
    "slowlog",
    "wait",
];

#[derive(Default)]
pub struct Measured {
    pub ledger: Ledger,
    /// Each error's count at the last reading.
    errors: BTreeMap<String, u64>,
}

#[derive(Clone, Default)]
pub struct Commands(Arc<Mutex<Measured>>);

impl Commands {
    pub fn lock(&self) -> MutexGuard<'_, Measured> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the usual `INFO`, and `INFO commandstats`.
    pub(super) fn note(&self, info: &Info, stats: &Info) {
        let Measured { ledger, errors } = &mut *self.lock();
        let is_of_clients = |name: &str| !OWN.contains(&name.split('|').next().unwrap_or(name));
        let all = Vec::from_iter(stats.commands().filter(|(name, ..)| is_of_clients(name)));
        let counters = all
            .iter()
            .map(|(name, count, time)| (id_of(name), Work { count: *count, time_us: *time }));
        let before = std::mem::replace(
            errors,
            info.errors().map(|(code, count)| (code.into(), count)).collect(),
        );
        let new = errors.iter().filter_map(|(code, count)| {
            let count = count.checked_sub(before.get(code).copied().unwrap_or(0))?;
            (count > 0).then(|| (code.clone(), (count, Default::default())))
        });
        ledger.follow_role(info.is_primary());
        ledger.note_counters(
            (Source::Commandstats, os::now()),
            counters.collect(),
            Some(Errors::from_iter(new)),
        );
        ledger.describe(all.iter().map(|(name, ..)| {
            (id_of(name), Text { query: name.to_uppercase().replace('|', " "), ..Text::default() })
        }));
    }

    /// Each command's example is its newest entry in the slow log.
    pub async fn report(&self, config: &RedisConfig) -> Result<Statements, String> {
        let mut found = self.lock().ledger.report(os::now(), os::wall())?;
        let slow_log =
            crate::clients::slow_log(&mut crate::clients::connect(config).await?).await?;
        for one in &mut found.statements {
            let name = format!("{} ", one.query_id);
            let mut calls = slow_log.iter().map(|entry| &entry.command);
            one.example = calls.find(|call| call.to_uppercase().starts_with(&name)).cloned();
        }
        Ok(found)
    }
}
