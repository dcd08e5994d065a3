//! Checks the device flow by requesting a code, which expires unused.

use std::error::Error;
use std::time::Duration;

use gatepass_http::oauth;
use gatepass_http::oauth::device_code::{check_verification_urls, normalize};
use gatepass_http::oauth::login_probe::PLACEHOLDER;
use gatepass_transport::https::root_cause;
use oauth2::{
    AsyncHttpClient as _, DeviceAuthorizationUrl, PkceCodeChallenge, RequestTokenError, Scope,
    StandardDeviceAuthorizationResponse as DeviceCode,
};
use tokio::time::timeout;

use super::{CheckResult, LoginProbe, Passed, Warning};
use crate::oidc::code_flow::TokenTransport;

/// For both attempts together. The endpoint may be on a host that only users can reach.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Checks one client at the provider whose OIDC issuer URL is `issuer`.
pub(super) async fn check(login: &LoginProbe<'_>, issuer: &str) -> CheckResult {
    let name = format!("device flow with client ID {}", login.client.id);

    let timed_out = |_| Err("the request for a code timed out".into());
    match timeout(TIMEOUT, probe(login, issuer))
        .await
        .unwrap_or_else(timed_out)
    {
        Ok(()) => Passed(format!(
            "{name}: the provider issues codes. Its ID tokens must also have the nonce, which Dex \
             and authentik omit, so try `kubectl gatepass login --flow device`"
        )),
        Err(problem) => Warning(format!(
            "{name}: {problem}. If you cannot fix this at the provider, set {}.flows (the chart \
             value is idp.flows) to `[browser]`. Users without a browser then get the paste flow",
            login.key
        )),
    }
}

async fn probe(login: &LoginProbe<'_>, issuer: &str) -> Result<(), Box<dyn Error>> {
    let endpoint = login.endpoint("device_authorization_endpoint")?;
    let endpoint = DeviceAuthorizationUrl::from_url(endpoint);

    // Like the plugin, try with PKCE and then without: a provider may require or reject it.
    let (challenge, _) = PkceCodeChallenge::new_random_sha256();
    let mut result = request_code(login, &endpoint, Some(&challenge)).await;
    if result.is_err() {
        result = request_code(login, &endpoint, None).await.or(result);
    }
    let code = result.map_err(|reason| format!("the request for a code failed ({reason})"))?;

    check_verification_urls(&code, issuer)
        .map_err(|problem| format!("the plugin will refuse this provider's codes: {problem}"))?;
    Ok(())
}

async fn request_code(
    login: &LoginProbe<'_>,
    endpoint: &DeviceAuthorizationUrl,
    challenge: Option<&PkceCodeChallenge>,
) -> Result<DeviceCode, String> {
    let client = oauth::client(&login.client.id, login.secret)
        .set_device_authorization_url(endpoint.clone());
    let mut request = client
        .exchange_device_code()
        .add_scope(Scope::new(login.scopes.clone()))
        .add_extra_param("nonce", PLACEHOLDER);
    if let Some(challenge) = challenge {
        request = request
            .add_extra_param("code_challenge", challenge.as_str())
            .add_extra_param("code_challenge_method", challenge.method().as_str());
    }

    let transport = TokenTransport::new(login.http, &login.client.id, login.secret);
    let send = |request| async { transport.call(request).await.map(normalize) };
    let response = request.request_async(&send).await;

    response.map_err(|error| match error {
        RequestTokenError::ServerResponse(refusal) => oauth::single_line(&refusal.to_string()),
        RequestTokenError::Request(error) => root_cause(&error).to_string(),
        RequestTokenError::Parse(..) | RequestTokenError::Other(_) => {
            "the response is neither a device code nor an OAuth error".to_owned()
        }
    })
}
