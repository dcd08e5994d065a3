//! `lend` and `sudo` with the Helm chart on a Kubernetes node: a container whose only credential is
//! from `lend`, and `sudo` shells in pods.

use std::fs;
use std::time::{Duration, Instant};

use harness::client::machine::Machine;
use harness::kubernetes::helm::Release;
use harness::system::paths::root;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::system::timing::assert_no_long_delay;
use serde_json::json;

use crate::clients::k9s::K9s;
use crate::deploy::helm::{install, set_up_user};
use crate::scopes::sudo::{answer_prompt, sample_sudo_config, start_approval, start_gatepass};

static DIRS: TestDirs = TestDirs::new("scoped_access");

/// A logged-in user who is bound to the ClusterRole `role`.
fn user_with_cluster_role(
    release: &Release<'_>,
    name: &'static str,
    group: &str,
    role: &str,
) -> Machine {
    release.idp.set_user(name, &json!({"groups": [group]}));
    release.kubectl(&format!(
        "create clusterrolebinding {name} --clusterrole={role} --user={name}"
    ));
    let check = "exec deploy/gatepass -- /gatepass-issuer check --config /etc/gatepass/issuer.yaml";
    let machine = set_up_user(release, name, &release.kubectl(check));
    machine.whoami();
    machine
}

#[test]
#[ignore = "node: needs a node"]
fn container_with_delegated_credential_can_only_read() {
    let (release, _) = install("lent", 30_460, "--wait --set replicas=1");
    let lena = user_with_cluster_role(&release, "lena", "lenders", "cluster-admin");
    let mut lend = start_gatepass(&lena, "lend --read --namespace lent");
    lend.wait_for(" -v ");
    let directory = lend.wait_for(":/k8s:ro");
    release.node.apply(&json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "agent", "namespace": "lent"},
        "spec": {
            "automountServiceAccountToken": false,
            "volumes": [
                {"name": "credentials", "hostPath": {"path": directory}},
                {"name": "kubectl", "hostPath": {"path": "/run/programs/kubectl"}},
            ],
            "containers": [{
                "name": "agent",
                "image": "busybox:1",
                "env": [{"name": "KUBECONFIG", "value": "/k8s/config"}],
                "volumeMounts": [
                    {"name": "credentials", "mountPath": "/k8s", "readOnly": true},
                    {"name": "kubectl", "mountPath": "/bin/kubectl", "readOnly": true},
                ],
            }],
        },
    }));
    release.kubectl("wait --for=condition=Ready pod/agent --timeout=120s");
    let run_in_agent =
        |script: &str| release.kubectl(&format!("exec agent -- sh -c '{script}' 2>&1 || true"));

    let readable_data = run_in_agent(
        "cat /proc/*/environ; find / -path /proc -prune -o -path /sys -prune -o -path /bin -prune \
         -o -type f -print | xargs cat",
    );
    assert_eq!(
        readable_data.matches("PRIVATE KEY-----").count(),
        2,
        "the only private key is the delegated one, which has a BEGIN and an END line"
    );
    let session_key = lena.stored_sessions()[0]["key"]
        .as_str()
        .expect("a string")
        .to_owned();
    assert!(
        release
            .idp
            .secrets()
            .iter()
            .chain([&session_key])
            .all(|secret| !readable_data.contains(secret))
    );
    assert!(run_in_agent("kubectl get pods -o name").contains("pod/agent"));
    assert!(run_in_agent("kubectl logs deploy/gatepass").contains(r#""lentTo":"a folder""#));
    for command in [
        "kubectl get secret gatepass-keys",
        "kubectl get pods --all-namespaces",
        "kubectl create token gatepass",
        "kubectl delete pod agent",
        "kubectl exec agent -- true",
        "KUBECTL_REMOTE_COMMAND_WEBSOCKETS=false kubectl exec agent -- true",
        "timeout 30 kubectl port-forward agent 8080",
        "kubectl get --raw /api/v1/nodes/node/proxy/pods",
    ] {
        let output = run_in_agent(command);
        assert!(
            output.contains("this access was lent to a folder"),
            "{command}: {output}"
        );
    }
    run_in_agent("cp -r /k8s /tmp/copy");
    lend.press("\x03");
    lend.finish().expect_ok();
    assert!(run_in_agent("kubectl --kubeconfig /tmp/copy/config get pods").contains("revoked"));
}

#[test]
#[ignore = "node: needs a node"]
fn sudo_shell_closes_on_expiry_or_revocation() {
    let values = DIRS.dir("values").join("values.yaml");
    fs::write(
        &values,
        sample_sudo_config(&root().join("deploy/chart/values.yaml")),
    )
    .expect("the test directory is writable");
    let (release, _) = install(
        "elevated",
        30_461,
        &format!("--wait --values {}", values.display()),
    );
    let (erin, omar) = (
        user_with_cluster_role(&release, "erin", "dev", "view"),
        user_with_cluster_role(&release, "omar", "oncall", "cluster-admin"),
    );
    release.kubectl("run web --image=busybox:1");
    release.kubectl("wait --for=condition=Ready pod/web --timeout=120s");
    let mut k9s = K9s::with_kubeconfig(&erin, erin.dir.join("kubeconfig"));
    k9s.wait_for_text(&["K8s Rev: v1"]);
    let open_shell = |duration: &str| {
        let mut shell = start_gatepass(
            &erin,
            &format!(
                "sudo --reason INC-42 --for {duration} -- kubectl -n elevated exec -i web -- sh"
            ),
        );
        answer_prompt(start_approval(&omar, &mut shell), "yes");
        shell.wait_for("approved by omar");
        shell.type_line("echo $((6 * 7))nd");
        shell.wait_for("42nd");
        let requests = omar.gatepass(&["requests", "-o", "json"]).expect_ok();
        (shell, requests.json()[0].take())
    };

    let (mut shell, request) = open_shell("30m");
    k9s.type_command("pods elevated");
    k9s.wait_for_text(&["pods(elevated)", "web"]);
    k9s.type_command("secrets");
    k9s.wait_for_text(&["access denied", "secrets"]);
    // Outside the `sudo` command, even a new credential has only Erin's ordinary access.
    erin.forget_credential();
    erin.kubectl(&["-n", "elevated", "exec", "web", "--", "true"])
        .expect_refused(&["forbidden"]);
    shell.type_line("echo $((6 * 8))th");
    shell.wait_for("48th");
    let request_field = |name: &str| request[name].as_str().expect("a string");
    omar.kubectl(&["delete", "sudorequest", request_field("id")])
        .expect_refused(&["only the issuer may modify sudo requests"]);
    let revoked_at = Instant::now();
    let revoke = start_gatepass(
        &omar,
        &format!(
            "revoke --session {} --reason enough",
            request_field("session")
        ),
    );
    shell.wait_for("Gatepass closed this shell: access was revoked: enough");
    shell.finish();
    println!(
        "the shell closed {:?} after `revoke` was typed",
        revoked_at.elapsed()
    );
    revoke.finish().expect_ok();

    let (mut shell, request) = open_shell("20s");
    // Print the time, with microseconds, every 50 ms until the shell is closed.
    shell.type_line(
        "while usleep 50000; do adjtimex | awk '/tv_sec/ { s = $2 } /tv_usec/ { printf \
        \"at %d.%06d\\n\", s, $2 }'; done",
    );
    until("the access has expired", || shell.exit_status());
    let output = shell.finish().output;
    let last_output_at = output
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("at ")?.trim().parse::<f64>().ok());
    let expires_at =
        release.get(&format!("sudorequest {}", request["id"]))["spec"]["until"].as_f64();
    let overrun = last_output_at.expect("a line") - expires_at.expect("a time");
    assert_no_long_delay(
        "the last byte after expiry",
        Duration::from_secs_f64(overrun.max(0.0)),
    );
}
