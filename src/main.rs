//! Runs the command line, and tells it the commit that this binary was built from.

/// The start of the second word in the last line of Git's log of `HEAD` (see `build.rs`). Only these
/// bytes of the log reach the binary.
const COMMIT: Option<[u8; 7]> = {
    let log: &[u8] = include_bytes!(env!("QUORATE_HEAD_LOG"));
    let mut at = log.len().saturating_sub(1);
    while at > 0 && log[at - 1] != b'\n' {
        at -= 1;
    }
    while at < log.len() && log[at] != b' ' {
        at += 1;
    }
    match log.split_at(at).1 {
        [b' ', rest @ ..] => rest.first_chunk().copied(),
        _ => None,
    }
};

fn main() -> std::process::ExitCode {
    match COMMIT {
        Some(commit) => quorate_cli::main_of_commit(&String::from_utf8_lossy(&commit)),
        None => quorate_cli::main(),
    }
}
