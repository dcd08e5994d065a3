//! Checks that an identity provider is reachable and accepts login requests.

mod device;

use std::cell::Cell;
use std::error::Error;

use gatepass_api::Flow;
use gatepass_core::cluster::{BrowserAuth, JwtAuthenticator};
use gatepass_core::policy::mapping::google;
use gatepass_core::token::id_token::{Algorithm, KeySetError};
use gatepass_core::token::idp::{Client, IdentityProvider};
use gatepass_http::oauth;
use gatepass_http::oauth::login_probe::{
    LoginRequest, PLACEHOLDER, Verdict, loopback_redirect_uri,
};
use gatepass_transport::https::root_cause;
use oauth2::{
    AsyncHttpClient as _, AuthorizationCode, PkceCodeVerifier, RedirectUrl, RequestTokenError,
    TokenUrl,
};
use reqwest::StatusCode;
use serde_json::{Map, Value};
use strsim::osa_distance;
use url::Url;

use super::CheckResult::{self, Failed, Passed, Warning};
use super::{CheckOutcome, check_result};
use crate::oidc::code_flow::TokenTransport;
use crate::oidc::jwks::{FetchError, Fetcher, supported_scopes};

const AUTHORIZATION_ENDPOINT: &str = "authorization_endpoint";
const TOKEN_ENDPOINT: &str = "token_endpoint";

/// The configuration key of the browser login.
const WEB_KEY: &str = "web";

/// Checks one provider. `key` is its configuration key, such as `authentication.jwt[0]`.
pub(super) async fn check(key: String, authenticator: &JwtAuthenticator) -> Vec<CheckResult> {
    let idp = &authenticator.idp;
    let name = format!("identity provider {}", idp.issuer);
    let (metadata, fetcher) = match fetch_metadata(idp).await {
        Ok(fetched) => fetched,
        Err(error) => {
            return vec![Failed(format!(
                "{name}: {error}. Check {key}.issuer: `url` must exactly match the OIDC issuer \
                 URL, and `certificateAuthority` must be the provider's CA. The chart values are \
                 idp.issuer and idp.ca. Unlike a browser, the issuer also needs the provider to \
                 send its certificate's chain of intermediate CAs"
            ))];
        }
    };

    let mut results = vec![check_result(
        name,
        check_id_tokens(&idp.issuer, &metadata, &fetcher).await,
    )];
    if authenticator.mapping.uses_unverified_email() {
        results.push(Failed(format!(
            "claim email: Entra ID does not verify email addresses, so all logins will be \
             rejected. Set {key}.claimMappings.username.claim to another claim, such as \
             `preferred_username`"
        )));
    }

    let advertised_scopes = supported_scopes(&metadata);
    for (position, client) in idp.clients.iter().enumerate() {
        // Workloads have no login page.
        if client.flows == [Flow::Workload] {
            continue;
        }
        let key = format!("{key}.clients[{position}]");
        let scopes = authenticator.scopes(client, advertised_scopes.as_deref());
        let login = LoginProbe {
            redirect_uri: loopback_redirect_uri(client.redirect_port),
            scopes: scopes.join(" "),
            key: &key,
            secret: client.public_secret.as_deref(),
            client,
            metadata: &metadata,
            http: &fetcher.client,
        };
        results.push(check_result(
            format!("login with client ID {}", client.id),
            login.check().await,
        ));

        if client.flows.contains(&Flow::Device) {
            results.push(device::check(&login, &idp.issuer).await);
        }

        let has_offline_warning = authenticator.lacks_email_scope(client, None);
        let lacks_scope = authenticator.lacks_email_scope(client, advertised_scopes.as_deref());
        if lacks_scope && !has_offline_warning {
            results.push(Warning(format!(
                "claim email_verified: the provider does not advertise the scope `email`, so \
                 logins do not request it. Make sure that ID tokens have the claim, or list all \
                 scopes, including `email`, in {key}.scopes"
            )));
        }
    }

    let supported_claims = metadata.get("claims_supported").and_then(Value::as_array);
    let supported_claims: Option<Vec<&str>> =
        supported_claims.map(|claims| claims.iter().filter_map(Value::as_str).collect());
    results.extend(supported_claims.iter().flat_map(|supported_claims| {
        authenticator
            .mapping
            .claims()
            .filter_map(|claim| check_claim(&idp.issuer, claim, supported_claims))
    }));
    results
}

async fn fetch_metadata(
    idp: &IdentityProvider,
) -> Result<(Map<String, Value>, Fetcher), Box<dyn Error>> {
    let fetcher = Fetcher::new(&idp.issuer, idp.certificate_authority.as_deref())?;
    let metadata = fetcher.metadata().await?;
    Ok((metadata, fetcher))
}

/// Checks that the issuer could verify the provider's ID tokens.
async fn check_id_tokens(
    issuer: &str,
    metadata: &Map<String, Value>,
    fetcher: &Fetcher,
) -> CheckOutcome {
    const REMEDY: &str = "Give the client an RSA key of at least 2048 bits or an EC key at the \
        provider (in authentik: Signing Key)";

    let advertised = |name: &str| -> Vec<&str> {
        let values = metadata.get(name).and_then(Value::as_array);
        values
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect()
    };

    let algorithms = advertised("id_token_signing_alg_values_supported");
    let has_supported_algorithm = algorithms
        .iter()
        .any(|name| Algorithm::from_name(name).is_some());
    if !algorithms.is_empty() && !has_supported_algorithm {
        let names = algorithms.join(", ");
        return Err(format!(
            "it signs ID tokens only with {names:?}, which the issuer cannot verify. {REMEDY}"
        )
        .into());
    }

    // Other providers advertise encryption even if no client uses it.
    let is_authentik = issuer.contains("/application/o/");
    if is_authentik && !advertised("id_token_encryption_alg_values_supported").is_empty() {
        return Err(
            "it encrypts ID tokens. In authentik, clear the provider's Encryption Key".into(),
        );
    }

    match fetcher.keys(metadata).await {
        Ok(keys) if !keys.is_empty() => Ok("its metadata and signing keys can be read"),
        Ok(_) | Err(FetchError::Keys(KeySetError::NoKeys)) => {
            Err(format!("it publishes no signing key that the issuer can use. {REMEDY}").into())
        }
        Err(error) => Err(format!(
            "its metadata can be read, but not its signing keys: {error}. Check the `jwks_uri` \
             that the provider publishes, and that the issuer can reach it"
        )
        .into()),
    }
}

/// Checks the browser login, which redirects to `redirect_uri`.
pub(super) async fn check_web_login(
    browser_auth: &BrowserAuth,
    secret: Option<&str>,
    redirect_uri: String,
) -> CheckResult {
    let idp = &browser_auth.authenticator.idp;
    let client = browser_auth.client();
    let outcome = async {
        let (metadata, fetcher) = fetch_metadata(idp).await?;
        let scopes = browser_auth
            .scopes(supported_scopes(&metadata).as_deref())
            .join(" ");
        let login = LoginProbe {
            key: WEB_KEY,
            client,
            secret,
            scopes,
            redirect_uri,
            metadata: &metadata,
            http: &fetcher.client,
        };
        login.check().await
    };
    check_result(
        format!("browser login with client ID {}", client.id),
        outcome.await,
    )
}

/// Reports a claim that is missing from `claims_supported`. Many providers omit custom claims
/// there, so only a likely typo is a warning, or a claim that Google never sends.
fn check_claim(issuer: &str, claim: &str, supported_claims: &[&str]) -> Option<CheckResult> {
    if supported_claims.contains(&claim) {
        return None;
    }
    if google::is_issuer(issuer) && !google::UNLISTED_CLAIMS.contains(&claim) {
        return Some(Warning(format!(
            "claim {claim}: {}",
            google::MISSING_CLAIM_HINT
        )));
    }

    // Make no suggestion for names of four characters or fewer, because unrelated short names often
    // differ by only two edits. `groups` is always a candidate, because many providers do not list
    // it.
    let is_similar =
        |other: &&&str| claim.len() > 4 && (1..=2).contains(&osa_distance(claim, other));
    Some(
        match supported_claims.iter().chain(&["groups"]).find(is_similar) {
            Some(similar) => Warning(format!(
                "claim {claim}: the provider does not list it in `claims_supported`. Did you mean \
                 `{similar}`?"
            )),
            None => Passed(format!(
                "claim {claim}: the provider does not list it in `claims_supported`, which is \
                 normal for a custom claim. After the first login, verify it with `kubectl auth \
                 whoami`"
            )),
        },
    )
}

/// Sends the same login requests as the plugin, but never completes the login.
struct LoginProbe<'a> {
    /// The client's configuration key, such as `authentication.jwt[0].clients[0]`, or [`WEB_KEY`]
    /// for the browser login.
    key: &'a str,
    client: &'a Client,
    secret: Option<&'a str>,
    scopes: String,
    redirect_uri: String,
    metadata: &'a Map<String, Value>,
    http: &'a reqwest::Client,
}

impl LoginProbe<'_> {
    async fn check(&self) -> CheckOutcome {
        let endpoint = self.endpoint(AUTHORIZATION_ENDPOINT)?;
        let request = LoginRequest {
            endpoint: &endpoint,
            client_id: &self.client.id,
            redirect_uri: &self.redirect_uri,
            scopes: &self.scopes,
            parameters: &self.client.parameters,
        };
        let get = async |url: Url| {
            let response = self.http.get(url).send().await;
            response.map(|response| (response.status(), response.headers().clone()))
        };

        let verdict = request.probe(get).await;
        let verdict =
            verdict.map_err(|error| unreachable(AUTHORIZATION_ENDPOINT, &endpoint, &error))?;
        let is_client_known = matches!(verdict, Verdict::Accepted);
        let message = match verdict {
            Verdict::Accepted => "the provider accepts the client ID, redirect URI and scopes",
            Verdict::Inconclusive => {
                "the provider shows a page instead of redirecting, so the client ID, redirect URI \
                 and scopes could not be checked. Log in once to verify them"
            }
            Verdict::ErrorPage(status) => return Err(self.explain_error_page(status).into()),
            Verdict::Rejected { error, description } => {
                return Err(self.explain_rejection(&error, &description).into());
            }
        };

        match self.check_client_auth().await? {
            None => Ok(message),
            Some(problem) if is_client_known => Err(problem.into()),
            Some(problem) => Err(format!(
                "{problem}. An unknown client ID gets the same response, so also check {}",
                self.client_id_settings()
            )
            .into()),
        }
    }

    fn explain_error_page(&self, status: StatusCode) -> String {
        let port_hint = match self.key {
            WEB_KEY => "",
            _ => " (for any port, or for the one in `redirectPort`)",
        };

        format!(
            "the provider returned {status}: it does not recognize the client ID or the redirect \
             URI {}. Fix {}, or register the redirect URI at the provider{port_hint}",
            self.redirect_uri,
            self.client_id_settings()
        )
    }

    fn explain_rejection(&self, error: &str, description: &str) -> String {
        // The dashboard's browser login has no scopes or parameters of its own. It takes them from
        // the client whose `flows` include `browser`.
        let client_key = match self.key {
            WEB_KEY => "authentication.jwt[].clients[]",
            key => key,
        };

        let advice = match error {
            "invalid_scope" | "not_allowed" => format!(
                "Allow the scopes {} for this client at the provider, or fix {client_key}.scopes",
                self.scopes
            ),
            _ => format!(
                "Check {}, {client_key}.parameters, and that the client is registered as a public \
                 client with the authorization code flow and PKCE",
                self.client_id_settings()
            ),
        };

        let description = oauth::single_line(description);
        format!("the provider rejected the login request ({error}: {description}). {advice}")
    }

    fn client_id_settings(&self) -> String {
        match self.key {
            WEB_KEY => format!("`clientId` in {WEB_KEY}"),
            key => format!(
                "`clientId` in {key} together with `issuer.audiences` (the chart value is \
                 idp.clientId)"
            ),
        }
    }

    /// Tries to redeem a made-up authorization code. The provider's error reveals whether the
    /// client secret is missing or wrong, in which case this returns the problem.
    async fn check_client_auth(&self) -> Result<Option<String>, Box<dyn Error>> {
        let endpoint = self.endpoint(TOKEN_ENDPOINT)?;
        let client = oauth::client(&self.client.id, self.secret)
            .set_token_uri(TokenUrl::from_url(endpoint.clone()))
            .set_redirect_uri(RedirectUrl::new(self.redirect_uri.clone())?);
        let request = client
            .exchange_code(AuthorizationCode::new(PLACEHOLDER.into()))
            .set_pkce_verifier(PkceCodeVerifier::new(PLACEHOLDER.into()));

        // Inspect the response itself, because the library's errors lack its status.
        let transport = TokenTransport::new(self.http, &self.client.id, self.secret);
        let is_rejected = Cell::new(false);
        let send = |request| async {
            let response = transport.call(request).await?;
            // Google uses no such error code, but its error message mentions `client_secret`.
            let mentions_secret =
                String::from_utf8_lossy(response.body()).contains("client_secret");
            // If no secret was sent, a bare 401 may only refuse the made-up code.
            let is_conclusive = self.secret.is_some() || oauth::error_code(&response).is_some();

            is_rejected.set(mentions_secret || is_conclusive && oauth::rejects_client(&response));
            Ok::<_, reqwest::Error>(response)
        };
        if let Err(RequestTokenError::Request(error)) = request.request_async(&send).await {
            return Err(unreachable(TOKEN_ENDPOINT, &endpoint, &error).into());
        }

        Ok(is_rejected.get().then(|| self.explain_client_rejection()))
    }

    fn explain_client_rejection(&self) -> String {
        match (self.secret, self.key) {
            (Some(_), _) => "the provider rejected the client secret".into(),
            (None, WEB_KEY) => "the provider requires a client secret: set web.clientSecretFile, \
                                or the chart value web.clientSecret"
                .into(),
            (None, _) => format!(
                "the provider requires a client secret. Register {:?} as a public client, without \
                 client authentication",
                self.client.id
            ),
        }
    }

    fn endpoint(&self, name: &str) -> Result<Url, Box<dyn Error>> {
        let url = self.metadata.get(name).and_then(Value::as_str);
        let url = url.ok_or_else(|| format!("the provider's metadata has no `{name}`"))?;
        let url = Url::parse(url).map_err(|error| format!("its `{name}` is invalid: {error}"))?;
        if url.scheme() != "https" {
            return Err(format!(
                "the provider's `{name}` is on {}, which is not https. If the provider is behind a \
                 proxy, configure its public URL there",
                url.origin().ascii_serialization()
            )
            .into());
        }
        Ok(url)
    }
}

/// A provider's endpoints may be on other hosts than its own URL.
fn unreachable(name: &str, endpoint: &Url, error: &(dyn Error + 'static)) -> String {
    format!(
        "cannot reach the provider's `{name}` on {}: {}",
        endpoint.origin().ascii_serialization(),
        root_cause(error)
    )
}

#[cfg(test)]
mod tests;
