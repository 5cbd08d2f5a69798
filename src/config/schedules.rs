//! `schedules.yaml`: the jobs that the plane starts.

use std::collections::BTreeMap;
use std::path::Path;

use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule, Year};
use quorate_model::backup::BackupTask;
use quorate_model::schedule::{Job, Timetable, Work};
use quorate_model::{ClusterId, Span, WallTime};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use crate::number::{Seconds, SecondsUpTo};
use crate::problem::Spanned;
use crate::routes::within;
use crate::{PlaneConfig, Problem, names};

pub(crate) const FILE: &str = "schedules.yaml";
const JOBS_MAX: usize = 32;
const MONTH_S: u64 = 31 * 86_400;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    /// At most 32 jobs. Those that are due together start in this order. Default: none.
    #[serde(default)]
    jobs: Vec<JobEntry>,
    /// The time zone of the expressions, such as `Europe/Berlin`. Default: `UTC`.
    #[serde(alias = "timezone")]
    time_zone: Option<Spanned<String>>,
    /// Each cluster's backups, restore tests and checks start later by a fixed part of this, in
    /// seconds, up to a day. Default: 1800 in a file that clusters share, otherwise 0.
    spread_s: Option<SecondsUpTo<86_400>>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct JobEntry {
    /// A unique name. Required.
    name: Spanned<String>,
    /// Minute, hour, day, month and weekday, in quotes, such as `"30 2 * * *"`. A sixth field in front
    /// gives the seconds. Required.
    cron: Spanned<String>,
    /// `backup`, `restore_test`, `drift_check`, `link_verify`, `key_rotation` or `runbook`. Required.
    run: Kind,
    /// For a backup: `full`, `diff` or `incr`. Default: `incr`.
    #[serde(rename = "type")]
    backup: Option<BackupType>,
    /// For a runbook: its id. Required.
    runbook: Option<String>,
    /// For a runbook: its parameters. Default: none.
    params: Option<BTreeMap<String, String>>,
    /// This job's own time zone. Default: the file's.
    #[serde(alias = "timezone")]
    time_zone: Option<Spanned<String>>,
    /// The job is missed if it cannot start within this time, in seconds. Default: 3600.
    start_within_s: Option<Spanned<Seconds>>,
    /// The job is overdue if it runs for longer, in seconds. Default: 43200 (12 hours).
    finish_within_s: Option<Spanned<Seconds>>,
    /// The target for the recovery time, in seconds. Default: `finish_within_s` for a restore test, and
    /// the policy's `max_failover_time_s` for a runbook.
    rto_s: Option<Seconds>,
    /// The target for a restore test's data loss, in seconds. Default: `backup.max_wal_age_s`.
    rpo_s: Option<Seconds>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum Kind {
    Backup,
    RestoreTest,
    DriftCheck,
    LinkVerify,
    KeyRotation,
    Runbook,
}

#[derive(Clone, Copy, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum BackupType {
    Full,
    Diff,
    Incr,
}

impl JobEntry {
    fn work(&self) -> Result<Work, String> {
        let keys: [(_, _, &[Kind]); 5] = [
            ("type", self.backup.is_some(), &[Kind::Backup]),
            ("runbook", self.runbook.is_some(), &[Kind::Runbook]),
            ("params", self.params.is_some(), &[Kind::Runbook]),
            ("rto_s", self.rto_s.is_some(), &[Kind::RestoreTest, Kind::Runbook]),
            ("rpo_s", self.rpo_s.is_some(), &[Kind::RestoreTest]),
        ];
        if let Some((key, ..)) =
            keys.iter().find(|(_, is_given, kinds)| *is_given && !kinds.contains(&self.run))
        {
            return Err(format!("{key} does not apply to this kind of job"));
        }
        Ok(match (self.run, self.backup) {
            (Kind::Backup, Some(BackupType::Full)) => Work::Backup(BackupTask::Full),
            (Kind::Backup, Some(BackupType::Diff)) => Work::Backup(BackupTask::Diff),
            (Kind::Backup, _) => Work::Backup(BackupTask::Incr),
            (Kind::RestoreTest, _) => Work::Backup(BackupTask::Verify),
            (Kind::DriftCheck, _) => Work::DriftCheck,
            (Kind::LinkVerify, _) => Work::LinkVerify,
            (Kind::KeyRotation, _) => Work::KeyRotation,
            (Kind::Runbook, _) => Work::Runbook(
                self.runbook.clone().ok_or("runbook is missing")?,
                self.params.clone().unwrap_or_default(),
            ),
        })
    }
}

fn zone(path: &Path, name: &Spanned<String>) -> Result<chrono_tz::Tz, Problem> {
    let all = || chrono_tz::TZ_VARIANTS.iter().copied();
    all().find(|zone| zone.name().eq_ignore_ascii_case(name.value.trim())).ok_or_else(|| {
        let what = format!("{:.64?} is not a time zone such as Europe/Berlin", name.value);
        Problem::at(path, name, what).nearest(&name.value, all().map(chrono_tz::Tz::name))
    })
}

/// The jobs of `cluster`, in a file that other clusters may share.
pub fn parse(
    path: &Path,
    text: &str,
    cluster: &ClusterId,
    is_shared: bool,
) -> Result<Vec<Job>, Problem> {
    let (file, mut jobs): (File, Vec<Job>) = (crate::yaml::parse_list(path, text, "jobs")?, vec![]);
    let usual = file.time_zone.as_ref().map_or(Ok(chrono_tz::UTC), |name| zone(path, name))?;
    let spread = file.spread_s.map_or(if is_shared { 1_800 } else { 0 }, |spread| spread.0);
    let hash = Sha256::digest(cluster.as_str());
    let turn = Span::secs((spread * u64::from(u16::from_be_bytes([hash[0], hash[1]]))) >> 16);
    for entry in &file.jobs {
        let name = entry.name.value.clone();
        let wrong = |what: String| Problem::at(path, &entry.name, what);
        names::id(path, &entry.name, "name")?;
        if jobs.iter().any(|other| other.name == name) {
            return Err(wrong(format!("job {name:?} is listed twice")));
        } else if jobs.len() == JOBS_MAX {
            return Err(wrong(format!("the limit is {JOBS_MAX} jobs")));
        }
        // A job for certain hours runs once when clocks change; one for every hour follows real time.
        let fields = Vec::from_iter(entry.cron.value.split_whitespace());
        let is_hourly = fields.iter().nth_back(3) == Some(&"*") || fields == ["@hourly"];
        let rule = if is_hourly { FixedTimeRule::NoWildcard } else { FixedTimeRule::All };
        // As in crontab(5), one of day and weekday is enough only if neither starts with a star.
        let needs_both = fields.iter().rev().step_by(2).take(2).any(|day| day.starts_with('*'));
        let parser = CronParser::builder().year(Year::Disallowed).fixed_time_rule(rule);
        let parser = parser.dom_and_dow(needs_both).build();
        let invalid = |why: String| {
            Problem::at(path, &entry.cron, format!("cron {:.64?}: {why}", entry.cron.value))
        };
        let timetable = Timetable {
            cron: parser.parse(&fields.join(" ")).map_err(|error| {
                let why = match error {
                    CronError::InvalidPattern(why) | CronError::ComponentError(why) => why,
                    CronError::EmptyPattern => "it is empty".into(),
                    _ => "it has an unknown name or character".into(),
                };
                invalid(format!(
                    "{}; expected minute, hour, day, month and weekday",
                    why.trim_end_matches('.')
                ))
            })?,
            zone: entry.time_zone.as_ref().map_or(Ok(usual), |name| zone(path, name))?,
            delay: if matches!(entry.run, Kind::Runbook | Kind::KeyRotation) {
                Span::ZERO
            } else {
                turn
            },
        };
        timetable.after(WallTime(0)).ok_or_else(|| invalid("no date matches it".into()))?;
        jobs.push(Job {
            name,
            place: wrong(String::new()).place,
            work: entry.work().map_err(wrong)?,
            timetable: Some(timetable),
            start_within: Span::secs(within(
                path,
                ("start_within_s", &entry.start_within_s),
                (3_600, MONTH_S),
            )?),
            finish_within: Span::secs(within(
                path,
                ("finish_within_s", &entry.finish_within_s),
                (43_200, MONTH_S),
            )?),
            rto: entry.rto_s.map(Seconds::span),
            rpo: entry.rpo_s.map(Seconds::span),
        });
    }
    Ok(jobs)
}

impl PlaneConfig {
    /// This cluster's jobs. A shared file's backups and restore tests apply to the clusters that have
    /// backups. `check` judges a runbook's id and parameters.
    pub fn jobs(
        &self,
        check: impl Fn(&str, &BTreeMap<String, String>) -> Result<(), String>,
    ) -> Result<Vec<Job>, Problem> {
        let path = self.sources.path(FILE);
        let cluster = &self.cluster;
        let is_shared =
            self.in_directory && path.parent() != self.sources.path("cluster.yaml").parent();
        let text = self.sources.texts().get(FILE);
        let mut jobs =
            text.map_or(Ok(vec![]), |text| parse(path, text, &cluster.cluster_id, is_shared))?;
        let lacks = |job: &Job| match job.work {
            Work::Backup(_) if cluster.backup.is_none() => {
                Some("cluster.yaml has no backup section")
            }
            Work::LinkVerify if cluster.links.is_empty() => Some("cluster.yaml has no link"),
            Work::DriftCheck if cluster.supervisor.is_some() => Some("a drift check needs agents"),
            _ => None,
        };
        jobs.retain(|job| !is_shared || lacks(job).is_none());
        for job in &jobs {
            let problem = match &job.work {
                Work::Runbook(id, params) => check(id, params).err(),
                Work::KeyRotation if self.store.key.is_none() => {
                    Some("the store is not encrypted".into())
                }
                _ => lacks(job).map(Into::into),
            };
            if let Some(why) = problem {
                return Err(Problem {
                    place: job.place,
                    ..Problem::file(path, format!("job {}: {why}", job.name))
                });
            }
        }
        if self.store.key.is_some() && jobs.iter().all(|job| job.work != Work::KeyRotation) {
            let name = "(store key)".into();
            let limit = Span::secs(43_200);
            jobs.push(Job {
                name,
                place: None,
                work: Work::KeyRotation,
                timetable: None,
                start_within: limit,
                finish_within: limit,
                rto: None,
                rpo: None,
            });
        }
        Ok(jobs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(keys: &str, cluster: &str) -> Result<Job, String> {
        let text = format!("time_zone: europe/berlin\njobs:\n  - {{name: a, {keys}}}\n");
        let jobs = parse(FILE.as_ref(), &text, &ClusterId::new(cluster), !cluster.is_empty());
        Ok(jobs.map_err(|problem| problem.to_string())?.remove(0))
    }

    #[test]
    fn a_job_is_due_once_when_the_clocks_change() {
        for (cron, day, expected) in [
            ("30 2 * * *", "03-28", &["01:00"][..]),
            ("30 2 * * *", "10-31", &["00:30"]),
            ("*/30 2,14 * * *", "10-31", &["00:00", "00:30"]),
            ("30 * * * *", "10-31", &["00:30", "01:30", "02:30"]),
        ] {
            let timetable =
                job(&format!("run: backup, cron: '{cron}'"), "").unwrap().timetable.unwrap();
            let start = WallTime::parse_moment(&format!("2027-{day}T00:00:00Z")).unwrap();
            // From every minute, as after a restart.
            let minutes = (0..180).map(|minute| WallTime(start.0 + minute * 60_000 - 1));
            let due =
                minutes.flat_map(|now| [timetable.after(now), timetable.latest(now)]).flatten();
            let due = due.filter(|due| (start..start + Span::secs(3 * 3_600)).contains(due));
            let due =
                std::collections::BTreeSet::from_iter(due.map(|due| due.clock()[..5].to_owned()));
            assert_eq!(Vec::from_iter(due), expected, "{cron} on {day}");
        }
    }

    #[test]
    fn clusters_that_share_a_file_are_spread_out_except_for_runbooks() {
        let delay = |run: &str, n: u8| {
            job(&format!("run: {run}, cron: '@daily'"), &format!("db{n}"))
                .unwrap()
                .timetable
                .unwrap()
                .delay
        };
        let minutes = std::collections::BTreeSet::from_iter(
            (0..50).map(|n| delay("backup", n).as_millis() / 60_000),
        );
        assert!(minutes.len() > 20 && minutes.last() < Some(&30), "{minutes:?}");
        assert_eq!(delay("runbook, runbook: x", 1), Span::ZERO);
    }

    #[test]
    fn a_bad_job_is_refused_with_its_line_and_cause() {
        for (keys, cause) in [
            ("run: backup, cron: '61 * * * *'", "*\": Number out of bounds; expected minute"),
            ("run: backup, cron: '0 0 30 2 *'", "no date matches"),
            ("run: backup, cron: '@daily', time_zone: Europe/Berln", "did you mean"),
            ("run: runbook, cron: '@daily'", "runbook is missing"),
            ("run: drift_check, cron: '@daily', type: full", "type does not apply"),
        ] {
            let error = job(keys, "").unwrap_err();
            assert!(error.starts_with("schedules.yaml:3:") && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn day_and_weekday_combine_as_in_crontab() {
        // 1970 began on a Thursday.
        for (days, due) in
            [("*/2 * mon", 5), ("2 * */5", 2), ("3 * mon", 3), ("* * sat", 3), ("6 * *", 6)]
        {
            let text = format!("jobs: [{{name: a, cron: '0 1 {days}', run: backup}}]");
            let job = parse(FILE.as_ref(), &text, &"c".into(), false).unwrap().remove(0);
            let first = job.timetable.unwrap().after(WallTime(0)).unwrap();
            assert_eq!(first.0 / 86_400_000 + 1, due, "{days}");
        }
    }
}
