//! Colour themes, loaded from TOML files such as those in `themes/`.
//!
//! Views ask for a `Role`, such as "warn", and the `Theme` maps it to a style. When a theme is
//! parsed, its colours are reduced to the nearest that the terminal's `Depth` supports. Colour is
//! never the only signal: without it, the modifiers and the text remain. `background` detects a
//! light terminal, `contrast` checks readability, and `reload` watches an edited file.

pub(super) mod background;
pub mod contrast;
pub(super) mod reload;

use std::collections::BTreeMap;

use quorate_config::problem::nearest;
use quorate_presentation::Ink;
use ratatui::style::{Color, Modifier, Style};

/// The built-in themes, as (name, TOML text).
pub const BUILT_IN: &[(&str, &str)] = &[
    ("dark", include_str!("../../../themes/dark.toml")),
    ("light", include_str!("../../../themes/light.toml")),
    ("term16", include_str!("../../../themes/term16.toml")),
    ("mono", include_str!("../../../themes/mono.toml")),
    ("projector", include_str!("../../../themes/projector.toml")),
    ("hc-dark", include_str!("../../../themes/hc-dark.toml")),
    ("hc-light", include_str!("../../../themes/hc-light.toml")),
    ("cvd-dark", include_str!("../../../themes/cvd-dark.toml")),
    ("cvd-light", include_str!("../../../themes/cvd-light.toml")),
];

macro_rules! roles {
    ($($name:ident = $text:literal;)*) => {
        /// A semantic role, to which a theme assigns a style.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Role { $($name),* }
        impl Role {
            /// Every role that a theme file can style, in declaration order.
            pub const ALL: &[Role] = &[$(Role::$name),*];
            /// Its name in a theme file.
            pub fn name(self) -> &'static str {
                match self { $(Role::$name => $text),* }
            }
        }
    };
}
roles! {
    Text = "text";
    Strong = "strong";
    Muted = "muted";
    Line = "line";
    Key = "key";
    Good = "good";
    Warn = "warn";
    Bad = "bad";
    Unknown = "unknown";
    Unreal = "unreal";
    Surface = "surface";
    Selected = "selected";
    Production = "prod";
    Environment = "env";
    GoodBadge = "good-badge";
    WarnBadge = "warn-badge";
    BadBadge = "bad-badge";
    UnknownBadge = "unknown-badge";
    UnrealBadge = "unreal-badge";
    Chart = "chart";
    ChartLimit = "chart-limit";
}

impl From<Ink> for Role {
    fn from(ink: Ink) -> Role {
        match ink {
            Ink::Text => Role::Text,
            Ink::Strong => Role::Strong,
            Ink::Muted => Role::Muted,
            Ink::Key => Role::Key,
            Ink::Good => Role::Good,
            Ink::Warn => Role::Warn,
            Ink::Bad => Role::Bad,
            Ink::Unknown => Role::Unknown,
            Ink::Unreal => Role::Unreal,
        }
    }
}

impl Role {
    /// The badge role that corresponds to a text style.
    pub(crate) fn badge(ink: Ink) -> Role {
        match ink {
            Ink::Good => Role::GoodBadge,
            Ink::Warn => Role::WarnBadge,
            Ink::Bad => Role::BadBadge,
            Ink::Unreal => Role::UnrealBadge,
            Ink::Key => Role::Environment,
            Ink::Text | Ink::Strong | Ink::Muted | Ink::Unknown => Role::UnknownBadge,
        }
    }
}

/// How many colours the terminal has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// `NO_COLOR`, or a terminal without any.
    None,
    /// 8 colours. A bright colour is drawn as the normal one in bold.
    Eight,
    /// The 8 ANSI colours and their bright variants.
    Sixteen,
    /// The 256-colour palette.
    Indexed,
    /// 24-bit RGB colour.
    True,
}

impl Depth {
    /// From the environment: `NO_COLOR`, `COLORTERM`, `TERM`.
    pub(crate) fn of(no_color: Option<&str>, colorterm: Option<&str>, term: Option<&str>) -> Depth {
        match (no_color, colorterm, term) {
            (Some(set), _, _) if !set.is_empty() => Depth::None,
            (_, _, Some("dumb")) => Depth::None,
            (_, Some("truecolor" | "24bit"), _) => Depth::True,
            (_, _, Some(term))
                if term.contains("256") || term.contains("tmux") || term.contains("direct") =>
            {
                Depth::Indexed
            }
            // According to terminfo.
            (_, _, Some("linux" | "ansi" | "screen" | "vt220" | "xterm-color")) => Depth::Eight,
            _ => Depth::Sixteen,
        }
    }
}

/// A parsed theme, reduced to a colour depth.
#[derive(Clone, Debug)]
pub struct Theme {
    /// The name of a built-in theme, or the path of a theme file.
    pub(crate) name: String,
    /// The background that the theme is designed for. It is painted only if the terminal is known
    /// to be light and the theme dark, or the reverse.
    pub(crate) ground: Option<(u8, u8, u8)>,
    depth: Depth,
    styles: BTreeMap<Role, Style>,
}

impl Theme {
    /// Parses a theme. `ground` is the background, `[palette]` names colours, and `[role]` gives
    /// each role `fg`, `bg`, `bold`, `dim`, `reverse` and `underline`.
    ///
    /// # Errors
    /// One message per problem.
    pub fn parse(name: &str, text: &str, depth: Depth) -> Result<Theme, Vec<String>> {
        let table: toml::Table =
            text.parse().map_err(|e: toml::de::Error| vec![e.to_string().trim().to_owned()])?;
        let mut problems = Vec::new();
        let sections = ["ground", "palette", "role"];
        for (section, _) in table.iter().filter(|(s, _)| !sections.contains(&s.as_str())) {
            problems.push(format!(
                "unknown section {section:?}: expected ground, [palette] and [role]"
            ));
        }
        let empty = toml::Table::new();
        let palette = table.get("palette").and_then(toml::Value::as_table).unwrap_or(&empty);
        let roles = table.get("role").and_then(toml::Value::as_table).unwrap_or(&empty);
        let mut colour = |value: &toml::Value, what: &str| -> Option<Color> {
            let word = value.as_str().unwrap_or_default();
            let resolved = palette.get(word).and_then(toml::Value::as_str).unwrap_or(word);
            if let Ok(c) = resolved.parse::<Color>() {
                return Some(c);
            }
            problems.push(format!(
                "{what}: invalid colour {word:?}: expected #rrggbb, a terminal colour, or a name \
                 from [palette]"
            ));
            None
        };
        let ground = table.get("ground").and_then(|value| {
            match value.as_str().unwrap_or_default().parse::<Color>() {
                Ok(Color::Rgb(r, g, b)) => Some((r, g, b)),
                _ => None,
            }
        });
        let mut styles = BTreeMap::new();
        let mut unknown = Vec::new();
        for (key, value) in roles {
            let Some(role) = Role::ALL.iter().find(|r| r.name() == key) else {
                let hint = nearest(key, Role::ALL.iter().map(|r| r.name()))
                    .map_or(String::new(), |n| format!(" (did you mean {n:?}?)"));
                unknown.push(format!("unknown role {key:?}{hint}"));
                continue;
            };
            let mut style = Style::default();
            for (property, value) in value.as_table().into_iter().flatten() {
                let on = value.as_bool().unwrap_or(false);
                match property.as_str() {
                    "fg" => {
                        style.fg = colour(value, key);
                        style = style.add_modifier(brightness(style.fg, depth));
                        style.fg = style.fg.map(|c| reduce(c, depth));
                    }
                    "bg" => style.bg = colour(value, key).map(|c| reduce(c, depth)),
                    "bold" if on => style = style.add_modifier(Modifier::BOLD),
                    "dim" if on => style = style.add_modifier(Modifier::DIM),
                    "reverse" if on => style = style.add_modifier(Modifier::REVERSED),
                    "underline" if on => style = style.add_modifier(Modifier::UNDERLINED),
                    "bold" | "dim" | "reverse" | "underline" => {}
                    other => unknown.push(format!(
                        "role {key}: unknown property {other:?}: expected \
                            fg, bg, bold, dim, reverse or underline"
                    )),
                }
            }
            if depth == Depth::None {
                // Without colour, reverse video replaces a background.
                if style.bg.is_some() && *role != Role::Surface {
                    style = style.add_modifier(Modifier::REVERSED);
                }
                (style.fg, style.bg) = (None, None);
            }
            styles.insert(*role, style);
        }
        problems.extend(unknown);
        problems.extend(
            Role::ALL
                .iter()
                .filter(|r| !styles.contains_key(r))
                .map(|r| format!("role {:?} is missing", r.name())),
        );
        if problems.is_empty() {
            Ok(Theme { name: name.to_owned(), ground, depth, styles })
        } else {
            Err(problems)
        }
    }

    /// Whether the theme is for a dark background, which is assumed if it names none.
    pub(crate) fn is_dark(&self) -> bool {
        self.ground.is_none_or(|(r, g, b)| u32::from(r) + u32::from(g) + u32::from(b) < 384)
    }

    /// The default theme for a colour depth. `fgbg` is `COLORFGBG`, in which some terminals report
    /// their foreground and background, such as `0;15`.
    pub(crate) fn name_for(depth: Depth, fgbg: Option<&str>) -> &'static str {
        let ground = fgbg.and_then(|both| both.rsplit(';').next());
        match depth {
            Depth::None => "mono",
            Depth::Eight | Depth::Sixteen => "term16",
            Depth::Indexed | Depth::True if matches!(ground, Some("7" | "15")) => "light",
            Depth::Indexed | Depth::True => "dark",
        }
    }

    /// The background to paint, given whether the terminal's own is light. `None` keeps the
    /// terminal's background.
    pub(crate) fn ground_on(&self, light: Option<bool>) -> Option<Color> {
        let (r, g, b) = self.ground.filter(|_| self.depth != Depth::None)?;
        let own_is_light = contrast::ink_is_dark((r, g, b));
        light.filter(|light| *light != own_is_light)?;
        Some(reduce(Color::Rgb(r, g, b), self.depth))
    }

    /// The theme to use if the terminal turns out to be light; `None` below 256 colours.
    pub(crate) fn for_light(depth: Depth) -> Option<Theme> {
        matches!(depth, Depth::Indexed | Depth::True).then(|| Self::built_in("light", depth))?
    }

    /// Loads a built-in theme by name.
    pub fn built_in(name: &str, depth: Depth) -> Option<Theme> {
        let (name, text) = BUILT_IN.iter().find(|(n, _)| *n == name)?;
        // A test loads every one of them.
        Theme::parse(name, text, depth).ok()
    }

    /// The style for text on a user-chosen background: black or white, whichever is more readable.
    pub(crate) fn on(&self, ground: Option<(u8, u8, u8)>) -> Style {
        let style = self.style(Role::Environment);
        let (Some((r, g, b)), true) = (ground, style.bg.is_some()) else { return style };
        let dark = contrast::ink_is_dark((r, g, b));
        let ink = if dark { Color::Rgb(0, 0, 0) } else { Color::Rgb(255, 255, 255) };
        style.bg(reduce(Color::Rgb(r, g, b), self.depth)).fg(reduce(ink, self.depth))
    }

    /// The style of a role.
    pub(crate) fn style(&self, role: Role) -> Style {
        self.styles.get(&role).copied().unwrap_or_default()
    }
}

/// The modifier that stands in for a bright colour on an 8-colour terminal.
fn brightness(ink: Option<Color>, depth: Depth) -> Modifier {
    let Some(ink) = ink.filter(|_| depth == Depth::Eight) else { return Modifier::empty() };
    match reduce(ink, Depth::Sixteen) {
        Color::DarkGray => Modifier::DIM,
        bright if plain(bright) != bright => Modifier::BOLD,
        _ => Modifier::empty(),
    }
}

/// Maps one of the 16 colours to one of the first 8.
fn plain(colour: Color) -> Color {
    match colour {
        Color::LightRed => Color::Red,
        Color::LightGreen => Color::Green,
        Color::LightYellow => Color::Yellow,
        Color::LightBlue => Color::Blue,
        Color::LightMagenta => Color::Magenta,
        Color::LightCyan => Color::Cyan,
        Color::DarkGray | Color::White => Color::Gray,
        other => other,
    }
}

/// The RGB value of a colour index of 16 or more: a cube with uneven steps, then greys (xterm,
/// `256colres.pl`).
pub(super) fn indexed(index: u8) -> [u8; 3] {
    let step = |n: u8| if n == 0 { 0 } else { 55 + 40 * n };
    match index.saturating_sub(16) {
        grey @ 216.. => [8 + 10 * (grey - 216); 3],
        n => [n / 36, n / 6 % 6, n % 6].map(step),
    }
}

/// The nearest colour that the terminal has.
fn reduce(colour: Color, depth: Depth) -> Color {
    if depth == Depth::Eight {
        return plain(reduce(colour, Depth::Sixteen));
    }
    let Color::Rgb(r, g, b) = colour else { return colour };
    match depth {
        Depth::True | Depth::None => colour,
        Depth::Indexed => {
            let away = |index: &u8| -> u32 {
                let parts = indexed(*index).into_iter().zip([r, g, b]);
                parts.map(|(has, wanted)| u32::from(has.abs_diff(wanted)).pow(2)).sum()
            };
            (16..=u8::MAX).min_by_key(away).map_or(colour, Color::Indexed)
        }
        Depth::Eight | Depth::Sixteen => {
            const SIXTEEN: [(Color, [i32; 3]); 16] = [
                (Color::Black, [0, 0, 0]),
                (Color::Red, [170, 0, 0]),
                (Color::Green, [0, 170, 0]),
                (Color::Yellow, [170, 85, 0]),
                (Color::Blue, [0, 0, 170]),
                (Color::Magenta, [170, 0, 170]),
                (Color::Cyan, [0, 170, 170]),
                (Color::Gray, [170, 170, 170]),
                (Color::DarkGray, [85, 85, 85]),
                (Color::LightRed, [255, 85, 85]),
                (Color::LightGreen, [85, 255, 85]),
                (Color::LightYellow, [255, 255, 85]),
                (Color::LightBlue, [85, 85, 255]),
                (Color::LightMagenta, [255, 85, 255]),
                (Color::LightCyan, [85, 255, 255]),
                (Color::White, [255, 255, 255]),
            ];
            let want = [i32::from(r), i32::from(g), i32::from(b)];
            let distance =
                |c: &[i32; 3]| c.iter().zip(want).map(|(a, b)| (a - b) * (a - b)).sum::<i32>();
            SIXTEEN.iter().min_by_key(|(_, c)| distance(c)).map_or(Color::Reset, |(c, _)| *c)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A poor approximation would turn the bar's dark background grey, and light themes' text pale.
    #[test]
    fn the_nearest_of_256_colours_is_used() {
        for ((r, g, b), index) in [((27, 36, 47), 235), ((0, 95, 135), 24), ((255, 255, 255), 231)]
        {
            assert_eq!(reduce(Color::Rgb(r, g, b), Depth::Indexed), Color::Indexed(index));
        }
    }
}
