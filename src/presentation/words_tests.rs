//! Every check, data-loss assessment, step status, proof and refusal fits 80 columns with node
//! names 20 and 60 cells wide. Unknown variants do not break older readers.

use quorate_model::plan::{Check, Plan};
use quorate_model::wording::sample::{Sample, every};
use quorate_model::wording::{Basis, Begun, Excluded, Finding, Moved, Progress, Proof, Refusal};
use quorate_model::{Epoch, Member, NotDone};
use unicode_width::UnicodeWidthStr as _;

use crate::check;
use crate::text::{Ink, Sentence, line_of};

/// The width left next to a label on an 80-column screen.
const WIDTH: usize = 66;

fn sentences<T: Sample + PartialEq + ToString>(name: &str) -> Vec<Sentence> {
    every::<T>(name).iter().map(|one| Sentence::from_text(&one.to_string(), Ink::Text)).collect()
}

#[test]
fn no_message_is_cut_with_long_names() {
    for (cells, rows) in [(20, 4), (60, 6)] {
        let name = format!("東京-{}", "x".repeat(cells - 5));
        let checks = every::<Finding>(&name).into_iter().map(|f| check::named(&f.check(false)));
        let tables = [
            checks.collect(),
            sentences::<Basis>(&name),
            sentences::<Excluded>(&name),
            sentences::<Progress>(&name),
            sentences::<Proof>(&name),
            sentences::<Refusal>(&name),
            sentences::<Moved>(&name),
            sentences::<Begun>(&name),
        ];
        for sentence in tables.iter().flatten() {
            let words = sentence.to_string();
            let wrong = ["  ", "; ;", ": ;", " ,", " ()", "Some(", "{"];
            assert!(!words.is_empty() && !wrong.iter().any(|w| words.contains(w)), "{words}");
            assert!(sentence.fit(WIDTH, rows).len() <= rows, "{cells} cells: {words}");
            let whole: Vec<String> =
                sentence.whole(WIDTH).iter().map(|line| line_of(line)).collect();
            assert!(whole.iter().all(|line| line.width() <= WIDTH), "{whole:#?}");
            assert_eq!(whole.concat().replace(' ', ""), words.replace(' ', ""), "text was cut");
        }
    }
}

#[test]
fn values_round_trip_through_json_and_unknown_ones_keep_their_text() {
    for check in every::<Finding>("n1").into_iter().map(|found| found.check(false)) {
        let mut sent = serde_json::to_value(&check).unwrap();
        assert_eq!(sent["name"], check.name.word());
        assert_eq!(serde_json::from_value::<Check>(sent.clone()).unwrap(), check);
        (sent["name"], sent["finding"]) = ("newer".into(), serde_json::json!({"newer": 1}));
        let read: Check = serde_json::from_value(sent).unwrap();
        assert_eq!(read, Check { name: "newer".into(), finding: None, ..check });
    }
    for refused in every::<Refusal>("n1").into_iter().map(NotDone::from) {
        let mut sent = serde_json::to_value(&refused).unwrap();
        assert_eq!(serde_json::from_value::<NotDone>(sent.clone()).unwrap(), refused);
        sent["reason"] = "newer".into();
        assert_eq!(serde_json::from_value::<NotDone>(sent).unwrap().why, refused.why);
    }
}

#[test]
fn the_signed_form_of_a_plan_has_no_structured_findings() {
    let plan = Plan::sample(Epoch(2), Member::new("n1", "a"), Member::new("n2", "a"));
    let plan = Plan { constraints: every("n2"), candidates: every("n2"), ..plan };
    let has_values = |plan: &Plan| serde_json::to_string(plan).unwrap().contains("finding");
    assert!(has_values(&plan) && !has_values(&plan.in_words()));
}

#[test]
fn a_number_stays_with_its_unit() {
    let lines = crate::wrap_words("was silent for 6 min 18 s; 3 sessions", 17);
    assert_eq!(lines, ["was silent for", "6 min 18 s; 3", "sessions"]);
}
