//! Sentences made of ranked clauses. They wrap, and when space is short whole clauses are dropped;
//! words are never truncated.

use std::borrow::Cow;
use std::fmt;

use quorate_model::record::UNITS;
use quorate_model::text::visible;
use unicode_segmentation::UnicodeSegmentation as _;
use unicode_width::UnicodeWidthStr as _;

/// The meaning of a piece of text. The client maps it to a style.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ink {
    /// Ordinary text or a value, without emphasis.
    #[default]
    Text,
    /// The subject of a sentence.
    Strong,
    /// A label, a unit, or something in the past.
    Muted,
    /// Something to type or to press.
    Key,
    /// Proved, passed or healthy.
    Good,
    /// In progress, waiting or degraded.
    Warn,
    /// Failed, writes stopped, or data at risk.
    Bad,
    /// A value or state that could not be determined.
    Unknown,
    /// From a simulation, a drill or a replay.
    Unreal,
}

/// A bar shown next to a number. It empties for time remaining and fills for usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gauge {
    /// The filled fraction, in thousandths.
    pub(crate) milli: u16,
    /// The width, in terminal cells.
    pub(crate) cells: u16,
}

impl Gauge {
    /// `part` of `whole`, `cells` long.
    pub fn of(part: u64, whole: u64, cells: u16) -> Self {
        let milli = (u128::from(part) * 1_000).checked_div(u128::from(whole)).unwrap_or(1_000);
        Self { milli: u16::try_from(milli.min(1_000)).unwrap_or(1_000), cells }
    }
    /// The number of filled and empty cells. Any value above zero fills at least one.
    pub fn cells(self) -> (usize, usize) {
        let cells = usize::from(self.cells);
        let full = (usize::from(self.milli) * cells).div_ceil(1_000).min(cells);
        (full, cells - full)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(Ink, String),
    Gauge(Ink, Gauge),
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Clause {
    rank: u8,
    join: &'static str,
    pieces: Vec<Piece>,
}

impl Clause {
    fn counts_as_omitted(&self) -> bool {
        self.rank < SPARE && !self.pieces.is_empty()
    }
}

/// A sentence of ranked clauses. Rank 0 is always shown; the highest rank is dropped first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sentence {
    clauses: Vec<Clause>,
}

/// The rank of an optional clause: it is dropped first and not counted in `+n more`.
pub const SPARE: u8 = u8::MAX - 1;

/// A non-breaking space, used between a number and its unit.
pub(super) const HARD_SPACE: char = '\u{a0}';
/// The placeholder for a filled gauge cell, until the client draws it.
const FULL: char = '━';
const REST: char = '─';

/// One rendered line: pieces of text, each with its ink.
pub type Drawn = Vec<(Ink, String)>;

impl Sentence {
    /// An empty sentence.
    pub fn new() -> Self {
        Self::default()
    }
    /// A sentence that starts with plain text.
    pub fn text(words: impl Into<String>) -> Self {
        Self::new().say(Ink::Text, words)
    }
    /// Typesets any text so that a narrow screen can end it at a `; ` or a ` · `, as `wrap` does at a space.
    pub fn from_text(words: &str, ink: Ink) -> Self {
        let mut sentence = Self::new();
        for (i, part) in words.split(" · ").enumerate() {
            for (j, clause) in part.split("; ").enumerate() {
                let rank = u8::try_from(i + j).unwrap_or(u8::MAX);
                sentence = if i + j == 0 {
                    sentence
                } else if j == 0 {
                    sentence.then(rank, " · ")
                } else {
                    sentence.then(rank, "; ")
                };
                sentence = sentence.say(ink, clause);
            }
        }
        sentence
    }
    /// Makes every clause optional that may be dropped.
    #[must_use]
    pub(crate) fn with_spare_clauses(mut self) -> Self {
        self.clauses.iter_mut().filter(|c| c.rank > 0).for_each(|c| c.rank = SPARE);
        self
    }
    /// The text of the clauses that are always shown.
    pub(crate) fn essence(&self) -> String {
        line_of(&self.drawn(0)).replace(HARD_SPACE, " ")
    }
    /// Appends text to the current clause. Control characters are shown as escapes.
    #[must_use]
    pub fn say(mut self, ink: Ink, words: impl Into<String>) -> Self {
        let mut words = words.into();
        if let Cow::Owned(escaped) = visible(&words) {
            words = escaped;
        }
        self.last().push(Piece::Text(ink, words));
        self
    }
    /// Drops the optional clauses that offer `command`.
    #[must_use]
    pub fn without_offer_of(mut self, command: &str) -> Self {
        let offer = Piece::Text(Ink::Key, command.to_owned());
        self.clauses.retain(|clause| clause.rank == 0 || !clause.pieces.contains(&offer));
        self
    }
    /// Appends a gauge to the current clause.
    #[must_use]
    pub fn gauge(mut self, ink: Ink, gauge: Gauge) -> Self {
        self.last().push(Piece::Gauge(ink, gauge));
        self
    }
    /// Starts a clause of the given rank, separated from the previous one by `join`.
    #[must_use]
    pub fn then(mut self, rank: u8, join: &'static str) -> Self {
        let join = if self.clauses.is_empty() { "" } else { join };
        self.clauses.push(Clause { rank, join, pieces: vec![] });
        self
    }
    /// Appends another sentence, raising its clauses to at least `rank`. If `join` is empty, or the
    /// current clause is still empty, its first clause continues the current one.
    #[must_use]
    pub fn and(mut self, rank: u8, join: &'static str, other: Sentence) -> Self {
        for (i, mut clause) in other.clauses.into_iter().enumerate() {
            clause.rank = clause.rank.max(rank);
            let goes_on =
                self.clauses.last().is_some_and(|c| join.is_empty() || c.pieces.is_empty());
            if i == 0 && goes_on {
                self.last().extend(clause.pieces);
                continue;
            }
            if i == 0 {
                clause.join = if self.clauses.is_empty() { "" } else { join };
            }
            self.clauses.push(clause);
        }
        self
    }
    /// Whether the sentence is empty.
    pub fn is_empty(&self) -> bool {
        self.clauses.iter().all(|c| c.pieces.is_empty())
    }

    fn last(&mut self) -> &mut Vec<Piece> {
        if self.clauses.is_empty() {
            self.clauses.push(Clause { rank: 0, join: "", pieces: vec![] });
        }
        let at = self.clauses.len() - 1;
        &mut self.clauses[at].pieces
    }

    fn drawn(&self, up_to: u8) -> Drawn {
        let mut line = Drawn::new();
        for clause in self.clauses.iter().filter(|c| c.rank <= up_to && !c.pieces.is_empty()) {
            if !line.is_empty() && !clause.join.is_empty() {
                line.push((Ink::Muted, clause.join.to_owned()));
            }
            for piece in &clause.pieces {
                match piece {
                    Piece::Text(ink, words) => line.push((*ink, words.clone())),
                    Piece::Gauge(ink, gauge) => {
                        let (full, rest) = gauge.cells();
                        line.push((*ink, FULL.to_string().repeat(full)));
                        line.push((Ink::Muted, REST.to_string().repeat(rest)));
                    }
                }
            }
        }
        line
    }

    /// The whole sentence, wrapped to `width` cells.
    pub fn whole(&self, width: usize) -> Vec<Drawn> {
        wrap(&self.drawn(u8::MAX), width)
    }

    /// Wraps to `width` and drops clauses to fit in `rows` lines; `+n more` shows how many were
    /// dropped. Clauses of rank 0 are always kept, even if they need more lines.
    pub fn fit(&self, width: usize, rows: usize) -> Vec<Drawn> {
        let mut ranks: Vec<u8> = self.clauses.iter().map(|c| c.rank).collect();
        ranks.sort_unstable();
        ranks.dedup();
        for (i, up_to) in ranks.iter().rev().enumerate() {
            let line = self.drawn(*up_to);
            let left_out =
                self.clauses.iter().filter(|c| c.rank > *up_to && c.counts_as_omitted()).count();
            let counted = |count: String| {
                let count = (left_out > 0).then_some((Ink::Key, count));
                let line: Drawn = line.iter().cloned().chain(count).collect();
                wrap(&line, width)
            };
            // Omit "more" if it would need a line of its own.
            let short = counted(format!(" +{left_out}"));
            let worded = counted(format!(" +{left_out}{HARD_SPACE}more"));
            let lines = if worded.len() > short.len() { short } else { worded };
            if lines.len() <= rows || i + 1 == ranks.len() {
                return lines;
            }
        }
        vec![]
    }

    /// How many lines its clauses of rank 0 need.
    pub fn least(&self, width: usize) -> usize {
        let more = self.clauses.iter().any(|c| c.rank > 0 && c.counts_as_omitted());
        let mut line = self.drawn(0);
        if more {
            line.push((Ink::Key, " +9".into()));
        }
        wrap(&line, width).len()
    }
}

impl fmt::Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (_, words) in self.drawn(u8::MAX) {
            f.write_str(&words.replace(HARD_SPACE, " "))?;
        }
        Ok(())
    }
}

/// The plain text of a rendered line.
pub fn line_of(line: &[(Ink, String)]) -> String {
    line.iter().map(|(_, words)| words.as_str()).collect()
}

/// Wraps plain text to `width` cells.
pub fn wrap_words(words: &str, width: usize) -> Vec<String> {
    wrap(&[(Ink::Text, words.to_owned())], width).iter().map(|l| line_of(l)).collect()
}

/// Breaks lines at spaces. A word longer than a line is split between graphemes, so nothing is
/// lost.
fn wrap(line: &[(Ink, String)], width: usize) -> Vec<Drawn> {
    let width = width.max(4);
    let mut lines: Vec<Drawn> = vec![];
    let mut current = Drawn::new();
    let mut used = 0;
    for word in parts(line).chunk_by(|_, next| !next.begins) {
        let length: usize = word.iter().map(|part| part.cells).sum();
        let gap = usize::from(used > 0);
        if used > 0 && used + gap + length > width {
            lines.push(std::mem::take(&mut current));
            used = 0;
        }
        if used > 0 {
            push(&mut current, Ink::Text, " ");
            used += 1;
        }
        for &Part { ink, text, cells, .. } in word {
            if used + cells <= width && (text.is_ascii() || !text.contains(HARD_SPACE)) {
                push(&mut current, ink, text);
                used += cells;
                continue;
            }
            for grapheme in text.graphemes(true) {
                let w = grapheme.width();
                if used + w > width {
                    lines.push(std::mem::take(&mut current));
                    used = 0;
                }
                let hard = grapheme.starts_with(HARD_SPACE);
                push(&mut current, ink, if hard { " " } else { grapheme });
                used += w;
            }
        }
    }
    if !current.is_empty() || lines.is_empty() {
        lines.push(current);
    }
    lines
}

fn push(line: &mut Drawn, ink: Ink, text: &str) {
    match line.last_mut() {
        Some((last, words)) if *last == ink => words.push_str(text),
        _ => line.push((ink, String::with_capacity(64) + text)),
    }
}

/// A number and its unit, or minutes and their seconds.
fn is_one_amount(before: &Part<'_>, word: &str) -> bool {
    let digit = |c: char| c.is_ascii_digit();
    let unit = || UNITS.contains(&word.trim_end_matches([',', ';', ':', ')', '.']));
    before.text.ends_with(digit) && unit()
        || !before.begins && before.text == "min" && word.starts_with(digit)
}

/// A part of a word that has a single ink.
struct Part<'a> {
    ink: Ink,
    text: &'a str,
    cells: usize,
    /// A line may be broken before it.
    begins: bool,
}

fn parts(line: &[(Ink, String)]) -> Vec<Part<'_>> {
    let mut parts: Vec<Part<'_>> = Vec::with_capacity(32);
    let mut open = false;
    for &(ink, ref words) in line {
        for (i, text) in words.split(' ').enumerate() {
            open &= i == 0;
            if text.is_empty() {
                continue;
            }
            if !open && parts.last().is_some_and(|last| is_one_amount(last, text)) {
                parts.push(Part { ink, text: " ", cells: 1, begins: false });
                open = true;
            }
            let cells = if text.is_ascii() { text.len() } else { text.width() };
            parts.push(Part { ink, text, cells, begins: !open });
            open = true;
        }
    }
    parts
}
