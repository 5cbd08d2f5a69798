//! The audit log: canonical records in a hash chain.
//!
//! `seal` turns a `Record` into a `ChainedRecord`, which the store appends and never rewrites. Its
//! hash is SHA-256 over `number`, a newline, the previous hash, a newline, and the record's
//! canonical JSON.
//!
//! `Verifier` checks records in order, from the store or from `export`. A changed, missing or
//! reordered record breaks the chain at its number.
//!
//! The chain alone does not show truncation or re-chaining, so the plane signs its head
//! (`model::seal`). `exporter` writes a sealed export with the derived `fields`, and `check` reads
//! one back. `stored` reads records quickly, and `role_changes` joins those about one plan.
//!
//! It neither stores nor signs anything: `quorate_store` and `quorate_wire` do.

pub mod check;
pub mod export;
pub mod exporter;
pub mod fields;
pub mod role_changes;
pub mod stored;

use quorate_model::record::{ChainedRecord, Record};
use sha2::{Digest as _, Sha256};

/// The previous hash of the first record.
pub const GENESIS: &str = "0000000000000000000000000000000000000000000000000000000000000000";

/// Chains `record` as record `number`, after the record whose hash is `previous`.
pub fn seal(number: u64, previous: &str, record: Record) -> ChainedRecord {
    let hash = hash_of(number, previous, &canonical(&record));
    ChainedRecord { number, previous: previous.to_owned(), hash, record }
}

fn canonical(record: &Record) -> String {
    // Records hold only strings, numbers and JSON values: they serialise without failing.
    serde_json::to_string(record).unwrap_or_default()
}

fn hash_of(number: u64, previous: &str, record: &str) -> String {
    let mut hasher = Sha256::new();
    hasher.update(format!("{number}\n{previous}\n"));
    hasher.update(record);
    hex::encode(hasher.finalize())
}

/// Where a chain breaks, and how.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the chain breaks at record {number}: {how}")]
pub struct Broken {
    /// The number of the first record that fails verification.
    pub number: u64,
    /// What is wrong with that record.
    pub how: String,
}

impl Broken {
    /// The store lacks a record that the plane wrote.
    pub fn missing(number: u64) -> Self {
        Self { number, how: "it was removed from the store".into() }
    }

    /// The store's record has a valid hash, but not the one that the plane wrote.
    pub fn rewritten(number: u64) -> Self {
        Self { number, how: "it, or a record before it, was rewritten in the store".into() }
    }
}

/// A running verification: feed it every record in order, from the first.
#[derive(Clone, Debug)]
pub struct Verifier {
    next: u64,
    previous: String,
}

impl Default for Verifier {
    fn default() -> Self {
        Self { next: 1, previous: GENESIS.to_owned() }
    }
}

impl Verifier {
    /// Starts in the middle of a chain, at record `number`, whose predecessor has the hash
    /// `previous`.
    pub fn behind(number: u64, previous: &str) -> Self {
        Self { next: number, previous: previous.to_owned() }
    }

    /// Checks the next record.
    ///
    /// # Errors
    /// [`Broken`] if its number, its previous hash or its own hash is wrong.
    pub fn check(&mut self, record: &ChainedRecord) -> Result<(), Broken> {
        self.advance(record.number, &record.previous, &record.hash, &canonical(&record.record))
    }

    /// Like [`Verifier::check`], for a record that has not been parsed.
    ///
    /// # Errors
    /// [`Broken`] if its number, its previous hash or its own hash is wrong.
    pub fn check_stored(&mut self, stored: &stored::Stored<'_>) -> Result<(), Broken> {
        self.advance(stored.number, stored.previous, stored.hash, stored.record.get())
    }

    fn advance(
        &mut self,
        number: u64,
        previous: &str,
        hash: &str,
        json: &str,
    ) -> Result<(), Broken> {
        let broken = |how: String| Err(Broken { number, how });
        if number != self.next {
            return broken(format!("expected record {}", self.next));
        }
        if previous != self.previous {
            return broken("it does not follow the record before it".into());
        }
        if hash != hash_of(number, previous, json) {
            return broken("its contents do not match its hash".into());
        }
        self.next = self.next.saturating_add(1);
        hash.clone_into(&mut self.previous);
        Ok(())
    }

    /// The number and hash of the last verified record.
    pub fn so_far(&self) -> (u64, &str) {
        (self.next - 1, &self.previous)
    }
}

/// A valid chain of `n` records.
#[cfg(any(test, feature = "testing"))]
pub fn sample_chain(n: u64) -> Vec<ChainedRecord> {
    use quorate_model::{Epoch, Timestamp, WallTime};
    let mut previous = GENESIS.to_owned();
    (1..=n)
        .map(|i| {
            let record = Record {
                cluster: "c".into(),
                at: Timestamp(i),
                wall: WallTime(0),
                epoch: Epoch(1),
                rule: 101,
                actor: "plane".into(),
                kind: "phase".into(),
                text: format!("record {i}"),
                data: serde_json::json!({"n": i}),
            };
            let sealed = seal(i, &previous, record);
            previous.clone_from(&sealed.hash);
            sealed
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::sample_chain as chain;
    use super::*;

    fn verify(records: &[ChainedRecord]) -> Result<(), Broken> {
        let mut verifier = Verifier::default();
        records.iter().try_for_each(|r| verifier.check(r))
    }

    #[test]
    fn an_untouched_chain_verifies() {
        assert_eq!(verify(&chain(5)), Ok(()));
    }

    #[test]
    fn every_kind_of_tampering_is_found_at_its_place() {
        let mut changed = chain(5);
        changed[2].record.text = "nothing happened".into();
        assert_eq!(verify(&changed).unwrap_err().number, 3);
        let mut missing = chain(5);
        missing.remove(1);
        assert_eq!(verify(&missing).unwrap_err().number, 3);
        let mut swapped = chain(5);
        swapped.swap(2, 3);
        assert_eq!(verify(&swapped).unwrap_err().number, 4);
        let mut resealed = chain(5);
        let record = Record { text: "nothing happened".into(), ..resealed[2].record.clone() };
        resealed[2] = seal(3, &resealed[1].hash.clone(), record);
        assert_eq!(
            verify(&resealed).unwrap_err().number,
            4,
            "the next record does not follow the forged one"
        );
    }
}
