//! `setup`: trusts an issuer and writes the kubeconfig entries through which kubectl uses it. Users
//! run it once per cluster, or once per [`fleet`].

mod ca;
mod commit;
mod credentials;
mod edit;
mod entries;
mod error;
mod exec_command;
pub mod fleet;
pub mod kubeconfig;
mod kubectl_version;
mod kuberc;
mod lock;
mod profile;
mod proxy;
mod yaml_file;

use std::io::Write;

use commit::commit;
use edit::{Applied, Edit};
use entries::server_settings;
pub use error::SetupError;
use gatepass_api::ClusterInfo;
use gatepass_api::gateway::Discovery;
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::login::{self, LoginOptions};
use gatepass_client::config::ca_bundle::same_cas;
use gatepass_client::config::settings::Environment;
use gatepass_client::config::trusted_issuers::{self, TrustedIssuer};
use gatepass_client::error::Error;
use gatepass_client::os::terminal::Ui;
use gatepass_client::text::escape::{self, Escaped};
use kubeconfig::{Kubeconfig, merge};
use serde_json::Value;
use yaml_file::{YamlFile, prepare_all};

use crate::cli::SetupArgs;

/// Shows the issuer, cluster and identity provider that will be trusted, and the files that will
/// change. After one confirmation prompt, writes the files. Running it again repairs kubeconfig
/// entries that were modified.
pub async fn setup(
    command: &SetupArgs,
    ctx: &AuthContext<'_>,
    env: &Environment,
    out: &mut impl Write,
) -> Result<(), Error> {
    let old_pins = ctx.trusted_issuers().find(ctx.issuer)?;
    let (pins, discovery) = contact_issuer(command, ctx, old_pins.as_ref()).await?;

    let read_kubeconfig = || Kubeconfig::read(command.kubeconfig.as_deref(), env);
    let mut kubeconfig = read_kubeconfig()?;
    let mut server = api_server(command, ctx, &discovery.cluster, &kubeconfig)?;
    proxy::add_proxy_ca(ctx, &mut server).await;
    let program = exec_command::command(env).await;

    let edit = Edit {
        command,
        pins: &pins,
        discovery: &discovery,
        server: &server,
        program: &program,
    };
    let mut applied = edit.apply_to(&mut kubeconfig)?;
    let mut files = kubeconfig.into_changed_files();

    login::show_pins(ctx, "the issuer", &pins);
    if let Some(old_pins) = &old_pins {
        warn_about_changes(command, ctx, old_pins, &pins, &discovery.cluster)?;
    }
    files.extend(kuberc::propose_entry(env, &program, ctx.ui)?);
    show_entry(ctx, &applied.context, &server, &program, &files);
    show_replaced_settings(ctx, &applied);
    if let Some(warning) = &applied.warning {
        ctx.say(warning);
    }
    kubectl_version::warn_if_too_old(env, ctx.ui).await;
    proxy::warn_if_incompatible(ctx, &pins, discovery.gateway.as_ref()).await;
    if command.dry_run {
        let mut file = Value::Null;
        merge(&mut file, applied.entries);
        let text = escape::yaml(&file).map_err(Error::Output)?;
        return out.write_all(text.as_bytes()).map_err(Error::Output);
    }

    let is_already_trusted = old_pins.as_ref() == Some(&pins);
    if !(command.yes || is_already_trusted && files.is_empty()) {
        confirm(ctx.ui, "Trust this issuer and write the entry?")?;
    }

    let prepared_files = prepare_all(&files)?;
    if !is_already_trusted {
        ctx.trusted_issuers().save(pins.clone(), ctx.issuer, None)?;
    }
    if let Some(old_pins) = &old_pins {
        credentials::discard_if_client_changed(ctx, old_pins, &pins);
    }

    let edit_again = || {
        let mut kubeconfig = read_kubeconfig()?;
        applied = edit.apply_to(&mut kubeconfig)?;

        let mut files = kubeconfig.into_changed_files();
        files.extend(kuberc::propose_entry(env, &program, ctx.ui)?);
        Ok(files)
    };
    commit(prepared_files, ctx.ui, edit_again).await?;
    credentials::discard_if_token_missing(ctx, &discovery);

    show_next_step(ctx, &applied);
    Ok(())
}

fn show_next_step(ctx: &AuthContext<'_>, applied: &Applied) {
    let name = escape::argument(&applied.context, "CONTEXT");
    ctx.say(&match applied.entries.get("current-context") {
        Some(_) => "done; now run: kubectl get pods".into(),
        None => format!(
            "done; now run: kubectl --context {name} get pods\n  to make it the current context: \
             kubectl config use-context {name}"
        ),
    });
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

fn show_entry(
    ctx: &AuthContext<'_>,
    context: &str,
    server: &Value,
    program: &str,
    files: &[YamlFile],
) {
    let paths = files.iter().flat_map(YamlFile::paths_to_write);
    let mut paths: Vec<_> = paths.map(|path| escape::path(&path)).collect();
    if paths.is_empty() {
        paths.push("none (already up to date)".into());
    }
    ctx.say(&format!(
        "kubeconfig entry\
         \n  context            {}\
         \n  API server         {}\
         \n  credentials        from {program}\
         \n  files to write     {}",
        Escaped(context),
        Escaped(server["server"].as_str().unwrap_or_default()),
        paths.join(", ")
    ));
    proxy::show_proxy_ca(ctx.settings, ctx.ui);
}

/// Another value of these settings usually needs the repair, but may be the user's choice.
fn show_replaced_settings(ctx: &AuthContext<'_>, applied: &Applied) {
    for key in ["command", "provideClusterInfo"] {
        let old = &applied.old_user["exec"][key];
        let new = &applied.entries["users"][0]["user"]["exec"][key];
        if !old.is_null() && old != new {
            let old = Escaped(old.to_string());
            ctx.say(&format!("this replaces `{key}: {old}` in the user entry"));
        }
    }
}

fn confirm(ui: &dyn Ui, question: &str) -> Result<(), SetupError> {
    if !ui.interactive() {
        return Err(SetupError::NoTerminal);
    }
    ui.confirm(question)
        .then_some(())
        .ok_or(SetupError::Declined)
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

#[cfg(test)]
mod tests;
