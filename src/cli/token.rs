//! `quorate token`: creates a bearer token for the HTTP API.

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::token;
use quorate_os::errln;

use crate::Outcome;
use crate::output::say;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// Name of the service that will use the token.
    name: String,
}

pub(super) fn run(Arguments { name }: &Arguments) -> Result<Outcome> {
    let token = token::generate().map_err(|why| eyre!(why))?;
    say!("{token}");
    errln!(
        "The token is stored nowhere, so keep it now. Add this line to the identities in \
         allowlist.yaml, then run `quorate config apply`:\n  - {{name: {}, roles: [service], token_hash: \"{}\"}}",
        serde_json::json!(name),
        token::hash(&token)
    );
    Ok(Outcome::Done)
}
