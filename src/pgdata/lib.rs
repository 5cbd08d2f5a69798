//! A PostgreSQL installation on this host: the files of its data directory, and its programs.
//!
//! `directory`, `control` and `conf` read and write the data directory, `pg_control` and the configuration files. `wal`,
//! `wal_bytes` and `wal_records` read `pg_wal`. `programs` finds and runs the binaries, and `settings` lists what they
//! must be started with.
//!
//! Nothing here opens a session or decides a server's role, so fencing can use it while the server hangs.

pub mod conf;
pub mod control;
pub mod directory;
pub mod environment;
pub mod needs;
pub mod passfile;
pub mod paths;
pub mod programs;
pub mod settings;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod wal;
pub mod wal_bytes;
pub mod wal_records;
