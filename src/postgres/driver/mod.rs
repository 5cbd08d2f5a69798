//! The driver, which has the whole state of the adapter and does its I/O.
//!
//! `run` is its loop. `steps` gives `roles` the steps with which it changes the server's role. The other files
//! have the methods that join several topics, and nothing outside this module uses them.

mod backlog;
mod clone;
mod identity;
mod last_wal;
mod lowering;
mod pace;
mod poll;
mod promotion;
mod readiness;
mod rebuild;
mod reconcile;
mod restore;
pub(crate) mod run;
mod slots;
mod standby;
mod start;
mod steps;
mod stop;
mod streaming;
mod unlogged;

use quorate_adapter::write_log::WriteLog;
use quorate_adapter::{Idle, Seen};
use quorate_machine::Restore;
use tokio::sync::watch;

use crate::archive::archiver::Archiving;
use crate::connection::Connection;
use crate::lifecycle::data_identity::DataState;
use crate::monitor::checks::HealthChecks;
use crate::monitor::progress::Progress;
use crate::process::ServerProcess;
use crate::rebuild::state::Rebuilds;
use crate::replication;
use crate::replication::downstream::Downstream;
use crate::replication::upstream_link::UpstreamLink;
use crate::report::Report;
use crate::settings::state::SettingsState;
use crate::setup::Setup;

pub(crate) struct Driver {
    setup: Setup,
    out: tokio::sync::mpsc::Sender<Seen>,
    connection: Connection,
    report: Report,
    idle: Idle,
    server: ServerProcess,
    upstream: UpstreamLink,
    downstream: Downstream,
    data: DataState,
    rebuilds: Rebuilds,
    settings: SettingsState,
    archiving: Archiving,
    checks: HealthChecks,
    backup: tokio::sync::watch::Receiver<Option<quorate_model::backup::BackupSettings>>,
    restore: watch::Receiver<Restore>,
    last_wal: watch::Receiver<quorate_adapter::last_wal::LastWal>,
    discards_unlogged: watch::Receiver<bool>,
}

/// What the adapter shares with the agent's main loop, which cannot wait for its reports.
#[derive(Clone, Default)]
pub(crate) struct Shared {
    pub(crate) progress: Progress,
    pub(crate) writes: WriteLog,
    pub(crate) copies: quorate_adapter::copy_rule::CopyRule,
    pub(crate) busy_peers: replication::busy_upstream::BusyPeers,
}
