//! Handles proxies that terminate or inspect TLS during `setup`.

use data_encoding::BASE64;
use gatepass_api::Code;
use gatepass_api::gateway::{Authentication, Discovery};
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::login::{self, LoginOptions};
use gatepass_client::config::settings::Settings;
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::error::Error;
use gatepass_client::http::Trust;
use gatepass_client::issuer::proxy::{Interception, Target};
use gatepass_client::issuer::{IssuerClient, IssuerError};
use gatepass_client::os::terminal::Ui;
use gatepass_client::text::escape;
use serde_json::Value;

use super::ca::{reject_identity_provider, require_issuer};

/// Like [`login::propose_pins`], with a specific error if the URL is not an issuer's, or if a proxy
/// has replaced the issuer's certificate. Any other certificate that `ca` does not verify fails
/// with `unknown_ca`.
pub(super) async fn propose_pins(
    ctx: &AuthContext<'_>,
    ca: Option<String>,
    args: &LoginOptions,
    previous_pins: Option<&TrustedIssuer>,
    unknown_ca: Error,
) -> Result<(TrustedIssuer, Discovery), Error> {
    let proposal = login::propose_pins(ctx, ca.clone(), args, previous_pins).await;
    let Err(Error::Issuer(error)) = &proposal else {
        return proposal;
    };

    if error.is_unknown_ca() || matches!(error, IssuerError::InvalidResponse(..)) {
        reject_identity_provider(ctx.issuer).await?;
    }
    if !ctx.issuer.path().is_empty()
        && (error.is_unknown_ca() || error.code() == Some(&Code::NotFound))
    {
        require_issuer(ctx.issuer).await?;
    }
    if !error.is_unknown_ca() {
        return proposal;
    }

    let interception = Interception::detect(ctx.issuer.as_str(), ca.as_deref()).await;
    Err(interception.map_or(unknown_ca, Error::from))
}

/// Reminds the user, before the confirmation prompt, if `proxyCertificateAuthority` is set.
pub(super) fn show_proxy_ca(settings: &Settings, ui: &dyn Ui) {
    if let Some(path) = &settings.file.proxy_certificate_authority {
        ui.say(&format!(
            "kubectl-gatepass: the plugin and kubectl also trust the CA in {} \
             (proxyCertificateAuthority); a proxy with this CA can read your tokens and requests",
            escape::path(path)
        ));
    }
}

/// Adds `proxyCertificateAuthority` to a gateway's cluster entry, so that kubectl trusts the proxy.
/// In direct mode, the entry stays unchanged, because the API server needs client certificates,
/// which an inspecting proxy cannot forward.
pub(super) async fn add_proxy_ca(ctx: &AuthContext<'_>, cluster: &mut Value) {
    const KEY: &str = "certificate-authority-data";

    let Some(proxy_ca) = &ctx.settings.proxy_ca else {
        return;
    };
    if cluster["server"] != ctx.issuer.as_str() {
        return;
    }

    let bundle = match cluster[KEY].as_str() {
        Some(cluster_ca) => {
            let cluster_ca = BASE64.decode(cluster_ca.as_bytes()).unwrap_or_default();
            [cluster_ca.trim_ascii_end(), b"\n", proxy_ca.as_bytes()].concat()
        }
        None if system_cas_suffice(ctx).await => return,
        None => {
            ctx.say(&format!(
                "WARNING: the kubeconfig entry for {} will work only through the proxy, because \
                 kubectl cannot use both the system's CAs and the proxy's CA\n  next: to use the \
                 entry on other networks too, add the proxy's CA to the system's trust store and \
                 run setup again",
                ctx.issuer
            ));
            proxy_ca.clone().into_bytes()
        }
    };
    cluster[KEY] = BASE64.encode(&bundle).into();
}

/// Whether the system's CAs can verify the connection, either because the proxy does not inspect
/// this issuer's traffic or because the system trusts the proxy's CA.
async fn system_cas_suffice(ctx: &AuthContext<'_>) -> bool {
    let Ok(client) = IssuerClient::new(ctx.issuer, Trust::only(None), None, ctx.clock) else {
        return false;
    };
    !client
        .discovery()
        .await
        .is_err_and(|error| error.is_unknown_ca())
}

/// Warns if a proxy would break kubectl's requests. `setup` still writes the kubeconfig entry,
/// because it will work on another network or after the proxy is fixed.
pub(super) async fn warn_if_incompatible(
    ctx: &AuthContext<'_>,
    issuer: &TrustedIssuer,
    gateway: Option<&Authentication>,
) {
    let Some(gateway) = gateway else { return };
    let target = Target {
        issuer,
        bearer_tokens: gateway.bearer_tokens,
        token_bytes: None,
        route: None,
    };
    for warning in target.warnings(ctx.settings).await {
        ctx.say(&warning);
    }
}

#[cfg(test)]
mod tests {
    use gatepass_client::testing::fake_home::FakeHome;
    use gatepass_client::testing::fake_issuer::{OWN_CA, fake_server};
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn adds_proxy_ca_only_where_kubectl_needs_it() {
        let issuer = fake_server(vec![(200, Value::Null)]);
        let mut home = FakeHome::new(&issuer.url, true);
        home.settings.proxy_ca = Some("proxy\n".into());
        let ca_after = async |server: &str, ca: Option<&str>| {
            let ca = ca.map(|ca| BASE64.encode(ca.as_bytes()));
            let mut cluster = json!({"server": server, "certificate-authority-data": ca});
            add_proxy_ca(&home.context(), &mut cluster).await;
            let ca = cluster["certificate-authority-data"].as_str()?;
            String::from_utf8(BASE64.decode(ca.as_bytes()).unwrap()).ok()
        };
        assert_eq!(
            ca_after(&issuer.url, Some("own")).await.unwrap(),
            "own\nproxy\n"
        );
        assert_eq!(
            ca_after("https://api.example.com", Some("own"))
                .await
                .unwrap(),
            "own"
        );
        // The system's CAs do not verify the fake issuer.
        assert_eq!(ca_after(&issuer.url, None).await.unwrap(), "proxy\n");
    }

    #[tokio::test]
    async fn distinguishes_interception_from_changed_ca() {
        let pinned_ca = fake_server(Vec::new()).ca;
        let (same_ca, other_ca, not_found) = (
            (200, json!(pinned_ca)),
            (200, json!(OWN_CA)),
            (404, Value::Null),
        );
        for (ca_response, expected_ca, is_intercepted) in [
            (same_ca.clone(), Some(pinned_ca.as_str()), true),
            (other_ca, Some(&pinned_ca), false),
            (not_found.clone(), Some(&pinned_ca), false),
            (not_found, None, true),
            (same_ca, None, false),
        ] {
            let server = fake_server(vec![ca_response]);
            let detected = Interception::detect(&server.url, expected_ca).await;
            assert_eq!(detected.is_some(), is_intercepted, "{detected:?}");
        }
    }
}
