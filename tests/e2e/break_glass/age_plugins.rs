//! Share files encrypted with age plugins: a real post-quantum plugin, and plugins that are
//! missing, fail, or print terminal escapes.

use harness::break_glass::age_plugin::{
    RECIPIENT, generate_native_key, install_fake, install_pq, stanza_body,
};
use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::quorum::{
    OPEN_ARGS, OPEN_WITHOUT_ACCESS, PASSPHRASE_PROMPTS, Quorum, YES, emergency_sessions,
};
use harness::system::terminal::{Input, Terminal};
use harness::system::test_dirs::TestDirs;

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("age_plugins");

/// Output of a malicious plugin. It would clear the screen, reverse the text direction and hide
/// what follows.
const HOSTILE_TEXT: &str = "touch \u{1b}[2J\u{202e}\u{9b}8m me";

/// `HOSTILE_TEXT` after escaping.
const ESCAPED_TEXT: &str = "touch \\u{1b}[2J\\u{202e}\\u{9b}8m me";

/// Starts `open` in Alice's terminal, with her share and the share of `other_holder`.
fn start_open(quorum: &Quorum, other_holder: &str) -> Terminal {
    let shares = quorum.share_args(&["alice", other_holder]);
    let args: Vec<_> = OPEN_ARGS
        .into_iter()
        .chain(shares.iter().map(String::as_str))
        .collect();
    let mut ceremony = quorum.participant("alice").start_in_terminal(&args);
    // The API server in these tests does not trust the kit, so `open` prompts for confirmation.
    ceremony.wait_for("Ask the quorum anyway?");
    ceremony.type_line("yes");
    ceremony
}

#[test]
#[ignore = "tools: needs age"]
fn post_quantum_share_decrypts_once_plugin_is_installed() {
    let dir = DIRS.dir("quorum");
    let creator = Participant::new(&dir, "creator", KeyKind::X25519);
    creator.configure_cluster(DIRS.shared_cluster(), "https://localhost:1");
    let holders = vec![
        Participant::new(&dir, "alice", KeyKind::PostQuantum),
        Participant::new(&dir, "bob", KeyKind::Passphrase),
    ];
    // Only an identity file in the plugin's format needs the plugin. The creator does not.
    let quorum = Quorum::create(&creator, holders, &[]);

    let mut ceremony = start_open(&quorum, "bob");
    ceremony.wait_for("Could not find 'age-plugin-pq' on the PATH");
    ceremony.wait_for("private key that decrypts ");
    install_pq(&quorum.participant("alice").machine);
    ceremony.type_line("key.txt");
    let result = ceremony.answer_prompts(&[&[YES], &PASSPHRASE_PROMPTS[..]].concat());
    assert!(
        result.output.contains(OPEN_WITHOUT_ACCESS),
        "{}",
        result.output
    );
    assert_eq!(emergency_sessions(quorum.participant("alice")).len(), 1);
}

#[test]
fn tolerates_failing_or_hostile_plugin() {
    const PIN: &str = "428571";
    let dir = DIRS.dir("hostile");
    let creator = Participant::new(&dir, "creator", KeyKind::X25519);
    creator.configure_cluster(DIRS.shared_cluster(), "https://localhost:1");
    install_fake(&creator.machine, "");
    let holders = vec![
        Participant::new(&dir, "alice", KeyKind::FakePlugin),
        Participant::new(&dir, "bob", KeyKind::X25519),
    ];
    let quorum = Quorum::create(&creator, holders, &[]);
    let alice = quorum.participant("alice");

    install_fake(&alice.machine, "exit 1");
    let mut ceremony = start_open(&quorum, "bob");
    // After each failure of the plugin, `open` asks for the key file again.
    for script in [
        "echo nonsense",
        &format!("refuse '{}'", stanza_body(HOSTILE_TEXT)),
    ] {
        ceremony.wait_for("private key that decrypts ");
        install_fake(&alice.machine, script);
        ceremony.type_line("key.txt");
    }
    ceremony.wait_for(ESCAPED_TEXT);
    ceremony.wait_for("private key that decrypts ");

    let prompting_script = format!(
        "send_command msg '{hostile}'\n\
         send_command 'confirm {yes}' '{hostile}'\n\
         send_command request-secret '{hostile}'; [ \"$body\" = '{pin}' ] || exit 1\n",
        hostile = stanza_body(HOSTILE_TEXT),
        yes = stanza_body("indeed \u{202e}"),
        pin = stanza_body(PIN),
    );
    install_fake(&alice.machine, &prompting_script);
    ceremony.type_line("key.txt");
    ceremony.wait_for(&format!("{ESCAPED_TEXT} [Enter: indeed \\u{{202e}}] "));
    ceremony.type_line("");
    ceremony.wait_for(&format!("{ESCAPED_TEXT}: "));
    ceremony.type_secret(PIN);

    let result = ceremony.answer_prompts(&[("bob: do you agree", Input::Line("yes"))]);
    assert!(
        result.output.contains(OPEN_WITHOUT_ACCESS),
        "{}",
        result.output
    );
    for forbidden_text in [PIN, "\u{1b}[2J", "\u{202e}", "\u{9b}"] {
        assert!(
            !result.output.contains(forbidden_text),
            "{forbidden_text:?} reached the terminal:\n{}",
            result.output
        );
    }
    assert_eq!(emergency_sessions(alice).len(), 1);
}

#[test]
#[ignore = "tools: needs age"]
fn key_from_age_keygen_needs_no_plugin() {
    let dir = DIRS.dir("native");
    let mut alice = Participant::new(&dir, "alice", KeyKind::Passphrase);
    alice.recipient = generate_native_key(&alice.identity_file());
    let bob = Participant::new(&dir, "bob", KeyKind::X25519);

    let quorum = Quorum::with_participants(&dir, vec![alice, bob]);
    quorum.run_ceremony(&OPEN_ARGS).expect_open_without_access();
}

#[test]
fn refuses_mixed_keys_before_any_question() {
    let bob = Participant::new(&DIRS.dir("mixed"), "bob", KeyKind::X25519);
    install_fake(&bob.machine, "");
    let post_quantum_key = age::pq::Identity::generate().to_public();

    let result = bob.run(&[
        "init",
        "--fleet=acme",
        "--threshold=2",
        &format!("--holder={}", bob.holder_arg()),
        &format!("--holder=alice={post_quantum_key}"),
        &format!("--holder=alice={RECIPIENT}"),
    ]);
    let stderr = result.expect_refused(&["alice", "cannot be mixed"]).stderr;
    assert!(!stderr.contains("Call each holder"), "{stderr}");
}

#[test]
fn says_that_a_key_must_be_complete_and_alone() {
    let bob = Participant::new(&DIRS.dir("mailed"), "bob", KeyKind::X25519);
    let key = age::pq::Identity::generate().to_public().to_string();
    let (start, end) = key.split_at(76);

    for mailed in [
        format!("{start}\n{end}"),
        format!("Public key: {key}"),
        start.into(),
    ] {
        let result = bob.run(&[
            "init",
            "--fleet=acme",
            "--threshold=2",
            &format!("--holder={}", bob.holder_arg()),
            &format!("--holder=alice={mailed}"),
        ]);
        result.expect_refused(&["alice", "must be complete and alone on its line"]);
    }
}

#[test]
fn init_and_a_failed_drill_name_the_plugin_that_a_tagged_key_needs() {
    const TAGGED_KEY: &str = "age1tag1qdwspet6q8t54kpyl3t4xaa4vsa73x70t3mhyrmq9f2tzt6e842hu7e65rm";
    const POST_QUANTUM_KEY: &str = include_str!("../../fakes/keys/tagpq.pub");

    for (key, stanza) in [
        (TAGGED_KEY, "p256tagv2"),
        (POST_QUANTUM_KEY, "mlkem768p256tagv2"),
    ] {
        let dir = DIRS.dir(stanza);
        let [mut alice, bob] =
            ["alice", "bob"].map(|name| Participant::new(&dir, name, KeyKind::X25519));
        // Like an older plugin, Alice's key file matches no stanza of her share.
        alice.recipient = key.trim().into();
        let quorum = Quorum::with_participants(&dir, vec![alice, bob]);

        assert_contains(
            &quorum.output,
            &format!("alice needs an age plugin that supports {stanza}"),
        );
        assert!(!quorum.output.contains("bob needs"), "{}", quorum.output);

        let mut drill = quorum.start_with_share("alice", &["drill"]);
        drill.wait_for(&format!(
            "update its age plugin to a version that supports {stanza}"
        ));
    }
}
