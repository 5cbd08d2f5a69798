//! Lowers `max_connections` and its kin during a promotion.
//!
//! A hot standby needs at least the values that the WAL records for its primary, and only a new primary
//! records lower ones. So the successor restarts as a standby without `hot_standby`, and is promoted by a
//! signal, because it answers no query until then. That setting has no effect on a primary.

use std::path::Path;
use std::time::Duration;

use quorate_fencing::guard::Guard;
use quorate_model::{Epoch, Span, Timestamp};
use quorate_os as os;
use quorate_pgclient::sql;
use quorate_pgdata::{control, wal};
use rustix::process::Signal;

use super::start::{Queries, not_started};
use super::stop;
use crate::connection::Connection;
use crate::parts::ServerProcess;
use crate::{Done, Driver, Failed, PROMOTE_MAX, Setup, failed};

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
fn is_guarded(state_dir: &Path) -> bool {
    let armed = Guard::adopt_within(state_dir, Span::secs(1)).ok().and_then(|(_, armed)| armed);
    armed.is_some_and(|armed| os::now() < armed.until)
}

impl ServerProcess {
    async fn pause_while_running(&mut self, setup: &Setup, until: Timestamp) -> Done {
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

impl Driver {
    /// Returns once the server is a primary with the lower values.
    pub(super) async fn restart_and_promote(&mut self, epoch: Epoch, lowered: &[&str]) -> Done {
        tracing::info!("restarting before the promotion, to lower {}", lowered.join(", "));
        let before = self.report.resource.clone();
        self.stop_gracefully().await?;
        self.downstream.slots.hold_consumers(&self.setup, &self.downstream.sync);
        let pid = self.launch(None, Queries::AfterPromotion { lowered }).await?;
        // The WAL is unchanged, and so is what the voters were told about it.
        self.report.resource.position = before.position;
        self.report.resource.doubt = before.doubt;
        self.report.resource.excluded = before.excluded;
        let data_dir = self.setup.config.data_dir.clone();
        let until = os::now() + PROMOTE_MAX;
        // From then on it has chosen its timeline, which a placeholder would mislead.
        let recovers =
            |lock: String| lock.lines().nth(7).is_some_and(|status| status.trim() == "standby");
        while !os::read_text(data_dir.join("postmaster.pid")).is_ok_and(recovers) {
            self.server.pause_while_running(&self.setup, until).await?;
        }
        self.stop_if_data_replaced().await?;
        stop::record_server(&self.setup)?;
        wal::place_timelines(&data_dir, wal::newest_timeline(&data_dir).unwrap_or(0), epoch.0)?;
        let state_dir = self.setup.state_dir.clone();
        if !tokio::task::spawn_blocking(move || is_guarded(&state_dir)).await? {
            return failed("the guard's deadline passed while the server restarted");
        }
        // As `pg_ctl promote` does. A later server removes the file when it starts.
        std::fs::write(data_dir.join("promote"), "")?;
        os::signal(pid, Signal::USR1);
        while self.connection.session().await.is_err() {
            self.server.pause_while_running(&self.setup, until).await?;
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
