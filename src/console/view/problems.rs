//! The Cluster screen's ranked list of findings.

use super::super::model::Model;
use super::page::Panel;
use super::parts;
use crate::console::input::intent::Intent;
use crate::model::finding::Finding;
use crate::model::text::counted;
use crate::model::view::ClusterView;
use crate::presentation::{Ink, Said, answers, next_step, number};

/// `None` if there is nothing but advice, which only a tall screen has room for.
pub(crate) fn panel<'a>(
    model: &Model,
    view: &ClusterView,
    width: usize,
    is_tall: bool,
) -> Option<Panel<'a>> {
    let is_shown = |one: &&Finding| is_tall || one.is_problem() || one.silenced.is_some();
    let (mut lines, mut marks) = (vec![], vec![]);
    for finding in view.findings.iter().filter(is_shown) {
        let (mark, ink) = answers::weight(finding);
        let age = finding.since.filter(|_| finding.is_problem());
        let age = age.map(|since| format!(" · for {}", number::lasting(since.until(view.made))));
        let text = Said::new().say(ink, &finding.summary).say(Ink::Muted, age.unwrap_or_default());
        let text = match &finding.silenced {
            Some(reason) => text.say(Ink::Muted, format!(" · silenced: {reason}")),
            // In a drill, the remedy would give the answer away.
            None if view.drill.is_some() => text,
            None => text.say(Ink::Muted, " · ").say(Ink::Text, &finding.remedy),
        };
        marks.push((lines.len(), key(finding)));
        lines.extend(parts::labelled(model, model.glyphs.mark(mark), ink, &text, 3, width));
        if is_tall && finding.detail != finding.summary {
            lines.extend(parts::said(
                model,
                &Said::new().say(Ink::Muted, &finding.detail),
                3,
                width,
            ));
        }
    }
    let (count, least) = (view.problems().count(), lines.len().min(2));
    let fact = if count == 0 { "none".into() } else { counted(count, "problem") };
    (!marks.is_empty()).then(|| {
        Panel::marked("problems", "PROBLEMS", lines, marks).fact(Ink::Muted, fact).least(least)
    })
}

fn key(finding: &Finding) -> String {
    format!("{} {}: {}", finding.code, finding.subject, finding.detail)
}

/// What Enter on a row opens, if this user can use it.
pub(crate) fn remedy(model: &Model, row: &str) -> Option<Intent> {
    let view = model.view().filter(|view| view.drill.is_none())?;
    let finding = view.findings.iter().find(|finding| key(finding) == row)?;
    next_step::target_of(view, finding)
        .map(Intent::from)
        .filter(|intent| intent.action.unavailable(model).is_none())
}
