//! Checks of the source text that neither Cargo nor clippy can make.

use std::path::{Path, PathBuf};

fn files(directory: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(directory).unwrap().flatten() {
        let path = entry.path();
        if path.is_dir() {
            files(&path, found);
        } else if path.extension().is_some_and(|e| e == "rs") {
            found.push(path);
        }
    }
}

fn sources() -> Vec<(PathBuf, String)> {
    let mut found = vec![];
    files(Path::new("src"), &mut found);
    found.sort();
    found.into_iter().map(|path| (path.clone(), std::fs::read_to_string(&path).unwrap())).collect()
}

#[test]
fn every_file_says_what_it_is_for() {
    for (path, text) in sources() {
        assert!(
            text.starts_with("//! ") && !text.starts_with("//! stub"),
            "{} does not open with what it is for",
            path.display()
        );
    }
}

#[test]
fn pure_crates_deny_clocks_and_hash_maps() {
    for name in ["lease", "machine", "engine", "health", "runbook", "incident", "control", "sim"] {
        let text = std::fs::read_to_string(format!("src/{name}/lib.rs")).unwrap();
        assert!(
            text.contains("#![deny(clippy::disallowed_methods, clippy::disallowed_types)]"),
            "{name}"
        );
    }
}

#[test]
fn rejected_words_stay_out() {
    for (path, text) in sources() {
        for word in [
            concat!("TO", "DO"),
            concat!("FIX", "ME"),
            concat!("unimplemented", "!"),
            concat!("to", "do!"),
        ] {
            assert!(!text.contains(word), "{} contains {word}", path.display());
        }
    }
}

/// `docs/reference/rules.md` is the printed table; `UPDATE_GOLDEN=1` prints it again.
#[test]
fn the_printed_rules_are_the_rules_in_force() {
    let mut table = String::from(
        "# Rules\n\nPrinted from `src/model/rules.rs`; the number is in every audit record.\n\n| \
            rule | what it says |\n|---|---|\n",
    );
    for (number, sentence) in quorate_model::rules::RULES {
        table.push_str(&format!("| {number} | {sentence} |\n"));
    }
    let path = Path::new("docs/reference/rules.md");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, &table).unwrap();
    }
    assert_eq!(
        std::fs::read_to_string(path).unwrap_or_default(),
        table,
        "docs/reference/rules.md is stale: UPDATE_GOLDEN=1 cargo nextest run tidy"
    );
    let numbers: Vec<u16> = quorate_model::rules::RULES.iter().map(|(n, _)| *n).collect();
    let mut sorted = numbers.clone();
    sorted.sort_unstable();
    sorted.dedup();
    assert_eq!(sorted.len(), numbers.len(), "a rule's number is used once");
}

#[test]
fn threads_and_runtimes_are_built_with_a_stated_stack_size() {
    let may_build = |path: &Path| {
        // `runbook` is pure, and states its own size.
        path.ends_with("os/threads.rs")
            || path.ends_with("runbook/expression.rs")
            || path.to_string_lossy().ends_with("tests.rs")
    };
    for (path, text) in sources().iter().filter(|(path, _)| !may_build(path)) {
        let program = text.split("#[cfg(test)]\nmod tests").next().unwrap();
        for builder in ["thread::Builder::new", "new_current_thread", "new_multi_thread"] {
            assert!(
                !program.contains(builder),
                "{} has {builder}: use os::threads",
                path.display()
            );
        }
    }
}
