//! Mutual TLS between pods, as documented in `docs/pod-certificates.md`.

use harness::net::pki::{TestCa, openssl};
use harness::system::markdown::code_blocks;
use harness::system::paths::nginx;
use harness::system::process::{combined_output, until};
use serde_json::{Value, json};

use crate::deploy::helm::install;

#[test]
#[ignore = "node: needs a node"]
fn only_allowed_pod_connects_before_and_after_renewal() {
    let (release, _) = install("services", 30_465, "--wait --set podCertificates=true");
    let render_without_api = release.try_shell(&format!(
        "helm template deploy/chart {} --set podCertificates=true",
        release.values()
    ));
    assert!(
        combined_output(&render_without_api)
            .contains("the cluster does not serve PodCertificateRequest"),
        "{render_without_api:?}"
    );
    release
        .node
        .load_programs("nginx:1", &[&nginx(), "/usr/bin/openssl".as_ref()]);
    let kubectl = |line: &str| release.shell(&format!("kubectl --namespace shop {line}"));
    kubectl("create namespace shop");
    let [base_config, server, client] = &code_blocks("docs/pod-certificates.md", "nginx")[..]
    else {
        panic!("expected three nginx blocks")
    };
    for (name, server_block) in [("web", server), ("till", client), ("outsider", client)] {
        let config = base_config.replace("# server { … }", server_block);
        kubectl(&format!("create serviceaccount {name}"));
        kubectl(&format!(
            "create configmap {name}-nginx --from-literal=nginx.conf='{config}'"
        ));
        let mut pod: Value = serde_saphyr::from_str(
            &code_blocks("docs/pod-certificates.md", "yaml")[0].replace("web", name),
        )
        .expect("YAML");
        let program = ["httpd", "-f", "-p", "127.0.0.1:8080", "-h", "/etc"];
        pod["spec"]["containers"][0] =
            json!({"name": "program", "image": "busybox:1", "command": program});
        release.node.apply(&pod);
        kubectl(&format!("expose pod {name} --port 8443"));
    }
    kubectl("wait --for=condition=Ready pods --all --timeout=120s");
    let exec_in =
        |pod: &str, line: &str| kubectl(&format!("exec {pod} -c nginx -- sh -c '{line}' || true"));
    let expect_response = |pod: &str, expected: &str| {
        until(expected, || {
            exec_in(pod, "wget -qO- http://127.0.0.1:9000/hostname").contains(expected)
        });
    };
    expect_response("till", "web\n");
    expect_response("outsider", "403 Forbidden");
    let connect = concat!(
        r#"printf "GET /hostname HTTP/1.0\r\n\r\n" | "#,
        "openssl s_client -ign_eof -connect web.shop.svc:8443"
    );
    assert!(exec_in("outsider", connect).contains("No required SSL certificate"));
    let forged = TestCa::new("mallory").client_in_groups("shop/till", &[]);
    let connect_with_forged = format!(
        "echo \"{}{}\" >/tmp/me.pem; {connect} -cert /tmp/me.pem",
        forged.certificate, forged.key
    );
    assert!(exec_in("outsider", &connect_with_forged).contains("SSL certificate error"));

    let server_cert = || {
        Some(exec_in("till", connect))
            .filter(|output| output.contains("BEGIN CERT"))
            .map(|output| openssl(&["x509", "-text"], &output))
    };
    let first_server_cert = server_cert().expect("a certificate");
    assert!(
        first_server_cert.contains("DNS:web.shop.svc, URI:spiffe://")
            && first_server_cert.contains("/ns/shop/sa/web"),
        "{first_server_cert}"
    );
    let client_cert = || {
        Some(exec_in("till", "openssl x509 -in /tls/me.pem"))
            .filter(|output| output.contains("BEGIN CERT"))
    };
    let first_client_cert = client_cert().expect("a certificate");
    // The kubelet renews pod certificates as soon as it starts.
    release.node.restart("kubelet", "TERM");
    until("the server and the client have new certificates", || {
        (server_cert()? != first_server_cert && client_cert()? != first_client_cert).then_some(())
    });
    expect_response("till", "web\n");
    assert!(
        release
            .kubectl("logs -l app.kubernetes.io/name --tail=-1")
            .contains("pod-certificate.issued")
    );
}
