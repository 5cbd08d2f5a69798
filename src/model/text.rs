//! Text that users wrote (reasons, notes, names), made safe to print.

use std::borrow::Cow;

/// The longest reason, note or runbook parameter, in characters.
pub const TEXT_MAX: usize = 1_000;

/// Whether a terminal would act on this character instead of showing it.
pub(crate) fn is_control(c: char) -> bool {
    // Line separators and bidirectional overrides can fake or reorder a line too.
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The text with each control character written as an escape, such as `\n` or `\u{1b}`.
pub fn visible(text: &str) -> Cow<'_, str> {
    // These have no width, so two different values would look the same.
    let is_hidden = |c| is_control(c) || matches!(c, '\u{200b}' | '\u{2060}' | '\u{feff}');
    if !text.contains(is_hidden) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_hidden(c) { shown.extend(c.escape_default()) } else { shown.push(c) }
    }
    Cow::Owned(shown)
}

/// At most `limit` characters of the text, and an ellipsis if it has more.
pub fn shortened(text: &str, limit: usize) -> String {
    text.char_indices()
        .nth(limit)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Whether the text has every word of a filter, in any case.
pub fn has_words(text: &str, filter: &str) -> bool {
    let text = std::cell::LazyCell::new(|| text.to_lowercase());
    filter.split_whitespace().all(|word| text.contains(&word.to_lowercase()))
}

/// `1 approval`, `2 approvals`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// UTF-8 as text, without a byte order mark. Invalid bytes are replaced.
pub fn decoded(bytes: &[u8]) -> std::borrow::Cow<'_, str> {
    encoding_rs::UTF_8.decode_with_bom_removal(bytes).0
}

#[cfg(test)]
mod tests {
    use super::visible;

    #[test]
    fn control_characters_are_shown_and_other_text_is_kept() {
        assert_eq!(visible("a\x1b[2J\nb\x07\u{202e}"), r"a\u{1b}[2J\nb\u{7}\u{202e}");
        assert_eq!(visible("Größe \"数据\" \\n"), "Größe \"数据\" \\n");
    }
}
