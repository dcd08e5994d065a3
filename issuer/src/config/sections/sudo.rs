//! The `sudo` section, and the roles that are built from it.

use std::time::Duration;

use gatepass_core::policy::pattern::Pattern;
use gatepass_core::policy::sudo::{Approval, Role, Roles, StepUpRule};
use serde::Deserialize;

use crate::config::values::{self, BoundedDuration};
use crate::config::{InvalidSetting, at_key};

const HOUR: i64 = 3600;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SudoRole {
    /// The role's name: 1 to 63 of the characters a-z, 0-9 and `-`. It grants the group
    /// `gatepass:sudo:NAME`, which you bind to RBAC roles.
    #[serde(deserialize_with = "values::role_name")]
    role: String,
    /// The groups whose members may request the role, including any group prefix.
    #[serde(rename = "for", deserialize_with = "values::unique_strings")]
    eligible_groups: Vec<String>,
    /// The maximum duration of a grant, from 1m to 1h. Defaults to 30m.
    longest: Option<BoundedDuration<60, HOUR>>,
    /// A regular expression that must match the whole reason that the requester gives. By default,
    /// any reason is accepted.
    reason: Option<String>,
    /// Re-authentication requirements for requesters and approvers.
    #[serde(default)]
    login: SudoLogin,
    /// The approvals that a request needs. By default, no approval is needed.
    approval: Option<SudoApproval>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct SudoLogin {
    /// The authentication context that the provider uses for multi-factor logins. The ID token must
    /// contain it in `acr`, `acrs` or `amr`. If you list several values, the first is requested and
    /// any of them is accepted. By default, no authentication context is required.
    #[serde(deserialize_with = "values::acr")]
    #[cfg_attr(test, schemars(extend("type" = ["string", "integer", "array"], "items" = {"type": ["string", "integer"]})))]
    acr: Vec<String>,
    /// The maximum time since the requester last authenticated at the provider, from 0s to 1h.
    /// Defaults to 5m. Approvers must authenticate again regardless of this duration. `off` is for
    /// providers that send no `auth_time`. It skips re-authentication for requesters and approvers,
    /// so single sign-on can complete their logins without any interaction.
    #[serde(deserialize_with = "values::none_if_off")]
    max_age: Option<BoundedDuration<0, HOUR>>,
}

impl Default for SudoLogin {
    fn default() -> Self {
        Self {
            acr: Vec::new(),
            max_age: Some(BoundedDuration(Duration::from_mins(5))),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, expecting = "the approvers, as in {by: [oncall]}")]
struct SudoApproval {
    /// The groups whose members may approve, including any group prefix.
    #[serde(deserialize_with = "values::unique_strings")]
    by: Vec<String>,
    /// The number of approvals required, from 1 to 10. Defaults to 1.
    count: Option<usize>,
}

/// Validates and builds the roles.
pub(in crate::config) fn build_roles(
    sections: &[SudoRole],
    has_gateway: bool,
) -> Result<Roles, InvalidSetting> {
    if !sections.is_empty() && !has_gateway {
        return Err(InvalidSetting::new(
            "sudo",
            "requires `gateway`, because only the gateway can close an open shell when the role \
             expires",
        ));
    }
    let roles = sections.iter().enumerate().map(|(position, role)| {
        if sections[..position]
            .iter()
            .any(|earlier| earlier.role == role.role)
        {
            return Err(InvalidSetting::new(
                format!("sudo[{position}].role"),
                format!("{} is listed twice", role.role),
            ));
        }
        role.build(&format!("sudo[{position}]"))
    });
    roles.collect::<Result<_, _>>().map(Roles)
}

impl SudoRole {
    fn build(&self, key: &str) -> Result<Role, InvalidSetting> {
        let to_seconds = |duration: Duration| {
            u32::try_from(duration.as_secs()).expect("the duration is at most an hour")
        };

        let approval = self.approval.as_ref().map(|approval| Approval {
            by: approval.by.clone(),
            count: approval.count.unwrap_or(1),
        });
        if approval
            .as_ref()
            .is_some_and(|approval| !(1..=10).contains(&approval.count))
        {
            return Err(InvalidSetting::new(
                format!("{key}.approval.count"),
                "must be from 1 to 10",
            ));
        }

        let reason = self.reason.as_deref().map(Pattern::new).transpose();
        Ok(Role {
            name: self.role.clone(),
            eligible_groups: self.eligible_groups.clone(),
            max_seconds: to_seconds(
                self.longest
                    .map_or(Duration::from_mins(30), |longest| longest.0),
            ),
            reason_pattern: reason.map_err(at_key(format!("{key}.reason")))?,
            step_up: StepUpRule {
                acr: self.login.acr.clone(),
                max_age: self.login.max_age.map(|age| to_seconds(age.0)),
            },
            approval: approval.unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Configuration;

    fn parse_roles(section: &str, has_gateway: bool) -> Result<Roles, InvalidSetting> {
        let text = format!("{}\nsudo: [{section}]", include_str!("../tests/first.yaml"));
        build_roles(
            &Configuration::parse_without_files(&text)?.sudo,
            has_gateway,
        )
    }

    #[test]
    fn rejects_invalid_role_settings() {
        for (setting, expected) in [
            ("approval: ", "sudo[0].approval: has no value"),
            ("approval: {by: []}", "sudo[0].approval.by: must be a list"),
            (
                "approval: {by: [a], count: 0}",
                "sudo[0].approval.count: must be from 1",
            ),
            ("approvals: {by: [a]}", "unknown field `approvals`"),
            ("login: {acr: }", "sudo[0].login.acr: has no value"),
            (
                "login: {acr: []}",
                "sudo[0].login.acr: must be an `acr` value",
            ),
            (
                "login: {acr: [phr, '']}",
                "sudo[0].login.acr: must be an `acr` value",
            ),
            ("longest: 2h", "from 1m to 1h"),
            ("reason: '('", "sudo[0].reason: "),
            (
                "}, {role: admin, for: [ops]",
                "sudo[1].role: admin is listed twice",
            ),
            ("}, {role: Admin, for: [ops]", "a-z 0-9 -"),
        ] {
            let problem = parse_roles(&format!("{{role: admin, for: [dev], {setting}}}"), true)
                .unwrap_err()
                .to_string();
            assert!(problem.contains(expected), "{problem}");
        }
        assert!(
            parse_roles("{role: admin, for: [dev]}", false)
                .unwrap_err()
                .to_string()
                .contains("requires `gateway`")
        );
    }

    #[test]
    fn requests_acr_through_claims_for_entra() {
        let roles = parse_roles(
            "{role: admin, for: [dev], login: {acr: [2, gold], maxAge: off}}",
            true,
        )
        .unwrap();
        let parameters_for = |provider| serde_json::json!(roles.0[0].step_up.parameters(provider));
        assert_eq!(
            parameters_for("https://keycloak.test"),
            serde_json::json!({"acr_values": "2"})
        );
        let claims = r#"{"id_token":{"acrs":{"essential":true,"value":"2"}}}"#;
        assert_eq!(
            parameters_for("https://login.microsoftonline.com/T/v2.0"),
            serde_json::json!({"claims": claims})
        );
    }
}
