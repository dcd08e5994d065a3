//! The browser flow, which redirects to a loopback address on this machine (RFC 8252). A browser on
//! another device cannot reach that address, so the user pastes the redirect URL instead.

mod launch;
mod loopback;
mod page;
mod paste;

use std::convert::Infallible;
use std::io::{self, IsTerminal as _};
use std::pin::pin;
use std::time::Duration;

use futures_util::future::OptionFuture;
use gatepass_terminal::Screen;
use loopback::Loopback;
pub(super) use loopback::PendingResponse;
use url::Url;

use super::{FlowInput, LoginOptions, opens_browser};
use crate::auth::attempts::Stage;
use crate::auth::context::AuthContext;
use crate::auth::credential_renewal::NO_SESSION;
use crate::config::trusted_issuers::TrustedIssuer;
use crate::error::Error;
use crate::oidc::ErrorKind;
use crate::session::Tokens;

const REVEAL_INTERVAL: Duration = Duration::from_secs(10);
/// A login with single sign-on usually finishes within this time, and then needs no instructions.
const INSTRUCTIONS_DELAY: Duration = Duration::from_secs(5);

/// Opens the provider's login page and exchanges the authorization code for tokens. The browser
/// then waits for [`show_result`].
pub(super) async fn get_tokens(
    input: &FlowInput<'_>,
) -> Result<(Tokens, Option<PendingResponse>), Error> {
    let ctx = input.context;
    let port = input.idp.redirect_port;
    let listen_error = |error| {
        let port = port.map(|port| format!(":{port}"));
        Error::Listen(port.unwrap_or_default(), error)
    };

    let can_paste = ctx.ui.interactive();
    let (port, listener) = match (Loopback::bind(port).await, port) {
        (Ok(listener), _) => (listener.port(), Some(listener)),
        // The port is in use, perhaps by another user's login. Pasting needs no listener.
        (Err(error), Some(port)) if can_paste => {
            let error = listen_error(error);
            ctx.say(&format!("{error}, so you must paste the final URL"));
            (port, None)
        }
        (Err(error), _) => return Err(listen_error(error)),
    };

    let redirect_uri = loopback::redirect_uri(port);
    let authorization = input
        .provider
        .authorize(&redirect_uri, input.nonce, input.idp);
    let opened = launch_for_login(input, &authorization.url, listener.is_some())?;

    // Let the user paste the redirect URL even if a browser opened, because the browser may be on
    // an unattended desktop, such as the one where tmux was started. In that case, read standard
    // input only if it is a terminal, so as not to consume a script's input.
    let reads_input = can_paste && (!opened || io::stdin().is_terminal());
    let mut lines = reads_input.then(|| ctx.ui.lines());

    let paste_uri = reads_input.then_some(&redirect_uri);
    let delayed_instructions = announce(input, &authorization.url, opened, paste_uri);
    input.stage.set(Stage::AfterPrompt);
    if listener.is_some()
        && let Some(pending) = input.pending
    {
        pending.publish(&authorization.url, opened);
    }

    let timeout = ctx.settings.login_timeout();
    let response = async {
        let callback = listener.map(|listener| listener.wait_for_redirect(&authorization.state));
        let mut callback = pin!(OptionFuture::from(callback));
        loop {
            let text = tokio::select! {
                Some(result) = &mut callback => {
                    return result.map(|(redirect, browser)| (redirect, Some(browser)));
                }
                Some(text) = async { lines.as_mut()?.next().await } => text,
                // The port was in use, so there is no listener, and the input has ended.
                else => return Err(io::ErrorKind::AddrInUse.into()),
            };
            match paste::parse(&text, &redirect_uri, &authorization.state) {
                Ok(redirect) => return Ok((redirect, None)),
                Err(problem) => ctx.prompt(&format!(
                    "{problem}\n  Paste the correct URL and press Enter:"
                )),
            }
        }
    };

    let instruct_later = async {
        if let Some(instructions) = delayed_instructions {
            tokio::time::sleep(INSTRUCTIONS_DELAY).await;
            ctx.ui.say(&instructions);
        }
        reveal_url_later(ctx).await
    };

    let timed_out = |_| Error::LoginTimeout(timeout.as_secs());
    let response = tokio::select! {
        response = tokio::time::timeout(timeout, response) => response,
        never = instruct_later => match never {},
    };
    // Restore the terminal now, so that Ctrl-C works while the provider is slow.
    drop(lines);
    let (response, browser) = response.map_err(timed_out)?.map_err(listen_error)?;

    match input.provider.redeem(authorization, response).await {
        Ok(tokens) => Ok((tokens, browser)),
        Err(error) => {
            let error = error.into();
            if let Some(browser) = browser {
                show_result(browser, Err(&error)).await;
            }
            Err(error)
        }
    }
}

/// Returns whether a browser opened. Fails if none did, and there is no terminal to paste into.
fn launch_for_login(input: &FlowInput<'_>, url: &Url, is_listening: bool) -> Result<bool, Error> {
    let ctx = input.context;
    let has_terminal = ctx.ui.interactive();

    // Record the browser launch first, so that the next process does not open another browser.
    // Without a terminal, open a browser only if that record was written, or a background process
    // could open one on every run.
    let attempts = ctx.attempts();
    let is_recorded = attempts.record_browser_opened();
    let may_open = is_listening && (is_recorded || has_terminal);
    let opened = may_open && open(ctx, input.args, url);
    if has_terminal {
        return Ok(opened);
    }

    if !opened {
        attempts.forget_browser_opened();
        return Err(ctx.login_required("no browser could be opened".into()));
    }

    // Do not count a page that confirms an action, because completing it does not record a login.
    if input.pending.is_some() {
        ctx.session_attempts().record_unanswered_page();
    }
    Ok(true)
}

/// Asks the user to log in. At a terminal where a browser has opened, that takes one line, and this
/// returns the instructions to show if the login does not finish soon.
fn announce(
    input: &FlowInput<'_>,
    url: &Url,
    opened: bool,
    paste_uri: Option<&Url>,
) -> Option<String> {
    const FALLBACK: &str = "If no page opens, use this URL:";

    let ctx = input.context;
    let title = input.title();
    let mut steps = format!("\n  {url}");
    if let Some(redirect_uri) = paste_uri {
        steps += &format!(
            "\n  If the browser's final page does not confirm the login, copy its URL \
             ({redirect_uri}?…), paste it here, and press Enter."
        );
    }

    if !opened {
        ctx.prompt(&format!("{title} with a browser on any device:{steps}"));
        return None;
    }
    if Screen::stderr().is_none() {
        ctx.say(&format!("{title} with your browser. {FALLBACK}{steps}"));
        return None;
    }

    // The most common reason says nothing new, and the line would not fit 80 columns with it.
    let title = title.trim_end_matches(&format!(" ({NO_SESSION})"));
    ctx.say(&format!("{title} with your browser"));
    Some(format!("  {FALLBACK}{steps}"))
}

/// Shows a message with a login URL. The user depends on it only if no browser has opened the page.
pub(super) fn show_url(ctx: &AuthContext<'_>, message: &str, opened: bool) {
    if opened {
        ctx.say(message);
    } else {
        ctx.prompt(message);
    }
}

/// A launcher can fail after it seemed to have opened the page. If stderr is captured, the user
/// would then wait at a blank screen.
pub(super) async fn reveal_url_later(ctx: &AuthContext<'_>) -> Infallible {
    loop {
        tokio::time::sleep(REVEAL_INTERVAL).await;
        ctx.ui.reveal();
    }
}

/// Opens a login page if the login uses a browser on this machine. Returns whether it did.
pub(super) fn open(context: &AuthContext<'_>, args: &LoginOptions, url: &Url) -> bool {
    let command = args.browser_command.as_ref().map(std::slice::from_ref);
    let command = command.or(context.settings.file.browser_command.as_deref());
    let report = |problem: String| context.say(&problem);

    opens_browser(context, args)
        && launch::open(command, context.settings.browser.as_deref(), url, report)
            .inspect_err(|error| tracing::debug!(%error, "cannot open a browser"))
            .is_ok()
}

/// Responds to the browser with the logged-in user and cluster, or with the error.
pub(super) async fn show_result(
    browser: PendingResponse,
    outcome: Result<(&str, &TrustedIssuer), &Error>,
) {
    let page = match outcome {
        Ok((user, trusted)) => page::logged_in(
            user,
            &trusted.cluster_name,
            &trusted.identity_provider.issuer,
        ),
        // Omit the provider's message: it came from the browser's request, and the page must not
        // reflect any part of that request.
        Err(Error::Oidc(error)) if matches!(error.kind, ErrorKind::Refused | ErrorKind::Scopes) => {
            page::refused(error.code())
        }
        Err(error) => page::not_logged_in(&error.to_string()),
    };
    browser.respond(page).await;
}
