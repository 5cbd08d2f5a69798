//! Tells an adapter's thread whether the running policy lets this node take a new copy of the data.

use std::sync::{Arc, Mutex, PoisonError};

use quorate_config::AgentConfig;
use quorate_model::constraints::Residency;

#[derive(Debug, Default)]
struct Terms {
    rules: Residency,
    classes: Vec<String>,
    region: String,
}

#[derive(Clone, Debug, Default)]
pub struct CopyRule(Arc<Mutex<Terms>>);

impl CopyRule {
    pub fn adopt(&self, config: &AgentConfig) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Terms {
            rules: config.policy.constraints.residency.clone(),
            classes: config.cluster.data_classes.clone(),
            region: config.node.region.clone(),
        };
    }

    pub fn check(&self) -> Result<(), String> {
        let Terms { rules, classes, region } =
            &*self.0.lock().unwrap_or_else(PoisonError::into_inner);
        rules.refusal_of_copy(classes, region, quorate_os::wall()).map_or(Ok(()), Err)
    }
}
