//! Compiles the .proto files with protox, so that no protoc is needed on the machine, and names the build.

use std::process::Command;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=src/wire/quorate.proto");
    let descriptors = protox::compile(["quorate.proto"], ["src/wire"])?;
    tonic_prost_build::configure().compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed=src/store/etcd/etcd.proto");
    let descriptors = protox::compile(["etcd.proto"], ["src/store/etcd"])?;
    tonic_prost_build::configure().build_server(false).compile_fds(descriptors)?;
    let commit = commit().map_or(String::new(), |commit| format!("+{commit}"));
    println!("cargo:rustc-env=QUORATE_VERSION={}{commit}", std::env::var("CARGO_PKG_VERSION")?);
    Ok(())
}

/// Every commit on main is a release, so release builds carry it. Debug builds do not, because they
/// would be rebuilt after each commit.
fn commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    if std::env::var("PROFILE").ok()? != "release" || !std::path::Path::new(".git").exists() {
        return None;
    }
    println!("cargo:rerun-if-changed={}", git(&["rev-parse", "--git-path", "logs/HEAD"])?);
    git(&["rev-parse", "--short=7", "HEAD"])
}
