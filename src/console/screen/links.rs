//! The logical replication links to and from the cluster.

use quorate_messages::CallRequest;
use quorate_model::link::{Divert, LinkStatus};
use quorate_model::plan::Proposal;
use quorate_model::request::OperatorRequest;
use quorate_model::text::counted;
use quorate_model::view::ClusterView;
use quorate_presentation::{Ink, Sentence, links, number};
use ratatui::text::Line;

use super::listing::{Noun, facts, of_plane};
use crate::input::command::Action;
use crate::input::intent;
use crate::model::Model;
use crate::state::dialogs::{Item, item};

pub(super) struct Links;

impl Noun for Links {
    type Entry = LinkStatus;
    const COMMAND: Action = Action::Links;
    const OTHERS: &[Action] = &[Action::Divert];
    const COLUMNS: &[&str] = &["LINK", "STATE", "LAG"];
    const WIDTHS: &[usize] = &[34, 12];
    const NONE: &str = "The cluster has no links (docs/regions/links.md).";

    fn entries<'a>(_: &'a Model, view: &'a ClusterView) -> Result<&'a [LinkStatus], &'a str> {
        of_plane(view, &view.links)
    }

    fn row(view: &ClusterView, one: &LinkStatus) -> (Ink, Vec<String>) {
        let row = links::row(view, one);
        (row.ink, vec![row.name, row.state.into(), links::lag(one)])
    }

    fn headline(view: &ClusterView) -> Sentence {
        match view.links.iter().find_map(LinkStatus::problem) {
            Some(problem) => Sentence::from_text(&problem, Ink::Warn),
            None => Sentence::text(counted(view.links.len(), "direction")),
        }
    }

    fn details(model: &Model, view: &ClusterView, one: &LinkStatus) -> Vec<Line<'static>> {
        let bytes = |bytes: Option<u64>| bytes.map_or("unknown".into(), number::bytes);
        facts(
            model,
            [
                ("direction", format!("{} to {}", one.from, one.to)),
                ("status", links::row(view, one).details),
                (
                    "WAL retained",
                    format!("{} of {}", bytes(one.retained_bytes), bytes(one.limit_bytes)),
                ),
                (
                    "clients",
                    if one.diverted { format!("diverted to {}", one.to) } else { String::new() },
                ),
                ("residency", one.forbidden.clone().unwrap_or_default()),
                ("to compare", format!("quorate link verify {}", one.name)),
            ],
        )
    }

    fn actions(view: &ClusterView, selected: Option<&LinkStatus>) -> Vec<Item> {
        let Some(link) = selected else { return vec![] };
        let back = view.links.iter().any(|link| link.from == view.cluster && link.diverted);
        let own = &view.cluster;
        let peer = link.peer_of(&view.cluster).unwrap_or(&link.to);
        let title = match back {
            true => format!("Bring back the clients of {own}"),
            false => format!("Divert the clients of {own} to {peer}"),
        };
        let request = OperatorRequest::Propose(Proposal {
            divert: Some(Divert { back, skips_drain: false }),
            divert_to: (!back).then(|| peer.clone()),
            ..Proposal::default()
        });
        vec![
            item(
                format!("{title}…"),
                Action::Divert.asking(title, intent::ONLY_PLANS, CallRequest::Operate(request)),
            )
            .unless(!link.active_active, "the link is one-way"),
        ]
    }
}
