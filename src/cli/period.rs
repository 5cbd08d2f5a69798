//! `--from` and `--to`, shared by the commands that cover a period.

use clap::Args;
use quorate_model::WallTime;
use quorate_os as os;

#[derive(Clone, Copy, Debug, Default, Args)]
pub(super) struct Period {
    /// Start of the period: a date (UTC), an RFC 3339 time, or an age such as `90d`.
    #[arg(long, value_name = "TIME", value_parser = |text: &str| WallTime::parse(text, os::wall(), false))]
    pub(super) from: Option<WallTime>,
    /// End of the period, in the same forms. A date includes that whole day.
    #[arg(long, value_name = "TIME", value_parser = |text: &str| WallTime::parse(text, os::wall(), true))]
    pub(super) to: Option<WallTime>,
}

impl Period {
    /// Refuses a period that ends before it starts.
    pub(super) fn checked(self) -> color_eyre::Result<Self> {
        match self.from.zip(self.to).filter(|(from, to)| from >= to) {
            Some(_) => Err(color_eyre::eyre::eyre!("--from must be earlier than --to")),
            None => Ok(self),
        }
    }
}
