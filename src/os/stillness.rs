//! Detects stalled processes. A process that cannot be queried is judged by how much it reads and
//! writes. Waiting for the disk counts as progress.

use quorate_model::{Span, Timestamp};

use crate::processes::stat;

/// Tracks how long a set of processes has made no progress.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stillness {
    work: u64,
    since: Option<Timestamp>,
}

impl Stillness {
    /// How long `pids` together have read and written fewer than `least` bytes; zero if `pids` is
    /// empty.
    pub fn observe(&mut self, pids: &[u32], least: u64, now: Timestamp) -> Span {
        let each: Vec<Option<u64>> = pids.iter().map(|pid| work(*pid)).collect();
        let work = each.iter().flatten().sum();
        let busy = pids.iter().any(|pid| stat(*pid).is_some_and(|s| s.waits_for_disk()));
        // Missing counters do not count as a stall.
        if pids.is_empty() || busy || each.contains(&None) {
            *self = Self { work, since: None };
        }
        self.note(work, least, now)
    }

    /// The length of the stall, when the caller knows by other means that it continues.
    pub fn goes_on(&mut self, now: Timestamp) -> Span {
        now.since(*self.since.get_or_insert(now))
    }

    fn note(&mut self, work: u64, least: u64, now: Timestamp) -> Span {
        match self.since {
            Some(since) if work.abs_diff(self.work) < least => now.since(since),
            _ => {
                *self = Self { work, since: Some(now) };
                Span::ZERO
            }
        }
    }
}

/// Bytes that a process has read and written so far, pipes and sockets included (proc(5), `io`).
fn work(raw: u32) -> Option<u64> {
    let text = crate::read_text(format!("/proc/{raw}/io")).ok()?;
    let counted = |line: &str| {
        let (name, count) = line.split_once(": ")?;
        matches!(name, "rchar" | "wchar").then(|| count.parse::<u64>().ok())?
    };
    Some(text.lines().filter_map(counted).sum())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn a_process_is_idle_until_it_does_enough_work() {
        let mut still = Stillness::default();
        let at = |s: u64| Timestamp(s * 1_000_000_000);
        assert_eq!(still.note(100, 50, at(1)), Span::ZERO);
        assert_eq!(still.note(120, 50, at(4)), Span::secs(3));
        assert_eq!(still.note(149, 50, at(5)), Span::secs(4));
        assert_eq!(still.note(150, 50, at(6)), Span::ZERO);
        assert_eq!(still.note(150, 50, at(9)), Span::secs(3));
    }

    #[test]
    fn reads_and_writes_count_as_work() {
        let mut cat =
            Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (mut to, mut from) = (cat.stdin.take().unwrap(), cat.stdout.take().unwrap());
        to.write_all(&[b'x'; 10]).unwrap();
        std::io::Read::read_exact(&mut from, &mut [0; 10]).unwrap();
        let before = work(cat.id()).unwrap();
        to.write_all(&[b'x'; 1_000]).unwrap();
        std::io::Read::read_exact(&mut from, &mut [0; 1_000]).unwrap();
        assert_eq!(work(cat.id()).unwrap() - before, 2_000);
        drop(to);
        cat.wait().unwrap();
        assert_eq!(Stillness::default().observe(&[], 1, Timestamp(5)), Span::ZERO);
    }
}
