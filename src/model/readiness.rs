//! Whether a standby could serve as primary, and whether other nodes could replicate from it. The
//! agent checks this in advance of any failure.

use serde::{Deserialize, Serialize};

use crate::observation::Certificate;
use crate::{NodeId, Span};

/// The agent's findings on whether its database could serve as primary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Serving {
    /// The age of the periodic checks behind most of these, rounded down to 10 s so that it seldom changes a
    /// report; `None` from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age: Option<Span>,
    /// What blocks replay on this standby, if anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<Held>,
    /// This standby's `recovery_min_apply_delay`; empty if it has none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub apply_delay: String,
    /// The database that `agent.yaml` names, if it does not exist; otherwise empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub missing_database: String,
    /// The result of the last replication connection attempt to each peer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reaches: Vec<Reach>,
    /// Replication slots in this database.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slots: Vec<Slot>,
    /// Standbys that may stream through a slot here, in a cluster that synchronises logical slots.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keeps: Vec<NodeId>,
    /// Set if WAL archiving is failing, according to the server's statistics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<ArchiveFails>,
    /// An error in the configuration files that keeps a reload from applying any change; empty if
    /// there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unreadable: String,
    /// The server's TLS certificate, and the client certificate that it uses for replication.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificates: Vec<Certificate>,
    /// An invalid line in `pg_hba.conf`; empty if there is none. A reload ignores the file, and a
    /// start fails.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub unreadable_rule: String,
    /// Configuration files that were changed after the server read them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unread: Vec<String>,
    /// Settings whose new value waits for a restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restart_for: Vec<String>,
    /// The archive has gaps in its timeline numbers, from epochs without a promotion, and cannot be
    /// asked for the missing ones.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gaps: bool,
    /// Databases whose text indexes were built with another collation version than this host's;
    /// empty if there are none, or if this PostgreSQL version cannot tell.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub collations: String,
    /// Libraries that the databases' functions need and this host lacks; empty if there are none,
    /// or if not checked yet.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub libraries: String,
    /// The server's `shared_preload_libraries`; `None` if not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preloaded: Option<String>,
    /// Settings in force that backups and clients rely on, as lines of a configuration file;
    /// `None`: not known yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offers: Option<Vec<String>>,
    /// WAL from its time as primary that is not archived yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owed: Option<Owed>,
    /// Diverged WAL saved on this host, in bytes.
    #[serde(rename = "forks", default)]
    pub diverged: u64,
    /// The newest copy of unlogged tables that is saved on this host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_unlogged: Option<crate::unlogged::KeptUnlogged>,
    /// The version of the installed binaries, which may differ from the running server's; empty if
    /// unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub installed: String,
    /// The replication connections to this server; `None` if they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub senders: Option<Vec<Sender>>,
    /// The unlogged tables that had data when this server last ran as primary; `None` if there were none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlogged: Option<crate::avoidable_loss::Unlogged>,
    #[serde(default, skip_serializing_if = "crate::unlogged::TransferFacts::is_default")]
    pub transfer: crate::unlogged::TransferFacts,
}

/// Monitoring libraries, whose absence breaks nothing.
const MONITORING_LIBRARIES: [&str; 2] = ["auto_explain", "pg_stat_statements"];

/// Between the names in [`Serving::libraries`].
pub const SEPARATOR: &str = ", ";

impl Serving {
    /// Whether a failover to a standby with these facts would lose one of this primary's replication slots.
    pub fn has_slot_missing_on(&self, standby: Option<&Self>) -> bool {
        let copies = standby.map_or(&[][..], |standby| &standby.slots);
        let is_copied = |slot: &Slot| {
            let mut usable =
                copies.iter().filter(|copy| !copy.lost && (copy.carried || !copy.logical));
            usable.any(|copy| (&copy.name, copy.logical) == (&slot.name, slot.logical))
        };
        self.slots.iter().any(|slot| !slot.lost && !is_copied(slot))
    }

    /// Whether the server archives its WAL, or has WAL to archive.
    pub fn archives(&self) -> bool {
        let mut settings = self.offers.iter().flatten();
        self.archive.is_some()
            || self.owed.is_some()
            || self.gaps
            || settings.any(|line| line.starts_with("archive_mode"))
    }

    /// Libraries that are missing here but present on `primary`. One that the primary also lacks
    /// cannot be in use.
    pub fn libraries_beside(&self, primary: Option<&Serving>) -> String {
        let none = primary.map_or("", |p| &p.libraries);
        let missing = self.libraries.split(SEPARATOR);
        let missing = missing.filter(|name| !none.split(SEPARATOR).any(|other| other == *name));
        missing.collect::<Vec<_>>().join(SEPARATOR)
    }

    /// Settings of `primary` that a role change to this server would lose.
    pub fn offers_less(&self, primary: Option<&Serving>) -> Vec<String> {
        let Some(own) = &self.offers else { return vec![] };
        let theirs = primary.and_then(|p| p.offers.as_ref()).into_iter().flatten();
        theirs.filter(|line| !own.contains(line)).cloned().collect()
    }

    /// Libraries that `primary` preloads and this server does not, except monitoring libraries.
    pub fn preloads_less(&self, primary: Option<&Serving>) -> String {
        fn simple(name: &str) -> &str {
            name.trim().trim_matches('"').trim_start_matches("$libdir/")
        }
        fn names(list: &str) -> impl Iterator<Item = &str> {
            list.split(',')
                .map(simple)
                .filter(|name| !name.is_empty() && !MONITORING_LIBRARIES.contains(name))
        }
        let theirs = primary.and_then(|p| p.preloaded.as_deref());
        let (Some(theirs), Some(own)) = (theirs, &self.preloaded) else { return String::new() };
        let less = names(theirs).filter(|name| !names(own).any(|own| own == *name));
        less.collect::<Vec<_>>().join(SEPARATOR)
    }
}

/// The last attempt of `archive_command` or the archive library failed or is hanging. WAL
/// accumulates until archiving works again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveFails {
    /// The name of the file being archived.
    pub file: String,
    /// Time since the failure, or how long the command has been hanging, by the server's clock.
    pub age: Span,
    /// Failures since the server's statistics were reset; 0 if the server counted none.
    pub times: u64,
    /// The command was not found or was killed, which also terminates the archiver.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ends: bool,
    /// The command's or the server's error message; empty if the server log has none.
    #[serde(rename = "said", default, skip_serializing_if = "String::is_empty")]
    pub reported: String,
}

impl ArchiveFails {
    /// Whether the command is hanging.
    pub fn hangs(&self) -> bool {
        self.times == 0 && !self.ends
    }
}

/// WAL files that a former primary has kept for archiving.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owed {
    /// The number of files.
    pub files: usize,
    /// The path of the oldest.
    pub first: String,
    /// Why the last attempt failed; empty if none has failed.
    #[serde(rename = "said")]
    pub reported: String,
}

/// A replication slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    /// `slot_name` in `pg_replication_slots`.
    pub name: String,
    /// Whether it is a logical slot.
    pub logical: bool,
    /// Whether a consumer is connected.
    pub active: bool,
    /// WAL retained for it, in bytes.
    pub holds: u64,
    /// It is a usable copy of the upstream's slot, made by PostgreSQL or by the agent.
    pub carried: bool,
    /// The WAL that it needs has been removed, so its consumer cannot continue.
    #[serde(default)]
    pub lost: bool,
    /// It is on a standby with `hot_standby_feedback`, so its `xmin` holds back VACUUM on the primary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub feeds_back: bool,
    /// Whether a logical slot has the `failover` option. `None` for a physical slot, and from agents
    /// before 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<bool>,
    /// The oldest WAL that it retains; `None` if it retains none, and from agents before 0.19.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_lsn: Option<crate::Lsn>,
}

impl Slot {
    /// Whether it is a logical slot that a consumer can resume. PostgreSQL uses one named `pg_…_sync_…`
    /// only during a subscription's first copy of a table.
    pub fn is_worth_copying(&self) -> bool {
        let copies_table = self.name.starts_with("pg_") && self.name.contains("_sync_");
        self.logical && !self.lost && !copies_table
    }

    /// Whether quorate offers to drop it. The names of its own slots and of its links' have this prefix.
    pub fn may_be_dropped(&self) -> bool {
        !self.active && !self.carried && !self.name.starts_with("quorate_")
    }

    /// Whether the slot looks abandoned: it is inactive, and it retains WAL or has lost it.
    pub fn is_left(&self) -> bool {
        !self.active && !self.carried && (self.lost || self.holds >= ABANDONED_SLOT_BYTES_MIN)
    }
}

/// A slot that retains fewer bytes is ignored, because a segment is kept anyway.
const ABANDONED_SLOT_BYTES_MIN: u64 = 64 << 20;

/// Describes blocked WAL replay on a standby.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// What blocks replay.
    pub by: String,
    /// How long replay has been blocked.
    pub lasts: Span,
    /// A hint on how to resume replay.
    pub mend: String,
    /// A promotion would shut the server down instead of unblocking replay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fatal: bool,
    /// Someone has paused replay, and can resume it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_paused: bool,
}

/// A test of a replication connection, with the credentials that this node would use as a standby.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    /// The peer whose database was tested.
    pub node: NodeId,
    /// Time since the attempt.
    pub age: Span,
    /// The server's or the client's error message; empty if the connection succeeded.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refused: String,
    /// The same for an ordinary connection, which a rewind and a clone also need.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub no_session: String,
}

/// A connection over which a server sends WAL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sender {
    /// The client's `application_name`.
    pub name: String,
    /// Whether it uses TLS or GSSAPI encryption; `None` on a Unix socket.
    pub is_encrypted: Option<bool>,
}

impl Sender {
    /// The name of a node's standby until its WAL has been compared.
    pub const JOINING: &str = "quorate-joining";
    /// The name of a node's clone or rewind.
    pub const REBUILDING: &str = "quorate-rebuild";

    /// Whether it leads to one of these nodes or through a link, and is not encrypted.
    pub fn is_plain_between<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> bool {
        let is_own = self.name.starts_with("quorate")
            || nodes.into_iter().any(|node| node.as_str() == self.name);
        is_own && self.is_encrypted == Some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_that_only_the_primary_preloads_are_named() {
        let loads = |list: &str| Serving { preloaded: Some(list.into()), ..Serving::default() };
        let theirs = loads("pg_stat_statements, $libdir/timescaledb, \"pg_cron\"");
        let less = |here: &Serving| here.preloads_less(Some(&theirs));
        assert_eq!(less(&loads("pg_cron")), "timescaledb");
        assert_eq!(less(&loads("timescaledb,pg_cron")), "");
        assert_eq!(less(&Serving::default()), "", "not known yet");
    }
}
