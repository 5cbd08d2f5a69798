//! The difference between two JSON texts of much the same shape, such as two reports of one node.
//!
//! It is of bytes, so the result is exact whichever fields a release knows. The wire and the store both
//! use this format: a JSON list of `[bytes to copy, bytes to skip, text to insert]`.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

/// After a difference, the texts are aligned again by this many bytes of the next key.
const KEY_BYTES: usize = 8;
/// How far ahead that key is looked for.
const SEARCHED_BYTES: usize = 200;

#[derive(Debug, Serialize, Deserialize)]
struct Edit<'a>(usize, usize, #[serde(borrow)] Cow<'a, str>);

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let mut length = 0;
    for step in [64, 8, 1] {
        while length + step <= a.len().min(b.len())
            && a[length..length + step] == b[length..length + step]
        {
            length += step;
        }
    }
    length
}

/// The edits that turn `old` into `new`.
pub fn between(mut old: &str, mut new: &str) -> String {
    let mut edits = vec![];
    while !new.is_empty() {
        let copied = new.floor_char_boundary(common_prefix(old.as_bytes(), new.as_bytes()));
        old = &old[copied..];
        new = &new[copied..];
        let comma = new.bytes().skip(1).position(|byte| byte == b',');
        let (inserted, rest) = new.split_at(comma.map_or(new.len(), |at| at + 1));
        let key = &rest[..rest.floor_char_boundary(KEY_BYTES)];
        let skipped = old[..old.floor_char_boundary(SEARCHED_BYTES)].find(key).unwrap_or(0);
        edits.push(Edit(copied, skipped, inserted.into()));
        old = &old[skipped..];
        new = rest;
    }
    // Numbers and strings serialise without failing.
    serde_json::to_string(&edits).unwrap_or_default()
}

/// The edited text, which is never longer than both arguments together. `None` if the edits do not fit.
pub fn apply(mut old: &str, edits: &str) -> Option<String> {
    let mut new = String::with_capacity(old.len() + edits.len());
    for Edit(copied, skipped, inserted) in serde_json::from_str::<Vec<Edit<'_>>>(edits).ok()? {
        new.extend([old.get(..copied)?, &inserted]);
        old = old.get(copied.checked_add(skipped)?..)?;
    }
    Some(new)
}

#[cfg(test)]
mod tests {
    use proptest::test_runner::TestRunner;

    use super::*;

    #[test]
    fn any_text_is_restored_exactly() {
        let part = "[1,,\"éè\n]{0,90}";
        let check = |(start, old, new, end): (String, String, String, String)| {
            let [old, new] = [old, new].map(|middle| format!("{start}{middle}{end}"));
            assert_eq!(apply(&old, &between(&old, &new)), Some(new));
            Ok(())
        };
        TestRunner::deterministic().run(&(part, part, part, part), check).unwrap();
    }

    #[test]
    fn a_field_that_comes_or_goes_does_not_repeat_the_rest() {
        let rest = ",\"unchanged\":true".repeat(100);
        let [short, long] = ["", ",\"lag\":12"].map(|field| format!("{{\"age\":1{field}{rest}}}"));
        assert!(between(&short, &long).len() < 80 && between(&long, &short).len() < 80);
    }

    #[test]
    fn edits_that_do_not_fit_are_refused() {
        assert_eq!(apply("éa", r#"[[2,1,"b"]]"#).as_deref(), Some("éb"));
        for edits in [r#"[[1,0,""]]"#, r#"[[4,0,""]]"#, r#"[[2,18446744073709551615,""]]"#, "{"] {
            assert_eq!(apply("éa", edits), None, "{edits}");
        }
    }
}
