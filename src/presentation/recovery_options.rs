//! The operator's recovery options, best first, each with its cost and its command.

use quorate_model::loss::LossAssessment;
use quorate_model::plan::Plan;
use quorate_model::reason::NodeReason;
use quorate_model::recovery::{Act, Ground, Keeps, RecoveryOption};
use quorate_model::topology::Role;
use quorate_model::view::ClusterView;
use quorate_model::{Member, NodeId, Span};

use crate::next_step::Target;
use crate::text::{Ink, Sentence};
use crate::{number, recovery_reasons};

/// A recovery option, ready for display.
#[derive(Clone, Debug, PartialEq)]
pub struct ShownOption {
    /// A key that identifies the option even when the measured numbers in it change.
    pub(crate) name: String,
    /// A short label, with the node names.
    pub short: String,
    /// The full description.
    pub(crate) what: Sentence,
    /// The acknowledged data it would lose; empty if not applicable or not reported.
    pub(crate) loss: Sentence,
    /// The expected downtime; empty if there is no estimate.
    pub(crate) back: Sentence,
    /// The quorum and lease preconditions; empty if there are none.
    pub(crate) needs: Sentence,
    /// The command to type; `None` if the option is manual work or waiting.
    pub(crate) command: Option<String>,
}

/// A data-loss assessment in short form, coloured by severity.
pub fn loss(assessment: &LossAssessment) -> Sentence {
    match assessment {
        LossAssessment::None { .. } => Sentence::new().say(Ink::Good, assessment.short()),
        LossAssessment::AtMost { bytes, span, .. } => {
            let mut words = format!("at most {}", number::bytes(*bytes));
            if let Some(span) = span {
                words.push_str(&format!(", {}", number::span(*span)));
            }
            Sentence::new().say(Ink::Warn, words)
        }
        LossAssessment::Unknown { .. } => Sentence::new().say(Ink::Bad, "unknown"),
    }
}

/// The console command for an action, or the shell command if the console has none.
fn command(act: &Act) -> Option<String> {
    Some(match act {
        Act::Propose(what) if !what.away.is_empty() => what.command(),
        Act::Propose(what) if what.resume && !what.accept_unknown_loss => ":reinstate".to_owned(),
        Act::Propose(what) if what.resume => what.command(),
        Act::Propose(what) if what.failback => ":failback".to_owned(),
        Act::Propose(what) => {
            let name = if what.accept_unknown_loss { ":accept-loss" } else { ":switchover" };
            match &what.to {
                Some(to) => format!("{name} {to}"),
                None => name.to_owned(),
            }
        }
        Act::Readmit { node } => format!(":readmit {node}"),
        Act::Undrain { node } => format!(":undrain {node}"),
        Act::Execute { .. } => ":execute".to_owned(),
        Act::Dismiss { .. } => ":dismiss".to_owned(),
        Act::Acknowledge => ":acknowledge WORDS".to_owned(),
        other => return other.command(),
    })
}

/// Where the console carries out an action; `None` if it cannot.
pub(crate) fn target(view: &ClusterView, act: &Act) -> Option<Target> {
    Some(match act {
        Act::Propose(what) if !what.away.is_empty() || what.resume && what.accept_unknown_loss => {
            return None;
        }
        Act::Propose(what) if what.resume => Target::Resume,
        Act::Propose(what) if what.failback => Target::Failback,
        Act::Propose(what) => {
            Target::Promote { to: what.to.clone(), accepts_loss: what.accept_unknown_loss }
        }
        Act::Readmit { node } => Target::Readmit(node.clone()),
        Act::Undrain { node } => Target::Undrain(node.clone()),
        Act::Execute { .. } => Target::Execute,
        Act::Dismiss { .. } => Target::Dismiss,
        Act::Acknowledge => Target::Acknowledge,
        other => Target::Restart(stuck_standby(view, other)?.clone()),
    })
}

/// The standby that `act` is to fix, if it reports but does not stream. A restart usually helps.
fn stuck_standby<'a>(view: &ClusterView, act: &'a Act) -> Option<&'a NodeId> {
    let Act::Mend { node: Some(id) } = act else { return None };
    let node = view.nodes.iter().find(|node| node.node == *id)?;
    let is_stuck = node.role == Role::Secondary
        && crate::nodes::current(node, Span::ZERO).is_some()
        && matches!(node.reason, NodeReason::FollowsNobody { .. });
    (is_stuck && !is_partitioned(view, id)).then_some(id)
}

/// Whether the node and the primary both report, but the node cannot reach the primary.
fn is_partitioned(view: &ClusterView, node: &NodeId) -> bool {
    let report = |id: &NodeId| {
        crate::nodes::current(view.nodes.iter().find(|node| node.node == *id)?, Span::ZERO)
    };
    let primary = view.primary.as_ref().filter(|primary| report(primary).is_some());
    report(node).zip(primary).is_some_and(|(report, primary)| report.cannot_reach(primary))
}

/// A short label for an action.
fn short(act: &Act) -> String {
    let any = |nodes: &[NodeId]| nodes.iter().map(NodeId::as_str).collect::<Vec<_>>().join(" or ");
    let members =
        |members: &[Member]| members.iter().map(|m| m.node.as_str()).collect::<Vec<_>>().join(", ");
    match act {
        Act::Propose(what) if !what.away.is_empty() => format!("evacuate {}", any(&what.away)),
        Act::Propose(what) => {
            let to = match (&what.to, what.resume, what.failback) {
                (_, true, _) => "resume as primary".to_owned(),
                (_, _, true) => "fail back".to_owned(),
                (Some(to), ..) => format!("promote {to}"),
                (None, ..) => "promote a standby".to_owned(),
            };
            if what.accept_unknown_loss { format!("{to}, accept loss") } else { to }
        }
        Act::Execute { .. } => "execute the pending plan".into(),
        Act::Dismiss { .. } => "dismiss the plan".into(),
        Act::Acknowledge => "acknowledge the failure".into(),
        Act::Readmit { node } => format!("readmit {node}"),
        Act::Undrain { node } => format!("undrain {node}"),
        Act::Override { remove } => format!("if permanently off: remove {}", members(remove)),
        Act::History { member, .. } => format!("declare {} authoritative", member.node),
        Act::Start { nodes } => format!("bring {} back", any(nodes)),
        Act::Mend { node: Some(node) } => format!("fix {node}"),
        Act::Mend { node: None } => "see the details".into(),
        Act::StartPlane => "start a plane".into(),
        Act::Wait => "wait".into(),
    }
}

/// All recovery options that the engine found. `plane` is the address at which the client expects
/// the control plane; empty if unknown.
pub fn options(view: &ClusterView, plane: &str) -> Vec<ShownOption> {
    let outlook = &view.outlook;
    let forecast = outlook.forecast.as_ref().filter(|f| f.read_only == 0).map(|f| f.outage_p50);
    // The simulation applies only to the pending plan.
    let rehearsed = outlook.rehearsed.as_ref().filter(|r| r.stayed + r.read_only == 0);
    let back = |act: &Act| {
        let of_plan = rehearsed.filter(|_| matches!(act, Act::Execute { .. }));
        of_plan.map(|r| r.outage_p50).or(forecast).or(outlook.foreseen)
    };
    view.phase
        .recovery_options
        .iter()
        .map(|option| {
            let needs = option
                .takes
                .as_ref()
                .map(|needs| format!("needs {}", recovery_reasons::needs(needs)));
            let needs =
                needs.map_or_else(Sentence::new, |needs| Sentence::new().say(Ink::Warn, needs));
            let mut what = recovery_reasons::describe(option).and(0, "; ", needs.clone());
            if let Some(remedy) = &option.needs_first {
                let warning = format!("writes will not return until you {remedy}");
                what = what.then(0, "; ").say(Ink::Bad, warning);
            }
            if matches!(option.act, Act::Propose(_)) && view.automation_off.is_some() {
                what = what.then(0, "; ").say(Ink::Text, "allowed manually during a hold");
            }
            if option.act == Act::StartPlane && !plane.is_empty() {
                what = what.then(0, "; ").say(Ink::Strong, format!("expected at {plane}"));
            }
            // The forecast is for a primary failure, and would overstate a switchover.
            let moves = matches!(option.act, Act::Propose(_) | Act::Execute { .. })
                && view.primary.is_none();
            let stuck = stuck_standby(view, &option.act);
            let command =
                stuck.map(|node| format!(":restart {node}")).or_else(|| command(&option.act));
            let name = || {
                quorate_model::record::shape(&recovery_reasons::describe(option).to_string())
                    .join(" ")
            };
            ShownOption {
                name: command.clone().unwrap_or_else(name),
                short: match &option.ground {
                    _ if let Some(node) = stuck => format!("restart the server of {node}"),
                    _ if let Act::Mend { node: Some(node) } = &option.act
                        && is_partitioned(view, node) =>
                    {
                        format!("repair the network from {node} to the primary")
                    }
                    Ground::TakesBack { node, .. } => {
                        let loses = matches!(&option.act, Act::Propose(p) if p.accept_unknown_loss);
                        let loss = if loses { ", accept loss" } else { "" };
                        format!("make {node} primary again{loss}")
                    }
                    // Name the problem if it is short enough.
                    Ground::HasProblem { what } => match &option.act {
                        Act::Mend { node: Some(node) } if what.len() <= 34 => {
                            format!("fix {node}: {what}")
                        }
                        act => short(act),
                    },
                    _ => short(&option.act),
                },
                what,
                needs,
                loss: match (&option.loss, option.keeps) {
                    (Some(assessment), _) => loss(assessment),
                    (None, Some(Keeps::All)) => Sentence::text("none (has WAL)"),
                    (None, Some(Keeps::LastSeen)) => Sentence::text("none expected"),
                    (None, Some(Keeps::Judged)) => Sentence::text("not known yet"),
                    (None, None) => Sentence::new(),
                },
                back: match back(&option.act) {
                    _ if option.needs_first.is_some() => {
                        Sentence::new().say(Ink::Bad, "not by itself")
                    }
                    Some(back) if moves => Sentence::text(format!("≈ {}", number::span(back))),
                    _ if matches!(option.act, Act::Start { .. }) && view.primary.is_none() => {
                        Sentence::text("until back")
                    }
                    _ if option.act == Act::Wait
                        && let Some(left) = takes_back_in(view) =>
                    {
                        Sentence::text(format!("after {}", number::since(left)))
                    }
                    _ => Sentence::new(),
                },
                command,
            }
        })
        .collect()
}

/// The first recovery option, if it is to wait because the outage will soon end automatically.
pub(crate) fn comes_back(view: &ClusterView) -> Option<&RecoveryOption> {
    view.phase.recovery_options.first().filter(|w| w.act == Act::Wait)
}

/// The time until the former primary's agent starts to resume; `None` if it has started or will
/// not.
pub(super) fn takes_back_in(view: &ClusterView) -> Option<Span> {
    let after = view.phase.recovery_options.iter().find_map(|option| match option.ground {
        Ground::TakesBack { every, .. } => every,
        _ => None,
    })?;
    after.0.checked_sub(view.nobody_for?.0).map(Span)
}

/// A lossless alternative to a plan that may lose data.
pub fn instead(view: &ClusterView, plan: &Plan) -> Option<Sentence> {
    if matches!(plan.loss, LossAssessment::None { .. }) {
        return None;
    }
    let safe = |w: &&RecoveryOption| {
        matches!(w.act, Act::Propose(_)) && matches!(w.loss, Some(LossAssessment::None { .. }))
    };
    let option = view.phase.recovery_options.iter().find(safe)?;
    let loss = option.loss.as_ref().map_or_else(Sentence::new, loss);
    Some(recovery_reasons::describe(option).then(0, " · loss ").and(0, "", loss))
}

/// The writes that a proof leaves out: those particular to it, and in short those that every proof leaves out.
pub fn excluded(all: &[String]) -> (Vec<&String>, String) {
    use quorate_model::wording::{Excluded, joined};
    let commits = "cancelled, local or asynchronous commits";
    let usual = [
        (Excluded::Unsynchronised, commits),
        (Excluded::Counted { cancelled: Some(0) }, commits),
        (Excluded::Unlogged, "unlogged tables"),
    ];
    let short = |text: &String| {
        usual.iter().find(|(one, _)| one.to_string() == *text).map(|(_, short)| short)
    };
    (
        all.iter().filter(|text| short(text).is_none()).collect(),
        joined(all.iter().filter_map(short), "; "),
    )
}
