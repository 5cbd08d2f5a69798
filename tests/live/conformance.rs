//! What every database under quorate's agents must do: one walk, run against each adapter.

use quorate::lab::measure::Event;
use quorate::lab::{Engine, Options};
use quorate::model::loss::LossAccount;

use crate::{Cluster, nothing_lost, short_lease};

fn conforms(options: Options) {
    let is_durable = options.engine.database().capabilities().durable_writes;
    let mut cluster = Cluster::start(options);
    for event in [Event::Switchover, Event::Kill, Event::Host, Event::Cut] {
        let before = cluster.calm();
        cluster.runs(&["acknowledge", "--reason", "the next event"]);
        // The client waits for a replica, so nothing that it counts may be lost.
        nothing_lost(&cluster.once(event));
        // The former primary rejoins without help.
        let after = cluster.calm();
        assert!(after.epoch > before.epoch && after.primary != before.primary, "{event:?}");
        let run = after.run.unwrap();
        assert!(run.fence.is_some(), "{event:?}: {run:?}");
        let is_proved = matches!(run.rpo, Some(LossAccount::None { .. }));
        assert_eq!(is_proved, is_durable || event == Event::Switchover, "{event:?}: {:?}", run.rpo);
    }
}

#[test]
fn postgresql() {
    conforms(short_lease());
}

#[test]
fn redis() {
    conforms(Options { engine: Engine::Redis, ..short_lease() });
}

#[test]
fn the_simulated_database() {
    conforms(Options { simulated: true, ..short_lease() });
}
