//! Login: obtains tokens from the identity provider through one of the login flows, then validates and stores them.
//!
//! The ID token is bound to a session key: its nonce is a digest of the public key and a salt. A stolen token is useless without the
//! private key, which never leaves this machine.

mod browser;
mod confirm;
mod device;
mod pending;
mod pinned;
mod replace;
mod shared;
mod trust;
mod workload;

use std::{cell::Cell, time::Duration};

use futures_util::future::{FutureExt as _, LocalBoxFuture};
use gatepass_api::{Flow, IdentityProvider, seconds_dated_back};

use crate::{
    auth::{
        background,
        context::AuthContext,
        credential::Credential,
        renewal::{self, lock_credential},
    },
    cli::{LoginArgs, LoginFlow},
    clients::{
        issuer::{IssuerError, proxy},
        oidc::Provider,
    },
    config::{settings::Settings, trusted_issuers::TrustedIssuer},
    error::Error,
    os::clock::describe_offset,
    session::{Commitment, Session, Tokens},
    text::{escape::Escaped, hints::login_command},
};

pub use confirm::{Confirmation, confirm};
use pending::PendingLogin;
pub use pending::lock_login;
pub use pinned::PinnedSession;
use replace::{profile_of_same_account, replace_session, would_replace_other_account};
pub use shared::{log_in_once, stored_fingerprint};
pub use trust::{check_settings, ensure_trusted, propose_pins, show_pins, trust_for_login};
pub use workload::{WorkloadError, credential as workload_credential};

/// Time allowed for a login's network requests, in addition to the time allowed for the user.
const REQUESTS_TIMEOUT: Duration = Duration::from_secs(180);

pub fn total_timeout(settings: &Settings) -> Duration {
    settings.login_timeout() + REQUESTS_TIMEOUT
}

/// Tolerated clock skew between the issuer, the identity provider and this machine.
const LEEWAY: time::Duration = time::Duration::seconds(30);

/// A login flow, which obtains tokens that carry the nonce. The browser flow also returns the response to the browser's redirect,
/// which is held back until the result of the login is known.
type GetTokens = for<'a> fn(
    &'a FlowInput<'a>,
) -> LocalBoxFuture<'a, Result<(Tokens, Option<browser::PendingResponse>), Error>>;

/// The supported flows. To add one, create a module next to `login/browser.rs`, list it here, and select it in [`choose_flow`].
const FLOWS: &[(Flow, GetTokens)] = &[
    (Flow::Browser, |input| browser::get_tokens(input).boxed_local()),
    (Flow::Device, |input| device::get_tokens(input).boxed_local()),
];

/// Selects one of the flows that the issuer offers. Without a local browser the device flow is preferred, because typing a code
/// is easier than pasting the redirect URL.
fn choose_flow(
    context: &AuthContext<'_>,
    args: &LoginArgs,
    offered: &[Flow],
) -> Option<&'static (Flow, GetTokens)> {
    let preference_order: &[Flow] = match args.flow {
        Some(LoginFlow::Device) => &[Flow::Device],
        Some(LoginFlow::Browser | LoginFlow::Paste) => &[Flow::Browser],
        None if opens_browser(context, args) => &[Flow::Browser, Flow::Device],
        None => &[Flow::Device, Flow::Browser],
    };
    let chosen = preference_order.iter().find(|flow| offered.contains(flow))?;
    FLOWS.iter().find(|(flow, _)| flow == chosen)
}

/// Whether to open a browser on this machine.
fn opens_browser(context: &AuthContext<'_>, args: &LoginArgs) -> bool {
    match args.flow {
        Some(flow) => flow == LoginFlow::Browser,
        None => args.browser_command.is_some() || context.settings.has_browser,
    }
}

struct FlowInput<'a> {
    context: &'a AuthContext<'a>,
    issuer: &'a TrustedIssuer,
    provider: &'a Provider,
    /// The scopes, parameters and redirect port for this login.
    idp: &'a IdentityProvider,
    nonce: &'a str,
    args: &'a LoginArgs,
    /// Why a login is needed, for the prompt. `None` if the user ran `login` explicitly.
    reason: Option<&'a str>,
    /// Set once the user has been prompted. If the login fails before the prompt, the next command may retry immediately, because the user
    /// was not interrupted.
    has_prompted: &'a Cell<bool>,
    /// Publishes the login URL to waiting commands. `None` when the user re-authenticates to confirm an action, because other commands must
    /// not offer that login page.
    pending: Option<&'a PendingLogin>,
}

impl FlowInput<'_> {
    /// The start of the login prompt.
    fn title(&self) -> String {
        let reason = self
            .reason
            .map(|reason| format!(" ({reason})"))
            .unwrap_or_default();
        format!("log in to cluster {}{reason}", Escaped(&self.issuer.cluster_name))
    }
}

/// Performs one login and returns its first credential. The caller must hold the lock from [`lock_login`].
pub async fn log_in(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    args: &LoginArgs,
    reason: Option<&str>,
) -> Result<Credential, Error> {
    if let Some(source) = &context.settings.workload {
        return workload_credential(context, source).await;
    }
    // Record a failure for the processes that are waiting on the same issuer. The user has not been prompted yet, so a later command may
    // retry immediately.
    let (trusted, idp_settings, get_tokens) =
        trust::refresh_pins(context, trusted, args)
            .await
            .inspect_err(|error| {
                context
                    .attempts()
                    .record_failure(&context.credential_entry(), error, false)
            })?;
    background::warn_before_login(context, &trusted).await;
    let (has_prompted, pending) = (Cell::new(false), PendingLogin::new(context, &trusted));
    let login = async {
        let idp = &trusted.identity_provider;
        let ca = idp.ca(context.settings)?;
        let provider = Provider::discover(idp, context.settings.trust(ca.as_deref())).await?;
        let now = || context.clock.now() + trusted.clock_offset();
        let commitment = match &context.settings.file.session_key {
            Some(key) => Commitment::with_key(
                context.agent().find(key).await.map_err(IssuerError::from)?.into(),
                now(),
            )?,
            None => Commitment::new(now())?,
        };
        let input = FlowInput {
            context,
            issuer: &trusted,
            provider: &provider,
            idp: &idp_settings,
            nonce: &commitment.nonce,
            args,
            reason,
            has_prompted: &has_prompted,
            pending: Some(&pending),
        };
        let (tokens, browser) = get_tokens(&input).await?;
        let account = tokens.id_token.display_name.clone();
        let lacks_refresh_token = tokens.refresh_token.is_none()
            && idp_settings.scopes.iter().any(|scope| scope == "offline_access");
        let result = complete_login(context, &trusted, &commitment, tokens, reason.is_none()).await;
        if let Some(browser) = browser {
            browser::show_result(browser, result.as_ref().map(|_| (account.as_str(), &trusted))).await;
        }
        let credential = result?;
        if lacks_refresh_token {
            context.say(
                "the identity provider returned no refresh token, so you will have to log in again in a few minutes\n  next: ask your \
                 platform team to set `parameters: {prompt: consent}` for the issuer's client, under `idp` in the chart values; some \
                 providers must also allow refresh tokens for public clients",
            );
        }
        for warning in &credential.warnings {
            context.say(&format!(
                "{warning}\n  next: if you lack access that you need, send this message to your platform team"
            ));
        }
        warn_about_header_limit(context, &trusted, &credential).await;
        Ok(credential)
    };
    let outcome = login.await;
    pending.clear();
    // Record the failure, or kubectl's next attempt would prompt the user again.
    outcome.inspect_err(|error| {
        let session_entry = context.session_entry(&trusted);
        context
            .attempts()
            .record_failure(&session_entry, error, has_prompted.get());
    })
}

/// Detects clock skew by comparing the start of the login (issuer's clock) with the ID token's `iat` (identity provider's clock).
///
/// `iat` must lie between the start of the login and its timeout, give or take [`LEEWAY`] and allowing for a provider that backdates its
/// tokens. With more skew, the session would expire early or never become valid, at every cluster that shares it. The local clock serves as
/// the reference to decide which of the two clocks the error reports as wrong.
fn check_clocks(trusted: &TrustedIssuer, login_time: i64, iat: i64, timeout: Duration) -> Result<(), Error> {
    let offset = trusted.clock_offset();
    let iat_delay = time::Duration::seconds(iat.saturating_sub(login_time));
    let backdating = time::Duration::seconds(seconds_dated_back(&trusted.identity_provider.issuer));
    let is_plausible = |delay: time::Duration| delay >= -LEEWAY - backdating && delay <= LEEWAY + timeout;
    if is_plausible(iat_delay) {
        return Ok(());
    }
    let issuer = format!("the issuer {}", trusted.url);
    let (server, skew, reference_clocks) = if offset.abs() <= LEEWAY {
        let idp = format!("the identity provider {}", trusted.identity_provider.issuer);
        (idp, iat_delay, "the issuer's and this machine's")
    } else if is_plausible(iat_delay + offset) {
        (issuer, -iat_delay, "the identity provider's and this machine's")
    } else {
        let reference_clocks = "the identity provider's, and this machine's clock differs from both";
        (issuer, -iat_delay, reference_clocks)
    };
    Err(Error::ClockSkew {
        server,
        offset_text: describe_offset(skew),
        reference_clocks,
    })
}

/// Replaces the old session for all clusters that share it, and obtains the first certificate.
async fn complete_login(
    context: &AuthContext<'_>,
    trusted: &TrustedIssuer,
    commitment: &Commitment,
    tokens: Tokens,
    is_explicit: bool,
) -> Result<Credential, Error> {
    let timeout = context.settings.login_timeout();
    check_clocks(trusted, commitment.login_time(), tokens.id_token.iat, timeout).map_err(|error| {
        // The timer stops while the machine is suspended, so a login can finish after its timeout. Do not report that as clock skew.
        let now = (context.clock.now() + trusted.clock_offset()).unix_timestamp();
        match time::Duration::seconds(now - commitment.login_time()) > LEEWAY + timeout {
            true => Error::LoginTimeout(timeout.as_secs()),
            false => error,
        }
    })?;
    let account = tokens.id_token.display_name.clone();
    let mut session = Session::new(commitment, tokens);
    session.idp_ca = Some(
        trusted
            .identity_provider
            .ca(context.settings)?
            .unwrap_or_default(),
    );
    if !is_explicit && would_replace_other_account(context, trusted, &session)? {
        return Err(Error::AccountMismatch {
            account_name: account,
            issuer: context.issuer.clone(),
            profile: context.settings.profile.clone(),
        });
    }
    let entry = context.credential_entry();
    let _credential_lock = lock_credential(context).await?;
    replace_session(context, trusted, &mut session).await?;
    if let Some(other_profile) = profile_of_same_account(context, trusted, &session) {
        context.say(&format!(
            "the profiles {} and {} now use the same account, {}: your browser was already logged in with it\n  \
             next: to use another account, run this command and open the URL that it prints in a private window: {} --flow paste",
            Escaped(&context.settings.profile),
            Escaped(&other_profile),
            Escaped(&account),
            login_command(context.issuer.as_str(), &context.settings.profile),
        ));
    }
    let issued = renewal::obtain_credential(context, trusted, &session).await;
    let error = match issued {
        Ok(credential) => {
            background::save_and_start(context, &credential);
            return Ok(credential);
        }
        Err(error) => error,
    };
    context.attempts().record_failure(&entry, &error, false);
    match error {
        // Record the rejection, or every later command could prompt for a login that cannot succeed. Transient errors, such as an
        // outage, are excluded.
        Error::Issuer(error) if error.is_permanent() => {
            context
                .attempts()
                .record_rejected_login(&entry, &session, error.login_after());
            match error.refresh_or_login_may_help() {
                true => Err(Error::RejectedAfterLogin(error.to_string())),
                false => Err(error.into()),
            }
        }
        error => Err(error),
    }
}

/// Warns if a proxy in front of the gateway rejects the user's bearer token as too large, because kubectl would show only the proxy's error
/// page. The gateway is probed only if the token may exceed a common header limit.
async fn warn_about_header_limit(context: &AuthContext<'_>, issuer: &TrustedIssuer, credential: &Credential) {
    /// The smallest common header limit is 8 KiB. Some proxies apply it to all headers together, so leave room for the other headers.
    const SAFE_TOKEN_BYTES: usize = 7 * 1024;
    let token_bytes = credential.bearer_token.as_ref().map(|token| token.expose().len());
    let Some(gateway) = credential
        .gateway
        .as_ref()
        .filter(|_| token_bytes > Some(SAFE_TOKEN_BYTES))
    else {
        return;
    };
    let target = proxy::Target {
        issuer,
        bearer_tokens: gateway.bearer_tokens,
        token_bytes,
        route: context.settings.route.as_ref(),
    };
    for warning in target.warnings(context.settings).await {
        context.say(&warning);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        config::trusted_issuers::tests::pinned,
        tests::fake_home::{FakeHome, UNREACHABLE_URL},
    };

    #[test]
    fn selects_requested_or_best_available_flow() {
        let both = [Flow::Browser, Flow::Device];
        for (requested_flow, has_browser, offered, expected) in [
            (None, true, &both[..], Some(Flow::Browser)),
            (None, false, &both, Some(Flow::Device)),
            (None, false, &both[..1], Some(Flow::Browser)),
            (None, true, &both[1..], Some(Flow::Device)),
            (Some(LoginFlow::Paste), false, &both, Some(Flow::Browser)),
            (Some(LoginFlow::Device), true, &both, Some(Flow::Device)),
            (Some(LoginFlow::Device), true, &both[..1], None),
            (None, true, &[], None),
        ] {
            let mut home = FakeHome::new(UNREACHABLE_URL, true);
            home.settings.has_browser = has_browser;
            let args = LoginArgs {
                flow: requested_flow,
                ..LoginArgs::default()
            };
            let chosen = choose_flow(&home.context(), &args, offered).map(|(flow, _)| flow.clone());
            assert_eq!(chosen, expected, "{requested_flow:?} {has_browser} {offered:?}");
        }
    }

    #[test]
    fn error_names_the_skewed_clock() {
        // Each argument is that clock's reading at the start of the login.
        let skew_message = |issuer: i64, idp: i64, machine: i64| {
            let trusted = TrustedIssuer {
                clock_offset_seconds: issuer - machine,
                ..pinned()
            };
            let result = check_clocks(&trusted, issuer, idp, Duration::from_secs(180));
            result.err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(
            [skew_message(1000, 970, 0), skew_message(1000, 1210, 0)],
            ["", ""]
        );
        let mut entra = pinned();
        entra.identity_provider.issuer = "https://login.microsoftonline.com/T/v2.0".into();
        let check_entra = |iat| check_clocks(&entra, 1000, iat, Duration::ZERO);
        assert!(check_entra(670).is_ok() && check_entra(669).is_err());
        for (clocks, expected) in [
            (
                (1000, 969, 1000),
                "the identity provider https://idp is 31 s behind the issuer's",
            ),
            (
                (1000, 1211, 1000),
                "the identity provider https://idp is 211 s ahead of the issuer's",
            ),
            (
                (1000, 5000, 5000),
                "the issuer https://a is 4000 s behind the identity provider's and this",
            ),
            (
                (5000, 1000, 1000),
                "the issuer https://a is 4000 s ahead of the identity provider's and this",
            ),
            ((5000, 1000, 9000), "differs from both"),
        ] {
            let message = skew_message(clocks.0, clocks.1, clocks.2);
            assert!(message.contains(expected), "{message}");
        }
    }
}
