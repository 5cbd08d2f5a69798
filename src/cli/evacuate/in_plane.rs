//! An evacuation that one plane carries out. This process only starts and follows it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_client::evacuation::{Failure, Unapproved};
use quorate_config::Identity;
use quorate_engine::evacuation::{self, FleetPlan, FleetRun};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::evacuation::EvacuationPart;
use quorate_model::message::message;
use quorate_model::text::counted;
use quorate_os::errln;
use quorate_presentation::region;
use quorate_wire::Client;

use super::{Arguments, PlaneConnection, confirm, print_result};
use crate::Outcome;
use crate::identity::{approval_key, refused};
use crate::output::{self, Format, say};
use crate::submission::PATIENCE;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Reports a failed step.
pub(super) fn failed(failure: Failure) -> Result<Outcome> {
    match failure {
        Failure::Refused(cluster, mut refusal) => {
            refusal.why = message!("{cluster}: {}", refusal.why);
            Ok(refused(&refusal))
        }
        Failure::Call(error) if error.outcome_unknown => {
            errln!("quorate: unknown: {error}. Check with --status, and continue with --resume");
            Ok(Outcome::Unknown)
        }
        Failure::Call(error) => Err(error.into()),
    }
}

/// Waits for the end of the parts, and returns them. It asks only about the wave in progress.
pub(super) async fn follow(
    client: &Client,
    mut parts: Vec<EvacuationPart>,
) -> Option<Vec<EvacuationPart>> {
    let mut answered = Instant::now();
    let mut told = BTreeMap::new();
    while let Some(wave) =
        parts.iter().find(|part| !part.standing.has_ended()).map(|part| part.wave)
    {
        for part in parts.iter_mut().filter(|part| part.wave == wave && !part.standing.has_ended())
        {
            let cluster = part.change.cluster.clone();
            // The plane may be restarting, or changing its leader.
            let Ok(CallReply::View(view)) =
                client.clone().about(Some(&cluster)).call(&CallRequest::View).await
            else {
                continue;
            };
            answered = Instant::now();
            let Some(stored) = view.evacuation.filter(|stored| stored.belongs_with(part)) else {
                errln!("quorate: another evacuation has replaced this one; see --status");
                return None;
            };
            let line =
                format!("{cluster}: {}: {}", stored.change.summary, region::progress(&stored));
            if told.insert(cluster, line.clone()).as_ref() != Some(&line) {
                errln!("quorate: {}", output::text(&line));
            }
            *part = stored;
        }
        if answered.elapsed() > PATIENCE {
            errln!(
                "quorate: unknown: the plane does not answer. It continues when it is back; see --status"
            );
            return None;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Some(parts)
}

/// Prints the state of the parts. `plan` is the plan that was shown, if this process made it.
pub(super) fn report(
    parts: &[EvacuationPart],
    plan: Option<FleetPlan>,
    format: Option<Format>,
) -> Outcome {
    let parts: Vec<_> = parts.iter().collect();
    let Some(mut run) = FleetRun::of(&parts) else { return Outcome::Done };
    run.plan = plan.unwrap_or(run.plan);
    if Format::or_default(format) == Format::Json {
        output::json(&run);
    } else {
        let summary = region::summary(&parts).unwrap_or_default();
        say!("{}", output::text(&format!("evacuation of {}: {summary}", run.plan.terms.leave)));
        print_result(&run);
        let blocked =
            parts.iter().filter_map(|part| Some((&part.change.cluster, part.blocked.as_ref()?)));
        blocked.for_each(|(cluster, why)| say!("{cluster} waits: {}", output::text(why)));
    }
    let is_done = run.is_done() && run.stopped.is_none();
    if is_done || evacuation::is_in_progress(&parts) { Outcome::Done } else { Outcome::NotDone }
}

/// `--status`, `--approve` and `--stop`.
pub(super) async fn manage(
    arguments: &Arguments,
    identity: &Identity,
    connections: &[PlaneConnection],
    parts: &[EvacuationPart],
) -> Result<Outcome> {
    let (leave, reason) = (&arguments.leave, &arguments.reason);
    let client = &connections.first().filter(|_| !parts.is_empty());
    let client = &client.ok_or_else(|| eyre!("the plane has no evacuation of {leave}"))?.client;
    if arguments.stop {
        if let Err(failure) = quorate_client::evacuation::stop(client, parts, reason).await {
            return failed(failure);
        }
        say!("No further role change begins. Those that are running continue.");
        return Ok(Outcome::Done);
    }
    if !arguments.approve {
        return Ok(report(parts, None, arguments.output));
    }
    let views: Vec<_> = connections.iter().map(|connection| &connection.view).collect();
    let plans = Unapproved::in_views(&views, leave, &identity.name);
    if plans.is_empty() {
        return Err(eyre!(
            "no plan of the evacuation of {leave} needs {}'s approval",
            identity.name
        ));
    }
    plans.iter().for_each(|plan| say!("{}", output::text(&plan.to_string())));
    if !confirm(arguments)? {
        return Ok(Outcome::Usage);
    }
    match quorate_client::evacuation::approve(
        client,
        &plans,
        (&approval_key(identity)?, &identity.name),
        reason,
    )
    .await
    {
        Ok(()) => say!("approved {}", counted(plans.len(), "plan")),
        Err(failure) => return failed(failure),
    }
    Ok(Outcome::Done)
}
