//! Keeps the charts of the last day: one sample a minute, in a file for today and one for yesterday.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use quorate_model::WallTime;
use quorate_model::charts::{DAY_MS, Sample};
use quorate_store::Keys;

use crate::recorder;

pub(super) const DIRECTORY: &str = "charts";

/// The files of yesterday and today.
fn paths(state_dir: &Path, now: WallTime) -> [PathBuf; 2] {
    [WallTime(now.0 - DAY_MS), now]
        .map(|day| state_dir.join(DIRECTORY).join(format!("{}.charts", day.date())))
}

pub(super) fn append(state_dir: &Path, keys: &Keys, minute: &Sample) -> std::io::Result<()> {
    let _writing = recorder::WRITING.read();
    let kept = paths(state_dir, minute.at);
    let [_, today] = &kept;
    if !today.exists() {
        let directory = state_dir.join(DIRECTORY);
        // It is not created with its parents, because the cluster may have been removed.
        std::fs::create_dir(&directory)
            .or_else(|error| directory.is_dir().then_some(()).ok_or(error))?;
        let all = directory.read_dir()?.flatten().map(|entry| entry.path());
        all.filter(|path| !kept.contains(path)).try_for_each(std::fs::remove_file)?;
    }
    // A crash or a full disk may have left half a line, which this break ends.
    let line = format!("\n{}", recorder::stored(keys, &minute.line())?);
    File::options().create(true).append(true).open(today)?.write_all(line.as_bytes())
}

/// The samples as lines of JSON. A damaged line is a gap in the charts.
pub(super) fn read(state_dir: &Path, keys: &Keys, now: WallTime) -> std::io::Result<String> {
    let mut lines = String::new();
    for path in paths(state_dir, now).iter().filter(|path| path.exists()) {
        let text = quorate_os::read_text(path)?;
        let samples = text
            .lines()
            .filter_map(|line| serde_json::from_str::<Sample>(&keys.decrypt_line(line).ok()?).ok());
        lines.extend(samples.filter(|one| one.at.0 > now.0 - DAY_MS).map(|one| one.line() + "\n"));
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_model::charts::Samples;

    #[test]
    fn the_first_version_opens_whole() {
        let state = Path::new("../../tests/formats/0.18.0");
        let stored = std::fs::read_to_string(state.join("charts/2027-01-08.charts")).unwrap();
        let text = read(state, &Keys::new(None, vec![]), WallTime(1_799_412_300_000)).unwrap();
        let found = Vec::from_iter(text.lines());
        assert_eq!(found, Vec::from_iter(stored.lines().filter(|line| !line.is_empty())));
    }

    #[test]
    fn a_day_outlasts_a_torn_line_and_a_new_key_and_older_files_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let state = directory.path();
        let key = |digit: &str| quorate_store::Key::parse(&digit.repeat(64)).unwrap();
        let keys = Keys::new(Some(key("a")), vec![]);
        let at = |hour: i64| WallTime(20_000 * DAY_MS + hour * 3_600_000);
        for hour in [1, 25, 30, 49, 50] {
            append(state, &keys, &Sample { at: at(hour), ..Sample::default() }).unwrap();
            File::options()
                .append(true)
                .open(&paths(state, at(hour))[1])
                .unwrap()
                .write_all(b"{\"a\xff")
                .unwrap();
        }
        recorder::reencrypt(state, &Keys::new(Some(key("b")), vec![key("a")])).unwrap();
        let text = read(state, &Keys::new(Some(key("b")), vec![]), at(51)).unwrap();
        let found = Vec::from_iter(Samples::parse(&text).unwrap().0.iter().map(|sample| sample.at));
        assert_eq!(found, [30, 49, 50].map(at));
        assert_eq!(state.join(DIRECTORY).read_dir().unwrap().count(), 2);
    }
}
