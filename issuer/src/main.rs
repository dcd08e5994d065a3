//! `gatepass-issuer`: parses the command line, runs the command, and exits with 0 or 1.

use std::process::ExitCode;

use clap::Parser;
use gatepass_enforcement::clock;
use gatepass_issuer::cli::{Cli, Command};
use gatepass_issuer::commands;
use gatepass_issuer::telemetry::log;
use gatepass_terminal::{Screen, Tone, wait};

fn main() -> ExitCode {
    gatepass_nss::use_builtin_services();
    let cli = Cli::parse();
    gatepass_terminal::enable();
    if !matches!(cli.command, Command::Serve { .. }) {
        wait::enable_notices();
    }

    match commands::run(cli, &clock::now) {
        Ok(()) => {
            log::finish(None);
            ExitCode::SUCCESS
        }
        Err(error) => {
            let screen = Screen::stderr().unwrap_or_default();
            let prefix = screen.paint(Tone::Failure, "gatepass-issuer: ");
            log::finish(Some(&format!("{prefix}{error}")));
            ExitCode::FAILURE
        }
    }
}
