//! `quorate sign`: a signature that is handed to whoever submits it.

use clap::Args;
use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config::Identity;
use quorate_model::{Digest, NotDone, Span, WallTime};
use quorate_os as os;
use quorate_os::errln;
use quorate_presentation::approval;

use crate::approvals::{Listing, digest_prefix};
use crate::identity::{IdentityArguments, approval_key, refused};
use crate::{Outcome, output, reload};

/// How long a plan's signature outlasts its deadline, so that the agents still accept it.
const PAST_DEADLINE: Span = Span::secs(15 * 60);

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    operator: IdentityArguments,
    /// Digest of the pending plan or of a configuration change, or at least its first 8 characters.
    #[arg(value_parser = digest_prefix)]
    digest: String,
    /// Reason to record in the audit log.
    #[arg(long, default_value = "signed on the command line")]
    reason: String,
    /// Only approve the plan: the signature cannot execute it. A sign-off is always of that kind.
    #[arg(long)]
    approval: bool,
}

/// What a digest stands for.
#[derive(PartialEq)]
enum Signed {
    Plan,
    Change,
}

pub(super) fn run(arguments: &Arguments) -> Result<Outcome> {
    let identity = arguments.operator.identity()?;
    let key = approval_key(&identity)?;
    let Some((signed, (digest, expires))) =
        crate::runtime()?.block_on(show(&identity, &arguments.digest))?
    else {
        let why = format!(
            "{} is neither the pending plan nor a configuration change that needs a sign-off",
            arguments.digest
        );
        return Ok(refused(&NotDone::new("plan", why)));
    };
    let signature = if signed == Signed::Plan && !arguments.approval {
        key.approve(digest, &identity.name, &arguments.reason, expires)
    } else {
        key.agree(digest, &identity.name, &arguments.reason, expires)
    };
    output::json(&signature.map_err(|why| eyre!(why))?);
    errln!("Signed by {}; valid until {}.", identity.name, expires.seconds());
    Ok(Outcome::Done)
}

/// Shows what the digest stands for, and returns it whole, with the time until which to sign it.
async fn show(identity: &Identity, prefix: &str) -> Result<Option<(Signed, (Digest, WallTime))>> {
    let listing = Listing::assessed(&IdentityArguments::client(identity)?).await;
    if let Ok(Listing { approvals, plan: Some(plan), warnings, .. }) = &listing
        && let Some(request) = &approvals.request
        && plan.digest().as_str().starts_with(prefix)
    {
        for (label, text) in approval::card(request, plan, None, os::wall()) {
            errln!("{label:<12}{}", output::text(&text.to_string()));
        }
        for warning in warnings {
            errln!("{:<12}{}", "warning", output::text(&warning.text));
        }
        return Ok(Some((Signed::Plan, (plan.digest(), request.expires + PAST_DEADLINE))));
    }
    if let Some(found) = crate::revisions::show_proposed(identity, prefix).await {
        return Ok(Some((Signed::Change, found)));
    }
    if let Some(found) = crate::pki::show_proposed(identity, prefix).await {
        return Ok(Some((Signed::Change, found)));
    }
    for (_, change) in reload::report::Report::of(reload::processes(identity)?, &Default::default())
        .await
        .changes()
    {
        if let Some(needed) =
            change.sign_off.clone().filter(|s| s.digest.as_str().starts_with(prefix))
        {
            for file in &change.files {
                errln!("{}\n{}", file.file, output::lines(&file.diff));
            }
            return Ok(Some((Signed::Change, (needed.digest, os::wall() + needed.timeout))));
        }
    }
    listing.map(|_| None)
}
