//! The `silence` list of `policy.yaml`.

use std::path::Path;

use quorate_model::finding::{Code, Silence};
use quorate_model::text::TEXT_MAX;
use quorate_model::topology::Cluster;
use serde::Deserialize;

use crate::Problem;
use crate::problem::Spanned;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SilenceEntry"))]
#[serde(deny_unknown_fields)]
pub(super) struct Entry {
    /// The finding's code. One that puts writes or acknowledged commits at stake cannot be silenced.
    /// Required.
    code: Spanned<String>,
    /// Its subject, as `quorate status` prints it after the code. Required.
    subject: Spanned<String>,
    /// Why it is accepted. It is shown beside the finding. Required.
    reason: Spanned<String>,
}

impl Entry {
    pub(super) fn check(self, path: &Path, cluster: &Cluster) -> Result<Silence, Problem> {
        let Self { code, subject, reason } = self;
        let Some(known) = Code::named(&code.value) else {
            let what = format!("there is no finding with the code {:.64?}", code.value);
            return Err(
                Problem::at(path, &code, what).nearest(&code.value, Code::WORDS.iter().copied())
            );
        };
        if known.rule().effect.is_vital() {
            let what = format!(
                "{} cannot be silenced: writes or acknowledged commits are at stake",
                code.value
            );
            return Err(Problem::at(path, &code, what));
        }
        if !(1..=TEXT_MAX).contains(&reason.value.trim().chars().count()) {
            return Err(Problem::at(
                path,
                &reason,
                format!("reason must have 1 to {TEXT_MAX} characters"),
            ));
        }
        // Routes, probes, jobs and the like are named in other files.
        let places = cluster.nodes.iter().map(|node| node.node_id.as_str());
        let places =
            places.chain(cluster.regions.iter().map(String::as_str)).chain(["plane", "cluster"]);
        let is_of_host =
            known.part().is_of_hosts() && ![Code::Flapping, Code::NotChecked].contains(&known);
        if is_of_host && places.clone().all(|place| place != subject.value) {
            let what =
                format!("subject {:.64?} is not a node or a region of the cluster", subject.value);
            Problem::at(path, &subject, what).nearest(&subject.value, places).warn();
        }
        Ok(Silence { code: code.value, subject: subject.value, reason: reason.value })
    }
}

#[cfg(test)]
mod tests {
    use crate::{cluster, policy};

    #[test]
    fn only_a_known_finding_that_risks_neither_writes_nor_commits_is_silenced_with_a_reason() {
        let cluster = cluster::read("../../packaging/examples/cluster.yaml".as_ref()).unwrap();
        let parse = |entry: &str| {
            let text =
                format!("policy_id: p\nname: P\nstrategy: manual\nsilence:\n  - {{{entry}}}\n");
            policy::parse("policy.yaml".as_ref(), &text, &cluster)
                .map_err(|problem| problem.to_string())
        };
        assert_eq!(
            parse("code: node_down, subject: node-2, reason: repair").unwrap().silences.len(),
            1
        );
        for (entry, error) in [
            ("code: node_dwon, subject: a, reason: r", "node_down"),
            ("code: route_failed, subject: a, reason: r", "cannot be silenced"),
            ("code: durability_warning, subject: a, reason: r", "cannot be silenced"),
            ("code: node_down, subject: a, reason: ' '", "reason must have"),
            ("code: node_down, reason: r", "subject"),
        ] {
            let found = parse(entry).unwrap_err();
            assert!(found.contains(error) && found.contains("policy.yaml:5"), "{found}");
        }
    }
}
