//! The grounds of a data-loss assessment, and the writes that it does not cover.

use super::joined;
use crate::loss::LossAssessment;
use crate::{Epoch, NodeId, Position, Span};

sentences! {
    /// The grounds of a data-loss assessment. `forecast` is true before any vote has been
    /// requested.
    Basis {
        // No data loss.
        NeverWritten =>
            "no earlier epoch accepted writes, so no commit was acknowledged".into(),
        OwnLog { holder: NodeId, epoch: Epoch } => format!(
            "{holder} was primary in epoch {epoch} and has its own WAL, flushed before each \
             commit was acknowledged"
        ),
        StopsFirst { from: NodeId, to: NodeId } =>
            format!("{from} is stopped first; {to} must have all of its WAL"),
        StoppedCleanly { holder: NodeId, end: Position } =>
            format!("{holder} shut down cleanly at {end}, and the candidate has that WAL"),
        HolderGrants { holder: NodeId, forecast: bool } => format!(
            "{holder} itself {}, and the candidate has all of its WAL, flushed before each commit \
             was acknowledged",
            grant(*forecast)
        ),
        StandbysGrant { k: usize, of: usize, by: Vec<NodeId>, forecast: bool } => format!(
            "every acknowledged commit is on {k} of {of} synchronous standbys; {} {}, and the \
             candidate has all of their WAL",
            joined(by, ", "),
            grant(*forecast)
        ),
        HandsOver { from: NodeId, to: NodeId } =>
            format!("{from} pauses writes until {to} has all of them, and then becomes a replica"),
        HandedOver { holder: NodeId, offset: u64 } =>
            format!("{holder} stopped accepting writes at offset {offset}, which the candidate has reached"),
        Raft => "Raft elects only a member that has every committed entry".into(),
        AllGoOn => "every writable node stays writable".into(),
        ServesUntilCopied { node: NodeId } => format!(
            "{node} keeps serving until the other nodes have all of its writes; this is checked \
             before the plan completes"
        ),

        // Bounded data loss.
        StoppedAhead { holder: NodeId, end: Position, reached: Position } =>
            format!("{holder} stopped at {end}, the candidate is at {reached}"),
        HandedOverAhead { holder: NodeId, end: u64, reached: u64 } =>
            format!("{holder} stopped accepting writes at offset {end}, the candidate is at {reached}"),

        // Unknown data loss.
        InMemory { holder: NodeId, wait: Option<usize> } => format!(
            "{holder} acknowledged writes before its replicas had them, and its final offset is \
             unknown; {}",
            match wait {
                Some(replicas) =>
                    format!("no write is lost for which WAIT returned {replicas} or more"),
                None => "writes confirmed by WAIT may be lost too".into(),
            }
        ),
        PatroniStops => "Patroni shuts the leader down cleanly first, which normally loses nothing, but its API \
                         does not show the final LSN"
            .into(),
        NoFinalOffset => "Redis replicates asynchronously, and its former primary reported no final offset".into(),
        NoVoterSeen => "no voter is reachable".into(),
        NoDataSeen => "no other data node was reachable".into(),
        TooFew { reported: usize, voters: usize, needed: usize, forecast: bool } =>
            format!("{reported} of {voters} voters {}, {needed} needed", grant(*forecast)),
        Overridden => "voters were removed by override: later epochs and writes known only to \
                       them are missing".into(),
        HistorySigned => "two operators declared one node's data authoritative: earlier \
                          acknowledged commits missing from it cannot be determined".into(),
        HistoryToSign => "acknowledged commits missing from that data cannot be determined".into(),
        UnprovedTimeline { node: NodeId, timeline: u32 } => format!(
            "{node} has WAL on timeline {timeline}, which may belong to an elected primary; there \
             is no proof that this primary wrote it"
        ),
        DataGone { holder: NodeId } =>
            format!("former primary {holder} no longer has its data"),
        StoppedElsewhere { holder: NodeId, end: Position, reached: Position } =>
            format!("{holder} stopped at {end}, the candidate is at {reached} on another timeline"),
        Estimated { holder: NodeId, lag: String } => format!(
            "the estimated lag was {lag} at the last lease renewal of {holder}, which may have \
             acknowledged more commits since"
        ),
        Unestimated { holder: NodeId, why: String } => format!(
            "{holder} acknowledged commits asynchronously, and the lag cannot be estimated: {why}"
        ),
        Asynchronous { holder: NodeId } => format!(
            "{holder} acknowledged commits asynchronously, and its final LSN is unknown"
        ),
        StandbysMissing {
            holder: NodeId, missing: Vec<NodeId>, count: usize, needs: usize, forecast: bool
        } => format!(
            "{} on {} only: {count} of {needs} synchronous standbys of {holder} {}",
            match forecast {
                true => "the latest commits could be",
                false => "acknowledged commits may be",
            },
            joined(missing, " or "),
            grant(*forecast)
        ),
        WithWarning { holder: NodeId, epoch: Epoch, reported: String } =>
            format!("{reported} (reported by {holder} in epoch {epoch})"),
        NotCopied { node: NodeId, last: Option<(u64, Span)> } => format!(
            "writes that {node} had not replicated are unavailable until it returns{}",
            last.map(|(bytes, age)| format!("; {bytes} B when last seen, {age} ago"))
                .unwrap_or_default()
        ),
    }
}

sentences! {
    /// Writes that a proof of zero data loss does not cover.
    #[derive(Hash)]
    Excluded {
        Unlogged => "unlogged tables (not replicated, and truncated after a crash)".into(),
        Unsynchronised => "commits whose wait was cancelled (warning 01000), local and \
            asynchronous commits".into(),
        Counted { cancelled: Option<u32> } => match cancelled {
            Some(0) => "commits whose wait was cancelled (none seen), local and asynchronous \
                commits".into(),
            Some(n) => format!(
                "{n} commits whose wait for a standby was cancelled (warning 01000); local and \
                 asynchronous commits"
            ),
            None => "commits whose wait was cancelled (count unknown), local and asynchronous \
                     commits".into(),
        },
        ByPolicy { whose: String } => whose.clone(),
        Conflicts => "conflicting writes (see conflicts)".into(),
    }
}

fn grant(forecast: bool) -> &'static str {
    if forecast { "can vote" } else { "voted" }
}

impl Basis {
    /// An assessment of zero data loss, based on the reports of the nodes in `by`.
    pub fn proves(&self, by: Vec<NodeId>, excluded: &[Excluded]) -> LossAssessment {
        let excluded = excluded.iter().map(Excluded::describe).collect();
        LossAssessment::None { proof: self.describe(), by, excluded }
    }
    /// An assessment that at most `bytes` of WAL are lost.
    pub fn bounds(&self, bytes: u64) -> LossAssessment {
        LossAssessment::AtMost { bytes, span: None, proof: self.describe() }
    }
    /// An assessment that the data loss is unknown.
    pub fn unknown(&self) -> LossAssessment {
        LossAssessment::unknown(self.describe())
    }
}
