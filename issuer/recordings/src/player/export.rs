//! The output formats of `recordings export`.

use std::io::{self, Write};

use super::playback::Details;
use super::summary::{details, end_label};
use super::terminal::json;
use super::text::TextLines;
use crate::cast::{Content, Entry, Event, Header, Kind, StdStream};
use crate::cli::ExportFormat;

pub(super) struct Exporter<'a> {
    format: ExportFormat,
    out: &'a mut dyn Write,
    lines: TextLines,
    has_events: bool,
}

impl<'a> Exporter<'a> {
    pub(super) fn start(
        format: ExportFormat,
        header: &Header<Details>,
        out: &'a mut dyn Write,
    ) -> io::Result<Self> {
        match format {
            ExportFormat::Text => writeln!(out, "{}", details(header))?,
            ExportFormat::Asciicast => writeln!(out, "{}", json(header))?,
            ExportFormat::Json => {
                let session = json(&header.metadata);
                let started = header.timestamp.to_rfc3339();
                write!(
                    out,
                    r#"{{"session":{session},"started":"{started}","events":["#
                )?;
            }
            ExportFormat::RawOutput | ExportFormat::RawInput | ExportFormat::RawStderr => {}
        }
        Ok(Self {
            format,
            out,
            lines: TextLines::new(),
            has_events: false,
        })
    }

    pub(super) fn write(&mut self, entry: Entry) -> io::Result<()> {
        match (self.format, &entry.1) {
            (ExportFormat::Text, content) => {
                self.out.write_all(self.lines.push(content).as_bytes())
            }
            (ExportFormat::Asciicast | ExportFormat::Json, _) => self.write_event(entry),
            (format, Content::Data(stream, bytes)) if raw_stream(format) == Some(*stream) => {
                self.out.write_all(bytes)
            }
            _ => Ok(()),
        }
    }

    /// Writes an entry as one of asciicast's own event types.
    fn write_event(&mut self, Entry(time, content): Entry) -> io::Result<()> {
        let (kind, data) = match content {
            Content::Data(stream, bytes) => {
                (stream.kind(), String::from_utf8_lossy(&bytes).into_owned())
            }
            Content::Resize(size) => (Kind::Resize, size),
            Content::Marker(text) => (Kind::Marker, text),
            Content::End(end) => (Kind::Marker, end_label(&end)),
            Content::Unknown => return Ok(()),
        };
        let event = json(&Event(time, kind, data));
        if self.format == ExportFormat::Asciicast {
            return writeln!(self.out, "{event}");
        }
        let separator = if self.has_events { "," } else { "" };
        self.has_events = true;
        write!(self.out, "{separator}\n{event}")
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        match self.format {
            ExportFormat::Text => write!(self.out, "{}", self.lines.flush()),
            ExportFormat::Json => writeln!(self.out, "\n]}}"),
            _ => Ok(()),
        }
    }
}

/// The stream whose exact bytes a format writes, if it is a raw one.
pub(super) fn raw_stream(format: ExportFormat) -> Option<StdStream> {
    match format {
        ExportFormat::RawInput => Some(StdStream::Stdin),
        ExportFormat::RawOutput => Some(StdStream::Stdout),
        ExportFormat::RawStderr => Some(StdStream::Stderr),
        ExportFormat::Text | ExportFormat::Asciicast | ExportFormat::Json => None,
    }
}
