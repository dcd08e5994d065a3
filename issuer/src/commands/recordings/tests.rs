use std::path::Path;

use age::secrecy::ExposeSecret as _;
use clap::Parser as _;
use serde_json::{Value, json};

use super::*;
use crate::cli::{Cli, Command};
use crate::recordings::keys::{Recipient, encrypt, hash};

/// 2025-03-18T12:00:00Z, a Tuesday.
const NOON: i64 = 1_742_299_200;
const DAY: i64 = 86_400;

/// Runs `recordings` with `--storage DIR/store --identity DIR/key`, where DIR is `dir`. Returns the result, standard output and standard
/// error.
async fn run_recordings(dir: &Path, arguments: &str) -> (Result<(), RecordingsError>, Vec<u8>, String) {
    let line = format!("gatepass-issuer recordings {arguments} --storage DIR/store --identity DIR/key");
    let words = line
        .split(' ')
        .map(|word| word.replace("DIR", dir.to_str().unwrap()));
    let Command::Recordings(command) = Cli::try_parse_from(words).unwrap().command else {
        panic!()
    };
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let mut console = Console {
        out: &mut out,
        err: &mut err,
        is_terminal: false,
    };
    let result = run(*command, &mut console, NOON + DAY).await;
    (result, out, String::from_utf8(err).unwrap())
}

async fn stdout_of(dir: &Path, arguments: &str) -> String {
    let (result, out, _) = run_recordings(dir, arguments).await;
    result.unwrap();
    String::from_utf8(out).unwrap()
}

/// A directory for [`run_recordings`], with an audit log.
struct Fixture {
    dir: tempfile::TempDir,
    recipient: String,
}

impl Fixture {
    fn new() -> Self {
        let (dir, key) = (tempfile::tempdir().unwrap(), age::x25519::Identity::generate());
        std::fs::write(dir.path().join("key"), key.to_string().expose_secret()).unwrap();
        let recipient = key.to_public().to_string();
        Self { dir, recipient }
    }

    /// Stores a recording with one segment per event.
    fn add_recording(&self, started: i64, mut metadata: Value, events: &[Value]) -> RecordingId {
        let id = RecordingId::new(started);
        metadata["id"] = id.as_str().into();
        let header =
            json!({"version": 2, "width": 80, "height": 24, "timestamp": started, "gatepass": metadata});
        let mut log = std::fs::File::options()
            .append(true)
            .create(true)
            .open(self.dir.path().join("audit"))
            .unwrap();
        for (number, line) in [&header].into_iter().chain(events).enumerate() {
            let segment = json!({"recording": id.as_str(), "number": number, "sha256": self.write_segment(&id, number, line)});
            writeln!(
                log,
                "[pod/a] {}",
                json!({"event": "recording.segment", "segment": segment})
            )
            .unwrap();
        }
        id
    }

    /// Stores a segment and returns its hash.
    fn write_segment(&self, id: &RecordingId, number: usize, line: &Value) -> String {
        let recipients = [Recipient::parse(&self.recipient).unwrap()];
        let (segment, path) = (
            encrypt(&recipients, format!("{line}\n").as_bytes(), Vec::new()).unwrap(),
            self.segment_path(id, number),
        );
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, &segment).unwrap();
        hash(&segment)
    }

    fn segment_path(&self, id: &RecordingId, number: usize) -> PathBuf {
        self.dir
            .path()
            .join(format!("store/{}/{id}/{number:08}.age", &id.as_str()[..10]))
    }
}

#[tokio::test]
async fn filters_by_user_pod_and_time() {
    let fixture = Fixture::new();
    for (started, seconds, user, acting_as, namespace, pod) in [
        (NOON - 2 * DAY, 60, "ann", None, "shop", "web"),
        (NOON - DAY, DAY, "bob", None, "shop", "payments-1"),
        (NOON, 60, "cem", Some("ann"), "bank", "payments-1"),
        (NOON + DAY - 60, 30, "dee", None, "shop", "payments-2"),
    ] {
        let metadata = json!({"username": user, "actingAs": acting_as, "namespace": namespace, "pod": pod});
        fixture.add_recording(started, metadata, &[json!([seconds, "e", "{}"])]);
    }
    for (filter, expected) in [
        ("--user ann", "ann cem"),
        ("-n bank", "cem"),
        ("--pod payments", ""),
        ("--pod payments-1", "bob cem"),
        ("--pod shop/payments*", "bob dee"),
        ("--since 2025-03-18 --until 2025-03-18", "bob cem"),
        ("--until 2025-03-17T12:59:59+01:00", "ann"),
        ("--since 1h", "dee"),
        ("--since 2d --user ann", "cem"),
    ] {
        let sessions = stdout_of(fixture.dir.path(), &format!("list -o json {filter}")).await;
        let sessions: Vec<Value> = serde_json::from_str(&sessions).unwrap();
        let users: Vec<_> = sessions
            .iter()
            .map(|session| session["username"].as_str().unwrap())
            .collect();
        assert_eq!(users.join(" "), expected, "{filter}");
    }
    let result_of = async |arguments| run_recordings(fixture.dir.path(), arguments).await.0;
    assert!(matches!(result_of("play --user bob").await, Ok(())));
    assert!(matches!(
        result_of("play --user ann").await,
        Err(RecordingsError::Ambiguous(2))
    ));
    assert!(matches!(
        result_of("export --user eve").await,
        Err(RecordingsError::NotFound)
    ));
    assert!(matches!(
        result_of("list --since Tuesday").await,
        Err(RecordingsError::Time(_))
    ));
}

#[tokio::test]
async fn hostile_recording_sends_no_escape_sequence() {
    let (fixture, payload) = (Fixture::new(), "\x1b]52;c;ZXZpbA==\x07\u{9b}6n\u{202e}");
    let metadata = json!({
        "username": payload, "remote": payload, "namespace": payload, "pod": payload, "container": payload, "command": [payload],
        "sudo": {"role": payload, "reason": payload, "approvedBy": [payload]},
    });
    let mut events =
        Vec::from(["o", "i", "r", "m", "b", "future"].map(|kind| json!([-1e300, kind, payload])));
    events.push(json!([1e300, "e", json!({"error": payload}).to_string()]));
    fixture.add_recording(NOON, metadata, &events);
    for arguments in [
        "list",
        "list -o json",
        "play",
        "export",
        "export -o json",
        "export -o asciicast",
    ] {
        let (result, out, err) = run_recordings(fixture.dir.path(), arguments).await;
        result.unwrap();
        let output = String::from_utf8(out).unwrap() + &err;
        assert!(
            !output.contains(|c| c != '\n' && gatepass_escape::is_control(c)),
            "{arguments}: {output:?}"
        );
    }
}

#[tokio::test]
async fn refuses_raw_bytes_on_a_terminal() {
    let line = "gatepass-issuer recordings export -o raw-output --storage store -i key";
    let Command::Recordings(command) = Cli::parse_from(line.split(' ')).command else {
        panic!()
    };
    let mut console = Console {
        out: &mut io::sink(),
        err: &mut io::sink(),
        is_terminal: true,
    };
    assert!(matches!(
        run(*command, &mut console, NOON).await,
        Err(RecordingsError::RawToTerminal)
    ));
}

#[tokio::test]
async fn reports_forged_and_missing_segments() {
    let fixture = Fixture::new();
    let events = ["a", "b", "c", "d"].map(|text| json!([1, "o", text]));
    let id = fixture.add_recording(NOON, json!({}), &events);
    let export = async |flags: &str| {
        let (result, out, err) =
            run_recordings(fixture.dir.path(), &format!("export {id} -o raw-output{flags}")).await;
        (result.is_ok(), String::from_utf8(out).unwrap(), err)
    };
    let (is_ok, out, err) = export(" --audit-log DIR/audit").await;
    assert!(is_ok && out == "abcd" && err.contains("has no end"), "{err}");

    fixture.write_segment(&id, 1, &json!([1, "o", "X"]));
    fixture.write_segment(&id, 6, &json!([1, "o", "Y"]));
    std::fs::remove_file(fixture.segment_path(&id, 4)).unwrap();
    let (is_ok, out, _) = export("").await;
    assert_eq!((is_ok, &*out), (false, "XbcY"));
    let (is_ok, out, err) = export(" --audit-log DIR/audit").await;
    assert_eq!((is_ok, &*out), (false, "bc"));
    insta::assert_snapshot!(err, @r"
    warning: segment 1 does not match its hash in the audit log, so it was changed after it was written
    warning: segment 4 is missing
    warning: segment 5 is missing
    warning: segment 6 has no hash in the audit log, so it is forged or the audit log is incomplete
    warning: the recording has no end: the session is still open, or its last segments were lost
    ");
}

#[tokio::test]
async fn lists_others_if_one_recording_is_unreadable() {
    let fixture = Fixture::new();
    let [intact_id, replaced_id] =
        ["ann", "bob"].map(|user| fixture.add_recording(NOON, json!({"username": user}), &[]));
    std::fs::copy(
        fixture.segment_path(&intact_id, 0),
        fixture.segment_path(&replaced_id, 0),
    )
    .unwrap();
    let (result, out, err) = run_recordings(fixture.dir.path(), "list").await;
    assert!(matches!(result, Err(RecordingsError::Unreadable(1))));
    assert!(
        err.contains(replaced_id.as_str()) && String::from_utf8(out).unwrap().contains(intact_id.as_str())
    );
}

/// The sample is a `kubectl exec -it` under `sudo`, stored in the first version of the format. Never regenerate it: auditors keep
/// recordings for years, so that version must stay readable.
#[tokio::test]
async fn reads_stored_sample() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/commands/recordings/tests/sample");
    insta::assert_snapshot!(stdout_of(&sample, "list").await, @r#"
    ID                               DURATION  USER  POD               RESULT  ROLE   REASON  COMMAND
    2026-12-28T082931Z-f8cd9df056cd  2s        rosa  default/recorded  exit 7  debug  INC-42  sh -c "printf '\\\\342\\\\202'; sleep 0.2; printf '\\\\254\\\\n'; echo resize no…
    "#);
    let cast = stdout_of(&sample, "export -o asciicast --audit-log DIR/audit").await;
    let (header, events) = cast.split_once('\n').unwrap();
    assert!(header.starts_with(r#"{"version":2,"width":100,"height":50,"timestamp":1798446571,"#));
    insta::assert_snapshot!(events, @r#"
    [0.250625,"r","100x50"]
    [0.250884,"o","Gatepass: this session is recorded (2026-12-28T082931Z-f8cd9df056cd).\r\n"]
    [1.69737,"o","€\r\nresize now\r\n"]
    [1.760639,"r","120x40"]
    [1.921706,"o","Password: "]
    [2.140855,"o","7 characters\r\n"]
    [2.339507,"m","end: exit code 7"]
    "#);
    let text = stdout_of(&sample, "export").await;
    assert!(
        text.contains("\nReason:    INC-42\n")
            && text.ends_with("Password: 7 characters\n[end: exit code 7]\n")
    );
    let exported: Value = serde_json::from_str(&stdout_of(&sample, "export -o json").await).unwrap();
    assert_eq!(exported["events"].as_array().unwrap().len(), 7);
}
