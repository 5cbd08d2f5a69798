//! Remembers a failed page checksum, which PostgreSQL's statistics forget in a crash.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use quorate_model::WallTime;
use quorate_os as os;
use serde::{Deserialize, Serialize};

const FILE: &str = "corruption.json";

/// The vitals, a clone and an operator's request each change the file from their own thread.
static CHANGING: Mutex<()> = Mutex::new(());

/// A failed checksum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// `None` for a shared catalog.
    pub(super) database: Option<String>,
    pub(super) at: WallTime,
}

impl std::fmt::Display for Damage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let place = self.database.as_ref().map(|name| format!("database {name}"));
        let place = place.as_deref().unwrap_or("a shared catalog");
        write!(f, "a page checksum failed in {place} at {}", self.at.seconds())
    }
}

/// The contents of [`FILE`] in the state directory.
#[derive(Default, Serialize, Deserialize)]
struct Saved {
    damage: Option<Damage>,
    /// Failures up to this time no longer count.
    cleared: WallTime,
}

fn save(state_dir: &Path, saved: &Saved) -> std::io::Result<()> {
    os::write_durably(&state_dir.join(FILE), serde_json::to_vec(saved)?)
}

/// Notes the server's last failure, and describes the known damage.
pub fn known(state_dir: &Path, last: Option<Damage>) -> Option<String> {
    let _turn = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    let mut saved: Saved = match quorate_config::read_state(&state_dir.join(FILE)) {
        Ok(saved) => saved.unwrap_or_default(),
        // The file exists only where damage was once found.
        Err(problem) => {
            return Some(format!("its record of damaged pages is unreadable: {problem}"));
        }
    };
    if let Some(new) = last.filter(|last| saved.damage.is_none() && last.at > saved.cleared) {
        saved.damage = Some(new);
        if let Err(error) = save(state_dir, &saved) {
            tracing::error!("cannot write {FILE}: {error}");
        }
    }
    saved.damage.map(|damage| damage.to_string())
}

/// Forgets the damage that was found so far.
pub fn clear(state_dir: &Path) -> std::io::Result<()> {
    let _turn = CHANGING.lock().unwrap_or_else(PoisonError::into_inner);
    match state_dir.join(FILE).try_exists()? {
        true => save(state_dir, &Saved { damage: None, cleared: os::wall() }),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_outlasts_the_statistics_until_it_is_cleared() {
        let state = tempfile::tempdir().unwrap();
        let known = |at: Option<i64>| {
            known(state.path(), at.map(|at| Damage { database: None, at: WallTime(at) })).is_some()
        };
        assert_eq!([known(None), known(Some(1)), known(None)], [false, true, true]);
        clear(state.path()).unwrap();
        assert_eq!([known(Some(1)), known(Some(os::wall().0 + 1))], [false, true]);
        std::fs::write(state.path().join(FILE), "{").unwrap();
        assert!(known(None));
    }

    #[test]
    fn the_record_of_the_first_version_opens() {
        assert_eq!(
            known("../../tests/formats/0.13.0".as_ref(), None).unwrap(),
            "a page checksum failed in database shop at 2027-01-01 00:00:00Z"
        );
    }
}
