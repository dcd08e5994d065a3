//! Prompts in a break-glass ceremony: input mistakes are recoverable, and untrusted text cannot
//! mislead a participant.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use harness::break_glass::participant::{KeyKind, Participant};
use harness::break_glass::piped_process::PipedProcess;
use harness::break_glass::quorum::{
    OPEN_ARGS, PASSPHRASE, Quorum, SHARE_FILE, YES, emergency_sessions, enter_verification_words,
    find_file, log_file, path_arg, tamper_with, verification_words,
};
use harness::client::machine::Machine;
use harness::system::clock::Clock;
use harness::system::test_dirs::TestDirs;
use serde_json::Value;

use crate::assertions::unwrap_lines;

static DIRS: TestDirs = TestDirs::new("prompts");

/// Closes the stdin of a waiting process, asserts that it fails, and returns its stderr.
fn abort(mut process: PipedProcess) -> String {
    process.close_stdin();
    process.finish().expect_refused(&["the input ended"]).stderr
}

#[test]
fn ceremony_recovers_from_invalid_input() {
    let dir = DIRS.dir("invalid-input");
    let quorum = Quorum::new(&dir.join("quorum"));
    let other_quorum = Quorum::new(&dir.join("other-quorum"));
    let alice = quorum.participant("alice");
    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS[..]);
    let old_request = requester.next_message();
    abort(requester);

    let mut requester = alice.start_piped(&OPEN_ARGS);
    let share_prompt = "(if there are no more, press Enter to print the request):";
    let enter_key = |process: &mut PipedProcess, participant: &Participant| {
        process.wait_for("private key that decrypts ");
        process.send(&path_arg(&participant.identity_file()));
    };
    for (file, key_owner, expected_error) in [
        (alice.file("nosuch"), None, "No such file"),
        (alice.identity_file(), None, "no GATEPASS KIT message found"),
        (
            other_quorum.participant("bob").file(SHARE_FILE),
            Some(other_quorum.participant("bob")),
            "it belongs to another kit",
        ),
    ] {
        requester.wait_for(share_prompt);
        requester.send(&path_arg(&file));
        if let Some(key_owner) = key_owner {
            enter_key(&mut requester, key_owner);
        }
        requester.wait_for("  skipping ");
        requester.wait_for(expected_error);
    }
    // A wrong key, then the correct one.
    requester.wait_for(share_prompt);
    requester.send(&path_arg(&alice.file(SHARE_FILE)));
    enter_key(&mut requester, quorum.participant("bob"));
    requester.wait_for("none of the given keys can decrypt this share file");
    enter_key(&mut requester, alice);
    requester.wait_for(share_prompt);
    requester.send(&path_arg(&alice.file(SHARE_FILE)));
    enter_key(&mut requester, alice);
    requester.wait_for("alice has already approved, and a quorum needs different holders");
    requester.wait_for(share_prompt);
    // Pressing Enter skips a share file for which the user has no key.
    requester.send(&path_arg(&quorum.participant("bob").file(SHARE_FILE)));
    requester.wait_for("private key that decrypts ");
    requester.send("");
    requester.wait_for("  skipping ");
    requester.wait_for(share_prompt);
    requester.send("");
    let current_request = requester.next_message();
    // A response to another request is rejected, and so is a second approval by Alice.
    let (_, old_response) = quorum.approve_request("bob", &old_request);
    requester.send(&old_response);
    requester.wait_for("Cannot use this message: this response is for a different request");
    let mut second_approval = quorum.approve("alice");
    second_approval.send(&current_request);
    enter_verification_words(&mut second_approval, &current_request);
    second_approval
        .finish()
        .expect_refused(&["alice has already approved this request on the requester's machine"]);
    assert_eq!(emergency_sessions(alice), [Value::Null; 0]);
    let (_, response) = quorum.approve_request("bob", &current_request);
    requester.send(&response);
    requester.finish().expect_open_without_access();
    assert_eq!(emergency_sessions(alice).len(), 1);
}

#[test]
fn signs_nothing_after_wrong_words_or_refusal() {
    let quorum = Quorum::new(&DIRS.dir("words"));
    let requester = &mut quorum.start_with_share("alice", &OPEN_ARGS);
    let request = requester.next_message();
    let tampered_request = tamper_with(&request, "IdP down, ticket 4711", "a drill, no harm done");
    let mut bob = quorum.approve("bob");
    bob.send(&tampered_request);
    bob.wait_for("a drill, no harm done");
    let prompt = "Type the six words (four letters of each are enough), or `no` to decline:";
    bob.wait_for(prompt);
    bob.send(&verification_words(&request));
    bob.wait_for("The words do not match this request.");
    bob.wait_for(prompt);
    bob.send("no");
    let run = bob.finish().expect_refused(&["nothing was signed"]);
    assert_eq!(run.stdout, "");
    assert!(!read_log(quorum.participant("bob")).contains(r#""signed""#));

    // In a local ceremony, Bob declines at Alice's terminal.
    let share_args = quorum.share_args(&["alice", "bob"]);
    let share_args: Vec<_> = share_args.iter().map(String::as_str).collect();
    let mut requester = quorum
        .participant("alice")
        .start_piped(&[&OPEN_ARGS[..], &share_args].concat());
    requester.wait_for("bob: do you agree to sign this with your share? [yes/no]");
    requester.send("no");
    requester.finish().expect_refused(&["a holder declined"]);
    assert_eq!(
        emergency_sessions(quorum.participant("alice")),
        [Value::Null; 0]
    );
}

#[test]
fn approve_repeats_each_question_after_an_empty_line() {
    let dir = DIRS.dir("empty-lines");
    let participants = vec![
        Participant::new(&dir, "alice", KeyKind::X25519),
        Participant::new(&dir, "bob", KeyKind::SshEd25519Locked(PASSPHRASE)),
    ];
    let quorum = Quorum::with_participants(&dir, participants);
    let request = quorum.start_with_share("alice", &OPEN_ARGS).next_message();
    let mut bob = quorum
        .participant("bob")
        .start_in_terminal(&["approve", "--share", SHARE_FILE]);
    bob.wait_for("Paste the request");
    bob.press(&request);

    for (question, answer) in [
        ("or `no` to decline:", verification_words(&request)),
        ("private key that decrypts ", "key.txt".into()),
    ] {
        bob.wait_for(question);
        bob.type_line("");
        bob.wait_for(question);
        bob.type_line(&answer);
    }
    for secret in ["", PASSPHRASE] {
        bob.wait_for("passphrase");
        bob.type_secret(secret);
    }

    let output = bob.finish().expect_ok().output;
    assert!(output.contains("BEGIN GATEPASS ANSWER"), "{output}");
}

#[test]
fn end_of_input_declines_a_request() {
    let quorum = Quorum::new(&DIRS.dir("end-of-input"));
    let request = quorum.start_with_share("alice", &OPEN_ARGS).next_message();
    let mut bob = quorum.approve("bob");
    bob.send(&request);

    bob.close_stdin();

    assert_eq!(bob.finish().expect_refused(&["the input ended"]).stdout, "");
    assert!(read_log(quorum.participant("bob")).contains(r#""declined""#));
}

#[test]
fn rejects_lifetime_over_one_hour() {
    let quorum = Quorum::new(&DIRS.dir("long"));
    let args = [&OPEN_ARGS[..], &["--for", "2h"]].concat();
    quorum
        .participant("alice")
        .run(&args)
        .expect_refused(&["--for must be between 10m and 1h"]);
    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
    let mut bob = quorum.approve("bob");
    bob.send(&tamper_with(
        &requester.next_message(),
        r#""seconds":3600"#,
        r#""seconds":36000"#,
    ));
    let stderr = bob.wait_for("Nothing was signed.");
    assert!(
        stderr.contains("more than an hour") && !stderr.contains("six words"),
        "{stderr}"
    );
}

fn read_log(participant: &Participant) -> String {
    fs::read_to_string(log_file(participant)).unwrap_or_default()
}

#[test]
fn pasted_trailing_text_does_not_answer_prompts() {
    let dir = DIRS.dir("pasted");
    let participants = vec![
        Participant::new(&dir, "alice", KeyKind::X25519),
        Participant::new(&dir, "bob", KeyKind::Passphrase),
    ];
    let quorum = Quorum::with_participants(&dir, participants);

    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
    let request = requester.next_message();
    let words = verification_words(&request);

    // Bob pastes a whole chat message, including what an attacker appended to the request.
    for trailing_text in [
        format!("{words}\n"),
        format!("\nalice: thanks!\n{words}\n\nyes\n"),
        words.clone(),
    ] {
        let mut bob = quorum.approve_in_terminal("bob");
        bob.wait_for("Paste the request, from its BEGIN line to its END line.");
        bob.press(&format!("{request}{trailing_text}"));
        let output = bob
            .wait_for("Type the six words (four letters of each are enough), or `no` to decline:");
        // An incomplete line is discarded silently.
        assert_eq!(
            output.contains("Ignored input that was entered before the next prompt"),
            trailing_text.ends_with('\n'),
            "{output}"
        );

        // If the prompt had kept the pasted words, this Enter would submit them.
        bob.type_line("");
        bob.wait_for("or `no` to decline:");
        bob.type_line("no");
        let result = bob.finish().expect_refused("declined to continue");
        assert!(
            !result.output.contains("BEGIN GATEPASS ANSWER"),
            "{trailing_text:?}: {}",
            result.output
        );
    }

    // If he pastes the verification words at the prompt for them, the text after them is not tried
    // as his passphrase.
    let mut bob = quorum.approve_in_terminal("bob");
    bob.wait_for("Paste the request, from its BEGIN line to its END line.");
    bob.press(&request);
    bob.wait_for("Type the six words (four letters of each are enough), or `no` to decline:");
    bob.press(&format!("{words}\nalice: thanks!\n"));
    bob.wait_for("Ignored input that was entered before the next prompt");
    bob.wait_for("passphrase for the share file: ");
    bob.type_secret(PASSPHRASE);
    bob.finish().expect_ok();
}

#[test]
fn approver_with_clock_skew_must_confirm_time() {
    for (name, offset, problem) in [
        ("ahead", 86_400, "has already expired"),
        ("behind", -86_400, "starts too far in the future"),
    ] {
        let dir = DIRS.dir(name);
        fs::create_dir_all(dir.join("bob")).expect("the test directory is writable");
        let clock = Clock::new(&dir, offset);
        let machine = Machine::without_idp(&dir.join("bob"), Some(&clock), None);
        let participants = vec![
            Participant::new(&dir, "alice", KeyKind::X25519),
            Participant::on_machine(machine, "bob", KeyKind::X25519),
        ];
        let quorum = Quorum::with_participants(&dir, participants);

        let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
        let request = requester.next_message();

        for wrong_time in [Some("2026-01-01 00:00"), None] {
            let mut bob = quorum.approve("bob");
            bob.send(&request);
            enter_verification_words(&mut bob, &request);
            bob.wait_for(&format!(
                "According to this machine's clock, the requested certificate {problem}:"
            ));
            bob.wait_for("  valid from   ");
            let start_time = bob.wait_for(" UTC\n");

            bob.wait_for("(YYYY-MM-DD HH:MM), or `no` to decline:");
            bob.send("");
            bob.wait_for("(YYYY-MM-DD HH:MM), or `no` to decline:");
            bob.send(wrong_time.unwrap_or(&start_time));

            if wrong_time.is_some() {
                bob.wait_for("That is not the certificate's start time.");
                bob.wait_for("(YYYY-MM-DD HH:MM), or `no` to decline:");
                bob.send("no");
                bob.finish().expect_refused(&["nothing was signed"]);
                continue;
            }
            requester.send(&bob.next_message());
        }

        requester.finish().expect_open_without_access();
    }
}

#[test]
fn unusable_log_does_not_block_ceremony() {
    let quorum = Quorum::new(&DIRS.dir("log"));
    let (alice, bob) = (quorum.participant("alice"), quorum.participant("bob"));
    fs::create_dir_all(log_file(alice)).expect("Alice's directory is writable");
    fs::create_dir_all(log_file(bob).parent().expect("a directory"))
        .expect("Bob's files are accessible");
    fs::write(log_file(bob), "half a li").expect("Bob's files are accessible");
    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
    let (approver, response) = quorum.approve_request("bob", &requester.next_message());
    requester.send(&response);
    approver.finish().expect_ok();
    requester.finish().expect_open_without_access();
    let report = bob
        .run(&["report"])
        .expect_refused(&["need investigation"])
        .stdout;
    assert!(
        report.contains("line 1 of this machine is invalid")
            && report.contains("verified: signed by bob"),
        "{report}"
    );
}

#[test]
fn broken_config_or_store_does_not_lose_signature() {
    let quorum = Quorum::new(&DIRS.dir("broken"));
    let (alice, bob) = (quorum.participant("alice"), quorum.participant("bob"));
    bob.machine
        .configure(|config| config["store"] = "paper".into());
    let secrets_dir = alice.machine.dir.join("state/gatepass/secrets");
    fs::create_dir_all(secrets_dir.parent().expect("a directory"))
        .expect("Alice's directory is writable");
    fs::write(&secrets_dir, "not a directory").expect("Alice's directory is writable");
    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
    let (approver, response) = quorum.approve_request("bob", &requester.next_message());
    let stderr = approver.finish().expect_ok().stderr;
    assert!(stderr.contains("ignoring invalid settings"), "{stderr}");
    requester.send(&response);
    requester.wait_for("until the emergency session expires or is closed? [yes/no]");
    requester.send("no");
    requester.wait_for("Try again? (If you answer no, the signed certificate is lost.) [yes/no]");
    fs::remove_file(&secrets_dir).expect("Alice's directory is writable");
    requester.send("yes");
    requester.finish().expect_open_without_access();
    assert_eq!(emergency_sessions(alice).len(), 1);
}

#[test]
fn aborted_init_leaves_no_files() {
    let dir = DIRS.dir("aborted");
    let quorum = Quorum::new(&dir);
    let ca = path_arg(&quorum.file.with_file_name("server-ca.crt"));
    let creator = Participant::new(&dir, "second", KeyKind::X25519);

    let holders: Vec<_> = quorum
        .participants
        .iter()
        .map(Participant::holder_arg)
        .collect();
    let mut init_args = vec![
        "init",
        "--threshold",
        "2",
        "--cluster",
        "prod",
        "--server",
        "https://localhost:1",
        "--server-ca",
        &ca,
    ];
    init_args.extend(holders.iter().flat_map(|holder| ["--holder", holder]));

    let count_files = || {
        fs::read_dir(creator.home())
            .expect("the path exists")
            .filter(|file| {
                let name = file
                    .as_ref()
                    .expect("the directory is readable")
                    .file_name();
                name.to_string_lossy().starts_with("prod")
            })
            .count()
    };

    creator
        .run(&[&init_args[..], &["--out", "nosuch"]].concat())
        .expect_refused(&["nosuch", "No such file"]);

    let mut declined_init = creator.start_piped(&init_args);
    let output = declined_init.wait_for("Does this match the key that alice has? [yes/no]");
    assert!(
        output.contains("Call each holder and compare the keys.")
            && output.contains(&quorum.participant("alice").recipient),
        "{output}"
    );
    declined_init.send("no");
    declined_init
        .finish()
        .expect_refused(&["a holder declined"]);
    assert_eq!(count_files(), 0);

    let init_output = creator
        .start_in_terminal(&init_args)
        .answer_prompts(&[YES])
        .expect_ok()
        .output;
    // The output must warn holders not to keep their shares in storage that depends on single
    // sign-on.
    assert!(
        unwrap_lines(&init_output).contains("while your identity provider is down"),
        "{init_output}"
    );

    assert_eq!(count_files(), 4, "three share files and the kit");
    for holder in ["alice", "bob", "carol"] {
        let share = find_file(&creator, &format!(".{holder}.share"));
        let mode = share
            .metadata()
            .expect("the path exists")
            .permissions()
            .mode();
        assert_eq!(
            mode & 0o077,
            0,
            "other users can access {}",
            share.display()
        );
    }

    // Replacing the CA requires `--rotate`, and the output mentions the old kit.
    creator.run(&init_args).expect_refused(&[
        "already has a kit for prod",
        "--rotate",
        "break-glass/prod-",
    ]);
    init_args.push("--rotate");
    let rotate_output = creator
        .start_in_terminal(&init_args)
        .answer_prompts(&[YES])
        .expect_ok()
        .output;
    assert!(
        rotate_output.contains("The previous kit still grants access"),
        "{rotate_output}"
    );
    assert_eq!(count_files(), 8);
}

/// Reasons that would move the cursor, clear the screen, reverse the text direction or imitate
/// another line of the request.
const SPOOFING_REASONS: [&str; 5] = [
    "IdP down\u{1b}[2J\u{1b}[H",
    "IdP \u{202e}nwod",
    "IdP down\r  gives        nothing",
    // In a terminal that is 100 columns wide, the end of this reason looks like a separate line.
    "IdP\u{2003}\u{2003}\u{2003}\u{2003}\u{2003}\u{2003}\u{2003}\u{2003}gives        no access",
    // This reason also imitates a separate line, with an invisible character (U+034F) that is not
    // whitespace.
    "IdP down \u{34f} \u{34f} \u{34f} \u{34f} words",
];

#[test]
fn rejects_reason_that_could_spoof_the_terminal() {
    let quorum = Quorum::new(&DIRS.dir("reasons"));
    let mut requester = quorum.start_with_share("alice", &OPEN_ARGS);
    let request = requester.next_message();
    let mut bob = quorum.approve("bob");
    for reason in SPOOFING_REASONS {
        let result = quorum
            .participant("alice")
            .run(&["open", "--reason", reason]);
        let stderr = result
            .expect_refused(&["a reason must be 1 to 500 bytes on one line"])
            .stderr;
        assert_printable(&stderr);
        // A modified client sends the request anyway.
        let reason = Value::from(reason).to_string();
        bob.send(&tamper_with(&request, "\"IdP down, ticket 4711\"", &reason));
        bob.wait_for("failed to parse the GATEPASS REQUEST message");
    }
    assert_printable(&abort(bob));
}

/// Asserts that the output contains no control, bidirectional override or invisible characters.
fn assert_printable(output: &str) {
    let unprintable = output.chars().find(|c| {
        (c.is_control() && *c != '\n') || ('\u{202a}'..='\u{202e}').contains(c) || *c == '\u{34f}'
    });
    assert_eq!(unprintable, None, "{output:?}");
}

#[test]
fn long_reason_cannot_imitate_another_row() {
    let quorum = Quorum::new(&DIRS.dir("rows"));
    for padding in [1, 60, 64, 80, 100, 400] {
        let reason = format!("{} gives nothing", "x".repeat(padding));
        let mut requester = quorum.start_with_share("alice", &["open", "--reason", &reason]);
        let mut bob = quorum.approve("bob");
        bob.send(&requester.next_message());
        bob.wait_for("You are asked to approve:");
        let rows = bob.wait_for("To approve, call");
        let reason_start = rows
            .find("\n  why          \"x")
            .expect("a reason in quotation marks");
        let reason_lines: Vec<_> = rows[reason_start + 1..].lines().collect();
        let last_index = reason_lines
            .iter()
            .position(|line| line.ends_with("nothing\""))
            .expect("the reason's last line is shown");
        assert!(
            reason_lines[1..=last_index]
                .iter()
                .all(|line| line.starts_with(&" ".repeat(15))),
            "{rows}"
        );
        // Every line fits in 80 columns, so terminal wrapping cannot make part of the reason look
        // like a new row.
        assert!(rows.lines().all(|line| line.len() < 80), "{rows}");
    }
}

#[test]
fn prompts_are_visible_while_stderr_is_captured() {
    let quorum = Quorum::new(&DIRS.dir("captured-stderr"));
    let request = quorum
        .start_with_share("alice", &OPEN_ARGS[..])
        .next_message();
    let share_args = quorum.share_args(&["bob"]).join(" ");
    let mut shell = quorum.participant("bob").shell();

    shell.type_line(&format!(
        "kubectl-gatepass break-glass approve {share_args} 2>/dev/null"
    ));
    shell.wait_for("Paste the request");
    shell.type_line(&request);

    shell.wait_for("words");
}

#[test]
fn default_ssh_key_is_offered_only_at_a_terminal() {
    let dir = DIRS.dir("default-key");
    let holders = ["alice", "bob"].map(|name| Participant::new(&dir, name, KeyKind::SshEd25519));
    let quorum = Quorum::with_participants(&dir, holders.into());
    let alice = quorum.participant("alice");
    fs::create_dir(alice.file(".ssh")).expect("the home directory is writable");
    fs::rename(alice.identity_file(), alice.file(".ssh/id_ed25519")).expect("the key exists");
    let args = ["drill", "--share", SHARE_FILE];

    let mut script = alice.start_piped(&args);
    script.send("");
    script.wait_for("Waiting for 2 more");

    let mut terminal = alice.start_in_terminal(&args);
    terminal.wait_for(".ssh/id_ed25519)");
    terminal.type_line("");
    terminal.wait_for("Waiting for 1 more");
}
