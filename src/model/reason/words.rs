//! The message for each reason.

use std::fmt;

use super::{LastLease, LastWrites, NodeReason, NodeWarning, Problem, StateReason, Unaccounted};
use crate::message::{Message, display_message, message};
use crate::observation::{Blocked, ResourceState};
use crate::readiness::Held;
use crate::state::Drained;
use crate::wording::joined;

display_message!(NodeReason, NodeWarning, StateReason, Unaccounted);

impl NodeReason {
    pub fn message(&self) -> Message {
        match self {
            Self::NotReported | Self::Well => Message::default(),
            Self::NeverSeen => "never seen".into(),
            Self::Old { age } => {
                message!("last seen {age} ago").and("health is unknown without a plane")
            }
            Self::Silent { age, seeing, observers } => {
                let seen = age.map_or("never seen".into(), |age| message!("last seen {age} ago"));
                let against = observers - seeing;
                match observers {
                    0 => seen.and("none of its observers is reachable"),
                    of if against * 2 > *of => {
                        seen.and(format!("{against} of {of} observers cannot reach it"))
                    }
                    of => message!("{seen}, but {seeing} of {of} observers can reach it"),
                }
            }
            Self::GaveBack { database } => match database {
                Some(ResourceState::Stopped(evidence)) => evidence.message(),
                // The voters learn of the step-down before the node's next report.
                Some(ResourceState::Primary) => "the server is down".into(),
                Some(other) => message!("the server is {}", other.word()),
                None => "the server's state is unknown".into(),
            }
            .and("stepped down as primary"),
            Self::TwoAgents => message!("two agents report as this node")
                .because("a clone of its host or volume is running")
                .and("stop the clone"),
            Self::Stuck { lasts } => {
                message!("the agent reports that no writes have been accepted for {lasts}")
            }
            Self::Unresponsive { lasts, again } => {
                message!("reachable, but has not applied its new shares for {lasts}")
                    .because(if *again { "retrying" } else { "commands are not getting through" })
            }
            Self::NotOwned { role } => message!("the server is not adopted yet ({role})"),
            Self::Data { fault } => fault.message(),
            Self::Empty => "no data yet".into(),
            Self::Stopped { evidence } => evidence.message(),
            Self::Hangs { reported } => message!("the server is not responding").because(reported),
            Self::NotChecked => "not checked yet".into(),
            Self::Comes { now, before } if before.is_empty() => now.clone(),
            Self::Comes { now, before } => now.clone().and(before.clone().about("previously")),
            Self::Copies { found } => found.iter().map(Message::from).collect(),
            Self::Unreadable { line } => message!(
                "the server cannot reload its configuration, so it cannot be detached or pointed \
                 at another upstream"
            )
            .because(line)
            .and("fix that line, then reload"),
            Self::HeldUp { held: Held { by, lasts, mend, .. } } => {
                message!("WAL replay blocked for {lasts} by {by}").hint(mend)
            }
            Self::WouldRefuse { blocked } => {
                message!("would reject writes if promoted").because(blocked.message())
            }
            Self::Unguarded { reported } => {
                message!("the guard cannot start, so this node could not stay primary")
                    .because(reported)
            }
            Self::FollowsNobody { reported } if reported.is_empty() => "not streaming".into(),
            Self::FollowsNobody { reported } | Self::Text(reported) => reported.clone(),
            Self::NoLease => "primary without a confirmed lease".into(),
            Self::Lapses { reported } | Self::CannotSave { reported } => reported.into(),
            Self::TurnsAway { reported } => {
                message!("the server rejects new connections").because(reported)
            }
            Self::Warnings { list } => list.iter().map(NodeWarning::message).collect(),
            Self::Drained { drained: Drained { by, at, reason }, besides } => {
                message!("drained by {by} since {}", at.clock())
                    .because(reason)
                    .and(besides.message())
            }
        }
    }
}

impl NodeWarning {
    pub fn message(&self) -> Message {
        const FILLS: &str = "WAL is accumulating and will fill the disk";
        match self {
            Self::Archive(fails) if fails.hangs() => {
                message!("archive_command is hanging (on {} for {})", fails.file, fails.age)
                    .because(FILLS)
                    .and("kill the command and the server will retry it")
            }
            Self::Archive(fails) => {
                let (file, age) = (&fails.file, fails.age);
                let how = match fails.times {
                    0 => format!("archive_command not found or killed, on {file} for {age}"),
                    times => format!("{times} failures, the last {age} ago on {file}"),
                };
                let error =
                    if fails.reported.is_empty() { "see the server log" } else { &fails.reported };
                message!("WAL archiving is failing ({how})").because(FILLS).and(error)
            }
            Self::Slot(slot) if slot.lost => message!(
                "slot {0} has lost required WAL, so its consumer cannot continue: reinitialise \
                 the consumer, and SELECT pg_drop_replication_slot('{0}')",
                slot.name
            ),
            Self::Slot(slot) => message!(
                "inactive slot {0} retains {1} MiB of WAL; if it is no longer needed: SELECT \
                 pg_drop_replication_slot('{0}')",
                slot.name,
                slot.holds >> 20
            ),
            Self::Replaced { runs, installed, node } => {
                message!("PostgreSQL {runs} is running but {installed} is installed")
                    .because(format!("restart to apply it (quorate node restart {node})"))
            }
            Self::Rule { line } => message!(
                "the old pg_hba.conf rules still apply, and the server would fail to restart"
            )
            .because(format!("{line}: fix that line, then reload")),
            Self::Unread { files } => message!("changed but not reloaded")
                .because(files.join(", "))
                .and("SELECT pg_reload_conf()"),
            Self::Restart { settings, node } => {
                message!("pending restart (quorate node restart {node})").about(settings.join(", "))
            }
            Self::Gaps => message!(
                "the archive lacks history files for skipped timelines, so a restore to the \
                 latest timeline would stop early"
            )
            .because("set restore_command on this node and the agent will add them"),
            Self::Libraries { missing } => {
                message!("database functions need libraries that are missing on this host")
                    .because(missing)
            }
            Self::Preloads { less, node } => message!(
                "preloaded on the primary but not here: {less} (set shared_preload_libraries, \
                 then quorate node restart {node})"
            ),
            Self::Lacks { lines, node } => message!(
                "if promoted, this node would lack settings of the primary: {} (set them, then \
                 quorate node restart {node})",
                lines.join("; ")
            ),
            Self::Owes(owed) => message!(
                "a restore cannot get past this node's time as primary yet: {} of its WAL files \
                 are not archived, starting at {}",
                owed.files,
                owed.first
            )
            .and(&owed.reported)
            .and(match owed.reported.is_empty() {
                true => "the agent is archiving them",
                false => "fix archive_command on this node, or archive and remove them manually",
            }),
            Self::NoRebuild { from, reported } => {
                message!("a rewind or clone from {from} would fail")
                    .because(reported)
                    .and("allow that user to connect to that database in its pg_hba.conf")
            }
            Self::Unlogged(kept) => {
                message!("this node has the rows of unlogged tables that a role change emptied")
                    .because(crate::text::visible(&kept.tables).into_owned())
                    .hint(format!(
                        "run quorate diverged-wal show {} there",
                        crate::text::visible(&kept.name)
                    ))
            }
            Self::DivergedWal { bytes } => message!(
                "{} MiB of diverged WAL saved on this node (quorate diverged-wal list, prune)",
                bytes >> 20
            ),
            Self::Stale { files } => message!("changed, and not applied")
                .because(files.join(", "))
                .and("run `quorate reload`, which says what needs a restart of the agent")
                .and("that does not cause a failover"),
        }
    }
}

impl StateReason {
    pub fn message(&self) -> Message {
        const UNKNOWN: &str = "unknown whether it accepts writes";
        match self {
            Self::NotReported => Message::default(),
            Self::Well => "all nodes are healthy and commits are acknowledged as configured".into(),
            Self::WellShared { load } => {
                message!("all nodes are healthy and {load} of {load} load units are served")
            }
            Self::NoneSeen => "no agent has reported yet".into(),
            Self::NotAllSeen => "not all agents have reported yet".into(),
            Self::NotOwned { node } => message!("{node} is not adopted yet")
                .because("its server accepts writes that quorate does not protect")
                .and("run `quorate adopt` there to see what is missing"),
            Self::NoHolder => "there is no primary".into(),
            Self::SecondWriter { node, copy: Some(copy) } => Message::from(copy).about(node),
            Self::SecondWriter { node, copy: None } => {
                message!("rogue primary accepts writes without a lease and is still running")
                    .about(node)
                    .because("stop that server")
            }
            Self::Unseen { node, age } => {
                message!("{node} was last seen {age} ago, and no reachable node can see it")
                    .because("unknown whether any node accepts writes")
            }
            Self::Suspect { node, because: Some(reason) } => {
                reason.message().about(node).because(UNKNOWN)
            }
            Self::Suspect { node, because: None } => {
                message!("{node} is unreachable").because(UNKNOWN)
            }
            Self::Failed { node, lease } => message!("{node} failed").because(lease.message()),
            Self::NoLease { node, writes, reported } => {
                let report =
                    (!reported.is_empty()).then(|| format!("its agent reports: {reported}"));
                message!("{node} has no confirmed lease")
                    .because(writes.to_string())
                    .and(report.unwrap_or_default())
            }
            Self::LetsNobodyIn { node, reported } => {
                message!("{node} is primary, but its server rejects all connections")
                    .because(reported)
            }
            Self::NotPromoted { node } => {
                message!("{node} was elected primary, but its server is not promoted yet")
            }
            Self::CommitsWait { streaming, needed, stalled, coming, unaccounted } => {
                let some = if unaccounted.is_some() { "some " } else { "" };
                let doing = if stalled.is_empty() { "streaming" } else { "acknowledging" };
                let first = message!("{some}commits are blocked")
                    .because(format!("{streaming} of {needed} synchronous standbys {doing}"));
                let stalled = (!stalled.is_empty()).then(|| {
                    message!("replay or the disk has stalled on {}", joined(stalled, ", "))
                });
                let coming = coming.as_ref().map(|(node, does)| message!("{node} is {does}"));
                let warning = unaccounted.as_ref().map(Unaccounted::message);
                [Some(first), stalled, coming, warning].into_iter().flatten().collect()
            }
            Self::FewerConfirm { needed, wanted, node } => message!(
                "commits wait for only {needed} of {wanted} standbys (synchronous_standbys)"
            )
            .because(format!(
                "that many must stream from {node}, and its agent must be started with \
                         that setting"
            )),
            Self::Blocked {
                node,
                blocked: blocked @ (Blocked::ReadOnly { .. } | Blocked::Rejected { .. }),
            } => blocked.message().about(node),
            Self::Blocked { node, blocked } => {
                blocked.message().after(&format!("{node} accepts writes, but "))
            }
            Self::Misplaced { node, found, allowed } => {
                message!("primary {node} violates data residency")
                    .because(format!("{found} (allowed: {allowed})"))
            }
            Self::CannotSave { node, reported } => Message::from(reported).about(node),
            Self::ShortOfSpace { node, found, wanted } => {
                message!("{node} is low on disk space").because(format!("{found} (needs {wanted})"))
            }
            Self::Unaccounted(warning) => warning.message(),
            // Nodes are only named, so they need no more than a comma.
            Self::Unwell { list } if list.iter().all(|one| matches!(one, Problem::Node { .. })) => {
                joined(list, ", ").into()
            }
            Self::Unwell { list } => list.iter().map(Problem::message).collect(),
            Self::NoPlane { holder: Some(node), takes_writes } => {
                let does = if *takes_writes { "accepts writes" } else { "holds the lease" };
                message!("{node} {does}").and("no plane is reachable, so there is no failover")
            }
            Self::NoPlane { holder: None, .. } => message!("no known primary")
                .because("no reachable agent holds the lease, and no plane is reachable"),
            Self::NobodyCarries => "no node with a share is serving".into(),
            Self::Plane { trouble: message } | Self::Text(message) => message.clone(),
        }
    }
}

impl Unaccounted {
    pub fn message(&self) -> Message {
        message!("durability warning on {}", self.node).because(&self.why)
    }
}

impl LastLease {
    fn message(self) -> Message {
        match self {
            Self::Over => "fenced (lease expired)".into(),
            Self::RunsOut => "it may accept writes until its lease expires".into(),
            Self::MayBeRenewed { silent, voters } => {
                message!("it may still be primary behind a partition")
                    .because(format!("{silent} of {voters} voters are unreachable"))
                    .and("they may be renewing its lease")
            }
        }
    }
}

impl fmt::Display for LastWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Standby => "its server is running as a standby",
            Self::Starting => "its server is starting",
            Self::Stopped => "its server is stopped",
            Self::Over => "its last lease has expired",
            Self::Until => "it may accept writes until its last lease expires",
        })
    }
}
