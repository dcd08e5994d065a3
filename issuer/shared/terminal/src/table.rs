//! Lays out tables, for terminals and for pipes.

use crate::{Screen, display_width};

/// Stands for a missing value.
pub const EMPTY_CELL: &str = "-";

impl Screen {
    /// Aligns a table, with at least `gap` spaces between columns. A cell that would cross the
    /// screen's edge moves below its row, with its title, so nothing is cut. The cells must already
    /// be escaped, and may be painted.
    pub fn table(self, titles: &[&str], rows: &[impl AsRef<[String]>], gap: usize) -> String {
        let mut header = String::new();
        let mut lines = vec![String::new(); rows.len()];
        let mut moved_cells = lines.clone();

        let mut start = 0;
        for (column, &title) in titles.iter().enumerate() {
            let fits = |text: &str| column == 0 || self.fits(start + display_width(text));
            let mut column_width = rows.is_empty().then_some(0);

            for (index, row) in rows.iter().enumerate() {
                let cell = row.as_ref()[column].as_str();
                if fits(title) && fits(cell) {
                    append_at(&mut lines[index], start, cell);
                    column_width = column_width.max(Some(display_width(cell)));
                } else if cell != EMPTY_CELL {
                    moved_cells[index] += &self.wrap(&format!("\n  {title}: {cell}"), 4);
                }
            }

            // A column whose cells have all moved leaves its room to the next one.
            if let Some(width) = column_width {
                append_at(&mut header, start, title);
                start += width.max(display_width(title)) + gap;
            }
        }

        let mut table = header + "\n";
        for (line, moved) in lines.iter().zip(moved_cells) {
            table += &format!("{}{moved}\n", line.trim_end());
        }
        table
    }
}

fn append_at(line: &mut String, start: usize, text: &str) {
    let padding = start.saturating_sub(display_width(line));
    line.push_str(&" ".repeat(padding));
    line.push_str(text);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(columns: usize) -> String {
        let rows = [["山田", "left the company", "1"], ["bob", "lost", "-"]];
        let rows = rows.map(|row| row.map(String::from));
        Screen::with_columns(columns).table(&["USER", "WHY", "ID"], &rows, 2)
    }

    #[test]
    fn pipe_gets_one_line_for_each_row() {
        assert_eq!(
            table(0),
            "USER  WHY               ID\n山田  left the company  1\nbob   lost              -\n"
        );
    }

    #[test]
    fn cell_that_would_cross_the_edge_moves_below_its_row() {
        assert_eq!(
            table(16),
            "USER  WHY   ID\n山田        1\n  WHY: left the\n    company\nbob   lost  -\n"
        );
    }

    #[test]
    fn column_moves_if_its_title_would_cross_the_edge() {
        assert_eq!(
            table(25),
            "USER  WHY\n山田  left the company\n  ID: 1\nbob   lost\n"
        );
    }

    #[test]
    fn colors_take_no_room() {
        let rows = [["\x1b[32ma\x1b[0m", "b"].map(String::from)];
        let table = Screen::with_columns(3).table(&["A", "B"], &rows, 1);
        assert_eq!(table, "A B\n\x1b[32ma\x1b[0m b\n");
    }
}
