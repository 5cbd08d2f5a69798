//! Decides how the server reaches each role, and in which order.
//!
//! These functions do no I/O of their own. They act through the steps of a [`Server`], so the tests run them
//! without PostgreSQL and fail each step in turn.
//!
//! `standby` starts the server and has it follow, `rewind` rejoins diverged data, `promotion` makes it primary, and
//! `stop` stops it. `choice` judges the facts for them.

pub(crate) mod choice;
mod promotion;
mod rewind;
pub(crate) mod server;
mod standby;
pub(crate) mod stop;

use quorate_adapter::ONE_WRITER;
use quorate_machine::{Goal, Manner};

use self::server::{Reached, Server};
use crate::failure::{Failed, failed};

/// One attempt to reach `goal`.
pub(crate) async fn reach(server: &mut impl Server, goal: &Goal) -> Result<Reached, Failed> {
    match goal {
        Goal::Stopped(Manner::Kill) => server.kill("kill").await?,
        Goal::Stopped(Manner::Graceful) | Goal::HandOver { .. } => stop::gracefully(server).await?,
        Goal::Standby { upstream, may_init } => {
            return Box::pin(standby::stand_by(server, upstream.as_ref(), *may_init)).await;
        }
        Goal::Primary { epoch, sync } => promotion::promote(server, *epoch, sync).await?,
        Goal::Sharing { .. } => return failed(ONE_WRITER),
    }
    Ok(Reached::Goal)
}

#[cfg(test)]
mod fake;
#[cfg(test)]
mod tests;
