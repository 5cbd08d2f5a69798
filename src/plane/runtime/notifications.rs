//! The main loop's part in notifications: it raises alerts, stores the channels' cursors and starts
//! tests.

use std::collections::BTreeMap;

use quorate_config::PlaneConfig;
use quorate_health::Budget;
use quorate_messages::{CallReply, HistoryRequest};
use quorate_model::event::EventFacts;
use quorate_model::notification::{ChannelStatus, Condition};
use quorate_model::view::ClusterView;
use quorate_model::{Digest, NotDone, Span, Timestamp, WallTime, rules};
use quorate_notify::alerts::{self, Alerts};
use quorate_notify::{Notifier, Origin, Progress};
use quorate_os as os;
use quorate_store::{Sqlite, StoreError};
use tokio::sync::watch;

use super::reload::document;
use super::{Caller, Plane, StartError};

/// The store's documents.
const CURSORS: &str = "notification_cursors";
const ALERTS: &str = "alerts";
/// How often the downtime is compared with the error budget.
const BUDGET_INTERVAL: Span = Span::secs(10);

/// The channels and alerts of a plane.
pub(super) struct Notifications {
    pub(super) notifier: Notifier,
    /// The cursors as they were last stored.
    stored: BTreeMap<String, Progress>,
    /// The channels as they were last published.
    shown: Vec<ChannelStatus>,
    alerts: Alerts,
    /// The downtime in the error budget's window, which the history thread reports.
    downtime: watch::Sender<Option<Span>>,
    downtime_due: Timestamp,
}

impl Notifications {
    pub(super) fn start(
        config: &PlaneConfig,
        store: &Sqlite,
        head: u64,
    ) -> Result<Self, StartError> {
        let cluster = config.cluster.cluster_id.clone();
        let origin = Origin {
            cluster,
            simulated: config.simulated,
            store: store.place().into(),
            keys: store.keys().clone(),
        };
        let notifier = Notifier::start(origin, head)
            .map_err(|error| StartError::Other(format!("cannot start notifications: {error}")))?;
        Ok(Self {
            notifier,
            stored: BTreeMap::new(),
            shown: vec![],
            alerts: Alerts::default(),
            downtime: watch::Sender::new(None),
            downtime_due: Timestamp(0),
        })
    }
}

impl Plane {
    /// Continues where the previous process stopped.
    pub(super) fn resume_notifications(&mut self) -> Result<(), StoreError> {
        self.notifications.alerts = self.stored(ALERTS)?.unwrap_or_default();
        self.notifications.stored = self.stored(CURSORS)?.unwrap_or_default();
        self.configure_channels(self.notifications.stored.clone());
        Ok(())
    }

    /// Starts the running configuration's channels. New cursors are stored at once, so that a crash
    /// loses none of their events.
    pub(super) fn configure_channels(&mut self, progress: BTreeMap<String, Progress>) {
        let running = self.running();
        self.notifications.notifier.configure(&running.notifications.channels, progress);
        self.notifications.downtime = watch::Sender::new(None);
        self.notifications.downtime_due = Timestamp(0);
        self.store_cursors();
    }

    fn store_cursors(&mut self) {
        let progress = self.notifications.notifier.progress();
        if progress != self.notifications.stored {
            self.keep(document(CURSORS, &progress));
            self.notifications.stored = progress;
        }
    }

    /// Called on a timer. It writes nothing during a role change, so as not to delay it.
    pub(super) fn tend_notifications(&mut self, view: Option<&ClusterView>) {
        // Without etcd no event can be recorded, so the missing heartbeat has to raise the alarm.
        if self.storage.unwritable().is_some() {
            return;
        }
        self.notifications.notifier.mark_alive();
        let Some(view) = view else { return };
        if self.controller.engine().snapshot().run.as_ref().is_some_and(|run| !run.plan.is_long()) {
            return;
        }

        self.store_cursors();
        self.ask_for_downtime();
        for condition in
            quorate_health::alerts::conditions(view, self.notifications.alerts.raised())
        {
            if !self.notifications.alerts.has(&condition) {
                self.raise_or_clear(view, &condition);
            }
        }
        let status = self.notifications.notifier.status();
        if status != self.notifications.shown {
            self.notifications.shown = status;
            self.news_due.get_or_insert(self.last);
        }
    }

    fn raise_or_clear(&mut self, view: &ClusterView, condition: &Condition) {
        let before = self.notifications.alerts.clone();
        let wall = os::wall();
        let Some((rule, text, mut data)) = self.notifications.alerts.update(condition, wall) else {
            return;
        };
        if let Some(facts) = quorate_health::alerts::facts(view, condition) {
            data = EventFacts::Alert(facts).added_to(data);
        }
        let decision =
            self.controller.note_as(self.now(), wall, (rule, "alert"), "plane", text, data);
        if !self.settle_with(decision, Some(document(ALERTS, &self.notifications.alerts))) {
            self.notifications.alerts = before;
        }
    }

    fn ask_for_downtime(&mut self) {
        let budget = self.running().notifications.error_budget;
        let now = self.now();
        if let Some(budget) = budget.filter(|_| self.notifications.downtime_due <= now) {
            self.notifications.downtime_due = now + BUDGET_INTERVAL;
            let window = i64::try_from(budget.days).unwrap_or_default() * 86_400_000;
            let request =
                HistoryRequest::Summary { from: Some(WallTime(os::wall().0 - window)), to: None };
            let downtime = self.notifications.downtime.clone();
            let open = self.controller.open_incident();
            self.historian.ask(request, open.cloned(), move |reply| {
                if let CallReply::History(history) = reply {
                    downtime.send_replace(Some(Span::millis(history.reliability.downtime_ms)));
                }
            });
        }
    }

    pub(super) fn error_budget(&self) -> Budget {
        let Some(budget) = self.running().notifications.error_budget else {
            return Budget::NotConfigured;
        };
        let Some(downtime) = *self.notifications.downtime.borrow() else { return Budget::Unknown };
        alerts::error_budget(budget, downtime).problem.map_or(Budget::Left, Budget::Exhausted)
    }

    pub(super) fn test_channel(&mut self, who: &str, channel: &str, caller: Caller) {
        if self.running().notifications.channels.iter().any(|known| known.name == channel) {
            let rule = rules::CHANNEL_TESTED;
            let text = format!("{who} requested a test of channel {channel}");
            let data = serde_json::json!({ "channel": channel });
            let decision =
                self.controller.note_as(self.now(), os::wall(), (rule, "alert"), who, text, data);
            self.settle(decision);
        }
        self.notifications.notifier.test(channel, who, |result| {
            let reply = match result {
                Ok(()) => CallReply::Accepted { plan: Digest::new("") },
                Err(why) => CallReply::Refused(NotDone::new("delivery", why)),
            };
            let _ = caller.send(Ok(reply));
        });
    }
}
