//! The digest of anything that is signed or compared.

use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::Digest;

/// SHA-256 of a value's canonical JSON: keys in the order of the type's fields, no spaces.
pub fn digest_of(value: &impl Serialize) -> Digest {
    // Model types serialise without failing: their map keys are strings and they hold no foreign
    // types.
    let json = serde_json::to_vec(value).unwrap_or_default();
    Digest::new(hex::encode(Sha256::digest(json)))
}
