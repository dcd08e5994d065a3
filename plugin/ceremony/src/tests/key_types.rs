//! Post-quantum age keys, other spellings of age keys, and RSA keys that age cannot read.

use age::secrecy::ExposeSecret as _;

use super::*;
use crate::encryption::check_key_mix;

const TAGGED_KEY: &str = include_str!("../../../../tests/fakes/keys/tagpq.pub");
const X25519_KEY: &str = "age1uxx9p5s2vtt2ychgymxf6n70u2mwcwdpjzy6w4eh5e9t4r4w39zqcxjpwf";
const X25519_PRIVATE_KEY: &str = include_str!("first_release/keys/alice.key");
const SSH_KEY: &str =
    "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAID4rEy0QKKyNNfWzLE7r0mhUVbg4JIFbpEaET7Bungtk";

fn assert_round_trip(public_keys: &[&str], private_key: &str) {
    let prompter = ScriptedPrompter::with_secrets(&[]);
    let spec = spec(2, &[("alice", public_keys), ("bob", &[SSH_KEY])]);
    assert_eq!(check_key_mix(&spec.holders[0].lock, &prompter), Ok(()));

    let (_, shares) = generate(spec, KitAlgorithm::Ed25519, &mut OsRng).unwrap();
    let file = shares[0].encrypt(&prompter).unwrap();

    let identities = read_identities("key", private_key.as_bytes(), &prompter).unwrap();
    let share = Share::decrypt(&file, &identities, prompter.as_ref()).unwrap();
    assert_eq!(share.holder(), &name("alice"));
}

#[test]
fn post_quantum_keys_need_no_plugin() {
    let key = age::pq::Identity::generate();
    assert_round_trip(
        &[TAGGED_KEY, &key.to_public().to_string()],
        key.to_string().expose_secret(),
    );
}

#[test]
fn reads_age_keys_in_either_case() {
    assert_round_trip(
        &[&X25519_KEY.to_uppercase()],
        &X25519_PRIVATE_KEY.to_lowercase(),
    );
}

#[test]
fn rejects_mix_of_post_quantum_and_classical_keys() {
    let prompter = ScriptedPrompter::with_secrets(&[]);
    let key = age::pq::Identity::generate().to_public().to_string();

    for keys in [
        [key.as_str(), X25519_KEY],
        [SSH_KEY, &key],
        [X25519_KEY, TAGGED_KEY],
    ] {
        let result = check_key_mix(&parse_recipients(&keys).unwrap(), &prompter);
        assert_eq!(result, Err(RecipientError::Mixed));
    }
}

#[test]
fn error_for_an_unbalanced_rsa_key_names_the_procedure() {
    let key = include_bytes!("../../../../tests/fakes/keys/unbalanced-rsa.key");
    let prompter = ScriptedPrompter::with_secrets(&[]);

    let error = read_identities("key", key, &prompter).err().unwrap();

    assert_names_procedure(&error.to_string());
}

#[test]
fn error_for_an_unbalanced_rsa_key_with_a_passphrase_names_the_procedure() {
    let key = include_bytes!("../../../../tests/fakes/keys/unbalanced-rsa-locked.key");
    let share = include_str!("../../../../tests/fakes/keys/unbalanced-rsa.share");
    let prompter = ScriptedPrompter::with_secrets(&["correct horse"]);
    let identities = read_identities("key", key, &prompter).unwrap();

    let error = Share::decrypt(share, &identities, prompter.as_ref())
        .err()
        .unwrap();

    assert_names_procedure(&error.to_string());
}

#[track_caller]
fn assert_names_procedure(error: &str) {
    assert!(error.contains("primes of unequal size"), "{error}");
    assert!(
        error.contains("age -d -i KEY SECTION | age -a -r NEW-PUBLIC-KEY"),
        "{error}"
    );
}
