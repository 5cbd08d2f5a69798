//! What follows once the services have started: the adoption, the first clones, and `doctor`.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_agent::unmanaged::BEGUN;
use quorate_config::AgentConfig;
use quorate_config::plane::PlaneFiles;
use quorate_model::Span;
use quorate_model::avoidable_loss::LossKind;
use quorate_model::observation::{NodeReport, ResourceState};
use quorate_model::topology::Role;
use quorate_os as os;
use quorate_os::errln;
use quorate_wire::renewed::Renewable as _;

use super::node::{AGENT_UNIT, Node, Stage, reports, unit_of};
use super::plan::systemctl;
use super::services::{ETCD_UNIT, PLANE_UNIT};
use crate::doctor::{self, Verdict};
use crate::output::{self, say};
use crate::{Outcome, adopt, host};

/// How long a server, a service or another host may take.
pub(super) const PATIENCE: Span = Span::secs(60);
/// How long the agents may take to write their lines, and a new role to reach the standbys.
const SETTLES_WITHIN: Span = Span::secs(12);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Repeats an attempt until it succeeds or the time is up.
pub(super) async fn until<T, E>(
    limit: Span,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    let end = os::now() + limit;
    loop {
        match attempt().await {
            Err(_) if os::now() < end => tokio::time::sleep(Duration::from_millis(250)).await,
            result => return result,
        }
    }
}

fn not_started(unit: &str, why: impl std::fmt::Display) -> color_eyre::Report {
    eyre!("{unit} does not answer: {why}. Hint: journalctl -u {unit}")
}

pub(super) fn plane(file: &Path) -> Result<()> {
    let PlaneFiles { listen, tls, store, state_dir, .. } = PlaneFiles::read(file)?;
    let tls = tls.in_use(&state_dir);
    crate::runtime()?.block_on(async {
        let plane = quorate_wire::Client::new(&listen.replace("[::]", "[::1]"), "plane", &tls)?;
        let answers = async || match plane.call(&quorate_messages::CallRequest::View).await {
            Err(why) if why.unreachable || why.outcome_unknown => Err(not_started(PLANE_UNIT, why)),
            _ => Ok(()),
        };
        until(SETTLES_WITHIN, answers).await
    })?;
    say!("The control plane is running.");
    if let Some(etcd) = store.etcd.filter(|etcd| etcd.member.is_some()) {
        // It opens its port once it has a place, but answers only with a quorum.
        let address = etcd.endpoints[0].trim_start_matches("https://");
        let listens =
            until(SETTLES_WITHIN, async || tokio::net::TcpStream::connect(address).await.map(drop));
        match crate::runtime()?.block_on(listens) {
            Ok(()) => say!("Its etcd member is running."),
            Err(_) => say!(
                "Its etcd member has not started, and may be waiting for another host.\nHint: journalctl -u {ETCD_UNIT}"
            ),
        }
    }
    Ok(())
}

pub(super) fn node(node: &Node) -> Result<Outcome> {
    let config = AgentConfig::read(Path::new(host::AGENT))?;
    let former_unit =
        config.postgres.as_ref().and_then(|own| unit_of(os::postmaster(&own.data_dir)?));
    let outcome = node.act(async || Box::pin(as_agent(node, &config)).await)?;
    // The adoption has stopped that unit's server.
    former_unit.inspect(|unit| _ = systemctl(&["reset-failed", unit]));
    // The package's generator then guards that unit.
    let _ = systemctl(&["daemon-reload"]);
    outcome
}

async fn as_agent(node: &Node, config: &AgentConfig) -> Result<Outcome> {
    let me = &config.node.node_id;
    let own =
        until(SETTLES_WITHIN, async || adopt::hello(config, me, &config.node.agent_address).await)
            .await;
    let own = own.map_err(|why| not_started(AGENT_UNIT, why))?;
    say!("The agent of {me} is running.");
    let has_begun = config.state_dir.join(BEGUN).exists() && own.vote.holder.is_none();
    let founds = node.is_founder() || has_begun;
    if founds && !wait_for_agents(config).await {
        return Ok(Outcome::NotDone);
    }
    if let Some(postgres) = &config.postgres {
        super::postgres::roles(node, postgres).create().await?;
    }
    if let Some(manager) = other_manager(config).await.filter(|_| node.stage == Stage::New) {
        say!(
            "The agent only observes the server, because {manager}.\nFollow docs/start/moving.md, which ends with `quorate adopt`."
        );
        return Ok(Outcome::Done);
    }
    let mut outcome = match founds {
        true if has_begun && own.beside != "primary" => {
            adopt::wait_until_adopted(config, None).await
        }
        true => adopt(config, &node.accepted).await?,
        false => Outcome::Done,
    };
    if outcome == Outcome::Done
        && (founds || own.sync_stage().is_some_and(|stage| stage.has_had_no_standby()))
    {
        outcome = follow_clones(config).await;
    }
    if outcome != Outcome::Done {
        return Ok(outcome);
    }
    outcome = check(config).await;
    let others = reports(config).await.into_iter().filter_map(|(_, report)| report.ok());
    let voters =
        others.max_by_key(|report| report.vote.voters_version).map(|report| report.vote.members);
    match voters.filter(|voters| !voters.is_empty()) {
        None => say!("Next, install the other hosts, and the primary's last."),
        Some(voters) if config.node.non_voting || voters.contains(&own.member) => {}
        Some(voters) => {
            let verb = if voters.iter().any(|voter| voter.node == *me) { "readmit" } else { "add" };
            say!("Next, as an approver:\n  quorate node {verb} {me}");
        }
    }
    Ok(outcome)
}

/// The tool that still runs this node's server.
async fn other_manager(config: &AgentConfig) -> Option<&'static str> {
    let postgres = config.postgres.as_ref().and_then(|own| os::managers::of(&own.data_dir));
    let is_monitored = match quorate_redis::unmanaged::PlainRedis::of(config) {
        Some(redis) => redis.status().await.is_ok_and(|status| status.is_monitored),
        None => false,
    };
    postgres.or(is_monitored.then_some("Sentinel monitors it"))
}

async fn wait_for_agents(config: &AgentConfig) -> bool {
    let mut has_waited = false;
    let all_answer = async || {
        let silent = reports(config)
            .await
            .into_iter()
            .filter_map(|(node, report)| Some(format!("{node}: {}", report.err()?)));
        let silent = Vec::from_iter(silent);
        if !silent.is_empty() && !std::mem::replace(&mut has_waited, true) {
            say!("Waiting up to {PATIENCE} for the other agents.");
        }
        if silent.is_empty() { Ok(()) } else { Err(silent) }
    };
    let silent = until(PATIENCE, all_answer).await.err().unwrap_or_default();
    super::list(
        "The server was not restarted. Run this command again once these agents answer:",
        &silent,
    );
    silent.is_empty()
}

async fn adopt(config: &AgentConfig, accepted: &[LossKind]) -> Result<Outcome> {
    let is_ready = async || {
        let mut found = adopt::inspect(config, accepted).await;
        if let Some(postgres) = &config.postgres {
            found.missing.extend(super::postgres::peer_role_problem(postgres).await);
        }
        if found.missing.is_empty() { Ok(found) } else { Err(found.missing) }
    };
    match until(SETTLES_WITHIN, is_ready).await {
        Ok(found) => {
            super::list("Warnings:", &found.beware);
            say!("Restarting the server.");
            Box::pin(adopt::begin(config, &found, false)).await
        }
        Err(missing) => {
            super::list(
                "The server was not restarted. Correct the following, and run this command again:",
                &missing,
            );
            Ok(Outcome::NotDone)
        }
    }
}

/// What a node is doing, and whether that is progress; `None` once it is ready.
fn progress(config: &AgentConfig, report: &NodeReport) -> Option<(String, bool)> {
    let server = &report.resource;
    let is_protected = |stage: &quorate_model::SyncStage| {
        stage.sets.iter().all(|set| set.k >= config.cluster.synchronous_standbys)
    };
    if let Some(problem) = &report.hba_problem {
        Some((problem.clone(), false))
    } else if let Some(stage) = report.sync_stage() {
        (!is_protected(stage)).then(|| {
            ("accepts writes, without protection until a standby has caught up".into(), true)
        })
    } else if server.receiving_from.is_some()
        || config.cluster.node(&report.member.node)?.role == Role::Witness
    {
        None
    } else {
        let is_working =
            matches!(server.state, ResourceState::Rebuilding | ResourceState::Starting);
        // The details have a countdown, which would repeat the error at every check.
        let text = if server.trouble.is_empty() {
            server.state.word().into()
        } else {
            server.trouble.summary()
        };
        Some((
            text,
            is_working
                && server
                    .setback
                    .as_ref()
                    .is_none_or(|failed| failed.last.until(report.sent) > PATIENCE),
        ))
    }
}

async fn follow_clones(config: &AgentConfig) -> Outcome {
    say!("Waiting for the standbys. They continue if you interrupt this command.");
    let mut shown = BTreeMap::new();
    let mut last_good = os::now();
    loop {
        let (mut is_complete, mut is_good) = (true, true);
        for (node, report) in reports(config).await {
            let state =
                report.map_or_else(|why| Some((why, false)), |report| progress(config, &report));
            is_complete &= state.is_none();
            let (text, advances) = state.unwrap_or(("ready".into(), true));
            is_good &= advances;
            if shown.insert(node.clone(), text.clone()).as_ref() != Some(&text) {
                output::labelled("", 2, &format!("{node}: {text}"));
            }
        }
        if is_complete {
            return Outcome::Done;
        } else if is_good {
            last_good = os::now();
        } else if os::now().since(last_good) > PATIENCE {
            errln!(
                "quorate: the cluster is not complete. The agents keep trying; see `quorate status`"
            );
            return Outcome::NotDone;
        }
        tokio::time::sleep(PROGRESS_INTERVAL).await;
    }
}

/// Runs `doctor`, and shows only its warnings and errors.
async fn check(config: &AgentConfig) -> Outcome {
    let mut findings = doctor::inspect(config).await;
    let count = |verdict| findings.iter().filter(|finding| finding.verdict == verdict).count();
    let [passed, unknown, warned, failed] =
        [Verdict::Right, Verdict::Unknown, Verdict::Mind, Verdict::Wrong].map(count);
    findings.retain(|finding| matches!(finding.verdict, Verdict::Mind | Verdict::Wrong));
    doctor::table(&findings);
    say!(
        "quorate doctor: {passed} passed, {warned} with a warning, {failed} failed, {unknown} not checked."
    );
    if failed == 0 { Outcome::Done } else { Outcome::Critical }
}
