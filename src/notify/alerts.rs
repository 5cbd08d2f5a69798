//! Problems that last, such as an expiring certificate. Each gets one audit record when it appears
//! and one when it is gone. No I/O.

use std::collections::BTreeMap;

use quorate_config::notifications::ErrorBudget;
use quorate_model::notification::{Condition, EventKind};
use quorate_model::rules::{self, RuleId};
use quorate_model::{Span, WallTime};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A problem counts as gone after this long, so that a value near its limit pages only once.
const CLEAR_AFTER: Span = Span::secs(30);

/// The alerts that are raised, by kind and subject, each with the time since when it looks gone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alerts(BTreeMap<String, Option<WallTime>>);

impl Alerts {
    /// The kind and the subject of each raised alert.
    pub fn raised(&self) -> impl Iterator<Item = (EventKind, String)> {
        self.0.keys().filter_map(|key| {
            let (kind, subject) = key.split_once('/')?;
            Some((EventKind::deserialize(&json!(kind)).ok()?, subject.to_owned()))
        })
    }

    /// Whether `update` would change nothing.
    pub fn has(&self, Condition { kind, subject, problem }: &Condition) -> bool {
        problem.is_some() && self.0.get(&format!("{}/{subject}", kind.word())) == Some(&None)
    }

    /// Takes in what is known now, and returns the rule, text and data of the record to write. A
    /// condition that is unknown is not passed in, so it stays as it was.
    pub fn update(
        &mut self,
        condition: &Condition,
        wall: WallTime,
    ) -> Option<(RuleId, String, Value)> {
        let Condition { kind, subject, problem } = condition;
        let key = format!("{}/{subject}", kind.word());
        let (rule, text) = match problem {
            Some(problem) if self.0.insert(key.clone(), None).is_none() => {
                (rules::ALERT_RAISED, problem.clone())
            }
            Some(_) => return None,
            None => {
                let since = *self.0.get_mut(&key)?.get_or_insert(wall);
                (since.until(wall) >= CLEAR_AFTER).then(|| self.0.remove(&key))?;
                (rules::ALERT_CLEARED, format!("the alert {} of {subject} is cleared", kind.word()))
            }
        };
        Some((rule, text, json!({"alert": kind, "subject": subject})))
    }
}

/// The state of the error budget after this much downtime. The budget is that of the whole window,
/// even if the audit log is younger.
pub fn error_budget(budget: ErrorBudget, downtime: Span) -> Condition {
    let ErrorBudget { availability, days } = budget;
    let window = std::time::Duration::from_secs(days * 24 * 3_600);
    let allowed = Span::from(window.mul_f64((100.0 - availability) / 100.0));
    let problem = (downtime > allowed).then(|| {
        format!(
            "the error budget is exhausted: {downtime} without writes in the last {days} d, and \
             {availability}% availability allows {allowed}"
        )
    });
    Condition { kind: EventKind::ErrorBudgetExhausted, subject: "cluster".into(), problem }
}
