//! The table of data flows, for the report and the evidence pack.

use quorate_model::history::Configuration;
use quorate_model::residency::Flow;
use quorate_model::wording::joined;

use crate::postmortem::{escaped, table};

pub const COLUMNS: [&str; 5] = ["Copy", "Kind", "Declared region", "Encrypted", "Result"];

pub fn row(flow: &Flow) -> [String; 5] {
    let encrypted = match flow.is_encrypted {
        Some(true) if flow.kind == "repository" => "at rest",
        Some(true) => "in transit",
        Some(false) => "no",
        None if matches!(&*flow.kind, "key" | "policy") => "-",
        None => "not measured",
    };
    let mut result =
        Vec::from_iter(flow.violations.iter().map(|violation| format!("VIOLATION: {violation}")));
    result.extend(flow.basis.clone());
    result.extend(
        (!flow.not_measured.is_empty())
            .then(|| format!("not measured: {}", joined(&flow.not_measured, ", "))),
    );
    let result = if result.is_empty() { "breaks no rule".into() } else { result.join("; ") };
    [
        flow.name.clone(),
        flow.kind.clone(),
        flow.region.clone().unwrap_or("none".into()),
        encrypted.into(),
        result,
    ]
}

pub fn markdown(Configuration { cluster, policy, flows, .. }: &Configuration) -> String {
    let residency = &policy.constraints.residency;
    let rules = cluster.data_classes.iter().map(|class| {
        let countries = residency.countries_of(class).map(|(name, country)| {
            let rules = [
                (country.encryption_required, "encryption required"),
                (country.keys_in_jurisdiction, "keys in the jurisdiction"),
                (country.no_transfer, "no transfer"),
                (country.localisation, "localisation"),
            ];
            let rules = rules.iter().filter(|(applies, _)| *applies).map(|(_, rule)| *rule);
            joined([name.as_str()].into_iter().chain(rules), ", ")
        });
        let years =
            residency.countries_of(class).filter_map(|(_, country)| country.retention_years).max();
        let retention = years.map_or("not declared".into(), |years| {
            format!("{years} years, as declared; not measured")
        });
        [
            class.clone(),
            joined(residency.classes.get(class).into_iter().flatten(), ", "),
            joined(countries, "; "),
            retention,
        ]
    });
    let rules = match cluster.data_classes[..] {
        [] => "The cluster declares no data class, so no residency rule applies.\n".into(),
        _ => table(["Class", "Allowed regions", "Country rules", "Retention"], rules),
    };
    format!(
        "# Data flows of {}\n\nAs of packing. The primary feeds every other copy. Dumps, snapshots, \
         other WAL archives and\nwhat applications read are not measured.\n\n{}## Rules\n\n{rules}",
        escaped(cluster.cluster_id.as_str()),
        table(COLUMNS, flows.iter().map(row))
    )
}
