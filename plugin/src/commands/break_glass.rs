//! The `break-glass` subcommands. The state that they work on is in [`crate::break_glass`].
//!
//! [`init`] creates a kit and its share files. [`open`] and [`approve`] are the requester's and the
//! approver's sides of a ceremony, the exchange in which a quorum of holders signs a request.
//! [`close`] ends emergency sessions early. [`status`], [`report`] and [`verify`] inspect kits and
//! logs.
//!
//! [`selection`] finds a kit's contexts, [`crate::readiness`] probes their routes, and [`rbac`]
//! checks their bindings. [`outcomes`] reports the results for a ceremony.

mod approve;
mod close;
mod cluster;
mod core_dump;
mod init;
mod open;
mod outcomes;
mod rbac;
mod report;
mod runbook;
mod selection;
mod status;
mod verify;

use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use gatepass_break_glass::event::Event;
use gatepass_break_glass::name::Name;
use gatepass_ceremony::log::Entry;
use gatepass_client::config::settings::{Environment, Settings};
use gatepass_client::error::Error;
use gatepass_client::os::clock::Clock;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::platform::HOME;

use crate::break_glass::error::BreakGlassError;
use crate::break_glass::log_file;
use crate::break_glass::terminal::CeremonyTerminal;
use crate::cli::break_glass::BreakGlassCommand;
use crate::kubernetes::target::Resolver;
use crate::system::System;

/// Dependencies shared by the `break-glass` subcommands.
pub struct BreakGlassContext<'a> {
    /// Selects where secrets are stored.
    pub settings: Settings,
    pub env: &'a Environment,
    pub paths: &'a Paths,
    pub clock: &'a dyn Clock,
    pub terminal: Arc<CeremonyTerminal>,
    /// The local account name.
    pub user: Option<String>,
}

impl BreakGlassContext<'_> {
    fn resolver(&self) -> Resolver<'_> {
        Resolver {
            env: self.env,
            file: &self.settings.file,
            paths: self.paths,
        }
    }

    /// The user's name in a ceremony: `--as` if given, or the local account name.
    fn participant_name(&self, explicit_name: Option<&str>) -> Result<Name, BreakGlassError> {
        if let Some(name) = explicit_name {
            return Ok(Name::try_from(name.to_owned())?);
        }
        let name = self.user.clone().and_then(|name| Name::try_from(name).ok());
        name.ok_or_else(|| {
            BreakGlassError::Usage(
                "cannot determine your name: pass --as NAME, with a name that the share holders \
                 will recognize"
                    .into(),
            )
        })
    }

    /// Appends an event to the log. A failure only prints a warning, because it must not block
    /// emergency access.
    fn log_event(&self, event: Event) {
        let entry = Entry {
            time: self.clock.now(),
            event,
        };
        let path = log_file::path(self.paths);
        if let Err(error) = log_file::append(&path, &entry.to_json_line()) {
            self.terminal.say(&format!(
                "Failed to write to the break-glass log ({}): {error}",
                gatepass_client::text::escape::path(&path)
            ));
        }
    }
}

pub fn run(
    command: BreakGlassCommand,
    settings: Result<Settings, Error>,
    system: &System<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let System {
        env,
        ref paths,
        clock,
        ..
    } = *system;
    if env.var("AGEDEBUG") == Some("plugin") {
        return Err(BreakGlassError::AgeDebugEnabled.into());
    }

    let mut terminal = CeremonyTerminal::stdio(env.var(HOME).map(PathBuf::from));
    if matches!(command, BreakGlassCommand::Approve(_)) {
        terminal.disable_skipping();
    }

    // Invalid settings must not block a ceremony in an emergency, but a drill must fail on them.
    let settings = match settings {
        Ok(settings) => settings,
        Err(error) if matches!(command, BreakGlassCommand::Drill(_)) => return Err(error),
        Err(error) => {
            terminal.say(&format!(
                "kubectl-gatepass: ignoring invalid settings; kubectl cannot get a credential \
                 until they are fixed: {error}"
            ));
            Settings::default()
        }
    };

    // Disable core dumps here, so that no subcommand can handle shares without this protection.
    if let Err(error) = core_dump::disable() {
        terminal.say(&format!(
            "WARNING: a crash may write secrets into a core dump: {error}"
        ));
    }

    let ctx = BreakGlassContext {
        settings,
        env,
        paths,
        clock,
        terminal: Arc::new(terminal),
        user: env.var("USER").or(env.var("USERNAME")).map(str::to_owned),
    };

    match command {
        BreakGlassCommand::Init(args) => init::init(&args, &ctx)?,
        BreakGlassCommand::Open(args) => open::open(&args, &ctx, out)?,
        BreakGlassCommand::Approve(args) => approve::approve(&args, &ctx, out)?,
        BreakGlassCommand::Close => close::close(&ctx)?,
        BreakGlassCommand::Drill(args) => open::drill(&args, &ctx, out)?,
        BreakGlassCommand::Status(args) => status::status(&args, &ctx, out)?,
        BreakGlassCommand::Report(args) => report::report(&args, &ctx, out)?,
        BreakGlassCommand::Verify(args) => verify::verify(&args, &ctx, out)?,
    }
    Ok(())
}
