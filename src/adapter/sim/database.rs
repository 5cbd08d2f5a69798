//! The server process of the simulated database. Its agent, standbys and clients all use the same
//! protocol: one line of JSON for each request and each response.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_model::{Lsn, Position, TimelineHistory};
use serde::{Deserialize, Serialize};

use super::log::{Log, Origin, Piece, Write};

/// How often a standby retries after losing its upstream.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The longest that a caught-up standby waits for a response.
const POLL: Duration = Duration::from_millis(50);
/// A standby that has not polled for this long counts as disconnected.
const STANDBY_TIMEOUT: Duration = Duration::from_millis(500);
/// Marks the server as a standby, as in PostgreSQL.
const STANDBY: &str = "standby.signal";

/// A request to the server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Report the server's status.
    Status,
    /// Bootstrap a new cluster with this system identifier.
    Found(u64),
    /// Detach from the upstream.
    Cut,
    /// Stream from this address under this name. If a timeline history is given, first discard the
    /// WAL that diverges from it.
    Follow(String, String, Option<TimelineHistory>),
    /// Accept writes on this timeline. Each write waits for this many of these standbys.
    Primary(u32, usize, BTreeSet<String>),
    /// Refuse new writes. Writes that are waiting for standbys continue to wait.
    Close,
    /// A standby's request for WAL, with its name and the end of its own WAL.
    Stream(String, Position),
    /// A client's write.
    Write(Write),
    /// List the rows.
    Rows,
}

/// A response from the server.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// The server's status.
    Status(Status),
    /// The WAL that the standby lacks.
    Piece(Piece),
    /// The write was made on this timeline and acknowledged by the required standbys.
    Wrote(u32),
    /// The server does not accept writes.
    ReadOnly,
    /// The current rows.
    Rows(Vec<i64>),
    /// The request failed, with this error.
    Failed(String),
}

/// The status of the server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    /// Whether the server is a primary.
    pub(crate) primary: bool,
    /// The system identifier and timeline history of its WAL.
    pub(crate) origin: Origin,
    /// The end of its WAL.
    pub(crate) position: Position,
    /// Age of the last message from the upstream, in ms; `None` if not streaming.
    #[serde(rename = "heard_ms")]
    pub(crate) seen_ms: Option<u64>,
    /// The connected standbys and their LSNs.
    pub(crate) standbys: BTreeMap<String, Lsn>,
    /// The number of writes discarded by rewinds since the server started.
    pub(crate) discarded: usize,
    /// The number of connected clients that have sent a write.
    pub(crate) sessions: u32,
}

struct State {
    log: Log,
    primary: bool,
    closed: bool,
    needed: usize,
    members: BTreeSet<String>,
    follow: Option<(String, String)>,
    last_seen: Option<Instant>,
    asked: BTreeMap<String, (Instant, Lsn)>,
    discarded: usize,
    sessions: u32,
}

struct Server {
    state: Mutex<State>,
    /// Signalled after a write, an acknowledgement or a change of role.
    changed: Condvar,
}

/// Runs the server in the current directory until it is killed. It always starts as a standby.
///
/// # Errors
/// If the port cannot be bound or the directory cannot be written.
pub fn run(port: u16) -> std::io::Result<()> {
    let log = Log::open(Path::new("."))?;
    std::fs::write(STANDBY, "")?;
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    let state = State {
        log,
        primary: false,
        closed: false,
        needed: 0,
        members: BTreeSet::new(),
        follow: None,
        last_seen: None,
        asked: BTreeMap::new(),
        discarded: 0,
        sessions: 0,
    };
    let server = Arc::new(Server { state: Mutex::new(state), changed: Condvar::new() });
    std::fs::write("postmaster.pid", format!("{}\n", std::process::id()))?;
    let follower = Arc::clone(&server);
    std::thread::spawn(move || follower.follow());
    for stream in listener.incoming().flatten() {
        let server = Arc::clone(&server);
        std::thread::spawn(move || server.serve(stream));
    }
    Ok(())
}

fn ask(reader: &mut BufReader<TcpStream>, request: &Request) -> Option<Answer> {
    let text = serde_json::to_string(request).ok()? + "\n";
    reader.get_ref().write_all(text.as_bytes()).ok()?;
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    serde_json::from_str(&line).ok()
}

impl Server {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Streams from the configured upstream. Never returns.
    fn follow(&self) {
        let mut connection: Option<((String, String), BufReader<TcpStream>)> = None;
        loop {
            let (target, end) = {
                let state = self.lock();
                (state.follow.clone(), state.log.position())
            };
            let Some(target) = target else {
                connection = None;
                std::thread::sleep(RETRY_INTERVAL);
                continue;
            };
            if connection.as_ref().is_none_or(|(to, _)| *to != target) {
                let stream = TcpStream::connect(&target.0).ok().filter(|s| {
                    let limits = s.set_read_timeout(Some(STANDBY_TIMEOUT)).and(s.set_nodelay(true));
                    limits.is_ok()
                });
                connection = stream.map(|s| (target.clone(), BufReader::new(s)));
            }
            let asked = Request::Stream(target.1.clone(), end);
            let answer = connection.as_mut().and_then(|(_, reader)| ask(reader, &asked));
            let mut state = self.lock();
            // Discard the response if the upstream changed in the meantime.
            if state.follow.as_ref() != Some(&target) {
                continue;
            }
            let taken = match &answer {
                Some(Answer::Piece(piece)) => state.log.take(piece).unwrap_or(false),
                _ => false,
            };
            if taken {
                state.last_seen = Some(Instant::now());
            } else {
                (state.last_seen, connection) = (None, None);
                drop(state);
                std::thread::sleep(RETRY_INTERVAL);
            }
        }
    }

    fn serve(&self, stream: TcpStream) {
        let _ = stream.set_nodelay(true);
        let Ok(mut write) = stream.try_clone() else { return };
        let mut writes = false;
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            let Ok(request) = serde_json::from_str::<Request>(&line) else { break };
            if matches!(request, Request::Write(_)) && !writes {
                writes = true;
                self.lock().sessions += 1;
            }
            let Some(answer) = self.answer(request) else { break };
            let text = serde_json::to_string(&answer).unwrap_or_default() + "\n";
            if write.write_all(text.as_bytes()).is_err() {
                break;
            }
        }
        if writes {
            self.lock().sessions -= 1;
        }
    }

    /// Handles a request. `None` closes the connection, so the client does not learn the outcome.
    fn answer(&self, request: Request) -> Option<Answer> {
        let mut state = self.lock();
        let done = match request {
            Request::Status => Ok(()),
            Request::Found(system) => state.log.found(system),
            Request::Cut => {
                (state.follow, state.last_seen) = (None, None);
                Ok(())
            }
            Request::Follow(address, name, history) => {
                let given_up = history.map_or(Ok(0), |h| state.log.rewind(&h));
                state.follow = Some((address, name));
                given_up.map(|n| state.discarded += n)
            }
            Request::Primary(timeline, needed, members) => {
                (state.needed, state.members, state.closed) = (needed, members, false);
                if state.primary { Ok(()) } else { state.promote(timeline) }
            }
            Request::Close => {
                state.closed = true;
                Ok(())
            }
            Request::Stream(name, at) => return Some(Answer::Piece(self.stream(state, name, at))),
            Request::Write(write) => return self.write(state, write),
            Request::Rows => return Some(Answer::Rows(state.log.rows())),
        };
        let answer = match done {
            Ok(()) => Answer::Status(state.status()),
            Err(error) => Answer::Failed(error.to_string()),
        };
        drop(state);
        self.changed.notify_all();
        Some(answer)
    }

    fn stream(&self, mut state: MutexGuard<'_, State>, name: String, at: Position) -> Piece {
        let end = at.lsn;
        // A standby with diverged WAL cannot acknowledge writes.
        if state.log.origin().history.continues(at) {
            state.asked.insert(name, (Instant::now(), end));
            self.changed.notify_all();
        }
        let (state, _) = self
            .changed
            .wait_timeout_while(state, POLL, |s| s.log.position().lsn <= end)
            .unwrap_or_else(PoisonError::into_inner);
        state.log.piece(end)
    }

    /// Writes locally, then waits without a timeout until enough standbys have acknowledged.
    fn write(&self, mut state: MutexGuard<'_, State>, write: Write) -> Option<Answer> {
        if !state.primary || state.closed {
            return Some(Answer::ReadOnly);
        }
        let end = match state.log.append(write) {
            Ok(end) => end,
            Err(error) => return Some(Answer::Failed(error.to_string())),
        };
        self.changed.notify_all();
        let state = self
            .changed
            .wait_while(state, |s| s.primary && !s.confirmed(end))
            .unwrap_or_else(PoisonError::into_inner);
        state.primary.then(|| Answer::Wrote(state.log.position().timeline))
    }
}

impl State {
    fn promote(&mut self, timeline: u32) -> std::io::Result<()> {
        (self.follow, self.last_seen) = (None, None);
        self.log.branch(timeline)?;
        std::fs::remove_file(STANDBY)?;
        self.primary = true;
        Ok(())
    }

    fn confirmed(&self, end: Lsn) -> bool {
        let have = self.asked.iter().filter(|(n, (_, at))| self.members.contains(*n) && *at >= end);
        have.count() >= self.needed
    }

    fn status(&self) -> Status {
        let asks = self.asked.iter().filter(|(_, (at, _))| at.elapsed() < STANDBY_TIMEOUT);
        Status {
            primary: self.primary,
            origin: self.log.origin().clone(),
            position: self.log.position(),
            seen_ms: self
                .last_seen
                .map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX)),
            standbys: asks.map(|(name, (_, at))| (name.clone(), *at)).collect(),
            discarded: self.discarded,
            sessions: self.sessions,
        }
    }
}
