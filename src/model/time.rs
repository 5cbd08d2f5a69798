//! Time types: an instant on one machine's suspend-aware clock, a duration, and wall-clock time.

use std::fmt;
use std::ops::{Add, Sub};

use serde::{Deserialize, Serialize};

/// Nanoseconds on one machine's suspend-aware clock. Never compared between machines.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

/// A length of time in nanoseconds.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Span(pub u64);

impl Span {
    /// The zero duration.
    pub const ZERO: Span = Span(0);
    /// A duration of `ms` milliseconds.
    pub const fn millis(ms: u64) -> Span {
        Span(ms * 1_000_000)
    }
    /// A duration of `s` seconds.
    pub const fn secs(s: u64) -> Span {
        Span(s * 1_000_000_000)
    }
    /// In milliseconds, rounded down.
    pub const fn as_millis(self) -> u64 {
        self.0 / 1_000_000
    }
    /// As the standard library's type, for timers.
    pub const fn std(self) -> std::time::Duration {
        std::time::Duration::from_nanos(self.0)
    }
}

impl Span {
    pub const fn micros(us: u64) -> Span {
        Span(us.saturating_mul(1_000))
    }

    /// With two figures below 10 ms, such as `0.05 ms` or `2.5 ms`.
    pub fn precise(self) -> String {
        match self.0 / 1_000 {
            us @ ..10 => format!("0.00{us} ms"),
            us @ ..1_000 => format!("0.{:02} ms", us / 10),
            us @ ..10_000 => format!("{}.{} ms", us / 1_000, us % 1_000 / 100),
            _ => self.to_string(),
        }
    }
}

impl From<std::time::Duration> for Span {
    fn from(d: std::time::Duration) -> Self {
        Span(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX))
    }
}

impl Timestamp {
    /// How long ago `earlier` was; zero if it is not earlier.
    pub fn since(self, earlier: Timestamp) -> Span {
        Span(self.0.saturating_sub(earlier.0))
    }
    /// How long until `later`; zero if it is past.
    pub fn until(self, later: Timestamp) -> Span {
        later.since(self)
    }
}

impl Add<Span> for Timestamp {
    type Output = Timestamp;
    fn add(self, span: Span) -> Timestamp {
        Timestamp(self.0.saturating_add(span.0))
    }
}
impl Sub<Span> for Timestamp {
    type Output = Timestamp;
    fn sub(self, span: Span) -> Timestamp {
        Timestamp(self.0.saturating_sub(span.0))
    }
}
impl Add for Span {
    type Output = Span;
    fn add(self, other: Span) -> Span {
        Span(self.0.saturating_add(other.0))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.as_millis();
        let text = if ms < 1_000 {
            format!("{ms} ms")
        } else if ms < 60_000 {
            format!("{}.{} s", ms / 1_000, ms % 1_000 / 100)
        } else if ms < 3_600_000 {
            format!("{} min {:02} s", ms / 60_000, ms / 1_000 % 60)
        } else {
            format!("{} h {:02} min", ms / 3_600_000, ms / 60_000 % 60)
        };
        f.pad(&text)
    }
}
impl fmt::Debug for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}
impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "+{}.{:03}s", self.0 / 1_000_000_000, self.0 / 1_000_000 % 1_000)
    }
}

fn has_year(text: &str) -> bool {
    text.find(|c: char| !c.is_ascii_digit()) == Some(4)
}

/// Whether it has the unit `M`, which may mean minutes or months.
fn is_ambiguous(text: &str) -> bool {
    text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M")
}

/// Parses a duration such as `90s`, `1h 30m` or `2D`, for every file and flag. A bare number is seconds.
pub fn parse_duration(text: &str) -> Result<std::time::Duration, String> {
    if is_ambiguous(text) {
        return Err(format!("{text:?} is ambiguous: write min for minutes, or months"));
    }
    let unit = if text.trim().parse::<f64>().is_ok() { "s" } else { "" };
    humantime::parse_duration(&format!("{}{unit}", text.trim().to_lowercase()))
        .map_err(|_| format!("{text:?} is not a duration: write 30s, 5m or 2h"))
}

/// Milliseconds since 1970 in UTC, for display, the audit log and calendar deadlines. Leases never
/// depend on it.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct WallTime(pub i64);

impl WallTime {
    /// How long until `later`; zero if it is past.
    pub fn until(self, later: WallTime) -> Span {
        let millis = u64::try_from(later.0.saturating_sub(self.0)).unwrap_or(0);
        Span(millis.saturating_mul(1_000_000))
    }
    /// Parses a date in UTC, a time with its zone, or an age such as `90d` before `now`. A date is its
    /// first moment, or with `end` the first moment of the next day.
    ///
    /// # Errors
    /// A message with the accepted forms.
    pub fn parse(text: &str, now: WallTime, end: bool) -> Result<Self, String> {
        let text = text.trim();
        let date = Some(text)
            .filter(|text| has_year(text))
            .and_then(|text| text.parse::<chrono::NaiveDate>().ok());
        let date = date.and_then(|date| if end { date.succ_opt() } else { Some(date) });
        let date = date
            .map(|date| Self(date.and_time(chrono::NaiveTime::MIN).and_utc().timestamp_millis()));
        if let Some(time) = date.or_else(|| Self::parse_moment(text)) {
            return Ok(time);
        }
        match parse_duration(text) {
            // A bare number may be a year.
            Ok(age) if text.parse::<f64>().is_err() => Ok(Self(
                now.0.saturating_sub(age.as_millis().try_into().unwrap_or(i64::MAX)).max(0),
            )),
            Err(why) if is_ambiguous(text) => Err(why),
            _ => Err(format!(
                "{text:?} is not a time: write 2026-10-01, 2026-10-01T08:00:00Z or 90d. A time needs its zone, and a year four digits"
            )),
        }
    }

    /// Parses a time with its zone, as RFC 3339, ISO 8601 and PostgreSQL write it.
    pub fn parse_moment(text: &str) -> Option<Self> {
        let text = Some(text.trim())
            .filter(|text| has_year(text))?
            .to_uppercase()
            .replace("UTC", "Z")
            .replacen('T', " ", 1);
        let forms = ["%Y-%m-%d %H:%M:%S%.f %#z", "%Y-%m-%d %H:%M %#z"];
        let time = forms.iter().find_map(|form| chrono::DateTime::parse_from_str(&text, form).ok());
        time.map(|time| Self(time.timestamp_millis()))
    }

    /// The time of day in UTC, such as `03:07:12Z`.
    pub fn clock(self) -> String {
        self.format("%H:%M:%SZ")
    }
    /// Date and time in UTC, to the millisecond: `2026-11-21T03:07:12.345Z`.
    pub fn rfc3339(self) -> String {
        self.format("%Y-%m-%dT%H:%M:%S%.3fZ")
    }
    /// The same to the second: `2026-11-21 03:07:12Z`.
    pub fn seconds(self) -> String {
        self.format("%Y-%m-%d %H:%M:%SZ")
    }
    /// The day in UTC: `2026-11-21`.
    pub fn date(self) -> String {
        self.format("%Y-%m-%d")
    }
    fn format(self, pattern: &str) -> String {
        chrono::DateTime::from_timestamp_millis(self.0)
            .map_or_else(|| "unknown".into(), |t| t.format(pattern).to_string())
    }
}
impl Add<Span> for WallTime {
    type Output = WallTime;
    fn add(self, span: Span) -> WallTime {
        WallTime(self.0.saturating_add_unsigned(span.as_millis()))
    }
}
impl fmt::Debug for WallTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.rfc3339())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_read_well_at_every_size() {
        let text = |ms| Span::millis(ms).to_string();
        assert_eq!(text(7), "7 ms");
        assert_eq!(text(1_250), "1.2 s");
        assert_eq!(text(61_000), "1 min 01 s");
        assert_eq!(text(3_725_000), "1 h 02 min");
    }

    #[test]
    fn the_span_until_a_past_time_is_zero() {
        assert_eq!(Timestamp(5).until(Timestamp(3)), Span::ZERO);
        assert_eq!(Timestamp(3) - Span(5), Timestamp(0));
    }

    #[test]
    fn a_time_is_read_as_people_and_postgresql_write_it_unless_it_is_ambiguous() {
        let now = WallTime(1_800_000_000_000);
        for (text, meant) in [
            ("2026-12-27 20:06:00.749207+00", "2026-12-27T20:06:00.749Z"),
            ("2026-12-27 19:00:00+01", "2026-12-27T18:00:00.000Z"),
            ("2026-12-27T19:00Z", "2026-12-27T19:00:00.000Z"),
            ("2026-12-27t19:00:00-05:30", "2026-12-28T00:30:00.000Z"),
            ("2026-12-27 19:00:00 UTC", "2026-12-27T19:00:00.000Z"),
            ("2026-12-27", "2026-12-27T00:00:00.000Z"),
            ("2H", "2027-01-15T06:00:00.000Z"),
        ] {
            assert_eq!(
                WallTime::parse(text, now, false).map(WallTime::rfc3339).as_deref(),
                Ok(meant)
            );
        }
        for text in ["15M", "01-11-26", "26-11-01 10:00Z", "2026-12-27 19:00", "2026"] {
            assert!(WallTime::parse(text, now, false).is_err(), "{text}");
        }
        assert_eq!(parse_duration("300"), parse_duration("5 Min"));
    }
}
