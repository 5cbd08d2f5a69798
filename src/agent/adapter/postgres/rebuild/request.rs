//! An operator's request to rebuild this standby. It is a file, which the adapter finds at its next poll.

use std::path::Path;
use std::time::Duration;

use crate::agent::adapter::postgres::Driver;
use crate::agent::machine::Upstream;

const FILE: &str = "rebuild-requested";
/// The plan's conditions held when the request was made, and may not hold later.
const VALID_FOR: Duration = Duration::from_secs(10);

/// Returns once the adapter has taken the request.
pub(in crate::agent) async fn make(state_dir: &Path) -> Result<(), String> {
    let path = state_dir.join(FILE);
    std::fs::write(&path, "")
        .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    let taken = async {
        while path.exists() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let _ = tokio::time::timeout(VALID_FOR, taken).await;
    match std::fs::remove_file(&path) {
        Ok(()) => {
            Err("the rebuild did not begin: the node follows no primary, or is busy recovering"
                .into())
        }
        Err(_) => Ok(()),
    }
}

impl Driver {
    /// Takes a request, unless the node has diverged WAL, which its ordinary rejoin saves first.
    pub(crate) fn take_rebuild_request(&mut self, upstream: &Upstream) -> bool {
        let path = self.setup.state_dir.join(FILE);
        let age = || path.metadata().ok()?.modified().ok()?.elapsed().ok();
        let is_taken = age().is_some_and(|age| age < VALID_FOR)
            && upstream.history.as_ref().is_some_and(|history| {
                !self.data.compared_with(&self.report, history).has_diverged()
            })
            && std::fs::remove_file(&path).is_ok();
        if is_taken {
            self.rebuilds.needs_copy = true;
            self.rebuilds.reset_backoff();
        }
        is_taken
    }
}
