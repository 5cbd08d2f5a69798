//! All content is reachable and stays in place: lines scrolled out of view, the selected cluster,
//! and columns on a wider terminal.

use super::*;
use crate::model::Screen;

#[test]
fn every_panel_scrolls_to_its_last_line() {
    for screen in Screen::ALL {
        let mut m = model((80, 24), &[fixtures::verified()]);
        (m.screen, m.node) = (screen, Some("pg-fra-1".into()));
        for turn in 0..8 {
            press(&mut m, turn * 100, KeyCode::Tab);
            press(&mut m, turn * 100 + 50, KeyCode::End);
            let page = view::page(&m);
            let Some(panel) = page.focused(&m).filter(|p| p.count() == 0) else { continue };
            let last = panel.all_lines().last().map(ToString::to_string).unwrap_or_default();
            assert!(text(&m).contains(last.trim()), "{last:?} of {}\n{}", panel.id, text(&m));
        }
    }
}

#[test]
fn from_the_fleet_a_key_leads_to_the_cluster_under_the_cursor() {
    for key in "2346w".chars() {
        let mut m = model(
            (80, 24),
            &[fixtures::pay_ledger(), fixtures::orders_eu(), fixtures::ledger_us()],
        );
        write(&mut m, 0, &format!("1j{key}"));
        assert_eq!(m.view().unwrap().name, "ledger-us", "{key}");
    }
}

#[test]
fn the_fleet_screen_is_never_frozen() {
    for keys in ["f1", "1f"] {
        let mut m = model((80, 24), &[fixtures::pay_ledger()]);
        write(&mut m, 0, keys);
        assert!(!text(&m).contains("FROZEN"), "{keys}");
    }
}

#[test]
fn a_wider_terminal_takes_no_column_away() {
    let mut before = vec![];
    for width in 80..=220 {
        let shown = text(&table((width, 40), fixtures::pay_ledger()));
        let head = shown.lines().find(|l| l.contains("NODE ") && l.contains("ROLE")).unwrap();
        assert!(before.iter().all(|column| head.contains(column)), "{width}: {head}");
        before = vec!["ADDRESS", "TL", "LSN", "SYNC", "REPLAY", "TREND", "VOTE", "SESSIONS"];
        before.retain(|column| head.contains(column));
    }
}

#[test]
fn the_summary_takes_a_fifth_row_only_for_news() {
    for (view, row) in
        [(fixtures::pay_ledger(), 5), (fixtures::failing_over(), 6), (fixtures::orders_eu(), 6)]
    {
        let shown = text(&model((80, 24), &[view]));
        assert_eq!(shown.lines().position(|line| line.starts_with('╭')), Some(row), "{shown}");
    }
}

#[test]
fn the_keys_that_an_unknown_outcome_names_lead_there() {
    for (key, screen) in [("3", Screen::Plan), ("6", Screen::Auditor)] {
        let mut m = model((80, 24), &[fixtures::ledger_us()]);
        m.overlay = Some(Overlay::Unknown("the plane broke off".into()));
        write(&mut m, 0, key);
        assert!(m.overlay.is_none() && m.screen == screen, "{key}");
    }
}

#[test]
fn a_time_of_day_in_a_filter_is_that_of_the_clock_on_the_screen() {
    let mut m = model((80, 24), &[fixtures::orders_eu()]);
    let all = m.records().len();
    let mut count = |local, filter: &str| {
        (m.settings.local, m.zone) = (local, 3_600);
        m.filters.insert(Screen::Audit, filter.into());
        m.records().len()
    };
    let (later, earlier) = (count(false, "since:03:07"), count(false, "until:03:06"));
    assert!(later > 0 && earlier > 0 && later + earlier == all, "{later} {earlier} {all}");
    assert_eq!(count(true, "since:04:07"), later);
}
