//! Who has accepted that the Redis beside PostgreSQL may lose writes.

use quorate_model::loss::LossAssessment;
use quorate_model::plan::Plan;
use quorate_model::topology::Policy;

/// Who has accepted that Redis may lose writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Acceptance {
    /// This node's policy has `redis.accept_unknown_loss`.
    pub by_policy: bool,
    /// An operator signed the plan under which this node won its current epoch.
    pub by_operator: bool,
    /// The plan that demotes this node accepts that a Redis which does not respond is killed.
    pub kills: bool,
}

impl Acceptance {
    pub fn is_in(policy: &Policy) -> bool {
        policy.redis.accept_unknown_loss
    }

    /// Whether a plan that demotes this node expects an unknown loss, and that is accepted.
    pub fn allows_kill(plan: &Plan, policy: &Policy) -> bool {
        let loss = plan.redis_loss.as_ref().unwrap_or(&plan.loss);
        (plan.accept_unknown_loss || Self::is_in(policy))
            && matches!(loss, LossAssessment::Unknown { .. })
    }
}
