//! A layered `policy.yaml`. The file is the global layer, and is overridden by its cluster's region,
//! then its environment, then variables. Mappings are merged; lists and values are replaced.

use std::path::{Path, PathBuf};

use quorate_model::topology::{Cluster, Role};
use serde_json::{Map, Value};

use crate::erased::Erased;
use crate::{Problem, yaml};

/// One source of values.
struct Layer {
    /// A file's path, or a variable's name.
    place: PathBuf,
    /// A file's contents; empty for a variable.
    text: String,
    tree: Value,
}

impl Layer {
    fn parse(place: &Path, text: String) -> Result<Self, Problem> {
        // `no` may be a region, so only the merged policy's own types decide what it means.
        let mut options = yaml::options();
        options.strict_booleans = true;
        let tree = serde_saphyr::from_str_with_options(yaml::without_last_marker(&text), options);
        let Erased(tree) = tree.map_err(|error| Problem::from_yaml(place, &error))?;
        match tree {
            Value::Null => Ok(Self { place: place.into(), text, tree: Map::new().into() }),
            tree @ Value::Object(_) => Ok(Self { place: place.into(), text, tree }),
            _ => Err(Problem::line(place, 1, 1, "expected lines of the form key: value")),
        }
    }

    fn has(&self, keys: &[String]) -> bool {
        keys.iter().try_fold(&self.tree, |tree, key| tree.get(key)).is_some()
    }

    /// The line and column of a key, each part of which is looked for after the one before.
    fn find(&self, keys: &[String]) -> Option<(u64, u64)> {
        let mut at = 0;
        for key in keys {
            let is_key = |(found, _): &(usize, &str)| {
                let (before, after) = self.text.split_at(at + found);
                let line = before.rsplit('\n').next().unwrap_or_default();
                let is_nested = line.starts_with(' ') && !self.text.starts_with([' ', '{']);
                let is_other = line.contains('#')
                    || before.ends_with(|c: char| c.is_alphanumeric() || c == '_')
                    || (is_nested && *key == keys[0] && at == 0);
                !is_other
                    && after[key.len()..].trim_start_matches(['"', '\'', ' ']).starts_with(':')
            };
            at += self.text[at..].match_indices(key).find(is_key)?.0;
        }
        let before = &self.text[..at];
        Some((
            before.matches('\n').count() as u64 + 1,
            before.rsplit('\n').next()?.len() as u64 + 1,
        ))
    }
}

/// A policy's text with all its layers applied.
pub(super) struct Merged {
    pub(super) text: String,
    layers: Vec<Layer>,
    /// The key on each line of `text`.
    keys: Vec<Vec<String>>,
}

/// The region of the node that `cluster.yaml` declares as primary. It does not follow a failover, so
/// that all of a cluster's processes have the same policy.
fn home(cluster: &Cluster) -> &str {
    let primary = cluster.nodes.iter().find(|node| node.role == Role::Primary);
    primary.or(cluster.nodes.first()).map_or("", |node| &node.region)
}

impl Merged {
    /// Reads a policy. Without `layers`, the text is the file's own.
    pub(super) fn read(path: &Path, cluster: &Cluster) -> Result<Self, Problem> {
        let text = |name: std::ffi::OsString| name.into_string().ok();
        let variables = std::env::vars_os().filter_map(|(name, value)| text(name).zip(text(value)));
        Self::with_variables(path, cluster, variables)
    }

    pub(super) fn with_variables(
        path: &Path,
        cluster: &Cluster,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, Problem> {
        let text = crate::read_text(path)?.replace("\r\n", "\n");
        // The policy's own parser reports a file that cannot be parsed.
        let global =
            text.contains("layers").then(|| Layer::parse(path, text.clone()).ok()).flatten();
        let Some(global) = global.filter(|global| global.tree.get("layers").is_some()) else {
            return Ok(Self { text, layers: vec![], keys: vec![] });
        };
        let wrong = |layer: &Layer, key: &str, what: String| Problem {
            place: layer.find(&[key.into()]),
            ..Problem::file(&layer.place, what)
        };
        let directory = global.tree["layers"]
            .as_str()
            .map(|named| crate::relative_to(&crate::real(path), Path::new(named)));
        let directory = directory.filter(|directory| directory.is_dir());
        let directory = directory.ok_or_else(|| {
            wrong(&global, "layers", "layers must name an existing directory".into())
        })?;
        let mut layers = vec![global];
        for (kind, name) in
            [("regions", home(cluster)), ("environments", &cluster.environment.to_lowercase())]
        {
            let file = |extension| directory.join(kind).join(format!("{name}.{extension}"));
            let short = Some(file("yml"))
                .filter(|short| short.symlink_metadata().is_ok() && !file("yaml").exists());
            let Some(file) = short.or_else(|| crate::named_or_present(path, None, file("yaml")))
            else {
                if !directory.join(kind).exists() {
                    crate::warn_of_misnamed(&directory.join(kind));
                }
                continue;
            };
            let mut layer = Layer::parse(&file, crate::read_text(&file)?)?;
            if layer.has(&["layers".into()]) {
                return Err(wrong(&layer, "layers", "only policy.yaml may have layers".into()));
            }
            match layer.tree.as_object_mut().and_then(|tree| tree.remove("schema")) {
                Some(schema) if schema != "1.0" && schema != 1.0 => {
                    return Err(wrong(
                        &layer,
                        "schema",
                        format!("schema {schema} is not supported; expected 1.0"),
                    ));
                }
                _ => layers.push(layer),
            }
        }
        let prefix = format!(
            "{}__",
            home(cluster).to_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_")
        );
        let mut variables: Vec<_> =
            variables.filter(|(name, _)| name.starts_with(&prefix)).collect();
        variables.sort();
        for (name, value) in variables {
            let place = PathBuf::from(format!("the variable {name}"));
            let parsed = Layer::parse(&place, format!("value: {value}"));
            let value =
                parsed.map_err(|problem| Problem { place: None, ..problem })?.tree["value"].take();
            let nest =
                |tree, key: &str| Value::Object(Map::from_iter([(key.to_lowercase(), tree)]));
            layers.push(Layer {
                place,
                text: String::new(),
                tree: name[prefix.len()..].rsplit("__").fold(value, nest),
            });
        }
        let mut tree = Value::Null;
        layers.iter().for_each(|layer| merge(&mut tree, &layer.tree));
        tree.as_object_mut().map(|tree| tree.remove("layers"));
        let mut merged = Self { text: String::new(), layers, keys: vec![] };
        merged.write(&tree, &[]);
        Ok(merged)
    }

    fn write(&mut self, tree: &Value, above: &[String]) {
        for (key, value) in tree.as_object().into_iter().flatten() {
            let keys = [above, std::slice::from_ref(key)].concat();
            let is_section = value.as_object().is_some_and(|fields| !fields.is_empty());
            let own = if is_section { String::new() } else { format!(" {}", flow(value)) };
            self.text += &format!("{}{}:{own}\n", "  ".repeat(above.len()), scalar(key));
            self.keys.push(keys.clone());
            self.write(value, &keys);
        }
    }

    /// Moves an error in the merged text to the layer that the value came from.
    pub(super) fn locate(&self, problem: Problem) -> Problem {
        let line = problem.place.and_then(|(line, _)| usize::try_from(line).ok()?.checked_sub(1));
        let keys = line
            .and_then(|line| self.keys.get(line))
            .filter(|_| !problem.what.starts_with("missing field"));
        let layer =
            keys.and_then(|keys| Some((self.layers.iter().rfind(|layer| layer.has(keys))?, keys)));
        match layer {
            Some((layer, keys)) => {
                Problem { file: layer.place.clone(), place: layer.find(keys), ..problem }
            }
            None if self.layers.is_empty() => problem,
            None => Problem { place: None, ..problem },
        }
    }
}

fn merge(base: &mut Value, over: &Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            // An empty key or section counts as absent.
            for (key, value) in over.iter().filter(|(_, value)| !value.is_null()) {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, over) => *base = over.clone(),
    }
}

/// A word stays unquoted, so that `yes` is still a boolean where one is expected.
fn scalar(text: &str) -> String {
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
        && !text.eq_ignore_ascii_case("null");
    if is_word { text.to_owned() } else { Value::from(text).to_string() }
}

/// A value on one line.
fn flow(value: &Value) -> String {
    match value {
        Value::String(text) => scalar(text),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(flow).collect::<Vec<_>>().join(", "))
        }
        Value::Object(fields) => {
            let fields =
                fields.iter().map(|(key, value)| format!("{}: {}", scalar(key), flow(value)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::Span;
    use quorate_model::topology::Policy;

    #[test]
    fn later_layers_win_and_an_error_names_its_own_layer() {
        let top = tempfile::tempdir().unwrap();
        let examples = Path::new("../../packaging/examples");
        let mut cluster = crate::cluster::read(&examples.join("cluster.yaml")).unwrap();
        cluster.nodes.iter_mut().for_each(|node| node.region = "eu-west-1".into());
        cluster.environment = "PROD".into();
        let write = |name: &str, text: &str| {
            std::fs::create_dir_all(top.path().join(name).parent().unwrap()).unwrap();
            std::fs::write(top.path().join(name), text).unwrap();
        };
        write(
            "policy.yaml",
            "policy_id: p\nname: no\nstrategy: automatic\nmax_failover_time_s: 10\n\
            require_quorum: yes\nmin_healthy_nodes: 1\nstabilise_s: 1\nreclaim_after_s: 11\nlayers: l\n\
            constraints: {cooldown_s: 1, max_failovers_per_hour: 7}\n",
        );
        write(
            "l/regions/eu-west-1.yaml",
            "schema: '1.0'\nmax_failover_time_s: 20\nstabilise_s: 2\nreclaim_after_s: 12\n",
        );
        write("l/environments/prod.yaml", "\u{feff}stabilise_s: 3\r\nreclaim_after_s: 13\r\n");
        let read = |variables: &[(&str, &str)]| -> Result<Policy, String> {
            let (path, variables) = (top.path().join("policy.yaml"), variables.iter());
            let variables = variables.map(|(name, value)| ((*name).into(), (*value).into()));
            let merged =
                Merged::with_variables(&path, &cluster, variables).map_err(|p| p.to_string())?;
            let policy = crate::policy::parse(&path, &merged.text, &cluster);
            policy.map_err(|problem| merged.locate(problem).to_string())
        };
        let own =
            [("EU_WEST_1__RECLAIM_AFTER_S", "14"), ("EU_WEST_1__CONSTRAINTS__COOLDOWN_S", "5")];
        let policy = read(&[own[0], own[1], ("US_EAST_1__STABILISE_S", "9")]).unwrap();
        let times = [
            policy.max_failover_time,
            policy.stabilise,
            policy.reclaim_after,
            policy.constraints.cooldown,
        ];
        assert_eq!(times, [20, 3, 14, 5].map(Span::secs));
        assert_eq!((&*policy.name, policy.constraints.max_failovers_per_hour), ("no", 7));
        write("l/environments/prod.yaml", "stabilise_s:\nconstraints:\n  # cooldown_s: 600\n---\n");
        let policy = read(&[]).unwrap();
        assert_eq!(
            (policy.stabilise, policy.constraints.max_failovers_per_hour),
            (Span::secs(2), 7)
        );

        assert!(
            read(&[("EU_WEST_1__STRATEGY", "x")])
                .unwrap_err()
                .starts_with("the variable EU_WEST_1__STRATEGY: ")
        );
        write("l/environments/prod.yaml", "# cooldwn_s: 1\nconstraints:\n  cooldwn_s: 3\n");
        let error = read(&[]).unwrap_err();
        assert!(
            error.contains("prod.yaml:3:3: ") && error.contains("did you mean \"cooldown_s\""),
            "{error}"
        );
        write("l/environments/prod.yaml", "schema: 2.0\n");
        assert!(read(&[]).unwrap_err().contains("prod.yaml:1:1: schema 2.0 is not supported"));
    }
}
