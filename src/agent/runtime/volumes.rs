//! Probes each volume of a running server, and that of the agent's state, with a small synchronous write. The
//! health checks write only WAL, so they pass while another volume is frozen.
//!
//! Each volume has its own thread, and so one outstanding probe. The file is unlinked, so a crash
//! leaves nothing behind.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::Thread;

use quorate_model::observation::DiskSpace;
use quorate_model::strain::{VolumeFault, VolumeState};
use quorate_model::{Span, Timestamp};
use quorate_os as os;

const PROBE_INTERVAL: Span = Span::secs(5);
/// A probe that has taken this long is reported.
const LATE: Span = Span::secs(5);

/// What one volume's probes have shown. No I/O.
#[derive(Debug, Default)]
struct Evidence {
    is_wanted: bool,
    has_begun: bool,
    /// The start of the first probe that has not succeeded.
    waits_since: Option<Timestamp>,
    /// The last probe failed, so the device's other writes excuse nothing.
    has_failed: bool,
    device: Option<u64>,
    /// While a probe waits: the device's count of completed writes, and when it last rose.
    device_writes: Option<(u64, Timestamp)>,
}

impl Evidence {
    fn begin(&mut self, now: Timestamp) {
        self.has_begun = true;
        self.waits_since.get_or_insert(now);
    }

    fn end(&mut self, result: &io::Result<()>) {
        // A full disk or a missing permission is an answer, and other checks report it.
        let is_broken = |error: &io::Error| {
            let code = rustix::io::Errno::from_io_error(error);
            matches!(code, Some(rustix::io::Errno::IO | rustix::io::Errno::ROFS))
        };
        self.has_failed = result.as_ref().is_err_and(is_broken);
        if !self.has_failed {
            self.waits_since = None;
            self.device_writes = None;
        }
    }

    /// `completed` counts the writes of a device.
    fn state(
        &mut self,
        now: Timestamp,
        frozen_after: Span,
        completed: impl FnOnce(u64) -> Option<u64>,
    ) -> Option<VolumeState> {
        let since = self.waits_since?;
        if let Some(count) = self.device.filter(|_| !self.has_failed).and_then(completed) {
            let known = self.device_writes.get_or_insert((count, since));
            if known.0 != count {
                *known = (count, now);
            }
        }
        let still = now.since(self.device_writes.map_or(since, |(_, rose)| rose));
        (now.since(since) >= LATE).then_some(match still {
            _ if still < LATE => VolumeState::Slow,
            _ if still < frozen_after || frozen_after == Span::ZERO => VolumeState::Stalled,
            _ => VolumeState::Frozen,
        })
    }
}

fn locked(evidence: &Mutex<Evidence>) -> MutexGuard<'_, Evidence> {
    evidence.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Probe {
    evidence: Arc<Mutex<Evidence>>,
    thread: Thread,
}

/// The probes, by the path of their volume.
pub(super) struct Volumes {
    frozen_after: Span,
    probes: BTreeMap<String, Probe>,
}

impl Volumes {
    /// With a `frozen_after` of zero, no volume counts as frozen.
    pub(super) fn new(frozen_after: Span) -> Self {
        Self { frozen_after, probes: BTreeMap::new() }
    }

    /// Probes PostgreSQL's volumes from now on, if it runs, and returns their faults.
    pub(super) fn faults(
        &mut self,
        disks: &[DiskSpace],
        is_running: bool,
    ) -> Option<Vec<VolumeFault>> {
        self.probes.retain(|path, _| disks.iter().any(|disk| disk.path == *path));
        let mut faults = vec![];
        let mut is_known = is_running;
        for (disk, directory) in disks.iter().filter_map(|disk| Some((disk, directory_of(disk)?))) {
            faults.extend(self.probe(disk, directory, is_running));
            is_known &=
                self.probes.get(&disk.path).is_some_and(|it| locked(&it.evidence).has_begun);
        }
        // A probe that still waits after the server was killed shows why it cannot start.
        (is_known || !faults.is_empty()).then_some(faults)
    }

    /// The same for the agent's state, and for the files of a Redis. `runs_redis` is `None` without one.
    pub(super) fn other_faults(
        &mut self,
        disks: &[DiskSpace],
        runs_redis: Option<bool>,
    ) -> Vec<VolumeFault> {
        let fault = |disk: &DiskSpace| {
            let is_wanted = if disk.what == "state" { true } else { runs_redis? };
            self.probe(disk, disk.path.clone().into(), is_wanted)
        };
        disks.iter().filter_map(fault).collect()
    }

    fn probe(
        &mut self,
        disk: &DiskSpace,
        directory: PathBuf,
        is_wanted: bool,
    ) -> Option<VolumeFault> {
        if is_wanted && !self.probes.contains_key(&disk.path) {
            self.probes.insert(disk.path.clone(), start(directory).ok()?);
        }
        let probe = self.probes.get(&disk.path)?;
        let mut evidence = locked(&probe.evidence);
        if std::mem::replace(&mut evidence.is_wanted, is_wanted) != is_wanted {
            probe.thread.unpark();
        }
        let state = evidence.state(os::now(), self.frozen_after, completed_writes)?;
        Some(VolumeFault {
            path: disk.path.clone(),
            is_tablespace: disk.what == "tablespace",
            state,
        })
    }
}

/// Where to write. A write in the data directory itself, or in `pg_wal`, would wake the idle adapter.
fn directory_of(disk: &DiskSpace) -> Option<PathBuf> {
    let path = Path::new(&disk.path);
    match disk.what.as_str() {
        "data" => Some(path.join("base")),
        "wal" => Some(path.join("archive_status")),
        "tablespace" => Some(path.into()),
        _ => None,
    }
}

fn start(directory: PathBuf) -> io::Result<Probe> {
    let evidence = Arc::new(Mutex::new(Evidence { is_wanted: true, ..Evidence::default() }));
    let shared = Arc::downgrade(&evidence);
    let thread = os::threads::named("volume").spawn(move || run(&directory, &shared))?;
    Ok(Probe { evidence, thread: thread.thread().clone() })
}

fn run(directory: &Path, shared: &Weak<Mutex<Evidence>>) {
    let mut file = None;
    while let Some(evidence) = shared.upgrade() {
        if locked(&evidence).is_wanted {
            locked(&evidence).begin(os::now());
            let device = std::fs::metadata(directory).ok().map(|found| found.dev());
            // Another volume may have been mounted there.
            if std::mem::replace(&mut locked(&evidence).device, device) != device {
                file = None;
            }
            let result = write(directory, &mut file);
            locked(&evidence).end(&result);
        } else {
            // An open file would keep the volume from being unmounted.
            file = None;
            let mut evidence = locked(&evidence);
            *evidence = Evidence { is_wanted: evidence.is_wanted, ..Evidence::default() };
        }
        drop(evidence);
        std::thread::park_timeout(PROBE_INTERVAL.std());
    }
}

/// Overwrites one block, which needs neither free space nor a commit of the file system's journal.
fn write(directory: &Path, kept: &mut Option<File>) -> io::Result<()> {
    let file = kept.take().map_or_else(|| tempfile::tempfile_in(directory), Ok)?;
    file.write_all_at(&[1; 4096], 0)?;
    file.sync_data()?;
    *kept = Some(file);
    Ok(())
}

/// `None` without a block device, as with NFS. The format is in the kernel's `block/stat.rst`.
fn completed_writes(device: u64) -> Option<u64> {
    let device = rustix::fs::Dev::try_from(device).ok()?;
    let path =
        format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(device), rustix::fs::minor(device));
    os::read_text(path).ok()?.split_whitespace().nth(4)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::VolumeState::{Frozen, Slow, Stalled};
    use super::*;

    fn at(second: u64) -> Timestamp {
        Timestamp(Span::secs(second).0)
    }

    /// The states after 4, 10 and 30 s of a probe, while the device's count follows `writes`.
    fn states(result: Option<Errno>, writes: fn(u64) -> Option<u64>) -> [Option<VolumeState>; 3] {
        let mut evidence = Evidence { device: Some(1), ..Evidence::default() };
        evidence.begin(at(0));
        result.into_iter().for_each(|error| evidence.end(&Err(error.into())));
        let all =
            (0..=30).map(|second| evidence.state(at(second), Span::secs(30), |_| writes(second)));
        let all = Vec::from_iter(all);
        [all[4], all[10], all[30]]
    }

    #[test]
    fn a_volume_is_frozen_only_after_the_limit_without_any_write() {
        assert_eq!(states(None, |_| Some(7)), [None, Some(Stalled), Some(Frozen)]);
        assert_eq!(states(None, |_| None), [None, Some(Stalled), Some(Frozen)], "no block device");
        assert_eq!(states(None, Some), [None, Some(Slow), Some(Slow)], "a heavy checkpoint");
    }

    #[test]
    fn a_full_volume_answers_but_a_read_only_one_does_not() {
        assert_eq!(states(Some(Errno::NOSPC), |_| Some(7)), [None; 3]);
        assert_eq!(states(Some(Errno::ROFS), Some), [None, Some(Stalled), Some(Frozen)]);
    }

    #[test]
    fn a_completed_write_starts_the_count_again() {
        let mut evidence = Evidence::default();
        evidence.begin(at(0));
        evidence.end(&Ok(()));
        evidence.begin(at(25));
        assert_eq!(evidence.state(at(35), Span::secs(30), |_| None), Some(Stalled));
        assert_eq!(evidence.state(at(999), Span::ZERO, |_| None), Some(Stalled), "no limit");
    }
}
