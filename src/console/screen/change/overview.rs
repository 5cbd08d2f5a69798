//! What a change does and costs. The first panel has all that a signature authorises, and is laid out before
//! any other.

use quorate_model::approval::RequestView;
use quorate_model::plan::{Plan, PlanKind};
use quorate_model::state::Verdict;
use quorate_model::topology::Role;
use quorate_model::view::{ClusterView, Outcome};
use quorate_model::wording::joined;
use quorate_model::{NodeId, Span};
use quorate_presentation::phases::Stop;
use quorate_presentation::{Ink, Sentence, answers, approval, number, outlook, recovery_options};
use ratatui::text::Line;

use super::{Shown, status};
use crate::model::Model;
use crate::view::page::Panel;
use crate::view::{parts, piece, states};

const INDENT: usize = 13;

type Row = (&'static str, Sentence);

fn lines(model: &Model, rows: impl IntoIterator<Item = Row>, width: usize) -> Vec<Line<'static>> {
    let mut last = "";
    let rows = rows.into_iter().filter(|(_, text)| !text.to_string().is_empty());
    rows.flat_map(|(label, text)| {
        let label = if std::mem::replace(&mut last, label) == label { "" } else { label };
        parts::labelled(model, label, Ink::Muted, &text, INDENT, width)
    })
    .collect()
}

fn stages(model: &Model, Shown { request, run, .. }: Shown<'_>) -> Line<'static> {
    let waiting = request.filter(|request| request.missing() > 0);
    let is_forced = run.and_then(|run| run.authority.as_ref()).is_some_and(|by| by.break_glass);
    let approval = waiting
        .map_or(if is_forced { "break-glass" } else { "approval" }.into(), |one| {
            format!("approval {} of {}", one.approvals.len(), one.required)
        });
    let (here, ink, last) = match run.and_then(|run| run.outcome).map(status::appearance) {
        Some((_, ink, word)) => (3, ink, word.to_lowercase()),
        None => (if waiting.is_some() { 1 } else { 2 }, Ink::Warn, "verified".into()),
    };
    let execution = if here == 2 && run.is_none() { "ready to execute" } else { "execution" };
    let stop = |at: usize| {
        if at == here {
            Stop::Here
        } else if at < here {
            Stop::Done
        } else {
            Stop::ToCome
        }
    };
    let words = ["requested", &approval, execution, &last];
    states::track(model, &Vec::from_iter(words.into_iter().zip((0..).map(stop))), ink)
}

/// A primary and the nodes that follow it. Those of a change that has ended are not known.
fn roles(
    model: &Model,
    view: &ClusterView,
    primary: Option<&NodeId>,
    is_current: bool,
) -> Sentence {
    let data = view.nodes.iter().filter(|node| node.role != Role::Witness);
    let (failed, working): (Vec<_>, Vec<_>) =
        data.partition(|node| is_current && node.verdict == Verdict::Failed);
    let others =
        Vec::from_iter(working.iter().map(|node| &node.node).filter(|id| Some(*id) != primary));
    let others = match others.len() {
        _ if !is_current => String::new(),
        0 => " alone".into(),
        1..=3 => format!(" ─► {}", joined(others, ", ")),
        count => format!(" ─► {count} nodes"),
    };
    let head = match primary {
        Some(id) if failed.iter().any(|node| node.node == *id) => {
            Sentence::new().say(Ink::Bad, format!("✗ {id}"))
        }
        Some(id) => {
            Sentence::new().say(Ink::Strong, format!("{} {id}", model.glyphs.role(Role::Primary)))
        }
        None => return Sentence::new().say(Ink::Bad, "no primary"),
    };
    head.say(Ink::Text, others)
}

/// How long a pending plan stops writes.
pub(crate) fn expected_pause(view: &ClusterView, plan: &Plan) -> Sentence {
    pause(view, Shown { plan, request: None, run: None }).1
}

fn pause(view: &ClusterView, Shown { plan, run, .. }: Shown<'_>) -> Row {
    let simulated = view.outlook.rehearsed.as_ref().filter(|one| one.plan == plan.digest());
    let text = match (run, simulated) {
        (Some(run), _) if let Some(took) = run.rto => {
            // The target applies to the time after the approval.
            let is_late = run.times.map_or(took, |times| times.act) > view.rto;
            let target = is_late.then(|| format!(", target {}", number::span(view.rto)));
            let took = format!("{}{}", view.incidents.at_least(&run.plan), number::span(took));
            return ("Downtime", Sentence::text(took).say(Ink::Bad, target.unwrap_or_default()));
        }
        (Some(run), _) if run.outcome.is_some() => "not measured".into(),
        (_, Some(one)) if one.read_only + one.stayed > 0 => {
            return ("Pause", Sentence::new().say(Ink::Bad, one.summary()));
        }
        _ if let Some(upgrade) = &plan.upgrade => format!("≈ {}", number::span(upgrade.pause())),
        // The simulator does not restart the successor.
        _ if plan.maintenance.as_ref().is_some_and(|all| !all.lowered().is_empty()) => {
            "a restart".into()
        }
        (_, Some(one)) => format!("≈ {} (simulated)", number::span(one.outage_p50)),
        _ if plan.repair().is_some() => "none".into(),
        _ => "no estimate".into(),
    };
    ("Pause", Sentence::text(text))
}

fn signers(model: &Model, Shown { plan, request, run }: Shown<'_>) -> [Row; 2] {
    let authority = run.and_then(|run| run.authority.as_ref());
    let requester = request.and_then(|one| one.requested_by.as_deref());
    let requester =
        requester.or(authority.map(|one| &*one.requested_by)).unwrap_or(&plan.requested_by);
    let reason = request.map(|one| &one.reason).filter(|reason| **reason != plan.reason);
    let reason = joined(reason.into_iter().chain([&plan.reason]), "; ");
    // The same words as on the auditor's screen.
    let requested = match plan.is_by_policy() {
        true if requester == plan.requested_by => ("Proposed", format!("by {requester}: {reason}")),
        true => {
            ("Proposed", format!("by {}, requested by {requester}: {reason}", plan.requested_by))
        }
        false => ("Requested", format!("by {requester}: {reason}")),
    };
    let signed = match (request.filter(|one| one.required > 0), authority) {
        (Some(request), _) => {
            let given = request
                .approvals
                .iter()
                .map(|one| (Ink::Good, format!("✓ {} ({}) ", one.by, one.text)));
            let names = request
                .eligible
                .iter()
                .map(|name| if *name == model.door().who { "you" } else { name });
            let missing = (request.missing() > 0).then(|| {
                (Ink::Warn, format!("{} {}", model.glyphs.vote(false), joined(names, " or ")))
            });
            given.chain(missing).fold(Sentence::new(), |all, (ink, text)| all.say(ink, text))
        }
        (_, Some(authority)) => {
            let given = authority.approved_by.iter().map(|name| format!("✓ {name}, "));
            Sentence::text(format!(
                "{}executed by {}",
                String::from_iter(given),
                authority.executed_by
            ))
            .say(Ink::Bad, if authority.break_glass { " (break-glass)" } else { "" })
        }
        _ => Sentence::text("no approval required"),
    };
    [(requested.0, Sentence::text(requested.1)), ("Signed", signed)]
}

/// What the plan allows or changes beyond the roles.
fn terms(plan: &Plan) -> Vec<Row> {
    let directed = plan.blast_radius.iter().filter(|_| plan.directed).cloned();
    let mut rows = Vec::from_iter(
        approval::effects(plan)
            .into_iter()
            .chain(directed)
            .map(|line| ("Changes", Sentence::text(line))),
    );
    rows.extend(
        (plan.risks_unknown_loss() || plan.max_loss_bytes > 0)
            .then(|| ("Tolerated", approval::tolerated(plan))),
    );
    rows.extend(plan.transfers.iter().map(|one| ("Transfer", Sentence::new().say(Ink::Warn, one))));
    rows.extend((plan.shed > 0).then(|| {
        ("Refused", Sentence::new().say(Ink::Bad, format!("{} units of load", plan.shed)))
    }));
    rows
}

/// The writes that a proof leaves out. Those that every proof leaves out take one plain line.
fn not_counted(excluded: &[String]) -> Vec<Row> {
    let (others, usual) = recovery_options::excluded(excluded);
    let others = others.into_iter().map(|text| Sentence::new().say(Ink::Warn, text));
    let usual = Sentence::text(usual);
    others.chain([usual]).map(|text| ("Not counted", text)).collect()
}

pub(super) fn panel(
    model: &Model,
    view: &ClusterView,
    shown: Shown<'_>,
    width: usize,
) -> Panel<'static> {
    let Shown { plan, request, run } = shown;
    let ended = run.and_then(|run| run.ended);
    let loss = run
        .and_then(|run| run.rpo.clone())
        .or_else(|| ended.is_none().then(|| plan.overall_loss()));
    let cost = [
        ("Data loss", loss.as_ref().map_or(Sentence::text("not measured"), recovery_options::loss)),
        pause(view, shown),
    ];
    let mut all = vec![stages(model, shown)];
    let is_done = matches!(
        run.and_then(|run| run.outcome),
        None | Some(Outcome::Verified | Outcome::Unproved | Outcome::NotRouted)
    );
    let change = [
        (
            if run.is_some() { "Before" } else { "Now" },
            // The node that resumes is no primary until then.
            roles(
                model,
                view,
                plan.demoted().filter(|_| plan.kind != PlanKind::Resume),
                ended.is_none(),
            ),
        ),
        (
            if is_done { "After" } else { "Planned" },
            roles(model, view, Some(&plan.to.node), ended.is_none()),
        ),
    ];
    let change = change
        .into_iter()
        .filter(|_| !plan.kind.keeps_primary() && plan.upgrade.is_none() && plan.shares.is_empty());
    let [change, cost] = [lines(model, change, width), lines(model, cost, width)];
    let [left, right] =
        [&change, &cost].map(|half| half.iter().map(Line::width).max().unwrap_or(0));
    if change.len() == cost.len() && left + right + 2 <= width {
        all.extend(change.into_iter().zip(cost).map(|(mut line, cost)| {
            line.push_span(piece(model, Ink::Text, " ".repeat(left + 1 - line.width())));
            line.extend(cost.spans);
            line
        }));
    } else {
        all.extend(change.into_iter().chain(cost));
    }
    let excluded = not_counted(loss.as_ref().map_or(&[], |loss| loss.excluded()));
    let mut rows =
        Vec::from_iter(terms(plan).into_iter().chain(excluded).chain(signers(model, shown)));
    rows.extend(
        recovery_options::instead(view, plan)
            .filter(|_| run.is_none())
            .map(|text| ("Instead", text)),
    );
    rows.extend(
        request
            .filter(|one| has_news(one))
            .into_iter()
            .flat_map(approval::changes)
            .map(|text| ("Since then", text)),
    );
    all.extend(lines(model, rows, width));
    let warnings = view.warnings(&plan.digest()).iter();
    let warnings =
        warnings.map(|warning| ("Warning", Sentence::new().say(Ink::Warn, &warning.text)));
    all.extend(lines(model, warnings, width));
    let expires = request
        .map(|one| view.made.until(one.expires))
        .or(view.phase.deadline.filter(|_| run.is_none()));
    let fact = match (ended, expires) {
        (Some(at), _) => format!("ended {}", model.clock(at)),
        (_, Some(left)) => {
            format!("expires in {}", number::lasting(Span(left.0.saturating_sub(model.since().0))))
        }
        _ => format!("epoch {}", plan.epoch),
    };
    let title = answers::sentence(view, &quorate_presentation::next_step::title(plan));
    let rows = all.len();
    Panel::lines("request", quorate_model::text::visible(&title), all)
        .fact(Ink::Muted, fact)
        .least(rows)
        .before(rows)
}

/// The evidence: beforehand the impact and the candidates, and afterwards the verification.
pub(super) fn details(
    model: &Model,
    view: &ClusterView,
    Shown { plan, request, run }: Shown<'_>,
    width: usize,
) -> Panel<'static> {
    if let Some(run) = run.filter(|run| !run.verification.is_empty() && plan.repair().is_none()) {
        let mut checks = run.verification.clone();
        checks.sort_by_key(|(_, has_passed, _)| *has_passed);
        let fence = run.fence.map(|fence| ("Fence", Sentence::text(fence.describe())));
        let loss =
            run.rpo.as_ref().map(|loss| ("Loss basis", Sentence::text(loss.reason().to_string())));
        let all = [
            parts::proofs(model, &checks, width),
            lines(model, fence.into_iter().chain(loss), width),
        ]
        .concat();
        let passed = checks.iter().filter(|(_, has_passed, _)| *has_passed).count();
        let fact = format!("{passed} of {} checks pass", checks.len());
        return Panel::lines("details", "VERIFICATION", all)
            .fact(Ink::Muted, fact)
            .least(8)
            .before(2);
    }
    let stated = approval::effects(plan);
    let impact = plan.blast_radius.iter().filter(|line| !plan.directed && !stated.contains(line));
    let mut rows = Vec::from_iter(impact.map(|line| ("Impact", Sentence::text(line))));
    rows.extend([
        ("Way back", Sentence::text(&plan.way_back)),
        ("Loss basis", Sentence::text(plan.overall_loss().reason().to_string())),
        ("Fence", Sentence::text(plan.fencing())),
    ]);
    rows.extend(
        view.outlook
            .rehearsed
            .iter()
            .filter(|_| run.is_none())
            .map(|one| ("Simulation", outlook::rehearsed(one))),
    );
    let drift = request.filter(|one| !has_news(one) && !one.changes.is_empty());
    rows.extend(drift.into_iter().flat_map(approval::changes).map(|text| ("Since then", text)));
    let mut all = lines(model, rows, width);
    all.extend(
        plan.constraints
            .iter()
            .filter(|one| !one.passed)
            .flat_map(|one| parts::check(model, one, width)),
    );
    all.extend(plan.candidates.iter().flat_map(|one| parts::candidate(model, one, width)));
    Panel::lines("details", "IMPACT AND CANDIDATES", all).least(6).before(2)
}

/// Whether something that bears on the decision has happened since the request.
fn has_news(request: &RequestView) -> bool {
    request.blocked.is_some()
        || request.replaces.is_some()
        || request.changes.iter().any(|change| !change.passes)
}
