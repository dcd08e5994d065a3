//! What an issuer asks the user to trust.

use gatepass_api::ClusterInfo;
use gatepass_api::gateway::Discovery;
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::login::{self, LoginOptions};
use gatepass_client::config::ca_bundle::same_cas;
use gatepass_client::config::settings::Environment;
use gatepass_client::config::trusted_issuers::{self, TrustedIssuer};
use gatepass_client::error::Error;
use gatepass_client::text::escape::Escaped;
use serde_json::Value;

use super::edit::Edit;
use super::entries::server_settings;
use super::kubeconfig::Kubeconfig;
use super::{SetupError, ca, credentials, exec_command, kubectl_version, proxy};
use crate::cli::SetupArgs;

pub(super) struct Proposal {
    old_pins: Option<TrustedIssuer>,
    pins: TrustedIssuer,
    pub(super) discovery: Discovery,
}

impl Proposal {
    pub(super) async fn fetch(command: &SetupArgs, ctx: &AuthContext<'_>) -> Result<Self, Error> {
        let old_pins = ctx.trusted_issuers().find(ctx.issuer)?;
        let (pins, discovery) = contact_issuer(command, ctx, old_pins.as_ref()).await?;
        Ok(Self {
            old_pins,
            pins,
            discovery,
        })
    }

    /// Chooses the server and the program for the kubeconfig's entries.
    pub(super) async fn edit<'a>(
        &'a self,
        command: &'a SetupArgs,
        ctx: &AuthContext<'_>,
        env: &Environment,
        kubeconfig: &Kubeconfig,
    ) -> Result<Edit<'a>, SetupError> {
        let mut server = api_server(command, ctx, &self.discovery.cluster, kubeconfig)?;
        proxy::add_proxy_ca(ctx, &mut server).await;

        Ok(Edit {
            command,
            pins: &self.pins,
            discovery: &self.discovery,
            server,
            program: exec_command::command(env).await,
        })
    }

    /// Fails if a pin has changed in a way that `--yes` does not accept.
    pub(super) fn show(&self, command: &SetupArgs, ctx: &AuthContext<'_>) -> Result<(), Error> {
        login::show_pins(ctx, "the issuer", &self.pins);
        if let Some(old_pins) = &self.old_pins {
            warn_about_changes(command, ctx, old_pins, &self.pins, &self.discovery.cluster)?;
        }
        Ok(())
    }

    /// Warns of a kubectl or a proxy with which the entries would not work.
    pub(super) async fn warn_about_environment(&self, ctx: &AuthContext<'_>, env: &Environment) {
        kubectl_version::warn_if_too_old(env, ctx.ui).await;
        proxy::warn_if_incompatible(ctx, &self.pins, self.discovery.gateway.as_ref()).await;
    }

    pub(super) fn is_already_trusted(&self) -> bool {
        self.old_pins.as_ref() == Some(&self.pins)
    }

    pub(super) fn trust(&self, ctx: &AuthContext<'_>) -> Result<(), Error> {
        if !self.is_already_trusted() {
            let pins = self.pins.clone();
            ctx.trusted_issuers().save(pins, ctx.issuer, None)?;
        }
        if let Some(old_pins) = &self.old_pins {
            credentials::discard_if_client_changed(ctx, old_pins, &self.pins);
        }
        Ok(())
    }
}

/// Fetches the proposed pins, without sending a token.
async fn contact_issuer(
    command: &SetupArgs,
    ctx: &AuthContext<'_>,
    old_pins: Option<&TrustedIssuer>,
) -> Result<(TrustedIssuer, Discovery), Error> {
    let pinned_ca = old_pins.and_then(|pins| pins.certificate_authority.clone());
    let ca = match &command.ca_hash {
        Some(hash) => {
            let ca = ca::fetch_by_hash(ctx.issuer, hash).await?;
            Some(ca.ok_or_else(|| SetupError::CaHashMismatch(ctx.issuer.clone()))?)
        }
        None if command.system_ca => None,
        None => ctx.settings.issuer_ca.clone().or(pinned_ca.clone()),
    };
    ca::check_configured(ctx.issuer, ctx.settings.issuer_ca.as_deref(), ca.as_deref())?;

    let unknown_ca = if ca.is_some() && same_cas(ca.as_deref(), pinned_ca.as_deref()) {
        SetupError::CaChanged(ctx.issuer.clone())
    } else {
        SetupError::UnknownCa(ctx.issuer.clone())
    };
    let args = LoginOptions {
        idp: command.idp.clone(),
        // Another client needs a new login, which a script cannot complete.
        keeps_client: command.yes,
        ..LoginOptions::default()
    };
    proxy::propose_pins(ctx, ca, &args, old_pins, unknown_ca.into()).await
}

fn warn_about_changes(
    command: &SetupArgs,
    ctx: &AuthContext<'_>,
    old: &TrustedIssuer,
    new: &TrustedIssuer,
    info: &ClusterInfo,
) -> Result<(), Error> {
    const CAUTION: &str = "continue only if your platform team announced this change";
    let warn = |change: &str| ctx.say(&format!("WARNING: {change}; {CAUTION}"));
    let (old_idp, new_idp) = (&old.identity_provider, &new.identity_provider);
    let replaces_client =
        old_idp.issuer == new_idp.issuer && old_idp.client_id != new_idp.client_id;

    match trusted_issuers::check_pins(old, ctx.issuer, info) {
        // A script must not silently trust a different cluster in place of the old one.
        Err(change) if command.yes => return Err(SetupError::PinChanged(change).into()),
        Err(change) => warn(&change.to_string()),
        Ok(_) if replaces_client => warn(&format!(
            "the client ID changes from {} to {}, so you may have to log in again",
            Escaped(&old_idp.client_id),
            Escaped(&new_idp.client_id)
        )),
        Ok(_) => {}
    }
    if old.certificate_authority != new.certificate_authority {
        match (&old.certificate_authority, &new.certificate_authority) {
            (Some(old), Some(new)) if ca::have_same_keys(old, new) => {
                ctx.say("the issuer's CA has a new certificate for the key that you already trust");
            }
            _ => warn("the issuer's CA differs from the one that you trusted before"),
        }
    }
    if old_idp.certificate_authority != new_idp.certificate_authority {
        warn("the identity provider's CA differs from the one that you trusted before");
    }
    Ok(())
}

/// The address and CA of the server for the kubeconfig's cluster entry.
fn api_server(
    command: &SetupArgs,
    ctx: &AuthContext<'_>,
    info: &ClusterInfo,
    kubeconfig: &Kubeconfig,
) -> Result<Value, SetupError> {
    let server = info.api_server.as_ref();
    // In gateway mode, do not copy an existing cluster entry, because it points to the API server,
    // which does not accept Gatepass credentials.
    let is_gateway = server.is_some_and(|server| server.url == ctx.issuer.as_str());
    match (&command.from_kubelogin, &command.cluster) {
        (Some(context), _) if !is_gateway => {
            let cluster = kubeconfig.context(context)?["cluster"].as_str();
            kubeconfig.cluster(cluster.unwrap_or_default())
        }
        (None, Some(cluster)) if !is_gateway => kubeconfig.cluster(cluster),
        _ => {
            (server.map(server_settings)).ok_or_else(|| SetupError::NoApiServer(ctx.issuer.clone()))
        }
    }
}
