//! The page "EKS": the values of its ApplicationSet, and their claim mappings for Entra ID.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::system::markdown::code_blocks;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::binary;
use harness::system::process::combined_output;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use super::values::Rendered;

static DIRS: TestDirs = TestDirs::new("eks");

const PAGE: &str = "docs/eks.md";
const TENANT: &str = "aaaabbbb-0000-cccc-1111-dddd2222eeee";
const OBJECT_ID: &str = "00000000-0000-0000-66f3-3332eca7ea81";
const GROUPS: [&str; 2] = [
    "11111111-aaaa-4bbb-8ccc-000000000001",
    "22222222-aaaa-4bbb-8ccc-000000000002",
];

/// The values that the page's ApplicationSet generates for the cluster `prod-eu`.
fn values() -> Value {
    let text = code_blocks(PAGE, "yaml")[1]
        .replace("{{.nameNormalized}}", "prod-eu")
        .replace(
            r#"{{index .metadata.annotations "nlb-cidr"}}"#,
            "10.0.0.0/26",
        )
        .replace(
            r#"{{index .metadata.annotations "nlb-subnets"}}"#,
            "subnet-a,subnet-b",
        )
        .replace("KIT-FILE-CONTENTS", "BEGIN GATEPASS KIT")
        .replace("TENANT-ID", TENANT);
    let mut set: Value = serde_saphyr::from_str(&text).expect("YAML");
    set["spec"]["template"]["spec"]["source"]["helm"]["valuesObject"].take()
}

/// Maps the claims of a v2.0 ID token, plus `more_claims`, and returns the output of `whois` with
/// single spaces.
fn whois(dir: &Path, values: &Value, more_claims: &Value) -> Result<String, String> {
    let mut claims = json!({
        "ver": "2.0",
        "iss": format!("https://login.microsoftonline.com/{TENANT}/v2.0"),
        "aud": "APPLICATION-ID",
        "tid": TENANT,
        "sub": "AAAAAAAAAAAAAAAAAAAAAIkzqFVrSaSaFHy782bbtaQ",
        "oid": OBJECT_ID,
        "preferred_username": "alice@example.com",
    });
    for (name, value) in more_claims.as_object().expect("a map") {
        claims[name] = value.clone();
    }
    for (name, contents) in [
        ("issuer.yaml", Rendered::new(values).config()),
        ("claims.json", claims),
    ] {
        fs::write(dir.join(name), contents.to_string()).expect("the test directory is writable");
    }
    let mut command = Command::new(binary("gatepass-issuer"));
    command.args(["whois", "--config=issuer.yaml", "claims.json"]);
    let output = command.current_dir(dir).checked_output();
    let text = combined_output(&output)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ");
    if output.status.success() {
        Ok(text)
    } else {
        Err(text)
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn values_render_an_internal_passthrough_load_balancer() {
    let rendered = Rendered::new(&values());
    let service = rendered.get("Service");
    assert_eq!(service["spec"]["loadBalancerClass"], "service.k8s.aws/nlb");
    let annotations = &service["metadata"]["annotations"];
    for (name, value) in [("scheme", "internal"), ("subnets", "subnet-a,subnet-b")] {
        assert_eq!(
            annotations[format!("service.beta.kubernetes.io/aws-load-balancer-{name}")],
            value
        );
    }
    assert_eq!(
        rendered.pod()["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"],
        180
    );
    let config = rendered.config();
    assert_eq!(config["cluster"]["url"], "https://prod-eu.k8s.example.com");
    assert_eq!(
        config["listen"]["proxyProtocol"]["trustedProxies"],
        json!(["10.0.0.0/26"])
    );
    assert!(
        config["gateway"]["bearerTokens"].is_null(),
        "tokens stay bound to their keys"
    );
    assert_eq!(config["gateway"]["streams"]["requireRenewal"], true);
    assert_eq!(config["breakGlass"][0]["fleet"], true);
}

#[test]
#[ignore = "chart: needs Helm"]
fn values_map_entra_tokens() {
    let dir = DIRS.dir("claims");
    let map = |claims: Value| whois(&dir, &values(), &claims);
    let [first, second] = GROUPS;
    let expected =
        format!("username alice@example.com groups entra:{first}, entra:{second} uid {OBJECT_ID}");
    assert_eq!(map(json!({"groups": GROUPS})), Ok(expected));

    let renamed =
        map(json!({"preferred_username": "alice.b@example.com", "sub": "other"})).expect("a login");
    assert!(
        renamed.contains(&format!("groups uid {OBJECT_ID}")),
        "{renamed}"
    );
    let too_many_groups = map(json!({"_claim_names": {"groups": "src1"}})).expect_err("a refusal");
    assert!(
        too_many_groups.contains("Groups assigned to the application"),
        "{too_many_groups}"
    );
    let refusal = map(json!({"oid": null})).expect_err("the UID is required");
    assert!(refusal.contains("oid"), "{refusal}");
}

#[test]
#[ignore = "chart: needs Helm"]
fn documented_group_filter_handles_entra_tokens() {
    let dir = DIRS.dir("filter");
    let mut blocks = code_blocks("docs/reference/proxies.md", "yaml").into_iter();
    let filter = blocks
        .find(|block| block.contains("groupsExpression"))
        .expect("an example");
    let filter: Value =
        serde_saphyr::from_str(&filter.replace("GROUP-1", GROUPS[0])).expect("YAML");
    let mut values = values();
    values["idp"]["groupsExpression"] = filter["idp"]["groupsExpression"].clone();
    for (claims, expected) in [
        (
            json!({"groups": GROUPS}),
            format!("groups {} uid", GROUPS[0]),
        ),
        (json!({}), "groups uid".to_owned()),
    ] {
        let report = whois(&dir, &values, &claims).expect("a login");
        assert!(report.contains(&expected), "{report}");
    }
}
