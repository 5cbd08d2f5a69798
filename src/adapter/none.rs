//! The adapter of a witness. There is no database, so every goal is reached immediately.

use quorate_machine::Resource;
use quorate_model::observation::{ResourceFacts, ResourceState};

use crate::{Port, Seen};

/// Runs the adapter until the runtime closes its channels.
pub async fn run(mut port: Port) {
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
