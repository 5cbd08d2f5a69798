//! Stops the server as gently as it allows.

use super::server::{FastShutdown, Server};
use crate::failure::Done;

/// Escalates from a fast shutdown to an immediate one, and then to SIGKILL. It succeeds only with the evidence
/// that no process is left.
pub(crate) async fn gracefully(server: &mut impl Server) -> Done {
    if !server.adopt() {
        return server.kill("found dead").await;
    }
    let Some(fast) = server.shut_down_fast().await else { return server.kill("kill").await };
    let mut how = "fast";
    if fast != FastShutdown::Complete {
        how = "immediate";
        server.shut_down_immediately().await;
    }
    let Some(gone) = server.prove_gone().await else { return server.kill(how).await };
    if fast == FastShutdown::WaitsForArchiver {
        how = "fast; its archiver was not waited for";
        server.note_unarchived_wal();
    }
    server.note_shutdown(how, gone);
    Ok(())
}
