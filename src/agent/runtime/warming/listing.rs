//! Answers a standby's request for this primary's hot ranges.

use std::sync::Arc;
use std::time::Instant;

use quorate_config::AgentConfig;
use quorate_model::warming::HotRanges;
use quorate_pgclient::hot_ranges;
use quorate_wire as wire;
use quorate_wire::proto::Envelope;
use quorate_wire::warming;
use tokio::sync::Mutex;

/// Listing takes at most one part in this many of the time, however many standbys ask.
const PAUSE_FACTOR: u32 = 20;

/// The last answer, and until when it is repeated.
static LAST: Mutex<Option<(Instant, Envelope)>> = Mutex::const_new(None);

/// The list is large, so it is read and encoded on another thread than the lease.
pub(in crate::runtime) async fn answer(config: Arc<AgentConfig>) -> Envelope {
    let seal = |listed: Result<HotRanges, String>| wire::seal(warming::HOT_RANGES, &listed);
    let mut last = LAST.lock().await;
    let began = Instant::now();
    if let Some((_, answer)) = last.as_ref().filter(|(until, _)| began < *until) {
        return answer.clone();
    }
    // A caller that gives up must not let the next one start a second listing.
    let work = move || {
        let answer = seal(list(&config));
        *last = Some((began + began.elapsed() * PAUSE_FACTOR, answer.clone()));
        answer
    };
    let answer = tokio::task::spawn_blocking(work).await;
    answer.unwrap_or_else(|_| seal(Err("the primary's agent is shutting down".into())))
}

fn list(config: &AgentConfig) -> Result<HotRanges, String> {
    let postgres = config.postgres.as_ref().ok_or("the primary has no PostgreSQL")?;
    let runtime = quorate_os::threads::local_runtime().map_err(|error| error.to_string())?;
    let listed = runtime.block_on(async {
        tokio::time::timeout(quorate_model::warming::LISTING_MAX, hot_ranges::list(postgres)).await
    });
    listed.map_err(|_| "the primary did not list its buffers in time")?
}
