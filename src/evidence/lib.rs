//! What an auditor takes away, for both the command line and the console: sealed exports, their verification,
//! and the evidence pack. An export is fetched page by page.
//!
//! It reads through a user's connection, and changes nothing in a cluster.

pub mod incident;
pub mod pack;
pub mod verify;

use std::io::Write;
use std::path::{Path, PathBuf};

use color_eyre::Result;
use color_eyre::eyre::eyre;
use indicatif::{ProgressBar, ProgressStyle};
use quorate_messages::{CallReply, CallRequest};
use quorate_model::NotDone;
use quorate_model::seal::{ExportFormat, ExportPage, ExportRequest, Filter};
use quorate_wire::Client;

/// Whether to draw a progress bar, if standard error is a terminal.
#[derive(Clone, Copy)]
pub enum Progress {
    Shown,
    Hidden,
}

/// The plane declined to read a page.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(pub NotDone);

/// Writes an export to a new file or to standard output. Returns the last page.
pub async fn to_file(
    client: &Client,
    format: ExportFormat,
    filter: Filter,
    path: &Path,
    progress: Progress,
) -> Result<ExportPage> {
    let mut file = Output::create(path)?;
    let write = |lines: &str| {
        file.write_all(lines.as_bytes()).map_err(|e| eyre!("{}: {e}", path.display()))
    };
    let last = fetch(client, format, filter, progress, write).await?;
    file.keep()?;
    Ok(last)
}

/// Hands each page's lines to `each`. The next page is fetched meanwhile.
async fn fetch(
    client: &Client,
    format: ExportFormat,
    filter: Filter,
    progress: Progress,
    mut each: impl FnMut(&str) -> Result<()>,
) -> Result<ExportPage> {
    let style = ProgressStyle::with_template("{wide_bar} {human_pos} of {human_len} records")?;
    let progress = match progress {
        Progress::Shown => ProgressBar::no_length().with_style(style),
        Progress::Hidden => ProgressBar::hidden(),
    };
    let ask = |request| {
        let client = client.clone();
        quorate_os::tasks::spawn(async move { client.call(&CallRequest::Export(request)).await })
    };
    let mut asked = ask(ExportRequest::Begin { format, filter });
    loop {
        let page = match (&mut asked).await?? {
            CallReply::Export(page) => page,
            CallReply::Refused(refused) => return Err(Refusal(refused).into()),
            other => return Err(eyre!("unexpected answer: {other:?}")),
        };
        if let Some(id) = page.next {
            asked = ask(ExportRequest::Next(id));
        }
        each(&page.lines)?;
        if page.next.is_none() {
            progress.finish_and_clear();
            return Ok(page);
        }
        progress.set_length(page.total);
        progress.set_position(page.read);
    }
}

/// Whether a path stands for standard input or output.
pub fn is_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

enum Output {
    /// A file that appears under its name only once it is complete, and never replaces another.
    File(tempfile::NamedTempFile, PathBuf),
    Standard,
}

impl Output {
    fn create(path: &Path) -> Result<Self> {
        if is_stream(path) {
            return Ok(Self::Standard);
        }
        if path.symlink_metadata().is_ok() {
            return Err(eyre!(
                "{} exists and was not overwritten; name another file",
                path.display()
            ));
        }
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
        let file = tempfile::NamedTempFile::new_in(directory.unwrap_or(Path::new(".")));
        let file = file.map_err(|e| eyre!("cannot write {}: {}", path.display(), e.kind()))?;
        Ok(Self::File(file, path.to_owned()))
    }

    fn keep(mut self) -> Result<()> {
        self.flush()?;
        let Self::File(file, path) = self else { return Ok(()) };
        file.persist_noclobber(&path)
            .map(drop)
            .map_err(|e| eyre!("{}: {}", path.display(), e.error))
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        match self {
            Self::File(file, _) => file.write(bytes),
            Self::Standard => std::io::stdout().write(bytes),
        }
    }
    fn flush(&mut self) -> std::io::Result<()> {
        match self {
            Self::File(file, _) => file.flush(),
            Self::Standard => std::io::stdout().flush(),
        }
    }
}
