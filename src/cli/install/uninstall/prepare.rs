//! `quorate uninstall --prepare`: what needs a plane, before the first host leaves.

use std::time::Duration;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::node_changes::holder;
use quorate_model::NodeId;
use quorate_model::topology::Role;
use quorate_os as os;

use super::{Arguments, COMMAND};
use crate::identity::IdentityArguments;
use crate::install::plan::Plan;
use crate::output::say;
use crate::{Outcome, audit, hold, runtime};

const HOLD: Duration = Duration::from_secs(2 * 3_600);

/// The order of the hosts. The standbys before the primary leave it just a majority of the `voters`.
fn in_order<'a>(
    primary: &'a NodeId,
    voters: &[&NodeId],
    nodes: impl Iterator<Item = (&'a NodeId, Role)>,
) -> Vec<&'a NodeId> {
    let (witnesses, standbys): (Vec<_>, Vec<_>) =
        nodes.filter(|(node, _)| *node != primary).partition(|(_, role)| *role == Role::Witness);
    let standbys = standbys.into_iter().rev().map(|(node, _)| node);
    let (voting, replicas): (Vec<_>, Vec<_>) = standbys.partition(|node| voters.contains(node));
    let (first, last) = voting.split_at((voters.len().saturating_sub(1) / 2).min(voting.len()));
    let witnesses = Vec::from_iter(witnesses.into_iter().map(|(node, _)| node));
    [&replicas, first, &[primary], last, &witnesses].concat()
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let view = runtime()?.block_on(async {
        IdentityArguments::view(&IdentityArguments::client(&identity)?).await
    })?;
    let report = holder(&view).map_err(|why| eyre!(why))?;
    let primary = &report.member.node;
    let voters = Vec::from_iter(report.vote.members.iter().map(|member| &member.node));
    let nodes = view.nodes.iter().map(|node| (&node.node, node.role));
    let mut plan = Plan::default();
    let failed = view.nodes.iter().filter(|node| node.verdict.is_suspect_or_failed());
    for node in failed.map(|node| &node.node).filter(|node| voters.contains(node)) {
        plan.obstacles.push(format!(
            "{node} is down, and every voter has to leave in turn. Hint: start it, or run `quorate node remove {node}`"
        ));
    }
    if !arguments.dir.is_dir() {
        plan.obstacles.push(format!("{} is not a directory", arguments.dir.display()));
    }
    let file = arguments
        .dir
        .join(format!("audit-{}.jsonl", os::wall().seconds().replace(' ', "T").replace(':', "")));
    plan.step(&format!("export the audit log to {}", file.display()), move || {
        let export =
            async { audit::export::whole(&IdentityArguments::client(&identity)?, file).await };
        runtime()?.block_on(export).map(drop)
    });
    let operator = arguments.operator.clone();
    plan.step(&format!("suspend automatic failover of {} for 2 hours", view.name), move || {
        match hold::begin(operator, HOLD, "quorate is being uninstalled")? {
            Outcome::Done => Ok(()),
            _ => Err(eyre!("automatic failover was not suspended")),
        }
    });
    let outcome = plan.offer(COMMAND, arguments.consent)?.unwrap_or(Outcome::Done);
    if outcome == Outcome::Done {
        say!("\nNext, as root and in this order. Add the option that the host before has printed.");
        for node in in_order(primary, &voters, nodes) {
            let option =
                if node == primary { String::new() } else { format!(" --primary {primary}") };
            say!("  quorate uninstall{option}    # on {node}");
        }
        if view.planes.is_empty() {
            say!("  quorate uninstall    # on the plane's host, if it has no node");
        }
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::wording::joined;

    #[test]
    fn the_primary_leaves_when_it_has_just_a_majority_and_witnesses_last() {
        let of = |names: &str| {
            let nodes = Vec::from_iter(names.split(' ').map(NodeId::from));
            let starts = |node: &NodeId, letter| node.as_str().starts_with(letter);
            let role = |node| if starts(node, 'w') { Role::Witness } else { Role::Secondary };
            let voters = Vec::from_iter(nodes.iter().filter(|node| !starts(node, 'r')));
            joined(in_order(&nodes[0], &voters, nodes.iter().map(|node| (node, role(node)))), " ")
        };
        assert_eq!(of("p a b"), "b p a");
        assert_eq!(of("p w a r"), "r a p w");
        assert_eq!(of("p a b c"), "c p b a");
        assert_eq!(of("p a b c w"), "c b p a w");
    }
}
