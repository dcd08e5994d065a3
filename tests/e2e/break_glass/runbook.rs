//! First-time users follow the printed runbook and type its commands verbatim.

use std::fs;

use data_encoding::BASE64;
use harness::break_glass::participant::{KeyKind, PROMPT, Participant, runbook_commands};
use harness::break_glass::quorum::{
    PASSPHRASE, Quorum, SHARE_FILE, install_kit, path_arg, verification_words,
};
use harness::kubernetes::cluster::Cluster;
use harness::system::terminal::Terminal;
use harness::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("runbook");
/// The URL of an issuer that is down.
const UNREACHABLE_ISSUER: &str = "https://localhost:1";

/// The passphrase of Carol's SSH key.
const KEY_PASSPHRASE: &str = "correct horse battery";

/// The share holders, the printed runbook, and an engineer who has only the runbook and the kit.
struct Fixture {
    quorum: Quorum,
    runbook: String,
    dave: Participant,
}

impl Fixture {
    fn new(name: &'static str, cluster: &Cluster) -> Self {
        let dir = DIRS.dir(name);
        let creator = Participant::new(&dir, "creator", KeyKind::X25519);
        creator.configure_cluster(cluster, UNREACHABLE_ISSUER);
        let holders = vec![
            Participant::new(&dir, "bob", KeyKind::Passphrase),
            Participant::new(&dir, "carol", KeyKind::SshEd25519Locked(KEY_PASSPHRASE)),
            Participant::new(&dir, "erin", KeyKind::X25519),
        ];
        let quorum = Quorum::create(&creator, holders, &[]);
        quorum.grant_access_to(cluster);
        let runbook = creator.run(&["verify", "--print"]).expect_ok().stdout;
        let dave = Participant::new(&dir, "dave", KeyKind::X25519);
        dave.configure_cluster(cluster, UNREACHABLE_ISSUER);
        install_kit(&dave, &quorum.file);
        Self {
            quorum,
            runbook,
            dave,
        }
    }

    /// The runbook command that contains `word`. There must be exactly one.
    fn command(&self, word: &str) -> String {
        let commands = runbook_commands(&self.runbook);
        let matches = commands
            .iter()
            .filter(|command| command.split(' ').any(|token| token == word));
        let matches: Vec<_> = matches.collect();
        assert_eq!(matches.len(), 1, "{word}: {commands:?}");
        matches[0].clone()
    }
}

/// Types a command and returns its output up to the next prompt.
fn type_command(shell: &mut Terminal, command: &str) -> String {
    shell.type_line(command);
    shell.wait_for(PROMPT)
}

/// Copies the next message of this kind from the screen, as a user would with the mouse.
fn copy_message(terminal: &mut Terminal, kind: &str) -> String {
    let (begin, end) = (
        format!("-----BEGIN GATEPASS {kind}-----"),
        format!("-----END GATEPASS {kind}-----"),
    );
    terminal.wait_for(&begin);
    let body = terminal.wait_for(&end);
    format!("{begin}{body}{end}\n").replace('\r', "")
}

/// Uses the emergency session, then closes it as the runbook says.
fn use_and_close_session(fixture: &Fixture, shell: &mut Terminal) {
    let output = type_command(shell, "kubectl auth whoami");
    assert!(
        output.contains("BREAK-GLASS: ")
            && output.contains("break-glass:dave")
            && !output.contains("rror"),
        "{output}"
    );
    let output = type_command(shell, &fixture.command("close"));
    assert!(output.contains("is closed"), "{output}");
    let output = type_command(shell, "kubectl auth whoami");
    assert!(!output.contains("break-glass:dave"), "{output}");
    for secret in [PASSPHRASE, KEY_PASSPHRASE] {
        assert!(
            !shell.output().contains(secret),
            "a secret is on the screen:\n{}",
            shell.output()
        );
    }
}

#[test]
fn runbook_for_fifteen_holders_fits_one_page() {
    let dir = DIRS.dir("fifteen");
    let participants = (1..=15).map(|number| {
        let name = format!("long.holder.named{number}@subsidiary.company.example");
        Participant::new(&dir, &name, KeyKind::X25519)
    });
    let quorum = Quorum::with_participants(&dir, participants.collect());
    let runbook = quorum.participants[0]
        .run(&["verify", "--print"])
        .expect_ok()
        .stdout;
    assert!(
        runbook.lines().all(|line| line.len() <= 80) && runbook.is_ascii(),
        "the runbook must be ASCII and fit in 80 columns:\n{runbook}"
    );
    assert!(
        runbook.lines().count() <= 60,
        "the runbook must fit on one page:\n{runbook}"
    );
}

#[test]
fn runbook_works_with_local_holders() {
    let fixture = Fixture::new("local", DIRS.shared_cluster());
    // A stolen share file allows offline passphrase guessing, so the scrypt work factor must be
    // 2^18.
    let share = fs::read_to_string(fixture.quorum.participant("bob").file(SHARE_FILE))
        .expect("Bob's files are accessible");
    let (_, armored_body) = share
        .split_once("-----BEGIN AGE ENCRYPTED FILE-----\n")
        .expect("a share file");
    let header = BASE64
        .decode(armored_body[..129].replace('\n', "").as_bytes())
        .expect("base64");
    let header = String::from_utf8_lossy(&header);
    assert!(
        header.contains("-> scrypt ") && header.contains(" 18\n"),
        "{header}"
    );

    let mut shell = fixture.dave.shell();
    shell.type_line(&fixture.command("open"));
    for holder in ["bob", "carol"] {
        shell.wait_for("Share file of a holder who is at this machine");
        shell.type_line(&path_arg(
            &fixture.quorum.participant(holder).file(SHARE_FILE),
        ));
        if holder == "bob" {
            shell.wait_for("passphrase for the share file");
            shell.type_secret(PASSPHRASE);
        } else {
            shell.wait_for("private key that decrypts");
            shell.type_line(&path_arg(
                &fixture.quorum.participant(holder).identity_file(),
            ));
            shell.wait_for("Type passphrase for OpenSSH key");
            shell.type_secret(KEY_PASSPHRASE);
        }
        shell.wait_for(&format!("{holder}: do you agree"));
        shell.type_line("yes");
    }
    let output = shell.wait_for(PROMPT);
    assert!(
        output.contains("Emergency session started") && !output.contains("BEGIN GATEPASS"),
        "{output}"
    );
    use_and_close_session(&fixture, &mut shell);
    let output = type_command(&mut shell, &fixture.command("report"));
    assert!(
        output.contains("THE GLASS WAS BROKEN")
            && output.contains("verified: signed by bob, carol"),
        "{output}"
    );
}

#[test]
fn runbook_works_with_remote_holders() {
    let fixture = Fixture::new("remote", DIRS.shared_cluster());
    let mut shell = fixture.dave.shell();
    shell.type_line(&fixture.command("open"));
    shell.wait_for("Share file of a holder who is at this machine");
    shell.type_line("");
    let request = copy_message(&mut shell, "REQUEST");
    shell.wait_for("Call them, and read them these six words:");
    let words = verification_words(&request);
    shell.wait_for(&words);

    let approve = format!("{} --share {SHARE_FILE}", fixture.command("approve"));
    let mut terminals = ["bob", "carol"].map(|holder| {
        let mut terminal = fixture.quorum.participant(holder).shell();
        terminal.type_line(&approve);
        terminal.wait_for("Paste the request");
        terminal.press(&request);
        // The request is shown before any prompt for a secret. The verification words are not
        // shown: they are only read out on a call.
        let output = terminal
            .wait_for("Type the six words (four letters of each are enough), or `no` to decline:");
        assert!(
            output.contains("YOUR REASON") && output.contains("dave") && !output.contains(&words),
            "{output}"
        );
        terminal.type_line(&words);
        terminal.wait_for(&format!("The words match: {words}"));
        terminal
    });
    let [bob, carol] = &mut terminals;
    bob.wait_for("passphrase for the share file");
    bob.type_secret(PASSPHRASE);
    carol.wait_for("private key that decrypts");
    carol.type_line("key.txt");
    carol.wait_for("Type passphrase for OpenSSH key");
    carol.type_secret(KEY_PASSPHRASE);
    for terminal in &mut terminals {
        shell.press(&copy_message(terminal, "ANSWER"));
    }
    let round_two = copy_message(&mut shell, "ROUND TWO");
    // Erin's response arrives after the quorum is complete. Dave declines to start over with her,
    // and the ceremony continues.
    let (_, late_response) = fixture.quorum.approve_request("erin", &request);
    shell.press(&late_response);
    shell.wait_for("Enough holders have already responded, so erin is not needed.");
    shell.type_line("no");
    for terminal in &mut terminals {
        terminal.press(&round_two);
        shell.press(&copy_message(terminal, "ANSWER"));
        terminal.wait_for(PROMPT);
    }
    let output = shell.wait_for(PROMPT);
    assert!(output.contains("Emergency session started"), "{output}");
    use_and_close_session(&fixture, &mut shell);
}
