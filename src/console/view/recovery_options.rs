//! The recovery options panel: each option with its data loss, downtime, needs and command.

use ratatui::text::Line;
use unicode_width::UnicodeWidthStr as _;

use super::super::model::Model;
use super::page::{Panel, left};
use super::{ROOMY_ROWS, parts, piece};
use crate::console::input::command::Action;
use crate::presentation::recovery_options::Way;
use crate::presentation::{Ink, Said};

/// Maximum width of a command in a row. A longer one is shown below the row.
const TYPED_MAX: usize = 28;
/// Minimum panel width for the table layout.
const COLUMNS_FROM: usize = 60;

/// One row per option. Below the selected one: its description, and its command if that does not
/// fit in the row.
pub(crate) fn options_panel(model: &Model, options: &[Way], width: usize) -> Panel<'static> {
    if width < COLUMNS_FROM {
        return in_sentences(model, options, width);
    }
    let typed = |option: &Way| match &option.command {
        Some(_) if reads_only(model) => (Ink::Muted, "by an operator".to_owned()),
        Some(command)
            if is_forbidden(model, command) && command == ":execute" && awaits_approval(model) =>
        {
            (Ink::Muted, "after approval".to_owned())
        }
        Some(command) if is_forbidden(model, command) => (Ink::Muted, "by another user".to_owned()),
        Some(command) if command.width() <= TYPED_MAX => (Ink::Key, command.clone()),
        Some(command) => (Ink::Muted, begins(command, TYPED_MAX)),
        None if option.short == "wait" => (Ink::Muted, "no action".to_owned()),
        None => (Ink::Muted, "manually".to_owned()),
    };
    // Each column is as wide as its content. Empty columns are omitted.
    let widest = |head: &str, cell: &dyn Fn(&Way) -> usize| {
        let most = options.iter().map(cell).max().unwrap_or(0);
        if most == 0 { 0 } else { most.max(head.len()) + 2 }
    };
    let loss = widest("LOSS", &|option| option.loss.to_string().width());
    let back = widest("DOWNTIME", &|option| option.back.to_string().width());
    let last = widest("HOW", &|option| typed(option).1.width());
    let available = width.saturating_sub(4 + loss + back + last).max(12);
    let chosen = model.chosen("ways");
    let at = options.iter().position(|w| Some(w.name.as_str()) == chosen).unwrap_or(0);
    let (mut lines, mut marks) = (vec![], vec![]);
    for (i, option) in options.iter().enumerate() {
        marks.push((lines.len(), option.name.clone()));
        for (row, words) in
            crate::presentation::wrap_words(&option.short, available - 1).iter().enumerate()
        {
            // Options are not numbered, because the digit keys switch screens.
            let mut pieces =
                vec![piece(model, Ink::Text, format!("   {} ", left(words, available)))];
            if row == 0 {
                let drawn = option.loss.whole(loss).into_iter().next().unwrap_or_default();
                let cells: usize = drawn.iter().map(|(_, t)| t.width()).sum();
                pieces.extend(drawn.into_iter().map(|(ink, words)| piece(model, ink, words)));
                let gap = " ".repeat(loss.saturating_sub(cells));
                let when = left(&option.back.to_string(), back);
                pieces.push(piece(model, Ink::Text, format!("{gap}{when}")));
                let (ink, words) = typed(option);
                pieces.push(piece(model, ink, words));
            }
            lines.push(Line::from(pieces));
        }
        // On a short terminal, the other options have priority until the user selects one.
        let available = model.size.1 >= ROOMY_ROWS || options.len() == 1 || chosen.is_some();
        if i != at || !available {
            if model.size.1 >= ROOMY_ROWS && !option.needs.is_empty() {
                lines.extend(parts::said(model, &option.needs, 5, width));
            }
            continue;
        }
        // The description goes directly below the row.
        if option.what.to_string() != option.short {
            lines.extend(parts::said(model, &option.what, 5, width));
        }
        if let Some(long) =
            option.command.as_ref().filter(|c| c.width() > TYPED_MAX && !is_forbidden(model, c))
        {
            let words = Said::new().say(Ink::Key, long.clone());
            lines.extend(parts::said(model, &words, 5, width));
        }
    }
    let (option, lost, when) =
        (left("ACTION", available), left("LOSS", loss), left("DOWNTIME", back));
    let head = format!("   {option} {lost}{when}HOW");
    // The best two options are shown in full; the rest get the space that the nodes leave.
    let two = marks.get(2).map_or(lines.len(), |(line, _)| *line);
    panel(model, lines, marks)
        .head(Line::from(piece(model, Ink::Muted, head)))
        .before((two + 1).clamp(4, 6))
}

/// Whether the plane would refuse this console command to this user.
fn is_forbidden(model: &Model, command: &str) -> bool {
    let name = command.strip_prefix(':').and_then(|command| command.split(' ').next());
    name.and_then(Action::by_name).is_some_and(|action| action.forbidden(model).is_some())
}

fn awaits_approval(model: &Model) -> bool {
    model
        .view()
        .and_then(|view| view.approvals.request.as_ref())
        .is_some_and(|request| request.missing() > 0)
}

fn reads_only(model: &Model) -> bool {
    model.door().access == crate::console::model::Access::ReadOnly || model.replay.is_some()
}

/// The options as sentences, for a panel too narrow for columns.
fn in_sentences(model: &Model, options: &[Way], width: usize) -> Panel<'static> {
    let (mut lines, mut marks) = (vec![], vec![]);
    for option in options {
        marks.push((lines.len(), option.name.clone()));
        let typed = option
            .command
            .iter()
            .filter(|c| !is_forbidden(model, c))
            .fold(Said::new(), |sentence, words| sentence.say(Ink::Key, words));
        let sentence =
            Said::new().say(Ink::Strong, &option.short).and(0, " · loss ", option.loss.clone());
        let sentence = sentence.and(0, " · downtime ", option.back.clone()).and(0, " · ", typed);
        lines.extend(parts::said(model, &sentence, 2, width));
    }
    panel(model, lines, marks)
}

fn panel(model: &Model, lines: Vec<Line<'static>>, marks: Vec<(usize, String)>) -> Panel<'static> {
    let mark = model.glyphs.mark(crate::presentation::headline::Mark::Yours);
    let title = if reads_only(model) {
        "RECOVERY OPTIONS".into()
    } else {
        format!("{mark} RECOVERY OPTIONS")
    };
    let told = model.size.1 >= ROOMY_ROWS || marks.len() == 1 || model.chosen("ways").is_some();
    Panel::marked("ways", title, lines, marks)
        .ink(Ink::Warn)
        .fact(Ink::Muted, if told { "best first" } else { "best first · select one for details" })
        .least(11)
}

/// The first words of a command. It is shown in full below the option once that is selected.
fn begins(command: &str, width: usize) -> String {
    let mut begins = String::new();
    for word in command.split(' ') {
        if begins.width() + word.width() + 2 > width {
            break;
        }
        begins.push_str(word);
        begins.push(' ');
    }
    if begins.is_empty() { "below".into() } else { begins + "…" }
}
