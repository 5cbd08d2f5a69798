//! Disks that fill up or fail.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::Cluster;

fn run(program: &str, arguments: &[&str]) {
    let done = Command::new(program).args(arguments).output().unwrap();
    assert!(done.status.success(), "{program} {arguments:?}: {done:?}");
}

/// A small tmpfs mounted over a directory until the test ends.
pub(crate) struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Mounts it, keeping the directory's contents.
    pub(crate) fn under(directory: &Path, size: &str) -> Self {
        let kept = directory.with_extension("kept");
        std::fs::rename(directory, &kept).unwrap();
        std::fs::create_dir(directory).unwrap();
        let text = directory.to_str().unwrap();
        run("mount", &["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs", text]);
        let disk = Self(directory.to_owned());
        run("cp", &["-a", &format!("{}/.", kept.display()), text]);
        std::fs::remove_dir_all(&kept).unwrap();
        disk
    }
    pub(crate) fn fill(&self) {
        use std::io::Write as _;
        let mut file = std::fs::File::create(self.0.join("ballast")).unwrap();
        while file.write_all(&[7; 4096]).is_ok() {}
    }
    pub(crate) fn free_space(&self) {
        std::fs::remove_file(self.0.join("ballast")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        run("umount", &["-l", self.0.to_str().unwrap()]);
    }
}

/// A preload library that makes store writes and flushes under a directory fail with EIO, or hang,
/// while a flag file exists.
const FAILING_DISK: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/types.h>
#include <unistd.h>
static int fails(int fd) {
    const char *flag = getenv("FAIL_WHILE"), *below = getenv("FAIL_BELOW");
    char link[64], path[4096];
    if (!flag || !below || access(flag, F_OK)) return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t n = readlink(link, path, sizeof path - 1);
    if (n < 0) return 0;
    path[n] = 0;
    return strncmp(path, below, strlen(below)) == 0 && strstr(path, ".sqlite");
}
#define WRAP(type, name, arguments, ...) \
    type name arguments { \
        static type (*real) arguments; \
        while (getenv("FAIL_BY_HANGING") && fails(fd)) usleep(10000); \
        if (fails(fd)) { errno = EIO; return -1; } \
        if (!real) real = (type (*) arguments) dlsym(RTLD_NEXT, #name); \
        return real(__VA_ARGS__); \
    }
WRAP(int, fsync, (int fd), fd)
WRAP(int, fdatasync, (int fd), fd)
WRAP(ssize_t, write, (int fd, const void *b, size_t n), fd, b, n)
WRAP(ssize_t, pwrite, (int fd, const void *b, size_t n, off_t o), fd, b, n, o)
WRAP(ssize_t, pwrite64, (int fd, const void *b, size_t n, off64_t o), fd, b, n, o)
"#;

/// Makes an agent's store fail while the file `flag` exists.
pub(crate) struct FailingDisk {
    library: String,
    below: String,
    pub(crate) flag: PathBuf,
}

impl FailingDisk {
    pub(crate) fn of(cluster: &Cluster, node: &str) -> Self {
        let node = cluster.node(node);
        let (source, library) = (node.join("fails.c"), node.join("fails.so"));
        std::fs::write(&source, FAILING_DISK).unwrap();
        let (from, to) = (source.to_str().unwrap(), library.to_str().unwrap());
        run("cc", &["-shared", "-fPIC", "-w", "-o", to, from, "-ldl"]);
        let below = node.join("state").to_str().unwrap().to_owned();
        Self { library: to.to_owned(), below, flag: node.join("disk-fails") }
    }
    pub(crate) fn environment(&self) -> [(&'static str, &str); 3] {
        [
            ("LD_PRELOAD", &self.library),
            ("FAIL_WHILE", self.flag.to_str().unwrap()),
            ("FAIL_BELOW", &self.below),
        ]
    }
}
