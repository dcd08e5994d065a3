//! Starts the components of `make demo`, `make playground` and `make drill`, and prints their
//! steps. The benchmarks use the helpers too.

pub mod interactive;

use std::error::Error;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

use rustix::fs::Mode;

use crate::client::machine::CommandOutput;
use crate::idp::Idp;
use crate::issuer::{Issuer, IssuerSetup};
use crate::kubernetes::cluster::Cluster;

/// An API server, an identity provider and the issuer. Dropping the value stops them.
pub struct DemoEnv {
    // Fields are dropped in this order, so the issuer can finish its work while the API server and
    // identity provider still respond.
    /// The issuer, which acts as the gateway to the API server.
    pub issuer: Issuer,
    /// The API server, which has no Gatepass configuration.
    pub cluster: Cluster,
    /// The identity provider, which the issuer trusts.
    pub idp: Idp,
}

impl DemoEnv {
    /// Starts the components, and prints steps 1 and 2 of the demo.
    pub fn start(dir: &Path, name: &str) -> io::Result<Self> {
        print_step(1, "A Kubernetes API server and an identity provider start")?;
        let cluster = Cluster::start(&dir.join("cluster"));
        let idp = Idp::start(&dir.join("idp"));
        print_line("   Alice is in the groups dev and ops. Members of dev may list pods.")?;
        cluster.allow_list_pods("dev");

        print_step(
            2,
            "An operator starts the Gatepass issuer, which is the gateway between kubectl and the \
             API server",
        )?;
        print_line("   $ gatepass-issuer init --gateway --kubeconfig admin.kubeconfig --idp …")?;
        let setup = IssuerSetup::init_gateway(&cluster, &dir.join("issuer"), name, &idp);
        print_line("   $ gatepass-issuer serve --config issuer.yaml")?;
        let issuer = setup.serve();
        Ok(Self {
            issuer,
            cluster,
            idp,
        })
    }
}

/// Runs a demo program and prints its error, if any.
pub fn run(program: impl FnOnce() -> Result<(), Box<dyn Error>>) -> ExitCode {
    // The plugin refuses files that the group can write to, as Ubuntu's default mask allows.
    rustix::process::umask(Mode::WGRP | Mode::WOTH);

    match program() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stderr(), "{error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints the heading of a numbered step.
pub fn print_step(number: u8, title: &str) -> io::Result<()> {
    print_line(format!("\n{number}. {title}"))
}

pub fn print_line(text: impl Display) -> io::Result<()> {
    writeln!(io::stdout(), "{text}")
}

/// Prints a command's output, indented.
pub fn print_indented(text: &str) -> io::Result<()> {
    text.lines()
        .try_for_each(|line| print_line(format!("   {line}")))
}

/// Prints only the lines of a command's output that contain one of `fragments`. Each fragment must
/// occur.
pub fn print_excerpt(text: &str, fragments: &[&str]) -> io::Result<()> {
    if let Some(missing) = fragments.iter().find(|fragment| !text.contains(*fragment)) {
        return Err(io::Error::other(format!(
            "the output lacks {missing:?}:\n{text}"
        )));
    }
    text.lines()
        .filter(|line| fragments.iter().any(|fragment| line.contains(fragment)))
        .try_for_each(print_indented)
}

/// Turns a failed command into an error that contains its output.
pub fn require_success(run: CommandOutput) -> Result<CommandOutput, String> {
    if run.ok {
        Ok(run)
    } else {
        Err(format!("a command failed:\n{}{}", run.stdout, run.stderr))
    }
}

/// Returns the standard error of a command that must have failed.
pub fn require_failure(run: CommandOutput) -> Result<String, String> {
    if run.ok {
        Err(format!(
            "a command should have failed:\n{}{}",
            run.stdout, run.stderr
        ))
    } else {
        Ok(run.stderr)
    }
}
