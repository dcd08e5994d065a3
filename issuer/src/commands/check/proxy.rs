//! Checks how the proxies in front of the gateway affect requests. This check cannot detect TLS
//! inspection on a user's own network; `kubectl gatepass doctor` does that.

use gatepass_api::gateway::BearerTokens;
use gatepass_core::cluster::Cluster;
use gatepass_http::probe::{self, Probe, Problem, estimate_token_bytes};
use gatepass_http::tls::Trust;
use gatepass_transport::https::{self, root_cause};

use super::CheckResult::{self, Failed, Passed, Warning};

/// The size of the largest bearer token, for a user whose groups reach
/// [`gatepass_api::limit::NAMES`].
const MAX_TOKEN_BYTES: usize = 66 * 1024;
/// A proxy whose header limit is below this size is likely to lock some users out. Entra ID puts up
/// to 200 groups into a token.
const COMMON_TOKEN_BYTES: usize = estimate_token_bytes(200);

/// Probes the gateway at its public URL, which must be reachable.
pub(super) async fn check(cluster: &Cluster) -> Vec<CheckResult> {
    let trust = Trust::only(cluster.issuer_ca.as_deref());
    let results = async {
        let probe = Probe::new(&cluster.url, None, trust, https::USER_AGENT)?;
        Ok::<_, Box<dyn std::error::Error>>(diagnose(&probe, cluster.bearer_tokens).await?)
    };
    results.await.unwrap_or_else(|error| {
        vec![Warning(format!(
            "proxy: not checked: {}",
            root_cause(&*error)
        ))]
    })
}

async fn diagnose(
    probe: &Probe,
    bearer_tokens: BearerTokens,
) -> Result<Vec<CheckResult>, probe::Error> {
    let Some(proxy) = probe.terminating_proxy().await? else {
        return Ok(vec![Passed(
            "proxy: TLS passes through to the gateway".into(),
        )]);
    };

    let describe =
        |problem: &Problem| format!("proxy: {problem}. To fix this, {}", problem.remedy());
    let signer = proxy.signer.clone();
    let mut results = vec![match bearer_tokens {
        BearerTokens::Always if proxy.is_trusted => Passed(
            "proxy: TLS is terminated in front of the gateway, and clients use bearer tokens. \
             Break-glass access does not work through this proxy, because it requires TLS \
             passthrough"
                .into(),
        ),
        BearerTokens::Always => Warning(
            "proxy: TLS is terminated by a proxy that is not listed in \
             listen.terminatingProxy.trustedProxies (chart value: \
             terminatingProxy.trustedProxies). Add the proxy's address to that list. Until then, \
             audit records show the proxy's address instead of the user's, and revoking one user \
             can disconnect others"
                .into(),
        ),
        _ => Failed(format!(
            "{}. If the proxy continues to terminate TLS, also add its address to \
             listen.terminatingProxy.trustedProxies",
            describe(&Problem::NoBearerTokens { signer })
        )),
    }];

    let limit = probe.token_limit(&proxy, MAX_TOKEN_BYTES).await?;
    results.push(match limit {
        None => Passed("proxy: it forwards tokens of any size".into()),
        Some(0) => Failed(describe(&Problem::TokenLimit(0))),
        Some(bytes @ ..COMMON_TOKEN_BYTES) => Warning(describe(&Problem::TokenLimit(bytes))),
        Some(bytes) => Passed(format!("proxy: {}", Problem::TokenLimit(bytes))),
    });

    results.push(match probe.upgrade_problem().await? {
        None => Passed("proxy: it forwards WebSocket upgrades".into()),
        Some(problem @ Problem::WebSocketDropped) => Warning(describe(&problem)),
        Some(problem) => Failed(describe(&problem)),
    });
    Ok(results)
}
