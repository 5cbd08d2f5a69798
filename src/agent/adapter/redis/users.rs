//! The server's users, which Redis does not replicate. Only a short digest of each leaves the agent.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::access_rules::REDIS_USERS;
use crate::config::drift::setting;
use crate::config::redis::RedisConfig;
use crate::model::drift::{Setting, Settings};
use crate::wire::redis::Connection;

const READ_MAX: Duration = Duration::from_secs(3);
/// Redis's versions differ in whether they print these defaults.
const DEFAULTS: [&str; 2] = ["sanitize-payload", "resetchannels"];

pub(super) async fn add(config: &RedisConfig, found: &mut Settings) {
    let list = async {
        let mut server = Connection::unix(&config.socket, &super::login(config)?).await?;
        Ok::<_, String>(server.call::<Vec<String>>(&["ACL", "LIST"]).await)
    };
    match tokio::time::timeout(READ_MAX, list).await {
        Ok(Ok(Ok(lines))) => _ = found.sections.insert(REDIS_USERS.into(), digests(&lines)),
        // The command may be renamed or forbidden.
        Ok(Ok(Err(_))) => {}
        Ok(Err(why)) => found.unknown = Some(why),
        Err(_) => found.unknown = Some("Redis did not answer within 3 s".into()),
    }
}

/// Reads lines such as `user web on #5e88… ~* +@all`.
fn digests(lines: &[String]) -> BTreeMap<String, Setting> {
    let user = |line: &String| {
        let mut words = line.split(' ').skip(1);
        let name = words.next()?.to_owned();
        let mut rules = Vec::from_iter(words.filter(|word| !DEFAULTS.contains(word)));
        rules.sort_unstable();
        Some((name, setting("", &rules.join(" "), true)))
    };
    lines.iter().filter_map(user).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_user_differs_by_password_but_not_by_how_a_version_prints_it() {
        let digest =
            |rules: &str| super::digests(&[format!("user web {rules}")]).remove("web").unwrap();
        assert_eq!(
            digest("on #a #b ~* +@all"),
            digest("on sanitize-payload #b #a ~* resetchannels +@all")
        );
        assert_ne!(digest("on #a ~* +@all"), digest("on #b ~* +@all"));
    }
}
