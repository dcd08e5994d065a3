//! The output formats of `recordings export`.

use std::io::{self, Write};

use data_encoding::BASE64;
use gatepass_core::encoding::timestamp::rfc3339;

use super::summary::{details, end_label, note};
use super::terminal::{Sanitizer, json};
use crate::cli::recordings::ExportFormat;
use crate::recordings::cast::{Event, Header, Kind};

pub(super) struct Exporter<'a> {
    format: ExportFormat,
    out: &'a mut dyn Write,
    sanitizer: Sanitizer,
    /// The exact bytes of the next event, if the previous event was a [`Kind::Bytes`].
    exact_bytes: Option<Vec<u8>>,
    has_events: bool,
}

impl<'a> Exporter<'a> {
    pub(super) fn start(format: ExportFormat, header: &Header, out: &'a mut dyn Write) -> io::Result<Self> {
        match format {
            ExportFormat::Text => writeln!(out, "{}", details(header))?,
            ExportFormat::Asciicast => writeln!(out, "{}", json(header))?,
            ExportFormat::Json => {
                let (session, started) = (json(&header.metadata), rfc3339(header.timestamp));
                write!(out, r#"{{"session":{session},"started":"{started}","events":["#)?;
            }
            ExportFormat::RawOutput | ExportFormat::RawInput => {}
        }
        Ok(Self {
            format,
            out,
            sanitizer: Sanitizer::for_text(),
            exact_bytes: None,
            has_events: false,
        })
    }

    pub(super) fn write(&mut self, event: Event) -> io::Result<()> {
        let exact_bytes = self.exact_bytes.take();
        let event = match event {
            Event(_, Kind::Bytes, data) => {
                self.exact_bytes = BASE64.decode(data.as_bytes()).ok();
                return Ok(());
            }
            Event(_, Kind::Unknown, _) => return Ok(()),
            Event(time, Kind::End, data) => Event(time, Kind::Marker, end_label(&data)),
            other => other,
        };
        let Event(_, kind, data) = &event;
        let separator = if self.has_events { "," } else { "" };
        self.has_events = true;
        match (self.format, kind) {
            (ExportFormat::Text, Kind::Output) => self.out.write_all(self.sanitizer.filter(data).as_bytes()),
            (ExportFormat::Text, _) => match note(*kind, data) {
                Some(note) => write!(self.out, "{}{note}", self.sanitizer.end_line()),
                None => Ok(()),
            },
            (ExportFormat::Asciicast, _) => writeln!(self.out, "{}", json(&event)),
            (ExportFormat::Json, _) => write!(self.out, "{separator}\n{}", json(&event)),
            (ExportFormat::RawOutput, Kind::Output) | (ExportFormat::RawInput, Kind::Input) => self
                .out
                .write_all(exact_bytes.as_deref().unwrap_or(data.as_bytes())),
            (ExportFormat::RawOutput | ExportFormat::RawInput, _) => Ok(()),
        }
    }

    pub(super) fn finish(mut self) -> io::Result<()> {
        match self.format {
            ExportFormat::Text => write!(self.out, "{}", self.sanitizer.end_line()),
            ExportFormat::Json => writeln!(self.out, "\n]}}"),
            _ => Ok(()),
        }
    }
}
