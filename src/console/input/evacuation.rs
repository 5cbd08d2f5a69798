//! The Region screen's commands, and the dialog that confirms an evacuation or its approval.

use crossterm::event::{KeyCode, KeyEvent, KeyEventKind};
use quorate_client::evacuation::Unapproved;
use quorate_engine::evacuation::{self, FleetKind, FleetPlan, Standing, Terms};
use quorate_engine::regions;
use quorate_model::view::ClusterView;

use super::command::Action;
use super::confirm::{READ_FIRST, READ_FOR};
use super::line;
use super::palette::TOGETHER;
use crate::event::{Change, Command, EvacuationChange};
use crate::model::{Model, Overlay, Screen};
use crate::screen::Done;
use crate::state::dialogs::EvacuationDialog;

impl Model {
    /// The clusters of the current plane.
    pub(crate) fn plane_views(&self) -> Vec<&ClusterView> {
        let own =
            self.clusters.values().filter(|seen| self.doors[seen.door].plane == self.door().plane);
        own.map(|seen| &*seen.view).collect()
    }

    /// Whether the current cluster is in more than one.
    pub(crate) fn has_regions(&self) -> bool {
        let nodes = self.view().map_or(&[][..], |view| &view.nodes);
        nodes.iter().any(|node| node.region() != nodes[0].region())
    }

    /// The regions of the current plane's clusters.
    pub(crate) fn regions(&self) -> Vec<String> {
        evacuation::regions(self.plane_views()).into_iter().collect()
    }

    /// The region on the Region screen: the chosen one, or that of the current cluster's primary.
    pub(crate) fn shown_region(&self) -> String {
        let own = || {
            self.view().and_then(|view| {
                regions::primary_region(view).or(Some(view.nodes.first()?.region()))
            })
        };
        self.selected
            .get(&(Screen::Region, "regions"))
            .map(String::as_str)
            .or_else(own)
            .unwrap_or_default()
            .to_owned()
    }

    /// The plan that would evacuate a region. An unfinished evacuation is resumed on its own terms.
    pub(crate) fn evacuation_plan(&self, region: &str, reason: &str) -> FleetPlan {
        let views = self.plane_views();
        let parts = evacuation::newest(views.iter().copied(), region);
        let unfinished = parts.iter().find(|part| !matches!(part.standing, Standing::Moved { .. }));
        let terms = unfinished.map(|part| part.terms.clone()).unwrap_or_else(|| Terms {
            kind: FleetKind::RegionEvacuation,
            leave: region.to_owned(),
            to: None,
            concurrency: regions::WAVE,
            failures_max: 1,
            least_confidence: 80,
        });
        evacuation::plan(
            evacuation::in_stored_order(views, &parts),
            &terms,
            self.moment.wall,
            &self.door().who,
            reason,
        )
    }
}

pub(super) fn request(model: &mut Model, action: Action, region: &str, reason: &str) -> Done {
    show(model, region).and_then(|()| change(model, action, region, reason))
}

/// Carries out `action` if it is one of these commands; `None` if it is not.
pub(crate) fn act(model: &mut Model, action: Action, argument: &str) -> Option<Done> {
    Some(match action {
        Action::Region => show(model, argument).map(|()| None),
        Action::Evacuate | Action::ApproveEvacuation | Action::StopEvacuation => {
            let (region, reason) = argument.split_once(' ').unwrap_or((argument, ""));
            match (region, reason.trim()) {
                ("", _) | (_, "") => Err(format!(
                    "add the region and a reason, as in :{} REGION TEXT",
                    action.name()
                )),
                (_, reason) => request(model, action, region, reason),
            }
        }
        _ => return None,
    })
}

fn show(model: &mut Model, region: &str) -> Result<(), String> {
    let known = evacuation::regions(model.plane_views());
    if !region.is_empty() && !known.contains(region) {
        return Err(format!(
            "unknown region {region:?}; there are {}",
            Vec::from_iter(known).join(", ")
        ));
    }
    let region = if region.is_empty() { model.shown_region() } else { region.to_owned() };
    model.selected.insert((Screen::Region, "regions"), region);
    model.go_to(Screen::Region);
    Ok(())
}

pub(crate) fn change(
    model: &mut Model,
    action: Action,
    region: &str,
    reason: &str,
) -> Result<Option<Command>, String> {
    let views = model.plane_views();
    let parts = evacuation::newest(views.iter().copied(), region);
    let change = match action {
        Action::StopEvacuation if parts.iter().any(|part| part.standing == Standing::Waiting) => {
            let stop =
                EvacuationChange::Stop(parts.into_iter().cloned().collect(), reason.to_owned());
            model.calling = Some(model.moment.now);
            return Ok(Some(Command::Change(Change::Evacuation(stop))));
        }
        Action::StopEvacuation => return Err(format!("no cluster is waiting to leave {region}")),
        Action::ApproveEvacuation => {
            match Unapproved::in_views(&views, region, &model.door().who) {
                none if none.is_empty() => return Err("no plan of it needs your approval".into()),
                plans => EvacuationChange::Approve(plans, reason.to_owned()),
            }
        }
        _ if evacuation::is_in_progress(&parts) => return Err("it is already in progress".into()),
        _ => match model.evacuation_plan(region, reason) {
            plan if plan.waves.is_empty() => {
                return Err(format!("no cluster can or has to leave {region}"));
            }
            plan => EvacuationChange::Start(Box::new(plan)),
        },
    };
    let region = region.to_owned();
    let typed = String::new();
    let hint = String::new();
    let opened = model.moment.now;
    let dialog = EvacuationDialog { region, change, typed, hint, scroll: 0, opened };
    model.overlay = Some(Overlay::Evacuation(Box::new(dialog)));
    Ok(None)
}

impl EvacuationDialog {
    /// One row for each cluster and warning.
    pub(crate) fn rows(&self) -> Vec<String> {
        match &self.change {
            EvacuationChange::Start(plan) => {
                let cannot =
                    plan.cannot.iter().map(|(cluster, why)| format!("CANNOT  {cluster}: {why}"));
                let row = |part: quorate_model::evacuation::EvacuationPart| {
                    format!(
                        "wave {}  {}: {}",
                        part.wave + 1,
                        part.change.cluster,
                        part.change.summary
                    )
                };
                let warnings = plan.warnings.iter().map(|warning| format!("warning {warning}"));
                cannot.chain(plan.parts().into_iter().map(row)).chain(warnings).collect()
            }
            EvacuationChange::Approve(plans, _) => plans.iter().map(ToString::to_string).collect(),
            EvacuationChange::Stop(..) => vec![],
        }
    }
}

pub(crate) fn on_key(
    model: &mut Model,
    key: &KeyEvent,
    mut dialog: Box<EvacuationDialog>,
) -> Vec<Command> {
    dialog.hint.clear();
    let last = dialog.rows().len().saturating_sub(1);
    match key.code {
        KeyCode::Enter if dialog.typed.is_empty() => {
            model.tell("cancelled; no request was sent", false);
            return vec![];
        }
        KeyCode::Enter if model.burst.1 > 1 => TOGETHER.clone_into(&mut dialog.hint),
        KeyCode::Enter if dialog.typed != dialog.region => {
            dialog.hint =
                format!("{:?} is not {}", std::mem::take(&mut dialog.typed), dialog.region);
        }
        KeyCode::Enter if model.moment.now < dialog.opened + READ_FOR => {
            READ_FIRST.clone_into(&mut dialog.hint)
        }
        KeyCode::Enter => match Action::Evacuate.unavailable(model) {
            Some(why) => dialog.hint = why,
            None => {
                model.calling = Some(model.moment.now);
                return vec![Command::Change(Change::Evacuation(dialog.change))];
            }
        },
        KeyCode::Down => dialog.scroll = (dialog.scroll + 1).min(last),
        KeyCode::PageDown => dialog.scroll = (dialog.scroll + 5).min(last),
        KeyCode::Up => dialog.scroll = dialog.scroll.saturating_sub(1),
        KeyCode::PageUp => dialog.scroll = dialog.scroll.saturating_sub(5),
        KeyCode::Char(_) if key.kind == KeyEventKind::Repeat => {}
        _ => model.typing.change(&mut dialog.typed, |input| line::edit(input, key)),
    }
    model.overlay = Some(Overlay::Evacuation(dialog));
    vec![]
}
