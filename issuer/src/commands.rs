//! The subcommands of `gatepass-issuer`. [`run`] dispatches them. The short ones are in this file.
//!
//! - `serve` starts the listeners and background tasks. Before that, `missing_cas` creates the CA
//!   certificates that do not exist yet.
//! - [`init`] writes an initial configuration with its keys.
//! - [`check`] probes the services that logins depend on.
//! - `rotate` starts a key rotation, and waits for the replicas.
//! - `wait_for_reload` waits until the replicas have loaded a configuration.
//! - `whois` previews the mapped username and groups.
//! - `fleet_entry` prints the cluster's entry for a fleet file.
//! - [`gatepass_recordings`] lists, replays and exports recorded sessions.

pub mod check;
mod fleet_entry;
pub mod init;
mod missing_cas;
mod rotate;
mod serve;
mod wait_for_reload;
pub(crate) mod whois;

use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::path::Path;
use std::sync::Arc;

use check::CheckResult;
use fleet_entry::FleetEntryError;
use gatepass_core::cluster::JwtAuthenticator;
use gatepass_core::timestamp::Timestamp;
use gatepass_enforcement::clock::Clock;
use gatepass_recordings::{Console, RecordingsCommand, RecordingsError};
use gatepass_terminal::{Screen, Tone};
use init::InitError;
use tokio::runtime::Runtime;
use wait_for_reload::{WaitError, wait_for_reload};
use whois::WhoisError;

use crate::ca::keys::secret::SecretError;
use crate::ca::publish::PublishError;
use crate::cli::{Cli, Command};
use crate::config::authenticators::email_scope_warnings;
use crate::config::kubeconfig::{ca_hash, render_kubeconfig, setup_line};
use crate::config::{ConfigError, Configuration, InvalidSetting, RuntimeConfig};
use crate::key_rotation::RotationError;
use crate::kubernetes::kubeconfig::ConnectError;
use crate::oidc::jwks::{JwksSources, TlsSetupError};
use crate::telemetry;

/// A command failure, which `main` prints.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Init(#[from] InitError),
    /// `serve --keys` could not load or store the keys.
    #[error(transparent)]
    Keys(#[from] SecretError),
    /// `serve --publish-ca` could not be set up.
    #[error(transparent)]
    Publish(#[from] PublishError),
    #[error("failed to create a CA certificate: {0}")]
    Ca(tower::BoxError),
    /// The HTTPS client for an identity provider could not be built.
    #[error(transparent)]
    Client(#[from] TlsSetupError),
    /// A client for the API server could not be built from `revocation.kubeconfig` or the pod's
    /// service account.
    #[error("revocation: {0}")]
    Store(#[from] ConnectError),
    /// `check` has already printed the problems. Their names are repeated, because the log of a job
    /// may show only the last lines.
    #[error("{} of the checks failed\nfailed: {}", .0.len(), .0.join("; "))]
    ChecksFailed(Vec<String>),
    #[error(
        "failed to initialize TLS, because another crypto provider is already installed: this is a \
         bug, please report it"
    )]
    CryptoProvider,
    /// A background task stopped. The process exits so that its supervisor (such as the kubelet)
    /// restarts it.
    #[error("a background task stopped unexpectedly: this is a bug, please report it")]
    TaskStopped,
    #[error(transparent)]
    Rotation(#[from] RotationError),
    #[error(transparent)]
    Wait(#[from] WaitError),
    #[error(transparent)]
    Whois(#[from] WhoisError),
    #[error(transparent)]
    FleetEntry(#[from] FleetEntryError),
    #[error(transparent)]
    Recordings(#[from] RecordingsError),
    #[error("{0}: {1}")]
    Io(String, io::Error),
}

fn io_error(context: impl Into<String>) -> impl FnOnce(io::Error) -> CommandError {
    move |error| CommandError::Io(context.into(), error)
}

pub fn run(
    cli: Cli,
    clock: &(impl Fn() -> Timestamp + Clone + Send + Sync + 'static),
) -> Result<(), CommandError> {
    install_crypto()?;
    match cli.command {
        Command::Init(options) => {
            let next_steps = init::init(&options, clock())?;
            write_stdout(next_steps.as_bytes())
        }
        Command::Check {
            from,
            without_files: true,
            ..
        } => run_check_without_files(&from.config),
        Command::Check { from, online, .. } => {
            run_check(&from.config, online, Arc::new(clock.clone()))
        }
        Command::Rotate(args) => new_runtime()?.block_on(rotate::rotate(&args, clock())),
        Command::WaitForReload(args) => {
            new_runtime()?.block_on(wait_for_reload(&args))?;
            write_stdout(b"Every replica has loaded the configuration.\n")
        }
        Command::Whois { from, file, idp } => {
            run_whois(&from.config, file.as_deref(), idp.as_deref())
        }
        Command::Ca(from) => print_ca(&from.config, clock()),
        Command::Kubeconfig(from) => print_kubeconfig(&from.config, clock()),
        Command::FleetEntry(args) => {
            let cluster = RuntimeConfig::load(&args.from.config, clock())?.cluster;
            let hash = cluster.issuer_ca.as_deref().and_then(ca_hash);
            write_stdout(fleet_entry::render(&args, &cluster.name, &cluster.url, hash)?.as_bytes())
        }
        Command::Recordings(command) => run_recordings(*command, clock()),
        Command::Serve {
            from,
            keys,
            publish_ca,
            log,
        } => {
            telemetry::log::start(log).map_err(io_error("failed to start the log's thread"))?;
            let runtime = new_runtime()?;
            let result = runtime.block_on(serve::serve(
                from.config,
                keys,
                publish_ca,
                Arc::new(clock.clone()),
            ));
            // Do not wait for threads: a thread that is blocked on a disk or a pipe would keep the
            // process from exiting.
            runtime.shutdown_background();
            result
        }
    }
}

fn run_check(config_file: &Path, online: bool, clock: Clock) -> Result<(), CommandError> {
    let configuration = Configuration::read(config_file)?;
    let config = RuntimeConfig::new(&configuration, clock())?;
    JwksSources::new(config.cluster.idps())?;

    let mut results = offline_problems(&configuration, &config, &clock);
    let (verdict, tone) = if results.is_empty() {
        ("is valid", Tone::Success)
    } else {
        ("loads, but has problems", Tone::Warning)
    };
    let file = config_file.display();
    let cluster = describe_cluster(&config);
    let keys = describe_claims_and_keys(&configuration, &config, clock());

    // In a pipe, scripts read the cluster's ID from the first line.
    let (header, summary) = match Screen::stdout() {
        Some(screen) => (
            format!("{file} {}\n", screen.paint(tone, verdict)),
            screen.wrap(&format!("Configured: {cluster}\n{keys}"), 2),
        ),
        None => (format!("{file} {verdict}: {cluster}\n"), keys),
    };
    write_check_output(&header)?;

    if online {
        results.extend(online_results(&configuration, &config, clock)?);
    }
    let outcome = report_results(&results);

    // Scripts search for the last two lines.
    let command = setup_line(&config.cluster.url, config.cluster.issuer_ca.as_deref());
    write_check_output(&format!(
        "\n{summary}\n\nEach user runs this once:\n  {command}\n"
    ))?;
    outcome
}

fn run_check_without_files(config_file: &Path) -> Result<(), CommandError> {
    let configuration = Configuration::read_without_files(config_file)?;
    let policy = configuration.check_without_files()?;
    report_results(&provider_problems(&configuration, &policy.authenticators))?;

    let file = config_file.display();
    write_check_output(&format!(
        "{file} is valid. Its keys and the other files that it refers to were not checked.\n"
    ))
}

fn describe_cluster(config: &RuntimeConfig) -> String {
    let cluster = &config.cluster;
    let providers = quantity(cluster.authenticators.len() as u64, "identity provider");
    format!("cluster {}, {providers}", cluster.id)
}

fn describe_claims_and_keys(
    configuration: &Configuration,
    config: &RuntimeConfig,
    now: Timestamp,
) -> String {
    format!(
        "{}{}\n{}",
        check::required_claims::describe(&config.cluster),
        rotate::describe(&config.keys, now),
        check::algorithms::describe(configuration, config, now),
    )
}

/// A number and a noun that agrees with it, such as "1 day" or "2 days".
fn quantity(count: u64, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

fn online_results(
    configuration: &Configuration,
    config: &RuntimeConfig,
    clock: Clock,
) -> Result<Vec<CheckResult>, CommandError> {
    Ok(new_runtime()?.block_on(async {
        let mut results = check::online(configuration, config, clock).await;
        results.extend(rotate::check_online(&config.keys).await);
        results
    }))
}

/// Finds the problems that do not keep a configuration from loading.
fn offline_problems(
    configuration: &Configuration,
    config: &RuntimeConfig,
    clock: &Clock,
) -> Vec<CheckResult> {
    let webhook = config.notifications.as_ref();
    let webhook_problem = webhook.and_then(|webhook| webhook.read_secrets().err());
    provider_problems(configuration, &config.cluster.authenticators)
        .into_iter()
        .chain(webhook_problem.map(|problem| CheckResult::Failed(problem.to_string())))
        .chain(check::pasted::check(&config.cluster))
        .chain(check::sudo_groups::check(&config.cluster))
        .chain(rotate::check_schedule(&config.keys))
        .chain(check::keys::check_undone_changes(
            &config.keys.dropped,
            clock(),
        ))
        .chain(check::keys::check_expiries(&config.expiries, clock()))
        .chain(check::keys::check_serving_chain(config, clock()))
        .chain(check::keys::check_cas(config))
        .collect()
}

fn provider_problems(
    configuration: &Configuration,
    authenticators: &[JwtAuthenticator],
) -> Vec<CheckResult> {
    let conflict = configuration.group_prefix_conflict();
    let failure = conflict.map(|problem| CheckResult::Failed(problem.to_string()));
    let warnings = email_scope_warnings(authenticators).into_iter();

    failure
        .into_iter()
        .chain(warnings.map(CheckResult::Warning))
        .collect()
}

/// Prints the results, and fails if any check has failed.
fn report_results(results: &[CheckResult]) -> Result<(), CommandError> {
    let screen = Screen::stdout().unwrap_or_default();
    let lines: String = results
        .iter()
        .map(|result| check::screen::format(result, screen) + "\n")
        .collect();
    write_check_output(&lines)?;

    let failed: Vec<_> = results
        .iter()
        .filter_map(CheckResult::name_if_failed)
        .collect();
    if failed.is_empty() {
        return Ok(());
    }
    Err(CommandError::ChecksFailed(failed))
}

/// The exit code of `check` is its verdict, even if a reader such as `head` has stopped reading.
fn write_check_output(text: &str) -> Result<(), CommandError> {
    match write_stdout(text.as_bytes()) {
        Err(CommandError::Io(_, error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

fn run_whois(
    config_file: &Path,
    claims_file: Option<&Path>,
    idp: Option<&str>,
) -> Result<(), CommandError> {
    let authenticators = Configuration::read_authenticators(config_file)?;
    let (claims, scopes) = match claims_file {
        Some(file) => (whois::read_claims(file)?, Vec::new()),
        None => new_runtime()?.block_on(whois::log_in(&authenticators, idp))?,
    };
    let (report, outcome) = whois::whois(&authenticators, &claims, &scopes)?;
    write_stdout(report.as_bytes())?;
    Ok(outcome.map_err(WhoisError::from)?)
}

fn print_ca(config_file: &Path, now: Timestamp) -> Result<(), CommandError> {
    new_runtime()?
        .block_on(missing_cas::create(config_file, None, now))
        .map_err(CommandError::Ca)?;
    let configuration = Configuration::read(config_file)?;
    let (_, pems, signing_index) = configuration.signer.certificates();
    write_stdout(pems[signing_index].as_bytes())
}

fn print_kubeconfig(config_file: &Path, now: Timestamp) -> Result<(), CommandError> {
    let cluster = RuntimeConfig::load(config_file, now)?.cluster;
    let reason = "cluster.apiServer is missing: to generate a kubeconfig, set it to the \
        API server's URL and CA, or enable `gateway`";
    let text = render_kubeconfig(&cluster)
        .ok_or_else(|| ConfigError::new(config_file, InvalidSetting::without_key(reason)))?;
    write_stdout(text.as_bytes())
}

fn run_recordings(command: RecordingsCommand, now: Timestamp) -> Result<(), CommandError> {
    let mut console = Console {
        out: &mut BufWriter::new(io::stdout()),
        err: &mut io::stderr(),
        is_terminal: io::stdout().is_terminal(),
    };
    Ok(new_runtime()?.block_on(gatepass_recordings::run(command, &mut console, now))?)
}

fn new_runtime() -> Result<Runtime, CommandError> {
    Runtime::new().map_err(io_error("failed to start the async runtime"))
}

/// Installs the default rustls crypto provider, which reqwest and kube use.
fn install_crypto() -> Result<(), CommandError> {
    gatepass_http::tls::provider()
        .install_default()
        .map_err(|_| CommandError::CryptoProvider)
}

fn write_stdout(text: &[u8]) -> Result<(), CommandError> {
    let mut stdout = io::stdout().lock();
    stdout
        .write_all(text)
        .and_then(|()| stdout.flush())
        .map_err(io_error("cannot write to standard output"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noun_agrees_with_its_number() {
        let quantities = [0, 1, 2].map(|count| quantity(count, "day"));
        assert_eq!(quantities, ["0 days", "1 day", "2 days"]);
    }
}
