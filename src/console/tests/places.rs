//! Navigation, selection by key, filters, unknown commands, and the loading and error messages of
//! themes and keymaps.

use ratatui::style::{Color, Style};

use super::*;
use crate::event::CallFailed;
use crate::input::prompt::completions;
use crate::model::{Access, Model, Screen};
use crate::theme::{BUILT_IN as THEMES, Role, Theme, contrast};

#[test]
fn enter_goes_deeper_and_esc_comes_back() {
    let mut m = model((80, 24), &[fixtures::pay_ledger(), fixtures::orders_eu()]);
    m.screen = Screen::Fleet;
    press(&mut m, 0, KeyCode::Enter);
    assert_eq!((m.screen, m.view().unwrap().name.as_str()), (Screen::Cluster, "orders-eu"));
    write(&mut m, 20, "1");
    press(&mut m, 40, KeyCode::Down);
    press(&mut m, 60, KeyCode::Enter);
    assert_eq!(m.view().unwrap().name, "pay-ledger");
    press(&mut m, 80, KeyCode::Down);
    press(&mut m, 90, KeyCode::Enter);
    assert_shows(&m, "Switch over to pg-dub-2");
    press(&mut m, 100, KeyCode::Enter);
    assert_eq!((m.screen, m.node.as_ref().unwrap().as_str()), (Screen::Node, "pg-dub-2"));
    assert!(text(&m).contains("eligible: all 3 checks pass"), "{}", text(&m));
    press(&mut m, 120, KeyCode::Esc);
    assert_eq!(m.screen, Screen::Cluster);
    // Opening an event shows its record on the Audit screen.
    press(&mut m, 140, KeyCode::BackTab);
    assert_eq!(m.focus(), Some("facts"), "the events are the last panel");
    press(&mut m, 180, KeyCode::Down);
    press(&mut m, 200, KeyCode::Enter);
    assert_eq!(m.screen, Screen::Audit);
    assert!(text(&m).contains("RECORD 1,204,770"), "{}", text(&m));
}

/// When the selected row disappears, the selection does not move to its neighbour.
#[test]
fn the_selection_follows_the_name_not_the_row() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    press(&mut m, 0, KeyCode::Down);
    let mut view = fixtures::pay_ledger();
    view.nodes.remove(1);
    feed(&mut m, 20, Event::View(0, Box::new(view)));
    assert!(!text(&m).contains('▌'), "{}", text(&m));
    // The selection returns with its row.
    feed(&mut m, 40, Event::View(0, Box::new(fixtures::pay_ledger())));
    assert!(text(&m).lines().any(|l| l.contains("▌✓ pg-dub-2")), "{}", text(&m));
}

/// A click selects what is drawn at that position, and opens nothing.
#[test]
fn a_click_selects_what_is_drawn_there() {
    for size in [(80, 24), (200, 60)] {
        let mut m = table(size, fixtures::pay_ledger());
        let row = |m: &Model, words: &str| {
            let at = text(m).lines().position(|line| line.contains(words));
            u16::try_from(at.unwrap()).unwrap()
        };
        let node = row(&m, "│ ◇ pg-fra-1");
        feed(&mut m, 0, Event::Click(6, node));
        assert_eq!((m.chosen("nodes"), m.screen), (Some("pg-fra-1"), Screen::Cluster));
        assert!(text(&m).contains("▌◇ pg-fra-1"), "{}", text(&m));
        let title = row(&m, "─ EVENTS");
        feed(&mut m, 20, Event::Click(6, title));
        assert_eq!((m.focus(), m.chosen("nodes")), (Some("facts"), Some("pg-fra-1")));
        // The summary and the key bar belong to no panel.
        for outside in [0, 1, size.1 - 1] {
            feed(&mut m, 40, Event::Click(6, outside));
            assert_eq!(m.focus(), Some("facts"));
        }
    }
}

#[test]
fn pages_scroll_to_their_end() {
    let mut m = model((80, 24), &[fixtures::orders_eu()]);
    m.screen = Screen::Why;
    let shown = |m: &Model| text(m).contains("needs 2 s");
    for i in 0..14 {
        press(&mut m, 20 + i * 10, KeyCode::Down);
    }
    assert!(shown(&m), "{}", text(&m));
    // All of the help can be scrolled into view.
    press(&mut m, 200, KeyCode::Char('?'));
    press(&mut m, 210, KeyCode::Char(' '));
    press(&mut m, 220, KeyCode::End);
    assert!(text(&m).contains("lines, 0 below"), "{}", text(&m));
    press(&mut m, 240, KeyCode::Esc);
    // The full-text view includes what did not fit in the summary.
    press(&mut m, 260, KeyCode::Char(' '));
    assert!(text(&m).contains("FULL TEXT"), "{}", text(&m));
}

/// A node command acts without a plan, so the command and the node must be typed in full.
#[test]
fn a_node_command_needs_the_full_command_and_node_name() {
    use quorate_client::node_changes::{Changed, NodeChange};
    let mut m = model((80, 24), &[fixtures::orders_eu()]);
    let node = m.view().unwrap().nodes[1].node.clone();
    let asked = command(&mut m, 0, &format!("drain {node} new disks"));
    let wanted =
        [Command::Change(Change::Node(NodeChange::Drain, node.clone(), "new disks".into()))];
    assert_eq!(asked, wanted);
    feed(&mut m, 20, Event::Changed(0, Changed::Unknown("it does not follow yet".into())));
    let shown = text(&m);
    assert!(shown.contains("─ OUTCOME UNKNOWN") && shown.contains("not follow yet"), "{shown}");
    press(&mut m, 22, KeyCode::Esc);
    let filled = format!(":remove {node}");
    for (line, sentence) in [
        (format!("remov {node}"), filled.as_str()),
        ("remove nobody".into(), "there is no node nobody"),
        ("restart".into(), "add a node name"),
    ] {
        assert_eq!(command(&mut m, 40, &line), []);
        assert!(text(&m).contains(sentence), "{sentence}: {}", text(&m));
        press(&mut m, 900, KeyCode::Esc);
    }
    m.doors[0].access = Access::ReadOnly;
    assert_eq!(command(&mut m, 60, &format!("remove {node}")), []);
}

/// Removing a voter is hard to undo, so it needs a confirmation.
#[test]
fn removing_a_voter_needs_its_name_typed_again() {
    let mut m = model((80, 24), &[fixtures::orders_eu()]);
    let node = m.view().unwrap().nodes[1].node.clone();
    let ask = |m: &mut Model, ms| assert_eq!(command(m, ms, &format!("remove {node} sold")), []);
    ask(&mut m, 0);
    assert!(text(&m).contains("failures tolerated 2 → 1"), "{}", text(&m));
    assert_eq!(press(&mut m, 900, KeyCode::Enter), [], "Enter alone cancels");
    assert!(m.overlay.is_none());
    ask(&mut m, 1_000);
    write(&mut m, 2_000, "another");
    assert_eq!(press(&mut m, 2_300, KeyCode::Enter), []);
    assert!(text(&m).contains(&format!("\"another\" is not {node}")), "{}", text(&m));
    feed(&mut m, 2_400, Event::Paste(node.as_str().into()));
    assert_eq!(press(&mut m, 2_500, KeyCode::Enter), [], "a paste does not confirm");
    feed(&mut m, 2_600, Event::View(0, Box::new(fixtures::orders_eu())));
    ask(&mut m, 2_600);
    write(&mut m, 2_800, node.as_str());
    let asked = press(&mut m, 4_800, KeyCode::Enter);
    let change = quorate_client::node_changes::NodeChange::Remove;
    assert_eq!(asked, [Command::Change(Change::Node(change, node, "sold".into()))], "{}", text(&m));
}

/// A terminal without bracketed paste sends the clipboard as a burst of keys.
#[test]
fn an_enter_that_comes_with_the_text_changes_nothing() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    for c in ":drain pg-dub-2".chars() {
        press(&mut m, 100, KeyCode::Char(c));
    }
    assert_eq!(press(&mut m, 100, KeyCode::Enter), []);
    assert!(text(&m).contains("press Enter again"), "{}", text(&m));
    assert!(matches!(
        press(&mut m, 900, KeyCode::Enter).as_slice(),
        [Command::Change(Change::Node(..))]
    ));
}

#[test]
fn the_prompt_matches_only_command_names() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    assert_eq!(completions(&m, "exe"), ["execute"]);
    assert_eq!(completions(&m, "switch"), ["switchover"]);
    assert_eq!(completions(&m, "production"), [""; 0], "descriptions are not matched");
    assert_eq!(command(&mut m, 0, "launch"), []);
    assert_eq!(m.screen, Screen::Cluster);
    assert!(text(&m).contains("unknown command"), "{}", text(&m));
    press(&mut m, 400, KeyCode::Esc);
    // Enter runs a full name at once, and a prefix only if the command makes no changes.
    command(&mut m, 500, "audit");
    assert_eq!(m.screen, Screen::Auditor);
    command(&mut m, 1_000, "why");
    assert_eq!(m.screen, Screen::Why);
    command(&mut m, 1_500, "clu");
    assert_eq!(m.screen, Screen::Cluster);
    assert_eq!(command(&mut m, 2_000, "switch"), [], "a change needs the full command name");
    assert!(text(&m).contains(":switchover"), "{}", text(&m));
    let commands = press(&mut m, 2_400, KeyCode::Enter);
    assert!(
        matches!(commands.as_slice(), [Command::Change(Change::Propose(what))] if what.to.is_none()),
        "{commands:?}"
    );
}

#[test]
fn a_plan_request_must_name_an_existing_node() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    assert_eq!(command(&mut m, 0, "switchover pg-dub-9"), []);
    assert!(text(&m).contains("there is no node pg-dub-9"), "{}", text(&m));
    let commands = command(&mut m, 1_000, "accept-loss pg-dub-2 both hosts burnt");
    let [Command::Change(Change::Propose(what))] = commands.as_slice() else {
        panic!("{commands:?}")
    };
    assert!(what.accept_unknown_loss && what.to == Some("pg-dub-2".into()), "{what:?}");
    assert_eq!(what.reason, "both hosts burnt");
    let commands = command(&mut m, 2_200, "resume");
    assert!(
        matches!(commands.as_slice(), [Command::Change(Change::Propose(what))] if what.resume),
        "{commands:?}"
    );
}

#[test]
fn keys_after_a_prefix_are_shown_and_lead_there() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    press(&mut m, 0, KeyCode::Char('g'));
    assert!(!text(&m).contains("GO TO"), "not at once");
    m.moment = moment(200);
    assert!(text(&m).contains("GO TO"), "{}", text(&m));
    press(&mut m, 220, KeyCode::Char('l'));
    assert_eq!(m.screen, Screen::Auditor);
}

#[test]
fn the_audit_screen_filters_records_and_verifies_the_chain() {
    let mut m = model((80, 24), &[fixtures::orders_eu()]);
    m.screen = Screen::Audit;
    assert!(text(&m).contains("✓ INTACT"), "{}", text(&m));
    write(&mut m, 0, "/rule:302");
    press(&mut m, 400, KeyCode::Enter);
    assert!(text(&m).contains("showing 1 of 4 loaded"), "{}", text(&m));
    // Bare words match a rule number, a record number or a time of day.
    let records = fixtures::orders_eu().records;
    let passes = |word: &str| {
        records.iter().filter(|r| crate::screen::audit::record_passes(r, word)).count()
    };
    assert_eq!((passes("302"), passes("312"), passes("38"), passes("03:06:3")), (1, 3, 1, 1));
    assert_eq!(passes("nobody:knows"), 0);
    let mut forged = fixtures::orders_eu();
    forged.records[1].record.text = "nothing happened".into();
    feed(&mut m, 500, Event::View(0, Box::new(forged)));
    assert!(text(&m).contains("BROKEN") && text(&m).contains("record 38"), "{}", text(&m));
}

#[test]
fn older_records_must_chain_to_the_loaded_ones() {
    let shown = |forge: &dyn Fn(&mut Vec<quorate_model::record::ChainedRecord>)| {
        let mut view = fixtures::orders_eu();
        let mut older: Vec<_> = view.records.drain(..2).collect();
        let mut m = model((80, 24), &[view.clone()]);
        m.screen = Screen::Audit;
        forge(&mut older);
        feed(&mut m, 0, Event::Records(view.cluster.clone(), Ok(older)));
        // A later view does not clear the broken chain.
        feed(&mut m, 500, Event::View(0, Box::new(view)));
        text(&m)
    };
    let whole = shown(&|_| ());
    assert!(whole.contains("✓ INTACT") && whole.contains("last 4 verified locally"), "{whole}");
    let forged = shown(&|older| older[0].record.text = "nothing happened".into());
    assert!(forged.contains("BROKEN"), "{forged}");
    let another = shown(&|older| older[1].hash = older[0].hash.clone());
    assert!(another.contains("BROKEN"), "{another}");
}

/// Repeated refusals are shown as one line with a count.
#[test]
fn repeats_are_folded() {
    let m = model((80, 24), &[fixtures::orders_eu()]);
    let shown = text(&m);
    assert!(shown.matches("nothing is done").count() <= 1, "{shown}");
    let shown = text(&model((120, 40), &[fixtures::orders_eu()]));
    assert_eq!(shown.matches("nothing is done").count(), 1, "{shown}");
    assert!(shown.contains("3 times"), "{shown}");
}

#[test]
fn events_of_nodes_that_are_named_by_address_are_not_folded() {
    let mut view = fixtures::orders_eu();
    view.records.retain(|one| one.record.text.contains("nothing is done"));
    for (number, one) in view.records.iter_mut().enumerate() {
        let node = format!("10.0.0.{number}:6379");
        one.record.text = format!("{node}: it does not answer");
        one.record.data = serde_json::json!({ "node": node });
    }
    let shown = text(&model((120, 40), &[view]));
    assert_eq!(shown.matches("6379: it does not answer").count(), 3, "{shown}");
}

#[test]
fn a_dead_member_keeps_the_state_that_its_tool_reports() {
    use quorate_model::Span;
    use quorate_model::state::Verdict;
    use quorate_model::supervised::Server;
    let mut node = fixtures::orders_eu().nodes.remove(0);
    node.heartbeat_age = Some(Span::secs(60));
    for (verdict, state, is_shown) in
        [(Verdict::Failed, "crashed", true), (Verdict::Healthy, "running", false)]
    {
        node.server = Some(Server { verdict, state: state.into(), ..Server::default() });
        assert_eq!(quorate_presentation::nodes::state(&node, Span::ZERO) == state, is_shown);
    }
}

#[test]
fn outcomes_are_done_refused_or_unknown() {
    use quorate_messages::CallReply;
    use quorate_model::NotDone;
    let mut m = model((80, 24), &[fixtures::ledger_us()]);
    let refused = CallReply::Refused(NotDone::new("rate", "6 moves this hour"));
    feed(&mut m, 0, Event::Reply(0, Ok(refused)));
    let shown = text(&m);
    assert!(
        shown.contains("6 moves this hour") && shown.contains("Nothing was changed"),
        "{shown}"
    );
    press(&mut m, 20, KeyCode::Enter);
    assert!(m.overlay.is_none());
    let failed = crate::event::CallFailed { why: "no answer".into(), outcome_unknown: true };
    feed(&mut m, 40, Event::Reply(0, Err(failed)));
    feed(&mut m, 20_000, Event::Tick);
    let shown = text(&m);
    assert!(shown.contains("─ OUTCOME UNKNOWN") && shown.contains("no answer"), "{shown}");
}

#[test]
fn the_bell_rings_once_when_action_is_needed() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    let mut yours = fixtures::pay_ledger();
    yours.phase.phase = quorate_model::state::Phase::NeedsOperator;
    yours.state = quorate_model::state::ClusterState::Critical;
    assert_eq!(feed(&mut m, 0, Event::View(0, Box::new(yours.clone()))), [Command::Bell]);
    assert_eq!(feed(&mut m, 10, Event::View(0, Box::new(yours))), []);
}

#[test]
fn every_theme_loads_at_every_depth_and_mono_has_no_colour() {
    assert_eq!(THEMES.len(), 9);
    for (name, text) in THEMES {
        for depth in [Depth::None, Depth::Eight, Depth::Sixteen, Depth::Indexed, Depth::True] {
            let theme = Theme::parse(name, text, depth).unwrap_or_else(|p| panic!("{name}: {p:?}"));
            for role in Role::ALL {
                let style = theme.style(*role);
                if depth == Depth::None || *name == "mono" {
                    assert_eq!((style.fg, style.bg), (None, None), "{name} {}", role.name());
                }
                let many = [Color::DarkGray, Color::LightRed, Color::LightCyan, Color::White];
                let bright = |c: Option<Color>| c.is_some_and(|c| many.contains(&c));
                if depth == Depth::Eight {
                    assert!(!bright(style.fg) && !bright(style.bg), "{name} {}", role.name());
                }
            }
            for badge in [Role::BadBadge, Role::WarnBadge, Role::Production, Role::UnrealBadge] {
                let style = theme.style(badge);
                let stands_out = style.bg.is_some() || !style.add_modifier.is_empty();
                assert!(stands_out, "{name} {}", badge.name());
            }
        }
    }
    let wrong = Theme::parse("x", "[role]\ntetx = { fg = \"red\" }", Depth::True).unwrap_err();
    assert!(wrong.iter().any(|p| p.contains("did you mean \"text\"?")), "{wrong:?}");
}

/// Snapshots record role names, so this test checks the roles' colours.
#[test]
fn bad_is_red_in_every_theme_and_good_is_not() {
    let is_red = |theme: &Theme, role| match theme.style(role) {
        Style { fg: Some(Color::Rgb(r, g, b)), .. } => Some(r > g && r > b),
        _ => None,
    };
    for (name, text) in THEMES {
        let theme = Theme::parse(name, text, Depth::True).unwrap();
        for (role, red) in [(Role::Bad, true), (Role::Good, false), (Role::Unknown, false)] {
            assert!(is_red(&theme, role).is_none_or(|is| is == red), "{name} {}", role.name());
        }
    }
}

#[test]
fn every_theme_passes_the_contrast_checks() {
    for (name, text) in THEMES {
        let theme = Theme::parse(name, text, Depth::True).unwrap();
        assert_eq!(contrast::problems(&theme), Vec::<String>::new(), "{name}");
    }
    let grey = THEMES[0].1.replace("#93a0b0", "#555555").replace("#5ad6c0", "#ffcf4d");
    let found = contrast::problems(&Theme::parse("x", &grey, Depth::True).unwrap()).join("\n");
    assert!(found.contains("muted on the background"), "{found}");
    assert!(found.contains("good and warn"), "{found}");
}

#[test]
fn every_keymap_loads_and_bad_ones_say_why() {
    assert_eq!(KEYMAPS.len(), 5);
    for (name, text) in KEYMAPS {
        Keymap::parse(text).unwrap_or_else(|p| panic!("{name}: {p:?}"));
    }
    let problems =
        |extra: &str| Keymap::parse(&format!("{}\n{extra}", KEYMAPS[0].1)).unwrap_err().join("; ");
    assert!(problems("execute = [\"e\"]").contains("cannot have a key"));
    assert!(problems("dismiss = [\"D\"]").contains("changes production"));
    assert!(problems("fleeet = [\"x\"]").contains("did you mean \"fleet\"?"));
    let wrong = KEYMAPS[0].1.replace("read-all = [\"Space\"]", "freeze = [\"Space\"]");
    let wrong = wrong.replace("freeze = [\"f\"]\n", "");
    let found = Keymap::parse(&wrong).unwrap_err().join("; ");
    assert!(found.contains("Space is reserved for read-all"), "{found}");
    let found = Keymap::parse("[keys]\nquit = [\"q\"]").unwrap_err().join("; ");
    assert!(found.contains("help must have a key"), "{found}");
    let twice = KEYMAPS[0].1.replace("audit = [\"6\"", "audit = [\"4\"");
    assert!(Keymap::parse(&twice).unwrap_err().join("; ").contains("is already bound to"));
}

#[test]
fn a_lost_connection_is_reported_and_does_not_quit() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    let lost = Link::Lost {
        why: "plane at 127.0.0.1:1: cannot be reached".into(),
        attempt: 3,
        retry_at: moment(2_000).now,
        since: moment(1_000).now,
    };
    feed(&mut m, 1_000, Event::Link(0, lost));
    let shown = text(&m);
    assert!(shown.contains("LOST <2 s") && shown.contains("cannot be reached"), "{shown}");
    assert_eq!(press(&mut m, 1_100, KeyCode::Char('r')), [Command::Retry]);
    assert_eq!(press(&mut m, 1_120, KeyCode::Char('q')), [Command::Quit]);
}

#[test]
fn a_terminal_with_a_light_background_gets_the_light_theme() {
    for (depth, fgbg, name) in [
        (Depth::True, None, "dark"),
        (Depth::True, Some("15;0"), "dark"),
        (Depth::True, Some("0;15"), "light"),
        (Depth::Indexed, Some("0;default;7"), "light"),
        (Depth::Sixteen, Some("0;15"), "term16"),
        (Depth::None, Some("0;15"), "mono"),
    ] {
        assert_eq!(Theme::name_for(depth, fgbg), name, "{depth:?} {fgbg:?}");
    }
}

/// A console opened hours later still shows the night.
#[test]
fn a_longer_span_asks_the_plane_for_the_day_and_the_cursor_reads_it() {
    use crate::state::charts::Period;
    use quorate_model::charts::{Sample, Samples};
    let view = fixtures::pay_ledger();
    let mut m = model((160, 48), std::slice::from_ref(&view));
    m.screen = Screen::Cluster;
    assert_eq!(m.missing_samples(), Some((view.cluster.clone(), Period::Recent)));
    press(&mut m, 20, KeyCode::Char('z'));
    let day = (view.cluster.clone(), Period::Day);
    assert_eq!(m.missing_samples(), Some(day.clone()));
    assert_eq!(m.missing_samples(), None, "only once");

    let minute = |ago: i64| Sample {
        at: quorate_model::WallTime(view.made.0 - ago * 60_000),
        statement_us: Some(if ago < 30 { 3_000 } else { 250_000 }),
        ..Sample::default()
    };
    m.on_samples(day, Ok(Samples((0..60).rev().map(minute).collect())));
    press(&mut m, 60, KeyCode::Char('<'));
    assert!(!text(&m).contains("mean time   250 ms"), "{}", text(&m));
    keys(&mut m, &[KeyCode::Char('<'); 100]);
    assert!(text(&m).contains("mean time   250 ms"), "{}", text(&m));
}

/// If the plane fails during a run, the agents report no run. The screen must not claim that there
/// was none.
#[test]
fn an_unreported_run_is_shown_as_unknown() {
    let mut m = model((120, 40), &[fixtures::failing_over()]);
    m.screen = Screen::Run;
    let mut by_an_agent = fixtures::failing_over();
    by_an_agent.source = quorate_model::state::Maker::Agent("pg-dub-2".into());
    (by_an_agent.run, by_an_agent.records) = (None, vec![]);
    feed(&mut m, 100, Event::View(0, Box::new(by_an_agent)));
    let drawn = text(&m);
    assert!(drawn.contains("UNKNOWN") && drawn.contains("STEPS"), "{drawn}");
    assert!(!drawn.contains("NO CHANGE"), "{drawn}");
    // A plan submitted by a call that got no reply.
    let mut m = model((120, 40), &[fixtures::verified()]);
    m.screen = Screen::Run;
    let plan = quorate_model::Digest::new("abcdef0123456789");
    m.awaited = m.cluster.clone().zip(Some(plan));
    let failed = CallFailed { why: "no answer".into(), outcome_unknown: true };
    feed(&mut m, 100, Event::Reply(0, Err(failed)));
    let drawn = text(&m);
    assert!(drawn.contains("was submitted but no run is reported yet"), "{drawn}");
    assert!(!drawn.contains("VERIFIED"), "an earlier run must not be shown: {drawn}");
}
