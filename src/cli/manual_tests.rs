//! Generates the command-line reference, and checks the manual's links and commands.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use regex_lite::Regex;

use crate::help;

const TABLE: &str = "\n| Argument | Meaning |\n|---|---|\n";

/// The options that the reference explains once, with a command that has them.
const COMMON: [(&str, &str, &[&str]); 4] = [
    ("Connection", "status", &["identity", "context", "plane", "cluster"]),
    ("Output", "status", &["output"]),
    ("Message", "hold", &["output"]),
    ("Display", "console", &["theme", "keymap", "ascii", "read-only"]),
];

fn row(argument: &clap::Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help());
    let mut help = help.map(ToString::to_string).unwrap_or_default();
    let default = argument.get_default_values().first().filter(|value| !value.is_empty());
    if let Some(default) = default.filter(|_| argument.get_action().takes_values()) {
        help = format!("{}. Default: `{}`.", help.trim_end_matches('.'), default.display());
    }
    let help = help.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    format!("| `{argument}` | {help} |\n")
}

/// A command's section of the reference, followed by those of its subcommands.
fn section(command: &clap::Command, path: &str, common: &[(&str, Vec<String>)], page: &mut String) {
    let path = format!("{path} {}", command.get_name());
    let about = command.get_long_about().or(command.get_about()).unwrap();
    let usage = command.clone().render_usage().to_string().replace("Usage: ", "");
    let usage = usage.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    write!(page, "\n### {path}\n\n{about}\n\n```text\n{usage}\n```\n").unwrap();
    for alias in command.get_visible_aliases() {
        writeln!(page, "\nAlias: `{alias}`").unwrap();
    }
    let listed = |a: &&clap::Arg| !a.is_hide_set() && a.get_id() != "help";
    let mut rows = Vec::from_iter(command.get_arguments().filter(listed).map(row));
    let mut links = vec![];
    for (title, shared) in common {
        if shared.iter().all(|row| rows.contains(row)) {
            rows.retain(|row| !shared.contains(row));
            links.push(format!("[{0}](#{0})", title.to_lowercase()));
        }
    }
    if !rows.is_empty() {
        write!(page, "{TABLE}{}", rows.concat()).unwrap();
    }
    if !links.is_empty() {
        writeln!(page, "\nCommon options: {}", links.join(", ")).unwrap();
    }
    for below in command.get_subcommands().filter(|c| !c.is_hide_set() && c.get_name() != "help") {
        section(below, &path, common, page);
    }
}

#[test]
fn the_reference_is_generated_from_the_definitions() {
    let mut command = help::command();
    command.build();
    let mut page = format!(
        "# Command-line reference\n\nGenerated from the code: `UPDATE_GOLDEN=1 tests/run --crate \
         cli manual_tests`.\n\n```text\n{}\n```\n\n## Common options\n",
        crate::EXIT_CODES
    );
    let common = COMMON.map(|(title, owner, names)| {
        let options = || command.find_subcommand(owner).unwrap().get_arguments();
        let find = |name: &&str| options().find(|one| one.get_long() == Some(name)).unwrap();
        (title, Vec::from_iter(names.iter().map(find).map(row)))
    });
    for (title, rows) in &common {
        write!(page, "\n### {title}\n{TABLE}{}", rows.concat()).unwrap();
    }
    for (heading, names) in help::GROUPS {
        write!(page, "\n## {heading}\n").unwrap();
        for name in names {
            section(command.find_subcommand(name).unwrap(), "quorate", &common, &mut page);
        }
    }
    let path = "../../docs/reference/cli.md";
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    assert!(std::fs::read_to_string(path).unwrap() == page, "{path}: set UPDATE_GOLDEN=1");
}

/// The text files at or below `path`.
fn files(path: impl AsRef<Path>) -> Vec<(PathBuf, String)> {
    let path = path.as_ref();
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|entry| files(entry.unwrap().path())).collect(),
        Err(_) => Vec::from_iter(std::fs::read_to_string(path).map(|text| (path.into(), text))),
    }
}

fn pages() -> Vec<(PathBuf, String)> {
    let all = ["../../README.md", "../../docs"].into_iter().flat_map(files);
    all.filter(|(path, _)| path.extension().is_some_and(|kind| kind == "md")).collect()
}

fn without_code(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

fn anchor(heading: &str) -> String {
    let is_kept = |c: &char| c.is_alphanumeric() || "-_ ".contains(*c);
    String::from_iter(heading.to_lowercase().chars().filter(is_kept)).trim_start().replace(' ', "-")
}

fn exists(file: &Path, wanted: &str) -> bool {
    let has_it = |page: String| {
        without_code(&page).lines().any(|line| line.starts_with('#') && anchor(line) == wanted)
    };
    file.exists() && (wanted.is_empty() || std::fs::read_to_string(file).is_ok_and(has_it))
}

#[test]
fn every_link_has_its_target() {
    let mut broken = vec![];
    for (path, page) in pages() {
        for rest in without_code(&page).split("](").skip(1).filter(|rest| !rest.starts_with("http"))
        {
            let link = rest.split(')').next().unwrap();
            let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
            let file = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            if !exists(&file, wanted) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert_eq!(broken, [""; 0]);
}

#[test]
fn the_index_links_to_every_page() {
    let index = std::fs::read_to_string("../../docs/README.md").unwrap();
    for (path, _) in pages().iter().filter(|(path, _)| path.iter().count() > 4) {
        let link = format!("]({})", path.strip_prefix("../../docs").unwrap().display());
        assert!(index.contains(&link), "{link}");
    }
}

/// Messages and comments name a page by its path or its file name, and a heading in quotes.
#[test]
fn every_page_and_heading_that_the_program_names_exists() {
    let named = Regex::new(
        r#"(?:"([A-Z][\w ,'-]+)" in `?([\w/-]+\.md)|(docs/[\w/-]+\.md))(?:#([\w-]+)|`?, "([A-Z][\w ,'-]+)")?"#,
    )
    .unwrap();
    let pages = pages();
    let mut broken = vec![];
    let mut headings = 0;
    for (path, text) in
        ["../../src", "../../packaging", "../../assets/monitoring"].into_iter().flat_map(files)
    {
        let joined: String = text.split("\\\n").map(str::trim_start).collect();
        for line in joined.replace("\\\"", "\"").lines().filter(|line| line.contains(".md")) {
            for found in named.captures_iter(line) {
                let first = |groups: &[usize]| {
                    groups.iter().find_map(|at| found.get(*at)).map_or("", |one| one.as_str())
                };
                let wanted = anchor(first(&[1, 4, 5]));
                headings += usize::from(!wanted.is_empty());
                if !pages
                    .iter()
                    .any(|(page, _)| page.ends_with(first(&[2, 3])) && exists(page, &wanted))
                {
                    broken.push(format!("{}: {}", path.display(), &found[0]));
                }
            }
        }
    }
    assert_eq!(broken, [""; 0]);
    assert!(headings >= 10, "{headings}");
}

#[test]
fn every_command_in_a_code_block_parses() {
    let start = r"(?:^ *|[|;&(] *|\bdo |\bsudo (?:-u \w+ )?|=\S* |=\S*/)";
    let call =
        Regex::new(&format!(r#"(?m){start}(quorate (?:"[^"]*"|'[^']*'|[^|;&<>)\n])+)"#)).unwrap();
    let mut command = help::command();
    let mut refused = vec![];
    let mut count = 0;
    for (path, page) in pages() {
        for block in page.split("```").skip(1).step_by(2).filter(|block| !block.starts_with("text"))
        {
            let block = block
                .replace("\\\n", " ")
                .replace(" 2>", " >")
                .replace("$plan", "DIGEST")
                .replace("DIGEST", "0123abcd");
            for found in call.captures_iter(&block) {
                count += 1;
                let words = shell_words::split(&found[1]).unwrap();
                if let Err(error) = command.try_get_matches_from_mut(words)
                    && !matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion)
                {
                    refused.push(format!("{}: {}\n{error}", path.display(), &found[1]));
                }
            }
        }
    }
    assert!(refused.is_empty(), "{}", refused.join("\n"));
    assert!(count > 200, "{count}");
}

#[test]
fn every_operation_names_a_command() {
    let program = help::command();
    for operation in quorate_model::operation::Operation::ALL {
        let found = operation
            .command()
            .split(' ')
            .try_fold(&program, |above, word| above.find_subcommand(word));
        assert!(found.is_some(), "{operation:?}");
    }
}
