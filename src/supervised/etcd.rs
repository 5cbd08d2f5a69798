//! etcd, through its JSON gateway. A poll uses only requests that a member answers without a quorum.

use std::sync::{Mutex, PoisonError};

use quorate_model::state::Verdict;
use quorate_model::supervised::{Attempt, Observation, Server};
use quorate_model::{Lsn, NodeId, Position};
use quorate_os as os;
use secrecy::ExposeSecret as _;
use serde_json::{Value, json};

use crate::all;
use crate::http::{self, Discovered, Http};

/// A member that is further behind, in entries, is not made the leader.
const LAG_MAX: u64 = 1_000;

/// Parts of etcd's errors. Their HTTP status differs between versions.
const LOGIN_EXPIRED: [&str; 3] = ["(401 ", "invalid auth token", "auth store is old"];
const DENIED: [&str; 3] = ["(403 ", "permission denied", "user name is empty"];

fn fails_with(reply: &Result<Value, String>, parts: &[&str]) -> bool {
    reply.as_ref().is_err_and(|why| parts.iter().any(|part| why.contains(part)))
}

pub(super) struct Etcd {
    http: Http,
    discovered: Discovered,
    /// The token of the last login.
    token: Mutex<Option<String>>,
}

/// The gateway writes 64-bit numbers as strings, and leaves out zeros.
fn number(value: &Value) -> u64 {
    value.as_str().and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn client_url(member: &Value) -> &str {
    member["clientURLs"][0].as_str().unwrap_or_default()
}

fn server(member: &Value, status: &Result<Value, String>, leader: Option<&Value>) -> Server {
    let id = number(&member["ID"]);
    let is_learner = member["isLearner"] == true;
    let leads = leader.is_some_and(|leader| number(&leader["leader"]) == id);
    let mut server = Server {
        node: NodeId::new(member["name"].as_str().map_or_else(|| format!("{id:x}"), str::to_owned)),
        id: id.to_string(),
        address: client_url(member).to_owned(),
        role: if leads {
            "leader"
        } else if is_learner {
            "learner"
        } else {
            "follower"
        }
        .into(),
        state: "running".into(),
        verdict: Verdict::Healthy,
        obstacles: is_learner.then(|| "it is a learner".into()).into_iter().collect(),
        ..Server::default()
    };
    let status = match status {
        Ok(status) => status,
        Err(why) => {
            server.state = "unreachable".into();
            server.mark(Verdict::Suspect, format!("it does not answer: {why}"));
            return server;
        }
    };
    let applied = number(&status["raftAppliedIndex"]);
    server.position = number(&status["raftTerm"])
        .try_into()
        .ok()
        .map(|timeline| Position { timeline, lsn: Lsn(applied) });
    server.lag = leader
        .filter(|_| !leads)
        .map(|leader| number(&leader["raftIndex"]).saturating_sub(applied));
    if let Some(lag) = server.lag.filter(|lag| *lag > LAG_MAX) {
        server.mark(Verdict::Degraded, format!("it is {lag} entries behind"));
    }
    // Alarms such as NOSPACE, and "no leader".
    let errors: Vec<&str> =
        status["errors"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if !errors.is_empty() {
        server.mark(Verdict::Degraded, errors.join(", "));
    }
    server
}

impl Etcd {
    pub(super) fn new(http: Http) -> Self {
        Self { http, discovered: Discovered::default(), token: Mutex::default() }
    }

    fn request(&self, url: &str, path: &str, body: &Value) -> reqwest::RequestBuilder {
        let request = self.http.post(&format!("{url}/v3/{path}"), body);
        match &*self.token.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(token) => request.header("authorization", token),
            None => request,
        }
    }

    async fn log_in(&self, url: &str) -> Result<(), String> {
        let Some((name, password)) = &self.http.login else { return Ok(()) };
        let login = json!({"name": name, "password": password.expose_secret()});
        let reply =
            http::json(self.http.post(&format!("{url}/v3/auth/authenticate"), &login)).await?;
        *self.token.lock().unwrap_or_else(PoisonError::into_inner) =
            reply["token"].as_str().map(str::to_owned);
        Ok(())
    }

    async fn members(&self, url: String) -> Result<Value, String> {
        let list = || http::json(self.request(&url, "cluster/member/list", &json!({})));
        let has_token = self.token.lock().unwrap_or_else(PoisonError::into_inner).is_some();
        let list = match list().await {
            Ok(list) if has_token || self.http.login.is_none() => list,
            _ if self.http.login.is_some() => self.log_in(&url).await.map(|()| list())?.await?,
            other => other?,
        };
        list["members"]
            .is_array()
            .then_some(list)
            .ok_or_else(|| "this is not etcd 3.4 or later".into())
    }

    pub(super) async fn observe(&self) -> Result<Observation, String> {
        let (url, list) =
            self.http.first(("etcd", self.discovered.get()), |url| self.members(url)).await?;
        let members = list["members"].as_array().map_or(&[][..], Vec::as_slice);
        self.discovered.set(members.iter().map(|member| client_url(member).to_owned()));
        let status =
            |member| http::json(self.request(client_url(member), "maintenance/status", &json!({})));
        let ask_all = || all(members.iter().map(status).collect::<Vec<_>>());
        let mut statuses = ask_all().await;
        // A member forgets the tokens when it restarts.
        if self.http.login.is_some() && statuses.iter().any(|s| fails_with(s, &LOGIN_EXPIRED)) {
            self.log_in(&url).await?;
            statuses = ask_all().await;
        }
        if statuses.iter().all(Result::is_err) && statuses.iter().any(|s| fails_with(s, &DENIED)) {
            let user = self.http.login.as_ref().map_or("an anonymous client", |(name, _)| name);
            return Err(format!(
                "etcd does not show the status of its members to {user}; that needs a user with the role root"
            ));
        }
        let answers = || statuses.iter().flatten();
        let voting =
            || members.iter().zip(&statuses).filter(|(member, _)| member["isLearner"] != true);
        let (voters, votes) =
            (voting().count(), voting().filter(|(_, status)| status.is_ok()).count());
        let epoch = answers().map(|status| number(&status["raftTerm"])).max().unwrap_or(0);
        let leader = answers()
            .find(|s| s["leader"] == s["header"]["member_id"] && number(&s["raftTerm"]) == epoch);
        let mut servers: Vec<Server> = members
            .iter()
            .zip(&statuses)
            .map(|(member, status)| server(member, status, leader))
            .collect();
        servers.sort_by_key(|server| server.lag.unwrap_or(u64::MAX));
        let quorum = voters / 2 + 1;
        let any = leader.or(answers().next()).unwrap_or(&Value::Null);
        let mut ids: Vec<&str> = servers.iter().map(|server| server.id.as_str()).collect();
        ids.sort_unstable();
        let cluster = number(&list["header"]["cluster_id"]);
        Ok(Observation {
            name: format!("etcd-{cluster:x}"),
            identity: format!("{cluster}/{epoch}/{}/{}", number(&any["leader"]), ids.join(",")),
            leader: servers
                .iter()
                .find(|server| server.role == "leader")
                .map(|server| server.node.clone()),
            warnings: (votes < quorum)
                .then(|| format!("no quorum: {votes} of {voters} voters answer"))
                .into_iter()
                .collect(),
            forecast: match votes > quorum {
                true => "the other voters elect a leader; no committed write is lost".into(),
                false => "writes stop, because the other voters are not a quorum".into(),
            },
            facts: vec![
                (
                    "version".into(),
                    format!("etcd {}", any["version"].as_str().unwrap_or("unknown")),
                ),
                ("database".into(), quorate_presentation::number::bytes(number(&any["dbSize"]))),
            ],
            obstacles: vec![],
            is_standby: false,
            epoch,
            servers,
            votes,
            voters,
            quorum,
            slots: None,
        })
    }

    /// Only the leader accepts this request.
    pub(super) async fn transfer(&self, from: &Server, to: &Server) -> Attempt {
        if let Err(why) = self.log_in(&from.address).await {
            return Attempt::Refused(format!("cannot log in to {}: {why}", from.address));
        }
        let began = os::now();
        let request = self.request(
            &from.address,
            "maintenance/transfer-leadership",
            &json!({"targetID": to.id}),
        );
        match http::send(request.timeout(std::time::Duration::from_secs(10))).await {
            Ok((status, _)) if status.is_success() => {
                Attempt::Made { took: os::now().since(began), loss: None }
            }
            Ok((status, body)) if status.is_client_error() => {
                Attempt::Refused(format!("etcd refused ({status}): {body:.200}"))
            }
            Ok((status, body)) => Attempt::Unknown(format!("etcd replied {status}: {body:.200}")),
            Err(failure) if failure.is_unsent => {
                Attempt::Refused(format!("cannot connect to {}: {}", from.address, failure.why))
            }
            Err(failure) => Attempt::Unknown(failure.why),
        }
    }
}
