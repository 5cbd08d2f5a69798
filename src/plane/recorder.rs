//! Keeps each incident's part of the journal in a file of its own, so that it can be replayed after
//! the store has pruned the rest.
//!
//! The journal is a series of segments, each beginning with a checkpoint. The last two are held in
//! memory, so that a recording includes the moments before its incident was opened.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use crate::store::Keys;

/// A recording stops at this size.
const FILE_MAX: u64 = 128 << 20;
/// A page ends with the line that reaches this size.
const PAGE_BYTES: usize = 1 << 20;
/// Batches that may wait for a slow disk.
const WAITING_MAX: usize = 1_024;

fn path(state_dir: &Path, incident: u64) -> PathBuf {
    state_dir.join("incidents").join(format!("inc-{incident}.journal"))
}

/// Lines that have been stored, and the number of the incident that is open.
type Batch = (Vec<String>, Option<u64>);

/// The queue of the recording thread.
pub(super) struct Recorder {
    batches: mpsc::SyncSender<Batch>,
    /// A batch was dropped, so lines are useless until the next checkpoint.
    has_gap: bool,
}

impl Recorder {
    /// `resumed` is the incident that was open when the plane started.
    pub(super) fn start(state_dir: PathBuf, keys: Keys, resumed: Option<u64>) -> Self {
        let (batches, waiting) = mpsc::sync_channel::<Batch>(WAITING_MAX);
        std::thread::spawn(move || {
            let _ = rustix::process::nice(10);
            let mut recording =
                Recording { state_dir, keys, resumed, segments: Default::default(), file: None };
            waiting.iter().for_each(|(lines, incident)| recording.take(&lines, incident));
        });
        Self { batches, has_gap: false }
    }

    /// Never waits.
    pub(super) fn record(&mut self, lines: Vec<String>, incident: Option<u64>) {
        let lines = lines.into_iter().skip_while(|line| self.has_gap && !begins_segment(line));
        let lines: Vec<String> = lines.collect();
        self.has_gap &= lines.is_empty();
        self.has_gap |= self.batches.try_send((lines, incident)).is_err();
    }
}

fn begins_segment(line: &str) -> bool {
    line.starts_with("{\"format\":")
}

struct Recording {
    state_dir: PathBuf,
    keys: Keys,
    resumed: Option<u64>,
    /// The previous segment and the current one.
    segments: [String; 2],
    /// The incident being recorded, and its file unless that is full or has failed.
    file: Option<(u64, Option<File>)>,
}

impl Recording {
    fn take(&mut self, lines: &[String], incident: Option<u64>) {
        if let Some(number) = incident.filter(|n| self.file.as_ref().is_none_or(|(of, _)| of != n))
        {
            let file = self.open(number).inspect_err(|error| {
                tracing::warn!("the journal of inc-{number} cannot be recorded: {error}");
            });
            self.file = Some((number, file.ok()));
            self.write(&self.segments.concat());
        }
        let mut text = String::new();
        for line in lines {
            if begins_segment(line) {
                self.segments[0] = std::mem::take(&mut self.segments[1]);
            }
            self.segments[1].extend([line, "\n"]);
            text.extend(self.file.is_some().then_some([line.as_str(), "\n"]).into_iter().flatten());
        }
        self.write(&text);
        self.file.take_if(|_| incident.is_none());
    }

    /// Opens a recording for appending, without the half line that a crash may have left.
    fn open(&self, incident: u64) -> std::io::Result<File> {
        let path = path(&self.state_dir, incident);
        std::fs::create_dir_all(path.parent().unwrap_or(&self.state_dir))?;
        // A store that was restored from a backup uses the numbers of lost incidents again.
        if self.resumed != Some(incident) && path.exists() {
            std::fs::rename(&path, path.with_extension(format!("lost-{}", crate::os::wall().0)))?;
        }
        let file = File::options().create(true).read(true).append(true).open(path)?;
        let (mut reader, mut line, mut whole) = (BufReader::new(&file), vec![], 0);
        while reader.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            whole += std::mem::take(&mut line).len() as u64;
        }
        file.set_len(whole)?;
        Ok(file)
    }

    fn write(&mut self, text: &str) {
        let Some((number, slot)) = &mut self.file else { return };
        let Some(file) = slot.as_mut().filter(|_| !text.is_empty()) else { return };
        let written =
            text.lines().map(|line| stored(&self.keys, line)).collect::<std::io::Result<String>>();
        let written = written
            .and_then(|text| file.write_all(text.as_bytes()))
            .and_then(|()| file.stream_position());
        let why = match written {
            Ok(length) if length < FILE_MAX => return,
            Ok(_) => format!("it has reached {} MiB", FILE_MAX >> 20),
            Err(error) => error.to_string(),
        };
        tracing::warn!("the recording of inc-{number} stops here: {why}");
        *slot = None;
    }
}

fn stored(keys: &Keys, line: &str) -> std::io::Result<String> {
    Ok(keys.encrypt_line(line).map_err(std::io::Error::other)? + "\n")
}

fn plain(keys: &Keys, line: &str) -> std::io::Result<String> {
    keys.decrypt_line(line).map_err(std::io::Error::other)
}

/// Stores every recording again with the key for new values.
pub(crate) fn reencrypt(state_dir: &Path, keys: &Keys) -> std::io::Result<()> {
    let entries = match std::fs::read_dir(state_dir.join("incidents")) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        entries => entries?.collect::<Result<Vec<_>, _>>()?,
    };
    for path in entries.iter().map(std::fs::DirEntry::path) {
        let text = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
        let whole = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        let lines = whole.map(|line| stored(keys, &plain(keys, line)?));
        crate::os::write_durably(&path, &lines.collect::<std::io::Result<String>>()?)?;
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
    let mut file = BufReader::new(File::open(path(state_dir, incident))?);
    file.seek(SeekFrom::Start(offset))?;
    let (mut lines, mut line) = (String::new(), vec![]);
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

    #[test]
    fn a_recording_begins_one_segment_early_and_continues_after_a_crash() {
        let directory = tempfile::tempdir().unwrap();
        let keys = Keys::new(crate::store::Key::parse(&"ab".repeat(32)).ok(), vec![]);
        let start = |resumed| Recording {
            keys: keys.clone(),
            resumed,
            state_dir: directory.path().into(),
            segments: Default::default(),
            file: None,
        };
        let lines = |text: &str| {
            text.split(' ').map(|l| l.replace('F', "{\"format\":3}")).collect::<Vec<_>>()
        };
        let mut recording = start(None);
        recording.take(&lines("F a F b F c"), None);
        recording.take(&lines("d"), Some(1));
        recording.file.as_mut().unwrap().1.as_mut().unwrap().write_all(b"{\"inp").unwrap();
        let recorded = || page(directory.path(), &keys, 1, 0).unwrap().0;
        assert_eq!(recorded(), lines("F b F c d ").join("\n"));
        let mut restarted = start(Some(1));
        restarted.take(&lines("F e"), Some(1));
        restarted.take(&lines("f"), None);
        restarted.take(&lines("g"), None);
        assert_eq!(recorded(), lines("F b F c d F e f ").join("\n"));
        start(None).take(&lines("F h"), Some(1));
        assert_eq!(recorded(), lines("F h ").join("\n"), "another incident with the same number");
    }
}
