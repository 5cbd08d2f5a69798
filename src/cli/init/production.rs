//! The options of `quorate init` for PgBouncer, a virtual IP and backups.

use std::net::Ipv4Addr;
use std::path::PathBuf;

use chrono::NaiveTime;
use clap::{ArgGroup, Args, value_parser};
use color_eyre::Result;
use quorate_config as config;
use quorate_setup::SetupError;
use quorate_setup::production::{Backups, Production};

const HEADING: &str = "Routes and backups";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("backups").conflicts_with("add_to"))]
#[command(group = ArgGroup::new("addresses").multiple(true))]
pub(super) struct ProductionArguments {
    /// Serve these databases through a PgBouncer on every data node, at port 6432.
    ///
    /// It pools by transaction, offers TLS, and applies the server's pg_hba.conf. It admits a superuser only if its userlist.txt has one.
    #[arg(long, value_name = "DATABASE,...", value_delimiter = ',', help_heading = HEADING, conflicts_with = "add_to")]
    pgbouncer: Vec<String>,
    /// A free address in the nodes' network for those PgBouncers, which does not move at a role change.
    #[arg(long, value_name = "ADDRESS", help_heading = HEADING, group = "addresses", requires = "pgbouncer")]
    pooler_ip: Option<Ipv4Addr>,
    /// A free address in the nodes' network, which follows the primary.
    #[arg(long, value_name = "ADDRESS", help_heading = HEADING, group = "addresses")]
    virtual_ip: Option<Ipv4Addr>,
    /// The interface for those addresses on every node; default: the one in that network on this host.
    #[arg(long, value_name = "NAME", help_heading = HEADING, requires = "addresses")]
    interface: Option<String>,
    /// Back up with pgBackRest to this directory, which must be one file system that all data nodes mount.
    #[arg(long, value_name = "DIR", help_heading = HEADING, group = "backups", value_parser = absolute)]
    backup_repository: Option<String>,
    /// Back up with this pgbackrest.conf, such as one for S3, which is copied to every data node.
    #[arg(long, value_name = "FILE", help_heading = HEADING, group = "backups")]
    backup_config: Option<PathBuf>,
    /// The time of the daily backup, in UTC. That on Sunday is a full one.
    #[arg(long, value_name = "HH:MM", help_heading = HEADING, requires = "backups", default_value = "01:00", value_parser = time)]
    backup_at: NaiveTime,
    /// How many days back --backup-repository can restore.
    #[arg(long, value_name = "DAYS", help_heading = HEADING, requires = "backup_repository", conflicts_with = "backup_config")]
    #[arg(default_value_t = 14, value_parser = value_parser!(u16).range(1..))]
    backup_days: u16,
}

fn absolute(text: &str) -> Result<String, String> {
    let is_usable = text.starts_with('/') && !text.contains(char::is_control);
    is_usable.then(|| text.into()).ok_or_else(|| "expected an absolute path".into())
}

fn time(text: &str) -> Result<NaiveTime, String> {
    NaiveTime::parse_from_str(text, "%H:%M").map_err(|_| "expected a time such as 01:30".into())
}

/// The interface whose own network has the address, from the text of `/proc/net/route`.
fn interface_for(address: Ipv4Addr, routes: &str) -> Option<String> {
    let wanted = u32::from_ne_bytes(address.octets());
    let direct = routes.lines().filter_map(|line| {
        let fields = Vec::from_iter(line.split_whitespace());
        let number = |at: usize| u32::from_str_radix(fields.get(at)?, 16).ok();
        let (network, gateway, mask) = (number(1)?, number(2)?, number(7)?);
        (gateway == 0 && mask != 0 && wanted & mask == network)
            .then(|| (mask.count_ones(), fields[0].to_owned()))
    });
    direct.max().map(|(_, interface)| interface)
}

impl ProductionArguments {
    pub(super) fn production(&self) -> Result<Production> {
        let with_interface = |address: Ipv4Addr| {
            let found = || interface_for(address, &quorate_os::read_text("/proc/net/route").ok()?);
            let why =
                format!("this host is not in the network of {address}, so --interface is required");
            let interface = self.interface.clone().or_else(found);
            interface.map(|name| (address, name)).ok_or(SetupError::Invalid(why))
        };
        let config = match &self.backup_repository {
            Some(repository) => Some(Backups::config_for(repository, self.backup_days)),
            None => self.backup_config.as_deref().map(config::read_text).transpose()?,
        };
        Ok(Production {
            pooled: self.pgbouncer.clone(),
            pooler_ip: self.pooler_ip.map(with_interface).transpose()?,
            virtual_ip: self.virtual_ip.map(with_interface).transpose()?,
            backups: config.map(|config| Backups { config, stanza: None, at: self.backup_at }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interface_is_that_of_the_address_and_not_of_the_default_route() {
        let row = |name: &str, [network, gateway, mask]: [[u8; 4]; 3]| {
            let [network, gateway, mask] = [network, gateway, mask].map(u32::from_ne_bytes);
            format!("{name}\t{network:08X}\t{gateway:08X}\t0001\t0\t0\t0\t{mask:08X}\t0\t0\t0\n")
        };
        let routes = [
            "Iface\tDestination\tGateway\n".into(),
            row("eth0", [[0; 4], [192, 168, 0, 1], [0; 4]]),
            row("eth1", [[10, 0, 0, 0], [0; 4], [255, 255, 255, 0]]),
        ];
        let of = |address: [u8; 4]| interface_for(address.into(), &routes.concat());
        assert_eq!([of([10, 0, 0, 100]), of([10, 0, 1, 100])], [Some("eth1".into()), None]);
    }
}
