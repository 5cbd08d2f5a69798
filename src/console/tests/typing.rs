//! The prompt and the line editor.

use crossterm::event::KeyCode::{Enter, Left, Tab, Up};
use quorate_model::runbook::RunbookRequest;

use super::*;

fn prompt(model: &Model) -> &str {
    let Some(Overlay::Palette { input, .. }) = &model.overlay else { panic!("{}", text(model)) };
    input.value()
}

#[test]
fn completion_only_appends() {
    for (typed, completed) in [
        ("sw", "switchover "),
        ("start pat", "start patching "),
        ("drain pg-i", "drain pg-iad-"),
        ("hold 2h disk swap", "hold 2h disk swap"),
        ("start nothing-like-it", "start nothing-like-it"),
    ] {
        let mut m = model((80, 24), &[guided::with_runbook(None)]);
        keys(&mut m, &[letters(":"), letters(typed), vec![Tab]].concat());
        assert_eq!(prompt(&m), completed);
    }
}

#[test]
fn the_prompt_covers_no_content_and_recalls_commands() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    let body = |m: &Model| text(m).lines().skip(1).take(22).collect::<String>();
    let before = body(&m);
    write(&mut m, 0, ":wh");
    assert_eq!(body(&m), before);
    keys(
        &mut m,
        &[letters("y"), vec![Enter], letters(":audit"), vec![Enter], letters(":"), vec![Up, Up]]
            .concat(),
    );
    assert_eq!(prompt(&m), "why");
}

#[test]
fn the_confirmation_has_the_keys_of_a_shell() {
    let mut m = model((80, 24), &[fixtures::ledger_us()]);
    open_confirmation(&mut m, 0);
    keys(&mut m, &letters("wrong"));
    feed(&mut m, 1_500, Event::Key(KeyEvent::new(KeyCode::Char('u'), KeyModifiers::CONTROL)));
    let commands =
        keys(&mut m, &[letters("pg-iad1"), vec![Left], letters("-"), vec![Enter]].concat());
    assert!(matches!(sent(commands), Change::Execute(_)));
}

#[test]
fn pasted_lines_stay_apart_and_a_dropped_enter_is_explained() {
    let mut m = model((80, 24), &[fixtures::pay_ledger()]);
    write(&mut m, 0, ":");
    feed(&mut m, 100, Event::Paste("hold 1h node-2\r\n3 clients\n".into()));
    assert_eq!(prompt(&m), "hold 1h node-2 3 clients");
    for code in [letters(" and a long unbracketed paste"), vec![Enter]].concat() {
        assert_eq!(press(&mut m, 200, code), []);
    }
    assert_shows(&m, "press Enter again");
}

#[test]
fn a_parameter_may_be_quoted_as_in_a_shell() {
    for (typed, value) in [
        (r#"ticket="CHG 12 https://example.test/?id=7""#, "CHG 12 https://example.test/?id=7"),
        ("ticket=CHG 12 https://example.test/?id=7", "CHG 12 https://example.test/?id=7"),
        ("ticket='a b=c' #12", "a b=c #12"),
        ("ticket=Bob's change", "Bob's change"),
    ] {
        let mut m = model((80, 24), &[guided::with_runbook(None)]);
        let change = sent(command(&mut m, 0, &format!("start patching {typed}")));
        let Change::Runbook(RunbookRequest::Start { params, .. }) = change else { panic!() };
        assert_eq!(params, [("ticket".to_owned(), value.to_owned())].into());
    }
}
