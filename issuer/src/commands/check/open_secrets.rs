//! Checks that Secrets are not open to every user, as they are on a cluster without RBAC.

use gatepass_enforcement::impersonation_probe::NAME;
use gatepass_enforcement::kubernetes::failure::error_message;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview};
use kube::api::{Api, PostParams};

use super::CheckResult::{self, Warning};
use super::{connect, own_namespace};
use crate::config::Configuration;

/// Each of these verbs returns a Secret's data.
const READ_VERBS: [&str; 3] = ["get", "list", "watch"];

/// Never fails, because Gatepass works on such a cluster.
pub(super) async fn check(configuration: &Configuration) -> Option<CheckResult> {
    let api_server = connect(configuration).await.ok()?;
    let client = api_server.without_impersonation().into_client();
    let namespace = own_namespace(configuration, client.default_namespace());

    check_namespace(&client, namespace).await
}

async fn check_namespace(client: &kube::Client, namespace: &str) -> Option<CheckResult> {
    for verb in READ_VERBS {
        match is_allowed_for_all(client, verb, namespace).await {
            Ok(false) => {}
            Ok(true) => {
                return Some(Warning(format!(
                    "authorization: every user who can log in may read the Secrets in the \
                     namespace {namespace}, where the chart keeps the issuer's keys. With those \
                     keys, a user can act as any other. Enable RBAC if the API server has \
                     --authorization-mode=AlwaysAllow, or else remove the binding that gives \
                     system:authenticated this permission. Then replace the keys: see \
                     docs/keys.md#after-a-theft"
                )));
            }
            Err(error @ kube::Error::Api(_)) => {
                return Some(Warning(format!(
                    "authorization: access to the Secrets in the namespace {namespace} is not \
                     tested, because a SubjectAccessReview failed ({})",
                    error_message(&error)
                )));
            }
            // The other checks report an API server that does not respond.
            Err(_) => return None,
        }
    }
    None
}

async fn is_allowed_for_all(
    client: &kube::Client,
    verb: &str,
    namespace: &str,
) -> kube::Result<bool> {
    let mut review = SubjectAccessReview::default();
    review.spec.user = Some(NAME.into());
    review.spec.groups = Some(vec!["system:authenticated".into()]);
    review.spec.resource_attributes = Some(ResourceAttributes {
        verb: Some(verb.into()),
        resource: Some("secrets".into()),
        namespace: Some(namespace.into()),
        ..ResourceAttributes::default()
    });

    let reviews = Api::all(client.clone());
    let review = reviews.create(&PostParams::default(), &review).await?;
    Ok(review.status.is_some_and(|status| status.allowed))
}

#[cfg(test)]
mod tests {
    use gatepass_enforcement::kubernetes::fake::FakeApiServer;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn warns_unless_the_api_server_denies_the_reads() {
        let api_server = FakeApiServer::default();
        let line = async || {
            let result = check_namespace(&api_server.client(), "auth").await;
            result.map(|result| result.to_string()).unwrap_or_default()
        };

        api_server.state().review_status = json!({"allowed": false});
        assert_eq!(line().await, "");

        api_server.state().review_status = json!({"allowed": true});
        let open = line().await;
        assert!(open.starts_with("WARNING  authorization: every user"));
        assert!(open.contains("namespace auth,"), "{open}");

        api_server.state().denied = vec!["POST subjectaccessreviews"];
        let untested = line().await;
        assert!(untested.starts_with("WARNING ") && untested.contains("not tested"));
    }
}
