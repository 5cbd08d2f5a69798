//! Runs `pg_rewind`. Only a clone can repair an interrupted rewind, so a rewind runs to completion
//! even if the goal changes, and nothing else touches the data directory until then. This does not
//! affect any claim, because no WAL is received in the meantime. A stalled rewind is killed,
//! because its source may never respond again.

use quorate_model::Span;

/// A rewind without any I/O for this long is killed. The slow step on the source, listing its
/// files, was already done once by the dry run.
pub(crate) const STALL_TIMEOUT: Span = Span::secs(60);
