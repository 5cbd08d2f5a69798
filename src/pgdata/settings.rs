//! The PostgreSQL settings that could break quorate's guarantees, listed in `TABLE`.

use std::ops::RangeInclusive;

use bstr::{BString, ByteSlice as _, ByteVec as _};
use quorate_config::agent::PostgresConfig;
use quorate_model::SyncSet;
use quorate_model::size::Size;

/// How the agent controls a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Enforced: passed on the command line at every start.
    Fixed,
    /// Managed: written by the agent and verified at every poll.
    Moving,
    /// Monitored: checked, and reported if unsafe.
    Guarded,
}

impl Kind {
    /// The kind's name in JSON output.
    pub fn word(self) -> &'static str {
        match self {
            Kind::Fixed => "fixed",
            Kind::Moving => "moving",
            Kind::Guarded => "guarded",
        }
    }
}

/// The setting that lists the physical slots that logical consumers wait for.
pub const WAITED_FOR: &str = "synchronized_standby_slots";

/// The setting for how soon a standby retries when it receives no WAL.
pub const RETRY: &str = "wal_retrieve_retry_interval";

/// The retry interval after each new goal. `RETRY_LATER` applies once no WAL has arrived for a
/// while.
pub const RETRY_SOON: &str = "20ms";

pub const RETRY_LATER: &str = "2s";

/// The setting for how long a standby waits for a message from its upstream.
pub const RECEIVER_TIMEOUT: &str = "wal_receiver_timeout";

pub const RECEIVER_TIMEOUT_USUAL: &str = "5s";

/// While the upstream's agent reports that its server is busy. TCP still detects a lost host in 4 s.
pub const RECEIVER_TIMEOUT_BUSY: &str = "1min";

/// Turns off zero-filling of WAL segments briefly during a role change. The unusual but valid
/// spelling of `off` distinguishes this line from the user's; `ALTER SYSTEM` would drop a comment.
pub(crate) const UNFILLED: &str = "wal_init_zero = 'of'\n";

/// The only server-wide monitored setting. The others belong to roles, databases and subscriptions.
pub const READ_ONLY: &str = "default_transaction_read_only";

/// The required value of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Want {
    /// Exactly this value.
    Is(&'static str),
    /// The user's value if it is one of these; otherwise the first.
    OneOf(&'static [&'static str]),
    /// The user's value, raised to this minimum, which is in the setting's base unit.
    AtLeast(u64),
    /// The port in the agent's configuration.
    Port,
    /// The socket directory in the agent's configuration.
    SocketDir,
    /// The data directory in the agent's configuration.
    DataDir,
    /// The value that the agent currently sets.
    Ordered,
}

/// A row of `TABLE`.
#[derive(Clone, Debug)]
pub struct Setting {
    /// Its name in PostgreSQL.
    pub name: &'static str,
    /// How the agent controls the setting.
    pub kind: Kind,
    /// The required value.
    pub want: Want,
    /// The major versions that have this setting.
    pub(crate) majors: RangeInclusive<u32>,
    /// The reason for the requirement, shown to the user.
    pub why: &'static str,
}

pub(crate) const ALL: RangeInclusive<u32> = 13..=18;

pub(crate) const fn row(name: &'static str, kind: Kind, want: Want, why: &'static str) -> Setting {
    Setting { name, kind, want, majors: ALL, why }
}

pub(crate) const fn fixed(name: &'static str, want: Want, why: &'static str) -> Setting {
    row(name, Kind::Fixed, want, why)
}

pub(crate) const fn moving(name: &'static str, why: &'static str) -> Setting {
    row(name, Kind::Moving, Want::Ordered, why)
}

/// The reason for clearing the recovery targets: the agent promotes only at the end of the WAL.
pub(crate) const TARGET: &str = "ending recovery early would discard acknowledged writes";

/// The reason for settings that start with the greater of the user's value and the primary's value
/// recorded in the WAL.
pub(crate) const DEMANDED: &str = "a standby stops replaying if its value is below the primary's";

/// The values of `synchronous_commit` with which a commit waits for the standbys to flush it.
pub const WAITING: &[&str] = &["on", "remote_apply"];

/// The values of `synchronous_commit` with which a commit waits for the local flush.
pub const FLUSHING: &[&str] = &["on", "remote_apply", "remote_write", "local"];

/// All enforced, managed and monitored settings.
pub const TABLE: &[Setting] = &[
    fixed("fsync", Want::Is("on"), "without fsync, flushed WAL is not durable"),
    fixed("full_page_writes", Want::Is("on"), "a power loss could leave torn pages"),
    fixed("data_sync_retry", Want::Is("off"), "data cannot be trusted after a failed fsync"),
    fixed(
        "synchronous_commit",
        Want::OneOf(WAITING),
        "commits would be acknowledged before a standby has them",
    ),
    fixed("ignore_invalid_pages", Want::Is("off"), "replay would skip references to invalid pages"),
    fixed("zero_damaged_pages", Want::Is("off"), "damaged pages would be treated as empty"),
    fixed("restart_after_crash", Want::Is("off"), "a crashed primary would resume without a lease"),
    fixed("hot_standby", Want::Is("on"), "the agent could not query a standby"),
    fixed("wal_log_hints", Want::Is("on"), "a former primary could not be rewound"),
    fixed("wal_level", Want::OneOf(&["replica", "logical"]), "replication requires it"),
    fixed("max_wal_senders", Want::AtLeast(16), "standbys, rebuilds and backups need WAL senders"),
    fixed("max_replication_slots", Want::AtLeast(10), "each peer needs a slot to retain WAL"),
    fixed("max_connections", Want::AtLeast(1), DEMANDED),
    fixed("max_worker_processes", Want::AtLeast(0), DEMANDED),
    fixed("max_prepared_transactions", Want::AtLeast(0), DEMANDED),
    fixed("max_locks_per_transaction", Want::AtLeast(10), DEMANDED),
    fixed("wal_keep_size", Want::AtLeast(1024), "retains WAL for offline standbys (in MB)"),
    fixed("recovery_target", Want::Is(""), TARGET),
    fixed("recovery_target_name", Want::Is(""), TARGET),
    fixed("recovery_target_time", Want::Is(""), TARGET),
    fixed("recovery_target_xid", Want::Is(""), TARGET),
    fixed("recovery_target_lsn", Want::Is(""), TARGET),
    fixed(
        "recovery_target_timeline",
        Want::Is("latest"),
        "standbys must follow the newest timeline",
    ),
    Setting {
        majors: 13..=15,
        ..fixed(
            "promote_trigger_file",
            Want::Is(""),
            "a trigger file would promote without a lease",
        )
    },
    Setting {
        majors: 13..=13,
        ..fixed("track_activities", Want::Is("on"), "the agent could not see the end of replay")
    },
    fixed(
        "wal_receiver_status_interval",
        Want::Is("1s"),
        "commits wait for standby acknowledgements",
    ),
    fixed("port", Want::Port, "the other nodes connect to this port"),
    fixed("unix_socket_directories", Want::SocketDir, "the agent connects through this directory"),
    fixed("data_directory", Want::DataDir, "the guard watches this directory"),
    moving("primary_conninfo", "a standby may stream only from the upstream its voter knows"),
    moving("primary_slot_name", "streaming fails if the upstream lacks the slot"),
    moving("synchronous_standby_names", "the synchronous set must be recorded before it is used"),
    Setting {
        majors: 17..=18,
        ..moving(
            WAITED_FOR,
            "with sync_replication_slots on, logical consumers must not get ahead of the standbys",
        )
    },
    moving(
        RETRY,
        "a long interval delays role changes; a short one floods the logs if no WAL \
                   arrives",
    ),
    moving(RECEIVER_TIMEOUT, "a failed upstream must be detected, and a busy one awaited"),
    moving("restore_command", "a detached standby must not fetch WAL from the archive"),
    row(
        "synchronous_commit (role, database)",
        Kind::Guarded,
        Want::OneOf(WAITING),
        "ALTER ROLE or ALTER DATABASE … SET overrides the server's value",
    ),
    row(
        "synchronous_commit (subscription)",
        Kind::Guarded,
        Want::OneOf(WAITING),
        "off by default: changes are acknowledged to the publisher before a standby has them",
    ),
    row(READ_ONLY, Kind::Guarded, Want::Is("off"), "the primary would refuse writes from clients"),
];

impl Setting {
    /// The value to pass to the server, given the user's value. Numbers are in the setting's base
    /// unit. `None` for a managed setting.
    pub fn value(&self, config: &PostgresConfig, user: &str) -> Option<String> {
        Some(match self.want {
            Want::Is(value) => value.to_owned(),
            Want::OneOf(allowed) => {
                let kept =
                    allowed.iter().find(|a| a.eq_ignore_ascii_case(user)).or(allowed.first())?;
                (*kept).to_owned()
            }
            Want::AtLeast(least) => {
                // None of these settings uses -1 for "unlimited".
                amount(user).map_or(least, |have| have.max(least)).to_string()
            }
            Want::Port => config.port.to_string(),
            Want::SocketDir => {
                // Keep the user's other directories after ours: postmaster.pid names the first.
                let (server, others): (Vec<&str>, Vec<&str>) =
                    directories(user).partition(|directory| config.is_socket_dir(directory));
                let others =
                    others.into_iter().filter(|f| !server.is_empty() && can_hold_sockets(f));
                let all = std::iter::once(config.socket_dir.display().to_string());
                all.chain(others.map(ToOwned::to_owned)).collect::<Vec<_>>().join(", ")
            }
            Want::DataDir => config.data_dir.display().to_string(),
            Want::Ordered => return None,
        })
    }

    /// Whether `found`, as shown in `pg_settings.setting`, is acceptable.
    pub fn is_right(&self, config: &PostgresConfig, found: &str) -> bool {
        match self.want {
            Want::Is(value) => value == found || base_unit(value).as_deref() == Some(found),
            Want::OneOf(allowed) => allowed.contains(&found),
            Want::AtLeast(least) => amount(found).is_some_and(|have| have >= least),
            Want::SocketDir => directories(found).any(|directory| config.is_socket_dir(directory)),
            Want::Port | Want::DataDir => {
                self.value(config, found).is_some_and(|wanted| wanted == found)
            }
            Want::Ordered => true,
        }
    }

    /// Whether two spellings of a numeric value are equal, such as `1GB` and `1024`.
    pub fn is_same(&self, one: &str, other: &str) -> bool {
        matches!(self.want, Want::AtLeast(_)) && amount(one) == amount(other)
    }

    /// Explains why the running value `found` exceeds the configured value `change`. `None` if it
    /// does not, or if quorate's own minimum is the cause.
    pub fn cannot_be_lower(&self, change: &str, found: &str) -> Option<&'static str> {
        let Want::AtLeast(floor) = self.want else { return None };
        let change =
            amount(change).filter(|change| *change >= floor && self.must_match_primary())?;
        let lower = amount(found).is_some_and(|found| change < found);
        lower.then_some(
            "the WAL records the primary's value, and a standby cannot run with less. To lower \
             it, use `quorate settings set`",
        )
    }

    /// Whether a standby needs at least the primary's value (PostgreSQL manual, "Hot Standby",
    /// "Administrator's Overview").
    fn must_match_primary(&self) -> bool {
        crate::control::DEMANDED.contains(&self.name)
    }

    /// The required value, for display.
    pub fn wanted(&self, config: &PostgresConfig) -> String {
        match self.want {
            Want::Is("") => "empty".into(),
            Want::Is(value) => value.into(),
            Want::OneOf(allowed) => allowed.join(" or "),
            Want::AtLeast(least) => format!("at least {least}"),
            Want::Ordered => "set by the agent".into(),
            Want::Port | Want::SocketDir | Want::DataDir => {
                self.value(config, "").unwrap_or_default()
            }
        }
    }

    /// Whether the setting is a boolean or an enum, as opposed to a number with a unit.
    pub fn is_of_words(&self) -> bool {
        matches!(self.want, Want::Is("on" | "off") | Want::OneOf(_))
    }

    /// Whether the enforced value depends on the user's value.
    pub fn asks_user(&self) -> bool {
        let asked = matches!(self.want, Want::OneOf(_) | Want::AtLeast(_) | Want::SocketDir);
        self.kind == Kind::Fixed && asked
    }
}

/// Whether the server can create a socket in `directory`. It fails to start if a socket directory is
/// missing, for example because a now disabled service used to create it. A name that starts with
/// `@` is an abstract socket, not a directory.
pub(crate) fn can_hold_sockets(directory: &str) -> bool {
    let writable = || rustix::fs::access(directory, rustix::fs::Access::WRITE_OK).is_ok();
    !directory.contains([',', '"']) && (directory.starts_with('@') || writable())
}

/// Splits a comma-separated list of directories.
pub(crate) fn directories(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(|directory| directory.trim().trim_matches('"')).filter(|f| !f.is_empty())
}

/// Parses a plain number, or a size, which is converted to megabytes.
pub(crate) fn amount(text: &str) -> Option<u64> {
    let Size(number) = Size::parse(text)?;
    let has_unit = text.trim_end().ends_with(char::is_alphabetic);
    Some(if has_unit { number.saturating_add(1 << 19) >> 20 } else { number })
}

/// Converts a time in seconds to the unit that `pg_settings` shows: seconds for `1s`, otherwise
/// milliseconds.
pub(crate) fn base_unit(value: &str) -> Option<String> {
    let seconds: u64 = value.strip_suffix('s')?.parse().ok()?;
    Some(if seconds == 1 { "1".to_owned() } else { (seconds * 1000).to_string() })
}

/// Whether the agent rewrites this setting in `postgresql.auto.conf` while the server runs.
pub fn is_changed_by_agent(name: &str) -> bool {
    TABLE.iter().any(|setting| setting.kind == Kind::Moving && setting.name == name)
        || name == "wal_init_zero"
}

/// The settings that exist in PostgreSQL version `major`.
pub fn known(major: u32) -> impl Iterator<Item = &'static Setting> {
    TABLE.iter().filter(move |s| s.majors.contains(&major))
}

/// Builds `-c name=value` for every enforced setting. `user` returns the user's value, or `None`
/// while that value is being queried; a setting that depends on it is then omitted.
pub(crate) fn arguments(
    major: u32,
    config: &PostgresConfig,
    user: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let mut arguments = Vec::new();
    for setting in known(major).filter(|s| s.kind == Kind::Fixed) {
        let own = user(setting.name).or((!setting.asks_user()).then(String::new));
        if let Some(value) = own.and_then(|own| setting.value(config, &own)) {
            arguments.push("-c".to_owned());
            arguments.push(format!("{}={value}", setting.name));
        }
    }
    arguments
}

/// The values of the managed settings, either desired or in effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Moving {
    /// `primary_conninfo`; empty if detached from the upstream.
    pub conninfo: String,
    /// `primary_slot_name`; empty to stream without a slot.
    pub slot: String,
    /// `synchronous_standby_names`. It is also written on a standby: the first commit after
    /// promotion is sure to wait only if the server was started with a synchronous set.
    pub sync: String,
    /// `restore_command`, which fetches archived WAL; empty for none.
    pub restore: String,
    /// `synchronized_standby_slots`; `None` if the agent does not manage it or this version lacks
    /// it.
    pub waited_for: Option<String>,
    /// `wal_retrieve_retry_interval`; `None` if unknown.
    pub retry: Option<String>,
    /// `wal_receiver_timeout`; `None` if unknown.
    pub receiver_timeout: Option<String>,
    /// Whether to skip zero-filling new WAL segments. The first commit after a role change waits
    /// for a new segment.
    pub unfilled: bool,
}

impl Moving {
    /// The name and value of each setting.
    pub(crate) fn pairs(&self) -> Vec<(&'static str, &str)> {
        let mut pairs = vec![
            ("primary_conninfo", self.conninfo.as_str()),
            ("primary_slot_name", &self.slot),
            ("synchronous_standby_names", &self.sync),
            ("restore_command", &self.restore),
        ];
        pairs.extend(self.waited_for.iter().map(|slots| (WAITED_FOR, slots.as_str())));
        pairs.extend(self.retry.iter().map(|after| (RETRY, after.as_str())));
        pairs.extend(self.receiver_timeout.iter().map(|limit| (RECEIVER_TIMEOUT, limit.as_str())));
        pairs
    }

    /// The settings in which `found` differs from `self`, as (name, desired, found).
    pub fn differs(&self, found: &Moving) -> Vec<(&'static str, String, String)> {
        let found = found.pairs();
        let found = |name: &str| found.iter().find(|(n, _)| *n == name).map(|(_, value)| *value);
        self.pairs()
            .into_iter()
            .filter_map(|(name, ordered)| Some((name, ordered, found(name)?)))
            // A server started by an older agent has these values on its command line.
            .filter(|(name, ordered, found)| {
                ordered != found
                    && ![(RETRY, RETRY_SOON), (RECEIVER_TIMEOUT, RECEIVER_TIMEOUT_USUAL)]
                        .contains(&(*name, *found))
            })
            .map(|(name, ordered, found)| (name, ordered.to_owned(), found.to_owned()))
            .collect()
    }

    /// Returns `text`, the contents of `postgresql.auto.conf`, with these settings replaced.
    pub(crate) fn written_into(&self, text: impl AsRef<[u8]>) -> BString {
        let pairs: Vec<_> = self.pairs().into_iter().map(|(name, v)| (name, Some(v))).collect();
        let mut text = with(text, &pairs);
        let owners = without(&text, |name| name == "wal_init_zero") != text;
        if self.unfilled && !owners {
            text.push_str(UNFILLED);
        }
        text
    }
}

/// Returns a configuration file's `text` with `settings` moved to the end and set to the given
/// values. A value of `None` removes the setting. Other lines are kept.
pub fn with(text: impl AsRef<[u8]>, settings: &[(&str, Option<&str>)]) -> BString {
    let text = text.as_ref().replace(UNFILLED, "");
    let mut out = without(&text, |name| settings.iter().any(|(server, _)| *server == name));
    for (name, value) in settings {
        if let Some(value) = value {
            out.push_str(format!("{name} = '{}'\n", quoted(value)));
        }
    }
    out
}

/// Returns a configuration file's `text` without the settings whose names match `drop`.
pub fn without(text: impl AsRef<[u8]>, drop: impl Fn(&str) -> bool) -> BString {
    let mut out = BString::default();
    for line in text.as_ref().lines() {
        let is_of_name = |c: &char| c.is_ascii_alphanumeric() || *c == '_' || *c == '.';
        let name = String::from_iter(line.trim_ascii_start().chars().take_while(is_of_name));
        if !drop(&name.to_ascii_lowercase()) {
            out.push_str(line);
            out.push(b'\n');
        }
    }
    out
}

/// Escapes a value for use inside single quotes in a configuration file.
pub fn quoted(value: &str) -> String {
    value.replace('\\', "\\\\").replace('\'', "''").replace('\n', "\\n").replace('\r', "\\r")
}

/// Formats `synchronous_standby_names`, such as `ANY 1 ("node-2","node-3")`. Empty if commits wait
/// for no standby.
pub fn sync_setting(sync: &SyncSet) -> String {
    if sync.k == 0 || sync.members.is_empty() {
        return String::new();
    }
    let names: Vec<String> = sync.members.iter().map(|m| format!("\"{}\"", m.node)).collect();
    format!("ANY {} ({})", sync.k, names.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Member;

    #[test]
    fn wal_zero_fill_is_off_only_for_a_role_change_and_never_overrides_alter_system() {
        let (usual, moves) = (Moving::default(), Moving { unfilled: true, ..Moving::default() });
        let during = moves.written_into("a = '1'\n");
        assert!(during.ends_with_str(UNFILLED) && moves.written_into(&during) == during);
        assert_eq!(usual.written_into(&during), usual.written_into("a = '1'\n"));
        for owners in ["wal_init_zero = 'on'\n", "wal_init_zero = 'off'\n"] {
            assert_eq!(moves.written_into(owners), usual.written_into(owners));
            assert!(usual.written_into(owners).starts_with_str(owners));
        }
    }

    #[test]
    fn the_synchronous_setting_quotes_names() {
        let members =
            [Member::new("node-2", "a"), Member::new("node-3", "b")].into_iter().collect();
        assert_eq!(sync_setting(&SyncSet { members, k: 1 }), r#"ANY 1 ("node-2","node-3")"#);
        assert_eq!(sync_setting(&SyncSet::default()), "");
    }

    #[test]
    fn the_users_value_is_kept_where_it_is_safe() {
        let user = |name: &str| {
            match name {
                "wal_level" => "logical",
                "max_wal_senders" => "40",
                "wal_keep_size" => "64",
                "synchronous_commit" => "off",
                _ => "whatever",
            }
            .to_owned()
        };
        let user = |name: &str| Some(user(name));
        let line = arguments(15, &PostgresConfig::sample(), user).join(" ");
        for wanted in [
            "-c wal_level=logical",
            "-c max_wal_senders=40",
            "-c wal_keep_size=1024",
            "-c synchronous_commit=on",
            "-c fsync=on",
            "-c port=5433",
            "-c promote_trigger_file= ",
        ] {
            assert!(format!("{line} ").contains(wanted), "{wanted:?} is not in {line}");
        }
        let newer = arguments(16, &PostgresConfig::sample(), |_| None).join(" ");
        assert!(!newer.contains("promote_trigger_file"), "{newer}");
        assert!(!newer.contains("wal_level") && newer.contains("-c fsync=on"), "{newer}");
        assert!(!line.contains("primary_conninfo"), "a reload could not change it: {line}");
    }

    #[test]
    fn acceptable_values_are_distinguished_from_unacceptable_ones() {
        let row = |name: &str| TABLE.iter().find(|s| s.name == name).unwrap();
        assert!(row("wal_receiver_status_interval").is_right(&PostgresConfig::sample(), "1"));
        assert!(!row("fsync").is_right(&PostgresConfig::sample(), "off"));
        assert!(!row("synchronous_commit").is_right(&PostgresConfig::sample(), "remote_write"));
        assert!(row("synchronous_commit").is_right(&PostgresConfig::sample(), "remote_apply"));
        assert!(!row("max_wal_senders").is_right(&PostgresConfig::sample(), "10"));
    }

    #[test]
    fn a_value_with_line_breaks_stays_on_one_line_and_reads_back() {
        let value = "host=a\nsslmode='x'\r\n\\n";
        let text = with("", &[("primary_conninfo", Some(value))]).to_string();
        assert_eq!(text.lines().count(), 1, "{text}");
        let read: Vec<_> = crate::conf::entries(&text).collect();
        assert_eq!(read, [("primary_conninfo".to_owned(), value.to_owned())]);
    }

    #[test]
    fn other_lines_are_kept_when_managed_settings_are_written() {
        let moving = Moving { conninfo: "host=a password='x\\y'".into(), ..Moving::default() };
        let text = "# Do not edit\nwork_mem = '5MB'\nPrimary_Conninfo = 'evil'\n\
            restore_command = 'cp /a/%f %p'\nprimary_conninfo_like.this = 'kept'\n";
        let written = moving.written_into(text);
        assert_eq!(
            written,
            "# Do not edit\nwork_mem = '5MB'\nprimary_conninfo_like.this = 'kept'\n\
             primary_conninfo = 'host=a password=''x\\\\y'''\nprimary_slot_name = ''\n\
             synchronous_standby_names = ''\nrestore_command = ''\n"
        );
        assert_eq!(moving.written_into(&written), written, "written twice is written once");
        let found = Moving { sync: "x".into(), ..moving.clone() };
        assert_eq!(
            moving.differs(&found),
            [("synchronous_standby_names", String::new(), "x".into())]
        );
    }
}
