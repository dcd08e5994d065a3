//! Checks that the gateway can impersonate users.

use gatepass_enforcement::impersonation_probe::arrival::{self, Arrival, REMEDY};
use gatepass_enforcement::impersonation_probe::{NAME, Probe, is_limited_to_other_names};
use gatepass_enforcement::kubernetes::failure::error_message;
use gatepass_transport::api_server::{self, ApiServer};

use super::CheckResult::{self, Failed, Passed, Warning};
use super::{connect, is_allowed};
use crate::config::Configuration;

pub(super) async fn check(configuration: &Configuration) -> Vec<CheckResult> {
    match connect(configuration).await {
        Ok(server) => check_server(&server).await,
        Err(error) => vec![Failed(format!("gateway: {error}"))],
    }
}

async fn check_server(server: &ApiServer) -> Vec<CheckResult> {
    let probe = Probe::send(server, &[]).await;

    match tokio::join!(
        check_permissions(server, &probe),
        check_arrival(server, &probe)
    ) {
        (_, Some(failure @ Failed(_))) | (failure @ Failed(_), _) => vec![failure],
        (permissions, warning) => std::iter::once(permissions).chain(warning).collect(),
    }
}

/// Returns `None` if the impersonation reaches the API server, or the server is unreachable.
async fn check_arrival(server: &ApiServer, probe: &Probe) -> Option<CheckResult> {
    if !probe.has_response() {
        return None;
    }

    match arrival::review(server).await {
        Ok(Arrival::Unchanged) => None,
        Ok(Arrival::Lost(name)) => Some(Failed(format!(
            "gateway: all users' requests would reach the API server as {name}, so the gateway \
             refuses them. {REMEDY}"
        ))),
        Ok(Arrival::Renamed(name)) => Some(Warning(format!(
            "gateway: the test user {NAME} reaches the API server as {name}. Unless that is \
             intended, {REMEDY}"
        ))),
        Err(error) if arrival::names_test_user(&error) => None,
        Err(_) if arrival::is_evident(probe, server).await => None,
        Err(error) => Some(Warning(format!(
            "gateway: cannot confirm that users reach the API server under their own names, because \
             a SelfSubjectReview failed ({}). {REMEDY}",
            error_message(&error)
        ))),
    }
}

/// Checks that the issuer's permissions suit the API server: constrained impersonation if the API
/// server supports it, and unrestricted impersonation otherwise.
async fn check_permissions(server: &ApiServer, probe: &Probe) -> CheckResult {
    let own_client = server.without_impersonation().into_client();
    let constrained_permission = [
        "impersonate:user-info",
        "authentication.k8s.io",
        "users",
        NAME,
    ];
    let masters_permission = ["impersonate", "", "groups", "system:masters"];

    match probe.result() {
        Err(kube::Error::Api(status))
            if status.code == 403
                && is_limited_to_other_names(server, &[]).await =>
        {
            Warning(format!(
                "gateway: impersonation is not tested, because the issuer's role limits it to \
                 certain names. To test it, add {NAME} to the role's resourceNames"
            ))
        }
        Err(kube::Error::Api(status))
            if status.code == 403 && is_allowed(&own_client, constrained_permission).await =>
        {
            Failed(format!(
                "gateway: the issuer's service account has only constrained impersonation \
                 permissions, and they do not suffice ({}). If the API server is older than 1.36, \
                 emulates an older version, or has the ConstrainedImpersonation feature gate off, \
                 add `constrainedImpersonation: false` to your Helm values, or \
                 `--constrained-impersonation=false` to `init`. In any case, follow \
                 docs/upgrades.md#upgrade-the-issuer",
                status.message
            ))
        }
        Err(error) => Failed(format!(
            "gateway: an impersonated request to the API server failed ({}). To grant the issuer's \
             service account the required permissions, follow docs/upgrades.md#upgrade-the-issuer",
            error_message(error)
        )),
        Ok(()) if matches!(api_server::minor_version(&server.clone().into_client()).await, Ok(36..)) && is_allowed(&own_client, masters_permission).await => Warning(
            "gateway: the issuer's service account may impersonate system:masters. On Kubernetes \
             1.36 and later, it needs this permission only if the feature gate \
             ConstrainedImpersonation is off. The permission can be left over from a cluster \
             upgrade or `helm rollback`. To remove it, follow docs/upgrades.md#upgrade-the-issuer, \
             without setting constrainedImpersonation to false"
                .into(),
        ),
        Ok(()) => Passed("gateway: the issuer's service account can impersonate users".into()),
    }
}

#[cfg(test)]
mod tests {
    use axum::Json;
    use axum::response::IntoResponse as _;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn fails_only_if_the_test_user_has_the_issuers_name() {
        for (seen_as, expected) in [
            (Some(NAME), "ok "),
            (Some("guest"), "WARNING  gateway: the test user"),
            (None, "WARNING  gateway: cannot confirm"),
            (Some("issuer"), "FAILED "),
        ] {
            let server = ApiServer::fake(move |request| {
                let is_impersonated = request.headers().contains_key("impersonate-user");
                let name = if is_impersonated {
                    seen_as
                } else {
                    Some("issuer")
                };
                Json(json!({"status": {"userInfo": {"username": name}}})).into_response()
            });

            let last_line = check_server(&server).await.pop().unwrap().to_string();

            assert!(last_line.starts_with(expected), "{last_line}");
        }
    }
}
