//! The settings that a cluster's features depend on. `quorate settings` refuses other values, and the
//! agent sets the managed ones.

use quorate_config::AgentConfig;
use quorate_model::topology::Cluster;

/// What a feature needs of one setting.
pub struct Needed {
    pub name: &'static str,
    rule: Rule,
    why: &'static str,
}

enum Rule {
    /// The agent sets the first value on a node that may become primary, and the second on any other.
    Managed(&'static str, Option<&'static str>),
    /// Any value but these, in the setting's base unit.
    Not(&'static [&'static str]),
}

/// A file in the state directory that exists while the cluster has a logical slot to keep.
pub const HAS_SLOTS: &str = "has-logical-slots";

/// What this node's cluster needs, beyond the settings that every cluster does.
pub fn of(config: &AgentConfig) -> Vec<Needed> {
    of_cluster(&config.cluster, config.state_dir.join(HAS_SLOTS).exists())
}

fn of_cluster(cluster: &Cluster, has_slots: bool) -> Vec<Needed> {
    use Rule::{Managed, Not};
    let mut all = vec![];
    let mut add = |applies: bool, why, rules: Vec<(&'static str, Rule)>| {
        all.extend(rules.into_iter().filter(|_| applies).map(|(name, rule)| Needed {
            name,
            rule,
            why,
        }))
    };
    add(
        cluster.asks_for_slot_copies() || cluster.keeps_slots() && has_slots,
        "the cluster keeps its logical slots",
        vec![
            ("hot_standby_feedback", Managed("on", None)),
            // Consumers must not wait for a replica that is never promoted.
            ("sync_replication_slots", Managed("on", Some("off"))),
            ("wal_level", Not(&["minimal", "replica"])),
        ],
    );
    add(
        cluster.links.iter().any(|link| link.subscribes),
        "the cluster subscribes to a link",
        vec![
            ("max_logical_replication_workers", Not(&["0"])),
            ("max_sync_workers_per_subscription", Not(&["0"])),
            ("max_active_replication_origins", Not(&["0"])),
        ],
    );
    add(
        cluster.backup.is_some(),
        "the cluster's backups need archived WAL",
        vec![("archive_mode", Not(&["off"])), ("archive_command", Not(&[""]))],
    );
    all
}

impl Needed {
    /// The value that the agent sets; `None` if it leaves the setting to the user.
    pub(crate) fn managed_value(&self, may_be_primary: bool) -> Option<&'static str> {
        match self.rule {
            Rule::Managed(value, _) if may_be_primary => Some(value),
            Rule::Managed(_, otherwise) => otherwise,
            Rule::Not(_) => None,
        }
    }

    pub fn is_managed(&self) -> bool {
        matches!(self.rule, Rule::Managed(..))
    }

    /// Refuses a change that leaves `value`. A managed setting can only be reset.
    pub(crate) fn check(&self, value: &str, is_reset: bool) -> Result<(), String> {
        let Self { name, why, .. } = self;
        match self.rule {
            Rule::Managed(..) if !is_reset => Err(format!("quorate manages {name}: {why}")),
            Rule::Not(refused) if refused.contains(&value) => {
                Err(format!("{name} cannot be '{value}': {why}"))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_setting_is_refused_only_where_a_feature_needs_it() {
        let (slots, backups) = ("logical_slots: keep", "backup: {stanza: s}");
        let link = "links: [{name: a, peer: b, direction: subscribe, database: d, tables: [t], hosts: ['h:1']}]";
        for (keys, change, is_reset, is_refused) in [
            (backups, "hot_standby_feedback=off", false, false),
            (slots, "hot_standby_feedback=off", false, true),
            (slots, "hot_standby_feedback=off", true, false),
            (slots, "sync_replication_slots=on", false, true),
            (slots, "wal_level=replica", true, true),
            (slots, "wal_level=logical", false, false),
            (slots, "archive_mode=off", false, false),
            (backups, "archive_mode=off", false, true),
            (backups, "archive_mode=always", false, false),
            (backups, "archive_command=", true, true),
            (link, "max_logical_replication_workers=0", false, true),
        ] {
            let text = format!(
                "cluster_id: a\nname: A\nregions: [r]\n{keys}\nnodes:
- {{node_id: n1, hostname: h1, role: primary, region: r}}
- {{node_id: n2, hostname: h2, role: secondary, region: r}}"
            );
            let all = super::of_cluster(
                &quorate_config::cluster::parse("f".as_ref(), &text).unwrap(),
                false,
            );
            let (name, value) = change.split_once('=').unwrap();
            let refuses =
                |own: &super::Needed| own.name == name && own.check(value, is_reset).is_err();
            assert_eq!(all.iter().any(refuses), is_refused, "{keys}: {change}");
        }
    }
}
