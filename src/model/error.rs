//! What kind of error a server or a tool gave, and whose fault it is. Only the words of other programs
//! are read here, never those of quorate.

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::text::shortened;

/// The most characters of a reason.
const REASON_MAX: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorKind {
    LoginRefused,
    NoAccessRule,
    Unreachable,
    Tls,
    DiskFull,
    PermissionDenied,
    WalMissing,
    IncompatibleVersion,
    DamagedFile,
    LimitReached,
    Paused,
    BusyScript,
    #[serde(other)]
    Other,
}

use ErrorKind::*;

/// A classified error of a server, a pooler or a tool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerError {
    pub kind: ErrorKind,
    /// The node at fault, if it is not the one that got the error.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<NodeId>,
    /// The server's own words, without those of the programs that passed them on.
    pub reason: String,
}

/// The texts of errno, which other programs pass on without the number.
const OF_SYSTEM: &[(&str, ErrorKind)] = &[
    ("No space left on device", DiskFull),
    ("Disk quota exceeded", DiskFull),
    ("Permission denied", PermissionDenied),
    ("Read-only file system", PermissionDenied),
    ("Input/output error", DamagedFile),
    ("Too many open files", LimitReached),
    ("Connection refused", Unreachable),
    ("No route to host", Unreachable),
    ("Network is unreachable", Unreachable),
    ("Connection timed out", Unreachable),
    ("No such file or directory", Other),
];

/// libpq and the server's log give no SQLSTATE. After a refused password libpq tries again without TLS,
/// which no rule admits, so the order matters.
const OF_MESSAGES: &[(&str, ErrorKind)] = &[
    ("authentication failed", LoginRefused),
    ("no password supplied", LoginRefused),
    ("is not permitted to log in", LoginRefused),
    ("replication role to start", LoginRefused),
    ("permission denied to start WAL sender", LoginRefused),
    ("WRONGPASS", LoginRefused),
    ("NOAUTH", LoginRefused),
    ("certificate verify failed", Tls),
    ("SSL error: ", Tls),
    ("server does not support SSL", Tls),
    ("does not match host name", Tls),
    ("root certificate file", Tls),
    ("invalid peer certificate", Tls),
    ("no pg_hba.conf entry", NoAccessRule),
    ("pg_hba.conf rejects", NoAccessRule),
    ("too many clients", LimitReached),
    ("too many connections for", LimitReached),
    ("connection slots are reserved", LimitReached),
    ("exceeds max_wal_senders", LimitReached),
    ("exceeds \"max_wal_senders\"", LimitReached),
    ("max number of clients reached", LimitReached),
    ("has already been removed", WalMissing),
    ("are incompatible with server", IncompatibleVersion),
    ("handle RDB format version", IncompatibleVersion),
    ("invalid page in block", DamagedFile),
    ("Bad file format reading the append only file", DamagedFile),
    ("Unexpected end of file reading the append only file", DamagedFile),
    ("Wrong RDB checksum", DamagedFile),
    ("Wrong signature trying to load DB", DamagedFile),
    ("Internal error in RDB reading", DamagedFile),
    ("incorrect checksum in control file", DamagedFile),
    ("could not locate a valid checkpoint", DamagedFile),
    ("could not translate host name", Unreachable),
    ("timeout expired", Unreachable),
];

/// What programs put before a message that they pass on.
const PREFIXES: [&str; 5] = ["FATAL: ", "ERROR: ", "PANIC: ", "fe_sendauth: ", " failed: "];

impl ErrorKind {
    /// Whether it keeps a client from connecting.
    pub fn is_of_connection(self) -> bool {
        matches!(self, LoginRefused | NoAccessRule | Unreachable | Tls | LimitReached)
    }
}

/// Whether Redis's reply concerns only the user that sent the command.
pub fn is_of_redis_login(reply: &str) -> bool {
    matches!(reply.split(' ').next(), Some("NOAUTH" | "WRONGPASS" | "NOPERM"))
}

impl ServerError {
    pub fn new(kind: ErrorKind, reason: &str) -> Self {
        Self { kind, host: None, reason: shortened(reason.trim(), REASON_MAX) }
    }

    /// Classifies PostgreSQL's answer, in any language.
    pub fn of_sqlstate(code: &str, message: &str) -> Self {
        let kind = match code {
            "28000" if message.contains("pg_hba.conf") => NoAccessRule,
            "28000" | "28P01" => LoginRefused,
            "42501" => PermissionDenied,
            "53100" => DiskFull,
            "53300" | "53400" => LimitReached,
            "XX001" | "XX002" => DamagedFile,
            _ => Other,
        };
        Self::new(kind, message)
    }

    /// Classifies Redis's reply by its prefix.
    pub fn of_redis(reply: &str) -> Self {
        match reply.split([' ', ':']).next() {
            Some("BUSY") => Self::new(BusyScript, reply),
            Some("NOPERM") => Self::new(PermissionDenied, reply),
            Some("OOM") => Self::new(LimitReached, reply),
            _ => Self::of_text(reply),
        }
    }

    /// Classifies a line of a log, or the output of a tool.
    pub fn of_text(text: &str) -> Self {
        Self::read(text).0
    }

    /// The same for a program that had connected to `peer`, or tried to.
    pub fn of_client(text: &str, peer: &NodeId) -> Self {
        let (error, is_quoted) = Self::read(text);
        let is_peers = is_quoted || error.kind.is_of_connection();
        Self { host: is_peers.then(|| peer.clone()), ..error }
    }

    /// Also returns whether the reason is the answer to a statement.
    fn read(text: &str) -> (Self, bool) {
        let known = OF_MESSAGES.iter().chain(OF_SYSTEM).find_map(|(words, kind)| {
            let line = text.rsplit(['\n', ';']).find(|line| line.contains(words))?;
            Some((*kind, line, line.find(words)?))
        });
        let first = text.split(['\n', ';']).next().unwrap_or_default();
        let (kind, line, at) = known.unwrap_or((Other, first, first.len()));
        let after = |prefix: &&str| Some(line[..at].rfind(prefix)? + prefix.len());
        let reason = &line[PREFIXES.iter().filter_map(after).max().unwrap_or(0)..];
        (Self::new(kind, reason), line[..at].contains(": ERROR:  "))
    }

    /// The server's log of a failed start, in short. PostgreSQL names a wrong line before the error that ends it.
    pub fn of_start(log: &str) -> String {
        let message = ["LOG:", "FATAL:", "PANIC:"].iter().find_map(|level| log.split_once(level));
        let first_line = message.and_then(|(_, rest)| rest.split(['\n', ';']).next());
        shortened(first_line.unwrap_or(log).trim(), 160)
    }

    /// The reason in the fewest words; `None` if it is not a known one.
    pub fn gist(&self) -> Option<&str> {
        let of_system = OF_SYSTEM.iter().find(|(words, _)| self.reason.contains(words));
        of_system.map(|(words, _)| *words).or((self.kind != Other).then_some(&self.reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tools_output_gives_the_kind_the_host_at_fault_and_the_servers_own_reason() {
        let login = "could not connect to the primary server: connection to server at \"h\", port 1 failed:";
        let unreadable = "could not open file \"./a.bak\": Permission denied";
        for (text, kind, is_peers, reason) in [
            (
                format!("{login} fe_sendauth: no password supplied"),
                LoginRefused,
                true,
                "no password supplied",
            ),
            (
                format!(
                    "{login} FATAL:  password authentication failed for user \"r\"; \
                     {login} FATAL:  no pg_hba.conf entry for host \"h\", no encryption"
                ),
                LoginRefused,
                true,
                "password authentication failed for user \"r\"",
            ),
            (
                format!("{login} FATAL:  no pg_hba.conf entry"),
                NoAccessRule,
                true,
                "no pg_hba.conf entry",
            ),
            (
                format!("{login} Connection refused; Is it running?"),
                Unreachable,
                true,
                "Connection refused",
            ),
            (
                format!("{login} SSL error: certificate verify failed"),
                Tls,
                true,
                "SSL error: certificate verify failed",
            ),
            (
                format!("rewind failed; backup failed: ERROR:  {unreadable}"),
                PermissionDenied,
                true,
                unreadable,
            ),
            (unreadable.into(), PermissionDenied, false, unreadable),
            (
                "t [7] PANIC:  write: No space left on device".into(),
                DiskFull,
                false,
                "write: No space left on device",
            ),
            ("t [7] FATAL:  verrückt; später".into(), Other, false, "verrückt"),
        ] {
            let error = ServerError::of_client(&text, &"peer".into());
            assert_eq!(
                (error.kind, error.host.is_some(), &*error.reason),
                (kind, is_peers, reason)
            );
        }
    }

    #[test]
    fn a_code_decides_whatever_the_language_and_a_later_kind_is_other() {
        assert_eq!(ServerError::of_sqlstate("53300", "zu viele Verbindungen").kind, LimitReached);
        assert_eq!(ServerError::of_redis("BUSY Redis is busy running a script").kind, BusyScript);
        let later: ServerError = serde_json::from_str(r#"{"kind":"new","reason":"r"}"#).unwrap();
        assert_eq!(later.kind, Other);
    }
}
