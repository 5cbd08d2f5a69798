//! The simulated jobs of a major upgrade.

use quorate_machine::upgrade::{Job, Worked};
use quorate_model::Span;

use super::database::{Database, UPGRADED};
use super::host::Host;
use crate::world::World;

impl World {
    /// Begins the job that is due, or completes it when its time has passed.
    pub(super) fn work_on_upgrade(&mut self, host: usize) {
        let here = &mut self.hosts[host];
        let now = here.clock(self.now);
        let Some(agent) = &mut here.agent else { return };
        let due = agent
            .machine
            .upgrade_job()
            .filter(|job| agent.is_saved() && !matches!(job, Job::Clean | Job::Stanza));
        agent.upgrade_job.take_if(|(job, _)| Some(*job) != due);
        let Some(job) = due else { return };
        let ends = agent.upgrade_job.get_or_insert_with(|| {
            if matches!(job, Job::Convert | Job::SetAside) && here.db.has_data {
                let empty = Database {
                    starts: here.db.starts,
                    rebuilt: here.db.rebuilt,
                    ..Database::empty()
                };
                here.aside = Some(Box::new(std::mem::replace(&mut here.db, empty)));
            }
            (job, self.now + self.random.span(Span::millis(300), Span::secs(2)))
        });
        if self.now < ends.1 {
            return;
        }
        let result = self.keeping_last_copy(host, |world| world.hosts[host].complete(job));
        self.observe(host);
        if let Some(agent) = &mut self.hosts[host].agent {
            let output = agent.machine.upgrade_worked(now, job, result);
            self.perform(host, output);
        }
    }
}

impl Host {
    fn complete(&mut self, job: Job) -> Worked {
        let mut result = Ok(None);
        match job {
            Job::Convert if self.disk.corrupt => result = Err("pg_upgrade failed".into()),
            Job::Convert => result = Ok(Some(UPGRADED)),
            Job::Install { system } if let Some(old) = self.aside.take() => {
                let history = Database::empty().history;
                self.db = Database { system, history, rebuilt: old.rebuilt + 1, ..*old };
                self.durable_log = self.db.end;
            }
            Job::Install { .. } if !self.db.has_data => result = Err("the new data is gone".into()),
            Job::Revert if let Some(old) = self.aside.take() => self.db = *old,
            _ => {}
        }
        if let Some(agent) = self.agent.as_mut().filter(|_| !self.db.running) {
            agent.resource.position = None;
        }
        result
    }
}
