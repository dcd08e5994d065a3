//! Which values replace the pods, and the Job that waits for the others.

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use super::Rendered;

fn pod_template(values: &Value) -> Value {
    Rendered::new(values).get("Deployment")["spec"]["template"].clone()
}

/// The value of one of the options of the Job's command.
fn option(rendered: &Rendered, name: &str) -> String {
    let args = rendered.get("Job")["spec"]["template"]["spec"]["containers"][0]["args"].as_array();
    let mut args = args.expect("a list").iter().filter_map(Value::as_str);
    let value = args.find_map(|arg| arg.strip_prefix(&format!("--{name}=")));
    value.expect(name).to_owned()
}

fn recording(storage: &str, key: char) -> Value {
    let recipient = format!("age1{}", key.to_string().repeat(58));
    json!({"storage": storage, "recipients": [recipient]})
}

fn with_kit(id: &str) -> Value {
    json!({"breakGlass": [{"kit": format!("BEGIN GATEPASS KIT {id}")}]})
}

#[test]
#[ignore = "chart: needs Helm"]
fn pods_stay_for_values_that_the_issuer_reloads() {
    let reloadable = json!({
        "name": "prod",
        "replicas": 3,
        "idp": {"issuer": "https://other.example.com", "clientId": "other", "groupsPrefix": "a:"},
        "sudo": [{"role": "admin", "clusterRole": "admin", "for": ["dev"]}],
        "breakGlass": with_kit("a")["breakGlass"],
        "gateway": {"bearerTokens": "always"},
        "signer": {"switchedAt": "2027-01-31T09:00:00Z"},
        "keyRotation": {"interval": "90d"},
        "recording": recording("s3://shells", 'p'),
        "config": {
            "session": {"maxAge": "1h"},
            "audit": {"commandArguments": true},
            "signer": {"file": {"key": "/run/gatepass/other.key"}},
        },
    });

    let before = json!({"recording": recording("s3://shells", 'q')});
    assert_eq!(pod_template(&reloadable), pod_template(&before));
}

#[test]
#[ignore = "chart: needs Helm"]
fn pods_are_replaced_for_keys_that_need_a_restart() {
    let checksum =
        |values: &Value| pod_template(values)["metadata"]["annotations"]["checksum/restart"].take();
    let unchanged = checksum(&json!({}));

    for values in [
        json!({"url": "https://other.example.com"}),
        json!({"gateway": {"streams": {"renewalGrace": "5m"}}}),
        json!({"config": {"gateway": {"maxConnections": 7}}}),
        json!({"config": {"limits": {"maxConnections": 7}}}),
        json!({"config": {"revocation": {"mode": "strict"}}}),
        json!({"config": {"audit": {"file": "/audit"}}}),
        json!({"config": {"listen": {"address": "0.0.0.0:8443"}}}),
        json!({"config": {"signer": {"aws": {"key": "arn"}}}}),
        // A cloud gives a pod its workload identity only when the pod is created.
        json!({"serviceAccount": {"annotations": {"eks.amazonaws.com/role-arn": "arn"}}}),
        json!({"recording": recording("s3://shells", 'q')}),
        // The hook takes a changed checksum for a rollout, which it need not wait for.
        json!({"image": "other"}),
    ] {
        assert_ne!(checksum(&values), unchanged, "{values}");
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn job_awaits_a_digest_that_covers_every_file() {
    let [first, second] = ["a", "b"].map(|id| Rendered::new(&with_kit(id)));

    let text = first.get("ConfigMap")["data"]["issuer.yaml"].as_str();
    let expected = digest(&SHA256, text.expect("a string").as_bytes());
    assert_eq!(option(&first, "digest"), HEXLOWER.encode(expected.as_ref()));
    assert_ne!(option(&first, "digest"), option(&second, "digest"));

    // `kubectl apply` could not change a Job of the same name.
    let name = |rendered: &Rendered| rendered.get("Job")["metadata"]["name"].clone();
    assert_ne!(name(&first), name(&second));
}

#[test]
#[ignore = "chart: needs Helm"]
fn job_tolerates_a_refusal_until_other_volumes_have_arrived() {
    let timeout = |values| option(&Rendered::new(&values), "refusal-timeout");
    let volume = json!({"name": "more", "secret": {"secretName": "more"}});

    assert_eq!(timeout(json!({})), "10");
    assert_eq!(timeout(json!({"extraVolumes": [volume]})), "100");
    assert_eq!(timeout(json!({"tls": {"secret": "tls"}})), "100");
}

#[test]
#[ignore = "chart: needs Helm"]
fn job_meets_the_pods_policies_without_their_credentials() {
    let node_affinity = json!({"preferredDuringSchedulingIgnoredDuringExecution": []});
    let rendered = Rendered::new(&json!({
        "imagePullSecrets": [{"name": "registry"}],
        "tolerations": [{"key": "CriticalAddonsOnly", "operator": "Exists"}],
        "nodeSelector": {"pool": "system"},
        "priorityClassName": "platform",
        "podLabels": {"team": "platform", "sidecar.istio.io/inject": "true"},
        "podAnnotations": {"vault.hashicorp.com/agent-inject": "true"},
        "affinity": {
            "nodeAffinity": node_affinity,
            "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": []},
        },
    }));
    let template = &rendered.get("Job")["spec"]["template"];
    let (pod, metadata) = (&template["spec"], &template["metadata"]);

    for pointer in [
        "/imagePullSecrets",
        "/tolerations",
        "/nodeSelector",
        "/priorityClassName",
        "/securityContext",
        "/containers/0/image",
        "/containers/0/securityContext",
        "/containers/0/resources",
    ] {
        let expected = rendered.pod().pointer(pointer).expect(pointer);
        assert_eq!(pod.pointer(pointer), Some(expected), "{pointer}");
    }
    assert_eq!(pod["affinity"], json!({"nodeAffinity": node_affinity}));
    assert_eq!(metadata["labels"]["team"], "platform");
    assert_eq!(metadata["labels"]["sidecar.istio.io/inject"], "false");
    assert_eq!(metadata["annotations"]["linkerd.io/inject"], "disabled");
    assert_eq!(
        metadata["annotations"]["vault.hashicorp.com/agent-inject"],
        "false"
    );

    assert_ne!(metadata["labels"]["app.kubernetes.io/name"], "gatepass");
    assert_eq!(pod["automountServiceAccountToken"], false);
    assert_eq!(pod["volumes"], Value::Null);
    assert_eq!(
        metadata["annotations"]["eks.amazonaws.com/skip-containers"],
        pod["containers"][0]["name"]
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn release_without_replicas_has_no_job() {
    assert!(Rendered::new(&json!({"replicas": 0})).get("Job").is_null());
}

#[test]
#[ignore = "chart: needs Helm"]
fn every_change_replaces_the_pods_if_no_job_can_run() {
    for (name, value) in [
        ("restartOnChange", json!(true)),
        ("image", json!("registry.example.com/gatepass-issuer:0.9.0")),
    ] {
        let [first, second] = ["a", "b"].map(|id| {
            let mut values = with_kit(id);
            values[name] = value.clone();
            Rendered::new(&values)
        });

        assert!(first.get("Job").is_null(), "{name}");
        assert_ne!(first.get("Deployment"), second.get("Deployment"), "{name}");
    }
}
