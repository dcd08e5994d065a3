//! Command output: structured formats, tables and times.

use std::io::{self, Write};

use serde::Serialize;
use time::OffsetDateTime;

use crate::{
    cli::OutputFormat,
    error::Error,
    text::escape::{self, Escaped},
};

/// Prints `data` as JSON or YAML, or calls `print_text` for human-readable output.
pub fn print<W: Write>(
    format: OutputFormat,
    data: &impl Serialize,
    out: &mut W,
    print_text: impl FnOnce(&mut W) -> io::Result<()>,
) -> Result<(), Error> {
    let written = match format {
        OutputFormat::Json => serde_json::to_string_pretty(data)
            .map_err(io::Error::from)
            .and_then(|json| writeln!(out, "{}", escape::json(&json))),
        OutputFormat::Yaml => escape::yaml(data).and_then(|yaml| write!(out, "{yaml}")),
        OutputFormat::Text => print_text(out),
    };
    written.map_err(Error::Output)
}

/// Prints a kubectl-style table. Cells are escaped.
pub fn table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    out: &mut impl Write,
) -> io::Result<()> {
    let rows = rows.map(|row| {
        row.map(|cell| {
            if cell.is_empty() {
                "-".into()
            } else {
                Escaped(cell).to_string()
            }
        })
    });
    write!(out, "{}", gatepass_escape::align_columns(header, rows, 3))
}

/// Formats a time as `15:04 UTC`.
pub fn time_of_day(time: OffsetDateTime) -> String {
    format!("{:02}:{:02} UTC", time.hour(), time.minute())
}
