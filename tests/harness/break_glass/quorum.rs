//! A break-glass kit, and the holders of the CA key's shares, each on their
//! own machine.

use std::fs;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use gatepass_break_glass::armor;
use gatepass_break_glass::kit::Kit;
use gatepass_break_glass::request::Request;
use serde_json::Value;

use crate::break_glass::participant::{KeyKind, Participant};
use crate::break_glass::piped_process::PipedProcess;
use crate::client::machine::CommandOutput;
use crate::issuer::Issuer;
use crate::kubernetes::cluster::Cluster;
use crate::net::pki::TestCa;
use crate::system::process::until;
use crate::system::terminal::{Input, Terminal};

/// Answers yes to every confirmation prompt.
pub const YES: (&str, Input<'_>) = ("[yes/no]", Input::Line("yes"));

/// The passphrase of every passphrase-protected share file.
pub const PASSPHRASE: &str = "plausible dogmatic walnut";

/// Responses to the prompts that set or request the passphrase.
pub const PASSPHRASE_PROMPTS: [(&str, Input<'_>); 3] = [
    (" characters): ", Input::Secret(PASSPHRASE)),
    ("confirm the passphrase: ", Input::Secret(PASSPHRASE)),
    ("passphrase for the share file: ", Input::Secret(PASSPHRASE)),
];

/// The name of the share file in a holder's home directory.
pub const SHARE_FILE: &str = "own.share";

/// A kit for which any two holders can sign. Each holder has their share file and a copy of the
/// kit.
pub struct Quorum {
    pub participants: Vec<Participant>,
    /// The kit file on the machine that created it.
    pub file: PathBuf,
    /// The terminal output of `init`.
    pub output: String,
}

impl Quorum {
    /// Creates a kit held by Alice, Bob and Carol, for an unreachable cluster.
    pub fn new(dir: &Path) -> Self {
        let participants =
            ["alice", "bob", "carol"].map(|name| Participant::new(dir, name, KeyKind::X25519));
        Self::with_participants(dir, participants.into())
    }

    /// Creates a kit held by `participants`, for an unreachable cluster.
    pub fn with_participants(dir: &Path, participants: Vec<Participant>) -> Self {
        let creator = Participant::new(dir, "creator", KeyKind::X25519);
        let ca_file = creator.file("server-ca.crt");
        fs::write(&ca_file, TestCa::new("unreachable API server").pem())
            .expect("the home directory is writable");
        let server_args = [
            "--cluster",
            "prod",
            "--server",
            "https://localhost:1",
            "--server-ca",
            &path_arg(&ca_file),
        ];
        Self::create(&creator, participants, &server_args)
    }

    /// Creates the kit at the terminal of `creator`. `args` can select a cluster other than the one
    /// in the creator's kubeconfig, and another algorithm than Ed25519.
    pub fn create(creator: &Participant, participants: Vec<Participant>, args: &[&str]) -> Self {
        let (file, output) = Self::init(creator, &participants, &with_algorithm(args));
        Self {
            participants,
            file,
            output,
        }
    }

    /// Like `create`, but the creator is also a holder.
    pub fn create_by_holder(
        creator: Participant,
        mut participants: Vec<Participant>,
        args: &[&str],
    ) -> Self {
        participants.insert(0, creator);
        let (file, output) = Self::init(&participants[0], &participants, &with_algorithm(args));
        Self {
            participants,
            file,
            output,
        }
    }

    /// Runs `init` with exactly these flags, and distributes its files. Returns the kit's file and
    /// the output.
    pub fn init(
        creator: &Participant,
        participants: &[Participant],
        args: &[&str],
    ) -> (PathBuf, String) {
        let holders: Vec<_> = participants.iter().map(Participant::holder_arg).collect();
        let mut init_args = vec!["init", "--threshold", "2"];
        init_args.extend(holders.iter().flat_map(|holder| ["--holder", holder]));
        init_args.extend_from_slice(args);
        let prompts = [&[YES], &PASSPHRASE_PROMPTS[..]].concat();
        let output = creator
            .start_in_terminal(&init_args)
            .answer_prompts(&prompts)
            .expect_ok()
            .output;
        let file = find_file(creator, ".kit");
        for participant in participants {
            let share = find_file(creator, &format!(".{}.share", participant.name));
            fs::rename(share, participant.file(SHARE_FILE))
                .expect("both paths are on one file system");
            // `init` has already installed the kit for the creator.
            if participant.home() != creator.home() {
                install_kit(participant, &file);
            }
        }
        (file, output)
    }

    /// Makes the API server trust the kit's CA, and applies the ClusterRoleBinding for the
    /// break-glass group.
    pub fn grant_access_to(&self, cluster: &Cluster) {
        cluster.trust_client_ca(&self.kit().certificate_pem().expect("an Ed25519 kit"));
        cluster.bind_break_glass();
    }

    pub fn kit(&self) -> Kit {
        let text = fs::read_to_string(&self.file).expect("`init` wrote the file");
        Kit::parse(&text).expect("the kit is valid")
    }

    pub fn participant(&self, name: &str) -> &Participant {
        let found = self
            .participants
            .iter()
            .find(|participant| participant.name == name);
        found.unwrap_or_else(|| panic!("{name} is not in this quorum"))
    }

    /// Returns the `--share` and `--identity` arguments for these holders.
    pub fn share_args(&self, names: &[&str]) -> Vec<String> {
        let mut args = Vec::new();
        for name in names {
            let participant = self.participant(name);
            args.extend(["--share".into(), path_arg(&participant.file(SHARE_FILE))]);
            if participant.identity_file().exists() {
                args.extend(["--identity".into(), path_arg(&participant.identity_file())]);
            }
        }
        args
    }

    /// Starts `open`, `drill` or `approve` on the machine of a holder, who signs with their own
    /// share.
    pub fn start_with_share(&self, name: &str, args: &[&str]) -> PipedProcess {
        let share_args = self.share_args(&[name]);
        let share_args: Vec<_> = share_args.iter().map(String::as_str).collect();
        self.participant(name)
            .start_piped(&[args, &share_args].concat())
    }

    /// Starts `approve` at a holder's terminal.
    pub fn approve_in_terminal(&self, name: &str) -> Terminal {
        let share_args = self.share_args(&[name]);
        let share_args: Vec<_> = share_args.iter().map(String::as_str).collect();
        self.participant(name)
            .start_in_terminal(&[&["approve"], &share_args[..]].concat())
    }

    /// Starts `approve` on a holder's machine.
    pub fn approve(&self, name: &str) -> PipedProcess {
        self.start_with_share(name, &["approve"])
    }

    /// Runs `open` or `drill` on Alice's machine, and has Bob approve the request on his machine.
    pub fn run_ceremony(&self, args: &[&str]) -> CommandOutput {
        let mut requester = self.start_with_share("alice", args);
        let (_approver, response) = self.approve_request("bob", &requester.next_message());
        requester.send(&response);
        requester.finish()
    }

    /// Approves a request as the holder `name`. Returns the process and its response message.
    pub fn approve_request(&self, name: &str, request: &str) -> (PipedProcess, String) {
        let mut approver = self.approve(name);
        approver.send(request);
        enter_verification_words(&mut approver, request);
        let response = approver.next_message();
        (approver, response)
    }
}

/// Selects Ed25519 unless `args` name an algorithm. With the plugin's default, no test of a gateway
/// would cover that kind of kit.
fn with_algorithm<'a>(args: &[&'a str]) -> Vec<&'a str> {
    let has_algorithm = args.iter().any(|arg| arg.starts_with("--algorithm"));
    let algorithm = (!has_algorithm).then_some("--algorithm=ed25519");
    args.iter().copied().chain(algorithm).collect()
}

/// The error of an `open` that has started its session, when no route gives access.
pub const OPEN_WITHOUT_ACCESS: &str =
    "the emergency session is open, but does not grant access now";

impl CommandOutput {
    /// Asserts the result of a complete ceremony for an unreachable cluster.
    #[track_caller]
    pub fn expect_open_without_access(self) -> Self {
        self.expect_refused(&[OPEN_WITHOUT_ACCESS])
    }
}

impl Issuer {
    /// Sets `breakGlass` in the running issuer's configuration, and waits for the reload.
    pub fn trust_kits(&self, kits: &Value) {
        let reload_count = || self.log().matches(r#""message":"reloaded""#).count();
        let count_before = reload_count();
        self.edit(|config| config["breakGlass"] = kits.clone());
        self.send_sighup();
        until("the issuer has reloaded", || reload_count() > count_before);
    }
}

/// Types the verification words that the requester would read out.
pub fn enter_verification_words(approver: &mut PipedProcess, request: &str) {
    approver.wait_for("to decline:");
    approver.send(&verification_words(request));
}

/// Returns a request's verification words.
pub fn verification_words(request: &str) -> String {
    let request: Request = armor::read(request).expect("a request");
    request.words().to_string()
}

pub const OPEN_ARGS: [&str; 3] = ["open", "--reason", "IdP down, ticket 4711"];

/// Installs a kit for a user who may need emergency access.
pub fn install_kit(participant: &Participant, kit: &Path) {
    let kit = participant.receive(kit);
    participant
        .run(&["verify", &path_arg(&kit), "--keep"])
        .expect_ok();
}

/// Returns the only file in the home directory whose name has this suffix.
pub fn find_file(participant: &Participant, suffix: &str) -> PathBuf {
    let files = fs::read_dir(participant.home()).expect("the path exists");
    let files = files.map(|file| file.expect("the directory is readable").path());
    let mut found: Vec<_> = files
        .filter(|path| path_arg(path).ends_with(suffix))
        .collect();
    assert_eq!(found.len(), 1, "{suffix}: {found:?}");
    found.remove(0)
}

/// Returns the path of the participant's break-glass log.
pub fn log_file(participant: &Participant) -> PathBuf {
    participant
        .machine
        .dir
        .join("state/gatepass/break-glass/log.jsonl")
}

/// Returns the open emergency sessions on the participant's machine.
pub fn emergency_sessions(participant: &Participant) -> Vec<Value> {
    // Ignore the exit status: `status` fails if a kit has a problem.
    let status = participant.run(&["status", "-o", "json"]).json();
    status["windows"].as_array().expect("a list").clone()
}

pub fn path_arg(path: &Path) -> String {
    path.display().to_string()
}

/// Replaces `from` with `to` inside an armored request, as a modified client could.
pub fn tamper_with(request: &str, from: &str, to: &str) -> String {
    let body: String = request
        .lines()
        .filter(|line| !line.starts_with("-----"))
        .collect();
    let json = BASE64.decode(body.as_bytes()).expect("base64");
    let json = String::from_utf8(json).expect("JSON");
    assert!(json.contains(from), "{from}: {json}");
    let json = json.replace(from, to);
    format!(
        "-----BEGIN GATEPASS REQUEST-----\n{}\n-----END GATEPASS REQUEST-----\n",
        BASE64.encode(json.as_bytes())
    )
}
