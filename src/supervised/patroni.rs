//! Patroni's REST API.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quorate_model::state::Verdict;
use quorate_model::supervised::{Attempt, Observation, Server};
use quorate_model::{Lsn, NodeId, Position};
use quorate_os as os;
use reqwest::StatusCode;
use secrecy::ExposeSecret as _;
use serde_json::{Value, json};

use crate::http::{self, Discovered, Http};
use crate::{Import, all};

/// Patroni replies when it has seen the new leader, or after twice its `loop_wait`.
const SWITCHOVER_MAX: Duration = Duration::from_secs(75);

pub(super) struct Patroni {
    http: Http,
    discovered: Discovered,
    /// The members in the last answer of `/cluster`.
    listed: Mutex<Vec<Value>>,
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn is_on(value: &Value) -> bool {
    value.as_bool().unwrap_or_else(|| {
        matches!(&*text(value).to_lowercase(), "on" | "true" | "yes" | "1" | "quorum")
            || *value == 1
    })
}

/// A member in `/cluster`, and its own answer at `/patroni`.
type Member<'a> = (&'a Value, Result<Value, String>);

pub(super) fn leads(member: &Value) -> bool {
    matches!(text(&member["role"]), "leader" | "master" | "standby_leader")
}

/// Whether a member's tags keep it from being promoted. `nofailover` decides if both are set.
pub(super) fn is_barred(tags: &Value) -> bool {
    let priority = &tags["failover_priority"];
    let priority = priority.as_i64().or_else(|| text(priority).parse().ok());
    match &tags["nofailover"] {
        Value::Null => priority.is_some_and(|priority| priority <= 0),
        set => is_on(set),
    }
}

fn server((member, own): &Member<'_>, members: &[Member<'_>], is_synchronous: bool) -> Server {
    let answers = || members.iter().filter_map(|(member, own)| Some((member, own.as_ref().ok()?)));
    let leader = answers().find(|(member, _)| leads(member)).map(|(_, own)| own);
    let name = text(&member["name"]);
    // With the tag `replicatefrom`, its upstream is another replica.
    let connection = answers().find_map(|(_, own)| {
        own["replication"].as_array()?.iter().find(|c| c["application_name"] == name)
    });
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
            .zip(status["xlog"]["replayed_location"].as_u64().or(end(status)))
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
        Ok(own) if own["xlog"]["paused"] == true => {
            server.mark(Verdict::Degraded, "WAL replay is paused")
        }
        // With the tag `nostream`, it restores WAL from the archive.
        Ok(_) if !leads(member) && !streams && !is_on(&member["tags"]["nostream"]) => {
            server.mark(Verdict::Degraded, "it is not streaming from the leader")
        }
        Ok(_) => {}
    }
    let is_sync = matches!(text(&member["role"]), "sync_standby" | "quorum_standby");
    let obstacles = [
        (is_barred(&member["tags"]), "it has the tag nofailover"),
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
    let status = leader.and_then(|(_, own)| own.as_ref().ok());
    let any = answers().next().unwrap_or(&Value::Null);
    let is_standby = leader.is_some_and(|(member, _)| member["role"] == "standby_leader");
    // Nothing commits in a standby cluster.
    let is_synchronous = is_on(&config["synchronous_mode"]) && !is_standby;
    let mut servers: Vec<Server> =
        members.iter().map(|member| server(member, members, is_synchronous)).collect();
    servers.sort_by_key(|server| server.lag.unwrap_or(u64::MAX));
    let epoch = status
        .or(leader.map(|(member, _)| *member))
        .and_then(|l| l["timeline"].as_u64())
        .unwrap_or(0);
    // Without its timeline, a leader cannot be told from the previous one.
    let leader = leader.filter(|_| epoch > 0).map(|(member, _)| NodeId::new(text(&member["name"])));
    let ttl = config["ttl"].as_u64().unwrap_or(30);
    let is_paused = is_on(&cluster["pause"]);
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
        is_standby,
        epoch,
        leader,
        servers,
        warnings,
        obstacles,
        forecast,
        slots: None,
    }
}

/// The members' own answers, by URL, while Patroni's store is down. Names come from the last listing.
fn without_store<'a>(
    listed: &[Value],
    answers: impl Iterator<Item = (&'a String, Result<Value, String>)>,
) -> Observation {
    let describe = |(url, own): (&String, Result<Value, String>)| {
        let status = own.as_ref().unwrap_or(&Value::Null);
        let parsed = reqwest::Url::parse(url).ok();
        let host = parsed.as_ref().and_then(reqwest::Url::host_str).unwrap_or(url);
        let known = listed.iter().find(|member| member["api_url"] == format!("{url}/patroni"));
        let name = status["patroni"]["name"].as_str().unwrap_or(host);
        let mut member = known.cloned().unwrap_or_else(|| json!({"name": name, "host": host}));
        member["role"] = match text(&status["role"]) {
            "master" | "primary" => "leader",
            "standby_leader" => "standby_leader",
            _ => "replica",
        }
        .into();
        (member, own)
    };
    let (members, own): (Vec<_>, Vec<_>) = answers.map(describe).unzip();
    let mut found =
        observation(&Value::Null, &Value::Null, &members.iter().zip(own).collect::<Vec<_>>());
    let why = "Patroni cannot reach its store, so these are the members' own answers";
    found.warnings.push(why.into());
    found.obstacles.push("Patroni cannot reach its store".into());
    found.forecast = "nothing is promoted while Patroni cannot reach its store".into();
    // The others are read from the store.
    found.facts.truncate(1);
    found
}

impl Patroni {
    pub(super) fn new(http: Http) -> Self {
        Self { http, discovered: Discovered::default(), listed: Mutex::default() }
    }

    fn listed(&self) -> std::sync::MutexGuard<'_, Vec<Value>> {
        self.listed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// One URL for each member, as far as they are known.
    fn urls(&self) -> Vec<String> {
        Some(self.discovered.get())
            .filter(|urls| !urls.is_empty())
            .unwrap_or_else(|| self.http.endpoints())
    }

    pub(super) async fn import(&self) -> Result<Import, String> {
        let scope = self.observe().await?.name;
        let config = |url| http::json(self.http.get(&format!("{url}/config")));
        let (_, config) = self.http.first(("Patroni", vec![]), config).await?;
        Import::of_patroni(&scope, self.listed().clone(), &config)
    }

    pub(super) async fn observe(&self) -> Result<Observation, String> {
        let get = |url: String| http::json(self.http.get(&url));
        let is_patroni = |cluster: &Value| cluster["members"].is_array();
        // `/cluster` needs Patroni's store, and `/patroni` does not.
        let members = |url| async move {
            match get(format!("{url}/cluster")).await {
                Ok(cluster) if is_patroni(&cluster) => Ok(Some(cluster)),
                Ok(_) => Err("this is not Patroni's REST API".to_owned()),
                Err(why) => match get(format!("{url}/patroni")).await {
                    Ok(own) if own["patroni"].is_object() => Ok(None),
                    _ => Err(why),
                },
            }
        };
        let (url, cluster) =
            match self.http.first(("Patroni", self.discovered.get()), members).await? {
                (url, Some(cluster)) => (url, cluster),
                (_, None) => {
                    let urls = self.urls();
                    let ask = |path| {
                        all(urls.iter().map(|url| get(format!("{url}/{path}"))).collect::<Vec<_>>())
                    };
                    let (clusters, own) = tokio::join!(ask("cluster"), ask("patroni"));
                    // The first member may be the only one that cannot reach the store.
                    let found = |(url, cluster): (&String, Result<Value, String>)| {
                        Some((url.clone(), cluster.ok().filter(is_patroni)?))
                    };
                    match urls.iter().zip(clusters).find_map(found) {
                        Some(found) => found,
                        None => return Ok(without_store(&self.listed(), urls.iter().zip(own))),
                    }
                }
            };
        let listed = cluster["members"].as_array().map_or(&[][..], Vec::as_slice);
        *self.listed() = listed.to_vec();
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
        let began = os::now();
        let url = self.http.endpoints().swap_remove(0);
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

    #[test]
    fn without_the_store_the_members_own_answers_are_shown() {
        let listed = [json!({"name": "a", "role": "leader", "api_url": "http://db1:8008/patroni"})];
        let urls = ["http://db1:8008".to_owned(), "http://db2:8008".to_owned()];
        let own = [
            Ok(json!({"state": "running", "role": "replica", "timeline": 3})),
            Err("refused".into()),
        ];
        let found = without_store(&listed, urls.iter().zip(own));
        let states: Vec<_> = found.servers.iter().map(|s| (s.node.as_str(), s.verdict)).collect();
        assert_eq!(states, [("a", Verdict::Degraded), ("db2", Verdict::Suspect)]);
        assert!(found.leader.is_none() && found.warnings[0].contains("cannot reach its store"));
    }

    #[test]
    fn a_standby_cluster_and_its_tags_are_judged_by_what_they_mean() {
        let listed = [
            json!({"name": "a", "role": "standby_leader"}),
            json!({"name": "b", "role": "replica", "tags": {"failover_priority": "-1"}}),
            json!({"name": "c", "role": "replica", "tags": {"replicatefrom": "b"}}),
            json!({"name": "d", "role": "replica", "tags": {"nostream": true}}),
        ];
        let own = [("b", 90), ("c", 90), ("", 50), ("", 90)].map(|(sends_to, replayed)| {
            Ok(json!({"state": "running", "timeline": 3,
"xlog": {"received_location": 90, "replayed_location": replayed},
"replication": [{"application_name": sends_to, "state": "streaming"}]}))
        });
        let members: Vec<_> = listed.iter().zip(own).collect();
        let found = observation(&json!({}), &json!({"synchronous_mode": true}), &members);
        assert!(found.is_standby && found.warnings.is_empty());
        assert!(found.servers.iter().all(|server| server.verdict == Verdict::Healthy));
        assert_eq!(found.server(&NodeId::new("c")).unwrap().lag, Some(40));
        assert!(found.forecast.contains("promotes d or c once"), "{}", found.forecast);
    }
}
