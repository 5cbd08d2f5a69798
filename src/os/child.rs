//! What the programs that an agent starts do not inherit from it.

use std::ffi::OsStr;
use std::process::Command;

/// A command that runs at normal CPU priority, even if this process has a higher one.
///
/// It goes through `nice`, which keeps the PID. Lowering the priority after the start would miss the
/// program's first children.
pub(crate) fn command(program: impl AsRef<OsStr>) -> Command {
    lowered(program.as_ref(), rustix::process::getpriority_process(None).unwrap_or(0))
}

fn lowered(program: &OsStr, own_niceness: i32) -> Command {
    let Some(nice) = (own_niceness < 0).then(|| super::on_path("nice")).flatten() else {
        return Command::new(program);
    };
    let mut command = Command::new(nice);
    command.args(["-n", &(-own_niceness).to_string(), "--"]).arg(program);
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(command: &mut Command) -> String {
        String::from_utf8(command.output().unwrap().stdout).unwrap().trim().into()
    }

    #[test]
    fn only_a_raised_priority_is_undone() {
        let niceness = |own| printed(&mut lowered("nice".as_ref(), own)).parse::<i32>().unwrap();
        assert_eq!([niceness(-10), niceness(5)], [(niceness(0) + 10).min(19), niceness(0)]);
    }
}
