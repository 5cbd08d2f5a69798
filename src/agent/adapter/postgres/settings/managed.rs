//! The managed settings that were last written, and when they have to be written again.
//!
//! A standby that follows a new primary briefly runs without `wal_init_zero`, because the first
//! commit waits for that standby's new WAL segment.

use super::{Moving, RETRY_LATER};
use crate::model::{Span, Timestamp};

/// Time allowed for a reload to reach every process before it is repeated.
const RELOAD_MAX: Span = Span::millis(300);

#[derive(Debug, Default)]
pub(crate) struct Managed {
    written: Option<Moving>,
    written_at: Timestamp,
    /// New WAL segments are not zero-filled until this time.
    pub(crate) unfilled_until: Timestamp,
}

impl Managed {
    pub(crate) fn record(&mut self, written: Moving, now: Timestamp) {
        self.written = Some(written);
        self.written_at = now;
    }

    /// `None` until this process has written them.
    pub(crate) fn written(&self) -> Option<&Moving> {
        self.written.as_ref()
    }

    /// What someone else has changed, as (name, written, found).
    pub(super) fn changed(
        &self,
        found: &Moving,
        major: u32,
        now: Timestamp,
    ) -> Vec<(&'static str, String, String)> {
        let settled = self.written().filter(|_| now.since(self.written_at) >= RELOAD_MAX);
        let mut changed = settled.map(|written| written.differs(found)).unwrap_or_default();
        // Version 13 changes it only at a restart.
        changed.retain(|(name, ..)| major >= 14 || *name != "restore_command");
        changed
    }

    /// The settings with the long retry interval; `None` if they have it.
    pub(super) fn with_slow_retry(&self) -> Option<Moving> {
        let eager = self.written().filter(|own| own.retry.as_deref() != Some(RETRY_LATER))?;
        Some(Moving { retry: Some(RETRY_LATER.into()), ..eager.clone() })
    }

    /// The settings with new addresses of the upstream. A detached standby stays detached.
    pub(super) fn with_conninfo(&self, conninfo: String) -> Option<Moving> {
        let stale =
            self.written().filter(|own| !own.conninfo.is_empty() && own.conninfo != conninfo)?;
        Some(Moving { conninfo, ..stale.clone() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_written_again_only_when_they_differ() {
        let at = |ms| Timestamp(Span::millis(ms).0);
        let found = Moving { conninfo: "host=a".into(), restore: "cp".into(), ..Moving::default() };
        let mut managed = Managed::default();
        assert_eq!(managed.changed(&found, 15, at(900)), []);
        managed.record(Moving::default(), at(0));
        let changed = |(major, ms)| managed.changed(&found, major, at(ms)).len();
        assert_eq!([(15, 299), (15, 300), (13, 300)].map(changed), [0, 2, 1]);
        assert_eq!(managed.with_conninfo("host=b".into()), None, "it is detached");
        managed.record(found, at(0));
        assert_eq!(managed.with_conninfo("host=a".into()), None);
        assert_eq!(managed.with_conninfo("host=b".into()).unwrap().conninfo, "host=b");
        managed.record(managed.with_slow_retry().unwrap(), at(0));
        assert_eq!(managed.with_slow_retry(), None);
    }
}
