//! Gets the credential that kubectl would get for a context, without starting kubectl or another process of this plugin.

use std::ffi::OsString;

use gatepass_api::kubeconfig::{EXTENSION, GATEWAY_VARIABLE};
use serde_json::{Value, json};

use super::{
    emergency_credential_or,
    obtain::{obtain, unexpired_credential},
    recipient::Recipient,
    resolve_recipient_and_settings,
};
use crate::{
    auth::{batch::Batch, context::AuthContext, credential::Credential},
    break_glass::serve::CredentialRequest,
    cli::parse_get_credential,
    clients::{
        exec_credential::{ExecCredential, ExecInfo, ServerKind},
        kubeconfig::extension,
    },
    config::settings::{ConfigFile, Environment, Settings, SettingsError},
    error::Error,
    os::{clock::Clock, paths::Paths, terminal::Ui},
    store::Store,
};

/// The services that all contexts of a command share.
#[derive(Clone, Copy)]
pub struct Services<'a> {
    pub paths: &'a Paths,
    pub store: &'a Store,
    pub clock: &'a dyn Clock,
    pub ui: &'a dyn Ui,
}

/// The `get-credential` command of one context.
pub struct Invocation {
    pub settings: Settings,
    info: ExecInfo,
    recipient: Recipient,
}

impl Invocation {
    /// `exec` is the `exec` section of the kubeconfig's user entry, with arguments from `get-credential` on. `cluster` has the settings of the cluster
    /// entry, with its CA inline. Both are untrusted, and are subject to the same restrictions as when kubectl runs the plugin.
    pub fn new(exec: &Value, cluster: &Value, env: &Environment, file: ConfigFile) -> Result<Self, Error> {
        let exec_array = |key: &str| exec[key].as_array().into_iter().flatten();
        let args = exec_array("args").filter_map(Value::as_str);
        let command = parse_get_credential(&args.map(OsString::from).collect::<Vec<_>>());
        let command = command.ok_or_else(|| SettingsError::InvalidValue {
            name: "exec.args of the context's user in the kubeconfig".into(),
            problem: "these are not valid arguments for get-credential".into(),
        })?;
        let variables =
            exec_array("env").filter_map(|entry| entry["name"].as_str().zip(entry["value"].as_str()));
        let variables =
            variables.filter(|(name, _)| name.starts_with("GATEPASS_") || *name == GATEWAY_VARIABLE);
        let mut cluster = cluster.clone();
        cluster["config"] = match exec["provideClusterInfo"] == true {
            true => extension(&cluster, EXTENSION).clone(),
            false => Value::Null,
        };
        let request = json!({"apiVersion": "client.authentication.k8s.io/v1", "spec": {"cluster": cluster}});
        let mut info = ExecInfo::parse(Some(&request.to_string()), false)?;
        // Like client-go, the caller sends both a certificate and a token.
        info.is_client_go = true;
        let (recipient, settings) =
            resolve_recipient_and_settings(&command, &env.with(variables), &info, file)?;
        Ok(Self {
            settings,
            info,
            recipient,
        })
    }

    /// Whether the context connects to the API server itself, rather than to a gateway.
    pub fn is_direct(&self) -> bool {
        self.recipient.server == ServerKind::Api
    }

    /// Returns the credential of an open emergency session, which takes precedence over the normal credential. Do not call this from async
    /// code, because it may start its own runtime to probe the gateway.
    pub fn emergency_credential(&self, services: Services<'_>) -> Option<ExecCredential> {
        let server_ca = self.info.server_ca();
        let request = CredentialRequest {
            settings: &self.settings,
            server: self.info.server.as_deref(),
            server_ca: server_ca.as_deref(),
            paths: services.paths,
            store: Ok(services.store),
            clock: services.clock,
            ui: services.ui,
        };
        // The error is a placeholder for "no emergency credential", and becomes `None`.
        emergency_credential_or(&request, self.recipient, || Err(Error::AlreadyReported)).ok()
    }

    pub fn auth_context<'a>(&'a self, services: Services<'a>) -> Result<AuthContext<'a>, SettingsError> {
        Ok(AuthContext {
            settings: &self.settings,
            issuer: self.settings.issuer()?,
            paths: services.paths,
            store: services.store,
            clock: services.clock,
            ui: services.ui,
            cluster_ca: self.info.cluster_ca_digest.as_deref(),
        })
    }

    /// Returns the cached credential or gets a new one. Logs in only if `services.ui` allows it.
    pub async fn credential(&self, services: Services<'_>, batch: &Batch) -> Result<ExecCredential, Error> {
        let ctx = self.auth_context(services)?;
        let credential = match from_cache_or_batch(&ctx, batch).await? {
            Some(credential) => credential,
            None => obtain(&ctx).await?,
        };
        Ok(self.recipient.select(credential)?)
    }

    /// Logs in, unless another process has just done so.
    pub async fn log_in(&self, services: Services<'_>) -> Result<(), Error> {
        obtain(&self.auth_context(services)?).await.map(drop)
    }
}

/// Tries the sources of a credential in the same order as [`obtain`], but renews through the batch. Returns `None` if the caller must fall
/// back to [`obtain`].
async fn from_cache_or_batch(ctx: &AuthContext<'_>, batch: &Batch) -> Result<Option<Credential>, Error> {
    let fresh = ctx.fresh_credential();
    if fresh.is_some() || ctx.settings.workload.is_some() {
        return Ok(fresh);
    }
    let cached = unexpired_credential(ctx).filter(|cached| cached.matches_cluster(ctx.cluster_ca));
    #[cfg(unix)]
    if let Some(forwarded) = crate::commands::ssh::request_credential(ctx, cached.as_ref()).await? {
        return Ok(Some(forwarded));
    }
    (batch.credential(ctx).await).or_else(|error| cached.map(Some).ok_or(error))
}
