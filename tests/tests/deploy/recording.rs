//! The chart's values for session recording.

use e2e::system::paths::code_blocks;
use serde_json::{Value, json};

use super::values::{Rendered, expect_rejected};

fn chart_values(mut recording: Value) -> Value {
    recording["recipients"] = json!(["age1example"]);
    json!({"recording": recording})
}

#[test]
#[ignore = "extended: needs Helm"]
fn recording_values_reach_the_issuer() {
    let example: Value =
        serde_saphyr::from_str(&code_blocks("docs/session-recording.md", "yaml")[0]).expect("YAML");
    assert_eq!(
        Rendered::new(&example).config()["recording"],
        example["recording"]
    );

    let bucket = Rendered::new(&chart_values(
        json!({"storage": "gs://shells", "credentialsSecret": "key"}),
    ));
    assert_eq!(
        bucket.pod()["containers"][0]["envFrom"],
        json!([{"secretRef": {"name": "key", "optional": true}}])
    );
    assert_eq!(
        bucket.config()["recording"],
        chart_values(json!({"storage": "gs://shells"}))["recording"]
    );

    let volume = Rendered::new(&chart_values(json!({"existingClaim": "shells"})));
    let last_item = |list: &Value| {
        list.as_array()
            .and_then(|list| list.last())
            .expect("a list")
            .clone()
    };
    assert_eq!(
        last_item(&volume.pod()["volumes"])["persistentVolumeClaim"]["claimName"],
        "shells"
    );
    assert_eq!(
        volume.pod()["securityContext"]["fsGroupChangePolicy"],
        "OnRootMismatch"
    );
    let mount = last_item(&volume.pod()["containers"][0]["volumeMounts"]);
    assert_eq!(mount["mountPath"], volume.config()["recording"]["storage"]);

    for (host, bypasses_proxy) in [
        ("minio", true),
        ("minio.storage.svc", true),
        ("s3.example.com", false),
    ] {
        let mut values =
            chart_values(json!({"storage": format!("s3://shells?endpoint=https://{host}:9000")}));
        values["idp"] = json!({"proxy": "http://proxy.example.com:3128"});
        let env = Rendered::new(&values).pod()["containers"][0]["env"].to_string();
        assert_eq!(env.contains(host), bypasses_proxy, "{env}");
    }

    expect_rejected(&chart_values(json!({})), "either storage or existingClaim");
    let values_with_private_key =
        json!({"recording": {"storage": "gs://shells", "recipients": ["AGE-SECRET-KEY-1"]}});
    expect_rejected(&values_with_private_key, "recording.recipients");
}

#[test]
#[ignore = "extended: needs Helm"]
fn network_policy_allows_only_the_storage_in_use() {
    // MinIO's port, the HTTP port, the EKS Pod Identity agent, and Google Cloud's metadata server.
    let rule_fragments = [
        r#""port":9000"#,
        r#""port":80,"#,
        "169.254.170.23/32",
        "169.254.169.254/32",
    ];
    for (recording, expected) in [
        (
            json!({"storage": "s3://shells?endpoint=http://minio:9000&region=a"}),
            [true, false, false, false],
        ),
        (
            json!({"storage": "s3://shells?endpoint=http://minio"}),
            [false, true, false, false],
        ),
        (json!({"storage": "s3://shells"}), [false, true, true, false]),
        (json!({"storage": "gs://shells"}), [false, true, false, true]),
        (
            json!({"storage": "gs://shells", "credentialsSecret": "key"}),
            [false; 4],
        ),
        (json!({"existingClaim": "shells"}), [false; 4]),
    ] {
        let egress =
            Rendered::new(&chart_values(recording)).get("NetworkPolicy")["spec"]["egress"].to_string();
        assert_eq!(
            rule_fragments.map(|fragment| egress.contains(fragment)),
            expected,
            "{egress}"
        );
    }
}
