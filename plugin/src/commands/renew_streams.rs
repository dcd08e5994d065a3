//! `renew-streams`: the background process that renews the stored session while it has open
//! streams. It has no terminal and never starts a login.

use std::cell::RefCell;

use gatepass_client::auth::cache;
use gatepass_client::auth::context::{AuthContext, Purpose, TrustedContext};
use gatepass_client::auth::credential::Credential;
use gatepass_client::auth::credential_renewal::renew;
use gatepass_client::auth::renewal_process::roster::Roster;
use gatepass_client::auth::renewal_process::turn;
use gatepass_client::auth::streams::{Lease, Progress, keep_open};
use gatepass_client::config::settings::{Settings, TargetOptions};
use gatepass_client::error::Error;
use gatepass_client::os::clock::{Clock, sleep};
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::Terminal;
use time::Duration;
use tokio::sync::Mutex;

use crate::system::System;

pub fn renew_streams(target: &TargetOptions, system: &System<'_>) -> Result<(), Error> {
    let System {
        env,
        ref paths,
        clock,
        ..
    } = *system;

    // The issuer's CA is pinned by now, and this variable may name a temporary file.
    let env = env.with([("GATEPASS_ISSUER_CA", "")].into_iter());
    let load_settings = || Settings::for_user(target, &env, system.read_config_file()?);
    let settings = load_settings()?;

    let store = settings.store(paths)?;
    let context = AuthContext {
        purpose: Purpose::Background,
        ui: &Terminal::NON_INTERACTIVE,
        ..system.auth_context(settings.issuer()?, &settings, &store)
    };
    let trusted = context.pinned()?;

    let last_read = RefCell::new(None);
    let credential = || {
        // If the keyring is locked, continue with the last credential, because it may be unlocked
        // again in time.
        if let Ok(stored) = context.store.load(&context.credential_entry()) {
            last_read.replace(stored.and_then(|bytes| Credential::read(&bytes)));
        }
        last_read.borrow().clone()
    };

    let credential_id = credential().map(|credential| credential.credential_id);
    let Some(mut member) =
        Roster::new(&store, context.credential_entry()).join(credential_id.as_deref())
    else {
        return Ok(());
    };

    // Tell `doctor`, as when the macOS keychain does not know this version of the plugin.
    if let Err(error) = store.load(&context.credential_entry()) {
        let failure = Some((&Error::from(error)).into());
        member.report(&Progress {
            open_requests: 0,
            failure,
        });
    }
    let member = RefCell::new(member);

    // Do not keep a directory busy, or a volume mounted.
    let had_state_dir = std::env::set_current_dir(paths.state_dir()).is_ok();
    // Any other check would create the directory of a deleted home again.
    let is_home_deleted = || had_state_dir && !paths.state_dir().exists();

    let latest = || {
        let lease = Lease::from_credential(&credential()?, clock.now())?;
        Some(lease.after_turns(member.borrow().rank()))
    };
    let renew_by_last_route = async |lock| {
        let route = credential().and_then(|credential| credential.route);
        let context = AuthContext {
            settings: &load_settings()?,
            route: route.as_ref(),
            ..context
        };
        renew(&context.pinned()?, Some(lock)).await
    };

    let renewing = Mutex::new(());
    let take_turn = async || {
        // Another process's renewal, finished or not, says nothing about this one's environment.
        let Some(lock) = turn::wait(&context, || member.borrow().rank()).await else {
            return Ok(());
        };
        if cache::load(&context).fresh().is_some() {
            return Ok(());
        }

        let _renewing = renewing.lock().await;
        let renewed = renew_by_last_route(lock).await;
        member.borrow_mut().report_renewal(renewed.is_ok());
        last_read.replace(Some(renewed?));
        Ok(())
    };
    let report = |progress: &Progress| member.borrow_mut().report(progress);
    let should_exit =
        || is_home_deleted() || is_logged_out(&trusted) || member.borrow().is_surplus();

    Ok(block_on(async {
        tokio::select! {
            () = keep_open(&context, latest, take_turn, report) => {}
            () = until_exit(clock, &renewing, should_exit) => {}
        }
    })?)
}

/// Never returns during a renewal, because that could lose a rotated refresh token.
async fn until_exit(clock: &dyn Clock, renewing: &Mutex<()>, should_exit: impl Fn() -> bool) {
    loop {
        sleep(clock, Duration::SECOND).await;
        let _idle = renewing.lock().await;
        if should_exit() {
            return;
        }
    }
}

/// Queries the keyring only just after a logout has begun.
fn is_logged_out(context: &TrustedContext<'_>) -> bool {
    let since_logout = context.session_attempts().since_session_ended();
    since_logout.is_some_and(|time| time < Duration::MINUTE)
        && matches!(context.session(), Ok(None))
}

#[cfg(test)]
mod tests {
    use gatepass_client::os::clock::SystemClock;
    use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL};
    use gatepass_client::testing::fixtures::test_session;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn exits_only_between_renewals() {
        let renewing = Mutex::new(());
        let exits = async |should_exit| {
            let exit = until_exit(&SystemClock, &renewing, || should_exit);
            tokio::time::timeout(Duration::MINUTE.unsigned_abs(), exit)
                .await
                .is_ok()
        };
        assert!(exits(true).await);
        assert!(!exits(false).await);

        let _renewing = renewing.lock().await;
        assert!(!exits(true).await);
    }

    #[tokio::test]
    async fn failure_does_not_fail_waiting_commands() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let command = home.trusted(|_| {});
        command.save_session(&test_session("alice", command.clock.now(), "t"), "session");
        let background = AuthContext {
            purpose: Purpose::Background,
            ..home.context()
        };
        let error = renew(&background.pinned().unwrap(), None)
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains("cannot be reached"), "{error}");
        assert_eq!(command.attempts().last_failure(), None);
        let error = renew(&command, None).await.err().unwrap();
        assert!(error.to_string().contains("cannot be reached"), "{error}");
        assert!(command.attempts().last_failure().is_some());
    }
}
