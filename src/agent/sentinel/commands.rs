//! Answers one client's commands from a snapshot of the cluster. No I/O.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use sha2::{Digest as _, Sha256};

use super::events::{Event, matches};
use super::resp::{Reply, text};

const SUBSCRIPTIONS_MAX: usize = 64;

/// A Redis server's host and port.
pub(super) type Address = (String, u16);

/// The cluster as this agent knows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Topology {
    /// The master name.
    pub(super) name: String,
    /// The last primary; `None` before the first.
    pub(super) primary: Option<Address>,
    /// This agent's lease grant to it has not ended.
    pub(super) is_serving: bool,
    /// The other data nodes, and whether each replicates from the primary.
    pub(super) replicas: Vec<(Address, bool)>,
    pub(super) epoch: u64,
    pub(super) agents: usize,
    /// This agent's node.
    pub(super) node: String,
    /// How many agents have reported recently, including this one.
    pub(super) reachable: usize,
    /// The other agents' nodes and endpoints, and whether each has reported recently.
    pub(super) sentinels: Vec<(String, Address, bool)>,
}

/// A Sentinel's id has 40 hex digits.
pub(super) fn id_of(node: &str) -> String {
    hex::encode(&Sha256::digest(node)[..20])
}

impl Topology {
    fn server(name: String, (host, port): &Address, flags: &str) -> Vec<(&'static str, Reply)> {
        vec![
            ("name", text(name)),
            ("ip", text(host)),
            ("port", text(port)),
            ("runid", text("")),
            ("flags", text(flags)),
        ]
    }

    fn master(&self) -> Option<Reply> {
        let flags = if self.is_serving { "master" } else { "master,s_down,o_down" };
        let mut fields = Self::server(self.name.clone(), self.primary.as_ref()?, flags);
        fields.extend([
            ("role-reported", text("master")),
            ("config-epoch", text(self.epoch)),
            ("num-slaves", text(self.replicas.len())),
            ("num-other-sentinels", text(self.agents.saturating_sub(1))),
            ("quorum", text(self.agents / 2 + 1)),
        ]);
        Some(Reply::Map(fields))
    }

    fn replica(&self, (address, is_linked): &(Address, bool)) -> Reply {
        let (flags, link) =
            if *is_linked { ("slave", "ok") } else { ("slave,s_down,disconnected", "err") };
        let mut fields = Self::server(format!("{}:{}", address.0, address.1), address, flags);
        let (host, port) = self.primary.clone().unwrap_or_default();
        fields.extend([
            ("role-reported", text("slave")),
            ("master-link-status", text(link)),
            ("master-host", text(host)),
            ("master-port", text(port)),
        ]);
        Reply::Map(fields)
    }

    fn sentinel((node, (host, port), is_up): &(String, Address, bool)) -> Reply {
        Reply::Map(vec![
            ("name", text(id_of(node))),
            ("ip", text(host)),
            ("port", text(port)),
            ("runid", text(id_of(node))),
            ("flags", text(if *is_up { "sentinel" } else { "sentinel,s_down,disconnected" })),
        ])
    }

    /// The reply to `INFO` with these sections. An agent has no tilt mode, and runs no scripts.
    fn info(&self, sections: &[String]) -> String {
        let is_wanted = |name: &str| {
            let covers = |asked: &String| {
                [name, "all", "default", "everything"]
                    .iter()
                    .any(|word| asked.eq_ignore_ascii_case(word))
            };
            sections.is_empty() || sections.iter().any(covers)
        };
        let server = "# Server\r\nredis_version:7.0.0\r\nredis_mode:sentinel\r\n".to_owned();
        let mut sentinel = format!(
            "# Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\nsentinel_tilt_since_seconds:-1\r\n\
             sentinel_running_scripts:0\r\nsentinel_scripts_queue_length:0\r\n\
             sentinel_simulate_failure_flags:0\r\n",
            usize::from(self.primary.is_some())
        );
        if let Some((host, port)) = &self.primary {
            let status = if self.is_serving { "ok" } else { "odown" };
            sentinel += &format!(
                "master0:name={},status={status},address={host}:{port},slaves={},sentinels={}\r\n",
                self.name,
                self.replicas.len(),
                self.agents
            );
        }
        let all = [("server", server), ("sentinel", sentinel)].into_iter();
        Vec::from_iter(all.filter(|(name, _)| is_wanted(name)).map(|(_, lines)| lines)).join("\r\n")
    }

    fn answer(&self, command: &str, name: Option<&String>) -> Reply {
        let is_managed = name == Some(&self.name);
        let unknown = || Reply::Error("ERR No such master with that name".into());
        match command {
            "MASTERS" => Reply::List(self.master().into_iter().collect()),
            "GET-MASTER-ADDR-BY-NAME" => {
                match self.primary.as_ref().filter(|_| is_managed && self.is_serving) {
                    Some((host, port)) => Reply::List(vec![text(host), text(port)]),
                    None => Reply::Null,
                }
            }
            "MASTER" | "REPLICAS" | "SLAVES" | "SENTINELS" | "CKQUORUM" if !is_managed => unknown(),
            "MASTER" => self.master().unwrap_or_else(unknown),
            "REPLICAS" | "SLAVES" => {
                Reply::List(self.replicas.iter().map(|r| self.replica(r)).collect())
            }
            "SENTINELS" => Reply::List(self.sentinels.iter().map(Self::sentinel).collect()),
            "MYID" => text(id_of(&self.node)),
            "CKQUORUM" if self.reachable > self.agents / 2 => {
                Reply::Status("OK A majority of the agents is reachable")
            }
            "CKQUORUM" => Reply::Error(format!(
                "NOQUORUM {} of {} agents are reachable",
                self.reachable, self.agents
            )),
            _ => Reply::Error(format!(
                "ERR SENTINEL {command:.32} is not supported: this is a quorate agent, and roles are changed with quorate switchover"
            )),
        }
    }
}

/// The state of one connection.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// The hash of the password that the client has yet to send.
    locked_by: Option<[u8; 32]>,
    id: usize,
    pub(super) resp3: bool,
    channels: BTreeSet<String>,
    patterns: BTreeSet<String>,
}

impl Session {
    pub(super) fn new(password: Option<&str>) -> Self {
        static NEXT_ID: AtomicUsize = AtomicUsize::new(1);
        Self {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            locked_by: password.map(|password| Sha256::digest(password).into()),
            ..Self::default()
        }
    }

    pub(super) fn is_locked(&self) -> bool {
        self.locked_by.is_some()
    }

    fn unlock(&mut self, password: Option<&String>) -> Result<(), Reply> {
        // Comparing hashes keeps the password out of the timing.
        let given = password.map(|password| <[u8; 32]>::from(Sha256::digest(password)));
        self.locked_by.take_if(|wanted| Some(*wanted) == given);
        match (self.locked_by, password) {
            (None, _) => Ok(()),
            (_, Some(_)) => Err(Reply::Error("WRONGPASS invalid username-password pair".into())),
            (_, None) => Err(Reply::Error("NOAUTH Authentication required.".into())),
        }
    }

    pub(super) fn answer(&mut self, words: &[String], topology: &Topology) -> Vec<Reply> {
        let upper = |at: usize| words.get(at).map_or(String::new(), |word| word.to_uppercase());
        let command = upper(0);
        let password = match &*command {
            "AUTH" => words[1..].last(),
            "HELLO" if upper(2) == "AUTH" => words.get(4),
            _ => None,
        };
        if let Err(refusal) = self.unlock(password) {
            return vec![refusal];
        }
        let is_subscribed = !self.channels.is_empty() || !self.patterns.is_empty();
        vec![match &*command {
            "" => return vec![],
            "CLIENT" if upper(1) == "ID" => Reply::Number(self.id),
            "CLIENT" if upper(1) == "GETNAME" => Reply::Null,
            "AUTH" | "CLIENT" | "QUIT" => Reply::Status("OK"),
            "PING" if is_subscribed && !self.resp3 => {
                Reply::List(vec![text("pong"), text(words.get(1).map_or("", |w| w))])
            }
            "PING" => words.get(1).map_or(Reply::Status("PONG"), text),
            "HELLO" => self.hello(&upper(1)),
            "ROLE" => Reply::List(vec![text("sentinel"), Reply::List(vec![text(&topology.name)])]),
            "INFO" => text(topology.info(&words[1..])),
            "SENTINEL" => topology.answer(&upper(1), words.get(2)),
            "SUBSCRIBE" | "PSUBSCRIBE" | "UNSUBSCRIBE" | "PUNSUBSCRIBE" => {
                return self.subscribe(&command, &words[1..]);
            }
            _ => Reply::Error(format!("ERR unknown command '{command:.32}'")),
        }]
    }

    fn hello(&mut self, version: &str) -> Reply {
        match version {
            "" => {}
            "2" | "3" => self.resp3 = version == "3",
            _ => return Reply::Error("NOPROTO unsupported protocol version".into()),
        }
        Reply::Map(vec![
            ("server", text("redis")),
            ("version", text("7.0.0")),
            ("proto", Reply::Number(if self.resp3 { 3 } else { 2 })),
            ("id", Reply::Number(self.id)),
            ("mode", text("sentinel")),
            ("modules", Reply::List(vec![])),
        ])
    }

    fn subscribe(&mut self, command: &str, names: &[String]) -> Vec<Reply> {
        let (is_pattern, leaves) = (command.starts_with('P'), command.contains("UN"));
        let (set, others) = match is_pattern {
            true => (&mut self.patterns, self.channels.len()),
            false => (&mut self.channels, self.patterns.len()),
        };
        let names =
            if names.is_empty() && leaves { set.iter().cloned().collect() } else { names.to_vec() };
        if names.is_empty() {
            return vec![Reply::Push(vec![
                text(command.to_lowercase()),
                Reply::Null,
                Reply::Number(others),
            ])];
        }
        let change = |name: String| {
            if leaves {
                set.remove(&name);
            } else if set.len() < SUBSCRIPTIONS_MAX {
                set.insert(name.clone());
            }
            Reply::Push(vec![
                text(command.to_lowercase()),
                text(name),
                Reply::Number(set.len() + others),
            ])
        };
        names.into_iter().map(change).collect()
    }

    /// The messages that tell this client of an event.
    pub(super) fn announce(&self, (channel, message): &Event) -> Vec<Reply> {
        let direct = self
            .channels
            .get(*channel)
            .map(|_| vec![text("message"), text(channel), text(message)]);
        let patterns = self.patterns.iter().filter(|pattern| matches(pattern, channel));
        let by_pattern = patterns
            .map(|pattern| vec![text("pmessage"), text(pattern), text(channel), text(message)]);
        direct.into_iter().chain(by_pattern).map(Reply::Push).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(session: &mut Session, is_serving: bool, command: &str) -> String {
        let primary = Some(("a".into(), 1));
        let (sentinels, reachable) =
            (vec![("b".into(), ("host-b".into(), 26379), is_serving)], 1 + usize::from(is_serving));
        let topology = Topology {
            name: "m".into(),
            primary,
            is_serving,
            agents: 3,
            sentinels,
            reachable,
            ..Topology::default()
        };
        let words: Vec<String> = command.split(' ').map(str::to_owned).collect();
        let replies = session.answer(&words, &topology);
        replies
            .iter()
            .map(|reply| reply.encode(session.resp3))
            .collect::<String>()
            .replace("\r\n", " ")
    }

    #[test]
    fn a_primary_is_named_only_while_it_has_the_lease() {
        let session = &mut Session::new(None);
        assert_eq!(ask(session, true, "sentinel get-master-addr-by-name m"), "*2 $1 a $1 1 ");
        assert_eq!(ask(session, true, "sentinel get-master-addr-by-name other"), "*-1 ");
        assert_eq!(ask(session, false, "sentinel get-master-addr-by-name m"), "*-1 ");
        assert!(ask(session, false, "SENTINEL MASTERS").contains("master,s_down,o_down"));
        assert!(ask(session, true, "SENTINEL FAILOVER m").starts_with("-ERR"));
    }

    #[test]
    fn a_password_is_required_before_anything_else() {
        let session = &mut Session::new(Some("secret"));
        for (command, reply) in [
            ("SENTINEL MASTERS", "-NOAUTH"),
            ("AUTH", "-NOAUTH"),
            ("AUTH wrong", "-WRONGPASS"),
            ("HELLO 3 AUTH default secret", "%6"),
            ("SUBSCRIBE +switch-master", ">3"),
        ] {
            assert!(ask(session, true, command).starts_with(reply), "{command}");
        }
        let event = session.announce(&("+switch-master", "m a 1 b 2".into()));
        assert_eq!(
            event,
            [Reply::Push(vec![text("message"), text("+switch-master"), text("m a 1 b 2")])]
        );
    }

    #[test]
    fn clients_learn_of_the_other_agents_and_of_the_quorum() {
        let session = &mut Session::new(None);
        let listed = ask(session, true, "SENTINEL SENTINELS m");
        assert!(
            listed.contains("ip $6 host-b $4 port $5 26379") && listed.ends_with("$8 sentinel "),
            "{listed}"
        );
        assert!(ask(session, false, "SENTINEL SENTINELS m").contains("s_down"));
        assert!(ask(session, true, "SENTINEL CKQUORUM m").starts_with("+OK"));
        assert!(ask(session, false, "SENTINEL CKQUORUM m").starts_with("-NOQUORUM"));
        assert!(ask(session, true, "SENTINEL MYID").starts_with("$40 "));
        assert_ne!(
            ask(session, true, "CLIENT ID"),
            ask(&mut Session::new(None), true, "CLIENT ID")
        );
    }

    #[test]
    fn info_has_the_section_that_monitors_read() {
        let session = &mut Session::new(None);
        for command in ["INFO", "INFO all", "info Sentinel"] {
            let reply = ask(session, true, command);
            assert!(reply.contains("# Sentinel sentinel_masters:1 "), "{reply}");
            assert!(
                reply.contains("master0:name=m,status=ok,address=a:1,slaves=0,sentinels=3"),
                "{reply}"
            );
        }
        assert!(ask(session, false, "INFO").contains("status=odown"));
        assert!(!ask(session, true, "INFO server").contains("# Sentinel"));
    }
}
