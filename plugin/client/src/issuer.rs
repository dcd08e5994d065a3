//! HTTP client for a cluster's issuer.

pub mod ca_change;
mod fallback;
pub mod proxy;

use std::time::Duration as StdDuration;

use data_encoding::BASE64URL_NOPAD;
pub use fallback::Fallback;
use gatepass_api::gateway::last_cut::{self, LastCutRequest, LastCutResponse};
use gatepass_api::gateway::renewal::{self, RenewalRequest, RenewalResponse};
use gatepass_api::gateway::{Discovery, IssuanceClaims, Issued};
use gatepass_api::sudo::{SudoCall, SudoRequest};
use gatepass_api::{
    CertificateRequest, ClusterInfo, Code, LogoutRequest, PROOF_HEADER, Problem, ProofClaims, path,
};
use jsonwebtoken::crypto;
use reqwest::header;
use serde::Serialize;
use serde::de::DeserializeOwned;
use time::{Duration, OffsetDateTime};
use tokio::time::Instant;

use crate::config::settings::IssuerUrl;
use crate::config::trusted_issuers::TrustedIssuer;
use crate::http::{self, Connector, HttpError, Request, RequestBuilder, Route, Trust};
use crate::keys::{KeyError, PrivateKey, random, sha256_base64url};
use crate::os::clock::{Clock, MAX_OFFSET, from_rfc3339};
use crate::session::Session;
use crate::ssh_agent::{AgentError, SigningTurn, SshAgent};
use crate::text::escape::Escaped;
use crate::text::hints;

/// Delays between retries, long enough for an issuer to restart or another replica to respond.
/// Retrying a certificate request is safe even if the issuer processed the first attempt, because
/// both certificates are then for the same key, which never leaves this machine.
pub const RETRY_DELAYS: [StdDuration; 3] = [
    StdDuration::from_millis(100),
    StdDuration::from_millis(400),
    StdDuration::from_millis(1200),
];
/// A failure is not retried once this much time has passed since the first attempt, because a user
/// is waiting.
const RETRY_TIMEOUT: StdDuration = StdDuration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum IssuerError {
    #[error("the issuer {0} cannot be reached: {1}")]
    Unreachable(IssuerUrl, #[source] HttpError),
    #[error("the issuer {0} is unavailable: HTTP status {1}")]
    Outage(IssuerUrl, u16),
    #[error("{0} did not respond like a Gatepass issuer: {1}")]
    InvalidResponse(IssuerUrl, String),
    #[error("{} ({}, request {})", .0.reason(), .0.problem.code, Escaped(&.0.problem.request_id))]
    Refused(Box<IssuerRefusal>),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Agent(#[from] AgentError),
}

#[derive(Debug)]
pub struct IssuerRefusal {
    pub problem: Problem,
    /// The issuer's clock minus the local clock.
    pub offset: Option<Duration>,
    /// The command to suggest, if a new login may help but is too uncertain to open a browser for.
    pub login_command: Option<String>,
}

impl IssuerRefusal {
    /// The human-readable reason, without the code and request ID.
    fn reason(&self) -> String {
        let code = &self.problem.code;
        let meaning = hints::for_code(code).0;
        let detail = Escaped(&self.problem.detail).to_string();

        // An issuer that withholds the cause of a failure repeats the title instead.
        let is_withheld = code.status() >= 500 && detail.starts_with(&self.problem.title);
        if is_withheld || *code == Code::SessionEnded {
            meaning.into()
        } else if detail.starts_with(meaning) {
            detail
        } else {
            format!("{meaning}: {detail}")
        }
    }
}

impl IssuerError {
    /// The reason shown in a login prompt. The code and request ID are omitted because they would
    /// only distract.
    pub fn login_reason(&self) -> String {
        self.refusal()
            .map_or_else(|| self.to_string(), IssuerRefusal::reason)
    }

    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Unreachable(_, HttpError::NoSystemCas(_)) => return None,
            Self::Unreachable(_, source) if source.is_unknown_ca() => format!(
                "{}\n  if your network may inspect TLS, run: kubectl gatepass doctor",
                hints::SETUP_HINT
            ),
            Self::Unreachable(_, source) if source.is_timeout() => {
                "check the URL, your network, VPN and proxy variables, then try again. A slow DNS \
                 server, or one that ignores IPv6 (AAAA) queries, can also cause this"
                    .into()
            }
            Self::Unreachable(..) => {
                "check the URL, your network, VPN and proxy variables, then try again".into()
            }
            Self::Outage(..) => {
                "try again in a minute; if that does not help, tell your platform team".into()
            }
            Self::InvalidResponse(..) => {
                "compare this URL with the one that your platform team gave you".into()
            }
            Self::Refused(refusal) => {
                let code = &refusal.problem.code;
                let next_step = hints::for_code(code).1;
                match (
                    self.login_after(),
                    from_rfc3339(&refusal.problem.server_time),
                ) {
                    (Some(login_after), Some(now)) if login_after >= now => {
                        let seconds = (login_after - now).whole_seconds() + 1;
                        format!("wait {seconds} s, then log in again: kubectl gatepass login")
                    }
                    (Some(_), _) => {
                        format!(
                            "log in again: kubectl gatepass login. If that does not help, \
                             {next_step}"
                        )
                    }
                    (None, _) if *code == Code::Revoked => {
                        format!(
                            "{next_step}; logging in again will not help until the revocation is \
                             lifted or expires"
                        )
                    }
                    (None, _) => match &refusal.login_command {
                        Some(command) => {
                            format!("log in again: {command}; if that does not help, {next_step}")
                        }
                        None => next_step.into(),
                    },
                }
            }
            Self::Agent(error) => error.hint().into(),
            Self::Key(_) => return None,
        })
    }

    pub fn is_unknown_ca(&self) -> bool {
        matches!(self, Self::Unreachable(_, source) if source.is_unknown_ca())
    }

    fn was_not_sent(&self) -> bool {
        matches!(self, Self::Unreachable(_, source) if source.was_not_sent())
    }

    /// Whether retrying after a short delay may succeed.
    fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable(_, source) => source.is_transient(),
            Self::Outage(..) => true,
            Self::Refused(refusal) => refusal.problem.code.status() >= 500,
            Self::InvalidResponse(..) | Self::Key(_) | Self::Agent(_) => false,
        }
    }

    /// Whether the issuer rejected the request itself and would do so again. Outages and rate
    /// limits are not permanent.
    pub fn is_permanent(&self) -> bool {
        self.code()
            .is_some_and(|code| code.status() < 500 && *code != Code::RateLimited)
    }

    pub fn refusal(&self) -> Option<&IssuerRefusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }

    pub fn code(&self) -> Option<&Code> {
        Some(&self.refusal()?.problem.code)
    }

    /// Whether a refreshed ID token may be accepted.
    pub(crate) fn refresh_may_help(&self) -> bool {
        matches!(
            self.code(),
            Some(Code::TokenNotFresh | Code::TokenExpired | Code::UnknownKey | Code::BadSignature)
        )
    }

    /// Whether the refusal depends on one replica's clock, or on its copy of the provider's keys.
    pub(crate) fn another_replica_may_accept(&self) -> bool {
        let is_clock_skew = matches!(
            self.code(),
            Some(Code::TokenNotYetValid | Code::ProofNotFresh)
        );
        self.refresh_may_help() || is_clock_skew
    }

    /// Whether refreshed tokens or a new login may succeed.
    pub(crate) fn refresh_or_login_may_help(&self) -> bool {
        let session_codes = [
            Code::BindingMismatch,
            Code::LoginTokenInvalid,
            Code::SessionEnded,
        ];
        self.refresh_may_help() || self.code().is_some_and(|code| session_codes.contains(code))
    }

    /// The issuer's clock minus the local clock, according to its error response.
    pub fn offset(&self) -> Option<Duration> {
        self.refusal()?.offset
    }

    /// For a revocation, the time after which a new login can succeed, by the issuer's clock.
    pub fn login_after(&self) -> Option<OffsetDateTime> {
        let problem = &self.refusal()?.problem;
        if problem.code != Code::Revoked {
            return None;
        }

        from_rfc3339(problem.login_after.as_ref()?)
    }
}

pub struct IssuerClient<'a> {
    url: &'a IssuerUrl,
    http: Connector,
    /// Connects to the issuer's own URL, if `http` takes a route that may be bypassed.
    fallback: Option<Connector>,
    clock: &'a dyn Clock,
}

/// The inputs for a request that carries a proof of possession.
pub struct IssuerRequest<'a, Body = CertificateRequest> {
    /// Provides the pinned cluster ID and the clock offset.
    pub issuer: &'a TrustedIssuer,
    pub session: &'a Session,
    pub agent: &'a SshAgent<'a>,
    pub request: &'a Body,
}

impl<Body> IssuerRequest<'_, Body> {
    async fn sign_proof(&self, claims: &IssuanceClaims) -> Result<String, IssuerError> {
        let key = self.session.key()?;
        let signing_input = key.signing_input(claims);

        let signature = match &key.private {
            PrivateKey::Local(private) => {
                crypto::sign(signing_input.as_bytes(), private, key.algorithm())
                    .map_err(KeyError::from)?
            }
            PrivateKey::InAgent(point) => {
                BASE64URL_NOPAD.encode(&self.agent.sign(point, signing_input.as_bytes()).await?)
            }
        };
        Ok(format!("{signing_input}.{signature}"))
    }
}

impl<'a> IssuerClient<'a> {
    pub fn new(
        url: &'a IssuerUrl,
        trust: Trust<'_>,
        route: Option<&Route>,
        clock: &'a dyn Clock,
    ) -> Result<Self, IssuerError> {
        let http = http::connector(url.as_str(), route, trust, None)
            .map_err(|source| IssuerError::Unreachable(url.clone(), source))?;

        Ok(Self {
            url,
            http,
            fallback: None,
            clock,
        })
    }

    /// Like [`Self::new`], but uses the issuer's own URL if the route cannot connect.
    pub(crate) fn preferring(
        url: &'a IssuerUrl,
        trust: Trust<'_>,
        route: &Route,
        clock: &'a dyn Clock,
    ) -> Result<Self, IssuerError> {
        let direct = Self::new(url, trust, None, clock)?;
        match Self::new(url, trust, Some(route), clock) {
            Ok(routed) => Ok(Self {
                fallback: Some(direct.http),
                ..routed
            }),
            Err(error) if error.was_not_sent() => Ok(direct),
            Err(error) => Err(error),
        }
    }

    /// Fetches the cluster information. Also returns the issuer's clock minus the local clock.
    pub async fn cluster(&self) -> Result<(ClusterInfo, Duration), IssuerError> {
        let (discovery, offset) = self.discovery().await?;
        Ok((discovery.cluster, offset))
    }

    /// Like [`Self::cluster`], but also returns the gateway's authentication methods.
    pub async fn discovery(&self) -> Result<(Discovery, Duration), IssuerError> {
        let get = || Request::get(path::CLUSTER);
        let body = self.send_with_fallback(get, &[], 200).await?;
        let discovery: Discovery = self.parse_body(&body)?;

        let info = &discovery.cluster;
        if info.url != self.url.as_str() {
            return Err(
                self.invalid_response(format!("it reports its URL as {}", Escaped(&info.url)))
            );
        }

        let offset = clock_offset(self.url, self.clock, &info.server_time)?;
        Ok((discovery, offset))
    }

    /// Requests a certificate. Also returns the issuer's clock minus the local clock.
    pub(crate) async fn request_certificate(
        &self,
        call: &IssuerRequest<'_>,
    ) -> Result<(Issued, Duration), IssuerError> {
        let body = self.post_with_proof(path::CERTIFICATES, call, 201).await?;
        let issued: Issued = self.parse_body(&body)?;

        let offset = clock_offset(self.url, self.clock, &issued.response.server_time)?;
        Ok((issued, offset))
    }

    /// Presents a gateway token, which keeps the requests of its session open.
    pub(crate) async fn present_renewal(
        &self,
        request: &RenewalRequest,
        intermediate_sessions: &[String],
    ) -> Result<RenewalResponse, IssuerError> {
        let body = serde_json::to_vec(request).expect("a request is plain JSON");
        let post = || match intermediate_sessions {
            [] => post_json(renewal::PATH),
            ids => post_json(renewal::PATH)
                .header(renewal::INTERMEDIATE_SESSIONS_HEADER, ids.join(",")),
        };
        self.parse_body(&self.send_with_fallback(post, &body, 200).await?)
    }

    /// Asks why the gateway last closed one of the user's streams.
    pub async fn last_cut(
        &self,
        call: &IssuerRequest<'_, LastCutRequest>,
    ) -> Result<LastCutResponse, IssuerError> {
        self.parse_body(&self.post_with_proof(last_cut::PATH, call, 200).await?)
    }

    pub async fn sudo<T: DeserializeOwned>(
        &self,
        call: &IssuerRequest<'_, SudoCall>,
    ) -> Result<T, IssuerError> {
        self.parse_body(&self.post_with_proof(path::SUDO, call, 200).await?)
    }

    /// Long-polls the user's `sudo` request, and returns it when it changes or after a few seconds.
    /// `ticket` is [`SudoRequest::ticket`].
    pub async fn wait_for_sudo_decision(&self, ticket: &str) -> Result<SudoRequest, IssuerError> {
        let body = serde_json::json!({"ticket": ticket}).to_string();
        let post = post_json(path::SUDO_WAIT);
        self.parse_body(&self.send(&self.http, post, body.as_bytes(), 200).await?)
    }

    /// Ends the session at the issuer. Also succeeds if it has already expired or been revoked.
    pub async fn logout(&self, call: &IssuerRequest<'_, LogoutRequest>) -> Result<(), IssuerError> {
        match self.post_with_proof(path::LOGOUT, call, 204).await {
            Ok(_) => Ok(()),
            Err(error) => match error.code() {
                Some(Code::SessionEnded | Code::Revoked) => Ok(()),
                _ => Err(error),
            },
        }
    }

    /// Posts a body with a proof signed by the session key. If the issuer rejects the proof's
    /// timestamp, retries once with the corrected time.
    async fn post_with_proof<Body: Serialize>(
        &self,
        path: &str,
        call: &IssuerRequest<'_, Body>,
        expected_status: u16,
    ) -> Result<Vec<u8>, IssuerError> {
        let body = serde_json::to_vec(call.request).expect("a request is plain JSON");
        let htu = format!("{}{path}", self.url);

        let sign_and_send = async |offset: Duration| {
            // Wait for this request's turn at the SSH agent before setting `iat`, so that the proof
            // does not become stale in the queue.
            let turn = SigningTurn::wait(call.session.key()?.agent_fingerprint()).await?;
            let claims = ProofClaims {
                htm: "POST".into(),
                htu: htu.clone(),
                iat: (self.clock.now() + offset).unix_timestamp(),
                jti: BASE64URL_NOPAD.encode(&random::<16>()?),
                cluster: call.issuer.cluster_id.clone(),
                salt: BASE64URL_NOPAD.encode(call.session.salt().as_bytes()),
                body: sha256_base64url(&body),
            };
            // Request a bearer token with every certificate. All clients share the cached
            // credential, and some of them may need the token.
            let claims = IssuanceClaims::new(claims, path == path::CERTIFICATES);

            // Sign once for all retries, because each signature may require touching a hardware
            // token.
            let proof = call.sign_proof(&claims).await?;
            turn.succeed();

            let post = || post_json(path).header(PROOF_HEADER, &proof);
            self.send_with_fallback(post, &body, expected_status).await
        };

        match sign_and_send(call.issuer.clock_offset()).await {
            Err(error) if error.code() == Some(&Code::ProofNotFresh) => {
                sign_and_send(error.offset().ok_or(error)?).await
            }
            result => result,
        }
    }

    /// The route gets all of its retries first, because it is often the only way to the issuer. For
    /// the same reason, its error is the one to report if nothing connects.
    async fn send_with_fallback(
        &self,
        request: impl Fn() -> RequestBuilder,
        body: &[u8],
        expected_status: u16,
    ) -> Result<Vec<u8>, IssuerError> {
        let send_by = |http| self.send_with_retries(http, &request, body, expected_status);

        let route_error = match send_by(&self.http).await {
            Err(error) if error.was_not_sent() => error,
            response => return response,
        };
        let Some(fallback) = &self.fallback else {
            return Err(route_error);
        };

        tracing::info!(%route_error, "trying the issuer's own URL");
        match send_by(fallback).await {
            Err(error) if error.was_not_sent() => {
                tracing::info!(%error, "the issuer's own URL failed too");
                Err(route_error)
            }
            response => response,
        }
    }

    /// Retries while the issuer, or a proxy in front of it, is briefly unavailable.
    async fn send_with_retries(
        &self,
        http: &Connector,
        request: impl Fn() -> RequestBuilder,
        body: &[u8],
        expected_status: u16,
    ) -> Result<Vec<u8>, IssuerError> {
        let start = Instant::now();
        for delay in RETRY_DELAYS {
            match self.send(http, request(), body, expected_status).await {
                Err(error) if error.is_transient() && start.elapsed() < RETRY_TIMEOUT => {
                    tracing::info!(%error, "retrying the request to the issuer");
                    // Add up to 50% jitter, so that concurrent processes do not all retry at once.
                    let jitter = u32::from(random::<1>()?[0]);
                    tokio::time::sleep(delay + delay * jitter / 510).await;
                }
                response => return response,
            }
        }

        self.send(http, request(), body, expected_status).await
    }

    /// Sends a request and returns the response body if the status is `expected_status`.
    async fn send(
        &self,
        http: &Connector,
        request: RequestBuilder,
        body: &[u8],
        expected_status: u16,
    ) -> Result<Vec<u8>, IssuerError> {
        let unreachable = |source| IssuerError::Unreachable(self.url.clone(), source);
        let path = request.uri_ref().map(ToString::to_string);
        let response = http
            .send(request, body)
            .await
            .map_err(|error| unreachable(error.into()))?;
        let status = response.status();
        tracing::debug!(
            issuer = %self.url,
            path,
            %status,
            "received a response from the issuer"
        );

        let body = response.into_body();
        if status == expected_status {
            return Ok(body);
        }

        Err(match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) => {
                let offset = clock_offset(self.url, self.clock, &problem.server_time).ok();
                IssuerError::Refused(Box::new(IssuerRefusal {
                    problem,
                    offset,
                    login_command: None,
                }))
            }
            Err(_) if status.is_server_error() => {
                IssuerError::Outage(self.url.clone(), status.as_u16())
            }
            Err(_) => self.invalid_response(format!(
                "it returned HTTP status {status} without a Gatepass error body"
            )),
        })
    }

    fn parse_body<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, IssuerError> {
        serde_json::from_slice(body).map_err(|error| self.invalid_response(error.to_string()))
    }

    /// The error for a response that no Gatepass issuer would send.
    fn invalid_response(&self, problem: String) -> IssuerError {
        IssuerError::InvalidResponse(self.url.clone(), problem)
    }
}

fn post_json(path: &str) -> RequestBuilder {
    Request::post(path).header(header::CONTENT_TYPE, "application/json")
}

/// Computes the issuer's clock minus the local clock. Network latency is ignored, because every
/// time check tolerates at least 30 s of skew.
pub fn clock_offset(
    url: &IssuerUrl,
    clock: &dyn Clock,
    server_time: &str,
) -> Result<Duration, IssuerError> {
    let invalid = || {
        let problem = "the time in its response (`serverTime`) is missing or invalid";
        IssuerError::InvalidResponse(url.clone(), problem.into())
    };
    let issuer_now = from_rfc3339(server_time).ok_or_else(invalid)?;

    let offset = Duration::seconds((issuer_now - clock.now()).whole_seconds());
    if offset.abs() > MAX_OFFSET {
        return Err(invalid());
    }
    Ok(offset)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::thread;

    use super::*;
    use crate::os::clock::SystemClock;

    /// Counts the connections that one request makes to a listener that never responds. The
    /// listener holds each connection open if `holds_open` is set, and otherwise closes it.
    async fn count_connections(holds_open: bool) -> usize {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = IssuerUrl::parse(&format!("https://{}", listener.local_addr().unwrap())).unwrap();
        let acceptor = listener.try_clone().unwrap();
        let counter_thread = thread::spawn(move || {
            let mut open_streams = Vec::new();
            let mut connections = 0;
            // The test ends the loop by sending `!`, which no TLS client sends first.
            for mut stream in acceptor.incoming().flatten() {
                let mut first_byte = [0];
                let _ = std::io::Read::read(&mut stream, &mut first_byte);
                if first_byte == *b"!" {
                    return connections;
                }
                connections += 1;
                if holds_open {
                    open_streams.push(stream);
                }
            }
            connections
        });
        let client = IssuerClient::new(&url, Trust::only(None), None, &SystemClock).unwrap();
        let result = client.cluster().await;
        assert!(matches!(result, Err(IssuerError::Unreachable(..))));
        let mut stop_stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        std::io::Write::write_all(&mut stop_stream, b"!").unwrap();
        counter_thread.join().unwrap()
    }

    #[tokio::test]
    async fn retries_closed_connection() {
        assert_eq!(count_connections(false).await, 1 + RETRY_DELAYS.len());
    }

    #[tokio::test(start_paused = true)]
    async fn does_not_retry_timeout() {
        assert_eq!(count_connections(true).await, 1);
    }

    #[test]
    fn outages_are_not_permanent_errors() {
        let refusal = |code: &str| {
            let problem = serde_json::json!({
                "type": "t",
                "title": "t",
                "status": 403,
                "code": code,
                "detail": "d",
                "requestId": "r",
                "serverTime": "s",
            });
            let problem = serde_json::from_value(problem).unwrap();
            IssuerError::Refused(Box::new(IssuerRefusal {
                problem,
                offset: None,
                login_command: None,
            }))
        };
        for code in ["no_rule", "revoked", "session_ended", "binding_missing"] {
            assert!(refusal(code).is_permanent(), "{code}");
        }
        for code in [
            "audit_unavailable",
            "idp_unavailable",
            "internal",
            "rate_limited",
        ] {
            assert!(!refusal(code).is_permanent(), "{code}");
        }
    }
}
