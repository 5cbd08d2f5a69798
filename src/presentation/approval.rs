//! Formats an approval request for the Change screen and `quorate approvals`.

use quorate_model::WallTime;
use quorate_model::approval::{ApprovalsView, RequestView, Review};
use quorate_model::maintenance::describe;
use quorate_model::outlook::Rehearsed;
use quorate_model::plan::Plan;
use quorate_model::text::{counted, visible};
use quorate_model::wording::joined;

use crate::text::{Ink, Sentence};
use crate::{number, recovery_options};

/// A label and its text.
pub type Row = (&'static str, Sentence);

/// The plan as shown to an approver. The digest is computed from `plan`, so it covers what is
/// shown.
pub fn card(
    request: &RequestView,
    plan: &Plan,
    simulation: Option<&Rehearsed>,
    now: WallTime,
) -> Vec<Row> {
    let digest = plan.digest();
    let what = match plan.directed {
        true => Sentence::text(format!("{}; {}", plan.title(), plan.blast_radius.join("; "))),
        false if plan.maintenance.is_some() => Sentence::new().say(Ink::Strong, plan.title()),
        false => Sentence::text(format!("{} ", plan.kind.word())).say(Ink::Strong, plan.nodes("→")),
    };
    let requester = request.requested_by.as_deref().unwrap_or("the policy");
    let expected = plan.overall_loss();
    let mut loss = recovery_options::loss(&expected);
    if !expected.reason().is_empty() {
        loss = loss.say(Ink::Text, format!(": {}", expected.reason()));
    }
    let simulation = match simulation.filter(|simulation| simulation.plan == digest) {
        Some(result) if result.read_only > 0 => Sentence::new().say(Ink::Bad, result.summary()),
        Some(result) => Sentence::text(result.summary()),
        None if !plan.kind.is_role_change() || !plan.shares.is_empty() => {
            Sentence::text("none for this kind of plan")
        }
        None => Sentence::new().say(Ink::Unknown, "no result yet"),
    };
    let left = number::left(now.until(request.expires));
    let mut rows = vec![("plan", what.say(Ink::Muted, format!(" in epoch {}", plan.epoch)))];
    let effects = effects(plan).into_iter().map(|line| Sentence::text(visible(&line)));
    rows.extend(std::iter::once("changes").chain(std::iter::repeat("")).zip(effects));
    rows.extend([
        ("requested", Sentence::text(format!("by {requester}: {}", request.reason))),
        ("data loss", loss),
        ("tolerated", tolerated(plan)),
        ("simulation", simulation),
        ("expires", Sentence::text(format!("in {left}, at {}", request.expires.clock()))),
        ("digest", Sentence::new().say(Ink::Muted, digest.as_str())),
    ]);
    rows
}

/// The most data that the plan may lose.
pub fn tolerated(plan: &Plan) -> Sentence {
    match plan.accept_unknown_loss {
        true => Sentence::new().say(Ink::Bad, "any amount: the plan accepts unknown data loss"),
        false if let Some(limits) = plan.accept_estimated_loss => Sentence::new()
            .say(Ink::Bad, format!("an unknown loss, at an estimated lag of up to {limits}")),
        false => Sentence::text(format!("at most {}", number::bytes(plan.max_loss_bytes))),
    }
}

/// What the plan changes that its title does not say. It is taken from the fields that the agents act on.
pub fn effects(plan: &Plan) -> Vec<String> {
    let mut lines = vec![];
    if let Some(wanted) = &plan.maintenance {
        lines.extend(wanted.changes.iter().map(|(name, value)| {
            let change = describe(name, value.as_ref(), None);
            let with_old_value = format!("{change} (now ");
            let stated = plan.blast_radius.iter().find(|line| line.starts_with(&with_old_value));
            stated.cloned().unwrap_or(change)
        }));
        lines.extend(wanted.repair().into_iter().flat_map(|_| plan.blast_radius.clone()));
        lines.extend(wanted.pause(&plan.to.node));
        let restarts = joined(&wanted.restarts, ", ");
        lines.extend((!restarts.is_empty()).then(|| format!("restart {restarts}")));
    }
    if let Some(restore) = &plan.restore {
        let time = restore.to_time.seconds();
        lines.push(format!("every node's data is replaced; commits after {time} are discarded"));
        lines.extend(restore.accepts_end.then(|| "the archive may end before that time".into()));
        lines.extend(
            restore.accepts_gap.then(|| "the restore may stop at a gap in the archive".into()),
        );
    }
    if let Some(terms) = &plan.upgrade {
        lines.extend(terms.effects(&plan.to.node));
    }
    if let Some(diversion) = &plan.diversion {
        let own = &plan.cluster;
        lines.push(match &diversion.to {
            Some(peer) => format!("the poolers lead to {peer} instead of {own}"),
            None => format!("the poolers lead to {own} again, instead of its peer"),
        });
    }
    let shares = plan.shares.iter().filter(|share| share.before != share.after && !plan.directed);
    lines.extend(shares.map(|share| {
        format!("{} serves {} units instead of {}", share.node, share.after, share.before)
    }));
    lines
}

/// What has changed since the plan was made.
pub fn changes(request: &RequestView) -> Vec<Sentence> {
    let replaced = request.replaces.iter().map(|old| {
        let (plan, by) = (old.plan.short(), old.approved_by.join(" and "));
        let text = format!("Replaces plan {plan} ({}); the approval by {by} is void", old.summary);
        Sentence::new().say(Ink::Warn, text)
    });
    let blocked = request.blocked.iter();
    let blocked =
        blocked.map(|why| Sentence::new().say(Ink::Bad, format!("Cannot run now: {why}")));
    let measured = request.changes.iter().map(|change| {
        let ink = if change.passes { Ink::Text } else { Ink::Bad };
        Sentence::text(format!("{}: {} → ", change.what, change.then)).say(ink, &change.now)
    });
    let mut all: Vec<Sentence> = replaced.chain(blocked).chain(measured).collect();
    if all.is_empty() {
        all.push(Sentence::text("No change in the epoch, the primary or the target's checks"));
    }
    all
}

/// The approval status, in one sentence.
pub fn progress(request: &RequestView) -> Sentence {
    let by: Vec<&str> = request.approvals.iter().map(|approval| approval.by.as_str()).collect();
    match request.missing() {
        _ if request.required == 0 => Sentence::text("no approval required"),
        0 => Sentence::new().say(Ink::Good, format!("approved by {}", by.join(" and "))),
        _ => Sentence::new()
            .say(Ink::Warn, format!("{} of {}", by.len(), counted(request.required, "approval")))
            .then(1, "; ")
            .say(Ink::Text, format!("waiting for {}", request.eligible.join(" or "))),
    }
}

/// An open break-glass review.
pub fn review(review: &Review) -> Sentence {
    let Review { plan, summary, executed } = review;
    let (by, at) = (&executed.by, executed.at.seconds());
    Sentence::new()
        .say(Ink::Bad, format!("{by} executed plan {} without approvers", plan.short()))
        .say(
            Ink::Text,
            format!(" at {at} ({summary}): {}. Another approver has to review it", executed.text),
        )
}

/// The warning that some agents' approval workflows differ from the control plane's.
pub fn mismatch(approvals: &ApprovalsView) -> Option<Sentence> {
    let nodes: Vec<&str> = approvals.mismatched.iter().map(|node| node.as_str()).collect();
    (!nodes.is_empty()).then(|| {
        let text =
            format!("Approval workflows or keys on {} differ from the plane's", nodes.join(", "));
        let hint = "Hint: copy rbac.yaml and allowlist.yaml to every host, then restart";
        Sentence::new().say(Ink::Warn, text).then(1, ". ").say(Ink::Text, hint)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::maintenance::{Maintenance, parse_changes};
    use quorate_model::{Epoch, Member};

    #[test]
    fn an_approver_sees_the_values_that_the_agents_will_write() {
        let words = ["max_connections=150", "statement_timeout=1ms", "work_mem"].map(String::from);
        let (changes, restarts) = (parse_changes(&words).unwrap(), vec!["a".into()]);
        let raised = describe("max_connections", Some(&"150".into()), Some(&"100".into()));
        let plan = Plan {
            maintenance: Some(Box::new(Maintenance {
                changes,
                restarts,
                ..Maintenance::default()
            })),
            blast_radius: vec![raised, "set statement_timeout = '1h' (now '0')".into()],
            ..Plan::sample(Epoch(1), Member::new("a", "1"), Member::new("b", "2"))
        };
        let expected = [
            "set max_connections = '150' (now '100')",
            "set statement_timeout = '1ms'",
            "reset work_mem",
            "restart a",
        ];
        assert_eq!(effects(&plan), expected);
    }
}
