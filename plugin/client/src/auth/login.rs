//! Login: obtains tokens from the identity provider through one of the login flows, then validates
//! and stores them. [`LoggedIn::exchange_and_store`] then obtains the first credential.
//!
//! The ID token is bound to a session key: its nonce is a digest of the public key and a salt. A
//! stolen token is useless without the private key, which never leaves this machine.

mod browser;
mod confirm;
mod device;
mod pending;
mod pinned;
mod replace;
mod shared;
mod trust;
mod workload;

use std::cell::Cell;
use std::path::PathBuf;
use std::time::Duration;

use browser::PendingResponse;
pub use confirm::{Confirmation, confirm};
use gatepass_api::{Flow, IdentityProvider, seconds_dated_back};
use pending::PendingLogin;
pub use pending::lock_login;
pub use pinned::PinnedSession;
use replace::{profile_of_same_account, replace_session, would_replace_other_account};
pub use shared::{LoginNeed, once, retry_after_login, stored_fingerprint};
use time::OffsetDateTime;
pub use trust::{check_settings, ensure_trusted, propose_pins, show_pins, trust_for_login};
pub use workload::{WorkloadError, credential as workload_credential};

use crate::auth::attempts::Stage;
use crate::auth::context::{AuthContext, TrustedContext};
use crate::auth::credential::Credential;
use crate::auth::exchange;
use crate::auth::handover::{self, LiveSessions};
use crate::config::ca_expiry;
use crate::config::settings::Settings;
use crate::config::trusted_issuers::TrustedIssuer;
use crate::error::Error;
use crate::issuer::{IssuerError, proxy};
use crate::keys::SessionKey;
use crate::oidc::Provider;
use crate::os::clock::describe_offset;
use crate::os::files::LockGuard;
use crate::os::terminal::is_completing;
use crate::session::{Commitment, LoginCa, Session, Tokens};
use crate::text::escape::Escaped;
use crate::text::hints::login_command;

/// The user's choices for one login. A login that kubectl starts uses the defaults, because a
/// kubeconfig must not control these.
#[derive(Clone, Debug, Default)]
pub struct LoginOptions {
    /// The issuer's URL, if the user typed it. That is their consent to trust a new issuer.
    pub issuer: Option<String>,
    /// The identity provider to use, if the cluster has several.
    pub idp: Option<String>,
    /// Whether to stay with the pinned OIDC client while the issuer offers it, even if the issuer
    /// prefers another one.
    pub keeps_client: bool,
    /// A PEM file with the identity provider's CA.
    pub idp_ca: Option<PathBuf>,
    /// The program that opens the login page.
    pub browser_command: Option<String>,
    pub flow: Option<LoginFlow>,
    /// The issuer's previous URL, which is then no longer trusted.
    pub replaces: Option<String>,
}

/// The way in which the user wants to log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginFlow {
    /// With a browser on this machine.
    Browser,
    /// With a browser on any device, by pasting the redirect URL into the terminal.
    Paste,
    /// With a browser on any device, by entering a code.
    Device,
}

/// What has started a login.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Trigger<'a> {
    /// The user ran `login`. Only this may switch the account that other clusters use.
    LoginCommand,
    /// Another command needs a login, and the prompt says why.
    OnDemand { reason: &'a str },
}

/// Time allowed for a login's network requests, in addition to the time allowed for the user.
const REQUESTS_TIMEOUT: Duration = Duration::from_secs(180);

pub fn total_timeout(settings: &Settings) -> Duration {
    settings.login_timeout() + REQUESTS_TIMEOUT
}

/// Whether the request is a side effect of something else, and so must not start a login.
pub fn is_unwanted(settings: &Settings) -> bool {
    settings.is_version_probe || settings.forbids_login || is_completing()
}

/// Tolerated clock skew between the issuer, the identity provider and this machine.
const LEEWAY: time::Duration = time::Duration::seconds(30);

/// A flow that the plugin implements. The protocol's [`Flow`] cannot be matched exhaustively.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SupportedFlow {
    Browser,
    Device,
}

impl SupportedFlow {
    const ALL: [Self; 2] = [Self::Browser, Self::Device];

    fn is_in(self, offered: &[Flow]) -> bool {
        let flow = match self {
            Self::Browser => Flow::Browser,
            Self::Device => Flow::Device,
        };
        offered.contains(&flow)
    }
}

/// Selects one of the flows that the issuer offers. Without a local browser the device flow is
/// preferred, because typing a code is easier than pasting the redirect URL.
fn choose_flow(
    ctx: &AuthContext<'_>,
    args: &LoginOptions,
    offered: &[Flow],
) -> Option<SupportedFlow> {
    use SupportedFlow::{Browser, Device};

    let preference_order: &[SupportedFlow] = match args.flow {
        Some(LoginFlow::Device) => &[Device],
        Some(LoginFlow::Browser | LoginFlow::Paste) => &[Browser],
        None if opens_browser(ctx, args) => &[Browser, Device],
        None => &[Device, Browser],
    };
    preference_order
        .iter()
        .copied()
        .find(|flow| flow.is_in(offered))
}

fn opens_browser(ctx: &AuthContext<'_>, args: &LoginOptions) -> bool {
    match args.flow {
        Some(flow) => flow == LoginFlow::Browser,
        None => args.browser_command.is_some() || ctx.settings.has_browser,
    }
}

struct FlowInput<'a> {
    context: &'a TrustedContext<'a>,
    provider: &'a Provider,
    /// The scopes, parameters and redirect port for this login.
    idp: &'a IdentityProvider,
    nonce: &'a str,
    args: &'a LoginOptions,
    trigger: Trigger<'a>,
    stage: &'a Cell<Stage>,
    /// Publishes the login URL to waiting commands. `None` when the user re-authenticates to
    /// confirm an action, because other commands must not offer that login page.
    pending: Option<&'a PendingLogin>,
}

impl FlowInput<'_> {
    /// Obtains tokens that carry the nonce. The browser flow also returns the response to the
    /// browser's redirect, which is held back until the result of the login is known.
    async fn tokens(
        &self,
        flow: SupportedFlow,
    ) -> Result<(Tokens, Option<PendingResponse>), Error> {
        match flow {
            SupportedFlow::Browser => browser::get_tokens(self).await,
            SupportedFlow::Device => Ok((device::get_tokens(self).await?, None)),
        }
    }

    /// The start of the login prompt.
    fn title(&self) -> String {
        let cluster = Escaped(&self.context.pins.cluster_name);
        match self.trigger {
            Trigger::LoginCommand => format!("log in to cluster {cluster}"),
            Trigger::OnDemand { reason } => format!("log in to cluster {cluster} ({reason})"),
        }
    }
}

/// The outcome of [`log_in`].
#[must_use]
pub enum LoggedIn<'a> {
    /// The user has logged in, and the new session is stored.
    Session(Box<Login<'a>>),
    /// No login was needed, because this is a workload or another process has just logged in.
    Credential(Box<Credential>),
}

impl LoggedIn<'_> {
    /// Obtains and stores the first credential.
    pub async fn exchange_and_store(self) -> Result<Credential, Error> {
        let login = match self {
            Self::Session(login) => login,
            Self::Credential(credential) => return Ok(*credential),
        };

        let issued = match login.ctx.client() {
            Ok(client) => exchange::request_credential(&login.ctx, &client, &login.session).await,
            Err(error) => Err(error.into()),
        };
        if let Ok(credential) = &issued {
            login.ctx.save_credential(credential);
        }

        login.finish(issued).await
    }
}

/// A login that has no credential yet. Until it has one, the browser and other processes wait for
/// it.
pub struct Login<'a> {
    ctx: TrustedContext<'a>,
    session: Session,
    account: String,
    browser: Option<PendingResponse>,
    credential_lock: LockGuard,
    _login_lock: LockGuard,
}

/// Performs one login. `login_lock` comes from [`lock_login`].
pub async fn log_in<'a>(
    ctx: &TrustedContext<'a>,
    login_lock: LockGuard,
    args: &LoginOptions,
    trigger: Trigger<'_>,
) -> Result<LoggedIn<'a>, Error> {
    if let Some(source) = &ctx.settings.workload {
        let credential = workload_credential(ctx, source).await?;
        return Ok(LoggedIn::Credential(credential.into()));
    }

    // Record each failure for the processes that are waiting, and so that kubectl's next attempt
    // does not prompt the user again.
    let refreshed = trust::refresh_pins(ctx, args).await;
    let (ctx, idp, flow) = refreshed.inspect_err(|error| ctx.attempts().record_failure(error))?;

    let stage = Cell::new(Stage::BeforePrompt);
    let pending = PendingLogin::new(&ctx);
    let authenticated = async {
        let provider = discover(&ctx).await?;
        let live = LiveSessions::find(&ctx).await;
        let commitment = commit_to_key(&ctx).await?;

        let input = FlowInput {
            context: &ctx,
            provider: &provider,
            idp: &idp,
            nonce: &commitment.nonce,
            args,
            trigger,
            stage: &stage,
            pending: Some(&pending),
        };
        let (tokens, browser) = input.tokens(flow).await?;
        Ok((commitment, tokens, browser, live))
    }
    .await;

    pending.clear();
    let (commitment, tokens, browser, live) = authenticated
        .inspect_err(|error| ctx.session_attempts().record_failure_at(stage.get(), error))?;

    let account = tokens.id_token.display_name.clone();
    match start_session(&ctx, &commitment, tokens, trigger, &live).await {
        Ok((session, credential_lock)) => Ok(LoggedIn::Session(Box::new(Login {
            ctx,
            session,
            account,
            browser,
            credential_lock,
            _login_lock: login_lock,
        }))),
        Err(error) => report(&ctx, browser, &account, Err(error)).await,
    }
}

impl Login<'_> {
    /// Reports the result of the first certificate request to the browser, the terminal and the
    /// waiting processes.
    async fn finish(self, result: Result<Credential, Error>) -> Result<Credential, Error> {
        let ctx = &self.ctx;
        let result = result.map_err(|error| self.record_rejection(error));
        drop(self.credential_lock);
        let credential = report(ctx, self.browser, &self.account, result).await?;

        ctx.advise(&self.session);
        for warning in &credential.warnings {
            ctx.say(&format!(
                "{warning}\n  next: if you lack access that you need, send this message to your \
                 platform team"
            ));
        }
        if let Some(warning) = ca_expiry::warning(&ctx.pins, ctx.clock.now()) {
            ctx.say(&format!("WARNING: {warning}\n  next: {}", ca_expiry::HINT));
        }
        warn_about_header_limit(ctx, &credential).await;
        Ok(credential)
    }

    fn record_rejection(&self, error: Error) -> Error {
        let attempts = self.ctx.attempts();

        attempts.record_failure(&error);
        // Without this record, every later command could prompt for a login that cannot succeed.
        if let Error::Issuer(rejection) = &error
            && rejection.is_permanent()
        {
            attempts.record_rejected_login(&self.session, rejection.login_after());
            if rejection.refresh_or_login_may_help() {
                return Error::RejectedAfterLogin(rejection.to_string());
            }
        }
        error
    }
}

/// Shows the result of a login in the browser, and records a failure.
async fn report<T>(
    ctx: &TrustedContext<'_>,
    browser: Option<PendingResponse>,
    account: &str,
    result: Result<T, Error>,
) -> Result<T, Error> {
    if let Some(browser) = browser {
        browser::show_result(browser, result.as_ref().map(|_| (account, &ctx.pins))).await;
    }
    result.inspect_err(|error| {
        ctx.session_attempts()
            .record_failure_at(Stage::AfterPrompt, error)
    })
}

async fn discover(ctx: &TrustedContext<'_>) -> Result<Provider, Error> {
    let idp = &ctx.pins.identity_provider;
    let ca = idp.ca(ctx.settings)?;
    Ok(Provider::discover(idp, ctx.settings.trust(ca.as_deref())).await?)
}

/// Chooses the session key: the configured key in the SSH agent, or else a new one. The result has
/// the nonce that binds the ID token to this key.
async fn commit_to_key(ctx: &TrustedContext<'_>) -> Result<Commitment, Error> {
    let key = match &ctx.settings.file.session_key {
        Some(fingerprint) => ctx
            .agent()
            .find(fingerprint)
            .await
            .map_err(IssuerError::from)?
            .into(),
        None => SessionKey::generate()?.1,
    };
    Ok(Commitment::with_key(key, ctx.issuer_time())?)
}

/// Detects clock skew by comparing the start of the login (issuer's clock) with the ID token's
/// `iat` (identity provider's clock).
///
/// `iat` must lie between the start of the login and its timeout, give or take [`LEEWAY`] and
/// allowing for a provider that backdates its tokens. With more skew, the session would expire
/// early or never become valid, at every cluster that shares it. The local clock serves as the
/// reference to decide which of the two clocks the error reports as wrong.
fn check_clocks(
    pins: &TrustedIssuer,
    login_time: OffsetDateTime,
    iat: OffsetDateTime,
    timeout: Duration,
) -> Result<(), Error> {
    let offset = pins.clock_offset();
    let iat_delay = iat - login_time;
    let backdating = time::Duration::seconds(seconds_dated_back(&pins.identity_provider.issuer));
    let is_plausible =
        |delay: time::Duration| delay >= -LEEWAY - backdating && delay <= LEEWAY + timeout;
    if is_plausible(iat_delay) {
        return Ok(());
    }

    let issuer = format!("the issuer {}", pins.url);
    let (server, skew, reference_clocks) = if offset.abs() <= LEEWAY {
        let idp = format!("the identity provider {}", pins.identity_provider.issuer);
        (idp, iat_delay, "the issuer's and this machine's")
    } else if is_plausible(iat_delay + offset) {
        (
            issuer,
            -iat_delay,
            "the identity provider's and this machine's",
        )
    } else {
        let reference_clocks =
            "the identity provider's, and this machine's clock differs from both";
        (issuer, -iat_delay, reference_clocks)
    };
    Err(Error::ClockSkew {
        server,
        offset_text: describe_offset(skew),
        reference_clocks,
    })
}

/// Replaces the old session for all clusters that share it. Also returns the lock for the first
/// certificate request.
async fn start_session(
    ctx: &TrustedContext<'_>,
    commitment: &Commitment,
    tokens: Tokens,
    trigger: Trigger<'_>,
    live: &LiveSessions,
) -> Result<(Session, LockGuard), Error> {
    let timeout = ctx.settings.login_timeout();
    let login_time = commitment.login_time();
    if let Err(error) = check_clocks(&ctx.pins, login_time, tokens.id_token.iat, timeout) {
        // The timer stops while the machine is suspended, so a login can finish after its timeout.
        // Do not report that as clock skew.
        let has_timed_out = ctx.issuer_time() - login_time > LEEWAY + timeout;
        if has_timed_out {
            return Err(Error::LoginTimeout(timeout.as_secs()));
        }
        return Err(error);
    }

    let account = tokens.id_token.display_name.clone();
    let mut session = Session::new(commitment, tokens);
    session.tenant = ctx.pins.identity_provider.tenant.clone();
    let ca = ctx.pins.identity_provider.ca(ctx.settings)?;
    session.idp_ca = Some(ca.map_or(LoginCa::System, LoginCa::Pem));

    // The keyring may have recovered while the user logged in.
    ctx.store.forget_timeout();

    let may_switch_account = trigger == Trigger::LoginCommand;
    if !may_switch_account && would_replace_other_account(ctx, &session)? {
        return Err(Error::AccountMismatch {
            account_name: account,
            issuer: ctx.issuer.clone(),
            profile: ctx.settings.profile.clone(),
        });
    }

    handover::announce_end_of_streams(ctx, &session, live).await;
    let credential_lock = ctx.lock_credential().await?;
    replace_session(ctx, &mut session, live).await?;

    if let Some(other_profile) = profile_of_same_account(ctx, &session) {
        ctx.say(&format!(
            "the profiles {} and {} now use the same account, {}: your browser was already logged \
             in with it\n  next: to use another account, run this command and open the URL that it \
             prints in a private window: {} --flow paste",
            Escaped(&ctx.settings.profile),
            Escaped(&other_profile),
            Escaped(&account),
            login_command(ctx.issuer.as_str(), &ctx.settings.profile),
        ));
    }

    ctx.record_session_use(&session);
    Ok((session, credential_lock))
}

/// Warns if a proxy in front of the gateway rejects the user's bearer token as too large, because
/// kubectl would show only the proxy's error page. The gateway is probed only if the token may
/// exceed a common header limit.
async fn warn_about_header_limit(ctx: &TrustedContext<'_>, credential: &Credential) {
    /// The smallest common header limit is 8 KiB. Some proxies apply it to all headers together, so
    /// leave room for the other headers.
    const SAFE_TOKEN_BYTES: usize = 7 * 1024;

    let (Some(gateway), Some(token)) = (&credential.gateway, &credential.bearer_token) else {
        return;
    };
    let token_bytes = token.expose().len();
    if token_bytes <= SAFE_TOKEN_BYTES {
        return;
    }

    let target = proxy::Target {
        issuer: &ctx.pins,
        bearer_tokens: gateway.bearer_tokens,
        token_bytes: Some(token_bytes),
        route: ctx.route,
    };
    for warning in target.warnings(ctx.settings).await {
        ctx.say(&warning);
    }
}

#[cfg(test)]
mod tests {
    use gatepass_api::Token;
    use gatepass_api::gateway::{Authentication, BearerTokens, probe};

    use super::*;
    use crate::os::clock::from_unix;
    use crate::testing::fake_cluster::FakeCluster;
    use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL, fresh_credential};
    use crate::testing::fixtures::pinned;

    #[test]
    fn selects_requested_or_best_available_flow() {
        let both = [Flow::Browser, Flow::Device];
        for (requested_flow, has_browser, offered, expected) in [
            (None, true, &both[..], Some(SupportedFlow::Browser)),
            (None, false, &both, Some(SupportedFlow::Device)),
            (None, false, &both[..1], Some(SupportedFlow::Browser)),
            (None, true, &both[1..], Some(SupportedFlow::Device)),
            (
                Some(LoginFlow::Paste),
                false,
                &both,
                Some(SupportedFlow::Browser),
            ),
            (
                Some(LoginFlow::Device),
                true,
                &both,
                Some(SupportedFlow::Device),
            ),
            (Some(LoginFlow::Device), true, &both[..1], None),
            (None, true, &[], None),
        ] {
            let mut home = FakeHome::new(UNREACHABLE_URL, true);
            home.settings.has_browser = has_browser;
            let args = LoginOptions {
                flow: requested_flow,
                ..LoginOptions::default()
            };
            let chosen = choose_flow(&home.context(), &args, offered);
            assert_eq!(
                chosen, expected,
                "{requested_flow:?} {has_browser} {offered:?}"
            );
        }
    }

    #[test]
    fn error_names_the_skewed_clock() {
        // Each argument is that clock's reading at the start of the login.
        let skew_message = |issuer: i64, idp: i64, machine: i64| {
            let trusted = TrustedIssuer {
                measured_offset: time::Duration::seconds(issuer - machine),
                ..pinned()
            };
            let result = check_clocks(
                &trusted,
                from_unix(issuer),
                from_unix(idp),
                Duration::from_secs(180),
            );
            result
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default()
        };

        assert_eq!(
            [skew_message(1000, 970, 0), skew_message(1000, 1210, 0)],
            ["", ""]
        );

        let mut entra = pinned();
        entra.identity_provider.issuer = "https://login.microsoftonline.com/T/v2.0".into();
        let check_entra =
            |iat| check_clocks(&entra, from_unix(1000), from_unix(iat), Duration::ZERO);
        assert!(check_entra(670).is_ok());
        let error = check_entra(669).unwrap_err();
        assert!(error.to_string().contains("331 s behind"), "{error}");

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

    #[tokio::test]
    async fn probes_header_limit_only_for_large_token() {
        let cluster = FakeCluster::start();
        let home = cluster.home();
        let mut credential = fresh_credential("alice");
        credential.gateway = Some(Authentication::new(true, BearerTokens::Always));

        for (bytes, probes) in [(7000, false), (8000, true)] {
            credential.bearer_token = Some(Token::new("t".repeat(bytes)));

            warn_about_header_limit(&home.context().pinned().unwrap(), &credential).await;

            assert_eq!(!cluster.requests(probe::PATH).is_empty(), probes);
        }
    }
}
