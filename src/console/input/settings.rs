//! The commands that change PostgreSQL's settings.

use quorate_model::maintenance::{Changes, parse_changes};

pub(super) fn parse(text: &str, resets: bool) -> Result<Changes, String> {
    let words = shell_words::split(text).map_err(|error| error.to_string())?;
    if words.is_empty() || words.iter().any(|word| word.contains('=') == resets) {
        let form =
            if resets { "names, such as work_mem" } else { "NAME=VALUE, such as work_mem=32MB" };
        return Err(format!("expected {form}"));
    }
    parse_changes(&words)
}

pub(super) fn with_reason(argument: &str, resets: bool) -> Result<(Changes, &str), String> {
    let mut splits = argument
        .match_indices(" -- ")
        .map(|(at, dashes)| (&argument[..at], &argument[at + dashes.len()..]));
    // Dashes in a quoted value are part of it.
    let (settings, reason) =
        splits.find(|(before, _)| shell_words::split(before).is_ok()).unwrap_or((argument, ""));
    match parse(settings, resets) {
        Ok(changes) if !reason.trim().is_empty() => Ok((changes, reason.trim())),
        Ok(_) => Err("add -- and a reason".into()),
        Err(why) => Err(format!("{why}, then -- and a reason")),
    }
}
