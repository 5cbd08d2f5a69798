//! Creates, rewinds and clones the local PostgreSQL instance.
//!
//! Before a node with diverged WAL follows a new upstream, the driver saves that WAL (`diverged_wal`),
//! the node's configuration (`configuration`) and other files (`owners_files`). It then runs `pg_rewind` (`rewind`), and falls
//! back to `pg_basebackup` (`clone`, `destinations`) if a rewind fails or is unsafe. The
//! pauses between attempts grow until the node streams.
//!
//! An `Unfinished` marker in the state directory lets a restarted agent resume moving a clone into
//! place, or replace a half-rewound data directory.

pub(crate) mod clone;
pub(crate) mod configuration;
pub(crate) mod destinations;
pub mod diverged_wal;
pub(crate) mod owners_files;
pub mod request;
pub(crate) mod rewind;
pub(crate) mod rewind_delay;
pub(crate) mod state;
pub(crate) mod unfinished;
pub mod unreadable_files;
pub(crate) mod volumes;

use quorate_pgdata::control::Control;
use quorate_pgdata::wal;

use crate::failure::Done;
use crate::setup::Setup;

/// Removes history files of timelines that this standby's WAL has diverged from and has no
/// segments of. They would prevent the server from starting and reporting its position. They
/// are fetched again later.
pub(crate) async fn drop_histories_it_left(setup: &Setup) -> Done {
    let data_dir = setup.config.data_dir.clone();
    let control = Control::read(&setup.programs, &data_dir).await?;
    if control.was_standby() {
        for timeline in wal::drop_histories(&data_dir, [control.checkpoint, control.consistent])? {
            tracing::warn!(
                "removed the history file of timeline {timeline}: it does not \
                            match the local WAL"
            );
        }
    }
    Ok(())
}
