//! `setup`: trusts an issuer and writes the kubeconfig entries through which kubectl uses it. Users run it once per cluster, or once
//! per [`fleet`].

mod ca;
mod entries;
mod error;
mod exec_command;
pub mod fleet;
pub mod kubeconfig;
mod profile;
mod proxy;
mod yaml_file;

use std::{io::Write, iter::once};

use gatepass_api::{
    ClusterInfo,
    gateway::{BearerTokens, Discovery},
};
use serde_json::Value;

use crate::{
    auth::{context::AuthContext, login},
    cli::{LoginArgs, SetupArgs},
    clients::issuer::IssuerError,
    config::{settings::Environment, trusted_issuers},
    error::Error,
    text::escape::{self, Escaped},
};
use entries::{Names, context_entry, entries, server_settings};
use kubeconfig::{Kubeconfig, kuberc_with_plugin, merge};

pub use error::SetupError;

/// Shows the issuer, cluster and identity provider that will be trusted, and the files that will change. After one confirmation prompt,
/// writes the files. Running it again repairs kubeconfig entries that were modified.
pub async fn setup(
    command: &SetupArgs,
    ctx: &AuthContext<'_>,
    env: &Environment,
    out: &mut impl Write,
) -> Result<(), Error> {
    let old_pins = ctx.trusted_issuers().find(ctx.issuer)?;
    let pinned_ca = old_pins
        .as_ref()
        .and_then(|old_pins| old_pins.certificate_authority.clone());
    let issuer_ca = match &command.ca_hash {
        Some(hash) => {
            let ca = ca::fetch_by_hash(ctx.issuer, hash).await?;
            Some(ca.ok_or_else(|| SetupError::CaHashMismatch(ctx.issuer.clone()))?)
        }
        None if command.system_ca => None,
        None => ctx.settings.issuer_ca.clone().or(pinned_ca.clone()),
    };
    let uses_pinned_ca = issuer_ca.is_some() && issuer_ca == pinned_ca;
    let login_args = LoginArgs {
        idp: command.idp.clone(),
        ..LoginArgs::default()
    };
    let proposed_pins = proxy::propose_pins(ctx, issuer_ca, &login_args, old_pins.as_ref()).await;
    let (trusted, discovery) = proposed_pins.map_err(|error| match error {
        Error::Issuer(IssuerError::Unreachable(url, source)) if source.is_unknown_ca() => {
            match uses_pinned_ca {
                true => SetupError::CaChanged(url).into(),
                false => SetupError::UnknownCa(url).into(),
            }
        }
        error => error,
    })?;

    let info = &discovery.cluster;
    let mut kubeconfig = Kubeconfig::read(command.kubeconfig.as_deref(), env)?;
    let mut server = api_server(command, ctx, info, &kubeconfig)?;
    proxy::add_proxy_ca(ctx, &mut server).await;
    let name = kubeconfig.available_name(&info.name, &trusted.url);
    let names = Names {
        context: name.clone(),
        cluster: name.clone(),
        user: kubeconfig.available_user_name(&name, &trusted.url),
    };
    let program = exec_command::command(env).await;
    let profile = kubeconfig.user(&names.user).and_then(profile::argument);
    let mut entries = entries(&names, &server, &trusted, &discovery, &program, profile);
    // Also switch the cluster's other contexts from the legacy shared user entry to the new one.
    let other_contexts = kubeconfig
        .contexts_with_legacy_user(&name)
        .filter(|other| *other != name);
    let contexts = once(name.as_str()).chain(other_contexts);
    entries["contexts"] = contexts.map(|name| context_entry(name, &names)).collect();
    let will_be_current =
        command.switch || kubeconfig.current_context().is_none_or(|current| current == name);
    if will_be_current {
        entries["current-context"] = name.as_str().into();
    }
    if let Some(kubelogin_context) = &command.from_kubelogin {
        entries["contexts"][0]["context"]["namespace"] =
            kubeconfig.context(kubelogin_context)?["namespace"].clone();
    }
    kubeconfig.merge(&entries);
    profile::copy_to_arguments(&mut kubeconfig, &[trusted.url.as_str()].into());
    let kuberc = kuberc_with_plugin(env, &program)?;
    let files = kubeconfig.files.iter().chain([&kuberc]);
    let changed_files: Vec<_> = files.filter(|file| file.is_changed()).collect();

    login::show_pins(ctx, "the issuer", &trusted);
    if let Some(old_pins) = &old_pins {
        const CAUTION: &str = "continue only if your platform team announced this change";
        if let Err(change) = trusted_issuers::check_pins(old_pins, ctx.issuer, info) {
            // If `--yes` is given, fail, so that a script cannot silently trust a different cluster in place of the old one.
            if command.yes {
                return Err(change.into());
            }
            ctx.say(&format!("WARNING: {change}; {CAUTION}"));
        }
        if old_pins.certificate_authority != trusted.certificate_authority {
            ctx.say(&format!(
                "WARNING: the issuer's CA differs from the one that you trusted before; {CAUTION}"
            ));
        }
        if old_pins.identity_provider.certificate_authority != trusted.identity_provider.certificate_authority
        {
            ctx.say(&format!(
                "WARNING: the identity provider's CA differs from the one that you trusted before; {CAUTION}"
            ));
        }
    }
    let paths: Vec<_> = changed_files
        .iter()
        .map(|file| escape::path(&file.path))
        .collect();
    ctx.say(&format!(
        "kubeconfig entry\n  context            {name}\n  API server         {}\n  credentials        from {program}\n  \
         files to write     {}",
        Escaped(server["server"].as_str().unwrap_or_default()),
        match paths.is_empty() {
            true => "none (already up to date)".into(),
            false => paths.join(", "),
        }
    ));
    if let Some(notice) = proxy::proxy_ca_notice(ctx.settings) {
        ctx.say(&notice);
    }
    proxy::warn_if_incompatible(ctx, &trusted, discovery.gateway.as_ref()).await;
    if command.dry_run {
        let mut file = Value::Null;
        merge(&mut file, entries);
        let text = escape::yaml(&file).map_err(Error::Output)?;
        return out.write_all(text.as_bytes()).map_err(Error::Output);
    }

    let is_already_trusted = old_pins.as_ref() == Some(&trusted);
    if !(command.yes || is_already_trusted && changed_files.is_empty()) {
        if !ctx.ui.interactive() {
            return Err(SetupError::NoTerminal.into());
        }
        if !ctx.ui.confirm("Trust this issuer and write the entry?") {
            return Err(SetupError::Declined.into());
        }
    }
    let prepared_files = changed_files.iter().map(|file| file.prepare());
    let prepared_files: Vec<_> = prepared_files.collect::<Result<_, _>>()?;
    if !is_already_trusted {
        ctx.trusted_issuers().save(trusted, ctx.issuer, None)?;
    }
    for file in prepared_files {
        file.write()?;
    }
    discard_unusable_credential(ctx, &discovery);
    ctx.say(&match will_be_current {
        true => "done; now run: kubectl get pods".into(),
        false => format!(
            "done; now run: kubectl --context {name} get pods\n  to make it the current context: kubectl config use-context {name}"
        ),
    });
    Ok(())
}

/// Deletes a cached credential that has no bearer token, if the gateway requires one. Behind a proxy that terminates TLS, the gateway would
/// reject that credential until its next renewal.
fn discard_unusable_credential(ctx: &AuthContext<'_>, discovery: &Discovery) {
    let needs_token =
        (discovery.gateway.as_ref()).is_some_and(|gateway| gateway.bearer_tokens == BearerTokens::Always);
    if needs_token
        && ctx
            .credential()
            .is_some_and(|cached| cached.bearer_token.is_none())
    {
        // Ignore a failure, because the credential is renewed within minutes anyway.
        let _ = ctx.store.delete(&ctx.credential_entry());
    }
}

/// The address and CA of the server for the kubeconfig's cluster entry.
fn api_server(
    command: &SetupArgs,
    ctx: &AuthContext<'_>,
    info: &ClusterInfo,
    kubeconfig: &Kubeconfig,
) -> Result<Value, SetupError> {
    let server = info.api_server.as_ref();
    // In gateway mode, do not copy an existing cluster entry, because it points to the API server, which does not accept Gatepass
    // credentials.
    let is_gateway = server.is_some_and(|server| server.url == ctx.issuer.as_str());
    match (&command.from_kubelogin, &command.cluster) {
        (Some(context), _) if !is_gateway => {
            let cluster = kubeconfig.context(context)?["cluster"].as_str();
            kubeconfig.cluster(cluster.unwrap_or_default())
        }
        (None, Some(cluster)) if !is_gateway => kubeconfig.cluster(cluster),
        _ => (server.map(server_settings)).ok_or_else(|| SetupError::NoApiServer(ctx.issuer.clone())),
    }
}

#[cfg(test)]
mod tests;
