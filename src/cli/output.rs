//! Output as tables or JSON. A closed pipe is not an error.

use std::io::{IsTerminal as _, Read as _, Write as _};
use std::path::{Path, PathBuf};

use color_eyre::eyre::eyre;
use quorate_os::errln;

pub(super) use quorate_model::text::visible as text;

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// Human-readable text.
    Table,
    /// Machine-readable JSON.
    Json,
}

impl Format {
    /// The requested format, or else a table on a terminal and JSON elsewhere.
    pub(super) fn or_default(asked: Option<Format>) -> Format {
        asked.unwrap_or(if std::io::stdout().is_terminal() { Format::Table } else { Format::Json })
    }
}

/// Where a document goes, and in which form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Output {
    /// To standard output.
    Shown(Format),
    /// Into this file, as JSON.
    File(PathBuf),
}

impl std::str::FromStr for Output {
    type Err = std::convert::Infallible;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(match text {
            "table" => Output::Shown(Format::Table),
            "json" | "-" => Output::Shown(Format::Json),
            file => Output::File(file.into()),
        })
    }
}

// The options of a command whose result can be saved.
#[derive(Debug, clap::Args)]
pub(super) struct Destination {
    /// Output format: `table` or `json`. Any other value names a file, as with --out.
    #[arg(long)]
    output: Option<Output>,
    /// File to save the result to as JSON, or `-` for standard output.
    #[arg(long, value_name = "FILE", conflicts_with = "output")]
    out: Option<PathBuf>,
}

impl Destination {
    pub(super) fn output(&self) -> Option<Output> {
        match &self.out {
            Some(path) if path == Path::new("-") => Some(Output::Shown(Format::Json)),
            Some(path) => Some(Output::File(path.clone())),
            None => self.output.clone(),
        }
    }
}

/// A kind of JSON file that a command writes, recognised by the keys that it can begin with.
pub(super) struct Kind(&'static str, &'static [&'static str]);

pub(super) const PLAN: Kind = Kind("a plan", &["digest"]);
pub(super) const SIGNED_REQUEST: Kind = Kind("a signed request", &["order"]);
pub(super) const SIMULATION: Kind = Kind("a simulation result", &["scenario"]);
pub(super) const JOURNAL: Kind = Kind("a journal", &["format", "checkpoint", "input", "decided"]);

impl Kind {
    /// Refuses to replace a file of another kind, such as a configuration file or an audit export.
    pub(super) fn may_overwrite(&self, path: &Path) -> color_eyre::Result<()> {
        let mut start = vec![];
        if path.is_file() {
            let _ =
                std::fs::File::open(path).and_then(|file| file.take(64).read_to_end(&mut start));
        }
        start.retain(u8::is_ascii_graphic);
        let begins_with = |key| start.starts_with(format!("{{\"{key}\":").as_bytes());
        if start.is_empty() || self.1.iter().any(begins_with) {
            return Ok(());
        }
        let path = path.display();
        let kind = self.0;
        Err(eyre!("{path} exists and is not {kind}, so it was not overwritten; name another file"))
    }

    pub(super) fn write_text(&self, path: &Path, text: &str) -> color_eyre::Result<()> {
        self.may_overwrite(path)?;
        std::fs::write(path, text).map_err(|e| eyre!("{}: {e}", path.display()))
    }

    pub(super) fn write(
        &self,
        path: &Path,
        document: &impl serde::Serialize,
    ) -> color_eyre::Result<()> {
        self.write_text(path, &(serde_json::to_string_pretty(document)? + "\n"))
    }
}

/// Prints a line. A closed pipe ends the program quietly; any other failure ends it with code 1.
pub(super) fn line(text: &str) {
    if crate::messages::collect(text) {
        return;
    }
    match writeln!(std::io::stdout(), "{text}") {
        Ok(()) => {}
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => std::process::exit(0),
        Err(error) => {
            errln!("quorate: cannot write to standard output: {error}");
            std::process::exit(1);
        }
    }
}

/// The text with its line breaks kept and every other control character escaped. Text that users
/// wrote goes through [`text`] first, so that it cannot start a line either.
pub(super) fn lines(printed: &str) -> String {
    printed.split('\n').map(text).collect::<Vec<_>>().join("\n")
}

macro_rules! say {
    ($($arg:tt)*) => { $crate::output::line(&$crate::output::lines(&format!($($arg)*))) };
}
pub(super) use say;

/// The width to print in: `COLUMNS`, or else the terminal's, or else 80.
pub(super) fn width() -> usize {
    let asked = std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok());
    let terminal = || crossterm::terminal::size().ok().filter(|_| std::io::stdout().is_terminal());
    asked.or_else(|| Some(terminal()?.0.into())).filter(|columns| *columns >= 40).unwrap_or(80)
}

/// Prints a label and its text, which is wrapped under itself.
pub(super) fn labelled(label: &str, indent: usize, words: &str) {
    let mut label = Some(label);
    for row in quorate_presentation::wrap_words(&text(words), width().saturating_sub(indent)) {
        line(&format!(
            "{:<indent$}{}",
            label.take().unwrap_or_default(),
            row.replace('\u{a0}', " ")
        ));
    }
}

/// Prints rows in aligned columns. Each cell stays on its line.
pub(super) fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) {
    fitted_table(head, rows, &[]);
}

/// The same, without as many of the `optional` columns, first to last, as the width needs.
pub(super) fn fitted_table<const N: usize>(
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    optional: &[usize],
) {
    use unicode_width::UnicodeWidthStr as _;
    let rows = rows.map(|row| row.map(|cell| text(&cell).replace('\u{a0}', " ")));
    let rows: Vec<_> = std::iter::once(head.map(String::from)).chain(rows).collect();
    let mut widths: [Option<usize>; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].width() + 2).max());
    for column in optional {
        if widths.iter().flatten().sum::<usize>() > width() + 2 {
            widths[*column] = None;
        }
    }
    for row in &rows {
        let padded = |(cell, width): (&String, Option<usize>)| {
            Some(format!("{cell}{}", " ".repeat(width? - cell.width())))
        };
        line(row.iter().zip(widths).filter_map(padded).collect::<String>().trim_end());
    }
}

/// Prints a document as JSON.
pub(super) fn json(document: &impl serde::Serialize) {
    // Our documents serialise without failing: string keys, no foreign types.
    line(&serde_json::to_string_pretty(document).unwrap_or_default());
}
