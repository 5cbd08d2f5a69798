//! Scripts of the lease protocol, read from `tests/lease_scripts/*.txt` at run time. Each file opens with a
//! comment that describes it. Every other line is a command, with its recorded output indented
//! below it. `UPDATE_GOLDEN=1` records the output again; review the diff.
//!
//! There are three voters, n1 to n3. n1 is primary in epoch 1, and its commits wait for one of n2
//! and n3. The lease lasts 100 ticks and the grace period 10.
//!
//! | command | effect |
//! |---|---|
//! | `time N` | sets the clock to N |
//! | `log NODE N` | the node's WAL ends at N |
//! | `receiving NODE` / `cut NODE` | the node streams from its upstream / is durably detached |
//! | `writable NODE` / `stopped NODE` | its server may accept writes / cannot |
//! | `renew NODE epoch=E to=A,B [duration=D] [version=V] [promoted=no]` | delivers a renewal |
//! | `ask NODE epoch=E to=A,B` | shows how these voters would answer a claim |
//! | `claim NODE epoch=E to=A,B [version=V]` | delivers a claim and shows its result |
//! | `release NODE epoch=E to=A,B [end=N] [promoted=no]` | delivers a release |
//! | `restart NODE` | the node loses its volatile state |
//! | `reinstall NODE` | the node returns with a new incarnation and no durable state |

use std::collections::{BTreeMap, BTreeSet};

use quorate_lease::{
    Claim, ClaimRequest, Cut, EpochSync, Local, ReleaseNotice, Renew, Standing, Terms, Voter,
    VoterRecord,
};
use quorate_model::{
    Epoch, Lsn, Member, Position, Span, SyncSet, TimelineHistory, Timestamp, VoterSet,
};

const TERMS: Terms = Terms { duration: Span(100), grace: Span(10) };

struct World {
    now: Timestamp,
    voters: BTreeMap<String, (Voter, Local)>,
    log: BTreeMap<String, u64>,
    claims: BTreeMap<(String, u64), Claim>,
}

fn member(node: &str) -> Member {
    Member::new(node, "first")
}
fn set() -> VoterSet {
    VoterSet { version: 1, members: ["n1", "n2", "n3"].map(member).into_iter().collect() }
}
fn sync_of(node: &str) -> SyncSet {
    SyncSet {
        members: set().members.iter().filter(|m| m.node.as_str() != node).cloned().collect(),
        k: 1,
    }
}

struct Text<'a>(Vec<&'a str>);

impl Text<'_> {
    fn node(&self) -> String {
        self.0.get(1).unwrap_or_else(|| panic!("{:?} names no node", self.0)).to_string()
    }
    fn value(&self, key: &str) -> Option<String> {
        self.0.iter().find_map(|w| w.strip_prefix(key)?.strip_prefix('=')).map(str::to_owned)
    }
    fn number(&self, key: &str, default: u64) -> u64 {
        self.value(key).map_or(default, |v| v.parse().unwrap())
    }
    fn to(&self) -> Vec<String> {
        self.value("to")
            .unwrap_or_default()
            .split(',')
            .filter(|w| !w.is_empty())
            .map(str::to_owned)
            .collect()
    }
}

impl World {
    fn new() -> Self {
        let entry = EpochSync {
            epoch: Epoch(1),
            holder: member("n1"),
            sync: sync_of("n1").into(),
            won: true,
            promoted: true,
            durability_warning: quorate_model::loss::DurabilityWarning::default(),
        };
        let voters = ["n1", "n2", "n3"].map(|node| {
            let record = VoterRecord {
                voters: Some(set()),
                epoch: Epoch(1),
                holder: Some(member("n1")),
                history: vec![entry.clone()],
                ..VoterRecord::new(member(node))
            };
            let cut = if node == "n1" { Cut::Nothing } else { Cut::Not };
            (
                node.to_owned(),
                (
                    Voter::restore(record, TERMS, Timestamp(0)),
                    Local { not_writable: node != "n1", cut, unproved_timeline: false },
                ),
            )
        });
        let log = ["n1", "n2", "n3"].map(|n| (n.to_owned(), 0)).into_iter().collect();
        Self {
            now: Timestamp(0),
            voters: voters.into_iter().collect(),
            log,
            claims: BTreeMap::new(),
        }
    }

    fn request(&self, node: &str, words: &Text<'_>) -> ClaimRequest {
        ClaimRequest {
            system: None,
            durability_warning: Default::default(),
            voters: VoterSet { version: words.number("version", 1), ..set() },
            epoch: Epoch(words.number("epoch", 0)),
            candidate: self.voters[node].0.record().me.clone(),
            duration: TERMS.duration,
            sync: sync_of(node).into(),
            plan: None,
            approvals: vec![],
            released: self.voters[node].0.record().released.clone(),
            process: 0,
        }
    }

    fn run(&mut self, line: &str) -> Vec<String> {
        let words = Text(line.split_whitespace().collect());
        let now = self.now;
        match words.0[0] {
            "time" => {
                self.now = Timestamp(words.node().parse().unwrap());
                vec![]
            }
            "log" => {
                self.log.insert(words.node(), words.0[2].parse().unwrap());
                vec![]
            }
            "receiving" | "cut" | "writable" | "stopped" => {
                let node = words.node();
                let at = Position { timeline: 1, lsn: Lsn(self.log[&node]) };
                let local = &mut self.voters.get_mut(&node).unwrap().1;
                match words.0[0] {
                    "receiving" => local.cut = Cut::Not,
                    "cut" => local.cut = Cut::At(at),
                    "writable" => local.not_writable = false,
                    _ => local.not_writable = true,
                }
                vec![]
            }
            "renew" => {
                let holder = self.voters[&words.node()].0.record().me.clone();
                let renew = Renew {
                    voters_version: words.number("version", 1),
                    next_version: None,
                    epoch: Epoch(words.number("epoch", 0)),
                    sync: sync_of(holder.node.as_str()).into(),
                    holder,
                    round: 1,
                    duration: Span(words.number("duration", 100)),
                    ends: None,
                    ended: false,
                    promoted: (words.value("promoted").as_deref() != Some("no"))
                        .then(TimelineHistory::default),
                    system: None,
                    process: 0,
                    durability_warning: quorate_model::loss::DurabilityWarning::default(),
                    trail: None,
                };
                let granted = |node: &String, world: &mut Self| {
                    let voter = &mut world.voters.get_mut(node).unwrap().0;
                    match voter.renew(now, &renew).reply {
                        Ok(_) => format!("{node} grants a lease until {}", voter.lease_until().0),
                        Err(why) => format!("{node} refuses: {}", ticks(&why)),
                    }
                };
                words.to().iter().map(|node| granted(node, self)).collect()
            }
            "ask" => {
                let request = self.request(&words.node(), &words);
                let say = |node: &String| match self.voters[node]
                    .0
                    .ask(now, &request, self.voters[node].1)
                    .refusal
                {
                    None => format!("{node} would grant"),
                    Some(why) => format!("{node} would refuse: {}", ticks(&why)),
                };
                words.to().iter().map(say).collect()
            }
            "claim" => {
                let node = words.node();
                let request = self.request(&node, &words);
                let incumbent = self.voters[&node]
                    .0
                    .record()
                    .last_won()
                    .is_some_and(|w| w.holder.node.as_str() == node);
                let key = (node.clone(), request.epoch.0);
                let mut claim = self
                    .claims
                    .remove(&key)
                    .unwrap_or_else(|| Claim::new(request.clone(), set(), now, incumbent));
                let mut message = vec![];
                for to in words.to() {
                    let (voter, local) = self.voters.get_mut(&to).unwrap();
                    match voter.claim(now, &request, *local).reply {
                        Ok(grant) => {
                            message.push(format!("{to} grants epoch {} to {node}", request.epoch));
                            claim.grant(grant);
                        }
                        Err(why) => message.push(format!("{to} refuses: {}", ticks(&why))),
                    }
                }
                message.push(match claim.standing(&[], false) {
                    Standing::Waiting { why } => format!("not won: {why}"),
                    Standing::Unfenced { why } => format!("not won: {why}"),
                    Standing::Won(win) => {
                        let fetch = win.fetch.map_or(String::new(), |(from, at)| {
                            format!("; fetch from {from} up to {}", at.lsn.0)
                        });
                        format!(
                            "won; fence: {}; loss: {}{fetch}",
                            win.fence.describe(),
                            win.loss.short()
                        )
                    }
                });
                self.claims.insert(key, claim);
                message
            }
            "release" => {
                let node = words.node();
                let end = words
                    .value("end")
                    .map(|e| Position { timeline: 1, lsn: Lsn(e.parse().unwrap()) });
                let holder = self.voters[&node].0.record().me.clone();
                let notice = ReleaseNotice {
                    epoch: Epoch(words.number("epoch", 0)),
                    holder,
                    final_position: end,
                    promoted: words.value("promoted").as_deref() != Some("no"),
                    since: None,
                    process: 0,
                };
                for to in words.to() {
                    let _ = self.voters.get_mut(&to).unwrap().0.release(now, &notice);
                }
                vec![]
            }
            "restart" | "reinstall" => {
                let node = words.node();
                let voter = &mut self.voters.get_mut(&node).unwrap().0;
                let record = match words.0[0] {
                    "restart" => voter.record().clone(),
                    _ => VoterRecord::new(Member::new(node.as_str(), "second")),
                };
                *voter = Voter::restore(record, TERMS, now);
                vec![]
            }
            other => panic!("unknown command {other:?}"),
        }
    }
}

/// Formats a refusal with durations in ticks. One tick is one nanosecond.
fn ticks(why: &quorate_lease::Refusal) -> String {
    match why {
        quorate_lease::Refusal::Promised { to, left } => {
            format!(
                "lease granted to {} for another {}",
                to.as_ref().map_or("an unknown node", |m| m.node.as_str()),
                left.0
            )
        }
        other => other.to_string(),
    }
}

#[test]
fn every_scenario_matches_its_recorded_output() {
    let mut files: Vec<_> =
        std::fs::read_dir("tests/lease_scripts").unwrap().map(|e| e.unwrap().path()).collect();
    files.sort();
    let mut seen = BTreeSet::new();
    let mut wrong = vec![];
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(text.starts_with("# "), "{} has no opening comment", file.display());
        let mut world = World::new();
        let mut recorded = String::new();
        for line in text.lines().filter(|l| !l.starts_with("  ")) {
            recorded.push_str(line);
            recorded.push('\n');
            if !line.is_empty() && !line.starts_with('#') {
                for message in world.run(line) {
                    recorded.push_str(&format!("  {message}\n"));
                }
            }
        }
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&file, &recorded).unwrap();
        } else if recorded != text {
            wrong.push(format!("--- {}, actual output:\n{recorded}", file.display()));
        }
        seen.insert(file);
    }
    assert!(seen.len() >= 8, "only {} scenarios were found", seen.len());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
