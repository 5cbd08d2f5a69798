//! Rolling restart, for a minor upgrade or a setting that needs a restart: the standbys one at a
//! time, then a switchover, then the former primary. That is one plan under one approval. Standbys
//! alone need no approval, and are restarted with one request each.

use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::node_changes::{self, Changed, NodeChange};
use quorate_config::Identity;
use quorate_messages::reply;
use quorate_model::NodeId;
use quorate_model::avoidable_loss::LossKind;
use quorate_model::maintenance::Maintenance;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::state::{ClusterState, Phase};
use quorate_model::view::{ClusterView, NodeView};
use quorate_model::wording::joined;
use quorate_os::errln;
use quorate_wire::Client;

use crate::identity::{IdentityArguments, approval_key};
use crate::output::{Format, say};
use crate::submission::{Move, move_role};
use crate::{Outcome, node};

/// How long the cluster may take to become healthy after a step.
const HEALTHY_WITHIN: Duration = Duration::from_secs(120);
/// How long to wait at the start for reports that are in transit.
const SETTLES_WITHIN: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(200);

/// The options of a rolling restart.
#[derive(Debug)]
pub(super) struct Rolling<'a> {
    /// Restart only servers that are not running the installed version.
    pub(super) outdated: bool,
    /// The name of the primary.
    pub(super) confirm: Option<String>,
    /// Reason to record in the audit log.
    pub(super) reason: &'a str,
    pub(super) accept_loss: &'a [LossKind],
}

/// One server to restart.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Step {
    node: NodeId,
    version: String,
    installed: String,
}

/// The servers to restart; `primary` is `None` if the primary needs no restart.
#[derive(Debug)]
struct Steps {
    standbys: Vec<Step>,
    primary: Option<Step>,
    /// Nodes whose running or installed version is unknown.
    unknown: Vec<NodeId>,
}

fn report<'a>(view: &'a ClusterView, node: &NodeId) -> Option<&'a NodeReport> {
    view.nodes.iter().find(|n| n.node == *node)?.report.as_ref()
}

fn runs(report: &NodeReport) -> bool {
    matches!(report.resource.state, ResourceState::Primary | ResourceState::Standby)
}

fn steps(view: &ClusterView, outdated: bool) -> Steps {
    let mut found = Steps { standbys: vec![], primary: None, unknown: vec![] };
    for node in &view.nodes {
        let Some(report) = node.report.as_ref().filter(|r| runs(r)) else { continue };
        let version = report.resource.version.clone();
        let installed = report.resource.serving.as_ref().map_or("", |s| &*s.installed).to_owned();
        if outdated && (installed.is_empty() || version.is_empty()) {
            found.unknown.push(node.node.clone());
        } else if !outdated || installed != version {
            let step = Step { node: node.node.clone(), version, installed };
            if view.primary.as_ref() == Some(&node.node) {
                found.primary = Some(step);
            } else {
                found.standbys.push(step);
            }
        }
    }
    found
}

/// The check and reason that would stop the restart midway, as far as is known at the start.
fn blocker(view: &ClusterView, steps: &Steps) -> Option<(&'static str, String)> {
    if let Err(why) = check_healthy(view) {
        return Some(("state", format!("{why}; a rolling restart needs a healthy cluster")));
    }
    if let Some(plan) = &view.plan {
        let plan = plan.digest();
        let why = format!("plan {} is pending: execute or dismiss it first", plan.short());
        return Some(("plan", why));
    }
    if !steps.unknown.is_empty() {
        let names: Vec<&str> = steps.unknown.iter().map(NodeId::as_str).collect();
        let why = format!(
            "the installed PostgreSQL version is unknown on {}: agents check it once a minute",
            names.join(", ")
        );
        return Some(("version", why));
    }
    steps.primary.as_ref()?;
    if !view.outlook.candidates.iter().any(|c| c.eligible) {
        return Some(("candidates", "no standby is eligible for the switchover".into()));
    }
    None
}

/// Checks that the cluster is healthy, no role change is in progress, and every running standby
/// streams.
fn check_healthy(view: &ClusterView) -> std::result::Result<(), String> {
    let not = |why: String| Err(format!("{} is {}: {why}", view.name, view.state.word()));
    if view.engine_state() != ClusterState::Healthy {
        return not(view.why.to_string());
    }
    if !matches!(view.phase.phase, Phase::Steady | Phase::Stabilising) {
        return not(format!("phase {}", view.phase.phase.word()));
    }
    let Some(sends) = view.primary.as_ref().and_then(|p| report(view, p)) else {
        return not("needs a single primary".into());
    };
    let standby = |n: &&NodeView| {
        let resource = n.report.as_ref().map(|r| &r.resource);
        resource.is_some_and(|r| matches!(r.state, ResourceState::Standby))
    };
    let streams = |n: &NodeView| {
        let upstream = n.report.as_ref().and_then(|r| r.resource.receiving_from.as_ref());
        upstream.is_some()
            && (upstream != view.primary.as_ref()
                || sends.resource.standbys.iter().any(|s| s.node == n.node && s.streams()))
    };
    match view.nodes.iter().filter(standby).find(|n| !streams(n)) {
        Some(node) => not(format!("{} is not streaming", node.node)),
        None => Ok(()),
    }
}

/// The version that each agent finds installed now.
async fn ask_installed(plane: &Client, identity: &Identity) -> Result<Vec<(String, String)>> {
    let ask = async |(node, agent): (String, Client)| match agent.installed_version().await {
        Ok(version) => Some((node, version?)),
        Err(error) => {
            errln!(
                "quorate: warning: the installed version of {node} may be a minute old: {}",
                crate::output::text(&error.why)
            );
            None
        }
    };
    let asked = plane.agents(identity).await?.into_iter().map(ask);
    Ok(futures_util::future::join_all(asked).await.into_iter().flatten().collect())
}

fn note_installed(view: &mut ClusterView, installed: &[(String, String)]) {
    for (name, version) in installed {
        let node = view.nodes.iter_mut().find(|node| node.node.as_str() == name);
        if let Some(serving) = node.and_then(|node| node.report.as_mut()?.resource.serving.as_mut())
        {
            serving.installed.clone_from(version);
        }
    }
}

pub(super) async fn run(identity: &Identity, wanted: &Rolling<'_>) -> Result<Outcome> {
    let client = IdentityArguments::client(identity)?;
    // A standby's report may be one heartbeat old, and the primary's view of it one more.
    let end = Instant::now() + SETTLES_WITHIN;
    let installed = if wanted.outdated { ask_installed(&client, identity).await? } else { vec![] };
    let (view, steps) = loop {
        let mut view = fetch_view(&client).await?;
        note_installed(&mut view, &installed);
        let steps = steps(&view, wanted.outdated);
        match blocker(&view, &steps) {
            None => break (view, steps),
            Some(("state", _)) if Instant::now() < end => tokio::time::sleep(POLL).await,
            Some((check, why)) => {
                errln!("quorate: refused ({check}): {why}");
                return Ok(Outcome::Refused);
            }
        }
    };
    if steps.standbys.is_empty() && steps.primary.is_none() {
        say!("every server in {} already runs the installed PostgreSQL version", view.name);
        return Ok(Outcome::Done);
    }
    for (at, words) in plan(&steps).iter().enumerate() {
        say!("{:>3}  {words}", at + 1);
    }
    if let Some(primary) = &steps.primary {
        // The switchover must be signed, so check for the key before restarting anything.
        approval_key(identity)?;
        let Some(named) = wanted.confirm.clone().map_or_else(ask, |named| Ok(Some(named)))? else {
            errln!(
                "quorate: nothing was done: pass the name of the primary ({}) with --confirm",
                primary.node
            );
            return Ok(Outcome::Usage);
        };
        if named != primary.node.as_str() {
            errln!("quorate: refused (confirm): the primary is {}, not {named}", primary.node);
            return Ok(Outcome::Refused);
        }
        let restarts =
            Vec::from_iter(steps.standbys.iter().chain([primary]).map(|step| step.node.clone()));
        let request = Move {
            reason: wanted.reason.to_owned(),
            output: Some(Format::Table),
            confirm: Some(named),
            accept_loss: wanted.accept_loss.into(),
            maintenance: Some(Box::new(Maintenance {
                restarts: restarts.clone(),
                ..Maintenance::default()
            })),
            ..Move::default()
        };
        let outcome = move_role(&client, identity, request).await?;
        if matches!(outcome, Outcome::Done) {
            say!("restarted: {}", joined(restarts, ", "));
        }
        return Ok(outcome);
    }
    let walk = Walk { client, reason: wanted.reason };
    let outcome = walk.carry_out(&steps).await;
    if !matches!(outcome, Ok(Outcome::Done)) {
        errln!(
            "quorate: the remaining servers were not restarted; completed steps are not undone. \
             Retrying with --all starts over, and --outdated restarts only servers still on the \
             old version"
        );
    }
    outcome
}

fn plan(steps: &Steps) -> Vec<String> {
    let words = |s: &Step| {
        if s.installed.is_empty() || s.installed == s.version {
            format!("restart {} (PostgreSQL {})", s.node, s.version)
        } else {
            format!("restart {} (PostgreSQL {} → {})", s.node, s.version, s.installed)
        }
    };
    let mut all: Vec<String> = steps.standbys.iter().map(words).collect();
    if let Some(primary) = &steps.primary {
        all.push(format!("switch over from {}: clients are briefly disconnected", primary.node));
        all.push(words(primary));
    }
    all
}

/// Prompts for the primary's name; `None` if standard input is not a terminal.
fn ask() -> Result<Option<String>> {
    if !std::io::stdin().is_terminal() {
        return Ok(None);
    }
    print!("to confirm, type the name of the current primary (Enter cancels): ");
    std::io::stdout().flush()?;
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    match line.trim() {
        "" => Err(eyre!("cancelled; nothing was done")),
        typed => Ok(Some(typed.to_owned())),
    }
}

struct Walk<'a> {
    client: Client,
    reason: &'a str,
}

impl Walk<'_> {
    async fn carry_out(&self, steps: &Steps) -> Result<Outcome> {
        for (at, step) in steps.standbys.iter().enumerate() {
            match self.restart(&step.node, at > 0).await? {
                Outcome::Done => {}
                outcome => return Ok(outcome),
            }
        }
        say!("restarted: {}", joined(steps.standbys.iter().map(|step| &step.node), ", "));
        Ok(Outcome::Done)
    }

    /// Restarts one standby. With `again`, a refusal is retried for a while, because the primary
    /// may not have reported yet that the previous standby is back.
    async fn restart(&self, node: &NodeId, again: bool) -> Result<Outcome> {
        let end = Instant::now() + if again { HEALTHY_WITHIN } else { Duration::ZERO };
        loop {
            let asked = node_changes::change_node(
                &self.client,
                NodeChange::Restart,
                node,
                self.reason,
                None,
            );
            let ended = match asked.await {
                Ok(ended) => ended,
                Err(refused) if refused.outcome_unknown => {
                    Changed::Unknown(format!("{refused}; {node} may or may not be restarting"))
                }
                Err(refused) => return Err(refused.into()),
            };
            if matches!(ended, Changed::Refused(_)) && Instant::now() < end {
                tokio::time::sleep(POLL).await;
                continue;
            }
            return Ok(match node::print_change(ended)? {
                Outcome::Done => match self.wait_until_healthy().await {
                    Ok(()) => Outcome::Done,
                    Err(outcome) => outcome,
                },
                outcome => outcome,
            });
        }
    }

    /// Waits until the cluster is healthy according to a new report from the primary. The current
    /// report may still show the connection from before the restart.
    async fn wait_until_healthy(&self) -> std::result::Result<(), Outcome> {
        let end = Instant::now() + HEALTHY_WITHIN;
        let message = |view: &ClusterView| {
            let primary = view.primary.as_ref()?;
            report(view, primary).map(|r| (primary.clone(), r.process, r.sequence))
        };
        let mut first = None;
        let mut last = String::from("the plane did not answer");
        while Instant::now() < end {
            match fetch_view(&self.client).await {
                Ok(view) => {
                    let now = message(&view);
                    let newer = first.as_ref().is_some_and(|f| *f != now);
                    match check_healthy(&view) {
                        Ok(()) if newer => return Ok(()),
                        Ok(()) => {}
                        Err(why) => last = why,
                    }
                    first.get_or_insert(now);
                }
                Err(error) => last = error.to_string(),
            }
            tokio::time::sleep(POLL).await;
        }
        errln!(
            "quorate: unknown: the cluster is not healthy {} s after the last step: {last}. Check \
             `quorate why`",
            HEALTHY_WITHIN.as_secs()
        );
        Err(Outcome::Unknown)
    }
}

async fn fetch_view(client: &Client) -> Result<ClusterView> {
    Ok(client.read(reply::View).await?)
}
