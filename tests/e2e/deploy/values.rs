//! The chart's workload values, as `helm template` renders them.

mod break_glass;
mod dependency;
mod drain;
mod examples;
mod ip_families;
mod load_balancers;
mod nulls;
mod priority;
mod reload;

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use harness::system::markdown::code_blocks;
use harness::system::paths::{helm_versions, root};
use harness::system::process::combined_output;
use serde_json::{Value, json};

/// The objects of a release.
#[derive(Debug, PartialEq)]
pub(super) struct Rendered(pub(super) Vec<Value>);

impl Rendered {
    /// Renders the release `gatepass` in the namespace `chart`. `values` are added to the required
    /// ones.
    pub(super) fn try_new(chart: &Path, values: &Value, flags: &[&str]) -> Result<Self, String> {
        Self::try_named("gatepass", chart, values, flags)
    }

    /// Renders with Helm 3 and Helm 4, and asserts that they agree.
    fn try_named(name: &str, chart: &Path, values: &Value, flags: &[&str]) -> Result<Self, String> {
        let [helm3, helm4] =
            helm_versions().map(|helm| Self::with_helm(&helm, name, chart, values, flags));
        assert_eq!(helm3.as_ref().ok(), helm4.as_ref().ok(), "{values}");
        helm4
    }

    fn with_helm(
        helm: &Path,
        name: &str,
        chart: &Path,
        values: &Value,
        flags: &[&str],
    ) -> Result<Self, String> {
        let output = run_helm(
            helm,
            &["template", name, "--kube-version=1.36.0"],
            chart,
            values,
            flags,
        );
        if !output.status.success() {
            return Err(combined_output(&output));
        }
        assert!(
            output.stderr.is_empty(),
            "Helm warns: {}",
            combined_output(&output)
        );
        let text = String::from_utf8(output.stdout).expect("text");
        Ok(Self::parse(&text))
    }

    /// Parses Helm's output, and replaces each list with its items.
    fn parse(text: &str) -> Self {
        let documents: Vec<Value> =
            serde_saphyr::from_multiple(text).expect("YAML without duplicate keys");
        let objects = documents
            .into_iter()
            .flat_map(|document| match &document["items"] {
                Value::Array(items) => items.clone(),
                _ => vec![document],
            });
        Self(objects.collect())
    }

    pub(super) fn new(values: &Value) -> Self {
        Self::try_new(&root().join("deploy/chart"), values, &[]).expect("valid values")
    }

    /// The first object of this kind, or null.
    pub(super) fn get(&self, kind: &str) -> &Value {
        let found = self.0.iter().find(|object| object["kind"] == kind);
        found.unwrap_or(&Value::Null)
    }

    pub(super) fn pod(&self) -> &Value {
        &self.get("Deployment")["spec"]["template"]["spec"]
    }

    /// The issuer's configuration.
    pub(super) fn config(&self) -> Value {
        let text = self
            .0
            .iter()
            .find_map(|object| object["data"]["issuer.yaml"].as_str());
        serde_saphyr::from_str(text.expect("a ConfigMap contains issuer.yaml")).expect("YAML")
    }
}

/// Runs a Helm command without a cluster, in the namespace `chart`. `values` are added to the
/// required ones.
pub(super) fn run_helm(
    helm: &Path,
    command: &[&str],
    chart: &Path,
    values: &Value,
    flags: &[&str],
) -> Output {
    let mut required = json!({
        "url": "https://gatepass.example.com",
        "idp": {"issuer": "https://idp.example.com", "clientId": "gatepass"},
    });
    if !has_route(values) {
        required["service"] = json!({"type": "LoadBalancer"});
    }

    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut helm = Command::new(helm);
    helm.args(command).arg(chart).arg("--namespace=chart");
    for (name, values) in [("required", &required), ("more", values)] {
        fs::write(dir.path().join(name), values.to_string())
            .expect("the test directory is writable");
        helm.arg("--values").arg(dir.path().join(name));
    }
    helm.args(flags).output().expect("helm runs")
}

/// Whether the values enable an Ingress or a route, so that the Service needs no load balancer.
fn has_route(values: &Value) -> bool {
    let routes = ["httpRoute", "ingress", "openshiftRoute", "tlsRoute"];
    routes.iter().any(|route| values[route]["enabled"] == true)
}

/// Asserts that the chart rejects these values with an error that contains `expected`.
#[track_caller]
pub(super) fn expect_rejected(values: &Value, expected: &str) {
    let rendered = Rendered::try_new(&root().join("deploy/chart"), values, &[]);
    let error = rendered
        .err()
        .unwrap_or_else(|| panic!("the chart accepted invalid values: {values}"));
    assert!(error.contains(expected), "{values}: {error}");
}

#[test]
#[ignore = "chart: needs Helm"]
fn workload_values_reach_the_pod() {
    let values = json!({
        "tolerations": [{"key": "CriticalAddonsOnly", "operator": "Exists"}],
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}},
        "priorityClassName": "system-cluster-critical",
        "hostAliases": [{"ip": "10.96.0.20", "hostnames": ["idp.example.com"]}],
        "topologySpreadConstraints": [{
            "topologyKey": "rack",
            "maxSkew": 1,
            "whenUnsatisfiable": "DoNotSchedule",
        }],
        "resources": {"limits": {"cpu": "2"}},
        "extraEnv": [{"name": "AWS_REGION", "value": "eu-west-1"}],
        "extraVolumes": [{"name": "more", "configMap": {"name": "more"}}],
        "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
        "podAnnotations": {"port": 8081, "eks.amazonaws.com/skip-containers": "other"},
        "serviceAccount": {"annotations": {"eks.amazonaws.com/role-arn": "arn"}},
        "service": {
            "loadBalancerClass": "service.k8s.aws/nlb",
            "loadBalancerSourceRanges": ["192.0.2.0/24"],
        },
        "idp": {"proxy": "http://proxy.example.com:3128"},
        "web": {"enabled": true, "resources": {"limits": {"cpu": "1"}}},
        "tls": {"secret": "tls"},
    });
    let rendered = Rendered::new(&values);
    let (pod, deployment) = (rendered.pod(), &rendered.get("Deployment")["spec"]);
    for key in [
        "tolerations",
        "affinity",
        "priorityClassName",
        "hostAliases",
    ] {
        assert_eq!(pod[key], values[key], "{key}");
    }
    let mut spread = values["topologySpreadConstraints"].clone();
    spread[0]["labelSelector"] = deployment["selector"].clone();
    assert_eq!(pod["topologySpreadConstraints"], spread);

    let issuer = &pod["containers"][0];
    assert_eq!(
        issuer["resources"]["limits"],
        json!({"cpu": "2", "memory": "1Gi"})
    );
    assert_eq!(
        pod["initContainers"][0]["resources"],
        values["web"]["resources"]
    );
    for (list, key) in [
        (&issuer["env"], "extraEnv"),
        (&issuer["volumeMounts"], "extraVolumeMounts"),
        (&pod["volumes"], "extraVolumes"),
    ] {
        let list = list.as_array().expect("a list");
        assert!(list.len() > 1 && list.contains(&values[key][0]), "{key}");
    }
    let annotations = &deployment["template"]["metadata"]["annotations"];
    assert_eq!(annotations["port"], "8081");
    assert_eq!(
        annotations["eks.amazonaws.com/skip-containers"],
        "headlamp,other"
    );
    let account = &rendered.get("ServiceAccount")["metadata"];
    assert_eq!(
        account["annotations"],
        values["serviceAccount"]["annotations"]
    );
    for key in ["loadBalancerClass", "loadBalancerSourceRanges"] {
        assert_eq!(rendered.get("Service")["spec"][key], values["service"][key]);
        let ignored = json!({"service": {"type": "NodePort", key: values["service"][key]}});
        expect_rejected(&ignored, key);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn uid_claim_is_optional() {
    let uid = |idp: Value| {
        let mut config = Rendered::new(&json!({"idp": idp})).config();
        config["authentication"]["jwt"][0]["claimMappings"]["uid"].take()
    };
    assert_eq!(uid(json!({"uidClaim": "oid"})), json!({"claim": "oid"}));
    assert_eq!(uid(json!({"uidClaim": ""})), Value::Null);
    assert_eq!(uid(json!({})), Value::Null);
}

#[test]
#[ignore = "chart: needs Helm"]
fn configuration_keeps_strings_that_resemble_other_types() {
    let strings = "83e4721 -1E400 1.5e999 1e3 0123 089 0x1f 0x+1 0xffffffffffffffffff 0o17 0b11 \
        1_000 1:20 1. .5 .inf .nan inf 123456789012345678901234567890 2027-01-31 \
        2027-01-31T09:00:00Z y N no oFF tRue yEs null nUll ~ = a\"on";
    let groups: Vec<_> = strings.split(' ').collect();
    let sudo = json!([{"role": "83e4721", "for": groups}]);
    let config = Rendered::new(&json!({"name": "1e400", "sudo": sudo})).config();
    assert_eq!(config["sudo"], sudo);
    assert_eq!(config["cluster"]["name"], "1e400");
}

#[test]
#[ignore = "chart: needs Helm"]
fn names_that_resemble_other_types_stay_strings() {
    fn has_boolean_name(value: &Value) -> bool {
        match value {
            Value::Array(items) => items.iter().any(has_boolean_name),
            Value::Object(map) => map.iter().any(|(key, value)| {
                let is_name = key == "image" || key.to_lowercase().ends_with("name");
                is_name && value.is_boolean() || has_boolean_name(value)
            }),
            _ => false,
        }
    }
    let route = json!({"enabled": true, "parentRefs": [{"name": "public"}]});
    let terminating = json!({
        "tls": {"secret": "no"},
        "web": {"enabled": true, "image": "no", "clientSecret": "no"},
        "monitoring": true,
        "signer": {"agent": {"image": "no", "module": "no", "pinSecret": "no"}},
        "ingress": {"enabled": true, "className": "traefik"},
        "httpRoute": route,
        "gateway": {"bearerTokens": "always"},
        "terminatingProxy": {"trustedProxies": ["10.0.0.0/24"]},
    });
    let passthrough = json!({
        "tls": {"issuerRef": {"name": "no"}},
        "ingress": {"enabled": true, "className": "traefik", "passthrough": true},
        "tlsRoute": route,
        "openshiftRoute": {"enabled": true},
    });
    for values in [terminating, passthrough] {
        let rendered = Rendered::try_named(
            "no",
            &root().join("deploy/chart"),
            &values,
            &["--namespace=no"],
        );
        for object in rendered.expect("valid values").0 {
            assert!(!has_boolean_name(&object), "{object}");
        }
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn events_permission_requires_notifications() {
    let roles_with_events = |values: Value| -> Vec<Value> {
        let rule = json!({"apiGroups": [""], "resources": ["events"], "verbs": ["create"]});
        let has_rule = |object: &Value| {
            object["rules"]
                .as_array()
                .is_some_and(|rules| rules.contains(&rule))
        };
        let roles = Rendered::new(&values).0.into_iter().filter(has_rule);
        roles.map(|mut role| role["kind"].take()).collect()
    };
    assert!(roles_with_events(json!({})).is_empty());
    assert_eq!(
        roles_with_events(json!({"notifications": {"secret": "hook"}})),
        ["Role"]
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn objects_carry_namespace_and_labels() {
    let rendered = Rendered::new(&json!({
        "global": {"commonLabels": {"company": "example"}},
        "commonLabels": {"team": "platform"},
        "podLabels": {"cost": 1_234_567},
        "monitoring": true,
        "monitoringLabels": {"team": "platform"},
        "tls": {"issuerRef": {"name": "ca"}},
        "sudo": [{"role": "admin", "clusterRole": "admin", "for": ["dev"]}],
    }));
    let deployment = &rendered.get("Deployment")["spec"];
    let pod = &deployment["template"];
    for object in rendered.0.iter().chain([pod]) {
        let (kind, metadata) = (object["kind"].as_str(), &object["metadata"]);
        let is_namespaced = kind
            .is_some_and(|kind| !kind.starts_with("Cluster") && !kind.starts_with("Validating"));
        assert_eq!(
            metadata["namespace"].as_str(),
            is_namespaced.then_some("chart"),
            "{kind:?}"
        );
        for (label, value) in [
            ("app.kubernetes.io/managed-by", "Helm"),
            ("app.kubernetes.io/version", env!("CARGO_PKG_VERSION")),
            ("company", "example"),
            ("team", "platform"),
        ] {
            assert_eq!(metadata["labels"][label], value, "{kind:?}");
        }

        // The pods' template has no kind.
        let chart = kind.map(|_| concat!("gatepass-", env!("CARGO_PKG_VERSION")));
        assert_eq!(metadata["labels"]["helm.sh/chart"].as_str(), chart);
    }
    assert_eq!(pod["metadata"]["labels"]["cost"], "1234567");

    let selector =
        json!({"app.kubernetes.io/name": "gatepass", "app.kubernetes.io/instance": "gatepass"});
    assert_eq!(deployment["selector"]["matchLabels"], selector);
    assert_eq!(rendered.get("Service")["spec"]["selector"], selector);
    expect_rejected(
        &json!({"podLabels": {"app.kubernetes.io/name": "other"}}),
        "podLabels",
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn image_accepts_string_or_map() {
    let (version, digest) = (
        env!("CARGO_PKG_VERSION"),
        format!("sha256:{}", "a".repeat(64)),
    );
    for (image, expected) in [
        (json!(""), format!("gatepass-issuer:{version}")),
        (
            json!("example.com:5000/issuer:1"),
            "example.com:5000/issuer:1".into(),
        ),
        (
            json!({"repository": "example.com/issuer"}),
            format!("example.com/issuer:{version}"),
        ),
        (
            json!({"tag": 20_270_131}),
            "gatepass-issuer:20270131".into(),
        ),
        (
            json!({"tag": "1.0", "digest": digest}),
            format!("gatepass-issuer:1.0@{digest}"),
        ),
    ] {
        let rendered = Rendered::new(&json!({"image": image}));
        assert_eq!(rendered.pod()["containers"][0]["image"], expected);
    }
    let rendered = Rendered::new(&json!({"image": {"pullPolicy": "Always"}}));
    assert_eq!(rendered.pod()["containers"][0]["imagePullPolicy"], "Always");
    expect_rejected(&json!({"image": {"digest": "latest"}}), "/image/digest");
}

#[test]
#[ignore = "chart: needs Helm"]
fn network_policy_can_be_narrowed_or_disabled() {
    let render_policy = |settings: Value| {
        let values = json!({"networkPolicy": settings, "apiServer": "https://api.example.com"});
        Rendered::new(&values).get("NetworkPolicy")["spec"].clone()
    };
    assert!(render_policy(json!({"enabled": false})).is_null());

    let office = json!([{"ipBlock": {"cidr": "192.0.2.0/24"}}]);
    let [https, webhooks] =
        ["https", "webhooks"].map(|port| json!([{"port": port, "protocol": "TCP"}]));
    let (ingress, egress) = (
        json!({"from": office, "ports": https}),
        json!({"to": office}),
    );
    let narrowed_policy = render_policy(json!({"ingress": [ingress], "egress": [egress]}));
    let replicas = json!([{"podSelector": narrowed_policy["podSelector"]}]);
    let from_replicas = json!({"from": replicas, "ports": https});
    let job = json!({"matchLabels": {
        "app.kubernetes.io/name": "gatepass-reload",
        "app.kubernetes.io/instance": "gatepass",
    }});
    let from_job = json!({
        "from": [{"podSelector": job}],
        "ports": [{"port": "health", "protocol": "TCP"}],
    });
    // In direct mode, the chart adds a rule for the webhooks. If the API server could not reach
    // them, revocations would silently have no effect.
    assert_eq!(
        narrowed_policy["ingress"],
        json!([ingress, from_replicas, {"ports": webhooks}, from_job])
    );
    let to_replicas = json!({"to": replicas, "ports": [{"port": 8443, "protocol": "TCP"}]});
    assert_eq!(narrowed_policy["egress"], json!([egress, to_replicas]));

    let ingress = json!({"from": office, "ports": webhooks});
    assert_eq!(
        render_policy(json!({"ingress": [ingress]}))["ingress"],
        json!([ingress, from_replicas, from_job])
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn pods_outlast_deregistration_of_aws_ip_targets() {
    let nlb = |target_type| {
        json!({"annotations": {
            "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type": target_type,
        }})
    };
    for (values, seconds) in [
        (json!({"service": nlb("instance")}), 5),
        (json!({"service": nlb("ip")}), 180),
        (json!({"service": nlb("ip"), "preStopSeconds": 30}), 30),
    ] {
        let rendered = Rendered::new(&values);
        let pod = rendered.pod();
        assert_eq!(
            pod["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"],
            seconds
        );
        assert_eq!(pod["terminationGracePeriodSeconds"], seconds + 70);
    }
}

/// A replica waits that long for its requests, and as long again for their audit records.
#[test]
#[ignore = "chart: needs Helm"]
fn grace_period_follows_the_shutdown_timeout() {
    for (timeout, seconds) in [
        ("3s", 30),
        ("090s", 90),
        ("1m", 60),
        ("1m30s", 90),
        ("2m", 120),
        // The chart does not parse these notations, and allows for the longest timeout.
        ("1.5m", 120),
        ("90000ms", 120),
        ("PT1M", 120),
    ] {
        let rendered = Rendered::new(&json!({"config": {"limits": {"shutdownTimeout": timeout}}}));

        let grace_period = &rendered.pod()["terminationGracePeriodSeconds"];
        assert_eq!(*grace_period, 5 + 2 * seconds + 10, "{timeout}");
    }
}

/// Argo CD renders the chart for every comparison, without access to the cluster, so the output
/// must be deterministic.
#[test]
#[ignore = "chart: needs Helm"]
fn argo_cd_example_renders_no_generated_data() {
    let application: Value =
        serde_saphyr::from_str(&code_blocks("docs/helm-chart.md", "yaml")[1]).expect("YAML");
    let values = &application["spec"]["source"]["helm"]["valuesObject"];
    let render = || {
        Rendered::try_new(&root().join("deploy/chart"), values, &["--include-crds"])
            .expect("valid values")
    };
    let rendered = render();
    assert_eq!(rendered, render());
    assert!(rendered.get("Secret")["data"].is_null());
    for object in &rendered.0 {
        if object["kind"] == "CustomResourceDefinition"
            || object["metadata"]["name"] == "gatepass-keys"
        {
            let options = &object["metadata"]["annotations"]["argocd.argoproj.io/sync-options"];
            assert_eq!(
                options, "Prune=false,Delete=false",
                "{}",
                object["metadata"]
            );
            let prune = &object["metadata"]["annotations"]["kustomize.toolkit.fluxcd.io/prune"];
            assert_eq!(prune, "disabled", "{}", object["metadata"]);
        }
    }

    let policy_values: Value =
        serde_saphyr::from_str(&code_blocks("docs/helm-chart.md", "yaml")[0]).expect("YAML");
    assert_eq!(
        Rendered::new(&policy_values).pod()["tolerations"],
        policy_values["tolerations"]
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn key_rotation_needs_the_gateway_and_a_key_in_the_secret() {
    let lists_pods = |values: &Value| {
        Rendered::new(values)
            .get("Role")
            .to_string()
            .contains("pods")
    };
    assert!(lists_pods(&json!({})));
    for mut values in [
        json!({"apiServer": "https://api.example.com"}),
        json!({"signer": {"aws": {"key": "arn"}}}),
    ] {
        assert!(!lists_pods(&values));
        values["keyRotation"] = json!({"interval": "90d"});
        expect_rejected(&values, "keyRotation needs the gateway");
    }
    expect_rejected(&json!({"keyRotation": {"interval": "366d"}}), "interval");
}

#[test]
#[ignore = "chart: needs Helm"]
fn selects_linux_nodes_unless_the_values_name_a_system() {
    let selector = |labels: &Value| {
        Rendered::new(&json!({"nodeSelector": labels})).pod()["nodeSelector"].clone()
    };

    assert_eq!(selector(&json!({})), json!({"kubernetes.io/os": "linux"}));
    assert_eq!(
        selector(&json!({"pool": "system"})),
        json!({"pool": "system", "kubernetes.io/os": "linux"})
    );
    for label in ["kubernetes.io/os", "beta.kubernetes.io/os"] {
        let labels = json!({label: "other"});
        assert_eq!(selector(&labels), labels);
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn null_removes_the_node_selector() {
    let rendered = Rendered::new(&json!({"nodeSelector": {"kubernetes.io/os": null}}));

    let selector = rendered.pod()["nodeSelector"].as_object();
    assert!(
        selector.is_none_or(|labels| labels.is_empty()),
        "{selector:?}"
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn private_key_settings_reach_the_certificate_or_are_refused() {
    let key = json!({"algorithm": "ECDSA", "size": 384, "rotationPolicy": "Always"});
    let spec = |tls| Rendered::new(&json!({"tls": tls})).get("Certificate")["spec"].clone();

    let chosen = spec(json!({"issuerRef": {"name": "ca"}, "privateKey": key}));
    assert_eq!(chosen["privateKey"], key);
    let default = spec(json!({"issuerRef": {"name": "ca"}}));
    assert_eq!(default.get("privateKey"), None);

    expect_rejected(&json!({"tls": {"privateKey": key}}), "needs tls.issuerRef");
}

#[test]
#[ignore = "chart: needs Helm"]
fn required_claims_are_enforced_or_refused() {
    let example = &code_blocks("docs/google-github-and-ldap.md", "yaml")[0];
    let mut values: Value = serde_saphyr::from_str(example).expect("YAML");

    let authentication = Rendered::new(&values).config()["authentication"].take();
    assert_eq!(
        authentication["jwt"][0]["claimValidationRules"],
        json!([{"claim": "hd", "requiredValue": "example.com"}])
    );

    values["config"] = json!({"authentication": authentication});
    expect_rejected(&values, "idp.requiredClaims would not be enforced");
}

#[test]
#[ignore = "chart: needs Helm"]
fn production_values_take_effect() {
    let text = fs::read_to_string(root().join("deploy/production-values.yaml"));
    let values: Value = serde_saphyr::from_str(&text.expect("the file exists")).expect("YAML");

    let rendered = Rendered::new(&values);

    let config = rendered.config();
    assert_eq!(config["keyRotation"]["interval"], "90d");
    assert_eq!(config["gateway"]["streams"]["requireRenewal"], true);
    assert_eq!(rendered.get("Deployment")["spec"]["replicas"], 2);
    // Helm could not install this kind without the Prometheus operator.
    assert!(rendered.get("PrometheusRule").is_null());

    let mut shown = checklist_values("keyRotation:");
    for commented_out in ["sudo", "breakGlass"] {
        shown.as_object_mut().expect("a map").remove(commented_out);
    }
    assert_eq!(shown, values);
}

#[test]
#[ignore = "chart: needs Helm"]
fn checklist_values_load_the_alerts() {
    let rendered = Rendered::new(&checklist_values("monitoring:"));

    for kind in ["PodMonitor", "PrometheusRule"] {
        let labels = &rendered.get(kind)["metadata"]["labels"];
        assert_eq!(labels["release"], "kube-prometheus-stack");
    }
}

/// The first values in the production checklist that contain `text`.
pub(crate) fn checklist_values(text: &str) -> Value {
    let mut blocks = code_blocks("docs/production-checklist.md", "yaml").into_iter();
    let block = blocks.find(|block| block.contains(text)).expect(text);
    serde_saphyr::from_str(&block).expect("YAML")
}

#[test]
#[ignore = "chart: needs Helm"]
fn values_for_gke_and_aks_reach_the_service() {
    for example in &code_blocks("docs/gke-and-aks.md", "yaml")[..2] {
        let values: Value = serde_saphyr::from_str(example).expect("YAML");
        assert_eq!(
            Rendered::new(&values).get("Service")["metadata"]["annotations"],
            values["service"]["annotations"]
        );
    }
}
