//! `renew-streams`: the background process that renews the stored session while it has open streams. It has no terminal and never starts a
//! login.

use std::cell::RefCell;

use time::Duration;

use crate::{
    auth::{
        background::Role,
        context::{AuthContext, Purpose, TrustedContext},
        credential::Credential,
        renewal::renew,
        streams::{Lease, Progress, keep_open},
    },
    cli::TargetArgs,
    config::settings::{ConfigFile, Environment, Settings},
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
    let load_settings = || Settings::for_user(target, &env, ConfigFile::read(&paths.config_file())?);
    let settings = load_settings()?;
    let store = settings.store(paths)?;
    let ui = &Terminal::NON_INTERACTIVE;
    let context = AuthContext {
        purpose: Purpose::Background,
        ..AuthContext::new(settings.issuer()?, &settings, paths, &store, clock, ui)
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
        let context = AuthContext {
            settings: &load_settings()?,
            route: route.as_ref(),
            ..context
        };
        last_read.replace(Some(renew(&context.pinned()?, None).await?));
        Ok(())
    };
    let trusted = context.pinned()?;
    block_on(async {
        let Some(mut role) = Role::claim(&context).await else {
            return;
        };
        // Tell `doctor` if the store cannot be read at all, as when the macOS keychain does not know this version of the plugin.
        let failure = store
            .load(&context.credential_entry())
            .err()
            .map(|error| (&Error::from(error)).into());
        let _ = role.report(&Progress {
            open_requests: 0,
            failure,
        });
        // Do not keep a directory busy, or a volume mounted.
        let _ = std::env::set_current_dir(paths.state_dir());
        tokio::select! {
            () = keep_open(&context, latest, renew, |progress| role.report(progress)) => {}
            () = until_logout(&trusted) => {}
        }
    })?;
    Ok(())
}

/// Waits until a logout has deleted the session. Queries the keyring only just after a logout has begun.
async fn until_logout(context: &TrustedContext<'_>) {
    loop {
        sleep(context.clock, Duration::SECOND).await;
        let since_logout = context.session_attempts().since_session_ended();
        if since_logout.is_some_and(|time| time < Duration::MINUTE) && matches!(context.session(), Ok(None)) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        session::test_session,
        tests::fake_home::{FakeHome, UNREACHABLE_URL},
    };

    #[tokio::test]
    async fn failure_does_not_fail_waiting_commands() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let command = home.trusted(|_| {});
        command.save_session(&test_session("alice", command.clock.now(), "t"), "session");
        let background = AuthContext {
            purpose: Purpose::Background,
            ..home.context()
        };
        assert!(renew(&background.pinned().unwrap(), None).await.is_err());
        assert_eq!(command.attempts().last_failure(), None);
        assert!(renew(&command, None).await.is_err());
        assert!(command.attempts().last_failure().is_some());
    }
}
