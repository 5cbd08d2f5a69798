//! An operator's request to rebuild this standby. It is a file, which the adapter finds at its next poll.

use std::path::Path;
use std::time::Duration;

use quorate_machine::Upstream;

use super::state::Rebuilds;
use crate::lifecycle::data_identity::DataState;
use crate::report::Report;
use crate::setup::Setup;

const FILE: &str = "rebuild-requested";
/// The plan's conditions held when the request was made, and may not hold later.
const VALID_FOR: Duration = Duration::from_secs(10);

/// Returns once the adapter has taken the request.
pub async fn make(state_dir: &Path) -> Result<(), String> {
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

impl Rebuilds {
    /// Takes a request, unless the node has diverged WAL, which its ordinary rejoin saves first.
    pub(crate) fn take_request(
        &mut self,
        setup: &Setup,
        report: &Report,
        data: &DataState,
        upstream: &Upstream,
    ) -> bool {
        let path = setup.state_dir.join(FILE);
        let age = || path.metadata().ok()?.modified().ok()?.elapsed().ok();
        let is_taken = age().is_some_and(|age| age < VALID_FOR)
            && upstream
                .history
                .as_ref()
                .is_some_and(|history| !data.compared_with(report, history).has_diverged())
            && std::fs::remove_file(&path).is_ok();
        if is_taken {
            self.needs_copy = true;
            self.reset_backoff();
        }
        is_taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fresh_request_is_taken_and_never_over_diverged_wal_or_without_a_primary() {
        let root = tempfile::tempdir().unwrap();
        let setup = Setup::sample(root.path(), 15);
        let data = DataState::new(tokio::sync::watch::channel(Default::default()).1);
        for (age, has_diverged, is_promoted, is_taken) in [
            (1, false, true, true),
            (11, false, true, false),
            (1, true, true, false),
            (1, false, false, false),
        ] {
            let path = setup.state_dir.join(FILE);
            let made = std::time::SystemTime::now() - Duration::from_secs(age);
            std::fs::File::create(&path).unwrap().set_modified(made).unwrap();
            let mut report = Report::default();
            report.resource.data.rogue = has_diverged;
            let history = is_promoted.then(Default::default);
            let upstream = Upstream {
                node: "b".into(),
                epoch: quorate_model::Epoch(2),
                history,
                system: None,
            };
            let mut rebuilds = Rebuilds::default();
            assert_eq!(rebuilds.take_request(&setup, &report, &data, &upstream), is_taken);
            assert_eq!((rebuilds.needs_copy, path.exists()), (is_taken, !is_taken));
        }
    }
}
