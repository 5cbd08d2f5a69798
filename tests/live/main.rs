//! Tests with real PostgreSQL, processes and signals. They wait for conditions with deadlines
//! instead of sleeping. Correctness is asserted; timings are only reported. Each module tests one topic,
//! except `harness`, which has what they share.

#![allow(clippy::too_many_lines, reason = "a scenario or a sample reads best in one piece")]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a failed expectation is a failed test"
)]

mod adopt;
mod api;
mod archive;
mod async_commits;
mod at_size;
mod attach;
mod backups;
mod bad_input;
mod busy;
mod cancelled_commits;
mod certificates;
mod cluster_settings;
mod clusters;
mod conformance;
mod connections;
mod console;
mod consumers;
mod costs;
mod data;
mod drills;
mod duplicate_hosts;
mod encryption;
mod evidence;
mod failback;
mod failover;
mod fencing;
mod findings;
mod harness;
mod host_settings;
mod idle;
mod init;
mod ipv6;
mod keys;
mod layouts;
mod leaders;
mod links;
mod major_upgrade;
mod membership;
mod metrics;
mod notifications;
mod on_call;
mod pauses;
mod plane;
mod power;
mod probes;
mod programs;
mod rebuilding;
mod receivers;
mod redis;
mod redis_fence;
mod regions;
mod rejected_checks;
mod release;
mod reload;
mod resilience;
mod revisions;
mod rolling;
mod routers;
mod routes;
mod runbooks;
mod schedules;
mod search_path;
mod serving;
mod settings;
mod setups;
mod slots;
mod sources;
mod statements;
mod stops;
mod store;
mod supervised;
mod takeover;
mod traffic;
mod unlogged;
mod unlogged_transfer;
mod upgrade;
mod walk;
mod warming;
mod without_postgres;
