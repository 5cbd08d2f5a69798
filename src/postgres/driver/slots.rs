//! Keeps the replication slots.

use quorate_model::NodeId;
use quorate_model::readiness::Slot;

use super::Driver;
use crate::failure::Done;
use crate::replication::downstream::Downstream;
use crate::replication::slots::Slots;

impl Driver {
    /// Whether the cluster has a logical slot for which this server is not set up yet.
    pub(super) fn has_new_logical_slot(&self) -> bool {
        let Downstream { slots, peer_receivers, .. } = &self.downstream;
        !slots.carries
            && slots.should_carry(&self.setup, peer_receivers, self.upstream.following.as_ref())
    }

    /// The upstream with the physical slots that the whole cluster shares, if its agent has read them.
    fn upstreams_physical_slots(&self) -> Option<(NodeId, Vec<Slot>)> {
        let upstream = &self.upstream.following.as_ref()?.node;
        let slots = self.downstream.peer_receivers.borrow().get(upstream)?.physical.clone()?;
        Some((upstream.clone(), slots))
    }

    /// Whether the list of shared physical slots, or this standby's copies, are out of date.
    pub(super) fn has_physical_slot_to_copy(&self) -> bool {
        let Slots { shared, all, .. } = &self.downstream.slots;
        if self.report.resource.writable {
            return shared.as_ref().is_some_and(|shared| shared.lacks_original(all));
        }
        let both = shared.as_ref().zip(self.upstreams_physical_slots());
        both.is_some_and(|(shared, (node, theirs))| shared.differs_from((&node, &theirs), all))
    }

    /// The slots must have just been read.
    pub(super) async fn copy_physical_slots(&mut self) -> Done {
        let upstream = match self.upstreams_physical_slots() {
            _ if self.report.resource.writable => None,
            None => return Ok(()),
            upstream => upstream,
        };
        let Slots { shared: Some(shared), all, .. } = &mut self.downstream.slots else {
            return Ok(());
        };
        let upstream = upstream.as_ref().map(|(node, slots)| (node, &slots[..]));
        if shared.maintain(&self.setup, &mut self.connection, all, upstream).await? {
            self.list_slots(true).await?;
        }
        Ok(())
    }

    pub(super) async fn keep_slots(&mut self) -> Done {
        let upstream = self.upstream.following.clone();
        let needs_settings = self
            .downstream
            .slots
            .maintain(
                &self.setup,
                &mut self.connection,
                &mut self.report,
                &self.downstream.sync,
                &self.downstream.peer_receivers,
                upstream.as_ref(),
            )
            .await?;
        if needs_settings && (upstream.is_some() || self.report.resource.writable) {
            let mut moving = self.settings(upstream.as_ref());
            moving.retry =
                self.settings.managed.written().and_then(|own| own.retry.clone()).or(moving.retry);
            if self.settings.managed.written() != Some(&moving) {
                self.settings.managed.reload(&self.setup, &self.server, moving)?;
            }
        }
        Ok(())
    }

    pub(super) async fn list_slots(&mut self, is_due: bool) -> Done {
        let is_read = self.downstream.slots.list(&self.setup, &mut self.connection, is_due).await?;
        // The same interval restarts a subscription that fails.
        if is_read
            && self.report.resource.writable
            && !self
                .connection
                .session()
                .await?
                .query("SELECT FROM pg_subscription LIMIT 1", &[])
                .await?
                .is_empty()
        {
            self.settings.managed.raise_retry_interval(&self.setup, &self.server);
        }
        Ok(())
    }
}
