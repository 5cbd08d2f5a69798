//! One period of leadership. Every write to the clusters' data goes through it.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate_model::leader::LeaderToken;

use super::client::{self, Client, Reply};
use super::layout::{Layout, Progress};
use super::proto::{Comparison, Operation, Transaction};
use crate::StoreError;

const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The right to write, from an election until the lease expires or the leader steps down.
pub struct Term {
    pub(super) client: Client,
    pub(super) layout: Layout,
    pub(super) token: LeaderToken,
    lease: i64,
    /// Until when the lease is certain to last, or why the term has ended.
    until: Mutex<Result<Instant, String>>,
    /// What this plane has on its own disk.
    progress: Mutex<Progress>,
    health: Mutex<Health>,
}

/// What the leader's housekeeping last found out about etcd.
#[derive(Clone, Debug, Default)]
pub struct Health {
    /// Why etcd refuses writes, without which there is no failover.
    pub unwritable: Option<String>,
    /// Why its history cannot be compacted.
    pub uncompacted: Option<String>,
}

impl Term {
    /// `renewed` is when the lease's last renewal was sent.
    pub(super) fn new(
        client: &Client,
        token: LeaderToken,
        (lease, renewed): (i64, Instant),
        progress: Progress,
    ) -> Self {
        Self {
            client: client.clone(),
            layout: Layout::of(client),
            token,
            lease,
            until: Mutex::new(Ok(renewed + client.config().lease)),
            progress: Mutex::new(progress),
            health: Mutex::default(),
        }
    }

    /// This plane's name.
    pub fn name(&self) -> &str {
        &self.client.config().name
    }

    /// The token that agents check.
    pub fn token(&self) -> LeaderToken {
        self.token
    }

    fn until(&self) -> MutexGuard<'_, Result<Instant, String>> {
        self.until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this plane still leads, by its own clock. Safety does not depend on that clock.
    ///
    /// # Errors
    /// [`StoreError::NotLeader`], from then on.
    pub fn check(&self) -> Result<(), StoreError> {
        let until = self.until().clone();
        match until {
            Ok(until) if Instant::now() < until => Ok(()),
            Ok(_) => Err(self.end("its etcd lease was not renewed in time")),
            Err(why) => Err(StoreError::NotLeader { why }),
        }
    }

    /// Ends the term. The first reason stays.
    pub fn end(&self, why: impl ToString) -> StoreError {
        let mut until = self.until();
        let why = until.clone().err().unwrap_or_else(|| why.to_string());
        *until = Err(why.clone());
        StoreError::NotLeader { why }
    }

    /// Renews the lease. If that fails, the term goes on until the lease ends.
    ///
    /// # Errors
    /// [`StoreError::NotLeader`] if the term has ended.
    pub fn renew(&self) -> Result<(), StoreError> {
        self.check()?;
        let sent = Instant::now();
        match self.client.renew(self.lease) {
            Ok(true) => {
                self.until().iter_mut().for_each(|at| *at = sent + self.client.config().lease)
            }
            Ok(false) => return Err(self.end("its etcd lease expired")),
            Err(error)
                if sent + self.client.config().lease / 2 > self.until().clone().unwrap_or(sent) =>
            {
                return Err(self.end(error));
            }
            Err(_) => {}
        }
        Ok(())
    }

    /// Ends the term, and lets another plane take over without waiting for the lease.
    pub fn resign(&self) {
        self.end("it stepped down");
        // Otherwise the lease expires.
        let _ = self.client.revoke(self.lease);
    }

    /// Runs a transaction only if this plane is the leader and `when` holds; if `when` does not, the
    /// reply has the results of `otherwise`. It is repeated while its outcome is unknown, so it has to
    /// be idempotent. If the outcome stays unknown, the term ends, which keeps it from happening later.
    pub(super) fn write(
        &self,
        when: Option<Comparison>,
        then: Vec<Operation>,
        otherwise: Option<Operation>,
    ) -> Result<Reply, StoreError> {
        let revision = i64::try_from(self.token.revision).unwrap_or(i64::MAX);
        let transaction = Transaction {
            when: when
                .into_iter()
                .chain([client::created_at(self.layout.leader(), revision)])
                .collect(),
            then,
            otherwise: otherwise.into_iter().chain([client::get(self.layout.leader())]).collect(),
        };
        let began = Instant::now();
        let mut is_unknown = false;
        loop {
            self.check()?;
            match self.client.transact(transaction.clone()) {
                Ok(reply) => {
                    let leader = reply.found.last().and_then(|found| found.first());
                    let leads =
                        reply.succeeded || leader.is_some_and(|key| key.created == revision);
                    return if leads {
                        Ok(reply)
                    } else {
                        Err(self.end("etcd no longer has it as leader"))
                    };
                }
                Err(error @ StoreError::EtcdRefused { .. }) if !is_unknown => return Err(error),
                Err(error) if began.elapsed() > self.client.config().lease => {
                    return Err(self.end(error));
                }
                Err(_) => is_unknown = true,
            }
            std::thread::sleep(RETRY_AFTER);
        }
    }
}
