//! Prints plans and their progress, and saves plans to files.

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_model::Digest;
use quorate_model::cost::Warning;
use quorate_model::plan::{Plan, PlanKind, Proposal};
use quorate_model::view::{self, RunView};

use crate::files::Files;
use crate::output::{self, Format, Output, say};

/// Prints or saves a pending plan, with what to do next.
pub(super) fn present_pending(
    written: &PlanFile,
    output: Option<&Output>,
    missing: Option<&str>,
) -> Result<()> {
    if present(written, output)? == Format::Table {
        let demoted = written.plan.demoted().map_or("", |n| n.as_str());
        say!("");
        missing.iter().for_each(|missing| say!("{missing}"));
        say!("to execute it: quorate execute {} --confirm {demoted}", written.digest.short());
    }
    Ok(())
}

/// A plan as printed or saved by `plan --output`.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct PlanFile {
    pub(super) digest: Digest,
    pub(super) plan: Plan,
    /// Set if the plan was created on a simulated cluster, so that no plane knows it.
    #[serde(default, rename = "drawn_from", skip_serializing_if = "Option::is_none")]
    pub(super) drawn: Option<PlanSource>,
    /// What the plan would have cost when it was printed. The digest does not cover it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<Warning>,
}

/// The files and the request from which a simulated plan was created.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct PlanSource {
    pub(super) files: Files,
    pub(super) wanted: Proposal,
}

/// Prints the plan or writes it to a file. Returns the format used on standard output.
pub(super) fn present(written: &PlanFile, output: Option<&Output>) -> Result<Format> {
    let format = match output {
        Some(Output::File(path)) => {
            output::PLAN.write(path, written)?;
            say!("plan {} saved to {}", written.digest.short(), path.display());
            print_warnings(&written.warnings);
            return Ok(Format::Table);
        }
        Some(Output::Shown(format)) => *format,
        None => Format::or_default(None),
    };
    match format {
        Format::Json => output::json(written),
        Format::Table => show(&written.plan, &written.digest, &written.warnings),
    }
    Ok(format)
}

/// Reads a file written by `plan --output`, and checks the plan against its digest.
pub(super) fn read(file: &std::path::Path) -> Result<PlanFile> {
    let written: PlanFile = quorate_config::read_json(file)?;
    if written.plan.digest() != written.digest {
        return Err(eyre!("{}: the plan was modified after it was saved", file.display()));
    }
    Ok(written)
}

pub(super) fn print_new_steps(run: &RunView, told: &mut Vec<String>) {
    for step in &run.steps {
        let mut key = format!("{:?}{}{:?}", step.kind, step.node, step.state);
        // Warming shows its progress every 5 s.
        if let Some(took) = step.took.filter(|_| run.body.is_warming(step.kind, &step.node)) {
            key += &(took.as_millis() / 5_000).to_string();
        }
        if !told.contains(&key) && step.state != view::StepState::Waiting {
            told.push(key);
            let took = step.took.map_or(String::new(), |t| t.to_string());
            say!(
                "{:<10} {:<10} {:<8} {took:>9}  {}",
                run.body.step_word(step.kind, &step.node),
                step.node,
                step.state.word(),
                step.found
            );
        }
    }
}

pub(super) fn print_result(run: &RunView, view: &view::ClusterView) {
    let (epoch, primary) = (view.epoch, view.primary.as_ref());
    let outcome = run.outcome.map_or("", view::Outcome::word);
    say!("");
    for part @ (name, _, found) in &run.verification {
        say!("  {} {name:<12} {found}", quorate_model::wording::mark(part));
    }
    let rto =
        run.rto.map_or("unknown".into(), |t| format!("{}{t}", view.incidents.at_least(&run.plan)));
    let rpo = run.rpo.as_ref().map_or("unknown".into(), ToString::to_string);
    if !run.verification.is_empty() {
        say!("  confidence {} of 100 ({})", run.confidence, view::band(run.confidence));
    }
    let times = run.times.map_or(String::new(), |t| format!(" ({t})"));
    run.authority.iter().for_each(|authority| say!("  {authority}"));
    if !run.why.is_empty() && run.verification.is_empty() {
        say!("  reason: {}", output::text(&run.why));
    }
    let fenced =
        |step: &view::StepView| !step.kind.precedes_fence() && step.state == view::StepState::Done;
    let aborted = run.outcome == Some(view::Outcome::Aborted);
    if let Some(consequence) = run.unfinished_maintenance() {
        say!("{outcome}: {consequence}");
    } else if let Some(result) = run.diversion_result() {
        say!("{outcome}: {result}");
    } else if let Some(repair) = run.body.repair() {
        say!("{outcome}: {}", output::text(&repair.result()));
    } else if run.body.kind == PlanKind::Settings {
        say!("{outcome}: the settings are in effect, and the primary was not interrupted");
    } else if run.body.upgrade.is_some() && run.rto.is_none() && !aborted {
        let shown =
            primary.and_then(|primary| view.nodes.iter().find(|node| node.node == *primary));
        match shown.and_then(|node| Some((&node.node, &node.report.as_ref()?.resource.version))) {
            Some((node, version)) => say!("{outcome}: {node} is primary, on PostgreSQL {version}"),
            None => say!("{outcome}: there is no primary; check `quorate status`"),
        }
    } else if run.interrupted {
        say!(
            "{outcome} after the primary had stopped; `quorate status` shows which node takes over"
        );
    } else if aborted
        && (run.body.restore.is_some()
            || run.body.kind.is_planned()
                && (epoch, primary) == (run.body.epoch, run.body.demoted()))
        && !run.steps.iter().any(fenced)
    {
        say!("{outcome}: nothing was changed");
    } else if let Some(schedule) = &run.body.rollout {
        say!(
            "{outcome}: first stage of the {schedule}; follow it with `quorate rollout status --wait`"
        );
    } else {
        say!("{outcome}: downtime {rto}{times}; data loss: {rpo}");
    }
    quorate_model::wording::slot_problem(&run.verification)
        .inspect(|problem| say!("warning: {problem}"));
}

pub(super) fn print_warnings(warnings: &[Warning]) {
    warnings.iter().for_each(|warning| say!("warning  {}", output::text(&warning.text)));
}

/// Prints the whole plan.
pub(super) fn show(plan: &Plan, digest: &Digest, warnings: &[Warning]) {
    say!(
        "plan {}  {}  epoch {}  requested by {}",
        digest.short(),
        plan.title(),
        plan.epoch,
        plan.requested_by
    );
    say!("loss     {}", plan.overall_loss());
    for share in &plan.shares {
        say!(
            "share    {:<12} {:>4} → {:>4} of {} units",
            share.node,
            share.before,
            share.after,
            share.capacity
        );
    }
    if plan.shed > 0 {
        say!("REFUSED  {} units of load exceed the remaining capacity", plan.shed);
    }
    if let Some(conflicts) = &plan.conflicts {
        say!("write conflicts: {}. {}", conflicts.policy.word(), conflicts.may_lose);
    }
    say!("fencing  {}; time limit for the plan: {}", plan.fencing(), plan.budget);
    for text in &plan.blast_radius {
        say!("impact   {text}");
    }
    print_warnings(warnings);
    say!("rollback {}", plan.way_back);
    for transfer in &plan.transfers {
        say!("transfer {transfer}");
    }
    say!("");
    for (i, step) in plan.steps.iter().enumerate() {
        say!(
            "{}. {:<10} {:<10} {}",
            i + 1,
            plan.step_word(step.kind, &step.node),
            step.node,
            step.action
        );
        say!(
            "   check: {}; rollback: {}; time limit: {}",
            step.verification,
            step.compensation,
            step.budget
        );
    }
    say!("");
    for candidate in &plan.candidates {
        let verdict = if candidate.eligible {
            format!("rank {}", candidate.rank)
        } else {
            "not eligible".into()
        };
        let checks: Vec<String> = candidate
            .checks
            .iter()
            .map(|c| {
                if c.passed {
                    format!("{} ✓", c.name)
                } else {
                    format!("{} ✗ {}", c.name, quorate_presentation::check::found(c))
                }
            })
            .collect();
        say!("{:<12} {verdict:<12} {}", candidate.node, output::text(&checks.join("; ")));
    }
}
