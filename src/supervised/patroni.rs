//! Patroni's REST API.

use std::time::Duration;

use reqwest::StatusCode;
use secrecy::ExposeSecret as _;
use serde_json::{Value, json};

use super::all;
use super::http::{self, Discovered, Http};
use crate::model::supervised::{Attempt, Observation, Server};
use crate::model::view::Verdict;
use crate::model::{Lsn, NodeId, Position};
use crate::os;

/// Patroni replies when it has seen the new leader, or after twice its `loop_wait`.
const SWITCHOVER_MAX: Duration = Duration::from_secs(75);

pub(super) struct Patroni {
    http: Http,
    discovered: Discovered,
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn is_on(value: &Value) -> bool {
    value.as_bool().unwrap_or_else(|| matches!(text(value), "on" | "true" | "quorum"))
}

/// A member in `/cluster`, and its own answer at `/patroni`.
type Member<'a> = (&'a Value, Result<Value, String>);

fn leads(member: &Value) -> bool {
    matches!(text(&member["role"]), "leader" | "master" | "standby_leader")
}

fn server((member, own): &Member<'_>, leader: Option<&Value>, is_synchronous: bool) -> Server {
    let name = text(&member["name"]);
    let connection = leader
        .and_then(|l| l["replication"].as_array()?.iter().find(|c| c["application_name"] == name));
    let end = |own: &Value| {
        ["location", "received_location", "replayed_location"]
            .iter()
            .filter_map(|key| own["xlog"][key].as_u64())
            .max()
    };
    let status = own.as_ref().unwrap_or(member);
    let streams = connection.is_some_and(|c| c["state"] == "streaming")
        || status["replication_state"] == "streaming";
    let timeline = status["timeline"].as_u64().and_then(|timeline| timeline.try_into().ok());
    let mut server = Server {
        node: NodeId::new(name),
        id: name.to_owned(),
        address: format!("{}:{}", text(&member["host"]), member["port"].as_u64().unwrap_or(5432)),
        role: text(&member["role"]).replace('_', " "),
        state: if streams { "streaming" } else { text(&status["state"]) }.into(),
        verdict: Verdict::Healthy,
        position: timeline
            .zip(end(status))
            .map(|(timeline, end)| Position { timeline, lsn: Lsn(end) }),
        lag: leader
            .and_then(end)
            .zip(end(status))
            .map(|(ahead, own)| ahead.saturating_sub(own))
            .filter(|_| !leads(member)),
        sync: connection.map_or("", |c| text(&c["sync_state"])).into(),
        ..Server::default()
    };
    match own {
        // The store still lists a dead member as running until its key expires.
        Err(why) => server.mark(Verdict::Suspect, format!("its REST API does not answer: {why}")),
        Ok(own) if own["state"] != "running" => {
            let has_failed = matches!(text(&own["state"]), "stopped" | "crashed" | "unknown")
                || text(&own["state"]).contains("failed");
            let verdict =
                if has_failed || leads(member) { Verdict::Failed } else { Verdict::Degraded };
            server.mark(verdict, format!("PostgreSQL is {}", text(&own["state"])));
        }
        Ok(own) if leads(member) && own["role"] == "replica" => {
            server.mark(Verdict::Suspect, "it has the leader lock, but is in recovery")
        }
        Ok(_) if !leads(member) && !streams => {
            server.mark(Verdict::Degraded, "it is not streaming from the leader")
        }
        Ok(_) => {}
    }
    let is_sync = matches!(text(&member["role"]), "sync_standby" | "quorum_standby");
    let obstacles = [
        (
            is_on(&member["tags"]["nofailover"]) || member["tags"]["failover_priority"] == 0,
            "it has the tag nofailover",
        ),
        (is_on(&status["watchdog_failed"]), "its watchdog has failed"),
        (is_synchronous && !is_sync && !leads(member), "it is not a synchronous standby"),
    ];
    server.obstacles =
        obstacles.iter().filter(|(applies, _)| *applies).map(|(_, why)| (*why).into()).collect();
    server
}

/// Builds the observation from Patroni's answers.
fn observation(cluster: &Value, config: &Value, members: &[Member<'_>]) -> Observation {
    let leader = members.iter().find(|(member, _)| leads(member));
    let answers = || members.iter().filter_map(|(_, own)| own.as_ref().ok());
    let (status, any) =
        (leader.and_then(|(_, own)| own.as_ref().ok()), answers().next().unwrap_or(&Value::Null));
    let is_synchronous = is_on(&config["synchronous_mode"]);
    let mut servers: Vec<Server> =
        members.iter().map(|member| server(member, status, is_synchronous)).collect();
    servers.sort_by_key(|server| server.lag.unwrap_or(u64::MAX));
    let epoch = status
        .or(leader.map(|(member, _)| *member))
        .and_then(|l| l["timeline"].as_u64())
        .unwrap_or(0);
    // Without its timeline, a leader cannot be told from the previous one.
    let leader = leader.filter(|_| epoch > 0).map(|(member, _)| NodeId::new(text(&member["name"])));
    let (ttl, is_paused) = (config["ttl"].as_u64().unwrap_or(30), is_on(&cluster["pause"]));
    let (mut warnings, mut obstacles) = (vec![], vec![]);
    if is_paused {
        warnings.push("Patroni is paused, so it makes no failover".to_owned());
        obstacles.push("Patroni is paused".to_owned());
    }
    if let Some(at) = cluster["scheduled_switchover"]["at"].as_str() {
        obstacles.push(format!("a switchover is scheduled for {at}"));
    }
    let waits = servers.iter().any(|server| matches!(&*server.sync, "sync" | "quorum"));
    if is_synchronous && status.is_some() && !waits && servers.len() > 1 {
        warnings.push("synchronous_mode is on, but no standby acknowledges commits now".into());
    }
    let is_fit = |s: &&Server| {
        Some(&s.node) != leader.as_ref() && s.verdict == Verdict::Healthy && s.obstacles.is_empty()
    };
    let fit: Vec<&str> = servers.iter().filter(is_fit).map(|server| server.node.as_str()).collect();
    let forecast = match &fit[..] {
        _ if is_paused => "nothing is promoted while Patroni is paused".into(),
        [] => "Patroni has no member that it could promote".into(),
        fit => format!(
            "Patroni promotes {} once the leader lock expires, within {ttl} s; data loss unknown",
            fit.join(" or ")
        ),
    };
    let system = text(&status.unwrap_or(any)["database_system_identifier"]);
    Observation {
        name: text(&any["patroni"]["scope"]).into(),
        identity: format!("{system}/{}/{epoch}", leader.as_ref().map_or("", NodeId::as_str)),
        facts: vec![
            ("version".into(), format!("Patroni {}", text(&any["patroni"]["version"]))),
            (
                "ttl".into(),
                format!("{ttl} s, loop_wait {} s", config["loop_wait"].as_u64().unwrap_or(10)),
            ),
            ("synchronous_mode".into(), if is_synchronous { "on" } else { "off" }.into()),
        ],
        votes: answers().count(),
        voters: members.len(),
        quorum: 1,
        epoch,
        leader,
        servers,
        warnings,
        obstacles,
        forecast,
    }
}

impl Patroni {
    pub(super) fn new(http: Http) -> Self {
        Self { http, discovered: Discovered::default() }
    }

    pub(super) async fn observe(&self) -> Result<Observation, String> {
        let get = |url: String| http::json(self.http.get(&url));
        let members = |url| async move {
            let cluster = get(format!("{url}/cluster")).await?;
            let is_patroni = cluster["members"].is_array();
            is_patroni.then_some(cluster).ok_or_else(|| "this is not Patroni's REST API".to_owned())
        };
        let (url, cluster) = self.http.first(("Patroni", self.discovered.get()), members).await?;
        let listed = cluster["members"].as_array().map_or(&[][..], Vec::as_slice);
        self.discovered.set(
            listed
                .iter()
                .filter_map(|m| Some(m["api_url"].as_str()?.strip_suffix("/patroni")?.to_owned())),
        );
        let own = all(listed
            .iter()
            .map(|member| get(text(&member["api_url"]).to_owned()))
            .collect::<Vec<_>>());
        let (config, own) = tokio::join!(get(format!("{url}/config")), own);
        let config = config.map_err(|why| format!("cannot query Patroni at {url}: {why}"))?;
        Ok(observation(&cluster, &config, &listed.iter().zip(own).collect::<Vec<_>>()))
    }

    /// Names the leader, so that Patroni refuses if it is another. Only a configured endpoint gets the
    /// password.
    pub(super) async fn switch_over(&self, from: &Server, to: &Server) -> Attempt {
        let (began, url) = (os::now(), self.http.endpoints().swap_remove(0));
        let mut request = self
            .http
            .post(&format!("{url}/switchover"), &json!({"leader": from.id, "candidate": to.id}));
        if let Some((user, password)) = &self.http.login {
            request = request.basic_auth(user, Some(password.expose_secret()));
        }
        match http::send(request.timeout(SWITCHOVER_MAX)).await {
            Ok((StatusCode::OK, _)) => Attempt::Made { took: os::now().since(began), loss: None },
            Ok((status, body)) if status.is_client_error() => {
                Attempt::Refused(format!("Patroni refused ({status}): {:.200}", body.trim()))
            }
            Ok((status, body)) => {
                Attempt::Unknown(format!("Patroni replied {status}: {:.200}", body.trim()))
            }
            Err(failure) if failure.is_unsent => {
                Attempt::Refused(format!("cannot connect to {url}: {}", failure.why))
            }
            Err(failure) => Attempt::Unknown(failure.why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stores_list_alone_proves_neither_health_nor_synchronous_commits() {
        let listed = [
            json!({"name": "a", "role": "leader", "state": "running", "timeline": 3}),
            json!({"name": "b", "role": "sync_standby", "state": "running"}),
            json!({"name": "c", "role": "replica", "state": "running"}),
        ];
        let own = [
            Ok(
                json!({"state": "running", "role": "primary", "timeline": 3, "xlog": {"location": 90},
                "replication": [{"application_name": "c", "state": "streaming", "sync_state": "async"}]}),
            ),
            Err("refused".to_owned()),
            Ok(json!({"state": "running", "timeline": 3, "xlog": {"received_location": 70}})),
        ];
        let members: Vec<_> = listed.iter().zip(own).collect();
        let found = observation(&json!({}), &json!({"synchronous_mode": true}), &members);
        let [b, c] = ["b", "c"].map(|name| found.server(&NodeId::new(name)).unwrap());
        assert_eq!((b.verdict, c.verdict, c.lag), (Verdict::Suspect, Verdict::Healthy, Some(20)));
        assert_eq!(c.obstacles, ["it is not a synchronous standby"]);
        assert!(
            found.warnings[0].contains("no standby acknowledges")
                && found.forecast.contains("no member")
        );
    }
}
