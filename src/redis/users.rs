//! The server's users, which Redis does not replicate. Only a short digest of each leaves the agent.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_config::access_rules::{REDIS_RIGHTS, REDIS_USERS};
use quorate_config::drift::setting;
use quorate_config::redis::RedisConfig;
use quorate_config::redis_user_edits::DEFAULTS;
use quorate_model::drift::{Setting, Settings};
use quorate_wire::redis::Connection;

const READ_MAX: Duration = Duration::from_secs(3);

/// The commands by which users are compared. Every supported version has them, in the same categories.
const COMMANDS: &str = "append bitcount blpop brpop config|get config|set copy dbsize decr del discard dump eval \
    evalsha exec exists expire flushall flushdb geoadd geosearch get getdel getex hdel hget hgetall hincrby hmget \
    hscan hset incr incrby info keys llen lmove lpop lpush lrange ltrim mget mset multi persist pexpire pfadd \
    pfcount ping psubscribe publish rename rpop rpush sadd scan scard script|load select set setbit setex setnx \
    sismember smembers spop srem sscan subscribe ttl type unlink watch xack xadd xrange xread xreadgroup xtrim \
    zadd zcard zincrby zpopmin zrange zrem zscan zscore";

/// The commands of each category that a rule names.
type Categories = BTreeMap<String, Vec<String>>;

pub(super) async fn add(config: &RedisConfig, found: &mut Settings) {
    let list = async {
        let mut server = Connection::unix(&config.socket, &crate::login(config)?).await?;
        let Ok(lines) = server.call::<Vec<String>>(&["ACL", "LIST"]).await else { return Ok(None) };
        let mut categories = Categories::new();
        let words = lines.iter().flat_map(|line| line.split([' ', '(', ')']));
        for name in words.filter_map(|word| word.strip_prefix(['+', '-'])?.strip_prefix('@')) {
            if name != "all" && !categories.contains_key(name) {
                categories.insert(name.into(), server.call(&["ACL", "CAT", name]).await?);
            }
        }
        Ok::<_, String>(Some((lines, categories)))
    };
    match tokio::time::timeout(READ_MAX, list).await {
        Ok(Ok(Some((lines, categories)))) => {
            found.sections.insert(REDIS_USERS.into(), digests(&lines));
            found.sections.insert(REDIS_RIGHTS.into(), rights(&lines, &categories));
        }
        // The command may be renamed or forbidden.
        Ok(Ok(None)) => {}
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

/// The order of the rules about commands matters, and each selector in parentheses stands alone.
fn rights(lines: &[String], categories: &Categories) -> BTreeMap<String, Setting> {
    let selector = |text: &str| {
        let words =
            text.split([' ', ')']).filter(|word| !word.is_empty() && !DEFAULTS.contains(word));
        let (rules, mut others): (Vec<_>, Vec<_>) =
            words.partition(|word| word.starts_with(['+', '-']));
        let is_allowed = |command: &&str| {
            let is_named = |name: &str| name == *command || command.split('|').next() == Some(name);
            let last = rules.iter().rfind(|rule| match rule[1..].strip_prefix('@') {
                Some("all") => true,
                Some(name) => {
                    categories.get(name).is_some_and(|all| all.iter().any(|own| is_named(own)))
                }
                None => is_named(&rule[1..]),
            });
            last.is_some_and(|rule| rule.starts_with('+'))
        };
        others.sort_unstable();
        others.extend(COMMANDS.split(' ').filter(is_allowed));
        others.join(" ")
    };
    let user = |line: &String| {
        let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
        let mut selectors = Vec::from_iter(rules.split(" (").map(selector));
        selectors.sort_unstable();
        Some((name.to_owned(), setting("", &selectors.join("\n"), true)))
    };
    lines.iter().filter_map(user).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn users_are_compared_by_what_they_may_do() {
        let categories = [("dangerous".into(), vec!["info".into(), "keys".into()])].into();
        let rights = |rules: &str| super::rights(&[format!("user web on {rules}")], &categories);
        assert_eq!(rights("~* +@all -@dangerous +info"), rights("~* +@all -keys -newer"));
        assert_ne!(rights("~* +@all -@dangerous +info"), rights("~* +@all +info -@dangerous"));
        assert_ne!(rights("(~a +set) (~b +get)"), rights("(~a +get) (~b +set)"));
        assert_eq!(rights("(~a +set) (~b +get)"), rights("(~b +get) (~a +set)"));
    }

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
