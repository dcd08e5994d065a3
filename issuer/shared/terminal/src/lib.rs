//! Colors, tables and notices of a [`wait`], shared by the plugin and the issuer.
//!
//! **Start at [`Screen`].** A stream has one only if it is a terminal and the program has called
//! [`enable`], or if [`relay_stderr_to`] names its terminal. Other output for a pipe or a file never
//! depends on a terminal. Escape untrusted text before passing it to a screen.
//!
//! Text in a right-to-left script, such as a break-glass reason, can appear at the opposite edge of
//! some terminals.
//!
//! This crate may depend on no other Gatepass crate than `gatepass-escape`.

mod message;
mod table;
pub mod wait;
mod wrap;

use std::io::{self, IsTerminal as _};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anstream::adapter::strip_str;
use anstream::{AutoStream, ColorChoice};
use anstyle::{AnsiColor, Style};
pub use table::EMPTY_CELL;
use terminal_size::{Height, Width, terminal_size_of};
use unicode_width::UnicodeWidthStr as _;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static ALLOWS_COLOR: AtomicBool = AtomicBool::new(true);
static RELAYED_SCREEN: OnceLock<Screen> = OnceLock::new();

/// Declares that the command's terminal, if it has one, is read by a user.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Like [`enable`], for a command whose messages appear among those of another program.
pub fn enable_without_color() {
    ALLOWS_COLOR.store(false, Ordering::Relaxed);
    enable();
}

/// Declares that another process copies stderr, which is a pipe, to this screen.
pub fn relay_stderr_to(screen: Screen) {
    let _ = RELAYED_SCREEN.set(screen);
}

/// The palette. It uses the basic colors, which the terminal's theme keeps readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tone {
    Success,
    Warning,
    Failure,
    Emphasis,
}

impl Tone {
    fn style(self) -> Style {
        match self {
            Self::Success => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Failure => AnsiColor::Red.on_default().bold(),
            Self::Emphasis => Style::new().bold(),
        }
    }
}

/// The terminal of an output stream. The default value leaves all text unchanged.
#[derive(Clone, Copy, Debug, Default)]
pub struct Screen {
    /// Zero if the terminal reports no size.
    pub columns: usize,
    pub has_color: bool,
}

impl Screen {
    pub fn stdout() -> Option<Self> {
        let stream = io::stdout();
        let is_screen = IS_ENABLED.load(Ordering::Relaxed) && stream.is_terminal();
        is_screen.then(|| Self::new(terminal_size_of(&stream), AutoStream::choice(&stream)))
    }

    pub fn stderr() -> Option<Self> {
        let stream = io::stderr();
        if !stream.is_terminal() {
            return RELAYED_SCREEN.get().copied();
        }

        let is_screen = IS_ENABLED.load(Ordering::Relaxed);
        is_screen.then(|| Self::new(terminal_size_of(&stream), AutoStream::choice(&stream)))
    }

    fn new(size: Option<(Width, Height)>, choice: ColorChoice) -> Self {
        // A Windows console prints escape sequences as text unless they are turned on.
        let supports_ansi = || anstyle_query::windows::enable_ansi_colors().unwrap_or(true);
        let wants_color = ALLOWS_COLOR.load(Ordering::Relaxed) && choice != ColorChoice::Never;
        Self {
            columns: size.map_or(0, |(width, _)| width.0.into()),
            has_color: wants_color && supports_ansi(),
        }
    }

    /// A screen without colors.
    pub fn with_columns(columns: usize) -> Self {
        Self {
            columns,
            has_color: false,
        }
    }

    /// Colors `text`. Pad it first, because escape sequences count toward a format's width.
    pub fn paint(self, tone: Tone, text: &str) -> String {
        if !self.has_color {
            return text.to_owned();
        }

        let style = tone.style();
        format!("{style}{text}{style:#}")
    }

    fn fits(self, width: usize) -> bool {
        self.columns == 0 || width <= self.columns
    }
}

/// The columns that `text` occupies, whether or not it is painted.
fn display_width(text: &str) -> usize {
    strip_str(text).to_string().width()
}
