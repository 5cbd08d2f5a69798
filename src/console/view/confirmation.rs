//! The confirmation dialog: the old and new primary, the effect on writes, data and clients, the state that the
//! confirmation is valid for, and one input field. No other dialog has a thick border.

use quorate_model::ability::NO_RETURN;
use quorate_model::loss::LossAssessment;
use quorate_model::maintenance::Task;
use quorate_model::plan::{Plan, PlanKind};
use quorate_model::view::ClusterView;
use quorate_model::wording::joined;
use quorate_presentation::{Ink, Sentence, costs, number, recovery_options};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span as Text};
use unicode_width::UnicodeWidthStr as _;

use super::glyph::Border;
use super::{overlay, parts, piece};
use crate::input::confirm::{Confirm, Field};
use crate::model::Model;
use crate::theme::Role;

/// A plan is signed with its impacts as sentences. These end the routine ones, apart from the target's name.
const USUAL_IMPACTS: [&str; 3] = ["connect to", "reconnects to", "reads there continue"];

pub(crate) fn draw(model: &Model, frame: &mut Frame<'_>, area: Rect, confirm: &Confirm) {
    let environment = model.view().map_or(String::new(), |v| v.environment.clone());
    let name = model.view().map_or(String::new(), |v| v.name.clone());
    let width = usize::from(area.width.min(78)).saturating_sub(4);
    let mut lines = what(model, confirm, width);
    let armed = armed(model, confirm, width);
    let field = field(model, confirm, width);
    let available = usize::from(area.height).saturating_sub(2);
    // The field and the VALID FOR row are always shown. The description is cut if necessary, and
    // then the plan cannot be confirmed.
    let below = field.len() + armed.len() + 1;
    if lines.len() + warnings(model, confirm, width, usize::MAX).len() + below > available {
        lines.retain(|l| l.width() > 0);
        lines.truncate(available.saturating_sub(below));
    }
    // Warnings get the space that is left, so that they never keep a plan from being confirmed.
    let spare = available.saturating_sub(below + lines.len());
    let end = lines.iter().rposition(|line| line.width() > 0).map_or(0, |last| last + 1);
    lines.splice(end..end, warnings(model, confirm, width, spare));
    lines.extend(field);
    let title = title(confirm, &environment, &name);
    let (border, role) = if confirm.broken.is_some() {
        (Border::Light, Role::Line)
    } else {
        (Border::Thick, Role::BadBadge)
    };
    let height = u16::try_from(lines.len() + armed.len() + 1).unwrap_or(u16::MAX);
    let inside = overlay::window(model, frame, area, (78, height), &title, border, role);
    let buffer = frame.buffer_mut();
    let at = |y: usize| Rect {
        y: inside.y + u16::try_from(y).unwrap_or(0).min(inside.height.saturating_sub(1)),
        height: 1,
        ..inside
    };
    use ratatui::widgets::Widget as _;
    let first = lines.len();
    for (y, line) in lines.into_iter().enumerate() {
        line.render(at(y), buffer);
    }
    let rule = model.glyphs.rest().repeat(usize::from(inside.width).saturating_sub(2));
    Line::from(piece(model, Ink::Muted, format!(" {rule}"))).render(at(first), buffer);
    Line::from(piece(model, Ink::Strong, " VALID FOR "))
        .render(Rect { x: inside.x + 2, width: 12, ..at(first) }, buffer);
    for (y, line) in armed.into_iter().enumerate() {
        line.render(at(first + 1 + y), buffer);
    }
}

/// How many lines of the dialog do not fit in `area`.
pub(crate) fn missing(model: &Model, area: Rect, confirm: &Confirm) -> usize {
    let width = usize::from(area.width.min(78)).saturating_sub(4);
    let words = what(model, confirm, width).iter().filter(|l| l.width() > 0).count();
    let below = field(model, confirm, width).len() + armed(model, confirm, width).len() + 1;
    (words + below).saturating_sub(usize::from(area.height).saturating_sub(2))
}

fn title(confirm: &Confirm, environment: &str, name: &str) -> String {
    let what = match confirm.plan.kind {
        _ if let Some(repair) = confirm.plan.repair() => {
            return format!("{environment} · THIS CHANGES {} OF {name} FOR GOOD", repair.node);
        }
        PlanKind::Settings => "SETTINGS",
        PlanKind::Diversion => "ROUTES",
        _ => "PRIMARY",
    };
    format!("{environment} · THIS CHANGES THE {what} OF {name}")
}

fn what(model: &Model, confirm: &Confirm, width: usize) -> Vec<Line<'static>> {
    let plan = &confirm.plan;
    let mut lines = vec![Line::default()];
    // Repeat the cluster name if it does not fit in the title.
    let long = model.view().filter(|v| title(confirm, &v.environment, &v.name).width() + 4 > width);
    if let Some(view) = long {
        let name = Sentence::new().say(Ink::Strong, view.name.clone());
        lines.extend(parts::labelled(model, " cluster", Ink::Muted, &name, 13, width));
    }
    let demoted = Sentence::new().say(Ink::Strong, confirm.demoted().as_str());
    let moves = if plan.restore.is_some() {
        Sentence::new().say(Ink::Bad, format!("{}: a new cluster replaces this one", plan.title()))
    } else if plan.upgrade.is_some() {
        demoted.say(Ink::Text, format!(" stops for the {}", plan.title()))
    } else if !plan.shares.is_empty() {
        demoted.say(Ink::Text, " hands traffic to ").say(Ink::Strong, plan.to.node.as_str())
    } else if plan.kind.keeps_primary() {
        demoted.say(Ink::Text, " stays primary")
    } else if plan.kind == PlanKind::Resume {
        demoted.say(Ink::Text, " resumes as primary")
    } else {
        demoted
            .say(Ink::Text, format!(" is demoted {} ", model.glyphs.to()))
            .say(Ink::Strong, plan.to.node.as_str())
            .say(Ink::Text, " becomes primary")
    };
    lines.extend(parts::reported(model, &moves, 2, width));
    lines.push(Line::default());
    let row = |label, text: &Sentence| parts::labelled(model, label, Ink::Strong, text, 13, width);
    let (blocked, impacts): (Vec<_>, Vec<_>) =
        plan.blast_radius.iter().partition(|line| line.starts_with(NO_RETURN));
    lines
        .extend(model.view().iter().flat_map(|view| row(" WRITES", &writes(view, plan, &blocked))));
    let expected = plan.overall_loss();
    let mut loss = Sentence::text("loss: ").and(0, "", recovery_options::loss(&expected));
    // The Change screen has the proof that nothing is lost.
    if !expected.reason().is_empty() && !matches!(expected, LossAssessment::None { .. }) {
        loss = loss.then(1, ": ").say(Ink::Text, expected.reason());
    }
    lines.extend(row(" DATA", &loss));
    lines.extend(model.view().iter().flat_map(|view| row(" CLIENTS", &clients(view, plan))));
    let (others, usual) = recovery_options::excluded(expected.excluded());
    let usual = Some(usual).filter(|usual| !usual.is_empty()).map(Sentence::text);
    for text in others.into_iter().map(|text| Sentence::new().say(Ink::Warn, text)).chain(usual) {
        lines.extend(parts::labelled(model, " except", Ink::Muted, &text, 13, width));
    }
    if let Some(sentence) = model.view().and_then(|view| recovery_options::instead(view, plan)) {
        lines.extend(parts::labelled(model, " instead", Ink::Good, &sentence, 13, width));
    }
    // The three lines already say what every change of primary does to its clients and standbys.
    let is_usual = |line: &str| {
        plan.kind.is_role_change()
            && USUAL_IMPACTS.iter().any(|ending| {
                line.trim_end_matches(plan.to.node.as_str()).trim_end().ends_with(ending)
            })
    };
    for (i, words) in impacts.into_iter().filter(|line| !is_usual(line)).enumerate() {
        let label = if i == 0 { " impact" } else { "" };
        let sentence = Sentence::text(words.clone());
        lines.extend(parts::labelled(model, label, Ink::Muted, &sentence, 13, width));
    }
    if !plan.way_back.is_empty() {
        let sentence = Sentence::text(plan.way_back.clone());
        lines.extend(parts::labelled(model, " rollback", Ink::Muted, &sentence, 13, width));
    }
    lines.push(Line::default());
    lines
}

/// `blocked` has the plan's own statement that writes will not return.
fn writes(view: &ClusterView, plan: &Plan, blocked: &[&String]) -> Sentence {
    if let Some(words) = blocked.first() {
        return Sentence::new().say(Ink::Bad, words.trim_start_matches("writes "));
    }
    let pause = if view.primary.is_some() { "pause: " } else { "return after: " };
    Sentence::text(pause).and(0, "", crate::screen::change::expected_pause(view, plan))
}

/// Who is disconnected.
fn clients(view: &ClusterView, plan: &Plan) -> Sentence {
    let warnings = view.warnings(&plan.digest());
    let of_routes =
        warnings.iter().filter(|one| one.topic == costs::CLIENTS).map(|one| one.text.clone());
    let rebuilt = plan.repair().filter(|it| it.task == Task::Rebuild).map(|it| &it.node);
    let restarts = plan.maintenance.iter().flat_map(|wanted| &wanted.restarts).chain(rebuilt);
    let stopped = match plan.kind {
        PlanKind::Settings => joined(restarts, ", "),
        PlanKind::Diversion => {
            return Sentence::text("the poolers' clients go to the other cluster");
        }
        PlanKind::Restore | PlanKind::Upgrade => {
            return Sentence::text("those of every node are disconnected");
        }
        _ if !plan.shares.is_empty() => return Sentence::text("some of them move to another node"),
        _ => view.primary.as_ref().map(ToString::to_string).unwrap_or_default(),
    };
    let direct = (!stopped.is_empty())
        .then(|| format!("those that connect directly to {stopped} are disconnected"));
    match joined(of_routes.chain(direct), "; ") {
        none if none.is_empty() && plan.kind.keeps_primary() => {
            Sentence::text("none is disconnected")
        }
        none if none.is_empty() => Sentence::text("they have to connect to the new primary"),
        all => Sentence::text(all),
    }
}

/// The warnings in at most `height` lines: all of them, or else a summary.
fn warnings(model: &Model, confirm: &Confirm, width: usize, height: usize) -> Vec<Line<'static>> {
    let all = model.view().map_or(&[][..], |view| view.warnings(confirm.digest()));
    let all = &Vec::from_iter(all.iter().filter(|one| one.topic != costs::CLIENTS).cloned());
    let row = |label, text: String| {
        parts::labelled(model, label, Ink::Warn, &Sentence::new().say(Ink::Warn, text), 13, width)
    };
    let labels = std::iter::once(" warning").chain(std::iter::repeat(""));
    let mut lines =
        Vec::from_iter(labels.zip(all).flat_map(|(label, one)| row(label, one.text.clone())));
    if lines.len() > height {
        lines = row(" warning", format!("{}; see the Change screen", costs::summary(all)));
        lines.truncate(height);
    }
    lines
}

fn field(model: &Model, confirm: &Confirm, width: usize) -> Vec<Line<'static>> {
    if let Some(broken) = &confirm.broken {
        let sentence = Sentence::new()
            .say(Ink::Bad, format!("No longer valid: {}.", broken.why))
            .say(Ink::Text, " Nothing was done. Press Esc and review the plan.");
        return parts::reported(model, &sentence, 2, width);
    }
    let (prompt, label) = match confirm.field {
        Field::Reason => (Sentence::text("Type your reason, for the audit log:"), " reason "),
        Field::Loss => (
            Sentence::text("Data loss is ")
                .say(Ink::Bad, "unknown")
                .say(Ink::Text, ". Type that word to accept it, then the node name:"),
            " loss ",
        ),
        Field::Name if confirm.plan.repair().is_some() => (
            Sentence::text("Type the name of the node that is ")
                .say(Ink::Strong, "changed")
                .say(Ink::Text, ":"),
            " node ",
        ),
        Field::Name if !confirm.plan.kind.is_role_change() => (
            Sentence::text("Type the name of the ").say(Ink::Strong, "primary").say(Ink::Text, ":"),
            " primary ",
        ),
        Field::Name if confirm.plan.kind == PlanKind::Resume => (
            Sentence::text("Type the name of the node that ")
                .say(Ink::Strong, "resumes")
                .say(Ink::Text, " as primary:"),
            " resume ",
        ),
        Field::Name if !confirm.plan.shares.is_empty() => (
            Sentence::text("Type the name of the node that ")
                .say(Ink::Strong, "loses traffic")
                .say(Ink::Text, ":"),
            " node ",
        ),
        Field::Name => (
            Sentence::text("Type the name of the node to ")
                .say(Ink::Strong, "demote")
                .say(Ink::Text, ":"),
            " demote ",
        ),
    };
    let mut lines = parts::reported(model, &prompt, 2, width);
    let label =
        Line::from(vec![Text::raw("  "), Text::styled(label, model.theme.style(Role::BadBadge))]);
    lines.push(parts::typed(model, label, &confirm.typed, width));
    let (same, of) = confirm.matching();
    let sentence = if !confirm.hint.is_empty() {
        Sentence::new().say(Ink::Bad, confirm.hint.clone()).say(Ink::Text, ". Nothing was changed.")
    } else if confirm.field == Field::Reason {
        Sentence::new().say(Ink::Muted, "Confirmation follows · Esc or an empty line cancels")
    } else if same == of && model.moment.now >= confirm.ready_at() {
        Sentence::new().say(Ink::Warn, "Enter executes the plan").say(Ink::Muted, " · Esc cancels")
    } else {
        Sentence::new().say(
            Ink::Muted,
            format!("{same} of {of} characters match · no pasting · Esc or an empty line cancels"),
        )
    };
    lines.extend(parts::reported(model, &sentence, 2, width));
    lines
}

fn armed(model: &Model, confirm: &Confirm, width: usize) -> Vec<Line<'static>> {
    let broken = confirm.broken.as_ref().map(|b| b.part);
    let age = model.age().map_or("unknown".into(), number::age);
    let parts_of = [
        ("cluster", confirm.cluster().as_str().to_owned()),
        ("epoch", format!("epoch {}", confirm.epoch())),
        ("plan", confirm.digest().short().to_owned()),
        ("picture", format!("updated {age} ago")),
    ];
    let mut sentence = Sentence::new();
    for (part, words) in parts_of {
        let (mark, ink) = model.glyphs.held(broken != Some(part));
        sentence = sentence.say(ink, format!("{mark}\u{a0}{} ", words.replace(' ', "\u{a0}")));
        sentence = sentence.say(Ink::Text, " ");
    }
    // Approvals share this row, so that a plan that fits a terminal without them fits with them.
    let request = model.view().and_then(|view| view.approvals.request.as_ref());
    if confirm.break_glass {
        sentence = sentence.say(Ink::Bad, "BREAK-GLASS");
    } else if request.is_some_and(|request| request.required > 0) {
        let (mark, ink) = model.glyphs.held(request.is_some_and(|r| r.missing() == 0));
        sentence = sentence.say(ink, format!("{mark}\u{a0}approved"));
    }
    parts::reported(model, &sentence, 2, width)
}
