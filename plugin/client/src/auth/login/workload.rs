//! The workload flow: a CI job or other program presents its platform's ID token, without user
//! interaction.
//!
//! If the platform lets the job choose the token's audience, the audience carries the nonce that
//! binds the token to the session key. Each certificate comes from a separate login. By default
//! nothing is stored, because the next job on the machine may belong to another project. Outside
//! CI, a workload that has its pod to itself, such as a controller, can opt in to caching its
//! credential (`Settings::caches_credentials`).

use std::process::{Command, Stdio};
use std::time::Duration;

use data_encoding::BASE64URL_NOPAD;
use gatepass_api::{ClusterInfo, Code, Flow, IdentityProvider, Token};
use serde::Deserialize;
use serde_json::Value;
use time::OffsetDateTime;
use url::Url;

use super::trust;
use crate::auth::cache;
use crate::auth::context::AuthContext;
use crate::auth::credential::{Credential, Origin};
use crate::auth::exchange::{self, Scope};
use crate::config::settings::{IssuerUrl, TokenSource};
use crate::config::trusted_issuers::TrustError;
use crate::error::{CommandError, Error};
use crate::http::{self, HttpError, Trust};
use crate::issuer::IssuerError;
use crate::os::clock::seconds;
use crate::session::{Commitment, IdToken, Session};
use crate::text::escape::Escaped;

/// Delays between retries of a GitHub token request, in milliseconds. Every kubectl command in a
/// job makes this request, and kubectl does not retry. GitHub also rejects requests for a few
/// seconds while it considers the job not yet started.
const RETRY_DELAYS_MS: [u64; 4] = [300, 1000, 3000, 6000];
/// The timeout for each request, because GitHub sometimes does not respond. It leaves time for a
/// DNS retry, which takes 5 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    #[error("this job has no ID token")]
    NoToken,
    #[error("cannot get an ID token for this job: {0}")]
    Source(String),
    #[error(transparent)]
    Refused(IssuerError),
}

impl CommandError for WorkloadError {
    fn hint(&self) -> Option<String> {
        Some(match self {
            Self::NoToken => {
                "GitHub Actions: add `permissions: {id-token: write}`. GitLab CI: add \
                `id_tokens` with GATEPASS_ID_TOKEN. Elsewhere, set GATEPASS_ID_TOKEN to an ID token"
                    .into()
            }
            Self::Source(_) => {
                "check the job's `permissions` or `id_tokens`, or idTokenCommand in \
                the configuration file"
                    .into()
            }
            Self::Refused(error) if error.code() == Some(&Code::Revoked) => {
                "ask your platform team about the revocation; if they have lifted it, restart the \
                pod or job, so that it gets a new ID token"
                    .into()
            }
            Self::Refused(_) => "check the job's claims against the rules in the issuer's \
                configuration (authentication.jwt), or send this message to your platform team"
                .into(),
        })
    }
}

/// The claims that the plugin needs. Only the issuer verifies the token.
#[derive(Deserialize)]
struct UnverifiedClaims {
    iss: String,
    aud: Value,
    #[serde(with = "seconds")]
    iat: OffsetDateTime,
}

impl UnverifiedClaims {
    fn read(token: &Token) -> Result<Self, WorkloadError> {
        let payload = token.expose().split('.').nth(1).unwrap_or_default();
        let payload = BASE64URL_NOPAD
            .decode(payload.as_bytes())
            .unwrap_or_default();
        // Discard the parser's error message, because it could contain part of the token.
        let problem = "the job's token is not a JWT with the claims `iss`, `aud` and `iat`";
        serde_json::from_slice(&payload).map_err(|_| WorkloadError::Source(problem.into()))
    }

    fn has_audience(&self, url: &IssuerUrl) -> bool {
        let audiences = self.aud.as_array().into_iter().flatten();
        audiences.chain([&self.aud]).any(|aud| aud == url.as_str())
    }
}

impl TokenSource {
    /// Finds the issuer's identity provider for the workload's token. If `requested_idp` is set,
    /// only that provider is considered.
    pub(super) fn provider<'i>(
        &self,
        url: &IssuerUrl,
        info: &'i ClusterInfo,
        requested_idp: Option<&String>,
    ) -> Result<&'i IdentityProvider, Error> {
        let static_token = match self {
            Self::Static(token) => Some(UnverifiedClaims::read(token)?),
            _ => None,
        };

        // Unless the identity provider was chosen explicitly, send a static token only if its
        // audience is this issuer. A malicious issuer could replay any other token to the service
        // that it was meant for.
        let static_token = static_token.as_ref();
        if requested_idp.is_none() && static_token.is_some_and(|token| !token.has_audience(url)) {
            let problem = format!("the audience (`aud`) of the job's token is not {url}");
            return Err(WorkloadError::Source(problem).into());
        }

        let matches_job = |offered: &&IdentityProvider| {
            offered.flows.contains(&Flow::Workload)
                && requested_idp.is_none_or(|requested_idp| *requested_idp == offered.issuer)
                && match self {
                    Self::GitHubActions { url, .. } => belongs_to_provider(url, &offered.issuer),
                    _ => static_token.is_none_or(|token| token.iss == offered.issuer),
                }
        };

        let found = info.identity_providers.iter().find(matches_job);
        Ok(found.ok_or_else(|| TrustError::NoIdp {
            url: url.clone(),
            problem:
                "this job's ID tokens do not come from any provider that allows the `workload` flow"
                    .into(),
        })?)
    }

    /// Obtains a token for this audience. A static token is returned as it is, with its own
    /// audience.
    async fn fetch(&self, audience: &str, trust: Trust<'_>) -> Result<Token, Error> {
        match self {
            Self::GitHubActions { url, token } => {
                Ok(request_github_token(url, token, audience, trust).await?)
            }
            Self::Static(token) => Ok(token.clone()),
            Self::Command(command) => {
                // Run the command on another thread, because blocking this one would make
                // concurrent requests to other clusters time out.
                let command = command.clone();
                let audience = audience.to_owned();
                let token =
                    tokio::task::spawn_blocking(move || run_command(&command, &audience)).await;
                Ok(token.expect("running a command does not panic")?)
            }
        }
    }
}

/// Whether GitHub's token request URL belongs to this identity provider's domain. The URL comes
/// from an environment variable, which a kubeconfig can set. An attacker who redirected it would
/// receive the request token, and could then get ID tokens for every service that trusts the job.
fn belongs_to_provider(url: &str, idp_url: &str) -> bool {
    let host = |url: &str| {
        let url = Url::parse(url).ok().filter(|url| url.scheme() == "https")?;
        url.host_str().map(str::to_owned)
    };
    let Some((host, idp_host)) = host(url).zip(host(idp_url)) else {
        return false;
    };
    // Also accept sibling hosts. For example, the provider token.actions.githubusercontent.com
    // serves tokens from pipelines.actions.githubusercontent.com.
    let domain_suffix = idp_host
        .strip_prefix("token")
        .filter(|domain_suffix| domain_suffix.starts_with(".actions."));
    host == idp_host || domain_suffix.is_some_and(|domain_suffix| host.ends_with(domain_suffix))
}

async fn request_github_token(
    url: &str,
    request_token: &Token,
    audience: &str,
    trust: Trust<'_>,
) -> Result<Token, WorkloadError> {
    #[derive(Default, Deserialize)]
    struct GitHubResponse {
        value: Option<Token>,
        message: Option<String>,
    }
    let source_error = |problem: String| WorkloadError::Source(format!("GitHub {problem}"));
    let unreachable = |error: &HttpError| source_error(format!("cannot be reached: {error}"));
    let mut url = Url::parse(url)
        .map_err(|error| source_error(format!("provided an invalid token request URL: {error}")))?;
    url.query_pairs_mut().append_pair("audience", audience);
    let client = http::client(trust).map_err(|error| unreachable(&error))?;
    let fetch = async || {
        let request = client
            .get(url.clone())
            .bearer_auth(request_token.expose())
            .timeout(REQUEST_TIMEOUT);
        let response = http::execute(request).await?;
        let status = response.status();
        Ok::<_, HttpError>((status, http::read(response).await?))
    };
    let mut delays = RETRY_DELAYS_MS.into_iter();
    loop {
        let (error, is_transient) = match fetch().await {
            Ok((status, body)) => {
                let response: GitHubResponse = serde_json::from_slice(&body).unwrap_or_default();
                if let Some(token) = response.value {
                    return Ok(token);
                }
                let reason = response
                    .message
                    .map(|reason| format!(": {}", Escaped(&reason)));
                let problem = format!(
                    "returned {status} without a token{}",
                    reason.unwrap_or_default()
                );
                let is_permanent = matches!(status.as_u16(), 400 | 401 | 404);
                (source_error(problem), !is_permanent)
            }
            Err(error) => (unreachable(&error), !error.is_unknown_ca()),
        };

        match delays.next() {
            Some(delay) if is_transient => tokio::time::sleep(Duration::from_millis(delay)).await,
            _ => return Err(error),
        }
    }
}

/// Runs the configured program without a shell. Its standard error is passed through.
fn run_command(command: &[String], audience: &str) -> Result<Token, WorkloadError> {
    let source_error = |problem: String| WorkloadError::Source(format!("idTokenCommand {problem}"));

    // The audience contains the client ID, which the issuer controls. Restrict its characters, so
    // that a malicious issuer cannot inject an option, a parameter or a command.
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~:/".contains(c);
    if audience.starts_with('-') || !audience.chars().all(is_allowed) {
        return Err(source_error(
            "was not run: the audience begins with `-` or contains unsupported characters".into(),
        ));
    }

    let [program, arguments @ ..] = command else {
        return Err(source_error("is empty".into()));
    };
    let output = Command::new(program)
        .args(
            arguments
                .iter()
                .map(|arg| arg.replace("{audience}", audience)),
        )
        // Prevents infinite recursion if the program is a kubectl that uses this plugin: the plugin
        // refuses to run when this variable is set.
        .env("GATEPASS_ID_TOKEN_COMMAND", "runs")
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| source_error(format!("cannot run {program}: {error}")))?;

    match String::from_utf8(output.stdout) {
        _ if !output.status.success() => Err(source_error(format!(
            "failed: {program}: {}",
            output.status
        ))),
        Ok(token) => Ok(Token::new(token.trim().into())),
        Err(_) => Err(source_error(format!(
            "failed: the output of {program} is not UTF-8"
        ))),
    }
}

/// Obtains a credential with the platform's ID token.
pub async fn credential(ctx: &AuthContext<'_>, source: &TokenSource) -> Result<Credential, Error> {
    if !ctx.settings.caches_credentials {
        return log_in(ctx, source).await;
    }
    let _lock = ctx.lock_credential().await?;
    if let Some(credential) = cache::load(ctx).fresh() {
        return Ok(credential);
    }
    log_in(ctx, source)
        .await
        .inspect(|credential| ctx.save_credential(credential))
}

async fn log_in(ctx: &AuthContext<'_>, source: &TokenSource) -> Result<Credential, Error> {
    let ctx = &trust::trust_for_workload(ctx).await?;
    let idp = &ctx.pins.identity_provider;

    let mut login_time = ctx.issuer_time();
    if let TokenSource::Static(token) = source {
        // Backdate the login to the token's `iat`, because the issuer rejects a login that began
        // after its token was issued.
        login_time = login_time.min(UnverifiedClaims::read(token)?.iat);
    }

    let commitment = Commitment::new(login_time)?;
    let audience = format!("{}/{}", idp.client_id, commitment.nonce);
    let ca = idp.ca(ctx.settings)?;
    let token = source
        .fetch(&audience, ctx.settings.trust(ca.as_deref()))
        .await?;
    let session = Session::from_id_token(&commitment, IdToken::new(token, "", login_time));

    let (key, previous) = exchange::choose_key(ctx, |cached| cached.origin() == Origin::Job)?;
    let response = exchange::certificate(ctx, &session, key.csr()?, Scope::Standard).await;
    let response = response.map_err(|error| match error {
        Error::Issuer(error) if error.is_permanent() => WorkloadError::Refused(error).into(),
        error => error,
    })?;
    Ok(exchange::accept(ctx, response, &key)?.with_origin(Origin::Job, previous))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::fake_issuer::{NO_RESPONSE, fake_server, time_out_requests};
    use crate::testing::fixtures::{idp, info, url};

    /// Requests a token from a fake GitHub with these responses. Returns the result and the number
    /// of requests.
    async fn request_from_fake(
        responses: Vec<(u16, Value)>,
    ) -> (Result<Token, WorkloadError>, usize) {
        let github = fake_server(responses);
        let url = format!("{}/idtoken?api-version=2.0", github.url);
        let token = request_github_token(
            &url,
            &Token::new("r".into()),
            "https://i/n",
            Trust::only(Some(&github.ca)),
        )
        .await;
        let paths: Vec<_> = github
            .requests
            .try_iter()
            .map(|request| request.path)
            .collect();
        let expected = "/idtoken?api-version=2.0&audience=https%3A%2F%2Fi%2Fn";
        assert!(paths.iter().all(|path| path == expected), "{paths:?}");
        (token, paths.len())
    }

    #[tokio::test]
    async fn retries_transient_github_failures() {
        let pending = json!({"message": "Can't issue ID_TOKEN for job in 'Pending' state."});
        for responses in [
            vec![(503, Value::Null), (403, pending)],
            vec![(429, Value::Null)],
        ] {
            let expected_count = responses.len() + 1;
            let (token, request_count) =
                request_from_fake([responses, vec![(200, json!({"value": "t"}))]].concat()).await;
            assert_eq!(
                (token.unwrap().expose(), request_count),
                ("t", expected_count)
            );
        }
    }

    #[tokio::test]
    async fn retries_unanswered_github_request() {
        let github = [fake_server(vec![NO_RESPONSE, (200, json!({"value": "t"}))])];
        let (bearer, trust) = (Token::new("r".into()), Trust::only(Some(&github[0].ca)));
        let token = request_github_token(&github[0].url, &bearer, "https://i/n", trust);
        let (token, ()) = tokio::join!(token, time_out_requests(&github, REQUEST_TIMEOUT));
        assert_eq!(token.unwrap().expose(), "t");
    }

    #[tokio::test]
    async fn reports_permanent_github_failure() {
        let (result, request_count) = request_from_fake(vec![(
            401,
            json!({"message": "the token has \u{1b}expired"}),
        )])
        .await;
        let error = result.unwrap_err().to_string();
        assert!(
            error.contains(
                "returned 401 Unauthorized without a token: the token has \\u{1b}expired"
            ),
            "{error}"
        );
        assert_eq!(request_count, 1);
    }

    #[cfg(unix)]
    #[test]
    fn rejects_argument_injection_in_audience() {
        let echo = ["echo".to_owned(), "{audience}".to_owned()];
        let url = "https://gatepass.example.com/x-y_Z";
        assert_eq!(run_command(&echo, url).unwrap().expose(), url);
        for audience in ["sts.amazonaws.com&x=/n", "x; id", "$(id)", "x y", "--help"] {
            let error = run_command(&echo, audience).unwrap_err().to_string();
            assert!(
                error.contains("unsupported characters"),
                "{audience}: {error}"
            );
        }
    }

    #[test]
    fn sends_request_token_only_to_provider_domain() {
        let github = "https://token.actions.githubusercontent.com";
        for (url, issuer, expected) in [
            (
                "https://pipelines.actions.githubusercontent.com/x?y=z",
                github,
                true,
            ),
            (
                "https://git.example.com/_services/x",
                "https://git.example.com/_services/token",
                true,
            ),
            (
                "http://pipelines.actions.githubusercontent.com/x",
                github,
                false,
            ),
            ("https://evilactions.githubusercontent.com/x", github, false),
            (
                "https://pipelines.actions.githubusercontent.com.evil.com/x",
                github,
                false,
            ),
            (
                "https://evil.example.com/x",
                "https://git.example.com",
                false,
            ),
            ("https://evil.com/x", "https://token.com", false),
        ] {
            assert_eq!(belongs_to_provider(url, issuer), expected, "{url}");
        }
    }

    #[cfg(unix)]
    #[tokio::test]
    async fn token_command_does_not_block_other_tasks() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ready");
        let script = r#"for i in $(seq 600); do [ -e "$0" ] && exit; sleep 0.1; done; exit 1"#;
        let command = ["sh", "-c", script, file.to_str().unwrap()].map(String::from);
        let source = TokenSource::Command(command.into());
        let create = async { std::fs::write(&file, "").unwrap() };
        let fetch = source.fetch("audience", Trust::only(None));
        let (token, ()) = futures_util::future::join(fetch, create).await;
        assert!(token.is_ok());
    }

    #[test]
    fn static_token_needs_its_provider_and_this_audience() {
        let mut info = info();
        info.identity_providers[0].flows = vec![Flow::Workload];
        info.identity_providers.push(idp("https://for-users"));
        let is_sent = |iss: &str, aud: &str, chosen: Option<&str>| {
            let claims = json!({"iss": iss, "aud": [aud], "iat": 0}).to_string();
            let token = format!("e30.{}.", BASE64URL_NOPAD.encode(claims.as_bytes()));
            let source = TokenSource::Static(Token::new(token));
            let chosen = chosen.map(str::to_owned);
            source
                .provider(&url("https://a"), &info, chosen.as_ref())
                .is_ok()
        };

        assert!(is_sent("https://idp", "https://a", None));
        assert!(!is_sent("https://for-users", "https://a", None));
        assert!(!is_sent("https://idp", "vault", None));
        assert!(is_sent("https://idp", "vault", Some("https://idp")));
    }
}
