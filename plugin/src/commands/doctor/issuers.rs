//! Checks the trusted issuers and their identity providers, and compares the local clock with the
//! issuers' clocks.

use std::collections::BTreeMap;

use gatepass_api::IdentityProvider;
use gatepass_api::gateway::Authentication;
use gatepass_client::config::ca_expiry;
use gatepass_client::config::settings::{IssuerUrl, Settings};
use gatepass_client::config::trusted_issuers::{self, PinnedIdp, TrustedIssuer};
use gatepass_client::error::Error;
use gatepass_client::http::Route;
use gatepass_client::issuer::proxy::Interception;
use gatepass_client::issuer::{Fallback, IssuerClient, IssuerError, ca_change};
use gatepass_client::oidc::{Provider, Registration};
use gatepass_client::os::clock::{Clock, describe_offset};
use gatepass_client::store::Store;
use gatepass_client::text::hints::{INSPECTION_HINT, SETUP_HINT, login_command};
use time::Duration;

use super::unused::UnusedIssuers;
use super::{
    CHECK_TIMEOUT, CheckResult, CheckStatus, NETWORK_HINT, NETWORK_TIMEOUT, sessions_by_profile,
};
use crate::break_glass::suggestion::{is_outage, while_issuer_is_down};
use crate::kubernetes::context::Contexts;
use crate::parallel::for_each_cluster;

/// Clock skew up to this limit is harmless, because time checks allow at least 30 s of leeway and
/// certificates are backdated.
const MAX_CLOCK_SKEW: Duration = Duration::seconds(30);

/// An earlier command has the hash of the old CA.
const NEW_CA_HINT: &str =
    "ask your platform team for the current setup command, and run it: kubectl gatepass setup …";

/// Returns how to use break-glass for an issuer's cluster, if this machine has a kit for it.
pub(super) type SuggestBreakGlass<'a> = &'a dyn Fn(&TrustedIssuer) -> Option<String>;

pub(super) struct IssuerChecks<'a> {
    pub(super) results: Vec<CheckResult>,
    /// The reachable issuers that report a gateway.
    pub(super) gateways: Vec<(&'a TrustedIssuer, Authentication)>,
    /// The URL of each issuer that did not respond, and the route that was tried.
    pub(super) unreachable: Vec<(&'a str, Option<Route>)>,
}

/// The parts of an issuer's discovery response that other checks use.
struct IssuerResponse<'a> {
    issuer: &'a TrustedIssuer,
    /// The issuer's clock minus the local clock.
    offset: Duration,
    gateway: Option<Authentication>,
    clients: Vec<IdentityProvider>,
}

pub(super) async fn check<'a>(
    trusted: &'a [TrustedIssuer],
    unused: &UnusedIssuers,
    contexts: &Contexts,
    settings: &Settings,
    store: Option<&Store>,
    clock: &dyn Clock,
    suggest: SuggestBreakGlass<'_>,
) -> IssuerChecks<'a> {
    if trusted.is_empty() {
        return IssuerChecks {
            results: vec![CheckResult::warning(
                "issuer",
                "no cluster is set up on this machine yet",
                SETUP_HINT,
            )],
            gateways: Vec::new(),
            unreachable: Vec::new(),
        };
    }

    let issuers = for_each_cluster(trusted, async |trusted| {
        let route = contexts.route_to(&trusted.url);
        let (mut result, response) =
            check_issuer(trusted, route, settings, store, clock, suggest).await;
        if let (Some(route), None) = (route, &response) {
            result = report_failed_route(result, route, trusted, settings, clock).await;
        }
        if result.state == CheckStatus::Ok {
            result = note_announced_ca(result, trusted, route, settings).await;
        }
        (unused.downgrade(result, [trusted]), response)
    })
    .await;

    let (mut results, responses): (Vec<_>, Vec<_>) = issuers.into_iter().unzip();
    let mut unreachable = Vec::new();
    for ((issuer, result), response) in trusted.iter().zip(&results).zip(&responses) {
        if response.is_none() && result.state == CheckStatus::Failed {
            unreachable.push((issuer.url.as_str(), contexts.route_to(&issuer.url).cloned()));
        }
    }

    for issuer in trusted {
        if let Some(warning) = ca_expiry::warning(issuer, clock.now()) {
            results.push(CheckResult::warning("issuer", warning, ca_expiry::HINT));
        }
    }

    let offsets = responses
        .iter()
        .flatten()
        .map(|response| (response.issuer.url.as_str(), response.offset));
    results.push(check_clock(&offsets.collect::<Vec<_>>()));

    // A workload's identity provider has no login page.
    if settings.workload.is_none() {
        let offered: Vec<_> = responses
            .iter()
            .flatten()
            .flat_map(|response| &response.clients)
            .collect();
        results
            .extend(check_identity_providers(trusted, &offered, unused, settings, suggest).await);
    }

    let gateways = responses
        .into_iter()
        .flatten()
        .filter_map(|response| Some((response.issuer, response.gateway?)))
        .collect();
    IssuerChecks {
        results,
        gateways,
        unreachable,
    }
}

/// This is only a note, because the issuer may never switch to that CA.
async fn note_announced_ca(
    result: CheckResult,
    trusted: &TrustedIssuer,
    route: Option<&Route>,
    settings: &Settings,
) -> CheckResult {
    let trust = settings.trust(trusted.certificate_authority.as_deref());
    let probe = ca_change::is_announced(&trusted.url, route, trust);
    if tokio::time::timeout(NETWORK_TIMEOUT, Box::pin(probe)).await != Ok(true) {
        return result;
    }

    let message = format!(
        "{}, but it also publishes a CA that this machine does not trust. If it switches to that \
         CA, you lose access",
        result.message
    );
    CheckResult::new("issuer", CheckStatus::Ok, message, Some(NEW_CA_HINT.into()))
}

/// Names the route in `failure`, which becomes a warning if renewals can bypass the route. Whether
/// kubectl works is a separate check.
async fn report_failed_route(
    failure: CheckResult,
    route: &Route,
    trusted: &TrustedIssuer,
    settings: &Settings,
    clock: &dyn Clock,
) -> CheckResult {
    let server = route.server.origin().ascii_serialization();
    let message = match route.proxy {
        Some(_) => format!("{} (through the kubeconfig's proxy-url)", failure.message),
        None => format!(
            "{} (through the kubeconfig's server {server})",
            failure.message
        ),
    };

    let may_bypass = IssuerUrl::parse(&trusted.url)
        .is_ok_and(|issuer| Fallback::UnlessProxied.may_bypass(route, &issuer));
    if may_bypass {
        let (direct, _) = check_issuer(trusted, None, settings, None, clock, &|_| None).await;
        if direct.state != CheckStatus::Failed {
            let hint = "if kubectl fails, check that route; the issuer's own URL works";
            return CheckResult::warning("issuer", message, hint);
        }
    }
    CheckResult { message, ..failure }
}

/// Returns one result for each identity provider, even if several clusters share it.
async fn check_identity_providers(
    trusted: &[TrustedIssuer],
    offered: &[&IdentityProvider],
    unused: &UnusedIssuers,
    settings: &Settings,
    suggest: SuggestBreakGlass<'_>,
) -> Vec<CheckResult> {
    let by_client: BTreeMap<_, _> = trusted
        .iter()
        .map(|trusted| &trusted.identity_provider)
        .map(|idp| ((&idp.issuer, &idp.client_id), idp))
        .collect();
    let idps: Vec<_> = by_client.into_values().collect();

    for_each_cluster(&idps, async |idp| {
        let client = offered
            .iter()
            .find(|client| client.issuer == idp.issuer && client.client_id == idp.client_id);
        let uses_idp = |issuer: &&TrustedIssuer| issuer.identity_provider.shares_session_with(idp);
        let suggest = || trusted.iter().filter(uses_idp).find_map(suggest);

        let result = check_identity_provider(idp, client.copied(), settings, suggest).await;
        unused.downgrade(result, trusted.iter().filter(uses_idp))
    })
    .await
}

/// `client` has the login settings, if an issuer has responded with them.
async fn check_identity_provider(
    idp: &PinnedIdp,
    client: Option<&IdentityProvider>,
    settings: &Settings,
    suggest: impl FnOnce() -> Option<String>,
) -> CheckResult {
    const CHECK: &str = "idp";
    const HINT: &str =
        "if logins fail, ask your platform team to run: gatepass-issuer check --online";

    let mut provider = None;
    let discover = async {
        let ca = idp.ca(settings)?;
        provider = Some(Provider::discover(idp, settings.trust(ca.as_deref())).await?);
        Ok(CheckResult::ok(
            CHECK,
            format!("{} is reachable", idp.issuer),
        ))
    };
    let result = run_probe(CHECK, &idp.issuer, discover, suggest).await;
    let (Some(provider), Some(client)) = (provider, client) else {
        return result;
    };

    let probe = provider.probe_login(client);
    match tokio::time::timeout(CHECK_TIMEOUT, probe).await {
        Ok(Registration::Accepted) => result,
        // This is not a failure, because a firewall may refuse the probe and admit a browser.
        Ok(Registration::Rejected(reason)) => {
            let message = format!(
                "{} rejects a login with the client ID {}: {reason}",
                idp.issuer, idp.client_id
            );
            CheckResult::warning(CHECK, message, HINT)
        }
        Ok(Registration::Unknown) | Err(_) => {
            let message = format!("{}, but the client ID could not be tested", result.message);
            CheckResult::new(CHECK, CheckStatus::Ok, message, Some(HINT.into()))
        }
    }
}

async fn check_issuer<'a>(
    trusted: &'a TrustedIssuer,
    route: Option<&Route>,
    settings: &Settings,
    store: Option<&Store>,
    clock: &dyn Clock,
    suggest: SuggestBreakGlass<'_>,
) -> (CheckResult, Option<IssuerResponse<'a>>) {
    let url = trusted.url.as_str();
    let mut response = None;
    let probe = async {
        let parsed = IssuerUrl::parse(url)?;
        let ca = trusted.certificate_authority.as_deref();
        let client = IssuerClient::new(&parsed, settings.trust(ca), route, clock)?;

        let discovered = client.discovery().await;
        if let Err(error) = &discovered
            && error.is_unknown_ca()
        {
            return Ok(explain_unknown_ca(error, trusted, route).await);
        }

        let (discovery, offset) = discovered?;
        response = Some(IssuerResponse {
            issuer: trusted,
            offset,
            gateway: discovery.gateway,
            clients: discovery.cluster.identity_providers.clone(),
        });

        let scopes = &trusted_issuers::check_pins(trusted, &parsed, &discovery.cluster)?.scopes;
        let sessions = sessions_by_profile(trusted, store, clock.now());
        let outdated_session = sessions
            .into_iter()
            .find_map(|(profile, session)| Some((profile, session.missing_scopes(scopes)?)));
        Ok(match outdated_session {
            Some((profile, missing)) => CheckResult::warning(
                "issuer",
                format!(
                    "{url} requires OIDC scopes that your last login did not request: {missing}"
                ),
                format!("log in again: {}", login_command(url, profile)),
            ),
            None => {
                let name = &trusted.cluster_name;
                CheckResult::ok(
                    "issuer",
                    format!("{url} is reachable and matches its pinned settings (cluster {name})"),
                )
            }
        })
    };

    let suggest = || suggest(trusted).as_deref().map(while_issuer_is_down);
    let line = run_probe("issuer", url, probe, suggest).await;
    (line, response)
}

/// Tells a change of the issuer's CA from a proxy that has replaced its certificate, and from
/// another server that responds in the issuer's place.
async fn explain_unknown_ca(
    error: &IssuerError,
    trusted: &TrustedIssuer,
    route: Option<&Route>,
) -> CheckResult {
    let url = &trusted.url;
    let ca_changed = || {
        let message = format!("{error}. The issuer's CA may have been replaced");
        CheckResult::failed("issuer", message, NEW_CA_HINT)
    };

    if route.is_some_and(|route| route.proxy.is_some()) {
        if ca_change::has_happened(url, route).await {
            return ca_changed();
        }

        let message = format!("the kubeconfig's proxy-url may inspect TLS: {error}");
        let hint = format!("if it does, {INSPECTION_HINT}; otherwise, {SETUP_HINT}");
        return CheckResult::failed("issuer", message, hint);
    }

    if let Some(proxy) = Interception::detect(url, trusted.certificate_authority.as_deref()).await {
        return CheckResult::failed("issuer", proxy.to_string(), proxy.hint());
    }
    if ca_change::has_happened(url, route).await {
        return ca_changed();
    }

    let message = format!(
        "{error}. Your network may respond in the issuer's place, as a captive portal or a web \
         filter does, or the issuer's CA may have been replaced"
    );
    let hint = format!("log in to the network or connect to your VPN; otherwise, {NEW_CA_HINT}");
    CheckResult::failed("issuer", message, hint)
}

/// Runs `probe` with a timeout, and converts an error into a failed result. In an outage, the hint
/// also has the break-glass command that `suggest` returns.
async fn run_probe(
    check: &'static str,
    server: &str,
    probe: impl Future<Output = Result<CheckResult, Error>>,
    suggest: impl FnOnce() -> Option<String>,
) -> CheckResult {
    let (message, hint) = match tokio::time::timeout(NETWORK_TIMEOUT, Box::pin(probe)).await {
        Ok(Ok(line)) => return line,
        Ok(Err(error)) if is_outage(&error) => (error.to_string(), error.hint()),
        Ok(Err(error)) => return CheckResult::error(check, &error),
        Err(_) => {
            let seconds = NETWORK_TIMEOUT.as_secs();
            let message = format!("{server} did not respond within {seconds} s");
            (message, Some(NETWORK_HINT.into()))
        }
    };

    let hints = hint.into_iter().chain(suggest());
    let hint = hints.reduce(|first, second| format!("{first}; {second}"));
    CheckResult::new(check, CheckStatus::Failed, message, hint)
}

/// Compares the local clock with the closest issuer clock, because an issuer's clock may also be
/// wrong.
fn check_clock(offsets: &[(&str, Duration)]) -> CheckResult {
    const CHECK: &str = "clock";
    let closest = offsets.iter().min_by_key(|(_, offset)| offset.abs());
    let Some((url, offset)) = closest else {
        return CheckResult::unknown(
            CHECK,
            "no issuer responded, so there is no clock to compare with",
            None,
        );
    };

    if offset.abs() <= MAX_CLOCK_SKEW {
        return CheckResult::ok(CHECK, format!("in sync with {url}"));
    }

    CheckResult::warning(
        CHECK,
        format!(
            "this machine's clock is {} that of {url}",
            describe_offset(-*offset)
        ),
        "correct this machine's clock. Gatepass compensates for the skew, but TLS certificate \
         checks may fail",
    )
}

#[cfg(test)]
mod tests {
    use gatepass_client::os::clock::SystemClock;
    use gatepass_client::testing::fake_home::FakeHome;
    use gatepass_client::testing::fake_issuer::fake_server;
    use serde_json::json;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn probe_outlasts_two_silent_name_servers() {
        let probe = async {
            tokio::time::sleep(std::time::Duration::from_secs(11)).await;
            Ok(CheckResult::ok("issuer", "reachable"))
        };

        let result = run_probe("issuer", "https://a", probe, || None).await;

        assert_eq!(result.state, CheckStatus::Ok);
    }

    #[tokio::test]
    async fn names_the_network_if_another_server_responds() {
        let portal = fake_server(vec![(403, json!("This site is blocked.")); 5]);
        let home = FakeHome::new(&portal.url, true);
        let issuer_ca = fake_server(Vec::new()).ca;
        let trusted = home.trust(|trusted| trusted.certificate_authority = Some(issuer_ca));

        let (result, _) = check_issuer(&trusted, None, &home.settings, None, &SystemClock, &|_| {
            None
        })
        .await;

        assert_eq!(result.state, CheckStatus::Failed);
        for cause in ["captive portal", "CA may have been replaced"] {
            assert!(result.message.contains(cause), "{}", result.message);
        }
    }

    #[test]
    fn compares_clock_with_closest_issuer() {
        let check_offsets = |offsets: &[i64]| {
            let offsets: Vec<_> = offsets
                .iter()
                .map(|seconds| ("https://i", Duration::seconds(*seconds)))
                .collect();
            check_clock(&offsets)
        };
        assert_eq!(check_offsets(&[]).state, CheckStatus::Unknown);
        assert_eq!(check_offsets(&[3600, -30]).state, CheckStatus::Ok);
        let behind = check_offsets(&[3600]);
        assert_eq!(behind.state, CheckStatus::Warning);
        assert!(
            behind.message.contains("3600 s behind"),
            "{}",
            behind.message
        );
        assert!(check_offsets(&[-31]).message.contains("31 s ahead of"));
    }
}
