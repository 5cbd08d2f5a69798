//! The status of a plan step: what shows that it is done, what it waits for, or why it failed.

use super::{Moved, Proof, joined};
use crate::loss::FenceRung;
use crate::observation::{ResourceState, StopEvidence};
use crate::plan::Check;
use crate::share::ShareChange;
use crate::{Epoch, NodeId, Span};

sentences! {
    /// The status of one step. `said` is a message from an agent or its server.
    Progress {
        // Any step.
        WaitsForAgent => "waiting for the agent".into(),
        WaitsForReport => "waiting for a report".into(),
        WaitsFor { nodes: Vec<NodeId> } => format!("waiting for {}", joined(nodes, ", ")),
        Silent { node: NodeId } => format!("{node} is unreachable"),
        Doing { reported: String } => reported.clone(),
        GaveUp { node: NodeId, reported: String } => format!("{node} gave up: {reported}"),
        Failed { node: NodeId, why: String } => format!("{node} failed: {why}"),
        FailedMeanwhile { node: NodeId, why: String } => format!("{node} failed in the meantime: {why}"),
        NotNeeded => "not needed for this kind of plan".into(),

        // Before clients are affected.
        WritesPages => "checkpoint in progress; clients are still served".into(),
        PagesWritten { took: Span } => format!("checkpoint completed in {took}"),
        NoCheckpoint { reported: String } =>
            format!("no checkpoint, so the shutdown may take longer: {reported}"),
        CheckpointNotStarted { node: NodeId, reported: Option<String> } => format!(
            "{node}'s agent did not start the checkpoint: {}",
            reported.as_deref().unwrap_or("no reason given; see the agent's log")
        ),
        NotWaitedFor { most: Span } => format!("stopped waiting after {most}"),
        FailedBefore { node: NodeId, why: String } =>
            format!("{node} failed before the role change started: {why}"),
        NotFollowed { node: NodeId, check: Check } =>
            format!("standbys cannot replicate from {node}, so nothing was started: {}", check.value),
        Hesitates { moved: Vec<Moved> } =>
            format!("checkpoint completed, waiting: {}", joined(moved, "; ")),
        NotBegun { moved: Vec<Moved> } => format!("nothing was started: {}", joined(moved, "; ")),

        // The role change.
        Armed => "prepared".into(),
        NotArmed => "the candidate is not prepared".into(),
        GaveBack => "stepped down".into(),
        Stopped { evidence: StopEvidence } => format!(
            "stopped ({}), no process remains{}",
            evidence.how,
            evidence.final_position.map(|at| format!(", WAL ends at {at}")).unwrap_or_default()
        ),
        Fenced { rung: Option<FenceRung>, epoch: Epoch } =>
            format!("{} (epoch {epoch} was won)", rung.map_or("by the votes", FenceRung::describe)),
        Won { epoch: Epoch, rung: Option<FenceRung> } =>
            format!("won epoch {epoch}; fence: {}", rung.map_or("not reported", FenceRung::describe)),
        Database { state: ResourceState } => state.word().into(),
        Replays { bytes: u64 } => format!("replaying {} MiB of WAL first", bytes >> 20),
        Promoted { timeline: u32 } => format!("accepts writes on timeline {timeline}"),
        RedisPromoted => "Redis accepts writes".into(),
        RedisWithheld { why: String } => format!("Redis stays read-only: {why}"),
        TooFewStream { count: usize, needed: usize } => format!("{count} of {needed} standbys streaming"),
        Stream { nodes: Vec<NodeId> } => match &nodes[..] {
            [] => "no standby required".into(),
            [one] => format!("{one} is streaming"),
            several => format!("{} are streaming", joined(several, ", ")),
        },
        WaitsForWrite => "waiting for the test write".into(),
        WriteRefused { reported: String } => format!("the test write was rejected: {reported}"),
        Proved { proof: Proof } => proof.to_string(),

        // Changes of traffic shares.
        Kept { count: usize, of: usize, epoch: Epoch, missing: Vec<NodeId> } => format!(
            "{count} of {of} agents have the shares of epoch {epoch}{}{}",
            if missing.is_empty() { "" } else { "; waiting for " },
            joined(missing, ", ")
        ),
        Accepts => "accepts writes".into(),
        Sessions { node: NodeId, count: u32 } => format!("{node}: {count} sessions"),
        Lacks { node: NodeId, bytes: u64, of: NodeId } => format!("{node} is {bytes} B behind {of}"),
        DoesNotCopy { node: NodeId, of: NodeId } => format!("{node} is not replicating from {of}"),
        Drained => "no sessions remain and every serving node has caught up".into(),
        Overloaded { node: NodeId, load: u64, capacity: u64 } =>
            format!("{node} has {load} load units and a capacity of {capacity}"),
        Carry { loads: Vec<(ShareChange, Option<u64>)> } => joined(loads.iter().map(load_text), ", "),
    }
}

fn load_text((share, load): &(ShareChange, Option<u64>)) -> String {
    let ShareChange { node, after, capacity, .. } = share;
    match load {
        Some(load) => format!("{node} {load} of {capacity}"),
        None => format!("{node} {after} of {capacity} by its share (load not measured)"),
    }
}
