//! Tests of clause fitting, number formats and fleet filters.

use quorate_model::loss::LossAssessment;
use quorate_model::outlook::{Answer, Count, Death, Gain, IfDied, Next, Outlook, Then};
use quorate_model::plan::{Check, PlanKind, Proposal, StepKind};
use quorate_model::recovery::{Act, Brings, Ground, Keeps, Needs, RecoveryOption};
use quorate_model::share::Pattern;
use quorate_model::state::{Phase, Verdict};
use quorate_model::view::{AtDeadline, PhaseView};
use quorate_model::{Digest, Member, NodeId, Span, WallTime};

use super::text::{Ink, Sentence, line_of, wrap_words};
use super::{number, outlook, recovery_reasons};

fn lines(sentence: &Sentence, width: usize, rows: usize) -> Vec<String> {
    sentence.fit(width, rows).iter().map(|l| line_of(l)).collect()
}

#[test]
fn whole_clauses_are_dropped_and_counted() {
    let sentence = Sentence::text("node-1 takes writes")
        .then(2, "; ")
        .say(Ink::Text, "every node is well")
        .then(1, "; ")
        .say(Ink::Text, "commits are confirmed");
    assert_eq!(
        lines(&sentence, 80, 1),
        ["node-1 takes writes; every node is well; commits are confirmed"]
    );
    assert_eq!(lines(&sentence, 50, 1), ["node-1 takes writes; commits are confirmed +1 more"]);
    assert_eq!(lines(&sentence, 30, 1), ["node-1 takes writes +2 more"]);
    assert_eq!(lines(&sentence, 12, 1), ["node-1 takes", "writes +2"], "rank 0 always stays");
    assert_eq!(sentence.least(12), 2);
}

#[test]
fn no_letter_is_lost_whatever_the_width() {
    let text =
        "pg-a-name-of-sixty-cells-0123456789-0123456789-0123456789-01 fällt aus; 読み取り専用";
    for width in 4..90 {
        let squeezed: String =
            wrap_words(text, width).concat().chars().filter(|c| *c != ' ').collect();
        let wanted: String = text.chars().filter(|c| *c != ' ').collect();
        assert_eq!(squeezed, wanted, "at {width}");
        for line in wrap_words(text, width) {
            assert!(unicode_width::UnicodeWidthStr::width(line.as_str()) <= width, "{line:?}");
        }
    }
}

#[test]
fn a_name_does_not_match_part_of_a_longer_name() {
    let names = super::headline::names;
    assert!(names("db2 degraded, db failed", "db") && names("the log of db.", "db"));
    assert!(!names("db2 degraded, my-db failed", "db"));
}

#[test]
fn numbers_are_human_readable() {
    let plain = |text: String| text.replace('\u{a0}', " ");
    assert_eq!(plain(number::span(Span::millis(31))), "31 ms");
    assert_eq!(plain(number::span(Span::millis(746))), "0.7 s");
    assert_eq!(plain(number::span(Span::millis(250))), "250 ms");
    assert_eq!(plain(number::span(Span::secs(378))), "6 min 18 s");
    assert_eq!(plain(number::span(Span::secs(11 * 86_400))), "11 d");
    assert_eq!(plain(number::countdown(Span::millis(9_840))), " 9.8 s");
    assert_eq!(plain(number::countdown(Span::secs(161))), "  2:41");
    assert_eq!(number::age(Span::secs(378)), "6:18");
    assert_eq!(plain(number::bytes(0)), "0 B");
    assert_eq!(plain(number::bytes(98_304)), "96 KiB");
    assert_eq!(plain(number::bytes(1_300_000)), "1.2 MiB");
    assert_eq!(plain(number::of_limit(43 << 20, 16 << 20)), "43 of 16 MiB");
    assert_eq!(number::count(1_204_831), "1,204,831");
}

/// Countdowns and table ages keep their width as time passes.
#[test]
fn a_countdown_keeps_its_width() {
    use unicode_width::UnicodeWidthStr as _;
    for ms in (0..7_200_000).step_by(777) {
        assert_eq!(number::countdown(Span::millis(ms)).width(), 6, "{ms}");
        assert!(number::age(Span::millis(ms)).width() <= 6, "{ms}");
    }
}

/// Every `Next` variant, using the given node name. A new variant does not compile until it is
/// listed here.
fn nexts(name: &str) -> Vec<Next> {
    let count = Count { reachable: 12, voters: 25, needed: 13 };
    let why = format!("{name} is not heard, and nobody else may take the role");
    let left = Span::secs(599);
    let all = vec![
        Next::FirstPrimary,
        Next::Nothing,
        Next::Judged { by_itself: false },
        Next::Judged { by_itself: true },
        Next::Stuck { primary: name.into(), count },
        Next::Suspected { by_itself: true },
        Next::Decided,
        Next::Waits { by_itself: true, left: Some(left) },
        Next::Waits { by_itself: false, left: None },
        Next::Pending { left },
        Next::Operator { retry: Some(left) },
        Next::Operator { retry: None },
        Next::Sought { every: Span::secs(10), left: None, why: why.clone() },
        Next::Sought { every: Span::secs(10), left: Some(Span::millis(3_100)), why },
        Next::Stabilises,
        Next::Afresh,
        Next::Runs,
        Next::NoPlane { held: true },
        Next::NoPlane { held: false },
        Next::Text("nothing moves by itself while this holds".into()),
    ];
    for next in &all {
        match next {
            Next::FirstPrimary
            | Next::Nothing
            | Next::Judged { .. }
            | Next::Stuck { .. }
            | Next::Suspected { .. }
            | Next::Decided
            | Next::Waits { .. }
            | Next::Pending { .. }
            | Next::Operator { .. }
            | Next::Sought { .. }
            | Next::Stabilises
            | Next::Afresh
            | Next::Runs
            | Next::NoPlane { .. }
            | Next::Text(_) => {}
        }
    }
    all
}

fn answers(name: &str) -> Vec<Answer> {
    let primary = NodeId::from(name);
    let count = Count { reachable: 12, voters: 25, needed: 13 };
    let why = format!("{name} was not heard for 9.8 s");
    let plan = Digest::new("sha256:0011223344556677");
    let all = vec![
        Answer::NotReported,
        Answer::NeverHeld,
        Answer::Runs { plan: plan.clone(), step: None },
        Answer::Runs {
            plan: plan.clone(),
            step: Some((StepKind::Promote, primary.clone(), "it starts".into())),
        },
        Answer::Waits { plan, what: format!("failover {name} → {name}") },
        Answer::NobodyMay { last: primary.clone(), count, waits: false },
        Answer::NobodyMay { last: primary.clone(), count, waits: true },
        Answer::Refused { primary: primary.clone(), why: why.clone() },
        Answer::Failed { primary: primary.clone(), why: why.clone() },
        Answer::Suspect { primary: primary.clone(), why: why.clone() },
        Answer::NotSeen { primary: primary.clone() },
        Answer::Shared { pattern: Pattern::Hybrid, why: why.clone() },
        Answer::NotWell { primary: primary.clone(), why: why.clone(), ready: 1 },
        Answer::Well { primary, verdict: Verdict::Healthy, ready: 0 },
        Answer::Passes { phase: Phase::Deciding, why },
        Answer::Text("nothing moves".into()),
    ];
    for answer in &all {
        match answer {
            Answer::NotReported
            | Answer::NeverHeld
            | Answer::Runs { .. }
            | Answer::Waits { .. }
            | Answer::NobodyMay { .. }
            | Answer::Refused { .. }
            | Answer::Failed { .. }
            | Answer::Suspect { .. }
            | Answer::NotSeen { .. }
            | Answer::Shared { .. }
            | Answer::NotWell { .. }
            | Answer::Well { .. }
            | Answer::Passes { .. }
            | Answer::Text(_) => {}
        }
    }
    all
}

fn deaths(name: &str) -> Vec<Death> {
    let count = Count { reachable: 12, voters: 25, needed: 13 };
    let loss = LossAssessment::unknown(format!("{name} is not heard"));
    let check = Check {
        name: "maintenance".into(),
        value: format!("{name} is being worked on").into(),
        limit: "nobody".into(),
        would_change: "the end of the window, or a person's word".into(),
        passed: false,
        source: "policy".into(),
        age: None,
        finding: None,
    };
    let promotes = |held_up: &str, asks| Then::Promotes {
        waits_for: String::new(),
        to: name.into(),
        asks,
        held_up: held_up.into(),
        despite: if asks { String::new() } else { "its certificate runs out".into() },
        loss: loss.clone(),
        slots: vec![],
        measured: Some(Span::millis(146)),
        bound: Span::secs(6),
    };
    let thens = vec![
        Then::NoPlane { takes_back: true },
        Then::Shared {
            gains: vec![
                Gain { node: name.into(), before: 0, after: 400, promoted: true },
                Gain { node: name.into(), before: 300, after: 400, promoted: false },
            ],
            shed: 200,
        },
        Then::NoQuorum { count },
        Then::NobodyEligible { failing: vec![(name.into(), vec!["heard".into()])] },
        Then::HeldBack { check: Box::new(check) },
        Then::TooMuch { loss: loss.clone(), limit: 0 },
        promotes("", true),
        promotes("replay is paused", false),
    ];
    for then in &thens {
        match then {
            Then::NoPlane { .. }
            | Then::Shared { .. }
            | Then::NoQuorum { .. }
            | Then::NobodyEligible { .. }
            | Then::HeldBack { .. }
            | Then::TooMuch { .. }
            | Then::Promotes { .. } => {}
        }
    }
    let death = |then| {
        let fatal = matches!(then, Then::TooMuch { .. } | Then::Promotes { .. });
        Death {
            node: name.into(),
            failed: false,
            then,
            host: None,
            fatal_host: fatal.then_some(count),
        }
    };
    thens.into_iter().map(death).collect()
}

/// Essential clauses fit in a few lines at 80 columns, with node names 20 and 60 cells wide. The
/// rest wraps and is never truncated.
#[test]
fn every_outlook_fits_its_lines_with_long_names() {
    for (cells, rows) in [(20, 3), (60, 5)] {
        let name: String = "pg-東京-0123456789-abcdefghijklmnopqrstuvwxyz-0123456789-ab"
            .chars()
            .take(cells - 2)
            .collect();
        let mut all: Vec<Sentence> = answers(&name).iter().map(outlook::answer).collect();
        let mut long: Vec<Sentence> = vec![];
        all.extend(nexts(&name).iter().map(|n| outlook::next(n, &Answer::NotReported)));
        for death in deaths(&name) {
            let outlook =
                Outlook { if_primary_died: IfDied::Judged(Box::new(death)), ..Outlook::default() };
            all.push(outlook::in_short(&outlook, Span::secs(30)));
            long.push(outlook::at_length(&outlook, WallTime(0)));
        }
        for sentence in &all {
            // The label takes twelve cells.
            let lines: Vec<String> = sentence.fit(67, rows).iter().map(|l| line_of(l)).collect();
            assert!(lines.len() <= rows, "{cells} cells: {lines:#?}");
        }
        for sentence in all.iter().chain(&long) {
            let whole: String = sentence.whole(67).iter().map(|l| line_of(l)).collect();
            let letters = |t: &str| t.replace([' ', '\u{a0}'], "");
            assert_eq!(letters(&whole), letters(&sentence.to_string()));
        }
    }
}

/// Every `Ground`, paired with an `Act` that the engine uses with it.
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn options(name: &str) -> Vec<RecoveryOption> {
    let node = NodeId::new(name);
    let nodes = vec![node.clone(), NodeId::new("n2")];
    let one = || Act::Mend { node: Some(node.clone()) };
    let start = || Act::Start { nodes: nodes.clone() };
    let member = Member::new(name, "a");
    let why = || "no space left on device".to_owned();
    let moves = |what: Proposal| Act::Propose(what);
    let check = Check {
        name: "lag".into(),
        passed: false,
        value: "31 MiB".into(),
        limit: "16 MiB".into(),
        source: "report".into(),
        age: None,
        finding: None,
        would_change: "it has received that".into(),
    };
    let plan = Digest::new("5dc61132".repeat(8));
    let silent = |brings| Ground::Silent { closed: nodes.clone(), dark: nodes.clone(), brings };
    let mut all = vec![
        (Act::Wait, Ground::Passes),
        (Act::Acknowledge, Ground::OutcomeKnown),
        (Act::Wait, Ground::ComesBack { node: node.clone(), state: why() }),
        (Act::Wait, Ground::Copied { nodes: nodes.clone() }),
        (Act::Wait, Ground::Founds),
        (Act::Wait, Ground::Confirmed { what: why() }),
        (Act::Execute { plan: plan.clone(), demoted: node.clone() }, Ground::Plan { what: why() }),
        (Act::Dismiss { plan: plan.clone() }, Ground::Dismissed),
        (Act::Dismiss { plan }, Ground::NotBegun),
        (moves(Proposal::default()), Ground::Shares { what: why() }),
        (Act::Acknowledge, Ground::FailuresKnown { node: node.clone() }),
        (start(), Ground::NeverSeen),
        (start(), Ground::NotMet),
        (Act::History { member: member.clone(), system: 1, timeline: 2 }, Ground::History),
        (Act::Override { remove: vec![member] }, Ground::OffForGood),
        (Act::Readmit { node: node.clone() }, Ground::Reinstalled),
        (Act::Readmit { node: node.clone() }, Ground::Removed),
        (Act::Undrain { node: node.clone() }, Ground::Drained { holds: true }),
        (Act::Undrain { node: node.clone() }, Ground::Drained { holds: false }),
        (Act::StartPlane, Ground::NoPlane),
        (Act::Mend { node: None }, Ground::NotInFile { node: node.clone() }),
        (Act::Mend { node: None }, Ground::NotAdopted),
        (one(), Ground::Checks { failing: vec![check.clone(), check] }),
        (one(), Ground::HasProblem { what: why() }),
        (one(), Ground::NoVote { why: why() }),
        (one(), Ground::StateLost { nodes: nodes.clone() }),
        (one(), Ground::Full { limit: 97 }),
        (Act::Mend { node: None }, Ground::Alone { node: node.clone(), standbys: 0 }),
        (one(), Ground::LetsNobodyIn { what: "lets nobody in".into() }),
    ];
    for kind in [PlanKind::Failover, PlanKind::Switchover, PlanKind::Failback, PlanKind::Resume] {
        all.push((Act::Wait, Ground::Runs { kind }));
        let (to, from) = (NodeId::new("n2"), Some(node.clone()));
        all.push((moves(Proposal::default()), Ground::Moves { kind, to, from, loses: true }));
    }
    for every in [None, Some(Span::secs(10))] {
        let ground = Ground::TakesBack { node: node.clone(), every };
        all.push((moves(Proposal { resume: true, ..Proposal::default() }), ground));
    }
    let brings = [
        Brings::Holder { all: true },
        Brings::Holder { all: false },
        Brings::Votes { reachable: 1, voters: 3, needed: 2 },
        Brings::TakesBack { node: node.clone() },
        Brings::Data { nodes: nodes.clone() },
        Brings::Vote,
        Brings::Rejoins,
        Brings::Asks,
        Brings::Tries,
    ];
    all.extend(brings.into_iter().map(|what| (start(), silent(vec![what]))));
    for (_, ground) in &all {
        match ground {
            Ground::Runs { .. }
            | Ground::Passes
            | Ground::OutcomeKnown
            | Ground::ComesBack { .. }
            | Ground::Copied { .. }
            | Ground::Founds
            | Ground::Plan { .. }
            | Ground::Dismissed
            | Ground::NotBegun
            | Ground::Moves { .. }
            | Ground::Shares { .. }
            | Ground::TakesBack { .. }
            | Ground::FailuresKnown { .. }
            | Ground::NeverSeen
            | Ground::NotMet
            | Ground::Silent { .. }
            | Ground::History
            | Ground::OffForGood
            | Ground::Reinstalled
            | Ground::Removed
            | Ground::Drained { .. }
            | Ground::NoPlane
            | Ground::NotInFile { .. }
            | Ground::NotAdopted
            | Ground::Checks { .. }
            | Ground::HasProblem { .. }
            | Ground::NoVote { .. }
            | Ground::StateLost { .. }
            | Ground::Full { .. }
            | Ground::Alone { .. }
            | Ground::Confirmed { .. }
            | Ground::LetsNobodyIn { .. }
            | Ground::Text(_) => {}
        }
    }
    all.into_iter().map(|(act, ground)| RecoveryOption::new(act, ground)).collect()
}

#[test]
fn no_recovery_option_is_cut_with_long_names() {
    for name in ["n1", "a-name-of-some-length", &"long-".repeat(12)] {
        for mut option in options(name) {
            option.keeps = Some(Keeps::Judged);
            let (lease, holder) = (Some(Span::secs(5)), Some(NodeId::new(name)));
            option.takes = Some(Needs { quorum: 2, reachable: 3, lease, holder });
            let sentence = recovery_reasons::sentence(&option);
            let text = sentence.to_string();
            let twice = format!("fix {name}: fix");
            let wrong = ["  ", &twice, "; ;", ": ;", " ."].into_iter().find(|w| text.contains(*w));
            assert_eq!(wrong, None, "{text}");
            assert!(!text.contains(&format!("{name}: {name}")), "{text}");
            let drawn: String = sentence.whole(80).iter().map(|l| line_of(l) + " ").collect();
            let letters = |t: &str| t.chars().filter(|c| !c.is_whitespace()).collect::<String>();
            assert_eq!(letters(&drawn), letters(&text), "text was cut");
        }
    }
    use AtDeadline::{Drops, Ends, Seeks, Settles, Stops};
    for then in [Drops, Ends, Seeks, Settles, Stops] {
        assert!(!recovery_reasons::at_deadline(then).is_empty());
    }
}

/// A console may be newer than its plane, or load a view that an earlier release saved.
#[test]
fn free_text_from_an_older_plane_is_accepted() {
    let old = r#"{"next":"nothing moves by itself","if_primary_died":"if n1 died now → n2",
        "answer":"nothing moves","candidates":[]}"#;
    let outlook: Outlook = serde_json::from_str(old).unwrap();
    assert_eq!(outlook.next, Next::Text("nothing moves by itself".into()));
    assert_eq!(outlook.if_primary_died, IfDied::Text("if n1 died now → n2".into()));
    let old = r#"{"phase":"steady","owner":"nobody","age":7,"deadline":null,"at_deadline":"",
        "ways_out":[{"act":"wait","text":"it passes by itself","needs":"2 voters (3 in reach)"}]}"#;
    let phase: PhaseView = serde_json::from_str(old).unwrap();
    assert_eq!(phase.recovery_options[0].ground, Ground::Text("it passes by itself".into()));
    for next in nexts("n1") {
        let text = serde_json::to_string(&next).unwrap();
        assert_eq!(serde_json::from_str::<Next>(&text).unwrap(), next, "{text}");
    }
    for answer in answers("n1") {
        let text = serde_json::to_string(&answer).unwrap();
        assert_eq!(serde_json::from_str::<Answer>(&text).unwrap(), answer, "{text}");
    }
    for death in deaths("n1") {
        let if_died = IfDied::Judged(Box::new(death));
        let text = serde_json::to_string(&if_died).unwrap();
        assert_eq!(serde_json::from_str::<IfDied>(&text).unwrap(), if_died, "{text}");
    }
}
