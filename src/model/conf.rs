//! Values as PostgreSQL's configuration files spell them, in any encoding.

/// Reads a value that follows its opening quote. Its escapes may stand for any bytes. Also returns what follows
/// the closing quote; `None` if there is none.
pub fn unquote(text: &str) -> (Vec<u8>, Option<&str>) {
    let mut value = vec![];
    let mut bytes = text.bytes().peekable();
    let is_octal = |byte: &u8| (b'0'..b'8').contains(byte);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if bytes.peek().is_some_and(is_octal) => {
                let digits = (0..3).map_while(|_| bytes.next_if(is_octal));
                value.push(digits.fold(0, |byte: u8, digit| byte << 3 | (digit - b'0')));
            }
            b'\\' => value.extend(bytes.next().map(|escaped| match escaped {
                b'b' => 0x08,
                b'f' => 0x0c,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                other => other,
            })),
            b'\'' if bytes.next_if_eq(&b'\'').is_none() => {
                return (value, Some(&text[text.len() - bytes.len()..]));
            }
            _ => value.push(byte),
        }
    }
    (value, None)
}

/// How many standbys a value of `synchronous_standby_names` makes each commit wait for.
pub fn standbys_waited_for(setting: &str) -> usize {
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
