//! Scripts named kubectl that call the plugin, or change what kubectl prints.

use std::fs;

use harness::client::machine::Machine;
use harness::system::terminal::Terminal;

use super::{NEEDS_CONTEXT, lend, lent_context, start, wrap_kubectl, write_staging_file};

/// Like [`wrap_kubectl`], but the script counts its starts, and ends a recursion at the tenth.
fn wrap_counted(machine: &Machine, body: &str) {
    let starts = machine.dir.join("starts");
    fs::write(&starts, "").expect("the directory is writable");

    let starts = starts.display();
    let guard = format!("echo >>'{starts}'; [ $(wc -l <'{starts}') -lt 10 ] || exit 1");
    wrap_kubectl(machine, &format!("{guard}\n{body}"));
}

fn start_count(machine: &Machine) -> usize {
    fs::read(machine.dir.join("starts"))
        .expect("the file exists")
        .len()
}

#[test]
fn script_may_run_kubectl_under_lend() {
    let (_world, alice) = start("lending-script");
    write_staging_file(&alice);

    for (flags, starts) in [
        ("", 2),
        ("--context=staging", 3),
        ("--kubeconfig=../staging", 2),
    ] {
        let body = format!(r#"exec kubectl-gatepass lend --read {flags} -- "$real" "$@""#);
        wrap_counted(&alice, &body);

        let output = alice.run(
            alice
                .command("sh")
                .args(["-c", "kubectl config current-context"]),
        );

        assert_eq!(output.expect_ok().stdout.trim(), "lent", "{flags}");
        assert_eq!(start_count(&alice), starts, "{flags}");
    }
}

#[test]
fn lend_requires_a_context_if_the_script_selects_another_one() {
    let (_world, alice) = start("selecting-script");
    write_staging_file(&alice);

    for command in [
        "kubectl-gatepass lend --read --context=staging",
        "kubectl-gatepass lend --read --kubeconfig=../staging",
        "KUBECONFIG=../staging kubectl-gatepass lend --read",
        "kubectl-gatepass sudo --reason=INC-42 --context=staging",
    ] {
        wrap_counted(&alice, &format!(r#"{command} -- "$real" "$@""#));

        lend(&alice, &[]).expect_refused(&[NEEDS_CONTEXT, "a script named kubectl started it"]);
    }
}

#[test]
fn wait_is_announced_after_a_message_that_the_user_does_not_see() {
    let (_world, alice) = start("hanging-script");
    wrap_kubectl(&alice, "echo 'opening the tunnel' >&2; exec sleep 60");

    let line = "exec kubectl-gatepass doctor";
    Terminal::start(alice.command("sh").args(["-c", line])).wait_for("Waiting for kubectl\r\n");
}

#[test]
fn doctor_does_not_draw_over_the_question_of_a_script() {
    let (_world, alice) = start("asking-script");
    alice.configure(|config| config["log"] = "off".into());
    wrap_kubectl(
        &alice,
        r#"case "$*" in
          *prod*whoami*) printf 'Code: ' >/dev/tty; "$real" "$@"; echo accepted >/dev/tty ;;
          *) exec "$real" "$@" ;;
        esac"#,
    );

    let doctor = Terminal::start(alice.command("sh").args(["-c", "kubectl-gatepass doctor"]));

    let output = doctor.finish().output;
    // If kubectl is slow, a notice follows the question.
    let (_, rest) = output.split_once("Code: ").expect("the script asks");
    let (meanwhile, _) = rest.split_once("accepted").expect("the script ends");
    assert!(!meanwhile.contains(['\r', '\x1b']), "{output}");
    let is_notice = |line: &str| line.starts_with("Waiting for kubectl");
    assert!(meanwhile.lines().all(is_notice), "{output}");
}

#[test]
fn script_may_run_other_commands_first() {
    let (world, alice) = start("preparing-script");
    let setup = format!("setup {} --dry-run", world.issuer.url);

    for command in ["status", "login --context=prod", &setup, "revocations"] {
        let line = format!("kubectl-gatepass {command}");
        wrap_counted(&alice, &format!(r#"{line} >&2; exec "$real" "$@""#));

        alice
            .run(
                alice
                    .command("sh")
                    .args(["-c", "kubectl config current-context"]),
            )
            .expect_ok();

        assert_eq!(start_count(&alice), 2, "{command}");
    }
}

#[test]
fn lend_finds_the_context_of_an_unusual_script() {
    let (_world, alice) = start("unusual-script");
    let staging = r#""$real" "$@" --context=staging"#;

    for (body, context) in [
        ("exit 126", "prod"),
        ("exec /missing/kubectl", "prod"),
        (
            r#"kubectl-gatepass sudo --reason=x -- "$real" "$@""#,
            "prod",
        ),
        (
            &format!("printf '{{}} {{banner'; {staging}; echo bye"),
            "staging",
        ),
        (
            &format!("kubectl-gatepass status -o json && {staging}"),
            "staging",
        ),
        (
            &format!("[ $KUBERLR_RESOLVING_VERSION ] && {staging}"),
            "staging",
        ),
    ] {
        wrap_counted(&alice, body);

        assert_eq!(lent_context(&alice, &[]), context, "{body}");
    }

    wrap_kubectl(&alice, staging);
    assert_eq!(lent_context(&alice, &["--context=prod"]), "prod");
}
