//! Dynamic DNS updates (RFC 2136), through `nsupdate` and `dig`.
//!
//! A TXT record beside the address holds the epoch. Each update requires that record to be as it was read,
//! so the server itself refuses an update that a newer one has overtaken.

use std::net::IpAddr;

use quorate_model::message::{Message, message};
use quorate_model::route::DnsName;

use crate::program;
use crate::target::Target;

const EPOCH: &str = "quorate-epoch=";

/// The name's TXT records, and its addresses.
async fn read(dns: &DnsName) -> Result<(Vec<String>, Vec<IpAddr>), String> {
    let server = format!("@{}", dns.server.0);
    let port = dns.server.1.to_string();
    let name = format!("{}.", dns.name);
    let mut words =
        vec!["dig", "-r", "+short", "+tcp", "+norecurse", "+tries=1", &server, "-p", &port];
    ["TXT", "A", "AAAA"].into_iter().for_each(|kind| words.extend(["-q", &name, "-t", kind]));
    let output = program::run(&words, &[], "").await?;
    let texts = output.lines().filter(|line| line.starts_with('"')).map(str::to_owned);
    Ok((texts.collect(), output.lines().filter_map(|line| line.parse().ok()).collect()))
}

/// The input of `nsupdate`. `texts` are the TXT records that the name must still have.
pub fn script(dns: &DnsName, texts: &[String], epoch: u64, address: IpAddr) -> String {
    let DnsName { server: (host, port), name, ttl_s, .. } = dns;
    let mut lines = vec![format!("server {host} {port}")];
    lines.extend(texts.is_empty().then(|| format!("prereq nxrrset {name}. TXT")));
    lines.extend(texts.iter().map(|text| format!("prereq yxrrset {name}. TXT {text}")));
    lines.extend(
        texts
            .iter()
            .filter(|text| text.contains(EPOCH))
            .map(|text| format!("update delete {name}. TXT {text}")),
    );
    lines.extend(["A", "AAAA"].map(|kind| format!("update delete {name}. {kind}")));
    lines.push(format!(
        "update add {name}. {ttl_s} {} {address}",
        if address.is_ipv4() { "A" } else { "AAAA" }
    ));
    lines.push(format!("update add {name}. {ttl_s} TXT \"{EPOCH}{epoch}\"\nsend\n"));
    lines.join("\n")
}

/// Signs and sends a script.
///
/// # Errors
/// The server's refusal, such as `NXRRSET` for a prerequisite that no longer holds.
pub async fn send(dns: &DnsName, script: &str) -> Result<(), String> {
    program::run(&["nsupdate", "-v", "-k", &dns.key_file.to_string_lossy()], &[], script)
        .await
        .map(drop)
}

/// Points the name at `target`, and returns whether it had to change.
///
/// # Errors
/// If the name has a newer epoch, or the server does not show the change afterwards.
pub async fn update(dns: &DnsName, target: &Target) -> Result<bool, Message> {
    let address = address_of(&target.host).await?;
    let check = async || {
        let (texts, addresses) = read(dns).await?;
        let epoch = texts
            .iter()
            .filter_map(|text| text.trim_matches('"').strip_prefix(EPOCH)?.parse().ok())
            .max();
        crate::target::must_not_be_older(
            target.epoch,
            epoch,
            &format!("delete the TXT record of {}", dns.name),
        )?;
        Ok::<_, Message>((epoch == Some(target.epoch.0) && addresses == [address], texts))
    };
    let (false, texts) = check().await? else { return Ok(false) };
    send(dns, &script(dns, &texts, target.epoch.0, address)).await?;
    check()
        .await?
        .0
        .then_some(true)
        .ok_or_else(|| message!("{} does not show the update of {}", dns.server.0, dns.name))
}

async fn address_of(host: &str) -> Result<IpAddr, String> {
    let found = tokio::net::lookup_host((host, 0)).await;
    let found = found.map_err(|error| format!("cannot resolve {host}: {error}"))?;
    // Debian maps a host's own name to 127.0.1.1, which would lead clients to themselves.
    let usable =
        found.map(|found| found.ip()).filter(|ip| !ip.is_loopback() || host == ip.to_string());
    usable.min().ok_or_else(|| format!("{host} has only a loopback address on this host"))
}

/// Checks that the name could be pointed at `host`, with a signed update that changes nothing.
pub(super) async fn check(dns: &DnsName, host: &str) -> Result<(), String> {
    address_of(host).await?;
    read(dns).await?;
    let DnsName { server: (server, port), name, .. } = dns;
    send(
        dns,
        &format!("server {server} {port}\nupdate delete {name}. TXT \"quorate-check\"\nsend\n"),
    )
    .await
}
