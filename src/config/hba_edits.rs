//! Repeats on a standby an edit that has shut a client out of the primary's `pg_hba.conf`. Replication does not
//! carry that file, so a role change would admit the client again.
//!
//! The whole edit is repeated, because a narrowed rule is a removal and an addition. An edit that only admits more
//! is left to the owner, and the status names the difference, unless it undoes one that was repeated here.

use std::collections::BTreeSet;

use bstr::{BString, ByteSlice as _, ByteVec as _};

use crate::hba::{fields, split};

const REMOVED: &str = "# removed on the primary: ";
const ADDED: &str = " # added on the primary\n";

/// A line with its continuations, and its rule with single spaces. That is empty for a comment.
#[derive(Default)]
struct Line {
    text: BString,
    rule: String,
}

fn lines(file: &[u8]) -> Vec<Line> {
    let mut texts: Vec<BString> = vec![];
    let mut continues = false;
    for line in file.lines_with_terminator() {
        match texts.last_mut() {
            Some(last) if continues => last.push_str(line),
            _ => texts.push(line.into()),
        }
        continues = line.trim_end_with(|end| end == '\r' || end == '\n').ends_with(b"\\");
    }
    let parsed = texts.into_iter().map(|text| {
        let joined = text.to_str_lossy().replace('\r', "").replace("\\\n", "");
        let rule = fields(split(&joined, &['#'])[0].trim()).join(" ");
        Line { text, rule }
    });
    parsed.collect()
}

/// The rules of a file, in their order.
pub fn rules(file: &[u8]) -> Vec<String> {
    lines(file).into_iter().map(|line| line.rule).filter(|rule| !rule.is_empty()).collect()
}

fn rejects(rule: &str) -> bool {
    rule.ends_with(" reject")
}

/// A map of `pg_ident.conf` that only the `edited` file uses. That file is not repeated, so the rule may admit no one.
pub fn new_map(own: &[u8], edited: &[u8]) -> Option<String> {
    let maps = |file| {
        let rules = rules(file).join(" ");
        BTreeSet::from_iter(
            rules.split(' ').filter(|word| word.starts_with("map=")).map(String::from),
        )
    };
    maps(edited).difference(&maps(own)).next().cloned()
}

/// The rules that `other` has too, each where it first stands.
fn order<'a>(rules: &'a [String], other: &[String]) -> Vec<&'a String> {
    let mut seen = BTreeSet::new();
    rules.iter().filter(|rule| other.contains(rule) && seen.insert(*rule)).collect()
}

/// The file `own` after the edit from `before` to `after`; `None` if that shuts no one out, or changes nothing.
pub fn repeat(own: &[u8], before: &[String], after: &[String]) -> Option<BString> {
    let removed = Vec::from_iter(before.iter().filter(|rule| !after.contains(rule)));
    let is_added = |rule: &String| !before.contains(rule);
    // A rule that comes before another one that admits may also be stricter than that.
    let last_old = after.iter().rposition(|rule| !is_added(rule) && !rejects(rule)).unwrap_or(0);
    let tightens = |(at, rule): (usize, &String)| {
        is_added(rule) && (rejects(rule) || at < last_old && !rule.ends_with(" trust"))
    };
    let is_reordered = order(before, after) != order(after, before);
    let mut lines = lines(own);
    let is_restored = |line: &Line| {
        after.iter().any(|rule| is_added(rule) && line.text == format!("{REMOVED}{rule}\n"))
    };
    let is_withdrawn =
        |line: &Line| removed.contains(&&line.rule) && line.text.ends_with_str(ADDED);
    let undoes = lines.iter().any(|line| is_restored(line) || is_withdrawn(line));
    if !undoes
        && !is_reordered
        && removed.iter().all(|rule| rejects(rule))
        && !after.iter().enumerate().any(tightens)
    {
        return None;
    }
    lines.retain(|line| !is_restored(line) && !is_withdrawn(line));
    if is_reordered {
        // The primary's rules trade places, and this node's own lines keep theirs.
        let rank = |line: &Line| after.iter().position(|rule| *rule == line.rule);
        let places = Vec::from_iter((0..lines.len()).filter(|at| rank(&lines[*at]).is_some()));
        let mut moved = Vec::from_iter(places.iter().map(|at| std::mem::take(&mut lines[*at])));
        moved.sort_by_key(rank);
        places.into_iter().zip(moved).for_each(|(at, line)| lines[at] = line);
    }
    let position = |lines: &[Line], rule: &String| lines.iter().position(|line| line.rule == *rule);
    for (at, rule) in after.iter().enumerate().rev() {
        if is_added(rule) && position(&lines, rule).is_none() {
            // The first rule that matches decides, so it has to precede the rules that follow it on the primary.
            let next = after[at + 1..].iter().filter_map(|later| position(&lines, later)).min();
            let line = Line { text: format!("{rule}{ADDED}").into(), rule: rule.clone() };
            lines.insert(next.unwrap_or(lines.len()), line);
        }
    }
    let mut edited = BString::default();
    for Line { text, rule } in lines {
        if edited.last().is_some_and(|last| *last != b'\n') {
            edited.push(b'\n');
        }
        if removed.contains(&&rule) {
            edited.push_str(format!("{REMOVED}{rule}\n"));
        } else {
            edited.push_str(text);
        }
    }
    (edited != own).then_some(edited)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: &str = "local all all peer\n";
    const VENDOR: &str = "host shop vendor 10.0.0.9/32 md5\n";
    const OPEN: &str = "host all all all md5\n";

    fn repeated(own: &str, before: &[&str], after: &[&str]) -> Option<String> {
        let [before, after] = [before, after].map(|file| rules(file.concat().as_bytes()));
        repeat(own.as_bytes(), &before, &after).map(|file| file.to_string())
    }

    #[test]
    fn a_removed_rule_is_removed_however_the_standby_spells_it() {
        for spelling in
            [VENDOR, "host\tshop  vendor \\\r\n 10.0.0.9/32 md5 # theirs\r\n", VENDOR.trim_end()]
        {
            let own = format!("# mine\n{LOCAL}{spelling}");
            let expected = format!("# mine\n{LOCAL}{REMOVED}{VENDOR}");
            assert_eq!(repeated(&own, &[LOCAL, VENDOR], &[LOCAL]), Some(expected.clone()));
            assert_eq!(repeated(&expected, &[LOCAL, VENDOR], &[LOCAL]), None);
        }
    }

    #[test]
    fn an_edit_that_was_repeated_is_also_undone() {
        let before = [LOCAL, VENDOR];
        for after in [&[LOCAL][..], &[LOCAL, "host shop vendor all reject\n", VENDOR]] {
            let edited = repeated(&before.concat(), &before, after).unwrap();
            let undone = repeated(&edited, after, &before).unwrap();
            assert_eq!(undone.replace(ADDED, "\n"), before.concat());
        }
    }

    #[test]
    fn a_rule_that_is_moved_or_copied_up_takes_effect_but_a_new_trust_does_not() {
        let reject = "host all vendor all reject\n";
        let before = [OPEN, reject];
        for after in [&[reject, OPEN][..], &[reject, OPEN, reject]] {
            let found = repeated(&[OPEN, LOCAL, reject].concat(), &before, after);
            assert_eq!(found, Some([reject, LOCAL, OPEN].concat()));
        }
        assert_eq!(repeated(OPEN, &[OPEN], &["host all admin all trust\n", OPEN]), None);
    }

    #[test]
    fn a_map_is_new_unless_another_rule_uses_it() {
        let mapped = b"local all all peer map=m\n";
        assert_eq!(new_map(LOCAL.as_bytes(), mapped).as_deref(), Some("map=m"));
        assert_eq!(new_map(b"host all all all ident map=m", mapped), None);
    }

    #[test]
    fn a_stricter_rule_keeps_its_place_and_a_mere_addition_is_not_repeated() {
        let reject = "host shop vendor all reject\n";
        let own = [LOCAL, OPEN].concat();
        assert_eq!(
            repeated(&own, &[LOCAL, OPEN], &[LOCAL, reject, OPEN]),
            Some([LOCAL, reject.trim_end(), ADDED, OPEN].concat())
        );
        assert_eq!(
            repeated(&own, &[LOCAL, OPEN], &[LOCAL, VENDOR]),
            Some([LOCAL, REMOVED, OPEN, VENDOR.trim_end(), ADDED].concat())
        );
        assert_eq!(repeated(&own, &[LOCAL, OPEN], &[LOCAL, OPEN, VENDOR]), None);
    }
}
