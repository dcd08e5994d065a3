use std::{fs, io};

use gatepass_client::os::platform::piped_input;
use gatepass_text::saved_forms;

use super::*;

macro_rules! first_release {
    ($file:literal) => {
        include_str!(concat!(
            "../../../ceremony/src/tests/first_release/keys/",
            $file
        ))
    };
}

const SHARE: &str = first_release!("alice.share");
const KEY: &str = first_release!("alice.key");

/// Returns whether `verify` passes the share file, and whether the key decrypts it.
fn verify_and_decrypt(share: &[u8], key: &[u8]) -> (bool, bool) {
    let dir = tempfile::tempdir().unwrap();
    let files = share_files(dir.path().join("copy.txt"), &[dir.path().join("key")]);
    fs::write(&files.share, share).unwrap();
    fs::write(&files.identities[0], key).unwrap();

    let terminal = Arc::new(CeremonyTerminal::with_input(piped_input(io::empty())));
    (
        read_kit_or_share(&files.share).is_ok(),
        decrypt(&files, &terminal).is_ok(),
    )
}

#[test]
fn saved_forms_of_a_share_can_sign() {
    let mut forms = saved_forms::of(SHARE);
    forms.extend([
        ("note above", format!("Mine:\n{SHARE}").into()),
        (
            "note below",
            format!("{SHARE}The key is on the blue stick.\n").into(),
        ),
        (
            "note in Latin-1",
            [SHARE.as_bytes(), b"Schl\xfcssel"].concat(),
        ),
        ("indented", SHARE.replace('\n', "\n    ").into()),
        ("quoted", SHARE.replace('\n', "\n> ").into()),
        ("trailing spaces", SHARE.replace('\n', " \u{a0}\n").into()),
        ("double-spaced", SHARE.replace('\n', "\n\n").into()),
        ("one line", SHARE.replace('\n', " ").into()),
        ("smart dashes", SHARE.replace("--", "\u{2014}").into()),
        ("code block", format!("```\n{SHARE}```\n").into()),
    ]);
    for (form, share) in forms {
        assert_eq!(
            verify_and_decrypt(&share, KEY.as_bytes()),
            (true, true),
            "{form}"
        );
    }
}

#[test]
fn incomplete_share_does_not_verify() {
    let lines: Vec<_> = SHARE.lines().collect();
    let begin = lines
        .iter()
        .position(|line| line.contains("BEGIN AGE"))
        .unwrap();
    let assert_refused = |lines: &[&str]| {
        let share = lines.join("\n");
        assert_eq!(
            verify_and_decrypt(share.as_bytes(), KEY.as_bytes()),
            (false, false),
            "{share}"
        );
    };

    for end in begin..lines.len() {
        assert_refused(&lines[..end]);
    }
    for lost in [begin, begin + 1, lines.len() - 4, lines.len() - 2] {
        assert_refused(&[&lines[..lost], &lines[lost + 1..]].concat());
    }
}

#[test]
fn saved_forms_of_a_private_key_decrypt() {
    let ssh = (first_release!("bob.share"), first_release!("bob.key"));
    for (share, key) in [(SHARE, KEY), ssh] {
        for (form, key) in saved_forms::of(key) {
            assert_eq!(
                verify_and_decrypt(share.as_bytes(), &key),
                (true, true),
                "{form}"
            );
        }
    }
}

#[test]
fn binary_private_key_is_not_decoded() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("key.age");
    let key = b"age-encryption.org/v1\n\0\xff\r\n";
    fs::write(&path, key).unwrap();
    assert_eq!(*read_private_key(&path).unwrap(), key);
}

#[test]
fn saved_forms_of_a_kit_keep_its_hash() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("prod.kit");
    let kit = Kit::parse(SHARE).unwrap();
    for (form, bytes) in saved_forms::of(&kit.file_contents()) {
        fs::write(&path, bytes).unwrap();
        let (verified, is_share) = read_kit_or_share(&path).unwrap();
        assert_eq!((verified.hash(), is_share), (kit.hash(), false), "{form}");
        assert_eq!(kits::read(&path).unwrap().hash(), kit.hash(), "{form}");
    }
}
