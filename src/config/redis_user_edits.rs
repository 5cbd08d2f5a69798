//! Repeats on a replica the removal or change of a user on the primary. Redis does not replicate its users, so a
//! role change would admit a removed client again.
//!
//! The owner's files stay as they are, so an edit is repeated once more whenever a restart brings the old user back.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Redis's versions differ in whether they print these defaults.
pub const DEFAULTS: [&str; 2] = ["sanitize-payload", "resetchannels"];

/// Reads a line of `ACL LIST`, such as `user web on #5e88… ~* +@all`.
fn name(line: &str) -> Option<&str> {
    line.strip_prefix("user ")?.split(' ').next()
}

fn is_same(one: &str, other: &str) -> bool {
    let words = |line| str::split(line, ' ').filter(|word| !DEFAULTS.contains(word));
    words(one).eq(words(other))
}

/// The edits that this node has repeated. Each list of users begins with its server's run ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Edits {
    /// The run ID of the local server that has them.
    server: String,
    /// What takes the place of each of this node's users; `None` removes it.
    replaced: BTreeMap<String, Option<String>>,
}

impl Edits {
    /// The commands for the local server, which has the users `own`. Each edit is a primary's users before and
    /// after it. The agent's own user is left alone, because the agent would shut itself out.
    pub fn commands<'a>(
        &mut self,
        own: &[String],
        edits: impl IntoIterator<Item = (&'a [String], &'a [String])>,
        agent: &str,
    ) -> Vec<Vec<String>> {
        let server = own.first().cloned().unwrap_or_default();
        if self.server == server {
            // The owner has restored these.
            self.replaced.retain(|old, _| !own.contains(old));
        }
        self.server = server;
        let mut restored = vec![];
        // A restart loses the users that were in no file, which is no edit.
        for (before, after) in
            edits.into_iter().filter(|(before, after)| before.first() == after.first())
        {
            let find = |all: &'a [String], user| all.iter().find(|line| name(line) == Some(user));
            for user in before.iter().chain(after).filter_map(|line| name(line)) {
                let new = find(after, user);
                if user == agent || find(before, user) == new {
                    continue;
                }
                let earlier = self.replaced.iter_mut().filter(|(old, _)| name(old) == Some(user));
                let was_edited =
                    earlier.map(|(_, replacement)| *replacement = new.cloned()).count() > 0;
                // A new user is left to the owner, and the status names the difference.
                let local = own.iter().find(|line| name(line) == Some(user));
                if was_edited && local.is_none() && !restored.contains(&new) {
                    restored.push(new);
                } else if let Some(local) = local.filter(|_| find(before, user).is_some()) {
                    self.replaced.insert(local.clone(), new.cloned());
                }
            }
        }
        self.replaced.retain(|old, new| new.as_ref().is_none_or(|new| !is_same(old, new)));
        let set = |line: &String| {
            let head = ["ACL", "SETUSER", name(line)?, "reset"].into_iter();
            Some(head.chain(line.split(' ').skip(2)).map(String::from).collect())
        };
        let command = |line: &String| match self.replaced.get(line)? {
            None => Some(["ACL", "DELUSER", name(line)?].map(String::from).into()),
            Some(new) => set(new),
        };
        own.iter()
            .filter_map(command)
            .chain(restored.into_iter().flatten().filter_map(set))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(text: &str) -> Vec<String> {
        text.split(", ").map(String::from).collect()
    }

    fn commands(edits: &mut Edits, own: &str, before: &str, after: &str) -> Vec<String> {
        let (before, after) = (users(before), users(after));
        let commands = edits.commands(&users(own), [(&before[..], &after[..])], "default");
        commands.iter().map(|words| words.join(" ")).collect()
    }

    #[test]
    fn a_removed_user_stays_out_also_after_a_restart_until_the_owner_restores_it() {
        let edits = &mut Edits::default();
        let removal = ["ACL DELUSER web"];
        assert_eq!(commands(edits, "1, user web on", "p, user web on", "p"), removal);
        assert!(commands(edits, "1", "p", "p").is_empty());
        assert_eq!(commands(edits, "2, user web on", "p", "p"), removal);
        assert!(commands(edits, "2, user web on", "p", "p").is_empty());
        assert!(commands(edits, "3, user web on", "p", "p").is_empty());
    }

    #[test]
    fn a_user_that_is_removed_and_created_again_returns() {
        let edits = &mut Edits::default();
        commands(edits, "1, user web on", "p, user web on", "p");
        assert_eq!(commands(edits, "1", "p", "p, user web on"), ["ACL SETUSER web reset on"]);
    }

    #[test]
    fn a_restart_gets_the_last_of_several_changes() {
        let edits = &mut Edits::default();
        let found = commands(edits, "1, user web on #a", "p, user web on #a", "p, user web on #b");
        assert_eq!(found, ["ACL SETUSER web reset on #b"]);
        commands(edits, "1, user web on #b", "p, user web on #b", "p, user web off");
        assert_eq!(commands(edits, "2, user web on #a", "p", "p"), ["ACL SETUSER web reset off"]);
    }

    #[test]
    fn a_restart_of_the_primary_a_new_user_and_the_agents_user_are_not_repeated() {
        for (before, after) in [
            ("p, user web on", "q"),
            ("p", "p, user web off"),
            ("p, user default on", "p, user default off"),
            ("p, user web off", "p, user web on"),
        ] {
            let own = "1, user default on, user web on";
            assert!(commands(&mut Edits::default(), own, before, after).is_empty(), "{after}");
        }
    }
}
