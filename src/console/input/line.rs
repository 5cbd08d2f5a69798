//! The line editor of every text field: `tui_input`, with a length limit and the Alt keys of a shell.

use crossterm::event::{Event, KeyCode, KeyEvent, KeyModifiers};
use tui_input::backend::crossterm::to_input_request;
use tui_input::{Input, InputRequest};

/// The longest line, in characters.
const LENGTH_MAX: usize = 400;

/// What the text fields share.
#[derive(Clone, Debug, Default)]
pub(crate) struct Typing {
    /// The commands that were entered, oldest first.
    pub(crate) history: Vec<String>,
    /// The characters after the cursor, in a dialog that keeps its text as a string.
    pub(crate) behind: usize,
}

/// The edit of an Alt key. Any other Alt key counts as Esc, because multiplexers merge the two.
pub(crate) fn alt_edit(key: &KeyEvent) -> Option<InputRequest> {
    Some(match (key.code, key.modifiers) {
        (KeyCode::Char('b'), KeyModifiers::ALT) => InputRequest::GoToPrevWord,
        (KeyCode::Char('f'), KeyModifiers::ALT) => InputRequest::GoToNextWord,
        (KeyCode::Char('d'), KeyModifiers::ALT) => InputRequest::DeleteNextWord,
        (KeyCode::Backspace, KeyModifiers::ALT) => InputRequest::DeletePrevWord,
        _ => return None,
    })
}

fn apply(input: &mut Input, request: InputRequest) {
    if !matches!(request, InputRequest::InsertChar(_) | InputRequest::Yank)
        || input.value().chars().count() < LENGTH_MAX
    {
        input.handle(request);
    }
}

pub(crate) fn edit(input: &mut Input, key: &KeyEvent) {
    let request = match (key.code, key.modifiers) {
        (KeyCode::Char('d'), KeyModifiers::CONTROL) => Some(InputRequest::DeleteNextChar),
        _ => alt_edit(key).or_else(|| to_input_request(&Event::Key(*key))),
    };
    request.into_iter().for_each(|request| apply(input, request));
}

/// Inserts pasted text. Line breaks and tabs become one space, and other control characters are dropped.
pub(crate) fn paste(input: &mut Input, text: &str) {
    let lines = text.split(['\r', '\n', '\t']).filter(|line| !line.is_empty());
    let spaced = lines.flat_map(|line| std::iter::once(' ').chain(line.chars())).skip(1);
    for letter in spaced.filter(|letter| !letter.is_control()).take(LENGTH_MAX) {
        apply(input, InputRequest::InsertChar(letter));
    }
}

impl Typing {
    /// The editor for a dialog's text.
    pub(crate) fn input(&self, text: &str) -> Input {
        Input::new(text.to_owned()).with_cursor(text.chars().count().saturating_sub(self.behind))
    }

    /// Applies an edit to a dialog's text.
    pub(crate) fn change(&mut self, text: &mut String, edit: impl FnOnce(&mut Input)) {
        let mut input = self.input(text);
        edit(&mut input);
        self.behind = input.value().chars().count().saturating_sub(input.cursor());
        input.value().clone_into(text);
    }
}
