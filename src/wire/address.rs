//! A host and port, as a user writes them.

use std::net::IpAddr;
use std::str::FromStr;

use tokio_rustls::rustls::pki_types::ServerName;

/// A host with an optional port: `db1`, `10.0.0.1:5433`, `fd00::1` or `[fd00::1]:5433`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// A host name or an IP address, without brackets.
    pub host: String,
    /// `None` for the default port.
    pub port: Option<u16>,
}

impl FromStr for Address {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if text.parse::<IpAddr>().is_err() && !text.ends_with(']') => {
                let port = port.parse().ok().filter(|port| *port > 0);
                (host, Some(port.ok_or(format!("{text:?}: the port must be from 1 to 65535"))?))
            }
            _ => (text, None),
        };
        let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
        ServerName::try_from(host)
            .map_err(|_| format!("{host:?} is not a host name or an IP address"))?;
        Ok(Self { host: host.to_owned(), port })
    }
}

impl Address {
    /// Whether this is the local machine's loopback interface.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    pub fn with_port(&self, port: u16) -> String {
        match self.host.contains(':') {
            true => format!("[{}]:{port}", self.host),
            false => format!("{}:{port}", self.host),
        }
    }

    /// What a service on this host listens on. A loopback cluster is not exposed to the network.
    pub fn listen(&self, port: u16) -> String {
        match (self.is_loopback(), self.host.contains(':')) {
            (true, _) => self.with_port(port),
            (false, true) => format!("[::]:{port}"),
            (false, false) => format!("0.0.0.0:{port}"),
        }
    }
}
