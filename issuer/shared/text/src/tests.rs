use super::saved_forms::utf16;
use super::*;

const TEXT: &str = "name: Zoë 🔑 \n\n\tin\u{feff}side\n";

#[test]
fn every_encoding_gives_the_same_text() {
    for text in [TEXT, "no line end", "\n", ""] {
        for (form, bytes) in saved_forms::encodings(text) {
            assert_eq!(*Reader::SMALL.read_from(&*bytes).unwrap(), text, "{form}");
        }
    }
}

#[test]
fn every_encoding_gives_the_same_lines() {
    for (form, bytes) in saved_forms::encodings(TEXT) {
        let mut text = String::new();
        lines(&*bytes, |line| text.extend([line, "\n"])).unwrap();

        // The reader of a log skips any text before a record, such as a joined file's mark.
        assert_eq!(text.replace("\n\u{feff}", "\n"), TEXT, "{form}");
    }
}

/// The messages with which a strict and a lossy reader refuse a file.
#[track_caller]
fn refusals(bytes: &[u8]) -> [String; 2] {
    [Reader::SMALL, Reader::SMALL.lossy()]
        .map(|reader| reader.decode(bytes).unwrap_err().to_string())
}

#[test]
fn refuses_utf16_appended_to_utf8() {
    let file = [b"first\n", &*utf16("second\r\n")].concat();

    for error in refusals(&file) {
        assert!(error.contains("mixes encodings"), "{error}");
    }
}

#[test]
fn refuses_utf8_appended_to_utf16() {
    for appended in ["odd length\n", "even length\n"] {
        let file = [&utf16("\u{feff}first\r\n"), appended.as_bytes()].concat();

        for error in refusals(&file) {
            assert!(error.contains("mixes encodings"), "{appended}: {error}");
        }
    }
}

/// Notepad adds no line end to the last line.
#[test]
fn reads_utf16_that_ends_with_an_accented_letter_or_a_mark() {
    for file in ["\u{feff}a\r\n# José", "\u{feff}a\r\n# José\u{feff}"] {
        let text = Reader::SMALL.decode(&utf16(file)).unwrap();

        assert!(text.starts_with("a\n# José"), "{file:?}");
    }
}

#[test]
fn refuses_other_encodings() {
    for (form, bytes) in [
        ("UTF-16 without a mark", &b"a\0\n\0"[..]),
        ("truncated UTF-16", b"\xff\xfea\0\n\0b"),
        ("unpaired surrogate", b"\xff\xfe\0\xd8\n\0"),
        ("UTF-32LE", b"\xff\xfe\0\0a\0\0\0"),
        ("UTF-32BE", b"\0\0\xfe\xff\0\0\0a"),
        ("DER", b"\x30\x81\xb6\x02\x01\x00"),
    ] {
        for error in refusals(bytes) {
            let correction = "save the file as UTF-8, and a certificate or key as PEM";
            assert!(error.contains(correction), "{form}: {error}");
        }
    }
}

#[test]
fn refuses_lines_that_end_with_cr_alone() {
    let file = b"# comment\rkey\r";

    for error in refusals(file) {
        assert!(error.contains("with LF or CRLF line ends"), "{error}");
    }
}

/// A shell's `$(cat FILE)` removes the last LF of a file, but not the CR before it.
#[test]
fn removes_cr_at_the_end_of_the_text() {
    assert_eq!(*Reader::SMALL.decode(b"a\r\nb\r").unwrap(), "a\nb");
}

#[test]
fn reads_a_log_with_zero_bytes_and_other_output() {
    let log = b"cut off\0\0\0\n10%\r20%\nrecord\n";
    let mut last_line = String::new();

    lines(&log[..], |line| last_line = line.into()).unwrap();

    assert_eq!(last_line, "record");
}

#[test]
fn only_lossy_reader_accepts_legacy_encoding() {
    let latin1 = b"a\n# F\xfcr\n";
    let error = Reader::SMALL.decode(latin1).unwrap_err();
    assert!(
        error.to_string().contains("save the file as UTF-8"),
        "{error}"
    );
    assert_eq!(
        *Reader::SMALL.lossy().decode(latin1).unwrap(),
        "a\n# F\u{fffd}r\n"
    );
}

#[test]
fn stops_reading_at_the_limit() {
    assert!(Reader::SMALL.read_from(io::repeat(b'a').take(MIB)).is_ok());

    let mut source = io::repeat(b'a').take(20 * MIB);
    let error = Reader::SMALL.read_from(&mut source).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    assert_eq!(source.limit(), 19 * MIB - 1);

    let error = lines(&mut source, |_| {}).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
    assert!(source.limit() > 0);
}
