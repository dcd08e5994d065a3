//! The Kubernetes object `Revocation` (`deploy/chart/crds/revocations.yaml`).

pub mod lift;
mod reported;
pub mod spread;
pub mod status;
pub mod stored;
pub mod verdict;

use serde::{Deserialize, Serialize};

/// The API group of the custom resource.
pub const GROUP: &str = "gatepass.dev";
/// The API version of the custom resource.
pub const VERSION: &str = "v1alpha1";
/// The `apiVersion` of an object.
pub const API_VERSION: &str = "gatepass.dev/v1alpha1";
/// The `kind` of an object.
pub const KIND: &str = "Revocation";
/// The resource name in URLs and RBAC rules.
pub const PLURAL: &str = "revocations";
/// To allow for clock skew, logins up to this many seconds after `loggedInBefore` are also denied.
pub const LOGIN_LEEWAY: i64 = 60;
/// The longest session that an issuer can allow, in seconds. A revocation of earlier logins need
/// not last longer.
pub const MAX_SESSION_SECONDS: u64 = 30 * 24 * 3600;
/// The reason of the `Accepted` status condition if the revocation is in effect, but no replica has
/// seen its target, which may be misspelled. The condition's message has the details.
pub const UNKNOWN_NAME: &str = "UnknownName";
/// The reason of the `Accepted` status condition if no API server calls the issuer's webhook, which
/// means that the revocation might not be enforced.
pub const NOT_ASKED: &str = "NotAsked";
/// The reason of the `Accepted` status condition if the revocation is in effect and a replica has
/// seen its target.
pub const CHECKED: &str = "Checked";

/// The fields of a `Revocation` object that Gatepass uses. All others are ignored.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Revocation {
    /// [`API_VERSION`].
    pub api_version: String,
    /// [`KIND`].
    pub kind: String,
    /// The object's name and creation time.
    pub metadata: Metadata,
    /// The revocation's target and settings.
    pub spec: RevocationSpec,
}

/// The name of a revocation, and its creation time.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    /// Unique in the cluster; a DNS subdomain name (RFC 1123).
    pub name: String,
    /// When it was created, by the API server's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creation_timestamp: Option<String>,
}

impl Revocation {
    /// Builds a revocation that has not been stored yet.
    pub fn new(name: String, spec: RevocationSpec) -> Self {
        Self {
            api_version: API_VERSION.into(),
            kind: KIND.into(),
            metadata: Metadata {
                name,
                creation_timestamp: None,
            },
            spec,
        }
    }
}

/// The target of a revocation, the logins that it denies, and its expiry.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RevocationSpec {
    /// The user, group, session or certificate to revoke.
    pub target: Target,
    /// Logins up to [`LOGIN_LEEWAY`] after this time are denied. RFC 3339; defaults to the creation
    /// time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logged_in_before: Option<String>,
    /// Whether later logins are refused, too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub block_issuance: bool,
    /// The reason that is shown to denied users. At most [`MAX_REASON`] bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When the revocation expires and is deleted, RFC 3339. If absent, it never expires, except
    /// that the revocation of a session expires after [`MAX_SESSION_SECONDS`]. An expired block
    /// still denies the logins from before its expiry, and is deleted that much later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

impl RevocationSpec {
    /// Whether this is a block on a username, which extends to the user's accounts.
    pub fn blocks_username(&self) -> bool {
        self.block_issuance && matches!(self.target, Target::User(_))
    }
}

/// The maximum length of a revocation's reason, in bytes.
pub const MAX_REASON: usize = 1024;
/// The maximum length of a target's value, in bytes.
pub const MAX_TARGET: usize = 1024;

/// The user, group, session or certificate to revoke. Values are compared exactly.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Target {
    /// A Kubernetes username.
    User(String),
    /// An account at an identity provider, regardless of its username.
    Subject(Subject),
    /// The UID of a Kubernetes user.
    Uid(String),
    /// All members of a group.
    Group(String),
    /// One login, by its session ID.
    Session(String),
    /// One certificate: [`CREDENTIAL_ID_PREFIX`] and 64 lower-case hexadecimal digits.
    CredentialId(String),
}

/// The prefix of an X.509 certificate's credential ID. The SHA-256 of the leaf's DER follows.
pub const CREDENTIAL_ID_PREFIX: &str = "X509SHA256=";

/// An account at an identity provider.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Subject {
    /// The provider's OIDC issuer URL.
    pub issuer: String,
    /// The `sub` claim of the account's tokens.
    pub subject: String,
}

/// Why a target is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// Empty, or longer than [`MAX_TARGET`].
    #[error("{0} must be 1 to 1024 bytes long")]
    Length(&'static str),
    /// Not a session ID.
    #[error("a session ID must be two groups of 26 characters (a-z, 2-7) joined by `-`")]
    Session,
    /// Not a credential ID.
    #[error("a credential ID must be `X509SHA256=` followed by 64 lower-case hexadecimal digits")]
    CredentialId,
    /// A reserved name. Revoking it could lock out all users.
    #[error(
        "{0} that begin with `system:` or `gatepass:` cannot be revoked: that could lock everyone \
         out"
    )]
    Reserved(&'static str),
}

impl Target {
    /// The field name of this target in a `Revocation` object.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::User(_) => "user",
            Self::Subject(_) => "subject",
            Self::Uid(_) => "uid",
            Self::Group(_) => "group",
            Self::Session(_) => "session",
            Self::CredentialId(_) => "credentialId",
        }
    }

    /// The name or ID. For a subject, this is the `sub` claim.
    pub fn value(&self) -> &str {
        match self {
            Self::Subject(subject) => &subject.subject,
            Self::User(value)
            | Self::Uid(value)
            | Self::Group(value)
            | Self::Session(value)
            | Self::CredentialId(value) => value,
        }
    }

    /// Whether the target is a name or an ID of one user's account.
    pub fn is_of_account(&self) -> bool {
        matches!(self, Self::User(_) | Self::Uid(_) | Self::Subject(_))
    }

    /// Checks the length and form of the target, and that its name is not reserved.
    pub fn check(&self) -> Result<(), TargetError> {
        let check_length = |text: &str, label| {
            if (1..=MAX_TARGET).contains(&text.len()) {
                Ok(())
            } else {
                Err(TargetError::Length(label))
            }
        };
        let check_unreserved = |text: &str, label| {
            if ["system:", "gatepass:"]
                .iter()
                .any(|prefix| text.starts_with(prefix))
            {
                Err(TargetError::Reserved(label))
            } else {
                Ok(())
            }
        };
        match self {
            Self::User(user) => {
                check_length(user, "a username").and_then(|()| check_unreserved(user, "users"))
            }
            Self::Group(group) => {
                check_length(group, "a group").and_then(|()| check_unreserved(group, "groups"))
            }
            Self::Uid(uid) => {
                check_length(uid, "a UID").and_then(|()| check_unreserved(uid, "UIDs"))
            }
            Self::Subject(subject) => check_length(&subject.issuer, "a subject's issuer")
                .and_then(|()| check_length(&subject.subject, "a subject")),
            Self::Session(session) if is_session_id(session) => Ok(()),
            Self::Session(_) => Err(TargetError::Session),
            Self::CredentialId(id) if is_credential_id(id) => Ok(()),
            Self::CredentialId(_) => Err(TargetError::CredentialId),
        }
    }
}

/// Whether `text` is a session ID: a subject ID and a login ID, each 16 bytes in lower-case base32.
pub fn is_session_id(text: &str) -> bool {
    let is_id =
        |id: &str| id.len() == 26 && id.bytes().all(|b| matches!(b, b'a'..=b'z' | b'2'..=b'7'));
    text.split_once('-')
        .is_some_and(|(subject, login)| is_id(subject) && is_id(login))
}

/// The subject ID of a session's account, which is the first half of the session ID.
pub fn subject_id_of(session: &str) -> &str {
    session.split_once('-').map_or(session, |(id, _)| id)
}

/// Whether `text` is the credential ID of an X.509 certificate, as the API server writes it.
pub fn is_credential_id(text: &str) -> bool {
    text.strip_prefix(CREDENTIAL_ID_PREFIX).is_some_and(|hex| {
        hex.len() == 64 && hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_spec(json: &str) -> Result<RevocationSpec, serde_json::Error> {
        serde_json::from_str(json)
    }

    #[test]
    fn spec_requires_exactly_one_known_target() {
        let user_spec =
            parse_spec(r#"{"target": {"user": "alice"}, "blockIssuance": true}"#).unwrap();
        assert_eq!(user_spec.target, Target::User("alice".into()));
        assert_eq!(
            serde_json::to_string(&user_spec).unwrap(),
            r#"{"target":{"user":"alice"},"blockIssuance":true}"#
        );
        let subject =
            parse_spec(r#"{"target": {"subject": {"issuer": "https://i", "subject": "s"}}}"#);
        assert_eq!(subject.unwrap().target.kind(), "subject");
        for (invalid, reason) in [
            (
                r#"{"target": {"user": "alice", "group": "dev"}}"#,
                "expected value",
            ),
            (r#"{"target": {}}"#, "expected value"),
            (r#"{"target": {"name": "alice"}}"#, "unknown variant `name`"),
            (
                r#"{"target": {"user": "alice"}, "blockissuance": true}"#,
                "unknown field `blockissuance`",
            ),
            (
                r#"{"target": {"subject": {"issuer": "https://i"}}}"#,
                "missing field `subject`",
            ),
            (r#"{"reason": "none"}"#, "missing field `target`"),
        ] {
            let error = parse_spec(invalid).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }

    #[test]
    fn rejects_malformed_or_reserved_targets() {
        let hex = "a".repeat(64);
        let id = "a".repeat(26);
        for (target, is_valid) in [
            (Target::User("alice".into()), true),
            (Target::User(String::new()), false),
            (Target::User("u".repeat(MAX_TARGET + 1)), false),
            (Target::User("system:kube-scheduler".into()), false),
            (Target::Group("gatepass:break-glass".into()), false),
            (Target::Group("system:authenticated".into()), false),
            (Target::Uid("system:x".into()), false),
            (Target::Session(format!("{id}-{id}")), true),
            (Target::Session(format!("{id}{id}-")), false),
            (Target::Session(format!("{id}-{}", "A".repeat(26))), false),
            (Target::CredentialId(format!("X509SHA256={hex}")), true),
            (
                Target::CredentialId(format!("X509SHA256={}", "A".repeat(64))),
                false,
            ),
            (Target::CredentialId(hex), false),
        ] {
            assert_eq!(target.check().is_ok(), is_valid, "{target:?}");
        }
    }
}
