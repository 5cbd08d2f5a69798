//! Health checks and everything else that is read from a running server.
//!
//! `poll` queries the server over a persistent session, at times set by `PollSchedule`, and updates
//! the facts that the `Driver` reports. `LivenessMonitor` runs in its own task and tests new
//! connections and, on a primary, writes; lease renewal depends on its results. `readiness`,
//! `replay_block` and `libraries` check whether a standby could take over.
//!
//! `WalFingerprints` and `wal_records` read `pg_wal` to verify that it is this node's WAL and to
//! find where it ends. `test_write` measures whether clients can commit, `write_proof` verifies a plan,
//! and `commit_waits` and `cancelled_waits` follow clients' commits. `server_log` only supplies information for operators.
//!
//! The slower checks have their own intervals. A replication connection to each peer is tried every
//! minute, and the ordinary connection that a rewind needs every 5 minutes. Both are also tried
//! before a switchover, and every 2 s while they fail. Disk space and certificates are read every 3
//! s. Other servers on this node's data are looked for every 5 s, or every minute in other
//! containers.
//!
//! A health check runs when the kernel reports a change to the control file or `postmaster.pid`, or
//! after 0.1 s. On a quiet server it runs after 0.5 s, and on an idle one 0.1 s after the first
//! write.

pub(crate) mod cancel_messages;
pub(crate) mod cancelled_waits;
pub(crate) mod checks;
pub(crate) mod intervals;
pub(crate) mod libraries;
pub(crate) mod liveness;
pub(crate) mod progress;
pub(crate) mod readiness;
pub(crate) mod replay_block;
pub(crate) mod server_events;
pub mod server_log;
pub(crate) mod test_write;
pub(crate) mod wal_fingerprint;
pub(crate) mod write_proof;
