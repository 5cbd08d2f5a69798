//! Reads the audit log once, and summarises any period of it.

use std::collections::{BTreeMap, VecDeque};

use quorate_audit::role_changes::RoleChanges;
use quorate_audit::stored::Contents;
use quorate_model::backup::BackupTask;
use quorate_model::drill::DrillReport;
use quorate_model::event::EventFacts;
use quorate_model::history::{History, Newest, Overview, Refusal, Reliability, RoleChange};
use quorate_model::incident::{Incident, Outage};
use quorate_model::record::RecordKind;
use quorate_model::schedule::JobRun;
use quorate_model::{WallTime, rules};
use serde::Deserialize;
use serde_json::Value;

/// The most items of each list in a summary.
const LISTED_MAX: usize = 1_000;
/// The most refusals whose text is kept. Older ones are only counted.
const REFUSALS_MAX: usize = 10_000;
/// For each job: seven years of daily runs.
const JOB_RUNS_MAX: usize = 2_600;

#[derive(Deserialize)]
struct Evidence {
    incident: Option<Incident>,
    report: Option<DrillReport>,
    job: Option<JobRun>,
}

/// What the audit log says about incidents, role changes, refusals and drills.
#[derive(Debug, Default)]
pub struct Ledger {
    began: Option<WallTime>,
    plans: RoleChanges,
    role_changes: Vec<RoleChange>,
    changes: crate::changes::Changes,
    incidents: BTreeMap<u64, Incident>,
    drills: Vec<DrillReport>,
    refusals: VecDeque<Refusal>,
    refused: Vec<WallTime>,
    restarts: Vec<WallTime>,
    runbook_runs: Vec<WallTime>,
    runbooks_completed: Vec<WallTime>,
    backups_verified: Vec<WallTime>,
    last_restore_test: Option<(WallTime, bool)>,
    recovery_ms: Option<u64>,
    accepted_losses: Vec<(WallTime, String)>,
    /// By job, newest first.
    jobs: BTreeMap<String, VecDeque<JobRun>>,
}

impl Ledger {
    /// Takes the next record.
    pub fn read(&mut self, number: u64, record: &Contents<'_>) {
        self.began.get_or_insert(record.wall);
        let change = self.plans.observe(number, record);
        self.changes.read(number, record, change);
        self.role_changes.extend(
            change
                .filter(|change| {
                    record.kind() == RecordKind::Outcome && !change.kind.keeps_primary()
                })
                .cloned(),
        );
        match record.rule {
            rules::RESTORED => self.restarts.push(record.wall),
            rules::RUNBOOK_STARTED => self.runbook_runs.push(record.wall),
            rules::RUNBOOK_ENDED
                if record.evidence::<Value>().is_some_and(|data| data["state"] == "completed") =>
            {
                self.runbooks_completed.push(record.wall)
            }
            rules::BACKUP | rules::BACKUP_FAILED => match record.facts() {
                Some(EventFacts::BackupDone { task: BackupTask::Verify, .. }) => {
                    self.backups_verified.push(record.wall);
                    self.last_restore_test = Some((record.wall, true));
                    self.recovery_ms =
                        record.evidence::<Value>().and_then(|data| data["recovery_ms"].as_u64());
                }
                Some(EventFacts::BackupFailed { task: BackupTask::Verify }) => {
                    self.last_restore_test = Some((record.wall, false));
                    self.recovery_ms = None;
                }
                _ => {}
            },
            rules::REQUEST_REFUSED => {
                self.refused.push(record.wall);
                self.refusals.truncate(REFUSALS_MAX - 1);
                let text = quorate_model::text::visible(&record.text).chars().take(400).collect();
                self.refusals.push_front(Refusal { record: number, at: record.wall, text });
            }
            rules::AUDIT_LOSS_ACCEPTED => {
                self.accepted_losses.push((record.wall, record.text.to_string()))
            }
            rules::JOB | rules::JOB_FAILED => {
                if let Some(run) = record
                    .evidence::<Evidence>()
                    .and_then(|found| found.job)
                    .filter(|run| run.ended.is_some())
                {
                    let runs = self.jobs.entry(run.job.clone()).or_default();
                    runs.truncate(JOB_RUNS_MAX - 1);
                    runs.push_front(run);
                }
            }
            rules::DRILL_ENDED => {
                self.drills.extend(record.evidence::<Evidence>().and_then(|found| found.report));
            }
            _ if record.kind == crate::KIND => {
                let incident = record.evidence::<Evidence>().and_then(|found| found.incident);
                incident.into_iter().for_each(|incident| self.update(incident, Some(number)));
            }
            _ => {}
        }
    }

    /// Replaces an incident with a newer state. `record` is the record that has that state; the
    /// open incident also changes between records.
    pub fn update(&mut self, mut incident: Incident, record: Option<u64>) {
        let Some(number) = Incident::number_of(&incident.id) else { return };
        let known = self.incidents.get(&number);
        if record.is_none() && known.is_some_and(|known| known.resolved.is_some()) {
            return;
        }
        let later = known.into_iter().flat_map(|known| &known.records.later).copied().chain(record);
        incident.records.later = later.filter(|record| *record > incident.records.last).collect();
        self.incidents.insert(number, incident);
    }

    /// An incident by its id, or the newest.
    pub fn incident(&self, id: Option<&str>) -> Option<&Incident> {
        match id {
            Some(id) => self.incidents.get(&Incident::number_of(id)?),
            None => self.incidents.values().next_back(),
        }
    }

    /// The summary of a period, which is limited to the time that the log covers.
    pub fn summary(&self, from: Option<WallTime>, to: Option<WallTime>, now: WallTime) -> History {
        let to = to.unwrap_or(now).min(now);
        let from = from.max(self.began).unwrap_or(to).min(to);
        let within = |at: &WallTime| from <= *at && (*at < to || to == now);
        let count = |times: &[WallTime]| times.iter().filter(|at| within(at)).count();
        let overlaps = |incident: &&Incident| {
            (incident.opened < to || to == now) && incident.resolved.is_none_or(|at| at >= from)
        };
        let changes = self.role_changes.iter().filter(|c| c.ended.as_ref().is_some_and(within));
        let refusals = self.refusals.iter().rev().filter(|refusal| within(&refusal.at));
        let (_, downtime_ms) = self.downtime(from, to, true);
        let (failures, unplanned_downtime_ms) = self.downtime(from, to, false);
        let jobs = self.jobs.values().flat_map(|runs| {
            runs.iter().filter(|run| run.ended.as_ref().is_some_and(within)).take(100)
        });
        let mut jobs = Vec::from_iter(jobs.cloned());
        jobs.sort_by_key(|run| std::cmp::Reverse(run.ended));
        History {
            jobs,
            overview: Some(Box::new(Overview {
                changes: newest(self.changes.all.iter().filter(|change| within(&change.at))),
                last_drill: self.drills.last().map(|drill| (drill.started, drill.passed)),
                last_restore_test: self.last_restore_test,
                recovery_ms: self.recovery_ms,
                objective_ppm: None,
            })),
            from,
            to,
            reliability: Reliability {
                observed_ms: from.until(to).as_millis(),
                downtime_ms,
                unplanned_downtime_ms,
                failures,
                plane_restarts: count(&self.restarts),
            },
            incidents: newest(self.incidents.values().filter(overlaps)),
            role_changes: newest(changes),
            refusals: Newest { count: count(&self.refused), ..newest(refusals) },
            drills: newest(self.drills.iter().filter(|drill| within(&drill.started))),
            runbook_runs: count(&self.runbook_runs),
            runbooks_completed: count(&self.runbooks_completed),
            backups_verified: count(&self.backups_verified),
            accepted_losses: self.accepted_losses.iter().rev().take(LISTED_MAX).cloned().collect(),
        }
    }

    /// The number of outages in a period, and their length in milliseconds.
    fn downtime(&self, from: WallTime, to: WallTime, planned_too: bool) -> (u64, u64) {
        // An incident has measured its own role changes. Logs of older releases have no incidents.
        let measured = |change: &RoleChange| {
            let covers = |i: &Incident| (i.records.first..=i.records.last).contains(&change.record);
            self.incidents.values().any(covers)
        };
        let changes = self.role_changes.iter().filter(|c| planned_too || !c.kind.is_planned());
        let of_changes = changes.filter(|change| !measured(change)).filter_map(|change| {
            let (until, outage) = change.ended.zip(change.outage)?;
            let from = WallTime(until.0.saturating_sub_unsigned(outage.as_millis()));
            Some(Outage { from, until: Some(until) })
        });
        let of_incidents = self.incidents.values().flat_map(|incident| incident.outages.clone());
        let mut outages: Vec<Outage> = of_changes.chain(of_incidents).collect();
        Outage::merge(&mut outages);
        let inside = |o: &Outage| o.from.max(from).until(o.until.unwrap_or(to).min(to)).as_millis();
        let lengths = outages.iter().map(inside).filter(|length| *length > 0);
        lengths.fold((0, 0), |(count, total), length| (count + 1, total + length))
    }
}

fn newest<'a, T: Clone + 'a>(oldest_first: impl Iterator<Item = &'a T>) -> Newest<T> {
    let all: Vec<&T> = oldest_first.collect();
    Newest { count: all.len(), items: all.into_iter().rev().take(LISTED_MAX).cloned().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summaries_of_earlier_periods_complete_a_list_that_was_cut() {
        let drill = |number| DrillReport { started: WallTime(number), ..DrillReport::default() };
        let drills = Vec::from_iter((0..2_500).map(drill));
        let ledger = Ledger { began: Some(WallTime(0)), drills, ..Ledger::default() };
        let now = WallTime(9_000);
        let mut history = ledger.summary(None, None, now);
        assert_eq!(history.drills.items.len(), LISTED_MAX);
        while let Some(to) = history.end_of_missing() {
            assert!(history.add_older(ledger.summary(None, Some(to), now)));
        }
        assert!(history.drills.items.iter().rev().eq(&ledger.drills));
    }
}
