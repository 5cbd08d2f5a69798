//! The period that the Auditor screen covers.

use quorate_model::WallTime;

/// The periods that a key steps through, in days; `None` is the whole log.
pub(crate) const PERIODS: [Option<u64>; 6] =
    [Some(90), Some(365), None, Some(1), Some(7), Some(30)];

/// The period of the Auditor screen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Period {
    /// An index into `PERIODS`.
    Preset(usize),
    /// From one time until another, or until now.
    Between(WallTime, Option<WallTime>),
}

impl Default for Period {
    fn default() -> Self {
        Self::Preset(0)
    }
}

impl Period {
    pub(crate) fn next(self) -> Self {
        match self {
            Self::Preset(at) => Self::Preset((at + 1) % PERIODS.len()),
            Self::Between(..) => Self::default(),
        }
    }

    /// Parses `FROM [TO]`.
    pub(crate) fn parse(text: &str, now: WallTime) -> Result<Self, String> {
        let (from, to) = text.split_once(' ').map_or((text, None), |(a, b)| (a, Some(b.trim())));
        let to = to.map(|to| WallTime::parse(to, now, true)).transpose()?;
        Ok(Self::Between(WallTime::parse(from, now, false)?, to))
    }

    pub(crate) fn describe(self) -> String {
        match self {
            Self::Preset(at) => match PERIODS[at] {
                None => "The whole audit log".into(),
                Some(1) => "The last 24 hours".into(),
                Some(days) => format!("The last {days} days"),
            },
            Self::Between(from, None) => format!("Since {}", from.seconds()),
            Self::Between(from, Some(to)) => format!("{} to {}", from.seconds(), to.seconds()),
        }
    }

    pub(crate) fn bounds(self, now: WallTime) -> (Option<WallTime>, Option<WallTime>) {
        match self {
            Self::Preset(at) => {
                let from = PERIODS[at]
                    .map(|days| WallTime(now.0.saturating_sub_unsigned(days * 86_400_000)));
                (from, None)
            }
            Self::Between(from, to) => (Some(from), to),
        }
    }
}
