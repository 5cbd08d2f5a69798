//! An IPv4 address on this host, through `ip`, `arping` and `ss`.
//!
//! The address has a lifetime, which its agent extends. If that agent dies or hangs, the kernel removes the
//! address. One that follows the primary lives for about one lease.

use std::time::Duration;

use quorate_model::Span;
use quorate_model::route::VirtualIp;

use crate::program;

/// How often the lifetime is extended.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

pub fn lifetime_s(lease: Span) -> u64 {
    lease.as_millis().div_ceil(1_000) + 2
}

async fn privileged(ip: &VirtualIp, words: &[&str]) -> Result<String, String> {
    let words: Vec<&str> =
        ip.run_with.iter().map(String::as_str).chain(words.iter().copied()).collect();
    program::run(&words, &[], "").await
}

/// Every command that this module runs, as a program and a sudoers(5) pattern of its arguments. There is
/// no `*`, which would match further arguments.
pub fn commands(VirtualIp { address, interface, .. }: &VirtualIp) -> Vec<(&'static str, String)> {
    let replace = |digits| {
        let seconds = "[0-9]".repeat(digits);
        (
            "ip",
            format!(
                "address replace {address}/32 dev {interface} valid_lft {seconds} preferred_lft {seconds}"
            ),
        )
    };
    let others = [
        ("ip", format!("address delete {address}/32 dev {interface}")),
        ("ip", format!("-o address show dev {interface} to {address}/32")),
        ("ss", format!("-K -H -t -n state established src {address}")),
        ("arping", format!("-q -U -c 1 -I {interface} {address}")),
        ("arping", format!("-q -D -c 1 -w 1 -I {interface} {address}")),
    ];
    (1..=3).map(replace).chain(others).collect()
}

/// Whether the interface has the address.
///
/// # Errors
/// If `ip` fails, for example because there is no such interface.
pub async fn is_present(ip: &VirtualIp) -> Result<bool, String> {
    let words =
        ["ip", "-o", "address", "show", "dev", &ip.interface, "to", &format!("{}/32", ip.address)];
    Ok(!privileged(ip, &words).await?.trim().is_empty())
}

/// Adds the address or extends its lifetime, and returns whether it was missing.
///
/// # Errors
/// If a program fails, or the address is not there afterwards.
pub async fn add(ip: &VirtualIp, lifetime_s: u64) -> Result<bool, String> {
    let was_missing = !is_present(ip).await?;
    let address = ip.address;
    let prefix = format!("{address}/32");
    let seconds = lifetime_s.to_string();
    let lifetime = ["valid_lft", &seconds, "preferred_lft", &seconds];
    privileged(
        ip,
        &[&["ip", "address", "replace", &prefix, "dev", &ip.interface][..], &lifetime].concat(),
    )
    .await?;
    if was_missing && !is_present(ip).await? {
        return Err(format!("{} does not have {address} after it was added", ip.interface));
    }
    // Every time, because a neighbour may have missed the last one.
    let announcement = quorate_os::tasks::spawn(announce(ip.clone()));
    // `arping` sends at once, and then waits for a second. The next extension reports its failure.
    if !was_missing {
        announcement.await.map_err(|error| error.to_string())??;
    }
    Ok(was_missing)
}

async fn announce(ip: VirtualIp) -> Result<(), String> {
    let address = ip.address.to_string();
    privileged(&ip, &["arping", "-q", "-U", "-c", "1", "-I", &ip.interface, &address])
        .await
        .map(drop)
}

/// Extends the lifetime until that fails, and returns why.
pub(super) async fn keep(ip: &VirtualIp, lease: Span) -> String {
    loop {
        tokio::time::sleep(REFRESH_INTERVAL).await;
        if let Err(why) = add(ip, lifetime_s(lease)).await {
            return why;
        }
    }
}

/// Closes the connections to the address and removes it, if the interface has it.
///
/// # Errors
/// If `ip` fails.
pub async fn remove(ip: &VirtualIp) -> Result<(), String> {
    if !is_present(ip).await? {
        return Ok(());
    }
    // Without the address, this host could not tell a client that waits for a reply that none will come.
    close_connections(ip).await;
    let delete = ["ip", "address", "delete", &format!("{}/32", ip.address), "dev", &ip.interface];
    privileged(ip, &delete).await.map(drop)
}

async fn close_connections(ip: &VirtualIp) {
    let address = ip.address.to_string();
    let close = ["ss", "-K", "-H", "-t", "-n", "state", "established", "src", &address];
    if let Err(why) = privileged(ip, &close).await {
        tracing::warn!(
            "cannot close the connections to {address}; run quorate install again: {why}"
        );
    }
}

/// Checks the programs and their privileges on a host that does not have the address. If the address has expired
/// here, its connections are closed, because their transactions would keep their locks.
pub(super) async fn check(ip: &VirtualIp) -> Result<(), String> {
    if quorate_os::listeners::has_connections(ip.address) {
        close_connections(ip).await;
    }
    // The kernel checks the privilege before it looks for the address.
    let prefix = format!("{}/32", ip.address);
    let deleted = privileged(ip, &["ip", "address", "delete", &prefix, "dev", &ip.interface]).await;
    let is_absent = |why: &String| why.contains("not found") || why.contains("Cannot assign");
    if let Some(why) = deleted.err().filter(|why| !is_absent(why) || why.contains("command")) {
        return Err(why);
    }
    is_answered(ip).await.map(drop)
}

/// Whether another machine answers an ARP probe for the address within a second. A probe claims nothing.
pub(super) async fn is_answered(ip: &VirtualIp) -> Result<bool, String> {
    let address = ip.address.to_string();
    let probe = ["arping", "-q", "-D", "-c", "1", "-w", "1", "-I", &ip.interface, &address];
    match privileged(ip, &probe).await {
        Ok(_) => Ok(false),
        Err(why) if why.ends_with(program::NO_OUTPUT) => Ok(true),
        Err(why) => Err(why),
    }
}
