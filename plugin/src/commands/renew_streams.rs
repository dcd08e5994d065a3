//! `renew-streams`: the background process that keeps the streams of one session open, for the
//! program that has asked for its credential. It has no terminal and never starts a login.

mod tokens;

use gatepass_client::auth::context::{AuthContext, Purpose, TrustedContext};
use gatepass_client::auth::renewal_process::{Claim, Job, Registry, Standing};
use gatepass_client::auth::streams::{Cadence, RenewalStatus, Role, keep_open};
use gatepass_client::config::settings::{Environment, Settings, TargetOptions};
use gatepass_client::error::Error;
use gatepass_client::exec_credential::ExecInfo;
use gatepass_client::http::Route;
use gatepass_client::os::clock::{Clock, sleep};
use gatepass_client::os::platform::release_parent;
use gatepass_client::os::process::{ListingFailed, Process};
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::Terminal;
use time::Duration;
use tokens::Tokens;
use tokio::sync::Mutex;

use crate::system::System;

/// Most callers end at once, so the process first looks this often whether it should exit.
const MIN_POLL_INTERVAL: Duration = Duration::milliseconds(20);
const MAX_POLL_INTERVAL: Duration = Duration::SECOND;

pub fn renew_streams(target: &TargetOptions, job: &Job, system: &System<'_>) -> Result<(), Error> {
    let mut caller = match job.caller.map(Process::find) {
        Some(Ok(None)) => return Ok(()),
        Some(Ok(found)) => found,
        // If the caller's fate is unknown, this process works as if it had none.
        Some(Err(ListingFailed)) | None => None,
    };

    let has_caller = caller.is_some();
    let mut parent = Process::find(job.parent).ok().flatten();
    let standing = || {
        (!has_caller).then(|| Standing {
            session: job.session.clone(),
            first_expiry: job.expires,
            is_parent_running: parent.as_mut().is_some_and(|parent| !parent.has_exited()),
        })
    };

    // The issuer's CA is pinned by now, and this variable may name a temporary file.
    let env = system.env.with([("GATEPASS_ISSUER_CA", "")].into_iter());
    let load_settings = || Settings::for_user(target, &env, system.read_config_file()?);
    let settings = load_settings()?;

    let store = settings.store(&system.paths)?;
    let context = AuthContext {
        purpose: Purpose::Background,
        ui: &Terminal::NON_INTERACTIVE,
        ..system.auth_context(settings.issuer()?, &settings, &store)
    };
    let route = choose_route(&context, job, &env);
    let route = route.as_ref();
    let context = AuthContext { route, ..context }.pinned()?;

    let key = job.key(&context, &env, caller.as_ref());
    let registry = Registry::new(&store, context.credential_entry());
    let Some(claim) = registry.claim(key) else {
        registry.add_sharer(key, job.parent);
        return Ok(());
    };

    // Do not keep the caller's directory busy, or its volume mounted.
    let state_dir = system.paths.state_dir();
    let had_state_dir = std::env::set_current_dir(state_dir).is_ok();
    let tokens = Tokens::new(&context, job, &load_settings);
    release_parent();

    // The test for a logout comes last, because it would create a deleted home directory again.
    let should_exit = || {
        caller.as_mut().is_some_and(Process::has_exited)
            || had_state_dir && !state_dir.exists()
            || is_logged_out(&context)
    };

    Ok(block_on(async {
        tokio::select! {
            () = serve(&context, job, key, &tokens, claim, standing) => {}
            () = until_exit(system.clock, &tokens.renewing, should_exit) => {}
        }
    })?)
}

/// A client library may not say how it connects. It then probably takes the same route as the
/// command that has obtained the credential.
fn choose_route(context: &AuthContext<'_>, job: &Job, env: &Environment) -> Option<Route> {
    let request = env.var("KUBERNETES_EXEC_INFO");
    let request = request.and_then(|json| ExecInfo::parse(json).ok());

    match request.and_then(|request| request.cluster.route()) {
        Some(route) => job.has_route.then_some(route),
        None => context.credential()?.route,
    }
}

/// Keeps the job's streams open until it has none, until that needs the user, or until other
/// processes do the same. `standing` returns `None` if the process ends with its caller.
async fn serve<'a>(
    context: &'a TrustedContext<'_>,
    job: &Job,
    key: u64,
    tokens: &Tokens<'_>,
    mut claim: Claim<'a>,
    mut standing: impl FnMut() -> Option<Standing>,
) {
    // Tell `doctor`, as when the macOS keychain does not know this version of the plugin.
    if let Err(error) = tokens.get_first().await {
        let progress = RenewalStatus {
            open_requests: None,
            failure: Some((&error).into()),
        };
        claim.report(&job.credential_id, &progress);
        return;
    }

    let cadence = Cadence::AtCheckpoints {
        first_expiry: job.expires,
    };
    loop {
        let renew = async |timeout| tokens.renew(timeout).await;
        let report = |progress: &RenewalStatus| {
            claim.report(&tokens.credential_id(), progress);
            match standing() {
                Some(standing) => claim.role(&standing, context.clock.now()),
                None => Role::Needed,
            }
        };
        keep_open(context, cadence, || tokens.latest(), renew, report).await;

        // A command that has just stored a new credential found this process running, and started
        // none. Any later command starts its own.
        drop(claim);
        if !tokens.has_new_credential() {
            return;
        }

        match Registry::new(context.store, context.credential_entry()).claim(key) {
            Some(again) => claim = again,
            None => return,
        }
    }
}

/// Never returns during a renewal, because that could lose a rotated refresh token.
async fn until_exit(
    clock: &dyn Clock,
    renewing: &Mutex<()>,
    mut should_exit: impl FnMut() -> bool,
) {
    let mut interval = MIN_POLL_INTERVAL;
    loop {
        sleep(clock, interval).await;
        interval = MAX_POLL_INTERVAL.min(interval * 2_i32);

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
    use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL, fresh_credential};
    use serde_json::json;
    use time::OffsetDateTime;

    use super::*;

    pub(super) fn job_for(login: String) -> Job {
        Job {
            caller: None,
            parent: 0,
            has_route: false,
            login,
            session: String::new(),
            credential_id: String::new(),
            expires: OffsetDateTime::UNIX_EPOCH,
        }
    }

    #[test]
    fn takes_the_callers_route_or_else_the_credentials() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let mut credential = fresh_credential("alice");
        credential.route = Some(Route {
            server: UNREACHABLE_URL.parse().unwrap(),
            proxy: Some("stored".into()),
        });
        home.context().save_credential(&credential);

        let own = json!({"server": UNREACHABLE_URL, "proxy-url": "own"});
        for (cluster, has_route, expected) in [
            (&own, true, Some("own")),
            (&own, false, None),
            (&json!(null), false, Some("stored")),
        ] {
            let version = "client.authentication.k8s.io/v1";
            let request = json!({"apiVersion": version, "spec": {"cluster": cluster}}).to_string();
            let env = Environment::new([("KUBERNETES_EXEC_INFO".into(), request.into())]);
            let job = Job {
                has_route,
                ..job_for("login".into())
            };

            let route = choose_route(&home.context(), &job, &env);

            assert_eq!(route.and_then(|route| route.proxy).as_deref(), expected);
        }
    }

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
}
