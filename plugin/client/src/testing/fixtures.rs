//! Credentials, pins, sessions and a clock with fixed values.

use std::collections::BTreeMap;

use gatepass_api::{
    Binding, CertificateLimits, CertificateResponse, ClusterInfo, Flow, IdentityProvider,
    SessionLimits, Token,
};
use time::{Duration, OffsetDateTime};

use crate::auth::credential::Credential;
use crate::config::settings::IssuerUrl;
use crate::config::trusted_issuers::{PinnedIdp, TrustedIssuer};
use crate::os::clock::Clock;
use crate::session::{Commitment, IdToken, Session};

/// A minimal issuer response.
pub fn issuer_response(username: &str) -> CertificateResponse {
    CertificateResponse {
        missing_groups_claim: None,
        warnings: vec![],
        pass: None,
        certificate: "C".into(),
        credential_id: format!("id-of-{username}"),
        not_before: String::new(),
        not_after: String::new(),
        username: username.into(),
        uid: String::new(),
        groups: vec![],
        session: String::new(),
        session_end: String::new(),
        bound: true,
        server_time: String::new(),
    }
}

/// A credential that is issued at `now`, and valid for ten minutes.
pub fn test_credential(response: CertificateResponse, now: OffsetDateTime) -> Credential {
    let not_after = now.truncate_to_second() + Duration::minutes(10);
    Credential::new(
        response,
        not_after,
        String::from("key").into(),
        now,
        Duration::ZERO,
        0,
    )
}

pub fn url(text: &str) -> IssuerUrl {
    IssuerUrl::parse(text).unwrap()
}

pub fn idp(issuer: &str) -> IdentityProvider {
    IdentityProvider {
        issuer: issuer.into(),
        certificate_authority: None,
        client_id: "gatepass".into(),
        scopes: vec!["openid".into(), "groups".into()],
        parameters: BTreeMap::new(),
        redirect_port: None,
        client_secret: None,
        flows: vec![Flow::Browser],
        binding: Binding::Required,
        max_token_age_seconds: 600,
    }
}

pub fn info() -> ClusterInfo {
    ClusterInfo {
        purposes: Vec::new(),
        cluster_id: "prod-1".into(),
        name: "prod".into(),
        url: "https://a".into(),
        server_time: String::new(),
        api_server: None,
        identity_providers: vec![idp("https://idp")],
        certificate: CertificateLimits {
            max_ttl_seconds: 600,
        },
        session: SessionLimits { max_seconds: 43200 },
    }
}

/// The pins of an issuer that responds with [`info`].
pub fn pinned() -> TrustedIssuer {
    TrustedIssuer {
        url: "https://a".into(),
        certificate_authority: None,
        cluster_id: "prod-1".into(),
        cluster_name: "prod".into(),
        identity_provider: PinnedIdp {
            scopes: vec!["openid".into(), "groups".into()],
            max_token_age_seconds: 600,
            ..PinnedIdp::unpinned("https://idp", "gatepass")
        },
        measured_offset: Duration::ZERO,
        longest_session: None,
        shown: BTreeMap::new(),
        logins: Vec::new(),
        hosts: BTreeMap::new(),
    }
}

/// A test ID token that contains the nonce.
pub fn test_id_token(subject: &str, iat: OffsetDateTime, token: &str) -> IdToken {
    IdToken::new(Token::new(token.into()), subject, iat)
}

/// A test session as it would be stored after a login at `login_time`.
pub fn test_session(subject: &str, login_time: OffsetDateTime, id_token: &str) -> Session {
    let id_token = test_id_token(subject, login_time, id_token);
    Session::from_id_token(&Commitment::new(login_time).unwrap(), id_token)
}

/// A clock that always returns the same time.
pub struct FixedClock(pub OffsetDateTime);

impl Clock for FixedClock {
    fn now(&self) -> OffsetDateTime {
        self.0
    }
}
