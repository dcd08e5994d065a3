//! `gatepass-issuer`: parses the command line, runs the command, and exits with 0 or 1.

use std::process::ExitCode;

use clap::Parser;
use gatepass_issuer::cli::{Cli, Command};
use gatepass_issuer::{clock, commands};
use gatepass_terminal::Layout;
use gatepass_terminal::message::{self, Kind};

fn main() -> ExitCode {
    gatepass_nss::use_builtin_services();
    let cli = Cli::parse();
    gatepass_terminal::enable(match cli.command {
        Command::Check { .. } => Layout::Wrapped,
        _ => Layout::Unwrapped,
    });

    match commands::run(cli, &clock::now) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let text = format!("gatepass-issuer: {error}");
            eprintln!("{}", message::for_stderr(&text, Kind::Error));
            ExitCode::FAILURE
        }
    }
}
