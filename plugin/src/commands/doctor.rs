//! `doctor`: diagnoses why the next command would fail, and prints a hint for each problem.
//!
//! It repairs nothing, and starts no login. Its side effects are a test entry in the keyring, which
//! it deletes, and perhaps the renewal of a credential. Every check has a timeout, and is skipped
//! if its precondition has failed. Each submodule checks one topic.

mod agent;
mod break_glass;
mod gateway;
mod issuers;
mod kubeconfig;
mod last_cut;
mod refusal;
mod renewal;
mod text;
mod unused;

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use gatepass_api::gateway::Authentication;
use gatepass_client::auth::context::stored_session;
use gatepass_client::config::settings::Settings;
use gatepass_client::config::trusted_issuers::{TrustedIssuer, TrustedIssuersFile};
use gatepass_client::error::Error;
use gatepass_client::os::paths::Paths;
use gatepass_client::session::Session;
use gatepass_client::store::{self, Entry, Store, StoreError};
use gatepass_client::text::escape;
use gatepass_terminal::Screen;
use serde::Serialize;
use time::OffsetDateTime;
use unused::UnusedIssuers;

use crate::break_glass::health::KitHealth;
use crate::break_glass::session::EmergencySessionStore;
use crate::break_glass::suggestion;
use crate::cli::{DoctorArgs, OutputFormat};
use crate::command_line::repeat_kubeconfig;
use crate::error::ChecksFailed;
use crate::kubernetes::context::Contexts;
use crate::kubernetes::kubeconfig::Config;
use crate::kubernetes::target::Resolver;
use crate::output;
use crate::parallel::for_each_cluster_up_to;
use crate::readiness::check_online;
use crate::system::System;
use crate::unused_store;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckStatus {
    Ok,
    /// The component works, but needs attention.
    Warning,
    /// The component does not work.
    Failed,
    /// The check could not run.
    Unknown,
}

/// One line of the report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CheckResult {
    /// The topic, such as `keyring`.
    pub check: &'static str,
    pub state: CheckStatus,
    #[serde(rename = "says")]
    pub message: String,
    /// The suggested next step.
    #[serde(rename = "next", skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}

impl CheckResult {
    fn ok(check: &'static str, text: impl Into<String>) -> Self {
        Self::new(check, CheckStatus::Ok, text.into(), None)
    }

    fn warning(check: &'static str, text: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(check, CheckStatus::Warning, text.into(), Some(hint.into()))
    }

    fn failed(check: &'static str, text: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(check, CheckStatus::Failed, text.into(), Some(hint.into()))
    }

    fn error(check: &'static str, error: &Error) -> Self {
        Self::new(check, CheckStatus::Failed, error.to_string(), error.hint())
    }

    fn unknown(check: &'static str, text: impl Into<String>, hint: Option<&str>) -> Self {
        Self::new(
            check,
            CheckStatus::Unknown,
            text.into(),
            hint.map(str::to_owned),
        )
    }

    fn new(check: &'static str, state: CheckStatus, text: String, hint: Option<String>) -> Self {
        Self {
            check,
            state,
            message: escape::message(&text).replace('\n', " "),
            hint: hint.map(|hint| escape::message(&hint).replace('\n', " ")),
        }
    }
}

/// Timeout for a check that needs no network, or that can end without a verdict.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a check whose verdict depends on a server's response. It includes the DNS lookup.
const NETWORK_TIMEOUT: Duration = gatepass_http::CONNECT_TIMEOUT;

const NETWORK_HINT: &str = "check your network, VPN, DNS and proxy variables";

/// The limit for concurrent checks that run kubectl or open several connections. Each needs a few
/// files, and a hundred kubectl processes would starve each other until they time out.
const MAX_HEAVY_CHECKS: usize = 16;

/// Runs all checks and prints their results. Returns an error if a check fails.
pub async fn doctor(
    command: &DoctorArgs,
    settings: &Settings,
    system: &System<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let results = run_checks(command.context.as_deref(), settings, system).await;
    let columns = Screen::stdout().map(|screen| screen.columns);
    print(&results, command.format.output, columns, out)?;

    let failed = results
        .iter()
        .filter(|result| result.state == CheckStatus::Failed)
        .count();
    if failed > 0 {
        return Err(ChecksFailed(failed).into());
    }
    Ok(())
}

/// `context` is the value of `--context`.
async fn run_checks(
    context: Option<&str>,
    settings: &Settings,
    system: &System<'_>,
) -> Vec<CheckResult> {
    let System {
        env,
        ref paths,
        clock,
        ..
    } = *system;
    let now = clock.now();
    let resolver = Resolver::new(system, &settings.file);
    let (contexts, kubeconfig_error) = match Config::load(context, env).await {
        Ok(config) => (Contexts::new(config, context, resolver), None),
        Err(error) => (Contexts::default(), Some(error)),
    };

    let trusted = issuers_to_check(&contexts, paths);
    let keyring = check_keyring(
        settings.store(paths),
        trusted.as_deref().unwrap_or_default(),
    );
    let has_keyring_failed = keyring.state == CheckStatus::Failed;
    let mut results = vec![keyring];
    if let Some(warning) = unused_store::warning(settings, paths) {
        results.push(CheckResult::warning(
            "file store",
            warning,
            unused_store::HINT,
        ));
    }
    results.extend(agent::check(settings).await);

    let store = settings.store(paths).ok();
    let mut gateways = Vec::new();
    let mut unreachable_issuers = Vec::new();
    match &trusted {
        Ok(trusted) => {
            let unused = UnusedIssuers::find(trusted, &contexts);
            let suggest =
                |issuer: &TrustedIssuer| suggestion::for_issuer(&issuer.url, &contexts, paths, now);
            let report = issuers::check(
                trusted,
                &unused,
                &contexts,
                settings,
                store.as_ref(),
                clock,
                &suggest,
            )
            .await;
            results.extend(report.results);
            gateways = report.gateways;
            unreachable_issuers = report.unreachable;
        }
        Err(error) => results.push(CheckResult::error("issuer", error)),
    }

    let trusted = trusted.as_deref().unwrap_or_default();
    if let Some(store) = &store {
        results.extend(check_renewals(trusted, &gateways, store, now));
    }

    let sessions = logged_in_profiles(trusted, store.as_ref(), now);
    let emergency_sessions = EmergencySessionStore::new(paths).list(now);
    let kit_statuses = check_online(resolver).await;
    let certificate_gateways: Vec<_> = gateways
        .iter()
        .map(|(issuer, _)| issuer.url.clone())
        .collect();
    let local_state = kubeconfig::LocalState {
        break_glass_servers: &break_glass_servers(kit_statuses.as_deref().unwrap_or_default()),
        sessions: &sessions,
        emergency_sessions: &emergency_sessions.open,
        store: store.as_ref(),
        has_keyring_failed,
        unreachable_issuers: &unreachable_issuers,
        certificate_gateways: &certificate_gateways,
        kubeconfig_flag: env.kubeconfig_flag.as_deref(),
        search_path: env.var("PATH").unwrap_or_default(),
    };

    // Check the kubeconfig first. That check runs kubectl, which obtains a token, and the gateway
    // check needs the token's size.
    let kubeconfig_results = match kubeconfig_error {
        Some(error) => vec![CheckResult::error("kubeconfig", &error.into())],
        None => kubeconfig::check(&contexts, &local_state, system).await,
    };
    let gateway_checks =
        for_each_cluster_up_to(MAX_HEAVY_CHECKS, &gateways, async |(issuer, gateway)| {
            let (route, store) = (contexts.route_to(&issuer.url), store.as_ref());
            let mut results = gateway::check(issuer, gateway, route, settings, store).await;
            results.extend(last_cut::check(issuer, route, settings, store, system).await);
            results
        });
    results.extend(gateway_checks.await.into_iter().flatten());
    results.extend(kubeconfig_results);

    results.extend(match &kit_statuses {
        Ok(kit_statuses) => break_glass::check(kit_statuses, &emergency_sessions, paths, now),
        Err(error) => vec![CheckResult::failed(
            "break-glass",
            error.to_string(),
            "make sure that this path exists and that you can read it",
        )],
    });

    for result in &mut results {
        result.hint = result.hint.take().map(|hint| repeat_kubeconfig(hint, env));
    }
    results
}

/// The issuer of the named context if it is trusted, or else all trusted issuers.
fn issuers_to_check(contexts: &Contexts, paths: &Paths) -> Result<Vec<TrustedIssuer>, Error> {
    let trusted = TrustedIssuersFile::new(paths.state_dir()).all()?;
    if let Some(target) = contexts.named_target()
        && let Some(issuer) = trusted.iter().find(|issuer| target.has_issuer(&issuer.url))
    {
        return Ok(vec![issuer.clone()]);
    }
    Ok(trusted)
}

/// Skips the gateways that are known to keep streams open without renewal.
fn check_renewals(
    issuers: &[TrustedIssuer],
    gateways: &[(&TrustedIssuer, Authentication)],
    store: &Store,
    now: OffsetDateTime,
) -> Vec<CheckResult> {
    let mut results = Vec::new();
    for trusted in issuers {
        let is_off = gateways
            .iter()
            .any(|(issuer, gateway)| *issuer == trusted && !gateway.requires_renewal);
        if !is_off {
            results.extend(renewal::check(trusted, store, now));
        }
    }
    results
}

/// The issuer URL and profile of each session. The kubeconfig check skips other contexts, because
/// running kubectl for them would open a browser.
fn logged_in_profiles<'a>(
    issuers: &'a [TrustedIssuer],
    store: Option<&Store>,
    now: OffsetDateTime,
) -> Vec<(&'a str, &'a str)> {
    let mut sessions = Vec::new();
    for trusted in issuers {
        let profiles = sessions_by_profile(trusted, store, now).into_keys();
        sessions.extend(profiles.map(|profile| (trusted.url.as_str(), profile)));
    }
    sessions
}

/// The servers of the kits that were made without an issuer.
fn break_glass_servers(kits: &[KitHealth]) -> Vec<&str> {
    kits.iter()
        .filter_map(|health| health.kit.as_ref().ok())
        .filter_map(|kit| kit.server().filter(|server| server.issuer.is_none()))
        .map(|server| server.url.as_str())
        .collect()
}

/// Stores, reads and deletes a test entry, because a keyring that responds may still be locked.
fn check_keyring(store: Result<Store, StoreError>, issuers: &[TrustedIssuer]) -> CheckResult {
    const CHECK: &str = "keyring";
    let result = store.and_then(|store| {
        // The test entry would go to another backend if the keyring is locked, but the sessions
        // that are in it cannot.
        for issuer in issuers {
            for profile in issuer.profiles() {
                store.find(&issuer.identity_provider.session_entry(profile))?;
            }
        }

        let entry = Entry::Probe;
        store.save(&entry, b"trial", None)?;
        let found = store.find(&entry)?;
        store.delete(&entry)?;
        store.check_keyring_started()?;

        let intact = found.filter(|found| found.secret.as_slice() == b"trial");
        Ok(intact.map(|found| found.backend))
    });

    match result {
        Ok(Some(backend @ (store::KERNEL | store::MEMORY))) => CheckResult::ok(
            CHECK,
            format!("sessions are stored in {backend} and are lost on restart"),
        ),
        Ok(Some(backend)) => CheckResult::ok(CHECK, format!("sessions are stored in {backend}")),
        Ok(None) => CheckResult::failed(
            CHECK,
            "a test entry was written to the keyring, but could not be read back",
            "choose a different keyring with `store:` in ~/.config/gatepass/config.yaml",
        ),
        Err(error @ StoreError::NotStarted) => CheckResult::warning(
            CHECK,
            format!("{error}, so renewals are slow, and new sessions are lost on restart"),
            error.hint(),
        ),
        Err(error) => CheckResult::error(CHECK, &error.into()),
    }
}

/// This machine's sessions for an issuer, by profile.
fn sessions_by_profile<'a>(
    trusted: &'a TrustedIssuer,
    store: Option<&Store>,
    now: OffsetDateTime,
) -> BTreeMap<&'a str, Session> {
    let session = |profile: &'a String| {
        let entry = trusted.identity_provider.session_entry(profile);
        let (session, _) = stored_session(store?, &entry, now).ok()?;
        Some((profile.as_str(), session?))
    };
    trusted.profiles().filter_map(session).collect()
}

fn print(
    results: &[CheckResult],
    output: OutputFormat,
    columns: Option<usize>,
    out: &mut impl Write,
) -> Result<(), Error> {
    output::print(output, &results, out, |out| {
        for result in results {
            writeln!(out, "{}", text::format(result, columns))?;
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests;
