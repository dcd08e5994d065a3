//! The forms in which editors and shells save a text. Every kind of file is tested with this table.

/// The name and contents of each saved form of `text`, which must have `\n` line ends.
pub fn of(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let trimmed = text.trim_end_matches('\n');

    let mut forms = encodings(&format!("{trimmed}\n"));
    forms.push(("no final line end", trimmed.into()));
    forms
}

/// The forms that decode to exactly `text`.
pub(crate) fn encodings(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let crlf = text.replace('\n', "\r\n");
    let marked_crlf = format!("\u{feff}{crlf}");

    vec![
        ("UTF-8", text.into()),
        ("UTF-8 with a mark", format!("\u{feff}{text}").into()),
        ("joined files", text.replacen('\n', "\n\u{feff}", 1).into()),
        ("CRLF", crlf.into()),
        ("UTF-16LE with a mark", utf16(&marked_crlf)),
        ("CRLF with a mark", marked_crlf.into()),
    ]
}

pub(crate) fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}
