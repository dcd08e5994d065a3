//! Finds the gateway of a kubeconfig context, and obtains and revokes scoped credentials there.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use gatepass_api::CertificateResponse;
use gatepass_client::auth::context::{AuthContext, TrustedContext};
use gatepass_client::auth::exchange::{self, Scope};
use gatepass_client::auth::login::{self, PinnedSession};
use gatepass_client::auth::logout::{LOGOUT_TIMEOUT, revoke_at};
use gatepass_client::auth::streams::HeldLease;
use gatepass_client::config::settings::{Settings, TokenSource};
use gatepass_client::error::{CommandError, Error};
use gatepass_client::exec_credential::ExecCluster;
use gatepass_client::issuer::{Fallback, IssuerError};
use gatepass_client::keys::CredentialKey;
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::Terminal;
use gatepass_client::session::Session;
use gatepass_client::ssh_agent;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::hints::{SETUP_HINT, login_command};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::timeout;

use crate::kubernetes::context::resolve;
use crate::kubernetes::kubeconfig::Context;
use crate::kubernetes::target::Resolver;
use crate::system::System;

/// A trusted issuer that is also its cluster's gateway.
pub struct Gateway<'a> {
    pub context: TrustedContext<'a>,
    /// The selected kubeconfig context.
    pub source: &'a Context,
    pub cluster: &'a ExecCluster,
    /// Set if kubectl logs in to this context as a workload, and not with the user's session.
    pub workload: Option<&'a TokenSource>,
    session: PinnedSession,
    /// The newest token from [`Gateway::issue_token`].
    pub lease: HeldLease,
}

/// Whether a command opens a login page when it has no terminal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum BrowserPolicy {
    /// For commands that only run at a user's request.
    Always,
    /// Follows `browserWithoutTerminal`, because an editor may start the command unnoticed.
    AsConfigured,
}

#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    #[error(
        "this command requires the Gatepass gateway, but this context connects directly to the API \
         server"
    )]
    Direct,
    #[error("none of your contexts uses the gateway {}", Escaped(.0))]
    NoContext(String),
    #[error("the context {} does not use the gateway {}", Escaped(.0), Escaped(.1))]
    OtherIssuer(String, String),
    #[error("these contexts use the gateway with different profiles: {}", Escaped(.0.join(", ")))]
    Ambiguous(Vec<String>),
}

impl CommandError for ContextError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Direct => "select another context with --context",
            // Do not suggest a setup command with this URL, because the requester chose it.
            Self::NoContext(_) => SETUP_HINT,
            Self::OtherIssuer(..) => "omit --context",
            Self::Ambiguous(_) => "select one with --context",
        };
        Some(hint.into())
    }

    fn is_usage_error(&self) -> bool {
        true
    }
}

/// Replaces [`Error::LoginRequired`] at a Windows console, where it would ask for a terminal.
#[derive(Debug, thiserror::Error)]
#[error("a login is needed, but on Windows this command cannot prompt for one")]
struct CannotPrompt {
    login_command: String,
}

impl CommandError for CannotPrompt {
    fn hint(&self) -> Option<String> {
        Some(format!("log in first: {}", self.login_command))
    }
}

fn explain_at_windows_console(error: Error) -> Error {
    let Error::LoginRequired {
        issuer, profile, ..
    } = &error
    else {
        return error;
    };

    let login_command = login_command(issuer.as_str(), profile);
    CannotPrompt { login_command }.into()
}

impl Gateway<'_> {
    /// Runs `command` with the gateway of the selected kubeconfig context.
    pub fn run_command(
        source: &Context,
        browser: BrowserPolicy,
        system: &System<'_>,
        command: impl AsyncFnOnce(&Gateway<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let file = &system.read_config_file()?;
        let target = resolve(source, Resolver::new(system, file))?;
        if !target.uses_gateway() {
            return Err(ContextError::Direct.into());
        }

        block_on(async {
            let settings = Settings::for_user(&target.options(), system.env, file.clone())?;
            let store = settings.store(&system.paths)?;

            let has_terminal = io::stdin().is_terminal();
            let opens_browser = has_terminal
                || browser == BrowserPolicy::Always
                || settings.allows_browser_without_terminal();
            // Do not prompt on Windows, where a login that waits for a pasted URL would consume the
            // next input line meant for the program.
            let ui = Terminal {
                interactive: cfg!(unix) && has_terminal,
                opens_browser,
                ..Terminal::INTERACTIVE
            };
            let ctx = AuthContext {
                route: target.route.as_ref(),
                // The program sends its token by this route, which kubectl may not verify.
                fallback: Fallback::Never,
                ui: &ui,
                ..system.auth_context(settings.issuer()?, &settings, &store)
            };

            let gateway = Gateway {
                context: login::ensure_trusted(&ctx).await?,
                source,
                cluster: &target.info.cluster,
                workload: target.settings.workload.as_ref(),
                session: PinnedSession::default(),
                lease: HeldLease::default(),
            };
            match command(&gateway).await {
                Err(error) if cfg!(windows) && has_terminal => {
                    Err(explain_at_windows_console(error))
                }
                result => result,
            }
        })?
    }

    /// Calls `request` with the user's session. Only the command's first call may start a login;
    /// later calls must use the same session.
    pub async fn with_session<T>(
        &self,
        request: impl AsyncFn(&Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let attempt = async || self.session.with_session(&self.context, &request).await;
        login::retry_after_login(&self.context, attempt, async || Ok(())).await
    }

    /// Requests a gateway token for this key. If the issuer also returns a bearer token, it
    /// replaces the gateway token in `pass`.
    pub async fn issue_token(
        &self,
        key: &CredentialKey,
        scope: Scope<'_>,
    ) -> Result<CertificateResponse, Error> {
        let request = async |session: &Session| {
            exchange::certificate(&self.context, session, key.csr()?, scope).await
        };
        let mut issued = self.with_session(request).await?;
        self.lease.set(&self.context, &issued);

        if let Some(bearer) = issued.bearer_token {
            issued.response.pass = Some(bearer.expose().to_owned());
        }
        Ok(issued.response)
    }

    /// Parses a timestamp from the issuer and converts it to the local clock.
    pub fn local_time(&self, text: &str) -> Result<OffsetDateTime, Error> {
        let time = OffsetDateTime::parse(text, &Rfc3339).map_err(|error| {
            IssuerError::InvalidResponse(self.context.issuer.clone(), error.to_string())
        })?;
        Ok(time.saturating_sub(self.context.pins.clock_offset()))
    }

    /// Timeout for the cleanup request that a command sends to the issuer before it exits.
    pub fn cleanup_timeout(&self) -> Duration {
        LOGOUT_TIMEOUT + ssh_agent::extra_timeout(self.context.settings)
    }

    /// Revokes a scoped credential, so that copies of it stop working. `session_id` is the
    /// credential's own, not that of the user's login.
    pub async fn revoke(&self, session_id: &str) {
        let ctx = &self.context;
        // Use the session that obtained the credential, because the stored session may have been
        // deleted, or replaced by a login to another account.
        let Some(session) = self.session.get() else {
            return;
        };

        let agent = ctx.agent();
        let session_id = Some(session_id.to_owned());
        let revocation = revoke_at(session, &ctx.pins, ctx.route, ctx.clock, &agent, session_id);
        let reason = match timeout(self.cleanup_timeout(), revocation).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the issuer did not respond".into(),
        };

        ctx.say(&format!(
            "failed to revoke the program's token, so a copy of its credential directory would \
             work until the token expires: {reason}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL};

    use super::*;

    #[test]
    fn windows_console_is_not_asked_for_a_terminal() {
        let home = FakeHome::new(UNREACHABLE_URL, false);
        let error = home.context().login_required("there is no terminal".into());

        let error = explain_at_windows_console(error);

        let hint = error.hint().unwrap();
        assert!(!format!("{error} {hint}").contains("terminal"), "{error}");
        assert!(hint.contains("kubectl gatepass login https://"), "{hint}");
    }
}
