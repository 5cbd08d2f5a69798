//! Bearer tokens. A token is 256 random bits, so a plain hash is enough to keep it secret.

use sha2::{Digest as _, Sha256};

/// A new token.
///
/// # Errors
/// If the system has no randomness.
pub fn generate() -> Result<String, String> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| error.to_string())?;
    Ok(format!("qt_{}", hex::encode(bytes)))
}

/// A token's hash, as `allowlist.yaml` has it.
pub fn hash(token: &str) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(token)))
}

/// A hash from a file in the form that [`hash`] returns; `None` if it is not a token's hash.
pub(super) fn parse_hash(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let bytes = hex::decode(text.strip_prefix("sha256:")?).ok()?;
    // A script that hashes an unset variable must not make the empty token valid.
    (bytes.len() == 32 && text != hash("")).then_some(text)
}
