//! The chart's values for session recording.

use std::process::Command;

use harness::system::markdown::code_blocks;
use harness::system::panics::CheckedOutput as _;
use harness::system::process::combined_output;
use serde_json::{Value, json};

use super::values::{Rendered, expect_rejected};

pub(super) const RECIPIENT: &str = "age1uxx9p5s2vtt2ychgymxf6n70u2mwcwdpjzy6w4eh5e9t4r4w39zqcxjpwf";

fn chart_values(mut recording: Value) -> Value {
    recording["recipients"] = json!([RECIPIENT]);
    json!({"recording": recording})
}

#[test]
#[ignore = "chart: needs Helm"]
fn recording_values_reach_the_issuer() {
    let example = code_blocks("docs/session-recording.md", "yaml")[0].replace("age1…", RECIPIENT);
    let example: Value = serde_saphyr::from_str(&example).expect("YAML");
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
}

#[test]
#[ignore = "chart: needs Helm and OpenSSH"]
fn accepts_only_recipients_that_the_issuer_supports() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let ssh_key = |flags: &str| {
        let script = format!("ssh-keygen -q -N '' -f key {flags}; cat key.pub; rm key key.pub");
        let output = Command::new("sh")
            .args(["-ec", &script])
            .current_dir(&dir)
            .checked_output();
        assert!(output.status.success(), "{}", combined_output(&output));
        String::from_utf8(output.stdout).expect("text")
    };
    let values =
        |keys: &[String]| json!({"recording": {"storage": "gs://shells", "recipients": keys}});

    let supported = [
        RECIPIENT.to_owned(),
        ssh_key("-t ed25519"),
        ssh_key("-t rsa -b 2048"),
        ssh_key("-t rsa -b 4096"),
    ];
    assert_eq!(
        Rendered::new(&values(&supported)).config()["recording"]["recipients"],
        json!(supported)
    );

    for key in [
        RECIPIENT.replace("age1", "age1pq1"),
        RECIPIENT.replace("age1", "age1yubikey1"),
        RECIPIENT[..40].to_owned(),
        ssh_key("-t rsa -b 1024"),
        ssh_key("-t ecdsa"),
        "AGE-SECRET-KEY-1".to_owned(),
    ] {
        expect_rejected(
            &values(&[supported[0].clone(), key]),
            "recording.recipients[1]",
        );
    }
}

#[test]
#[ignore = "chart: needs Helm"]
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
            json!({
                "storage": "s3://shells?endpoint=http://minio:9000&region=a",
                "credentialsSecret": "key",
            }),
            [true, false, false, false],
        ),
        (
            json!({"storage": "s3://shells?endpoint=http://minio", "credentialsSecret": "key"}),
            [false, true, false, false],
        ),
        (
            json!({"storage": "s3://shells?endpoint=https://s3-fips.us-east-1.amazonaws.com"}),
            [false, true, true, false],
        ),
        (
            json!({"storage": "s3://shells"}),
            [false, true, true, false],
        ),
        (
            json!({"storage": "gs://shells"}),
            [false, true, false, true],
        ),
        (
            json!({"storage": "gs://shells", "credentialsSecret": "key"}),
            [false; 4],
        ),
        (json!({"existingClaim": "shells"}), [false; 4]),
    ] {
        let egress = Rendered::new(&chart_values(recording)).get("NetworkPolicy")["spec"]["egress"]
            .to_string();
        assert_eq!(
            rule_fragments.map(|fragment| egress.contains(fragment)),
            expected,
            "{egress}"
        );
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn accepts_post_quantum_recipients_only_among_themselves() {
    let values =
        |keys: [&str; 2]| json!({"recording": {"storage": "gs://shells", "recipients": keys}});
    let key = age::pq::Identity::generate().to_public().to_string();
    let tagged_key = include_str!("../../fakes/keys/tagpq.pub");

    let rendered = Rendered::new(&values([&key, tagged_key]));
    assert_eq!(
        rendered.config()["recording"]["recipients"],
        json!([key, tagged_key])
    );

    expect_rejected(&values([&key, RECIPIENT]), "cannot be mixed");
    expect_rejected(&values([RECIPIENT, tagged_key]), "cannot be mixed");
    expect_rejected(&values([&key, &key[..1024]]), "recording.recipients[1]");
}
