//! The etcd members that quorate runs itself: how one without data joins the others, and their maintenance.

use std::io::ErrorKind;
use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;

use super::Client;
use super::proto::cluster_client::ClusterClient;
use super::proto::maintenance_client::MaintenanceClient;
use super::proto::{AlarmRequest, Member, MemberId, NewMember, Nothing};
use crate::config::member::MemberFlags;
use crate::config::store::EtcdConfig;
use crate::store::StoreError;

const OTHERS: &str = "etcd-members";

/// A member answers this even without a quorum.
fn members(client: &Client) -> Result<Vec<Member>, StoreError> {
    client.call(|session| async {
        Ok(ClusterClient::new(session.channel).member_list(Nothing {}).await?.into_inner().members)
    })
}

fn client_of(config: &EtcdConfig, url: &str) -> Result<Client, StoreError> {
    Client::new(EtcdConfig { endpoints: vec![url.into()], ..config.clone() }, None)
        .map_err(|error| StoreError::Replica(error.to_string()))
}

fn remove_member(
    client: &Client,
    Member { id, name, client_urls, .. }: Member,
) -> Result<(), StoreError> {
    for url in client_urls {
        if members(&client_of(client.config(), &url)?).is_ok() {
            return Err(StoreError::Replica(format!(
                "the etcd member {name} is running at {url}; stop quorate-etcd there first"
            )));
        }
    }
    client.call(move |session| async move {
        ClusterClient::new(session.channel).member_remove(MemberId { id }).await.map(drop)
    })
}

/// Returns whether there was a member of that name.
pub(super) fn remove(client: &Client, name: &str) -> Result<bool, StoreError> {
    let found = members(client)?.into_iter().find(|member| member.name == name);
    Ok(found.map(|member| remove_member(client, member)).transpose()?.is_some())
}

/// Keeps the other members' addresses in the plane's directory, for when this host's member has lost its data.
pub(crate) fn remember_others(client: &Client, state_dir: &Path) -> std::io::Result<()> {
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

/// Makes a place for a member without data, and sets its flags accordingly. Repeat it until it succeeds.
///
/// A member that has lost its data has forgotten its votes, so it must not return under its old id.
pub(crate) fn admit(
    config: &EtcdConfig,
    state_dir: &Path,
    flags: &mut MemberFlags,
) -> Result<(), StoreError> {
    let known = std::fs::read_to_string(state_dir.join(OTHERS)).ok();
    let (mut problems, mut may_found) = (vec![], flags.is_founder && known.is_none());
    let known =
        known.iter().flat_map(|text| text.lines()).filter_map(|url| url.strip_prefix("https://"));
    for address in
        std::collections::BTreeSet::from_iter(known.map(String::from).chain(flags.others.clone()))
    {
        let client = client_of(config, &format!("https://{address}"))?;
        let listed = members(&client);
        // A host that is down may have the cluster.
        may_found &= listed.is_err() && is_host_up(&address);
        match listed.and_then(|listed| join(&client, listed, flags)) {
            Ok(()) => return Ok(()),
            Err(problem) => problems.push(problem.to_string()),
        }
    }
    if may_found { Ok(()) } else { Err(StoreError::Replica(problems.join("; "))) }
}

fn join(client: &Client, listed: Vec<Member>, flags: &mut MemberFlags) -> Result<(), StoreError> {
    let (peer_urls, mut others, mut is_awaited) = (vec![flags.peer_url.clone()], vec![], false);
    for member in listed {
        if member.peer_urls == peer_urls && member.client_urls.is_empty() {
            is_awaited = true;
        } else if member.peer_urls == peer_urls || member.name == flags.name {
            remove_member(client, member)?;
        } else {
            // etcd matches them by URL, and one that has not started has no name.
            others.extend(member.peer_urls.iter().map(|url| format!("{:x}={url}", member.id)));
        }
    }
    if !is_awaited {
        client.call(move |session| {
            let new = NewMember { peer_urls: peer_urls.clone() };
            async { ClusterClient::new(session.channel).member_add(new).await.map(drop) }
        })?;
    }
    flags.join(&others);
    Ok(())
}

/// Returns a member's free pages to the file system.
pub(crate) fn defragment(client: &Client) -> Result<(), StoreError> {
    client.call(|session| async {
        MaintenanceClient::new(session.channel).defragment(Nothing {}).await.map(drop)
    })
}

/// Lets etcd accept writes again. A member that is still full raises its alarm anew.
pub(crate) fn clear_space_alarms(client: &Client) -> Result<(), StoreError> {
    client.call(|session| async {
        let (mut etcd, list) = (
            MaintenanceClient::new(session.channel),
            AlarmRequest { action: 0, member: 0, kind: 1 },
        );
        for raised in etcd.alarm(list).await?.into_inner().alarms {
            etcd.alarm(AlarmRequest { action: 2, member: raised.member, ..list }).await?;
        }
        Ok(())
    })
}
