//! Tells an adapter's thread whether the running policy lets this node take a new copy of the data.

use std::sync::{Arc, Mutex, PoisonError};

use crate::config::AgentConfig;
use crate::model::constraints::Residency;

#[derive(Debug, Default)]
struct Terms {
    rules: Residency,
    classes: Vec<String>,
    region: String,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct CopyRule(Arc<Mutex<Terms>>);

impl CopyRule {
    pub(super) fn adopt(&self, config: &AgentConfig) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Terms {
            rules: config.policy.constraints.residency.clone(),
            classes: config.cluster.data_classes.clone(),
            region: config.node.region.clone(),
        };
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let Terms { rules, classes, region } =
            &*self.0.lock().unwrap_or_else(PoisonError::into_inner);
        rules.refusal_of_copy(classes, region, crate::os::wall()).map_or(Ok(()), Err)
    }
}
