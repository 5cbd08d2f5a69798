//! An independent client in every live test. It writes to the primary that the plane reports,
//! records what was acknowledged, and finally checks the data-loss assessments against the rows
//! that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_model::event::{EventFacts, Loss};
use quorate_model::loss::LossAssessment;
use quorate_model::reason::StateReason;
use quorate_model::record::{ChainedRecord, Record};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::view::ClusterView;
use quorate_model::wording::Excluded;
use quorate_model::{Epoch, Span};
use tokio_postgres::{AsyncMessage, NoTls, SimpleQueryMessage};

/// Timeout for a server's response.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// A commit that waits for a standby is waited for: a dropped client's session would go on waiting,
/// and one after the other would use up the server's connections.
const COMMIT_MAX: Duration = Duration::from_secs(60);
/// The pause between writes. Each uses a new connection, because an old session would keep a
/// durability warning active.
const PAUSE: Duration = Duration::from_millis(500);
const TABLE: &str = "CREATE TABLE IF NOT EXISTS ledger (n bigint PRIMARY KEY)";

/// How long a rogue primary may take to be stopped, and a standby to converge with the primary.
const SETTLED_MAX: Duration = Duration::from_secs(10);

/// The minimum WAL for one row and its commit, in bytes.
const ROW_MIN: u64 = 64;
/// How long a cluster that accepts writes may be shown as unwritable.
const DENIED_MAX: Duration = Duration::from_secs(5);

/// An acknowledged write.
#[derive(Clone, Copy)]
pub struct Acknowledged {
    pub at: Instant,
    /// The WAL insert position before the commit.
    pub end: u64,
}

/// What one writer saw.
#[derive(Default)]
struct Book {
    /// The acknowledged rows, each with its timeline.
    acknowledged: BTreeMap<i64, u32>,
    /// The highest timeline on which a write was acknowledged and all rows were checked.
    newest: u32,
    /// Missing rows, with the last timeline that had each and the first that did not.
    lost: BTreeMap<i64, (u32, u32)>,
    last: Option<Acknowledged>,
    /// Since when the cluster is shown as unwritable, and why.
    denied: Option<(Instant, String)>,
    broken: Vec<String>,
}

impl Book {
    /// Records which acknowledged rows are missing on that timeline.
    fn compare(&mut self, there: &BTreeSet<i64>, line: u32) {
        let before = self.newest;
        for (n, own) in self.acknowledged.iter().filter(|(n, _)| !there.contains(n)) {
            self.lost.entry(*n).or_insert(((*own).max(before), line));
        }
        self.newest = line.max(before);
    }
}

pub struct Ledger {
    ports: BTreeMap<String, u16>,
    book: Arc<Mutex<Book>>,
    writing: Option<tokio::task::JoinHandle<()>>,
    /// The data loss that finished role changes reported, by plan, with the epoch in which it was
    /// seen.
    reported_losses: BTreeMap<String, (Epoch, LossAssessment)>,
    /// Audit records of role changes with "none (proved)", and the epoch of each.
    recorded: Vec<(Epoch, String)>,
    /// The nodes other than the primary that were healthy in the last view.
    healthy: Vec<String>,
    next: i64,
}

impl Ledger {
    pub fn new(ports: BTreeMap<String, u16>) -> Self {
        Self {
            ports,
            book: Arc::default(),
            writing: None,
            reported_losses: BTreeMap::new(),
            recorded: vec![],
            healthy: vec![],
            next: 0,
        }
    }

    /// Collects the audit records of finished role changes.
    pub fn read(&mut self, records: &[ChainedRecord]) {
        let is_proved = |record: &&Record| match record.facts() {
            Some(EventFacts::PlanEnded(end)) => end.loss == Loss::None && !end.kind.keeps_primary(),
            _ => false,
        };
        let proved = records.iter().map(|chained| &chained.record).filter(is_proved);
        self.recorded = proved.map(|r| (r.epoch, r.text.clone())).collect();
    }

    pub fn last(&self) -> Option<Acknowledged> {
        self.book.lock().unwrap().last
    }

    /// Records what the view reports; `open` is the number of servers open for writing.
    pub fn listen(&mut self, view: &ClusterView, open: usize) {
        let denied = (open == 1 && is_denied(view)).then(|| view.why.clone());
        let mut book = self.book.lock().unwrap();
        book.denied = denied.map(|why| {
            (book.denied.as_ref().map_or_else(Instant::now, |(since, _)| *since), why.into())
        });
        drop(book);
        if let Some(run) = view.run.as_ref().filter(|run| run.outcome.is_some())
            && let Some(assessment) = &run.rpo
        {
            let seen = (view.epoch, assessment.clone());
            self.reported_losses.entry(run.plan.as_str().to_owned()).or_insert(seen).1 =
                assessment.clone();
        }
        let standbys = view.nodes.iter().filter(|n| Some(&n.node) != view.primary.as_ref());
        let healthy = standbys.filter(|n| n.verdict == Verdict::Healthy);
        self.healthy = healthy.map(|n| n.node.as_str().to_owned()).collect();
    }

    /// Writes to the reported primary.
    pub fn write(&mut self, view: &ClusterView) {
        let port = view.primary.as_ref().and_then(|node| self.ports.get(node.as_str())).copied();
        let Some(port) = port else { return };
        if self.writing.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }
        self.next += 1;
        let (n, book) = (self.next, Arc::clone(&self.book));
        self.writing = Some(tokio::spawn(async move {
            // No write on a newer timeline was acknowledged before this one was sent.
            let (newest, begun) = (book.lock().unwrap().newest, Instant::now());
            if let Some((line, there, end)) = write(port, n, COMMIT_MAX, newest).await {
                let mut book = book.lock().unwrap();
                book.last = end.map(|end| Acknowledged { at: Instant::now(), end }).or(book.last);
                if let Some((since, why)) = book.denied.clone()
                    && since + DENIED_MAX < begun
                {
                    let text = format!("a write was acknowledged while CRITICAL was shown: {why}");
                    book.broken.push(text);
                }
                if line < newest {
                    let text =
                        format!("timeline {line} acknowledged a write after timeline {newest}");
                    book.broken.push(text);
                }
                if let Some((there, line)) = there {
                    book.compare(&there, line);
                }
                book.acknowledged.insert(n, line);
            }
            tokio::time::sleep(PAUSE).await;
        }));
    }

    /// Returns the violations. Rows are checked only if a node accepts writes.
    pub async fn broken(mut self) -> Vec<String> {
        if let Some(task) = self.writing.take() {
            let _ = tokio::time::timeout(ANSWER_MAX + PAUSE, task).await;
        }
        let end = Instant::now() + SETTLED_MAX;
        let (writers, there) = loop {
            let (mut writers, mut there) = (vec![], None);
            for (node, port) in &self.ports {
                if let Some((_, seen, _)) = write(*port, 0, ANSWER_MAX, 0).await {
                    writers.push(node.clone());
                    there = seen.or(there);
                }
            }
            if writers.len() < 2 || Instant::now() >= end {
                break (writers, there);
            }
        };
        let mut broken = std::mem::take(&mut self.book.lock().unwrap().broken);
        if writers.len() > 1 {
            broken.push(format!("several nodes keep accepting writes: {}", writers.join(", ")));
        }
        let Some((there, _)) = there else { return broken };
        if let [writer] = writers.as_slice() {
            for node in self.healthy.iter().filter(|n| *n != writer) {
                broken.extend(self.strange_rows(node, writer, end).await);
            }
        }
        let mut book = self.book.lock().unwrap();
        book.compare(&there, u32::MAX);
        let with = |lines: &(u32, u32)| book.lost.values().filter(|other| *other == lines).count();
        let denied = |lines: &(u32, u32)| self.is_denied(*lines, with(lines));
        let wrong: Vec<_> = book.lost.iter().filter(|(_, lines)| denied(lines)).collect();
        if !wrong.is_empty() {
            broken.push(format!(
                "none (proved), and of {} acknowledged rows these are missing (row, still there on \
                 timeline, gone on timeline): {wrong:?}; reported: {:?}; recorded: {:?}",
                book.acknowledged.len(),
                self.reported_losses,
                self.recorded,
            ));
        }
        println!(
            "ledger: {} acknowledged, {} lost, {} assessments",
            book.acknowledged.len(),
            book.lost.len(),
            self.reported_losses.len()
        );
        broken
    }

    /// Whether every role change that could have lost the rows (to a timeline after `there`, up to
    /// `gone`) reported zero data loss, in the view or the audit log. A bound too small for `rows`
    /// rows counts as zero.
    fn is_denied(&self, (there, gone): (u32, u32), rows: usize) -> bool {
        let could = |epoch: Epoch| epoch.0 > u64::from(there) && epoch.0 <= u64::from(gone);
        let mut output =
            self.reported_losses.values().filter(|(epoch, _)| could(*epoch)).peekable();
        if output.peek().is_some() {
            let least = u64::try_from(rows).unwrap_or(u64::MAX).saturating_mul(ROW_MIN);
            let too_few = |assessment: &LossAssessment| matches!(assessment, LossAssessment::AtMost { bytes, .. } if *bytes < least);
            return output.all(|(_, assessment)| is_proved(assessment) || too_few(assessment));
        }
        self.recorded.iter().any(|(epoch, _)| could(*epoch))
    }

    /// A healthy standby must have no row that the primary lacks.
    async fn strange_rows(&self, node: &str, writer: &str, end: Instant) -> Option<String> {
        loop {
            // Read the standby first: the primary can only have more rows by then.
            // A witness has no port.
            let own = rows(*self.ports.get(node)?).await?;
            let strange: Vec<_> =
                own.difference(&rows(self.ports[writer]).await?).copied().collect();
            if strange.is_empty() {
                return None;
            }
            if Instant::now() >= end {
                return Some(format!(
                    "{node} is shown healthy, but has rows that {writer} lacks: {strange:?}"
                ));
            }
        }
    }
}

/// Whether the assessment proves zero loss for the ledger's rows: those in a logged table,
/// committed synchronously, without a warning that the wait was cancelled.
pub fn is_proved(assessment: &LossAssessment) -> bool {
    // The assessment stores these as text, so they are compared with the text of their variants.
    let is_of_other_rows = |text: &String| {
        let count = text.split(' ').find_map(|word| word.parse().ok());
        let cancelled = [None, Some(0), count].map(|cancelled| Excluded::Counted { cancelled });
        [Excluded::Unlogged, Excluded::Unsynchronised]
            .iter()
            .chain(&cancelled)
            .any(|one| one.to_string() == *text)
    };
    matches!(assessment, LossAssessment::None { .. })
        && assessment.excluded().iter().all(is_of_other_rows)
}

/// Whether a plane that can reach the primary shows the cluster as unwritable. (A primary whose
/// lease is not renewed acknowledges writes until it expires; one with a durability warning is
/// exempt too.)
fn is_denied(view: &ClusterView) -> bool {
    let primary = view.nodes.iter().find(|n| Some(&n.node) == view.primary.as_ref());
    let reported = primary.filter(|n| n.heartbeat_age.is_some_and(|age| age <= Span::secs(1)));
    let holding = reported.and_then(|n| n.report.as_ref()?.holding.as_ref());
    // The engine gives an outage of the Redis beside PostgreSQL no reason of its own.
    let is_of_redis = view.engine.has_redis() && matches!(view.reason, StateReason::Text(_));
    // With a second writer, or an outage of Redis alone, PostgreSQL is known to accept writes.
    view.engine_state() == ClusterState::Critical
        && !matches!(view.reason, StateReason::SecondWriter { .. })
        && !is_of_redis
        && holding.is_some_and(|h| h.durability_warning.why == h.durability_warning.inherited)
}

/// Connects, and counts the server's warnings. A warning (01000) is the only sign that a commit's
/// wait for a standby was cancelled, so that only the primary may have it.
async fn connect(port: u16) -> Option<(tokio_postgres::Client, Arc<AtomicU64>)> {
    let mut config = tokio_postgres::Config::new();
    config.host("127.0.0.1").port(port).dbname("postgres").application_name("ledger");
    // Where the test's rules ask for a password, or let only clients of that name in without TLS.
    config.password("secret");
    let mut found = None;
    for user in ["postgres", "app"] {
        let attempt = tokio::time::timeout(ANSWER_MAX, config.user(user).connect(NoTls));
        found = attempt.await.ok()?.ok();
        if found.is_some() {
            break;
        }
    }
    let (client, mut connection) = found?;
    let warned = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&warned);
    tokio::spawn(async move {
        while let Some(Ok(message)) = std::future::poll_fn(|cx| connection.poll_message(cx)).await {
            if let AsyncMessage::Notice(notice) = message
                && notice.code().code() == "01000"
            {
                count.fetch_add(1, Ordering::SeqCst);
            }
        }
    });
    Some((client, warned))
}

/// All existing rows, and the timeline on which they were read.
type There = (BTreeSet<i64>, u32);

/// Writes a row. Returns the timeline that acknowledged it, all rows if that timeline is newer than
/// `known`, and the WAL insert position.
async fn write(
    port: u16,
    n: i64,
    limit: Duration,
    known: u32,
) -> Option<(u32, Option<There>, Option<u64>)> {
    let (client, warned) = connect(port).await?;
    let insert = format!("INSERT INTO ledger VALUES ({n}) ON CONFLICT DO NOTHING; {LINE}");
    let work = async {
        if client.batch_execute(TABLE).await.is_err() {
            return None;
        }
        client.simple_query(&insert).await.ok()
    };
    let answer = tokio::time::timeout(limit, work).await.ok()??;
    if warned.load(Ordering::SeqCst) > 0 {
        return None;
    }
    let line = line_in(&answer)?;
    let ask = async |query: &str| {
        let answer = tokio::time::timeout(ANSWER_MAX, client.simple_query(query)).await;
        answer.ok().and_then(Result::ok)
    };
    let end = number_in(&answer, 1);
    if line <= known {
        return Some((line, None, end));
    }
    let all = ask("SELECT n FROM ledger").await;
    Some((line, all.map(|all| (numbers(&all), line)), end))
}

/// How much WAL a standby has received or replayed; a primary counts as having all of it.
pub async fn received(port: u16) -> Option<u64> {
    const RECEIVED: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN greatest(\
         pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0' ELSE 4611686018427387904::numeric END";
    let (client, _) = connect(port).await?;
    let answer = tokio::time::timeout(ANSWER_MAX, client.simple_query(RECEIVED)).await;
    number_in(&answer.ok()?.ok()?, 0)
}

fn number_in(answer: &[SimpleQueryMessage], column: usize) -> Option<u64> {
    answer.iter().find_map(|m| match m {
        SimpleQueryMessage::Row(row) => row.get(column)?.split('.').next()?.parse().ok(),
        _ => None,
    })
}

/// The primary's timeline (`pg_walfile_name(pg_lsn)`) and WAL insert position, read in the same
/// transaction as a write, before its commit.
const LINE: &str = "SELECT left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), \
    pg_current_wal_insert_lsn() - '0/0'";

fn line_in(answer: &[SimpleQueryMessage]) -> Option<u32> {
    answer.iter().find_map(|m| match m {
        SimpleQueryMessage::Row(row) => u32::from_str_radix(row.get(0)?, 16).ok(),
        _ => None,
    })
}

fn numbers(answer: &[SimpleQueryMessage]) -> BTreeSet<i64> {
    let number = |m: &SimpleQueryMessage| match m {
        SimpleQueryMessage::Row(row) => row.get(0)?.parse().ok(),
        _ => None,
    };
    answer.iter().filter_map(number).collect()
}

async fn rows(port: u16) -> Option<BTreeSet<i64>> {
    let (client, _) = connect(port).await?;
    let rows = client.simple_query("SELECT n FROM ledger");
    let rows = tokio::time::timeout(ANSWER_MAX, rows).await.ok()?.ok()?;
    Some(numbers(&rows))
}

/// Tests the invariant itself: a row missing under "none (proved)" is a violation, and one covered
/// by another assessment is not.
#[test]
fn a_missing_row_under_none_proved_is_found() {
    let mut cluster = crate::harness::Cluster::start(crate::harness::quick());
    cluster.steady();
    // A real assessment, from a real failover.
    cluster.once(quorate_lab::measure::Event::Kill);
    let view = cluster.steady();
    let real = view.run.as_ref().and_then(|run| run.rpo.clone()).unwrap();
    assert!(is_proved(&real) && !real.excluded().is_empty(), "{real:?}");
    let mut reader = Ledger::new(BTreeMap::new());
    let audit = quorate_messages::CallRequest::Audit { first: 1, limit: 10_000 };
    let Ok(quorate_messages::CallReply::Audit { records, .. }) =
        cluster.runtime.block_on(cluster.client.call(&audit))
    else {
        panic!()
    };
    reader.read(&records);
    assert!(!reader.recorded.is_empty(), "the audit log's claim of no loss is not judged");
    let LossAssessment::None { proof, by, .. } = real.clone() else { unreachable!() };
    let role = LossAssessment::None { proof, by, excluded: vec!["role etl".into()] };
    let unknown = LossAssessment::Unknown { why: String::new(), estimate: None };
    let at_most = |bytes| LossAssessment::AtMost { bytes, span: None, proof: String::new() };
    let primary = view.primary.clone().unwrap();
    let ports = cluster.lab().postgres_ports().clone();
    let (now, next) = (view.epoch, Epoch(view.epoch.0 + 1));
    for (accounts, found) in [
        (vec![], 0),
        (vec![(next, real.clone())], 1),
        (vec![(now, real.clone())], 0),
        (vec![(next, role)], 0),
        (vec![(next, at_most(1))], 1),
        (vec![(next, at_most(4_096))], 0),
        (vec![(next, unknown.clone())], 0),
        (vec![(now, unknown.clone()), (next, real.clone())], 1),
        (vec![(next, real.clone()), (next, unknown.clone())], 0),
        (vec![(next, real.clone()), (Epoch(next.0 + 1), unknown)], 1),
    ] {
        let mut ledger = Ledger::new(ports.clone());
        // Rows of its own, beside those of the cluster's.
        ledger.next = -1_000_000;
        let text = format!("{accounts:?}");
        ledger.reported_losses.extend((0..).map(|n: u32| n.to_string()).zip(accounts));
        cluster.runtime.block_on(async {
            ledger.write(&view);
            ledger.writing.take().unwrap().await.unwrap();
        });
        assert_eq!(ledger.book.lock().unwrap().acknowledged.len(), 1);
        cluster.sql(primary.as_str(), &["DELETE FROM ledger WHERE n < 0"]).unwrap();
        let there = cluster.runtime.block_on(rows(ports[primary.as_str()])).unwrap();
        // As the first write on the next failover's timeline would have found it.
        if text.contains(&format!("{:?}", Epoch(next.0 + 1))) {
            ledger.book.lock().unwrap().compare(&there, next.0 as u32);
        }
        let broken = cluster.runtime.block_on(ledger.broken());
        assert_eq!(broken.len(), found, "{text}: {broken:?}");
    }
}
