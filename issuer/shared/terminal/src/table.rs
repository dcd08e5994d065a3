//! Lays out tables, for terminals and for pipes.

use crate::{Screen, display_width};

/// Stands for a missing value.
pub const EMPTY_CELL: &str = "-";

/// The width of a column. It is `None` if there is no room for any of the column's cells.
type Width = Option<usize>;

/// The titles of the columns that say whom a row is about.
const NAME_TITLES: [&str; 3] = ["USER", "TARGET", "REFUSED"];

/// The order in which cells get room. Cells of equal priority get it from left to right.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// A cell under one of the [`NAME_TITLES`], unless it would take more than half of the screen.
    Name,
    /// The narrowest cell of a column. A long cell then cannot take the room that other rows need.
    Narrowest,
    /// The cost is the cell's width, plus the padding that it adds to the narrowest one.
    Wider { cost: usize },
}

impl Screen {
    /// Aligns a table, with at least `gap` spaces between columns. If the table is wider than the
    /// screen, its long cells move below their rows, with their titles, so nothing is cut. A long
    /// cell in the first column gets a line above the rest of its row instead. The cells must
    /// already be escaped, and may be painted.
    pub fn table(self, titles: &[&str], rows: &[impl AsRef<[String]>], gap: usize) -> String {
        if rows.is_empty() {
            return titles.join(&" ".repeat(gap)) + "\n";
        }

        let widths = self.column_widths(titles, rows, gap);
        let mut table = align(titles, &widths, gap) + "\n";

        for row in rows {
            let cells: Vec<_> = row.as_ref().iter().map(String::as_str).collect();
            let mut moved_cells = String::new();
            for (column, &cell) in cells.iter().enumerate() {
                if has_room(widths[column], cell) || cell == EMPTY_CELL {
                    continue;
                }

                match column {
                    0 => table += &format!("{cell}\n"),
                    _ => moved_cells += &self.wrap(&format!("\n  {}: {cell}", titles[column]), 4),
                }
            }

            table += &format!("{}{moved_cells}\n", align(&cells, &widths, gap));
        }
        table
    }

    /// Widens the columns for one cell after another, as far as the screen has room.
    fn column_widths(
        self,
        titles: &[&str],
        rows: &[impl AsRef<[String]>],
        gap: usize,
    ) -> Vec<Width> {
        let mut widths = vec![None; titles.len()];
        let mut cells = Vec::new();
        for (column, title) in titles.iter().enumerate() {
            let needed = rows
                .iter()
                .map(|row| display_width(&row.as_ref()[column]).max(display_width(title)));
            let narrowest = needed.clone().min().unwrap_or_default();
            if column == 0 {
                widths[0] = Some(narrowest);
            }

            // A cell of the first column needs no priority, because it never moves below its row.
            let has_names = column > 0 && NAME_TITLES.contains(title);
            cells.extend(needed.map(|width| {
                let priority = if has_names && width <= self.columns / 2 {
                    Priority::Name
                } else if width == narrowest {
                    Priority::Narrowest
                } else {
                    let cost = width + (width - narrowest);
                    Priority::Wider { cost }
                };
                (priority, column, width)
            }));
        }
        cells.sort_unstable();

        for (_priority, column, width) in cells {
            let previous = widths[column];
            widths[column] = previous.max(Some(width));
            let total: usize = widths.iter().flatten().map(|width| width + gap).sum();
            if !self.fits(total - gap) {
                widths[column] = previous;
            }
        }
        widths
    }
}

fn has_room(width: Width, cell: &str) -> bool {
    width.is_some_and(|width| display_width(cell) <= width)
}

/// Returns a line with the cells for which their columns have room.
fn align(cells: &[&str], widths: &[Width], gap: usize) -> String {
    let mut line = String::new();
    let mut start = 0;
    for (cell, &width) in cells.iter().zip(widths) {
        if has_room(width, cell) {
            append_at(&mut line, start, cell);
        }
        start += width.map_or(0, |width| width + gap);
    }
    line.trim_end().to_owned()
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
            table(13),
            "USER  WHY\n山田\n  WHY: left\n    the\n    company\n  ID: 1\nbob   lost\n"
        );
    }

    #[test]
    fn long_cell_leaves_room_for_later_columns() {
        assert_eq!(
            table(25),
            "USER  WHY   ID\n山田        1\n  WHY: left the company\nbob   lost  -\n"
        );
    }

    #[test]
    fn long_first_cell_gets_a_line_of_its_own() {
        let rows = [["a-very-long-name", "left"], ["bob", "lost"]];
        let rows = rows.map(|row| row.map(String::from));

        let table = Screen::with_columns(20).table(&["USER", "WHY"], &rows, 2);

        assert_eq!(
            table,
            "USER  WHY\na-very-long-name\n      left\nbob   lost\n"
        );
    }

    #[test]
    fn one_long_cell_never_unfolds_another_row() {
        let titles = ["USER", "SINCE", "ROLE", "WHY"];
        let short_row = ["bob", "2027-01-01T00:00:00Z", "admin", "left"].map(String::from);

        for (column, length) in (0..4).flat_map(|column| [15, 19, 30, 88].map(|n| (column, n))) {
            let mut long_row = short_row.clone();
            long_row[column] = "x".repeat(length);
            let rows = [short_row.clone(), long_row];

            for columns in 39..130 {
                let table = Screen::with_columns(columns).table(&titles, &rows, 2);

                let first_row = table.lines().nth(1).unwrap();
                assert!(first_row.split_whitespace().eq(&short_row), "{table}");
                assert!(table.contains(&rows[1][column]), "{table}");
            }
        }
    }

    #[test]
    fn columns_get_room_from_the_left() {
        let rows = [["1", "shop/payments", "exit 0", "admin"].map(String::from)];

        let table = Screen::with_columns(20).table(&["ID", "POD", "RESULT", "ROLE"], &rows, 2);

        assert_eq!(
            table,
            "ID  POD\n1   shop/payments\n  RESULT: exit 0\n  ROLE: admin\n"
        );
    }

    #[test]
    fn names_of_any_length_up_to_half_the_screen_stay_in_their_rows() {
        for (title, length) in NAME_TITLES
            .iter()
            .flat_map(|title| (4..=40).map(move |n| (title, n)))
        {
            let name = "x".repeat(length);
            let row = |name: &str| {
                [
                    "1",
                    "2027-01-01T00:00:00Z",
                    name,
                    "left the company in March",
                ]
                .map(String::from)
            };

            let titles = ["ID", "SINCE", title, "WHY"];
            let table = Screen::with_columns(80).table(&titles, &[row(&name), row("bob")], 2);

            assert!(table.lines().nth(1).unwrap().contains(&name), "{table}");
        }
    }

    #[test]
    fn table_without_rows_has_its_titles() {
        let table = Screen::with_columns(5).table(&["USER", "WHY"], &Vec::<Vec<String>>::new(), 2);
        assert_eq!(table, "USER  WHY\n");
    }

    #[test]
    fn colors_take_no_room() {
        let rows = [["\x1b[32ma\x1b[0m", "b"].map(String::from)];
        let table = Screen::with_columns(3).table(&["A", "B"], &rows, 1);
        assert_eq!(table, "A B\n\x1b[32ma\x1b[0m b\n");
    }
}
