//! Serves an open emergency session from `get-credential`.

use gatepass_break_glass::kit::{Kit, Server};
use gatepass_client::config::settings::{IssuerUrl, Settings, SettingsError};
use gatepass_client::error::{CommandError as _, Error, with_hint};
use gatepass_client::exec_credential::{ClientIdentity, ExecCluster, ExecCredential, ServerKind};
use gatepass_client::os::clock::Clock;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::Ui;
use gatepass_client::store::{Store, StoreError};
use gatepass_client::text::escape::Escaped;

use super::error::BreakGlassError;
use super::hints::OPT_IN;
use super::kits::KitStore;
use super::probe::{self, PROBE_TIMEOUT};
use super::session::{EmergencySession, EmergencySessionStore, EmergencySessions};
use super::{kubeconfig_entry, matching, route, suggestion};
use crate::kubernetes::endpoint::Endpoint;

/// The parts of kubectl's credential request that emergency sessions need.
pub struct CredentialRequest<'a> {
    pub settings: &'a Settings,
    pub cluster: &'a ExecCluster,
    pub server_kind: ServerKind,
    pub paths: &'a Paths,
    pub store: Result<&'a Store, &'a StoreError>,
    pub clock: &'a dyn Clock,
    pub ui: &'a dyn Ui,
}

#[must_use]
pub enum Emergency {
    /// The credential of the cluster's emergency session. It takes precedence until the session
    /// expires or is closed, so that an operator does not lose permissions during a repair when the
    /// issuer recovers.
    Open(ExecCredential),
    /// A session is open, but the gateway does not accept its kit. Holds a warning, because the
    /// normal credential has other permissions.
    NotAccepted(String),
    None,
}

pub fn credential(request: &CredentialRequest<'_>) -> Emergency {
    let mut sessions = EmergencySessionStore::new(request.paths).list(request.clock.now());
    request.clean_up(&sessions);
    match request.server_kind {
        ServerKind::Gateway => return request.at_gateway(&sessions.open),
        // An API server rejects a fleet's certificate, but may accept the normal credential or
        // another session's.
        ServerKind::Api => sessions
            .open
            .retain(|session| !session.is_for_fleet() || request.reaches_gateway_of(session)),
        ServerKind::Unknown => {}
    }
    let credential = request.first_usable_credential(request.cluster_sessions(&sessions.open));
    credential.map_or(Emergency::None, Emergency::Open)
}

impl CredentialRequest<'_> {
    /// Adds break-glass to the error's hint if the error may indicate an outage and the cluster's
    /// kit is stored on this machine. A missing issuer becomes "no emergency session is open",
    /// because a kubeconfig that is only for break-glass has no issuer.
    pub fn suggest_break_glass(&self, error: Error) -> Error {
        if matches!(error, Error::Settings(SettingsError::NoIssuer)) {
            return match self
                .stored_kits()
                .iter()
                .find(|kit| self.is_cluster_of(kit))
            {
                Some(kit) => BreakGlassError::NoSessionForCluster(
                    Escaped(&kit.payload().cluster).to_string(),
                )
                .into(),
                None => error,
            };
        }

        suggestion::add_to(error, || {
            let issuer = self.settings.issuer.as_ref()?.as_str();
            let is_cluster =
                |server: &Server| matching::has_server(server, self.settings, self.cluster);
            suggestion::for_cluster(issuer, is_cluster, self.paths, self.clock.now())
        })
    }

    fn stored_kits(&self) -> Vec<Kit> {
        KitStore::new(self.paths).usable().unwrap_or_default()
    }

    fn is_cluster_of(&self, kit: &Kit) -> bool {
        kit.server().is_some_and(|server| {
            matching::has_issuer(server, self.settings)
                || matching::has_server(server, self.settings, self.cluster)
        })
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

        let Some(session) = unusable
            .iter()
            .find(|session| session.is_for_issuer(issuer))
        else {
            return Emergency::None;
        };
        Emergency::NotAccepted(format!(
            "kubectl-gatepass: the emergency session for {} is open but is not being used: the \
             gateway does not accept certificates from its break-glass kit\n  next: {}",
            Escaped(&session.cluster),
            self.refusal_remedy(session)
        ))
    }

    fn refusal_remedy(&self, session: &EmergencySession) -> String {
        if session.is_for_fleet() {
            return OPT_IN.into();
        }

        let kit_arg = KitStore::new(self.paths).argument(session.kit_hash);
        kubeconfig_entry::remedy(&kit_arg)
    }

    /// Whether the gateway would accept the session's certificate. An operator can add a kit to the
    /// gateway or remove it during an emergency, so the result of the probe is not cached.
    fn works_at_gateway(&self, session: &EmergencySession, issuer: &str) -> bool {
        // Skip the probe if the kubeconfig specifies a tunnel or a proxy. This probe connects
        // directly, so it would only time out.
        let gateway_accepts = || {
            let has_custom_route =
                self.cluster.tls_server_name.is_some() || self.cluster.proxy_url.is_some();
            if has_custom_route {
                return None;
            }

            let subject = session.ca_subject()?;
            route::gateway_accepts(issuer, &subject, self.settings, self.paths)
        };
        if session.issuer.is_some() || session.is_for_fleet() {
            // The session names its issuers, and this must be one. Its gateway is assumed to accept
            // the kit unless a probe shows otherwise.
            session.is_for_issuer(issuer) && gateway_accepts() != Some(false)
        } else {
            // The kit names no issuer: its server must be this gateway, or a probe must show that
            // this gateway accepts the kit.
            session.is_for_issuer(issuer) || gateway_accepts() == Some(true)
        }
    }

    /// Whether the server is a gateway that a fleet's session lists. Only a probe can tell a second
    /// load balancer from an API server.
    fn reaches_gateway_of(&self, session: &EmergencySession) -> bool {
        let issuer = self.settings.issuer.as_ref().map(IssuerUrl::as_str);
        if !issuer.is_some_and(|issuer| session.is_for_issuer(issuer)) {
            return false;
        }
        let Some(endpoint) = Endpoint::for_cluster(self.cluster) else {
            return false;
        };

        let response = block_on(probe::probe(&endpoint, PROBE_TIMEOUT));
        matches!(response, Ok(Ok(response)) if response.is_gateway && response.issuer.as_deref() == issuer)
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

    /// The emergency sessions for this cluster. Matches by issuer come before matches by server CA,
    /// because clusters may share a CA.
    fn cluster_sessions<'s>(&self, open: &'s [EmergencySession]) -> Vec<&'s EmergencySession> {
        let issuer = self.settings.issuer.as_ref();
        let matches_issuer = |session: &&EmergencySession| {
            issuer.is_some_and(|issuer| session.is_for_issuer(issuer.as_str()))
        };

        let matches_server = |session: &&EmergencySession| {
            session
                .kit_server()
                .is_some_and(|server| matching::has_server(&server, self.settings, self.cluster))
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
