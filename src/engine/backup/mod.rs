//! Backups. The agents run pgBackRest; this module judges what they report, and
//! passes operators' requests on. A restore is a `procedure`.

mod copy;
#[cfg(test)]
mod tests;

use quorate_model::backup::{BackupReport, BackupStatus, BackupTask, RepoReport, Repository};
use quorate_model::command::{Command, Instruction};
use quorate_model::event::EventFacts;
use quorate_model::message::{Message, message};
use quorate_model::{NodeId, NotDone, Span, WallTime, freshness, rules};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::{BackupTasks, Backups};

/// How long after its end a backup is in the repository's list. pgBackRest first waits for its WAL.
const BACKUP_LISTED_WITHIN: Span = Span::secs(600);
/// How long after a backup's end the repository has at least some WAL.
const WAL_LISTED_WITHIN: Span = Span::secs(5);

/// The last backup and the last verification that an operator requested, if they failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BackupFailures {
    /// When the backup failed, and why.
    backup: Option<(WallTime, String)>,
    verification: Option<String>,
}

impl BackupFailures {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn record(&mut self, task: BackupTask, failure: Option<String>, now: WallTime) {
        match task {
            BackupTask::Verify => self.verification = failure,
            _ => self.backup = failure.map(|why| (now, why)),
        }
    }

    /// Any newer backup replaces a failed one, whoever made it.
    fn current(&self, last_backup: Option<WallTime>) -> Vec<String> {
        let backup = self.backup.iter().filter(|(failed, _)| Some(*failed) >= last_backup);
        backup.map(|(_, why)| why).chain(&self.verification).cloned().collect()
    }
}

impl Engine {
    /// The node that would carry out a task: the primary for a backup, a standby if possible for a
    /// verification.
    ///
    /// # Errors
    /// If there is none, or it is busy.
    pub fn backup_node(
        &self,
        task: BackupTask,
        wanted: Option<&NodeId>,
    ) -> Result<NodeId, NotDone> {
        self.backups().backup_node(task, wanted)
    }
}

impl<'a> Backups<'a> {
    fn backup_report(&self, node: &NodeId) -> Option<&'a BackupReport> {
        self.nodes.get(node)?.age(self.now).filter(|age| *age < freshness::AGENT)?;
        self.evidence().report(node)?.backup.as_deref()
    }

    /// `None` if backups are not configured. The primary's report counts first: only it knows how far the
    /// WAL is archived.
    pub(crate) fn backup_status(&self) -> Option<BackupStatus> {
        let settings = self.cluster.backup.as_ref()?;
        let primary = self.evidence().primary();
        let read = |node| Some((node, self.backup_report(node)?.repository.as_ref()?));
        let readings = || primary.iter().chain(self.nodes.keys()).filter_map(read);
        // A new primary may not have read the repository since the first backup.
        let is_empty = |read: &Result<Repository, _>| {
            read.as_ref().is_ok_and(|it| it.newest.is_none() && it.fault.is_none())
        };
        let age = |node: &NodeId| self.age_on(node, self.backup_report(node)?.read_at?);
        let current = match readings().next() {
            Some(first) if is_empty(first.1) => {
                let is_newer = |node| age(node).zip(age(first.0)).is_some_and(|(it, own)| it < own);
                readings()
                    .find(|(node, read)| read.is_ok() && !is_empty(read) && is_newer(node))
                    .or(Some(first))
            }
            first => first,
        };
        let Some((node, repository)) = current else {
            let failures = self.durable.backup_failures.current(None);
            return Some(BackupStatus { failures, ..BackupStatus::default() });
        };
        let problem = match repository {
            Ok(repository) => {
                self.unshared(node, repository).or(repository.problem(settings, self.wall))
            }
            Err(why) => Some(message!("{node} cannot read the backup repository").because(why)),
        };
        let last_backup =
            repository.as_ref().ok().and_then(|read| Some(read.newest.as_ref()?.ended));
        Some(BackupStatus {
            repository: repository.clone().ok(),
            node: Some(node.clone()),
            problem,
            failures: self.durable.backup_failures.current(last_backup),
        })
    }

    /// How long ago something happened on `node`, whose clock may differ from the others.
    fn age_on(&self, node: &NodeId, time: WallTime) -> Option<Span> {
        let since_sent = self.nodes.get(node)?.age(self.now)?;
        Some(time.until(self.evidence().report(node)?.sent) + since_sent)
    }

    /// Names a node whose repository lacks a backup that `reader` has found, and is therefore another one.
    fn unshared(&self, reader: &NodeId, repository: &Repository) -> Option<Message> {
        let lacks = |node: &NodeId, repo: &RepoReport| {
            let report = self.backup_report(node)?;
            let own =
                report.repository.as_ref()?.as_ref().ok().filter(|own| own.fault.is_none())?;
            let same = own.repos.iter().find(|same| same.number == repo.number);
            let ended =
                repo.last_backup.filter(|at| same.and_then(|it| it.last_backup) < Some(*at))?;
            let margin =
                if own.timeline.is_none() { WAL_LISTED_WITHIN } else { BACKUP_LISTED_WITHIN };
            let is_later =
                self.age_on(node, report.read_at?)? + margin < self.age_on(reader, ended)?;
            is_later.then(|| {
                message!(
                    "{node} does not find the last backup that {reader} has in repo{}, so they do not share \
                     that repository", repo.number).hint("mount one file system there on every data node")
            })
        };
        self.nodes
            .keys()
            .find_map(|node| repository.repos.iter().find_map(|repo| lacks(node, repo)))
    }

    pub(crate) fn backup_node(
        &self,
        task: BackupTask,
        wanted: Option<&NodeId>,
    ) -> Result<NodeId, NotDone> {
        let refused = |why: String| NotDone::new("backup", why);
        if self.cluster.backup.is_none() {
            return Err(refused(
                "cluster.yaml has no backup section (docs/operate/backups.md)".into(),
            ));
        }
        if self.durable.run.as_ref().is_some_and(|run| run.plan.restore.is_some()) {
            return Err(refused("a restore is running".into()));
        }
        let is_upgrading =
            |run: &crate::Run| run.plan.upgrade.is_some() && run.plan.epoch == self.durable.epoch;
        if self.durable.run.as_ref().is_some_and(is_upgrading) {
            return Err(refused("an upgrade is running".into()));
        }
        let primary = self
            .evidence()
            .fresh_reports()
            .find(|report| report.holding.is_some())
            .map(|report| report.member.node.clone());
        let refusal = |region: &str| {
            self.policy.constraints.residency.refusal_of_copy(
                &self.cluster.data_classes,
                region,
                self.wall,
            )
        };
        let refusal_on = |node: &NodeId| refusal(&self.cluster.node(node)?.region);
        let can_read = |node: &&NodeId| {
            self.backup_report(node).is_some_and(|report| matches!(report.repository, Some(Ok(_))))
        };
        let node = match task {
            BackupTask::Verify => wanted
                .or(self.nodes.keys().filter(can_read).min_by_key(|node| {
                    (refusal_on(node).is_some(), Some(*node) == primary.as_ref())
                }))
                .cloned()
                .or(primary),
            _ => primary,
        };
        let node = node.ok_or_else(|| refused("no reachable node is primary".into()))?;
        let mut repositories = self.cluster.backup.iter().flat_map(|settings| &settings.regions);
        let forbidden = match task {
            BackupTask::Verify => refusal_on(&node),
            _ => repositories.find_map(|(_, region)| refusal(region)),
        };
        forbidden.map_or(Ok(()), |why| Err(refused(why)))?;
        let report = self.backup_report(&node).filter(|_| self.evidence().is_data(&node));
        let report = report.ok_or_else(|| {
            refused(format!(
                "{node:.64} is not a reachable data node whose agent has the backup section"
            ))
        })?;
        match report.task.as_ref().filter(|running| running.result.is_none()) {
            Some(running) => {
                Err(refused(format!("{node} is busy with {}", running.task.describe())))
            }
            None => Ok(node),
        }
    }
}

impl BackupTasks<'_> {
    pub(crate) fn start_backup_task(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        task: BackupTask,
        node: Option<&NodeId>,
    ) {
        let Ok(node) = self.backups().backup_node(task, node) else { return };
        let id =
            format!("{}/{}/backup/{}", self.cluster.cluster_id, self.durable.epoch, self.now.0);
        self.durable.backup_tasks.insert(node.clone(), id.clone());
        self.evidence().note(
            decision,
            rules::BACKUP,
            who,
            "backup",
            format!("{who} requested {} on {node}", task.describe()),
            json!({"id": id}),
        );
        decision.command(node, Command { id, instruction: Instruction::Backup { task } });
    }

    /// Records the result of each task once.
    pub(crate) fn record_backup_results(&mut self, decision: &mut DecisionBuilder) {
        for (node, id) in self.durable.backup_tasks.clone() {
            let task = self
                .backups()
                .backup_report(&node)
                .and_then(|report| report.task.clone())
                .filter(|task| task.id == id);
            let measured = task.as_ref().and_then(|task| task.measured);
            let Some((task, result)) = task.and_then(|task| Some((task.task, task.result?))) else {
                continue;
            };
            let (rule, text) = match &result {
                Ok(result) => {
                    (rules::BACKUP, format!("{node} completed {}: {result}", task.describe()))
                }
                Err(why) => {
                    (rules::BACKUP_FAILED, format!("{} failed on {node}: {why}", task.describe()))
                }
            };
            self.durable.backup_failures.record(
                task,
                result.is_err().then(|| text.clone()),
                self.wall,
            );
            self.durable.backup_tasks.remove(&node);
            let facts = match &result {
                Ok(label) => {
                    EventFacts::BackupDone { node: node.clone(), task: task.as_taken(label) }
                }
                Err(_) => EventFacts::BackupFailed { task },
            };
            let mut data = facts.added_to(json!({"id": id}));
            if let Some((took, _)) = measured {
                data["recovery_ms"] = took.as_millis().into();
            }
            self.evidence().note(decision, rule, node.as_str(), "backup", text, data);
        }
    }
}
