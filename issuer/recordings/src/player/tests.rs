use std::path::Path;

use age::secrecy::ExposeSecret as _;
use clap::{Parser, Subcommand};
use serde_json::{Value, json};

use super::*;
use crate::cast::write_data;
use crate::keys::{Recipient, encrypt, hash};

/// 2025-03-18T12:00:00Z, a Tuesday.
const NOON: Timestamp = Timestamp::from_unix(1_742_299_200);
const DAY: i64 = 86_400;

/// The part of the issuer's command line that leads to [`RecordingsCommand`].
#[derive(Debug, Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(subcommand)]
    Recordings(Box<RecordingsCommand>),
}

/// Runs `recordings` with `--storage DIR/store --identity DIR/key`, where DIR is `dir`. Returns the
/// result, standard output and standard error.
async fn run_recordings(
    dir: &Path,
    arguments: &str,
) -> (Result<(), RecordingsError>, Vec<u8>, String) {
    let line =
        format!("gatepass-issuer recordings {arguments} --storage DIR/store --identity DIR/key");
    let words = line
        .split(' ')
        .map(|word| word.replace("DIR", dir.to_str().unwrap()));
    let Command::Recordings(command) = Cli::try_parse_from(words).unwrap().command;
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let mut console = Console {
        out: &mut out,
        err: &mut err,
        is_terminal: false,
    };
    let result = run(*command, &mut console, NOON.add_seconds(DAY)).await;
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
        #[expect(deprecated, reason = "X25519 keys remain supported")]
        let (dir, key) = (
            tempfile::tempdir().unwrap(),
            age::x25519::Identity::generate(),
        );
        std::fs::write(dir.path().join("key"), key.to_string().expose_secret()).unwrap();
        let recipient = key.to_public().to_string();
        Self { dir, recipient }
    }

    /// Stores a recording with one segment per event.
    fn add_recording(
        &self,
        started: Timestamp,
        mut metadata: Value,
        events: &[Value],
    ) -> RecordingId {
        let id = RecordingId::new(started);
        metadata["id"] = id.as_str().into();
        let header = json!({
            "version": 2,
            "width": 80,
            "height": 24,
            "timestamp": started,
            "gatepass": metadata,
        });
        let mut log = std::fs::File::options()
            .append(true)
            .create(true)
            .open(self.dir.path().join("audit"))
            .unwrap();
        for (number, line) in [&header].into_iter().chain(events).enumerate() {
            let segment = json!({
                "recording": id.as_str(),
                "number": number,
                "sha256": self.write_segment(&id, number, line),
            });
            writeln!(
                log,
                "[pod/a] {}",
                json!({"event": "recording.segment", "segment": segment})
            )
            .unwrap();
        }
        id
    }

    /// Stores a recording whose segments print the letters of `output`, followed by an end with
    /// exit code 0.
    fn add_finished(&self, output: &str) -> RecordingId {
        let events = output
            .chars()
            .enumerate()
            .map(|(time, letter)| json!([time, "o", letter]));
        let events: Vec<_> = events
            .chain([json!([output.len(), "e", r#"{"exitCode":0}"#])])
            .collect();
        self.add_recording(
            NOON,
            json!({"username": "ann", "stderrMarked": true}),
            &events,
        )
    }

    /// Returns whether the command succeeded, its standard output and its standard error.
    async fn run(&self, arguments: &str) -> (bool, String, String) {
        let (result, out, err) = run_recordings(self.dir.path(), arguments).await;
        (result.is_ok(), String::from_utf8(out).unwrap(), err)
    }

    async fn listed_users(&self, flags: &str) -> String {
        let sessions = stdout_of(self.dir.path(), &format!("list -o json {flags}")).await;
        let sessions: Vec<Value> = serde_json::from_str(&sessions).unwrap();
        let users: Vec<_> = sessions
            .iter()
            .map(|session| session["username"].as_str().unwrap())
            .collect();
        users.join(" ")
    }

    /// Stores a segment and returns its hash.
    fn write_segment(
        &self,
        id: &RecordingId,
        number: usize,
        line: &impl std::fmt::Display,
    ) -> String {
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
        (NOON.add_seconds(-2 * DAY), 60, "ann", None, "shop", "web"),
        (
            NOON.add_seconds(-DAY),
            DAY,
            "bob",
            None,
            "shop",
            "payments-1",
        ),
        (NOON, 60, "cem", Some("ann"), "bank", "payments-1"),
        (
            NOON.add_seconds(DAY - 60),
            30,
            "dee",
            None,
            "shop",
            "payments-2",
        ),
    ] {
        let metadata =
            json!({"username": user, "actingAs": acting_as, "namespace": namespace, "pod": pod});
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
        assert_eq!(fixture.listed_users(filter).await, expected, "{filter}");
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
        Err(RecordingsError::Time(..))
    ));
}

#[tokio::test]
async fn hostile_recording_sends_no_escape_sequence() {
    let (fixture, payload) = (Fixture::new(), "\x1b]52;c;ZXZpbA==\x07\u{9b}6n\u{202e}");
    let metadata = json!({
        "username": payload,
        "remote": payload,
        "namespace": payload,
        "pod": payload,
        "container": payload,
        "command": [payload],
        "sudo": {"role": payload, "reason": payload, "approvedBy": [payload]},
    });
    let mut events =
        Vec::from(["o", "i", "r", "m", "future"].map(|kind| json!([0, kind, payload])));
    events.push(json!([1e300, "e", json!({"error": payload}).to_string()]));
    events.insert(0, json!([0, "m", format!("gap: {payload}")]));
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
        assert!(matches!(result, Ok(()) | Err(RecordingsError::Damaged)));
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
    let Command::Recordings(command) = Cli::parse_from(line.split(' ')).command;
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
    let id = fixture.add_recording(NOON, json!({"stderrMarked": true}), &events);
    let export = async |flags: &str| {
        let (result, out, err) = run_recordings(
            fixture.dir.path(),
            &format!("export {id} -o raw-output{flags}"),
        )
        .await;
        (result.is_ok(), String::from_utf8(out).unwrap(), err)
    };
    let (is_ok, out, err) = export(" --audit-log DIR/audit").await;
    assert!(
        is_ok && out == "abcd" && err.contains("has no end"),
        "{err}"
    );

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
        err.contains(replaced_id.as_str())
            && String::from_utf8(out).unwrap().contains(intact_id.as_str())
    );
}

#[tokio::test]
async fn shell_without_end_may_still_be_open() {
    let fixture = Fixture::new();
    let output = json!([1, "o", "$ "]);
    for (days_ago, user, events) in [
        (31, "expired", vec![output.clone()]),
        (20, "quiet", vec![output.clone()]),
        (10, "silent", vec![]),
        (5, "ended", vec![output, json!([2, "e", "{}"])]),
    ] {
        let started = NOON.add_seconds(-days_ago * DAY);
        let id = fixture.add_recording(started, json!({"username": user}), &events);
        for number in 0..=events.len() {
            let file = std::fs::File::open(fixture.segment_path(&id, number)).unwrap();
            file.set_modified(
                std::time::UNIX_EPOCH + Duration::from_secs(started.to_unix() as u64),
            )
            .unwrap();
        }
    }
    assert_eq!(fixture.listed_users("--since 3s").await, "quiet silent");

    // An auditor whose key was added later cannot tell which of these have ended.
    std::fs::copy(
        Fixture::new().dir.path().join("key"),
        fixture.dir.path().join("key"),
    )
    .unwrap();
    let (is_ok, _, err) = fixture.run("list --since 3s").await;
    assert!(
        is_ok && err.contains("3 of the recordings from before --since"),
        "{err}"
    );
}

#[tokio::test]
async fn list_reports_missing_and_damaged_segments() {
    type Damager = fn(&Fixture, &RecordingId);
    let cases: [(Damager, &str, &str); 5] = [
        (
            |fixture, id| std::fs::remove_file(fixture.segment_path(id, 1)).unwrap(),
            "exit 0, damaged",
            "segment 1 is missing",
        ),
        (
            |fixture, id| std::fs::write(fixture.segment_path(id, 5), "").unwrap(),
            "exit 0, damaged",
            "segment 5 is damaged",
        ),
        (
            |fixture, id| std::fs::write(fixture.segment_path(id, 11), "x").unwrap(),
            "no end, damaged",
            "segment 11 is damaged",
        ),
        (
            |fixture, id| drop(fixture.write_segment(id, 11, &json!([11, "e", "{"]))),
            "no end, damaged",
            "segment 11 is damaged",
        ),
        (
            |fixture, id| drop(fixture.write_segment(id, 7, &json!([0, "o", "a"]))),
            "exit 0, damaged",
            "segment 7 is out of order",
        ),
    ];

    for (damage, result, problem) in cases {
        let fixture = Fixture::new();
        let id = fixture.add_finished("abcdefghij");
        damage(&fixture, &id);

        let (is_ok, table, err) = fixture.run("list").await;
        assert!(
            !is_ok && table.contains(result) && err.contains(problem),
            "{table}{err}"
        );
        assert!(
            fixture
                .run("list -o json")
                .await
                .1
                .contains(&format!(r#""problems":["{problem}"#))
        );

        let (is_ok, text, _) = fixture.run("export").await;
        assert!(
            !is_ok && text.contains(&format!("\n[gap: {problem}")),
            "{text}"
        );
    }
}

#[tokio::test]
async fn list_reads_early_segments_on_request() {
    let fixture = Fixture::new();
    let id = fixture.add_finished("abcdefghij");
    std::fs::write(fixture.segment_path(&id, 3), "").unwrap();
    assert!(fixture.run("list").await.0);
    let (is_ok, _, err) = fixture.run("list --all-segments").await;
    assert!(!is_ok && err.contains("segment 3 is damaged"), "{err}");
}

#[tokio::test]
async fn table_has_the_newest_sessions() {
    let fixture = Fixture::new();
    for number in 0..=DEFAULT_LIMIT {
        fixture.add_recording(
            NOON.add_seconds(number as i64 * 600),
            json!({"username": format!("u{number}")}),
            &[],
        );
    }
    let (is_ok, table, err) = fixture.run("list").await;
    assert!(is_ok && err.contains("Only the newest 200"), "{err}");
    assert!(!table.contains(" u0 ") && table.lines().count() == 1 + DEFAULT_LIMIT);
    assert_eq!(fixture.listed_users("--limit 2").await, "u199 u200");
    for arguments in ["list --limit 0", "list --since 7d", "list -o json"] {
        let (_, out, err) = fixture.run(arguments).await;
        assert!(out.contains("u0") && !err.contains("Only"), "{arguments}");
    }
}

#[tokio::test]
async fn exports_the_rest_without_header() {
    let fixture = Fixture::new();
    let id = fixture.add_finished("ab");
    let header = fixture.segment_path(&id, 0);
    let other = Fixture::new();
    let for_other_key = std::fs::read(other.segment_path(&other.add_finished(""), 0)).unwrap();
    for contents in [None, Some(b"garbage".to_vec()), Some(for_other_key)] {
        match contents {
            Some(contents) => std::fs::write(&header, contents).unwrap(),
            None => std::fs::remove_file(&header).unwrap(),
        }
        for flags in ["", " --audit-log DIR/audit"] {
            let (is_ok, text, err) = fixture.run(&format!("export {id}{flags}")).await;
            assert!(!is_ok && err.starts_with("warning: segment 0 "), "{err}");
            assert!(
                text.contains("are lost") && text.ends_with("]\nab\n[end: exit code 0]\n"),
                "{text}"
            );
        }
    }
    let exported: Value =
        serde_json::from_str(&fixture.run(&format!("export {id} -o json")).await.1).unwrap();
    assert_eq!(exported["session"], json!({"id": id.as_str()}));
    assert_eq!(exported["started"], "2025-03-18T12:00:00Z");
    let (result, ..) = run_recordings(fixture.dir.path(), "export --user ann").await;
    assert!(matches!(result, Err(RecordingsError::Unreadable(1))));

    std::fs::remove_dir_all(header.parent().unwrap()).unwrap();
    let (is_ok, _, err) = fixture
        .run(&format!("export {id} --audit-log DIR/audit"))
        .await;
    assert!(!is_ok && err.contains("segment 3 is missing"), "{err}");
}

#[tokio::test]
async fn wrong_key_is_not_reported_as_damage() {
    let fixture = Fixture::new();
    let id = fixture.add_finished("ab");
    std::fs::copy(
        Fixture::new().dir.path().join("key"),
        fixture.dir.path().join("key"),
    )
    .unwrap();
    let (result, out, _) = run_recordings(fixture.dir.path(), &format!("export {id}")).await;
    assert!(matches!(result, Err(RecordingsError::Header(..))) && out.is_empty());
}

#[tokio::test]
async fn reports_unrecorded_data_and_missing_end() {
    let fixture = Fixture::new();
    let events = [
        json!([1, "o", "a"]),
        json!([2, "m", "gap: too slow"]),
        json!([3, "future", ""]),
    ];
    fixture.add_recording(NOON, json!({"stderrMarked": true}), &events);
    assert!(fixture.run("list").await.1.contains("no end, gaps"));
    let (is_ok, out, err) = fixture.run("export -o raw-output").await;
    assert_eq!((is_ok, &*out), (false, "a"));
    insta::assert_snapshot!(err, @r"
    warning: part of the session was not recorded: too slow
    warning: the recording has events that this version of gatepass-issuer cannot show; upgrade it
    warning: the recording has no end: the session is still open, or its last segments were lost
    ");
    for format in ["text", "asciicast", "json"] {
        assert!(
            fixture
                .run(&format!("export -o {format}"))
                .await
                .1
                .contains("has no end"),
            "{format}"
        );
    }
}

#[tokio::test]
async fn raw_output_leaves_out_standard_error() {
    let fixture = Fixture::new();
    let id = fixture.add_finished("x");
    let mut lines = Vec::new();
    write_data(&mut lines, 0.0, StdStream::Stdout, b"tar\xff");
    write_data(&mut lines, 0.0, StdStream::Stderr, b"warning\n");
    write_data(&mut lines, 0.0, StdStream::Stdout, b"archive");
    fixture.write_segment(&id, 1, &String::from_utf8(lines).unwrap());
    let (result, out, err) = run_recordings(fixture.dir.path(), "export -o raw-output").await;
    assert_eq!(
        (result.is_ok(), &*out, &*err),
        (true, &b"tar\xffarchive"[..], "")
    );
    assert_eq!(fixture.run("export -o raw-stderr").await.1, "warning\n");
    assert_eq!(fixture.run("play").await.1, "tar\u{fffd}warning\narchive");
    let cast = fixture.run("export -o asciicast").await.1;
    assert!(
        cast.contains("\n[0.0,\"o\",\"tar\u{fffd}\"]\n[0.0,\"o\",\"warning\\n\"]\n"),
        "{cast}"
    );
}

/// The sample is a `kubectl exec -it` under `sudo`, stored in the first version of the format.
/// Never regenerate it: auditors keep recordings for years, so that version must stay readable.
#[tokio::test]
async fn reads_stored_sample() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/player/tests/sample");
    insta::assert_snapshot!(stdout_of(&sample, "list").await, @r#"
    ID                               DURATION  USER  POD               RESULT  ROLE   REASON  COMMAND
    2026-12-28T082931Z-f8cd9df056cd  2s        rosa  default/recorded  exit 7  debug  INC-42  sh -c "printf '\\342\\202'; sleep 0.2; printf '\\254\\n'; echo resize now\nuntil…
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
    let exported: Value =
        serde_json::from_str(&stdout_of(&sample, "export -o json").await).unwrap();
    assert_eq!(exported["events"].as_array().unwrap().len(), 7);
}

/// The sample is a `kubectl exec -i` with binary data, from a version that stored such data twice
/// and did not mark standard error. That version also wrote `list.json` and `export.cast`. Never
/// regenerate it.
#[tokio::test]
async fn reads_stored_sample_with_binary_data() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/player/tests/sample-binary");
    for (arguments, file) in [
        ("list -o json", "list.json"),
        ("export -o asciicast --audit-log DIR/audit", "export.cast"),
    ] {
        let expected = std::fs::read_to_string(sample.join(file)).unwrap();
        assert_eq!(stdout_of(&sample, arguments).await, expected);
    }
    let bytes: Vec<u8> = (0..=255).collect();
    let (result, input, err) = run_recordings(&sample, "export -o raw-input").await;
    assert_eq!((result.is_ok(), &input, &*err), (true, &bytes, ""));
    let (result, output, err) = run_recordings(&sample, "export -o raw-output").await;
    assert_eq!(output, [b"warning\n", &bytes[..], b"caf\xe9\n"].concat());
    assert!(
        result.is_ok() && err.contains("standard error mixed"),
        "{err}"
    );
}

#[tokio::test]
async fn refuses_times_that_would_be_misread() {
    let fixture = Fixture::new();
    fixture.add_finished("a");
    for (flags, cause) in [
        ("--since 08:00:00", r#"it is "08:00:00""#),
        ("--until 17:30:00", "--until must be"),
        ("--until +1h", "--until must be"),
        ("--since 2025-03-18T08:00:00", "--since must be"),
        ("--since 12h\u{200b}", r#""12h\u{200b}""#),
        ("--since 1d --until 7d", "later than --until"),
    ] {
        let (result, ..) = run_recordings(fixture.dir.path(), &format!("list {flags}")).await;
        let error = result.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn refuses_filters_that_cannot_match() {
    for (flag, cause) in [
        ("--user=ann\r", "U+000D"),
        ("--namespace=shop,bank", "not a namespace name"),
        ("--pod=*/web", "not a namespace name"),
        ("--pod=*web*", "not a pod name"),
    ] {
        let words = ["gatepass-issuer", "recordings", "list", flag];
        let error = Cli::try_parse_from(words).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test]
async fn reads_saved_forms_of_identity_and_audit_log() {
    let fixture = Fixture::new();
    fixture.add_finished("ab");
    for name in ["key", "audit"] {
        let path = fixture.dir.path().join(name);
        for (form, bytes) in
            gatepass_text::saved_forms::of(&std::fs::read_to_string(&path).unwrap())
        {
            std::fs::write(&path, bytes).unwrap();
            let (is_ok, output, _) = fixture.run("play --audit-log DIR/audit").await;
            assert_eq!((is_ok, &*output), (true, "ab"), "{name}: {form}");
        }
    }
}
