//! `renew-streams`: the background process that renews the stored session while it has open streams. It has no terminal and never starts a
//! login.

use std::cell::RefCell;

use time::Duration;

use crate::{
    auth::{
        background,
        context::AuthContext,
        credential::Credential,
        renewal::{Renewal, renew},
        streams::{Lease, Progress, keep_open},
    },
    cli::TargetArgs,
    config::{
        settings::{ConfigFile, Environment, Settings},
        trusted_issuers::{TrustError, TrustedIssuer},
    },
    error::Error,
    os::{
        clock::{Clock, sleep},
        paths::Paths,
        runtime::block_on,
        terminal::Terminal,
    },
};

pub fn renew_streams(
    target: &TargetArgs,
    env: &Environment,
    paths: &Paths,
    clock: &dyn Clock,
) -> Result<(), Error> {
    // The issuer's CA is pinned by now, and this variable may name a temporary file.
    let env = env.with([("GATEPASS_ISSUER_CA", "")].into_iter());
    let load_settings = || {
        let settings = Settings::for_user(target, &env, ConfigFile::read(&paths.config_file())?)?;
        Ok::<_, Error>(Settings {
            is_background: true,
            ..settings
        })
    };
    let settings = load_settings()?;
    let context = AuthContext {
        settings: &settings,
        issuer: settings.issuer()?,
        paths,
        store: &settings.store(paths)?,
        clock,
        ui: &Terminal::NON_INTERACTIVE,
        cluster_ca: None,
    };
    let trusted_issuer = || {
        let trusted = context.trusted_issuers().find(context.issuer)?;
        trusted.ok_or_else(|| TrustError::NotTrusted(context.issuer.clone()))
    };
    let last_read = RefCell::new(None);
    let credential = || {
        // If the keyring is locked, continue with the last credential, because it may be unlocked again in time.
        if let Ok(stored) = context.store.load(&context.credential_entry()) {
            last_read.replace(stored.and_then(|bytes| Credential::read(&bytes)));
        }
        last_read.borrow().clone()
    };
    let latest = || Lease::from_credential(&credential()?, clock.now());
    let renew = async || {
        let route = credential().and_then(|credential| credential.route);
        let settings = &Settings {
            route,
            ..load_settings()?
        };
        match renew(&AuthContext { settings, ..context }, &trusted_issuer()?, None).await? {
            Renewal::Success(renewed) => {
                last_read.replace(Some(*renewed));
                Ok(())
            }
            Renewal::LoginNeeded(reason) => Err(context.login_required(reason)),
        }
    };
    let trusted = trusted_issuer()?;
    block_on(async {
        let Some(_lock) = background::lock(&context).await else {
            return;
        };
        background::record(&context, &Progress::default());
        // Do not keep a directory busy, or a volume mounted.
        let _ = std::env::set_current_dir(paths.state_dir());
        tokio::select! {
            () = keep_open(&context, latest, renew, |progress| background::record(&context, progress)) => {}
            () = until_logout(&context, &trusted) => {}
        }
    })?;
    Ok(())
}

/// Waits until a logout has deleted the session. Queries the keyring only just after a logout has begun.
async fn until_logout(context: &AuthContext<'_>, trusted: &TrustedIssuer) {
    loop {
        sleep(context.clock, Duration::SECOND).await;
        let since_logout = context
            .attempts()
            .since_session_ended(&context.session_entry(trusted));
        if since_logout.is_some_and(|time| time < Duration::MINUTE)
            && matches!(context.session(trusted), Ok(None))
        {
            return;
        }
    }
}
