//! Starting the server: always as a standby, with the fixed settings on its command line.

use std::collections::BTreeMap;

use quorate_model::Lsn;
use quorate_model::message::{Kind, message};
use quorate_pgdata::conf::{fixed_arguments, users_value};
use quorate_pgdata::control::Control;
use quorate_pgdata::wal;

use crate::failure::{Failed, failed};
use crate::setup::Setup;

pub(crate) fn not_started<T>(log: String) -> Result<T, Failed> {
    failed(message!("the server did not start").because(log).of_kind(Kind::NotStarted))
}

/// From when a server answers queries.
pub(crate) enum Queries<'a> {
    AsStandby,
    /// Only such a server may have lower values than its WAL records.
    AfterPromotion {
        lowered: &'a [&'a str],
    },
}

impl Setup {
    /// The value of a setting in the user's configuration files.
    pub(crate) async fn users_value(&self, name: &str) -> Result<String, Failed> {
        Ok(users_value(&self.programs, &self.config, name).await?)
    }

    /// The fixed settings for any run of `postgres` on this data, with the owner's values wherever
    /// they count.
    pub(crate) async fn server_arguments(&self, control: &Control) -> Result<Vec<String>, Failed> {
        let mut values = BTreeMap::new();
        for setting in
            quorate_pgdata::settings::known(self.programs.major).filter(|s| s.asks_user())
        {
            let own = self.users_value(setting.name).await?;
            let value = match own.parse::<usize>() {
                Ok(own) if setting.name == "max_replication_slots" => {
                    (own + crate::replication::slots::needed(self.default_sync.len())).to_string()
                }
                _ => at_least(&own, control.demands(setting.name)),
            };
            values.insert(setting.name, value);
        }
        let value = |name: &str| Some(values.get(name).cloned().unwrap_or_default());
        Ok(fixed_arguments(&self.programs, &self.config, value))
    }
}

/// The user's value, or the minimum that the WAL requires if that is higher.
fn at_least(own: &str, demanded: Option<u64>) -> String {
    match (own.parse::<u64>(), demanded) {
        (Ok(own), Some(demanded)) => own.max(demanded).to_string(),
        (Err(_), Some(demanded)) => demanded.to_string(),
        (_, None) => own.to_owned(),
    }
}

/// Whether replay has reached the segment being received, and so all WAL that the upstream has.
/// Uses the process titles (`recovering FILE`, `streaming LSN`). Only the server sets them, since
/// no client can connect yet.
pub(crate) fn has_replayed_all(titles: &[(u32, String)], segment_bytes: u64) -> bool {
    let after = |word: &str| {
        titles.iter().find_map(|(_, title)| {
            let rest = title.split_once(word)?.1.trim_start();
            Some(rest.split_whitespace().next().unwrap_or_default().to_owned())
        })
    };
    let file = after("startup recovering ").or_else(|| after("startup waiting for "));
    let begins = file.and_then(|file| wal::begins(&file, segment_bytes));
    let received = after("walreceiver streaming ").and_then(|lsn| lsn.parse::<Lsn>().ok());
    let segment = |at: u64| at / segment_bytes.max(1);
    begins.zip(received).is_some_and(|(begins, Lsn(at))| segment(begins) == segment(at))
}

#[cfg(test)]
mod tests {
    use super::has_replayed_all;

    #[test]
    fn replayed_wal_is_compared_with_received_wal() {
        let titles = |startup: &str, receiver: &str| {
            [(7, format!("postgres: {startup} ")), (8, format!("postgres: {receiver}"))]
        };
        let all =
            |startup: &str, receiver: &str| has_replayed_all(&titles(startup, receiver), 16 << 20);
        let file = "startup recovering 000000020000000100000004";
        assert!(all(file, "walreceiver streaming 1/4001358"));
        assert!(all(
            "startup waiting for 000000020000000100000004",
            "walreceiver streaming 1/4FFFFFF"
        ));
        assert!(!all(file, "walreceiver streaming 1/5001358"));
        assert!(!all(file, "walreceiver streaming 0/4001358"));
        assert!(!all(file, "checkpointer"));
        assert!(!all("startup", "walreceiver streaming 1/4001358"));
    }
}
