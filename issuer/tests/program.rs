//! Tests the issuer binary: commands, exit codes, startup and signal handling.

#![expect(clippy::unwrap_used, reason = "test helpers may panic")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

fn issuer_command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gatepass-issuer"));
    command.args(arguments);
    command
}

fn run(arguments: &[&str]) -> (Option<i32>, String, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = issuer_command(arguments).output().unwrap();
    (
        status.code(),
        String::from_utf8(stdout).unwrap(),
        String::from_utf8(stderr).unwrap(),
    )
}

/// Writes a configuration whose listeners bind to any free port, and returns its path.
fn init(dir: &Path) -> String {
    let dir = dir.to_str().unwrap();
    let (code, _, stderr) = run(&["init", "--dir", dir]);
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    let config = format!("{dir}/issuer.yaml");
    let mut yaml = std::fs::read_to_string(&config).unwrap();
    for port in [8443, 8444, 8081] {
        yaml = yaml.replace(&format!("127.0.0.1:{port}"), "127.0.0.1:0");
    }
    std::fs::write(&config, yaml).unwrap();
    config
}

/// Like `init`, with a kubeconfig for a fake API server that has no revocations.
fn init_with_kubeconfig(dir: &Path) -> String {
    let config = init(dir);
    let server = format!("http://{}", start_api_server());
    let kubeconfig = serde_json::json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{"name": "c", "cluster": {"server": server}}],
        "users": [{"name": "u", "user": {"token": "t"}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
    });
    let file = dir.join("api.kubeconfig");
    std::fs::write(&file, kubeconfig.to_string()).unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
    let yaml = std::fs::read_to_string(&config).unwrap();
    let patched_yaml = yaml.replace("  # kubeconfig: FILE", "  kubeconfig: api.kubeconfig #");
    assert_ne!(patched_yaml, yaml);
    std::fs::write(&config, patched_yaml).unwrap();
    config
}

/// Starts a fake API server that returns empty lists and closes every watch after one second.
#[expect(
    clippy::disallowed_methods,
    reason = "the sleep keeps a watch open, as an API server does"
)]
fn start_api_server() -> std::net::SocketAddr {
    const LIST: &str = concat!(
        r#"{"kind":"RevocationList","apiVersion":"gatepass.dev/v1alpha1","#,
        r#""metadata":{"resourceVersion":"1"},"items":[]}"#
    );
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let respond = |stream: TcpStream| {
        let mut writer = stream.try_clone().unwrap();
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        while let Some(request) = lines.next() {
            lines.by_ref().find(String::is_empty);
            let mut body = LIST;
            if request.contains("watch=true") {
                std::thread::sleep(Duration::from_secs(1));
                body = "";
            }
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
            if writer
                .write_all(format!("{head}{body}").as_bytes())
                .is_err()
            {
                return;
            }
        }
    };
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            std::thread::spawn(move || respond(stream.unwrap()));
        }
    });
    address
}

#[test]
fn commands_exit_as_documented() {
    let dir = tempfile::tempdir().unwrap();
    let config = init(dir.path());
    let version = format!("gatepass-issuer {}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(run(&["--version"]), (Some(0), version, String::new()));
    let (code, stdout, _) = run(&["check", "--config", &config]);
    assert!(
        code == Some(0) && stdout.contains("is valid: cluster demo-"),
        "{stdout}"
    );
    let (code, stdout, stderr) = run(&["kubeconfig", "--config", &config]);
    assert_eq!((code, stdout.as_str()), (Some(1), ""));
    assert!(stderr.contains("cluster.apiServer is missing"), "{stderr}");
    let (code, stdout, stderr) = run(&["init", "--dir", dir.path().to_str().unwrap()]);
    assert_eq!((code, stdout.as_str()), (Some(1), ""));
    assert!(
        stderr.contains("is not empty, and `init` never overwrites files"),
        "{stderr}"
    );
    let (code, stdout, stderr) = run(&["rotate", "--emergency", "--config", &config]);
    assert_eq!((code, stdout.as_str()), (Some(1), ""));
    assert!(
        stderr.contains("in direct mode, the API servers must trust a new client CA"),
        "{stderr}"
    );
    assert_eq!(run(&["serve"]).0, Some(2));
    assert_eq!(run(&["nonsense"]).0, Some(2));
}

#[test]
fn check_names_the_algorithm_that_init_chose() {
    for (flags, curve) in [(&[][..], "P-384"), (&["--algorithm=ecdsa-p256"], "P-256")] {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().to_str().unwrap();
        run(&[&["init", "--dir", dir], flags].concat());

        let (code, stdout, _) = run(&["check", "--config", &format!("{dir}/issuer.yaml")]);
        let keys = "client CA, serving CA, webhook CA, webhook certificate, serving certificate";
        assert!(code == Some(0) && stdout.contains("is valid: "), "{stdout}");
        assert!(stdout.contains(&format!("{curve}: {keys}\n")), "{stdout}");
        assert_eq!(stdout.contains("#change-the-algorithm"), curve == "P-256");
    }
}

#[test]
fn check_prints_the_verdict_first_and_the_setup_command_last() {
    let dir = tempfile::tempdir().unwrap();
    let config = init(dir.path());
    let yaml = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, yaml + "keyRotation: {interval: 90d}\n").unwrap();

    let (_, stdout, _) = run(&["check", "--config", &config]);

    let lines: Vec<_> = stdout.lines().collect();
    let [verdict, result, "", .., "", heading, command] = lines[..] else {
        panic!("{stdout}");
    };
    let start = format!("{config} loads, but has problems: cluster demo-");
    assert!(verdict.starts_with(&start), "{stdout}");
    assert!(verdict.ends_with(", 0 identity providers"), "{stdout}");
    assert!(result.starts_with("FAILED   keyRotation"), "{stdout}");
    assert_eq!(heading, "Each user runs this once:");
    assert!(command.starts_with("  kubectl gatepass setup "), "{stdout}");
}

#[test]
fn check_exits_with_its_verdict_after_its_reader_has_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let config = init(dir.path());
    let exit_code = || {
        let (_, closed_pipe) = std::io::pipe().unwrap();
        let mut check = issuer_command(&["check", "--config", &config]);
        check.stdout(closed_pipe);
        check.output().unwrap().status.code()
    };
    assert_eq!(exit_code(), Some(0));

    let yaml = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, yaml + "keyRotation: {interval: 90d}\n").unwrap();
    assert_eq!(exit_code(), Some(1));
}

#[test]
fn check_rejects_a_schedule_that_cannot_run() {
    let dir = tempfile::tempdir().unwrap();
    let config = init(dir.path());
    let yaml = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, yaml + "keyRotation: {interval: 90d}\n").unwrap();
    let (code, stdout, _) = run(&["check", "--config", &config]);
    assert_eq!(code, Some(1));
    assert!(
        stdout.contains("Keys: less than a day old")
            && stdout.contains("keyRotation: in direct mode"),
        "{stdout}"
    );
}

#[test]
fn rejects_invalid_config_before_listening() {
    let dir = tempfile::tempdir().unwrap();
    let config = init(dir.path());
    let yaml = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, yaml.replace("ttl: 10m", "ttl: 2h")).unwrap();
    for command in ["serve", "check"] {
        let (code, stdout, stderr) = run(&[command, "--config", &config]);
        assert_eq!((code, stdout.as_str()), (Some(1), ""));
        let problem =
            format!("{config}: certificate.ttl: invalid value: string \"2h\", expected a duration");
        assert!(stderr.contains(&problem), "{stderr}");
        assert!(!stderr.contains("listening"));
    }
}

#[test]
fn check_rejects_overlapping_group_prefixes() {
    let dir = tempfile::tempdir().unwrap();
    let config = init(dir.path());
    let mut yaml: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(&config).unwrap()).unwrap();
    let provider = |name: &str| {
        let mappings = json!({
            "username": {"claim": "sub", "prefix": name},
            "groups": {"claim": "groups", "prefix": ""},
        });
        json!({
            "issuer": {"url": format!("https://{name}.test"), "audiences": ["gatepass"]},
            "claimMappings": mappings,
        })
    };
    yaml["authentication"] = json!({"jwt": [provider("own"), provider("partner")]});
    std::fs::write(&config, yaml.to_string()).unwrap();
    let (code, stdout, stderr) = run(&["check", "--config", &config]);
    assert_eq!(code, Some(1), "{stderr}");
    for expected in [
        "kubectl gatepass setup https://",
        "\nFAILED   authentication.jwt[1].claimMappings.groups.prefix",
    ] {
        assert!(stdout.contains(expected), "{stdout}");
    }
}

#[test]
fn check_names_the_required_claims_of_each_provider() {
    let dir = tempfile::tempdir().unwrap();
    let config = init(dir.path());
    let mut yaml: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(&config).unwrap()).unwrap();
    let provider = |name: &str, rules: Value| {
        json!({
            "issuer": {"url": format!("https://{name}.test"), "audiences": ["gatepass"]},
            "claimMappings": {"username": {"claim": "sub", "prefix": name}},
            "claimValidationRules": rules,
        })
    };
    let rules = json!([
        {"claim": "hd", "requiredValue": "example.com"},
        {"expression": "claims.active == true"},
    ]);
    yaml["authentication"] = json!({"jwt": [provider("own", rules), provider("open", json!([]))]});
    std::fs::write(&config, yaml.to_string()).unwrap();

    let (code, stdout, stderr) = run(&["check", "--config", &config]);

    assert_eq!(code, Some(0), "{stderr}");
    assert!(stdout.contains(", 2 identity providers\n"), "{stdout}");
    for expected in [
        r#"Required claims from https://own.test: hd="example.com", the expression "claims.active == true""#,
        "Required claims from https://open.test: none",
    ] {
        assert!(stdout.lines().any(|line| line == expected), "{stdout}");
    }
}

fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

fn send_signal(name: &str, child: &Child) {
    let status = Command::new("sh")
        .args(["-c", r#"kill "$@""#, "sh", name, &child.id().to_string()])
        .status();
    assert!(status.unwrap().success());
}

/// Kills the issuer if a test fails. It would otherwise keep the test runner's output open.
struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _already_exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn reports_result_of_sighup_reload() {
    let dir = tempfile::tempdir().unwrap();
    let config = init_with_kubeconfig(dir.path());
    let mut serve = issuer_command(&["serve", "--config", &config]);
    let KillOnDrop(child) = &mut KillOnDrop(serve.stderr(Stdio::piped()).spawn().unwrap());
    let (sender, lines) = std::sync::mpsc::channel();
    let stderr = BufReader::new(child.stderr.take().unwrap());
    std::thread::spawn(move || {
        stderr
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    });
    let wait_for_log = |message: &str| -> Value {
        loop {
            let Ok(line) = lines.recv_timeout(Duration::from_secs(20)) else {
                panic!("no log line has the message {message:?}");
            };
            let line: Value = serde_json::from_str(&line).unwrap();
            if line["message"].as_str().unwrap().starts_with(message) {
                return line;
            }
        }
    };
    let listening = wait_for_log("listening");
    let health = listening["health"].as_str().unwrap();
    // The issuer listens before it has read the revocations.
    let deadline = Instant::now() + Duration::from_secs(180);
    while !get(health, "/readyz").starts_with("HTTP/1.1 200") {
        assert!(Instant::now() < deadline, "the issuer did not become ready");
    }
    let config_status = |response: &str| -> Value {
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        let body = response.split_once("\r\n\r\n").unwrap().1;
        serde_json::from_str::<Value>(body).unwrap()["configuration"].take()
    };
    send_signal("-HUP", child);
    wait_for_log("reload requested: nothing has changed");

    let yaml = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, yaml.replace("ttl: 10m", "ttl: 2h")).unwrap();
    send_signal("-HUP", child);
    let failure_line = wait_for_log("reload failed: the previous configuration stays active");
    assert!(
        failure_line["error"]
            .as_str()
            .unwrap()
            .contains("certificate.ttl: invalid value: string \"2h\"")
    );
    assert_eq!(config_status(&get(health, "/readyz"))["refused"], true);

    let changed_yaml = yaml
        .replace("ttl: 10m", "ttl: 5m")
        .replace("file: \"-\"", "file: audit.jsonl");
    std::fs::write(&config, changed_yaml).unwrap();
    send_signal("-HUP", child);
    wait_for_log("reloaded");
    assert_eq!(
        wait_for_log("changes to these keys require a restart")["keys"],
        "audit.file"
    );
    let status = config_status(&get(health, "/readyz"));
    assert_eq!(
        (&status["refused"], &status["needsRestart"]),
        (&false.into(), &serde_json::json!(["audit.file"]))
    );
    send_signal("-TERM", child);
    assert_eq!(child.wait().unwrap().code(), Some(0));
}

#[test]
fn serves_until_sigterm_or_sigint() {
    let dir = tempfile::tempdir().unwrap();
    let config = init_with_kubeconfig(dir.path());

    for signal in ["-TERM", "-INT"] {
        let mut serve = issuer_command(&["serve", "--config", &config]);
        let KillOnDrop(child) = &mut KillOnDrop(serve.stderr(Stdio::piped()).spawn().unwrap());
        let lines = BufReader::new(child.stderr.take().unwrap()).lines();
        // This API server has no Secrets, and the issuer may say so at any time.
        let mut lines = lines.filter(|line| !line.as_ref().unwrap().contains("which account"));
        let mut next_log_line =
            || -> Value { serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap() };

        assert!(
            next_log_line()["message"]
                .as_str()
                .unwrap()
                .contains("no identity provider is configured")
        );
        assert_eq!(
            next_log_line()["keys"],
            "audit.expected.usernames, audit.expected.groups"
        );
        let listening = next_log_line();
        assert_eq!(listening["message"], "listening");

        let health = listening["health"].as_str().unwrap();
        assert!(get(health, "/livez").ends_with("ok\n"));
        // The issuer becomes ready once it has loaded the revocations.
        let start = Instant::now();
        let readyz = loop {
            let readyz = get(health, "/readyz");
            if readyz.starts_with("HTTP/1.1 200") {
                break readyz;
            }
            assert!(start.elapsed() < Duration::from_secs(180), "{readyz}");
        };
        assert!(readyz.contains("\"ready\":true"), "{readyz}");
        assert!(get(health, "/metrics").contains("\ngatepass_revocations 0\n"));
        assert!(
            get(health, "/v1/cluster").starts_with("HTTP/1.1 404"),
            "the health listener must not serve the API"
        );

        // The main listener accepts only TLS.
        let plaintext_response = TcpStream::connect(listening["address"].as_str().unwrap())
            .and_then(|mut stream| {
                stream.write_all(b"GET /v1/cluster HTTP/1.1\r\nHost: h\r\n\r\n")?;
                let mut response = Vec::new();
                stream.read_to_end(&mut response).map(|_| response)
            });
        assert!(plaintext_response.is_err() || !plaintext_response.unwrap().starts_with(b"HTTP"));

        send_signal(signal, child);
        assert_eq!(
            next_log_line()["message"],
            "shutting down: finishing requests in flight"
        );
        assert_eq!(next_log_line()["message"], "shutdown complete");
        assert_eq!(child.wait().unwrap().code(), Some(0));
    }
}

#[test]
fn check_without_files_needs_no_keys_and_finds_a_broken_rule() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("issuer.yaml");
    let valid = include_str!("../src/config/tests/first.yaml");
    let with_rule =
        |rule: &str| valid.replace("    clients:", &format!("    {rule}\n    clients:"));
    let check = |text: &str| {
        std::fs::write(&file, text).unwrap();
        run(&[
            "check",
            "--without-files",
            "--config",
            file.to_str().unwrap(),
        ])
    };

    let (code, stdout, stderr) = check(valid);
    assert_eq!(code, Some(0), "{stderr}");
    assert!(stdout.contains("is valid"), "{stdout}");

    let gateway = format!("{valid}gateway: {{}}\n");
    for (text, key) in [
        (
            with_rule("claimValidationRules: [{expression: 'a('}]"),
            "claimValidationRules[0]",
        ),
        (
            with_rule("examples: [{claims: {}, username: a}]"),
            "examples[0]",
        ),
        (
            format!("{gateway}sudo: [{{role: a, for: [b], reason: '('}}]"),
            "sudo[0]",
        ),
        (
            format!("{gateway}recording: {{storage: a, recipients: [b]}}"),
            "recording.recipients",
        ),
        (format!("{valid}breakGlass: [{{kit: a}}]"), "breakGlass"),
        (
            format!("{valid}notifications: {{format: json, urlFile: a}}"),
            "signingKeyFile",
        ),
    ] {
        let (code, _, stderr) = check(&text);
        assert_eq!(code, Some(1), "{key}");
        assert!(stderr.contains(key), "{stderr}");
    }
}
