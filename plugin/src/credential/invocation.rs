//! The inputs of `get-credential` for one context. They come from kubectl, or from the kubeconfig
//! if a command calls many clusters itself.

use gatepass_client::auth::batch::Batch;
use gatepass_client::auth::cache::{self, Cached};
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::credential::Credential;
use gatepass_client::config::settings::{IssuerUrl, Settings};
use gatepass_client::error::Error;
use gatepass_client::exec_credential::{ExecCredential, ExecInfo, ServerKind};
use gatepass_client::http::Route;
use gatepass_client::os::clock::Clock;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::terminal::Ui;
use gatepass_client::store::{Entry, Store, StoreError};

use super::obtain;
use super::recipient::Recipient;
use crate::break_glass::emergency::{self, CredentialRequest, Emergency};
use crate::kubernetes::target::Target;

/// The services that all contexts of a command share.
#[derive(Clone, Copy)]
pub struct Services<'a> {
    pub paths: &'a Paths,
    /// An emergency session may work without a store.
    pub store: Result<&'a Store, &'a StoreError>,
    pub clock: &'a dyn Clock,
    pub ui: &'a dyn Ui,
}

pub struct Invocation {
    pub settings: Settings,
    pub info: ExecInfo,
    recipient: Recipient,
    route: Option<Route>,
    ca_digest: Option<String>,
}

impl From<Target> for Invocation {
    fn from(target: Target) -> Self {
        Self {
            recipient: Recipient {
                server: target.server,
                is_client_go: target.info.is_client_go,
                declares_gateway: target.declares_gateway,
                requested: target.requested,
            },
            route: target.route,
            ca_digest: target.info.cluster.ca_digest(),
            settings: target.settings,
            info: target.info,
        }
    }
}

impl Invocation {
    /// Whether the context connects to the API server itself, rather than to a gateway.
    pub fn is_direct(&self) -> bool {
        self.recipient.server == ServerKind::Api
    }

    pub fn entry(&self) -> Entry<'_> {
        Entry::Credential {
            issuer: self.settings.issuer.as_ref().map_or("", IssuerUrl::as_str),
            profile: &self.settings.profile,
        }
    }

    pub fn emergency_request<'a>(&'a self, services: Services<'a>) -> CredentialRequest<'a> {
        CredentialRequest {
            settings: &self.settings,
            cluster: &self.info.cluster,
            server_kind: self.recipient.server,
            paths: services.paths,
            store: services.store,
            clock: services.clock,
            ui: services.ui,
        }
    }

    pub fn auth_context<'a>(&'a self, services: Services<'a>) -> Result<AuthContext<'a>, Error> {
        let Services {
            paths, clock, ui, ..
        } = services;
        let issuer = self.settings.issuer()?;
        let store = services.store.map_err(Clone::clone)?;
        Ok(AuthContext {
            cluster_ca: self.ca_digest.as_deref(),
            route: self.route.as_ref(),
            purpose: self.recipient.purpose(),
            ..AuthContext::new(issuer, &self.settings, paths, store, clock, ui)
        })
    }

    /// The parts of the credential that the client needs.
    pub fn select(&self, credential: Credential) -> Result<ExecCredential, Error> {
        Ok(self.recipient.select(credential)?)
    }

    /// Do not call this from async code, because it may start its own runtime to probe the gateway.
    pub fn emergency_credential(&self, services: Services<'_>) -> Option<ExecCredential> {
        match emergency::credential(&self.emergency_request(services)) {
            Emergency::Open(credential) => Some(credential),
            Emergency::NotAccepted(_) | Emergency::None => None,
        }
    }

    /// Returns the cached credential, or gets a new one through the batch if possible. Logs in only
    /// if `services.ui` allows it.
    pub async fn credential(
        &self,
        services: Services<'_>,
        batch: &Batch,
    ) -> Result<ExecCredential, Error> {
        let ctx = self.auth_context(services)?;
        let fallback = match cache::load(&ctx) {
            Cached::Fresh(credential) => return self.select(credential),
            cached => cached.valid(),
        };

        if let Some(credential) = obtain::without_session(&ctx, fallback.as_ref()).await? {
            return self.select(credential);
        }

        match batch.credential(&ctx).await {
            Ok(Some(credential)) => self.select(credential),
            Ok(None) => self.select(self.refresh_or_log_in(services).await?),
            Err(error) => self.select(fallback.ok_or(error)?),
        }
    }

    /// Gets a credential from the stored session, or else by a login.
    pub async fn refresh_or_log_in(&self, services: Services<'_>) -> Result<Credential, Error> {
        let ctx = &self.auth_context(services)?;
        obtain::renew_or_log_in(ctx, cache::load(ctx).valid()).await
    }
}
