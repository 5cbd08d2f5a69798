//! How hard the host is pressed, and how full its volumes are.

use std::path::Path;
use std::sync::LazyLock;

/// The percentage of the last 10 s in which a task of this process's control group waited for `cpu`, `memory`
/// or `io`. It is the host's without cgroup v2, and `None` without pressure stall information.
pub fn pressure(pid: u32, resource: &str) -> Option<u64> {
    let read = |path: String| std::fs::read_to_string(path).ok();
    let groups = read(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let group = groups.lines().find_map(|line| line.strip_prefix("0::"));
    let own = group.and_then(|group| read(format!("/sys/fs/cgroup{group}/{resource}.pressure")));
    let text = own.or_else(|| read(format!("/proc/pressure/{resource}")))?;
    text.strip_prefix("some avg10=")?.split('.').next()?.parse().ok()
}

/// Both figures are the whole host's, whatever this process may use.
pub fn runnable_per_cpu() -> Option<u64> {
    static CPUS: LazyLock<u64> = LazyLock::new(|| {
        let all = crate::read_text("/proc/stat").unwrap_or_default();
        all.lines().skip(1).take_while(|line| line.starts_with("cpu")).count() as u64
    });
    let text = std::fs::read_to_string("/proc/loadavg").ok()?;
    text.split(' ').nth(3)?.split('/').next()?.parse::<u64>().ok()?.checked_div(*CPUS)
}

/// The bytes that this process can keep in the page cache: the least of what the host and each of its control
/// groups have available. What is cached already counts as available.
pub fn available_memory() -> Option<u64> {
    available_memory_under(Path::new("/"))
}

fn available_memory_under(root: &Path) -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(path).unwrap_or_default();
    let value = |text: &str, key: &str| {
        let rest = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(' '))?;
        rest.split_whitespace().next()?.parse::<u64>().ok()
    };
    let mut least = value(&read(&root.join("proc/meminfo")), "MemAvailable:")? << 10;
    for line in read(&root.join("proc/self/cgroup")).lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|it| it.1.split_once(":/"))
        else {
            continue;
        };
        let (mount, limits, usage, prefix): (_, &[_], _, _) = match controllers {
            "" => ("sys/fs/cgroup", &["max", "high"], "current", ""),
            "memory" => ("sys/fs/cgroup/memory", &["limit_in_bytes"], "usage_in_bytes", "total_"),
            _ => continue,
        };
        // A container may see its own group as the root.
        for directory in Path::new(group).ancestors().map(|group| root.join(mount).join(group)) {
            let number = |name: &str| {
                read(&directory.join(format!("memory.{name}"))).trim().parse::<u64>().ok()
            };
            let Some(limit) = limits.iter().filter_map(|name| number(name)).min() else { continue };
            let statistics = read(&directory.join("memory.stat"));
            let cached = ["active_file", "inactive_file"]
                .map(|key| value(&statistics, &format!("{prefix}{key}")));
            let used = number(usage).unwrap_or(0).saturating_sub(cached.iter().flatten().sum());
            least = least.min(limit.saturating_sub(used));
        }
    }
    Some(least)
}

/// As `df` counts it: what is reserved for root is neither used nor free.
#[derive(Clone, Copy)]
pub struct Usage {
    pub used: u64,
    pub free: u64,
}

/// The bytes and the inodes of the file system that holds `path`. Some file systems count no inodes.
pub fn volume(path: &Path) -> Option<(Usage, Option<Usage>)> {
    let found = rustix::fs::statvfs(path).ok().filter(|found| found.f_blocks > 0)?;
    let bytes = Usage {
        used: found.f_blocks.saturating_sub(found.f_bfree) * found.f_frsize,
        free: found.f_bavail * found.f_frsize,
    };
    let inodes = Usage { used: found.f_files.saturating_sub(found.f_ffree), free: found.f_favail };
    Some((bytes, (found.f_files > 0).then_some(inodes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tightest_control_group_limits_the_available_memory() {
        let available = |files: &[(&str, &str)]| {
            let root = tempfile::tempdir().unwrap();
            for (path, text) in [("proc/meminfo", "MemAvailable:    4 kB\n")].iter().chain(files) {
                let path = root.path().join(path);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }
            available_memory_under(root.path())
        };
        assert_eq!(available(&[]), Some(4_096));
        let version_2 = [
            ("proc/self/cgroup", "0::/a/b\n"),
            ("sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("sys/fs/cgroup/a/memory.high", "1000\n"),
            ("sys/fs/cgroup/a/memory.current", "900\n"),
            ("sys/fs/cgroup/a/memory.stat", "inactive_file 100\nactive_file 200\n"),
        ];
        assert_eq!(available(&version_2), Some(400));
        let container = [
            ("proc/self/cgroup", "5:pids:/\n4:memory:/docker/1\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "2000\n"),
            ("sys/fs/cgroup/memory/memory.usage_in_bytes", "500\n"),
        ];
        assert_eq!(available(&container), Some(1_500));
    }
}
