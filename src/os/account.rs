//! A user of this host, for root to act as.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const LINKS_MAX: usize = 8;

/// Whether a link on the way to a path belongs neither to root nor to `owner`.
fn has_foreign_link(path: &Path, owner: u32, depth: usize) -> bool {
    // A trailing slash would hide a link.
    path.components().as_path().ancestors().any(|link| {
        let (Ok(target), Ok(found)) = (link.read_link(), link.symlink_metadata()) else {
            return false;
        };
        depth == 0
            || ![0, owner].contains(&found.uid())
            || has_foreign_link(&link.with_file_name(target), owner, depth - 1)
    })
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    pub uid: u32,
    /// The primary group is first.
    groups: Vec<u32>,
}

impl Account {
    /// Finds a user by name or number.
    pub fn named(user: &str) -> io::Result<Self> {
        let ask = |flag| {
            let answer = std::process::Command::new("id").args([flag, "--", user]).output().ok()?;
            answer
                .status
                .success()
                .then(|| String::from_utf8_lossy(&answer.stdout).trim().to_owned())
        };
        let find = || {
            let groups =
                ask("-G")?.split(' ').map(|group| group.parse().ok()).collect::<Option<_>>()?;
            Some(Self { name: ask("-un")?, uid: ask("-u")?.parse().ok()?, groups })
        };
        find().ok_or_else(|| io::Error::other(format!("this host has no user {user}")))
    }

    /// The owner of a path; `None` if that is root, or the path does not exist. It is an error if
    /// another user's link leads there, because that user would choose whom root acts as.
    pub fn owning(path: &Path) -> Option<io::Result<Self>> {
        let uid = path.metadata().ok()?.uid();
        if has_foreign_link(path, uid, LINKS_MAX) {
            let why =
                format!("a link in {} belongs to another user than its target", path.display());
            return Some(Err(io::Error::other(why)));
        }
        (uid != 0).then(|| Self::named(&uid.to_string()))
    }

    pub fn gid(&self) -> u32 {
        self.groups[0]
    }

    /// Does the work on a thread that has only this user's rights, as have the threads and programs
    /// that it starts.
    pub fn act<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        if self.uid == rustix::process::geteuid().as_raw() {
            return Ok(work());
        }
        std::thread::scope(|scope| {
            let thread = crate::threads::named("as-user");
            let work = || {
                crate::sys::switch_thread_to(self.uid, self.gid(), &self.groups).map(|()| work())
            };
            thread
                .spawn_scoped(scope, work)?
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}
