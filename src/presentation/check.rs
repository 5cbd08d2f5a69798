//! Formats a check. The measured value is always shown; the remedy, the requirement and the age
//! follow in order of importance.

use quorate_model::Span;
use quorate_model::plan::{Candidate, Check};

use crate::number;
use crate::text::{Ink, Sentence};

/// The age of a value is shown from this age on.
const OLD: Span = Span::secs(1);

/// The check's result, without its name.
pub fn found(check: &Check) -> Sentence {
    let ink = if check.passed { Ink::Text } else { Ink::Bad };
    let mut sentence = Sentence::new().say(ink, check.value.as_ref());
    // A passing check shows its requirement only beside a number that it can be compared with.
    let comparable = |limit: &str| {
        [limit, &check.value].iter().all(|text| text.contains(char::is_numeric))
            && limit != check.value
            && limit != "0 ms"
    };
    let needed = |limit: &&str| !check.passed || comparable(limit);
    if let Some(limit) = check.telling_limit().filter(needed) {
        sentence = sentence.then(2, " · ").say(Ink::Muted, format!("needs {limit}"));
    }
    if let Some(age) = check.age.filter(|age| *age >= OLD) {
        sentence = sentence.then(3, " · ").say(Ink::Muted, format!("{} old", number::age(age)));
    }
    if !check.passed && !check.would_change.is_empty() {
        sentence = sentence.then(1, " · ").say(Ink::Muted, "until ");
        sentence = sentence.say(Ink::Warn, check.would_change.as_ref());
    }
    sentence
}

/// The check's name and result.
pub(crate) fn named(check: &Check) -> Sentence {
    let ink = if check.passed { Ink::Text } else { Ink::Bad };
    Sentence::new().say(ink, format!("{}: ", check.name)).and(0, "", found(check))
}

/// A candidate's rank or its failing checks, without its name.
pub fn candidate(candidate: &Candidate) -> Sentence {
    let (passed, all) =
        (candidate.checks.iter().filter(|c| c.passed).count(), candidate.checks.len());
    let sentence = if candidate.eligible {
        let sentence = Sentence::new().say(Ink::Good, format!("rank {}", candidate.rank));
        sentence.then(4, " · ").say(Ink::Muted, format!("{passed} of {all} checks pass"))
    } else {
        Sentence::new().say(Ink::Muted, format!("{passed} of {all} pass"))
    };
    candidate.failing().fold(sentence, |sentence, check| sentence.and(0, "; ", named(check)))
}
