//! The part of the Redis protocol that a Sentinel needs: short commands in, replies out.

use std::io;

use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

/// Longer commands close the connection.
const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Status(&'static str),
    Error(String),
    Number(usize),
    Text(String),
    Null,
    List(Vec<Reply>),
    Map(Vec<(&'static str, Reply)>),
    /// A message to a subscriber.
    Push(Vec<Reply>),
}

pub(super) fn text(value: impl ToString) -> Reply {
    Reply::Text(value.to_string())
}

impl Reply {
    pub(super) fn encode(&self, resp3: bool) -> String {
        let all = |kind: char, items: &[Reply]| {
            format!(
                "{kind}{}\r\n{}",
                items.len(),
                items.iter().map(|item| item.encode(resp3)).collect::<String>()
            )
        };
        match self {
            Self::Status(status) => format!("+{status}\r\n"),
            Self::Error(error) => format!("-{}\r\n", error.replace(['\r', '\n'], " ")),
            Self::Number(number) => format!(":{number}\r\n"),
            Self::Text(text) => format!("${}\r\n{text}\r\n", text.len()),
            Self::Null => if resp3 { "_\r\n" } else { "*-1\r\n" }.into(),
            Self::Push(items) if resp3 => all('>', items),
            Self::List(items) | Self::Push(items) => all('*', items),
            Self::Map(pairs) => {
                let head = if resp3 {
                    format!("%{}", pairs.len())
                } else {
                    format!("*{}", pairs.len() * 2)
                };
                let pair =
                    |(key, value): &(&str, Reply)| text(key).encode(resp3) + &value.encode(resp3);
                format!("{head}\r\n{}", pairs.iter().map(pair).collect::<String>())
            }
        }
    }
}

fn invalid() -> io::Error {
    io::ErrorKind::InvalidData.into()
}

async fn line(from: &mut (impl AsyncBufRead + Unpin)) -> io::Result<String> {
    let mut line = String::new();
    from.take(WORD_BYTES_MAX as u64).read_line(&mut line).await?;
    line.strip_suffix('\n').map(|line| line.trim_end().to_owned()).ok_or_else(invalid)
}

fn length(line: &str, kind: char, most: usize) -> io::Result<usize> {
    line.strip_prefix(kind).and_then(|n| n.parse().ok()).filter(|n| *n <= most).ok_or_else(invalid)
}

/// Reads one command: an array of strings, or a line of words as a health check sends it.
pub(super) async fn read(from: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<String>> {
    let first = line(from).await?;
    if !first.starts_with('*') {
        return Ok(first.split_whitespace().take(WORDS_MAX).map(str::to_owned).collect());
    }
    let mut words = vec![];
    for _ in 0..length(&first, '*', WORDS_MAX)? {
        let length = length(&line(from).await?, '$', WORD_BYTES_MAX)?;
        let mut word = vec![0; length + 2];
        from.read_exact(&mut word).await?;
        words.push(String::from_utf8_lossy(&word[..length]).into_owned());
    }
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn oversized_and_broken_commands_are_refused() {
        let read = async |text: &str| read(&mut text.as_bytes()).await.ok();
        assert_eq!(read("*2\r\n$4\r\nAUTH\r\n$3\r\na\r\n\r\n").await.unwrap(), ["AUTH", "a\r\n"]);
        assert_eq!(read("SENTINEL masters\r\n").await.unwrap(), ["SENTINEL", "masters"]);
        for wrong in [
            "",
            "*33\r\n",
            "*1\r\n$999999999\r\n",
            "*1\r\n$-1\r\n",
            "*1\r\n$4\r\nPI",
            &"x".repeat(5000),
        ] {
            assert_eq!(read(wrong).await, None, "{wrong:.20}");
        }
    }
}
