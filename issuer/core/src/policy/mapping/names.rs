use std::fmt;

use gatepass_escape::classify_chars;

/// These prefixes are reserved by Kubernetes, kubeadm or Gatepass. No claim may map to a name that
/// has one.
const RESERVED_PREFIXES: [&str; 4] = ["system:", "kubeadm:", "gatepass:", "break-glass:"];
/// Usernames that managed clusters bind to privileged roles by default. Their prefixes stay
/// available, because an installation may use one, such as `eks:`, for its own users.
const CLOUD_USERNAMES: &[&str] = &[
    // AKS
    "aks-support",
    "aksProblemDetector",
    "aksService",
    "clusterAdmin",
    "clusterUser",
    "masterclient",
    // EKS
    "eks:addon-manager",
    "eks:authenticator",
    "eks:az-poller",
    "eks:certificate-controller",
    "eks:cloud-controller-manager",
    "eks:cluster-bootstrap",
    "eks:cluster-event-watcher",
    "eks:coredns-autoscaler",
    "eks:fargate-manager",
    "eks:fargate-scheduler",
    "eks:k8s-metrics",
    "eks:network-policy-controller",
    "eks:node-manager",
    "eks:nodewatcher",
    "eks:pod-identity-mutating-webhook",
    "eks:service-operations",
    "eks:support-engineer",
    "eks:vpc-resource-controller",
    // GKE
    "cluster-autoscaler",
    "kube-apiserver",
    "kubelet",
    "kubelet-bootstrap",
    "kubelet-nodepool-bootstrap",
];
const MAX_USERNAME_LEN: usize = 253;
/// The maximum length of a group name or UID, in bytes. It is far longer than any real name, and
/// prevents a single claim from bloating the credential that every request carries.
const MAX_GROUP_OR_UID_LEN: usize = 1024;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    Username,
    Group,
    Uid,
}

impl NameKind {
    pub const ALL: [Self; 3] = [Self::Username, Self::Group, Self::Uid];

    /// The key under `claimMappings`, which is also the name used in metrics.
    pub fn key(self) -> &'static str {
        match self {
            Self::Username => "username",
            Self::Group => "groups",
            Self::Uid => "uid",
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Username => "the username",
            Self::Group => "a group",
            Self::Uid => "the UID",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Violation {
    Empty,
    /// The name starts with this reserved prefix.
    Reserved(&'static str),
    /// The name is one of [`CLOUD_USERNAMES`].
    CloudUsername,
    /// The name starts or ends with whitespace.
    SurroundingSpace,
    /// The name contains an invisible character, so it looks like another name.
    InvisibleCharacter,
    /// The name is longer than this many bytes.
    TooLong(usize),
    /// The name starts with another identity provider's prefix.
    OtherProvider,
}

/// A mapped name that must not appear in a certificate. The message does not quote the name, which
/// could be crafted to deceive the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} {violation}", .kind.noun())]
pub struct ForbiddenName {
    kind: NameKind,
    pub(super) violation: Violation,
}

impl Violation {
    /// Whether the name has a reserved prefix or another provider's prefix. Such a name could carry
    /// permissions that this provider is not allowed to grant.
    pub(super) fn is_forbidden_prefix(self) -> bool {
        matches!(self, Self::Reserved(_) | Self::OtherProvider)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("is empty"),
            Self::Reserved(prefix) => write!(f, "begins with the reserved prefix `{prefix}`"),
            Self::CloudUsername => f.write_str("is reserved for a component of EKS, AKS or GKE"),
            Self::SurroundingSpace => f.write_str("begins or ends with whitespace"),
            Self::InvisibleCharacter => f.write_str("contains an invisible character"),
            Self::TooLong(limit) => write!(f, "is longer than {limit} bytes"),
            Self::OtherProvider => {
                f.write_str("begins with the prefix of another identity provider")
            }
        }
    }
}

/// The reserved prefix that `name` begins with, if any.
pub fn reserved_prefix(name: &str) -> Option<&'static str> {
    RESERVED_PREFIXES
        .into_iter()
        .find(|prefix| name.starts_with(prefix))
}

pub(super) fn has_any_prefix(name: &str, prefixes: &[String]) -> bool {
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Prefixes and validates a claim's value. `other_prefixes` are those of other identity providers.
pub(super) fn validate_name(
    kind: NameKind,
    prefix: &str,
    value: &str,
    other_prefixes: &[String],
) -> Result<String, ForbiddenName> {
    let limit = if kind == NameKind::Username {
        MAX_USERNAME_LEN
    } else {
        MAX_GROUP_OR_UID_LEN
    };
    let name = format!("{prefix}{value}");

    // Check the value itself: with a prefix, an empty value would map to the bare prefix.
    let violation = if value.is_empty() {
        Violation::Empty
    } else if let Some(prefix) = reserved_prefix(&name) {
        Violation::Reserved(prefix)
    } else if kind == NameKind::Username && CLOUD_USERNAMES.contains(&name.as_str()) {
        Violation::CloudUsername
    } else if has_any_prefix(&name, other_prefixes) {
        Violation::OtherProvider
    } else if name.starts_with(char::is_whitespace) || name.ends_with(char::is_whitespace) {
        Violation::SurroundingSpace
    } else if classify_chars(value).any(|(_, plain)| !plain) {
        Violation::InvisibleCharacter
    } else if name.len() > limit {
        Violation::TooLong(limit)
    } else {
        return Ok(name);
    };

    Err(ForbiddenName { kind, violation })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation(kind: NameKind, value: &str) -> Option<Violation> {
        validate_name(kind, "", value, &[])
            .err()
            .map(|forbidden| forbidden.violation)
    }

    #[test]
    fn accepts_ordinary_names() {
        for name in [
            "alice",
            "idp:alice@example.com",
            "Zoë van Dam",
            "برنامه\u{200c}نویسان",
            "systemd",
            "a\u{a0}b",
            "system",
            "cn=a,dc=b",
            "\u{26a0}\u{fe0f} on call",
            "विकास",
        ] {
            for kind in [NameKind::Username, NameKind::Group, NameKind::Uid] {
                assert_eq!(violation(kind, name), None, "{name:?}");
            }
        }
    }

    #[test]
    fn reports_each_name_violation() {
        for (name, expected) in [
            ("", Violation::Empty),
            ("system:masters", Violation::Reserved("system:")),
            ("system:", Violation::Reserved("system:")),
            ("kubeadm:cluster-admins", Violation::Reserved("kubeadm:")),
            ("gatepass:session:x", Violation::Reserved("gatepass:")),
            ("break-glass:alice", Violation::Reserved("break-glass:")),
            (" alice", Violation::SurroundingSpace),
            ("alice\u{2003}", Violation::SurroundingSpace),
            ("al\nice", Violation::InvisibleCharacter),
            ("al\0ice", Violation::InvisibleCharacter),
            ("al\u{202e}ice", Violation::InvisibleCharacter),
            ("al\u{200b}ice", Violation::InvisibleCharacter),
            ("al\u{feff}ice", Violation::InvisibleCharacter),
            ("al\u{2028}ice", Violation::InvisibleCharacter),
            ("al\u{85}ice", Violation::InvisibleCharacter),
            ("al\u{e0061}ice", Violation::InvisibleCharacter),
            ("alice\u{34f}", Violation::InvisibleCharacter),
            ("alice\u{3164}", Violation::InvisibleCharacter),
            ("alice\u{2800}", Violation::InvisibleCharacter),
            ("alice1\u{fe0f}", Violation::InvisibleCharacter),
        ] {
            for kind in [NameKind::Username, NameKind::Group, NameKind::Uid] {
                assert_eq!(violation(kind, name), Some(expected), "{name:?}");
            }
        }
    }

    #[test]
    fn rejects_cloud_usernames_but_not_their_prefixes() {
        for name in ["eks:addon-manager", "clusterAdmin", "kubelet-bootstrap"] {
            assert_eq!(
                violation(NameKind::Username, name),
                Some(Violation::CloudUsername)
            );
            assert_eq!(violation(NameKind::Group, name), None);
        }
        let error = validate_name(NameKind::Username, "eks:", "addon-manager", &[]).unwrap_err();
        assert_eq!(error.violation, Violation::CloudUsername);
        assert!(validate_name(NameKind::Username, "eks:", "alice", &[]).is_ok());
    }

    #[test]
    fn limits_name_length() {
        assert_eq!(violation(NameKind::Username, &"a".repeat(253)), None);
        assert_eq!(
            violation(NameKind::Username, &"a".repeat(254)),
            Some(Violation::TooLong(253))
        );
        assert_eq!(violation(NameKind::Group, &"a".repeat(1024)), None);
        assert_eq!(
            violation(NameKind::Group, &"a".repeat(1025)),
            Some(Violation::TooLong(1024))
        );
        assert_eq!(
            violation(NameKind::Uid, &"a".repeat(1025)),
            Some(Violation::TooLong(1024))
        );
    }
}
