//! The messages of warming. A list of hot ranges goes from agent to agent, and never to the plane.

use std::time::Duration;

use super::Client;
use crate::model::warming::HotRanges;

/// From the plane: a `WarmingRequest`, or `null` to stop.
pub(crate) const REQUEST: &str = "warming";
/// A call to the primary's agent. The request is empty.
pub(crate) const HOT_RANGES: &str = "hot-ranges";
/// How long a primary may take for its list.
pub(crate) const LISTING_MAX: Duration = Duration::from_secs(30);

impl Client {
    pub(crate) async fn hot_ranges(&self) -> Result<HotRanges, String> {
        match self.send(HOT_RANGES, &(), LISTING_MAX + Duration::from_secs(5)).await {
            Ok(listed) => listed,
            Err(error) => Err(error.to_string()),
        }
    }
}
