//! The adapter of a witness. There is no database, so every goal is reached immediately.

use super::{Port, Seen};
use crate::agent::machine::Resource;
use crate::model::observation::{ResourceFacts, ResourceState};

/// Runs the adapter until the runtime closes its channels.
pub(crate) async fn run(mut port: Port) {
    loop {
        let settled = port.goal.borrow_and_update().0;
        let resource = Resource { settled, ..Resource::default() };
        let facts = ResourceFacts {
            kind: "none".into(),
            state: ResourceState::None,
            ..ResourceFacts::default()
        };
        if port.seen.send(Seen::Now(Box::new((resource, facts, None)))).await.is_err()
            || port.goal.changed().await.is_err()
        {
            return;
        }
    }
}
