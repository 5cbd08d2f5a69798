//! Redacts secrets from connection strings, commands and server messages. A secret is recognized by
//! its name or by its position in a URL; one that follows `-p`, or stands alone, is not.

/// The replacement for a secret.
const HIDDEN: &str = "***";

/// The text without the values of `password=…`, `AWS_SECRET_ACCESS_KEY=…`, `--token …` and their
/// like, and without the password of any URL.
pub fn without_secrets(text: &str) -> String {
    let of_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(of_name) {
        let length = rest[at..].find(|c| !of_name(c)).unwrap_or(rest.len() - at);
        let (before, after) = rest.split_at(at + length);
        out.push_str(before);
        rest = after;
        let name = &before[at..];
        let literal = after.trim_start().trim_start_matches(['E', 'e', 'U', 'u', '&']);
        let (between, value) = match after.trim_start().strip_prefix('=') {
            Some(value) => ('=', value.trim_start()),
            None if name.starts_with("--") && after.starts_with(' ') => (' ', after.trim_start()),
            // A quote right after the word may end a string, as in `SELECT 'password'`.
            None if name.eq_ignore_ascii_case("password")
                && (literal.starts_with('\'') || dollar_quote(literal).is_some())
                && (after.starts_with(char::is_whitespace) || before[..at].ends_with(' ')) =>
            {
                (' ', literal)
            }
            None => continue,
        };
        if is_secret(name, value) && !(between == ' ' && value.starts_with('-')) {
            out.push(between);
            out.push_str(HIDDEN);
            rest = after_value(value);
        }
    }
    out.push_str(rest);
    let mut parts = out.split("://");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, url| text + "://" + &without_login(url))
}

fn is_secret(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let ends = |ends: &[&str]| ends.iter().any(|end| name.ends_with(end));
    // The path of a key or password file is not secret, and is needed to debug a login.
    let is_place = value.starts_with('/') && ends(&["key", "file", "path"]);
    let has = ["password", "passwd", "passphrase", "secret", "token"];
    let is_named = has.iter().any(|word| name.contains(word)) || ends(&["key", "pass", "sig"]);
    is_named && !is_place && value.split(' ').next() != Some("''")
}

/// The `$tag$` that `text` starts with.
fn dollar_quote(text: &str) -> Option<&str> {
    let (tag, _) = text.strip_prefix('$')?.split_once('$')?;
    tag.chars().all(|c| c.is_alphanumeric() || c == '_').then(|| &text[..tag.len() + 2])
}

/// The rest of `text` after the value that it starts with.
fn after_value(text: &str) -> &str {
    if let Some(quote) = dollar_quote(text) {
        return text[quote.len()..].split_once(quote).map_or("", |(_, rest)| rest);
    }
    // JSON, CSV and SQL escape the quotes of a command that they contain.
    for quote in ["\\\"", "\"\"", "''"] {
        if let Some(value) = text.strip_prefix(quote) {
            let end = value.match_indices(quote).find(|(at, _)| !value[..*at].ends_with('\\'));
            return end.map_or("", |(at, _)| &value[at + quote.len()..]);
        }
    }
    let quote = text.chars().next().filter(|c| ['\'', '"'].contains(c));
    let text = &text[usize::from(quote.is_some())..];
    let mut escaped = false;
    let end = text.find(|c: char| {
        let is_last = !escaped && quote.map_or(c.is_whitespace() || c == '&', |quote| c == quote);
        escaped = !escaped && c == '\\';
        is_last
    });
    let rest = end.map_or("", |end| &text[end + usize::from(quote.is_some())..]);
    // In SQL, a doubled quote continues the value.
    if quote == Some('\'') && rest.starts_with('\'') { "" } else { rest }
}

/// Redacts the password in the part of a URL after `://`: `user:password@host/…`.
fn without_login(url: &str) -> String {
    let whose = url.split(|c: char| c == '/' || c.is_whitespace()).next().unwrap_or_default();
    let login = whose.rfind('@').and_then(|at| Some((whose[..at].split_once(':')?.0, &url[at..])));
    login.map_or_else(|| url.to_owned(), |(user, place)| format!("{user}:{HIDDEN}{place}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_not_shown() {
        for (text, shown) in [
            ("host=a password=x1 port=5", "host=a password=*** port=5"),
            ("password = 'it\\'s x' host=a", "password=*** host=a"),
            ("host=a sslpassword=x", "host=a sslpassword=***"),
            ("password='never ends", "password=***"),
            ("postgres://u:x:y@h:5/d?password=z&a=b", "postgres://u:***@h:5/d?password=***&a=b"),
            (r#","was: TOKEN=""a b"" wal-g",,"#, r#","was: TOKEN=*** wal-g",,"#),
            (r#""was: TOKEN=\"a\\\" b\" wal-g""#, r#""was: TOKEN=*** wal-g""#),
            ("CONNECTION 'password=''a b'' port=5'", "CONNECTION 'password=*** port=5'"),
            ("ALTER ROLE a PASSWORD 'it''s'", "ALTER ROLE a PASSWORD ***"),
            (r"PASSWORD  E'a\\ b' LOGIN", "PASSWORD *** LOGIN"),
            ("a PASSWORD\n\t'x', b PASSWORD'y'", "a PASSWORD ***, b PASSWORD ***"),
            ("PASSWORD $a$x $$ y$a$ LOGIN PASSWORD U&'z'", "PASSWORD *** LOGIN PASSWORD ***"),
            ("PGPASSWORD=/x psql", "PGPASSWORD=*** psql"),
            ("AWS_SECRET_ACCESS_KEY=\"a b\" wal-g %p", "AWS_SECRET_ACCESS_KEY=*** wal-g %p"),
            ("x --repo1-cipher-pass=é --token t %p", "x --repo1-cipher-pass=*** --token *** %p"),
            ("cp file://a ftp://u:x@h/%f?sig=y", "cp file://a ftp://u:***@h/%f?sig=***"),
        ] {
            assert_eq!(without_secrets(text), shown);
        }
    }

    #[test]
    fn text_that_is_not_a_secret_is_kept() {
        for text in [
            "user=password password='' passfile=/p sslkey=/etc/a.key keepalives=1",
            "FATAL:  password authentication failed for user \"é\"",
            "postgres://u@h:5/d s3://bucket:1 to a@b",
            "psql --no-password -c x",
            "",
        ] {
            assert_eq!(without_secrets(text), text);
        }
    }
}
