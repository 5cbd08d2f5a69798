//! Holds: an operator suspends automatic role changes for a time, for example during network or
//! storage maintenance. Manual role changes still work, and the former primary can still resume.

use quorate_model::constraints::AutomationOff;
use quorate_model::wording::Refusal;
use quorate_model::{NotDone, Span, WallTime, rules};

use crate::Engine;
use crate::decision::DecisionBuilder;
use crate::handlers::{Admission, Evidence, Requests};

/// The longest hold, so that a forgotten one cannot disable failover indefinitely.
pub const HOLD_MAX: Span = Span::secs(7 * 24 * 3_600);

impl Engine {
    /// Checks that a hold of this duration can be set, or released if `lasts` is `None`.
    ///
    /// # Errors
    /// The failed check and its reason.
    pub fn would_hold(&self, lasts: Option<Span>) -> Result<(), NotDone> {
        self.admission().would_hold(lasts)
    }
}

impl<'a> Evidence<'a> {
    /// The active suspension of automatic role changes, from the policy or a hold; the longer if
    /// there are both.
    pub(crate) fn automation_off(&self) -> Option<&'a AutomationOff> {
        let both = [&self.policy.constraints.automation_off, &self.durable.hold];
        both.into_iter().flatten().filter(|off| off.until > self.wall).max_by_key(|off| off.until)
    }
}

impl Admission<'_> {
    pub(crate) fn would_hold(&self, lasts: Option<Span>) -> Result<(), NotDone> {
        match lasts {
            None if self.durable.hold.is_none() => Err(Refusal::NotHeld.into()),
            Some(lasts) if lasts > HOLD_MAX || lasts < Span::secs(1) => {
                Err(Refusal::HoldOutOfRange { most: HOLD_MAX }.into())
            }
            Some(lasts) => match &self.durable.hold {
                Some(hold) if hold.until > self.until(lasts) => {
                    Err(Refusal::HeldLonger { hold: hold.clone() }.into())
                }
                _ => Ok(()),
            },
            None => Ok(()),
        }
    }

    fn until(&self, lasts: Span) -> WallTime {
        let ms = i64::try_from(lasts.as_millis()).unwrap_or(i64::MAX);
        WallTime(self.wall.0.saturating_add(ms))
    }
}

impl Requests<'_> {
    /// Handles an operator's request to set or release a hold.
    pub(crate) fn hold(
        &mut self,
        decision: &mut DecisionBuilder,
        who: &str,
        lasts: Option<Span>,
        reason: &str,
    ) {
        if let Err(refused) = self.admission().would_hold(lasts) {
            self.triggers.refusal = refused.why.into();
            return;
        }
        let (rule, text) = match lasts {
            Some(lasts) => {
                let until = self.admission().until(lasts);
                let text = format!(
                    "{who}: automatic role changes suspended until {}: {reason}",
                    until.rfc3339()
                );
                let (owner, reason) = (who.to_owned(), reason.to_owned());
                self.durable.hold = Some(AutomationOff { owner, reason, until });
                (rules::HELD, text)
            }
            None => {
                self.durable.hold = None;
                self.triggers.retry_at = self.now;
                (rules::HOLD_OVER, format!("{who} released the hold: {reason}"))
            }
        };
        self.evidence().note(decision, rule, who, "hold", text, serde_json::Value::Null);
        if lasts.is_some() {
            self.stop_automatic_run(decision, who, reason);
        }
    }

    /// Ends a hold that has expired.
    pub(crate) fn end_hold(&mut self, decision: &mut DecisionBuilder) {
        let Some(hold) = self.durable.hold.take_if(|hold| hold.until <= self.wall) else { return };
        let text = format!("the hold by {} expired: {}", hold.owner, hold.reason);
        self.evidence().note(
            decision,
            rules::HOLD_OVER,
            "plane",
            "hold",
            text,
            serde_json::Value::Null,
        );
        self.triggers.retry_at = self.now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Input;
    use crate::testing::World;
    use quorate_model::fixtures::member;
    use quorate_model::plan::PlanKind;
    use quorate_model::request::OperatorRequest;
    use quorate_model::topology::Strategy;

    #[test]
    fn automatic_role_changes_are_suspended_until_the_hold_ends() {
        let mut world = World::steady(Strategy::Automatic);
        let off = |world: &World, is_automatic| {
            let checks =
                world.engine.limits().constraints(&member("n1"), PlanKind::Failover, is_automatic);
            checks.into_iter().find(|c| c.name.word() == "automation" && !c.passed)
        };
        let instruction = |world: &mut World, lasts| {
            let instruction =
                OperatorRequest::Hold { lasts, reason: "the switch is replaced".into() };
            world.input(Input::Operator { who: "ann".into(), instruction });
        };
        assert!(off(&world, true).is_none() && world.engine.would_hold(None).is_err());
        assert!(world.engine.would_hold(Some(HOLD_MAX + Span::secs(1))).is_err());
        instruction(&mut world, Some(Span::secs(60)));
        assert!(world.engine.would_hold(Some(Span::secs(30))).unwrap_err().why.contains("ann"));
        let check = off(&world, true).unwrap();
        assert_eq!(check.value, "on hold by ann: the switch is replaced");
        assert!(off(&world, false).is_none(), "manual role changes are allowed");
        assert!(world.engine.view().automation_off.is_some());
        instruction(&mut world, None);
        assert!(off(&world, true).is_none());
        // A hold also expires, and that is recorded.
        instruction(&mut world, Some(Span::secs(60)));
        let decision = world.engine.handle(world.now() + Span(1), WallTime(60_000), Input::Wakeup);
        assert!(decision.records().iter().any(|r| r.rule == rules::HOLD_OVER));
        assert!(world.engine.snapshot().hold.is_none());
    }
}
