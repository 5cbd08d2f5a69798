//! The zones around the panels: the title bar (user and location) and the summary (what is wrong and
//! what happens next).

use quorate_model::Span;
use quorate_model::state::ClusterState;
use quorate_model::view::ClusterView;
use quorate_presentation::headline::{self, Label, Mark};
use quorate_presentation::next_step::Target;
use quorate_presentation::{Gauge, Ink, Sentence, answers, number};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span as Text};
use unicode_width::UnicodeWidthStr as _;

use super::page::{Page, Panel, fit};
use super::piece;
use crate::event::Link;
use crate::input::command::Action;
use crate::input::confirm::STALE;
use crate::input::permissions::NEXT;
use crate::model::{Access, Door, Model, Screen, Seen};
use crate::state::replay::Replay;
use crate::theme::Role;

/// Width of the summary's label column.
const LABEL: u16 = 14;

fn link(model: &Model) -> (Ink, String) {
    if model.replay.is_some() {
        return (Ink::Unreal, "recorded".into());
    }
    if let Some((seen, _)) = &model.frozen {
        return (Ink::Warn, format!("frozen {}", number::since(seen.age(model.moment.now))));
    }
    let age = model.age();
    let words = |age: Span| {
        // An idle plane sends once a second, so an age below 2 s is not shown.
        if age.as_millis() < 2_000 {
            "live".to_owned()
        } else {
            format!("live {}", number::age(age))
        }
    };
    let stale = age.is_none_or(|a| a > STALE);
    let unavailable = model.view().and_then(|view| view.failover_unavailable.as_deref());
    match (&model.door().link, age) {
        (_, Some(age)) if stale => (Ink::Warn, format!("STALE {}", number::age(age))),
        (Link::Live { .. }, Some(_)) if let Some(why) = unavailable => {
            (Ink::Bad, format!("NO FAILOVER, {}", quorate_presentation::wrap_words(why, 24)[0]))
        }
        _ if model.place() == Screen::Simulation => (Ink::Unreal, "not live".into()),
        (Link::Live { plane: true, .. }, Some(age)) => (Ink::Good, words(age)),
        (Link::Live { target, .. }, Some(_)) => {
            (Ink::Warn, format!("NO PLANE, {}", fit(target, 24)))
        }
        (Link::Lost { .. }, Some(age)) => (Ink::Warn, format!("LOST {}", number::age(age))),
        (_, Some(age)) => (Ink::Warn, format!("connecting {}", number::age(age))),
        (Link::Idle, None) => (Ink::Muted, "starting".into()),
        (_, None) => (Ink::Warn, "connecting".into()),
    }
}

fn crumbs(model: &Model) -> Vec<(Ink, String)> {
    let screen = model.component();
    let path =
        model.view().map_or_else(|| vec![screen.name().into()], |view| screen.path(model, view));
    let mut crumbs = Vec::from_iter(path.into_iter().map(|name| (Ink::Muted, name)));
    if let Some(last) = crumbs.last_mut() {
        last.0 = Ink::Strong;
    }
    crumbs
}

/// Draws the title bar.
pub(crate) fn bar(model: &Model, frame: &mut Frame<'_>, area: Rect) {
    let surface = model.theme.style(Role::Surface);
    frame.buffer_mut().set_style(area, surface);
    let mut left = vec![];
    // With several planes, the Fleet screen belongs to no single one.
    let of_many = model.place() == Screen::Fleet && model.doors.len() > 1;
    let view = model.view().filter(|_| !of_many);
    if let Some(v) = view {
        let role = if v.environment.to_uppercase().starts_with("PROD") {
            Role::Production
        } else {
            Role::Environment
        };
        left.push(Text::styled(format!(" {} ", v.environment), model.theme.style(role)));
        if v.simulated || model.place() == Screen::Simulation {
            left.push(Text::styled(" SIMULATED ", model.theme.style(Role::UnrealBadge)));
        }
        if v.drill.is_some() {
            left.push(Text::styled(" DRILL ", model.theme.style(Role::UnrealBadge)));
        }
    } else {
        left.push(piece(model, Ink::Strong, " quorate "));
    }
    let context = &model.door().context;
    if !context.word.is_empty() && !of_many {
        let style = model.theme.on(context.colour);
        left.push(Text::styled(format!(" {} ", fit(&context.word, 16)), style));
    }
    let modes = model.theme.style(Role::UnknownBadge);
    let reads = |endpoint: &Door| endpoint.access == Access::ReadOnly;
    let reads = if of_many { model.doors.iter().all(reads) } else { reads(model.door()) };
    if reads && model.view().is_some() {
        left.push(Text::styled(" READ-ONLY ", modes));
    }
    let unreviewed = |view: &ClusterView| !view.approvals.reviews.is_empty();
    let anywhere = || model.clusters.values().any(|seen| unreviewed(&seen.view));
    if view.is_some_and(unreviewed) || model.place() == Screen::Fleet && anywhere() {
        left.push(Text::styled(" BREAK-GLASS ", model.theme.style(Role::BadBadge)));
    }
    let tampered = |view: &ClusterView| view.chain.is_broken();
    let anywhere = || model.clusters.values().any(|seen| tampered(&seen.view));
    if view.is_some_and(tampered) || model.place() == Screen::Fleet && anywhere() {
        left.push(Text::styled(" AUDIT BROKEN ", model.theme.style(Role::BadBadge)));
    }
    let violates = |view: &ClusterView| !view.residency_violations.is_empty();
    let anywhere = || model.clusters.values().any(|seen| violates(&seen.view));
    if view.is_some_and(violates)
        || matches!(model.place(), Screen::Fleet | Screen::Region) && anywhere()
    {
        left.push(Text::styled(" RESIDENCY ", model.theme.style(Role::BadBadge)));
    }
    if let Some(off) = view.and_then(|v| v.automation_off.as_ref()) {
        // A time of day a day or more ahead would be mistaken for today's.
        let until = if off.until.0 - model.moment.wall.0 < 86_400_000 {
            model.clock(off.until)
        } else {
            off.until.rfc3339().chars().take(10).collect()
        };
        left.push(Text::styled(format!(" HELD until {until} "), modes));
    }
    if model.replay.is_some() {
        left.push(Text::styled(" REPLAY ", model.theme.style(Role::UnrealBadge)));
    } else if let Some((seen, _)) = &model.frozen {
        left.push(Text::styled(format!(" FROZEN {} ", model.clock(seen.view.made)), modes));
    }
    let (ink, words) = link(model);
    let mut right = vec![piece(model, ink, words)];
    let anonymous = model.place() == Screen::WarRoom && !model.screens.war_room.names_shown;
    if !model.door().who.is_empty() && !anonymous {
        right.push(piece(model, Ink::Muted, format!("  {}", fit(&model.door().who, 16))));
    }
    right.push(piece(model, Ink::Text, format!("  {} ", model.clock(model.moment.wall))));
    let right = Line::from(right);
    let width = u16::try_from(right.width()).unwrap_or(0).min(area.width);
    let used: usize = left.iter().map(Text::width).sum();
    let mut available = usize::from(area.width - width).saturating_sub(used + 3);
    // The last breadcrumb is the current screen, so drop from the front.
    let mut crumbs = crumbs(model);
    let long = |c: &[(Ink, String)]| c.iter().map(|(_, t)| t.width() + 3).sum::<usize>();
    while crumbs.len() > 1 && long(&crumbs) > available {
        crumbs.remove(0);
    }
    left.push(Text::raw("  "));
    for (i, (ink, words)) in crumbs.iter().enumerate() {
        if i > 0 {
            left.push(piece(model, Ink::Muted, format!(" {} ", model.glyphs.crumb())));
            available = available.saturating_sub(3);
        }
        let words = fit(words, available);
        available = available.saturating_sub(words.width());
        left.push(piece(model, *ink, words));
    }
    let cut = Rect { width: area.width - width, ..area };
    frame.render_widget(Line::from(left).style(surface), cut);
    let at = Rect { x: area.right() - width, width, ..area };
    frame.render_widget(right.style(surface), at);
}

/// A row of the summary: the label (only on the first row of a sentence) and the text.
type Row = (Option<Label>, Vec<(Ink, String)>);

/// The rows of the summary. Their number seldom changes, so that the panels do not move.
pub(crate) fn summary_lines(model: &Model, area: Rect) -> Vec<Row> {
    let width = usize::from(area.width - LABEL);
    let lines = about(model);
    // A cause often takes two rows.
    let has_news =
        || lines.len() > 4 || model.view().is_some_and(|view| view.problems().next().is_some());
    let want =
        if area.height >= 30 || model.place() == Screen::Cluster && has_news() { 5 } else { 4 };
    let least: Vec<usize> = lines.iter().map(|l| l.reported.least(width)).collect();
    // Further sentences are shown only if they all fit. The next step always is.
    let always =
        lines.iter().rposition(|line| line.label.word() == "NEXT").map_or(0, |at| at + 1).max(3);
    let mut shown = lines.len().min(want).max(always.min(lines.len()));
    while shown > always && least[..shown].iter().sum::<usize>() > want {
        shown -= 1;
    }
    let mut rows = least[..shown].to_vec();
    let mut left = want.saturating_sub(rows.iter().sum());
    for (row, line) in rows.iter_mut().zip(&lines) {
        while left > 0 && line.reported.whole(width).len() > *row {
            *row += 1;
            left -= 1;
        }
    }
    let mut drawn = vec![];
    for (line, rows) in lines.into_iter().take(shown).zip(rows) {
        let mut label = Some(line.label);
        for words in line.reported.fit(width, rows) {
            drawn.push((label.take(), words));
        }
    }
    while drawn.len() < want {
        drawn.push((None, vec![]));
    }
    // The panels keep at least half of the rows.
    drawn.truncate(usize::from(area.height / 3).max(want));
    drawn
}

/// The sentences that the summary has no space to show in full.
pub(crate) fn cut_short(model: &Model) -> Vec<headline::Line> {
    let width = model.size.0.max(super::SIZE_MIN.0);
    let rows = summary_lines(model, Rect::new(0, 0, width, model.size.1));
    let mut lines = about(model);
    lines.retain(|line| {
        line.reported
            .whole((width - LABEL).into())
            .iter()
            .any(|own| rows.iter().all(|(_, row)| row != own))
    });
    lines
}

/// The summary sentences of the current screen.
pub(crate) fn about(model: &Model) -> Vec<headline::Line> {
    let Some(view) = model.view() else { return connecting(model) };
    if model.is_old() && model.place() != Screen::Settings {
        return old(model);
    }
    let mut lines = model.component().summary(model, view);
    if model.door().access == Access::ReadOnly || model.replay.is_some() {
        lines = lines.into_iter().map(headline::Line::for_reader).collect();
    }
    if let Some(replay) = &model.replay {
        lines.insert(0, replay_line(model, replay));
    } else if let (Some((seen, missed)), Some(line)) =
        (&model.frozen, lines.iter_mut().find(|line| line.label.word() != "tabs"))
    {
        line.label = Label::Badge(Mark::Unknown, Ink::Unknown, "FROZEN".into());
        let words = std::mem::take(&mut line.reported);
        line.reported = frozen(model, seen, *missed).then(1, " · was: ").and(1, "", words);
    }
    lines
}

/// The summary of a frozen screen: the age of the frozen view, and the current state.
fn frozen(model: &Model, seen: &Seen, missed: u32) -> Sentence {
    let age = number::since(seen.age(model.moment.now));
    let mut sentence = Sentence::text(format!("as of {age} ago"));
    if missed > 0 {
        let s = if missed == 1 { "" } else { "s" };
        sentence = sentence.say(Ink::Muted, format!(", {missed} update{s} since"));
    }
    if let Some(now) = model.seen().map(|s| &s.view) {
        let primary = now.primary.as_ref().map_or("none", |p| p.as_str());
        let (_, ink) = headline::state(now.state);
        sentence = sentence
            .then(0, "; now: ")
            .say(ink, now.state.word())
            .say(Ink::Text, format!(", primary: {primary}"));
    }
    let key = super::keys_of(model, Action::Freeze).into_iter().next().unwrap_or_default();
    sentence.then(0, " · ").say(Ink::Key, key).say(Ink::Text, " unfreezes")
}

/// The four answers, and the last role change. Without one, a tall terminal has the cost of a failure.
pub(crate) fn of_cluster(model: &Model, view: &ClusterView) -> Vec<headline::Line> {
    let since = model.since();
    let mut lines = answers::lines(view, model.since());
    lines.extend(next(model));
    let cost = || (model.size.1 >= super::ROOMY_ROWS).then(|| headline::cost(view, since));
    lines.extend(headline::moved(view, since).or_else(cost));
    lines
}

/// The user's next step, with the key that opens it.
pub(crate) fn next(model: &Model) -> Option<headline::Line> {
    let next = model.next_step()?;
    let mut line = next.line();
    let has_focus = model.focus().is_none_or(|focus| focus == NEXT);
    let keys = super::keys_of(model, if has_focus { Action::Open } else { Action::NextStep });
    if let Some((target, key)) = next.command.filter(|_| model.overlay.is_none()).zip(keys.first())
    {
        let when = if target == Target::Done { "\u{a0}when\u{a0}done" } else { "" };
        line.reported = line.reported.then(0, " ").say(Ink::Key, format!("[{key}{when}]"));
    }
    Some(line)
}

/// The summary of a stale view: the last known state, and the next connection attempt.
fn old(model: &Model) -> Vec<headline::Line> {
    let age = model.age().map_or("some time".into(), number::since);
    let mut sentence = Sentence::text(format!("the data below is {age} old"));
    if let Some(view) = model.view() {
        sentence = sentence.say(Ink::Text, format!(": last state {}", view.state.word()));
        if view.state != ClusterState::Healthy {
            sentence = sentence.and(1, ", ", Sentence::from_text(&view.why, Ink::Muted));
        }
    }
    let meanwhile = match model.view().and_then(|v| v.run.as_ref()).filter(|r| r.outcome.is_none())
    {
        Some(run) => Sentence::text(format!(
            "plan {} was running: it continues without the plane or this console",
            run.plan.short()
        )),
        None => Sentence::text("the agents maintain the lease with or without a plane"),
    };
    vec![
        headline::Line::badge(Mark::Unknown, Ink::Unknown, "UNKNOWN", sentence),
        headline::Line::quiet("connection", tries(model, model.door())),
        headline::Line::quiet("meanwhile", meanwhile),
    ]
}

/// The state of one connection, as a sentence.
pub(crate) fn tries(model: &Model, endpoint: &Door) -> Sentence {
    match &endpoint.link {
        Link::Lost { why, attempt, retry_at, since } => {
            let left = model.moment.now.until(*retry_at);
            let whole = retry_at.since(*since);
            Sentence::text(format!("attempt {attempt} in "))
                .gauge(Ink::Warn, Gauge::of(left.0, whole.0, 8))
                .say(Ink::Text, format!(" {}", number::countdown(left)))
                .then(0, " · ")
                .say(Ink::Key, super::keys_of(model, Action::Retry).join(" "))
                .say(Ink::Text, ": now")
                .then(1, " · ")
                .say(Ink::Text, why.clone())
        }
        Link::Connecting { target, attempt } => {
            Sentence::text(format!("connecting to {target}, attempt {attempt}"))
        }
        Link::Live { target, .. } => {
            Sentence::text(format!("connected to {target}, but receiving no updates"))
        }
        Link::Idle => Sentence::text("starting"),
    }
}

fn connecting(model: &Model) -> Vec<headline::Line> {
    if model.door().link == Link::Idle && !model.starting.is_empty() {
        let what = Sentence::text("The lab is starting; this takes a few seconds");
        return vec![headline::Line::badge(Mark::Running, Ink::Unknown, "STARTING", what)];
    }
    let what = match &model.door().link {
        Link::Idle => Sentence::text("starting"),
        Link::Live { target, .. } => {
            Sentence::text(format!("connected to {target}, waiting for the first status"))
        }
        _ => Sentence::text("no status received yet"),
    };
    let mut lines = vec![headline::Line::badge(Mark::Unknown, Ink::Unknown, "UNKNOWN", what)];
    if !matches!(model.door().link, Link::Idle | Link::Live { .. }) {
        lines.push(headline::Line::quiet("connection", tries(model, model.door())));
    }
    lines
}

/// The panel of connection attempts, newest first.
pub(crate) fn tried(model: &Model) -> Panel<'static> {
    let (width, _) = super::widths(model);
    let mut lines = vec![];
    for (at, what) in model.door().tries.iter().rev() {
        let clock = model.clock(*at);
        let sentence = Sentence::text(what.clone());
        lines.extend(super::parts::labelled(
            model,
            &clock,
            Ink::Muted,
            &sentence,
            clock.len() + 3,
            width,
        ));
    }
    Panel::lines("link", "CONNECTION", lines).fact(Ink::Muted, "newest first").least(3)
}

/// The page shown until the first view arrives.
pub(crate) fn waiting(model: &Model) -> Page<'_> {
    let mut lines: Vec<Line<'static>> = vec![];
    for step in &model.starting {
        lines.extend(super::parts::reported(
            model,
            &Sentence::new().say(Ink::Muted, step.clone()),
            1,
            usize::from(model.size.0),
        ));
    }
    for (at, what) in &model.door().tries {
        let clock = model.clock(*at);
        lines.extend(super::parts::labelled(
            model,
            &clock,
            Ink::Muted,
            &Sentence::text(what.clone()),
            clock.len() + 3,
            usize::from(model.size.0).saturating_sub(2),
        ));
    }
    let mut page = Page::new(vec![Panel::lines("waiting", "CONNECTING", lines)]);
    page.keys = vec![Action::Retry, Action::Settings];
    page
}

/// Draws the summary.
pub(crate) fn draw_summary(model: &Model, frame: &mut Frame<'_>, lines: Vec<Row>, area: Rect) {
    frame.buffer_mut().set_style(area, model.theme.style(Role::Surface));
    for (i, (label, words)) in lines.into_iter().enumerate() {
        let y = area.y + u16::try_from(i).unwrap_or(0);
        if y >= area.bottom() {
            return;
        }
        let row = Rect { y, height: 1, ..area };
        if let Some(label) = label {
            let (style, mark, words) = match label {
                Label::Badge(mark, ink, words) => {
                    (model.theme.style(Role::badge(ink)), mark, words)
                }
                Label::Word(mark, ink, words) => {
                    let role =
                        model.theme.style(Role::Surface).patch(model.theme.style(Role::from(ink)));
                    (role, mark, words)
                }
            };
            let glyph = model.glyphs.mark(mark);
            let gap = if glyph.is_empty() { "" } else { " " };
            let text = format!(" {glyph}{gap}{words} ");
            frame.render_widget(
                Line::from(Text::styled(text, style)),
                Rect { x: row.x + 1, width: LABEL - 1, ..row },
            );
        }
        let pieces: Vec<Text<'_>> =
            words.into_iter().map(|(ink, text)| piece(model, ink, text)).collect();
        let at = Rect { x: row.x + LABEL, width: row.width - LABEL, ..row };
        frame.render_widget(Line::from(pieces), at);
        frame.buffer_mut().set_style(at, model.theme.style(Role::Surface));
    }
}

/// The first line of the summary during a replay. It shows the present too, so that a replay never
/// hides a real incident.
pub(crate) fn replay_line(model: &Model, replay: &Replay) -> headline::Line {
    let ((step, steps), at) = (replay.position(), model.clock(replay.record().record.wall));
    let mut sentence =
        Sentence::text(format!("{} at {at}, step {step} of {steps}", replay.incident));
    if let Some(live) = model.seen() {
        let state = if model.stale().is_some() { Default::default() } else { live.view.state };
        sentence = sentence
            .then(0, " · ")
            .say(Ink::Text, "now: ")
            .say(headline::state(state).1, state.word());
    }
    let badge = if replay.is_recomputed() { "RECOMPUTED" } else { "REPLAY" };
    headline::Line::badge(Mark::Running, Ink::Unreal, badge, sentence)
}
