//! Generates `assets/schemas` and `docs/reference/configuration.md` from the structs that the configuration
//! files are read into, and their doc comments. `UPDATE_GOLDEN=1` writes them again.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::process::Command;

use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

use crate::number::{Decimal, Whole};
use crate::planes::Planes;
use crate::problem::Spanned;

type Generate = fn() -> Value;

/// Each file, its schema, and what it is for.
const FILES: [(&str, Generate, &str); 10] = [
    (
        "cluster.yaml",
        schema_of::<crate::cluster::File>,
        "The nodes of one cluster. It must be the same on every host.",
    ),
    (
        "policy.yaml",
        schema_of::<crate::policy::File>,
        "When and where to fail over. Planes and agents read it.",
    ),
    ("agent.yaml", schema_of::<crate::agent::File>, "One node's agent and its database."),
    ("plane.yaml", schema_of::<crate::plane::File>, "The control plane."),
    (
        "allowlist.yaml",
        schema_of::<crate::allowlist::File>,
        "Who may connect, and with which permission.",
    ),
    (
        "rbac.yaml",
        schema_of::<crate::rbac::File>,
        "Roles and approval workflows. See [access](../operate/access.md).",
    ),
    (
        "notifications.yaml",
        schema_of::<crate::notifications::File>,
        "The plane's [channels](notifications.md). A key that ends in `_from` takes a [secret](notifications.md#secrets).",
    ),
    (
        "probes.yaml",
        schema_of::<crate::probes::File>,
        "The plane's [probes](../start/applications.md#probes).",
    ),
    (
        "schedules.yaml",
        schema_of::<crate::schedules::File>,
        "The plane's [jobs](../operate/schedules.md).",
    ),
    (
        "identity.yaml",
        schema_of::<crate::identity::File>,
        "An operator's connection and credentials.",
    ),
];

impl<T: JsonSchema> JsonSchema for Spanned<T> {
    fn schema_name() -> Cow<'static, str> {
        format!("Spanned<{}>", T::schema_id()).into()
    }
    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        T::json_schema(generator)
    }
}

impl<const MAX: u64, const UNIT: u8> JsonSchema for Whole<MAX, UNIT> {
    fn schema_name() -> Cow<'static, str> {
        "Whole".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        // It may be quoted, or carry a unit.
        json_schema!({"type": ["integer", "string"], "minimum": 0})
    }
}

impl JsonSchema for Decimal {
    fn schema_name() -> Cow<'static, str> {
        "Decimal".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": ["number", "string"]})
    }
}

impl JsonSchema for Planes {
    fn schema_name() -> Cow<'static, str> {
        "Planes".into()
    }
    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": ["string", "array"], "items": {"type": "string"}})
    }
}

fn schema_of<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft07().with(|settings| settings.inline_subschemas = true);
    let generator = settings.with_transform(RecursiveTransform(adapt_to_yaml)).into_generator();
    generator.into_root_schema_for::<T>().into()
}

fn adapt_to_yaml(schema: &mut Schema) {
    // The descriptions state the defaults, many of which are applied after parsing.
    schema.remove("default");
    schema.remove("format");
    if let Some(Value::String(text)) = schema.get_mut("description") {
        *text = text.replace('\n', " ");
    }
    // YAML reads `1.3` as a number, and quorate takes it as text where it expects text.
    let is_word = schema.get("const").or(schema.get("enum")).is_some();
    match schema.get_mut("type").filter(|_| !is_word) {
        Some(kind) if *kind == json!("string") => *kind = json!(["string", "number"]),
        Some(kind) if *kind == json!(["string", "null"]) => {
            *kind = json!(["string", "number", "null"])
        }
        _ => {}
    }
}

/// One row for each key below `path`, followed by the keys below that.
fn rows(schema: &Value, path: &str, page: &mut String) {
    let list = |key| schema[key].as_array().map_or(&[][..], Vec::as_slice);
    let meaning = |schema: &Value| schema["description"].as_str().expect(path).replace('|', "\\|");
    list("anyOf").iter().chain(list("oneOf")).for_each(|choice| rows(choice, path, page));
    for (key, each) in [("items", "[]"), ("additionalProperties", ".NAME")] {
        schema.get(key).inspect(|entry| rows(entry, &format!("{path}{each}"), page));
    }
    // The keys of a secret are the same everywhere, and the manual explains them once.
    let is_secret =
        ["file", "env", "command"].iter().all(|key| schema["properties"][key].is_object());
    let Some(keys) = schema["properties"].as_object().filter(|_| !is_secret) else { return };
    let mut keys = Vec::from_iter(keys);
    let mut mode = String::new();
    keys.sort_by_key(|(name, _)| {
        list("required").iter().position(|key| key == *name).unwrap_or(usize::MAX)
    });
    for (name, value) in keys {
        let key = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        if let Some(word) = value["const"].as_str() {
            writeln!(page, "| `{key}: {word}` | {} |", meaning(schema)).unwrap();
            mode = format!("With `{name}: {word}`. ");
        } else {
            writeln!(page, "| `{key}` | {mode}{} |", meaning(value)).unwrap();
            rows(value, &key, page);
        }
    }
}

fn assert_stored(path: &str, text: &str) {
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, text).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == text, "{path}: set UPDATE_GOLDEN=1");
}

#[test]
fn the_configuration_reference_is_generated_from_the_code() {
    let mut page = String::from(
        "# Configuration reference\n\nGenerated from the code: `UPDATE_GOLDEN=1 tests/run --crate \
         config reference`. An unknown key is an error.\n[Files](../operate/files.md) has the syntax, units and \
         limits. Below, `a.b` is the key `b` in the section `a`, and\n`a[].b` is a key of each \
         entry of the list `a`. Required keys come first.\n",
    );
    for (file, schema, purpose) in FILES {
        write!(page, "\n## {file}\n\n{purpose}\n\n| Key | Meaning |\n|---|---|\n").unwrap();
        rows(&schema(), "", &mut page);
    }
    assert!(page.contains("`constraints.") && page.contains("`tls.ca`"), "sections are expanded");
    assert_stored("../../docs/reference/configuration.md", &page);
}

/// Whether a real validator accepts the YAML.
fn is_valid(module: &str, yaml: &str) -> bool {
    let instance = tempfile::NamedTempFile::new().unwrap();
    serde_json::to_writer(&instance, &serde_saphyr::from_str::<Value>(yaml).unwrap()).unwrap();
    let mut validator = Command::new("/usr/bin/python3");
    validator.args(["-W", "ignore", "-m", "jsonschema", "--instance"]).arg(instance.path());
    validator.arg(format!("../../assets/schemas/{module}.json")).status().unwrap().success()
}

#[test]
fn the_schemas_are_generated_from_the_code_and_accept_the_examples() {
    for (file, schema, _) in FILES {
        let module = file.trim_end_matches(".yaml");
        let mut schema = schema();
        schema["title"] = format!("quorate {file}").into();
        assert_stored(&format!("../../assets/schemas/{module}.json"), &format!("{schema:#}\n"));
        let example =
            |suffix| std::fs::read_to_string(format!("../../packaging/examples/{file}{suffix}"));
        let example = example("").or_else(|_| example(".example")).unwrap();
        assert!(is_valid(module, &example), "{file}");
        assert!(!is_valid(module, &format!("{example}\nmisspelt: 1\n")), "{file}");
    }
}
