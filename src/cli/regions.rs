//! `quorate regions`.

use clap::Args;
use color_eyre::Result;
use quorate_messages::reply;
use quorate_model::region::RegionHealth;
use quorate_os::errln;
use quorate_presentation::region::advice;
use quorate_wire::Client;

use crate::Outcome;
use crate::identity::IdentityArguments;
use crate::output::{self, Format, say};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Output format; default: `table` on a terminal, otherwise `json`.
    #[arg(long, value_enum)]
    output: Option<Format>,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let runtime = crate::runtime()?;
    let regions = runtime.block_on(async { Client::of(&identity)?.read(reply::Regions).await })?;
    for listed in
        runtime.block_on(crate::clusters::list(&identity))?.iter().filter(|one| one.phase.is_none())
    {
        errln!("quorate: {} is not counted: {}", listed.cluster, output::text(&listed.why));
    }
    if Format::or_default(arguments.output) == Format::Json {
        output::json(&serde_json::json!({ "regions": regions }));
        return Ok(Outcome::Done);
    }
    let row = |health: &RegionHealth| {
        let decision = health.plan.decision.word().into();
        [
            health.region.clone(),
            health.score_text(),
            health.healthy_nodes(),
            health.primaries.to_string(),
            decision,
        ]
    };
    output::table(
        ["REGION", "HEALTH", "HEALTHY NODES", "PRIMARIES", "DECISION"],
        regions.iter().map(row),
    );
    for health in
        regions.iter().filter(|health| !health.healthy || !health.plan.clusters.is_empty())
    {
        say!("{}", output::text(&format!("{}: {}", health.region, advice(&health.plan))));
    }
    Ok(Outcome::Done)
}
