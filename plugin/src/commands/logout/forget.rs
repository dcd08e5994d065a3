//! `logout URL --forget`: ends the trust in an issuer.

use gatepass_client::auth::discard::discard_credentials;
use gatepass_client::config::settings::IssuerUrl;
use gatepass_client::error::Error;
use gatepass_client::os::paths::Paths;
use gatepass_client::text::escape;

use super::LogoutContext;

/// The history of a fleet stays, so that a cluster that returns with other pins is still reported
/// as changed.
pub(super) fn forget(ctx: &mut LogoutContext<'_>, url: &IssuerUrl, paths: &Paths) {
    if ctx.needs_retry {
        let message =
            format!("{url} is still trusted, so that the next logout can revoke its sessions");
        ctx.failures.messages.push(message);
        return;
    }

    if let Err(error) = remove(ctx, url, paths) {
        let hint = error.hint().unwrap_or_else(|| "log out again".into());
        ctx.failures
            .add(format!("{url} is still trusted: {error}"), hint);
        return;
    }

    ctx.ui.say(&match ctx.settings.file.issuer_settings(url) {
        Some(_) => format!(
            "kubectl-gatepass: WARNING: your settings still trust {url}\n  next: remove its entry \
             from `issuers` in {}",
            escape::path(&paths.config_file())
        ),
        None => format!("kubectl-gatepass: {url} is no longer trusted"),
    });
}

fn remove(ctx: &LogoutContext<'_>, url: &IssuerUrl, paths: &Paths) -> Result<(), Error> {
    discard_credentials(url.as_str(), ctx.store, paths)?;
    Ok(ctx.issuers_file.remove(url)?)
}
