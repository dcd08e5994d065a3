//! Keys without a value, which is how many values files write a setting that is not used.

use harness::system::paths::root;
use serde_json::{Value, json};

use super::{Rendered, expect_rejected};

/// For these values, null removes the setting instead of selecting the chart's default.
const REMOVABLE: [&str; 3] = [
    "/gateway/streams/renewalGrace",
    "/idp/groupsClaim",
    "/replicas",
];

/// The JSON pointers of the scalar values in a schema.
fn scalars(schema: &Value, pointer: &str) -> Vec<String> {
    if let Some(properties) = schema["properties"].as_object() {
        return properties
            .iter()
            .flat_map(|(key, schema)| scalars(schema, &format!("{pointer}/{key}")))
            .collect();
    }

    let is_collection =
        schema["type"] == "object" || schema["type"] == "array" || schema["$ref"].is_string();
    if is_collection {
        return Vec::new();
    }
    vec![pointer.to_owned()]
}

fn with_null(mut values: Value, pointer: &str) -> Value {
    let keys = pointer.split('/').skip(1);
    *keys.fold(&mut values, |parent, key| &mut parent[key]) = Value::Null;
    values
}

/// Turns on the features whose values the templates would otherwise not read.
fn with_features() -> Value {
    json!({
        "gateway": {"bearerTokens": "always", "streams": {"requireRenewal": true}},
        "terminatingProxy": {"trustedProxies": ["192.0.2.0/24"]},
        "ingress": {"enabled": true, "controller": "nginx"},
        "breakGlassService": {"enabled": true, "loadBalancerSourceRanges": ["192.0.2.0/24"]},
        "notifications": {"secret": "webhook"},
        "web": {"enabled": true},
    })
}

#[test]
#[ignore = "extended: needs Helm"]
fn null_counts_as_not_set_or_is_refused_by_name() {
    let chart = root().join("deploy/chart");
    let schema = std::fs::read(chart.join("values.schema.json")).expect("the chart has a schema");
    let mut pointers = scalars(&serde_json::from_slice(&schema).expect("JSON"), "");
    pointers.retain(|pointer| !REMOVABLE.contains(&pointer.as_str()));
    assert!(pointers.contains(&"/idp/usernamePrefix".to_owned()));

    let baselines = [with_features(), json!({})].map(|values| (Rendered::new(&values), values));
    let mut mishandled = Vec::new();
    for pointer in pointers {
        let (not_set, values) = baselines
            .iter()
            .find(|(_, values)| values.pointer(&pointer).is_none())
            .expect("the last baseline sets nothing");

        let is_named_in = |error: &str| {
            error.contains(&format!("'{pointer}'"))
                || error.contains(&format!("{} has no value", pointer[1..].replace('/', ".")))
        };
        match Rendered::try_new(&chart, &with_null(values.clone(), &pointer), &[]) {
            Ok(rendered) if rendered == *not_set => {}
            Ok(_) => mishandled.push(format!("{pointer} changes the objects")),
            Err(error) if is_named_in(&error) => {}
            Err(error) => mishandled.push(format!("{pointer}: {error}")),
        }
    }
    assert!(mishandled.is_empty(), "{mishandled:#?}");
}

#[test]
#[ignore = "extended: needs Helm"]
fn null_removes_settings_that_work_without_a_value() {
    let rendered = Rendered::new(&REMOVABLE.into_iter().fold(with_features(), with_null));

    let config = rendered.config();
    let mappings = &config["authentication"]["jwt"][0]["claimMappings"];
    assert!(mappings["username"].is_object() && mappings["groups"].is_null());
    assert_eq!(
        config["gateway"]["streams"],
        json!({"requireRenewal": true})
    );
    assert_eq!(
        rendered.get("Deployment")["spec"].get("replicas"),
        Some(&Value::Null)
    );
}

#[test]
#[ignore = "extended: needs Helm"]
fn null_is_refused_where_a_signer_or_role_needs_a_value() {
    let signers = json!({
        "agent": {"image": "agent:1", "module": "/libhsm.so", "pinSecret": "pin"},
        "vault": {"url": "https://vault.example.com", "key": "gatepass", "version": 1, "role": "gatepass"},
        "aws": {"key": "arn:aws:kms:eu-west-1:111122223333:key/id"},
    });
    for (name, signer) in signers.as_object().expect("an object") {
        for key in signer.as_object().expect("an object").keys() {
            let pointer = format!("/signer/{name}/{key}");
            let values = with_null(json!({"signer": {name: signer}}), &pointer);
            expect_rejected(&values, &format!("{key}'"));
        }
    }

    let role = json!({"role": "admin", "for": ["dev"], "login": {"acr": null}});
    expect_rejected(&json!({"sudo": [role]}), "/sudo/0/login/acr");
}
