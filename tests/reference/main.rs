//! `docs/configuration.md` is generated from the doc comments of the structs that the configuration
//! files are read into. `UPDATE_GOLDEN=1` writes it again.

#![allow(clippy::unwrap_used, reason = "a failed expectation is a failed test")]

mod schemas;

use std::fmt::Write as _;

/// Each file, the module that reads it, and what it is for.
const FILES: [(&str, &str, &str); 9] = [
    ("cluster.yaml", "cluster", "The nodes of one cluster. It must be the same on every host."),
    ("policy.yaml", "policy", "When and where to fail over. Planes and agents read it."),
    ("agent.yaml", "agent", "One node's agent and its database."),
    ("plane.yaml", "plane", "The control plane."),
    ("allowlist.yaml", "allowlist", "Who may connect, and with which permission."),
    ("rbac.yaml", "rbac", "Roles and approval workflows. See [access](access.md)."),
    (
        "notifications.yaml",
        "notifications",
        "The plane's [channels](notifications.md). A key that ends in `_from` takes a [secret](notifications.md#secrets).",
    ),
    ("probes.yaml", "probes", "The plane's [probes](applications.md#probes)."),
    ("identity.yaml", "identity", "An operator's connection and credentials."),
];

/// The modules with sections that other modules' files use.
const SHARED: [&str; 10] = [
    "config/backup",
    "config/routes",
    "model/supervised",
    "config/redis",
    "config/secret",
    "config/store",
    "config/constraints",
    "config/mod",
    "config/pins",
    "model/topology",
];

fn source(module: &str) -> String {
    std::fs::read_to_string(format!("src/{module}.rs")).unwrap()
}

/// The lines between the braces of a struct or enum that rejects unknown keys.
fn body<'a>(sources: &'a [String], name: &str) -> Option<&'a str> {
    let mut items =
        sources.iter().flat_map(|source| source.split("#[serde(deny_unknown_fields").skip(1));
    items.find_map(|item| {
        let (head, rest) = item.split_once(" {\n")?;
        head.ends_with(&format!(" {name}")).then(|| rest.split("\n}").next())?
    })
}

/// A file's own module, then those that it shares.
fn sources(module: &str) -> Vec<String> {
    std::iter::once(source(&format!("config/{module}"))).chain(SHARED.map(source)).collect()
}

/// A field, or a variant that the fields after it belong to.
enum Item<'a> {
    Mode { name: String, doc: String },
    Key { name: &'a str, doc: String, kind: &'a str, required: bool },
}

fn items(section: &str) -> Vec<Item<'_>> {
    let (mut items, mut lines, mut attribute) = (vec![], vec![], "");
    for line in section.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            lines.push(text.trim());
        } else if line.starts_with("#[") {
            attribute = line;
        } else if let Some(variant) = line.strip_suffix(" {") {
            let doc = std::mem::take(&mut lines).join(" ");
            items.push(Item::Mode { name: variant.to_lowercase(), doc });
        } else if let Some((name, kind)) = line.trim_start_matches("pub ").split_once(": ") {
            let (attribute, doc) =
                (std::mem::take(&mut attribute), std::mem::take(&mut lines).join(" "));
            let renamed =
                attribute.split_once("rename = \"").and_then(|(_, rest)| rest.split('"').next());
            assert!(!doc.is_empty(), "{name} has no doc comment");
            let required = !attribute.contains("default") && !kind.starts_with("Option<");
            items.push(Item::Key {
                name: renamed.unwrap_or(name),
                doc,
                kind: kind.trim_end_matches(','),
                required,
            });
        }
    }
    items
}

/// One row for each key of a section, followed by the keys below it.
fn rows(sources: &[String], section: &str, prefix: &str, page: &mut String) {
    let mut mode = String::new();
    for item in items(section) {
        match item {
            Item::Mode { name, doc } => {
                writeln!(page, "| `{prefix}mode: {name}` | {doc} |").unwrap();
                mode = format!("With `mode: {name}`. ");
            }
            Item::Key { name, doc, kind, .. } => {
                let key = format!("{prefix}{name}");
                writeln!(page, "| `{key}` | {mode}{} |", doc.replace('|', "\\|")).unwrap();
                let mut types = kind.split(|c: char| !c.is_alphanumeric());
                // The keys of a secret are the same everywhere, and the manual explains them once.
                let below =
                    types.find_map(|name| body(sources, name)).filter(|_| !kind.contains("Secret"));
                if let Some(below) = below {
                    let each = match kind {
                        kind if kind.contains("Map<") => ".NAME",
                        kind if kind.contains("Vec<") => "[]",
                        _ => "",
                    };
                    rows(sources, below, &format!("{key}{each}."), page);
                }
            }
        }
    }
}

#[test]
fn the_configuration_reference_is_generated_from_the_code() {
    let mut page = String::from(
        "# Configuration reference\n\nGenerated from the code: `UPDATE_GOLDEN=1 cargo test --test \
         reference`. An unknown key is an error.\n[Files](files.md) has the syntax, units and \
         limits. Below, `a.b` is the key `b` in the section `a`, and\n`a[].b` is a key of each \
         entry of the list `a`.\n",
    );
    for (file, module, purpose) in FILES {
        let sources = sources(module);
        write!(page, "\n## {file}\n\n{purpose}\n\n| Key | Meaning |\n|---|---|\n").unwrap();
        rows(&sources, body(&sources[..1], "File").unwrap(), "", &mut page);
    }
    assert!(page.contains("`constraints.") && page.contains("`tls.ca`"), "sections are expanded");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write("docs/configuration.md", &page).unwrap();
    }
    let stored = std::fs::read_to_string("docs/configuration.md").unwrap();
    assert!(stored == page, "docs/configuration.md is out of date; set UPDATE_GOLDEN=1");
}
