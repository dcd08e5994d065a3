//! Constrained impersonation needs a permission for each verb that the gateway forwards. If a role
//! has lost some, only those requests fail.

use futures_util::future::join_all;
use gatepass_enforcement::impersonation_probe::NAME;
use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, ResourceAttributes, SelfSubjectAccessReview,
};
use k8s_openapi::api::rbac::v1::PolicyRule;
use kube::api::{Api, PostParams};
use serde::Deserialize;

use super::{CheckResult, connect, is_allowed};
use crate::config::Configuration;

const RULES: &str = include_str!("../../../../deploy/chart/rules.yaml");

#[derive(Deserialize)]
struct RuleSets {
    gateway: Vec<PolicyRule>,
}

/// Returns a warning if a verb is missing. The gateway check reports all other failures.
pub(super) async fn check(configuration: &Configuration) -> Option<CheckResult> {
    configuration.gateway.as_ref()?;
    let api_server = connect(configuration).await.ok()?;
    let client = api_server.without_impersonation().into_client();

    let constrained = [
        "impersonate:user-info",
        "authentication.k8s.io",
        "users",
        NAME,
    ];
    let unconstrained = ["impersonate", "", "users", NAME];
    if !is_allowed(&client, constrained).await || is_allowed(&client, unconstrained).await {
        return None;
    }

    let rule_sets: RuleSets = serde_saphyr::from_str(RULES).expect("the chart's rules are valid");
    let mut reviews = Vec::new();
    for rule in &rule_sets.gateway {
        let verbs = rule
            .verbs
            .iter()
            .filter(|verb| verb.starts_with("impersonate-on:"));
        reviews.extend(verbs.map(|verb| describe_if_missing(&client, rule, verb)));
    }

    let missing: Vec<String> = join_all(reviews).await.into_iter().flatten().collect();
    if missing.is_empty() {
        return None;
    }

    Some(CheckResult::Warning(format!(
        "gateway: the issuer's role lacks {}, so the API server refuses such requests from every \
         user, except in namespaces where a RoleBinding allows them. To update the role, follow \
         docs/upgrades.md#upgrade-the-issuer",
        missing.join(", ")
    )))
}

async fn describe_if_missing(
    client: &kube::Client,
    rule: &PolicyRule,
    verb: &str,
) -> Option<String> {
    let mut review = SelfSubjectAccessReview::default();
    let scope = if rule.non_resource_urls.is_some() {
        review.spec.non_resource_attributes = Some(NonResourceAttributes {
            verb: Some(verb.into()),
            path: Some("/".into()),
        });
        "non-resource URLs"
    } else {
        review.spec.resource_attributes = Some(ResourceAttributes {
            verb: Some(verb.into()),
            group: Some("*".into()),
            resource: Some("*".into()),
            ..ResourceAttributes::default()
        });
        "resources"
    };

    let reviews = Api::all(client.clone());
    let review = reviews.create(&PostParams::default(), &review).await.ok()?;
    (!review.status?.allowed).then(|| format!("{verb:?} on {scope}"))
}
