//! The forms in which editors and shells save a text. Every kind of file is tested with this table.

/// The name and contents of each saved form of `text`, which must have `\n` line ends.
pub fn of(text: &str) -> Vec<(&'static str, Vec<u8>)> {
    let trimmed = text.trim_end_matches('\n');

    let mut forms = encodings(&format!("{trimmed}\n"));
    forms.push(("no final line end", trimmed.into()));
    forms.push(("blank lines at the end", format!("{trimmed}\n\n\n").into()));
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
        ("CRLF", crlf.clone().into()),
        ("CRLF with a mark", marked_crlf.clone().into()),
        ("CRLF converted twice", text.replace('\n', "\r\r\n").into()),
        ("CR", text.replace('\n', "\r").into()),
        ("mixed line ends", text.replacen('\n', "\r\n", 1).into()),
        (
            "UTF-16LE with a mark",
            utf16(&marked_crlf, u16::to_le_bytes),
        ),
        (
            "UTF-16BE with a mark",
            utf16(&marked_crlf, u16::to_be_bytes),
        ),
        ("UTF-16LE", utf16(&crlf, u16::to_le_bytes)),
        ("UTF-16BE", utf16(text, u16::to_be_bytes)),
    ]
}

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}
