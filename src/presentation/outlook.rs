//! Formats the outlook: what happens next, and what would happen if the primary failed.

use quorate_model::loss::LossAssessment;
use quorate_model::outlook::{
    Answer, Count, Death, ForecastView, Gain, IfDied, Next, Outlook, Rehearsed, Then,
};
use quorate_model::plan::Candidate;
use quorate_model::resilience::{Hint, Returns};
use quorate_model::share::Pattern;
use quorate_model::{NodeId, Span, WallTime};

use crate::text::{Ink, SPARE, Sentence};
use crate::{number, recovery_options};

/// What happens next automatically, for phases without a countdown.
pub(crate) fn next(next: &Next, answer: &Answer) -> Sentence {
    Sentence::text(match next {
        Next::FirstPrimary => "waiting for the first primary".into(),
        Next::Nothing => "no role change planned".into(),
        Next::Judged { by_itself: false } => "evaluating recovery options".into(),
        Next::Judged { by_itself: true } => "evaluating whether to fail over".into(),
        Next::Stuck { primary, count } => {
            return Sentence::text("no automatic action")
                .then(1, ": ")
                .say(Ink::Text, format!("{}, to declare {primary} failed", in_reach(*count)));
        }
        Next::Suspected { by_itself: is_automatic } => {
            let what = if *is_automatic {
                "a failover starts"
            } else {
                "a plan is proposed to an operator"
            };
            format!("{what} if a quorum of observers declares the primary failed")
        }
        Next::Decided => "a plan is made for the best candidate".into(),
        Next::Waits { left: None, .. } => "no automatic action".into(),
        Next::Waits { by_itself: is_automatic, left: Some(left) } => {
            let sentence = Sentence::text("waiting for an operator to execute or dismiss the plan");
            let sentence = if *is_automatic {
                sentence.then(1, " ").say(Ink::Text, "(if the primary fails, a failover starts)")
            } else {
                sentence
            };
            return sentence.then(1, "; ").say(Ink::Text, format!("expires in {left}"));
        }
        Next::Pending { left } => {
            return Sentence::text("waiting for an operator to execute or dismiss the plan")
                .then(1, "; ")
                .say(Ink::Text, format!("expires in {left}"));
        }
        Next::Operator { retry: None } => {
            return Sentence::text("no automatic action; an operator must decide");
        }
        Next::Operator { retry: Some(left) } => {
            return Sentence::text("an operator must decide")
                .then(1, "; ")
                .say(Ink::Text, format!("a new plan is made automatically in {left}"));
        }
        Next::Sought { .. } if let Answer::NobodyMay { count, .. } = answer => {
            let Count { voters, needed, .. } = count;
            return Sentence::text(format!(
                "no failover until {needed} of {voters} voters are reachable"
            ))
            .then(1, "; ")
            .say(Ink::Text, "until then the agent stops any server that is started manually");
        }
        Next::Sought { every, left, why } => {
            let sentence = Sentence::text(match left {
                // A countdown of 2 s or less is too short to read.
                Some(left) if *every > Span::secs(2) => {
                    format!("failover stays blocked; rechecking in {}", number::span(*left))
                }
                _ => "failover stays blocked; rechecking continuously".into(),
            });
            // Do not repeat a reason that the answer already gives.
            return match answer {
                Answer::Refused { why: told, .. } | Answer::Passes { why: told, .. }
                    if told == why =>
                {
                    sentence
                }
                _ => sentence.then(1, ": ").and(1, "", Sentence::from_text(why, Ink::Text)),
            };
        }
        Next::Stabilises => "back to steady".into(),
        Next::Afresh => "a new plan, if the primary is still down".into(),
        Next::Runs => "the plan continues automatically, even without this plane".into(),
        Next::NoPlane { held: true } => {
            return Sentence::text(
                "the primary keeps its lease while a majority of voters grants it",
            )
            .then(1, "; ")
            .say(Ink::Text, "no failover without a plane: start one");
        }
        Next::NoPlane { held: false } => "no failover without a plane: start one".into(),
        Next::Text(words) => return Sentence::from_text(words, Ink::Text),
    })
}

/// What is happening, or why nothing is.
pub fn answer(answer: &Answer) -> Sentence {
    Sentence::text(match answer {
        Answer::NotReported => return Sentence::new(),
        Answer::NeverHeld => "this cluster has never had a primary".into(),
        Answer::Runs { plan, step: None } => format!("plan {} is running: verified", plan.short()),
        Answer::Runs { plan, step: Some((kind, node, found)) } => {
            format!("plan {} is running: {} on {node}: {found}", plan.short(), kind.word())
        }
        Answer::Waits { plan, what } => {
            format!("plan {} is waiting for an operator: {what}", plan.short())
        }
        Answer::NobodyMay { last, count, waits: true } => {
            return Sentence::text(format!("{last} is waiting for a quorum: {}", in_reach(*count)))
                .then(0, "; ")
                .say(Ink::Text, "it then resumes as primary: do not start its server manually");
        }
        Answer::NobodyMay { last, count, waits: false } => {
            return Sentence::text(format!("no quorum for a failover: {}", in_reach(*count)))
                .then(1, "; ")
                .say(Ink::Text, format!("the last primary was {last}"));
        }
        Answer::Refused { primary, why } => {
            let sentence =
                Sentence::text(format!("{primary} failed, automatic failover is blocked: "));
            return sentence.and(0, "", Sentence::from_text(why, Ink::Text));
        }
        Answer::Failed { primary, why } => format!("{primary} failed ({why}): selecting a target"),
        Answer::Suspect { primary, why } => {
            format!("{primary} is suspect but not declared failed: {why}")
        }
        Answer::NotSeen { primary } => {
            format!("{primary} has not reported yet: its state is unknown, not failed")
        }
        Answer::Shared { pattern, why } => {
            return Sentence::text(format!("no role change: {}", pattern_words(*pattern)))
                .then(1, "; ")
                .and(1, "", Sentence::from_text(why, Ink::Text));
        }
        Answer::NotWell { primary, why, ready } => {
            return Sentence::text("no role change, but the cluster is not healthy: ")
                .and(0, "", Sentence::from_text(why, Ink::Text))
                .then(2, "; ")
                .say(Ink::Text, format!("{primary} is primary, and {} take over", could(*ready)));
        }
        Answer::Well { primary, verdict, ready } => {
            let word = verdict.word();
            return Sentence::text(format!("no role change: {primary} is primary and {word}"))
                .then(1, "; ")
                .say(Ink::Text, format!("{} take over", could(*ready)));
        }
        Answer::Passes { phase, why } if why.is_empty() => {
            format!("{}: no action needed", phase.word())
        }
        Answer::Passes { phase, why } => {
            let sentence = Sentence::text(format!("{}: ", phase.word()));
            return sentence.and(0, "", Sentence::from_text(why, Ink::Text));
        }
        Answer::Text(words) => return Sentence::from_text(words, Ink::Text),
    })
}

fn could(ready: usize) -> String {
    match ready {
        0 => "no node could".into(),
        1 => "1 node could".into(),
        n => format!("{n} nodes could"),
    }
}

fn in_reach(count: Count) -> String {
    format!("{} of {} voters reachable, {} needed", count.reachable, count.voters, count.needed)
}

/// Describes which nodes accept writes under a pattern.
fn pattern_words(pattern: Pattern) -> &'static str {
    match pattern {
        Pattern::ActivePassive => "one node accepts writes",
        Pattern::ActiveActive => "every node with a share accepts writes",
        Pattern::Hybrid => "nodes with a share accept writes; the others stand by for excess load",
    }
}

/// The label of the forecast line, depending on whether the primary has already failed.
pub(crate) fn label(outlook: &Outlook) -> &'static str {
    match &outlook.if_primary_died {
        IfDied::Judged(death) if death.failed => "now",
        _ => "if it fails",
    }
}

/// The forecast in one line: the outcome, its cost, and any failure that the cluster would not
/// survive. `limit` is the policy's RTO.
pub(crate) fn in_short(outlook: &Outlook, limit: Span) -> Sentence {
    let death = match &outlook.if_primary_died {
        IfDied::Judged(death) => death,
        IfDied::Text(words) => return Sentence::from_text(words, Ink::Text),
        IfDied::NotReported => return Sentence::new().say(Ink::Unknown, "unknown"),
    };
    let time = match &death.then {
        Then::Promotes { held_up, .. } if !held_up.is_empty() => Sentence::new(),
        Then::Promotes { waits_for, .. } if !waits_for.is_empty() => commits_wait(waits_for),
        Then::Promotes { asks, measured, bound, .. } => match &outlook.forecast {
            // A warning that no failover is possible takes precedence.
            Some(f)
                if f.read_only == 0
                    && 2 * f.host_read_only > f.runs / 2
                    && death.fatal_host.is_none() =>
            {
                rto(f, limit)
                    .then(0, " · ")
                    .say(Ink::Warn, "if the whole host fails, commits block until it returns")
            }
            Some(f) if f.read_only == 0 && death.fatal_host.is_some() => {
                estimate(f.outage_p50, limit)
            }
            Some(f) if f.read_only == 0 => rto(f, limit),
            f => without_rto(
                f.as_ref(),
                *asks,
                *measured,
                death.fatal_host.is_none().then_some(*bound),
            ),
        },
        _ => Sentence::new(),
    };
    follows(death, time, &outlook.candidates)
}

/// The full forecast as of `made`, with the simulation details.
pub fn at_length(outlook: &Outlook, made: WallTime) -> Sentence {
    let death = match &outlook.if_primary_died {
        IfDied::Judged(death) => death,
        IfDied::Text(words) => return Sentence::from_text(words, Ink::Text),
        IfDied::NotReported => return Sentence::new(),
    };
    let time = match &death.then {
        Then::Promotes { held_up, .. } if !held_up.is_empty() => Sentence::new(),
        Then::Promotes { waits_for, .. } if !waits_for.is_empty() => commits_wait(waits_for),
        Then::Promotes { asks, measured, bound, .. } => match &outlook.forecast {
            Some(f) if f.read_only == 0 => simulated(f, *measured, made),
            f => without_rto(
                f.as_ref(),
                *asks,
                *measured,
                death.fatal_host.is_none().then_some(*bound),
            ),
        },
        _ => Sentence::new(),
    };
    let node = &death.node;
    let head =
        if death.failed { format!("{node} has failed") } else { format!("if {node} failed now") };
    Sentence::text(head + " → ").and(0, "", follows(death, time, &outlook.candidates))
}

fn commits_wait(standbys: &str) -> Sentence {
    Sentence::new().say(Ink::Warn, format!("if its host stays down, commits wait for {standbys}"))
}

/// The node's first failing check with its value, and the number of other failing checks.
fn fails(node: &NodeId, names: &[String], table: &[Candidate]) -> String {
    let candidate = table.iter().find(|c| c.node == *node);
    let mut failing = candidate.iter().flat_map(|c| c.failing());
    let Some(first) = failing.next() else { return names.join(", ") };
    let more = match failing.count() {
        0 => String::new(),
        n => format!(", +{n} more"),
    };
    format!("{} {}{more}", first.name, first.value)
}

/// Why the data loss is unknown: the main clause, then the details as a lower-ranked clause.
fn because(loss: &LossAssessment) -> Sentence {
    let LossAssessment::Unknown { why, .. } = loss else { return Sentence::new() };
    let ends = [": ", "; ", " ("].iter().filter_map(|end| why.find(end)).min();
    let (what, how) = why.split_at(ends.unwrap_or(why.len()));
    let sentence = Sentence::text(what);
    if how.is_empty() { sentence } else { sentence.then(2, "").say(Ink::Text, how) }
}

fn follows(death: &Death, time: Sentence, table: &[Candidate]) -> Sentence {
    let sentence = match &death.then {
        Then::NoPlane { takes_back } => {
            let sentence = Sentence::text("no plane: no failover; writes stop, no data is lost");
            if *takes_back {
                sentence
                    .then(1, "; ")
                    .say(Ink::Text, "the primary resumes when it can, with all of its WAL")
            } else {
                sentence
            }
        }
        Then::Shared { gains, shed } => shared(gains, *shed),
        Then::NoQuorum { count } => {
            Sentence::text(format!("no quorum for a failover: {}", in_reach(*count)))
        }
        Then::NobodyEligible { failing } => {
            let mut sentence =
                Sentence::text(format!("no standby could take over from {}", death.node));
            for (i, (node, names)) in failing.iter().enumerate() {
                let join = if i == 0 { ": " } else { "; " };
                let words = format!("{node} ({})", fails(node, names, table));
                sentence = sentence.then(u8::from(i > 0), join).say(Ink::Text, words);
            }
            sentence
        }
        Then::HeldBack { check } => {
            // A hold has a line of its own.
            let held = check.name == quorate_model::wording::CheckName::Automation;
            Sentence::text(format!("no automatic failover from {}", death.node))
                .then(u8::from(held), ": ")
                .say(Ink::Text, format!("{}: {}", check.name, check.value))
                .then(1, "; ")
                .say(Ink::Text, format!("until {}", check.would_change))
        }
        Then::TooMuch { loss, limit } => Sentence::text("no automatic failover from ")
            .say(Ink::Text, format!("{}: ", death.node))
            .and(0, "", because(loss))
            .then(0, if because(loss).is_empty() { "" } else { "; " })
            .say(Ink::Text, "loss would be ")
            .and(0, "", recovery_options::loss(loss))
            .say(
                Ink::Text,
                match loss.estimate() {
                    Some(_) => ", and that lag is beyond accept_estimated_loss".into(),
                    None => format!(", policy allows {}", number::bytes(*limit)),
                },
            )
            .then(2, "; ")
            .say(Ink::Text, "an operator can accept the loss"),
        Then::Promotes { to, asks, held_up, despite, loss, slots, .. } => {
            let who = if *asks { " after approval" } else { "" };
            let mut sentence = Sentence::text(format!("{to} promoted{who}"));
            if !held_up.is_empty() {
                let lifted = "once its replay is unblocked";
                sentence = sentence.then(0, ", ").say(Ink::Warn, lifted);
                sentence = sentence.then(2, " ").say(Ink::Warn, format!("({held_up})"));
            }
            if !despite.is_empty() {
                sentence = sentence.then(1, ", ").say(Ink::Warn, format!("although {despite}"));
            }
            // Beside the loss of the last failover, a bare "loss unknown" would contradict it.
            let proved = matches!(loss, LossAssessment::None { .. });
            sentence = sentence
                .then(0, if proved { " · loss " } else { " · loss would be " })
                .and(0, "", recovery_options::loss(loss))
                .and(1, " · ", time);
            if slots.is_empty() {
                sentence
            } else {
                let lost = format!("slots that will not survive a failover: {}", slots.join(", "));
                sentence.then(2, " · ").say(Ink::Warn, lost)
            }
        }
    };
    match death.fatal_host {
        // Always warn that a host failure cannot be survived, unless automatic failover is blocked
        // anyway.
        Some(count) => {
            sentence.then(u8::from(matches!(death.then, Then::TooMuch { .. })), " · ").say(
                Ink::Warn,
                format!(
                    "if the whole host fails, no failover: {} of {} voters left, {} needed",
                    count.reachable, count.voters, count.needed
                ),
            )
        }
        None => match obstacle_of_host(death) {
            Some(why) => Sentence::new()
                .say(Ink::Warn, "the loss of its host needs an operator")
                .then(SPARE, ": ")
                .say(Ink::Warn, why),
            None => sentence,
        },
    }
}

/// Which nodes would take over the traffic, and how much would be rejected.
fn shared(gains: &[Gain], shed: u64) -> Sentence {
    let mut sentence = Sentence::new();
    for (i, gain) in gains.iter().enumerate() {
        let promoted = if gain.promoted { " (promoted)" } else { "" };
        let words = format!("{} {} → {}{promoted}", gain.node, gain.before, gain.after);
        sentence = sentence.then(u8::from(i > 0), ", ").say(Ink::Text, words);
    }
    if gains.is_empty() {
        sentence = sentence.say(Ink::Bad, "no node has spare capacity");
    }
    if shed > 0 {
        sentence = sentence.then(0, " · ").say(Ink::Bad, format!("{shed} load units rejected"));
    }
    sentence.then(1, " · ").say(Ink::Text, "anything stored only there is unavailable")
}

/// Why the promotion that follows a failure of the server would not follow the loss of its host.
fn obstacle_of_host(death: &Death) -> Option<&'static str> {
    let host = death.host.as_ref().filter(|_| matches!(death.then, Then::Promotes { .. }))?;
    let hint =
        host.hint.filter(|hint| host.writes != Returns::Automatic && *hint != Hint::Manual)?;
    Some(hint.cause())
}

/// The estimated downtime against the target `limit`. Uses the longer of a server failure and a
/// host failure, since either may happen.
pub(super) fn rto(f: &ForecastView, limit: Span) -> Sentence {
    let host = if f.host_read_only == 0 { f.host_p50 } else { Span::ZERO };
    estimate(f.outage_p50.max(host), limit)
}

fn estimate(about: Span, limit: Span) -> Sentence {
    let (ink, over) = if about > limit { (Ink::Bad, "!") } else { (Ink::Text, "") };
    Sentence::new().say(
        ink,
        format!(
            "RTO\u{a0}≈\u{a0}{}{over},\u{a0}target\u{a0}{}",
            number::span(about),
            number::span(limit)
        ),
    )
}

/// The simulated downtime of a plan, counted from its confirmation.
pub fn rehearsed(r: &Rehearsed) -> Sentence {
    let mut sentence = Sentence::new();
    if r.read_only > 0 {
        let words =
            format!("{} of {} simulated runs end with no writable primary", r.read_only, r.runs);
        sentence = sentence.say(Ink::Bad, words);
        if r.read_only == r.runs {
            return sentence;
        }
        sentence = sentence.then(0, "; in the others, ");
    }
    sentence = sentence.say(
        Ink::Text,
        format!(
            "downtime ≈\u{a0}{} (longest {})",
            number::span(r.outage_p50),
            number::span(r.outage_max)
        ),
    );
    if r.stayed > 0 {
        let words = format!("the primary does not change in {}", r.stayed);
        sentence = sentence.then(0, ", ").say(Ink::Warn, words);
    }
    sentence.say(Ink::Muted, format!(" · {} simulated runs", r.runs))
}

fn simulated(f: &ForecastView, measured: Option<Span>, now: WallTime) -> Sentence {
    let age = Span::millis(u64::try_from(now.0 - f.made.0).unwrap_or(0));
    let lost = if f.losing > 0 {
        format!(", {} runs lose up to {} writes", f.losing, f.lost_max)
    } else {
        String::new()
    };
    let host = match f.host_read_only {
        0 => format!("whole host ≈ {}", f.host_p50),
        n => format!("whole host: {n} of {} runs end read-only", f.runs / 2),
    };
    let last = last(measured);
    Sentence::text(format!(
        "RTO ≈ {} (p95 {}, p99 {}), {host}{lost} ({} runs, simulated {age} ago{last})",
        f.outage_p50, f.outage_p95, f.outage_p99, f.runs
    ))
}

/// `bound` is the extra downtime if the host fails; `None` if there would be no failover then.
fn without_rto(
    f: Option<&ForecastView>,
    asks: bool,
    measured: Option<Span>,
    bound: Option<Span>,
) -> Sentence {
    let last = last(measured);
    match f {
        Some(_) if asks => Sentence::text(format!("read-only until an operator acts{last}")),
        Some(f) => Sentence::new().say(
            Ink::Bad,
            format!("{} of {} simulated runs end read-only{last}", f.read_only, f.runs / 2),
        ),
        None => {
            let host = bound
                .map(|bound| Sentence::text(format!("up to {bound} more if the whole host fails")));
            Sentence::text(format!("RTO not simulated yet{last}")).and(
                1,
                "; ",
                host.unwrap_or_default(),
            )
        }
    }
}

fn last(measured: Option<Span>) -> String {
    measured.map_or(String::new(), |last| format!("; last measured {last}"))
}
