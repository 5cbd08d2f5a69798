//! Free disk space in the directories that a node or the plane depends on.

use quorate_model::observation::{DiskSpace, NodeReport};
use quorate_model::plan::Check;
use quorate_model::reason::Problem;
use quorate_model::topology::Policy;
use quorate_model::wording::{Finding, Space};

use crate::handlers::Health;

/// The usual size of a WAL segment.
pub const SEGMENT_BYTES: u64 = 16 << 20;

/// The free bytes that a directory needs. One without data may be on a small disk of its own.
fn needed(space: &DiskSpace, least: u64) -> u64 {
    let has_data = matches!(&*space.what, "data" | "wal" | "tablespace");
    if has_data { least } else { least.min(space.total / 10) }
}

pub fn is_low_on_space(space: &DiskSpace, least: u64) -> bool {
    space.total > 0 && space.free < needed(space, least)
}

/// Whether the plane's state directory, which holds the audit log, is low on space.
pub fn is_short(space: &DiskSpace, policy: &Policy) -> bool {
    is_low_on_space(space, policy.constraints.disk_free_min)
}

impl Health<'_> {
    /// The warning for a plane that is low on space. A decision that cannot be recorded is not
    /// carried out.
    pub(crate) fn plane_disk_warning(&self) -> Option<Problem> {
        let space = self.plane.disk_space.as_ref().filter(|space| is_short(space, self.policy))?;
        Some(Problem::PlaneDiskSpace { free: space.free, path: space.path.clone() })
    }
}

/// Whether every directory of the node has enough space. Does not allocate.
pub fn enough(report: &NodeReport, least: u64) -> bool {
    let data = &report.resource;
    (data.disk_free >= least || data.disk_total == 0)
        && !report.disks.iter().any(|space| is_low_on_space(space, least))
}

/// Whether a directory of the database has no space for another WAL segment of the usual size.
pub fn is_database_full(report: &NodeReport) -> bool {
    let data = &report.resource;
    data.disk_total > 0 && data.disk_free < SEGMENT_BYTES
        || report
            .disks
            .iter()
            .any(|space| space.what != "state" && is_low_on_space(space, SEGMENT_BYTES))
}

/// The directory that is shortest of space. An older agent reports only the data directory.
pub fn tightest(report: &NodeReport, least: u64) -> Space {
    let over = |space: &&DiskSpace| space.free.saturating_sub(needed(space, least));
    let known = report.disks.iter().filter(|space| space.total > 0);
    let data = &report.resource;
    match known.min_by_key(|space| (!is_low_on_space(space, least), over(space))) {
        Some(space) => Space {
            free: Some(space.free),
            needed: needed(space, least),
            folder: Some((space.what.clone(), space.path.clone())),
        },
        None => Space {
            free: (data.disk_total > 0).then_some(data.disk_free),
            needed: least,
            folder: None,
        },
    }
}

/// The disk space check of a candidate.
pub(crate) fn check(report: &NodeReport, least: u64) -> Check {
    Finding::Disk { space: tightest(report, least) }.check(enough(report, least))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk_usage(what: &str, free: u64, total: u64) -> DiskSpace {
        DiskSpace::new(what, format!("/{what}"), (free << 20, total << 20))
    }

    #[test]
    fn the_directory_with_the_least_free_space_decides_and_is_named() {
        let least = 64 << 20;
        for (disks, holds, named) in [
            (
                vec![disk_usage("state", 900, 1_000), disk_usage("data", 70, 1_000)],
                true,
                "data in /data",
            ),
            (
                vec![disk_usage("state", 900, 1_000), disk_usage("data", 60, 1_000)],
                false,
                "data in /data",
            ),
            (
                vec![disk_usage("state", 1, 40), disk_usage("data", 500, 1_000)],
                false,
                "state in /state",
            ),
            (
                vec![disk_usage("state", 5, 40), disk_usage("data", 500, 1_000)],
                true,
                "state in /state",
            ),
            (vec![disk_usage("data", 500, 1_000), disk_usage("wal", 3, 100)], false, "wal in /wal"),
            (vec![disk_usage("state", 0, 0)], true, "unknown"),
        ] {
            let report = NodeReport { disks, ..quorate_model::fixtures::report("n2") };
            assert_eq!(enough(&report, least), holds, "{report:?}");
            let value = tightest(&report, least).found();
            assert!(value.contains(named), "{value:?}");
        }
    }
}
