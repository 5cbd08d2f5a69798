//! The message for each reason. Clauses are separated by semicolons, and a narrow screen drops the
//! last ones.

use std::fmt;

use super::{Amiss, Chore, LastLease, LastWrites, NodeReason, StateReason, Unaccounted};
use crate::model::NodeId;
use crate::model::observation::{Blocked, ResourceState};
use crate::model::plan::Check;
use crate::model::readiness::Held;
use crate::model::view::Drained;

fn clauses(f: &mut fmt::Formatter<'_>, parts: &[String], between: &str) -> fmt::Result {
    f.write_str(&parts.join(between))
}

fn or<'a>(message: &'a str, default: &'a str) -> &'a str {
    if message.is_empty() { default } else { message }
}

impl fmt::Display for NodeReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSaid | Self::Well => Ok(()),
            Self::NeverHeard => f.write_str("never seen"),
            Self::Old { age } => {
                write!(f, "last seen {age} ago; health is unknown without a plane")
            }
            Self::Silent { age, seeing, observers } => {
                match age {
                    Some(age) => write!(f, "last seen {age} ago")?,
                    None => f.write_str("never seen")?,
                }
                let against = observers - seeing;
                match observers {
                    0 => f.write_str("; none of its observers is reachable"),
                    of if against * 2 > *of => {
                        write!(f, "; {against} of {of} observers cannot reach it")
                    }
                    of => write!(f, ", but {seeing} of {of} observers can reach it"),
                }
            }
            Self::GaveBack { database } => {
                match database {
                    Some(ResourceState::Stopped(evidence)) => f.write_str(&evidence.words())?,
                    // The voters learn of the step-down before the node's next report.
                    Some(ResourceState::Primary) => f.write_str("the server is down")?,
                    Some(other) => write!(f, "the server is {}", other.word())?,
                    None => f.write_str("the server's state is unknown")?,
                }
                f.write_str("; stepped down as primary")
            }
            Self::TwoAgents => f.write_str(
                "two agents report as this node: a clone of its host or volume is running; stop \
                 the clone",
            ),
            Self::Stuck { lasts } => {
                write!(f, "the agent reports that no writes have been accepted for {lasts}")
            }
            Self::Deaf { lasts, again } => {
                let then = if *again { "retrying" } else { "commands are not getting through" };
                write!(f, "reachable, but has not applied its new shares for {lasts}: {then}")
            }
            Self::NotOwned { role } => write!(f, "the server is not adopted yet ({role})"),
            Self::Data { fault } => fault.fmt(f),
            Self::Empty => f.write_str("no data yet"),
            Self::Stopped { evidence } => f.write_str(&evidence.words()),
            Self::Hangs { said: message } if message.is_empty() => {
                f.write_str("the server is not responding")
            }
            Self::Hangs { said: message } => write!(f, "the server is not responding: {message}"),
            Self::NotLookedAt => f.write_str("not checked yet"),
            Self::Comes { now, before } if before.is_empty() => f.write_str(now),
            Self::Comes { now, before } => write!(f, "{now}; previously: {before}"),
            Self::Copies { found } => clauses(f, found, "; "),
            Self::Unreadable { line } => write!(
                f,
                "the server cannot reload its configuration, so it cannot be detached or pointed \
                 at another upstream: {line}; fix that line, then reload"
            ),
            Self::HeldUp { held: Held { by, lasts, mend: hint, .. } } => {
                write!(f, "WAL replay blocked for {lasts} by {by}; hint: {hint}")
            }
            Self::WouldRefuse { blocked } => {
                write!(f, "would reject writes if promoted: {blocked}")
            }
            Self::Unguarded { said: message } => {
                write!(f, "the guard cannot start, so this node could not stay primary: {message}")
            }
            Self::FollowsNobody { said: message } => f.write_str(or(message, "not streaming")),
            Self::NoLease => f.write_str("primary without a confirmed lease"),
            Self::Lapses { said: message } | Self::CannotSave { said: message } => {
                f.write_str(message)
            }
            Self::TurnsAway { said: message } => {
                write!(f, "the server rejects new connections: {message}")
            }
            Self::Chores { list } => {
                let list: Vec<String> = list.iter().map(Chore::to_string).collect();
                clauses(f, &list, "; ")
            }
            Self::Drained { drained: Drained { by, at, reason }, besides } => {
                write!(f, "drained by {by} since {}: {reason}", at.clock())?;
                match besides.to_string() {
                    besides if besides.is_empty() => Ok(()),
                    besides => write!(f, "; {besides}"),
                }
            }
            Self::Words(words) => f.write_str(words),
        }
    }
}

impl fmt::Display for Chore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Archive(fails) if fails.hangs() => write!(
                f,
                "archive_command is hanging (on {} for {}): WAL is accumulating and will fill the \
                 disk; kill the command and the server will retry it",
                fails.file, fails.age
            ),
            Self::Archive(fails) => {
                let (file, age) = (&fails.file, fails.age);
                let how = match fails.times {
                    0 => format!("archive_command not found or killed, on {file} for {age}"),
                    times => format!("{times} failures, the last {age} ago on {file}"),
                };
                write!(
                    f,
                    "WAL archiving is failing ({how}): WAL is accumulating and will fill the \
                     disk; {}",
                    or(&fails.said, "see the server log")
                )
            }
            Self::Slot(slot) if slot.lost => write!(
                f,
                "slot {0} has lost required WAL, so its consumer cannot continue: reinitialise \
                 the consumer, and SELECT pg_drop_replication_slot('{0}')",
                slot.name
            ),
            Self::Slot(slot) => write!(
                f,
                "inactive slot {0} retains {1} MiB of WAL; if it is no longer needed: SELECT \
                 pg_drop_replication_slot('{0}')",
                slot.name,
                slot.holds >> 20
            ),
            Self::Replaced { runs, installed, node } => write!(
                f,
                "PostgreSQL {runs} is running but {installed} is installed: restart to apply it \
                 (quorate node restart {node})"
            ),
            Self::Rule { line } => write!(
                f,
                "the old pg_hba.conf rules still apply, and the server would fail to restart: \
                 {line}: fix that line, then reload"
            ),
            Self::Unread { files } => {
                write!(f, "changed but not reloaded: {}; SELECT pg_reload_conf()", files.join(", "))
            }
            Self::Restart { settings, node } => {
                write!(f, "{}: pending restart (quorate node restart {node})", settings.join(", "))
            }
            Self::Gaps => f.write_str(
                "the archive lacks history files for skipped timelines, so a restore to the \
                 latest timeline would stop early: set restore_command on this node and the \
                 agent will add them",
            ),
            Self::Libraries { missing } => write!(
                f,
                "database functions need libraries that are missing on this host: {missing}"
            ),
            Self::Preloads { less, node } => write!(
                f,
                "preloaded on the primary but not here: {less} (set shared_preload_libraries, \
                 then quorate node restart {node})"
            ),
            Self::Lacks { lines, node } => write!(
                f,
                "if promoted, this node would lack settings of the primary: {} (set them, then \
                 quorate node restart {node})",
                lines.join("; ")
            ),
            Self::Owes(owed) => {
                write!(
                    f,
                    "a restore cannot get past this node's time as primary yet: {} of its WAL \
                     files are not archived, starting at {}",
                    owed.files, owed.first
                )?;
                match owed.said.as_str() {
                    "" => f.write_str("; the agent is archiving them"),
                    message => write!(
                        f,
                        "; {message}; fix archive_command on this node, or archive and remove them \
                         manually"
                    ),
                }
            }
            Self::NoRebuild { from, said: message } => write!(
                f,
                "a rewind or clone from {from} would fail: {message}; allow that user to connect to \
                 that database in its pg_hba.conf"
            ),
            Self::Forks { bytes } => write!(
                f,
                "{} MiB of diverged WAL saved on this node (quorate diverged-wal list, prune)",
                bytes >> 20
            ),
            Self::Stale { files } => write!(
                f,
                "changed, and not applied: {}; run `quorate reload`, which says what needs a \
                 restart of the agent; that does not cause a failover",
                files.join(", ")
            ),
        }
    }
}

impl fmt::Display for StateReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSaid => Ok(()),
            Self::Well => {
                f.write_str("all nodes are healthy and commits are acknowledged as configured")
            }
            Self::WellShared { load } => {
                write!(f, "all nodes are healthy and {load} of {load} load units are served")
            }
            Self::NobodyHeard => f.write_str("no agent has reported yet"),
            Self::NotAllHeard => f.write_str("not all agents have reported yet"),
            Self::NotOwned { node } => write!(
                f,
                "{node} is not adopted yet: its server accepts writes that quorate does not \
                 protect; run `quorate adopt` there to see what is missing"
            ),
            Self::NoHolder => f.write_str("there is no primary"),
            Self::SecondWriter { node, copy: Some(copy) } => write!(f, "{node}: {copy}"),
            Self::SecondWriter { node, copy: None } => write!(
                f,
                "{node}: rogue primary accepts writes without a lease and is still running: stop \
                 that server"
            ),
            Self::Unseen { node, age } => write!(
                f,
                "{node} was last seen {age} ago, and no reachable node can see it: unknown \
                 whether any node accepts writes"
            ),
            Self::Suspect { node, because: Some(reason) } => {
                write!(f, "{node}: {reason}: unknown whether it accepts writes")
            }
            Self::Suspect { node, because: None } => {
                write!(f, "{node} is unreachable: unknown whether it accepts writes")
            }
            Self::Failed { node, lease } => write!(f, "{node} failed: {lease}"),
            Self::NoLease { node, writes, said: message } => {
                write!(f, "{node} has no confirmed lease: {writes}")?;
                if message.is_empty() {
                    Ok(())
                } else {
                    write!(f, "; its agent reports: {message}")
                }
            }
            Self::LetsNobodyIn { node, said: message } => {
                write!(f, "{node} is primary, but its server rejects all connections: {message}")
            }
            Self::NotPromoted { node } => {
                write!(f, "{node} was elected primary, but its server is not promoted yet")
            }
            Self::CommitsWait { streaming, needed, stalled, coming, unaccounted } => {
                let or_not = if unaccounted.is_some() { "some " } else { "" };
                let doing = if stalled.is_empty() { "streaming" } else { "acknowledging" };
                write!(
                    f,
                    "{or_not}commits are blocked: {streaming} of {needed} synchronous standbys \
                     {doing}"
                )?;
                if !stalled.is_empty() {
                    let nodes = crate::model::words::joined(stalled, ", ");
                    write!(f, "; replay or the disk has stalled on {nodes}")?;
                }
                if let Some((node, does)) = coming {
                    write!(f, "; {node} is {does}")?;
                }
                unaccounted.as_ref().map_or(Ok(()), |warning| write!(f, "; {warning}"))
            }
            Self::FewerConfirm { needed, wanted, node } => write!(
                f,
                "commits wait for only {needed} of {wanted} standbys (synchronous_standbys): that \
                 many must stream from {node}, and its agent must be started with that setting"
            ),
            Self::Blocked {
                node,
                blocked: blocked @ (Blocked::ReadOnly { .. } | Blocked::Rejected { .. }),
            } => {
                write!(f, "{node}: {blocked}")
            }
            Self::Blocked { node, blocked } => write!(f, "{node} accepts writes, but {blocked}"),
            Self::Misplaced { node, found, allowed } => {
                write!(f, "primary {node} violates data residency: {found} (allowed: {allowed})")
            }
            Self::CannotSave { node, said: message } => write!(f, "{node}: {message}"),
            Self::ShortOfRoom { node, found, wanted } => {
                write!(f, "{node} is low on disk space: {found} (needs {wanted})")
            }
            Self::Unaccounted(warning) => warning.fmt(f),
            Self::Unwell { list } => {
                let list: Vec<String> = list.iter().map(Amiss::to_string).collect();
                clauses(f, &list, ", ")
            }
            Self::NoPlane { holder: Some(node), takes_writes } => {
                let does = if *takes_writes { "accepts writes" } else { "holds the lease" };
                write!(f, "{node} {does}; no plane is reachable, so there is no failover")
            }
            Self::NoPlane { holder: None, .. } => f.write_str(
                "no known primary: no reachable agent holds the lease, and no plane is reachable",
            ),
            Self::NobodyCarries => f.write_str("no node with a share is serving"),
            Self::Plane { trouble } => f.write_str(trouble),
            Self::Words(words) => f.write_str(words),
        }
    }
}

impl fmt::Display for Unaccounted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "durability warning on {}: {}", self.node, self.why)
    }
}

impl fmt::Display for LastLease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Over => f.write_str("fenced (lease expired)"),
            Self::RunsOut => f.write_str("it may accept writes until its lease expires"),
            Self::MayBeRenewed { silent, voters } => write!(
                f,
                "it may still be primary behind a partition: {silent} of {voters} voters are \
                 unreachable; they may be renewing its lease"
            ),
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

impl fmt::Display for Amiss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node { node, verdict } => write!(f, "{node} {}", verdict.word()),
            Self::Certificate { whose, certificate } => {
                let ends = certificate.ends(whose);
                match certificate.what.as_str() {
                    "PostgreSQL" => {
                        write!(f, "{ends}: replace the files, then SELECT pg_reload_conf()")
                    }
                    _ => {
                        write!(f, "{ends}: replace the files, no restart is needed")
                    }
                }
            }
            Self::Undeclared { nodes } => {
                let names = nodes.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ");
                write!(
                    f,
                    "{names}: in the voter set but not in the plane's cluster file: add the entry \
                     back, or remove the voter (`quorate node remove {}`)",
                    nodes.first().map_or("NODE", NodeId::as_str)
                )
            }
            Self::PlaneRoom { free, path } => write!(
                f,
                "the plane has only {} MiB free in {path}: free up disk space, or it will stop \
                 making decisions",
                free >> 20
            ),
            Self::NoFailover { failing } => {
                let fails = |(node, check): &(NodeId, Check)| {
                    let Check { name, value, would_change, .. } = check;
                    format!("{node}: {name}: {value} (until {would_change})")
                };
                f.write_str("failover is not possible, no standby is ready: ")?;
                clauses(f, &failing.iter().map(fails).collect::<Vec<_>>(), "; ")
            }
            Self::Load { carried, wanted } => {
                write!(f, "{carried} of {wanted} load units are served")
            }
            Self::FewHeard { heard: reported, agents } => {
                write!(f, "{reported} of {agents} agents reachable: shares cannot change")
            }
            Self::SharesApart => f.write_str("agents disagree on the shares"),
            Self::NotAsDeclared { epoch } => {
                write!(f, "shares of epoch {epoch} differ from the configuration")
            }
        }
    }
}
