//! Keeps each incident's part of the journal in a file of its own, so that it can be replayed after
//! the store has pruned the rest.
//!
//! The journal is a series of segments, each beginning with a checkpoint. A recording is copied from
//! the store, and begins one segment early, so that it includes the moments before its incident was opened.
//! A second file has the samples of its charts.
//!
//! After a restore of the store, an incident's number can be used again. The earlier recording is
//! then renamed to `inc-N.journal.lost-TIME`.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};

use quorate_model::charts::{Sample, Samples};
use quorate_model::view::ClusterView;
use quorate_store::{Keys, Location, Sqlite, blocks};
use tokio::sync::mpsc;

use crate::day;
use crate::workers::RECORDINGS;

/// A recording stops at this size.
const FILE_MAX: u64 = 128 << 20;
/// A page ends with the line that reaches this size.
const PAGE_BYTES: usize = 1 << 20;
/// Lines that are copied at a time.
const BATCH_LINES: usize = 200;
/// Samples, or ranges of lines, that may wait to be written.
const WAITING_MAX: usize = 256;

/// The samples from before an incident that are kept with it: five minutes.
const LEAD_SAMPLES: usize = 60;

/// Shared while recordings are extended, and exclusive while one gets another key.
pub(super) static WRITING: std::sync::RwLock<()> = std::sync::RwLock::new(());

fn path(state_dir: &Path, incident: u64) -> PathBuf {
    state_dir.join("incidents").join(format!("inc-{incident}.journal"))
}

fn charts_path(state_dir: &Path, incident: u64) -> PathBuf {
    path(state_dir, incident).with_extension("charts")
}

/// Decides which lines belong to which incident. A worker copies them while the incident is open.
pub(super) struct Recorder {
    state_dir: PathBuf,
    /// The incident that was open when the plane started.
    resumed: Option<u64>,
    /// The ids of the first lines of the previous segment and the current one.
    segments: Option<[i64; 2]>,
    /// The incident being recorded, and the queue of ids up to which its lines are copied.
    recording: Option<(u64, mpsc::Sender<i64>)>,
    samples: Samples,
    /// The same for the samples.
    charting: Option<(u64, mpsc::Sender<Sample>)>,
    /// The queue of the day's samples.
    minutes: Option<mpsc::Sender<Sample>>,
}

impl Recorder {
    pub(super) fn new(state_dir: PathBuf, resumed: Option<u64>) -> Self {
        Self {
            state_dir,
            resumed,
            segments: None,
            recording: None,
            samples: Samples::default(),
            charting: None,
            minutes: None,
        }
    }

    /// Takes a sample if one is due, and keeps it with the open incident. Never waits.
    pub(super) fn sample(
        &mut self,
        store: &Sqlite,
        (view, records): (&ClusterView, u64),
        incident: Option<u64>,
    ) {
        let mut new = usize::from(self.samples.note(view));
        if new > 0 {
            self.samples.0.back_mut().into_iter().for_each(|sample| sample.records = Some(records));
            self.keep_minute(store);
        }
        self.charting.take_if(|(of, _)| Some(*of) != incident);
        let Some(number) = incident else { return };
        let (_, queue) = self.charting.get_or_insert_with(|| {
            new = LEAD_SAMPLES;
            let keys = store.keys().clone();
            let write = move |path: &Path, sample: Sample| append(path, &keys, &[sample.line()]);
            (number, writer(charts_path(&self.state_dir, number), self.resumed == incident, write))
        });
        self.samples.0.iter().rev().take(new).rev().for_each(|sample| _ = queue.try_send(*sample));
    }

    fn keep_minute(&mut self, store: &Sqlite) {
        let Some(minute) = self.samples.finished_minute() else { return };
        let queue = self.minutes.get_or_insert_with(|| {
            let (state_dir, keys) = (self.state_dir.clone(), store.keys().clone());
            RECORDINGS.queue(WAITING_MAX, move |minute| {
                if let Err(why) = day::append(&state_dir, &keys, &minute) {
                    tracing::warn!("cannot keep the charts in {}: {why}", state_dir.display());
                }
            })
        });
        let _ = queue.try_send(minute);
    }

    pub(super) fn recent_samples(&self) -> String {
        self.samples.0.iter().map(|sample| sample.line() + "\n").collect()
    }

    /// Takes the rows that `store` has just written, and the incident that is open. Never waits.
    pub(super) fn record(&mut self, store: &Sqlite, rows: &[String], incident: Option<u64>) {
        let end = store.journal_end();
        if end == 0 {
            return;
        }
        let mut id = end - rows.iter().map(|row| blocks::count(row)).sum::<i64>();
        let segments = self.segments.get_or_insert([id; 2]);
        let mut copied = segments[0];
        for row in rows {
            if blocks::begins_segment(row) {
                *segments = [segments[1], id];
            }
            id += blocks::count(row);
        }
        if let Some(number) =
            incident.filter(|n| self.recording.as_ref().is_none_or(|(of, _)| of != n))
        {
            let store = store.location();
            let write = move |path: &Path, end| {
                copy(&store, std::mem::replace(&mut copied, end)..end, path)
            };
            let queue = writer(path(&self.state_dir, number), self.resumed == incident, write);
            self.recording = Some((number, queue));
        }
        // A later range includes one that is left out. The last place is kept for the last range.
        if let Some((_, queue)) = &self.recording
            && (queue.capacity() > 1 || incident.is_none())
        {
            let _ = queue.try_send(end);
        }
        self.recording.take_if(|_| incident.is_none());
    }
}

/// The queue of a file, which is written until the first error.
fn writer<T: Send + 'static>(
    path: PathBuf,
    is_resumed: bool,
    mut write: impl FnMut(&Path, T) -> std::io::Result<()> + Send + 'static,
) -> mpsc::Sender<T> {
    let mut last: Option<std::io::Result<()>> = None;
    RECORDINGS.queue(WAITING_MAX, move |item| {
        if matches!(last, Some(Err(_))) {
            return;
        }
        let prepared = last.take().unwrap_or_else(|| prepare(&path, is_resumed));
        if let Err(why) = last.insert(prepared.and_then(|()| write(&path, item))) {
            tracing::warn!("the recording in {} stops here: {why}", path.display());
        }
    })
}

/// Opens a recording for appending, without the half line that a crash may have left.
fn prepare(path: &Path, is_resumed: bool) -> std::io::Result<()> {
    let _writing = WRITING.read();
    path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
    // A store that was restored from a backup uses the numbers of lost incidents again.
    if !is_resumed && path.exists() {
        std::fs::rename(path, path.with_added_extension(format!("lost-{}", quorate_os::wall().0)))?;
    }
    let file = File::options().create(true).read(true).append(true).open(path)?;
    let mut reader = BufReader::new(&file);
    let mut line = vec![];
    let mut whole = 0;
    while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
        whole += std::mem::take(&mut line).len() as u64;
    }
    file.set_len(whole)
}

fn copy(store: &Location, ids: Range<i64>, path: &Path) -> std::io::Result<()> {
    use std::io::Error;
    let store = store.open().map_err(Error::other)?;
    for first in ids.clone().step_by(BATCH_LINES) {
        let batch = first..ids.end.min(first.saturating_add_unsigned(BATCH_LINES as u64));
        let lines = store.journal_lines(batch.clone()).map_err(Error::other)?;
        if lines.len() < batch.count() {
            return Err(Error::other("the store no longer has the next lines"));
        }
        append(path, store.keys(), &lines)?;
    }
    Ok(())
}

fn append(path: &Path, keys: &Keys, lines: &[String]) -> std::io::Result<()> {
    let _writing = WRITING.read();
    let mut file = File::options().append(true).open(path)?;
    let text: std::io::Result<String> = lines.iter().map(|line| stored(keys, line)).collect();
    file.write_all(text?.as_bytes())?;
    if file.stream_position()? >= FILE_MAX {
        return Err(std::io::Error::other(format!("it has reached {} MiB", FILE_MAX >> 20)));
    }
    Ok(())
}

pub(super) fn stored(keys: &Keys, line: &str) -> std::io::Result<String> {
    Ok(keys.encrypt_line(line).map_err(std::io::Error::other)? + "\n")
}

fn plain(keys: &Keys, line: &str) -> std::io::Result<String> {
    keys.decrypt_line(line).map_err(std::io::Error::other)
}

/// Stores every recording again with the key for new values.
pub fn reencrypt(state_dir: &Path, keys: &Keys) -> std::io::Result<()> {
    for name in ["incidents", day::DIRECTORY] {
        let entries = match std::fs::read_dir(state_dir.join(name)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            entries => entries?.collect::<Result<Vec<_>, _>>()?,
        };
        for path in entries.iter().map(std::fs::DirEntry::path) {
            let _writing = WRITING.write();
            let text = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
            let whole = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
            let lines = whole.map(|line| stored(keys, &plain(keys, line)?));
            // Only a day's file goes on after half a line.
            let lines = lines.filter(|line| line.is_ok() || name != day::DIRECTORY);
            quorate_os::write_durably(&path, &lines.collect::<std::io::Result<String>>()?)?;
        }
    }
    Ok(())
}

/// Whole lines of a recording from byte `offset` on, and the offset of the next page.
pub(super) fn page(
    state_dir: &Path,
    keys: &Keys,
    incident: u64,
    offset: u64,
) -> std::io::Result<(String, Option<u64>)> {
    page_of(&path(state_dir, incident), keys, offset)
}

/// The same for its samples. An incident of an earlier release has none.
pub(super) fn charts_page(
    state_dir: &Path,
    keys: &Keys,
    incident: u64,
    offset: u64,
) -> std::io::Result<(String, Option<u64>)> {
    let path = charts_path(state_dir, incident);
    if path.try_exists()? { page_of(&path, keys, offset) } else { Ok(Default::default()) }
}

fn page_of(path: &Path, keys: &Keys, offset: u64) -> std::io::Result<(String, Option<u64>)> {
    let mut file = BufReader::new(File::open(path)?);
    file.seek(SeekFrom::Start(offset))?;
    let mut lines = String::new();
    let mut line = vec![];
    while lines.len() < PAGE_BYTES {
        line.clear();
        if file.read_until(b'\n', &mut line)? == 0 || !line.ends_with(b"\n") {
            return Ok((lines, None));
        }
        lines.extend([&plain(keys, String::from_utf8_lossy(&line).trim_end())?, "\n"]);
    }
    Ok((lines, Some(file.stream_position()?)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_store::{Batch, Store as _};

    #[test]
    fn a_recording_begins_one_segment_early_and_continues_after_a_crash() {
        let directory = tempfile::tempdir().unwrap();
        let keys = Keys::new(quorate_store::Key::parse(&"ab".repeat(32)).ok(), vec![]);
        let mut store =
            Sqlite::open_with_keys(&directory.path().join("store"), keys.clone()).unwrap();
        let lines = |text: &str| {
            text.split(' ').map(|l| l.replace('F', "{\"format\":3}")).collect::<Vec<_>>()
        };
        let mut run = |resumed, batches: &[(&str, Option<u64>)], expected: &str| {
            let mut recorder = Recorder::new(directory.path().into(), resumed);
            for (text, incident) in batches {
                store.append(&Batch { journal: &lines(text), ..Batch::default() }).unwrap();
                recorder.record(&store, &lines(text), *incident);
            }
            let recorded = || page(directory.path(), &keys, 1, 0).unwrap_or_default().0;
            let began = std::time::Instant::now();
            while recorded() != lines(expected).join("\n") {
                assert!(began.elapsed().as_secs() < 60, "{}", recorded());
                std::thread::yield_now();
            }
        };
        run(None, &[("F a F b F c", None), ("d", Some(1))], "F b F c d ");
        let mut file = File::options().append(true).open(path(directory.path(), 1)).unwrap();
        file.write_all(b"{\"inp").unwrap();
        run(Some(1), &[("F e", Some(1)), ("f", None), ("g", None)], "F b F c d F e f ");
        // Another incident with the same number, and more lines than one batch.
        let long = format!("F{}", " h".repeat(250));
        run(None, &[(&long, Some(1))], &format!("{long} "));
    }
}
