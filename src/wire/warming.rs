//! The messages of warming. A list of hot ranges goes from agent to agent, and never to the plane.

use std::time::Duration;

use quorate_model::warming::{HotRanges, LISTING_MAX};

use crate::Client;

/// From the plane: a `WarmingRequest`, or `null` to stop.
pub const REQUEST: &str = "warming";
/// A call to the primary's agent. The request is empty.
pub const HOT_RANGES: &str = "hot-ranges";

impl Client {
    pub async fn hot_ranges(&self) -> Result<HotRanges, String> {
        match self.send(HOT_RANGES, &(), LISTING_MAX + Duration::from_secs(5)).await {
            Ok(listed) => listed,
            Err(error) => Err(error.to_string()),
        }
    }
}
