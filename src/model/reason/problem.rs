//! The problems of a cluster that still works, as the engine finds them, and the message for each.

use serde::{Deserialize, Serialize};

use super::StateReason;
use crate::avoidable_loss::AvoidableLoss;
use crate::message::{Message, display_message, message};
use crate::observation::Certificate;
use crate::plan::Check;
use crate::route::RouteStatus;
use crate::state::Verdict;
use crate::wording::joined;
use crate::{Epoch, NodeId};

/// One such problem. Clients of 0.16.2 reject the variants after `NotAsDeclared`, so a view has only their message.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Problem {
    Node {
        node: NodeId,
        verdict: Verdict,
    },
    Certificate {
        whose: String,
        certificate: Certificate,
    },
    Undeclared {
        nodes: Vec<NodeId>,
    },
    #[serde(rename = "plane_room")]
    PlaneDiskSpace {
        free: u64,
        path: String,
    },
    NoFailover {
        failing: Vec<(NodeId, Check)>,
    },
    Load {
        carried: u64,
        wanted: u64,
    },
    #[serde(rename = "few_heard")]
    FewSeen {
        #[serde(rename = "heard")]
        last_seen: usize,
        agents: usize,
    },
    SharesApart,
    NotAsDeclared {
        epoch: Epoch,
    },

    State(Box<StateReason>),
    Reported(Message),
    Route(RouteStatus),
    Loss(AvoidableLoss),
    ClockSkew {
        node: NodeId,
        minutes: u64,
        is_ahead: bool,
    },
    Resolver {
        node: NodeId,
        error: String,
    },
    OtherManager {
        node: NodeId,
        tool: String,
    },
    StillVoter {
        node: NodeId,
    },
    SlotsLeftBehind {
        slots: Vec<String>,
    },
    SlotBlocksVacuum {
        node: NodeId,
        slot: String,
        primary: NodeId,
    },
    MissingDatabase {
        database: String,
    },
    DelayedStandbys {
        primary: NodeId,
        standbys: String,
    },
    Unprotected {
        primary: NodeId,
    },
    Confined {
        place: String,
        kind: String,
    },
    FewStandbys {
        least: usize,
        needed: usize,
    },
    RedisBusy {
        node: NodeId,
        with: Message,
    },
    RedisRefuses {
        node: NodeId,
        why: Message,
    },
    RedisDetached {
        node: NodeId,
        state: String,
        cause: Message,
    },
    LocksOut {
        node: NodeId,
        from: NodeId,
        lacks: String,
    },
    CannotArchive {
        node: NodeId,
        error: String,
    },
    NoPooler {
        node: NodeId,
        address: String,
        pooler: String,
    },
}

display_message!(Problem);

impl Problem {
    #[expect(clippy::too_many_lines, reason = "one short arm for each variant")]
    pub fn message(&self) -> Message {
        match self {
            Self::Node { node, verdict } => message!("{node} {}", verdict.word()),
            Self::Certificate { whose, certificate } => {
                Message::from(certificate.ends(whose)).and(match certificate.what.as_str() {
                    "PostgreSQL" => "replace the files, then SELECT pg_reload_conf()",
                    _ => "replace the files, no restart is needed",
                })
            }
            Self::Undeclared { nodes } => {
                let first = nodes.first().map_or("NODE", NodeId::as_str);
                message!("in the voter set but not in the plane's cluster file")
                    .about(joined(nodes, ", "))
                    .hint(format!("add the entry back, or run quorate node remove {first}"))
            }
            Self::PlaneDiskSpace { free, path } => {
                message!("the plane has only {} MiB free in {path}", free >> 20)
                    .because("free up disk space, or it will stop making decisions")
            }
            Self::NoFailover { failing } => {
                let fails = |(node, check): &(NodeId, Check)| {
                    let Check { name, value, would_change, .. } = check;
                    message!("{node}: {name}: {value} (until {would_change})")
                };
                message!("failover is not possible, no standby is ready")
                    .because(Message::from_iter(failing.iter().map(fails)))
            }
            Self::Load { carried, wanted } => {
                message!("{carried} of {wanted} load units are served")
            }
            Self::FewSeen { last_seen, agents } => {
                message!("{last_seen} of {agents} agents reachable").because("shares cannot change")
            }
            Self::SharesApart => "agents disagree on the shares".into(),
            Self::NotAsDeclared { epoch } => {
                message!("shares of epoch {epoch} differ from the configuration")
            }
            Self::State(reason) => reason.message(),
            Self::Reported(message) => message.clone(),
            Self::Route(route) => route.message(),
            Self::Loss(loss @ AvoidableLoss::Keys { .. }) => {
                loss.message().hint("raise maxmemory there")
            }
            Self::Loss(loss) => loss.message(),
            Self::ClockSkew { node, minutes, is_ahead } => message!(
                "{node}'s clock is {minutes} min {} the control plane's, so signed plans may be \
                 refused as expired",
                if *is_ahead { "ahead of" } else { "behind" }
            )
            .hint("check NTP"),
            Self::Resolver { node, error } => {
                Message::from(error).about(node).hint("check the name servers in /etc/resolv.conf")
            }
            Self::OtherManager { node, tool } => {
                message!("{tool} watches the server on {node}, so quorate makes no role change")
                    .because("the two would promote different servers")
                    .hint("run SENTINEL REMOVE on every Sentinel")
            }
            Self::StillVoter { node } => message!("{node} has voting: false, but is still a voter")
                .hint(format!("run quorate node remove {node}")),
            Self::SlotsLeftBehind { slots } => message!(
                "a role change lost the logical slot {}, whose consumer may have missed changes",
                joined(slots, ", ")
            )
            .hint("set it up again, then run quorate reset-limits"),
            Self::SlotBlocksVacuum { node, slot, primary } => message!(
                "the inactive slot {slot} on {node} keeps VACUUM on {primary} from removing rows"
            )
            .hint(format!("on {node}, SELECT pg_drop_replication_slot('{slot}')")),
            Self::MissingDatabase { database } => message!(
                "database {database:?} does not exist, so a role change cannot be verified"
            )
            .hint("create it again, or set postgres.database in each agent.yaml"),
            Self::DelayedStandbys { primary, standbys } => message!(
                "if {primary}'s host failed, commits on the new primary would wait for {standbys}"
            ),
            Self::Unprotected { primary } => {
                message!("no standby is known to have the commits of {primary}")
                    .and("losing its host may lose them, and a paused host is not fenced")
            }
            Self::Confined { place, kind } => message!("commits are acknowledged inside {place}")
                .and(format!("losing that {kind} may lose them")),
            Self::FewStandbys { least, needed } => {
                message!("commits wait for only {least} of {needed} standbys")
            }
            Self::RedisBusy { node, with } => {
                with.clone().after(&format!("Redis on {node} is busy with "))
            }
            Self::RedisRefuses { node, why } => {
                message!("Redis on {node} rejects new connections").because(why)
            }
            Self::RedisDetached { node, state, cause } => {
                message!("Redis on {node} is {state}").because(cause)
            }
            Self::LocksOut { node, from, lacks } => message!("{node} lacks {lacks}")
                .and(format!("clients of {from} would be locked out there"))
                .hint(format!("add on {node} what {from} has")),
            Self::CannotArchive { node, error } => {
                message!("{node} cannot write to the backup repository")
                    .and(format!("as primary it would archive no WAL: {error}"))
                    .hint(format!("give {node} write access to the repository"))
            }
            Self::NoPooler { node, address, pooler } => message!("{node} has no PgBouncer")
                .and(format!(
                    "as primary it gets route {address}, and refuses the pooler's clients"
                ))
                .hint(format!(
                    "install PgBouncer there, and add {node} to the nodes of route {pooler}"
                )),
        }
    }
}
