//! A record as the text that the store holds. Its evidence is left unparsed, which makes reading a
//! long log several times faster.

use std::borrow::Cow;

use quorate_model::WallTime;
use quorate_model::event::EventFacts;
use quorate_model::history::RoleChange;
use quorate_model::record::{Origin, RecordKind};
use quorate_model::seal::Filter;
use serde::Deserialize;
use serde_json::value::RawValue;

/// A chained record, borrowed from its JSON text.
#[derive(Debug, Deserialize)]
pub struct Stored<'a> {
    /// Its number in the chain.
    pub number: u64,
    /// The hash of the record before it.
    pub(crate) previous: &'a str,
    /// Its own hash.
    pub hash: &'a str,
    /// The text that the hash covers.
    #[serde(borrow)]
    pub(crate) record: &'a RawValue,
}

/// The fields of a [`Stored`] record, as in [`Record`](quorate_model::record::Record).
#[derive(Debug, Deserialize)]
pub struct Contents<'a> {
    #[serde(borrow)]
    pub(crate) cluster: Cow<'a, str>,
    pub wall: WallTime,
    pub rule: u16,
    #[serde(borrow)]
    pub actor: Cow<'a, str>,
    #[serde(borrow)]
    pub kind: Cow<'a, str>,
    #[serde(borrow)]
    pub text: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) data: &'a RawValue,
}

impl<'a> Stored<'a> {
    /// Parses the text of a chained record, and of the record in it.
    ///
    /// # Errors
    /// If it is not one.
    pub fn parse(json: &'a str) -> serde_json::Result<(Self, Contents<'a>)> {
        let stored: Self = serde_json::from_str(json)?;
        let contents = serde_json::from_str(stored.record.get())?;
        Ok((stored, contents))
    }
}

impl Contents<'_> {
    pub fn kind(&self) -> RecordKind {
        RecordKind::named(&self.kind)
    }

    /// The evidence as a `T`; `None` if it has another shape.
    pub fn evidence<T: serde::de::DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(self.data.get()).ok()
    }

    pub fn facts(&self) -> Option<EventFacts> {
        EventFacts::read(&self.kind, &self.actor, &self.text, &self.evidence()?)
    }

    /// The actor's role, region and address, which older records lack.
    pub(super) fn origin(&self) -> Option<Origin> {
        #[derive(Deserialize)]
        struct Evidence {
            actor_origin: Origin,
        }
        self.data
            .get()
            .contains(Origin::KEY)
            .then(|| Some(self.evidence::<Evidence>()?.actor_origin))?
    }

    /// The `operation` and `initiated_by` of an export. For the outcome of a `plan` they are its
    /// kind and its requester.
    pub(crate) fn operation<'p>(&'p self, plan: Option<&'p RoleChange>) -> (&'p str, &'p str) {
        match plan.filter(|_| self.kind() == RecordKind::Outcome) {
            Some(plan) => (plan.kind.word(), &plan.requested_by),
            None => (&self.kind, &self.actor),
        }
    }

    /// Whether `filter` selects this record, which has this `number` and concerns this `plan`. Kind
    /// and actor may be given as they are stored or as they are exported.
    pub(crate) fn passes(&self, number: u64, plan: Option<&RoleChange>, filter: &Filter) -> bool {
        let in_range = filter.records.is_none_or(|(first, last)| (first..=last).contains(&number));
        let (operation, initiated_by) = self.operation(plan);
        (in_range || filter.also.contains(&number))
            && filter.from.is_none_or(|from| self.wall >= from)
            && filter.to.is_none_or(|to| self.wall < to)
            && filter.actor.as_ref().is_none_or(|name| *name == self.actor || name == initiated_by)
            && filter.kind.as_ref().is_none_or(|kind| *kind == self.kind || kind == operation)
    }
}
