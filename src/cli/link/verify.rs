//! `quorate link verify`.

use color_eyre::Result;
use quorate_client::links::comparison::{Comparison, are_equal, compare, obstacles};

use super::{Named, describe, refuse_any, warn};
use crate::Outcome;
use crate::output::{self, Format, say};

pub(super) async fn run(
    link: &Named,
    peer: Option<&str>,
    drains: bool,
    format: Option<Format>,
) -> Result<Outcome> {
    let pairs = link.pairs(peer).await?;
    let ends = describe(&pairs).await?;
    refuse_any(obstacles(&ends))?;
    warn(&ends);
    let tables = Box::pin(compare(pairs, &ends, drains)).await?;
    match Format::or_default(format) {
        Format::Json => output::json(&tables),
        Format::Table => tables.iter().for_each(print),
    }
    Ok(match are_equal(&tables) {
        Some(true) => Outcome::Done,
        Some(false) => Outcome::NotDone,
        None => Outcome::Unknown,
    })
}

fn print(table @ Comparison { differing, changing, .. }: &Comparison) {
    say!("{}", output::text(&table.to_string()));
    differing.iter().for_each(|(key, how)| say!("  {}  {how}", output::text(key)));
    changing.iter().for_each(|key| say!("  {}  keeps changing", output::text(key)));
}
