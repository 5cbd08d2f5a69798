//! Checks that the server is alive as a client would: with new connections over the Unix socket and
//! TCP, and with a write on a primary. An existing session proves nothing, because it keeps working
//! while the postmaster hangs.
//!
//! A refusal such as "too many clients" or a wrong password shows that the server is alive. A
//! timeout does not, and neither does an internal error that every client gets before
//! authentication.
//!
//! A late check is awaited for as long as the server makes [progress](super::progress).
//!
//! Each new connection costs the server a process and 3 to 5 ms of CPU. A steady server is
//! therefore probed at one endpoint at a time, every few seconds. The write check uses an existing
//! session and keeps its pace.

use std::io;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_adapter::Idle;
use quorate_config::agent::PostgresConfig;
use quorate_model::wording::joined;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::session::Session;
use quorate_pgclient::sql::{self, QUERY_TIMEOUT, QueryError};
use quorate_wire::resolver;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};

use super::progress::{Awaited, Progress};
use crate::connection::LastLogin;
use crate::setup::WriteChecks;

/// A GSSAPI encryption request, the shortest message that makes the server fork. A TLS request
/// would make a server with TLS write a log line each time no handshake follows.
const GSSENC_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 48];
/// The line of `postmaster.pid` that says where the server listens.
const LISTENS: usize = 5;

/// The probe interval for a steady server. The two endpoints take turns.
const STEADY_INTERVAL: Span = Span::secs(4);
/// The same while idle. A server that refuses every client looks idle, so twice this and two leases
/// must fit into the default `max_failover_time_s`.
const IDLE_INTERVAL: Span = Span::secs(15);
/// A write check that takes this long on a server that has a CPU shows a slow disk.
const SLOW_FLUSH: Span = Span::secs(1);
/// A role that does not exist: its connection shows whether an error comes before authentication.
const NO_SUCH_ROLE: &str = "quorate health check";

/// The results of the latest health checks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Liveness {
    /// When the server last passed every check.
    pub(crate) ok: Option<Timestamp>,
    /// How long the last write took.
    pub(crate) write_took: Option<Span>,
    /// One bit for each recent write check, the newest lowest. It is set if the check waited for the disk.
    slow_writes: u8,
    /// The time until the next write check is due.
    pub(crate) pause: Span,
    /// Since when neither endpoint has responded; `None` while one does.
    pub(crate) silent_since: Option<Timestamp>,
    /// The server fails every new connection with an internal error.
    pub(crate) broken: bool,
    /// The errors that a new client gets; empty if there are none.
    pub(crate) refuses: String,
    /// The same without the Unix socket's.
    refuses_elsewhere: String,
    /// When the endpoints were last probed.
    asked: Option<Timestamp>,
}

/// The result of a connection attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ConnectResult {
    /// The connection succeeded, or there is no such endpoint.
    Open,
    /// The server responded with a refusal.
    Refuses(String),
    /// The server fails every new connection with this internal error.
    Broken(String),
    /// The attempt timed out.
    Silent,
    /// Nothing is listening, or the connection was closed.
    Closed(String),
}

/// The result of a write check.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Write {
    /// The write reached the disk in this time.
    Done(Span),
    /// No write was attempted: there is no session, or the server is a standby.
    NotTried,
    /// The server rejected the write for a reason other than a disk or internal error.
    Refused(String),
    /// The write timed out, or failed with a disk or internal error.
    Failed(String),
}

impl Liveness {
    /// Records a completed write check. A busy server's is slow for lack of a CPU.
    fn note_write(&mut self, took: Span, is_busy: bool) {
        self.slow_writes = self.slow_writes << 1 | u8::from(took >= SLOW_FLUSH && !is_busy);
    }

    /// The whole seconds of the last write check, if three of the last five were slow.
    pub(crate) fn slow_flush(&self) -> Option<Span> {
        let took = self.write_took.filter(|_| (self.slow_writes & 0b1_1111).count_ones() >= 3)?;
        Some(Span::secs(took.as_millis() / 1_000).max(SLOW_FLUSH))
    }

    /// Records the result of one round. `asked`: an endpoint was probed in this round, so the
    /// connection results are current.
    fn record_round(
        &mut self,
        now: Timestamp,
        began: Timestamp,
        asked: bool,
        probes: (&ConnectResult, &ConnectResult),
        write: &Write,
    ) {
        let (socket, tcp) = probes;
        let answers = |endpoint: &ConnectResult| {
            matches!(endpoint, ConnectResult::Open | ConnectResult::Refuses(_))
        };
        // If one endpoint is closed, the other may still respond.
        self.broken = matches!(socket, ConnectResult::Broken(_));
        let reached = !self.broken && (answers(socket) || answers(tcp));
        self.silent_since = if reached { None } else { Some(self.silent_since.unwrap_or(began)) };
        let words = |name: &str, endpoint: &ConnectResult| match endpoint {
            ConnectResult::Open => None,
            ConnectResult::Refuses(why)
            | ConnectResult::Broken(why)
            | ConnectResult::Closed(why) => Some(format!("{name}: {why}")),
            ConnectResult::Silent => {
                Some(format!("{name}: no answer for {} s", QUERY_TIMEOUT.as_secs()))
            }
        };
        let write_words = match write {
            Write::Refused(why) | Write::Failed(why) => Some(format!("write check: {why}")),
            Write::Done(_) | Write::NotTried => None,
        };
        let elsewhere = [words("TCP port", tcp), write_words];
        let all = [words("Unix socket", socket)].into_iter().chain(elsewhere.clone());
        self.refuses = joined(all.flatten(), "; ");
        self.refuses_elsewhere = joined(elsewhere.into_iter().flatten(), "; ");
        if asked {
            self.asked = Some(began);
        }
        if let Write::Done(took) = write {
            self.write_took = Some(*took);
        }
        let fresh = asked || matches!(write, Write::Done(_));
        if fresh && reached && !matches!(write, Write::Failed(_)) {
            self.ok = Some(now);
        }
    }

    /// Drops the socket's refusal if a later connection, begun at `let_in`, succeeded. A starting
    /// server refuses clients only until it is ready.
    fn since(mut self, let_in: Option<Timestamp>) -> Self {
        if let_in > self.asked {
            self.refuses.clone_from(&self.refuses_elsewhere);
        }
        self
    }
}

/// Runs the health checks in their own task, so that a hung poll does not delay them.
#[derive(Debug, Default)]
pub(crate) struct LivenessMonitor {
    signs: Option<watch::Receiver<Liveness>>,
    task: Option<tokio::task::JoinHandle<()>>,
    /// Whether the server is primary, and so gets write checks.
    writes: Arc<AtomicBool>,
    since: Option<Timestamp>,
    pub(crate) last_login: LastLogin,
    steady: Arc<SteadyFlag>,
    pub(crate) progress: Progress,
}

/// Whether the server is steady, with a notification when that ends.
#[derive(Debug, Default)]
struct SteadyFlag {
    is: AtomicBool,
    over: Notify,
}

/// The probe session and the latest result for each endpoint.
struct Probes {
    session: Option<Session>,
    socket: ConnectResult,
    tcp: ConnectResult,
    asked: Timestamp,
    /// Which endpoint of a steady server is probed next.
    tcp_is_next: bool,
}

impl LivenessMonitor {
    /// Starts the checks for a new server.
    pub(crate) fn start(
        &mut self,
        postmaster: u32,
        config: &PostgresConfig,
        checks: WriteChecks,
        idle: Idle,
    ) {
        self.stop();
        self.progress.begin(postmaster);
        let progress = self.progress.clone();
        let (out, signs) = watch::channel(Liveness::default());
        let writes = Arc::new(AtomicBool::new(false));
        self.writes = Arc::clone(&writes);
        self.signs = Some(signs);
        self.steady = Arc::default();
        let config = config.clone();
        let steady = Arc::clone(&self.steady);
        self.task = Some(os::tasks::spawn(async move {
            let mut probes = Probes {
                session: None,
                socket: ConnectResult::Open,
                tcp: ConnectResult::Open,
                asked: Timestamp(0),
                tcp_is_next: false,
            };
            while !out.is_closed() {
                let is_steady = steady.is.load(Ordering::Relaxed);
                let every = if idle.is_on() { IDLE_INTERVAL } else { STEADY_INTERVAL };
                let began = tokio::time::Instant::now();
                let writes = writes.load(Ordering::Relaxed);
                let checker = Checker { config: &config, progress: &progress, out: &out };
                round(&checker, &mut probes, writes, is_steady.then_some(every)).await;
                let is_idle = idle.is_on();
                let pause = if is_idle { checks.at_rest } else { checks.usual };
                out.send_modify(|signs| signs.pause = pause);
                let pause = pause.std();
                let pause = if is_idle {
                    // Polls follow these writes. The margin keeps a poll from coming just too early
                    // for the high-water mark, which is updated once a second.
                    pause + pause / 50
                } else {
                    // Shorten the pause after a slow round, because the lease depends on the next.
                    pause.saturating_sub(began.elapsed()).max(pause / 4)
                };
                tokio::select! {
                    () = tokio::time::sleep(pause) => {}
                    () = steady.over.notified(), if is_steady => {}
                }
            }
        }));
    }

    /// Sets whether the server is steady. A server that stops being steady is probed immediately.
    pub(crate) fn set_steady(&self, steady: bool) {
        if self.steady.is.swap(steady, Ordering::Relaxed) && !steady {
            self.steady.over.notify_one();
        }
    }

    /// Whether the server refuses clients or does not respond.
    pub(crate) fn is_unhealthy(&self) -> bool {
        self.signs.as_ref().is_some_and(|signs| {
            let signs = signs.borrow();
            signs.silent_since.is_some() || !signs.refuses.is_empty()
        })
    }

    /// Stops the checks after the server has exited.
    pub(crate) fn stop(&mut self) {
        if let Some(task) = self.task.take() {
            task.abort();
        }
        (self.signs, self.since) = (None, None);
        self.last_login.send_replace(None);
    }

    /// Turns the write checks on or off.
    pub(crate) fn expect_writes(&mut self, expected: bool) {
        self.writes.store(expected, Ordering::Relaxed);
        self.since = if expected { self.since.or_else(|| Some(os::now())) } else { None };
    }

    /// The results of the latest health checks.
    pub(crate) fn signs(&self) -> Liveness {
        let signs = self.signs.as_ref().map(|signs| signs.borrow().clone()).unwrap_or_default();
        signs.since(*self.last_login.borrow())
    }

    /// A receiver that is notified of each round of checks; `None` unless the server is primary.
    pub(crate) fn rounds_as_primary(&self) -> Option<watch::Receiver<Liveness>> {
        self.signs.clone().filter(|_| self.since.is_some())
    }

    /// Returns once a primary has passed a health check later than `told`.
    pub(crate) async fn has_written_since(&self, told: Option<Timestamp>) {
        if let Some(mut signs) = self.signs.clone().filter(|_| self.since.is_some())
            && signs.wait_for(|signs| signs.ok > told).await.is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    /// When the primary last passed every check, initially when it became primary; `None` on a
    /// standby.
    pub(crate) fn write_ok(&self) -> Option<Timestamp> {
        self.since.map(|since| self.signs().ok.map_or(since, |ok| ok.max(since)))
    }
}

/// What every check of one server needs.
struct Checker<'a> {
    config: &'a PostgresConfig,
    progress: &'a Progress,
    out: &'a watch::Sender<Liveness>,
}

impl Checker<'_> {
    /// Awaits a check, and reports it while it is overdue; `None` if it was abandoned.
    async fn run<T>(
        &self,
        name: &str,
        awaited: Awaited,
        check: impl Future<Output = T>,
    ) -> Option<T> {
        let mut check = pin!(sql::unbounded(check));
        let mut wait = self.progress.wait(awaited);
        loop {
            if let Some(result) = wait.next(check.as_mut()).await {
                return Some(result);
            }
            wait.extend_lease();
            // A write is not repeated. On a frozen disk, connecting again would look like progress.
            if wait.is_hopeless() || matches!(awaited, Awaited::Connection) && wait.has_stalled() {
                return None;
            }
            if wait.is_overdue() {
                self.out.send_if_modified(|signs| {
                    let is_first = signs.refuses.is_empty();
                    if is_first {
                        signs.refuses = format!("{name}: {}", QueryError::Silent);
                    }
                    is_first
                });
            }
        }
    }
}

/// Runs one round of checks. `steady`: the probe interval of a steady server; `None` probes both
/// endpoints in every round.
async fn round(checker: &Checker<'_>, probes: &mut Probes, writes: bool, steady: Option<Span>) {
    let began = os::now();
    let opened = probes.session.as_ref().is_some_and(|s| !s.is_closed());
    let healthy =
        opened && probes.socket == ConnectResult::Open && probes.tcp == ConnectResult::Open;
    let asked = !healthy || steady.is_none_or(|every| began.since(probes.asked) >= every);
    if asked && steady.is_some() && healthy {
        // If one endpoint fails, probe the other too instead of trusting its earlier result.
        let tcp_first = probes.tcp_is_next;
        probes.tcp_is_next = !tcp_first;
        if tcp_first {
            probes.tcp = by_tcp(checker).await;
        }
        if !tcp_first || probes.tcp != ConnectResult::Open {
            probes.socket = by_socket(checker, &mut probes.session).await;
        }
        if !tcp_first && probes.socket != ConnectResult::Open {
            probes.tcp = by_tcp(checker).await;
        }
    } else if asked {
        (probes.socket, probes.tcp) =
            tokio::join!(by_socket(checker, &mut probes.session), by_tcp(checker));
    }
    if asked {
        probes.asked = os::now();
    }
    let write = match probes.session.as_ref().filter(|s| writes && !s.is_closed()) {
        Some(session)
            if probes.socket != ConnectResult::Silent || probes.tcp == ConnectResult::Open =>
        {
            write(checker, session).await
        }
        _ => Write::NotTried,
    };
    if let Write::Failed(why) = &write {
        tracing::warn!("write-path check: {why}");
        probes.session = None;
    }
    let answers = (&probes.socket, &probes.tcp);
    let now = os::now();
    checker.out.send_modify(|signs| {
        signs.record_round(now, began, asked, answers, &write);
        if let Write::Done(took) = write {
            signs.note_write(took, checker.progress.is_busy());
        }
    });
    if checker.out.borrow().ok == Some(now) {
        checker.progress.note_passed(now, asked);
    }
}

async fn by_socket(checker: &Checker<'_>, session: &mut Option<Session>) -> ConnectResult {
    let config = checker.config;
    let connected = checker.run("Unix socket", Awaited::Connection, Session::connect(config)).await;
    match connected.unwrap_or(Err(QueryError::Silent)) {
        Ok(client) => {
            *session = Some(client);
            ConnectResult::Open
        }
        Err(error) if is_internal(&error) && fails_everyone(config).await => {
            ConnectResult::Broken(error.to_string())
        }
        Err(answer @ QueryError::Answered { .. }) => ConnectResult::Refuses(answer.to_string()),
        Err(QueryError::Silent) => ConnectResult::Silent,
        Err(QueryError::Failed(why)) => ConnectResult::Closed(why),
    }
}

/// Rules out a fault in the agent's own role or database, which would not affect clients.
async fn fails_everyone(config: &PostgresConfig) -> bool {
    let anyone = PostgresConfig { user: NO_SUCH_ROLE.into(), ..config.clone() };
    Session::connect_to(&anyone, quorate_pgclient::session::FALLBACK_DATABASE)
        .await
        .is_err_and(|e| is_internal(&e))
}

/// A full disk, a system error (class 58) or an internal error (class XX).
fn is_internal(error: &QueryError) -> bool {
    matches!(error, QueryError::Answered { code, .. }
        if code == "53100" || code.starts_with("58") || code.starts_with("XX"))
}

/// Checks only that the TCP port responds. Who may log in over TCP is up to the user.
async fn by_tcp(checker: &Checker<'_>) -> ConnectResult {
    let config = checker.config;
    let Some(address) = tcp_address(&config.data_dir, config.port) else {
        return ConnectResult::Open;
    };
    // A name server that does not answer says nothing about the server.
    let Ok(found) = resolver::system().resolve(&address, QUERY_TIMEOUT / 2).await else {
        return ConnectResult::Open;
    };
    let ask = async {
        let mut stream = TcpStream::connect(&*found).await?;
        stream.write_all(&GSSENC_REQUEST).await?;
        stream.read_u8().await
    };
    match checker.run("TCP port", Awaited::Connection, ask).await {
        Some(Ok(_)) => ConnectResult::Open,
        Some(Err(error)) => ConnectResult::Closed(format!("{address}: {}", describe(&error))),
        None => ConnectResult::Silent,
    }
}

fn describe(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => "the server closed the connection".to_owned(),
        _ => error.to_string(),
    }
}

/// The TCP address from `postmaster.pid`; `None` if the server does not listen on TCP.
fn tcp_address(data_dir: &Path, port: u16) -> Option<String> {
    let text = os::read_text(data_dir.join("postmaster.pid")).ok()?;
    address_of(text.lines().nth(LISTENS)?.trim(), port)
}

fn address_of(listens: &str, port: u16) -> Option<String> {
    match listens {
        "" => None,
        "*" | "0.0.0.0" => Some(format!("127.0.0.1:{port}")),
        "::" => Some(format!("[::1]:{port}")),
        six if six.contains(':') => Some(format!("[{six}]:{port}")),
        other => Some(format!("{other}:{port}")),
    }
}

async fn write(checker: &Checker<'_>, session: &Session) -> Write {
    let began = os::now();
    let written =
        checker.run("write check", Awaited::Backend(session.pid), sql::write_path(session)).await;
    match written.unwrap_or(Err(QueryError::Silent)) {
        Ok(()) => Write::Done(os::now().since(began)),
        Err(error) => classify_write_error(&error),
    }
}

/// Classifies a write error. An error reply counts as a failure only if it indicates a full or
/// failing disk, or a broken server.
fn classify_write_error(error: &QueryError) -> Write {
    match error {
        QueryError::Answered { .. } if !is_internal(error) => Write::Refused(error.to_string()),
        _ => Write::Failed(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Timestamp {
        Timestamp(ms * 1_000_000)
    }
    fn reported(code: &str) -> QueryError {
        QueryError::Answered { code: code.into(), message: "no".into() }
    }

    #[test]
    fn only_a_timeout_or_an_error_for_every_client_counts_as_unresponsive() {
        let refuses = || ConnectResult::Refuses("sorry, too many clients already (53300)".into());
        let closed = || ConnectResult::Closed("No such file or directory".into());
        let cases = [
            (ConnectResult::Open, ConnectResult::Open, true),
            (refuses(), refuses(), true),
            (refuses(), ConnectResult::Silent, true),
            (closed(), ConnectResult::Open, true),
            (ConnectResult::Silent, ConnectResult::Silent, false),
            (
                ConnectResult::Broken("could not open shared memory (58P01)".into()),
                ConnectResult::Open,
                false,
            ),
            (closed(), ConnectResult::Silent, false),
        ];
        for (socket, tcp, lives) in cases {
            let mut signs = Liveness::default();
            signs.record_round(at(7), at(5), true, (&socket, &tcp), &Write::NotTried);
            let found = (signs.ok, signs.silent_since);
            let expected = if lives { (Some(at(7)), None) } else { (None, Some(at(5))) };
            assert_eq!(found, expected, "{socket:?} {tcp:?}");
        }
    }

    #[test]
    fn refusals_are_reported_and_a_timeout_is_dated_from_the_first_probe() {
        let mut signs = Liveness::default();
        signs.record_round(
            at(2),
            at(1),
            true,
            (&ConnectResult::Silent, &ConnectResult::Silent),
            &Write::NotTried,
        );
        signs.record_round(
            at(5),
            at(4),
            true,
            (&ConnectResult::Silent, &ConnectResult::Silent),
            &Write::NotTried,
        );
        assert_eq!(signs.silent_since, Some(at(1)));
        let endpoint = ConnectResult::Refuses("the database system is starting up (57P03)".into());
        signs.record_round(at(7), at(6), true, (&endpoint, &ConnectResult::Open), &Write::NotTried);
        assert_eq!(signs.silent_since, None);
        assert!(signs.refuses.contains("57P03"), "{}", signs.refuses);
        // The refusal is obsolete once a later connection has succeeded.
        assert!(!signs.clone().since(Some(at(5))).refuses.is_empty());
        assert_eq!(signs.clone().since(Some(at(7))).refuses, "");
        signs.record_round(
            at(9),
            at(8),
            false,
            (&ConnectResult::Open, &ConnectResult::Open),
            &Write::Done(Span(3)),
        );
        assert_eq!((signs.refuses.as_str(), signs.write_took), ("", Some(Span(3))));
    }

    #[test]
    fn a_refused_write_counts_as_a_response_unless_it_is_a_disk_error() {
        for (error, fails) in [
            (reported("53300"), false),
            (reported("57014"), false),
            (reported("28000"), false),
            (reported("53100"), true),
            (reported("58030"), true),
            (reported("XX000"), true),
            (QueryError::Silent, true),
        ] {
            let write = classify_write_error(&error);
            assert_eq!(matches!(write, Write::Failed(_)), fails, "{error:?}");
            let mut signs = Liveness::default();
            signs.record_round(
                at(7),
                at(5),
                true,
                (&ConnectResult::Open, &ConnectResult::Open),
                &write,
            );
            assert_eq!(signs.ok.is_none(), fails, "{error:?}");
        }
    }

    #[test]
    fn the_server_reports_its_listen_address() {
        for (listens, address) in [
            ("", None),
            ("*", Some("127.0.0.1:5432")),
            ("::", Some("[::1]:5432")),
            ("fd00::1", Some("[fd00::1]:5432")),
            ("localhost", Some("localhost:5432")),
            ("10.0.0.1", Some("10.0.0.1:5432")),
        ] {
            assert_eq!(address_of(listens, 5432).as_deref(), address, "{listens:?}");
        }
    }

    #[test]
    fn a_disk_is_slow_while_most_flushes_are_and_the_server_has_a_cpu() {
        let after = |seconds: &[u64], is_busy| {
            let mut signs =
                Liveness { write_took: Some(Span::millis(3_400)), ..Liveness::default() };
            seconds.iter().for_each(|took| signs.note_write(Span::secs(*took), is_busy));
            signs.slow_flush()
        };
        assert_eq!(after(&[3, 0, 3, 3], false), Some(Span::secs(3)));
        assert_eq!(after(&[3, 3], false), None);
        assert_eq!(after(&[3, 3, 3, 0, 0, 0], false), None);
        assert_eq!(after(&[3, 3, 3], true), None);
    }
}
