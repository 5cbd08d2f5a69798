//! Reads the rows of a link's tables, with no more than the privileges of each table's owner.

use quorate_model::link::schema::{End, Table};
use quorate_model::link::sql::{identifier, literal, qualified};
use quorate_model::link::{GROUPS_MAX, Group, HASH_DIGITS};
use quorate_model::wording::joined;

use super::{LinkSession, Result, literals, parse};

/// Both clusters must spell each value alike.
const FORMATS: &str = "SET DateStyle = ISO; SET TimeZone = UTC; SET IntervalStyle = postgres; \
    SET extra_float_digits = 3; SET bytea_output = hex; SET lc_monetary = 'C'; SET row_security = off";

fn as_text<'a>(columns: impl Iterator<Item = &'a String>) -> String {
    format!(
        "ROW({})::text",
        joined(columns.map(|column| format!("t.{}", identifier(column))), ", ")
    )
}

fn hash(text: &str, digits: usize) -> String {
    format!("left(encode(sha256(convert_to({text}, 'UTF8')), 'hex'), {digits})")
}

impl LinkSession {
    /// Planning a query can run the functions of the table's indexes. Unlike `SET ROLE`, a
    /// `SECURITY DEFINER` function gives them no way back to the superuser.
    async fn as_owner(&self, table: &Table, query: &str) -> Result<Vec<String>> {
        let owner = identifier(&table.owner);
        let query = literal(query);
        let sql = format!(
            "BEGIN; {FORMATS}; SET statement_timeout = 0; SET lock_timeout = '30s';
            CREATE FUNCTION pg_temp.run(text) RETURNS SETOF text SECURITY DEFINER LANGUAGE plpgsql
                AS 'BEGIN RETURN QUERY EXECUTE $1; END';
            ALTER FUNCTION pg_temp.run OWNER TO {owner}; SELECT pg_temp.run({query}); ROLLBACK"
        );
        Ok(self.session.values(&sql).await?)
    }

    pub(crate) async fn describe(&self) -> Result<End> {
        let mut end = self.inspect().await?;
        for table in end.tables.iter_mut().filter(|table| table.is_ordinary) {
            let query = format!("SELECT '' FROM ONLY {} LIMIT 1", qualified(&table.name));
            table.has_rows = !self.as_owner(table, &query).await?.is_empty();
        }
        Ok(end)
    }

    pub(crate) async fn summarise(
        &self,
        name: &str,
        prefixes: &[String],
        length: usize,
    ) -> Result<Vec<Group>> {
        let end = self.end().await?;
        let table = end
            .table(name)
            .filter(|table| table.is_ordinary)
            .ok_or("the link has no such table")?;
        let (key, row) = (as_text(table.key.iter()), as_text(table.columns.keys()));
        let shown =
            if length == HASH_DIGITS { format!("min(left({key}, 80))") } else { "NULL".into() };
        let query = format!(
            "SELECT to_jsonb(g)::text FROM (SELECT {} AS prefix, count(*) AS rows, {shown} AS key,
                sum(('x' || {})::bit(64)::bigint)::text AS checksum
            FROM ONLY {} t WHERE {} IN ({}) GROUP BY 1 LIMIT {GROUPS_MAX} + 1) g",
            hash(&key, length),
            hash(&row, 16),
            qualified(name),
            hash(&key, prefixes.first().map_or(0, String::len)),
            literals(prefixes)
        );
        let lines = self.as_owner(table, &query).await?;
        if lines.len() > GROUPS_MAX {
            Err(format!("{name} grows too fast to be compared").into())
        } else {
            parse(&lines)
        }
    }
}
