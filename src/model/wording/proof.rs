//! The parts of a verification.

use super::{CheckName, joined};
use crate::loss::LossAssessment;
use crate::plan::Check;
use crate::share::ConflictPolicy;
use crate::{Digest, Epoch, Span, WallTime};

names! {
    /// The name of one part of a verification.
    PartName {
        Consistency = "consistency",
        Quorum = "quorum",
        Freshness = "freshness",
        Policy = "policy",
        Loss = "loss",
        Write = "write",
        Capacity = "capacity",
        Conflicts = "conflicts",
        Redis = "redis",
        Route = "route",
        Slots = "slots",
        Unlogged = "unlogged tables",
    }
}

/// One part as recorded: its name, whether it passed, and the result text.
pub type Part = (PartName, bool, String);

/// Whether a part passed; `None` for an unknown data loss that was accepted, which proves nothing.
pub fn is_proved((name, held, found): &Part) -> Option<bool> {
    let is_accepted =
        *held && matches!(name, PartName::Loss | PartName::Slots) && found.starts_with("unknown");
    (!is_accepted).then_some(*held)
}

/// The mark of a part in plain text.
pub fn mark(part: &Part) -> &'static str {
    is_proved(part).map_or("?", |held| if held { "✓" } else { "✗" })
}

use PartName as N;

/// The part about the logical slots, unless all were kept.
pub fn troubled_slots(parts: &[Part]) -> Option<&Part> {
    parts.iter().find(|part| part.0 == PartName::Slots && is_proved(part) != Some(true))
}

/// Names the logical slots of a role change, unless all were kept.
pub fn slot_problem(parts: &[Part]) -> Option<String> {
    let part = troubled_slots(parts)?;
    Some(format!("logical slots {}{}", if part.1 { "of " } else { "" }, part.2))
}

worded! {
    /// The result of one part of a verification.
    Proof -> (PartName, String) {
        Won { epoch: Epoch, timeline: u64 } =>
            (N::Consistency, format!("epoch {epoch} was won; writing on timeline {timeline}")),
        Held { epoch: Epoch, timeline: u64 } =>
            (N::Consistency, format!("the primary holds epoch {epoch} and writes on timeline \
                                      {timeline}")),
        Accepting { count: usize, of: usize } =>
            (N::Consistency, format!("{count} of {of} nodes with a share are serving")),

        NoHolder => (N::Quorum, "no reachable node is primary".into()),
        Promised { count: usize, needed: usize } =>
            (N::Quorum, format!("{count} voters grant the lease, {needed} needed")),
        Kept { count: usize, epoch: Epoch, needed: usize } => (
            N::Quorum,
            format!("{count} agents have the shares of epoch {epoch}, {needed} needed"),
        ),

        Age { age: Span } => (N::Freshness, format!("the last report is {age} old")),
        Oldest { age: Option<Span> } => (
            N::Freshness,
            age.map_or("no report yet".into(), |age| format!("the oldest report is {age} old")),
        ),

        Acted { took: Span, most: Span } => (N::Policy, format!("took {took} (target {most})")),
        Constraints { failing: Vec<Check> } => (N::Policy, constraints(failing)),
        Shares { as_declared: bool } => (
            N::Policy,
            if *as_declared { "shares as configured" } else { "shares differ from the configuration" }.into(),
        ),

        Lost { loss: LossAssessment } => (N::Loss, loss.short()),
        Unrouted { reported: String } => (N::Route, reported.clone()),
        NoAssessment => (N::Loss, "the candidate's data-loss assessment is unknown".into()),
        WithWarning { reported: String } => (N::Loss, format!("data loss in a failover now would be unknown: {reported}")),
        LostBefore { loss: LossAssessment, plan: Digest } =>
            (N::Loss, format!("{} (role change by plan {})", loss.short(), plan.short())),
        NoMove => (N::Loss, "this plane has no record of a role change".into()),

        Simulated => (N::Write, "simulated: nothing was written".into()),
        Written { took: Span, at: Option<WallTime> } => (
            N::Write,
            format!(
                "a test write was committed and read back in {took}{}",
                at.map(|at| format!(" (at {})", at.rfc3339())).unwrap_or_default()
            ),
        ),
        WrittenOnEach { count: usize } => (
            N::Write,
            format!("a test write was committed and read back on each of {count} nodes"),
        ),
        WrittenOn { count: usize, of: usize } =>
            (N::Write, format!("{count} of {of} nodes passed a test write with these shares")),
        Checked { count: usize, of: usize } =>
            (N::Write, format!("{count} of {of} nodes with a share passed the health check")),
        WriteRefused { at: WallTime, reported: String } =>
            (N::Write, format!("rejected at {}: {reported}", at.rfc3339())),
        NotAsked => (N::Write, "no test write was requested".into()),
        NotAllowed { reported: String } => (N::Write, format!("not attempted: {reported}")),
        NotBack => (N::Write, "the test write has not returned".into()),

        RedisWritten { took: Span } => (N::Redis, format!("a key was written and read back in {took}")),
        RedisReadOnly { why: String } => (N::Redis, format!("Redis accepts no writes: {why}")),

        Carried { units: u64, of: u64 } =>
            (N::Capacity, format!("{units} of {of} load units are served")),
        AllCarried => (N::Capacity, "the full load is served".into()),
        Shed { units: u64 } => (N::Capacity, format!("{units} load units are rejected")),

        Settled { by: ConflictPolicy } =>
            (N::Conflicts, format!("conflicting writes: {}", by.word())),
        Shifted { loss: LossAssessment, under: Option<ConflictPolicy> } => (
            N::Conflicts,
            loss.short() + &under.map(|by| format!("; {} applies", by.word())).unwrap_or_default(),
        ),
    }
}

fn constraints(failing: &[Check]) -> String {
    let named = |c: &Check| match c.name {
        CheckName::Residency => format!("residency: {} (allowed: {})", c.value, c.limit),
        _ => c.name.to_string(),
    };
    match failing {
        [] => "all constraints are met".into(),
        _ => joined(failing.iter().map(named), ", "),
    }
}

impl Proof {
    /// Converts this result to its recorded form; `held` is whether the part passed.
    pub fn part(&self, held: bool) -> Part {
        let (name, found) = self.describe();
        (name, held, found)
    }
}

impl std::fmt::Display for Proof {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.describe().1)
    }
}
