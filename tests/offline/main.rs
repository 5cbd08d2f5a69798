//! The tests that need the program or the source tree, and no server. They share one binary, which is
//! linked once.

#![allow(clippy::too_many_lines, reason = "a scenario or a sample reads best in one piece")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a failed expectation is a failed test"
)]

mod commands;
mod corpus;
mod formats;
mod lease_scripts;
mod tidy;
