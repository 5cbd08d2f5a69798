//! Applies incoming cluster views and replies to the model.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_client::node_changes::Changed;
use quorate_health::Assessed as _;
use quorate_messages::CallReply;
use quorate_model::remedy::Intervened;
use quorate_model::state::{ClusterState, Maker};
use quorate_model::view::NodeView;
use quorate_model::wording::PartName;
use quorate_model::{NodeId, NotDone, Span};
use quorate_presentation::summary::calls;

use super::history::Trace;
use super::planes;
use crate::event::{CallFailed, Command};
use crate::input::command::Action;
use crate::model::{Model, Overlay, Screen, Seen, Verified};
use crate::screen::drill;
use crate::settings::Bell;
use crate::view::parts;

pub(crate) fn on_view(model: &mut Model, mut seen: Seen) -> Vec<Command> {
    if planes::is_duplicate_view(model, &seen) {
        return vec![];
    }
    if seen.view.assessment.is_none() {
        seen.view = Arc::new(seen.view.assessed().into_owned());
    }
    if parts::hides_cause(model) {
        drill::hide_cause(Arc::make_mut(&mut seen.view));
    }
    let before = model.clusters.get(&seen.view.cluster).is_some_and(|s| calls(&s.view));
    let rings = calls(&seen.view) && !before && model.settings.bell == Bell::NeedsMe;
    // When an operator is called for, Enter opens their next step again.
    if calls(&seen.view) && !before && model.cluster.as_ref() == Some(&seen.view.cluster) {
        model.focus.remove(&Screen::Cluster);
    }
    if let Some((_, missed)) = &mut model.frozen {
        *missed += 1;
    }
    // A live cluster takes precedence over one known only from a saved view.
    let kept = |s: &Seen| s.older > Span::ZERO;
    if model.cluster.is_none() || !model.settled && model.seen().is_some_and(kept) {
        model.cluster = Some(seen.view.cluster.clone());
    }
    model.settled |= model.cluster.as_ref() == Some(&seen.view.cluster);
    let first = model.clusters.values().all(kept);
    note_traces(model, &seen);
    keep_records(model, &mut seen);
    keep_idle_positions(model, &mut seen);
    if seen.view.source == Maker::Plane {
        if let Some(plan) = model.awaited(&seen.view.cluster) {
            let is_it = seen.view.run.as_ref().is_some_and(|r| r.plan == *plan);
            if is_it || std::mem::take(&mut model.unsure) {
                model.awaited = None;
            }
        }
        if let Some(run) = &seen.view.run {
            model.screens.run.insert(seen.view.cluster.clone(), run.clone());
        }
    }
    model.retain_older_records(&seen.view);
    let cluster = seen.view.cluster.clone();
    model.see(seen);
    model.starting.clear();
    // Do not switch clusters while a dialog is open.
    if let Some(wanted) = model.wanted.take_if(|_| model.overlay.is_none()) {
        if model.meant(&wanted).iter().any(|s| s.view.cluster == cluster) {
            model.cluster = Some(cluster);
        } else {
            if first {
                model.tell(format!("cluster {wanted} has not been seen yet"), true);
            }
            model.wanted = Some(wanted);
        }
    }
    if rings { vec![Command::Bell] } else { vec![] }
}

/// Agents keep no audit records or runbook runs, so without a plane the last ones received are retained.
fn keep_records(model: &Model, seen: &mut Seen) {
    let Some(before) = model.clusters.get(&seen.view.cluster) else { return };
    if seen.view.source != Maker::Plane && seen.view.records.is_empty() {
        let view = Arc::make_mut(&mut seen.view);
        view.records.clone_from(&before.view.records);
        view.record_count = before.view.record_count;
        view.runbooks.runs.clone_from(&before.view.runbooks.runs);
    }
}

/// The agent's test writes advance the LSNs of an idle cluster all the time, and redrawing them would be most
/// of the console's output. While the cluster is healthy, such small steps are shown every few seconds.
fn keep_idle_positions(model: &Model, seen: &mut Seen) {
    const PERIOD_MS: i64 = 5_000;
    const IDLE_BYTES: u64 = 2_048;
    let Some(before) = model.clusters.get(&seen.view.cluster).map(|seen| &seen.view) else {
        return;
    };
    let position = |node: &NodeView| node.report.as_ref().map(|report| report.resource.position);
    let is_idle = |(old, new): (&NodeView, &NodeView)| {
        let both = position(old).zip(position(new)).filter(|_| old.node == new.node);
        both.is_some_and(|(old, new)| {
            old.timeline == new.timeline && old.lsn.0.abs_diff(new.lsn.0) < IDLE_BYTES
        })
    };
    if seen.view.state == ClusterState::Healthy
        && before.made.0 / PERIOD_MS == seen.view.made.0 / PERIOD_MS
        && before.nodes.iter().zip(&seen.view.nodes).all(is_idle)
    {
        for (old, new) in before.nodes.iter().zip(&mut Arc::make_mut(&mut seen.view).nodes) {
            if let Some((shown, report)) = position(old).zip(new.report.as_mut()) {
                report.resource.position = shown;
            }
        }
    }
}

fn note_traces(model: &mut Model, seen: &Seen) {
    let cluster = &seen.view.cluster;
    let known: BTreeSet<&NodeId> = seen.view.nodes.iter().map(|n| &n.node).collect();
    let before = model.clusters.get(cluster).into_iter().flat_map(|before| &before.view.nodes);
    for gone in before.filter(|n| !known.contains(&n.node)) {
        let key = (cluster.clone(), gone.node.clone());
        model.lags.remove(&key);
        model.phis.remove(&key);
    }
    model.charts.note(&seen.view);
    for node in &seen.view.nodes {
        let key = (cluster.clone(), node.node.clone());
        let begin = || Trace::begin(&node.lag_history, seen.at);
        model.lags.entry(key.clone()).or_insert_with(begin).note(seen.at, node.total_lag());
        let phi = seen.view.phi_limits.map(|_| node.phi_milli);
        model.phis.entry(key).or_default().note(seen.at, phi);
    }
}

/// Applies the reply to a call. `here` is true if it concerns the current cluster.
pub(crate) fn on_reply(model: &mut Model, reply: Result<CallReply, CallFailed>, here: bool) {
    model.calling = None;
    let asked = model.asked.take();
    // If the outcome is unknown, wait for the next view. An earlier run says nothing about it.
    model.unsure = matches!(&reply, Err(failed) if failed.outcome_unknown);
    if !model.unsure && !matches!(reply, Ok(CallReply::Accepted { .. })) {
        model.awaited = None;
    }
    match reply {
        Ok(CallReply::Plan { .. }) => {
            if here {
                model.go_to(Screen::Plan);
            }
            model.tell("the plan is pending, not started", false);
        }
        Ok(CallReply::Runbook(run)) => {
            if here {
                model.screens.runbook.run = Some(run.run);
                // The selection follows the current step again.
                model.selected.remove(&(Screen::Runbook, "steps"));
                model.scroll.remove(&(Screen::Runbook, "step"));
                model.focus.remove(&Screen::Runbook);
                model.go_to(Screen::Runbook);
            }
            let step =
                run.at().map(|(_, step)| format!(" at step {}", step.id)).unwrap_or_default();
            model.tell(format!("run {} is {}{step}", run.run, run.state.word()), false);
        }
        Ok(CallReply::Accepted { plan }) => {
            model.tell(
                match (asked, plan.short()) {
                    (Some(Action::Hold), plan) => held(plan),
                    (_, "") => "done: the plane accepted the request".to_owned(),
                    (Some(Action::Approve), plan) => format!("you approved plan {plan}"),
                    (Some(Action::Reject), plan) => format!("you rejected plan {plan}"),
                    (Some(Action::ApproveCommand), _) => "you approved the command".to_owned(),
                    (Some(Action::RejectCommand), _) => "you rejected the command".to_owned(),
                    (Some(Action::CloseReview), plan) => {
                        format!("you closed the review of plan {plan}")
                    }
                    (Some(Action::Dismiss), plan) => {
                        format!("plan {plan} dismissed; nothing was changed")
                    }
                    (_, plan) => {
                        format!("plan {plan} is running; it continues without this console")
                    }
                },
                false,
            );
        }
        Ok(CallReply::Incident(Some(incident))) => {
            model.tell(format!("recorded in {}", incident.id), false);
        }
        Ok(CallReply::Intervened(Intervened::Done(what))) => {
            // The problem's card shows whether it worked.
            let attempt = model.screens.cluster.attempt.as_ref();
            if here && attempt.is_some_and(|one| matches!(one.stage, super::remedies::Stage::Sent))
            {
                model.go_to(Screen::Cluster);
            }
            model.tell(what, false)
        }
        Ok(CallReply::Intervened(Intervened::Refused(why))) => {
            refused(model, NotDone::new("node", why), here)
        }
        Ok(CallReply::Intervened(Intervened::Unknown(why))) => unknown(model, why, here),
        Ok(CallReply::BackupStarted { node, .. }) => {
            model.tell(format!("started on {node}"), false)
        }
        Ok(CallReply::JobStarted(run)) => {
            model.tell(format!("{}: {}", run.job, run.state.word()), run.state.is_bad())
        }
        Ok(CallReply::Refused(why)) => refused(model, why, here),
        Ok(CallReply::Verified { parts, .. }) => {
            let at = model.clock(model.moment.wall);
            // Report the test write first, because it is the point of the verification.
            let mut failed: Vec<_> = parts.iter().filter(|(_, held, _)| !held).collect();
            failed.sort_by_key(|(name, ..)| *name != PartName::Write);
            let text = match failed.as_slice() {
                [] => format!("verified at {at}: test write read back"),
                [(name, _, found), rest @ ..] => {
                    let rest: String = rest.iter().map(|(name, ..)| format!("; {name}")).collect();
                    format!("not verified at {at}: {name}: {found}{rest}")
                }
            };
            let bad = !failed.is_empty();
            model.tell(text, bad);
            if here && model.overlay.is_none() {
                model.overlay = Some(Overlay::Verified(Verified { at, parts }));
            }
        }
        Ok(
            CallReply::View(_)
            | CallReply::Audit { .. }
            | CallReply::Approvals { .. }
            | CallReply::RunbookSource(_)
            | CallReply::Export(_)
            | CallReply::AuditHeads { .. }
            | CallReply::Incident(None)
            | CallReply::History(_)
            | CallReply::Journal { .. }
            | CallReply::Clusters(_)
            | CallReply::ClustersReloaded(_)
            | CallReply::Regions(_)
            | CallReply::Settings(_)
            | CallReply::NodeSettings(_)
            | CallReply::Link(_)
            | CallReply::Inspection(_)
            | CallReply::SettingsChecked { .. }
            | CallReply::UpgradeChecked(_)
            | CallReply::Revision(_)
            | CallReply::Backups(_)
            | CallReply::Reloaded(_)
            | CallReply::Configuration(_)
            | CallReply::Why(_),
        ) => {}
        Err(failed) if failed.outcome_unknown => unknown(model, failed.why, here),
        Err(failed) => model.tell(format!("failed: {}; nothing was changed", failed.why), true),
    }
}

/// The message for an accepted `:hold`. A plan that has already started continues.
fn held(plan: &str) -> String {
    match plan {
        "" => "done: the title bar shows whether a hold is in effect".to_owned(),
        plan => format!("automatic role changes are paused; plan {plan} had started and continues"),
    }
}

fn refused(model: &mut Model, why: NotDone, here: bool) {
    model.tell(format!("refused by {}: {}", why.check, why.why), true);
    if here && model.overlay.is_none() {
        model.overlay = Some(Overlay::Refused(why));
    }
}

pub(crate) fn on_changed(model: &mut Model, ended: Changed, here: bool) {
    model.calling = None;
    model.asked = None;
    match ended {
        Changed::Done(words) => model.tell(words, false),
        Changed::Refused(why) => refused(model, why, here),
        Changed::NotAsked(why) => model.tell(format!("request not sent: {why}"), true),
        Changed::Unknown(what) => unknown(model, what, here),
    }
}

/// Reports an unknown outcome in a dialog, so that the next key press does not dismiss it.
fn unknown(model: &mut Model, what: String, here: bool) {
    model.tell(format!("OUTCOME UNKNOWN: {what}"), true);
    if here && model.overlay.is_none() {
        model.overlay = Some(Overlay::Unknown(what));
    }
}
