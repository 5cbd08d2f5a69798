//! Whether the server has the disk space and the replication slots that quorate's settings need.

use quorate_config::AgentConfig;
use quorate_config::agent::PostgresConfig;
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::QueryError;
use quorate_postgres::replication::slots;

use super::{Finding, Verdict};

pub(super) async fn check(
    client: &Session,
    config: &AgentConfig,
    postgres: &PostgresConfig,
    findings: &mut Vec<Finding>,
) -> Result<(), QueryError> {
    let sql = "SELECT pg_size_bytes(current_setting('wal_keep_size')), \
        pg_size_bytes(current_setting('max_wal_size')), \
        (SELECT coalesce(sum(size), 0)::bigint FROM pg_ls_waldir()), \
        current_setting('max_replication_slots')::bigint, \
        (SELECT count(*) FROM pg_replication_slots WHERE slot_name !~ '^quorate_' AND NOT temporary)";
    let row = client.query_one(sql, &[]).await?;
    let [keep, max_wal, used, slots, owners] =
        [0, 1, 2, 3, 4].map(|column| row.get::<_, i64>(column).unsigned_abs());
    let (free, _) = os::disk(&postgres.data_dir.join("pg_wal"));
    findings.push(wal_space(free + used, keep, max_wal));
    let peers = config.cluster.data_nodes().count().saturating_sub(1);
    findings.push(free_slots(slots, owners, slots::needed(peers) as u64));
    Ok(())
}

/// All sizes are in bytes; `available` includes what `pg_wal` uses now.
fn wal_space(available: u64, wal_keep_size: u64, max_wal_size: u64) -> Finding {
    let keep = wal_keep_size.max(slots::KEPT_ANYWAY);
    let finding = Finding::new("room", "space for WAL", format!("{} MiB", available >> 20));
    if available >= keep + max_wal_size {
        return finding;
    }
    let advice = format!(
        "pg_wal can grow to wal_keep_size ({} MiB under quorate) plus max_wal_size ({} MiB), and \
         the server stops when it is full; hint: enlarge the volume",
        keep >> 20,
        max_wal_size >> 20
    );
    finding.but(Verdict::Mind, advice)
}

fn free_slots(limit: u64, owners: u64, needed: u64) -> Finding {
    let found = format!("{owners} of {limit} used by others, {needed} needed");
    let finding = Finding::new("slots", "slots for quorate", found);
    if owners + needed <= limit {
        return finding;
    }
    let advice = format!(
        "a standby may get no slot, and a clone may fail; hint: set max_replication_slots to at \
         least {owners} and restart the server through its agent, which adds {needed}"
    );
    finding.but(Verdict::Mind, advice)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wal_volume_must_hold_what_quorate_retains() {
        let verdict = |mib: u64| wal_space(mib << 20, 0, 64 << 20).verdict;
        assert_eq!(
            [200, 1_087, 1_088].map(verdict),
            [Verdict::Mind, Verdict::Mind, Verdict::Right]
        );
    }

    #[test]
    fn user_created_slots_are_counted() {
        assert_eq!(free_slots(10, 8, 4).verdict, Verdict::Mind);
        assert_eq!(free_slots(14, 10, 4).verdict, Verdict::Right);
    }
}
