//! Lists the parts of its files that a primary has in its buffers, and finds them on a standby.

use std::path::PathBuf;

use quorate_config::agent::PostgresConfig;
use quorate_model::warming::{HotRange, HotRanges, LISTING_MAX, RANGE_BYTES_MAX, RANGES_MAX};

use crate::activity::failure;
use crate::session::Session;
use crate::sql::QueryError;

/// The function is never committed, so nothing is installed, and no standby is waited for. The replica role
/// keeps the owner's event triggers from firing for it.
const FUNCTION: &str = "BEGIN READ WRITE; SET LOCAL session_replication_role = replica; \
    SET LOCAL lock_timeout = '1s'; SET LOCAL jit = off; SET LOCAL work_mem = '64MB'; \
    CREATE FUNCTION pg_temp.quorate_buffers(OUT id int, OUT node oid, OUT space oid, OUT db oid, \
        OUT fork int2, OUT block int8, OUT dirty bool, OUT uses int2, OUT pins int) \
    RETURNS SETOF record LANGUAGE c AS '$libdir/pg_buffercache', 'pg_buffercache_pages'";
const VERSIONS: &str = "SELECT current_setting('server_version_num')::int / 10000, catalog_version_no, \
    current_setting('block_size')::int, pg_size_bytes(current_setting('segment_size')), \
    pg_is_in_recovery() FROM pg_control_system()";

pub async fn list(config: &PostgresConfig) -> Result<HotRanges, String> {
    query(config).await.map_err(|error| match error {
        QueryError::Answered { code, .. } if code == "58P01" => {
            "the primary lacks the library pg_buffercache, which is in PostgreSQL's contrib package"
                .into()
        }
        error => failure(error),
    })
}

async fn query(config: &PostgresConfig) -> Result<HotRanges, QueryError> {
    let session = Session::connect_spare(config).await?;
    let server = session.query_one(VERSIONS, &[]).await?;
    if server.get(4) {
        return Err(QueryError::Failed("it is not a primary".into()));
    }
    let [major, catalog_version, block] =
        [0, 1, 2].map(|at| server.get::<_, i32>(at).unsigned_abs());
    let segment: i64 = server.get(3);
    // Ranges of about the same heat stay in the order of their files, so that they are read in sequence.
    let ranges = format!(
        "{FUNCTION}; SET LOCAL statement_timeout = {timeout}; \
        SELECT concat_ws(' ', space, db, node, fork, min(block) * {block} / {segment}, \
            min(block) * {block} % {segment}, (max(block) - min(block) + 1) * {block}) \
        FROM (SELECT (buffer).* FROM (SELECT pg_temp.quorate_buffers() AS buffer) b) buffers \
        WHERE node IS NOT NULL AND fork < 3 GROUP BY space, db, node, fork, block * {block} / {RANGE_BYTES_MAX} \
        ORDER BY sum(uses + 1) * {block} * 4 / {RANGE_BYTES_MAX} DESC, space, db, node, fork, min(block) \
        LIMIT {RANGES_MAX}; ROLLBACK",
        timeout = LISTING_MAX.as_millis()
    );
    let range = |line: &String| {
        HotRange::try_from(Vec::from_iter(line.split(' ').map_while(|word| word.parse().ok()))).ok()
    };
    let ranges = session.values(&ranges).await?.iter().filter_map(range).collect();
    Ok(HotRanges { major, catalog_version, ranges })
}

/// A range's file, relative to the data directory.
pub fn file_of(list: &HotRanges, range: &HotRange) -> Option<PathBuf> {
    const DEFAULT: u32 = 1_663;
    const GLOBAL: u32 = 1_664;
    let [tablespace, database, node, fork, segment, ..] = *range;
    let directory = match tablespace {
        DEFAULT => format!("base/{database}"),
        GLOBAL => "global".into(),
        _ => {
            format!("pg_tblspc/{tablespace}/PG_{}_{}/{database}", list.major, list.catalog_version)
        }
    };
    let fork = ["", "_fsm", "_vm"].get(usize::try_from(fork).ok()?)?;
    let segment = if segment == 0 { String::new() } else { format!(".{segment}") };
    Some(format!("{directory}/{node}{fork}{segment}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_name_the_files_of_every_tablespace_fork_and_segment() {
        let list = HotRanges { major: 15, catalog_version: 202_209_061, ranges: vec![] };
        for (range, file) in [
            ([1_663, 5, 77, 0, 0, 0, 0], Some("base/5/77")),
            ([1_664, 0, 77, 1, 0, 0, 0], Some("global/77_fsm")),
            ([20_000, 5, 77, 2, 3, 0, 0], Some("pg_tblspc/20000/PG_15_202209061/5/77_vm.3")),
            ([1_663, 5, 77, 3, 0, 0, 0], None),
        ] {
            assert_eq!(file_of(&list, &range), file.map(PathBuf::from));
        }
    }
}
