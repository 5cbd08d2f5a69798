//! The durable store of the voter's record. *Saved* means known to be durable: a process starting
//! now would read that record, or the newer one of a write that is late.
//! No message is sent and no action taken that depends on anything newer.
//!
//! If the disk is full or frozen, the write is retried, and the agent has no vote until it succeeds. If the
//! disk fails, the process exits.
//!
//! The plane switches over a primary whose store is full, unless a crash during the switchover could
//! lose commits, or the new primary would need this node as a synchronous standby.

use std::path::PathBuf;

use quorate_config::AgentConfig;
use quorate_lease::VoterRecord;
use quorate_model::{Incarnation, Member, NodeId};
use quorate_os as os;
use quorate_os::FolderId;
use quorate_store::{Batch, Sqlite, Store, StoreError};

use super::StartError;
use super::store_writer::Writer;

const RECORD: &str = "voter";
const FILE: &str = "agent.sqlite";
/// With fewer free bytes than this the agent does not vote, because the next record may not fit.
const RESERVE: u64 = 128 << 10;

/// What a write has made durable.
#[derive(Debug)]
enum Written {
    NewFile,
    Record(Box<VoterRecord>),
}

/// The voter's saved record, and any newer one that is not saved yet.
#[derive(Debug)]
pub(crate) struct Record {
    state_dir: PathBuf,
    store: Writer<Sqlite, Result<Written, StoreError>>,
    /// The identity of the open file. A deleted or replaced file still accepts writes, but a later
    /// process would not see them.
    file: Option<FolderId>,
    /// The identity of SQLite's `-wal` file, without which the main file is out of date.
    log: Option<FolderId>,
    saved: VoterRecord,
    newer: Option<VoterRecord>,
    /// The whole store was written to a new file since this process started.
    whole: bool,
    /// Free disk space is below `RESERVE`.
    scant: bool,
    trouble: String,
}

impl Record {
    /// Opens or creates the store, and rewrites it to a new file, because an earlier process's
    /// failed writes may exist only in the page cache. If the rewrite fails, the agent has no vote.
    ///
    /// # Errors
    /// If the store cannot be read, or belongs to another node.
    pub(crate) fn open(config: &AgentConfig) -> Result<Self, StartError> {
        let path = config.state_dir.join(FILE);
        let mut store = Sqlite::open_alone(&path)?;
        let saved = load(&mut store, config)?;
        let mut record = Self {
            state_dir: config.state_dir.clone(),
            store: Writer::start(store)
                .map_err(|e| super::other("cannot start the agent's threads", e))?,
            file: FolderId::of(&path).ok(),
            log: None,
            saved,
            newer: None,
            whole: false,
            scant: false,
            trouble: String::new(),
        };
        record.beat()?;
        Ok(record)
    }

    /// The last record that is known to be durable.
    pub(crate) fn saved(&self) -> &VoterRecord {
        &self.saved
    }

    /// Whether the record is durable and further writes are expected to succeed, so the agent may
    /// vote.
    pub(crate) fn is_saved(&self) -> bool {
        self.whole && self.newer.is_none() && self.trouble.is_empty() && !self.scant
    }

    /// Makes a record durable. If the disk is full, the record is kept for a retry.
    ///
    /// # Errors
    /// [`StoreError`] if the disk failed. The process must then exit.
    pub(crate) fn keep(&mut self, record: VoterRecord) -> Result<(), StoreError> {
        self.newer = Some(record);
        self.try_again()
    }

    /// Starts over as a new incarnation, and forgets the old one's grants. Changes nothing if no
    /// random bytes are available.
    ///
    /// # Errors
    /// [`StoreError`] if the disk failed. The process must then exit.
    pub(crate) fn renounce(&mut self, node: &NodeId) -> Result<VoterRecord, StoreError> {
        match new_incarnation(node) {
            Ok(fresh) => {
                self.keep(fresh.clone())?;
                Ok(fresh)
            }
            Err(error) => {
                tracing::error!("cannot get random bytes: {error}");
                Ok(self.newer.clone().unwrap_or_else(|| self.saved.clone()))
            }
        }
    }

    /// Checks free disk space and the store's files, and retries a failed write.
    ///
    /// # Errors
    /// [`StoreError`] if the disk failed. The process must then exit.
    pub(crate) fn beat(&mut self) -> Result<(), StoreError> {
        let (free, total) = os::disk(&self.state_dir);
        self.scant = total > 0 && free < RESERVE;
        self.check_store_file()?;
        if self.whole && self.newer.is_none() && self.trouble.is_empty() {
            return Ok(());
        }
        self.try_again()
    }

    /// Detects a deleted or replaced store, and has it rewritten from memory. But if this process
    /// is not a voter and the file now there has another identity, this process started without the
    /// real store, and it must exit.
    fn check_store_file(&mut self) -> Result<(), StoreError> {
        let found = FolderId::of(&self.state_dir.join(FILE)).ok();
        let log = self.found_log();
        if found.is_some() && found == self.file && (self.log.is_none() || log == self.log) {
            self.log = log;
            return Ok(());
        }
        let counts = self.saved.voters.as_ref().is_some_and(|set| set.contains(&self.saved.me));
        let strange = found.is_some() && found != self.file && (log.is_none() || log != self.log);
        if let Some(whose) = (strange && !counts).then(|| self.another()).flatten() {
            let place = self.state_dir.join(FILE).display().to_string();
            return Err(StoreError::Returned { place, whose: whose.node.to_string() });
        }
        if self.whole {
            tracing::error!(
                "the store in {} was deleted or replaced while the agent was running: rewriting it",
                self.state_dir.display()
            );
        }
        self.whole = false;
        Ok(())
    }

    /// The identity in the store on disk, if it differs from this process's.
    fn another(&self) -> Option<Member> {
        let text = Sqlite::document_of(&self.state_dir.join(FILE), RECORD)?;
        let record: VoterRecord = serde_json::from_str(&text).ok()?;
        (record.me != self.saved.me).then_some(record.me)
    }

    fn found_log(&self) -> Option<FolderId> {
        FolderId::of(&self.state_dir.join(format!("{FILE}-wal"))).ok()
    }

    fn try_again(&mut self) -> Result<(), StoreError> {
        let result = self.save();
        match &result {
            Ok(true) => self.trouble.clear(),
            Ok(false) => self.trouble = "the volume completes no write".into(),
            Err(error) => {
                if self.trouble.is_empty() {
                    tracing::error!("{error}");
                }
                self.trouble = error.to_string();
            }
        }
        // Nothing depends on this disk before the first rewrite, so the agent continues without a
        // vote.
        result
            .map(drop)
            .or_else(|error| if error.is_broken() && self.whole { Err(error) } else { Ok(()) })
    }

    /// Returns false while a write is late.
    fn save(&mut self) -> Result<bool, StoreError> {
        loop {
            let (is_whole, record) =
                (self.whole, self.newer.as_ref().unwrap_or(&self.saved).clone());
            let write = move |store: &mut Sqlite| match is_whole {
                true => keep(store, &record).map(|()| Written::Record(Box::new(record))),
                false => store.rewrite().map(|()| Written::NewFile),
            };
            match self.store.write(write).transpose()? {
                None => return Ok(false),
                Some(Written::NewFile) => {
                    self.log = None;
                    self.file = FolderId::of(&self.state_dir.join(FILE)).ok();
                    self.whole = true;
                }
                // A late write may have gone to a file that has since been replaced.
                Some(Written::Record(_)) if !self.whole => {}
                Some(Written::Record(record)) => {
                    if self.log.is_none() {
                        self.log = self.found_log();
                    }
                    self.saved = *record;
                    self.newer.take_if(|newer| *newer == self.saved);
                    if self.newer.is_none() {
                        return Ok(true);
                    }
                }
            }
        }
    }

    /// Why the agent has no vote, and how to fix that; empty if it has one.
    pub(crate) fn complaint(&self, holds: bool) -> String {
        if self.is_saved() {
            return String::new();
        }
        let (free, total) = os::disk(&self.state_dir);
        let why = if self.trouble.is_empty() { "not enough disk space" } else { &self.trouble };
        let move_it = if holds {
            ". This node is the primary: a switchover is automatic only if commits stay synchronous \
             without it; the audit log says what prevents one"
        } else {
            ""
        };
        format!(
            "no vote: lease grants cannot be saved in {} ({} KiB of {} KiB free): {why}. Free \
             some space or repair the disk; voting resumes automatically{move_it}",
            self.state_dir.display(),
            free >> 10,
            total >> 10,
        )
    }
}

fn load(store: &mut Sqlite, config: &AgentConfig) -> Result<VoterRecord, StartError> {
    if let Some(text) = store.document(RECORD)? {
        let record: VoterRecord = serde_json::from_str(&text).map_err(|e| {
            StartError::Other(format!(
                "the voter record in {} is unreadable: {e}",
                config.state_dir.display()
            ))
        })?;
        if record.me.node != config.node.node_id {
            let why = format!(
                "{} belongs to {}, but this node is {}",
                config.state_dir.display(),
                record.me.node,
                config.node.node_id
            );
            return Err(StartError::Other(why));
        }
        return Ok(record);
    }
    let record = new_incarnation(&config.node.node_id)
        .map_err(|e| StartError::Other(format!("cannot get random bytes: {e}")))?;
    keep(store, &record)?;
    Ok(record)
}

/// An empty record with a new, random incarnation.
fn new_incarnation(node: &NodeId) -> Result<VoterRecord, getrandom::Error> {
    let mut random = [0; 16];
    getrandom::fill(&mut random)?;
    let incarnation = Incarnation::new(hex::encode(random));
    Ok(VoterRecord::new(Member { node: node.clone(), incarnation }))
}

fn keep(store: &mut Sqlite, record: &VoterRecord) -> Result<(), StoreError> {
    // A voter record serialises without failing: strings, numbers and lists.
    let text = serde_json::to_string(record).unwrap_or_default();
    store.append(&Batch { documents: &[(RECORD, text)], ..Batch::default() }).map(|_| ())
}
