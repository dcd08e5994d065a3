//! A realm with the second factor that `docs/reference/providers.md` describes.

use std::path::Path;

use serde_json::{Value, json};

use super::{Keycloak, realm};
use crate::system::paths::root;

const FLOW: &str = "step-up";
/// Keycloak's default for the *Max Age* of a level, in seconds.
const DEFAULT_MAX_AGE: &str = "36000";

impl Keycloak {
    /// Like `start`, with the manual's step-up flow. Only the first user has an authenticator app,
    /// whose key is `totp_secret`.
    pub fn with_step_up(dir: &Path, users: &[&str], totp_secret: &str) -> Self {
        let mut realm = realm(users);
        let password = realm["users"][0]["credentials"][0].take();
        let totp = json!({
            "type": "otp",
            "secretData": json!({"value": totp_secret}).to_string(),
            "credentialData": r#"{"subType": "totp", "digits": 6, "period": 30, "algorithm": "HmacSHA1"}"#,
        });
        realm["users"][0]["credentials"] = json!([password, totp]);

        let max_age = if manual_says("*Max Age* `0`") {
            "0"
        } else {
            DEFAULT_MAX_AGE
        };
        realm["authenticatorConfig"] = json!([level("1", DEFAULT_MAX_AGE), level("2", max_age)]);
        realm["authenticationFlows"] = flows();
        realm["clients"][0]["authenticationFlowBindingOverrides"] = json!({"browser": FLOW});
        let server = Self::with_realm(dir, &realm);

        let action = json!({
            "alias": "CONFIGURE_TOTP", "providerId": "CONFIGURE_TOTP", "name": "Configure OTP",
            "enabled": !manual_says("turn off *Configure OTP*"),
        });
        let path = "/test/authentication/required-actions/CONFIGURE_TOTP";
        server.admin("PUT", path, &action);
        server
    }
}

fn manual_says(phrase: &str) -> bool {
    let page = std::fs::read_to_string(root().join("docs/reference/providers.md"));
    page.expect("the page exists").contains(phrase)
}

fn level(level: &str, max_age: &str) -> Value {
    json!({"alias": level, "config": {"loa-condition-level": level, "loa-max-age": max_age}})
}

fn flows() -> Value {
    let step = |name: &str| json!({"authenticator": name, "requirement": "REQUIRED"});
    let subflow = |alias: &str, requirement: &str| json!({"authenticatorFlow": true, "flowAlias": alias, "requirement": requirement});
    let condition = |level: &str| {
        let mut step = step("conditional-level-of-authentication");
        step["authenticatorConfig"] = level.into();
        step
    };
    let cookie = json!({"authenticator": "auth-cookie", "requirement": "ALTERNATIVE"});

    let mut second_factor = vec![condition("2"), step("auth-otp-form")];
    if manual_says("*Condition - user configured*") {
        second_factor.insert(1, step("conditional-user-configured"));
    }

    let levels = ["level 1", "level 2"].map(|alias| subflow(alias, "CONDITIONAL"));
    json!([
        flow(FLOW, vec![cookie, subflow("levels", "ALTERNATIVE")]),
        flow("levels", levels.into()),
        flow(
            "level 1",
            vec![condition("1"), step("auth-username-password-form")]
        ),
        flow("level 2", second_factor),
    ])
}

fn flow(alias: &str, mut steps: Vec<Value>) -> Value {
    for (position, step) in steps.iter_mut().enumerate() {
        step["priority"] = position.into();
    }
    json!({
        "id": alias, "alias": alias, "providerId": "basic-flow", "topLevel": alias == FLOW,
        "authenticationExecutions": steps,
    })
}
