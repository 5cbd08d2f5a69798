//! Describes a recovery option: the action, then the reason, which is dropped on a narrow screen.

use quorate_model::NodeId;
use quorate_model::plan::{Check, PlanKind};
use quorate_model::recovery::{Act, Brings, Ground, Keeps, Needs, RecoveryOption};
use quorate_model::view::AtDeadline;

use crate::text::{Ink, Sentence};

/// The agent's systemd unit, as installed.
const AGENT: &str = "unit quorate-agent";

fn any(nodes: &[NodeId], between: &str) -> String {
    nodes.iter().map(NodeId::as_str).collect::<Vec<_>>().join(between)
}

/// What happens when a phase times out.
pub(crate) fn at_deadline(what: AtDeadline) -> &'static str {
    what.describe()
}

/// The action and the reason for it.
#[expect(clippy::too_many_lines, reason = "one short arm for each variant")]
pub fn describe(option: &RecoveryOption) -> Sentence {
    let because = |what: String, join: &'static str, why: &str| {
        Sentence::text(what).then(1, join).say(Ink::Text, why)
    };
    match (&option.ground, &option.act) {
        (Ground::Runs { kind }, _) => because(
            "wait, the plan continues automatically".into(),
            "; ",
            match kind {
                PlanKind::Switchover | PlanKind::Failback => {
                    "if no node is elected, the former primary resumes"
                }
                PlanKind::Failover => "if the candidate withdraws, the next best is tried",
                PlanKind::Settings | PlanKind::Diversion => "the primary stays",
                PlanKind::Upgrade => "an abort returns to the old version",
                PlanKind::Restore => "the old data is kept",
                PlanKind::Resume => "if the node cannot resume, an operator must decide again",
            },
        ),
        (Ground::Passes, _) => Sentence::text("this clears automatically"),
        (Ground::OutcomeKnown, _) => because(
            "acknowledge the outcome of the last plan".into(),
            "; ",
            "this clears automatically once there is a primary",
        ),
        (Ground::ComesBack { node, state }, _) => {
            because(format!("{node} is recovering automatically"), ": ", state)
        }
        (Ground::Copied { nodes }, _) => because(
            format!("no action needed for {}", any(nodes, ", ")),
            ": ",
            "a node without data is cloned automatically once there is a primary",
        ),
        (Ground::Founds, _) => Sentence::text(
            "the bootstrap node initialises its database and \
            requests the lease",
        ),
        (Ground::Plan { what }, _) => because("execute the pending plan".into(), ": ", what),
        (Ground::Dismissed, _) => because(
            "dismiss the pending plan".into(),
            ": ",
            "no role change until a new plan is made",
        ),
        (Ground::NotBegun, _) => {
            because("stop the running plan".into(), ": ", "nothing irreversible has started")
        }
        (Ground::Text(words), _) => Sentence::from_text(words, Ink::Text),
        (Ground::Confirmed { what }, _) => because("this clears automatically".into(), ": ", what),
        (Ground::Moves { kind, to, from, loses }, _) => {
            let sentence = Sentence::text(format!("{} to {to}", kind.word()));
            let from = from.as_ref().map_or("the last primary", NodeId::as_str);
            if *loses {
                let what = format!("commits that exist only on {from} are lost permanently");
                return sentence.then(0, "; ").say(Ink::Text, what);
            }
            sentence
        }
        (Ground::Shares { what }, _) => Sentence::text(what),
        (Ground::TakesBack { node, every }, _) => {
            let sentence = Sentence::text(format!("{node} resumes as primary"));
            every.map_or(sentence.clone(), |every| {
                let tries = format!("its agent retries automatically every {every}");
                sentence.then(1, "; ").say(Ink::Text, tries)
            })
        }
        (Ground::FailuresKnown { node }, _) => because(
            format!("acknowledge the failures of {node}"),
            ": ",
            "the node can then be promoted again",
        ),
        (Ground::Silent { closed, dark, brings }, _) => silent(closed, dark, brings),
        (Ground::History, act) => because(
            format!("two operators declare the data on {} authoritative", affected_nodes(act)),
            "; ",
            "acknowledged commits missing from it are lost",
        ),
        (Ground::OffForGood, act) => {
            let one = matches!(act, Act::Override { remove } if remove.len() == 1);
            let (were, them) = if one { ("was", "it") } else { ("were", "them") };
            // The condition is essential, so it is in the clause that is never dropped.
            Sentence::text(format!(
                "only if {} {were} permanently powered off or reinstalled (a running node may \
                 accept writes): two operators attest this and remove {them}",
                affected_nodes(act)
            ))
        }
        (Ground::Reinstalled, act) => Sentence::text(format!(
            "{} was reinstalled and does not vote: readmit it",
            affected_nodes(act)
        )),
        (Ground::Removed, act) => because(
            format!("{} is not a voter", affected_nodes(act)),
            "; ",
            "add it to give it a vote",
        ),
        (Ground::Drained { holds: true }, act) => because(
            format!("{} is primary but drained", affected_nodes(act)),
            ": ",
            "undrain it, or switch over before stopping its host",
        ),
        (Ground::Drained { holds: false }, act) => Sentence::text(format!(
            "{} is drained: undrain it when maintenance is finished",
            affected_nodes(act)
        )),
        (Ground::NoPlane, _) => because(
            "start the plane on its host (systemctl start quorate-plane), or fix the network to it"
                .into(),
            ": ",
            "failovers and operator requests need a plane",
        ),
        (Ground::NeverSeen, act) => because(
            format!(
                "start the agents of {}, or fix the network between them and this plane",
                affected_nodes(act)
            ),
            ": ",
            "none of them has ever reported to this plane",
        ),
        (Ground::NotMet, act) => because(
            format!("start {}", affected_nodes(act)),
            ": ",
            "bootstrap waits until every node in the cluster file has been seen",
        ),
        (Ground::NotInFile { node }, _) => because(
            format!("add {node} back to cluster.yaml"),
            ": ",
            "it was the last primary, and no role change is possible without its entry",
        ),
        (Ground::NotAdopted, _) => Sentence::text(
            "adopt the servers: run quorate adopt on each host to see what is \
             missing; then add --begin on the primary's host",
        ),
        (Ground::StateLost { nodes }, _) => because(
            format!("restore the state directory of {}", any(nodes, ", ")),
            ": ",
            "a node cannot vote without it",
        ),
        (Ground::Checks { failing }, act) => {
            let sentence = Sentence::text(format!("fix {}: ", affected_nodes(act)));
            failing.iter().enumerate().fold(sentence, |sentence, (i, check)| {
                let sentence = if i == 0 { sentence } else { sentence.then(1, "; ") };
                sentence.say(Ink::Text, limit(check))
            })
        }
        (Ground::HasProblem { what }, act) => Sentence::text(format!(
            "fix {}: ",
            affected_nodes(act)
        ))
        .and(0, "", Sentence::from_text(what, Ink::Text)),
        (Ground::NoVote { why }, act) => because(
            format!("fix {}: {why}", affected_nodes(act)),
            "; ",
            "until then the node cannot vote",
        ),
        (Ground::Full { limit }, act) => because(
            format!(
                "terminate unneeded sessions on {} (pg_stat_activity, pg_terminate_backend), or \
                 raise max_connections: all {limit} are in use",
                affected_nodes(act)
            ),
            "; ",
            "after a switchover the same clients would exhaust the new primary",
        ),
        (Ground::Alone { node, .. }, _) => because(
            "if no standby returns soon, two operators run `quorate node commit-alone`".to_owned(),
            "; ",
            &format!("commits then resume, but the latest exist only on {node}"),
        ),
        (Ground::LetsNobodyIn { what }, act) => because(
            format!("fix {}: it {what}", affected_nodes(act)),
            "; ",
            "if it is shutting down, terminate what it is waiting for (archive_command, a \
             session), or switch over",
        ),
    }
}

/// The nodes that an action applies to.
fn affected_nodes(act: &Act) -> String {
    match act {
        Act::Start { nodes } => any(nodes, ", "),
        Act::Readmit { node } | Act::Undrain { node } | Act::Mend { node: Some(node) } => {
            node.to_string()
        }
        Act::History { member, .. } => member.node.to_string(),
        Act::Override { remove } => {
            remove.iter().map(|m| m.node.as_str()).collect::<Vec<_>>().join(", ")
        }
        Act::Propose(_)
        | Act::Execute { .. }
        | Act::Dismiss { .. }
        | Act::Acknowledge
        | Act::Mend { node: None }
        | Act::StartPlane
        | Act::Wait => "the problem".into(),
    }
}

fn limit(check: &Check) -> String {
    let Check { name, value, limit, would_change, .. } = check;
    format!("{name}: {value}, needs {limit}, until {would_change}")
}

/// What to do about unreachable nodes. `closed` hosts answer but have no agent listening; `dark`
/// hosts do not answer.
fn silent(closed: &[NodeId], dark: &[NodeId], brings: &[Brings]) -> Sentence {
    let between = if brings.contains(&Brings::Rejoins) { ", " } else { " or " };
    let mut sentence = Sentence::new();
    if !closed.is_empty() {
        let names = any(closed, between);
        sentence = sentence.say(
            Ink::Text,
            format!(
                "start the agent on {names} ({AGENT}; the host is up but nothing is listening)"
            ),
        );
    }
    if !dark.is_empty() {
        let names = any(dark, between);
        let join = if brings.contains(&Brings::Rejoins) { "; " } else { "; or " };
        sentence = sentence.then(0, join).say(
            Ink::Text,
            format!("fix the network to {names}; if the host or agent is down, start it ({AGENT})"),
        );
    }
    for (i, what) in brings.iter().enumerate() {
        let join = if i == 0 { ": " } else { "; " };
        sentence = sentence
            .then(u8::try_from(i + 1).unwrap_or(u8::MAX), join)
            .say(Ink::Text, benefit(what));
    }
    sentence
}

fn benefit(what: &Brings) -> String {
    match what {
        Brings::Holder { all: false } => "it was the last primary".into(),
        Brings::Holder { all: true } => {
            "it was the last primary, and its WAL has every acknowledged commit".into()
        }
        Brings::Votes { reachable, voters, needed } => {
            format!("{reachable} of {voters} voters reachable, {needed} needed")
        }
        Brings::TakesBack { node } => format!(
            "{node} resumes as primary automatically once there is a quorum, unless another node \
             is elected first"
        ),
        Brings::Data { nodes } => format!("{} may have WAL that the others lack", any(nodes, ", ")),
        Brings::Vote => "this restores a voter".into(),
        Brings::Rejoins => "it rejoins automatically if its state directory is intact".into(),
        Brings::Asks => "a plane then asks an operator which node to promote".into(),
        Brings::Tries => {
            "the last primary tries to resume automatically once a majority of voters is reachable"
                .into()
        }
    }
}

/// The preconditions of a plan.
pub(crate) fn needs(needs: &Needs) -> String {
    let quorum = format!("{} voters ({} reachable)", needs.quorum, needs.reachable);
    match needs.lease {
        Some(most) => {
            let of = needs.holder.as_ref().map_or("the last primary", NodeId::as_str);
            format!("{quorum}, and the lease of {of} to expire: at most {most}")
        }
        None => quorum,
    }
}

/// The action, the reason, the data loss and the preconditions.
pub fn whole(option: &RecoveryOption) -> Sentence {
    let mut sentence = describe(option);
    if let Some(loss) = &option.loss {
        sentence = sentence.then(0, "; ").say(Ink::Text, format!("loss {loss}"));
    }
    let kept = match option.keeps {
        Some(Keeps::All) => "no data loss if its disk is intact",
        Some(Keeps::LastSeen) => "no data loss expected",
        Some(Keeps::Judged) => "data loss not known yet",
        None => "",
    };
    if !kept.is_empty() {
        sentence = sentence.then(0, "; ").say(Ink::Text, kept);
    }
    match &option.takes {
        Some(what) => sentence.then(0, "; ").say(Ink::Text, format!("needs {}", needs(what))),
        None => sentence,
    }
}

/// Like `whole`, followed by the command to run.
pub fn sentence(option: &RecoveryOption) -> Sentence {
    match option.act.command() {
        Some(command) => whole(option).then(0, ": ").say(Ink::Key, command),
        None => whole(option),
    }
}
