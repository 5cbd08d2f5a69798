//! Everything that happened in the auditor's period, in one list: changes, incidents, drills and refused requests.

use std::borrow::Cow;

use quorate_incident::changes::change_of_plan;
use quorate_model::WallTime;
use quorate_model::drill::DrillReport;
use quorate_model::history::{Change, History, Refusal};
use quorate_model::incident::Incident;
use quorate_model::text::counted;
use quorate_model::wording::joined;
use quorate_presentation::{Ink, Sentence, incident};

use crate::model::Model;
use crate::view::list::{self, List};
use crate::view::page::Panel;

pub(in crate::screen) const ID: &str = "happenings";

#[derive(Clone)]
enum Happening<'a> {
    Change(Cow<'a, Change>),
    Incident(&'a Incident),
    Drill(&'a DrillReport),
    Refusal(&'a Refusal),
}

impl Happening<'_> {
    fn at(&self) -> WallTime {
        match self {
            Self::Change(one) => one.at,
            Self::Incident(one) => one.opened,
            Self::Drill(one) => one.started,
            Self::Refusal(one) => one.at,
        }
    }

    /// An incident's id, or else `#` and the number of an audit record.
    fn key(&self) -> String {
        match self {
            Self::Change(one) => format!("#{}", one.record),
            Self::Incident(one) => one.id.clone(),
            Self::Drill(one) => format!("drill {}", one.started.0),
            Self::Refusal(one) => format!("#{}", one.record),
        }
    }

    /// What it was, by whom, who approved it, and its result.
    fn row(&self, model: &Model, now: WallTime) -> (Ink, [String; 4]) {
        let marked = |is_good, words: &str| format!("{} {words}", model.glyphs.held(is_good).0);
        let none = String::new;
        match self {
            Self::Change(one) => {
                let signers = if one.is_break_glass {
                    "BREAK-GLASS".into()
                } else {
                    joined(&one.approved_by, ", ")
                };
                let ink = if one.is_break_glass || !one.is_done { Ink::Bad } else { Ink::Text };
                (ink, [one.what.clone(), one.by.clone(), signers, marked(one.is_done, &one.result)])
            }
            Self::Incident(one) => {
                let drill = if one.drill.is_some() { " (drill)" } else { "" };
                let what = format!("{}{drill} {}", one.id, one.title);
                (Ink::Warn, [what, none(), none(), incident::outage(one, now)])
            }
            Self::Drill(one) => {
                let who = if one.scripted { "a script" } else { &one.participant };
                let result = marked(one.passed, &format!("score {}", one.score));
                (Ink::Text, [format!("drill {}", one.drill), who.into(), none(), result])
            }
            Self::Refusal(one) => {
                (Ink::Muted, [one.text.clone(), none(), none(), "refused".into()])
            }
        }
    }

    fn details(&self, now: WallTime) -> String {
        match self {
            Self::Change(one) => {
                joined([&one.what, &one.detail].into_iter().filter(|it| !it.is_empty()), "; ")
            }
            Self::Incident(one) => {
                let loss = one.loss.as_ref().map(|_| format!("; loss {}", one.loss_text()));
                let outage = incident::outage(one, now);
                format!(
                    "{}; {}; outage {outage}{}",
                    one.title,
                    one.status.word(),
                    loss.unwrap_or_default()
                )
            }
            Self::Drill(one) => {
                format!("{} {}", one.drill, if one.passed { "passed" } else { "not passed" })
            }
            Self::Refusal(one) => one.text.clone(),
        }
    }
}

/// Newest first. An older plane lists only role changes.
pub(super) fn all_changes(history: &History) -> Vec<Cow<'_, Change>> {
    match &history.overview {
        Some(overview) => overview.changes.items.iter().map(Cow::Borrowed).collect(),
        None => {
            let plans = history.role_changes.items.iter();
            plans.map(|plan| Cow::Owned(change_of_plan(plan, None, None))).collect()
        }
    }
}

/// The table, and the whole of the selected row.
pub(super) fn panels<'a>(model: &'a Model, history: &'a History, now: WallTime) -> Vec<Panel<'a>> {
    let width = list::width(model);
    let (when, by, approvers, result) =
        if width < 118 { (11, 8, 11, 15) } else { (16, 18, 24, 24) };
    let widths = [when, width.saturating_sub(when + by + approvers + result + 5), by, approvers];
    let list = List {
        id: ID,
        title: "WHAT HAPPENED",
        columns: &["WHEN (UTC)", "WHAT", "BY", "APPROVED BY", "RESULT"],
        widths: &widths,
        none: "No change, incident, drill or refused request in this period.",
    };
    let mut all = Vec::from_iter(all_changes(history).into_iter().map(Happening::Change));
    all.extend(history.incidents.items.iter().map(Happening::Incident));
    all.extend(history.drills.items.iter().map(Happening::Drill));
    all.extend(history.refusals.items.iter().map(Happening::Refusal));
    all.sort_by_key(|one| std::cmp::Reverse(one.at()));
    let counts = [
        (
            history.overview.as_ref().map_or(history.role_changes.count, |it| it.changes.count),
            "change",
        ),
        (history.incidents.count, "incident"),
        (history.drills.count, "drill"),
        (history.refusals.count, "refusal"),
    ];
    let is_cut = all.len() < counts.iter().map(|(count, _)| count).sum();
    let counts = counts
        .into_iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, noun)| counted(count, noun));
    let fact = format!("{}{}", if is_cut { "the newest of " } else { "" }, joined(counts, ", "));
    let row = move |one: &Happening<'a>| {
        let (ink, [what, by, signers, result]) = one.row(model, now);
        (
            ink,
            [
                one.at().seconds().chars().take(16).skip(16 - when).collect(),
                what,
                by,
                signers,
                result,
            ],
        )
    };
    let (table, selected) = list.show(model, all, Happening::key, row);
    let table = if model.filter().is_empty() && !fact.is_empty() {
        table.only_fact(Ink::Muted, fact)
    } else {
        table
    };
    let detail = selected
        .map(|one| list::text(model, "selected", "SELECTED", &[Sentence::text(one.details(now))]));
    [table.least(4).before(2)]
        .into_iter()
        .chain(detail.map(|panel| panel.least(2).before(2)))
        .collect()
}
