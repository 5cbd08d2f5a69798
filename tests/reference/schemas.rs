//! The JSON Schemas in `assets/schemas`, generated from the same structs as the reference.

use std::process::Command;

use serde_json::{Map, Value, json};

use crate::{FILES, Item, body, items, source, sources};

/// The modules with enums that the files use.
const ENUMS: [&str; 6] = [
    "model/database",
    "model/notification",
    "model/constraints",
    "model/protection",
    "model/share",
    "config/agent",
];

fn snake_case(name: &str) -> String {
    let words = name.chars().map(|c| if c.is_uppercase() { format!("_{c}") } else { c.into() });
    words.collect::<String>().trim_start_matches('_').to_lowercase()
}

/// The words that an enum without fields accepts.
fn variants(sources: &[String], name: &str) -> Option<Vec<String>> {
    let all: Vec<String> = sources.iter().cloned().chain(ENUMS.map(source)).collect();
    let (_, rest) = all.iter().find_map(|text| text.split_once(&format!("enum {name} {{\n")))?;
    let (mut words, mut attribute) = (vec![], "");
    for line in rest.split("\n}").next()?.lines().map(str::trim).filter(|l| !l.starts_with("//")) {
        if line.starts_with("#[") {
            attribute = line;
            continue;
        }
        let attribute = std::mem::take(&mut attribute);
        words.extend(attribute.split('"').skip(1).step_by(2).map(String::from));
        if !attribute.contains("skip") && !attribute.contains("rename") {
            words.push(snake_case(line.trim_end_matches(',')));
        }
    }
    Some(words)
}

fn of_type(sources: &[String], kind: &str) -> Value {
    let (name, inner) = kind.split_once('<').map_or((kind, ""), |(a, b)| (a, &b[..b.len() - 1]));
    match name {
        "Option" | "Spanned" => of_type(sources, inner),
        "Vec" => json!({"type": "array", "items": of_type(sources, inner)}),
        "BTreeMap" => {
            let values = of_type(sources, inner.split_once(", ").unwrap().1);
            json!({"type": "object", "additionalProperties": values})
        }
        // YAML reads `1.3` as a number, and quorate takes it as text where it expects text.
        "String" | "PathBuf" => json!({"type": ["string", "number"]}),
        "Planes" | "Regions" => json!({"type": ["string", "array"], "items": {"type": "string"}}),
        "bool" => json!({"type": "boolean"}),
        "Decimal" => json!({"type": ["number", "string"]}),
        "f64" => json!({"type": "number"}),
        "i64" => json!({"type": "integer"}),
        "u16" | "u32" | "u64" | "usize" => json!({"type": "integer", "minimum": 0}),
        // These may be quoted, or carry a unit.
        "Whole" | "SecondsUpTo" | "Days" | "Facility" | "Percent" | "Seconds" | "Millis"
        | "Bytes" | "Mebibytes" => {
            json!({"type": ["integer", "string"], "minimum": 0})
        }
        _ => match body(sources, name) {
            Some(section) => of_section(sources, section),
            None => json!({"enum": variants(sources, name).ok_or(name).unwrap()}),
        },
    }
}

/// A struct, or an enum whose variants are chosen by `mode`.
fn of_section(sources: &[String], section: &str) -> Value {
    let mut objects: Vec<(Map<String, Value>, Vec<String>)> = vec![];
    for item in items(section) {
        match item {
            Item::Mode { name, doc } => {
                let mode = [("mode".into(), json!({"const": name, "description": doc}))];
                objects.push((Map::from_iter(mode), vec!["mode".into()]));
            }
            Item::Key { name, doc, kind, required } => {
                if objects.is_empty() {
                    objects.push(Default::default());
                }
                let (properties, needed) = objects.last_mut().unwrap();
                let mut schema = of_type(sources, kind);
                schema["description"] = doc.into();
                properties.insert(name.into(), schema);
                needed.extend(required.then(|| name.into()));
            }
        }
    }
    let object = |(properties, required)| json!({"type": "object", "additionalProperties": false, "properties": properties, "required": required});
    let mut objects: Vec<Value> = objects.into_iter().map(object).collect();
    if objects.len() == 1 { objects.remove(0) } else { json!({ "oneOf": objects }) }
}

/// Whether a real validator accepts the YAML.
fn is_valid(module: &str, yaml: &str) -> bool {
    let instance = tempfile::NamedTempFile::new().unwrap();
    serde_json::to_writer(&instance, &serde_saphyr::from_str::<Value>(yaml).unwrap()).unwrap();
    let mut validator = Command::new("/usr/bin/python3");
    validator.args(["-W", "ignore", "-m", "jsonschema", "--instance"]).arg(instance.path());
    validator.arg(format!("assets/schemas/{module}.json")).status().unwrap().success()
}

#[test]
fn the_schemas_are_generated_from_the_code_and_accept_the_examples() {
    for (file, module, _) in FILES {
        let sources = sources(module);
        let mut schema = of_section(&sources, body(&sources[..1], "File").unwrap());
        schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
        schema["title"] = format!("quorate {file}").into();
        let (path, text) = (format!("assets/schemas/{module}.json"), format!("{schema:#}\n"));
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&path, &text).unwrap();
        }
        assert!(std::fs::read_to_string(&path).unwrap() == text, "{path}: set UPDATE_GOLDEN=1");
        let example =
            |suffix| std::fs::read_to_string(format!("packaging/examples/{file}{suffix}"));
        let example = example("").or_else(|_| example(".example")).unwrap();
        assert!(is_valid(module, &example), "{file}");
        assert!(!is_valid(module, &format!("{example}\nmisspelt: 1\n")), "{file}");
    }
}
