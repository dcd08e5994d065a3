//! `setup --replace`: switches kubelogin contexts to Gatepass, once the API server has confirmed
//! that the user stays the same.

mod compare;
mod error;
mod kubelogin;
mod report;
mod switch;

use std::io::Write;

use compare::{ClusterMatch, Connection, Identity, compare_clusters};
use error::ReplaceError;
use gatepass_client::auth::context::AuthContext;
use gatepass_client::config::settings::{DEFAULT_PROFILE, Environment};
use gatepass_client::error::Error;
use gatepass_client::text::document::expand_tilde;
use gatepass_client::text::escape::Escaped;
use gatepass_terminal::Screen;
use switch::{OldContexts, Switch};

use super::commit::commit;
use super::kubeconfig::Kubeconfig;
use super::proposal::Proposal;
use super::yaml_file::{YamlFile, prepare_all};
use super::{SetupError, confirm, kuberc, proxy};
use crate::cli::SetupArgs;
use crate::kubernetes::kubeconfig::Config;
use crate::kubernetes::target::Resolver;

/// Switches `context`, and the other contexts with the same cluster and user entries.
pub(super) async fn replace(
    command: &SetupArgs,
    context: &str,
    ctx: &AuthContext<'_>,
    env: &Environment,
    out: &mut impl Write,
) -> Result<(), Error> {
    let read_kubeconfig = || Kubeconfig::read(command.kubeconfig.as_deref(), env);
    let mut kubeconfig = read_kubeconfig()?;
    let old = OldContexts::find(&kubeconfig, context)?;
    if !kubelogin::is_run_by(&old.user) && uses_issuer(command, context, ctx, env)? {
        ctx.say(&format!(
            "the context {} already uses Gatepass with this issuer; nothing was changed\
             \n  to update the trust and the entry, as after a change of the issuer's CA or \
             identity provider, repeat the command without --replace",
            Escaped(context)
        ));
        return Ok(());
    }
    kubelogin::require_replaceable(context, &old.user)?;
    old.require_unambiguous(&kubeconfig)?;
    if env.var("GATEPASS_PROFILE").unwrap_or(DEFAULT_PROFILE) != DEFAULT_PROFILE {
        return Err(ReplaceError::OtherProfile.into());
    }

    let proposal = Proposal::fetch(command, ctx).await?;
    let edit = proposal.edit(command, ctx, env, &kubeconfig).await?;
    let switch = Switch::new(old, &edit, kubeconfig.excluded_files(env));

    let path = command.kubeconfig.as_deref().map(expand_tilde);
    let path = path.as_deref().map(|path| path.to_string_lossy());
    let commands = report::Commands {
        issuer: ctx.issuer.as_str(),
        kubeconfig: path.as_deref(),
    };
    let added_names = edit.names(&kubeconfig)?;
    let manual_steps = commands.manual_steps(context, &switch, &added_names, &kubeconfig);

    switch.apply_to(&mut kubeconfig);
    let files = kubeconfig.into_changed_files();

    proposal.show(command, ctx)?;
    let kuberc = kuberc::propose_entry(env, &edit.program, ctx.ui)?;
    proxy::show_proxy_ca(ctx.settings, ctx.ui);
    proposal.warn_about_environment(ctx, env).await;
    let plan = |screen: Option<Screen>| {
        let files = files.iter().chain(&kuberc);
        report::plan(&switch, files, screen.unwrap_or_default())
    };
    if command.dry_run {
        return writeln!(out, "{}", plan(Screen::stdout())).map_err(Error::Output);
    }
    ctx.say(&plan(Screen::stderr()));
    if !command.yes {
        confirm(
            ctx.ui,
            "Trust this issuer, log in and switch these contexts?",
        )?;
    }

    // kubectl runs the plugin for the comparison, so the allowlist cannot wait for the result.
    let kuberc = kuberc.as_ref().map(YamlFile::prepare).transpose()?;
    proposal.trust(ctx)?;
    if let Some(kuberc) = kuberc {
        kuberc.write()?;
    }

    let old_connection = Connection::to_context(context, path.as_deref());
    verify(command, ctx, &switch, &old_connection, manual_steps).await?;

    // The logins may have taken minutes, so start from the files as they are now.
    let mut switched = None;
    let mut edit_again = || {
        let mut kubeconfig = read_kubeconfig()?;
        let old = OldContexts::find(&kubeconfig, context)?;
        if !old.is_same_as(&switch.old) || old.require_unambiguous(&kubeconfig).is_err() {
            return Err(SetupError::ConcurrentChange);
        }
        switch.apply_to(&mut kubeconfig);
        switched = Some(commands.after_switch(&switch, &kubeconfig));
        Ok(kubeconfig.into_changed_files())
    };
    let files = edit_again().and_then(|files| prepare_all(&files));
    commit(
        files.map_err(SetupError::after_trusting)?,
        ctx.ui,
        edit_again,
    )
    .await?;

    ctx.say(&switched.unwrap_or_default());
    Ok(())
}

fn uses_issuer(
    command: &SetupArgs,
    context: &str,
    ctx: &AuthContext<'_>,
    env: &Environment,
) -> Result<bool, Error> {
    let config = Config::read(command.kubeconfig.as_deref(), env)?;
    let context = config.context(Some(context))?;
    let resolver = Resolver {
        env,
        file: &ctx.settings.file,
        paths: ctx.paths,
    };
    let target = resolver.resolve_issuer(context);
    Ok(context.uses_plugin() && target.is_ok_and(|target| target.has_issuer(ctx.issuer.as_str())))
}

/// Succeeds if both logins give the same identity at the same cluster, or if the old login no
/// longer works and the user accepts the new identity.
async fn verify(
    command: &SetupArgs,
    ctx: &AuthContext<'_>,
    switch: &Switch,
    old: &Connection,
    manual_steps: String,
) -> Result<(), ReplaceError> {
    // A cached certificate may be from before the platform team corrected the claim mappings.
    let _ = ctx.store.delete(&ctx.credential_entry());

    ctx.say("asking the API server who you are with Gatepass");
    let new = Connection::to_entries(&switch.cluster, &switch.user)?;
    let new_identity = new.identity().await?;

    ctx.say("asking the API server who you are with kubelogin");
    let old_identity = match old.identity().await {
        Ok(identity) => identity,
        Err(error) => {
            let Some(reason) = error.why_old_login_is_retired() else {
                return Err(error.with_manual_steps(manual_steps));
            };
            return accept_without_comparison(command, ctx, reason, &new_identity);
        }
    };

    let difference = old_identity.difference_to(&new_identity);
    ctx.say(&report::identities(
        &old_identity,
        &new_identity,
        &difference,
    ));

    let namespace = switch.old.namespace.as_str();
    match compare_clusters(old, &new, namespace).await? {
        ClusterMatch::Different(responses) => {
            ctx.say(&report::uids(&responses));
            Err(ReplaceError::OtherCluster)
        }
        _ if !difference.is_empty() => Err(ReplaceError::OtherIdentity {
            issuer: ctx.issuer.clone(),
            manual_steps,
        }),
        ClusterMatch::OtherAccess(responses) => {
            ctx.say(&report::uids(&responses));
            Err(ReplaceError::OtherAccess { manual_steps })
        }
        ClusterMatch::Same(namespace) => {
            ctx.say(&format!(
                "both reach the same cluster: the namespace {} has the same UID",
                Escaped(namespace)
            ));
            Ok(())
        }
        ClusterMatch::Unknown => {
            ctx.say(&format!(
                "WARNING: setup could not check that both reach the same cluster, because you \
                 cannot read the UID of kube-system or of the context's namespace, {}",
                Escaped(namespace)
            ));
            Ok(())
        }
    }
}

fn accept_without_comparison(
    command: &SetupArgs,
    ctx: &AuthContext<'_>,
    reason: &str,
    identity: &Identity,
) -> Result<(), ReplaceError> {
    ctx.say(&format!(
        "WARNING: {reason}, so setup could not check that you keep your username and groups, or \
         that this is the same cluster"
    ));
    ctx.say(&report::identity("with Gatepass", identity));

    let is_accepted = command.yes || ctx.ui.confirm("Switch the contexts anyway?");
    is_accepted.then_some(()).ok_or(ReplaceError::Declined)
}
