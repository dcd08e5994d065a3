//! Tests whether the gateway may impersonate users. Their own requests cannot show that, because
//! the API server also responds with 403 if a user lacks a permission.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use axum::http::Request;
use gatepass_core::cluster::Cluster;
use gatepass_core::policy::authorize::{EXTRA_CREDENTIAL_ID, EXTRA_SESSION};
use gatepass_http::CONNECT_TIMEOUT;
use k8s_openapi::api::authorization::v1::{
    ResourceRule, SelfSubjectRulesReview, SubjectRulesReviewStatus,
};
use kube::Client;
use kube::api::{Api, PostParams};
use kube::config::AuthInfo;
use kube::core::Status;
use tokio::time::{sleep, timeout};

use crate::kubernetes::api_server::ApiServer;

/// The name and every other attribute of the user that is impersonated.
pub(super) const NAME: &str = "gatepass-check";
const INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for a request, including a new connection.
const TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_add(Duration::from_secs(10));
/// Constrained impersonation has one rule for resources, and one for other paths.
const PATHS: [&str; 2] = ["/api/v1/namespaces/default", "/version"];

/// Tells `observer` whether each probe was denied. Other failures say nothing about permissions.
pub(super) async fn probe_forever(
    api_server: ApiServer,
    current_cluster: impl Fn() -> Arc<Cluster>,
    observer: impl Fn(bool),
) {
    loop {
        sleep(INTERVAL).await;
        let cluster = current_cluster();

        match probe(&api_server, &mapped_extra_keys(&cluster)).await {
            Ok(()) => observer(false),
            Err(kube::Error::Api(status))
                if status.code == 403 && is_limited_to_other_names(&api_server).await =>
            {
                observer(false)
            }
            Err(kube::Error::Api(status)) if matches!(status.code, 401 | 403) => {
                tracing::error!(
                    error = status.message,
                    "the API server does not let the gateway impersonate users; run \
                     `gatepass-issuer check --online`"
                );
                observer(true);
            }
            Err(_) => {}
        }
    }
}

/// Succeeds if the API server accepts the impersonation, whatever the user may do.
pub(super) async fn probe(api_server: &ApiServer, extra_keys: &[&str]) -> kube::Result<()> {
    let client = client(api_server, NAME, extra_keys)?;

    for path in PATHS {
        let request = Request::get(path).body(Vec::new());
        let request = request.map_err(kube::Error::HttpError)?;
        match with_timeout(client.request_text(request)).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if denies_impersonated_user(&status) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// If the impersonation itself is denied, the message names the issuer's account instead.
fn denies_impersonated_user(status: &Status) -> bool {
    status.code == 403 && status.message.contains(&format!("User \"{NAME}\" cannot"))
}

/// Whether the issuer's role lists the names that it may impersonate, and omits [`NAME`]. A denied
/// probe then says nothing about real users.
pub(super) async fn is_limited_to_other_names(api_server: &ApiServer) -> bool {
    let review = rules(api_server.clone().into_client()).await;
    review.is_ok_and(|review| lists_only_other_names(&review.resource_rules))
}

/// Users, groups and the other attributes each have their own list, which can span several rules.
fn lists_only_other_names(rules: &[ResourceRule]) -> bool {
    let is_impersonation = |verb: &String| verb == "impersonate" || verb == "impersonate:user-info";
    let rules = rules
        .iter()
        .filter(|rule| rule.verbs.iter().any(is_impersonation));

    let mut allows_probe: BTreeMap<&str, bool> = BTreeMap::new();
    for rule in rules {
        let names = rule.resource_names.as_deref().unwrap_or_default();
        let is_allowed = names.is_empty() || names.iter().any(|name| name == NAME);
        for resource in rule.resources.iter().flatten() {
            *allows_probe.entry(resource.as_str()).or_default() |= is_allowed;
        }
    }

    // The gateway never impersonates a service account.
    allows_probe.remove("serviceaccounts");
    allows_probe.values().any(|is_allowed| !is_allowed)
}

/// The permissions of the client's user.
pub(super) async fn rules(client: Client) -> kube::Result<SubjectRulesReviewStatus> {
    let mut review = SelfSubjectRulesReview::default();
    review.spec.namespace = Some("default".into());

    let review = with_timeout(Api::all(client).create(&PostParams::default(), &review)).await?;
    Ok(review.status.unwrap_or_default())
}

async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    let response = timeout(TIMEOUT, request).await;
    response.map_err(|_| kube::Error::Service("the request timed out".into()))?
}

/// A client that impersonates a member of `group`. It sends `extra_keys` and each attribute that
/// every user has, because each needs a permission of its own.
pub(super) fn client(
    api_server: &ApiServer,
    group: &str,
    extra_keys: &[&str],
) -> kube::Result<Client> {
    let keys = [EXTRA_CREDENTIAL_ID, EXTRA_SESSION]
        .iter()
        .chain(extra_keys);
    let extra = keys.map(|&key| (key.into(), vec![NAME.into()]));

    let user = AuthInfo {
        impersonate: Some(NAME.into()),
        impersonate_uid: Some(NAME.into()),
        impersonate_groups: Some(vec![group.into()]),
        impersonate_user_extra: Some(extra.collect()),
        ..AuthInfo::default()
    };
    Ok(api_server.impersonating(user)?.into_client())
}

/// The distinct keys of `claimMappings.extra`.
pub(super) fn mapped_extra_keys(cluster: &Cluster) -> Vec<&str> {
    let authenticators = cluster.authenticators.iter();
    let extra = authenticators.flat_map(|authenticator| &authenticator.mapping.extra);
    let keys: BTreeSet<_> = extra.map(|(key, _)| key.as_str()).collect();
    keys.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(resource: &str, name: &str) -> ResourceRule {
        ResourceRule {
            verbs: vec!["impersonate".into()],
            resources: Some(vec![resource.into()]),
            resource_names: Some(vec![name.into()]),
            ..ResourceRule::default()
        }
    }

    #[test]
    fn each_attribute_has_its_own_list_of_names() {
        let separate_lists = [rule("users", NAME), rule("groups", "dev")];
        let one_list = [rule("groups", NAME), rule("groups", "dev")];

        assert!(lists_only_other_names(&separate_lists));
        assert!(!lists_only_other_names(&one_list));
    }

    #[test]
    fn rule_without_names_allows_every_name() {
        let named = rule("groups", "dev");
        let unrestricted = ResourceRule {
            resource_names: None,
            ..named.clone()
        };

        assert!(!lists_only_other_names(&[named, unrestricted]));
    }

    #[test]
    fn rule_for_a_service_account_does_not_excuse_a_denial() {
        let rules = [rule("serviceaccounts", "viewer")];

        assert!(!lists_only_other_names(&rules));
    }
}
