//! The Notifications screen: each channel's state, and the deliveries that failed.

use quorate_model::notification::{ChannelState, ChannelStatus};
use quorate_model::state::Maker;
use quorate_model::text::counted;
use quorate_model::view::ClusterView;
use quorate_presentation::headline::{Line, Mark};
use quorate_presentation::{Ink, Sentence, channels};

use super::Component;
use crate::input::command::Action;
use crate::model::Model;
use crate::view::page::{Page, Panel, left};
use crate::view::{self, parts};

type Row = ratatui::text::Line<'static>;

/// The widths of the columns after the name, which gets the rest.
const WIDTHS: [usize; 6] = [11, 11, 8, 8, 11, 10];
const NAME_WIDTH_MAX: usize = 32;

pub(super) struct NotificationsScreen;

impl Component for NotificationsScreen {
    fn name(&self) -> &'static str {
        "notifications"
    }

    fn command(&self) -> Option<Action> {
        Some(Action::Notifications)
    }

    fn page<'a>(&self, model: &'a Model, view: &'a ClusterView) -> Page<'a> {
        let (width, _) = view::widths(model);
        let lines = |sentence: &Sentence| parts::reported(model, sentence, 1, width);
        let table: Vec<_> = match view.channels.as_slice() {
            _ if view.source != Maker::Plane => {
                lines(&Sentence::text("The control plane is unreachable."))
            }
            [] => lines(&Sentence::text(channels::NONE)),
            all => {
                let head = cells(model, &channels::COLUMNS, [Ink::Muted; 7], width);
                [head]
                    .into_iter()
                    .chain(all.iter().map(|channel| row(model, channel, width)))
                    .collect()
            }
        };
        let least = table.len().min(8);
        let mut page = Page::new(vec![Panel::lines("channels", "CHANNELS", table).least(least)]);
        let failures = channels::failures(&view.channels);
        if !failures.is_empty() {
            let dated = |(at, text)| parts::dated(model, at, &Sentence::text(text), width);
            let lines = failures.into_iter().flat_map(dated).collect();
            page.panels.push(Panel::lines("failures", "FAILED DELIVERIES", lines));
        }
        page.keys = vec![Action::NextPanel, Action::ReadAll, Action::Back];
        page.foot = crate::view::parts::view_age(model, view);
        page
    }

    fn summary(&self, _: &Model, view: &ClusterView) -> Vec<Line> {
        let down = view.channels.iter().filter(|channel| channel.state.is_down());
        let down: Vec<&str> = down.map(|channel| channel.name.as_str()).collect();
        let quiet = |text: String| Line::quiet("channels", Sentence::text(text));
        let first = match view.channels.len() {
            _ if view.source != Maker::Plane => {
                quiet("Unknown: only the control plane notifies".into())
            }
            0 => quiet("None is configured".into()),
            count if down.is_empty() => {
                quiet(format!("{}, none failing", counted(count, "channel")))
            }
            _ => {
                let text = format!("Notifications do not reach {}", down.join(", "));
                Line::badge(Mark::Yours, Ink::Bad, "FAILING", Sentence::text(text))
            }
        };
        vec![first, crate::view::parts::cluster_line(view)]
    }
}

fn cells(model: &Model, cells: &[impl AsRef<str>], inks: [Ink; 7], width: usize) -> Row {
    let name = width.saturating_sub(WIDTHS.iter().sum::<usize>() + 2).clamp(8, NAME_WIDTH_MAX);
    let columns = cells.iter().zip([name].into_iter().chain(WIDTHS)).zip(inks);
    let cell = |text: &str, width: usize| format!(" {}", left(text, width - 1));
    columns
        .map(|((text, width), ink)| view::piece(model, ink, cell(text.as_ref(), width)))
        .collect()
}

fn row(model: &Model, channel: &ChannelStatus, width: usize) -> Row {
    let mut inks = [Ink::Text; 7];
    inks[2] = match channel.state {
        ChannelState::Untested => Ink::Muted,
        ChannelState::Ok => Ink::Good,
        ChannelState::Failing | ChannelState::Suspended => Ink::Bad,
    };
    cells(model, &channels::row(channel), inks, width)
}
