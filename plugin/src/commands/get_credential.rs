//! `get-credential`: the command that kubectl runs.
//!
//! Every kubectl command runs this code, so a cached credential is printed without an async runtime, threads, TLS or network access. If no
//! cached credential is usable, [`mod@obtain`] gets a new one. [`recipient`] chooses which parts to print. [`in_process`] gets credentials
//! for plugin commands that call the Kubernetes API directly.

pub mod in_process;
mod obtain;
mod recipient;
mod stderr;

use std::io::{self, IsTerminal as _, Write};

use gatepass_api::kubeconfig::GATEWAY_VARIABLE;

use crate::{
    auth::{attempts::Attempts, context::AuthContext},
    break_glass::{serve::CredentialRequest, session::EmergencySessionStore},
    cli::GetCredentialArgs,
    clients::exec_credential::{ExecCredential, ExecInfo, ServerKind},
    commands::lend::ancestor,
    config::settings::{ConfigFile, Environment, IssuerUrl, Settings},
    error::Error,
    keys::sha256_base64url,
    os::{
        clock::Clock,
        logging,
        paths::Paths,
        platform::parent_pid,
        runtime::block_on,
        terminal::{DeferredUi, Terminal, Ui, is_completing},
    },
    store::Entry,
};
use obtain::obtain;
use recipient::Recipient;

/// Writes a credential to `out`.
///
/// kubectl runs a failing plugin several times for one command. Only the first run prints the error. Later runs fail silently,
/// without trying to get a new credential.
pub fn get_credential(
    command: &GetCredentialArgs,
    env: &Environment,
    paths: &Paths,
    clock: &dyn Clock,
    out: &mut impl Write,
) -> Result<(), Error> {
    let caller = Caller {
        exec_info: env.var("KUBERNETES_EXEC_INFO"),
        paths,
        clock,
    };
    let read_inputs = || {
        ancestor::refuse_descendant_fast(paths)?;
        let info = ExecInfo::parse(caller.exec_info, io::stdin().is_terminal())?;
        let file = ConfigFile::read(&paths.config_file())?;
        let (recipient, settings) = resolve_recipient_and_settings(command, env, &info, file)?;
        Ok((info, recipient, settings))
    };
    let (info, recipient, settings) =
        read_inputs().map_err(|error| caller.report_once(&UNKNOWN_ENTRY, error))?;
    let entry = Entry::Credential {
        issuer: settings.issuer.as_ref().map_or("", IssuerUrl::as_str),
        profile: &settings.profile,
    };
    let opens_browser = settings.file.browser_without_terminal.unwrap_or(true) && settings.has_browser;
    let terminal = Terminal::for_kubectl(info.interactive, opens_browser);
    let result = if stderr::may_be_parsed(command, &info) {
        let deferred = DeferredUi::new(opens_browser);
        exec_credential(&info, recipient, &settings, &caller, &deferred)
            .inspect_err(|_| deferred.flush(&terminal))
    } else {
        logging::start(settings.log_level());
        exec_credential(&info, recipient, &settings, &caller, &terminal)
    };
    let credential = result.map_err(|error| caller.report_once(&entry, error))?;
    info.write(out, &credential).map_err(Error::Output)
}

/// Determines the recipient of the credential, and the settings for obtaining it.
fn resolve_recipient_and_settings(
    command: &GetCredentialArgs,
    env: &Environment,
    info: &ExecInfo,
    file: ConfigFile,
) -> Result<(Recipient, Settings), Error> {
    let mut settings = Settings::for_kubectl(&command.target, env, info.extension.as_ref(), file)?;
    let declares_gateway = command.gateway || env.var(GATEWAY_VARIABLE) == Some("true");
    let recipient = Recipient {
        // Use `--gateway` only if the client does not report its server, because `kubectl --cluster` can combine a user entry with any
        // server.
        server: match info.server {
            None if declares_gateway => ServerKind::Gateway,
            _ => info.server_kind(&settings),
        },
        is_client_go: info.is_client_go,
        declares_gateway,
        requested: command.credential,
    };
    settings.route = info.route().filter(|_| recipient.server == ServerKind::Gateway);
    settings.is_for_library = recipient.is_library();
    Ok((recipient, settings))
}

/// Gets the credential from an open emergency session, or else from the keyring or the issuer.
fn exec_credential(
    info: &ExecInfo,
    recipient: Recipient,
    settings: &Settings,
    caller: &Caller<'_>,
    ui: &dyn Ui,
) -> Result<ExecCredential, Error> {
    let (paths, clock) = (caller.paths, caller.clock);
    let store = settings.store(paths);
    let normal_credential = || {
        let ctx = AuthContext {
            settings,
            issuer: settings.issuer()?,
            paths,
            store: store.as_ref().map_err(Clone::clone)?,
            clock,
            ui,
            cluster_ca: info.cluster_ca_digest.as_deref(),
        };
        let credential = match ctx.fresh_credential() {
            Some(cached) => cached,
            None if caller.was_reported(&ctx.credential_entry()) => return Err(Error::AlreadyReported),
            // Shell completion must not start a login.
            None if is_completing() => {
                let ui = &Terminal::NON_INTERACTIVE;
                block_on(obtain(&AuthContext { ui, ..ctx }))??
            }
            None => block_on(obtain(&ctx))??,
        };
        Ok(recipient.select(credential)?)
    };
    let server_ca = info.server_ca();
    let request = CredentialRequest {
        settings,
        server: info.server.as_deref(),
        server_ca: server_ca.as_deref(),
        paths,
        store: store.as_ref(),
        clock,
        ui,
    };
    emergency_credential_or(&request, recipient, normal_credential)
        .map_err(|error| request.suggest_break_glass(error))
}

/// Returns the credential of the cluster's emergency session if one is open, and calls `normal_credential` otherwise.
fn emergency_credential_or(
    request: &CredentialRequest<'_>,
    recipient: Recipient,
    normal_credential: impl FnOnce() -> Result<ExecCredential, Error>,
) -> Result<ExecCredential, Error> {
    let mut sessions = EmergencySessionStore::new(request.paths).list(request.clock.now());
    if recipient.server == ServerKind::Api {
        // An API server rejects a fleet's certificate, but may accept the normal credential or another session's.
        sessions.open.retain(|session| !session.is_for_fleet());
    }
    match recipient.server {
        _ if sessions.is_empty() => normal_credential(),
        ServerKind::Gateway => request.respond_at_gateway(&sessions, normal_credential),
        ServerKind::Api | ServerKind::Unknown => request.respond(sessions, normal_credential),
    }
}

/// Placeholder entry for errors that occur before the settings, and therefore the issuer, are known.
const UNKNOWN_ENTRY: Entry<'_> = Entry::Credential {
    issuer: "",
    profile: "",
};

/// The calling process. client-go runs a failing plugin five times per command, and only the first run prints the error.
struct Caller<'a> {
    /// The value of `KUBERNETES_EXEC_INFO`. `None` if the user ran the command directly, in which case every run prints its error.
    exec_info: Option<&'a str>,
    paths: &'a Paths,
    clock: &'a dyn Clock,
}

impl Caller<'_> {
    /// Identifies the calling process (kubectl, Helm, k9s) and its request. Returns `None` if the user ran the command directly.
    fn id(&self) -> Option<String> {
        Some(sha256_base64url(
            format!("{} {}", parent_pid(), self.exec_info?).as_bytes(),
        ))
    }

    fn attempts(&self) -> Attempts {
        Attempts::new(self.paths.state_dir(), self.clock.now())
    }

    fn was_reported(&self, entry: &Entry<'_>) -> bool {
        self.id()
            .is_some_and(|id| self.attempts().was_reported(entry, &id))
    }

    /// Returns `error` the first time, and [`Error::AlreadyReported`] afterwards.
    fn report_once(&self, entry: &Entry<'_>, error: Error) -> Error {
        match self.id() {
            Some(_) if self.was_reported(entry) => Error::AlreadyReported,
            Some(id) => {
                self.attempts().record_reported(entry, &id);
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
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        break_glass::session::tests::{certificate_and_key, session_at},
        config::trusted_issuers::TrustError,
        keys::pkcs8_to_sec1,
        os::clock::SystemClock,
        store::Store,
    };

    #[test]
    fn emergency_session_is_limited_to_its_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::from_env(|_| Some(dir.path().to_path_buf())).unwrap();
        fs::create_dir_all(paths.config_file().parent().unwrap()).unwrap();
        fs::write(paths.config_file(), "store: file").unwrap();
        let (now, store) = (SystemClock.now(), Store::files(paths.state_dir()));
        let (certificate, key) = certificate_and_key(now);
        let session = session_at(&certificate, now, time::Duration::ZERO);
        EmergencySessionStore::new(&paths)
            .open(&session, &key, Ok(&store))
            .unwrap();
        let request_credential = |cluster: Value| {
            let info = json!({
                "apiVersion": "client.authentication.k8s.io/v1", "spec": {"interactive": false, "cluster": cluster},
            });
            let vars = [("KUBERNETES_EXEC_INFO".into(), info.to_string().into())];
            let mut out = Vec::new();
            let command = GetCredentialArgs::default();
            get_credential(&command, &Environment::new(vars), &paths, &SystemClock, &mut out)?;
            Ok::<Value, Error>(serde_json::from_slice(&out).unwrap())
        };
        for cluster in [
            json!({"server": "s", "config": {"issuer": session.issuer}}),
            json!({"server": session.issuer, "config": {"issuer": session.issuer}}),
            json!({"server": "s", "config": null, "certificate-authority-data": BASE64.encode(session.server_ca.as_bytes())}),
        ] {
            let status = &request_credential(cluster).unwrap()["status"];
            assert_eq!(status["clientCertificateData"], certificate.as_str());
            assert_eq!(status["clientKeyData"], pkcs8_to_sec1(&key).unwrap().as_str());
        }
        let other = json!({"server": "s", "config": {"issuer": "https://other.example.com"}});
        let gateway = json!({"server": other["config"]["issuer"], "config": other["config"]});
        for other_cluster in [other, gateway] {
            assert!(matches!(request_credential(other_cluster), Err(Error::Trust(_))));
        }
    }

    #[test]
    fn fleet_session_is_limited_to_its_gateways() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::from_env(|_| Some(dir.path().to_path_buf())).unwrap();
        fs::create_dir_all(paths.config_file().parent().unwrap()).unwrap();
        fs::write(paths.config_file(), "store: file").unwrap();
        let (now, store) = (SystemClock.now(), Store::files(paths.state_dir()));
        let open = |age: i64, issuers: &[&str]| {
            let (certificate, key) = certificate_and_key(now);
            let mut session = session_at(
                &certificate,
                now - time::Duration::seconds(age),
                time::Duration::ZERO,
            );
            (session.issuer, session.server, session.server_ca) = Default::default();
            session.issuers = serde_json::from_value(json!(issuers)).unwrap();
            EmergencySessionStore::new(&paths)
                .open(&session, &key, Ok(&store))
                .unwrap();
            Some(certificate)
        };
        let certificate_for = |server: &str, issuer: &str, ca: Option<&str>| {
            let ca = ca.map(|ca| BASE64.encode(ca.as_bytes()));
            let cluster =
                json!({"server": server, "config": {"issuer": issuer}, "certificate-authority-data": ca});
            let info = json!({
                "apiVersion": "client.authentication.k8s.io/v1", "spec": {"interactive": false, "cluster": cluster},
            });
            let env = Environment::new([("KUBERNETES_EXEC_INFO".into(), info.to_string().into())]);
            let mut out = Vec::new();
            get_credential(
                &GetCredentialArgs::default(),
                &env,
                &paths,
                &SystemClock,
                &mut out,
            )
            .ok()?;
            let credential: Value = serde_json::from_slice(&out).unwrap();
            credential["status"]["clientCertificateData"]
                .as_str()
                .map(str::to_owned)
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
    fn reports_error_once_per_issuer_or_profile() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::from_env(|_| Some(dir.path().to_path_buf())).unwrap();
        fs::create_dir_all(paths.config_file().parent().unwrap()).unwrap();
        fs::write(paths.config_file(), "store: file").unwrap();
        let request_credential = |issuer: &str, profile: &str| {
            let info = r#"{"apiVersion":"client.authentication.k8s.io/v1","spec":{"interactive":false}}"#;
            let vars = [
                ("KUBERNETES_EXEC_INFO", info),
                ("GATEPASS_ISSUER", issuer),
                ("GATEPASS_PROFILE", profile),
            ];
            let env = Environment::new(vars.map(|(name, value)| (name.into(), value.into())));
            get_credential(
                &GetCredentialArgs::default(),
                &env,
                &paths,
                &SystemClock,
                &mut Vec::new(),
            )
            .unwrap_err()
        };
        let is_not_trusted = |error| matches!(error, Error::Trust(TrustError::NotTrusted(_)));
        assert!(is_not_trusted(request_credential("https://one", "work")));
        assert!(matches!(
            request_credential("https://one", "work"),
            Error::AlreadyReported
        ));
        assert!(is_not_trusted(request_credential("https://other", "work")));
        assert!(is_not_trusted(request_credential("https://one", "home")));
    }
}
