//! A node's Health tab: health checks, eligibility for promotion, reachability and WAL positions.

use std::borrow::Cow;

use quorate_model::Span;
use quorate_model::observation::{ResourceState, VoteFacts};
use quorate_model::state::{Maker, Verdict};
use quorate_model::view::{ClusterView, NodeView};
use quorate_presentation::headline::{self, Mark};
use quorate_presentation::{Gauge, Ink, Sentence, nodes, number};
use ratatui::text::Line;
use unicode_width::UnicodeWidthStr as _;

use crate::input::command::Action;
use crate::model::Model;
use crate::view::page::{Page, Panel, left, right};
use crate::view::{self, parts, piece};

/// The node's location and PostgreSQL version.
fn location_and_version(node: &NodeView) -> String {
    let version = node.report.as_ref().map(|r| r.resource.version.as_str()).unwrap_or_default();
    if version.is_empty() { node.place.clone() } else { format!("{} · {version}", node.place) }
}

/// Sentences about a node: the reason for its health state, its activity and who can reach it.
pub(crate) fn in_words(view: &ClusterView, node: &NodeView) -> Vec<Sentence> {
    let node = &*with_problem(view, node);
    let mut sentence = vec![];
    let first = if node.why.is_empty() {
        let ink = if node.verdict == Verdict::Healthy { Ink::Text } else { Ink::Warn };
        Sentence::new().say(
            ink,
            format!(
                "{} is {}",
                node.node,
                match node.verdict {
                    Verdict::Healthy => "healthy",
                    other => other.word(),
                }
            ),
        )
    } else {
        Sentence::from_text(
            &node.why,
            if node.verdict == Verdict::Failed { Ink::Bad } else { Ink::Warn },
        )
    };
    let mut first = first;
    if let Some(r) = &node.report {
        for extra in [&r.activity, &r.complaint] {
            if !extra.is_empty() && !node.why.contains(extra.as_str()) {
                first = first.then(1, " · ").say(Ink::Text, extra.clone());
            }
        }
    }
    sentence.push(first);
    let (sees, of) = (node.votes.iter().filter(|(_, v)| *v).count(), node.votes.len());
    let blind: Vec<&str> =
        node.votes.iter().filter(|(_, v)| !*v).map(|(n, _)| n.as_str()).collect();
    let silent = node.verdict == Verdict::Failed && sees == 0 && of > 0;
    if silent && node.closed.is_empty() && view.source == Maker::Plane {
        // The reason already says how many observers cannot see the node.
        if let Some(first) = sentence.pop() {
            sentence
                .push(first.then(1, ": ").say(Ink::Text, "down or partitioned, cannot tell which"));
        }
        return sentence;
    }
    let mut second = Sentence::text(if view.source != Maker::Plane {
        "no plane is monitoring this node".into()
    } else {
        format!("seen by {sees} of {of} observers")
    });
    if !blind.is_empty() && sees > 0 {
        second = second.say(Ink::Text, format!("; not by {}", blind.join(", ")));
    }
    if !node.closed.is_empty() {
        second = second.then(1, " · ").say(
            Ink::Text,
            format!(
                "the host responds to {}, but no agent is listening",
                node.closed.iter().map(|n| n.as_str()).collect::<Vec<_>>().join(", ")
            ),
        );
    }
    let fresh = node.heartbeat_age.is_some_and(|a| a < Span::secs(2));
    if let Some(r) = node.report.as_ref().filter(|_| fresh) {
        if r.resource.sessions > 0 {
            second = second.then(1, " · ").say(
                Ink::Text,
                quorate_model::text::counted(r.resource.sessions as usize, "client session"),
            );
        }
        let vitals = view.vitals().find(|(id, _)| **id == node.node);
        if let Some(used) = vitals.and_then(|(_, own)| own.disk_percent()) {
            let free = number::bytes(r.resource.disk_free);
            second =
                second.then(1, " · ").say(Ink::Text, format!("disk used {used}%, {free} free"));
        }
        if let Some(upstream) = &r.resource.receiving_from {
            second = second.then(1, " · ").say(Ink::Text, format!("streaming from {upstream}"));
        }
        if let Some(holding) = &r.holding {
            let names: Vec<&str> = holding.sync.members.iter().map(|m| m.node.as_str()).collect();
            let confirms = if holding.sync.k == 0 {
                format!("no synchronous {} required", view.engine.vocabulary().standby)
            } else {
                format!("synchronous standbys: any {} of {}", holding.sync.k, names.join(", "))
            };
            second = second.then(1, " · ").say(Ink::Text, confirms);
        }
    }
    sentence.push(second);
    if node.role == quorate_model::topology::Role::Secondary && view.primary.is_some() {
        sentence.push(match node.lag_bytes {
            Some(lag) => {
                let flushed = number::of_limit(lag, view.rpo_bytes);
                let replayed = node.replay_lag_bytes.map_or("unknown".into(), number::bytes);
                Sentence::text(format!("flush lag {flushed} · replay lag {replayed}"))
            }
            None => Sentence::new().say(Ink::Unknown, "lag unknown"),
        });
    }
    sentence
}

/// A node as its headings describe it. Its verdict covers neither its archive nor a Redis beside PostgreSQL.
fn with_problem<'a>(view: &ClusterView, node: &'a NodeView) -> Cow<'a, NodeView> {
    match view.problems().find(|one| one.subject == node.node.as_str() && one.degrades()) {
        Some(problem) if node.verdict == Verdict::Healthy => {
            let why =
                if node.why.is_empty() { problem.summary.clone() } else { node.why.to_string() };
            Cow::Owned(NodeView { verdict: Verdict::Degraded, why: why.into(), ..node.clone() })
        }
        _ => Cow::Borrowed(node),
    }
}

pub(super) fn summary_lines(view: &ClusterView, node: &NodeView) -> Vec<headline::Line> {
    let node = &*with_problem(view, node);
    let (mark, ink) = match node.verdict {
        Verdict::Healthy => (Mark::Holds, Ink::Good),
        Verdict::Degraded | Verdict::Suspect => (Mark::Degraded, Ink::Warn),
        Verdict::Failed => (Mark::Critical, Ink::Bad),
        Verdict::Unknown => (Mark::Unknown, Ink::Unknown),
    };
    let mut words = in_words(view, node).into_iter();
    let first = Sentence::new().say(Ink::Text, format!("{}: ", nodes::role(view, node))).and(
        0,
        "",
        words.next().unwrap_or_default(),
    );
    let word = node.verdict.word().to_uppercase();
    let mut lines = vec![headline::Line::badge(mark, ink, &word, first)];
    let candidate = view.outlook.candidates.iter().find(|c| c.node == node.node);
    lines.push(headline::Line::quiet(
        "promotion",
        match candidate {
            None if view.source != Maker::Plane => {
                Sentence::text("not evaluated: no plane is reachable")
            }
            None => Sentence::text("not a candidate"),
            Some(c) if c.eligible => Sentence::text("eligible: ")
                .say(Ink::Good, format!("all {} checks pass", c.checks.len()))
                .then(1, " · ")
                .say(Ink::Text, format!("rank {}", c.rank)),
            Some(c) => {
                let mut sentence = Sentence::text("not eligible: ");
                for (i, check) in c.failing().enumerate() {
                    if i > 0 {
                        sentence = sentence.then(1, "; ");
                    }
                    sentence = sentence.say(
                        Ink::Bad,
                        format!("{} {}, needs {}", check.name, check.value, check.limit),
                    );
                }
                sentence
            }
        },
    ));
    let mut seen = words.next().unwrap_or_default();
    for more in words {
        seen = seen.and(1, " · ", more);
    }
    lines.push(headline::Line::quiet("status", seen));
    lines
}

pub(super) fn page<'a>(model: &'a Model, view: &'a ClusterView, node: &'a NodeView) -> Page<'a> {
    let (width, side) = view::widths(model);
    let mut panels = vec![
        Panel::lines("layers", "HEALTH CHECKS", layers(model, node, width))
            .fact(Ink::Muted, location_and_version(node))
            .least(4),
    ];
    let mut lines = vec![];
    for check in
        view.outlook.candidates.iter().filter(|c| c.node == node.node).flat_map(|c| c.checks.iter())
    {
        lines.extend(parts::check(model, check, width));
    }
    let failed = view
        .outlook
        .candidates
        .iter()
        .find(|c| c.node == node.node)
        .map_or(0, |c| c.checks.iter().filter(|check| !check.passed).count());
    let fact = if failed == 0 { "all pass".to_owned() } else { format!("{failed} fail") };
    if !lines.is_empty() {
        panels.push(
            Panel::lines("checks", "PROMOTION CHECKS", lines).fact(Ink::Muted, fact).least(3),
        );
    }
    let (head, lines) = voter_states(model, view, node, width);
    panels.push(Panel::lines("belief", "REACHABILITY AND VOTER STATE", lines).head(head).least(4));
    panels.push(
        Panel::lines(
            "log",
            if view.engine.capabilities().durable_writes {
                "WAL POSITIONS"
            } else {
                "REPLICATION OFFSETS"
            },
            positions(model, view, node, width),
        )
        .least(2),
    );
    panels.push(view::states::of_node(model, view, node));
    panels.extend(view::chart::of_node(model, view, &node.node, width));
    let of_it = || {
        view.records.iter().rev().filter(|r| headline::names(&r.record.text, node.node.as_str()))
    };
    let (mut facts, marks) = parts::facts(model, of_it(), false, 40, width);
    if facts.is_empty() {
        let none = Sentence::new().say(Ink::Muted, format!("no recent events for {}", node.node));
        facts = parts::reported(model, &none, 1, width);
    }
    panels.push(Panel::marked("facts", "EVENTS", facts, marks).first(None).least(2));
    let mut page = Page::new(panels);
    page.foot = Sentence::new().say(
        Ink::Muted,
        node.heartbeat_age.map_or("never seen".into(), |a| {
            let who = if view.supervisor.is_some() { "" } else { "agent " };
            format!("{who}last seen {} ago", number::age(a + model.since()))
        }),
    );
    page.keys =
        vec![Action::NextPanel, Action::ReadAll, Action::Why, Action::Earlier, Action::Back];
    if let Some(side) = side {
        page.side = side_panels(model, node, side);
    }
    page
}

fn layers(model: &Model, node: &NodeView, width: usize) -> Vec<Line<'static>> {
    let head =
        format!(" {:<8}{:>9}{:>9}{:>9}{:>9}  OF LIMIT", "CHECK", "P50", "P95", "P99", "LIMIT");
    let mut lines = vec![Line::from(piece(model, Ink::Muted, head))];
    let Some(health) = &node.health else {
        lines.push(Line::from(piece(model, Ink::Unknown, " no measurements yet")));
        return lines;
    };
    for layer in &health.layers {
        let over = layer.p99 > layer.limit;
        let ink = if over { Ink::Bad } else { Ink::Text };
        let mut pieces = vec![
            piece(model, Ink::Text, format!(" {}", left(&layer.name, 8))),
            piece(model, Ink::Text, right(&number::span(layer.p50), 9)),
            piece(model, Ink::Text, right(&number::span(layer.p95), 9)),
            piece(model, ink, right(&number::span(layer.p99), 9)),
            piece(model, Ink::Muted, right(&number::span(layer.limit), 9)),
            piece(model, Ink::Text, "  "),
        ];
        pieces.extend(parts::gauge(model, ink, Gauge::of(layer.p99.0, layer.limit.0, 12)));
        lines.push(Line::from(pieces));
    }
    let mut score = Sentence::new()
        .say(Ink::Muted, "health score ")
        .say(Ink::Text, format!("{} of 1000", health.score));
    for part in &health.parts {
        let name = if part.name == "heard" { "heartbeat" } else { &part.name };
        score = score.say(Ink::Muted, format!(" · {name} {}", part.milli));
    }
    lines.extend(parts::reported(model, &score, 1, width));
    lines
}

/// Formats one field of a voter's state.
type Belief = fn(&VoteFacts) -> String;

/// A table with one column per node: whether it sees this node, and its voter state. Values that
/// differ from this node's are highlighted.
fn voter_states(
    model: &Model,
    view: &ClusterView,
    node: &NodeView,
    width: usize,
) -> (Line<'static>, Vec<Line<'static>>) {
    const LABEL: usize = 10;
    let others = view.nodes.iter().filter(|n| n.node != node.node);
    let all: Vec<&NodeView> = std::iter::once(node).chain(others).collect();
    let longest = all.iter().map(|n| n.node.as_str().width()).max().unwrap_or(0);
    let cell = longest.clamp(9, 20) + 3;
    let available = (width.saturating_sub(LABEL) / cell).max(1);
    let (here, rest) = all.split_at(available.min(all.len()));
    let since = model.since();
    let vote = |n: &NodeView| {
        let fresh = n.heartbeat_age.is_some_and(|age| age + since < Span::secs(2));
        n.report.as_ref().filter(|_| fresh).map(|r| r.vote.clone())
    };
    let sees = |observer: &NodeView| {
        let seen = node.votes.iter().find(|(name, _)| *name == observer.node).map(|(_, s)| *s);
        match seen {
            _ if observer.node == node.node => (Ink::Muted, "-".to_owned()),
            None => (Ink::Unknown, "?".to_owned()),
            Some(sees) => {
                let (mark, ink) = model.glyphs.held(sees);
                (ink, format!("{mark} {}", if sees { "yes" } else { "no" }))
            }
        }
    };
    let mut rows: Vec<(&str, Vec<(Ink, String)>)> =
        vec![("contact", here.iter().map(|n| sees(n)).collect())];
    let believes: [(&str, Belief); 3] = [
        ("lease", |v| match v.holder.as_ref().filter(|_| !v.released) {
            Some(holder) => holder.node.to_string(),
            None => "none".into(),
        }),
        ("epoch", |v| v.epoch.to_string()),
        ("voters", |v| if v.votes { v.voters.to_string() } else { "no vote".into() }),
    ];
    for (label, value) in believes {
        let own = vote(node).map(|v| value(&v));
        let cells = here.iter().map(|n| match vote(n).map(|v| value(&v)) {
            None => (Ink::Unknown, "?".to_owned()),
            Some(sentence) if own.as_ref().is_none_or(|own| *own == sentence) => {
                (Ink::Text, sentence)
            }
            Some(sentence) => (Ink::Warn, sentence),
        });
        rows.push((label, cells.collect()));
    }
    let head: String = here
        .iter()
        .map(|n| left(if n.node == node.node { "THIS NODE" } else { n.node.as_str() }, cell))
        .collect();
    let head = Line::from(piece(model, Ink::Muted, format!("{}{head}", " ".repeat(LABEL))));
    let mut lines: Vec<Line<'static>> = rows
        .into_iter()
        .map(|(label, cells)| {
            let label = piece(model, Ink::Muted, left(&format!(" {label}"), LABEL));
            let cells = cells
                .into_iter()
                .map(|(ink, words)| piece(model, ink, format!("{} ", left(&words, cell - 1))));
            Line::from(std::iter::once(label).chain(cells).collect::<Vec<_>>())
        })
        .collect();
    if !rest.is_empty() {
        let mut sentence = Sentence::new();
        for observer in rest {
            let (ink, words) = sees(observer);
            let mark = words.split(' ').next().unwrap_or_default().to_owned();
            sentence = sentence.say(ink, format!("{mark}\u{a0}{}  ", observer.node));
        }
        lines.insert(1, Line::default());
        let more = parts::labelled(model, "others", Ink::Muted, &sentence, LABEL, width);
        lines.splice(1..2, more);
    }
    (head, lines)
}

fn database(state: Option<&ResourceState>) -> (Ink, &'static str) {
    let ink = match state {
        Some(ResourceState::Primary) => Ink::Good,
        Some(ResourceState::Stopped(_) | ResourceState::Hung) => Ink::Bad,
        Some(ResourceState::Starting | ResourceState::Rebuilding) => Ink::Warn,
        Some(ResourceState::Standby | ResourceState::None) => Ink::Text,
        Some(ResourceState::Unknown) | None => Ink::Unknown,
    };
    (ink, state.map_or("unknown", |s| s.word()))
}

fn positions(
    model: &Model,
    view: &ClusterView,
    node: &NodeView,
    width: usize,
) -> Vec<Line<'static>> {
    let Some(report) = &node.report else {
        return parts::reported(
            model,
            &Sentence::new().say(Ink::Unknown, "this node has never reported"),
            1,
            width,
        );
    };
    let r = &report.resource;
    let ((ink, word), terms) = (database(Some(&r.state)), view.engine.vocabulary());
    let mut sentence = Sentence::new().say(ink, word).say(
        Ink::Text,
        format!(
            " · {} {}, {} {}",
            terms.timeline,
            r.position.timeline,
            terms.offset,
            nodes::offset(view, r.position)
        ),
    );
    if matches!(r.state, ResourceState::Standby) && view.engine.capabilities().durable_writes {
        sentence =
            sentence.say(Ink::Text, format!(" · flushed {} · replayed {}", r.flushed, r.replayed));
    }
    if let Some(lag) = node.lag_bytes {
        let lag = number::of_limit(lag, view.rpo_bytes);
        sentence = sentence.say(Ink::Text, format!(" · flush lag {lag}"));
    }
    if let Some(lag) = node.replay_lag_bytes {
        sentence = sentence.say(Ink::Text, format!(" · replay lag {}", number::bytes(lag)));
    }
    let mut lines = parts::reported(model, &sentence, 1, width);
    if let Some(redis) = &r.companion {
        let state = nodes::redis(node, model.since()).unwrap_or("unknown");
        let at = redis.facts.position;
        let sentence =
            Sentence::text(format!("Redis: {state} · epoch {}, offset {}", at.timeline, at.lsn.0));
        let sentence = sentence.and(0, " · ", Sentence::from_text(&redis.facts.trouble, Ink::Warn));
        lines.extend(parts::reported(model, &sentence, 1, width));
    }
    if !r.trouble.is_empty() {
        lines.extend(parts::reported(
            model,
            &Sentence::new().say(Ink::Warn, r.trouble.clone()),
            1,
            width,
        ));
    }
    if let Some(setback) = &r.setback {
        let tries = match setback.times {
            1 => format!("an attempt failed at {}", model.clock(setback.last)),
            n => format!(
                "{n} attempts failed since {}, the last at {}",
                model.clock(setback.first),
                model.clock(setback.last)
            ),
        };
        let what = Some(&setback.what).filter(|what| **what != r.trouble);
        let words = what.map_or(tries.clone(), |what| format!("{tries}: {what}"));
        lines.extend(parts::reported(model, &Sentence::new().say(Ink::Warn, words), 1, width));
    }
    for available in &report.disks {
        let free = match available.total {
            0 => "unknown".into(),
            total => format!("{} free of {}", number::bytes(available.free), number::bytes(total)),
        };
        let words = format!("{free} · {}", available.path);
        lines.extend(parts::labelled(
            model,
            &available.what,
            Ink::Muted,
            &Sentence::text(words),
            13,
            width,
        ));
    }
    lines
}

fn side_panels<'a>(model: &'a Model, node: &'a NodeView, width: usize) -> Vec<Panel<'a>> {
    let mut lines = vec![];
    let mut say = |name: &str, value: String| {
        lines.extend(parts::labelled(model, name, Ink::Muted, &Sentence::text(value), 14, width));
    };
    say("node", node.node.as_str().to_owned());
    say("address", node.address.clone());
    say("location", node.place.clone());
    say("config role", node.declared.word().to_owned());
    if let Some(r) = &node.report {
        say("instance id", r.member.incarnation.as_str().to_owned());
        say("version", r.resource.version.clone());
        say("agent", format!("PID {}", r.pids.agent));
        if let Some(pid) = r.pids.postmaster {
            say("postmaster", format!("PID {pid}"));
        }
        say(
            "sync setting",
            match r.resource.sync_setting.as_str() {
                "" => "none".to_owned(),
                set => set.to_owned(),
            },
        );
        match (r.pids.guard, r.unguarded.as_str()) {
            (Some(pid), "") => say("guard", format!("PID {pid}")),
            (_, "") => {}
            (_, why) => say("guard", format!("none: {why}")),
        }
        for certificate in &r.certificates {
            let what = if certificate.what == "own" { "certificate" } else { &certificate.what };
            say(what, format!("valid until {}", certificate.until.rfc3339()));
        }
    }
    vec![Panel::lines("identity", "IDENTITY", lines).least(8)]
}
