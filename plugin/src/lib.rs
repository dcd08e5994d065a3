//! `kubectl-gatepass`: a kubectl credential plugin that exchanges an OIDC login for a short-lived client certificate.
//!
//! kubectl runs [`commands::get_credential`], which usually just prints a credential from the [`store`]. If none is valid, [`auth`]
//! refreshes the [`session`] or starts a login, and requests a new certificate from the issuer.
//!
//! Each layer depends only on itself and the layers below it:
//!
//! | Layer | Contents |
//! |---|---|
//! | [`commands`] | One module per subcommand. |
//! | [`break_glass`] | Emergency access: the break-glass CAs and sessions stored on this machine. |
//! | [`auth`] | Login, renewal and the resulting credential. |
//! | [`output`], [`error`] | Output formats; the top-level error with its hint and exit code. |
//! | [`clients`] | The issuer, the identity provider, the SSH agent and kubectl. |
//! | [`config`] | Settings and trusted issuers. |
//! | [`cli`], [`store`], [`session`], [`http`] | Command-line arguments, secret storage, the login session and the HTTP client. |
//! | [`os`], [`keys`] | Files, terminal, clock and platform differences; key pairs and digests. |
//! | [`text`] | Parsing, terminal escaping and hints. |

#![expect(
    unreachable_pub,
    reason = "this crate is an application: `pub` items are for its other modules, and the compiler reports unused ones"
)]
#![cfg_attr(
    not(target_os = "linux"),
    expect(
        dead_code,
        reason = "some code is used only by `ssh` and the Linux keyring backends"
    )
)]

mod auth;
mod break_glass;
pub mod cli;
mod clients;
mod commands;
mod config;
mod error;
mod http;
mod keys;
mod os;
mod output;
mod session;
pub mod store;
#[cfg(test)]
mod tests;
pub mod text;

use std::{
    io::{self, IsTerminal as _, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use crate::{
    auth::context::AuthContext,
    cli::{Command, TargetArgs},
    commands::{
        completion, doctor,
        fleet::{self, Fleet},
        get_credential, lend, login, logout, renew_streams, revocation,
        scoped::gateway::Gateway,
        setup::{self, fleet::FleetSetup},
        status, sudo, who,
    },
    config::settings::{ConfigFile, Environment, Settings},
    error::{Error, with_hint},
    os::{
        clock::{Clock, SystemClock},
        logging,
        paths::Paths,
        platform::{HOME, detach, reexec_as_home_owner},
        runtime::block_on,
        terminal::{self, Terminal},
    },
};

// Parsers of untrusted input in private modules, exported for `tests/fuzz`.
pub use crate::clients::{
    exec_credential::ExecInfo,
    kubeconfig::Config as Kubeconfig,
    oidc::{Provider, Redirect},
};

/// Parses the command line, runs the command and returns the exit code.
pub fn main() -> ExitCode {
    let args: Vec<_> = std::env::args_os().collect();
    if args.first().is_some_and(|name| completion::is_completer(name)) {
        let printed = completion::print_candidates(args, &mut io::stdout().lock());
        return printed.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let command = cli::parse(&args);
    let env = Environment::new(std::env::vars_os());
    let Err(error) = run(command, &env, &SystemClock, &mut io::stdout().lock()) else {
        return ExitCode::SUCCESS;
    };
    // Do not repeat an error that a child process or an earlier run has printed. kubectl runs a failing plugin several times.
    if !matches!(error, Error::AlreadyReported | Error::ChildExited(_)) {
        terminal::show_error(&format!("kubectl-gatepass: {}", with_hint(&error, error.hint())));
    }
    ExitCode::from(error.exit_code())
}

/// Runs one command. Its output goes to `out`, and messages for the user go to stderr.
fn run(command: Command, env: &Environment, clock: &dyn Clock, out: &mut impl Write) -> Result<(), Error> {
    if let Some(command) = command.forbidden_in_kubeconfig()
        && env.var("KUBERNETES_EXEC_INFO").is_some()
    {
        return Err(Error::ForbiddenInKubeconfig(command));
    }
    // Under `sudo`, this may also re-execute the plugin as the owner of the home directory.
    let load_paths = || {
        let paths = Paths::from_env(|name| env.var(name).map(PathBuf::from))?;
        if let Some(home) = env.var(HOME) {
            let ci_variables = ["CI", "GATEPASS_ID_TOKEN", "GATEPASS_ID_TOKEN_FILE"];
            reexec_as_home_owner(
                Path::new(home),
                ci_variables.iter().any(|name| env.var(name).is_some()),
            );
        }
        Ok::<_, Error>(paths)
    };
    let load_settings = |target: TargetArgs, paths: &Paths| {
        let settings = Settings::for_user(&target, env, ConfigFile::read(&paths.config_file())?)?;
        logging::start(settings.log_level());
        Ok::<_, Error>(settings)
    };
    let paths_and_settings = |target: TargetArgs| {
        let paths = load_paths()?;
        load_settings(target, &paths).map(|settings| (paths, settings))
    };
    let fleet = || {
        load_paths().map(|paths| Fleet {
            env,
            paths,
            clock,
            ui: &Terminal::INTERACTIVE,
        })
    };
    match command {
        Command::GetCredential(command) => {
            get_credential::get_credential(&command, env, &load_paths()?, clock, out)
        }
        Command::RenewStreams(target) => {
            detach();
            renew_streams::renew_streams(&target, env, &load_paths()?, clock)
        }
        Command::Setup(command) => {
            let (paths, settings) = paths_and_settings(command.target())?;
            let ui = &Terminal {
                interactive: io::stdin().is_terminal(),
                ..Terminal::INTERACTIVE
            };
            if let Some(source) = &command.fleet.source {
                let setup = FleetSetup {
                    command: &command,
                    settings: &settings,
                    env,
                    paths: &paths,
                    clock,
                    ui,
                };
                return block_on(setup.run(source, out))?;
            }
            let ctx = AuthContext {
                settings: &settings,
                issuer: settings.issuer()?,
                paths: &paths,
                store: &settings.store(&paths)?,
                clock,
                ui,
                cluster_ca: None,
            };
            block_on(setup::setup(&command, &ctx, env, out))?
        }
        Command::Login(command) => {
            let (paths, settings) = paths_and_settings(command.target())?;
            login::login(&command, &settings, &paths, clock, &Terminal::INTERACTIVE)
        }
        Command::Logout(command) => {
            let (paths, settings) = paths_and_settings(command.target())?;
            block_on(logout::logout(
                &command,
                &settings,
                &paths,
                clock,
                &Terminal::INTERACTIVE,
            ))?
        }
        // Logging stays off, because log lines would corrupt the display of the interactive ssh session.
        #[cfg(unix)]
        Command::Ssh(command) => commands::ssh::ssh(&command, env, &load_paths()?, clock),
        #[cfg(not(unix))]
        Command::Ssh(_) => Err(Error::NeedsUnix),
        Command::Lend(command) => {
            Gateway::run_command(&command.cluster, env, &load_paths()?, clock, async |gateway| {
                lend::lend(&command, gateway, env).await
            })
        }
        Command::Sudo(command) => {
            Gateway::run_command(&command.cluster, env, &load_paths()?, clock, async |gateway| {
                sudo::sudo(&command, gateway, env).await
            })
        }
        Command::Approve(command) => {
            let paths = load_paths()?;
            Gateway::run_command(
                &sudo::approval_context(&command)?,
                env,
                &paths,
                clock,
                async |gateway| sudo::approve(&command.id, gateway).await,
            )
        }
        Command::Requests(command) if command.selection.is_set() => fleet::requests(&command, &fleet()?, out),
        Command::Requests(command) => {
            Gateway::run_command(&command.cluster, env, &load_paths()?, clock, async |gateway| {
                sudo::list(command.output, gateway, out).await
            })
        }
        Command::Status(command) => {
            let (paths, settings) = paths_and_settings(TargetArgs::default())?;
            status::status(command.output, &settings, &paths, clock, out)
        }
        Command::Doctor(command) => {
            let (paths, settings) = paths_and_settings(TargetArgs::default())?;
            block_on(doctor::doctor(&command, &settings, env, &paths, clock, out))?
        }
        Command::Revoke(command) if command.selection.is_set() => fleet::revoke(&command, &fleet()?, out),
        Command::Who(command) if command.selection.is_set() => fleet::who(&command, &fleet()?, out),
        Command::Unrevoke(command) if command.selection.is_set() => fleet::unrevoke(&command, &fleet()?, out),
        Command::Revocations(command) if command.selection.is_set() => {
            fleet::revocations(&command, &fleet()?, out)
        }
        // With a single context, these commands read neither the settings nor the keyring, so that a problem with either cannot block an
        // urgent revocation.
        Command::Revoke(command) => revocation::revoke(&command, clock, &Terminal::INTERACTIVE, out),
        Command::Who(command) => who::who(&command, &Terminal::INTERACTIVE, out),
        Command::Unrevoke(command) => revocation::unrevoke(&command),
        Command::Revocations(command) => revocation::revocations(&command),
        Command::BreakGlass { command } => {
            let paths = load_paths()?;
            let settings = load_settings(TargetArgs::default(), &paths);
            commands::break_glass::run(command, settings, env, &paths, clock, out)
        }
        Command::Version { path: true } => {
            let printed = std::env::current_exe().and_then(|path| writeln!(out, "{}", path.display()));
            printed.map_err(Error::Output)
        }
        Command::Version { path: false } => {
            writeln!(out, "kubectl-gatepass {}", env!("CARGO_PKG_VERSION")).map_err(Error::Output)
        }
    }
}
