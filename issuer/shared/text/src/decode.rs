//! Detects a file's encoding, and normalizes its byte order marks and line ends.

use std::io;

use zeroize::Zeroizing;

const BYTE_ORDER_MARK: char = '\u{feff}';
/// Stands for undecodable bytes. No text has this character, but UTF-32 and binary files do, and so
/// does UTF-8 to which PowerShell's `>>` has appended UTF-16.
const INVALID: char = '\0';

pub(crate) enum Encoding {
    Utf8,
    Utf16Le,
    Utf16Be,
}

impl Encoding {
    /// Without a byte order mark, UTF-16 is recognized by the zero byte in its first character.
    pub(crate) fn detect(start: &[u8]) -> Self {
        match start {
            [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Self::Utf16Le,
            [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Self::Utf16Be,
            _ => Self::Utf8,
        }
    }
}

pub(crate) fn decode(bytes: &[u8], is_lossy: bool) -> io::Result<Zeroizing<String>> {
    if looks_like_der(bytes) {
        let (kind, command) = if looks_like_private_key(bytes) {
            ("key", "pkey")
        } else {
            ("certificate", "x509")
        };
        let message = format!(
            "it is binary (DER or PKCS #12), not PEM text; to convert a DER {kind}, run: openssl \
             {command} -inform DER -in FILE -out FILE.pem"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }

    let decoded = match Encoding::detect(bytes) {
        Encoding::Utf8 if is_lossy => from_utf8(bytes, char::REPLACEMENT_CHARACTER),
        Encoding::Utf8 => from_utf8(bytes, INVALID),
        Encoding::Utf16Le => from_utf16(bytes, u16::from_le_bytes),
        Encoding::Utf16Be => from_utf16(bytes, u16::from_be_bytes),
    };
    let text = Zeroizing::new(normalize(&decoded));

    if let Some((valid, _)) = text.split_once(INVALID) {
        let line = valid.split('\n').count();
        let message = format!("line {line} is not UTF-8 or UTF-16 text; save the file as UTF-8");
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }
    Ok(text)
}

/// Certificates and keys start with an ASN.1 sequence that has a multi-byte length or, in short
/// keys, a version number. No text starts that way.
fn looks_like_der(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0x30, 0x80..=0x83, ..] | [0x30, 1..=0x7f, 0x02, 0x01, ..]
    )
}

/// In PKCS #1, PKCS #8 and SEC 1, the sequence starts with the version number 0 or 1.
fn looks_like_private_key(der: &[u8]) -> bool {
    matches!(
        der,
        [_, 1..=0x7f, 0x02, 0x01, 0 | 1, ..]
            | [_, 0x81, _, 0x02, 0x01, 0 | 1, ..]
            | [_, 0x82, _, _, 0x02, 0x01, 0 | 1, ..]
    )
}

fn from_utf8(bytes: &[u8], replacement: char) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(bytes.len()));
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        if !chunk.invalid().is_empty() {
            text.push(replacement);
        }
    }
    text
}

fn from_utf16(bytes: &[u8], to_unit: fn([u8; 2]) -> u16) -> Zeroizing<String> {
    let (pairs, odd_byte) = bytes.as_chunks();
    let chars = char::decode_utf16(pairs.iter().copied().map(to_unit));

    let mut text = Zeroizing::new(String::with_capacity(bytes.len()));
    text.extend(chars.map(|c| c.unwrap_or(INVALID)));
    if !odd_byte.is_empty() {
        text.push(INVALID);
    }
    text
}

/// Ends each line with `\n`. Any line may start with a byte order mark, because `cat` keeps the
/// marks of the files that it joins.
pub(crate) fn normalize(text: &str) -> String {
    let lines = text
        .split_inclusive('\n')
        .map(|line| match line.strip_suffix('\n') {
            // A file that was converted twice has `\r\r\n`.
            Some(line) => line.trim_end_matches('\r'),
            None => line,
        })
        .flat_map(|line| line.split('\r'));

    let mut normalized = String::with_capacity(text.len() + 1);
    for line in lines {
        normalized.push_str(line.trim_start_matches(BYTE_ORDER_MARK));
        normalized.push('\n');
    }
    if !text.ends_with('\n') {
        normalized.pop();
    }
    normalized
}
