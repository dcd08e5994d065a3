//! `get-credential`: the command that kubectl runs.
//!
//! [`run_steps`] is the main path of the plugin. Its steps are in [`crate::credential`].
//!
//! Shell completion and kuberlr's version probes use an existing session, but never start a login.
//! kuberlr marks its probes with `KUBERLR_RESOLVING_VERSION`. With the gateway, a library's
//! credential has at least half of its lifetime left, unless a renewal fails. In direct mode, it
//! may have less.

mod stderr;

use std::io::Write;

use gatepass_client::auth::attempts::Attempts;
use gatepass_client::auth::cache::{self, Cached};
use gatepass_client::auth::{groups, login};
use gatepass_client::error::Error;
use gatepass_client::exec_credential::{ExecCredential, ExecInfo};
use gatepass_client::keys::sha256_base64url;
use gatepass_client::os::platform::parent_pid;
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::{DeferredUi, Terminal, Ui, dialog};
use gatepass_client::store::{Entry, Store};
use gatepass_terminal::wait;

use crate::break_glass::emergency::{self, Emergency};
use crate::cli::GetCredentialArgs;
use crate::credential::invocation::{Invocation, Services};
use crate::credential::recovery::replace_if_rejected;
use crate::credential::stream_owner::keep_streams_open;
use crate::credential::{obtain, version_probe};
use crate::error::UsageError;
use crate::kubernetes::target::Resolver;
use crate::logging;
use crate::scoped::ancestor;
use crate::system::System;

/// Writes a credential to `out`.
///
/// kubectl runs a failing plugin several times for one command. Only the first run prints the
/// error. Later runs fail silently, without trying to get a new credential.
pub fn get_credential(
    command: &GetCredentialArgs,
    system: &System<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let mut caller = Caller {
        exec_info: system.env.var("KUBERNETES_EXEC_INFO"),
        store: None,
        system,
    };
    let invocation = &read_invocation(command, &caller)
        .map_err(|error| caller.report_once(&UNKNOWN_ENTRY, error))?;
    let Invocation { settings, info, .. } = invocation;

    // kuberlr replaces itself with kubectl, whose first call must not look like a repeated one.
    if settings.is_version_probe {
        caller.exec_info = None;
    }

    let store = settings.store(&system.paths);
    caller.store = store.as_ref().ok();
    let run = |ui: &dyn Ui| {
        let services = Services {
            paths: &system.paths,
            store: store.as_ref(),
            clock: system.clock,
            ui,
        };
        run_steps(invocation, services, &caller).map_err(|error| {
            invocation
                .emergency_request(services)
                .suggest_break_glass(error)
        })
    };
    let opens_browser = settings.opens_browser_without_terminal();
    let terminal = Terminal {
        is_relayed: system.env.var(dialog::RELAY_VARIABLE) == Some("true"),
        ..Terminal::for_kubectl(info.interactive, opens_browser)
    };
    let result = if stderr::may_be_parsed(command, info) {
        let deferred = DeferredUi::new(opens_browser);
        run(&deferred).inspect_err(|_| deferred.flush(&terminal))
    } else {
        logging::start(settings.log_level());
        run(&terminal)
    };

    // The command that follows the probe logs in if it needs to.
    if settings.is_version_probe && matches!(result, Err(Error::LoginRequired { .. })) {
        return Err(Error::AlreadyReported);
    }

    let credential = result.map_err(|error| caller.report_once(&invocation.entry(), error))?;
    info.write(out, &credential).map_err(Error::Output)
}

/// Returns the credential from the first step that has one: an [`emergency`] session, the
/// [`cache`], or a new one, which [`obtain`] gets from the session or by a login.
///
/// Every kubectl command waits for this, so a cached credential is returned without threads or
/// network access, unless the caller may open a stream, or asks for the credential twice.
fn run_steps(
    invocation: &Invocation,
    services: Services<'_>,
    caller: &Caller<'_>,
) -> Result<ExecCredential, Error> {
    let has_just_failed = || caller.was_reported(&invocation.entry());

    match emergency::credential(&invocation.emergency_request(services)) {
        Emergency::Open(emergency) => return Ok(emergency),
        Emergency::NotAccepted(warning) if !has_just_failed() => services.ui.say(&warning),
        Emergency::NotAccepted(_) | Emergency::None => {}
    }

    let mut ctx = invocation.auth_context(services)?;
    let cached = cache::load(&ctx);
    // Even a renewal would make `logout` or `break-glass open` wait for the issuer.
    if !matches!(cached, Cached::Fresh(_)) && version_probe::parent_needs_no_credential() {
        return Err(Error::AlreadyReported);
    }

    if let Cached::Fresh(cached) = cached {
        keep_streams_open(&ctx, caller.system.env, &invocation.info, &cached);
        groups::report_loss(&ctx, &cached);
        return replace_if_rejected(invocation, &ctx, caller.id(), cached);
    }

    if has_just_failed() {
        return Err(Error::AlreadyReported);
    }

    if login::is_unwanted(ctx.settings) {
        ctx.ui = &Terminal::NON_INTERACTIVE;
    }
    if ctx.ui.interactive() {
        wait::enable_notices();
    }

    let issued = block_on(obtain::renew_or_log_in(&ctx, cached.valid()))??;
    keep_streams_open(&ctx, caller.system.env, &invocation.info, &issued);
    groups::report_loss(&ctx, &issued);
    invocation.select(issued)
}

fn read_invocation(command: &GetCredentialArgs, caller: &Caller<'_>) -> Result<Invocation, Error> {
    let system = caller.system;
    ancestor::refuse_under_lend_fast(&system.paths, system.env)?;

    let info = match caller.exec_info {
        Some(json) => ExecInfo::parse(json)?,
        None => ExecInfo::for_direct_run(),
    };
    let file = &system.read_config_file()?;
    let target = Resolver::new(system, file).resolve(command, info)?;

    if caller.exec_info.is_none() && target.issuer().is_none() {
        return Err(UsageError::BareGetCredential.into());
    }
    Ok(target.into())
}

/// Placeholder entry for errors that occur before the settings, and therefore the issuer, are
/// known.
const UNKNOWN_ENTRY: Entry<'_> = Entry::Credential {
    issuer: "",
    profile: "",
};

/// The calling process. client-go runs a failing plugin five times per command, and only the first
/// run prints the error.
struct Caller<'a> {
    /// The value of `KUBERNETES_EXEC_INFO`. `None` if the user ran the command directly, in which
    /// case every run prints its error.
    exec_info: Option<&'a str>,
    /// `None` until the settings have been read, or if their store is unavailable.
    store: Option<&'a Store>,
    system: &'a System<'a>,
}

impl Caller<'_> {
    /// Identifies the calling process (kubectl, Helm, k9s) and its request. Returns `None` if the
    /// user ran the command directly.
    fn id(&self) -> Option<String> {
        let id = format!("{} {}", parent_pid(), self.exec_info?);
        Some(sha256_base64url(id.as_bytes()))
    }

    fn attempts(&self, entry: &Entry<'_>) -> Attempts {
        let System { paths, clock, .. } = self.system;
        match self.store {
            Some(store) => Attempts::new(store, entry, clock.now()),
            None => Attempts::new(&Store::files(paths.state_dir()), entry, clock.now()),
        }
    }

    fn was_reported(&self, entry: &Entry<'_>) -> bool {
        self.id()
            .is_some_and(|id| self.attempts(entry).was_reported(&id))
    }

    /// Returns `error` the first time, and [`Error::AlreadyReported`] afterwards.
    fn report_once(&self, entry: &Entry<'_>, error: Error) -> Error {
        match self.id() {
            Some(_) if self.was_reported(entry) => Error::AlreadyReported,
            Some(id) => {
                self.attempts(entry).record_reported(&id);
                error
            }
            None => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use data_encoding::BASE64;
    use gatepass_client::config::settings::Environment;
    use gatepass_client::config::trusted_issuers::TrustError;
    use gatepass_client::keys::pkcs8_to_sec1;
    use gatepass_client::os::clock::{Clock as _, SystemClock};
    use gatepass_client::os::paths::{Paths, create_private_dir};
    use serde_json::{Value, json};
    use time::Duration;

    use super::*;
    use crate::break_glass::session::tests::{
        certificate_and_key, open_session, paths_and_stores, session_at,
    };
    use crate::system::tests::system_at;

    /// Runs the command without a terminal, and returns the `status` that it prints.
    fn run(paths: &Paths, cluster: Value) -> Result<Value, Error> {
        create_private_dir(paths.config_file().parent().unwrap()).unwrap();
        fs::write(paths.config_file(), "store: file").unwrap();
        let info =
            json!({"apiVersion": "client.authentication.k8s.io/v1", "spec": {"cluster": cluster}});
        let env = Environment::new([("KUBERNETES_EXEC_INFO".into(), info.to_string().into())]);
        let mut out = Vec::new();
        let system = System {
            env: &env,
            ..system_at(paths)
        };
        get_credential(&GetCredentialArgs::default(), &system, &mut out)?;
        Ok(serde_json::from_slice::<Value>(&out).unwrap()["status"].take())
    }

    #[test]
    fn emergency_session_is_limited_to_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, sessions, store) = paths_and_stores(dir.path());
        let now = SystemClock.now();
        let (certificate, key) = certificate_and_key(now);
        let session = session_at(&certificate, now, Duration::ZERO);
        open_session(&sessions, &store, &session, &key);
        for cluster in [
            json!({"server": "s", "config": {"issuer": session.issuer}}),
            json!({"server": session.issuer, "config": {"issuer": session.issuer}}),
            json!({
                "server": "s",
                "config": null,
                "certificate-authority-data": BASE64.encode(session.server_ca.as_ref().unwrap().as_bytes()),
            }),
        ] {
            let status = run(&paths, cluster).unwrap();
            assert_eq!(status["clientCertificateData"], certificate.as_str());
            assert_eq!(
                status["clientKeyData"],
                pkcs8_to_sec1(&key).unwrap().as_str()
            );
        }
        let other = json!({"server": "s", "config": {"issuer": "https://other.example.com"}});
        let gateway = json!({"server": other["config"]["issuer"], "config": other["config"]});
        for other_cluster in [other, gateway] {
            assert!(matches!(run(&paths, other_cluster), Err(Error::Trust(_))));
        }
    }

    #[test]
    fn fleet_session_is_limited_to_its_gateways() {
        let dir = tempfile::tempdir().unwrap();
        let (paths, sessions, store) = paths_and_stores(dir.path());
        let now = SystemClock.now();
        let open = |age: i64, issuers: &[&str]| {
            let (certificate, key) = certificate_and_key(now);
            let mut session =
                session_at(&certificate, now - Duration::seconds(age), Duration::ZERO);
            (session.issuer, session.server, session.server_ca) = Default::default();
            session.issuers = serde_json::from_value(json!(issuers)).unwrap();
            open_session(&sessions, &store, &session, &key);
            Some(certificate)
        };
        let certificate_for = |server: &str, issuer: &str, ca: Option<&str>| {
            let ca = ca.map(|ca| BASE64.encode(ca.as_bytes()));
            let cluster = json!({
                "server": server,
                "config": {"issuer": issuer},
                "certificate-authority-data": ca,
            });
            let status = run(&paths, cluster).ok()?;
            status["clientCertificateData"].as_str().map(str::to_owned)
        };
        let [eu, us, dev] = ["https://eu.test", "https://us.test", "https://dev.test"];
        let oldest = open(60, &[eu, us]);
        let newest = open(0, &[us]);
        for age in 1..20 {
            open(age, &[us]);
        }
        assert_eq!(certificate_for(eu, eu, None), oldest);
        assert_eq!(certificate_for(us, us, None), newest);
        assert_eq!(certificate_for(dev, dev, None), None);
        assert_eq!(
            certificate_for("https://api.eu.test", eu, oldest.as_deref()),
            None
        );
    }

    #[test]
    fn bare_command_asks_for_the_issuer() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::from_env(|_| Some(dir.path().to_path_buf())).unwrap();
        let command = GetCredentialArgs::default();

        let result = get_credential(&command, &system_at(&paths), &mut Vec::new());

        assert!(
            result
                .unwrap_err()
                .hint()
                .unwrap()
                .starts_with("add --issuer")
        );
    }

    #[test]
    fn reports_error_once_per_issuer_or_profile() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::from_env(|_| Some(dir.path().to_path_buf())).unwrap();
        let request_credential = |issuer: &str, profile: &str| {
            run(
                &paths,
                json!({"config": {"issuer": issuer, "profile": profile}}),
            )
            .unwrap_err()
        };
        let is_not_trusted = |error| matches!(error, Error::Trust(TrustError::NotTrusted(_)));
        assert!(is_not_trusted(request_credential("https://one", "work")));
        let repeated = request_credential("https://one", "work");
        assert!(matches!(repeated, Error::AlreadyReported));
        assert!(is_not_trusted(request_credential("https://other", "work")));
        assert!(is_not_trusted(request_credential("https://one", "home")));
    }
}
