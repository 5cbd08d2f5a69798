//! `quorate store member`: becomes this host's etcd member, after making it a place among the others.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::Duration;

use color_eyre::Result;
use color_eyre::eyre::eyre;

use super::Outcome;
use crate::config::{self, member::MemberFlags};
use crate::store::etcd::member;

/// A file in the data directory, by which an operator declares that all other members are gone for good.
const ALONE: &str = "force-new-cluster";

/// Checked first, so that no member is added that cannot start.
pub(super) fn check_program() -> Result<(), String> {
    let ran = std::process::Command::new("etcd").arg("--version").output();
    ran.map(drop).map_err(|why| format!("cannot run etcd: {why}. Hint: apt install etcd-server"))
}

pub(super) fn run(plane: &Path) -> Result<Outcome> {
    let etcd = config::plane::read_store(&config::whole(plane))?.etcd;
    let own = etcd.as_ref().and_then(|etcd| Some((etcd, etcd.member.as_ref()?)));
    let (etcd, file) = own.ok_or_else(|| eyre!("{} has no store.etcd.member", plane.display()))?;
    let (mut flags, mut logged) = (MemberFlags::read(file)?, String::new());
    check_program().map_err(|why| eyre!(why))?;
    let has_data = flags.data_dir.join("member/wal").try_exists()?;
    let is_alone = std::fs::remove_file(flags.data_dir.join(ALONE)).is_ok();
    if is_alone {
        flags.join(&[]);
    }
    let state_dir = config::plane::read_state_dir(plane)?;
    while !has_data
        && !is_alone
        && let Err(why) = member::admit(etcd, &state_dir, &mut flags)
    {
        if std::mem::replace(&mut logged, why.to_string()) != logged {
            eprintln!("quorate: waiting to join the other etcd members: {why}");
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    let mut command = std::process::Command::new("etcd");
    command.args(flags.arguments()).current_dir(file.parent().unwrap_or(file));
    if is_alone && has_data {
        command.arg(format!("--{ALONE}"));
    }
    Err(eyre!("cannot run etcd: {}", command.exec()))
}
