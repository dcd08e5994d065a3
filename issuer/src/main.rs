//! `gatepass-issuer`: parses the command line, runs the command, and exits with 0 or 1.

use std::process::ExitCode;

use clap::Parser;
use gatepass_issuer::cli::Cli;
use gatepass_issuer::{clock, commands};

fn main() -> ExitCode {
    gatepass_nss::use_builtin_services();
    let cli = Cli::parse();
    match commands::run(cli, &clock::now) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("gatepass-issuer: {error}");
            ExitCode::FAILURE
        }
    }
}
