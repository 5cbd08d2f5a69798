//! Ends the sessions that have opened an empty fork during a promotion. They would go on reading and writing that
//! file after the saved one has taken its name.

use std::io;
use std::path::{Path, PathBuf};

use quorate_os as os;
use rustix::process::Signal;

use super::keep;

/// Runs in `recovery_end_command`, after the files are back and before any session can write.
pub fn end(data_dir: &Path) -> io::Result<()> {
    let Some(saved) = keep::manifest(data_dir).filter(|_| keep::is_armed(data_dir)) else {
        return Ok(());
    };
    let Some(postmaster) = os::postmaster(data_dir) else { return Ok(()) };
    let directories =
        saved.databases.iter().map(|(database, _)| data_dir.join(database).canonicalize());
    let directories = directories.collect::<io::Result<Vec<_>>>()?;
    for child in os::processes::children(postmaster) {
        // A process may exit at any moment.
        let open = std::fs::read_dir(format!("/proc/{child}/fd")).into_iter().flatten().flatten();
        let mut files = open.filter_map(|descriptor| descriptor.path().read_link().ok());
        if files.any(|file| is_replaced_fork(&file, &directories)) {
            os::signal(child, Signal::TERM);
        }
    }
    Ok(())
}

/// `file` is the target of a link in `/proc/PID/fd`, which the kernel marks once the file has no name.
fn is_replaced_fork(file: &Path, directories: &[PathBuf]) -> bool {
    let name = file.file_name().and_then(|name| name.to_str()?.strip_suffix(" (deleted)"));
    let (Some(directory), Some(number)) = (file.parent(), name) else { return false };
    directories.iter().any(|own| own == directory)
        && directory.join(format!("{number}_init")).exists()
}
