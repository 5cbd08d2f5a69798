//! `quorate store member`: becomes this host's etcd member, after making it a place among the others.

use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use color_eyre::Result;
use color_eyre::eyre::eyre;
use quorate_config as config;
use quorate_config::member::{MemberFlags, Version};
use quorate_config::store::EtcdConfig;
use quorate_os::errln;
use quorate_store::etcd::member;
use quorate_wire::renewed::Renewable as _;

use crate::Outcome;

/// A file in the data directory, by which an operator declares that all other members are gone for good.
const ALONE: &str = "force-new-cluster";

const RETRY_AFTER: Duration = Duration::from_secs(1);
const STOP_MAX: Duration = Duration::from_secs(3);
/// The attempts to promote a learner after which the obstacle is logged.
const QUIET_ATTEMPTS: u32 = 15;

/// Checked first, so that no member is added that cannot start.
pub(super) fn check_program() -> Result<Version, String> {
    let ran = std::process::Command::new("etcd").arg("--version").output();
    let ran =
        ran.map_err(|why| format!("cannot run etcd: {why}. Hint: apt install etcd-server"))?;
    match Version::parse(&String::from_utf8_lossy(&ran.stdout)) {
        Some(version) if version >= Version::OLDEST => Ok(version),
        Some(version) => Err(format!(
            "this host has etcd {version}, and the planes need {} or later. Hint: put a newer etcd in /usr/local/bin",
            Version::OLDEST
        )),
        None => Err("etcd --version prints no version".into()),
    }
}

/// This process becomes etcd, so another one promotes it. The shell orphans that one, because etcd
/// would never wait for a child.
fn start_promoter(plane: &Path) -> std::io::Result<()> {
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", "\"$@\" &", "sh"]).arg(std::env::current_exe()?);
    shell.args(["store", "member", "--promote", &std::process::id().to_string(), "--config"]);
    shell.arg(plane).status().map(drop)
}

/// With `promoted`, it only promotes the member that runs as that process.
pub(super) fn run(plane: &Path, promoted: Option<u32>) -> Result<Outcome> {
    let etcd = config::plane::read_store(&config::whole(plane))?.etcd;
    let own = etcd.as_ref().and_then(|etcd| Some((etcd, etcd.member.as_ref()?)));
    let (etcd, file) = own.ok_or_else(|| eyre!("{} has no store.etcd.member", plane.display()))?;
    let mut flags = MemberFlags::read(file)?;
    let mut logged = String::new();
    let state_dir = config::plane::read_state_dir(plane)?;
    let etcd = &etcd.in_use(&state_dir);
    if let Some(pid) = promoted {
        for attempt in (0..).take_while(|_| quorate_os::runs(pid)) {
            std::thread::sleep(RETRY_AFTER);
            match member::promote(etcd, &state_dir, &flags) {
                Ok(()) => break,
                Err(why) if attempt == QUIET_ATTEMPTS => {
                    errln!("quorate: this etcd member is not known to vote: {why}")
                }
                Err(_) => {}
            }
        }
        return Ok(Outcome::Done);
    }
    let mut version = check_program().map_err(|why| eyre!(why))?;
    let has_data = flags.data_dir.join("member/wal").try_exists()?;
    let is_alone = flags.data_dir.join(ALONE).try_exists()?;
    if is_alone {
        flags.join(&[]);
    }
    while !has_data
        && !is_alone
        && let Err(why) = member::admit(etcd, &state_dir, &mut flags, version)
    {
        if std::mem::replace(&mut logged, why.to_string()) != logged {
            errln!("quorate: waiting to join the other etcd members: {why}");
        }
        std::thread::sleep(RETRY_AFTER);
        version = check_program().map_err(|why| eyre!(why))?;
    }
    flags.admit_any_source_address(version);
    flags.use_renewed(file, |files| files.in_use(&config::whole(&state_dir)));
    let command = || {
        let mut command = std::process::Command::new("etcd");
        command.args(flags.arguments()).current_dir(file.parent().unwrap_or(file));
        command
    };
    if is_alone {
        if has_data {
            drop_other_members(command(), etcd, &flags.data_dir)?;
        }
        std::fs::remove_file(flags.data_dir.join(ALONE))?;
    }
    start_promoter(plane)?;
    Err(eyre!("cannot run etcd: {}", command().exec()))
}

/// Runs etcd until it is the only member, and has a snapshot.
///
/// After a crash, `--force-new-cluster` drops the newest entries from the log although the member has applied
/// them. A member that later replayed that log would silently have other data. After a restart from a
/// snapshot, etcd sends its database instead.
fn drop_other_members(
    mut command: std::process::Command,
    etcd: &EtcdConfig,
    data_dir: &Path,
) -> Result<()> {
    let mut child = command.args(["--force-new-cluster", "--snapshot-count=1"]).spawn()?;
    let has_snapshot = || {
        let files = std::fs::read_dir(data_dir.join("member/snap")).into_iter().flatten().flatten();
        files.map(|file| file.path()).any(|path| path.extension() == Some("snap".as_ref()))
    };
    while !has_snapshot() || member::check_all_serve(etcd).is_err() {
        if let Some(status) = child.try_wait()? {
            return Err(eyre!("etcd --{ALONE} has ended ({status})"));
        }
        std::thread::sleep(RETRY_AFTER / 10);
    }
    // An open connection of the plane can delay a clean stop for ever.
    quorate_os::signal(child.id(), rustix::process::Signal::TERM);
    let began = Instant::now();
    while child.try_wait()?.is_none() && began.elapsed() < STOP_MAX {
        std::thread::sleep(RETRY_AFTER / 10);
    }
    child.kill()?;
    child.wait()?;
    Ok(())
}
