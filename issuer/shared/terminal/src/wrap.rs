//! Wraps prose.

use crate::{Screen, display_width};

impl Screen {
    /// Wraps each line between words, and indents its continuations by `indent` columns. A long
    /// word or a span in backticks overflows instead of being split. For text that may contain
    /// a command, use [`Self::wrap_message`].
    pub fn wrap(self, prose: &str, indent: usize) -> String {
        let lines = prose.split('\n').map(|line| self.wrap_line(line, indent));
        Vec::from_iter(lines).join("\n")
    }

    fn wrap_line(self, line: &str, indent: usize) -> String {
        let are_backticks_paired = line.matches('`').count().is_multiple_of(2);
        let mut is_code = false;
        let words = line.split_inclusive(|character: char| {
            is_code ^= are_backticks_paired && character == '`';
            character == ' ' && !is_code
        });

        let mut wrapped = String::new();
        let mut column = 0;
        for word in words {
            if column > indent && !self.fits(column + display_width(word.trim_end())) {
                wrapped = format!("{}\n{}", wrapped.trim_end(), " ".repeat(indent));
                column = indent;
            }
            wrapped.push_str(word);
            column += display_width(word);
        }
        wrapped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wraps_by_display_width() {
        let wrapped = Screen::with_columns(9).wrap("  漢字 üü 漢字 ab", 4);
        assert_eq!(wrapped, "  漢字 üü\n    漢字\n    ab");
    }

    #[test]
    fn wraps_after_a_stray_backtick() {
        let wrapped = Screen::with_columns(5).wrap("can`t log in", 0);
        assert_eq!(wrapped, "can`t\nlog\nin");
    }

    #[test]
    fn keeps_long_words_and_code_whole() {
        let wrapped = Screen::with_columns(5).wrap("https://a.test or `ssh-add -l` now", 0);
        assert_eq!(wrapped, "https://a.test\nor\n`ssh-add -l`\nnow");
    }
}
