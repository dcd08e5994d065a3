//! Decides what a context means: its issuer, profile, mode and route. Every command uses this,
//! whether the context comes from kubectl's request or from the kubeconfig.
//!
//! Both are untrusted, so a [`Target`] only selects an issuer. It never makes one trusted.

use std::iter::once;

use gatepass_api::kubeconfig::GATEWAY_VARIABLE;
use gatepass_client::config::ca_bundle::{same_cas, share_a_ca};
use gatepass_client::config::settings::{
    ConfigFile, Environment, IssuerUrl, Settings, SettingsError, TargetOptions,
    certificates_without,
};
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::exec_credential::{ExecCluster, ExecInfo, ServerKind};
use gatepass_client::http::Route;
use gatepass_client::os::paths::Paths;
use gatepass_client::text::server::{same_url, server_url};
use serde_json::Value;
use url::{Host, Url};

use super::kubeconfig::Context;
use crate::cli::{CredentialForm, GetCredentialArgs};
use crate::system::System;

pub struct Target {
    pub settings: Settings,
    pub info: ExecInfo,
    pub server: ServerKind,
    /// The proxy or tunnel to the issuer. In direct mode there is none, because a context's route
    /// leads only to its own server.
    pub route: Option<Route>,
    /// Whether the user entry has `--gateway`, or the equivalent environment variable.
    pub declares_gateway: bool,
    /// The value of `--credential`.
    pub requested: Option<CredentialForm>,
}

/// What the meaning of a context depends on, apart from the kubeconfig.
#[derive(Clone, Copy)]
pub struct Resolver<'a> {
    pub env: &'a Environment,
    pub file: &'a ConfigFile,
    pub paths: &'a Paths,
}

impl<'a> Resolver<'a> {
    pub fn new(system: &'a System<'_>, file: &'a ConfigFile) -> Self {
        Self {
            env: system.env,
            file,
            paths: &system.paths,
        }
    }

    /// Resolves the request that kubectl would send in this context. No program is run.
    pub fn resolve_context(self, context: &Context) -> Result<Target, SettingsError> {
        let (command, env) = self.plugin_inputs(context)?;
        let info = ExecInfo::for_cluster(context.exec_cluster()?);
        Resolver { env: &env, ..self }.resolve(&command, info)
    }

    /// Like [`Self::resolve_context`], but leaves out a CA file that cannot be read. This is for
    /// commands that connect only to the issuer, which they verify with its pinned CA.
    pub fn resolve_issuer(self, context: &Context) -> Result<Target, SettingsError> {
        if let Ok(target) = self.resolve_context(context) {
            return Ok(target);
        }

        let (mut command, env) = self.plugin_inputs(context)?;
        let mut cluster = context
            .exec_cluster()
            .unwrap_or_else(|_| context.exec_cluster_without_ca_file());

        command.target.issuer_ca = None;
        let env = &env.with(once(("GATEPASS_ISSUER_CA", "")));
        if let Some(Value::Object(extension)) = &mut cluster.config {
            extension.remove("certificateAuthority");
        }
        Resolver { env, ..self }.resolve(&command, ExecInfo::for_cluster(cluster))
    }

    fn plugin_inputs(
        self,
        context: &Context,
    ) -> Result<(GetCredentialArgs, Environment), SettingsError> {
        let exec = &context.user.exec;
        let command = exec
            .plugin_command()
            .ok_or_else(|| SettingsError::InvalidValue {
                name: "exec.args of the context's user in the kubeconfig".into(),
                problem: "these are not valid arguments for get-credential".into(),
            })?;

        // Unlike `get-credential`, this can tell the user's own variables from the kubeconfig's.
        let env = self.env.without_forbidden().with(exec.plugin_variables());
        Ok((command, env))
    }

    /// Takes a server with the issuer's `tls-server-name` for a tunnel even without `--gateway`,
    /// which older entries lack. This is for commands that find out by connecting.
    pub fn assume_tunnel(self, target: &mut Target) {
        let cluster = &target.info.cluster;
        if cluster.tls_server_name.is_some()
            && let Some(issuer) = &target.settings.issuer
        {
            (_, target.route) = self.classify(cluster, issuer, &target.settings, true);
        }
    }

    pub fn resolve(
        self,
        command: &GetCredentialArgs,
        info: ExecInfo,
    ) -> Result<Target, SettingsError> {
        let cluster = &info.cluster;
        let options = command.target.options();
        let settings = Settings::for_kubectl(
            &options,
            self.env,
            cluster.config.as_ref(),
            self.file.clone(),
        )?;

        let declares_gateway = declares_gateway(command, self.env);
        let (server, route) = match (&cluster.server, &settings.issuer) {
            (Some(_), Some(issuer)) => self.classify(cluster, issuer, &settings, declares_gateway),
            // Rely on `--gateway` only if the client does not report its server, because
            // `kubectl --cluster` can combine a user entry with any server.
            (None, _) if declares_gateway => (ServerKind::Gateway, None),
            _ => (ServerKind::Unknown, None),
        };

        Ok(Target {
            settings,
            info,
            server,
            route,
            declares_gateway,
            requested: command.credential,
        })
    }

    /// Returns the kind of the cluster's server, and the route if that leads to the issuer.
    fn classify(
        self,
        cluster: &ExecCluster,
        issuer: &IssuerUrl,
        settings: &Settings,
        declares_gateway: bool,
    ) -> (ServerKind, Option<Route>) {
        let Some(route) = cluster.route() else {
            return (ServerKind::Api, None);
        };
        if same_url(route.server.as_str(), issuer.as_str()) {
            return (ServerKind::Gateway, route.proxy.is_some().then_some(route));
        }

        let urls = cluster.verified_url().zip(server_url(issuer.as_str()));
        let has_issuer_host = urls.is_some_and(|(own, issuer)| own.host() == issuer.host());
        let is_named_tunnel = has_issuer_host && cluster.tls_server_name.is_some();
        let may_be_tunnel =
            is_named_tunnel || declares_gateway && (has_issuer_host || is_loopback(&route.server));

        // An API server may have the same host name as the issuer, but has its own CA.
        let issuer_ca = match &settings.issuer_ca {
            None if may_be_tunnel => self.pinned_ca(issuer),
            configured => configured.clone(),
        };
        let [server_ca, issuer_ca] = [cluster.ca(), issuer_ca]
            .map(|ca| certificates_without(&ca?, settings.proxy_ca.as_deref()));
        if !same_cas(server_ca.as_deref(), issuer_ca.as_deref()) {
            // A tunnel's entry may list further CAs, the root of a publicly trusted issuer, or
            // none, as with `insecure-skip-tls-verify`.
            let may_trust_issuer = issuer_ca
                .zip(server_ca)
                .is_none_or(|(issuer_ca, server_ca)| share_a_ca(&issuer_ca, &server_ca));
            let is_tunnel = is_named_tunnel && declares_gateway && may_trust_issuer;
            return (ServerKind::Api, is_tunnel.then_some(route));
        }

        if is_named_tunnel {
            return (ServerKind::Gateway, Some(route));
        }

        // A guess is good enough for a route, because the issuer is still verified, but not for
        // giving the server a bearer token.
        (ServerKind::Unknown, may_be_tunnel.then_some(route))
    }

    fn pinned_ca(self, issuer: &IssuerUrl) -> Option<String> {
        let pins = TrustedIssuersFile::new(self.paths.state_dir()).find(issuer);
        pins.ok()??.certificate_authority
    }
}

pub fn declares_gateway(command: &GetCredentialArgs, env: &Environment) -> bool {
    command.gateway || env.var(GATEWAY_VARIABLE) == Some("true")
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    }
}

impl Target {
    pub fn issuer(&self) -> Option<&str> {
        self.settings.issuer.as_ref().map(IssuerUrl::as_str)
    }

    pub fn has_issuer(&self, url: &str) -> bool {
        self.issuer().is_some_and(|issuer| same_url(issuer, url))
    }

    pub fn uses_gateway(&self) -> bool {
        self.server == ServerKind::Gateway || self.route.is_some()
    }

    /// The issuer and profile, for a command that the user runs. The kubeconfig's CA is left out,
    /// because such a command may pin the CA in its options.
    pub fn options(&self) -> TargetOptions {
        TargetOptions {
            issuer: self.issuer().map(str::to_owned),
            issuer_ca: None,
            profile: Some(self.settings.profile.clone()),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
