//! Reads Redis's vitals.

use quorate_config::redis::RedisConfig;
use quorate_model::client_errors::Repeats;
use quorate_model::vitals::{INTERVAL, SLOW_REPLY_US, Vital, Vitals};
use quorate_wire::redis::Info;

use crate::commands::Commands;

pub async fn read(
    config: &RedisConfig,
    vitals: &mut Vitals,
    (denials, commands): (&mut Denials, &Commands),
) -> Option<()> {
    let mut server = crate::clients::connect(config).await.ok()?;
    let info = server.info().await.ok()?;
    add(&info, vitals);
    denials.note_handshakes(&info);
    commands
        .note(&info, &Info::parse(&server.call::<String>(&["INFO", "commandstats"]).await.ok()?));
    if vitals.get(Vital::TestWrite) >= Some(SLOW_REPLY_US) {
        let log: Vec<redis::Value> = server.call(crate::clients::RECENT_SLOW).await.ok()?;
        vitals.name(Vital::RedisCommands, crate::clients::slowest(&log));
    }
    if info.is_primary() && info.number("sync_full") > Some(0) {
        let asked = ["CONFIG", "GET", "client-output-buffer-limit"];
        let (_, limits): (String, String) = server.call(&asked).await.ok()?;
        let words = limits.split(' ').skip_while(|word| !["slave", "replica"].contains(word));
        vitals.name(Vital::RedisFullSyncs, Some(Vec::from_iter(words.take(4)).join(" ")));
    }
    Some(())
}

fn add(info: &Info, vitals: &mut Vitals) {
    for (vital, name) in [
        (Vital::RedisCommands, "instantaneous_ops_per_sec"),
        (Vital::RedisClientMemory, "mem_clients_normal"),
        (Vital::RedisEvictions, "evicted_keys"),
        (Vital::RedisRefused, "rejected_connections"),
        (Vital::RedisFullSyncs, "sync_full"),
    ] {
        vitals.set(vital, info.number(name));
    }
    vitals.set(Vital::RedisMemory, info.counted_memory());
    vitals.set(Vital::RedisKeys, Some(info.keys()));
    vitals.set(Vital::RedisExpiringKeys, Some(info.expiring_keys()));
    vitals.set(Vital::RedisMemoryLimit, info.number("maxmemory").filter(|limit| *limit > 0));
    vitals.name(Vital::RedisMemoryLimit, Some(info.text("maxmemory_policy").into()));
    vitals.set_each(Vital::RedisErrors, info.errors().map(|(kind, count)| (kind.into(), count)));
}

/// Finds the error with which the server keeps denying clients access.
#[derive(Default)]
pub struct Denials {
    before: Option<Vitals>,
    /// How often replicas have connected: now, and at the time of `before`.
    handshakes: u64,
    handshakes_before: u64,
    repeats: Repeats,
}

impl Denials {
    fn note_handshakes(&mut self, info: &Info) {
        let syncs = ["sync_full", "sync_partial_ok"].into_iter();
        self.handshakes = syncs.filter_map(|name| info.number(name)).sum();
    }

    pub fn see(&mut self, now: &Vitals) -> Option<String> {
        let commands = now.get(Vital::RedisCommands)?.saturating_mul(INTERVAL.std().as_secs());
        let earlier = std::mem::replace(&mut self.handshakes_before, self.handshakes);
        let handshakes = self.handshakes.saturating_sub(earlier);
        let before = self.before.replace(now.clone())?;
        let new = now.each(Vital::RedisErrors).map(|(code, count)| {
            let earlier = before.of(Vital::RedisErrors, code).unwrap_or(0);
            // A replica sends PING before it logs in.
            let own = if code == "NOAUTH" { handshakes } else { 0 };
            (format!("{code} from Redis"), count.saturating_sub(earlier + own))
        });
        self.repeats.see(new.collect(), commands)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What lasts after ten intervals with 20 denials each, of which `resumed` are of replicas.
    fn lasting(resumed: u64) -> Option<String> {
        let mut denials = Denials::default();
        let see = |interval: u64| {
            let info = Info::parse(&format!(
                "instantaneous_ops_per_sec:3\nsync_full:1\nsync_partial_ok:{}\nerrorstat_NOAUTH:count={}",
                interval * resumed,
                interval * 20
            ));
            let mut vitals = Vitals::default();
            add(&info, &mut vitals);
            denials.note_handshakes(&info);
            denials.see(&vitals)
        };
        Vec::from_iter((0..10).map(see)).pop().flatten()
    }

    #[test]
    fn a_replica_that_keeps_reconnecting_is_no_denied_client() {
        assert_eq!(lasting(20), None);
        assert_eq!(lasting(0).as_deref(), Some("NOAUTH from Redis"));
    }
}
