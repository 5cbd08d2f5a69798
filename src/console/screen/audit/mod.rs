//! The log of the Audit screen: records newest first, the selected record in full, and the result of verifying
//! the hash chain in the console.

pub(crate) mod older_records;

use quorate_audit::Verifier;
use quorate_model::record::{ChainedRecord, RecordKind};
use quorate_model::state::Maker;
use quorate_model::text::counted;
use quorate_model::view::ClusterView;
use quorate_model::{WallTime, rules};
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::{Ink, Sentence, number};
use ratatui::text::Line;

use super::{Component, Done, Selection};
use crate::event::Command;
use crate::input::command::Action;
use crate::model::{Model, Screen};
use crate::state::dialogs::Menu;
use crate::view::page::{Page, Panel, beginning, left, right};
use crate::view::{self, parts, piece};

pub(super) struct AuditScreen;

impl Component for AuditScreen {
    fn name(&self) -> &'static str {
        "audit log"
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, side) = view::widths(model);
        let records = model.records();
        let count = records.len();
        let chosen = model.chosen("records").and_then(|k| k.parse::<u64>().ok());
        let at = chosen.and_then(|n| records.iter().position(|r| r.number == n));
        let selected: Option<&ChainedRecord> =
            records.get(at.unwrap_or(0)).copied().filter(|_| chosen.is_none() || at.is_some());
        let filter = model.filters.get(&Screen::Audit).filter(|f| !f.is_empty());
        let fact = filter.map_or("newest first".to_owned(), |f| format!("newest first · /{f}"));
        let cells = records.last().map_or(9, |oldest| model.clock_cells(oldest.record.wall));
        let numbers = number::count(view.record_count).len().max("NUMBER".len());
        let head =
            format!(" {:>numbers$} {:<cells$} EPOCH RULE {:<10} WHAT", "NUMBER", "TIME", "BY");
        let list = records.clone();
        let rows = records.clone();
        let finder = records;
        let table = Panel::table(
            "records",
            "RECORDS",
            count,
            move |i| list[i].number.to_string(),
            move |key| {
                let number: u64 = key.parse().ok()?;
                // Newest first.
                finder.binary_search_by(|r| number.cmp(&r.number)).ok()
            },
            move |i| row(model, rows[i], width, (numbers, cells)),
        )
        .head(Line::from(piece(model, Ink::Muted, head)))
        .fact(Ink::Muted, fact)
        .least(6);
        let mut panels = vec![table];
        if let Some(r) = selected {
            let lines = in_full(model, r, width);
            let needed = lines.len().min(6);
            let rule = rules::sentence(r.record.rule).unwrap_or("no decision rule applies");
            panels.push(
                Panel::lines("record", format!("RECORD {}", number::count(r.number)), lines)
                    .fact(
                        Ink::Muted,
                        if r.record.rule == 0 {
                            String::new()
                        } else {
                            format!("rule {}", r.record.rule)
                        },
                    )
                    .least(needed),
            );
            panels.push(
                Panel::lines("proof", "VERIFICATION", proof(model, view, r, rule, width))
                    .fact(Ink::Muted, "computed locally")
                    .least(2),
            );
        }
        let mut page = Page::new(panels);
        page.foot = Sentence::new().say(
            Ink::Muted,
            format!("showing {count} of {} loaded", model.records_here(view).len()),
        );
        page.keys =
            vec![Action::ReadAll, Action::Filter, Action::Earlier, Action::Export, Action::Back];
        if let (Some(width), Some(r)) = (side, selected) {
            let text = serde_json::to_string_pretty(&r.record.data).unwrap_or_default();
            let lines = text
                .lines()
                .flat_map(|l| {
                    let indent = l.len() - l.trim_start().len();
                    parts::reported(
                        model,
                        &Sentence::text(l.trim_start().to_owned()),
                        1 + indent,
                        width,
                    )
                })
                .collect();
            page.side = vec![Panel::lines("data", "RECORD DATA", lines).least(8)];
        }
        page
    }

    fn summary(&self, model: &Model, view: &ClusterView) -> Vec<headline::Line> {
        let (shown, all) = (model.records().len(), model.records_here(view));
        let first = match model.chain(view).map(|()| all.len()) {
            Err(why) => {
                headline::Line::badge(Mark::Critical, Ink::Bad, "BROKEN", Sentence::text(why))
            }
            Ok(_) if view.chain.is_broken() => {
                let how = Sentence::text(view.chain.to_string());
                headline::Line::badge(Mark::Critical, Ink::Bad, "BROKEN", how)
            }
            Ok(here) if here == 0 || !view.chain.holds() => {
                let here = format!("{here} of {} records loaded", number::count(view.record_count));
                let sentence =
                    Sentence::text(view.chain.to_string()).then(0, " · ").say(Ink::Text, here);
                headline::Line::badge(Mark::Unknown, Ink::Unknown, "UNKNOWN", sentence)
            }
            Ok(here) => headline::Line::badge(
                Mark::Holds,
                Ink::Good,
                "INTACT",
                Sentence::text(format!("{} records", number::count(view.record_count)))
                    .then(0, " · ")
                    .say(Ink::Text, format!("last {here} verified locally"))
                    .then(1, " · ")
                    .say(Ink::Text, format!("on the plane: {}", view.chain)),
            ),
        };
        let filter = model.filters.get(&Screen::Audit).filter(|f| !f.is_empty());
        let mut sentence = Sentence::text(format!("{shown} of {} loaded", all.len()));
        sentence = match filter {
            Some(filter) => {
                let sentence = sentence.then(0, " · ").say(Ink::Key, format!("/{filter}"));
                match model.not_here(view) {
                    (0, _) => sentence,
                    (older, true) => {
                        let words = format!("searching {} older records", number::count(older));
                        sentence.then(0, " · ").say(Ink::Warn, words)
                    }
                    (older, false) => {
                        let words = format!("{} older records not searched", number::count(older));
                        sentence.then(0, " · ").say(Ink::Warn, words)
                    }
                }
            }
            None => sentence
                .then(1, " · ")
                .say(Ink::Muted, "/ filters: TEXT rule:302 by:plane kind:plan"),
        };
        let mut lines = vec![first, headline::Line::quiet("showing", sentence)];
        if let (Some(old), Some(new)) = (all.first(), all.last()) {
            let span = number::span(quorate_model::Span::millis(
                u64::try_from(new.record.wall.0 - old.record.wall.0).unwrap_or(0),
            ));
            let sentence = Sentence::text(format!(
                "{} {} {} {} {span}",
                model.clock(old.record.wall),
                spread(model, &all),
                model.clock(new.record.wall),
                model.glyphs.dot()
            ));
            lines.push(headline::Line::quiet("period", sentence));
        }
        lines
    }

    fn menu(&self, model: &Model, _: &ClusterView, _: Selection<'_>) -> Option<Menu> {
        let export =
            format!("Export the {} shown, sealed", counted(model.records().len(), "record"));
        Some(super::auditor::menu(model, export))
    }

    fn act(&self, model: &mut Model, action: Action, argument: &str) -> Option<Done> {
        match action {
            Action::Export if model.records().is_empty() => {
                return Some(Err("no records are shown; nothing was exported".into()));
            }
            Action::Export => {
                return Some(Ok(Some(Command::Export(
                    model.records().into_iter().rev().cloned().collect(),
                ))));
            }
            Action::Audit if !argument.is_empty() => {
                model.filters.insert(Screen::Audit, argument.into());
                model.selected.remove(&(Screen::Audit, "records"));
                model.go_to(Screen::Audit);
            }
            // Only a plane has the answers. The key again leads to the log.
            Action::Audit => {
                let has_plane = model.view().is_some_and(|view| view.source == Maker::Plane);
                let has_answers =
                    has_plane && model.frozen.is_none() && model.place() != Screen::Auditor;
                model.go_to(if has_answers { Screen::Auditor } else { Screen::Audit });
            }
            Action::Earlier if model.replay.is_none() => step(model, 1),
            Action::Later if model.replay.is_none() => step(model, -1),
            _ => return None,
        }
        Some(Ok(None))
    }

    fn after_event(&self, model: &mut Model) -> Option<Command> {
        model.request_older_records()
    }

    fn has_own_filter(&self, _: &Model) -> bool {
        true
    }
}

/// Whether a record matches one word of a filter: `rule:302`, `by:plane`, `kind:plan`, `epoch:3`,
/// `since:2026-03-12T03` or `until:2026-03-12`. `user:` is `by:` with a whole name.
/// Any other word matches the rule, the record number,
/// a prefix of the time of day (UTC), or a substring of the text or actor.
pub(crate) fn record_passes(record: &ChainedRecord, word: &str) -> bool {
    let r = &record.record;
    match word.split_once(':') {
        Some(("rule", value)) => r.rule.to_string() == value,
        Some(("epoch", value)) => r.epoch.to_string() == value,
        Some(("kind", value)) => r.kind.starts_with(value),
        Some(("user", value)) => r.actor.to_lowercase() == value,
        Some(("by", value)) => r.actor.to_lowercase().contains(value),
        // Any prefix of `2026-03-12T03:12` is accepted.
        Some(("since", value)) => r.wall.rfc3339().to_lowercase().as_str() >= value,
        Some(("until", value)) => {
            let at = r.wall.rfc3339().to_lowercase();
            at.as_str() <= value || at.starts_with(value)
        }
        _ => {
            r.text.to_lowercase().contains(word)
                || r.actor.to_lowercase().contains(word)
                || r.rule.to_string() == word
                || record.number.to_string() == word
                || word.contains(':') && r.wall.clock().starts_with(word)
        }
    }
}

/// A histogram of the records over time.
fn spread(model: &Model, here: &[&ChainedRecord]) -> String {
    const CELLS: usize = 30;
    let times: Vec<i64> = here.iter().map(|r| r.record.wall.0).collect();
    let (Some(from), Some(to)) = (times.first(), times.last()) else { return String::new() };
    let mut counts = [0_u64; CELLS];
    for time in &times {
        let part = (time - from) * (i64::try_from(CELLS).unwrap_or(1) - 1) / (to - from).max(1);
        counts[usize::try_from(part).unwrap_or(0).min(CELLS - 1)] += 1;
    }
    parts::counts(model, &counts)
}

fn row(
    model: &Model,
    r: &ChainedRecord,
    width: usize,
    (numbers, cells): (usize, usize),
) -> Line<'static> {
    let what = beginning(&r.record.text, width.saturating_sub(25 + numbers + cells));
    let ink = if r.record.kind() == RecordKind::Refusal { Ink::Bad } else { Ink::Text };
    Line::from(vec![
        piece(model, Ink::Text, format!(" {} ", right(&number::count(r.number), numbers))),
        piece(model, Ink::Muted, format!("{} ", left(&model.clock(r.record.wall), cells))),
        piece(model, Ink::Muted, format!("{:>5} ", r.record.epoch.to_string())),
        piece(
            model,
            Ink::Text,
            format!(
                "{:>4} ",
                if r.record.rule == 0 { String::new() } else { r.record.rule.to_string() }
            ),
        ),
        piece(model, Ink::Text, format!("{} ", left(&r.record.actor, 10))),
        piece(model, ink, what),
    ])
}

fn in_full(model: &Model, r: &ChainedRecord, width: usize) -> Vec<Line<'static>> {
    let mut lines = vec![];
    let mut say = |label: &str, sentence: Sentence| {
        lines.extend(parts::labelled(model, label, Ink::Muted, &sentence, 11, width));
    };
    say("what", Sentence::text(r.record.text.clone()));
    say(
        "who",
        Sentence::text(r.record.actor.clone())
            .say(Ink::Muted, format!(" · {} · epoch {}", r.record.kind, r.record.epoch)),
    );
    say("when", Sentence::text(r.record.wall.rfc3339()));
    lines
}

fn proof(
    model: &Model,
    view: &ClusterView,
    r: &ChainedRecord,
    rule: &str,
    width: usize,
) -> Vec<Line<'static>> {
    let own = Verifier::behind(r.number, &r.previous).check(r).is_ok();
    let all = model.records_here(view);
    let before = all.iter().find(|b| b.number + 1 == r.number);
    let mut sentence = Sentence::new();
    let (mark, ink) = model.glyphs.held(own);
    sentence = sentence.say(ink, format!("{mark} hash {}", r.hash.get(..12).unwrap_or(&r.hash)));
    sentence = match before {
        Some(before) => {
            let (mark, ink) = model.glyphs.held(before.hash == r.previous);
            sentence.say(ink, format!("  {mark} follows record {}", number::count(before.number)))
        }
        None => sentence.say(Ink::Unknown, "  ? previous record not loaded"),
    };
    let mut lines = parts::reported(model, &sentence, 1, width);
    lines.extend(parts::labelled(
        model,
        "rule",
        Ink::Muted,
        &Sentence::text(rule.to_owned()),
        11,
        width,
    ));
    lines
}

pub(crate) fn show_record(model: &mut Model, number: u64) {
    model.filters.remove(&Screen::Audit);
    model.selected.insert((Screen::Audit, "records"), number.to_string());
    model.go_to(Screen::Audit);
}

/// Selects the audit record `by` positions older than the current one (newer if negative).
fn step(model: &mut Model, by: isize) {
    model.go_to(Screen::Audit);
    let next = {
        let records = model.records();
        let chosen = model.selected.get(&(Screen::Audit, "records"));
        let at = chosen
            .and_then(|k| k.parse::<u64>().ok())
            .and_then(|n| records.iter().position(|r| r.number == n));
        let next =
            at.map_or(0, |at| at.saturating_add_signed(by).min(records.len().saturating_sub(1)));
        records.get(next).map(|r| r.number.to_string())
    };
    if let Some(key) = next {
        model.selected.insert((Screen::Audit, "records"), key);
    }
}

impl Model {
    /// Records that pass the filter, newest first.
    pub(crate) fn records(&self) -> Vec<&ChainedRecord> {
        let filter = self.filters.get(&Screen::Audit).map_or("", String::as_str);
        let words: Vec<String> =
            filter.split_whitespace().map(|word| self.dated(word).to_lowercase()).collect();
        let Some(view) = self.view() else { return vec![] };
        self.records_here(view)
            .into_iter()
            .rev()
            .filter(|r| words.iter().all(|w| record_passes(r, w)))
            .collect()
    }
    /// Expands `since:03:06` or `until:03:06` to the last time that the on-screen clock showed
    /// 03:06.
    fn dated(&self, word: &str) -> String {
        const DAY: i64 = 86_400_000;
        let Some((key @ ("since" | "until"), time)) = word.split_once(':') else {
            return word.into();
        };
        let Ok(shown) = time.parse::<chrono::NaiveTime>() else { return word.into() };
        let now = self.moment.wall;
        let clock = if self.settings.local { self.local(now) } else { now };
        let ago = (clock.0 - (shown - chrono::NaiveTime::MIN).num_milliseconds()).rem_euclid(DAY);
        let digits = if time.matches(':').count() == 1 { "2026-03-12T03:06".len() } else { 19 };
        format!("{key}:{:.digits$}", WallTime(now.0 - ago).rfc3339())
    }
}
