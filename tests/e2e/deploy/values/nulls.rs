//! Keys without a value, which is how many values files write a setting that is not used.

use harness::system::paths::root;
use serde_json::{Value, json};

use super::{Rendered, expect_rejected};

const GRACE: &str = "/gateway/streams/renewalGrace";
/// For these values, null removes the setting instead of selecting the chart's default.
const REMOVABLE: [&str; 3] = [GRACE, "/idp/groupsClaim", "/replicas"];

/// The JSON pointers of the sections and values in a schema.
fn pointers_in(schema: &Value, parent: &str) -> Vec<String> {
    let mut pointers = Vec::new();
    for (key, schema) in schema["properties"].as_object().into_iter().flatten() {
        let pointer = format!("{parent}/{key}");
        pointers.extend(pointers_in(schema, &pointer));
        pointers.push(pointer);
    }
    pointers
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
#[ignore = "chart: needs Helm"]
fn null_counts_as_not_set_or_is_refused_by_name() {
    let chart = root().join("deploy/chart");
    let schema = std::fs::read(chart.join("values.schema.json")).expect("the chart has a schema");
    let mut pointers = pointers_in(&serde_json::from_slice(&schema).expect("JSON"), "");
    pointers.retain(|pointer| !REMOVABLE.contains(&pointer.as_str()));
    assert!(pointers.contains(&"/idp/usernamePrefix".to_owned()));
    assert!(pointers.contains(&"/tls".to_owned()));

    let baselines = [with_features(), json!({})].map(|values| (Rendered::new(&values), values));
    let without_grace = Rendered::new(&with_null(json!({}), GRACE));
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
            // A null section also removes the removable value inside it.
            Ok(rendered) if GRACE.starts_with(&pointer) && rendered == without_grace => {}
            Ok(_) => mishandled.push(format!("{pointer} changes the objects")),
            Err(error) if is_named_in(&error) => {}
            Err(error) => mishandled.push(format!("{pointer}: {error}")),
        }
    }
    assert!(mishandled.is_empty(), "{mishandled:#?}");
}

#[test]
#[ignore = "chart: needs Helm"]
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
#[ignore = "chart: needs Helm"]
fn empty_section_of_config_is_refused_by_name() {
    for section in ["authentication", "listen", "signer"] {
        for api_server in ["", "https://api.example.com"] {
            let values = json!({
                "config": {section: null},
                "apiServer": api_server,
                "networkPolicy": {"enabled": false},
            });
            expect_rejected(&values, &format!("config.{section} has no value"));
        }
    }
}

fn vault() -> Value {
    json!({"url": "https://vault.example.com", "key": "gatepass", "version": 1, "role": "gatepass"})
}

#[test]
#[ignore = "chart: needs Helm"]
fn vault_token_needs_no_role() {
    let rendered = Rendered::new(&json!({
        "signer": {"vault": with_null(vault(), "/role")},
        "config": {"signer": {"vault": {"tokenFile": "/vault/secrets/token"}}},
    }));

    let signer = &rendered.config()["signer"]["vault"];
    assert_eq!(signer["tokenFile"], "/vault/secrets/token");
    assert_eq!(signer["role"], Value::Null);
}

#[test]
#[ignore = "chart: needs Helm"]
fn key_service_setting_may_be_null_only_if_config_sets_it() {
    let aws = json!({"key": "arn:aws:kms:eu-west-1:111122223333:key/id"});
    for (name, signer, key) in [
        ("vault", vault(), "url"),
        ("vault", vault(), "key"),
        ("vault", vault(), "version"),
        ("aws", aws, "key"),
    ] {
        let mut values = json!({
            "signer": {name: signer},
            "idp": {"proxy": "http://proxy.example.com:3128"},
        });
        let setting = values["signer"][name][key].take();
        expect_rejected(&values, &format!("signer.{name}.{key} has no value"));

        values["config"] = json!({"signer": {name: {key: setting}}});
        assert_eq!(
            Rendered::new(&values).config()["signer"][name][key],
            setting
        );
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn null_is_refused_where_an_agent_or_role_needs_a_value() {
    let agent = json!({"image": "agent:1", "module": "/libhsm.so", "pinSecret": "pin"});
    for key in ["image", "module", "pinSecret"] {
        let agent = with_null(agent.clone(), &format!("/{key}"));
        expect_rejected(&json!({"signer": {"agent": agent}}), &format!("{key}'"));
    }

    let role = json!({"role": "admin", "for": ["dev"], "login": {"acr": null}});
    expect_rejected(&json!({"sudo": [role]}), "/sudo/0/login/acr");
}
