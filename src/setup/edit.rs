//! Changes one top-level key of a YAML file, and keeps as much of its text as possible.

use std::path::Path;

use quorate_config as config;
use serde_json::Value;

use crate::SetupError;

/// A value in flow style. JSON is valid YAML, whatever it contains.
fn flow(value: &Value) -> String {
    match value {
        Value::Object(_) => format!("{{{}}}", entries(value).join(", ")),
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(flow)).join(", ")),
        _ => value.to_string(),
    }
}

/// One line for each item of a list, or for each key of a map.
fn entries(value: &Value) -> Vec<String> {
    let items = value.as_array().into_iter().flatten().map(|item| format!("- {}", flow(item)));
    let keys = value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| format!("{key}: {}", flow(value)));
    items.chain(keys).collect()
}

/// The first string that differs, before and after.
fn changed_text<'a>(old: &'a Value, new: &'a Value) -> Option<(&'a str, &'a str)> {
    match old {
        Value::Array(items) => {
            items.iter().enumerate().find_map(|(index, item)| changed_text(item, &new[index]))
        }
        Value::Object(keys) => keys.iter().find_map(|(key, value)| changed_text(value, &new[key])),
        _ => old.as_str().zip(new.as_str()).filter(|(old, new)| old != new),
    }
}

/// Each way to put a changed list of words in the place of a list in flow style.
fn relisted(text: &str, old: &Value, new: &Value) -> Vec<String> {
    match old {
        Value::Array(items) if items.iter().all(Value::is_string) && old != new => {
            let spans = text
                .match_indices('[')
                .filter_map(|(at, _)| Some((at, at + text[at..].find(']')?)));
            spans
                .map(|(open, close)| [&text[..open], &flow(new), &text[close + 1..]].concat())
                .collect()
        }
        Value::Array(items) => items
            .iter()
            .enumerate()
            .flat_map(|(index, item)| relisted(text, item, &new[index]))
            .collect(),
        Value::Object(keys) => {
            keys.iter().flat_map(|(key, own)| relisted(text, own, &new[key])).collect()
        }
        _ => vec![],
    }
}

/// The text after `change` has altered the list or map under `key`. Each way to write that is read back,
/// and the smallest that gives exactly the wanted document is taken.
pub fn edited(
    path: &Path,
    text: &str,
    key: &str,
    change: impl FnOnce(&mut Value),
) -> Result<String, SetupError> {
    let before = Value::Object(config::parse(path, text)?);
    let mut wanted = before.clone();
    change(&mut wanted[key]);
    let (old, new) = (&before[key], &wanted[key]);
    if old == new {
        return Ok(text.into());
    }
    let lines = Vec::from_iter(text.lines());
    let start =
        lines.iter().position(|line| line.starts_with(&format!("{key}:"))).unwrap_or(lines.len());
    let content = (start + 1..lines.len())
        .filter(|at| !matches!(lines[*at].trim().chars().next(), None | Some('#')));
    let below = Vec::from_iter(content.take_while(|at| lines[*at].starts_with([' ', '-'])));
    let end = (below.last().unwrap_or(&start) + 1).min(lines.len());
    let indent = below.first().map_or(2, |at| lines[*at].len() - lines[*at].trim_start().len());
    let spliced = |kept: &[&str], added: Vec<String>| {
        let added = added.iter().map(|line| format!("{:indent$}{line}", ""));
        let [head, kept, tail] =
            [&lines[..start], kept, &lines[end..]].map(|part| part.iter().map(ToString::to_string));
        String::from_iter(head.chain(kept).chain(added).chain(tail).map(|line| line + "\n"))
    };
    let swapped = changed_text(old, new).into_iter().flat_map(|(old, new)| {
        text.match_indices(old)
            .map(move |(at, _)| [&text[..at], new, &text[at + old.len()..]].concat())
    });
    let known = entries(old);
    let appended = spliced(
        &lines[start..end],
        entries(new).into_iter().filter(|line| !known.contains(line)).collect(),
    );
    // Without one entry and the lines that are indented below it.
    let depth = |at: usize| lines[at].len() - lines[at].trim_start().len();
    let shortened = below.iter().filter(|at| depth(**at) == indent).map(|first| {
        let own = below.iter().filter(|at| *at > first).take_while(|at| depth(**at) > indent);
        spliced(
            &[&lines[start..*first], &lines[own.last().unwrap_or(first) + 1..end]].concat(),
            vec![],
        )
    });
    let rewritten = spliced(&[&format!("{key}:")], entries(new));
    let mut options = swapped
        .chain([appended])
        .chain(shortened)
        .chain(relisted(text, old, new))
        .chain([rewritten]);
    // The warnings about a way that is not taken would mislead.
    let read = |text: &str| config::Problem::warnings_of(|| config::parse::<Value>(path, text)).0;
    options.find(|text| read(text).is_ok_and(|read| read == wanted)).ok_or_else(|| {
        SetupError::file(path, format!("cannot be edited; set {key}: {}", flow(new)))
    })
}

/// Adds an item to a list, unless it is there. As everywhere, a single word counts as a list of one.
pub fn push(list: &mut Value, item: Value) {
    let mut items = match list.take() {
        Value::Array(items) => items,
        Value::Null => vec![],
        word => vec![word],
    };
    if !items.contains(&item) {
        items.push(item);
    }
    *list = items.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_and_layout_stay_where_they_can() {
        let pushed = |text| edited("f".as_ref(), text, "a", |list| push(list, "new".into()));
        for (text, expected) in [
            (
                "a:\n    - x # mine\n\n# next\nb: 1",
                "a:\n    - x # mine\n    - \"new\"\n\n# next\nb: 1\n",
            ),
            ("a:\r\n- x\r\n", "a:\n- x\n- \"new\"\n"),
            ("a: x\nb: 1\n", "a:\n  - \"x\"\n  - \"new\"\nb: 1\n"),
            ("b: 1\n", "b: 1\na:\n  - \"new\"\n"),
            ("a: [new] # as it is", "a: [new] # as it is"),
        ] {
            assert_eq!(pushed(text).unwrap(), expected);
        }
        assert!(pushed("{a: x}").unwrap_err().to_string().ends_with(r#"set a: ["x", "new"]"#));
        let moved =
            edited("f".as_ref(), "a: [{id: db, host: db}]", "a", |a| a[0]["host"] = "h".into());
        assert_eq!(moved.unwrap(), "a: [{id: db, host: h}]");
        let text = "a:\n  - id: x # first\n    on: [z]\n  - id: z\n    on: [x, z] # both\n";
        let after = |change: fn(&mut Value)| edited("f".as_ref(), text, "a", change).unwrap();
        assert_eq!(
            after(|a| _ = a.as_array_mut().unwrap().pop()),
            "a:\n  - id: x # first\n    on: [z]\n"
        );
        assert_eq!(
            after(|a| a[1]["on"] = ["x"].as_slice().into()),
            text.replace("[x, z]", "[\"x\"]")
        );
    }
}
