//! What an auditor asks first: the period's figures, as `quorate report` has them.

use quorate_evidence::pack::OBJECTIVE;
use quorate_incident::report::percent;
use quorate_model::history::History;
use quorate_model::incident::{Incident, Outage};
use quorate_model::loss::LossAssessment;
use quorate_model::text::counted;
use quorate_model::view::ClusterView;
use quorate_model::wording::joined;
use quorate_model::{Span, WallTime};
use quorate_presentation::{Ink, Sentence, number};
use ratatui::text::Line;

use crate::model::Model;
use crate::view::page::{Panel, left};
use crate::view::{chart, parts, piece};

const LABEL: usize = 15;

fn time(ms: u64) -> String {
    number::span(Span::millis(ms))
}

fn availability(history: &History) -> Sentence {
    let objective = history.overview.as_ref().and_then(|overview| overview.objective_ppm);
    let objective = objective.map_or(OBJECTIVE, |ppm| f64::from(ppm) / 1e4);
    let Some(up) = history.reliability.share_down().map(|down| 100.0 * (1.0 - down)) else {
        return Sentence::new().say(Ink::Unknown, "not measured");
    };
    let (ink, verb) = if up >= objective { (Ink::Good, "meets") } else { (Ink::Bad, "misses") };
    let covered = number::lasting(history.from.until(history.to));
    Sentence::new()
        .say(ink, percent(up))
        .say(Ink::Text, format!(" over {covered}; {verb} the target of {objective}%"))
}

fn recovery(history: &History) -> Sentence {
    let measured = history.reliability;
    let full = measured.mttr_ms().map_or("no unplanned outage".into(), |mean| {
        format!("{} on average, in {}", time(mean), counted(measured.failures as usize, "outage"))
    });
    let apart =
        [("route outage", history.route_outages()), ("partial outage", history.partial_outages())];
    let apart = apart.into_iter().filter(|(_, (count, _))| *count > 0);
    let apart =
        apart.map(|(noun, (count, ms))| format!("{} of {}", counted(count, noun), time(ms)));
    let unseen =
        (measured.plane_restarts > 0).then(|| "outages without a plane are not counted".to_owned());
    Sentence::text(joined([full].into_iter().chain(apart).chain(unseen), "; "))
}

fn loss(history: &History) -> Sentence {
    let assessed = Vec::from_iter(history.incidents.items.iter().filter(|one| one.loss.is_some()));
    let mut lossy =
        assessed.iter().filter(|one| !matches!(one.loss, Some(LossAssessment::None { .. })));
    match (lossy.next(), lossy.count()) {
        (None, _) if history.incidents.count > history.incidents.items.len() => {
            Sentence::new().say(Ink::Unknown, "unknown; choose a shorter period")
        }
        (None, _) if assessed.is_empty() => Sentence::text("no failover"),
        (None, _) => {
            let incidents = counted(assessed.len(), "incident");
            Sentence::new()
                .say(Ink::Good, "none")
                .say(Ink::Text, format!(" in {incidents} with a role change"))
        }
        (Some(last), more) => {
            let more = if more > 0 {
                format!(", and in {}", counted(more, "other"))
            } else {
                String::new()
            };
            Sentence::new().say(Ink::Bad, format!("{} in {}{more}", last.loss_text(), last.id))
        }
    }
}

/// When something was last tested, and whether it passed.
fn last(model: &Model, view: &ClusterView, test: Option<(WallTime, bool)>) -> Sentence {
    let Some((at, has_passed)) = test else {
        return Sentence::new().say(Ink::Warn, "none on record");
    };
    let (mark, ink) = model.glyphs.held(has_passed);
    let result = if has_passed { "passed" } else { "not passed" };
    Sentence::new()
        .say(ink, format!("{mark} {result}"))
        .say(Ink::Text, format!(" {} ago", number::lasting(at.until(view.made))))
}

/// The period from left to right, with a mark for each slice that had an outage.
fn strip(model: &Model, history: &History, width: usize) -> Line<'static> {
    let (from, length, cells) = (
        history.from.0,
        (history.to.0 - history.from.0).max(1),
        width.saturating_sub(LABEL + 1) as i64,
    );
    let mut slices = vec![(Ink::Good, model.glyphs.rest()); cells as usize];
    let mut mark = |outage: &Outage, look| {
        let cell = |at: WallTime| ((at.0 - from).clamp(0, length - 1) * cells / length) as usize;
        let range = cell(outage.from)..=cell(outage.until.unwrap_or(history.to));
        slices.get_mut(range).into_iter().flatten().for_each(|slice| *slice = look);
    };
    let all = &history.incidents.items;
    all.iter().flat_map(|one| &one.partial_outages).for_each(|one| mark(one, (Ink::Warn, "▒")));
    all.iter()
        .flat_map(Incident::outages_of_applications)
        .for_each(|one| mark(one, (Ink::Bad, "█")));
    let runs = slices
        .chunk_by(PartialEq::eq)
        .map(|run| piece(model, run[0].0, run[0].1.repeat(run.len())));
    [piece(model, Ink::Muted, left(" Outages", LABEL))].into_iter().chain(runs).collect()
}

pub(super) fn figures(
    model: &Model,
    view: &ClusterView,
    history: &History,
    width: usize,
) -> Panel<'static> {
    let mut rows = vec![
        ("Availability", availability(history)),
        ("Recovery", recovery(history)),
        ("Data lost", loss(history)),
    ];
    rows.extend(history.overview.iter().map(|overview| {
        let restore = last(model, view, overview.last_restore_test);
        let drill = Sentence::text("drill ").and(0, "", last(model, view, overview.last_drill));
        ("Last tests", drill.then(0, "; ").say(Ink::Text, "restore ").and(0, "", restore))
    }));
    rows.extend(history.overview.as_ref().and_then(|overview| overview.recovery_ms).map(|ms| {
        (
            "Disaster",
            Sentence::text(format!("if every host is lost, the restore takes {}", time(ms))),
        )
    }));
    let row = |(label, text): &(&str, Sentence)| {
        parts::labelled(model, label, Ink::Muted, text, LABEL, width)
    };
    let mut lines = Vec::from_iter(rows.iter().flat_map(row));
    lines.extend((model.size.1 >= chart::ROWS).then(|| strip(model, history, width)));
    let (glass, incidents) = (view.approvals.reviews.len(), view.incidents.unreviewed);
    let ink = if glass > 0 {
        Ink::Bad
    } else if incidents > 0 {
        Ink::Warn
    } else {
        Ink::Muted
    };
    let title = model.screens.auditor.describe().to_uppercase();
    let least = lines.len();
    Panel::lines("figures", title, lines)
        .fact(ink, format!("{} due", counted(glass + incidents, "review")))
        .least(least)
        .before(least)
}
