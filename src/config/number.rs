//! Whole numbers with a limit. They may be quoted, and durations and sizes may carry a unit: for a
//! key in seconds, `90`, `"90"` and `1m30s` are the same.

use quorate_model::Span;
use quorate_model::size::Size;
use serde::de::{self, Deserialize, Deserializer, Visitor};

/// The unit of a number that is written without one.
const COUNT: u8 = 0;
const SECONDS: u8 = 1;
const MILLISECONDS: u8 = 2;
const BYTES: u8 = 3;
const MEBIBYTES: u8 = 4;
const DAYS: u8 = 5;
const FACILITY: u8 = 6;

/// The names of the syslog facilities, by number.
const FACILITIES: &str = "kern user mail daemon auth syslog lpr news uucp cron authpriv ftp ntp audit alert \
                          clock local0 local1 local2 local3 local4 local5 local6 local7";

/// A whole number from 0 to `MAX`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Whole<const MAX: u64, const UNIT: u8 = COUNT>(pub(super) u64);

/// Seconds, up to 31 days, which is longer than any policy needs.
pub(super) type Seconds = SecondsUpTo<2_678_400>;
pub(super) type SecondsUpTo<const MAX: u64> = Whole<MAX, SECONDS>;
pub(super) type Days = Whole<366, DAYS>;
pub(super) type Facility = Whole<23, FACILITY>;
/// Milliseconds, at most an hour.
pub(super) type Millis = Whole<3_600_000, MILLISECONDS>;
pub(super) type Percent = Whole<100>;
pub(super) type Bytes = Whole<{ u64::MAX }, BYTES>;
pub(super) type Mebibytes = Whole<{ u64::MAX }, MEBIBYTES>;

impl Seconds {
    pub(super) fn span(self) -> Span {
        Span::secs(self.0)
    }
}
impl Millis {
    pub(super) fn span(self) -> Span {
        Span::millis(self.0)
    }
}

impl<'de, const MAX: u64, const UNIT: u8> Deserialize<'de> for Whole<MAX, UNIT> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Limited)
    }
}

struct Limited<const MAX: u64, const UNIT: u8>;

impl<const MAX: u64, const UNIT: u8> Limited<MAX, UNIT> {
    fn expected() -> String {
        match UNIT {
            SECONDS => format!("a whole number of seconds from 0 to {MAX}, such as 30 or 5m"),
            MILLISECONDS => {
                format!("a whole number of milliseconds from 0 to {MAX}, such as 500 or 5s")
            }
            DAYS => format!("a whole number of days from 0 to {MAX}, such as 30 or 4w"),
            FACILITY => format!("a facility: a number from 0 to {MAX}, or a name such as local0"),
            BYTES => "a number of bytes, such as 4096 or 16MB".into(),
            MEBIBYTES => "a whole number of megabytes, such as 512 or 10GB".into(),
            _ => format!("a whole number from 0 to {MAX}"),
        }
    }

    fn checked<E: de::Error>(
        value: Option<u64>,
        found: impl std::fmt::Display,
    ) -> Result<Whole<MAX, UNIT>, E> {
        let refused = || E::custom(format!("{found} is not {}", Self::expected()));
        value.filter(|value| *value <= MAX).map(Whole).ok_or_else(refused)
    }

    /// `None` unless the text is an exact multiple of this key's unit.
    fn with_unit(text: &str) -> Option<u64> {
        let nanos = || Some(quorate_model::time::parse_duration(text).ok()?.as_nanos());
        let (amount, unit) = match UNIT {
            SECONDS => (nanos()?, 1_000_000_000),
            MILLISECONDS => (nanos()?, 1_000_000),
            DAYS => (nanos()?, 86_400_000_000_000),
            FACILITY => {
                (FACILITIES.split(' ').position(|name| name.eq_ignore_ascii_case(text))? as u128, 1)
            }
            COUNT if MAX == 100 => (text.strip_suffix('%')?.trim().parse().ok()?, 1),
            BYTES => (Size::parse(text)?.0.into(), 1),
            MEBIBYTES => (Size::parse(text)?.0.into(), 1 << 20),
            _ => return None,
        };
        u64::try_from(amount / unit).ok().filter(|_| amount % unit == 0)
    }
}

impl<const MAX: u64, const UNIT: u8> Visitor<'_> for Limited<MAX, UNIT> {
    type Value = Whole<MAX, UNIT>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&Self::expected())
    }
    fn visit_u64<E: de::Error>(self, v: u64) -> Result<Self::Value, E> {
        Self::checked(Some(v), v)
    }
    fn visit_i64<E: de::Error>(self, v: i64) -> Result<Self::Value, E> {
        Self::checked(u64::try_from(v).ok(), v)
    }
    fn visit_f64<E: de::Error>(self, v: f64) -> Result<Self::Value, E> {
        // A whole value such as 60.0 prints without its fraction.
        Self::checked(v.to_string().parse().ok(), v)
    }
    fn visit_str<E: de::Error>(self, v: &str) -> Result<Self::Value, E> {
        let text = v.trim();
        Self::checked(
            text.parse()
                .ok()
                .or_else(|| Self::with_unit(text).filter(|_| text.parse::<f64>().is_err())),
            v,
        )
    }
}

/// A number that may have a fraction, and may be written as `1_000`, `99.9%` or a size such as `16MB`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Decimal(pub(super) f64);

impl<'de> Deserialize<'de> for Decimal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let plain = text.trim().trim_end_matches('%').trim().replace('_', "");
        let number = plain
            .parse()
            .ok()
            .filter(|number: &f64| number.is_finite())
            .or_else(|| Some(Size::parse(&plain)?.0 as f64));
        let expected = &"a number, such as 0.5, 99.9% or 16MB";
        number
            .map(Self)
            .ok_or_else(|| de::Error::invalid_type(de::Unexpected::Str(&text), expected))
    }
}
