//! The Cluster screen's panel of what applications depend on.

use quorate_model::view::ClusterView;
use quorate_presentation::applications::{self, Row};
use quorate_presentation::{Ink, Sentence};

use super::page::{Panel, beginning};
use super::parts;
use crate::model::Model;

const LABEL_WIDTH_MAX: usize = 30;

/// `None` if the cluster has none of it.
pub(crate) fn panel<'a>(model: &Model, view: &ClusterView, width: usize) -> Option<Panel<'a>> {
    let rows = applications::rows(view);
    let label = |row: &Row| format!("{} {}", row.what, row.name);
    let indent = (rows.iter().map(|row| label(row).len()).max()? + 3).min(LABEL_WIDTH_MAX);
    let line = |row: &Row| {
        // At the side, a row has one line until the panel is selected.
        let is_brief = width < super::list::width(model) && model.focus() != Some("applications");
        let cells =
            if is_brief { width.saturating_sub(indent + row.state.len() + 2) } else { usize::MAX };
        let text = Sentence::new()
            .say(row.ink, format!("{} ", row.state))
            .say(Ink::Text, beginning(&row.details, cells.max(12)));
        parts::labelled(model, &label(row), Ink::Text, &text, indent, width)
    };
    let good = rows.iter().filter(|row| row.ink == Ink::Good).count();
    let titles = [
        ("rollout", "ROLLOUT"),
        ("route", "ROUTES"),
        ("link", "LINKS"),
        ("probe", "PROBES"),
        ("backup", "BACKUP"),
        ("job", "JOBS"),
    ];
    let titles = titles.iter().filter(|(what, _)| rows.iter().any(|row| row.what == *what));
    let title = quorate_model::wording::joined(titles.map(|(_, title)| title), ", ");
    let (mut lines, mut marks) = (vec![], vec![]);
    for row in &rows {
        marks.push((lines.len(), format!("{} {}", label(row), row.state)));
        lines.extend(line(row));
    }
    let panel = Panel::marked("applications", title, lines, marks);
    Some(
        panel
            .fact(Ink::Muted, format!("{good} of {} healthy", rows.len()))
            .least(rows.len().min(2)),
    )
}
