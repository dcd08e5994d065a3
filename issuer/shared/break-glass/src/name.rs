//! Validated user input for a ceremony: names and reasons.

use std::fmt;

use gatepass_escape::JOINERS;
use serde::{Deserialize, Serialize};

/// An untrusted string in an error value. It is escaped when displayed.
pub type Escaped = gatepass_escape::Escaped<String>;

/// The name of a holder or requester. It appears in certificate subjects, file names and terminal
/// output, so it is limited to 1 to 64 characters from `A-Z a-z 0-9 . _ @ -` and must start with a
/// letter or digit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Name(String);

/// The reason for an emergency request: 1 to 500 bytes of characters that are safe to display (see
/// [`gatepass_escape::classify_chars`]), so that it cannot move the cursor or reorder text on an
/// approver's terminal. Repeated spaces are rejected, because they can make one wrapped line look
/// like several lines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Reason(String);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error(
        "a name must be 1 to 64 characters from A-Z a-z 0-9 . _ @ - and start with a letter or \
         digit; got: {0}"
    )]
    Name(Escaped),
    #[error(
        "a reason must be 1 to 500 bytes on one line, with no extra spaces and no control, format \
         or invisible characters; got: {0}"
    )]
    Reason(Escaped),
}

/// Like [`gatepass_escape::is_one_line`], but rejects every joiner. Holders verify each kit and
/// request with their own plugin, so relaxing this rule could block a quorum in an emergency.
pub(crate) fn is_one_line(text: &str) -> bool {
    gatepass_escape::is_one_line(text) && !text.contains(JOINERS)
}

impl Name {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn join<'a>(names: impl IntoIterator<Item = &'a Self>) -> String {
        let names: Vec<_> = names.into_iter().map(Self::as_str).collect();
        names.join(", ")
    }
}

impl Reason {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Name {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        let starts_alphanumeric = text
            .chars()
            .next()
            .is_some_and(|c| c.is_ascii_alphanumeric());
        let has_valid_chars = text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '@' | '-'));
        if starts_alphanumeric && has_valid_chars && text.len() <= 64 {
            Ok(Self(text))
        } else {
            Err(NameError::Name(Escaped::new(&text)))
        }
    }
}

impl TryFrom<String> for Reason {
    type Error = NameError;

    fn try_from(text: String) -> Result<Self, NameError> {
        if text.len() <= 500 && is_one_line(&text) {
            Ok(Self(text))
        } else {
            Err(NameError::Reason(Escaped::new(&text)))
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use gatepass_escape::{classify_chars, is_plain};

    use super::*;

    #[test]
    fn restricts_names_to_safe_characters() {
        for good in ["alice", "a", "0", "Alice.B_c@example-1"] {
            assert!(Name::try_from(good.to_owned()).is_ok(), "{good}");
        }
        let too_long = "a".repeat(65);
        for bad in [
            "",
            "-a",
            ".a",
            "a b",
            "a/b",
            "a:b",
            "a\n",
            "ä",
            "a\u{202e}",
            &too_long,
        ] {
            assert!(Name::try_from(bad.to_owned()).is_err(), "{bad}");
        }
    }

    #[test]
    fn rejects_unsafe_reasons_and_escapes_them_in_errors() {
        for good in [
            "IdP fort, Ticket 4711 – prüfen",
            "pru\u{308}fen, đa\u{323}\u{302}t hàng",
            "身份提供商宕机，工单　4711",
            "ผู้ให้บริการล่ม",
            "शब्द, מִלָּה, كَلِمَة",
            "\u{26a0}\u{fe0f} IdP down 🔥, 1\u{fe0f}\u{20e3}",
        ] {
            let reason = Reason::try_from(good.to_owned()).unwrap();
            assert_eq!(reason.as_str(), good);
            assert_eq!(Escaped::new(good).to_string(), good);
        }

        let too_long = "a".repeat(501);
        for bad in [
            "",
            " ",
            "  ",
            "a\nb",
            "a\u{1b}[2J",
            "a\u{202e}b",
            "a\u{200b}",
            "نمی\u{200c}شود",
            "a  gives        nothing",
            "a \u{2003}b",
            "a ",
            "a\u{2800}\u{2800}b",
            // Stacked combining marks overlap other lines, and a mark on a space is almost blank.
            "a\u{301}\u{301}\u{301}\u{301}\u{301}b",
            "a \u{323} \u{323} b",
            "\u{301}a",
            // An emoji variation selector that does not follow an emoji.
            "a\u{fe0f}b",
            "\u{26a0}\u{fe0f}\u{fe0f}",
            &too_long,
        ] {
            let message = Reason::try_from(bad.to_owned()).unwrap_err().to_string();
            assert!(
                classify_chars(&message).all(|(_, plain)| plain),
                "{message:?}"
            );
        }

        let json = serde_json::to_string("a\u{202e}").unwrap();
        let error = serde_json::from_str::<Reason>(&json).unwrap_err();
        assert!(error.to_string().contains("a reason must be"), "{error}");
    }

    #[test]
    fn rejects_invisible_characters() {
        let invisible = [
            // Default_Ignorable_Code_Point
            '\u{ad}',
            '\u{34f}',
            '\u{61c}',
            '\u{115f}',
            '\u{1160}',
            '\u{17b4}',
            '\u{17b5}',
            '\u{180b}',
            '\u{180f}',
            '\u{200b}',
            '\u{200d}',
            '\u{2065}',
            '\u{3164}',
            '\u{fe00}',
            '\u{fe0f}',
            '\u{feff}',
            '\u{ffa0}',
            '\u{fff0}',
            '\u{1bca0}',
            '\u{1d173}',
            '\u{e0001}',
            '\u{e0041}',
            '\u{e0100}',
            '\u{e01ef}',
            '\u{e0fff}',
            // Control and format characters, and line and paragraph separators
            '\0',
            '\u{7f}',
            '\u{9b}',
            '\u{600}',
            '\u{6dd}',
            '\u{2028}',
            '\u{2029}',
            '\u{202e}',
            '\u{fff9}',
            '\u{110bd}',
            '\u{13430}',
            // Blank or font-dependent
            '\u{2800}',
            '\u{13441}',
            '\u{13442}',
            '\u{16fe4}',
            '\u{1d159}',
            '\u{e0a0}',
            '\u{f0000}',
            '\u{fdd0}',
            '\u{ffff}',
        ];

        for c in invisible {
            let escaped = format!("\\u{{{:x}}}", u32::from(c));
            assert!(!is_plain(c), "{escaped}");
            let padded_reason = format!("IdP down {c} {c} {c} words abandon");
            assert!(Reason::try_from(padded_reason).is_err(), "{escaped}");
            assert!(Reason::try_from(format!("a{c}b")).is_err(), "{escaped}");
            assert_eq!(
                Escaped::new(&format!("a{c}b")).to_string(),
                format!("a{escaped}b")
            );
        }
    }
}
