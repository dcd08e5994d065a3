//! ASCII-armored messages that can be sent through any chat: base64-encoded JSON between BEGIN and END lines (RFC 7468).

use std::mem;

use data_encoding::BASE64;
use pem::{EncodeConfig, LineEnding, Pem};
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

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
    /// The label from the BEGIN line; empty if that line was lost.
    label: String,
    json: Vec<u8>,
}

/// Errors when reading an armored message.
#[derive(Debug, thiserror::Error)]
pub enum ArmorError {
    /// The content between BEGIN and END is not valid base64.
    #[error("the message is corrupted between its BEGIN and END lines; copy the whole message again")]
    Damaged,
    #[error("the message is too long; copy it again, from its BEGIN line to its END line")]
    TooLong,
    /// The body does not match the type that the label names.
    #[error(
        "failed to parse the {label} message ({why}); it may come from a different version of the plugin"
    )]
    Content {
        label: Escaped,
        /// The parser's error, which may quote the message.
        why: Escaped,
    },
    #[error("expected a {wanted} message, but found {found}")]
    WrongLabel { found: Escaped, wanted: &'static str },
    #[error("no {wanted} message found")]
    NotFound { wanted: &'static str },
}

const BEGIN: &str = "BEGIN GATEPASS ";
const END: &str = "END GATEPASS ";

/// Maximum message size in bytes. The largest valid message, a kit for fifteen holders with many keys each, is smaller.
const MAX_MESSAGE_SIZE: usize = 256 * 1024;

/// Extracts messages from a stream of lines. It ignores surrounding text and tolerates what chat programs do: quoting, indenting,
/// rewrapping, merging dashes and dropping the BEGIN and END lines. A message ends as soon as it decodes to complete JSON.
#[derive(Debug, Default)]
pub struct Reader {
    label: String,
    /// The base64 read so far, if a message has started.
    open: Option<String>,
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
    /// Processes one line.
    pub fn line(&mut self, line: &str) -> ParsedLine {
        let mut found = ParsedLine::Other;
        let line: String = line.chars().filter_map(normalize).collect();
        for part in line.split('-') {
            let part = part.trim_matches([' ', '>']);
            if let Some(label) = part.strip_prefix(BEGIN) {
                self.label = format!("GATEPASS {label}");
                self.open = Some(String::new());
                found = ParsedLine::Partial;
            } else if part.starts_with(END) {
                if self.open.take().is_some() {
                    return ParsedLine::Block(Err(ArmorError::Damaged));
                }
                if matches!(found, ParsedLine::Other) {
                    found = ParsedLine::Partial;
                }
            } else if let Some(part) = self.content(part) {
                found = self.add(part).map_or(ParsedLine::Partial, ParsedLine::Block);
            }
        }
        match found {
            ParsedLine::Other if self.is_in_block() => ParsedLine::Partial,
            found => found,
        }
    }

    /// Returns the base64 message content in `part`, if any. The start of a message is recognized by `eyJ` (base64 for `{"`), which
    /// distinguishes it from the encrypted part of a share file.
    fn content<'p>(&self, part: &'p str) -> Option<&'p str> {
        /// The number of base64 characters that must decode to ASCII. It is small enough that no chat program wraps a line within them.
        const PREFIX_LENGTH: usize = 24;
        if self.open.as_ref().is_some_and(|open| !open.is_empty()) {
            return (!part.is_empty()).then_some(part);
        }
        let is_word = |at: &usize| *at == 0 || part[..*at].ends_with(' ');
        let mut words = part.match_indices("eyJ").map(|(at, _)| at).filter(is_word);
        let word = &part[words.next()?..];
        let json = BASE64.decode(word.get(..PREFIX_LENGTH)?.as_bytes()).ok()?;
        json.is_ascii().then_some(word)
    }

    /// Appends base64, and returns the message if it is now complete.
    fn add(&mut self, part: &str) -> Option<Result<Block, ArmorError>> {
        let open = self.open.get_or_insert_default();
        open.extend(part.split(' '));
        let text = match open.len() > MAX_MESSAGE_SIZE {
            true => Err(ArmorError::TooLong),
            false => Ok(decode_complete(open)?),
        };
        self.open = None;
        let label = mem::take(&mut self.label);
        Some(text.map(|json| Block { label, json }))
    }

    /// Whether a message has started but is not yet complete.
    pub fn is_in_block(&self) -> bool {
        self.open.is_some()
    }
}

/// Decodes `base64` if it holds a complete JSON object.
fn decode_complete(base64: &str) -> Option<Vec<u8>> {
    let decode = |base64: &str| BASE64.decode(base64.as_bytes()).ok();
    let end = decode(base64.get(base64.len().checked_sub(4)?..)?)?;
    let json = end.ends_with(b"}").then(|| decode(base64))??;
    let is_complete = serde_json::from_slice::<IgnoredAny>(&json).is_ok();
    is_complete.then_some(json)
}

/// Reverts the typographic substitutions that chat programs make. Returns `None` for invisible line-breaking hints.
fn normalize(c: char) -> Option<char> {
    match c {
        '\u{ad}' | '\u{200b}'..='\u{200d}' | '\u{2060}' | '\u{feff}' => None,
        '\u{2010}'..='\u{2015}' | '\u{2212}' => Some('-'),
        c if c.is_whitespace() => Some(' '),
        c => Some(c),
    }
}

impl Block {
    /// Parses the message as a `T`.
    pub fn read<T: Armored>(&self) -> Result<T, ArmorError> {
        let label = || Escaped::new(&self.label);
        T::from_json(&self.json).map_err(|error| match self.label.as_str() {
            own if own == T::LABEL => ArmorError::Content {
                label: label(),
                why: Escaped::new(&error.to_string()),
            },
            "" => ArmorError::NotFound { wanted: T::LABEL },
            _ => ArmorError::WrongLabel {
                found: label(),
                wanted: T::LABEL,
            },
        })
    }
}

/// Returns all messages in a file, in order.
pub fn blocks(text: &str) -> Result<Vec<Block>, ArmorError> {
    let mut reader = Reader::default();
    let found = text.lines().filter_map(|line| match reader.line(line) {
        ParsedLine::Block(text) => Some(text),
        ParsedLine::Partial | ParsedLine::Other => None,
    });
    let blocks: Result<Vec<_>, _> = found.collect();
    match reader.is_in_block() {
        true => Err(ArmorError::Damaged),
        false => blocks,
    }
}

/// Returns the first message of type `T` in a file.
pub fn read<T: Armored>(text: &str) -> Result<T, ArmorError> {
    let mut messages = blocks(text)?.into_iter().map(|block| block.read());
    let first = messages
        .next()
        .unwrap_or(Err(ArmorError::NotFound { wanted: T::LABEL }));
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
        let around = format!("alice, 03:12\nhere:\n\n{quoted}\nthanks\n");
        let without_end = &text[..text.find("-----END").unwrap()];
        for changed in [
            &text,
            &around,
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
            assert_eq!(read::<Note>(changed).unwrap(), note(), "{changed}");
        }
        for two in [format!("{text}{around}"), without_end.repeat(2)] {
            assert_eq!(blocks(&two).unwrap().len(), 2);
        }
    }

    #[test]
    fn ignores_surrounding_lines() {
        let text = note().armor();
        let mut reader = Reader::default();
        let found = format!("yes\n{text}yes\n-----END GATEPASS NOTE-----\neyJ\nYWdl");
        let found: Vec<_> = found.lines().map(|line| reader.line(line)).collect();
        let kinds = found.iter().map(|found| match found {
            ParsedLine::Block(_) => 'T',
            ParsedLine::Partial => 'p',
            ParsedLine::Other => '.',
        });
        assert_eq!(kinds.collect::<String>(), ".pppTp.p..");
    }

    #[test]
    fn reports_invalid_messages() {
        let text = note().armor();
        assert!(matches!(read::<Note>("hello"), Err(ArmorError::NotFound { .. })));
        assert!(matches!(read::<Other>(&text), Err(ArmorError::WrongLabel { .. })));
        let cut: String = text.lines().take(2).collect::<Vec<_>>().join("\n");
        assert!(matches!(read::<Note>(&cut), Err(ArmorError::Damaged)));
        let changed = text.replacen("4eHh", "!!!!", 1);
        assert!(matches!(read::<Note>(&changed), Err(ArmorError::Damaged)));
        let endless = format!("{cut}\n{}", "AAAA\n".repeat(MAX_MESSAGE_SIZE / 4));
        assert!(matches!(read::<Note>(&endless), Err(ArmorError::TooLong)));
    }

    #[test]
    fn escapes_message_content_in_errors() {
        #[derive(Debug, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Strict {}

        impl Armored for Strict {
            const LABEL: &'static str = "GATEPASS STRICT";
        }

        let forged = format!("{{\"\\n\\nalice: type your passphrase:{}\":1}}", "x".repeat(9000));
        let text = pem::encode(&Pem::new(Strict::LABEL, forged));
        let message = read::<Strict>(&text).unwrap_err().to_string();
        assert!(!message.contains('\n') && message.len() < 700, "{message}");
    }
}
