//! Decides how a command uses the terminal.

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory as _};
use gatepass_client::config::settings::Environment;
use gatepass_client::os::terminal::Ui;
use gatepass_terminal::{Screen, wait};

use crate::cli::{Cli, Command};

/// Tells `get-credential` the width of the screen to which a command of ours relays kubectl's
/// stderr. It is empty if the messages are not shown, or not laid out for a terminal.
pub const COLUMNS_VARIABLE: &str = "KUBECTL_GATEPASS_RELAY_COLUMNS";

/// Turns on colors, layout and notices, as far as they suit `command`, which was parsed from `args`.
pub fn enable(command: &Command, args: &[OsString], env: &Environment) {
    // Other programs own the terminal of these commands.
    if matches!(
        command,
        Command::GetCredential(_) | Command::RenewStreams(_)
    ) {
        gatepass_terminal::enable_without_color();
        if let Some(Ok(columns)) = env.var(COLUMNS_VARIABLE).map(str::parse) {
            gatepass_terminal::relay_stderr_to(Screen::with_columns(columns));
        }
        return;
    }

    // A script may read the output through a terminal that merges stderr into it, as with `ssh -t`.
    if names_output_format(args) {
        return;
    }

    wait::enable_notices();
    gatepass_terminal::enable();
}

/// The parsed command cannot tell `-o text` from the default.
fn names_output_format(args: &[OsString]) -> bool {
    let matches = Cli::command().try_get_matches_from(args);
    matches.is_ok_and(|matches| has_output_flag(&matches))
}

fn has_output_flag(matches: &ArgMatches) -> bool {
    if let Some((_, subcommand)) = matches.subcommand() {
        return has_output_flag(subcommand);
    }

    matches.ids().any(|id| id == "output")
        && matches.value_source("output") == Some(ValueSource::CommandLine)
}

/// Messages that follow the result at a terminal, where they appear when this value is dropped.
/// Elsewhere they appear at once.
pub struct Footnotes<'a> {
    ui: &'a dyn Ui,
    held: Vec<String>,
}

impl<'a> Footnotes<'a> {
    pub fn new(ui: &'a dyn Ui) -> Self {
        let held = Vec::new();
        Self { ui, held }
    }

    pub fn say(&mut self, text: &str) {
        match Screen::stderr() {
            Some(_) => self.held.push(text.to_owned()),
            None => self.ui.say(text),
        }
    }
}

impl Drop for Footnotes<'_> {
    fn drop(&mut self) {
        for text in &self.held {
            self.ui.say(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_an_explicit_output_format_from_the_default() {
        for (line, expected) in [
            ("doctor", false),
            ("doctor -otext", true),
            ("revocations --output=wide", true),
            ("break-glass status -o json", true),
            ("lend --read -- kubectl get pods -o json", false),
        ] {
            let line = format!("kubectl-gatepass {line}");
            let args: Vec<_> = line.split(' ').map(OsString::from).collect();
            assert_eq!(names_output_format(&args), expected, "{line}");
        }
    }
}
