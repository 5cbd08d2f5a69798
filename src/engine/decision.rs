//! The result of handling one input. A `Decision` withholds its effects until its audit records are
//! durable.

use quorate_model::command::Command;
use quorate_model::digest::digest_of;
use quorate_model::record::{Durable, Record};
use quorate_model::rules::RuleId;
use quorate_model::{ClusterId, Digest, Epoch, NodeId, Timestamp, WallTime};
use serde::{Deserialize, Serialize};

/// An action for the plane to carry out. Effects are idempotent, so they may be sent twice.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Effect {
    /// Send a command to an agent.
    Command {
        /// The node whose agent receives the command.
        node: NodeId,
        /// The command to send.
        command: Box<Command>,
    },
    /// Ask the tool that runs the cluster to carry out this plan.
    SwitchOver(Box<quorate_model::plan::Plan>),
    /// Restore the settings that such a switchover changes for a moment.
    Restore(Vec<quorate_model::supervised::Setting>),
}

/// Upper bound on the effects of one decision. The largest is an override, which goes to every
/// remaining voter.
const EFFECTS_PER_DECISION_MAX: usize = 64;

/// The audit records and effects that one input produced.
#[derive(Debug)]
#[must_use = "make the records durable, then release the effects"]
pub struct Decision {
    at: Timestamp,
    records: Vec<Record>,
    effects: Vec<Effect>,
}

impl Decision {
    /// A decision without records or effects, to which others can be appended.
    pub fn empty(at: Timestamp) -> Self {
        Self { at, records: vec![], effects: vec![] }
    }
    /// Adds a later decision, so that both are stored in one batch and released by one receipt.
    pub fn append(&mut self, mut later: Decision) {
        self.at = later.at;
        self.records.append(&mut later.records);
        self.effects.append(&mut later.effects);
    }
    /// Adds a record that was created outside the engine.
    pub fn push(&mut self, record: Record) {
        self.records.push(record);
    }
    pub fn records_mut(&mut self) -> &mut [Record] {
        &mut self.records
    }

    /// When the decision was made, on the monotonic clock.
    pub fn at(&self) -> Timestamp {
        self.at
    }
    /// The audit records to make durable.
    pub fn records(&self) -> &[Record] {
        &self.records
    }
    /// SHA-256 over its records and effects.
    pub(crate) fn digest(&self) -> Digest {
        digest_of(&(&self.records, &self.effects))
    }
    /// Whether the decision has neither records nor effects.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.effects.is_empty()
    }
    /// Returns the effects. Panics unless `proof` belongs to this decision.
    pub fn release(self, proof: &impl Durable) -> Vec<Effect> {
        assert_eq!(proof.at(), self.at, "the receipt belongs to another decision");
        self.effects
    }
}

/// Collects the records and effects of a decision.
#[derive(Debug)]
pub(crate) struct DecisionBuilder {
    wall: WallTime,
    decision: Decision,
    /// How many of the effects repeat a command that an earlier decision recorded.
    repeats: usize,
}

impl DecisionBuilder {
    pub(super) fn new(at: Timestamp, wall: WallTime) -> Self {
        Self { wall, decision: Decision::empty(at), repeats: 0 }
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "one call site, and each argument is a field of the record"
    )]
    pub(super) fn record(
        &mut self,
        cluster: &ClusterId,
        epoch: Epoch,
        rule: RuleId,
        actor: &str,
        kind: &str,
        text: String,
        data: serde_json::Value,
    ) {
        self.decision.records.push(Record {
            cluster: cluster.clone(),
            at: self.decision.at,
            wall: self.wall,
            epoch,
            rule,
            actor: actor.to_owned(),
            kind: kind.to_owned(),
            text,
            data,
        });
    }

    pub(super) fn command(&mut self, node: NodeId, command: Command) {
        self.decision.effects.push(Effect::Command { node, command: Box::new(command) });
    }

    pub(super) fn effect(&mut self, effect: Effect) {
        self.decision.effects.push(effect);
    }

    /// Sends a command again; its first attempt has the audit record.
    pub(super) fn repeat(&mut self, node: NodeId, command: Command) {
        self.repeats += 1;
        self.command(node, command);
    }

    pub(super) fn done(self) -> Decision {
        assert!(self.decision.effects.len() <= EFFECTS_PER_DECISION_MAX, "effects are bounded");
        assert!(
            self.decision.effects.len() == self.repeats || !self.decision.records.is_empty(),
            "new effects imply records"
        );
        self.decision
    }
}
