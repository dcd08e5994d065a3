//! Checks whether a proxy between this machine and a gateway interferes with kubectl's requests.

use std::time::Duration;

use gatepass_api::gateway::Authentication;
use gatepass_client::auth::credential::Credential;
use gatepass_client::config::settings::Settings;
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::http::Route;
use gatepass_client::issuer::proxy::{Diagnosis, Target};
use gatepass_client::store::Store;
use gatepass_http::probe::Problem;

use super::{CHECK_TIMEOUT, CheckResult};

const CHECK: &str = "gateway";
/// Longer than the timeout of other checks, because measuring a proxy's header size limit takes
/// about ten connections.
const PROBE_TIMEOUT: Duration = CHECK_TIMEOUT.saturating_mul(3);

/// Returns one result for each problem, or a single result that describes the working connection.
pub(super) async fn check(
    issuer: &TrustedIssuer,
    gateway: &Authentication,
    route: Option<&Route>,
    settings: &Settings,
    store: Option<&Store>,
) -> Vec<CheckResult> {
    let url = &issuer.url;
    let target = Target {
        issuer,
        bearer_tokens: gateway.bearer_tokens,
        token_bytes: store.and_then(|store| largest_token_size(issuer, store)),
        route,
    };

    let unknown = |cause: &str, hint| {
        let message =
            format!("cannot check whether a proxy interferes with requests to {url}: {cause}");
        CheckResult::unknown(CHECK, message, hint)
    };

    let diagnosis = target.diagnose(settings);
    let result = match tokio::time::timeout(PROBE_TIMEOUT, diagnosis).await {
        Ok(Ok(Diagnosis::Passthrough)) => {
            CheckResult::ok(CHECK, format!("{url}: no proxy terminates or inspects TLS"))
        }
        Ok(Ok(Diagnosis::Terminated { signer, problems })) if problems.is_empty() => {
            CheckResult::ok(
                CHECK,
                format!(
                    "{url}: a proxy terminates or inspects TLS (its certificate is from \
                     \"{signer}\"), and forwards bearer tokens and WebSocket connections. \
                     Break-glass access does not work through this proxy"
                ),
            )
        }
        Ok(Ok(Diagnosis::Terminated { problems, .. })) => {
            let to_result = |problem: &Problem| {
                let (message, hint) = target.explain(problem);
                if matches!(problem, Problem::WebSocketDropped) {
                    CheckResult::warning(CHECK, message, hint)
                } else {
                    CheckResult::failed(CHECK, message, hint)
                }
            };
            return problems.iter().map(to_result).collect();
        }
        Ok(Err(error)) => unknown(
            &error.to_string(),
            Some("try again; if that does not help, tell your platform team"),
        ),
        Err(_) => unknown("the gateway did not respond in time", None),
    };
    vec![result]
}

/// The size of the largest bearer token that any profile has for this issuer.
fn largest_token_size(issuer: &TrustedIssuer, store: &Store) -> Option<usize> {
    let size = |profile: &String| {
        let stored = store.load(&issuer.credential_entry(profile)).ok()??;
        Some(Credential::read(&stored)?.bearer_token?.expose().len())
    };
    issuer.profiles().filter_map(size).max()
}
