//! The device flow: the user enters a code in a browser on any device.

use std::io::{self, Write as _};
use std::pin::pin;
use std::time::Duration;

use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};
use tokio::time::error::Elapsed;
use tokio::time::timeout;

use super::FlowInput;
use crate::auth::attempts::Stage;
use crate::error::Error;
use crate::os::platform::is_in_raw_mode;
use crate::os::terminal;
use crate::session::Tokens;
use crate::text::escape::Escaped;

/// Shows the code and waits for the user to approve the login.
pub(super) async fn get_tokens(input: &FlowInput<'_>) -> Result<Tokens, Error> {
    if !input.context.ui.interactive() {
        let reason = "there is no terminal to show a device code on";
        return Err(input.context.login_required(reason.into()));
    }

    let authorization = input
        .provider
        .authorize_device(input.nonce, input.idp)
        .await?;
    let code = &authorization.code;

    // Some providers never report that the user declined, so the wait needs a timeout.
    let limit = code
        .expires_in()
        .min(input.context.settings.login_timeout());
    let qr = code.verification_uri_complete();
    let qr = qr.and_then(|url| qr_code(url.secret(), terminal::columns()));
    input.stage.set(Stage::AfterPrompt);
    input.context.prompt(&format!(
        "{} with a browser on any device\
         \n  open      {}\
         \n  and type  {}\n{}  waiting for you to finish there; the code is valid for {} s",
        input.title(),
        Escaped(code.verification_uri().as_str()),
        Escaped(code.user_code().secret()),
        qr.unwrap_or_default(),
        limit.as_secs(),
    ));
    if let Some(pending) = input.pending {
        pending.publish_code(code.verification_uri().url(), code.user_code().secret());
    }

    let polling = input
        .provider
        .poll_for_tokens(&authorization, input.nonce, input.idp);
    let tokens = wait_with_countdown(limit, polling).await;
    Ok(tokens.map_err(|_| Error::LoginTimeout(limit.as_secs()))??)
}

/// Waits up to `limit` for `work`. On a terminal, shows a countdown that is erased afterwards.
async fn wait_with_countdown<T>(
    limit: Duration,
    work: impl Future<Output = T>,
) -> Result<T, Elapsed> {
    let mut work = pin!(timeout(limit, work));
    let show = |text: &str| {
        if terminal::columns() > 0 && !is_in_raw_mode(io::stderr()) {
            let _ = write!(io::stderr(), "\r{text:20}\r");
        }
    };
    let mut seconds_left = limit.as_secs();
    loop {
        show(&format!("  {seconds_left} s left"));
        if let Ok(result) = timeout(Duration::from_secs(1), &mut work).await {
            show("");
            return result;
        }
        seconds_left = seconds_left.saturating_sub(1);
    }
}

/// Renders a URL as a QR code, if it fits in `columns`.
fn qr_code(url: &str, columns: usize) -> Option<String> {
    /// The width of the blank margin around the QR code, left and right combined.
    const QUIET_ZONE: usize = 8;
    let code = QrCode::with_error_correction_level(url, EcLevel::L).ok()?;
    let mut image = code.render::<Dense1x2>();
    // Invert the colors, because most terminals have a dark background.
    let image = image
        .dark_color(Dense1x2::Light)
        .light_color(Dense1x2::Dark);
    (code.width() + QUIET_ZONE <= columns).then(|| image.build() + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_qr_code_only_if_it_fits() {
        let url = "https://idp.example.com/device?user_code=WDJB-MJHT";
        let code = qr_code(url, 80).unwrap();
        let width = code.lines().map(|line| line.chars().count()).max().unwrap();
        assert!(code.lines().count() < 24, "{code}");
        assert!(qr_code(url, width).is_some() && qr_code(url, width - 1).is_none());
    }
}
