use std::fmt;

use crate::revocation::{is_session_id, subject_id_of};

/// The prefix of every group that is reserved for Gatepass.
pub const GROUP_PREFIX: &str = "gatepass:";
const MARKER_PREFIX: &str = "gatepass:session:";
/// The length of a 16-byte tag in base32.
const TAG_LEN: usize = 26;

/// The session marker, a group that ties a certificate to a session:
/// `gatepass:session:<session id>:<login time>:<not after>:<tag>`.
///
/// Do not trust a marker until its tag is verified, which only an issuer can do.
///
/// ```
/// use gatepass_api::Marker;
///
/// # let (subject, login, tag) = ("a".repeat(26), "b".repeat(26), "c".repeat(26));
/// let group = format!("gatepass:session:{subject}-{login}:1790000000:1790000600:{tag}");
/// let marker = Marker::parse(&group).expect("the group is a marker");
///
/// assert_eq!(marker.subject_id(), subject);
/// assert_eq!(marker.not_after, 1_790_000_600);
/// assert_eq!(Marker::parse("developers"), None);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker<'a> {
    /// The session ID.
    pub session: &'a str,
    /// When the login began, in Unix seconds.
    pub login_time: i64,
    /// When the certificate expires, in Unix seconds.
    pub not_after: i64,
    /// The MAC tag, in base32.
    pub tag: &'a str,
}

impl<'a> Marker<'a> {
    /// Parses a group; `None` if it is not exactly a marker.
    pub fn parse(group: &'a str) -> Option<Self> {
        let mut fields = group.strip_prefix(MARKER_PREFIX)?.split(':');
        let session = fields.next()?;
        let login_time = fields.next()?;
        let not_after = fields.next()?;
        let tag = fields.next()?;

        let marker = Self {
            session,
            login_time: login_time.parse().ok()?,
            not_after: not_after.parse().ok()?,
            tag,
        };

        let is_valid_tag =
            tag.len() == TAG_LEN && tag.bytes().all(|b| matches!(b, b'a'..=b'z' | b'2'..=b'7'));
        // The marker must round-trip. This rejects a plus sign, a leading zero and a fifth field.
        (is_session_id(session) && is_valid_tag && marker.to_string() == group).then_some(marker)
    }

    /// The subject ID, which identifies the user's account and is the first half of the session ID.
    pub fn subject_id(&self) -> &'a str {
        subject_id_of(self.session)
    }
}

impl fmt::Display for Marker<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            session,
            login_time,
            not_after,
            tag,
        } = self;
        write!(f, "{MARKER_PREFIX}{session}:{login_time}:{not_after}:{tag}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_only_canonical_markers() {
        let (id, tag) = ("a".repeat(26), "b".repeat(26));
        let group = format!("gatepass:session:{id}-{id}:1790000000:1790000600:{tag}");
        let marker = Marker::parse(&group).unwrap();
        assert_eq!(
            (marker.login_time, marker.not_after),
            (1_790_000_000, 1_790_000_600)
        );
        assert_eq!(
            (marker.subject_id(), marker.to_string()),
            (id.as_str(), group.clone())
        );
        for (original, replacement) in [
            ("gatepass:session:", "gatepass:sessions:"),
            (":1790000000:", ":01790000000:"),
            (":1790000000:", ":+1790000000:"),
            (":1790000000:", ": 1790000000:"),
            (":1790000000:", ":99999999999999999999:"),
            (":1790000000:", ":"),
            (tag.as_str(), "bbb"),
            (tag.as_str(), "BBBBBBBBBBBBBBBBBBBBBBBBBB"),
        ] {
            assert_eq!(
                Marker::parse(&group.replacen(original, replacement, 1)),
                None,
                "{original} {replacement}"
            );
        }
        assert_eq!(Marker::parse(&format!("{group}:")), None);
        assert_eq!(Marker::parse(&format!("{group}\n")), None);
    }
}
