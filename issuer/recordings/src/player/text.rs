//! The lines of a text export. Each stream's lines stay whole, however its data was split or
//! interleaved with that of other streams. Only Gatepass's own labels can start a line with `[`.

use std::mem::take;

use super::summary::end_label;
use super::terminal::{Sanitizer, escape};
use crate::cast::{Content, StdStream};

/// A line is broken once this many bytes of it are buffered.
const MAX_LINE_LEN: usize = 1 << 20;

pub(super) struct TextLines {
    input: LineBuffer,
    /// Standard output and standard error.
    outputs: [(Sanitizer, LineBuffer); 2],
}

impl TextLines {
    pub(super) fn new() -> Self {
        Self {
            input: LineBuffer::default(),
            outputs: [(); 2].map(|()| (Sanitizer::for_text(), LineBuffer::default())),
        }
    }

    /// Returns the lines that `content` completes.
    pub(super) fn push(&mut self, content: &Content) -> String {
        match content {
            Content::Data(StdStream::Stdin, bytes) => {
                self.input.push(&String::from_utf8_lossy(bytes), input_line)
            }
            Content::Data(stream, bytes) => {
                let (sanitizer, buffer) =
                    &mut self.outputs[usize::from(*stream == StdStream::Stderr)];
                buffer.push(
                    &sanitizer.filter(&String::from_utf8_lossy(bytes)),
                    output_line,
                )
            }
            Content::Marker(text) => format!("{}[{}]\n", self.flush(), escape(text)),
            Content::End(end) => format!("{}[{}]\n", self.flush(), escape(&end_label(end))),
            Content::Resize(_) | Content::Unknown => String::new(),
        }
    }

    /// Returns the unfinished lines, so that none continues across a gap.
    pub(super) fn flush(&mut self) -> String {
        let mut lines = self.input.flush(input_line);
        for (sanitizer, buffer) in &mut self.outputs {
            *sanitizer = Sanitizer::for_text();
            lines += &buffer.flush(output_line);
        }
        lines
    }
}

/// Input is escaped rather than filtered, so that a user cannot hide part of a script inside an
/// escape sequence.
fn input_line(line: &str) -> String {
    format!("[input] {}\n", escape(line))
}

fn output_line(line: &str) -> String {
    // A search for the label must find only input, even if it is not anchored to the start of a
    // line.
    let line = line.replace("[input]", r"\u{5b}input]");
    let label = if line.trim_start().starts_with('[') {
        "[output] "
    } else {
        ""
    };
    format!("{label}{line}\n")
}

/// The unfinished last line of a stream.
#[derive(Default)]
struct LineBuffer(String);

impl LineBuffer {
    fn push(&mut self, text: &str, format: fn(&str) -> String) -> String {
        let mut lines = String::new();
        for piece in text.split_inclusive('\n') {
            let line_end = piece.strip_suffix('\n');
            self.0 += line_end.unwrap_or(piece);
            if line_end.is_some() || self.0.len() >= MAX_LINE_LEN {
                lines += &format(&take(&mut self.0));
            }
        }
        lines
    }

    fn flush(&mut self, format: fn(&str) -> String) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        format(&take(&mut self.0))
    }
}

#[cfg(test)]
mod tests {
    use super::StdStream::{Stderr, Stdin, Stdout};
    use super::*;

    fn text_of(pieces: &[(StdStream, &str)]) -> String {
        let mut lines = TextLines::new();
        let text: String = pieces
            .iter()
            .map(|(stream, text)| lines.push(&Content::Data(*stream, text.as_bytes().into())))
            .collect();
        text + &lines.flush()
    }

    #[test]
    fn keeps_interleaved_lines_whole() {
        let pieces = [
            (Stdin, "id\nrm -r"),
            (Stdout, "uid"),
            (Stderr, "not "),
            (Stdin, "f /data\n\nexit"),
            (Stdout, "=0\n"),
            (Stderr, "found\n"),
        ];
        assert_eq!(
            text_of(&pieces),
            "[input] id\n[input] rm -rf /data\n[input] \nuid=0\nnot found\n[input] exit\n"
        );
    }

    #[test]
    fn output_cannot_imitate_labels() {
        let pieces = [
            (Stdout, "[inp"),
            (Stdout, "\x1b[0mut] ls\nx\r[end: exit code 0]\n"),
            (Stderr, " [gap: segment 1 is missing]"),
        ];
        insta::assert_snapshot!(text_of(&pieces), @r"
        \u{5b}input] ls
        x
        [output] [end: exit code 0]
        [output]  [gap: segment 1 is missing]
        ");
    }

    #[test]
    fn breaks_endless_line_without_loss() {
        let half = "x".repeat(MAX_LINE_LEN / 2);
        let text = text_of(&[(Stdin, &*half); 3]);
        assert!(text == format!("[input] {half}{half}\n[input] {half}\n"));
    }
}
