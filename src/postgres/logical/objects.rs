//! Creates, drains and drops a link's publication, slot and subscription. Each step can be repeated.

use quorate_config::agent::PostgresConfig;
use quorate_model::Span;
use quorate_model::link::schema::End;
use quorate_model::link::sql::{literal, qualified};
use quorate_model::link::{Action, Link, LinkReply};
use quorate_model::wording::joined;
use quorate_os as os;
use quorate_pgclient::session::PSQL_SEARCH_PATH;
use quorate_pgdata::programs::Programs;

use super::catalog::left_out;
use super::{LinkSession, Result, is_true, literals};
use crate::conninfo::quoted;

const DRAIN_MAX: Span = Span::secs(30);

/// It finds the peer's primary, and never offers the server's own passwords. A sender with a short
/// timeout would drop a slow subscriber, and one with a long timeout does not answer within the enforced
/// `wal_receiver_timeout` while it decodes a large transaction. So it has none.
pub(crate) fn link_conninfo(link: &Link, postgres: &PostgresConfig) -> String {
    let Link { hosts, user, database, passfile, ca, .. } = link;
    let path = |file: &std::path::PathBuf| quoted(&file.display().to_string());
    format!(
        "host={} port={} dbname={} user={} password='' passfile={}{} target_session_attrs=read-write \
         options='-c wal_sender_timeout=0 -c tcp_user_timeout=60s -c row_security=off' \
         connect_timeout=2 tcp_user_timeout=4000 \
         keepalives_idle=1 keepalives_interval=1 load_balance_hosts=random",
        joined(hosts.iter().map(|(host, _)| host), ","),
        joined(hosts.iter().map(|(_, port)| port), ","),
        quoted(database),
        quoted(user),
        passfile.as_ref().map_or("/nonexistent".into(), path),
        ca.as_ref()
            .map(|ca| format!(" sslmode=verify-full sslrootcert={}", path(ca)))
            .unwrap_or_else(|| crate::conninfo::options(postgres, passfile.is_some())),
    )
}

/// Waits, on a publisher, until the slot's consumer has confirmed a new WAL record.
fn drain_statement(slot: &str, limit: Span) -> String {
    format!(
        "DO $$ DECLARE marker pg_lsn := pg_logical_emit_message(false, 'quorate', 'drain', true); BEGIN
            WHILE NOT EXISTS (SELECT FROM pg_replication_slots
                WHERE slot_name = '{slot}' AND confirmed_flush_lsn >= marker) LOOP
                IF clock_timestamp() > statement_timestamp() + interval '{} ms' THEN
                    RAISE 'the link has not drained within {limit}';
                END IF;
                PERFORM pg_sleep(0.005);
            END LOOP;
        END $$",
        limit.as_millis()
    )
}

/// Fails, on a publisher, if it has partitions whose rows no drain would carry.
fn completeness_check(link: &Link) -> String {
    let block = format!(
        "DECLARE missing text := (SELECT string_agg(name, ', ' ORDER BY name) FROM ({}) left_out);
        BEGIN IF missing IS NOT NULL THEN
            RAISE 'the link leaves out % (hint: create it in both clusters, and add it to the link)', missing;
        END IF; END",
        left_out(link)
    );
    format!("DO {}", literal(&block))
}

/// Fails, on a publisher, if a policy would hide rows from the first copy. Older minor releases ignore
/// `row_security` in a subscription's options.
fn row_security_check(link: &Link) -> String {
    let block = format!(
        "DECLARE hidden text := (SELECT string_agg(name, ', ') FROM pg_class c
            JOIN pg_namespace n ON n.oid = relnamespace, concat(nspname, '.', relname) name
            WHERE name IN ({}) AND row_security_active(c.oid));
        BEGIN IF hidden IS NOT NULL THEN
            RAISE 'row-level security would hide rows of % (hint: ALTER ROLE % BYPASSRLS)',
                hidden, quote_ident(current_user);
        END IF; END",
        literals(&link.tables)
    );
    format!("DO {}", literal(&block))
}

impl LinkSession {
    /// Returns the reply, and what has changed.
    pub async fn perform(&self, action: &Action) -> Result<(LinkReply, Option<String>)> {
        let Self { published, subscribed, .. } = self;
        let mut reply = LinkReply::default();
        let mut change = None;
        match action {
            Action::Describe => reply.end = Some(self.describe().await?),
            Action::Summarise { table, prefixes, length } => {
                reply.groups = self.summarise(table, prefixes, *length).await?
            }
            Action::Connect => {
                self.ask_peer(" replication=database", "IDENTIFY_SYSTEM").await?;
                self.ask_peer("", &row_security_check(&self.link)).await?;
            }
            Action::Drain => self.drain(DRAIN_MAX).await?,
            Action::Publish => {
                self.publish().await?;
                change = Some(format!("set up the publication and the slot {published}"));
            }
            Action::Subscribe { copies, is_exact } => {
                self.subscribe(*copies, *is_exact).await?;
                change = Some(format!(
                    "set up the subscription {subscribed}, with copy_data = {copies}"
                ));
            }
            Action::Unsubscribe => {
                self.unsubscribe().await?;
                change = Some(format!("dropped the subscription {subscribed}"));
            }
            Action::Unpublish => {
                self.drop_slot().await?;
                self.run(&format!("DROP PUBLICATION IF EXISTS {published}")).await?;
                change = Some(format!("dropped the publication and the slot {published}"));
            }
            Action::MarkVerified(are_equal) => {
                self.mark_verified(*are_equal).await?;
                change = Some(
                    if *are_equal { "the tables are identical" } else { "the tables may differ" }
                        .into(),
                );
            }
        }
        Ok((reply, change))
    }

    /// In a pair, a change from the peer must not be sent back to it.
    pub(crate) fn origin(&self) -> &'static str {
        if self.link.is_active_active() && self.link.third.is_none() { "none" } else { "any" }
    }

    /// A delete has no version. Among three clusters, it can follow the row's insert round for ever.
    pub(crate) fn publishes_deletes(&self) -> bool {
        self.link.third.is_none()
    }

    pub(crate) fn conninfo(&self) -> String {
        link_conninfo(&self.link, &self.postgres)
    }

    fn ask_peer(&self, options: &str, sql: &str) -> impl Future<Output = Result> + use<> {
        let postgres = self.postgres.clone();
        let peer = self.link.peer.clone();
        let conninfo = self.conninfo() + options;
        let sql = sql.to_owned();
        async move {
            let programs = Programs::of(&postgres)?;
            let asked = programs.run("psql", |psql| {
                _ = psql.args(["-Xw", "-d", &conninfo]).args(PSQL_SEARCH_PATH).args(["-c", &sql])
            });
            let answer = tokio::time::timeout(DRAIN_MAX.std(), asked).await?;
            Ok(answer.map(drop).map_err(|error| format!("from {peer}: {error}"))?)
        }
    }

    /// Ends the sender of a former primary or a lost connection, which would keep the slot in use.
    pub(crate) fn free_slot(&self) {
        let sql = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_replication_slots JOIN pg_stat_activity \
             ON pid = active_pid WHERE slot_name = '{}' AND backend_start < now() - interval '5 s'",
            self.subscribed
        );
        os::tasks::spawn(self.ask_peer("", &sql));
    }

    /// Waits until the peer has every commit so far.
    pub async fn drain(&self, limit: Span) -> Result {
        self.run(&drain_statement(&self.published, limit)).await
    }

    /// Fails if the link leaves out partitions of this cluster, or of the peer.
    pub async fn check_complete(&self, at_peer: bool) -> Result {
        let check = completeness_check(&self.link);
        if at_peer { self.ask_peer("", &check).await } else { self.run(&check).await }
    }

    /// Waits until this cluster has every commit of the peer so far.
    pub async fn drain_peer(&self, limit: Span) -> Result {
        self.ask_peer("", &drain_statement(&self.subscribed, limit)).await
    }

    /// A publication of a table without a replica identity would make its updates fail.
    async fn checked(&self, is_declared: bool) -> Result<End> {
        let end = self.end().await?;
        match end.problems().into_iter().next() {
            _ if !is_declared => Err("cluster.yaml does not declare this direction".into()),
            Some(problem) => Err(problem.into()),
            None => Ok(end),
        }
    }

    async fn publish(&self) -> Result {
        let (End { objects, left_out, .. }, name) =
            (self.checked(self.link.publishes).await?, &self.published);
        let tables =
            joined(self.link.tables.iter().map(|table| format!("ONLY {}", qualified(table))), ", ");
        let deletes = if self.publishes_deletes() { ", delete, truncate" } else { "" };
        let options = format!("(publish = 'insert, update{deletes}')");
        self.run(&match objects.publication {
            None => format!("CREATE PUBLICATION {name} FOR TABLE {tables} WITH {options}"),
            Some(_) => format!(
                "ALTER PUBLICATION {name} SET TABLE {tables}; \
                 ALTER PUBLICATION {name} SET {options}"
            ),
        })
        .await?;
        let left_out = Vec::from_iter(left_out.into_iter().map(|table| table.name));
        let comment = literal(&format!("left out: {}", literals(&left_out)));
        self.run(&format!("COMMENT ON PUBLICATION {name} IS {comment}")).await?;
        if !objects.has_slot {
            self.drop_slot().await?;
            let sql = format!(
                "SELECT pg_create_logical_replication_slot('{name}', 'pgoutput', failover => true)"
            );
            let hint = |error| {
                format!("cannot create the slot, which waits for open transactions: {error}")
            };
            self.run(&sql).await.map_err(hint)?;
        }
        Ok(())
    }

    async fn subscribe(&self, copies: bool, is_exact: bool) -> Result {
        let objects = self.checked(self.link.subscribes).await?.objects;
        let name = &self.subscribed;
        // Without synchronous_commit, it would confirm changes that its standbys lack.
        let options = format!("synchronous_commit = on, origin = {}", self.origin());
        if objects.subscription.is_some() {
            self.run(&format!(
                "ALTER SUBSCRIPTION {name} SET ({options}); ALTER SUBSCRIPTION {name} ENABLE"
            ))
            .await?;
            return self
                .run(&format!(
                    "ALTER SUBSCRIPTION {name} SET PUBLICATION {name} WITH (copy_data = {copies})"
                ))
                .await;
        }
        let conninfo = literal(&self.conninfo());
        self.run(&format!(
            "CREATE SUBSCRIPTION {name} CONNECTION {conninfo} PUBLICATION {name} WITH ({options}, \
             create_slot = false, failover = true, streaming = off, copy_data = {copies})"
        ))
        .await?;
        self.mark_verified(is_exact).await
    }

    pub(crate) async fn mark_verified(&self, are_equal: bool) -> Result {
        let at = if are_equal { os::wall().0 } else { 0 };
        self.run(&format!("COMMENT ON SUBSCRIPTION {} IS 'verified at {}'", self.subscribed, at))
            .await
    }

    /// Reads the catalog. If a table or its triggers are unfit, it also stores that the tables may differ,
    /// because the fix removes the only sign of that.
    pub async fn inspect(&self) -> Result<End> {
        let end = self.end().await?;
        let is_unmarked = format!(
            "obj_description(oid, 'pg_subscription') <> 'verified at 0' FROM {}",
            self.subscription()
        );
        if end.may_diverge() && is_true(&self.session, &is_unmarked).await? {
            self.mark_verified(false).await?;
        }
        Ok(end)
    }

    /// It leaves the slot to the publisher, which may be unreachable.
    async fn unsubscribe(&self) -> Result {
        let name = &self.subscribed;
        if !is_true(&self.session, &format!("true FROM {}", self.subscription())).await? {
            return Ok(());
        }
        self.run(&format!(
            "ALTER SUBSCRIPTION {name} DISABLE; ALTER SUBSCRIPTION {name} SET (slot_name = NONE); \
             DROP SUBSCRIPTION {name}"
        ))
        .await
    }

    pub(crate) async fn drop_slot(&self) -> Result {
        let slot = format!("FROM pg_replication_slots WHERE slot_name = '{}'", self.published);
        self.run(&format!(
            "SELECT pg_terminate_backend(active_pid, 5000) {slot}; \
             SELECT pg_drop_replication_slot(slot_name) {slot}"
        ))
        .await
    }
}
