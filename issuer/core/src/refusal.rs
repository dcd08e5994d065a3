//! The reasons for refusing a request. This is the only module that maps them to the protocol's
//! error codes.

use gatepass_api::{Code, limit};

use crate::encoding::request_body;
use crate::policy::revocation::StaleView;
use crate::policy::user::UserSession;
use crate::policy::{delegation, mapping, sudo};
use crate::timestamp::Timestamp;
use crate::token::id_token::{Claims, LoginTokenError};
use crate::token::{binding, csr, id_token, logout_token, proof};

/// Why a request is refused. `Display` becomes the response's `detail`, except for most errors with
/// a 5xx status. It must not contain secrets or echo anything from the request.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    #[error(transparent)]
    Request(#[from] request_body::Error),
    #[error(transparent)]
    Delegation(#[from] delegation::Error),
    #[error(transparent)]
    Sudo(#[from] sudo::Error),
    #[error(transparent)]
    StepUp(#[from] sudo::StepUpError),
    #[error(transparent)]
    IdToken(#[from] id_token::Error),
    #[error(transparent)]
    Proof(#[from] proof::Error),
    #[error(transparent)]
    LoginToken(LoginTokenError),
    #[error(transparent)]
    LogoutToken(logout_token::Error),
    #[error(transparent)]
    Binding(#[from] binding::Error),
    #[error(transparent)]
    Csr(#[from] csr::Error),
    #[error(transparent)]
    Mapping(#[from] mapping::Error),
    #[error(
        "the ID token has too many groups: the names of its {count} groups total {kib} KiB, but \
         the limit is {} KiB. Configure the identity provider to send fewer groups",
        limit::NAMES / 1024
    )]
    TooManyGroups { count: usize, kib: usize },
    #[error(
        "access was revoked{}{}",
        if reason.is_some() { ": " } else { "" },
        reason.as_deref().unwrap_or_default()
    )]
    Revoked {
        reason: Option<String>,
        /// The time after which a new login is accepted; `None` if new logins are also refused.
        login_after: Option<Timestamp>,
        /// The user who was refused.
        user: Box<UserSession>,
        /// `None` if the request had no ID token, as when a browser sends only its cookie.
        token: Option<TokenOrigin>,
    },
    #[error("nothing was revoked: this token belongs to another account")]
    ForeignToken,
    #[error(
        "nothing was revoked: this account has reached its limit of revoked sessions and tokens. \
         Try again after some of them expire, or ask your platform team to revoke the session"
    )]
    TooManyLogouts,
    #[error(transparent)]
    Stale(#[from] StaleView),
    #[error("the session expires in less than 60 s; log in again")]
    SessionExpiring,
    #[error("the issuer's CA certificate has expired or expires within 60 s; rotate the CA")]
    CaExpired,
    /// The request was valid, but the issuer failed to process it, for example while signing or
    /// while writing to the cluster.
    #[error("{0}")]
    Internal(String),
    /// The API server's reason, which the client receives. Only requests of authenticated users read
    /// or write `SudoRequest` objects.
    #[error(
        "sudo cannot use the API server to store requests: {0}. To repair the cluster without \
         sudo, use break-glass or an administrator's kubeconfig"
    )]
    SudoStorage(String),
    /// The external signing service failed. `cause` is logged, but is not sent to the client.
    #[error("{service} failed to sign: {cause}")]
    Signer {
        service: &'static str,
        cause: String,
    },
    #[error("the audit record could not be written")]
    Audit,
}

/// Where and when a refused request's verified ID token was issued. The issuer needs this to extend
/// a block on a username to the user's account.
#[derive(Debug)]
pub struct TokenOrigin {
    /// The OIDC issuer URL.
    pub provider: String,
    pub is_workload: bool,
    /// When the identity provider stated the token's claims.
    pub claims_time: Timestamp,
}

impl TokenOrigin {
    pub(crate) fn of_user(token: &Claims) -> Self {
        Self {
            provider: token.issuer().to_owned(),
            is_workload: false,
            claims_time: token.claims_time(),
        }
    }
}

impl From<logout_token::Error> for Refusal {
    fn from(error: logout_token::Error) -> Self {
        match error {
            logout_token::Error::Token(error) => Self::IdToken(error),
            other => Self::LogoutToken(other),
        }
    }
}

impl Refusal {
    pub fn code(&self) -> Code {
        match self {
            Self::Request(_) | Self::Delegation(_) => Code::MalformedRequest,
            Self::Sudo(_) | Self::ForeignToken | Self::TooManyLogouts => Code::NotPermitted,
            Self::StepUp(_) => Code::StepUpRequired,
            Self::IdToken(error) => id_token_code(error),
            Self::Proof(error) => proof_code(error),
            Self::LoginToken(_) => Code::LoginTokenInvalid,
            Self::LogoutToken(_) => Code::MalformedToken,
            Self::Binding(error) => match error {
                binding::Error::Missing(_) => Code::BindingMissing,
                binding::Error::Mismatch(_) => Code::BindingMismatch,
                binding::Error::LoginTime => Code::LoginTimeInvalid,
                binding::Error::SessionExpired(_) => Code::SessionEnded,
            },
            Self::Csr(error) => match error {
                csr::Error::Malformed(_) => Code::MalformedCsr,
                csr::Error::BadSignature => Code::BadCsrSignature,
                csr::Error::UnsupportedKey | csr::Error::SessionKey => Code::WeakKey,
            },
            Self::Mapping(error) => match error {
                mapping::Error::Forbidden(_) => Code::ForbiddenName,
                _ => Code::ClaimRuleFailed,
            },
            Self::TooManyGroups { .. } => Code::TooLarge,
            Self::Revoked { .. } => Code::Revoked,
            Self::Stale(_) => Code::RevocationViewStale,
            Self::SessionExpiring => Code::SessionEnded,
            Self::CaExpired | Self::Internal(_) | Self::SudoStorage(_) => Code::Internal,
            Self::Signer { .. } => Code::SignerUnavailable,
            Self::Audit => Code::AuditUnavailable,
        }
    }

    /// For [`Code::Revoked`], the time after which a new login is accepted.
    pub fn login_after(&self) -> Option<Timestamp> {
        match self {
            Self::Revoked { login_after, .. } => *login_after,
            _ => None,
        }
    }

    /// Whether to refetch the provider's keys and verify again. The token may be signed by a new
    /// key, which may reuse an old key's ID.
    pub fn needs_key_refresh(&self) -> bool {
        use id_token::Error::{BadSignature, KeysUnavailable, UnknownKey};

        matches!(
            self,
            Self::IdToken(UnknownKey | BadSignature | KeysUnavailable)
                | Self::LoginToken(LoginTokenError::Token(UnknownKey | BadSignature))
                | Self::StepUp(sudo::StepUpError::Token(UnknownKey | BadSignature))
        )
    }

    /// Turns "unknown key" into "keys unavailable". Call this if the provider's keys could not be
    /// fetched, because the token's key may have been published since the last fetch.
    #[must_use]
    pub fn with_provider_unreachable(self) -> Self {
        match self {
            Self::IdToken(id_token::Error::UnknownKey) => id_token::Error::KeysUnavailable.into(),
            other => other,
        }
    }
}

fn id_token_code(error: &id_token::Error) -> Code {
    use id_token::Error as E;

    match error {
        E::Malformed(_) | E::Claim(_) => Code::MalformedToken,
        E::UnknownIdp => Code::UnknownIdp,
        E::KeysUnavailable => Code::IdpUnavailable,
        E::UnsupportedAlgorithm => Code::UnsupportedAlgorithm,
        E::UnknownKey => Code::UnknownKey,
        E::BadSignature => Code::BadSignature,
        E::NotAnIdToken(_) => Code::NotAnIdToken,
        E::WrongAudience => Code::WrongAudience,
        E::WrongParty => Code::WrongParty,
        E::Expired(_) => Code::TokenExpired,
        E::NotYetValid(_) => Code::TokenNotYetValid,
        E::NotFresh { .. } => Code::TokenNotFresh,
    }
}

fn proof_code(error: &proof::Error) -> Code {
    use proof::Error as E;

    match error {
        E::Missing => Code::MissingProof,
        E::TooLarge | E::IdTooLarge => Code::TooLarge,
        E::MultipleHeaders | E::Malformed(_) | E::Header(_) | E::Claim(_) => Code::MalformedProof,
        E::BadSignature => Code::BadProofSignature,
        E::WrongMethod | E::WrongUrl => Code::ProofWrongUrl,
        E::WrongCluster => Code::ProofWrongCluster,
        E::WrongBody => Code::ProofWrongBody,
        E::NotFresh => Code::ProofNotFresh,
    }
}
