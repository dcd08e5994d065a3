//! Makes recorded output safe for an auditor's terminal.
//!
//! Escape sequences can write to the clipboard, set the title, or make the terminal type a response
//! into the auditor's shell. Recorded sequences are therefore never copied verbatim. Sequences that
//! only draw on the screen are parsed and re-encoded, and all others are dropped.

use std::mem::take;

use anstyle_parse::{Params, Parser, Perform};
use gatepass_escape::is_control;
use serde::Serialize;

/// Undoes everything that [`Sanitizer`] lets a recording change: colors, character set, cursor,
/// wrapping, screen and scrolling region.
pub(super) const RESET: &str = "\x1b[0m\x1b(B\x1b[?25h\x1b[?7h\x1b[?1047l\x1b7\x1b[r\x1b8";

/// The final bytes of the control sequences that move the cursor, erase, insert, scroll and set
/// colors.
const DRAWING_FINAL_BYTES: &[u8] = b"@ABCDEFGHKLMPSXbdfmr";
/// The private modes for wrapping, the cursor's visibility and the alternate screen.
const ALLOWED_MODES: [u16; 5] = [7, 25, 47, 1047, 1049];
/// The largest numeric parameter of a control sequence. No screen has more rows or columns than
/// this, and a larger repeat count could flood the terminal.
const MAX_PARAMETER: u16 = 1000;
/// Aborts an escape sequence.
const CANCEL: u8 = 0x18;

pub(super) struct Sanitizer {
    parser: Parser,
    screen: Screen,
    /// Whether ESC was seen and no printable byte or newline has followed it yet.
    is_after_escape: bool,
}

#[derive(Default)]
struct Screen {
    /// Whether to keep the escape sequences that draw on the screen. If false, printed text is
    /// never erased or overwritten.
    allows_drawing: bool,
    is_mid_line: bool,
    /// Whether the next character would overwrite the current line.
    has_pending_carriage_return: bool,
    /// How far the cursor has moved to the right since the last character. Programs such as `top`
    /// and `tmux` write spaces that way.
    pending_spaces: usize,
    output: String,
}

impl Sanitizer {
    pub(super) fn for_terminal() -> Self {
        let mut sanitizer = Self::for_text();
        sanitizer.screen.allows_drawing = true;
        sanitizer
    }

    pub(super) fn for_text() -> Self {
        Self {
            parser: Parser::default(),
            screen: Screen::default(),
            is_after_escape: false,
        }
    }

    /// Filters the next piece of output. A sequence may continue in a later piece.
    pub(super) fn filter(&mut self, text: &str) -> String {
        for byte in text.bytes() {
            // Cancel any open sequence at a newline, so that an unterminated sequence cannot hide
            // the rest of the session.
            if byte == b'\n' {
                self.parser.advance(&mut self.screen, CANCEL);
            }
            // In a text export, print the body of a string sequence (such as OSC or DCS), because a
            // user could hide a command in it.
            if self.is_after_escape && !self.screen.allows_drawing && b"]PX^_".contains(&byte) {
                self.parser.advance(&mut self.screen, CANCEL);
                self.screen.print('␛');
            }
            self.is_after_escape =
                byte == 0x1b || self.is_after_escape && !matches!(byte, b'\n' | b' '..=b'~');
            self.parser.advance(&mut self.screen, byte);
        }
        take(&mut self.screen.output)
    }
}

impl Screen {
    fn end_line(&mut self) {
        self.has_pending_carriage_return = false;
        self.pending_spaces = 0;
        if take(&mut self.is_mid_line) {
            self.output.push('\n');
        }
    }

    /// Shows a cursor movement in a text export, so that the words before and after it are not
    /// joined.
    fn move_in_text(&mut self, action: u8, count: u16) {
        match action {
            b'A' | b'B' | b'E' | b'F' | b'H' | b'd' | b'e' | b'f' => self.end_line(),
            b'C' | b'a' => {
                let spaces = self.pending_spaces + usize::from(count.max(1));
                self.pending_spaces = spaces.min(MAX_PARAMETER.into());
            }
            b'G' | b'`' if count <= 1 => self.execute(b'\r'),
            b'G' | b'`' | b'I' => self.pending_spaces = self.pending_spaces.max(1),
            _ => {}
        }
    }
}

impl Perform for Screen {
    fn print(&mut self, c: char) {
        let spaces = take(&mut self.pending_spaces);
        if self.has_pending_carriage_return {
            self.end_line();
        }
        self.output.extend(std::iter::repeat_n(' ', spaces));
        push_escaped(&mut self.output, c);
        self.is_mid_line = true;
    }

    fn execute(&mut self, byte: u8) {
        match byte {
            b'\n' | b'\r' | b'\t' | 0x08 if self.allows_drawing => self.output.push(byte.into()),
            b'\n' => {
                self.is_mid_line = true;
                self.end_line();
            }
            // Vertical tab and form feed move down one line.
            0x0b | 0x0c if !self.allows_drawing => self.end_line(),
            b'\t' => self.print('\t'),
            b'\r' => {
                self.has_pending_carriage_return = true;
                self.pending_spaces = 0;
            }
            0x08 => self.print('␈'),
            _ => {}
        }
    }

    fn csi_dispatch(
        &mut self,
        params: &Params,
        intermediates: &[u8],
        _is_truncated: bool,
        action: u8,
    ) {
        if !self.allows_drawing {
            let count = params.iter().flatten().next().copied().unwrap_or(0);
            return self.move_in_text(action, count);
        }

        let params: Vec<&[u16]> = params.iter().collect();
        let prefix = match (intermediates, action, &params[..]) {
            ([], _, _) if DRAWING_FINAL_BYTES.contains(&action) => "",
            // Exclude `CSI 3 J`, which erases the scrollback, and `CSI T` with several parameters,
            // which starts mouse tracking.
            ([], b'J', [[0..=2]]) | ([], b'T', [[_]]) => "",
            (b"?", b'h' | b'l', [[mode]]) if ALLOWED_MODES.contains(mode) => "?",
            _ => return,
        };

        // The parameter of a private mode is its number, such as 1049, so it must not be capped.
        let limit = if prefix.is_empty() {
            MAX_PARAMETER
        } else {
            u16::MAX
        };

        let join = |numbers: &&[u16]| {
            numbers
                .iter()
                .map(|number| number.min(&limit).to_string())
                .collect::<Vec<_>>()
                .join(":")
        };
        let params = params.iter().map(join).collect::<Vec<_>>().join(";");
        self.output += &format!("\x1b[{prefix}{params}{}", char::from(action));
    }

    fn esc_dispatch(&mut self, intermediates: &[u8], _is_truncated: bool, byte: u8) {
        if !self.allows_drawing && matches!((intermediates, byte), ([], b'D' | b'E' | b'M')) {
            self.end_line();
        }
        // Keep only the sequences that save or restore the cursor, scroll, or select line-drawing
        // characters.
        if self.allows_drawing
            && matches!(
                (intermediates, byte),
                ([], b'7' | b'8' | b'D' | b'E' | b'M') | (b"(", b'0' | b'B')
            )
        {
            self.output.push('\x1b');
            self.output.extend(
                intermediates
                    .iter()
                    .chain([&byte])
                    .map(|byte| char::from(*byte)),
            );
        }
    }
}

/// Shows control and format characters, except tabs, as `\u{…}`.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = String::new();
    text.chars().for_each(|c| push_escaped(&mut escaped, c));
    escaped
}

fn push_escaped(output: &mut String, c: char) {
    if is_control(c) && c != '\t' {
        output.extend(c.escape_unicode())
    } else {
        output.push(c)
    }
}

/// Serializes JSON that is safe to display.
pub(super) fn json(value: &impl Serialize) -> String {
    gatepass_escape::json(&serde_json::to_string(value).expect("recordings are valid JSON"))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use regex_lite::Regex;

    use super::*;

    #[test]
    fn drops_dangerous_sequences() {
        for sequence in [
            "\x1b]52;c;cm0gLXJmIH4K\x07",
            "\x1b]0;title\x1b\\",
            "\x1b]8;;https://example.com\x07",
            "\x1bP$q\"p\x1b\\",
            "\x1b_Gf=24;AAAA\x1b\\",
            "\x1b[21t",
            "\x1b[6n",
            "\x1b[c",
            "\x1b[>4;2m",
            "\x1b[?1000h",
            "\x1b[?25;1000h",
            "\x1b[3J",
            "\x1b[1;1;1;1;1T",
            "\x1b[5i",
            "\x1bZ",
            "\x1bc",
            "\x05\x07\x0e",
        ] {
            let (mut sanitizer, text) = (Sanitizer::for_terminal(), format!("a{sequence}b"));
            let output: String = text
                .chars()
                .map(|c| sanitizer.filter(&c.to_string()))
                .collect();
            assert_eq!(output, "ab", "{sequence:?}");
            assert!(!Sanitizer::for_text().filter(&text).contains(is_control));
        }
        assert_eq!(
            Sanitizer::for_terminal().filter("x\x1b[65535b"),
            "x\x1b[1000b"
        );
    }

    #[test]
    fn replay_keeps_colors_and_cursor_movements() {
        let output = "\x1b[?1049h\x1b[2J\x1b[3;4H\x1b[1;38:5:9mgrüße\x1b[0m\x08\t\r\n";
        assert_eq!(Sanitizer::for_terminal().filter(output), output);
    }

    #[test]
    fn text_hides_nothing_that_was_printed() {
        let output = "rm -rf /\r\x1b[Kls\x08\r\n\x1b]0;never ends\n\
            $ \x1b\x07_id\n\x1b[8mnext\x1b[Aup\u{202e}\u{9b}\r\n";
        assert_eq!(
            Sanitizer::for_text().filter(output),
            "rm -rf /\nls␈\n␛]0;never ends\n$ ␛_id\nnext\nup\\u{202e}\\u{9b}\n"
        );
    }

    #[test]
    fn text_keeps_words_apart_where_the_cursor_moved() {
        let output = "rm\x1b[C-rf\x1b[3C/data\x1b[9C\r\nPID\x1b[20GUSER\x1b[Gone\x1bEtwo\x0bthree";
        assert_eq!(
            Sanitizer::for_text().filter(output),
            "rm -rf   /data\nPID USER\none\ntwo\nthree"
        );
    }

    #[test]
    fn json_has_no_control_characters() {
        let text = "\x1b\x7f\u{9b}\u{202e}\u{e0041}ü";
        assert!(!json(&text).chars().any(is_control));
        assert_eq!(serde_json::from_str::<String>(&json(&text)).unwrap(), text);
    }

    proptest! {
        #[test]
        fn only_drawing_sequences_remain(
            pieces in vec("[\x1b\x1b\\[\\]P?>(;:0-9a-zA-Z\x00-\x1f\x7f-\u{9f}]{0,3}|\x1b\\[\\??[0-9]{0,2}[@-~]", 0..32),
        ) {
            static DRAWING_SEQUENCE: std::sync::LazyLock<Regex> = std::sync::LazyLock::new(|| {
                Regex::new(r"\x1b(\[[0-9;:]*[@A-MPSTXbdfmr]|\[\?(7|25|47|104[79])[hl]|[78DEM]|\([0B])|[\r\x08]").unwrap()
            });
            let (mut terminal, mut text) = (Sanitizer::for_terminal(), Sanitizer::for_text());
            for piece in &pieces {
                let output = DRAWING_SEQUENCE
                    .replace_all(&terminal.filter(piece), "")
                    .into_owned()
                    + &text.filter(piece);
                prop_assert!(
                    !output.contains(|c| is_control(c) && !"\n\t".contains(c)),
                    "{output:?}"
                );
            }
        }
    }
}
