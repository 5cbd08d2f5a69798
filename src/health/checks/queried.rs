//! What is particular to servers that are known only through SQL. The other checks judge their facts as they
//! do an agent's.

use quorate_model::NodeId;
use quorate_model::error::ErrorKind;
use quorate_model::finding::{Action, Code, Finding, Part};
use quorate_model::link::sql::{identifier, literal};
use quorate_model::queried::{Gap, Need, Unread};
use quorate_model::remedy::{Offered, Remedy};
use quorate_model::state::{ClusterState, Verdict};
use quorate_model::view::NodeView;
use quorate_model::writes::Writes;

use super::Case;
use crate::answers::{Answers, Missing};

/// Whether there is a primary, where no tool names one.
pub(super) fn primary(case: &Case<'_>, answers: &mut Answers) {
    let view = case.view;
    let Some(node) = view.primary.as_ref().and_then(|id| case.node(id)) else {
        return answers.add(Part::Primary, without_primary(case));
    };
    let evidence = case.queried(node).ok_or(Missing::FromNode);
    answers.judge((Part::Primary, None), evidence, |_| None);
}

fn without_primary(case: &Case<'_>) -> Finding {
    let view = case.view;
    if view.state == ClusterState::Critical {
        let found = Code::NoPrimary.about("cluster").quoting(&view.why);
        return found.remedied("start the primary, or promote a standby");
    }
    let upstream = |node| case.server(node)?.get().receiving_from.as_ref();
    let found = Code::PrimaryUnknown.about("cluster").quoting(&view.why);
    let answers =
        |at: &str| view.nodes.iter().any(|own| own.address == at && case.server(own).is_some());
    match view.nodes.iter().filter_map(upstream).find(|at| !answers(at.as_str())) {
        Some(upstream) => {
            found.remedied(format!("add or check the URL of the upstream, {upstream}"))
        }
        None => found.remedied("check the servers, the login and the network"),
    }
}

pub(super) fn servers(case: &Case<'_>, answers: &mut Answers) {
    for node in &case.view.nodes {
        let Some(own) = case.queried(node).map(|fresh| fresh.get()) else { continue };
        let id = &node.node;
        let is_primary = case.view.primary.as_ref() == Some(id);
        let mut found = vec![];
        found.extend(own.writes_beside.as_ref().map(|other| {
            (Code::SecondWriter.about(id))
                .saying(format!("{id} and {other} both accept writes"))
                .remedied("stop the one that applications should not use")
        }));
        if is_primary && own.lacks_standbys {
            found.push(Code::StandbyLacking.about(id));
        } else if is_primary {
            found.extend(super::writes::check(case, id, &own.facts));
        }
        found.into_iter().for_each(|one| answers.add(Part::Primary, one));
        let damage = own.facts.corruption.as_ref().map(|what| {
            (Code::DataCorrupt.about(id).saying(format!("{id} is damaged: {what}")))
                .remedied(format!("repair or replace {id}, then reset its statistics"))
        });
        let gap = own.gap.as_ref().and_then(|gap| of_gap(node, gap, is_primary));
        damage.into_iter().chain(gap).for_each(|one| answers.add(Part::Members, one));
        for unread in &own.unread {
            let (part, found) = of_unread(id, unread, is_primary);
            answers.add(part, found);
        }
    }
}

fn of_unread(
    id: &NodeId,
    Unread { what, need, error }: &Unread,
    is_primary: bool,
) -> (Part, Finding) {
    let remedy = match error.kind {
        ErrorKind::PermissionDenied => "grant that to this role, or use --ignore not_checked",
        _ => "read the server's log if this lasts",
    };
    let found = (Code::NotChecked.about(id))
        .saying(format!("cannot read {what} on {id}: {}", error.reason))
        .remedied(remedy);
    let found = Finding { error: Some(error.clone()), ..found };
    match need {
        Need::Detail => (Part::Members, found.into_advice()),
        Need::Part(part) => (*part, found),
        Need::Writes if is_primary => (Part::Primary, found.writes(Writes::Unknown)),
        Need::Writes => (Part::Members, found.into_advice()),
    }
}

fn of_gap(node: &NodeView, gap: &Gap, is_primary: bool) -> Option<Finding> {
    let id = &node.node;
    Some(match gap {
        Gap::Privilege(role) => (Code::PrivilegeMissing.about(id))
            .saying(format!("role {role} may not read the statistics"))
            .detailed(format!("role {role} may not read the statistics of {id}"))
            .remedied(format!("run {}", Gap::grant(role)))
            .writes(if is_primary { Writes::Unknown } else { Writes::Yes }),
        Gap::OwnSetting(name) => (Code::NotChecked.about(id))
            .saying(format!("this login's {name} hides the server's"))
            .remedied(format!("remove {name} from this role or URL"))
            .writes(Writes::Unknown),
        Gap::Failure(_) if matches!(node.verdict, Verdict::Failed | Verdict::Suspect) => {
            return None;
        }
        Gap::Failure(why) => {
            Code::NotChecked.about(id).quoting(format!("cannot query {id}: {why}"))
        }
    })
}

/// Replaces a remedy that an agent would carry out with what the operator can do.
pub(crate) fn by_hand(finding: Finding) -> Finding {
    const SETTING: &str = "default_transaction_read_only";
    let remedy = match &finding.action {
        Action::TerminateSession { node, pid } => {
            format!("run SELECT pg_terminate_backend({pid}) on {node}")
        }
        Action::TerminateSessions { .. } => return finding.by(Action::Manual),
        Action::FinishPrepared { node } => {
            format!("ask its coordinator, then run COMMIT PREPARED or ROLLBACK PREPARED on {node}")
        }
        Action::Apply(Offered { node, remedy: Remedy::KillScript }) => {
            format!("run SCRIPT KILL on {node}, or FUNCTION KILL for a function")
        }
        Action::Apply(Offered { node, remedy })
            if let Some(sql) = remedy.command().and_then(|command| command.sql) =>
        {
            format!("run {sql} on {node}")
        }
        Action::DropSlot { node, slot } => {
            let slot = literal(slot);
            format!("if it is unused, run SELECT pg_drop_replication_slot({slot}) on {node}")
        }
        Action::Apply(Offered { remedy: Remedy::AllowWrites(Some(name)), .. }) => {
            format!("run ALTER DATABASE {} RESET {SETTING}", identifier(name))
        }
        Action::Apply(_) => return finding.by(Action::Manual),
        Action::RestartServer { node } => format!("read the server's log on {node}"),
        _ if finding.is(Code::LagUnknown) => {
            format!("check that {} follows the primary's timeline", finding.subject)
        }
        _ => return finding,
    };
    finding.remedied(remedy).by(Action::Manual)
}
