//! Command-line tests of `revoke`, `unrevoke` and `revocations`, with a fake kubectl in PATH.
#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

const FAKE_KUBECTL_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fake");

struct OperatorHome {
    dir: tempfile::TempDir,
}

struct CommandOutput {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl OperatorHome {
    fn new() -> Self {
        let home = Self {
            dir: tempfile::tempdir().unwrap(),
        };
        home.set_conditions(&[("Accepted", "Checked", "")]);
        home
    }

    /// Sets the status that kubectl returns for a revocation. Each condition is a type, a reason
    /// and a message.
    fn set_conditions(&self, conditions: &[(&str, &str, &str)]) {
        let conditions = conditions.iter().map(|(kind, reason, message)| {
            json!({
                "type": kind,
                "status": "True",
                "reason": reason,
                "message": message,
            })
        });
        // For `unrevoke`, the same output is an empty list.
        let object = json!({"status": {"conditions": conditions.collect::<Value>()}, "items": []});
        self.write("list", &object.to_string());
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).unwrap();
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    fn run(&self, args: &[&str]) -> CommandOutput {
        self.run_with(args, FAKE_KUBECTL_DIR, None)
    }

    fn run_with(&self, args: &[&str], path: &str, exec_info: Option<&str>) -> CommandOutput {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-gatepass"));
        command
            .args(args)
            .env_clear()
            .env("PATH", path)
            .env("HOME", self.dir.path())
            .env("FAKE_KUBECTL", self.dir.path());
        if let Some(info) = exec_info {
            command.env("KUBERNETES_EXEC_INFO", info);
        }
        let output = command.output().unwrap();
        CommandOutput {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }

    /// The arguments of each kubectl invocation.
    fn kubectl_calls(&self) -> Vec<Vec<String>> {
        let arguments = self.read("arguments");
        let calls = arguments.split("\n\n").filter(|call| !call.is_empty());
        calls
            .map(|call| call.lines().map(str::to_owned).collect())
            .collect()
    }

    /// The manifest that was passed to `kubectl create`.
    fn manifest(&self) -> Value {
        serde_json::from_str(&self.read("document")).unwrap()
    }
}

#[test]
fn revoke_waits_until_revocation_is_accepted() {
    let home = OperatorHome::new();
    let run = home.run(&[
        "revoke",
        "--user=-alice",
        "--reason=it's $(gone)",
        "--context=--as=root",
        "--as-group=a b",
    ]);
    assert_eq!(run.code, Some(0), "{}", run.stderr);
    let item = home.manifest();
    assert_eq!(item["kind"], "Revocation");
    assert_eq!(item["spec"]["target"], json!({"user": "-alice"}));
    assert_eq!(item["spec"]["reason"], "it's $(gone)");
    let name = item["metadata"]["name"].as_str().unwrap();
    let calls = home.kubectl_calls();
    let [create, wait, get] = &calls[..] else {
        panic!("{calls:?}")
    };
    let connection_flags = ["--context=--as=root", "--as-group=a b"];
    assert_eq!(create[..2], connection_flags);
    assert!(create.contains(&"--validate=strict".into()));
    assert_eq!(wait[..2], connection_flags);
    assert_eq!(get[..2], connection_flags);
    assert!(wait.contains(&"--for=condition=Accepted".into()) && wait.ends_with(&[name.into()]));
    for expected in [
        "The revocation is in effect",
        "with --block",
        &format!("kubectl gatepass unrevoke {name} --context=\"--as=root\" --as-group=\"a b\"\n"),
    ] {
        assert!(run.stdout.contains(expected), "{expected}: {}", run.stdout);
    }
    assert_eq!(run.stderr, "");
}

#[test]
fn mentions_open_shells_only_in_direct_mode() {
    let home = OperatorHome::new();
    let revoke = || home.run(&["revoke", "--group=dev", "--block"]).stdout;
    assert!(revoke().contains("New logins are blocked.\n  To undo it:"));
    home.set_conditions(&[
        ("Accepted", "Checked", ""),
        ("StreamsClosed", "DirectMode", "Shells stay open."),
    ]);
    assert!(revoke().contains("New logins are blocked.\n  Shells stay open.\n  To undo it:"));
}

#[test]
fn unknown_name_fails_and_unknown_id_warns_by_default() {
    let home = OperatorHome::new();
    home.set_conditions(&[("Accepted", "UnknownName", "Similar names: alice.")]);
    let run = home.run(&["revoke", "--user=alcie", "--allow-unknown", "-o", "name"]);
    assert_eq!((run.code, run.stdout.as_str()), (Some(0), "created\n"));
    assert_eq!(run.stderr.matches("WARNING").count(), 1, "{}", run.stderr);
    assert!(
        run.stderr.contains("Similar names: alice."),
        "{}",
        run.stderr
    );

    let session = format!("--session={SUBJECT_ID}-{SUBJECT_ID}");
    for (flags, code) in [
        (&["--user=alcie"][..], 1),
        (&["--subject=s", "--subject-issuer=https://i"], 1),
        (&[&session], 0),
        (&[&session, "--require-known"], 1),
    ] {
        let run = home.run(&[&["revoke"], flags].concat());
        assert_eq!(run.code, Some(code), "{flags:?}");
    }
}

#[test]
fn other_spelling_fails_with_a_quoted_command() {
    let home = OperatorHome::new();
    let spellings = ("OtherSpellings", "NotRevoked", r#"[{"user": "$(x):bob"}]"#);
    home.set_conditions(&[("Accepted", "Checked", ""), spellings]);
    let run = home.run(&[
        "revoke",
        "--user=bob",
        "--block",
        "--for=1h",
        "--context=a b",
    ]);
    assert_eq!((run.code, run.stdout.as_str()), (Some(1), "created\n"));
    let command =
        r#"kubectl gatepass revoke --user='$(x):bob' --block --for=3600s --exact --context="a b""#;
    assert!(run.stderr.trim_end().ends_with(command), "{}", run.stderr);
    assert_eq!(home.run(&["revoke", "--user=bob", "--exact"]).code, Some(0));
}

#[test]
fn fails_if_nothing_enforces_revocation() {
    let home = OperatorHome::new();
    home.set_conditions(&[("Accepted", "NotAsked", "No API server has called")]);
    let run = home.run(&["revoke", "--user=alice"]);
    assert_eq!((run.code, run.stdout.as_str()), (Some(1), "created\n"));
    assert!(
        run.stderr.contains("No API server has called"),
        "{}",
        run.stderr
    );
}

#[test]
fn refuses_break_glass_name_without_creating_anything() {
    let home = OperatorHome::new();
    let user = format!(
        "--user={}alice",
        gatepass_break_glass::certificate::USER_PREFIX
    );
    let run = home.run(&["revoke", &user]);
    assert_eq!(run.code, Some(1));
    assert!(run.stderr.contains("--credential-id"), "{}", run.stderr);
    assert!(home.kubectl_calls().is_empty());
}

#[test]
fn output_flag_prints_only_kubectl_output() {
    let home = OperatorHome::new();
    let run = home.run(&["revoke", "--group=dev", "-o", "json"]);
    assert_eq!((run.code, run.stdout.as_str()), (Some(0), "created\n"));
    assert!(home.kubectl_calls()[0].contains(&"--output=json".into()));
}

#[test]
fn fails_if_no_issuer_confirms_revocation() {
    let home = OperatorHome::new();
    home.set_conditions(&[]);
    home.write("fail-wait", "error: timed out waiting for the condition");
    for args in [
        &["revoke", "--user=alice"][..],
        &["revoke", "--user=alice", "-o=json"],
    ] {
        let run = home.run(args);
        assert_eq!((run.code, run.stdout.as_str()), (Some(1), "created\n"));
        for expected in [
            "timed out waiting",
            "the user may still have access: no issuer has confirmed the revocation",
            "next: the revocation is stored; check its status: kubectl describe \
             revocations.gatepass.dev user-",
        ] {
            assert!(run.stderr.contains(expected), "{expected}: {}", run.stderr);
        }
    }
}

#[test]
fn status_of_another_revocation_confirms_nothing() {
    let home = OperatorHome::new();
    home.write("prelude", r#"[ "$1" != get ] || : >document"#);

    let run = home.run(&["revoke", "--user=alice"]);

    assert_eq!(run.code, Some(1));
    assert!(
        run.stderr.contains("a different revocation"),
        "{}",
        run.stderr
    );
}

#[test]
fn dry_run_is_server_side_and_does_not_wait() {
    let home = OperatorHome::new();
    assert_eq!(
        home.run(&["revoke", "--user=alice", "--dry-run"]).code,
        Some(0)
    );
    let calls = home.kubectl_calls();
    assert_eq!(calls.len(), 1);
    assert!(calls[0].ends_with(&["--dry-run=server".into(), "--output=yaml".into()]));
}

#[test]
fn forwards_kubectl_errors() {
    let home = OperatorHome::new();
    let stderr = "Error from server (Forbidden): revocations.gatepass.dev is forbidden";
    for verb in ["create", "get", "delete"] {
        home.write(&format!("fail-{verb}"), stderr);
    }
    for args in [
        &["revoke", "--user=alice"][..],
        &["unrevoke", "x"],
        &["revocations"],
    ] {
        let run = home.run(args);
        assert_eq!((run.code, run.stdout.as_str()), (Some(1), ""));
        assert!(run.stderr.starts_with(stderr), "{}", run.stderr);
    }
    assert_eq!(
        home.kubectl_calls().len(),
        3,
        "each command stops after its first failed kubectl call"
    );
}

#[test]
fn does_not_wait_for_a_child_that_holds_the_pipes_of_kubectl() {
    let home = OperatorHome::new();
    // The child outlives the plugin. It leaves alone the output that `create` and `delete` inherit,
    // for whose end this test waits.
    let prelude = r#"linger() { while kill -0 $PPID 2>&-; do command -p sleep 1; done; }
        if [ "$1" = get ]; then linger & else (exec >&2; linger) & fi"#;
    home.write("prelude", prelude);

    for args in [["revoke", "--user=alice"], ["unrevoke", "x"]] {
        let run = home.run(&args);
        assert_eq!(run.code, Some(0), "{}", run.stderr);
    }
}

#[test]
fn hides_only_the_log_of_a_canceled_watch() {
    let home = OperatorHome::new();
    let log =
        r#"E1122 12:00:00.000000 7 reflector.go:227] "Failed to watch" err="context canceled""#;
    let prelude = format!(r"[ $1 != wait ] || printf '{log}\nPassword: ' >&2");
    home.write("prelude", &prelude);

    let run = home.run(&["revoke", "--user=alice"]);
    assert_eq!((run.code, run.stderr.as_str()), (Some(0), "Password: "));
}

#[test]
fn timeout_is_not_blamed_on_permissions() {
    let home = OperatorHome::new();
    home.write(
        "fail-create",
        "error: error validating data: failed to download openapi: context deadline exceeded",
    );

    let run = home.run(&["revoke", "--user=alice"]);
    assert!(run.stderr.contains("next: try again"), "{}", run.stderr);
}

#[test]
fn repeats_kubectl_once_after_a_401() {
    let home = OperatorHome::new();
    home.write(
        "fail-get",
        "error: You must be logged in to the server (Unauthorized)",
    );

    assert_eq!(home.run(&["who"]).code, Some(1));
    assert_eq!(home.kubectl_calls().len(), 2);
}

#[test]
fn forbidden_who_names_the_role() {
    let home = OperatorHome::new();
    home.write("fail-get", "Error from server (Forbidden): cannot list");

    let run = home.run(&["who"]);

    assert_eq!(run.code, Some(1));
    assert!(run.stderr.contains("gatepass-revoker"), "{}", run.stderr);
}

#[test]
fn reports_missing_kubectl() {
    let home = OperatorHome::new();
    let run = home.run_with(&["revoke", "--user=alice"], "/nonexistent", None);
    assert_eq!(run.code, Some(1));
    assert!(
        run.stderr.contains("cannot run kubectl") && run.stderr.contains("install kubectl"),
        "{}",
        run.stderr
    );
}

#[test]
fn refuses_to_run_as_exec_plugin() {
    let home = OperatorHome::new();
    let info = r#"{"apiVersion":"client.authentication.k8s.io/v1","spec":{"interactive":false}}"#;
    for args in [
        &["revoke", "--user=alice"] as &[&str],
        &["unrevoke", "x"],
        &["revocations"],
    ] {
        let run = home.run_with(args, FAKE_KUBECTL_DIR, Some(info));
        assert_eq!(run.code, Some(2), "{}", run.stderr);
        assert!(
            run.stderr.contains("may run only get-credential"),
            "{}",
            run.stderr
        );
    }
    assert_eq!(home.kubectl_calls().len(), 0);
}

#[test]
fn unrevoke_deletes_by_name_or_target() {
    let home = OperatorHome::new();
    let item = |name: &str, user: &str| {
        json!({
            "metadata": {"name": name},
            "spec": {"target": {"user": user}},
        })
    };
    let items = [item("a", "alice"), item("b", "alice"), item("c", "bob")];
    home.write("list", &json!({"items": items}).to_string());
    let deleted_names = |args: &[&str]| {
        let run = home.run(args);
        assert_eq!(run.code, Some(0), "{}", run.stderr);
        let delete = home
            .kubectl_calls()
            .into_iter()
            .rfind(|call| call[0] == "delete" && !call.contains(&"--dry-run=server".into()))
            .unwrap();
        delete.rsplit(|arg| arg == "--").next().unwrap().to_vec()
    };
    assert_eq!(deleted_names(&["unrevoke", "--user=alice"]), ["a", "b"]);
    assert_eq!(deleted_names(&["unrevoke", "--", "-x"]), ["-x"]);
    assert!(
        home.kubectl_calls()
            .concat()
            .contains(&"-x-accounts".to_owned())
    );
    let run = home.run(&["unrevoke", "--user=carol"]);
    assert_eq!(run.code, Some(1));
    assert!(
        run.stderr
            .contains("nothing was deleted: there is no such revocation"),
        "{}",
        run.stderr
    );
    assert_eq!(home.kubectl_calls().pop().unwrap()[0], "get");
}

#[test]
fn unrevoke_works_with_a_kubectl_that_lacks_interactive_deletion() {
    let home = OperatorHome::new();
    home.write(
        "prelude",
        "case $* in *--interactive*) echo 'error: unknown flag: --interactive' >&2; exit 1; esac",
    );

    let run = home.run(&["unrevoke", "x"]);
    assert_eq!(run.code, Some(0), "{}", run.stderr);
}

const SUBJECT_ID: &str = "wgpt3ylysjjcwdof44ls52t7nq";

#[test]
fn mistyped_target_needs_exact() {
    for (flags, cause) in [
        (
            &["--user=lena\r"][..],
            r#""lena\u{d}" contains an invisible character (U+000D"#,
        ),
        (&["--group=\u{feff}dev"], "U+FEFF"),
        (&["--uid=7 "], "ends with a space"),
        (&["--user=lena,omar"], "looks like a list"),
        (&["--user=lena@a.test;omar@a.test"], "looks like a list"),
        (
            &["--subject=s\u{200b}", "--subject-issuer=https://i"],
            "U+200B",
        ),
        (&["--subject=s", "--subject-issuer=https://i\r"], "U+000D"),
        (
            &["--subject=s", "--subject-issuer=idp.test"],
            "starts with https://",
        ),
    ] {
        let home = OperatorHome::new();
        for command in ["revoke", "unrevoke"] {
            let run = home.run(&[&[command], flags].concat());
            assert!(
                run.code == Some(1) && run.stderr.contains(cause),
                "{}",
                run.stderr
            );
        }
        assert_eq!(home.read("document"), "");

        assert_eq!(
            home.run(&[&["revoke", "--exact", "--dry-run"], flags].concat())
                .code,
            Some(0)
        );
        let (_, value) = flags[0].split_once('=').unwrap();
        assert!(home.read("document").contains(&json!(value).to_string()));
    }
}

#[test]
fn real_names_may_contain_commas() {
    for flag in ["--user=Doe, Jane", "--group=CN=dev,DC=example"] {
        let run = OperatorHome::new().run(&["revoke", "--dry-run", flag]);
        assert_eq!(run.code, Some(0), "{}", run.stderr);
    }
}

#[test]
fn refuses_account_that_would_block_nobody() {
    for (account, count, cause) in [
        ("00u1,https://i,00u1".into(), 1, "not a subject ID"),
        (
            format!("{},https://i,u", SUBJECT_ID.to_uppercase()),
            1,
            "not a subject ID",
        ),
        (
            format!("{SUBJECT_ID},u,https://i"),
            1,
            "not an OIDC issuer URL",
        ),
        (format!("{SUBJECT_ID},https://i,u\r"), 1, "U+000D"),
        (format!("{SUBJECT_ID},https://i,"), 1, "a UID must be"),
        (format!("{SUBJECT_ID},https://i,u"), 11, "at most 10"),
    ] {
        let home = OperatorHome::new();
        let mut args = vec!["revoke", "--user=ida", "--block", "--exact"];
        args.extend(["--account", &account].repeat(count));

        let run = home.run(&args);
        assert!(
            run.code == Some(1) && run.stderr.contains(cause),
            "{}",
            run.stderr
        );
        assert!(home.kubectl_calls().is_empty());
    }
}

#[test]
fn unrevoke_deletes_nothing_that_it_cannot_read() {
    let home = OperatorHome::new();
    home.write("list", "Welcome to the cluster!");

    let run = home.run(&["unrevoke", "x"]);

    assert_eq!(run.code, Some(1));
    assert!(home.kubectl_calls().iter().all(|call| call[0] == "get"));
}
