//! `quorate link create`, `remove` and `sql`. An interrupted command is finished by running it again.

use std::time::{Duration, Instant};

use color_eyre::Result;

use super::{Named, Refusal, Side, describe, directions, print_table, refuse_any, warn};
use crate::cli::Outcome;
use crate::cli::identity::IdentityArguments;
use crate::cli::output::say;
use crate::model::link::schema::End;
use crate::model::link::{Action, LinkState, sql};

/// How long `create` waits for the link to stream.
const START_MAX: Duration = Duration::from_secs(30);

/// Each subscriber's index, and whether it copies. One that does comes last: its rows are then no
/// obstacle to running the command again.
fn subscriptions(ends: &[End; 2], no_copy: bool) -> Result<Vec<(bool, usize)>, Refusal> {
    let subscribers = (0..2).filter(|at| ends[*at].link.subscribes);
    let found = subscribers
        .map(|at| Ok((ends[at].copies_from(&ends[1 - at], no_copy).map_err(Refusal)?, at)));
    let mut found = found.collect::<Result<Vec<_>, _>>()?;
    found.sort_unstable();
    Ok(found)
}

pub(super) async fn create(link: &Named, is_dry_run: bool, no_copy: bool) -> Result<Outcome> {
    let sides = link.sides().await?;
    let ends = describe(&sides).await?;
    let forbidden = sides.iter().filter_map(|side| side.outgoing()?.forbidden.clone());
    refuse_any(
        forbidden
            .chain(ends.iter().flat_map(End::problems))
            .chain(ends[0].differences(&ends[1]))
            .collect(),
    )?;
    warn(&ends);
    for (_, at) in subscriptions(&ends, no_copy)? {
        sides[at].ask(Action::Connect).await?;
    }
    if is_dry_run {
        say!("Link {} can be created.", link.name);
        return Ok(Outcome::Done);
    }
    // Repairing a publication removes the only sign of its gap.
    for (copies, at) in subscriptions(&ends, no_copy)? {
        if ends[at].objects.subscription.is_some() && !ends[at].is_exact(&ends[1 - at], copies) {
            sides[at].ask(Action::MarkVerified(false)).await?;
        }
    }
    for side in sides.iter().filter(|side| side.outgoing().is_some()) {
        side.ask(Action::Publish).await?;
        say!("{} publishes the tables.", side.view.cluster);
    }
    // A table counts as empty only if it still is now that the slots exist.
    let ends = describe(&sides).await?;
    for (copies, at) in subscriptions(&ends, no_copy)? {
        let is_exact = ends[at].is_exact(&ends[1 - at], copies);
        sides[at].ask(Action::Subscribe { copies, is_exact }).await?;
        say!("{} subscribes to them.", sides[at].view.cluster);
    }
    let began = Instant::now();
    loop {
        // Long enough for the plane to hear of the change.
        tokio::time::sleep(Duration::from_secs(4)).await;
        let view = IdentityArguments::view(&sides[0].plane).await?;
        let found = directions(&view, Some(&link.name))?;
        if found.iter().all(|link| link.state == LinkState::Streaming || link.needs_verify)
            || began.elapsed() > START_MAX
        {
            print_table(&found);
            let works = found
                .iter()
                .all(|link| matches!(link.state, LinkState::Streaming | LinkState::Copying));
            return Ok(if works { Outcome::Done } else { Outcome::Degraded });
        }
    }
}

pub(super) async fn remove(link: &Named, confirmed: &str, is_local: bool) -> Result<Outcome> {
    if confirmed != link.name {
        return Err(Refusal("--confirm does not match the link's name".into()).into());
    }
    let sides = match is_local {
        true => vec![Side::open(&link.person.identity()?, &link.name).await?],
        false => link.sides().await?.into(),
    };
    if let Some(sent) = sides[0].links().find(|link| link.diverted && link.active_active) {
        eprintln!(
            "warning: the clients of {} are diverted, and need the link in cluster.yaml to reach {}",
            sent.from, sent.to
        );
    }
    for (side, sent) in sides.iter().filter_map(|side| Some((side, side.outgoing()?))) {
        let runs = matches!(sent.state, LinkState::Streaming | LinkState::Degraded);
        if sent.state != LinkState::Missing && !(runs && side.ask(Action::Drain).await.is_ok()) {
            eprintln!("warning: {} may lack the last changes of {}", sent.to, sent.from);
        }
    }
    for side in sides.iter().filter(|side| side.subscribes()) {
        side.ask(Action::Unsubscribe).await?;
    }
    for side in sides.iter().filter(|side| side.outgoing().is_some()) {
        side.ask(Action::Unpublish).await?;
    }
    say!("Link {} is removed. Delete it from cluster.yaml, or create it again.", link.name);
    Ok(Outcome::Done)
}

pub(super) async fn print_sql(link: &Named) -> Result<Outcome> {
    let [own, peer] = describe(&link.sides().await?).await?;
    if !own.link.is_active_active() {
        return Err(Refusal("a link with one direction needs no SQL".into()).into());
    }
    refuse_any(own.unfit_tables())?;
    sql::script(&own, &peer).lines().for_each(|line| say!("{line}"));
    Ok(Outcome::Done)
}
