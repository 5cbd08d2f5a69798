//! Snapshots of every screen at two sizes and in every theme, and checks of their content.

use quorate_messages::CallReply;
use quorate_model::Span;
use quorate_model::state::{ClusterState, Verdict};
use unicode_width::UnicodeWidthStr as _;

use super::*;
use crate::model::{Model, Overlay, Screen, Seen};
use crate::theme::{Depth, Role, Theme};
use crate::view::Glyphs;

const SIZES: [(u16, u16); 5] = [(80, 24), (100, 30), (120, 40), (160, 48), (200, 60)];

const APPEARANCES: [(&str, &str, Depth, Glyphs); 4] = [
    ("dark", "dark", Depth::True, Glyphs::Full),
    ("light", "light", Depth::True, Glyphs::Full),
    ("mono", "mono", Depth::None, Glyphs::Full),
    ("ascii", "term16", Depth::Sixteen, Glyphs::Ascii),
];

/// A scene's name, and a function that builds its model for a terminal size.
type Scene = (&'static str, fn((u16, u16)) -> Model);

fn at(size: (u16, u16), views: &[ClusterView], screen: Screen) -> Model {
    let mut m = model(size, views);
    m.screen = screen;
    m
}

fn all() -> Vec<ClusterView> {
    vec![fixtures::failing_over(), fixtures::orders_eu(), fixtures::ledger_us()]
}

const SCENES: [Scene; 37] = [
    ("menu", |s| {
        let mut m = model(s, &[fixtures::pay_ledger()]);
        keys(&mut m, &[KeyCode::Enter]);
        m
    }),
    ("form", |s| {
        let mut m = model(s, &[guided::awaiting_approval()]);
        keys(&mut m, &[vec![KeyCode::Enter], super::letters("no data loss")].concat());
        m
    }),
    ("approvals", |s| at(s, &[guided::awaiting_approval()], Screen::Approvals)),
    ("runbooks", |s| at(s, &[guided::with_runbook(None)], Screen::Runbooks)),
    ("runbook", |s| {
        let mut m = model(s, &[guided::with_runbook(Some(2))]);
        press(&mut m, 0, KeyCode::Char('8'));
        m
    }),
    ("fleet", |s| at(s, &all(), Screen::Fleet)),
    ("fleet_of_forty", |s| {
        let well = (0..37).map(|i| fixtures::another(&format!("billing-shard-{i:02}")));
        at(s, &all().into_iter().chain(well).collect::<Vec<_>>(), Screen::Fleet)
    }),
    ("plan_rehearsed", |s| {
        let mut view = fixtures::ledger_us();
        view.outlook.rehearsed = Some(quorate_model::outlook::Rehearsed {
            plan: view.plan.as_ref().unwrap().digest(),
            made: view.made,
            runs: 40,
            outage_p50: Span::millis(310),
            outage_max: Span::millis(900),
            read_only: 0,
            stayed: 0,
        });
        at(s, &[view], Screen::Plan)
    }),
    ("unknown", |s| {
        let mut m = at(s, &[fixtures::ledger_us()], Screen::Plan);
        m.overlay = Some(Overlay::Unknown("the plane at plane-1:7443 broke off".into()));
        m
    }),
    ("cluster_healthy", |s| at(s, &[fixtures::pay_ledger()], Screen::Cluster)),
    ("cluster_failing_over", |s| at(s, &[fixtures::failing_over()], Screen::Cluster)),
    ("cluster_needs_a_person", |s| at(s, &[fixtures::orders_eu()], Screen::Cluster)),
    ("cluster_plan_waits", |s| at(s, &[fixtures::ledger_us()], Screen::Cluster)),
    ("cluster_one_away", |s| at(s, &[fixtures::one_away()], Screen::Cluster)),
    ("cluster_no_plane", |s| at(s, &[fixtures::no_plane()], Screen::Cluster)),
    ("node", |s| {
        let mut m = at(s, &[fixtures::pay_ledger()], Screen::Node);
        m.node = Some("pg-fra-1".into());
        m
    }),
    ("why", |s| at(s, &[fixtures::orders_eu()], Screen::Why)),
    ("plan", |s| at(s, &[fixtures::ledger_us()], Screen::Plan)),
    ("no_plan", |s| at(s, &[fixtures::pay_ledger()], Screen::Plan)),
    ("gate", |s| {
        let mut m = at(s, &[fixtures::ledger_us()], Screen::Plan);
        open_confirmation(&mut m, 0);
        write(&mut m, 400, "pg-iad");
        m
    }),
    ("gate_closed", |s| {
        let mut m = at(s, &[fixtures::ledger_us()], Screen::Plan);
        open_confirmation(&mut m, 0);
        let mut view = fixtures::ledger_us();
        view.plan.as_mut().unwrap().to = quorate_model::Member::new("pg-pdx-1", "9c41");
        feed(&mut m, 400, Event::View(0, Box::new(view)));
        m
    }),
    ("run", |s| at(s, &[fixtures::failing_over()], Screen::Run)),
    ("run_verified", |s| at(s, &[fixtures::verified()], Screen::Run)),
    ("audit", |s| at(s, &[fixtures::orders_eu()], Screen::Audit)),
    ("help", |s| {
        let mut m = at(s, &[fixtures::failing_over()], Screen::Cluster);
        press(&mut m, 0, KeyCode::Char('?'));
        m
    }),
    ("palette", |s| {
        let mut m = at(s, &[fixtures::pay_ledger()], Screen::Cluster);
        write(&mut m, 0, ":sw");
        m
    }),
    ("disconnected", |s| {
        let mut m = at(s, &[fixtures::failing_over()], Screen::Cluster);
        let lost = Link::Lost {
            why: "plane at plane-1:7443: did not answer within 2 s".into(),
            attempt: 4,
            retry_at: moment(45_100).now,
            since: moment(40_000).now,
        };
        feed(&mut m, 42_000, Event::Link(0, lost));
        m
    }),
    ("sure", |s| {
        let mut m = at(s, &[fixtures::pay_ledger()], Screen::Cluster);
        command(&mut m, 0, "remove pg-dub-2");
        write(&mut m, 500, "pg-dub");
        m
    }),
    ("settings", |s| at(s, &[fixtures::pay_ledger()], Screen::Settings)),
    ("which_key", |s| {
        let mut m = at(s, &[fixtures::pay_ledger()], Screen::Cluster);
        press(&mut m, 0, KeyCode::Char('g'));
        feed(&mut m, 200, Event::Tick);
        m
    }),
    ("read_all", |s| {
        let mut m = at(s, &[fixtures::orders_eu()], Screen::Cluster);
        press(&mut m, 0, KeyCode::Char(' '));
        m
    }),
    ("filter", |s| {
        let mut m = at(s, &all(), Screen::Fleet);
        write(&mut m, 0, "/state:crit");
        m
    }),
    ("messages", |s| {
        let mut m = at(s, &[fixtures::pay_ledger()], Screen::Cluster);
        command(&mut m, 0, "dismiss");
        command(&mut m, 500, "cluster nowhere");
        m.screen = Screen::Log;
        m
    }),
    // From the saved view, before any plane has responded.
    ("first_frame", |s| {
        let mut m = at(s, &[], Screen::Cluster);
        let view = fixtures::pay_ledger();
        let (cluster, at) = (view.cluster.clone(), moment(0).now);
        let older = Span::secs(200);
        m.see(Seen { view: view.into(), at, older, door: 0 });
        m.cluster = Some(cluster);
        let connecting = Link::Connecting { target: "plane".into(), attempt: 1 };
        feed(&mut m, 4, Event::Link(0, connecting));
        m
    }),
    ("refused", |s| {
        let mut m = at(s, &[fixtures::ledger_us()], Screen::Plan);
        m.overlay = Some(Overlay::Refused(quorate_model::NotDone::new(
            "requester is not approver",
            "you asked for plan 90f3ac12 yourself; another person approves it",
        )));
        m
    }),
    ("held", |s| {
        let mut view = fixtures::pay_ledger();
        view.automation_off = Some(quorate_model::constraints::AutomationOff {
            owner: "oncall-ab".into(),
            reason: "the switch is replaced".into(),
            until: quorate_model::WallTime(view.made.0 + 3_600_000),
        });
        fixtures::hold(&mut view);
        at(s, &[view], Screen::Cluster)
    }),
    ("verified", |s| {
        let mut m = at(s, &[fixtures::orders_eu()], Screen::Cluster);
        let part = |name: &str, held, found: &str| (name.into(), held, found.to_owned());
        let parts = vec![
            part("consistency", true, "epoch 41 was won and writes timeline 41"),
            part("quorum", true, "3 voters promised, 2 needed"),
            part("write", false, "no standby confirmed it within 5 s: commits wait"),
        ];
        feed(&mut m, 0, Event::Reply(0, Ok(CallReply::Verified { parts, confidence: 60 })));
        m
    }),
];

pub(super) fn snapshot(name: String, text: String) {
    insta::with_settings!({ prepend_module_to_snapshot => false, snapshot_path => "snapshots", omit_expression => true }, {
        insta::assert_snapshot!(name, text);
    });
}

#[test]
fn every_scene_at_two_sizes() {
    for (name, make) in SCENES {
        let mut all = String::new();
        for size in [(80, 24), (160, 48)] {
            let m = make(size);
            all.push_str(&format!("{}×{}\n{}\n", size.0, size.1, text(&m)));
        }
        snapshot(name.to_owned(), all);
    }
}

/// Styles are part of the snapshot, recorded as runs of role codes.
#[test]
fn every_scene_in_every_appearance() {
    for (look, theme, depth, glyphs) in APPEARANCES {
        let mut all = String::new();
        for (name, make) in SCENES {
            let mut m = make((80, 24));
            m.theme = Theme::built_in(theme, depth).unwrap().into();
            m.glyphs = glyphs;
            let buffer = draw(&m);
            if glyphs == Glyphs::Ascii {
                let plain = export::text(&buffer);
                assert!(plain.is_ascii(), "{name}: {plain}");
            }
            all.push_str(&format!("{name}\n{}\n", codes(&m, &buffer)));
        }
        snapshot(format!("look_{look}"), all);
    }
}

/// Every scene in every theme at the wider sizes, recorded as a hash. The text snapshot of that
/// size and the style snapshot at 80×24 show what changed.
#[test]
fn every_scene_in_every_look_at_every_size() {
    use sha2::{Digest as _, Sha256};
    let mut all = String::new();
    for (name, make) in SCENES {
        for size in SIZES.into_iter().skip(1) {
            let mut row = format!("{name} {}×{}", size.0, size.1);
            for (look, theme, depth, glyphs) in APPEARANCES {
                let mut m = make(size);
                m.theme = Theme::built_in(theme, depth).unwrap().into();
                m.glyphs = glyphs;
                let buffer = draw(&m);
                assert!(glyphs != Glyphs::Ascii || export::text(&buffer).is_ascii(), "{row}");
                let hash = hex::encode(Sha256::digest(codes(&m, &buffer)));
                row.push_str(&format!(" {look} {}", &hash[..8]));
            }
            all.push_str(&row);
            all.push('\n');
        }
    }
    snapshot("look_sizes".into(), all);
}

/// Labels each run of one style with the shortest name of a role that has that style.
fn codes(m: &Model, buffer: &ratatui::buffer::Buffer) -> String {
    let name = |x: u16, y: u16| {
        let cell = &buffer[(x, y)];
        let role = Role::ALL.iter().find(|r| {
            let style = m.theme.style(**r);
            let surface = m.theme.style(Role::Surface).bg;
            style.fg.unwrap_or_default() == cell.fg
                && (style.bg == Some(cell.bg)
                    || style.bg.is_none()
                        && (cell.bg == Default::default() || surface == Some(cell.bg)))
                && style.add_modifier == cell.modifier
        });
        role.map_or("?", |r| r.name())
    };
    let mut out = String::new();
    for y in 0..buffer.area.height {
        let mut last = "";
        let mut line = String::new();
        for x in 0..buffer.area.width {
            if buffer[(x, y)].symbol() == " " {
                line.push(' ');
                continue;
            }
            let now = name(x, y);
            if now != last {
                line.push_str(&format!("{{{now}}}"));
                last = now;
            }
            line.push_str(buffer[(x, y)].symbol());
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

/// What an on-call engineer has to read from the summary, at 80×24, without a key.
#[test]
fn the_first_screen_answers_the_four_questions() {
    for (view, expected) in [
        (
            fixtures::pay_ledger(),
            ["can write to pg-dub-1", "Nothing is wrong", "Safe: no loss", "Nothing to do"],
        ),
        (
            fixtures::failing_over(),
            [
                "cannot write",
                "Primary pg-dub-1 is down",
                "Safe: the failover",
                "carrying out the failover to pg-dub-2",
            ],
        ),
        (
            fixtures::orders_eu(),
            [
                "cannot write, for 6 min",
                "is down, and fenced; standby ord-dub-1 is down",
                "Safe only if the disk",
                "You: bring ord-fra-1 or ord-dub-1 back",
            ],
        ),
        (
            fixtures::ledger_us(),
            ["can write", "Nothing is wrong", "loses no commit", "You: execute the switchover"],
        ),
        (
            fixtures::one_away(),
            [
                "can write to pg-dub-2",
                "pg-dub-1 is down, and fenced",
                "no loss if pg-dub-2 fails",
                "bring pg-dub-1 back",
            ],
        ),
        (
            fixtures::no_plane(),
            ["write", "No control plane", "Not assessed", "start the control plane"],
        ),
    ] {
        let shown = text(&at((80, 24), &[view], Screen::Cluster));
        for (line, words) in shown.lines().skip(1).zip(expected) {
            assert!(line.contains(words), "{words:?} is not in its line of\n{shown}");
        }
    }
}

/// A healthy screen has no red or amber, except in past events, and an outage is never green.
#[test]
fn alarm_colours_are_used_only_for_problems() {
    let inks = |m: &Model, roles: &[Role]| {
        let buffer = draw(m);
        let wanted: Vec<_> = roles.iter().map(|r| m.theme.style(*r)).collect();
        buffer
            .content
            .iter()
            .filter(|c| c.symbol() != " ")
            .filter(|c| wanted.iter().any(|s| s.fg == Some(c.fg) && s.bg.is_none_or(|b| b == c.bg)))
            .count()
    };
    for screen in [Screen::Fleet, Screen::Cluster, Screen::Why, Screen::Run, Screen::Audit] {
        let mut view = fixtures::pay_ledger();
        view.records.retain(|chained| chained.record.kind != "verdict");
        let m = at((80, 24), &[view], screen);
        let alarms = [Role::Warn, Role::Bad, Role::WarnBadge, Role::BadBadge];
        assert_eq!(inks(&m, &alarms), 0, "{screen:?}\n{}", text(&m));
    }
    let m = at((80, 24), &[fixtures::failing_over()], Screen::Cluster);
    let buffer = draw(&m);
    let lines = export::text(&buffer);
    let (y, line) = lines.lines().enumerate().find(|(_, l)| l.contains("✗ WRITES")).unwrap();
    let x = line.chars().position(|c| c == '✗').unwrap();
    let cell = &buffer[(u16::try_from(x).unwrap(), u16::try_from(y).unwrap())];
    let badge = m.theme.style(Role::BadBadge);
    assert_eq!((Some(cell.fg), Some(cell.bg)), (badge.fg, badge.bg));
}

/// The four zones stay in place, whichever dialog is open.
#[test]
fn no_dialog_covers_the_title_bar_or_the_summary() {
    for size in SIZES {
        // In a dialog, Enter does not open the next step.
        let plain = text(&at(size, &[fixtures::ledger_us()], Screen::Plan)).replace(" [⏎]", "");
        let zone: Vec<&str> = plain.lines().take(4).collect();
        let mut m = at(size, &[fixtures::ledger_us()], Screen::Plan);
        open_confirmation(&mut m, 0);
        m.moment = moment(0);
        m.told = None;
        let with = text(&m);
        assert_eq!(zone, with.lines().take(4).collect::<Vec<_>>());
        for code in ['?', ':', ' '] {
            let mut m = at(size, &[fixtures::ledger_us()], Screen::Plan);
            press(&mut m, 0, KeyCode::Char(code));
            let with = text(&m);
            assert_eq!(zone, with.lines().take(4).collect::<Vec<_>>(), "{code:?}");
        }
    }
}

/// The text of a screen without borders and spaces.
fn letters(text: &str) -> String {
    text.chars().filter(|c| c.is_alphanumeric() || *c == '-').collect()
}

/// Essential text is not cut at 80 columns, whatever the names, and no line is too wide.
#[test]
fn essential_text_is_not_cut_with_names_of_any_length_and_script() {
    for name in [
        "pg-1",
        "database-node-0123",
        "a-very-long-name-of-a-node-that-has-sixty-cells-0123456789-x",
        "база-данных-основная-1",
        "re\u{301}plica-de-sa\u{303}o-paulo-1",
        "東京データベース主系一号機",
    ] {
        let text_of = |view: &ClusterView| {
            serde_json::to_string(view)
                .unwrap()
                .replace("ord-fra-1", name)
                .replace("pg-iad-1", name)
        };
        for (view, screen) in [
            (fixtures::orders_eu(), Screen::Cluster),
            (fixtures::orders_eu(), Screen::Why),
            (fixtures::ledger_us(), Screen::Cluster),
            (fixtures::ledger_us(), Screen::Plan),
        ] {
            let view: ClusterView = serde_json::from_str(&text_of(&view)).unwrap();
            let m = at((80, 24), std::slice::from_ref(&view), screen);
            let shown = text(&m);
            for line in shown.lines() {
                assert!(line.width() <= 80, "{line:?}");
            }
            let squeezed: String =
                shown.chars().filter(|c| !c.is_whitespace() && *c != '│').collect();
            assert!(squeezed.contains(name), "{name} on {screen:?}\n{shown}");
            assert!(!shown.lines().nth(1).unwrap().contains('…'), "{shown}");
        }
        // The confirmation dialog shows the full name to type.
        let view: ClusterView = serde_json::from_str(&text_of(&fixtures::ledger_us())).unwrap();
        let mut m = at((80, 24), &[view], Screen::Plan);
        open_confirmation(&mut m, 0);
        let wanted = letters(&format!("{name} is demoted"));
        assert!(letters(&text(&m)).contains(&wanted), "{}", text(&m));
    }
}

/// Extreme inputs: nine nodes, no nodes, 500 clusters, and ages of days.
#[test]
fn very_large_and_empty_lists_are_drawn() {
    let mut view = fixtures::pay_ledger();
    view.nodes = (0..9)
        .map(|i| {
            fixtures::node(&format!("pg-{i}"), quorate_model::topology::Role::Secondary, "eu/a")
        })
        .collect();
    let shown = text(&table((80, 30), view.clone()));
    assert!((0..9).all(|i| shown.contains(&format!("pg-{i}"))), "{shown}");
    view.nodes.clear();
    for screen in Screen::ALL {
        let _ = text(&at((80, 24), &[view.clone()], screen));
    }
    let mut fleet: Vec<ClusterView> =
        (0..500).map(|i| fixtures::another(&format!("c-{i:03}"))).collect();
    fleet[377] = fixtures::orders_eu();
    let mut m = at((80, 24), &fleet, Screen::Fleet);
    let shown = text(&m);
    assert!(shown.contains("500 CLUSTERS"), "{shown}");
    let first = shown.lines().find(|l| l.contains('▌')).unwrap();
    assert!(first.contains("► orders-eu"), "action needed sorts first:\n{shown}");
    press(&mut m, 10, KeyCode::Char('G'));
    assert!(text(&m).contains("c-499"));
    write(&mut m, 100, "/state:critical");
    press(&mut m, 500, KeyCode::Enter);
    let shown = text(&m);
    assert!(shown.contains("1 OF 500 CLUSTERS") && shown.contains("orders-eu"), "{shown}");
    press(&mut m, 600, KeyCode::Esc);
    assert!(text(&m).contains("500 CLUSTERS"));
}

#[test]
fn every_screen_draws_at_every_size_without_a_panic() {
    for screen in Screen::ALL {
        for width in [1, 5, 20, 71, 72, 80, 119, 120, 160, 200, 400] {
            for height in [1, 2, 5, 20, 21, 24, 60, 120] {
                let mut m = at((width, height), &[fixtures::ledger_us()], screen);
                m.node = Some("pg-pdx-1".into());
                let _ = draw(&m);
                for code in ['?', ':', '/', ' ', 'g'] {
                    let mut m = m.clone();
                    press(&mut m, 0, KeyCode::Char(code));
                    m.moment = moment(1_000);
                    let _ = draw(&m);
                }
                if matches!(screen, Screen::WarRoom | Screen::Simulation) {
                    continue;
                }
                m.size = (80, 24);
                open_confirmation(&mut m, 0);
                feed(&mut m, 2_000, Event::Resize(width, height));
                let _ = draw(&m);
            }
        }
    }
}

#[test]
fn a_tiny_terminal_shows_a_notice() {
    let m = at((20, 5), &[fixtures::failing_over()], Screen::Cluster);
    let shown = text(&m);
    snapshot("too_small".into(), shown.clone());
    assert!(
        shown.contains("CRITICAL") && shown.contains("too small") && shown.contains("q quits"),
        "{shown}"
    );
}

/// A stale view is shown as UNKNOWN with a dashed border, and its ages keep counting.
#[test]
fn a_stale_view_is_clearly_marked() {
    let mut m = table((80, 24), fixtures::pay_ledger());
    feed(&mut m, 42_000, Event::Tick);
    let shown = text(&m);
    assert!(shown.contains("? UNKNOWN") && shown.contains("STALE 42 s"), "{shown}");
    assert!(shown.contains("last state HEALTHY") && shown.contains('┄'), "{shown}");
    assert!(!shown.contains("● HEALTHY"), "{shown}");
    assert!(shown.contains("42 s!"), "SEEN includes the age of the view\n{shown}");
}

/// A simulated cluster is marked by its border and a label, even without colour.
#[test]
fn a_simulated_cluster_has_a_label_and_its_own_border() {
    let mut view = fixtures::pay_ledger();
    view.simulated = true;
    view.environment = "LAB".into();
    let shown = text(&at((80, 24), &[view], Screen::Cluster));
    assert!(shown.contains("SIMULATED") && shown.contains('╔'), "{shown}");
}

/// The layout is stable: two frames of a countdown differ only in their digits.
#[test]
fn nothing_jumps_while_a_countdown_passes() {
    let mut m = at((80, 24), &[fixtures::failing_over()], Screen::Cluster);
    let before = text(&m);
    m.moment = moment(1_900);
    let after = text(&m);
    for (a, b) in before.lines().zip(after.lines()) {
        assert_eq!(a.width(), b.width(), "{a:?}\n{b:?}");
    }
    assert!(after.contains(" 9.3 s"), "{after}");
}

/// The SVG positions each character, so that browsers do not stretch the text.
#[test]
fn an_svg_export_positions_each_character() {
    let m = at((80, 24), &[fixtures::failing_over()], Screen::Cluster);
    let svg = export::svg(&draw(&m), &m.theme);
    assert!(!svg.contains("textLength"), "lengths stretch letters");
    for line in svg.lines().filter(|l| l.starts_with("<text")) {
        let places = line.split('"').nth(1).unwrap().split(' ').count();
        let word = line.split('>').nth(1).unwrap().split('<').next().unwrap();
        let letters = word.replace("&amp;", "&").replace("&lt;", "<").replace("&gt;", ">");
        assert_eq!(places, letters.chars().count(), "{line}");
        assert!(!letters.contains(' '), "a space collapses: {line}");
    }
    if let Some(directory) = std::env::var_os("KEEP_PICTURES") {
        let directory = std::path::PathBuf::from(directory);
        for (name, make) in SCENES {
            for (theme, size) in [("dark", (80, 24)), ("light", (80, 24)), ("dark", (160, 48))] {
                let mut m = make(size);
                m.theme = Theme::built_in(theme, Depth::True).unwrap().into();
                let file = directory.join(format!("{name}-{theme}-{}.svg", size.0));
                std::fs::write(file, export::svg(&draw(&m), &m.theme)).unwrap();
            }
        }
    }
}

#[test]
fn every_verdict_and_state_has_its_glyph_and_word() {
    for glyphs in Glyphs::ALL {
        for verdict in [
            Verdict::Unknown,
            Verdict::Healthy,
            Verdict::Degraded,
            Verdict::Suspect,
            Verdict::Failed,
        ] {
            let mut view = fixtures::pay_ledger();
            view.nodes[2].verdict = verdict;
            let mut m = at((80, 24), &[view], Screen::Cluster);
            m.glyphs = glyphs;
            assert!(text(&m).contains(verdict.word()));
        }
        for state in [
            ClusterState::Unknown,
            ClusterState::Healthy,
            ClusterState::Degraded,
            ClusterState::Critical,
        ] {
            let mut view = fixtures::pay_ledger();
            view.state = state;
            let mut m = at((80, 24), &[view], Screen::Cluster);
            m.glyphs = glyphs;
            assert!(text(&m).contains(state.word()));
        }
    }
    let _ = Span::ZERO;
}
