//! Imitates GKE's admission webhook `flowcontrol-guardrails`, as helm/helm#11202 describes it.

use std::path::PathBuf;
use std::process::Command;

use axum::Router;
use axum::extract::State;
use axum::routing::post;
use serde_json::{Value, json};

use crate::kubernetes::cluster::{Cluster, base64};
use crate::net::pki::TestCa;
use crate::net::server::{listen, serve};
use crate::system::paths::control_plane;
use crate::system::process::{combined_output, until};

/// The webhook's message.
const UNKNOWN_LEVEL: &str = "can't recognize the priority level configuration";

/// Makes the cluster refuse a FlowSchema whose priority level does not exist.
pub fn guard_flow_schemas(cluster: &Cluster) {
    let (listener, port) = listen();
    let ca = TestCa::new("flow control guard");
    let server = ca.server();
    let router = Router::new()
        .fallback(post(review))
        .with_state(cluster.admin_kubeconfig());
    serve(
        listener,
        router,
        server.certificate.as_bytes(),
        server.key.as_bytes(),
    );

    cluster.apply(&json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "flow-control-guard"},
        "webhooks": [{
            "name": "flow-control-guard.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "timeoutSeconds": 30,
            "clientConfig": {"url": format!("https://127.0.0.1:{port}/"), "caBundle": base64(&ca.pem())},
            "rules": [{
                "apiGroups": ["flowcontrol.apiserver.k8s.io"],
                "apiVersions": ["*"],
                "operations": ["CREATE", "UPDATE"],
                "resources": ["flowschemas"],
            }],
        }],
    }));

    let patch = r#"--patch={"spec": {"priorityLevelConfiguration": {"name": "missing"}}}"#;
    until("the webhook refuses a missing level", || {
        let output = cluster.admin(&[
            "patch",
            "flowschema/global-default",
            "--dry-run=server",
            patch,
        ]);
        combined_output(&output).contains(UNKNOWN_LEVEL)
    });
}

async fn review(State(kubeconfig): State<PathBuf>, body: String) -> String {
    let review: Value = serde_json::from_str(&body).expect("an AdmissionReview");
    let request = &review["request"];
    let level = request["object"]["spec"]["priorityLevelConfiguration"]["name"].as_str();

    let mut kubectl = Command::new(control_plane("kubectl"));
    kubectl
        .env("KUBECONFIG", kubeconfig)
        .args(["get", "--raw"])
        .arg(format!(
            "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations/{}",
            level.expect("a FlowSchema names its level")
        ));
    let output = tokio::task::spawn_blocking(move || kubectl.output().expect("kubectl runs"));
    let level_exists = output.await.expect("kubectl runs").status.success();

    let response = json!({
        "apiVersion": "admission.k8s.io/v1",
        "kind": "AdmissionReview",
        "response": {"uid": request["uid"], "allowed": level_exists, "status": {"message": UNKNOWN_LEVEL}},
    });
    response.to_string()
}
