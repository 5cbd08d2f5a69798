//! The `residency` section of `policy.yaml`.

use std::collections::BTreeMap;
use std::path::Path;

use quorate_model::constraints::{Country, Residency, TransferBasis, TransferException};
use quorate_model::topology::Cluster;
use serde::{Deserialize, de};

use crate::Problem;
use crate::constraints::parse_time;
use crate::number::Whole;
use crate::problem::Spanned;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ResidencyEntry {
    /// Maps each data class to the `regions` and `countries` where it may reside. A class needs at
    /// least one region. Required.
    classes: BTreeMap<String, Spanned<ClassEntry>>,
    /// Each country's regions, as a list or with [rules](../regions/sovereignty.md#country-rules). `germany`, `france`,
    /// `china` and `russia` are built in.
    #[serde(default)]
    countries: BTreeMap<String, CountryEntry>,
    /// Time-limited permissions to transfer a class to another region. An exception that a plan
    /// uses is recorded in the audit log. Default: none.
    #[serde(default)]
    exceptions: Vec<ExceptionEntry>,
}

#[cfg_attr(test, derive(schemars::JsonSchema), schemars(untagged))]
enum CountryEntry {
    Regions(Vec<String>),
    Rules(RulesEntry),
}

// An untagged enum would lose the line and the cause of an error.
impl<'de> Deserialize<'de> for CountryEntry {
    fn deserialize<D: de::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either;
        impl<'de> de::Visitor<'de> for Either {
            type Value = CountryEntry;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a list of regions, or regions with rules")
            }
            fn visit_str<E>(self, region: &str) -> Result<CountryEntry, E> {
                Ok(CountryEntry::Regions(vec![region.into()]))
            }
            fn visit_unit<E>(self) -> Result<CountryEntry, E> {
                Ok(CountryEntry::Regions(vec![]))
            }
            fn visit_seq<A: de::SeqAccess<'de>>(self, list: A) -> Result<CountryEntry, A::Error> {
                Vec::deserialize(de::value::SeqAccessDeserializer::new(list))
                    .map(CountryEntry::Regions)
            }
            fn visit_map<A: de::MapAccess<'de>>(self, map: A) -> Result<CountryEntry, A::Error> {
                RulesEntry::deserialize(de::value::MapAccessDeserializer::new(map))
                    .map(CountryEntry::Rules)
            }
        }
        deserializer.deserialize_any(Either)
    }
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct RulesEntry {
    /// The country's regions. Required.
    regions: Vec<String>,
    /// How long the data must be kept, up to 100. It is shown, and not checked. Default: not stated.
    retention_years: Option<Whole<100>>,
    /// Repositories need a cipher, and replication connections TLS. Default: false.
    #[serde(default)]
    encryption_required: bool,
    /// The cluster's `encryption_key_region` must be in one of the class's countries. Default: false.
    #[serde(default)]
    keys_in_jurisdiction: bool,
    /// No copy may leave the country, even under an exception. Default: false.
    #[serde(default)]
    no_transfer: bool,
    /// The primary must stay in the country; other copies may leave under an exception. Default: false.
    #[serde(default, alias = "localization")]
    localisation: bool,
}

/// The built-in countries, with their regions and years of retention.
const BUILT_IN: [(&str, &[&str], u64); 4] = [
    ("germany", &["eu-central-1"], 10),
    ("france", &["eu-west-3"], 10),
    ("china", &["cn-north-1"], 7),
    ("russia", &["ru-msk"], 5),
];

impl ResidencyEntry {
    /// The rules of a country; `None` if it is unknown, or only a list of regions.
    fn country(&self, name: &String) -> Option<Country> {
        let naming = self.classes.iter().filter(|(_, class)| class.value.countries.contains(name));
        let classes = naming.map(|(class, _)| class.clone()).collect();
        match self.countries.get(name) {
            Some(CountryEntry::Regions(_)) => None,
            Some(CountryEntry::Rules(rules)) => Some(Country {
                regions: rules.regions.clone(),
                classes,
                retention_years: rules.retention_years.map(|years| years.0),
                encryption_required: rules.encryption_required,
                keys_in_jurisdiction: rules.keys_in_jurisdiction,
                no_transfer: rules.no_transfer,
                localisation: rules.localisation,
                is_built_in: false,
            }),
            None => {
                BUILT_IN.iter().find(|(own, ..)| own == name).map(|(_, regions, years)| Country {
                    regions: regions.iter().map(ToString::to_string).collect(),
                    classes,
                    retention_years: Some(*years),
                    encryption_required: true,
                    keys_in_jurisdiction: true,
                    no_transfer: name == "china",
                    localisation: name == "russia",
                    is_built_in: true,
                })
            }
        }
    }
}

#[derive(Clone, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct ClassEntry {
    /// The regions where data of this class may reside. Default: none.
    #[serde(default)]
    regions: Vec<String>,
    /// The countries where data of this class may reside, in addition to `regions`. Each must be
    /// defined in `residency.countries`. Default: none.
    #[serde(default)]
    countries: Vec<String>,
    /// Makes no [clone or backup](../regions/sovereignty.md#refusing-new-copies) in another region. Default: false.
    #[serde(default)]
    refuse_new_copies: bool,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct ExceptionEntry {
    /// The data class, which must have a rule in `classes`. Required.
    class: Spanned<String>,
    /// The region to which the data may be transferred. Required.
    to: String,
    /// The legal basis: `explicit_consent`, `standard_contractual_clauses` or
    /// `binding_corporate_rules`. Required.
    basis: TransferBasis,
    /// The version of the clauses or rules, such as `2021/914`. Required unless `basis` is
    /// `explicit_consent`.
    #[serde(default)]
    version: Option<String>,
    /// When the exception expires, as an RFC 3339 time such as `2027-01-01T00:00:00Z`. Required.
    until: Spanned<String>,
}

pub(super) fn check(
    path: &Path,
    entry: Option<ResidencyEntry>,
    cluster: &Cluster,
) -> Result<Residency, Problem> {
    let entry = entry.unwrap_or(ResidencyEntry {
        classes: BTreeMap::new(),
        countries: BTreeMap::new(),
        exceptions: vec![],
    });
    let names = entry
        .classes
        .values()
        .flat_map(|class| &class.value.countries)
        .chain(entry.countries.keys());
    let countries =
        BTreeMap::from_iter(names.filter_map(|name| Some((name.clone(), entry.country(name)?))));
    let regions_of = |name: &String| match entry.countries.get(name) {
        Some(CountryEntry::Regions(regions)) => Some(regions),
        _ => countries.get(name).map(|country| &country.regions),
    };
    let forbids = |class: &String, region: &String| {
        let (name, _) = countries.iter().find(|(_, own)| {
            own.no_transfer && own.classes.contains(class) && !own.regions.contains(region)
        })?;
        Some(format!("{name} allows no transfer, so {class} cannot be in {region}"))
    };
    let mut classes = BTreeMap::new();
    for (name, class) in &entry.classes {
        let mut regions = class.value.regions.clone();
        for country in &class.value.countries {
            let Some(of_country) = regions_of(country) else {
                let what = format!(
                    "residency class {name}: country {country:?} is not listed under \
                        residency.countries"
                );
                return Err(Problem::at(path, class, what).nearest(
                    country,
                    entry.countries.keys().map(String::as_str).chain(BUILT_IN.map(|own| own.0)),
                ));
            };
            regions.extend(of_country.iter().cloned());
        }
        if regions.is_empty() {
            return Err(Problem::at(
                path,
                class,
                format!("residency class {name} allows no region: list regions or countries"),
            ));
        }
        if let Some(what) = regions.iter().find_map(|region| forbids(name, region)) {
            return Err(Problem::at(path, class, what));
        }
        classes.insert(name.clone(), regions);
    }
    if let Some(class) = cluster.data_classes.iter().find(|c| !classes.contains_key(*c)) {
        let what = format!(
            "cluster {} holds data of class {class:?}, but this policy has no rule for it under \
             residency.classes; a class without a rule is not allowed in any region",
            cluster.cluster_id
        );
        return Err(Problem::file(path, what));
    }
    let mut exceptions = vec![];
    for exception in &entry.exceptions {
        if !classes.contains_key(&exception.class.value) {
            let what = format!(
                "residency exception for class {:?}, which has no rule",
                exception.class.value
            );
            return Err(Problem::at(path, &exception.class, what)
                .nearest(&exception.class.value, classes.keys().map(String::as_str)));
        }
        if exception.basis != TransferBasis::ExplicitConsent && exception.version.is_none() {
            let what = format!(
                "a residency exception under {} needs a version",
                exception.basis.describe()
            );
            return Err(Problem::at(path, &exception.class, what));
        }
        if let Some(what) = forbids(&exception.class.value, &exception.to) {
            return Err(Problem::at(path, &exception.class, what));
        }
        exceptions.push(TransferException {
            class: exception.class.value.clone(),
            to: exception.to.clone(),
            basis: exception.basis,
            version: exception.version.clone().unwrap_or_default(),
            until: parse_time(path, &exception.until)?,
        });
    }
    let enforced = entry.classes.iter().filter(|(_, class)| class.value.refuse_new_copies);
    let enforced = enforced.map(|(name, _)| name.clone()).collect();
    let rules = Residency { classes, exceptions, countries, enforced };
    check_placement(path, &entry, &rules, cluster)?;
    Ok(rules)
}

/// Fails if no region of the cluster may hold one of its classes.
fn check_placement(
    path: &Path,
    entry: &ResidencyEntry,
    rules: &Residency,
    cluster: &Cluster,
) -> Result<(), Problem> {
    for class in &cluster.data_classes {
        let here = |region: &String| cluster.regions.contains(region);
        let excepted = rules.exceptions.iter().any(|e| e.class == *class && here(&e.to));
        if let Some((entry, regions)) = entry.classes.get(class).zip(rules.classes.get(class))
            && !regions.iter().any(here)
            && !excepted
            && cluster.regions.iter().all(|own| rules.formerly_allowing(class, own).is_none())
        {
            let what = format!(
                "residency class {class} allows {}, but none of them is a region of cluster {}: \
                 no node may hold its data",
                regions.join(", "),
                cluster.cluster_id
            );
            let first = regions.first().map_or("", String::as_str);
            return Err(Problem::at(path, entry, what)
                .nearest(first, cluster.regions.iter().map(String::as_str)));
        }
    }
    Ok(())
}
