//! `login`: trusts an issuer and starts a new session.

use gatepass_client::auth::context::{AuthContext, stored_session};
use gatepass_client::auth::credential::Credential;
use gatepass_client::auth::login::{self, LoginOptions, lock_login, log_in, stored_fingerprint};
use gatepass_client::auth::renewal::renew;
use gatepass_client::config::settings::{ConfigFile, Settings, SettingsError, TargetOptions};
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::error::Error;
use gatepass_client::http::Route;
use gatepass_client::issuer::Fallback;
use gatepass_client::os::clock::Clock;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::runtime::block_on;
use gatepass_client::session::{CannotRefresh, Session};
use gatepass_client::store;
use time::Duration;

use crate::cli::LoginArgs;
use crate::error::UsageError;
use crate::kubernetes::context::Contexts;
use crate::kubernetes::locations::has_inherited_pipe;
use crate::kubernetes::target::Target;
use crate::output::in_words;
use crate::system::System;

/// Trusts the issuer if it is new, and starts a new session even if one exists.
pub fn login(
    args: &LoginOptions,
    route: Option<&Route>,
    fallback: Fallback,
    settings: &Settings,
    system: &System<'_>,
) -> Result<(), Error> {
    let store = settings.store(&system.paths)?;
    let ctx = AuthContext {
        route,
        fallback,
        ..system.auth_context(settings.issuer()?, settings, &store)
    };

    let session = block_on(start_session(ctx, args))??;
    ctx.say(&describe_session(&session, settings, system.clock));
    Ok(())
}

/// What the user is told about a new session.
struct NewSession {
    credential: Credential,
    can_renew: bool,
    /// How much longer the issuer accepts the login's ID token.
    id_token_remaining: Duration,
    /// The name of the keyring backend that holds the session.
    backend: Option<&'static str>,
}

async fn start_session(ctx: AuthContext<'_>, args: &LoginOptions) -> Result<NewSession, Error> {
    let ctx = ctx.with_pins(login::trust_for_login(&ctx, args).await?);

    let load_session = || stored_session(ctx.store, &ctx.session_entry(), ctx.clock.now());
    let old_session = load_session().map(|(session, _)| session);
    let login_lock = lock_login(&ctx, Some(args)).await?;

    // If another command logged in while this one waited for the lock, reuse that session
    // instead of prompting again.
    let has_concurrent_login = old_session.as_ref().is_ok_and(|old_session| {
        old_session.as_ref().map(Session::fingerprint) != stored_fingerprint(&ctx)
    });
    let credential = if has_concurrent_login
        && args.idp_ca.is_none()
        && let Ok(credential) = renew(&ctx, None).await
    {
        credential
    } else {
        if let Err(error) = &old_session {
            ctx.warn_session_unreadable(error);
        }
        let logged_in = log_in(&ctx, login_lock, args, login::Trigger::LoginCommand).await?;
        logged_in.exchange_and_store().await?
    };

    // If the identity provider returned no ID token when the old session was refreshed, expect
    // the same for the new session.
    let omits_id_token = match &old_session {
        Ok(Some(old)) => old.cannot_refresh == Some(CannotRefresh::NoIdToken),
        Ok(None) | Err(_) => false,
    };
    let (session, backend) = load_session().unwrap_or_default();
    let can_renew = !omits_id_token && session.as_ref().is_some_and(Session::can_refresh);

    // The login has updated the maximum token age and the clock offset.
    let pins = ctx.trusted_issuers().find(ctx.issuer).ok().flatten();
    let id_token_remaining = session.zip(pins).map(|(session, pins)| {
        let now = ctx.clock.now() + pins.clock_offset();
        session.id_token_remaining(now, pins.identity_provider.max_token_age())
    });

    Ok(NewSession {
        credential,
        can_renew,
        id_token_remaining: id_token_remaining.unwrap_or_default(),
        backend,
    })
}

fn describe_session(session: &NewSession, settings: &Settings, clock: &dyn Clock) -> String {
    let credential = &session.credential;
    let groups = match credential.groups.as_slice() {
        [] => "no groups".to_owned(),
        groups => format!("groups: {}", groups.join(", ")),
    };

    let validity = if settings.workload.is_some() || session.can_renew {
        match credential.session_remaining(clock.now()) {
            Some(remaining) => format!("renews automatically for up to {}", in_words(remaining)),
            None => "renews automatically".to_owned(),
        }
    } else {
        let session_remaining = credential.session_remaining(clock.now());
        let renewable =
            (session.id_token_remaining).min(session_remaining.unwrap_or(Duration::MAX));
        let remaining = in_words(renewable.max(credential.remaining(clock.now())));
        format!("is valid for at least {remaining}, after which you must log in again")
    };

    let storage_note = match session.backend {
        Some(backend @ (store::KERNEL | store::MEMORY)) => {
            format!("\n  the session is stored in {backend} and is lost on restart")
        }
        _ => String::new(),
    };

    format!(
        "logged in as {} ({groups})\n  your access {validity}{storage_note}",
        credential.username,
    )
}

/// Reads the contexts for [`select`]. Without `--context`, this waits for kubectl only if its
/// current context decides between several issuers, or is in `--kubeconfig` or a pipe.
pub fn contexts(args: &LoginArgs, system: &System<'_>) -> Result<Contexts, Error> {
    let options = args.target();
    if args.context.is_some() || options.issuer.is_some() {
        return Contexts::read(args.context.as_deref(), system);
    }

    let settings = system.read_settings(&options)?;
    let trusted = TrustedIssuersFile::new(system.paths.state_dir());
    let has_choice = settings.issuer.is_none() && trusted.all()?.len() > 1;
    if has_choice || system.env.kubeconfig_flag.is_some() || has_inherited_pipe(system.env) {
        return Contexts::load_current(system);
    }
    Contexts::read(None, system)
}

/// Chooses the issuer and profile. Without a URL or `--profile`, a login at the current context's
/// issuer has that context's profile.
pub fn select(
    args: &LoginArgs,
    contexts: &Contexts,
    system: &System<'_>,
) -> Result<TargetOptions, Error> {
    let mut options = contexts
        .named_target()
        .map_or(args.target(), Target::options);
    if options.issuer.is_some() {
        return Ok(options);
    }

    let current = contexts.selected();
    let settings = system.read_settings(&options)?;
    // If this issuer is not trusted, the login must fail rather than go to another cluster.
    let named_issuer = current
        .filter(|_| system.env.kubeconfig_flag.is_some())
        .and_then(|current| current.settings.issuer.clone());
    let issuer = match settings.issuer.or(named_issuer) {
        Some(issuer) => issuer.to_string(),
        None => default_issuer(current, &settings.file, &system.paths)?,
    };

    let names_profile = options.profile.is_some() || system.env.var("GATEPASS_PROFILE").is_some();
    if !names_profile
        && let Some(current) = current
        && current.has_issuer(&issuer)
    {
        options.profile = current.options().profile;
    }
    options.issuer = Some(issuer);
    Ok(options)
}

/// The current context's issuer if that is trusted, or else the only pinned one.
fn default_issuer(
    current: Option<&Target>,
    file: &ConfigFile,
    paths: &Paths,
) -> Result<String, Error> {
    let issuers = TrustedIssuersFile::new(paths.state_dir()).all()?;
    let urls: Vec<_> = issuers.into_iter().map(|trusted| trusted.url).collect();

    if let Some(issuer) = current.and_then(|current| current.settings.issuer.as_ref())
        && (urls.contains(&issuer.to_string()) || file.issuer_settings(issuer).is_some())
    {
        return Ok(issuer.to_string());
    }

    match urls.as_slice() {
        [] => Err(SettingsError::NoIssuer.into()),
        [only] => Ok(only.clone()),
        _ => Err(UsageError::AmbiguousIssuer(urls).into()),
    }
}
