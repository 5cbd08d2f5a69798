//! `quorate link create`, `remove` and `sql`. An interrupted command is finished by running it again.

use std::time::{Duration, Instant};

use color_eyre::Result;
use quorate_model::ClusterId;
use quorate_model::link::schema::End;
use quorate_model::link::{Action, LinkState, sql};
use quorate_os::errln;

use super::{
    Named, Refusal, Side, describe, differences, directions, print_table, refuse_any, warn,
};
use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::output::say;

/// How long `create` waits for the link to stream.
const START_MAX: Duration = Duration::from_secs(30);

/// What `create` does for one direction.
struct Subscription<'a> {
    side: &'a Side,
    publisher: &'a ClusterId,
    exists: bool,
    copies: bool,
    is_exact: bool,
}

/// One that copies comes last: its rows are then no obstacle to running the command again.
fn subscriptions<'a>(
    pairs: &'a [[Side; 2]],
    ends: &'a [[End; 2]],
    no_copy: bool,
) -> Result<Vec<Subscription<'a>>, Refusal> {
    let ends = ends.iter().flat_map(|[a, b]| [(a, b), (b, a)]);
    let mut found = vec![];
    for (side, (own, peer)) in
        pairs.iter().flatten().zip(ends).filter(|(_, (own, _))| own.link.subscribes)
    {
        let copies = own.copies_from(peer, no_copy).map_err(Refusal)?;
        let (exists, is_exact) = (own.objects.subscription.is_some(), own.is_exact(peer, copies));
        found.push(Subscription { side, publisher: &own.link.peer, exists, copies, is_exact });
    }
    found.sort_by_key(|one| one.copies);
    Ok(found)
}

pub(super) async fn create(link: &Named, is_dry_run: bool, no_copy: bool) -> Result<Outcome> {
    let pairs = link.pairs(None).await?;
    let sides = pairs.as_flattened();
    let ends = describe(&pairs).await?;
    let forbidden = sides.iter().filter_map(|side| side.outgoing()?.forbidden.clone());
    let problems = ends.iter().flatten().flat_map(End::problems);
    refuse_any(forbidden.chain(problems.map(String::from)).chain(differences(&ends)).collect())?;
    warn(&ends);
    let planned = subscriptions(&pairs, &ends, no_copy)?;
    for one in &planned {
        one.side.ask(Action::Connect).await?;
    }
    if is_dry_run {
        say!("Link {} can be created.", link.name);
        return Ok(Outcome::Done);
    }
    // Repairing a publication removes the only sign of its gap.
    for one in planned.iter().filter(|one| one.exists && !one.is_exact) {
        one.side.ask(Action::MarkVerified(false)).await?;
    }
    for (side, sent) in sides.iter().filter_map(|side| Some((side, side.outgoing()?))) {
        side.ask(Action::Publish).await?;
        say!("{} publishes the tables to {}.", sent.from, sent.to);
    }
    // A table counts as empty only if it still is now that the slots exist.
    let ends = describe(&pairs).await?;
    for Subscription { side, publisher, copies, is_exact, .. } in
        subscriptions(&pairs, &ends, no_copy)?
    {
        side.ask(Action::Subscribe { copies, is_exact }).await?;
        say!("{} subscribes to {publisher}.", side.view.cluster);
    }
    let plane = IdentityArguments::client(&link.operator.identity()?)?;
    let began = Instant::now();
    loop {
        // Long enough for the plane to hear of the change.
        tokio::time::sleep(Duration::from_secs(4)).await;
        let view = IdentityArguments::view(&plane).await?;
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
    let sides: Vec<Side> = match is_local {
        true => {
            let own = super::open(&link.operator.identity()?, &link.name).await?;
            own.peers().into_iter().map(|peer| own.toward(peer)).collect()
        }
        false => link.pairs(None).await?.into_flattened(),
    };
    if let Some(sent) =
        sides.iter().flat_map(Side::links).find(|link| link.diverted && link.active_active)
    {
        errln!(
            "warning: the clients of {} are diverted, and need the link in cluster.yaml to reach {}",
            sent.from,
            sent.to
        );
    }
    for (side, sent) in sides.iter().filter_map(|side| Some((side, side.outgoing()?))) {
        let runs = matches!(sent.state, LinkState::Streaming | LinkState::Degraded);
        if sent.state != LinkState::Missing && !(runs && side.ask(Action::Drain).await.is_ok()) {
            errln!("warning: {} may lack the last changes of {}", sent.to, sent.from);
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
    let ends = describe(&link.pairs(None).await?).await?;
    let own = &ends[0][0];
    let peers = Vec::from_iter(ends.iter().map(|[_, peer]| peer));
    if !own.link.is_active_active() {
        return Err(Refusal("a link with one direction needs no SQL".into()).into());
    }
    refuse_any(
        ends.iter()
            .flatten()
            .filter_map(End::leftover)
            .chain(own.unfit_tables())
            .map(String::from)
            .collect(),
    )?;
    sql::script(own, &peers).lines().for_each(|line| say!("{line}"));
    Ok(Outcome::Done)
}
