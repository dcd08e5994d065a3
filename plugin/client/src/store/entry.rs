//! Entry names, which are the same in every backend. They are human-readable and can be parsed back
//! into their parts.

use std::path::Path;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// A kind of secret, with the parts of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entry<'a> {
    /// A short-lived certificate and its key, for one cluster.
    Credential {
        /// URL of the cluster's issuer.
        issuer: &'a str,
        /// Distinguishes a user's accounts.
        profile: &'a str,
    },
    /// One login at one identity provider.
    Session {
        idp: &'a str,
        /// The OAuth client ID at the identity provider.
        client_id: &'a str,
        /// Distinguishes a user's accounts.
        profile: &'a str,
    },
    /// The private key of a break-glass certificate.
    BreakGlass {
        /// The certificate's credential ID, so that no key is ever used with another certificate.
        credential: &'a str,
    },
    /// The newest token that `ssh` obtained for a host, which all connections to that host keep
    /// renewing.
    HostLease {
        issuer: &'a str,
        profile: &'a str,
        host: &'a str,
    },
    /// A test entry: `doctor` stores, reads and deletes it to check the keyring.
    Probe,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionName {
    pub idp: String,
    /// The OAuth client ID at the identity provider.
    pub client_id: String,
    pub profile: String,
}

impl SessionName {
    pub fn entry(&self) -> Entry<'_> {
        Entry::Session {
            idp: &self.idp,
            client_id: &self.client_id,
            profile: &self.profile,
        }
    }
}

impl Entry<'_> {
    /// The label that keyring managers display.
    pub(crate) fn label(&self) -> String {
        match self {
            Self::Credential { issuer, .. } => format!("Gatepass credential for {issuer}"),
            Self::Session { idp, .. } => format!("Gatepass session at {idp}"),
            Self::BreakGlass { credential } => format!("Gatepass break-glass key of {credential}"),
            Self::HostLease { host, .. } => format!("Gatepass token for {host}"),
            Self::Probe => "Gatepass keyring test".into(),
        }
    }

    /// The name of the entry. Parts are percent-encoded, so they cannot contain the separator and
    /// names cannot collide. The state directory is included to separate the home directories of
    /// one user.
    pub(crate) fn key(&self, state_dir: &Path) -> String {
        let (kind, parts): (_, &[&str]) = match self {
            Self::Credential { issuer, profile } => (CREDENTIAL, &[issuer, profile]),
            Self::Session {
                idp,
                client_id,
                profile,
            } => (SESSION, &[idp, client_id, profile]),
            Self::BreakGlass { credential } => (BREAK_GLASS, &[credential]),
            Self::HostLease {
                issuer,
                profile,
                host,
            } => (HOST_LEASE, &[issuer, profile, host]),
            Self::Probe => (PROBE, &[]),
        };

        let mut key = kind.to_owned();
        let parts = parts.iter().map(|part| part.as_bytes());
        for part in parts.chain([state_dir.as_os_str().as_encoded_bytes()]) {
            key.push(':');
            key.extend(percent_encode(part, ESCAPED_CHARS));
        }
        key
    }
}

/// Parses an entry's name as a session name. Returns `None` for other kinds of entries, for
/// sessions of other home directories, and for names that Gatepass did not create.
pub(crate) fn parse_session_name(key: &str, state_dir: &Path) -> Option<SessionName> {
    let [idp, client_id, profile] = parse_parts(key, SESSION)?;
    let name = SessionName {
        idp,
        client_id,
        profile,
    };

    // Re-encode and compare. This checks the home directory, and rejects extra parts and
    // non-canonical encodings.
    (name.entry().key(state_dir) == key).then_some(name)
}

/// Whether this is the name of a credential from `issuer`, in any profile.
pub(crate) fn is_credential_from(key: &str, issuer: &str) -> bool {
    parse_parts(key, CREDENTIAL).is_some_and(|[url, ..]| url == issuer)
}

/// The first part of an entry's name, such as [`SESSION`].
pub(super) fn kind(key: &str) -> &str {
    key.split_once(':').map_or(key, |(kind, _)| kind)
}

/// The first three parts of an entry's name, if the entry is of this kind.
pub(super) fn parse_parts(key: &str, kind: &str) -> Option<[String; 3]> {
    let mut parts = key.split(':');
    if parts.next() != Some(kind) {
        return None;
    }

    let mut next_part = || {
        let part = percent_decode_str(parts.next()?).decode_utf8().ok()?;
        Some(part.into_owned())
    };
    Some([next_part()?, next_part()?, next_part()?])
}

pub(super) const CREDENTIAL: &str = "credential";
pub(super) const SESSION: &str = "session";
pub(super) const HOST_LEASE: &str = "host-lease";
pub(super) const BREAK_GLASS: &str = "break-glass";
pub(super) const PROBE: &str = "trial";

/// Slashes are not escaped, so that URLs and paths stay readable. The separator is a colon.
const ESCAPED_CHARS: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'/');

#[cfg(test)]
mod tests {
    use super::*;

    fn key(entry: Entry<'_>) -> String {
        entry.key(Path::new("/home/alice/.local/state/gatepass"))
    }

    #[test]
    fn name_is_human_readable() {
        let entry = Entry::Credential {
            issuer: "https://issuer.example.com:8443",
            profile: "default",
        };
        let expected = "credential:https%3A//issuer.example.com%3A8443:default:/home/alice/.local/state/gatepass";
        assert_eq!(key(entry), expected);
    }

    #[test]
    fn ambiguous_parts_do_not_collide() {
        let session = |idp, client_id, profile| {
            key(Entry::Session {
                idp,
                client_id,
                profile,
            })
        };
        let credential = |issuer, profile| key(Entry::Credential { issuer, profile });
        let keys = [
            session("a", "b", "c"),
            session("a:b", "c", ""),
            session("a", "b:c", ""),
            session("a", "", "b:c"),
            session("a%3Ab", "c", ""),
            session("", "a", "b"),
            session("a b", "c", ""),
            session("a\0b", "c", ""),
            session("ä", "c", ""),
            credential("a", "b"),
            credential("a:b", ""),
            credential("a%3Ab", ""),
            credential("a", "b:c"),
            key(Entry::BreakGlass { credential: "a" }),
            key(Entry::BreakGlass { credential: "a:b" }),
            key(Entry::Probe),
        ];
        for (i, entry_key) in keys.iter().enumerate() {
            assert!(
                entry_key.is_ascii() && !entry_key.contains(' '),
                "{entry_key}"
            );
            assert!(
                !keys[i + 1..].contains(entry_key),
                "duplicate key {entry_key}"
            );
        }
    }

    #[test]
    fn two_homes_never_share_an_entry() {
        let entry = Entry::Credential {
            issuer: "https://issuer",
            profile: "",
        };
        assert_ne!(
            entry.key(Path::new("/home/a")),
            entry.key(Path::new("/home/b"))
        );
    }

    #[test]
    fn parses_session_names() {
        let home = Path::new("/home/alice");
        let name = SessionName {
            idp: "https://idp.example.com/a:b%2F".into(),
            client_id: "gate pass".into(),
            profile: "ärger".into(),
        };
        let key = name.entry().key(home);
        assert_eq!(parse_session_name(&key, home), Some(name));
        assert_eq!(parse_session_name(&key, Path::new("/home/bob")), None);
        assert_eq!(parse_session_name(&format!("{key}:x"), home), None);
        assert_eq!(parse_session_name(&key.replace("%3A", "%3a"), home), None);
        for invalid_name in [
            "",
            "session",
            "session:%",
            "session:%4:b:c:/home/alice",
            "credential:a:b:/home/alice",
        ] {
            assert_eq!(
                parse_session_name(invalid_name, home),
                None,
                "{invalid_name}"
            );
        }
    }
}
