//! The simulated jobs of a major upgrade.

use super::database::{Database, UPGRADED};
use crate::agent::machine::upgrade::Job;
use crate::model::Span;
use crate::sim::world::World;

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
        let mut result = Ok(None);
        match job {
            Job::Convert if here.disk.corrupt => result = Err("pg_upgrade failed".into()),
            Job::Convert => result = Ok(Some(UPGRADED)),
            Job::Install { system } if let Some(old) = here.aside.take() => {
                let history = Database::empty().history;
                here.db = Database { system, history, rebuilt: old.rebuilt + 1, ..*old };
                here.durable_log = here.db.end;
            }
            Job::Install { .. } if !here.db.has_data => result = Err("the new data is gone".into()),
            Job::Revert if let Some(old) = here.aside.take() => here.db = *old,
            _ => {}
        }
        if !here.db.running {
            agent.resource.position = None;
        }
        self.observe(host);
        if let Some(agent) = &mut self.hosts[host].agent {
            let output = agent.machine.upgrade_worked(now, job, result);
            self.perform(host, output);
        }
    }
}
