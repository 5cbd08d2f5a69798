//! Sentinel's events, from the difference between two views of the cluster. No I/O.

use super::commands::{Address, Topology};

/// A channel and a message.
pub(super) type Event = (&'static str, String);

fn down_or_up(is_up: bool) -> &'static str {
    if is_up { "-sdown" } else { "+sdown" }
}

pub(super) fn between(old: &Topology, new: &Topology) -> Vec<Event> {
    let Some(to) = &new.primary else { return vec![] };
    let from = old.primary.as_ref().unwrap_or(to);
    let master = |(host, port): &Address| format!("{} {host} {port}", new.name);
    let former = format!("master {}", master(from));
    let has_switched = old.primary != new.primary;
    let mut events = vec![];
    if has_switched {
        events.push(("+new-epoch", new.epoch.to_string()));
        events.push(("+failover-end", former.clone()));
        events.push(("+switch-master", format!("{} {} {}", master(from), to.0, to.1)));
    }
    if old.is_serving != new.is_serving {
        let own = format!("master {}", master(to));
        let quorum = new.agents / 2 + 1;
        events.push((down_or_up(new.is_serving), own.clone()));
        events.push(match new.is_serving {
            true => ("-odown", own),
            false => ("+odown", format!("{own} #quorum {quorum}/{quorum}")),
        });
    }
    for (address @ (host, port), is_linked) in &new.replicas {
        let replica = format!("slave {host}:{port} {host} {port} @ {}", master(to));
        let before = old.replicas.iter().find(|(own, _)| own == address).filter(|_| !has_switched);
        // node-redis never gets +switch-master, and asks for the master after this event.
        events.extend(before.is_none().then(|| ("+slave", replica.clone())));
        if before.is_none_or(|(_, was_linked)| *was_linked) != *is_linked {
            events.push((down_or_up(*is_linked), replica));
        }
    }
    for (node, (host, port), is_up) in &new.sentinels {
        let sentinel =
            format!("sentinel {} {host} {port} @ {}", super::commands::id_of(node), master(to));
        match old.sentinels.iter().find(|(own, ..)| own == node) {
            None => events.push(("+sentinel", sentinel)),
            Some((.., was_up)) if was_up != is_up => events.push((down_or_up(*is_up), sentinel)),
            Some(_) => {}
        }
    }
    events
}

/// Redis's glob patterns: `*`, `?`, `[a-z]`, `[^a]` and `\`. It never backtracks, because clients choose
/// the pattern.
pub(super) fn matches(pattern: &str, channel: &str) -> bool {
    let channel = channel.as_bytes();
    let mut pattern = pattern.as_bytes();
    // The lengths of the channel's prefixes that match so far.
    let mut ends = vec![0];
    while let Some(shortest) = ends.first().copied() {
        let (ranges, is_negated, rest) = match pattern {
            [] => break,
            [b'*', rest @ ..] => {
                ends = (shortest..=channel.len()).collect();
                pattern = rest;
                continue;
            }
            [b'?', rest @ ..] => (vec![], true, rest),
            [b'[', rest @ ..] => class(rest),
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (vec![(*byte, *byte)], false, rest),
        };
        let fits =
            |byte: &u8| ranges.iter().any(|(low, high)| (low..=high).contains(&byte)) != is_negated;
        ends = ends
            .into_iter()
            .filter(|end| channel.get(*end).is_some_and(fits))
            .map(|end| end + 1)
            .collect();
        pattern = rest;
    }
    ends.contains(&channel.len())
}

/// The ranges after a `[`, whether they are negated, and the rest of the pattern.
fn class(pattern: &[u8]) -> (Vec<(u8, u8)>, bool, &[u8]) {
    let is_negated = pattern.starts_with(b"^");
    let mut pattern = &pattern[usize::from(is_negated)..];
    let mut ranges = vec![];
    loop {
        let (low, high, rest) = match pattern {
            rest @ [] | [b']', rest @ ..] => return (ranges, is_negated, rest),
            [b'\\', byte, rest @ ..] => (byte, byte, rest),
            [first, b'-', last, rest @ ..] => (first.min(last), first.max(last), rest),
            [byte, rest @ ..] => (byte, byte, rest),
        };
        ranges.push((*low, *high));
        pattern = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for pattern in ["*", "[-+]sdown", "?s*n", "*d*w*", "[^-][r-t]down", "\\+sdown"] {
            assert!(matches(pattern, "+sdown"), "{pattern}");
        }
        for pattern in ["", "sdown", "[^+]sdown", "+sdown?", "\\*", "[", &"*?".repeat(500)] {
            assert!(!matches(pattern, "+sdown"), "{pattern}");
        }
    }

    #[test]
    fn a_failover_announces_the_loss_the_switch_and_the_replicas() {
        let view = |primary: &str, is_serving, replica: &str| Topology {
            name: "m".into(),
            primary: Some((primary.into(), 1)),
            is_serving,
            replicas: vec![((replica.into(), 1), true)],
            ..Topology::default()
        };
        let [before, during, after] =
            [view("a", true, "b"), view("a", false, "b"), view("b", true, "a")];
        assert_eq!(between(&before, &before), []);
        assert_eq!(between(&before, &during)[0], ("+sdown", "master m a 1".into()));
        let events = between(&during, &after);
        assert!(events.contains(&("+switch-master", "m a 1 b 1".into())));
        assert_eq!(events.last(), Some(&("+slave", "slave a:1 a 1 @ m b 1".into())));
    }
}
