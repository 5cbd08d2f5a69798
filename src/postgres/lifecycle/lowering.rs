//! Lowers `max_connections` and its kin during a promotion.
//!
//! A hot standby needs at least the values that the WAL records for its primary, and only a new primary
//! records lower ones. So the successor restarts as a standby without `hot_standby`, and is promoted by a
//! signal, because it answers no query until then. That setting has no effect on a primary.

use std::path::Path;
use std::time::Duration;

use quorate_fencing::guard::Guard;
use quorate_model::{Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql;
use quorate_pgdata::control;

use super::start::not_started;
use crate::connection::Connection;
use crate::failure::{Done, Failed, failed};
use crate::process::ServerProcess;
use crate::setup::Setup;

/// The names that a running plan lowers, one a line, in its successor's state directory.
const FILE: &str = "lowering-requested";

pub fn request(state_dir: &Path, names: &[String]) -> Result<(), String> {
    std::fs::write(state_dir.join(FILE), names.join("\n"))
        .map_err(|error| format!("cannot write {FILE}: {error}"))
}

pub fn withdraw(state_dir: &Path) {
    let _ = std::fs::remove_file(state_dir.join(FILE));
}

/// A guard kills only once. If that was while no server ran, nothing would fence the new one.
pub(crate) fn is_guarded(state_dir: &Path) -> bool {
    let armed = Guard::adopt_within(state_dir, Span::secs(1)).ok().and_then(|(_, armed)| armed);
    armed.is_some_and(|armed| os::now() < armed.until)
}

impl ServerProcess {
    pub(crate) async fn pause_while_running(&mut self, setup: &Setup, until: Timestamp) -> Done {
        if tokio::time::timeout(Duration::from_millis(5), self.exited()).await.is_ok() {
            return not_started(self.last_words(setup).await);
        }
        if os::now() > until {
            return failed(format!(
                "the server was not promoted within {PROMOTE_MAX} of its restart"
            ));
        }
        Ok(())
    }
}

/// The requested settings that are lower in the files. A second promotion is an ordinary one.
pub(crate) async fn take(
    setup: &Setup,
    connection: &mut Connection,
) -> Result<Vec<&'static str>, Failed> {
    let Ok(names) = std::fs::read_to_string(setup.state_dir.join(FILE)) else {
        return Ok(vec![]);
    };
    withdraw(&setup.state_dir);
    let running = sql::numbers(connection.session().await?, &control::DEMANDED).await?;
    let mut lower = vec![];
    for (name, running) in control::DEMANDED.into_iter().zip(running) {
        if names.contains(name)
            && setup.users_value(name).await?.parse().is_ok_and(|own: u64| own < running)
        {
            lower.push(name);
        }
    }
    Ok(lower)
}

/// Time allowed for a promotion before it counts as failed.
pub(crate) const PROMOTE_MAX: Span = Span::secs(30);

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_fencing::guard;

    #[test]
    fn only_a_guard_that_has_yet_to_fire_allows_the_promotion() {
        use std::io::{BufRead as _, BufReader, Write as _};
        let state = tempfile::tempdir().unwrap();
        assert!(!is_guarded(state.path()));
        let listener = std::os::unix::net::UnixListener::bind(guard::socket(state.path())).unwrap();
        // A real guard would end this process together with its directory.
        std::thread::spawn(move || {
            for until in [0, os::now().0, (os::now() + Span::secs(600)).0] {
                let (mut stream, _) = listener.accept().unwrap();
                BufReader::new(&stream).read_line(&mut String::new()).unwrap();
                stream.write_all(format!("armed {until} -\n").as_bytes()).unwrap();
            }
        });
        assert_eq!([(); 3].map(|()| is_guarded(state.path())), [false, false, true]);
    }
}
