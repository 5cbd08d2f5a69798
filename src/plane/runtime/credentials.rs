//! The main loop's watch on credentials: how old they are, who uses them from where, and whose
//! requests keep being refused.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use quorate_engine::Decision;
use quorate_model::keys::{FirstSeen, KeyAge};
use quorate_model::record::Origin;
use quorate_model::text::visible;
use quorate_model::wording::joined;
use quorate_model::{NodeId, Span, Timestamp};
use quorate_os as os;

use super::Plane;
use super::reload::document;

/// The store's document.
const FIRST_SEEN: &str = "keys_first_seen";
const AGES_INTERVAL: Span = Span::secs(10);
/// This many refusals within this time raise an alert.
const REFUSALS: (usize, Span) = (10, Span::secs(600));
const IDENTITIES_MAX: usize = 64;

#[derive(Default)]
pub(super) struct CredentialWatch {
    ages_due: Timestamp,
    /// The keys that are due for rotation, each with its message.
    pub(super) old_keys: Vec<(String, String)>,
    refusals: BTreeMap<String, VecDeque<Timestamp>>,
    /// The user whose request is being handled, and where it came from.
    pub(super) caller: Option<(String, IpAddr)>,
}

impl CredentialWatch {
    /// The users whose requests keep being refused, each with its message.
    pub(super) fn repeated_refusals(&self, now: Timestamp) -> Vec<(String, String)> {
        let (count, within) = REFUSALS;
        let repeats = |times: &VecDeque<Timestamp>| {
            times.get(count - 1).is_some_and(|at| now.since(*at) < within)
        };
        let message =
            |who: &String| format!("{count} requests of {who} were refused within 10 minutes");
        self.refusals
            .iter()
            .filter(|(_, times)| repeats(times))
            .map(|(who, _)| (who.clone(), message(who)))
            .collect()
    }

    pub(super) fn note_refusal(&mut self, who: &str, now: Timestamp) {
        let who = format!("{:.64}", visible(who));
        if self.refusals.len() < IDENTITIES_MAX || self.refusals.contains_key(&who) {
            let times = self.refusals.entry(who).or_default();
            times.truncate(REFUSALS.0 - 1);
            times.push_front(now);
        }
    }
}

impl Plane {
    /// Adds to each record what is known about its actor.
    pub(super) fn add_origins(&self, decision: &mut Decision) {
        let config = &self.config;
        let allowlist = &self.running().setup.allowlist;
        for record in decision.records_mut() {
            let actor = record.actor.as_str();
            let caller = self.watch.caller.as_ref().filter(|(who, _)| who == actor);
            let (region, address) = match config.cluster.node(&NodeId::new(actor)) {
                Some(node) => (Some(node.region.clone()), Some(node.hostname.clone())),
                None if actor == "plane" => {
                    let own = config.listen.parse().ok().map(|own: std::net::SocketAddr| own.ip());
                    (
                        config.region.clone(),
                        own.filter(|own| !own.is_unspecified()).map(|own| own.to_string()),
                    )
                }
                None => (allowlist.region(actor), None),
            };
            let address = caller.map(|(_, address)| address.to_canonical().to_string()).or(address);
            let role = Some(joined(allowlist.roles(actor), ", ")).filter(|roles| !roles.is_empty());
            if record.data.is_null() || record.data.is_object() {
                record.data[Origin::KEY] = serde_json::json!(Origin { role, region, address });
            }
        }
    }

    /// The age of every key and certificate that the plane knows of.
    pub(super) fn key_ages(&mut self) -> Vec<KeyAge> {
        let Ok(before) = self.stored::<FirstSeen>(FIRST_SEEN) else { return vec![] };
        let mut seen = before.clone().unwrap_or_default();
        let now = os::wall();
        let setup = &self.running().setup;
        let mut certificates = vec![("the plane".to_owned(), self.credentials.certificates(now))];
        for report in self.controller.engine().view().nodes.iter().flat_map(|node| &node.report) {
            let servers = report.resource.serving.iter().flat_map(|serving| &serving.certificates);
            certificates.push((
                report.member.node.to_string(),
                report.certificates.iter().chain(servers).cloned().collect(),
            ));
        }
        let mut all = vec![];
        for (whose, certificate) in
            certificates.iter().flat_map(|(whose, own)| own.iter().map(move |one| (whose, one)))
        {
            let name = match certificate.what.as_str() {
                "authority" => "authority".into(),
                "own" => format!("certificate of {whose}"),
                what => format!("{what} certificate of {whose}"),
            };
            let issued = certificate.issued().map(|at| (at, true));
            all.push((issued.unwrap_or_else(|| seen.note(&name, "undated", now)), name));
        }
        let store = self.storage.state.keys.current_id().map(|id| ("store key".to_owned(), id));
        for (name, fingerprint) in setup.allowlist.fingerprints().chain(store) {
            all.push((seen.note(&name, &fingerprint, now), name));
        }
        if before.as_ref() != Some(&seen) {
            self.keep(document(FIRST_SEEN, &seen));
        }
        // Of several with one name, the oldest counts.
        all.sort_by(|a, b| (&a.1, a.0).cmp(&(&b.1, b.0)));
        all.dedup_by(|a, b| a.1 == b.1);
        all.iter().map(|(since, name)| KeyAge::new(name, *since, &setup.policy, now)).collect()
    }

    /// Called on a timer.
    pub(super) fn watch_keys(&mut self) {
        let now = self.now();
        self.watch
            .refusals
            .retain(|_, times| times.front().is_some_and(|at| now.since(*at) < REFUSALS.1));
        // A key's first sighting is stored, which a role change must not wait for.
        let can_store = self.controller.engine().snapshot().run.is_none()
            && self.storage.unwritable().is_none();
        if self.watch.ages_due <= now && can_store {
            self.watch.ages_due = now + AGES_INTERVAL;
            let old = self
                .key_ages()
                .into_iter()
                .filter_map(|key| Some((key.name.clone(), key.problem()?)));
            self.watch.old_keys = old.collect();
        }
    }
}
