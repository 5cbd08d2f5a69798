//! The state of each process's certificates and disks, for alerts. The cluster's state names only
//! its worst problem.

use super::certificates::is_ending;
use super::disk_space::{enough, is_short, tightest};
use crate::engine::Engine;
use crate::model::Span;
use crate::model::notification::{Condition, EventKind};
use crate::model::observation::Certificate;

/// An older report says nothing about the present.
const REPORT_AGE_MAX: Span = Span::secs(10);

fn certificates(subject: &str, whose: &str, all: &[Certificate]) -> Option<Condition> {
    let first = all.iter().filter(|found| is_ending(found)).min_by_key(|found| found.until);
    let (subject, problem) = (subject.into(), first.map(|first| first.ends(whose)));
    (!all.is_empty()).then_some(Condition { kind: EventKind::CertificateExpiry, subject, problem })
}

fn disk(subject: &str, problem: Option<String>) -> Condition {
    Condition { kind: EventKind::LowDiskSpace, subject: subject.into(), problem }
}

impl Engine {
    /// The conditions that are known now. A node that does not report has none.
    pub fn conditions(&self) -> Vec<Condition> {
        let least = self.policy.constraints.disk_free_min;
        let low = |whose: &str, free: u64, path: &str| {
            format!("{whose} is low on disk space: {} MiB free in {path}", free >> 20)
        };
        let mut known =
            Vec::from_iter(certificates("plane", "the plane", &self.plane.certificates));
        known.extend(self.plane.disk_space.as_ref().map(|room| {
            let short = is_short(room, &self.policy);
            disk("plane", short.then(|| low("the plane", room.free, &room.path)))
        }));
        known.extend(self.backups().backup_condition());
        // A node whose server has failed for lack of space still reports.
        let is_recent = |age| age < REPORT_AGE_MAX;
        for (node, evidence) in
            self.nodes.iter().filter(|(_, e)| e.age(self.now).is_some_and(is_recent))
        {
            let (Some(report), node) = (&evidence.report, node.as_str()) else { continue };
            known.extend(certificates(node, node, &report.certificates));
            let problem = (!enough(report, least)).then(|| tightest(report, least)).map(|space| {
                let path = space.folder.as_ref().map_or("the data directory", |(_, path)| path);
                low(node, space.free.unwrap_or_default(), path)
            });
            known.push(disk(node, problem));
        }
        known
    }
}
