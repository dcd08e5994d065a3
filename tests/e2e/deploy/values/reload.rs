//! Which values replace the pods, and the Job that waits for the others.

use std::process::Command;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use harness::system::paths::{helm4, root};
use harness::system::process::combined_output;
use serde_json::{Value, json};

use super::{Rendered, run_helm};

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
    assert_eq!(
        pod["volumes"],
        json!([{"name": "config", "configMap": {"name": "gatepass"}}])
    );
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
    let [first, second] = ["a", "b"].map(|id| {
        let mut values = with_kit(id);
        values["restartOnChange"] = true.into();
        Rendered::new(&values)
    });

    assert!(first.get("Job").is_null());
    assert_ne!(first.get("Deployment"), second.get("Deployment"));
}

#[test]
#[ignore = "chart: needs Helm"]
fn job_has_every_probe_that_the_issuer_has() {
    let rendered = Rendered::new(&json!({}));
    let container = &rendered.get("Job")["spec"]["template"]["spec"]["containers"][0];

    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        assert!(rendered.pod()["containers"][0][probe].is_object());
        assert_eq!(container[probe]["exec"]["command"][0], "/gatepass-issuer");
    }
    assert_ne!(container["readinessProbe"], container["livenessProbe"]);
}

#[test]
#[ignore = "chart: needs Helm"]
fn job_omits_the_annotations_of_other_containers() {
    let [own, other] = ["issuer", "headlamp"]
        .map(|name| format!("container.apparmor.security.beta.kubernetes.io/{name}"));
    let unrelated = "container.example.com/owner";
    let annotations = json!({&own: "runtime/default", &other: "runtime/default", unrelated: "a"});

    let rendered = Rendered::new(&json!({"podAnnotations": annotations}));

    let annotations = &rendered.get("Job")["spec"]["template"]["metadata"]["annotations"];
    let is_kept = [&own, &other, unrelated].map(|name| annotations.get(name).is_some());
    assert_eq!(is_kept, [true, false, true]);
}

#[test]
#[ignore = "chart: needs Helm"]
fn job_survives_an_eviction_and_never_runs_for_a_rollback() {
    let rendered = Rendered::new(&json!({}));
    let job = rendered.get("Job");

    let disruption = json!({"type": "DisruptionTarget", "status": "True"});
    assert_eq!(
        job["spec"]["podFailurePolicy"]["rules"],
        json!([{"action": "Ignore", "onPodConditions": [disruption]}])
    );
    assert_eq!(
        job["metadata"]["annotations"]["helm.sh/hook"],
        "post-upgrade"
    );
}

/// With `reconcileStrategy: Revision`, Flux appends each commit's ID to the chart's version.
#[test]
#[ignore = "chart: needs Helm"]
fn pods_stay_if_only_the_charts_version_changes() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let version = concat!(env!("CARGO_PKG_VERSION"), "+0123456789ab");
    let mut package = Command::new(helm4());
    package.args(["package", "--version", version]);
    let output = package
        .arg(root().join("deploy/chart"))
        .current_dir(&dir)
        .output();
    assert!(output.expect("helm runs").status.success());

    let chart = dir.path().join(format!("gatepass-{version}.tgz"));
    let rendered = Rendered::try_new(&chart, &json!({}), &[]).expect("valid values");

    let template = &rendered.get("Deployment")["spec"]["template"];
    assert_eq!(*template, pod_template(&json!({})));
}

#[test]
#[ignore = "chart: needs Helm"]
fn strategy_overrides_only_what_it_names() {
    let rolling = |unavailable: Value, surge: Value| {
        let limits = json!({"maxUnavailable": unavailable, "maxSurge": surge});
        json!({"type": "RollingUpdate", "rollingUpdate": limits})
    };

    for (strategy, expected) in [
        (json!({}), rolling(json!(0), json!(1))),
        (
            json!({"rollingUpdate": {"maxUnavailable": 1}}),
            rolling(json!(1), json!(1)),
        ),
        (
            rolling(json!("50%"), json!(0)),
            rolling(json!("50%"), json!(0)),
        ),
        (json!({"type": "Recreate"}), json!({"type": "Recreate"})),
    ] {
        let rendered = Rendered::new(&json!({"strategy": strategy}));
        assert_eq!(rendered.get("Deployment")["spec"]["strategy"], expected);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn notes_name_the_strategy_if_a_rollout_needs_a_spare_node() {
    let rule = json!([{"topologyKey": "kubernetes.io/hostname"}]);
    let apart =
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": rule}});
    let strategy = json!({"rollingUpdate": {"maxUnavailable": 1}});

    for (values, is_named) in [
        (json!({}), false),
        (json!({"affinity": apart}), true),
        (json!({"affinity": apart, "strategy": strategy}), false),
        (
            json!({"affinity": apart, "strategy": {"type": "Recreate"}}),
            false,
        ),
    ] {
        let install = ["install", "gatepass", "--dry-run=client"];
        let output = run_helm(
            &helm4(),
            &install,
            &root().join("deploy/chart"),
            &values,
            &[],
        );

        let notes = combined_output(&output);
        assert!(output.status.success(), "{notes}");
        assert_eq!(
            notes.contains("strategy.rollingUpdate"),
            is_named,
            "{values}"
        );
    }
}
