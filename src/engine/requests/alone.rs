//! The request to let a primary commit without a standby.

use quorate_model::command::{Command, CommitAloneRequest, Instruction};
use quorate_model::plan::Approval;
use quorate_model::reason::StateReason;
use quorate_model::{NotDone, rules};

use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::Requests;

impl Engine {
    /// Checks that commits are waiting for standbys, as when the request was signed.
    pub fn would_commit_alone(&self, instruction: &CommitAloneRequest) -> Result<(), NotDone> {
        let refused = |why: &str| Err(NotDone::new("synchronous standbys", why));
        self.needs_agents(&instruction.describe())?;
        let Some(stage) = self.evidence().fresh_reports().find_map(|report| report.sync_stage())
        else {
            return refused("no reachable node is the primary");
        };
        if !matches!(self.state_why, StateReason::CommitsWait { .. }) {
            return refused("commits are not waiting for a standby that has stopped streaming");
        }
        if (&instruction.cluster, instruction.epoch, instruction.stage)
            != (&self.cluster.cluster_id, self.durable.epoch, stage.number)
        {
            return refused("the synchronous set has changed since the request was signed");
        }
        Ok(())
    }
}

impl Requests<'_> {
    pub(crate) fn commit_alone(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        instruction: CommitAloneRequest,
        approvals: Vec<Approval>,
    ) {
        let Some(primary) = self.evidence().primary() else { return };
        let by: Vec<&str> = approvals.iter().map(|approval| approval.by.as_str()).collect();
        let text = format!(
            "{} allowed {}: {}",
            by.join(" and "),
            instruction.describe(),
            instruction.reason
        );
        let data = serde_json::json!({"order": instruction, "approvals": approvals});
        self.evidence().note(decision, rules::VOTERS_CHANGE, who, "command", text, data);
        let id = format!("{}/{}/alone/{}", instruction.cluster, instruction.epoch, self.now.0);
        decision.command(
            primary,
            Command { id, instruction: Instruction::CommitAlone { instruction, approvals } },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::World;
    use quorate_health::Assessed as _;
    use quorate_model::fixtures::report;
    use quorate_model::observation::Blocked;
    use quorate_model::topology::Strategy;
    use quorate_model::writes::Writes;
    use quorate_model::{Epoch, NodeId, Span};

    #[test]
    fn standbys_that_stream_but_acknowledge_nothing_block_commits() {
        let mut world = World::steady(Strategy::Manual);
        let mut with_stalled = |nodes: &[&str]| {
            for node in ["n2", "n3", "n1"] {
                let mut report = report(node);
                if node == "n1" {
                    let waiting = Blocked::Waiting { sessions: 1, longest: Span::secs(2) };
                    report.resource.blocked = Some(waiting);
                    report.resource.stalled = nodes.iter().copied().map(NodeId::from).collect();
                }
                world.receive(report);
            }
            world.pass(100);
            let cluster = world.engine.cluster().cluster_id.clone();
            let stage = report("n1").sync_stage().unwrap().number;
            let instruction =
                CommitAloneRequest { cluster, epoch: Epoch(2), stage, reason: "test".into() };
            (
                world.engine.view().assessed().writes(),
                world.engine.would_commit_alone(&instruction).is_ok(),
            )
        };
        assert_eq!(with_stalled(&["n2"]), (Writes::Unknown, false));
        assert_eq!(with_stalled(&["n2", "n3"]), (Writes::No, true));
    }
}
