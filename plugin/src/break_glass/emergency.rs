//! Serves an open emergency session from `get-credential`.

use gatepass_break_glass::kit::Kit;

use super::{
    error::{BreakGlassError, OPEN_COMMAND},
    kits::KitStore,
    kubeconfig_entry,
    probe::{self, Endpoint, PROBE_TIMEOUT},
    route::{self, OPT_IN_REMEDY},
    session::{EmergencySession, EmergencySessionStore, EmergencySessions},
};
use crate::{
    clients::{
        exec_credential::{ClientIdentity, ExecCredential, ServerKind},
        issuer::IssuerError,
        kubeconfig,
        oidc::ErrorKind,
    },
    config::settings::{IssuerUrl, Settings, SettingsError},
    error::{CommandError as _, Error, with_hint},
    os::{clock::Clock, paths::Paths, runtime::block_on, terminal::Ui},
    store::{Store, StoreError},
    text::escape::Escaped,
};

/// The parts of kubectl's credential request that emergency sessions need.
pub struct CredentialRequest<'a> {
    pub settings: &'a Settings,
    /// The API server's URL, if kubectl provides it.
    pub server: Option<&'a str>,
    /// The API server's CA (PEM), if kubectl provides it.
    pub server_ca: Option<String>,
    pub server_kind: ServerKind,
    pub tls_server_name: Option<&'a str>,
    pub proxy_url: Option<&'a str>,
    pub paths: &'a Paths,
    pub store: Result<&'a Store, &'a StoreError>,
    pub clock: &'a dyn Clock,
    pub ui: &'a dyn Ui,
}

#[must_use]
pub enum Emergency {
    /// The credential of the cluster's emergency session. It takes precedence until the session expires or is closed, so that an operator
    /// does not lose permissions during a repair when the issuer recovers.
    Open(ExecCredential),
    /// A session is open, but the gateway does not accept its kit. Holds a warning, because the normal credential has other permissions.
    NotAccepted(String),
    None,
}

pub fn credential(request: &CredentialRequest<'_>) -> Emergency {
    let mut sessions = EmergencySessionStore::new(request.paths).list(request.clock.now());
    request.clean_up(&sessions);
    match request.server_kind {
        ServerKind::Gateway => return request.at_gateway(&sessions.open),
        // An API server rejects a fleet's certificate, but may accept the normal credential or another session's.
        ServerKind::Api => sessions
            .open
            .retain(|session| !session.is_for_fleet() || request.reaches_gateway_of(session)),
        ServerKind::Unknown => {}
    }
    let credential = request.first_usable_credential(request.cluster_sessions(&sessions.open));
    credential.map_or(Emergency::None, Emergency::Open)
}

impl CredentialRequest<'_> {
    /// Adds break-glass to the error's hint if the error may indicate an outage and the cluster's kit is stored on this machine. A missing
    /// issuer becomes "no emergency session is open", because a kubeconfig that is only for break-glass has no issuer.
    pub fn suggest_break_glass(&self, error: Error) -> Error {
        let has_no_issuer = matches!(error, Error::Settings(SettingsError::NoIssuer));
        let is_outage = match &error {
            Error::Issuer(IssuerError::Refused(refusal)) => refusal.problem.code.status() >= 500,
            Error::Issuer(error) => matches!(error, IssuerError::Unreachable(..) | IssuerError::Outage(..)),
            Error::Oidc(error) => error.kind == ErrorKind::Outage,
            _ => has_no_issuer,
        };
        let is_same_url =
            |a: Option<&str>, b: Option<&str>| a.zip(b).is_some_and(|(a, b)| kubeconfig::same_url(a, b));
        let issuer = self.settings.issuer.as_ref().map(IssuerUrl::as_str);
        let kits = is_outage
            .then(|| KitStore::new(self.paths).usable().ok())
            .flatten();
        let kits = kits.unwrap_or_default();
        let kit = kits.iter().find(|kit| {
            kit.server().is_some_and(|server| {
                is_same_url(self.server, Some(&server.url))
                    || is_same_url(issuer, Some(server.issuer.as_ref().unwrap_or(&server.url)))
            })
        });
        let name = |kit: &Kit| Escaped(&kit.payload().cluster).to_string();
        let instruction = match (kit, issuer.and(kits.iter().find(|kit| kit.payload().fleet))) {
            (Some(kit), _) if has_no_issuer => return BreakGlassError::NoSessionForCluster(name(kit)).into(),
            _ if issuer.is_some_and(|issuer| self.has_session_for(issuer)) => return error,
            (Some(_), _) => "run".into(),
            (None, Some(fleet)) => format!(
                "and this cluster belongs to the fleet {}, switch to its context and run",
                name(fleet)
            ),
            (None, None) => return error,
        };
        let suggestion = format!("if you still cannot log in, {instruction}: {OPEN_COMMAND}");
        let hints: Vec<_> = error.hint().into_iter().chain([suggestion]).collect();
        BreakGlassError::Outage {
            message: error.to_string(),
            hint: hints.join("\n        "),
        }
        .into()
    }

    fn at_gateway(&self, open: &[EmergencySession]) -> Emergency {
        let Some(issuer) = self.settings.issuer.as_ref().map(IssuerUrl::as_str) else {
            return Emergency::None;
        };
        let (usable, unusable): (Vec<_>, Vec<_>) = open
            .iter()
            .partition(|session| self.works_at_gateway(session, issuer));
        if let Some(credential) = self.first_usable_credential(usable) {
            return Emergency::Open(credential);
        }
        let Some(session) = unusable.iter().find(|session| session.is_for_issuer(issuer)) else {
            return Emergency::None;
        };
        Emergency::NotAccepted(format!(
            "kubectl-gatepass: the emergency session for {} is open but is not being used: the gateway does not accept certificates from \
             its break-glass kit\n  next: {}",
            Escaped(&session.cluster),
            if session.is_for_fleet() {
                OPT_IN_REMEDY.into()
            } else {
                kubeconfig_entry::remedy(None)
            }
        ))
    }

    /// Whether the gateway would accept the session's certificate. An operator can add a kit to the gateway or remove it during an
    /// emergency, so the result of the probe is not cached.
    fn works_at_gateway(&self, session: &EmergencySession, issuer: &str) -> bool {
        // Skip the probe if the kubeconfig specifies a tunnel or a proxy. The probe cannot use either, so it would only time out.
        let gateway_accepts = || {
            let subject = session
                .ca_subject()
                .filter(|_| self.tls_server_name.or(self.proxy_url).is_none())?;
            route::gateway_accepts(issuer, &subject, self.settings, self.paths)
        };
        if session.issuer.is_some() || session.is_for_fleet() {
            // The session names its issuers, and this must be one. Its gateway is assumed to accept the kit unless a probe shows otherwise.
            session.is_for_issuer(issuer) && gateway_accepts() != Some(false)
        } else {
            // The kit names no issuer: its server must be this gateway, or a probe must show that this gateway accepts the kit.
            session.is_for_issuer(issuer) || gateway_accepts() == Some(true)
        }
    }

    /// Whether the server is a gateway that a fleet's session lists. Only a probe can tell a second load balancer from an API server.
    fn reaches_gateway_of(&self, session: &EmergencySession) -> bool {
        let issuer = self.settings.issuer.as_ref().map(IssuerUrl::as_str);
        let server = self.server.and_then(kubeconfig::server_url);
        let Some(server) = server.filter(|_| issuer.is_some_and(|issuer| session.is_for_issuer(issuer)))
        else {
            return false;
        };
        let proxy = self.proxy_url.map(Into::into);
        let endpoint =
            Endpoint::from_kubeconfig(&server, self.server_ca.clone(), self.tls_server_name, proxy);
        let response = block_on(probe::probe_issuer(&endpoint, PROBE_TIMEOUT));
        matches!(response, Ok(Ok(response)) if response.is_gateway && response.issuer.as_deref() == issuer)
    }

    fn has_session_for(&self, issuer: &str) -> bool {
        let sessions = EmergencySessionStore::new(self.paths).list(self.clock.now());
        sessions.open.iter().any(|session| session.is_for_issuer(issuer))
    }

    fn clean_up(&self, sessions: &EmergencySessions) {
        for warning in &sessions.warnings {
            self.say(warning);
        }
        for session in &sessions.expired {
            if let Err(error) = EmergencySessionStore::new(self.paths).close(session, self.store) {
                tracing::info!(%error, "failed to clean up an expired emergency session");
            }
        }
    }

    /// The emergency sessions for this cluster. Matches by issuer come before matches by server CA, because clusters may share a CA.
    fn cluster_sessions<'s>(&self, open: &'s [EmergencySession]) -> Vec<&'s EmergencySession> {
        let issuer = self.settings.issuer.as_ref();
        let matches_issuer =
            |session: &&EmergencySession| issuer.is_some_and(|issuer| session.is_for_issuer(issuer.as_str()));
        // Two clusters with different issuers may share a CA, and a session for one must not be used for the other. If the server URL
        // matches, the cluster is the same even if its issuer has moved since the kit was created.
        let matches_server = |session: &&EmergencySession| {
            let same_server = self.server.is_some_and(|server| session.is_for_server(server));
            let may_match = issuer.is_none() || session.issuer.is_none() || same_server;
            // The kubeconfig has no CA if the server's certificate is publicly trusted. In that case, match by server URL.
            let server_ca = self.server_ca.as_ref();
            may_match && server_ca.map_or(same_server, |ca| session.is_for_server_ca(ca))
        };
        let cluster_sessions = open.iter().filter(matches_issuer).chain(
            open.iter()
                .filter(|session| !matches_issuer(session) && matches_server(session)),
        );
        cluster_sessions.collect()
    }

    /// Returns the credential of the first session whose key can be read.
    fn first_usable_credential(&self, sessions: Vec<&EmergencySession>) -> Option<ExecCredential> {
        let now = self.clock.now();
        for session in sessions {
            match EmergencySessionStore::new(self.paths).load_key(session, self.store) {
                Ok(key) => {
                    self.ui.say(&session.announcement());
                    return Some(ExecCredential {
                        token: None,
                        identity: Some(ClientIdentity {
                            certificate: session.certificate.clone(),
                            key,
                        }),
                        expires: session.cache_until(now),
                    });
                }
                Err(error) => self.say(&format!(
                    "the emergency session for {} is open but cannot be used: {}",
                    Escaped(&session.cluster),
                    with_hint(&error, error.hint())
                )),
            }
        }
        None
    }

    fn say(&self, text: &str) {
        self.ui.say(&format!("kubectl-gatepass: {text}"));
    }
}

#[cfg(test)]
mod tests;
