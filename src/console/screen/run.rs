//! The Run screen, for the current or last run: each step's duration against its budget, its
//! result, and the final verification.

use ratatui::text::Line;

use super::Component;
use crate::console::input::command::Action;
use crate::console::model::Model;
use crate::console::view;
use crate::console::view::page::{Page, Panel, left, right};
use crate::console::view::{parts, piece};
use crate::model::view::{ClusterView, Maker, Outcome, RunView, StepState, StepView};
use crate::model::{Digest, Span};
use crate::presentation::headline::Mark;
use crate::presentation::{Gauge, Ink, Said, headline, number, recovery_options};

/// Events up to this many milliseconds before a run are shown with it.
const LEAD_UP_MS: i64 = 30_000;

pub(super) struct RunScreen;

impl Component for RunScreen {
    fn name(&self) -> &'static str {
        "run"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Run)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, side) = view::widths(model);
        let Some(run) = model.run() else {
            let (title, words) = match model.awaited(&view.cluster) {
            Some(plan) => ("SUBMITTED", not_seen(plan)),
            None => (
                "NO RUN",
                "No run yet. A run starts when a plan is executed, or when the policy fails over \
                 automatically."
                    .to_owned(),
            ),
        };
            let lines = parts::said(model, &Said::text(words), 1, width);
            let mut page = Page::new(vec![Panel::lines("steps", title, lines)]);
            page.keys = vec![Action::Plan, Action::Cluster, Action::Audit, Action::Back];
            return page;
        };
        let at = run.steps.iter().position(|s| s.state != StepState::Done && run.outcome.is_none());
        let rows = &run.steps;
        let since = if run.outcome.is_none() { model.since() } else { Span::ZERO };
        let name = rows
            .iter()
            .map(|s| unicode_width::UnicodeWidthStr::width(s.node.as_str()))
            .max()
            .unwrap_or(8)
            .clamp(8, width.saturating_sub(60).clamp(8, 60));
        let kind = rows.iter().map(|s| s.kind.word().len()).fold(8, usize::max);
        let head = format!(
            "   {:<kind$} {} {:<8} {:>9} {:>9} OF BUDGET",
            "STEP",
            left("NODE", name),
            "STATE",
            "TOOK",
            "BUDGET"
        );
        let steps = Panel::table(
            "steps",
            "STEPS",
            rows.len(),
            |i| i.to_string(),
            |key| key.parse().ok(),
            move |i| row(model, &rows[i], kind, name, since),
        )
        .head(Line::from(piece(model, Ink::Muted, head)))
        .first(at.or(Some(rows.len().saturating_sub(1))))
        .fact(
            Ink::Muted,
            format!("{} of {}", number::span(run.age + since), number::span(run.body.budget)),
        )
        .least(rows.len() + 1)
        .before(rows.len() + 1);
        let mut panels = vec![steps];
        // A run that did not succeed needs an operator.
        let ended_badly = matches!(
            run.outcome,
            Some(Outcome::Aborted | Outcome::Unproved | Outcome::Unknown | Outcome::NotRouted)
        );
        let options = if ended_badly && recovery_options::anything(view) {
            recovery_options::ways(view, &model.door().plane)
        } else {
            vec![]
        };
        if !options.is_empty() {
            panels.push(view::recovery_options::options_panel(model, &options, width));
        }
        let chosen = model
            .chosen("steps")
            .and_then(|k| k.parse().ok())
            .or(at)
            .unwrap_or(rows.len().saturating_sub(1));
        if let Some(step) = rows.get(chosen) {
            let sentence = Said::text(step.action.clone());
            let mut lines = parts::said(model, &sentence, 1, width);
            if !step.found.is_empty() {
                let found = Said::from_words(&step.found, Ink::Text);
                lines.extend(parts::labelled(model, "result", Ink::Muted, &found, 13, width));
            }
            panels.push(
                Panel::lines("evidence", format!("STEP {}", step.kind.word()), lines).least(2),
            );
        }
        panels.push(proofs(model, run, width));
        panels.push(view::node_table::panel(model, view, width).before(1));
        panels.extend(view::chart::lag(model, view, model.chosen("nodes"), width));
        // The events of the run, and those that led to it.
        let until = run.ended.unwrap_or(view.made).0;
        let began = until - i64::try_from(run.age.as_millis()).unwrap_or(i64::MAX) - LEAD_UP_MS;
        let its_time = began..=run.ended.map_or(i64::MAX, |ended| ended.0);
        let of_run = view.records.iter().rev().filter(|r| its_time.contains(&r.record.wall.0));
        let (lines, marks) = parts::facts(model, of_run, false, 60, width);
        panels.push(
            Panel::marked("facts", "EVENTS", lines, marks)
                .first(None)
                .fact(Ink::Muted, "newest first")
                .least(2),
        );
        let mut page = Page::new(panels);
        page.keys = vec![Action::ReadAll, Action::NextPanel, Action::Cluster, Action::Audit];

        page.detail = options.into_iter().map(|w| w.what).collect();
        page.foot = if run.outcome.is_none() {
            Said::new().say(Ink::Muted, "the run continues without this console or the plane")
        } else {
            super::cluster::view_age(model, view)
        };
        if let Some(width) = side {
            page.side = vec![
                Panel::lines("move", "ROLE CHANGE DURATION", clock(model, view, run, width))
                    .least(9),
                Panel::lines("plan", "PLAN", the_plan(model, run, width)).least(4),
            ];
        }
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let Some(run) = model.run() else {
            let mut lines = headline::of(view, model.since());
            if let Some(plan) = model.awaited(&view.cluster) {
                let sentence = Said::text(not_seen(plan));
                lines.insert(
                    0,
                    headline::Line::badge(Mark::Unknown, Ink::Unknown, "UNKNOWN", sentence),
                );
            }
            lines.truncate(3);
            return lines;
        };
        let what = match run.body.maintenance {
            Some(_) => run.body.title(),
            None => format!("{} {}", run.body.kind.word(), run.body.nodes(model.glyphs.to())),
        };
        let Some(outcome) = run.outcome else {
            let at = run.steps.iter().position(|s| s.state != StepState::Done);
            let mut first = Said::new().say(Ink::Text, what);
            if let Some(at) = at {
                first = first.then(0, ": ").say(
                    Ink::Text,
                    format!(
                        "step {} of {}, {}",
                        at + 1,
                        run.steps.len(),
                        run.steps[at].kind.word()
                    ),
                );
            }
            if view.source != Maker::Plane {
                let sentence = Said::text(
                    "progress unknown: no plane is reachable; the agents continue \
                                   the run",
                );
                let last = Said::text("last reported by a plane: ").and(0, "", first);
                return vec![
                    headline::Line::badge(Mark::Unknown, Ink::Unknown, "UNKNOWN", sentence),
                    headline::Line::quiet("last seen", last),
                    headline::Line::quiet("next", headline::next(view, model.since())),
                ];
            }
            first = first.then(1, ", ").say(Ink::Muted, "continues automatically");
            return vec![
                headline::Line::badge(Mark::Running, Ink::Warn, "RUNNING", first),
                headline::Line::quiet("next", headline::next(view, model.since())),
                headline::cost(view, model.since()),
            ];
        };
        let (mark, ink, word) = match outcome {
            Outcome::Verified => (Mark::Holds, Ink::Good, "VERIFIED"),
            Outcome::Unproved => (Mark::Degraded, Ink::Warn, "UNPROVED"),
            Outcome::NotRouted => (Mark::Critical, Ink::Bad, "UNROUTED"),
            Outcome::Aborted => (Mark::Critical, Ink::Bad, "ABORTED"),
            Outcome::RolledBack => (Mark::Degraded, Ink::Warn, "REVERTED"),
            Outcome::Unknown => (Mark::Unknown, Ink::Unknown, "UNKNOWN"),
        };
        let sentence = match outcome {
            _ if let Some(result) = run.diversion_result() => Said::text(result)
                .then(1, if run.why.is_empty() { "" } else { ": " })
                .say(Ink::Text, &run.why),
            _ if let Some(consequence) = run.unfinished_maintenance() => {
                Said::text(format!("{}; {consequence}", run.why))
            }
            Outcome::Verified
                if let Some(problem) = crate::model::words::slot_problem(&run.verification) =>
            {
                Said::text(format!("{} is primary; ", run.body.to.node)).say(Ink::Warn, problem)
            }
            Outcome::Verified => Said::new().say(Ink::Strong, run.body.to.node.as_str()).say(
                Ink::Text,
                match view.simulated {
                    true => " is primary of a simulated database",
                    false => " is primary; a test write was read back",
                },
            ),
            Outcome::Unproved => {
                Said::text("the primary changed, but verification is incomplete: see below")
            }
            Outcome::NotRouted => Said::text(format!(
                "promoted, not routed: clients may not reach {}",
                run.body.to.node
            )),
            Outcome::Aborted if run.interrupted => Said::text(&run.why),
            Outcome::Aborted if run.why.is_empty() => Said::text("the primary did not change"),
            Outcome::Aborted => {
                Said::text("the primary did not change").then(0, ": ").say(Ink::Text, &run.why)
            }
            Outcome::RolledBack => {
                let from = run.body.demoted().map_or("no node", |n| n.as_str());
                Said::text(format!("rolled back: {from} is primary again"))
            }
            Outcome::Unknown => Said::text("outcome unknown: an operator must investigate"),
        };
        let sentence = sentence.then(1, " · ").say(Ink::Muted, what);
        let mut cost = Said::new();
        if let Some(rto) = run.rto {
            let (limit, least) = (number::span(view.rto), view.incidents.at_least(&run.plan));
            // The policy's target applies to the time after approval, not to the wait for it.
            let read = run.times.filter(|t| t.decide > Span::secs(1));
            let words = read.map_or(
                format!("downtime {least}{} (target {limit})", number::span(rto)),
                |t| {
                    let [all, act] = [rto, t.act].map(number::span);
                    let over =
                        if t.act > view.rto { format!(", target {limit}") } else { String::new() };
                    format!("downtime {least}{all} (run {act}{over})")
                },
            );
            cost = cost.say(Ink::Text, words);
        }
        if let Some(loss) = &run.rpo {
            cost = cost.then(0, " · loss ").and(0, "", recovery_options::loss(loss));
        }
        if let Some(fence) = run.fence {
            cost = cost.then(1, " · ").say(Ink::Text, format!("fence: {}", fence.words()));
        }
        if cost.is_empty() {
            cost = Said::new().say(Ink::Unknown, "downtime and data loss were not measured");
        }
        vec![
            headline::Line::badge(mark, ink, word, sentence),
            headline::Line::quiet("measured", cost),
            headline::Line::quiet("next", headline::next(view, model.since())),
        ]
    }

    fn path(&self, _: &Model, view: &ClusterView) -> Vec<String> {
        super::in_cluster(
            view,
            &format!("run {}", view.run.as_ref().map_or("", |run| run.plan.short())),
        )
    }
}

fn not_seen(plan: &Digest) -> String {
    format!("plan {} was submitted but no run is reported yet: it may have started", plan.short())
}

fn row(model: &Model, step: &StepView, kind: usize, name: usize, since: Span) -> Line<'static> {
    let (mark, ink) = model.glyphs.step(step.state);
    let running = step.state == StepState::Running;
    let took = step.took.map(|t| if running { t + since } else { t });
    let over = took.is_some_and(|t| t > step.budget);
    let time_ink = if over { Ink::Bad } else { Ink::Text };
    let mut pieces = vec![
        piece(model, ink, format!(" {mark} {:<kind$} ", step.kind.word())),
        piece(
            model,
            if running { Ink::Strong } else { Ink::Text },
            format!("{} ", left(step.node.as_str(), name)),
        ),
        piece(model, ink, format!("{:<8} ", step.state.word())),
        piece(model, time_ink, right(&took.map_or(String::new(), number::span), 9)),
        piece(model, Ink::Muted, format!(" {} ", right(&number::span(step.budget), 9))),
    ];
    let used = Gauge::of(took.unwrap_or_default().0, step.budget.0, 12);
    pieces.extend(parts::gauge(model, if over { Ink::Bad } else { ink }, used));
    Line::from(pieces)
}

fn proofs(model: &Model, run: &RunView, width: usize) -> Panel<'static> {
    let mut lines = vec![];
    lines.extend(parts::proofs(model, &run.verification, width));
    if let Some(fence) = run.fence {
        lines.extend(parts::labelled(
            model,
            "fence",
            Ink::Muted,
            &Said::text(fence.words()),
            17,
            width,
        ));
    }
    let assessment = run.rpo.as_ref();
    match assessment {
        Some(assessment) => lines.extend(super::plan::loss(model, assessment, width)),
        None => {
            let mut expected = super::plan::loss(model, &run.body.overall_loss(), width);
            if let Some(first) = expected.first_mut() {
                first.spans[0] = piece(model, Ink::Muted, left(" expected", 13));
            }
            lines.extend(expected);
        }
    }
    if let Some(rto) = run.rto {
        let sentence =
            Said::text(match model.view().map_or("", |view| view.incidents.at_least(&run.plan)) {
                "" => format!(
                    "{} from last contact with the old primary to verification of the new one",
                    number::span(rto)
                ),
                least => {
                    format!("{least}{}: it began while no plane was watching", number::span(rto))
                }
            });
        lines.extend(parts::labelled(model, "DOWNTIME", Ink::Strong, &sentence, 13, width));
    }
    if run.verification.is_empty() {
        let sentence = Said::new().say(Ink::Muted, "pending: commit a test write and read it back");
        let waits = model.glyphs.step(StepState::Waiting).0;
        if run.outcome.is_none() {
            lines.extend(parts::labelled(model, waits, Ink::Muted, &sentence, 3, width));
        }
    }
    let needed = lines.len().min(8);
    let panel = Panel::lines("proofs", "VERIFICATION", lines).least(needed);
    if run.verification.is_empty() {
        panel.fact(Ink::Muted, "must pass before the run completes")
    } else {
        let band = crate::model::view::band(run.confidence);
        panel.fact(
            Ink::Muted,
            format!("confidence {} of 100, {}", run.confidence, band.replace('_', " ")),
        )
    }
}

/// The duration of the role change in large digits, readable from a distance.
fn clock(model: &Model, view: &ClusterView, run: &RunView, width: usize) -> Vec<Line<'static>> {
    let lasts = || match run.outcome {
        None => headline::lasts(view, run, model.since()).1,
        Some(_) => run.age,
    };
    let time = run.rto.unwrap_or_else(lasts);
    let text = number::countdown(time).replace('\u{a0}', " ").trim().to_owned();
    let mut lines = big(model, &text, width);
    lines.push(Line::default());
    // The policy's target applies to the execution, not to the wait for approval.
    let judged = run.times.map_or(time, |t| t.act);
    let used =
        Gauge::of(judged.0, view.rto.0, u16::try_from(width.saturating_sub(16)).unwrap_or(8));
    let ink = if judged > view.rto { Ink::Bad } else { Ink::Text };
    let mut pieces = vec![piece(model, Ink::Text, " ")];
    pieces.extend(parts::gauge(model, ink, used));
    pieces.push(piece(model, ink, format!(" of {}", number::span(view.rto))));
    lines.push(Line::from(pieces));
    lines
}

fn big(model: &Model, text: &str, width: usize) -> Vec<Line<'static>> {
    use ratatui::widgets::Widget as _;
    let (size, cells) = if text.len() * 8 <= width {
        (tui_big_text::PixelSize::HalfHeight, 8)
    } else {
        (tui_big_text::PixelSize::Quadrant, 4)
    };
    let widget = tui_big_text::BigText::builder()
        .pixel_size(size)
        .lines(vec![text.to_owned().into()])
        .build();
    let mut buffer = ratatui::buffer::Buffer::empty(ratatui::layout::Rect::new(
        0,
        0,
        u16::try_from(width.min(text.len() * cells)).unwrap_or(40),
        4,
    ));
    if model.glyphs == view::Glyphs::Ascii {
        return vec![Line::from(piece(model, Ink::Strong, format!(" {text}")))];
    }
    widget.render(buffer.area, &mut buffer);
    (0..buffer.area.height)
        .map(|y| {
            let row: String = (0..buffer.area.width).map(|x| buffer[(x, y)].symbol()).collect();
            Line::from(piece(model, Ink::Strong, format!(" {}", row.trim_end())))
        })
        .collect()
}

fn the_plan(model: &Model, run: &RunView, width: usize) -> Vec<Line<'static>> {
    let mut lines = vec![];
    let mut say = |label: &str, words: String| {
        lines.extend(parts::labelled(model, label, Ink::Muted, &Said::text(words), 13, width));
    };
    say("plan", run.plan.short().to_owned());
    match &run.authority {
        Some(authority) => {
            say("by", authority.to_string());
            say("reason", authority.reason.clone());
        }
        None => say("requester", run.body.requested_by.clone()),
    }
    say("cause", run.body.reason.clone());
    say("rollback", run.body.way_back.clone());
    lines
}
