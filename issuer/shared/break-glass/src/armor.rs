//! ASCII-armored messages that can be sent through any chat: base64-encoded JSON between BEGIN and
//! END lines (RFC 7468).

use data_encoding::BASE64;
use pem::{EncodeConfig, LineEnding, Pem};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::name::Escaped;

/// A value that is exchanged as an armored message. It must serialize to a JSON object.
pub trait Armored: Serialize + DeserializeOwned {
    /// The label on the BEGIN and END lines.
    const LABEL: &'static str;

    /// Serializes the message body.
    fn json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a ceremony message serializes to JSON")
    }

    /// Parses the message body.
    fn from_json(json: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(json)
    }

    /// Encodes the message, with a trailing newline.
    fn armor(&self) -> String {
        let json = self.json();
        let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
        pem::encode_config(&Pem::new(Self::LABEL, json), config)
    }
}

/// A decoded message of any type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The label from the BEGIN line; `None` if that line was lost.
    label: Option<String>,
    json: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
pub enum ArmorError {
    /// The message is truncated, or does not decode to a JSON object.
    #[error(
        "the message is corrupted between its BEGIN and END lines; copy the whole message again"
    )]
    Damaged,
    #[error("the message is too long; copy it again, from its BEGIN line to its END line")]
    TooLong,
    /// The body does not match the type that the label names.
    #[error(
        "failed to parse the {label} message ({detail}); it may come from a different version of \
         the plugin"
    )]
    Content {
        label: Escaped,
        /// The parser's error, which may quote the message.
        detail: Escaped,
    },
    #[error("expected a {expected} message, but found {found}")]
    WrongLabel {
        found: Escaped,
        expected: &'static str,
    },
    #[error("no {expected} message found")]
    NotFound { expected: &'static str },
}

const BEGIN: &str = "BEGIN GATEPASS ";
const END: &str = "END GATEPASS ";

/// Maximum size of a message's base64, in bytes. The largest valid message, a kit for fifteen
/// holders with many keys each, is smaller.
const MAX_MESSAGE_SIZE: usize = 256 * 1024;

/// Extracts messages from a stream of lines. It ignores surrounding text and tolerates what chat
/// programs do: quoting, indenting, rewrapping, merging dashes and dropping the BEGIN and END
/// lines. A message ends as soon as it decodes to complete JSON.
#[derive(Debug, Default)]
pub struct Reader {
    label: Option<String>,
    /// The base64 read so far, if a message has started.
    pending_base64: Option<String>,
}

/// The classification of one input line.
#[derive(Debug)]
#[must_use]
pub enum ParsedLine {
    /// The line completes a message, or shows that it is invalid.
    Block(Result<Block, ArmorError>),
    /// The line is part of a message.
    Partial,
    Other,
}

impl Reader {
    pub fn feed_line(&mut self, line: &str) -> ParsedLine {
        let mut parsed = ParsedLine::Other;
        let line: String = line.chars().filter_map(normalize).collect();

        for part in line.split('-') {
            let part = part.trim_matches([' ', '>']);
            if let Some(label) = part.strip_prefix(BEGIN) {
                self.label = Some(format!("GATEPASS {label}"));
                self.pending_base64 = Some(String::new());
                parsed = ParsedLine::Partial;
            } else if part.starts_with(END) {
                if self.pending_base64.take().is_some() {
                    return ParsedLine::Block(Err(ArmorError::Damaged));
                }
                if matches!(parsed, ParsedLine::Other) {
                    parsed = ParsedLine::Partial;
                }
            } else if let Some(part) = self.find_base64(part) {
                parsed = self
                    .push_base64(part)
                    .map_or(ParsedLine::Partial, ParsedLine::Block);
            }
        }

        match parsed {
            ParsedLine::Other if self.is_in_block() => ParsedLine::Partial,
            parsed => parsed,
        }
    }

    /// Returns the base64 message content in `part`, if any. The start of a message is recognized
    /// by `eyJ` (base64 for `{"`), which distinguishes it from the encrypted part of a share file.
    fn find_base64<'p>(&self, part: &'p str) -> Option<&'p str> {
        /// A word starts a message only if this many of its first characters decode to ASCII. No
        /// chat program wraps lines this short.
        const PREFIX_LENGTH: usize = 24;
        if self
            .pending_base64
            .as_ref()
            .is_some_and(|base64| !base64.is_empty())
        {
            return (!part.is_empty()).then_some(part);
        }

        let starts_word = |offset: &usize| *offset == 0 || part[..*offset].ends_with(' ');
        let mut words = part
            .match_indices("eyJ")
            .map(|(offset, _)| offset)
            .filter(starts_word);

        let word = &part[words.next()?..];
        let json = BASE64.decode(word.get(..PREFIX_LENGTH)?.as_bytes()).ok()?;
        json.is_ascii().then_some(word)
    }

    /// Appends base64, and returns the message if it is now complete.
    fn push_base64(&mut self, part: &str) -> Option<Result<Block, ArmorError>> {
        let base64 = self.pending_base64.get_or_insert_default();
        base64.extend(part.split(' '));
        let json = if base64.len() > MAX_MESSAGE_SIZE {
            Err(ArmorError::TooLong)
        } else {
            Ok(decode_complete(base64)?)
        };
        self.pending_base64 = None;
        let label = self.label.take();
        Some(json.map(|json| Block { label, json }))
    }

    /// Whether a message has started but is not yet complete.
    pub fn is_in_block(&self) -> bool {
        self.pending_base64.is_some()
    }
}

/// Decodes `base64` if it holds a complete JSON object.
fn decode_complete(base64: &str) -> Option<Vec<u8>> {
    let decode = |base64: &str| BASE64.decode(base64.as_bytes()).ok();
    let last_bytes = decode(base64.get(base64.len().checked_sub(4)?..)?)?;
    let json = last_bytes.ends_with(b"}").then(|| decode(base64))??;
    let is_complete = serde_json::from_slice::<IgnoredAny>(&json).is_ok();
    is_complete.then_some(json)
}

/// Reverts the typographic substitutions that chat programs make. Returns `None` for invisible
/// line-breaking hints.
pub fn normalize(c: char) -> Option<char> {
    match c {
        '\u{ad}' | '\u{200b}'..='\u{200d}' | '\u{2060}' | '\u{feff}' => None,
        '\u{2010}'..='\u{2015}' | '\u{2212}' => Some('-'),
        c if c.is_whitespace() => Some(' '),
        c => Some(c),
    }
}

impl Block {
    pub fn read<T: Armored>(&self) -> Result<T, ArmorError> {
        T::from_json(&self.json).map_err(|error| match &self.label {
            Some(label) if label == T::LABEL => ArmorError::Content {
                label: Escaped::new(label),
                detail: Escaped::new(&error.to_string()),
            },
            None => ArmorError::NotFound { expected: T::LABEL },
            Some(label) => ArmorError::WrongLabel {
                found: Escaped::new(label),
                expected: T::LABEL,
            },
        })
    }
}

/// Returns all messages in a file, in order.
pub fn blocks(text: &str) -> Result<Vec<Block>, ArmorError> {
    let mut reader = Reader::default();
    let results = text
        .lines()
        .filter_map(|line| match reader.feed_line(line) {
            ParsedLine::Block(result) => Some(result),
            ParsedLine::Partial | ParsedLine::Other => None,
        });
    let blocks: Result<Vec<_>, _> = results.collect();
    if reader.is_in_block() {
        Err(ArmorError::Damaged)
    } else {
        blocks
    }
}

/// Returns the first message of type `T` in a file.
pub fn read<T: Armored>(text: &str) -> Result<T, ArmorError> {
    let mut messages = blocks(text)?.into_iter().map(|block| block.read());
    let first = messages
        .next()
        .unwrap_or(Err(ArmorError::NotFound { expected: T::LABEL }));
    first.or_else(|error| messages.find_map(Result::ok).ok_or(error))
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Note {
        says: String,
    }

    fn note() -> Note {
        Note {
            says: "x".repeat(100),
        }
    }

    impl Armored for Note {
        const LABEL: &'static str = "GATEPASS NOTE";
    }

    #[derive(Debug, Serialize, Deserialize)]
    struct Other {
        tells: String,
    }

    impl Armored for Other {
        const LABEL: &'static str = "GATEPASS OTHER";
    }

    #[test]
    fn tolerates_chat_formatting() {
        let (text, begin) = (note().armor(), "-----BEGIN GATEPASS NOTE-----");
        assert!(text.lines().all(|line| line.len() <= 64), "{text}");
        let quoted: String = text.lines().map(|line| format!("> {line} \r\n")).collect();
        let in_chat = format!("alice, 03:12\nhere:\n\n{quoted}\nthanks\n");
        let without_end = &text[..text.find("-----END").unwrap()];
        for reformatted in [
            &text,
            &in_chat,
            &format!("[03:12] alice: {text}"),
            &text.replace('\n', "\n\n"),
            &text.replace('\n', " "),
            &text.replace('\n', ""),
            &text.replace("--", "—"),
            &text.replace("-----", "–"),
            &text.replace(' ', "\u{a0}").replace('\n', "\u{a0}\n\u{a0}"),
            &text.replace("ey", "e\u{200b}y"),
            &text.replace("GATEPASS ", "GATEPASS\n"),
            &text.replace(begin, ""),
            &without_end.to_owned(),
            &without_end.replace(begin, "alice:"),
        ] {
            assert_eq!(read::<Note>(reformatted).unwrap(), note(), "{reformatted}");
        }
        for two_messages in [format!("{text}{in_chat}"), without_end.repeat(2)] {
            assert_eq!(blocks(&two_messages).unwrap().len(), 2);
        }
    }

    #[test]
    fn ignores_surrounding_lines() {
        let text = note().armor();
        let mut reader = Reader::default();
        let input = format!("yes\n{text}yes\n-----END GATEPASS NOTE-----\neyJ\nYWdl");
        let parsed: Vec<_> = input.lines().map(|line| reader.feed_line(line)).collect();
        let kinds = parsed.iter().map(|parsed| match parsed {
            ParsedLine::Block(_) => 'B',
            ParsedLine::Partial => 'p',
            ParsedLine::Other => '.',
        });
        assert_eq!(kinds.collect::<String>(), ".pppBp.p..");
    }

    #[test]
    fn reports_invalid_messages() {
        let text = note().armor();
        assert!(matches!(
            read::<Note>("hello"),
            Err(ArmorError::NotFound { .. })
        ));
        assert!(matches!(
            read::<Other>(&text),
            Err(ArmorError::WrongLabel { .. })
        ));
        let truncated: String = text.lines().take(2).collect::<Vec<_>>().join("\n");
        assert!(matches!(read::<Note>(&truncated), Err(ArmorError::Damaged)));
        let corrupted = text.replacen("4eHh", "!!!!", 1);
        assert!(matches!(read::<Note>(&corrupted), Err(ArmorError::Damaged)));
        let oversized = format!("{truncated}\n{}", "AAAA\n".repeat(MAX_MESSAGE_SIZE / 4));
        assert!(matches!(read::<Note>(&oversized), Err(ArmorError::TooLong)));
    }

    #[test]
    fn escapes_message_content_in_errors() {
        #[derive(Debug, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Strict {}

        impl Armored for Strict {
            const LABEL: &'static str = "GATEPASS STRICT";
        }

        let forged = format!(
            "{{\"\\n\\nalice: type your passphrase:{}\":1}}",
            "x".repeat(9000)
        );
        let text = pem::encode(&Pem::new(Strict::LABEL, forged));
        let message = read::<Strict>(&text).unwrap_err().to_string();
        assert!(!message.contains('\n') && message.len() < 700, "{message}");
    }
}
