//! The inputs of `get-credential` for one context. They come from kubectl, or from the kubeconfig
//! if a command calls many clusters itself.

use std::ffi::OsString;

use gatepass_api::kubeconfig::{EXTENSION, GATEWAY_VARIABLE};
use gatepass_client::auth::batch::Batch;
use gatepass_client::auth::cache::{self, Cached};
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::credential::Credential;
use gatepass_client::clients::exec_credential::{ExecCredential, ExecInfo, ServerKind};
use gatepass_client::config::settings::{
    ConfigFile, Environment, IssuerUrl, Settings, SettingsError,
};
use gatepass_client::error::Error;
use gatepass_client::http::Route;
use gatepass_client::os::clock::Clock;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::terminal::Ui;
use gatepass_client::store::{Entry, Store, StoreError};
use serde_json::{Value, json};

use super::recipient::Recipient;
use super::refresh;
use crate::break_glass::emergency::{self, CredentialRequest, Emergency};
use crate::cli::{GetCredentialArgs, parse_get_credential};
use crate::clients::kubeconfig::extension;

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
    pub(super) info: ExecInfo,
    recipient: Recipient,
    route: Option<Route>,
    ca_digest: Option<String>,
}

impl Invocation {
    pub(super) fn new(
        command: &GetCredentialArgs,
        env: &Environment,
        info: ExecInfo,
        file: ConfigFile,
    ) -> Result<Self, SettingsError> {
        let settings = Settings::for_kubectl(
            &command.target.options(),
            env,
            info.cluster.config.as_ref(),
            file,
        )?;

        let declares_gateway = command.gateway || env.var(GATEWAY_VARIABLE) == Some("true");
        // Use `--gateway` only if the client does not report its server, because
        // `kubectl --cluster` can combine a user entry with any server.
        let server = match info.cluster.server {
            None if declares_gateway => ServerKind::Gateway,
            _ => info.server_kind(&settings),
        };
        let route = if server == ServerKind::Gateway {
            info.route()
        } else {
            None
        };

        Ok(Self {
            recipient: Recipient {
                server,
                is_client_go: info.is_client_go,
                declares_gateway,
                requested: command.credential,
            },
            route,
            ca_digest: info.ca_digest(),
            settings,
            info,
        })
    }

    /// `exec` is the `exec` section of the kubeconfig's user entry, with arguments from
    /// `get-credential` on. `cluster` has the settings of the cluster entry, with its CA inline.
    /// Both are untrusted, and are subject to the same restrictions as when kubectl runs the
    /// plugin.
    pub fn from_kubeconfig(
        exec: &Value,
        cluster: &Value,
        env: &Environment,
        file: ConfigFile,
    ) -> Result<Self, Error> {
        let exec_array = |key: &str| exec[key].as_array().into_iter().flatten();
        let args = exec_array("args").filter_map(Value::as_str);
        let command = parse_get_credential(&args.map(OsString::from).collect::<Vec<_>>());
        let command = command.ok_or_else(|| SettingsError::InvalidValue {
            name: "exec.args of the context's user in the kubeconfig".into(),
            problem: "these are not valid arguments for get-credential".into(),
        })?;

        let variables = exec_array("env")
            .filter_map(|entry| entry["name"].as_str().zip(entry["value"].as_str()));
        let variables = variables
            .filter(|(name, _)| name.starts_with("GATEPASS_") || *name == GATEWAY_VARIABLE);

        let mut cluster = cluster.clone();
        let provides_info = exec["provideClusterInfo"] == true;
        cluster["config"] = json!(provides_info.then(|| extension(&cluster, EXTENSION)));
        let request =
            json!({"apiVersion": "client.authentication.k8s.io/v1", "spec": {"cluster": cluster}});
        let mut info = ExecInfo::parse(&request.to_string())?;
        // Like client-go, the caller sends both a certificate and a token.
        info.is_client_go = true;

        Ok(Self::new(&command, &env.with(variables), info, file)?)
    }

    /// Whether the context connects to the API server itself, rather than to a gateway.
    pub fn is_direct(&self) -> bool {
        self.recipient.server == ServerKind::Api
    }

    pub(super) fn entry(&self) -> Entry<'_> {
        Entry::Credential {
            issuer: self.settings.issuer.as_ref().map_or("", IssuerUrl::as_str),
            profile: &self.settings.profile,
        }
    }

    pub(super) fn emergency_request<'a>(&'a self, services: Services<'a>) -> CredentialRequest<'a> {
        CredentialRequest {
            settings: &self.settings,
            server: self.info.cluster.server.as_deref(),
            server_ca: self.info.server_ca(),
            server_kind: self.recipient.server,
            tls_server_name: self.info.cluster.tls_server_name.as_deref(),
            proxy_url: self.info.cluster.proxy_url.as_deref(),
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
    pub(super) fn select(&self, credential: Credential) -> Result<ExecCredential, Error> {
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

        if let Some(credential) = refresh::without_session(&ctx, fallback.as_ref()).await? {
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
        refresh::renew_or_log_in(ctx, cache::load(ctx).valid()).await
    }
}
