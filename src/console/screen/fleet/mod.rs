//! The Fleet screen: all clusters, those that need action first, and the healthy ones by region.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use quorate_model::ClusterId;
use quorate_model::state::ClusterState;
use quorate_model::view::{ClusterView, NodeView};
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::summary::{Attention, Summary};
use quorate_presentation::{Ink, Sentence, answers, events, number};
use ratatui::text::Line;

use super::{Component, Done};
use crate::event::Link;
use crate::input::command::Action;
use crate::input::confirm::STALE;
use crate::input::{menu, navigation};
use crate::model::{Door, Model, Screen};
use crate::view::page::{Page, Panel, left, right};
use crate::view::{self, parts, piece};

/// Maximum number of clusters in the events panel, and in the list of others that need action.
const NAMED_MAX: usize = 20;

/// The widths of the columns. Those of the primary, the votes and the lag are 0 on a narrow screen.
#[derive(Clone, Copy)]
struct Columns {
    name: usize,
    cause: usize,
    next: usize,
    primary: usize,
}

impl Columns {
    const WRITES: usize = 9;
    const FOR: usize = 6;
    const VOTES_AND_LAG: usize = 16;

    fn of(model: &Model, width: usize) -> Self {
        let (name, node) = model.screens.fleet.widest;
        let name = name.clamp(7, width / 5);
        let primary = if width >= 100 { (node + 2).clamp(7, 14) } else { 0 };
        let extras = if primary > 0 { primary + 1 + Self::VOTES_AND_LAG } else { 0 };
        let rest = width.saturating_sub(name + Self::WRITES + Self::FOR + extras + 8);
        Self { name, cause: rest - rest * 2 / 5, next: rest * 2 / 5, primary }
    }

    fn head(self) -> String {
        let extras = if self.primary > 0 {
            format!(" {} VOTES       LAG", left("PRIMARY", self.primary))
        } else {
            String::new()
        };
        let [name, writes, cause] =
            [("CLUSTER", self.name), ("WRITES", Self::WRITES), ("CAUSE", self.cause)]
                .map(|(title, width)| left(title, width));
        format!(
            "   {name} {writes} {cause} {} {}{extras}",
            right("FOR", Self::FOR),
            left("NEXT", self.next)
        )
    }
}

pub(super) struct FleetScreen;

impl Component for FleetScreen {
    fn name(&self) -> &'static str {
        "fleet"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Fleet)
    }

    fn page<'a>(&self, model: &'a Model, _: &'a ClusterView) -> Page<'a> {
        // The causes need the width more than the side panels do.
        let (width, side) = view::widths_at(model.size.0, usize::from(model.size.0 >= 160));
        let columns = Columns::of(model, width);
        let head = columns.head();
        let listed = Rc::new(clusters(model));
        let total = model.clusters.len();
        let shown = listed.len();
        let healthy = model.screens.fleet.healthy;
        let (keys, found, rows) = (listed.clone(), listed.clone(), listed.clone());
        let key = move |i: usize| keys[i].cluster.to_string();
        let find = move |id: &str| model.screens.fleet.find(&found, id);
        let row = move |i: usize| row(model, &rows[i], columns);
        let filter = model.filters.get(&Screen::Fleet).filter(|f| !f.is_empty());
        let oldest = model.screens.fleet.ages(model.moment.now).map(|(_, oldest)| oldest);
        let unknown = filter.and_then(|f| f.split_whitespace().find(|w| !Summary::knows(w)));
        let fact = match (filter, oldest) {
            (Some(_), _) if let Some(word) = unknown => format!("unknown filter {word}"),
            (Some(filter), _) => format!("/{filter}"),
            (None, Some(age)) => format!("problems first · oldest update {}", number::age(age)),
            (None, None) => "problems first".to_owned(),
        };
        let title = if shown == total {
            let s = if total == 1 { "" } else { "S" };
            format!("{total} CLUSTER{s} · {healthy} HEALTHY")
        } else {
            format!("{shown} OF {total} CLUSTERS")
        };
        let table = Panel::table("clusters", title, shown, key, find, row)
            .head(Line::from(piece(model, Ink::Muted, head)))
            .fact(Ink::Muted, fact)
            .least(4);
        let mut panels = vec![table];
        panels.extend(unreachable_planes(model, width));
        let regions = regions(model, width);
        if total > 1 && filter.is_none() && !regions.is_empty() {
            panels.push(Panel::lines("regions", "HEALTHY BY REGION", regions).least(3));
        }
        let news =
            model.screens.fleet.by_news().take(NAMED_MAX).filter_map(|id| model.clusters.get(id));
        let mut records: Vec<_> = news.flat_map(|s| s.view.records.iter().rev().take(30)).collect();
        records.sort_by_key(|r| std::cmp::Reverse(r.record.wall));
        let most = parts::visible_events(model, &panels, 60);
        let (lines, marks) = parts::facts(
            model,
            records.into_iter().filter(|one| events::is_main(&one.record)),
            total > 1,
            most,
            width,
        );
        panels.push(
            Panel::marked("facts", "EVENTS", lines, marks)
                .first(None)
                .fact(Ink::Muted, "newest first")
                .least(3),
        );
        let mut page = Page::new(panels);
        page.foot = Sentence::new().say(Ink::Muted, format!("{shown} of {total} shown"));
        page.keys =
            vec![Action::Open, Action::ReadAll, Action::Filter, Action::NextTrouble, Action::Audit];
        if let Some((side, selected)) = side.zip(selected(model, &listed)) {
            page.side = side_panels(model, selected, side);
        }
        page
    }

    fn summary(&self, model: &Model, _: &ClusterView) -> Vec<headline::Line> {
        let all = &model.screens.fleet;
        let count = |a: Attention| all.with(a).len();
        let first = |a: Attention| all.with(a).first();
        let mut lines = vec![];
        let why = |s: &Summary| {
            model.clusters.get(&s.cluster).map_or_else(Sentence::new, |seen| {
                Sentence::new().say(Ink::Strong, format!("{}: ", name(model, s))).and(
                    0,
                    "",
                    headline::verdict(&seen.view),
                )
            })
        };
        if let Some(s) = first(Attention::Yours) {
            let red = s.state == ClusterState::Critical;
            let ink = if red { Ink::Bad } else { Ink::Warn };
            let word = format!("{} ACTION", count(Attention::Yours));
            // The required action comes before the cluster's state.
            let sentence = model.clusters.get(&s.cluster).map_or_else(Sentence::new, |seen| {
                let name = Sentence::new().say(Ink::Strong, format!("{}: ", name(model, s)));
                let verdict = headline::verdict(&seen.view);
                name.and(0, "", headline::yours(&seen.view)).then(1, " · ").and(1, "", verdict)
            });
            lines.push(headline::Line::badge(Mark::Yours, ink, &word, sentence));
        }
        if let Some(s) = first(Attention::Stopped) {
            let word = format!("{} STOPPED", count(Attention::Stopped));
            lines.push(headline::Line::badge(Mark::Critical, Ink::Bad, &word, why(s)));
        }
        if let Some(s) = first(Attention::Moves) {
            let sentence = Sentence::new().say(Ink::Strong, format!("{}: ", name(model, s))).and(
                0,
                "",
                s.next_words(),
            );
            let word = format!("{} running", count(Attention::Moves));
            let is_automatic = if s.next.1.is_some() { " left, automatic" } else { ", automatic" };
            lines.push(headline::Line {
                label: headline::Label::Word(Mark::Moves, Ink::Warn, word),
                reported: sentence.say(Ink::Text, is_automatic),
            });
        }
        let unknown = count(Attention::Unknown);
        let degraded = count(Attention::Degraded);
        let mut rest = Sentence::text(match lines.is_empty() {
            true => format!("{} of {} healthy", all.healthy, all.rows().len()),
            // Excludes the clusters named above.
            false => format!("{} healthy", count(Attention::Well)),
        });
        if degraded > 0 {
            rest = rest.then(0, " · ").say(Ink::Warn, format!("{degraded} degraded"));
        }
        if unknown > 0 {
            rest = rest.then(0, " · ").say(Ink::Unknown, format!("{unknown} unknown"));
        }
        if !lines.is_empty() && count(Attention::Well) + degraded + unknown == 0 {
            return lines;
        }
        lines.push(if lines.is_empty() && degraded + unknown == 0 {
            headline::Line::badge(Mark::Healthy, Ink::Good, "HEALTHY", rest)
        } else if lines.is_empty() {
            let (mark, ink, word) = if unknown > 0 {
                (Mark::Unknown, Ink::Unknown, "UNKNOWN")
            } else {
                (Mark::Degraded, Ink::Warn, "DEGRADED")
            };
            headline::Line::badge(mark, ink, word, rest)
        } else {
            headline::Line::quiet("others", rest)
        });
        // A narrow table cuts these short.
        let listed = clusters(model);
        if let Some(s) =
            selected(model, &listed).filter(|s| lines.len() == 1 && !s.cause.0.is_empty())
        {
            let cause = Sentence::new()
                .say(Ink::Strong, format!("{}: ", name(model, s)))
                .say(Ink::Text, &s.cause.0);
            lines.push(headline::Line::quiet("CAUSE", cause));
            lines.extend(
                (!s.step.0.is_empty())
                    .then(|| headline::Line::quiet("NEXT", Sentence::text(&s.step.0))),
            );
        }
        lines
    }

    fn path(&self, _: &Model, _: &ClusterView) -> Vec<String> {
        vec!["fleet".into()]
    }

    fn back(&self, _: &mut Model) -> Screen {
        Screen::Fleet
    }

    fn act(&self, model: &mut Model, action: Action, _: &str) -> Option<Done> {
        use Action::*;
        // Here, a command that shows one cluster means the selected one.
        let of_one =
            matches!(action, Cluster | Plan | Run | Audit | Why | WhatIf | Earlier | Later)
                || matches!(
                    action,
                    Notifications | Schedules | Region | Menu | Activity | ServerLog
                )
                || matches!(
                    action,
                    Approvals | Runbook | Drill | WarRoom | Auditor | Incident | Replay
                )
                || matches!(
                    action,
                    Backups | Jobs | Links | Config | Incidents | Statements | Span | CursorEarlier
                );
        let is_here = model.place() == Screen::Fleet;
        if of_one
            && is_here
            && let Some(id) = selected_cluster(model)
        {
            navigation::choose_cluster(model, id);
        }
        match action {
            Home => model.go_to(Screen::Fleet),
            Menu if is_here => {
                model.go_to(Screen::Cluster);
                menu::open(model, true);
            }
            NextTrouble | PreviousTrouble => match next_trouble(model, action == PreviousTrouble) {
                Some(id) => {
                    navigation::choose_cluster(model, id);
                    model.go_to(Screen::Cluster);
                }
                None => model.tell("all clusters are healthy", false),
            },
            _ => return None,
        }
        Some(Ok(None))
    }

    fn stays_frozen(&self) -> bool {
        false
    }

    fn has_own_filter(&self, _: &Model) -> bool {
        true
    }
}

/// The cluster's name, prefixed with its plane if two planes use that name.
fn name(model: &Model, s: &Summary) -> String {
    let ambiguous = model.doors.len() > 1 && model.screens.fleet.is_ambiguous(&s.name);
    let seen = ambiguous.then(|| model.clusters.get(&s.cluster)).flatten();
    seen.map_or_else(|| s.name.clone(), |seen| model.whole_name(seen))
}

/// The clusters that match the filter, most urgent first.
fn clusters(model: &Model) -> Cow<'_, [Arc<Summary>]> {
    let all = model.screens.fleet.rows();
    match model.filters.get(&Screen::Fleet) {
        Some(filter) => all.iter().filter(|s| s.passes(filter)).cloned().collect(),
        None => all.into(),
    }
}

fn selected<'a>(model: &Model, listed: &'a [Arc<Summary>]) -> Option<&'a Summary> {
    let at = model.chosen("clusters").and_then(|id| model.screens.fleet.find(listed, id));
    listed.get(at.unwrap_or(0)).map(|s| &**s)
}

/// The cluster under the cursor.
fn selected_cluster(model: &Model) -> Option<ClusterId> {
    selected(model, &clusters(model)).map(|s| s.cluster.clone())
}

/// The panel of unreachable planes, shown only when there are several planes.
fn unreachable_planes(model: &Model, width: usize) -> Option<Panel<'static>> {
    let silent = |endpoint: &&Door| !matches!(endpoint.link, Link::Live { plane: true, .. });
    let silent: Vec<&Door> = model.doors.iter().filter(silent).collect();
    if model.doors.len() < 2 || silent.is_empty() {
        return None;
    }
    let of = |endpoint: &&Door| {
        let sentence = Sentence::new().say(Ink::Strong, format!("{}: ", endpoint.name()));
        let sentence = sentence.and(0, "", view::zones::tries(model, endpoint));
        parts::labelled(model, model.glyphs.mark(Mark::Unknown), Ink::Unknown, &sentence, 3, width)
    };
    let lines: Vec<_> = silent.iter().flat_map(of).collect();
    let needed = lines.len().min(4);
    Some(
        Panel::lines("planes", "UNREACHABLE PLANES", lines)
            .ink(Ink::Warn)
            .fact(Ink::Muted, format!("{} of {}", silent.len(), model.doors.len()))
            .least(needed),
    )
}

/// The next unhealthy cluster after the current one, or before it if `back` is set.
fn next_trouble(model: &Model, back: bool) -> Option<ClusterId> {
    let troubled = model.screens.fleet.rows().iter().take_while(|s| s.attention != Attention::Well);
    let mut troubled: Vec<_> = troubled.map(|s| s.cluster.clone()).collect();
    if back {
        troubled.reverse();
    }
    let at = model.cluster.as_ref().and_then(|c| troubled.iter().position(|t| t == c));
    let next = at.map_or(0, |at| (at + 1) % troubled.len().max(1));
    troubled.into_iter().nth(next)
}

fn row(model: &Model, s: &Summary, columns: Columns) -> Line<'static> {
    let (mark, ink) = answers::appearance(s.writes);
    let before = match s.attention {
        Attention::Yours => piece(model, s.urgent(), model.glyphs.mark(Mark::Yours)),
        Attention::Moves => piece(model, Ink::Warn, model.glyphs.mark(Mark::Moves)),
        _ => piece(model, Ink::Text, " "),
    };
    let ((cause, lasts), (step, is_yours)) = (&s.cause, &s.step);
    let cell = |text: &str, width| left(&view::list::cut(text, width), width) + " ";
    let lasts = lasts
        .map(|time| number::lasting(time).split("\u{a0}").take(2).collect::<Vec<_>>().join(" "));
    let next = match s.attention {
        Attention::Moves => s.next_words().to_string(),
        _ if step.is_empty() => s.next_words().to_string(),
        _ => step.clone(),
    };
    let mut pieces = vec![
        piece(model, Ink::Text, " "),
        before,
        piece(model, Ink::Text, format!(" {} ", left(&name(model, s), columns.name))),
        piece(
            model,
            ink,
            cell(&format!("{} {}", model.glyphs.mark(mark), s.writes.word()), Columns::WRITES),
        ),
        piece(
            model,
            if s.state == ClusterState::Healthy { Ink::Text } else { headline::state(s.state).1 },
            cell(cause, columns.cause),
        ),
        piece(model, Ink::Muted, right(&lasts.unwrap_or_default(), Columns::FOR) + " "),
        piece(model, if *is_yours { Ink::Strong } else { Ink::Text }, cell(&next, columns.next)),
    ];
    if columns.primary > 0 {
        let (ink, primary) = match (&s.primary, &s.candidate) {
            (Some(primary), _) => (Ink::Text, primary.to_string()),
            (None, Some(to)) => (Ink::Warn, format!("→ {to}")),
            (None, None) => (Ink::Bad, "none".into()),
        };
        let (lag_ink, lag) = match s.lag {
            None => (Ink::Unknown, "unknown".into()),
            Some(lag) => {
                (if lag > s.lag_limit { Ink::Bad } else { Ink::Text }, parts::lag(lag, s.lag_limit))
            }
        };
        pieces.extend([
            piece(model, ink, left(&primary, columns.primary)),
            piece(model, Ink::Text, format!(" {:<5} ", format!("{}/{}", s.votes.0, s.votes.1))),
            piece(model, lag_ink, right(&lag, 9)),
        ]);
    }
    Line::from(pieces)
}

fn regions(model: &Model, width: usize) -> Vec<Line<'static>> {
    let cells = width.saturating_sub(69).min(24);
    let regions = model.screens.fleet.regions.iter().map(|(name, region)| {
        let (count, spare) = (region.count(), region.spare());
        let dots = model.glyphs.mark(Mark::Healthy).repeat(count.min(cells));
        let lag =
            region.worst_lag().map_or("unknown".into(), |(lag, of)| number::of_limit(lag, of));
        Line::from(vec![
            piece(model, Ink::Text, format!("   {} ", left(name, 12))),
            piece(model, Ink::Good, left(&dots, cells)),
            piece(model, Ink::Text, format!(" {count:>4}  worst lag {lag}  spare {spare} or more")),
        ])
    });
    regions.collect()
}

/// Side panels with the details of the selected cluster.
fn side_panels<'a>(model: &'a Model, s: &Summary, width: usize) -> Vec<Panel<'a>> {
    let Some(seen) = model.clusters.get(&s.cluster) else { return vec![] };
    let view = &seen.view;
    let mut lines = vec![];
    let age = seen.age(model.moment.now);
    if age > STALE {
        let sentence = Sentence::new()
            .say(Ink::Unknown, format!("UNKNOWN: last updated {} ago", number::since(age)));
        lines.extend(parts::reported(model, &sentence, 1, width));
        lines.push(Line::default());
    }
    for line in headline::of(view, age) {
        lines.extend(parts::reported(model, &line.reported, 1, width));
        lines.push(Line::default());
    }
    let needed = lines.len();
    let mut panels = vec![Panel::lines("cluster", name(model, s), lines).least(needed)];
    let of_node = |node: &NodeView| {
        let (mark, ink) = model.glyphs.verdict(node.verdict);
        let role = quorate_presentation::nodes::role(view, node);
        let words = Sentence::text(format!("{} {role}", node.node)).say(
            Ink::Muted,
            match &*node.why {
                "" => String::new(),
                why => format!(" · {why}"),
            },
        );
        parts::labelled(model, mark, ink, &words, 3, width)
    };
    panels.push(
        Panel::lines("members", "NODES", view.nodes.iter().flat_map(of_node).collect())
            .least(view.nodes.len()),
    );
    let urgent =
        model.screens.fleet.rows().iter().take_while(|o| o.attention <= Attention::Stopped);
    let others = urgent.filter(|o| o.cluster != s.cluster).take(NAMED_MAX);
    let mut lines = vec![];
    for other in others {
        let Some(seen) = model.clusters.get(&other.cluster) else { continue };
        let sentence = Sentence::new().say(Ink::Strong, format!("{}: ", name(model, other))).and(
            0,
            "",
            headline::yours(&seen.view),
        );
        lines.extend(parts::labelled(
            model,
            model.glyphs.mark(Mark::Yours),
            Ink::Warn,
            &sentence,
            3,
            width,
        ));
    }
    if !lines.is_empty() {
        let needed = lines.len();
        panels.push(Panel::lines("others", "OTHERS THAT NEED ACTION", lines).least(needed));
    }
    panels
}
