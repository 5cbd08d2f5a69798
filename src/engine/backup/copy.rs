//! Requests for a read-only copy at an earlier time. It changes nothing in the cluster, so it needs no plan.

use quorate_model::backup::BackupTask;
use quorate_model::command::{Command, Instruction};
use quorate_model::request::OperatorRequest;
use quorate_model::{NodeId, NotDone, WallTime, rules};
use serde_json::json;

use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::{BackupTasks, Backups};

const CLOCK_TOLERANCE: quorate_model::Span = quorate_model::Span::secs(5);

impl Engine {
    /// The node that would start the copy, or remove it if there is no time.
    pub fn copy_node(
        &self,
        to_time: Option<WallTime>,
        wanted: Option<&NodeId>,
    ) -> Result<NodeId, NotDone> {
        self.backups().copy_node(to_time, wanted)
    }
}

impl Backups<'_> {
    fn copy_node(
        &self,
        to_time: Option<WallTime>,
        wanted: Option<&NodeId>,
    ) -> Result<NodeId, NotDone> {
        let refused = |why: String| NotDone::new("backup", why);
        let has_copy = |node: &NodeId| {
            let copy = self.backup_report(node).and_then(|report| report.copy.as_ref());
            copy.is_some_and(|copy| !matches!(copy.result, Some(Err(_))))
        };
        let Some(to_time) = to_time else {
            let nodes = self.nodes.keys().filter(|node| wanted.is_none_or(|only| only == *node));
            return match Vec::from_iter(nodes.filter(|node| has_copy(node)))[..] {
                [node] => Ok(node.clone()),
                [] => Err(refused("no reachable node reports a copy".into())),
                _ => Err(refused("several nodes have a copy; name one with --node".into())),
            };
        };
        // The engine's time is that of its last input, and the operator's clock may be ahead.
        if to_time > self.wall + CLOCK_TOLERANCE {
            return Err(refused(format!("{} is in the future", to_time.seconds())));
        }
        let node = self.backup_node(BackupTask::Verify, wanted)?;
        if has_copy(&node) {
            return Err(refused(format!("{node} has a copy. Hint: quorate restore --remove-copy")));
        }
        Ok(node)
    }
}

impl BackupTasks<'_> {
    pub(crate) fn order_copy(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        instruction: &OperatorRequest,
    ) {
        let OperatorRequest::Copy { to_time, node, reason } = instruction else { return };
        let Ok(node) = self.backups().copy_node(*to_time, node.as_ref()) else { return };
        let id = format!("{}/{}/copy/{}", self.cluster.cluster_id, self.durable.epoch, self.now.0);
        let text = format!("{who} requested {} on {node}: {reason}", instruction.describe());
        self.evidence().note(decision, rules::BACKUP, who, "backup", text, json!({"copy": id}));
        let to_time = to_time.map(|time| time.min(self.wall));
        decision.command(node, Command { id, instruction: Instruction::Copy { to_time } });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_present_is_not_the_future_between_two_evaluations() {
        let world = crate::testing::World::with_keys("backup: {stanza: s}");
        let is_future = |ms| {
            let refusal = world.engine.copy_node(Some(WallTime(ms)), None).err();
            refusal.is_some_and(|refusal| refusal.why.ends_with("is in the future"))
        };
        assert_eq!([1_000, 60_000].map(is_future), [false, true]);
    }
}
