//! Tells `main.rs` where to find the commit.

use std::path::{Path, PathBuf};
use std::process::Command;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-env=QUORATE_HEAD_LOG={}", head_log()?.display());
    Ok(())
}

/// A file whose last line has the checked-out commit as its second word, as Git's log of `HEAD` does.
/// `main.rs` includes it, so a commit rebuilds only the binary. For a debug build, and outside a Git
/// checkout, the file is empty.
fn head_log() -> Result<PathBuf, Box<dyn std::error::Error>> {
    let is_stamped = std::env::var("PROFILE")? == "release" && Path::new(".git").exists();
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok().filter(|_| is_stamped)?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let file = |name| std::fs::canonicalize(git(&["rev-parse", "--git-path", name])?).ok();
    // Run again if the checkout is moved, or is no longer one.
    file("config").inspect(|config| println!("cargo:rerun-if-changed={}", config.display()));
    if let Some(log) = file("logs/HEAD") {
        return Ok(log);
    }
    for changing in ["HEAD", "refs"].into_iter().filter_map(file) {
        println!("cargo:rerun-if-changed={}", changing.display());
    }
    let log = Path::new(&std::env::var("OUT_DIR")?).join("head-log");
    std::fs::write(
        &log,
        git(&["rev-parse", "HEAD"]).map_or(String::new(), |id| format!("0 {id}")),
    )?;
    Ok(log)
}
