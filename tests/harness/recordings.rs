//! Session recording: an auditor with an age key, and SeaweedFS as an S3-compatible server.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use age::secrecy::ExposeSecret as _;
use serde_json::{Value, json};

use crate::net::http::{Http, free_port};
use crate::system::panics::CheckedOutput as _;
use crate::system::paths::{binary, recording_program};
use crate::system::process::{ManagedProcess, StopSignal, combined_output, until, write_secret};

/// The credentials of every [`Bucket`]. Setting them stops the S3 client from looking for
/// credentials elsewhere.
pub const S3_CREDENTIALS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "gatepass"),
    ("AWS_SECRET_ACCESS_KEY", "only-for-tests"),
];

/// Runs `gatepass-issuer recordings`.
pub struct Auditor {
    key_file: PathBuf,
    #[expect(deprecated, reason = "X25519 keys remain supported")]
    recipient: age::x25519::Recipient,
    storage: String,
}

impl Auditor {
    /// Creates an auditor with a new age key in `dir`.
    pub fn new(dir: &Path, storage: &str) -> Self {
        #[expect(deprecated, reason = "X25519 keys remain supported")]
        let (key, key_file) = (age::x25519::Identity::generate(), dir.join("auditor.key"));
        write_secret(&key_file, key.to_string().expose_secret());
        Self {
            key_file,
            recipient: key.to_public(),
            storage: storage.to_owned(),
        }
    }

    /// Returns the `recording` section of the issuer's configuration.
    pub fn config_section(&self) -> Value {
        json!({"storage": self.storage, "recipients": [self.recipient.to_string()]})
    }

    /// Encrypts a segment to the auditor's key, as the gateway does.
    pub fn encrypt(&self, segment: &str) -> Vec<u8> {
        age::encrypt(&self.recipient, segment.as_bytes()).expect("the key is valid")
    }

    pub fn try_run(&self, args: &[&str]) -> Output {
        let mut command = Command::new(binary("gatepass-issuer"));
        command
            .env_clear()
            .envs(S3_CREDENTIALS)
            .arg("recordings")
            .args(args);
        command
            .args(["--storage", &self.storage, "--identity"])
            .arg(&self.key_file);
        command.checked_output()
    }

    /// Returns standard output, and fails unless the command succeeds.
    #[track_caller]
    pub fn run(&self, args: &[&str]) -> String {
        let output = self.try_run(args);
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).expect("the output is text")
    }

    pub fn list(&self, filters: &[&str]) -> Vec<Value> {
        let output = self.run(&[&["list", "-o", "json"], filters].concat());
        serde_json::from_str(&output).expect("the output is a JSON array")
    }

    /// Returns the session whose command has the argument `label`, if it is listed.
    pub fn find(&self, label: &str) -> Option<Value> {
        let stdout = self.try_run(&["list", "-o", "json"]).stdout;
        let sessions: Vec<Value> = serde_json::from_slice(&stdout).ok()?;
        let has_label = |session: &Value| {
            session["command"]
                .as_array()
                .is_some_and(|arguments| arguments.contains(&label.into()))
        };
        sessions.into_iter().find(has_label)
    }

    /// Waits until the recording whose command has the argument `label` is complete. Returns its ID
    /// and its entry in the list.
    #[track_caller]
    pub fn wait_for_end(&self, label: &str) -> (String, Value) {
        let session = until("the recording has ended", || {
            self.find(label).filter(|session| !session["end"].is_null())
        });
        (session["id"].as_str().expect("an ID").to_owned(), session)
    }
}

/// A SeaweedFS server on loopback, with one bucket.
pub struct Bucket {
    /// The value for `recording.storage`.
    pub url: String,
    dir: PathBuf,
    /// The HTTP and gRPC ports of each of [`SERVERS`].
    ports: [[u16; 2]; 4],
    process: ManagedProcess,
}

const SERVERS: [&str; 4] = ["master", "volume", "filer", "s3"];

impl Bucket {
    pub fn start(dir: &Path) -> Self {
        fs::create_dir_all(dir).expect("the directory is writable");
        let credentials =
            json!({"accessKey": S3_CREDENTIALS[0].1, "secretKey": S3_CREDENTIALS[1].1});
        let user = json!({
            "name": "gatepass",
            "credentials": [credentials],
            "actions": ["Read", "Write", "List"],
        });
        write_secret(
            &dir.join("s3.json"),
            &json!({"identities": [user]}).to_string(),
        );
        let ports = SERVERS.map(|_| [free_port(), free_port()]);
        let mut weed = Command::new(recording_program("weed"));
        let flags = "server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false \
                     -master.peers=none -master.volumeSizeLimitMB=1024 -volume.max=16 \
                     -volume.minFreeSpace=0 -filer.localSocket=filer.sock -s3 -s3.config=s3.json \
                     -s3.iam=false -s3.port.iceberg=0 -s3.localSocket=s3.sock";
        weed.args(flags.split(' '))
            .current_dir(dir)
            .env("HOME", dir);
        for (server, [http, grpc]) in SERVERS.into_iter().zip(ports) {
            weed.args([
                format!("-{server}.port={http}"),
                format!("-{server}.port.grpc={grpc}"),
            ]);
        }
        let process = ManagedProcess::spawn(
            "SeaweedFS",
            &weed,
            &dir.join("weed.log"),
            None,
            StopSignal::Kill,
        );
        let endpoint = format!("http://127.0.0.1:{}", ports[3][0]);
        until("SeaweedFS listens", || {
            Http::plain().responds_ok(&format!("{endpoint}/healthz"))
        });
        let bucket = Self {
            url: format!("s3://shells/prod?region=us-east-1&endpoint={endpoint}"),
            dir: dir.to_owned(),
            ports,
            process,
        };
        until("the bucket exists", || {
            bucket
                .shell("s3.bucket.create -name shells")
                .contains("created bucket")
        });
        bucket
    }

    /// Sets the bucket's quota, and waits until the bucket is in `expected_state`: `read only` or
    /// `writable`.
    pub fn set_quota(&self, megabytes: u32, expected_state: &str) {
        let commands = format!(
            "s3.bucket.quota -name shells -op set -sizeMB {megabytes}\n\
             s3.bucket.quota.enforce -apply"
        );
        until("the quota applies", || {
            self.shell(&commands)
                .contains(&format!("shells to {expected_state}"))
        });
    }

    /// Sends a signal to the server. `STOP` makes it unresponsive until `CONT`.
    pub fn signal(&self, signal: &str) {
        self.process.signal(signal);
    }

    /// Runs `commands` in `weed shell`, SeaweedFS's administration tool.
    fn shell(&self, commands: &str) -> String {
        let [http, grpc] = self.ports[0];
        let mut weed = Command::new(recording_program("weed"));
        weed.args(["shell", &format!("-master=127.0.0.1:{http}.{grpc}")])
            .env_clear()
            .env("HOME", &self.dir);
        let command = weed
            .current_dir(&self.dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut shell = command.spawn().expect("weed runs");
        writeln!(
            shell.stdin.take().expect("the stream is piped"),
            "{commands}"
        )
        .expect("weed reads");
        combined_output(&shell.wait_with_output().expect("weed exits"))
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        // SeaweedFS always creates these sockets in `/tmp`, and has no flag to move them into the
        // test directory.
        for (server, [_, grpc]) in SERVERS.into_iter().zip(self.ports) {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{server}-grpc-{grpc}.sock"));
        }
    }
}
