//! The messages with which a server logs a cancelled wait for a standby, in each of its languages. They have no
//! SQLSTATE of their own, so they are recognised by their text.

use std::path::Path;

use memchr::memmem;
use quorate_pgclient::session;

/// From `syncrep.c`.
const ENGLISH: [&str; 2] = [
    "canceling wait for synchronous replication due to user request",
    "canceling the wait for synchronous replication and terminating connection due to administrator command",
];

#[derive(Debug, Default)]
pub(crate) struct CancelMessages {
    translated: Vec<Vec<u8>>,
}

impl CancelMessages {
    /// Reads the server's message catalogs below `locale_dir`. A message is logged in the encoding of its
    /// session's database, so each is also looked for in `encodings`.
    pub(crate) fn read(locale_dir: &Path, major: u32, encodings: &[String]) -> Self {
        let languages = std::fs::read_dir(locale_dir).into_iter().flatten().flatten();
        let name = format!("LC_MESSAGES/postgres-{major}.mo");
        let mut translated = vec![];
        for catalog in languages.filter_map(|entry| std::fs::read(entry.path().join(&name)).ok()) {
            for text in ENGLISH.iter().filter_map(|message| translation(&catalog, message)) {
                let recoded = encodings.iter().filter_map(|name| session::encoding(name));
                translated.extend(recoded.map(|encoding| encoding.encode(text).0.into_owned()));
                translated.push(text.into());
            }
        }
        translated.sort();
        translated.dedup();
        Self { translated }
    }

    pub(crate) fn count(&self, log: &[u8]) -> usize {
        let english = ENGLISH.iter().map(|message| message.as_bytes());
        let all = english.chain(self.translated.iter().map(Vec::as_slice));
        all.map(|message| memmem::find_iter(log, message).count()).sum()
    }
}

/// Looks a message up in a catalog (GNU gettext manual, "The Format of GNU MO Files").
fn translation<'a>(catalog: &'a [u8], message: &str) -> Option<&'a str> {
    let number = |at: usize| {
        let bytes = catalog.get(at..)?.first_chunk()?;
        usize::try_from(u32::from_ne_bytes(*bytes)).ok()
    };
    let text = |table: usize, index: usize| {
        let entry = table + 8 * index;
        catalog.get(number(entry + 4)?..)?.get(..number(entry)?)
    };
    let (count, originals, translations) = (number(8)?, number(12)?, number(16)?);
    let mut originals = (0..count).map_while(|index| text(originals, index));
    let index = originals.position(|original| original == message.as_bytes())?;
    str::from_utf8(text(translations, index)?).ok().filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_found_in_each_language_and_encoding() {
        let (original, russian) =
            (ENGLISH[0], "отмена ожидания синхронной репликации по запросу пользователя");
        // The header, one entry in each table, and the two texts.
        let numbers =
            [0x9504_12de, 0, 1, 20, 28, original.len(), 36, russian.len(), 36 + original.len()];
        let mut catalog = Vec::from_iter(
            numbers.into_iter().flat_map(|n| u32::try_from(n).unwrap().to_ne_bytes()),
        );
        catalog.extend([original, russian].concat().bytes());
        let locales = tempfile::tempdir().unwrap();
        for (language, catalog) in [("ru", &catalog[..]), ("damaged", &catalog[..30])] {
            let directory = locales.path().join(language).join("LC_MESSAGES");
            std::fs::create_dir_all(&directory).unwrap();
            std::fs::write(directory.join("postgres-15.mo"), catalog).unwrap();
        }
        let messages = CancelMessages::read(locales.path(), 15, &["UTF8".into(), "WIN1251".into()]);
        let recoded = encoding_rs::WINDOWS_1251.encode(russian).0;
        let logs = [original.as_bytes(), russian.as_bytes(), &recoded, b"WARNING:  another one"];
        assert_eq!(logs.map(|log| messages.count(log)), [1, 1, 1, 0]);
    }
}
