//! The etcd members that quorate runs itself: how one without data joins the others, and their maintenance.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;

use quorate_config::member::{MemberFlags, Version};
use quorate_config::store::EtcdConfig;

use super::Client;
use super::proto::cluster_client::ClusterClient;
use super::proto::maintenance_client::MaintenanceClient;
use super::proto::{AlarmRequest, Member, MemberId, NewMember, Nothing};
use crate::StoreError;

const OTHERS: &str = "etcd-members";

/// A member answers this even without a quorum.
pub(super) fn members(client: &Client) -> Result<Vec<Member>, StoreError> {
    client.call(|session| async {
        Ok(ClusterClient::new(session.channel).member_list(Nothing {}).await?.into_inner().members)
    })
}

fn client_of(config: &EtcdConfig, url: &str) -> Result<Client, StoreError> {
    Client::new(EtcdConfig { endpoints: vec![url.into()], ..config.clone() }, None)
        .map_err(|error| StoreError::Replica(error.to_string()))
}

/// The version of a member that answers. A learner answers nothing else.
fn version_of(config: &EtcdConfig, member: &Member) -> Option<Version> {
    let status = client_of(config, member.client_urls.first()?)
        .ok()?
        .call(|session| async { MaintenanceClient::new(session.channel).status(Nothing {}).await });
    Version::parse(&status.ok()?.into_inner().version)
}

fn remove_member(client: &Client, member: Member) -> Result<(), StoreError> {
    if version_of(&client.config_in_use(), &member).is_some() {
        return Err(StoreError::Replica(format!(
            "the etcd member {} is running at {}; stop quorate-etcd there first",
            member.name,
            member.client_urls.join(", ")
        )));
    }
    remove_by_id(client, member.id)
}

fn remove_by_id(client: &Client, id: u64) -> Result<(), StoreError> {
    client.call(move |session| async move {
        ClusterClient::new(session.channel).member_remove(MemberId { id }).await.map(drop)
    })
}

/// A member that has never started has only its URL.
fn name_of(member: &Member) -> &str {
    member.peer_urls.first().filter(|_| member.name.is_empty()).unwrap_or(&member.name)
}

/// Returns whether there was a member of that name.
pub(super) fn remove(client: &Client, name: &str) -> Result<bool, StoreError> {
    let found = members(client)?.into_iter().find(|member| name_of(member) == name);
    Ok(found.map(|member| remove_member(client, member)).transpose()?.is_some())
}

/// Removes the member of a retired host, which then stops. etcd refuses if the others would have no quorum.
pub fn expel(client: &Client, name: &str) -> Result<(), StoreError> {
    let found = members(client)?.into_iter().find(|member| name_of(member) == name);
    found.map_or(Ok(()), |member| remove_by_id(client, member.id))
}

/// Keeps the other members' addresses in the plane's directory, for when this host's member has lost its data.
pub fn remember_others(client: &Client, state_dir: &Path) -> std::io::Result<()> {
    let others = members(client)
        .map_err(std::io::Error::other)?
        .into_iter()
        .filter(|member| member.name != client.config().name);
    let text =
        String::from_iter(others.flat_map(|member| member.client_urls).map(|url| url + "\n"));
    let file = state_dir.join(OTHERS);
    if std::fs::read_to_string(&file).is_ok_and(|known| known == text) {
        Ok(())
    } else {
        std::fs::write(file, text)
    }
}

fn is_host_up(address: &str) -> bool {
    address.to_socket_addrs().into_iter().flatten().any(|address| {
        let failure = TcpStream::connect_timeout(&address, Duration::from_secs(1)).err();
        failure.is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused)
    })
}

/// The `host:port` of each other member that the flags or the plane know of.
fn other_addresses(state_dir: &Path, flags: &MemberFlags) -> BTreeSet<String> {
    let known = std::fs::read_to_string(state_dir.join(OTHERS)).unwrap_or_default();
    let known = known.lines().filter_map(|url| url.strip_prefix("https://"));
    known.map(String::from).chain(flags.others.clone()).collect()
}

/// Makes a place for a member without data, and sets its flags accordingly. Repeat it until it succeeds.
///
/// A member that has lost its data has forgotten its votes, so it must not return under its old id. It
/// joins as a learner, which the others' quorum does not depend on.
pub fn admit(
    config: &EtcdConfig,
    state_dir: &Path,
    flags: &mut MemberFlags,
    version: Version,
) -> Result<(), StoreError> {
    let mut problems = vec![];
    let mut may_found = flags.is_founder && !state_dir.join(OTHERS).exists();
    for address in other_addresses(state_dir, flags) {
        let client = client_of(config, &format!("https://{address}"))?;
        let listed = members(&client);
        // A host that is down may have the cluster.
        may_found &= listed.is_err() && is_host_up(&address);
        match listed.and_then(|listed| join(&client, listed, flags, version)) {
            Ok(()) => return Ok(()),
            Err(problem) => problems.push(problem.to_string()),
        }
    }
    problems.dedup();
    if may_found { Ok(()) } else { Err(StoreError::Replica(problems.join("; "))) }
}

pub(super) fn join(
    client: &Client,
    listed: Vec<Member>,
    flags: &mut MemberFlags,
    version: Version,
) -> Result<(), StoreError> {
    let peer_urls = vec![flags.peer_url.clone()];
    let (own, others): (Vec<_>, Vec<_>) = listed
        .into_iter()
        .partition(|member| member.peer_urls == peer_urls || member.name == flags.name);
    let (awaited, former): (Vec<_>, Vec<_>) = own
        .into_iter()
        .partition(|member| member.peer_urls == peer_urls && member.client_urls.is_empty());
    if awaited.is_empty() {
        check_others(client.config(), &others, version).map_err(StoreError::Replica)?;
    }
    former.into_iter().try_for_each(|member| remove_member(client, member))?;
    if awaited.is_empty() {
        client.call(move |session| {
            let new = NewMember { peer_urls: peer_urls.clone(), is_learner: true };
            async { ClusterClient::new(session.channel).member_add(new).await.map(drop) }
        })?;
    }
    // etcd matches them by URL, and one that has not started has no name.
    let entries = others
        .iter()
        .flat_map(|member| member.peer_urls.iter().map(|url| format!("{:x}={url}", member.id)));
    flags.join(&Vec::from_iter(entries));
    Ok(())
}

/// Finds what would make etcd refuse a new member, before the membership changes.
fn check_others(config: &EtcdConfig, others: &[Member], own: Version) -> Result<(), String> {
    let versions = others.iter().map(|member| {
        let name = name_of(member);
        version_of(config, member).ok_or_else(|| {
            format!(
                "the member {name} does not answer, and etcd adds none until it does. Hint: only \
                 if it is lost for good, run `quorate store forget {name}` beside a running member"
            )
        })
    });
    match versions.collect::<Result<BTreeSet<_>, _>>()?.first() {
        Some(oldest) if !own.can_join(*oldest) => {
            Err(format!("this host has etcd {own}, which cannot join members of {oldest}"))
        }
        _ => Ok(()),
    }
}

/// Gives this host's member its vote, if it is a learner. Repeat it until it succeeds: etcd refuses until
/// the learner has caught up.
pub fn promote(
    config: &EtcdConfig,
    state_dir: &Path,
    flags: &MemberFlags,
) -> Result<(), StoreError> {
    let others =
        other_addresses(state_dir, flags).into_iter().map(|address| format!("https://{address}"));
    let endpoints = config.endpoints.iter().cloned().chain(others).collect();
    let client = Client::new(EtcdConfig { endpoints, ..config.clone() }, None)
        .map_err(|error| StoreError::Replica(error.to_string()))?;
    match members(&client)?.into_iter().find(|member| member.peer_urls.contains(&flags.peer_url)) {
        Some(Member { is_learner: false, .. }) => Ok(()),
        Some(Member { id, client_urls, .. }) if !client_urls.is_empty() => {
            client.call(move |session| async move {
                ClusterClient::new(session.channel).member_promote(MemberId { id }).await.map(drop)
            })
        }
        _ => Err(StoreError::Replica("it has not reached the other members' peer ports".into())),
    }
}

/// The process of this host's member, and the certificate file that it was started with.
pub fn process(config: &EtcdConfig) -> Option<(u32, std::path::PathBuf)> {
    let flags = config.member.as_ref()?;
    let own = MemberFlags::read(flags).ok()?.peer_url;
    quorate_os::processes::all().find_map(|pid| {
        let arguments = quorate_os::read_text(format!("/proc/{pid}/cmdline")).ok()?;
        let value = |flag| arguments.split('\0').find_map(|argument| argument.strip_prefix(flag));
        value("--initial-advertise-peer-urls=").filter(|url| *url == own)?;
        Some((pid, quorate_config::relative_to(flags, value("--cert-file=")?.as_ref())))
    })
}

/// Fails unless every member votes and can read from the quorum, so that one may restart.
pub fn check_all_serve(config: &EtcdConfig) -> Result<(), StoreError> {
    for member in members(&client_of(config, &config.endpoints[0])?)? {
        let url = member.client_urls.first().filter(|_| !member.is_learner);
        let read = |url: &String| {
            client_of(config, url)?.read([super::client::get(config.prefix.clone() + "/")])
        };
        if url.is_none_or(|url| read(url).is_err()) {
            return Err(StoreError::Replica(format!(
                "the member {} is not ready",
                name_of(&member)
            )));
        }
    }
    Ok(())
}

/// Returns a member's free pages to the file system.
pub fn defragment(client: &Client) -> Result<(), StoreError> {
    client.call(|session| async {
        MaintenanceClient::new(session.channel).defragment(Nothing {}).await.map(drop)
    })
}

/// Lets etcd accept writes again. A member that is still full raises its alarm anew.
pub fn clear_space_alarms(client: &Client) -> Result<(), StoreError> {
    client.call(|session| async {
        let mut etcd = MaintenanceClient::new(session.channel);
        let list = AlarmRequest { action: 0, member: 0, kind: 1 };
        for raised in etcd.alarm(list).await?.into_inner().alarms {
            etcd.alarm(AlarmRequest { action: 2, member: raised.member, ..list }).await?;
        }
        Ok(())
    })
}
