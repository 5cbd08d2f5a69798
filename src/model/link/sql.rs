//! The triggers and sequences of an active-active link, as SQL for the database's administrator.

use super::schema::{End, Table};
use super::{Link, Versioning};
use crate::digest::digest_of;
use crate::wording::joined;

/// The schema of the functions and the conflict counter.
const SCHEMA: &str = "quorate_link";
/// Triggers fire in the order of their names.
pub(super) const LAST_TRIGGER: &str = "zz_quorate_truncate";
/// Each trigger's name, events, scope, `tgtype` and `tgenabled`.
const TRIGGERS: [(&str, &str, &str, u8, char); 3] = [
    ("zz_quorate_merge", "INSERT OR UPDATE", "ROW", 23, 'R'),
    ("zz_quorate_stamp", "INSERT OR UPDATE OR DELETE", "ROW", 31, 'O'),
    (LAST_TRIGGER, "TRUNCATE", "STATEMENT", 34, 'O'),
];

pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// A string constant, whatever `standard_conforming_strings` is.
pub fn literal(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };
    format!("{prefix}'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

fn dollar_quoted(text: &str) -> String {
    let mut tag = String::from("$body$");
    while text.contains(&tag) {
        tag.insert(1, '_');
    }
    format!("{tag}\n{text}\n{tag}")
}

/// Quotes `schema.table`.
pub fn qualified(table: &str) -> String {
    joined(table.splitn(2, '.').map(identifier), ".")
}

/// The sequence that counts the changes from the peer that have lost a conflict.
pub fn counter(link: &Link) -> String {
    format!("{SCHEMA}.{}_conflicts", link.name)
}

/// The increment of the sequences, and the remainder of this cluster's numbers. The least id has 1.
pub fn interleaving(link: &Link) -> (i64, i64) {
    let members = link.members();
    let (count, place) = (members.len(), members.iter().filter(|id| ***id <= link.own).count());
    (count as i64, (place % count) as i64)
}

/// Inserts `NEW` unless its key is there by now. A duplicate key would restart the worker.
fn insert_once(table: &Table, version: Version) -> String {
    let key = literal(&joined(table.key.iter().map(|column| identifier(column)), ", "));
    let (target, argument) = match version {
        Version::Current => (" (%s)", format!(", {key}")),
        Version::First | Version::AnyConflict => Default::default(),
    };
    format!(
        "IF pg_trigger_depth() > 1 THEN
        RETURN NEW;
      END IF;
      -- The other subscription may be inserting the same row.
      EXECUTE (
        SELECT format('INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE VALUES (%s) ON CONFLICT{target} DO NOTHING',
          TG_RELID::regclass, string_agg(quote_ident(attname), ', '), string_agg(format('($1).%I', attname), ', '){argument})
        FROM pg_attribute WHERE attrelid = TG_RELID AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
      ) USING NEW;"
    )
}

/// The versions of the function behind the triggers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    /// Up to 0.6.0. It drops a session's updates if the merge trigger fires for them, as it does after
    /// `ENABLE TRIGGER ALL`.
    First,
    /// Among three clusters, in 0.12.0. It drops a new row that violates a second unique index.
    AnyConflict,
    /// It stamps whatever a session writes, and applies the peer's updates that were not stamped.
    Current,
}

/// The function behind a table's triggers. Installed functions are compared with this text, so it is a
/// stored format. It names no other columns, and stays right when one is added.
fn function(
    link: &Link,
    versioning @ Versioning { timestamp, tie_breaker, creation }: &Versioning,
    (table, version): (&Table, Version),
) -> String {
    let name = qualified(&table.name);
    let counter = counter(link);
    let own = literal(link.own.as_str());
    let (at, by) = (identifier(timestamp), identifier(tie_breaker));
    let key = |row: &str| {
        joined(table.key.iter().map(|column| format!("{row}.{}", identifier(column))), ", ")
    };
    let (stored, new, old) = (key("t"), key("NEW"), key("OLD"));
    let (update, condition) = (
        literal(&format!("UPDATE ONLY {name} t SET ")),
        literal(&format!(" WHERE ({stored}) = ({})", key("($1)"))),
    );
    // Only replication workers run without a query.
    let (is_local, is_unstamped) = match version {
        Version::First => Default::default(),
        Version::Current | Version::AnyConflict => (
            " OR current_query() IS NOT NULL\n    OR current_setting('session_replication_role') <> 'replica'",
            format!("\n    OR TG_OP = 'UPDATE' AND (NEW.{at}, NEW.{by}) = (OLD.{at}, OLD.{by})"),
        ),
    };
    let columns = |row| {
        joined(versioning.columns().map(|(name, _)| format!("{row}.{}", identifier(name))), ", ")
    };
    // The rows change sides, so that the earlier creation is the greater.
    let (stamp_creation, old_creation, new_creation) = match creation {
        None => Default::default(),
        Some((time, origin)) => {
            let (time, origin) = (identifier(time), identifier(origin));
            (
                format!(
                    "\n    NEW.{time} := coalesce(OLD.{time}, NEW.{at});\
                     \n    NEW.{origin} := coalesce(OLD.{origin}, NEW.{by});"
                ),
                format!(r#"OLD.{time}, OLD.{origin} COLLATE "C", "#),
                format!("NEW.{time}, NEW.{origin}, "),
            )
        }
    };
    let find = format!(
        "SELECT {} INTO {} FROM ONLY {name} t WHERE ({stored}) = ({new});",
        columns("t"),
        columns("OLD")
    );
    // Among three, every change comes back. Applying an equal version would send it round for ever, and
    // an older one is not always a conflict.
    let (count, insert, is_unstamped, count_conflict) = match link.third {
        Some(_) => (
            "three",
            format!("{}\n      {find}", insert_once(table, version)),
            String::new(),
            String::new(),
        ),
        None => (
            "two",
            "RETURN NEW;".into(),
            is_unstamped,
            format!(
                "\n  ELSIF (NEW.{at}, NEW.{by}) <> (OLD.{at}, OLD.{by}) THEN\n    PERFORM nextval('{counter}');"
            ),
        ),
    };
    format!(
        r#"BEGIN
  IF TG_OP IN ('DELETE', 'TRUNCATE') THEN
    RAISE 'rows of % cannot be deleted, because {count} clusters write to it', TG_TABLE_NAME
      USING HINT = 'Mark the row as deleted instead.';
  ELSIF TG_NAME = 'zz_quorate_stamp'{is_local} THEN
    IF TG_OP = 'UPDATE' AND ({new}) <> ({old}) THEN
      RAISE 'the key of % cannot change, because {count} clusters write to it', TG_TABLE_NAME;
    END IF;
    NEW.{at} := greatest(clock_timestamp(), OLD.{at} + interval '1 microsecond');
    NEW.{by} := {own};{stamp_creation}
    -- The array fetches TOASTed values, which an update would otherwise not send.
    RETURN (ARRAY[NEW])[1];
  ELSIF TG_OP = 'INSERT' THEN
    {find}
    IF NOT FOUND THEN
      {insert}
    END IF;
  END IF;
  IF ({old_creation}NEW.{at}, NEW.{by} COLLATE "C") > ({new_creation}OLD.{at}, OLD.{by}){is_unstamped} THEN
    IF TG_OP = 'UPDATE' THEN
      RETURN NEW;
    END IF;
    -- This fires the trigger again, which then compares with the locked row.
    EXECUTE {update} || (
      SELECT string_agg(format('%1$I = ($1).%1$I', attname), ', ') FROM pg_attribute
      WHERE attrelid = TG_RELID AND attnum > 0 AND NOT attisdropped
        AND attgenerated = '' AND attidentity <> 'a'
    ) || {condition} USING NEW;{count_conflict}
  END IF;
  RETURN NULL;
END"#
    )
}

/// The version of a table's triggers; `None` unless all are installed and enabled as they should be.
pub(super) fn installed(link: &Link, table: &Table) -> Option<Version> {
    let columns = link.versioning.as_ref()?;
    [Version::Current, Version::AnyConflict, Version::First].into_iter().find(|version| {
        let wanted = function(link, columns, (table, *version));
        TRIGGERS.iter().all(|(name, _, _, kind, enabled)| {
            table.triggers.get(*name).is_some_and(|found| {
                (found.0, found.1) == (*kind, *enabled)
                    && found.2.split_whitespace().eq(wanted.split_whitespace())
            })
        })
    })
}

/// What to run at the end `own`. It can be run again.
pub fn script(own: &End, peers: &[&End]) -> String {
    let link = &own.link;
    let counter = counter(&own.link);
    let mut text = format!(
        "-- For link {}: run this on the primary of {}, in the database {}.\nBEGIN;\n",
        link.name, link.own, link.database
    );
    if link.versioning.is_some() {
        text += &format!(
            "CREATE SCHEMA IF NOT EXISTS {SCHEMA};\nCREATE SEQUENCE IF NOT EXISTS {counter};\n\
             GRANT USAGE ON SCHEMA {SCHEMA} TO PUBLIC;\nGRANT USAGE ON SEQUENCE {counter} TO PUBLIC;\n"
        );
    }
    let isolated_owner = own.objects.isolated_owner.as_ref().filter(|_| link.versioning.is_some());
    if let Some(owner) = isolated_owner {
        text += &format!(
            "-- The link's workers log in as this role, and their triggers must see the newest rows.\n\
             ALTER ROLE {} IN DATABASE {} SET default_transaction_isolation = 'read committed';\n",
            identifier(owner),
            identifier(&link.database)
        );
    }
    for table in &own.tables {
        text.extend(link.versioning.iter().map(|columns| triggers(link, columns, table)));
    }
    for sequence in own.sequences() {
        let (name, (step, remainder)) = (&sequence.name, interleaving(link));
        let used =
            peers.iter().filter_map(|peer| Some(peer.sequence(name)?.last)).max().unwrap_or(0);
        // START WITH records how far it had counted before the interleaving.
        let start = match sequence.is_interleaved(link) {
            true => String::new(),
            false => format!(
                "\n  EXECUTE {} || own + 1;",
                literal(&format!("ALTER SEQUENCE {name} START WITH "))
            ),
        };
        let block = format!(
            "DECLARE own bigint := (SELECT last_value FROM {name}); n bigint := greatest(own, {used}) + 1;\n\
             BEGIN\n  PERFORM setval({}, n + ({step} + {remainder} - n % {step}) % {step});{start}\nEND",
            literal(name)
        );
        text += &format!(
            "\nALTER SEQUENCE {name} INCREMENT BY {step};\nDO {};\n",
            dollar_quoted(&block)
        );
    }
    text += "COMMIT;";
    if isolated_owner.is_some() {
        text += "\n-- The workers take the new level when they restart.\n\
            SELECT pg_terminate_backend(pid) FROM pg_stat_subscription WHERE starts_with(subname, 'quorate_');";
    }
    text
}

fn triggers(link: &Link, columns: &Versioning, table: &Table) -> String {
    let name = qualified(&table.name);
    let called = format!("{SCHEMA}.resolve_{}()", digest_of(&table.name).short());
    let mut text = format!(
        "\nCREATE OR REPLACE FUNCTION {called} RETURNS trigger LANGUAGE plpgsql\n\
         SET search_path = pg_catalog, pg_temp AS {};\n",
        dollar_quoted(&function(link, columns, (table, Version::Current)))
    );
    for (trigger, events, scope, _, enabled) in TRIGGERS {
        text += &format!(
            "CREATE OR REPLACE TRIGGER {trigger} BEFORE {events} ON {name}\n  \
             FOR EACH {scope} EXECUTE FUNCTION {called};\n"
        );
        text.extend(
            (enabled == 'R')
                .then(|| format!("ALTER TABLE {name} ENABLE REPLICA TRIGGER {trigger};\n")),
        );
    }
    text
}
