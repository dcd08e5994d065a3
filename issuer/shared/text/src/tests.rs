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
        assert_eq!(text, TEXT, "{form}");
    }
}

#[test]
fn error_names_the_undecodable_line() {
    for (form, bytes, line) in [
        ("appended UTF-16", &b"a\r\nb\r\nc\0\n\0"[..], 3),
        ("truncated UTF-16", b"a\0\n\0b", 2),
        ("unpaired surrogate", b"a\0\0\xd8", 1),
        ("UTF-32LE", b"\xff\xfe\0\0a\0\0\0", 1),
        ("UTF-32BE", b"\0\0\xfe\xff\0\0\0a", 1),
    ] {
        for reader in [Reader::SMALL, Reader::SMALL.lossy()] {
            let error = reader.decode(bytes).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("line {line} is not UTF-8")),
                "{form}"
            );
        }
    }
}

#[test]
fn error_names_the_command_that_converts_der() {
    for (form, start, command) in [
        ("certificate", &b"\x30\x82\x02\x01\x30"[..], "x509"),
        ("P-256 key", b"\x30\x77\x02\x01\x01", "pkey"),
        ("P-384 key", b"\x30\x81\xb6\x02\x01\x00", "pkey"),
        ("RSA key", b"\x30\x82\x04\xa4\x02\x01\x00", "pkey"),
    ] {
        for reader in [Reader::SMALL, Reader::SMALL.lossy()] {
            let error = reader.decode(start).unwrap_err().to_string();
            let expected = format!("openssl {command} -inform DER");
            assert!(error.contains(&expected), "{form}: {error}");
        }
    }
}

#[test]
fn only_lossy_reader_accepts_legacy_encoding() {
    let latin1 = b"a\n# F\xfcr\n";
    let error = Reader::SMALL.decode(latin1).unwrap_err();
    assert!(error.to_string().starts_with("line 2 "), "{error}");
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
