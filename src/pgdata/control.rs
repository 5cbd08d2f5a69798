//! Reads `pg_control`, directly or through `pg_controldata`.

use std::path::Path;

use quorate_model::{Lsn, Position};
use quorate_os::FolderId;

use crate::programs::{ProgramError, Programs};

/// The fields of the control file that the agent uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Control {
    /// `in production`, `shut down`, `shut down in recovery`, …
    pub state: String,
    /// Start of the latest checkpoint record, which is the last record after a clean shutdown.
    pub checkpoint: Position,
    /// Where a recovery from that checkpoint begins.
    pub redo: Lsn,
    /// Size of a WAL segment in bytes.
    pub segment_bytes: u64,
    /// The system identifier, assigned by `initdb`.
    pub system: String,
    /// The primary's values of the [`DEMANDED`] settings, in that order. A standby with a lower
    /// value pauses replay, and exits if it is promoted.
    pub demands: [u64; 5],
    /// This is a base backup whose end-of-backup record has not been replayed yet.
    pub awaits_backup_end: bool,
    /// The position that replay must reach for consistency; timeline 0 if none is recorded.
    pub consistent: Position,
    /// Data pages have checksums.
    pub has_checksums: bool,
}

/// Settings recorded in WAL that must be at least as high on a standby as on the primary.
pub const DEMANDED: [&str; 5] = quorate_model::maintenance::STANDBY_LIMITS;

impl Control {
    /// Reads the control file with `pg_controldata`.
    ///
    /// # Errors
    /// [`ProgramError::Failed`].
    pub async fn read(programs: &Programs, data_dir: &Path) -> Result<Self, ProgramError> {
        let text = programs.run("pg_controldata", |c| _ = c.arg("-D").arg(data_dir)).await?;
        let field = |name: &str| {
            text.lines()
                .find_map(|l| l.strip_prefix(name))
                .map(|v| v.trim_start_matches(':').trim().to_owned())
                .unwrap_or_default()
        };
        let lsn = field("Latest checkpoint location").parse().unwrap_or_default();
        let timeline = field("Latest checkpoint's TimeLineID").parse().unwrap_or(0);
        let segment_bytes = field("Bytes per WAL segment").parse().unwrap_or(16 << 20);
        Ok(Self {
            state: field("Database cluster state"),
            checkpoint: Position { timeline, lsn },
            redo: field("Latest checkpoint's REDO location").parse().unwrap_or_default(),
            segment_bytes,
            system: field("Database system identifier"),
            demands: [
                "max_connections setting",
                "max_worker_processes setting",
                "max_wal_senders setting",
                "max_prepared_xacts setting",
                "max_locks_per_xact setting",
            ]
            .map(|name| field(name).parse().unwrap_or(0)),
            has_checksums: field("Data page checksum version") != "0",
            awaits_backup_end: field("Backup start location").parse().unwrap_or(Lsn(0)) > Lsn(0),
            consistent: Position {
                timeline: field("Min recovery ending loc's timeline").parse().unwrap_or(0),
                lsn: field("Minimum recovery ending location").parse().unwrap_or_default(),
            },
        })
    }
    /// The minimum value that the WAL requires for a setting; `None` if there is no minimum.
    pub fn demands(&self, name: &str) -> Option<u64> {
        let at = DEMANDED.iter().position(|d| *d == name)?;
        Some(self.demands[at])
    }
    /// Whether the server was shut down cleanly, as primary or standby.
    pub fn is_clean(&self) -> bool {
        self.state == "shut down" || self.state == "shut down in recovery"
    }
    /// Whether the server was shut down cleanly as primary, so that its WAL ends at the checkpoint.
    pub fn is_clean_primary(&self) -> bool {
        self.state == "shut down"
    }
    /// Whether the server last ran as a standby, and so wrote no WAL of its own.
    pub fn was_standby(&self) -> bool {
        self.state == "shut down in recovery" || self.state == "in archive recovery"
    }
}

/// The start of the latest checkpoint record. Its offset in the control file is the same in every
/// version (`pg_control.h`: `checkPoint`, and `ThisTimeLineID` of its copy).
pub fn last_checkpoint(data_dir: &Path) -> Option<Position> {
    use std::os::unix::fs::FileExt as _;
    const AT: u64 = 32;
    let mut bytes = [0; 20];
    let file = std::fs::File::open(data_dir.join("global/pg_control")).ok()?;
    file.read_exact_at(&mut bytes, AT).ok()?;
    let lsn = Lsn(u64::from_ne_bytes(*bytes.first_chunk()?));
    Some(Position { timeline: u32::from_ne_bytes(*bytes.last_chunk()?), lsn })
}

/// The first eight bytes of the control file are the system identifier, in every version
/// (`pg_control.h`, in the machine's byte order).
pub fn system_identifier(data_dir: &Path) -> Option<u64> {
    use std::io::Read as _;
    let mut bytes = [0; 8];
    let mut file = std::fs::File::open(data_dir.join("global/pg_control")).ok()?;
    file.read_exact(&mut bytes).ok()?;
    Some(u64::from_ne_bytes(bytes))
}

/// Whether the control file shows the database as open for writing. `DBState` has the same offset
/// in every version (`pg_control.h`), and the server sets it before accepting its first write.
pub fn is_in_production(data_dir: &Path) -> bool {
    db_state(data_dir) == Some(6)
}

/// Whether the control file says that a primary was shut down cleanly.
pub fn is_shut_down(data_dir: &Path) -> bool {
    db_state(data_dir) == Some(1)
}

/// Whether the control file shows a clean shutdown, as primary or standby.
pub fn ended_cleanly(data_dir: &Path) -> bool {
    matches!(db_state(data_dir), Some(1 | 2))
}

pub(crate) fn db_state(data_dir: &Path) -> Option<i32> {
    use std::os::unix::fs::FileExt as _;
    const STATE: u64 = 16;
    let mut bytes = [0; 4];
    let file = std::fs::File::open(data_dir.join("global/pg_control")).ok()?;
    file.read_exact_at(&mut bytes, STATE).ok()?;
    Some(i32::from_ne_bytes(bytes))
}

/// Identifies the control file, which tells one copy of the data directory from another.
pub fn control_file(data_dir: &Path) -> Option<FolderId> {
    FolderId::of(&data_dir.join("global/pg_control")).ok()
}
