//! The agent's part in a diversion. It stores the newest one, from a plan or from a peer, and the
//! routes follow that.

use std::path::Path;
use std::sync::Arc;

use quorate_config::AgentConfig;
use quorate_model::command::Instruction;
use quorate_model::link::Diversion;
use quorate_model::logical::LogicalReport;
use quorate_model::loss::LossAssessment;
use quorate_model::message::message;
use quorate_model::plan::{Plan, StepKind};
use quorate_os as os;
use quorate_postgres::logical::Result;
use quorate_routing::facts::RouterFacts;

use super::{Logical, links};

const FILE: &str = "diversion.json";

/// The first report of an agent. After an unreadable file, the diversion is unknown until a peer or a plan
/// supplies one.
pub(super) fn load(state_dir: &Path) -> LogicalReport {
    match quorate_config::read_state(&state_dir.join(FILE)) {
        Ok(stored) => {
            LogicalReport { diversion: stored.unwrap_or_default(), ..LogicalReport::default() }
        }
        Err(problem) => {
            let why = message!("it is unknown whether clients are diverted: {problem}").hint(
                "copy the file from \
                 another node, or remove it if they are not; then restart the agent",
            );
            tracing::error!("{why}");
            LogicalReport { diversion_problem: Some(why), ..LogicalReport::default() }
        }
    }
}

async fn drain(config: &AgentConfig, plan: &Plan) -> Result {
    let limit = plan
        .steps
        .iter()
        .find(|step| step.kind == StepKind::Drain)
        .ok_or("the plan has no drain")?
        .budget;
    let peer = plan.diversion.as_ref().and_then(|to| to.to.as_ref().or(to.from.as_ref()));
    let shared =
        config.cluster.active_active().filter(|link| peer.is_none_or(|id| *id == link.peer));
    let shared = Vec::from_iter(shared);
    shared.first().ok_or("this node's cluster.yaml has no active-active link with that cluster")?;
    for link in shared {
        let session = links::open(config, link).await?;
        // The plan rests on a poll, and a partition may have been created since.
        let end = session.inspect().await?;
        if let Some(problem) = end.problems().into_iter().next().or(end.drift()) {
            return Err(problem.into());
        }
        let is_back = plan.divert().is_some_and(|divert| divert.back);
        if matches!(plan.loss, LossAssessment::None { .. }) {
            session.check_complete(is_back).await?;
        }
        match is_back {
            true => session.drain_peer(limit).await?,
            false => session.drain(limit).await?,
        }
    }
    Ok(())
}

impl Logical {
    /// The answer to a command, if it is one of a diversion.
    pub(in crate::runtime) fn command(
        &self,
        instruction: &Instruction,
        authority: &std::result::Result<(), String>,
    ) -> Option<std::result::Result<(), String>> {
        let Instruction::Divert { plan, drains, .. } = instruction else { return None };
        let is_own = plan.cluster == self.context.config.borrow().cluster.cluster_id;
        match plan.diversion.as_ref().filter(|_| is_own) {
            Some(diversion) if diversion.is_automatic && !drains => {
                return Some(
                    self.outage.admit(diversion, os::wall()).map(|()| self.offer(diversion)),
                );
            }
            _ if authority.is_err() => {}
            None => return Some(Err("the plan is not a diversion of this cluster".into())),
            Some(_) if *drains => self.start_drain(plan.clone()),
            Some(diversion) => self.offer(diversion),
        }
        Some(authority.clone())
    }

    fn start_drain(&self, plan: Box<Plan>) {
        let context = self.context.clone();
        let digest = plan.digest();
        if context.report.borrow().drain.as_ref().is_some_and(|(last, _)| *last == digest) {
            return;
        }
        context.report.send_modify(|report| report.drain = Some((digest.clone(), None)));
        self.spawn(async move {
            let config = Arc::clone(&context.config.borrow());
            let result = drain(&config, &plan).await.map_err(|error| error.to_string());
            context.report.send_modify(|report| report.drain = Some((digest, Some(result))));
            context.news.notify_one();
        });
    }

    /// Adopts a diversion if it is newer than this agent's.
    pub(in crate::runtime) fn offer(&self, diversion: &Diversion) {
        if self.context.report.borrow().diversion.version >= diversion.version {
            return;
        }
        let context = self.context.clone();
        let config = Arc::clone(&self.context.config.borrow());
        let has_pooler =
            config.cluster.routes.iter().any(|route| route.nodes.contains(&config.node.node_id));
        if diversion.is_automatic && has_pooler && !self.outage.is_stranded {
            return;
        }
        context.report.send_modify(|report| {
            (report.diversion, report.diversion_problem) = (diversion.clone(), None)
        });
        context.news.notify_one();
        self.spawn(async move {
            let path = context.config.borrow().state_dir.join(FILE);
            let text = serde_json::json!(context.report.borrow().diversion).to_string();
            // The peers have it too, and PgBouncer's file refuses an older one.
            if let Err(error) = os::write_durably(&path, text) {
                tracing::error!("cannot write {}: {error}", path.display());
            }
        });
    }

    pub(in crate::runtime) fn observe(&mut self, facts: &RouterFacts, config: &AgentConfig) {
        let was = self.outage.is_stranded;
        self.outage.observe(facts, &config.cluster, config.policy.strategy);
        if self.outage.is_stranded != was {
            self.context.report.send_modify(|report| report.is_stranded = !was);
            self.context.news.notify_one();
        }
    }

    /// Waits for something that a plan or the routes must hear of at once.
    pub(in crate::runtime) async fn news(&self) {
        self.context.news.notified().await;
    }

    /// Tells the routes where the poolers lead.
    pub(in crate::runtime) fn update(&self, facts: &mut RouterFacts) {
        let report = self.context.report.borrow();
        facts.diversion = report.diversion.clone();
        facts.diversion_problem.clone_from(&report.diversion_problem);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_first_format_opens() {
        let stored = super::load("../../tests/formats/0.5.0".as_ref()).diversion;
        assert_eq!((stored.version, stored.to), (1_798_594_000_000, Some("lab-2".into())));
    }

    #[test]
    fn an_unreadable_file_is_not_an_absent_one() {
        let state = tempfile::tempdir().unwrap();
        assert_eq!(super::load(state.path()).diversion_problem, None);
        std::fs::write(state.path().join(super::FILE), "{\"version\":17").unwrap();
        assert!(super::load(state.path()).diversion_problem.unwrap().contains("diversion.json:1"));
    }
}
