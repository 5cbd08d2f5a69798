//! What a problem's card says: its effect, the change before it, and its remedy with the alternatives.

use quorate_model::finding::{Action, Cause, Code, DataEffect, FailoverEffect, Finding, Shell};
use quorate_model::recovery::Act;
use quorate_model::view::ClusterView;
use quorate_model::writes::Writes;

use crate::answers::sentence;
use crate::next_step::{self, Target};
use crate::{Ink, Sentence, recovery_options};

const RUNNING_OUT: [Code; 3] = [Code::SequenceFilling, Code::WraparoundNear, Code::MemoryFilling];

/// A remedy, or an alternative to it.
#[derive(Default)]
pub struct Choice {
    /// It stays the same while the figures in the label change.
    pub key: String,
    pub label: String,
    /// Its data loss and downtime.
    pub cost: Sentence,
    /// What it involves, with its command if the console cannot carry it out.
    pub about: Sentence,
    pub target: Option<Target>,
}

fn choice(key: &str, label: String, target: Option<Target>) -> Choice {
    Choice { key: key.into(), label, target, ..Choice::default() }
}

pub fn effect(finding: &Finding) -> Sentence {
    let effect = finding.effect;
    let writes = match effect.writes {
        Writes::Yes if finding.is_watched() => (Ink::Text, "Too early to tell"),
        Writes::Yes if finding.is(Code::StatementsSlow) => (Ink::Warn, "The application is slow"),
        Writes::Yes if finding.is(Code::ErrorsRising) => (Ink::Warn, "Some requests fail"),
        Writes::Yes
            if [Code::Overloaded, Code::ServerBusy].iter().any(|code| finding.is(*code)) =>
        {
            (Ink::Warn, "Requests may be slow")
        }
        Writes::Yes if RUNNING_OUT.iter().any(|code| finding.is(*code)) => {
            (Ink::Text, "Writes fail once it has run out")
        }
        Writes::Yes => (Ink::Text, "None on writes"),
        Writes::Partly => (Ink::Warn, "Some writes wait or fail"),
        Writes::Unknown => (Ink::Unknown, "Writes may fail"),
        Writes::No => (Ink::Bad, "All writes fail"),
    };
    let data = match effect.data {
        DataEffect::None => "",
        DataEffect::Backups => ". A restore may lack commits",
        DataEffect::AtRisk => ". Commits could be lost",
    };
    let failover = match effect.failover {
        FailoverEffect::None => "",
        FailoverEffect::Weakened => ". A failover has fewer good choices",
        FailoverEffect::Blocked => ". There is no automatic failover",
    };
    Sentence::new().say(writes.0, writes.1).say(Ink::Warn, data).say(Ink::Text, failover)
}

/// What follows from a cause, worst first; empty if nothing does.
pub fn consequences(view: &ClusterView, cause: &Cause<'_>) -> String {
    let mut all: Vec<String> = vec![];
    // A route that passes on the server's refusal works.
    let is_refusal = [Code::DatabaseReadOnly, Code::WritesRefused, Code::Wraparound]
        .iter()
        .any(|code| cause.finding.is(*code));
    for one in cause.consequences().filter(|one| !(is_refusal && one.is(Code::RouteFailed))) {
        // Its own summary may repeat the cause.
        let plain = one.rule().map(|rule| rule.summary.replace("{}", &one.subject));
        all.extend(Some(plain.unwrap_or(one.summary.clone())).filter(|text| !all.contains(text)));
    }
    sentence(view, &all.join("; "))
}

/// The engine's recovery options, best first. The findings have the manual fixes.
fn recoveries(view: &ClusterView, plane: &str, is_outage: bool) -> Vec<Choice> {
    let all = view.phase.recovery_options.iter().zip(recovery_options::options(view, plane));
    let all = all.filter(|(option, _)| match option.act {
        Act::Mend { .. } => false,
        Act::Wait | Act::Start { .. } | Act::StartPlane => is_outage,
        // A change of settings is seldom meant for the problem at hand.
        Act::Execute { .. } if view.problems().next().is_some() => {
            view.plan.iter().all(|plan| plan.maintenance.is_none() || plan.repair().is_some())
        }
        _ => true,
    });
    all.map(|(option, way)| {
        let awaits_approval = matches!(option.act, Act::Execute { .. })
            && view.approvals.request.as_ref().is_some_and(|request| request.missing() > 0);
        let target = if awaits_approval {
            Some(Target::Approve)
        } else {
            recovery_options::target(view, &option.act)
        };
        let back =
            if target.is_some() || option.act == Act::Wait { way.back } else { Sentence::new() };
        let costs =
            [("loss ", way.loss), ("back ", back)].into_iter().filter(|(_, cost)| !cost.is_empty());
        let cost = costs.fold(Sentence::new(), |all, (name, cost)| {
            all.and(0, ", ", Sentence::new().say(Ink::Muted, name).and(0, "", cost))
        });
        let command = way
            .command
            .filter(|_| target.is_none())
            .map(|command| Sentence::new().say(Ink::Key, command));
        let label = match (&option.act, &view.plan) {
            (Act::Execute { .. }, Some(plan)) => format!(
                "{} the {}",
                if awaits_approval { "Approve" } else { "Execute" },
                next_step::title(plan)
            ),
            _ => sentence(view, &way.short),
        };
        Choice {
            key: way.name,
            label,
            cost,
            about: way.what.and(0, ": ", command.unwrap_or_default()),
            target,
        }
    })
    .collect()
}

/// The remedy of a finding, and then the alternatives. Those of the whole cluster go to its worst problem,
/// or to `None` if it has none.
pub fn choices(view: &ClusterView, cause: Option<&Cause<'_>>, plane: &str) -> Vec<Choice> {
    let causes = view.causes();
    let finding = cause.map(|cause| &cause.finding);
    let id = finding.map(Finding::id);
    let is_worst = id == causes.first().map(|worst| worst.finding.id());
    let is_outage = cause.is_some_and(Cause::has_recovery_options);
    let recovers = finding.is_some_and(|one| one.action == Action::Recover);
    let is_running = view.run.as_ref().is_some_and(|run| run.outcome.is_none());
    let mut all = if is_worst || is_outage { recoveries(view, plane, recovers) } else { vec![] };
    match finding.filter(|_| !recovers || all.is_empty()) {
        Some(_) if recovers && is_running => {
            all.push(choice("run", "Wait for the running plan".into(), None))
        }
        Some(finding) => {
            let (target, observe) = match next_step::target_of(view, finding) {
                Some(target) if target.shows().is_some() => (None, Some(target)),
                Some(Target::Offer(node, offer)) => {
                    (Some(Target::Offer(node.clone(), offer)), Some(Target::Activity(node)))
                }
                Some(Target::Restart(node)) => {
                    (Some(Target::Restart(node.clone())), Some(Target::Log(node)))
                }
                target => (target, None),
            };
            let observe = observe.and_then(|to| Some(choice("look", to.shows()?.into(), Some(to))));
            let copy = finding.shell.as_ref().map(|Shell { host, command }| Choice {
                cost: Sentence::new().say(Ink::Text, command.clone()),
                ..choice("shell", format!("Copy for {host}"), Some(Target::Copy(command.clone())))
            });
            // A look at the evidence comes before any alternative that changes roles.
            all.splice(
                ..0,
                [choice("remedy", sentence(view, &finding.remedy), target)]
                    .into_iter()
                    .chain(copy)
                    .chain(observe),
            );
        }
        None => {}
    }
    // During an outage, the suggested runbooks are those of the outage.
    let has_outage = causes.first().is_some_and(|worst| worst.finding.effect.writes == Writes::No);
    let roots =
        causes.iter().map(|cause| &cause.finding).take(if has_outage { 1 } else { usize::MAX });
    let meant = { roots }.find(|one| next_step::may_have_runbook(view, one)).map(Finding::id);
    if let Some(run) = view.runbooks.joinable().next_back().filter(|_| is_worst) {
        let target = Target::Runbook(Some(run.run.to_string()));
        all.push(choice("runbook", format!("Continue the runbook “{}”", run.title), Some(target)));
    } else if id == meant {
        all.extend(view.runbooks.suggested().take(2).map(|runbook| {
            let target = Target::Runbook(Some(runbook.id.clone()));
            choice(&runbook.id, format!("Follow the runbook “{}”", runbook.title), Some(target))
        }));
    }
    all
}
