//! Reads what the catalog has about a link's tables and objects. It locks no table.

use quorate_model::link::Link;
use quorate_model::link::schema::End;
use quorate_model::link::sql::{counter, interleaving};

use super::{LinkSession, Result, literals, rows};

/// The columns of `schema::Table`, for the table `c` in the schema `n` with the identity index `i`. A row can
/// get its numbers from the sequences of a parent table, or of a domain.
const TABLE: &str = "
    n.nspname || '.' || c.relname AS name, pg_get_userbyid(c.relowner) AS owner,
    c.relkind = 'r' AND c.relpersistence = 'p' AND c.oid >= 16384 AS is_ordinary,
    (SELECT coalesce(jsonb_object_agg(attname, concat(format_type(atttypid, atttypmod),
        CASE WHEN attgenerated <> '' THEN ' GENERATED' END,
        CASE WHEN attnotnull THEN ' NOT NULL' END)), '{}')
     FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS columns,
    ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
        AND coalesce(attnum = ANY ((i.indkey::int2[])[0:i.indnkeyatts - 1]), c.relreplident = 'f')
        ORDER BY 1) AS key,
    i.indexrelid IS NOT NULL AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid
        AND indexrelid <> i.indexrelid AND (indisunique OR indisexclusion))
        AND NOT EXISTS (SELECT FROM pg_opclass o WHERE o.oid = ANY (i.indclass)
        AND opcnamespace <> 'pg_catalog'::regnamespace) AS has_sole_key,
    (SELECT coalesce(jsonb_object_agg(tgname, jsonb_build_array(tgtype, tgenabled, CASE WHEN
        starts_with(tgname, 'zz_quorate') AND tgqual IS NULL AND tgattr = '' THEN prosrc ELSE '' END)), '{}')
     FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE tgrelid = c.oid AND tgtype & 2 = 2) AS triggers,
    c.relfilenode::bigint AS file,
    (SELECT sum(xmin::text::bigint)::bigint FROM pg_attribute
        WHERE attrelid = c.oid AND attnum > 0) AS columns_version,
    ARRAY(SELECT attname FROM pg_attribute
        WHERE attrelid = c.oid AND attidentity = 'a' AND NOT attisdropped) AS fixed_columns,
    ARRAY(SELECT jsonb_build_object('name', seqrelid::regclass::text, 'start', seqstart,
        'increment', seqincrement, 'last', coalesce(pg_sequence_last_value(seqrelid), seqstart))
     FROM pg_sequence WHERE seqrelid IN (
        WITH RECURSIVE ancestor(id) AS (SELECT c.oid
            UNION SELECT inhparent FROM ancestor JOIN pg_inherits ON inhrelid = id)
        SELECT objid FROM ancestor JOIN pg_depend ON refclassid = 'pg_class'::regclass
            AND refobjid = id AND classid = refclassid
        UNION SELECT refobjid FROM ancestor JOIN pg_attrdef d ON adrelid = id
            JOIN pg_depend ON objid = d.oid AND classid = 'pg_attrdef'::regclass
        UNION SELECT refobjid FROM pg_attribute JOIN pg_depend ON objid = atttypid
            AND classid = 'pg_type'::regclass WHERE attrelid = c.oid) ORDER BY seqrelid) AS sequences";

/// The isolation level that this role's sessions would have, if the agent did not choose its own.
const DEFAULT_ISOLATION: &str = "lower(coalesce(
    (SELECT split_part(entry, '=', 2) FROM pg_db_role_setting, unnest(setconfig) entry
        WHERE starts_with(entry, 'default_transaction_isolation=')
        AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = current_user))
        AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
        ORDER BY setrole DESC, setdatabase DESC LIMIT 1),
    (SELECT setting FROM pg_file_settings WHERE lower(name) = 'default_transaction_isolation'
        ORDER BY seqno DESC LIMIT 1)))";

/// Lists the sequences that no column owns and no default names, unless they are already interleaved.
fn loose_sequences(link: &Link) -> String {
    let (step, remainder) = interleaving(link);
    format!(
        "WITH loose AS MATERIALIZED (SELECT s.* FROM pg_sequence s JOIN pg_class c ON c.oid = seqrelid
            WHERE relpersistence <> 't' AND relnamespace::regnamespace::text NOT IN ('quorate', 'quorate_link')
                AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass
                    AND objid = seqrelid AND deptype <> 'n')
                AND NOT EXISTS (SELECT FROM pg_depend WHERE refclassid = 'pg_class'::regclass
                    AND refobjid = seqrelid AND classid IN ('pg_attrdef'::regclass, 'pg_type'::regclass)))
        SELECT seqrelid::regclass::text FROM loose WHERE CASE WHEN seqincrement <> {step} THEN true
            ELSE abs(coalesce(pg_sequence_last_value(seqrelid), seqstart) % {step}) <> {remainder} END ORDER BY 1"
    )
}

/// Lists the partitions and child tables that belong with the link's tables, but are not among them.
pub(crate) fn left_out(link: &Link) -> String {
    let names = literals(&link.tables);
    format!(
        "WITH RECURSIVE named AS (SELECT c.oid AS id, relkind, nspname || '.' || relname AS name
                FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
                WHERE relkind IN ('r', 'p', 'f')),
            family(id) AS (SELECT coalesce(pg_partition_root(id)::oid, id) FROM named WHERE name IN ({names})
                UNION SELECT inhrelid FROM family JOIN pg_inherits ON inhparent = id)
        SELECT name FROM family JOIN named USING (id) WHERE relkind <> 'p' AND name NOT IN ({names})"
    )
}

impl LinkSession {
    /// The first tables of this database that no active-active link carries or declares as local. Empty ones
    /// count, because diverted clients would fill the peer's.
    pub(crate) async fn unlinked_tables(&self, links: &[Link]) -> Result<Vec<String>> {
        let links = links
            .iter()
            .filter(|link| link.is_active_active() && link.database == self.link.database);
        let known = links.flat_map(|link| link.tables.iter().chain(&link.local_tables));
        let query = format!(
            "SELECT n.nspname || '.' || c.relname || ' in ' || current_database() FROM pg_class c
            JOIN pg_namespace n ON n.oid = c.relnamespace
            WHERE c.relkind = 'r' AND c.relpersistence <> 't' AND c.oid >= 16384
                AND n.nspname NOT IN ('quorate', 'quorate_link', 'information_schema')
                AND n.nspname || '.' || c.relname NOT IN ({})
                AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = 'pg_class'::regclass
                    AND objid = c.oid AND deptype = 'e')
            ORDER BY 1 LIMIT 10",
            literals(&Vec::from_iter(known.cloned()))
        );
        Ok(self.session.values(&query).await?)
    }

    pub(crate) async fn end(&self) -> Result<End> {
        let Self { link, published, .. } = self;
        let subscription = self.subscription();
        let origin = self.origin();
        let counter = counter(link);
        let names = literals(&link.tables);
        let count = link.tables.len();
        // ON CONFLICT refuses any rule on UPDATE (2), even one that does not fire for a worker.
        let rules = match link.third {
            Some(_) => "ev_type = '2' OR ev_type = '3' AND ev_enabled IN ('A', 'R')",
            None => "ev_type = '2' AND ev_enabled IN ('A', 'R')",
        };
        let tables = format!(
            "SELECT {TABLE},
                ARRAY(SELECT rulename FROM pg_rewrite WHERE ev_class = c.oid AND ({rules}) ORDER BY 1) AS rules,
                EXISTS (SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
                    WHERE pubname = '{published}' AND prrelid = c.oid
                    AND prqual IS NULL AND prattrs IS NULL) AS is_published,
                EXISTS (SELECT FROM pg_subscription_rel JOIN {subscription} ON s.oid = srsubid
                    WHERE srrelid = c.oid) AS is_subscribed
            FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
            LEFT JOIN pg_index i ON i.indrelid = c.oid AND i.indimmediate AND CASE c.relreplident
                WHEN 'i' THEN i.indisreplident WHEN 'n' THEN false ELSE i.indisprimary END
            WHERE n.nspname || '.' || c.relname IN ({names}) AND strpos(n.nspname, '.') = 0 ORDER BY 1"
        );
        let deletes = self.publishes_deletes();
        let former = link.former_subscription();
        let objects = format!(
            "SELECT current_setting('wal_level') = 'logical' AS is_logical,
                to_regclass('{counter}') IS NOT NULL AS has_counter,
                CASE WHEN {DEFAULT_ISOLATION} IN ('repeatable read', 'serializable')
                    THEN current_user END AS isolated_owner,
                EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = '{published}'
                    AND invalidation_reason IS NULL) AS has_slot,
                EXISTS (SELECT FROM pg_publication WHERE pubname = '{published}'
                    AND pubinsert AND pubupdate AND pubdelete = {deletes} AND pubtruncate = {deletes}) AS publishes_all,
                EXISTS (SELECT FROM pg_subscription WHERE subname = '{former}') AS has_former_subscription,
                (SELECT (SELECT count(*) FROM pg_publication_rel WHERE prpubid = p.oid) = {count}
                    FROM pg_publication p WHERE pubname = '{published}') AS publication,
                (SELECT subsynccommit = 'on' AND suborigin = '{origin}' AND subslotname IS NOT NULL
                    AND subpublications = ARRAY[subname::text] FROM {subscription}) AS subscription"
        );
        let objects = self.row(&objects).await?.unwrap_or_default();
        // `publish` lists in the publication's comment what it has left out.
        let left_out = format!(
            "SELECT name, EXISTS (SELECT FROM pg_publication p WHERE pubname = '{published}' AND
                strpos(obj_description(p.oid, 'pg_publication'), quote_literal(name)) > 0) AS is_known
            FROM ({}) left_out WHERE {} ORDER BY 1",
            left_out(link),
            link.publishes
        );
        let mut loose_sequences = self.session.values(&loose_sequences(link)).await?;
        loose_sequences.retain(|_| link.is_active_active());
        let (tables, left_out) =
            (rows(&self.session, &tables).await?, rows(&self.session, &left_out).await?);
        Ok(End { link: link.clone(), objects, tables, left_out, loose_sequences })
    }
}
