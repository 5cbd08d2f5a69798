//! Values as PostgreSQL's configuration files spell them, in any encoding.

/// Base code point for bytes that are not UTF-8, as in a path or comment in another encoding. Each
/// such byte maps to a private-use character at the end of Unicode and is restored on writing.
const RAW_BYTE_BASE: u32 = 0x0010_FF00;

/// Reads a value that follows its opening quote. Also returns what follows the closing quote; `None` if
/// there is none.
pub(crate) fn unquote(text: &str) -> (String, Option<String>) {
    let mut value = String::new();
    let mut rest = None;
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' if letters.peek().is_some_and(|c| c.is_digit(8)) => {
                let digits = (0..3).map_while(|_| letters.next_if(|c| c.is_digit(8))?.to_digit(8));
                let byte = digits.fold(0, |byte, digit| byte * 8 + digit) & 0xff;
                value.extend(char::from_u32(if byte < 0x80 { byte } else { RAW_BYTE_BASE + byte }));
            }
            '\\' => value.extend(letters.next().map(|escaped| match escaped {
                'b' => '\u{8}',
                'f' => '\u{c}',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                other => other,
            })),
            '\'' if letters.next_if_eq(&'\'').is_none() => {
                rest = Some(letters.by_ref().collect());
            }
            _ => value.push(letter),
        }
    }
    (text_of(&bytes_of(&value)), rest)
}

pub(crate) fn text_of(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(
            chunk.invalid().iter().filter_map(|b| char::from_u32(RAW_BYTE_BASE + u32::from(*b))),
        );
    }
    text
}

pub(crate) fn bytes_of(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for letter in text.chars() {
        match u32::from(letter).checked_sub(RAW_BYTE_BASE).and_then(|byte| u8::try_from(byte).ok())
        {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(letter.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

/// How many standbys a value of `synchronous_standby_names` makes each commit wait for.
pub(crate) fn standbys_waited_for(setting: &str) -> usize {
    let count =
        setting.split_once('(').filter(|(start, _)| !start.contains('"')).and_then(|(start, _)| {
            start.trim().trim_start_matches(char::is_alphabetic).trim().parse().ok()
        });
    count.unwrap_or(usize::from(!setting.trim().is_empty()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_form_of_a_synchronous_set_has_its_count() {
        let forms = ["", "*", "a, b", "ANY 2 (a, b)", " first 3(a,b,c)", "2 (a, b)", "\"2 (x\", b"];
        assert_eq!(forms.map(super::standbys_waited_for), [0, 1, 1, 2, 3, 2, 1]);
    }
}
