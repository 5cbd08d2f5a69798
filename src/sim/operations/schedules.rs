//! Scheduled jobs across restarts and holds.

use quorate_incident::report::{Readiness, Report};
use quorate_model::history::Configuration;
use quorate_model::rules;
use quorate_model::schedule::{JobState, JobStatus};

use super::*;

const DRILL: &str = "{name: drill, cron: '*/5 * * * *', run: runbook, runbook: switchover-drill";

impl Site {
    fn scheduled(jobs: &str) -> Self {
        let mut site = Self::automatic();
        let text = format!("jobs: [{jobs}]");
        let jobs = config::schedules::parse("s".as_ref(), &text, &site.0.cluster.cluster_id, false);
        (site.0.jobs, site.0.sends_messages) = (jobs.unwrap().into(), true);
        site.restart_plane(Span::ZERO);
        site.pass(Span::secs(3));
        site.tend(Span::ZERO);
        site
    }

    /// Runs the scheduler with a clock that is so far ahead, and returns the first job.
    fn tend(&mut self, ahead: Span) -> JobStatus {
        for _ in 0..2 {
            self.0.plane_step(0, |controller, now, wall| {
                ((), controller.tend_jobs(now, wall + ahead))
            });
        }
        self.view().jobs.remove(0)
    }

    fn until_due(&self) -> Span {
        self.0.wall().until(self.view().jobs[0].next.unwrap())
    }

    fn readiness(&self, item: &str) -> Readiness {
        let (cluster, policy) = (&*self.0.cluster, &*self.0.policy);
        let config = serde_json::json!({"cluster": cluster, "policy": policy, "identities": [], "workflows": [], "break_glass_roles": []});
        let config: Configuration = serde_json::from_value(config).unwrap();
        let report = Report::of(
            &self.ledger().summary(None, None, self.0.wall()),
            &config,
            &self.view(),
            99.0,
        );
        report.readiness.iter().find(|one| one.item == item).unwrap().state
    }
}

#[test]
fn an_occurrence_starts_once_and_a_lost_or_missed_one_is_reported() {
    let mut site =
        Site::scheduled("{name: drift, cron: '@hourly', run: drift_check, start_within_s: 5m}");
    let due = site.until_due();
    assert_eq!(site.tend(due).current.unwrap().state, JobState::Running);
    site.restart_plane(Span::ZERO);
    // The new leader's clock is behind, and then passes the same time again.
    site.tend(Span::ZERO);
    let job = site.tend(due);
    assert_eq!((job.current, job.last.unwrap().state), (None, JobState::Interrupted));

    // Of three that passed without a plane, only the last starts, and only while it is recent.
    let job = site.tend(due + Span::secs(3 * 3_600 + 60));
    assert_eq!(
        [job.last, job.current].map(|run| run.unwrap().state),
        [JobState::Missed, JobState::Running]
    );
    site.0.plane_step(0, |controller, now, wall| {
        ((), controller.finish_job(now, wall, "drift", Ok("none".into())))
    });
    assert_eq!(site.view().jobs[0].problem(), None);
    let job = site.tend(due + Span::secs(4 * 3_600 + 301));
    assert_eq!((job.current, job.last.unwrap().state), (None, JobState::Missed));
    assert_eq!(site.records(rules::JOB_FAILED).len(), 3);
    site.pass(Span::secs(5));
    assert!(
        quorate_presentation::answers::cause(&site.view())
            .to_string()
            .starts_with("Job drift: missed")
    );
}

#[test]
fn a_hold_postpones_a_runbook_until_it_is_overdue_but_not_a_check() {
    let mut site = Site::scheduled(&format!(
        "{DRILL}, start_within_s: 60}}, {{name: drift, cron: '*/5 * * * *', run: drift_check}}"
    ));
    let hold = |lasts| OperatorRequest::Hold { lasts, reason: "work".into() };
    site.submit("ann", hold(Some(Span::secs(3_600)))).unwrap();
    let due = site.until_due();
    assert_eq!(site.tend(due).current.unwrap().state, JobState::Postponed);
    assert_eq!(site.controller().jobs_for_the_plane().len(), 1);
    assert_eq!(site.readiness("drills scheduled"), Readiness::Met);
    assert_eq!(site.tend(due + Span::secs(61)).current.unwrap().state, JobState::Overdue);
    assert_eq!(
        ["drills scheduled", "recovery tests"].map(|item| site.readiness(item)),
        [Readiness::NotMet; 2]
    );
    site.submit("ann", hold(None)).unwrap();
    assert_eq!(site.tend(due + Span::secs(62)).current.unwrap().state, JobState::Running);
    assert_eq!(site.records(rules::JOB_NOTICE).len(), 2, "for the operators and the approvers");
    site.pass(Span::secs(5));
    assert_eq!((site.step(), site.view().plan), ("switchover".into(), None));
    assert_refused(site.send("vic", CallRequest::RunJob { job: "drill".into() }), "permission");
}

#[test]
fn a_drill_passes_only_with_a_role_change_within_its_targets() {
    let skip = || StepInput::Skip { reason: "no time".into() };
    for (rto, is_executed, expected) in
        [(60, true, Readiness::Met), (0, true, Readiness::NotMet), (60, false, Readiness::NotMet)]
    {
        let mut site = Site::scheduled(&format!("{DRILL}, rto_s: {rto}}}"));
        site.send("ann", CallRequest::RunJob { job: "drill".into() }).unwrap();
        assert_eq!(site.readiness("recovery tests"), Readiness::NotMeasured);
        site.input("ann", if is_executed { request() } else { skip() }).unwrap();
        if is_executed {
            let plan = site.request().plan;
            site.approve("bob", &plan).unwrap();
            site.execute("ann", &plan).unwrap();
            site.outcome(&plan);
            site.pass(Span::secs(1));
        }
        site.input("ann", skip()).unwrap();
        let last = site.view().jobs.remove(0).last.unwrap();
        assert_eq!(last.summary().contains("data loss none (proved)"), is_executed, "{last:?}");
        assert_eq!(site.readiness("recovery tests"), expected, "{last:?}");
    }
}
