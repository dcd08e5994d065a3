//! Checks which servers would accept a kit's certificates. A route is one way into the cluster: either its API server or its gateway.

use std::time::Duration;

use gatepass_break_glass::kit::{Kit, pinned_ca};
use time::OffsetDateTime;

use super::probe::{self, CaTrust, Endpoint, PROBE_TIMEOUT, ProbeError, ProbeResponse};
use crate::{
    clients::kubeconfig::same_url,
    config::{
        settings::{Settings, read_pem},
        trusted_issuers::TrustedIssuersFile,
    },
    os::{parallel::for_each_cluster, paths::Paths, runtime::block_on},
    text::{escape::Escaped, hints::SETUP_HINT},
};

/// The result of probing every route of a kit. The first route is the server that the kit names, if it names one.
#[derive(Debug)]
pub struct Routes(Vec<Route>);

/// One server that was probed.
#[derive(Clone, Debug)]
pub struct Route {
    pub endpoint: Endpoint,
    /// Whether it is known to be a gateway.
    pub is_gateway: bool,
    /// The `Date` header, which is authenticated only by TLS.
    pub time: Option<OffsetDateTime>,
    pub verdict: Verdict,
}

/// Whether a server would accept a kit's certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Verdict {
    Accepts,
    /// The certificates would not work at this server. This includes a gateway that cannot be reached.
    Refuses(Problem),
    /// The probe of an API server was inconclusive, or the server's clock is wrong.
    Unknown(Problem),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub reason: String,
    pub remedy: String,
}

impl Routes {
    /// Concurrently probes the kit's server and each trusted issuer that may belong to the same cluster. `kit_arg` is the kit's path,
    /// quoted for the commands in remedies.
    pub async fn probe(kit: &Kit, kit_arg: &str, settings: &Settings, paths: &Paths) -> Self {
        let mut issuers = trusted_issuers(settings, paths);
        let Some(server) = kit.server() else {
            // A fleet kit does not list its clusters, so its routes are all trusted issuers.
            let probe = async |issuer: &Endpoint| {
                Route::probe_for_fleet(issuer, &issuer.url, kit, kit_arg, PROBE_TIMEOUT).await
            };
            return Self(for_each_cluster(&issuers, probe).await);
        };
        let subject = kit.ca_subject();
        let ca = pinned_ca(&server.ca);
        let is_kit_server = |issuer: &Endpoint| same_url(&issuer.url, &server.url);
        let server_is_gateway = issuers.iter().any(is_kit_server);
        let kit_issuer = server
            .issuer
            .as_ref()
            .or(server_is_gateway.then_some(&server.url));
        issuers.retain(|issuer| kit_issuer.is_none_or(|kit_issuer| same_url(kit_issuer, &issuer.url)));
        // If the kit's server is a trusted issuer, probe it a second time only if its pinned CA differs from the server CA in the kit.
        issuers.retain(|issuer| !is_kit_server(issuer) || issuer.ca.as_deref() != ca);

        let gateway_probes = for_each_cluster(&issuers, async |issuer| {
            let probe_result = probe::probe(&issuer.url, issuer.ca.as_deref()).await;
            let is_direct_mode = probe_result.as_ref().is_ok_and(|response| !response.is_gateway);
            let route = Route::gateway(issuer, &probe_result, &subject, kit_arg);
            // If the kit names no issuer, include a gateway only if it accepts the kit's CA. Other gateways may be for other clusters.
            (!is_direct_mode && (kit_issuer.is_some() || route.verdict == Verdict::Accepts)).then_some(route)
        });
        let (server_probe, gateways) = tokio::join!(probe::probe(&server.url, ca), gateway_probes);
        let server = Endpoint::new(&server.url, ca);
        let server_route =
            match server_is_gateway || server_probe.as_ref().is_ok_and(|response| response.is_gateway) {
                true => Route::gateway(&server, &server_probe, &subject, kit_arg),
                false => Route::api_server(&server, &server_probe, &subject, kit_arg),
            };
        let mut routes = vec![server_route];
        routes.extend(gateways.into_iter().flatten());
        Self(routes)
    }

    pub fn all(&self) -> &[Route] {
        &self.0
    }

    pub fn all_mut(&mut self) -> &mut [Route] {
        &mut self.0
    }

    pub fn accepting(&self) -> impl Iterator<Item = &Route> {
        self.0.iter().filter(|route| route.verdict == Verdict::Accepts)
    }

    /// Returns the problem if access is blocked: no route accepts the certificates, and at least one refuses them.
    pub fn blocker(&self) -> Option<Problem> {
        let refuses = |route: &Route| matches!(route.verdict, Verdict::Refuses(_));
        self.problem().filter(|_| self.0.iter().any(refuses))
    }

    /// Combines the problems of all routes. `None` if any route accepts the certificates.
    pub fn problem(&self) -> Option<Problem> {
        let problems: Option<Vec<_>> = self.0.iter().map(|route| route.verdict.problem()).collect();
        let mut problems = problems?;
        problems.dedup();
        problems.into_iter().cloned().reduce(|combined, next| Problem {
            reason: format!("{}; {}", combined.reason, next.reason),
            remedy: format!("{}; or {}", combined.remedy, next.remedy),
        })
    }
}

#[cfg(test)]
impl From<Verdict> for Routes {
    fn from(verdict: Verdict) -> Self {
        Self(vec![Route {
            endpoint: Endpoint::new("https://server", None),
            is_gateway: false,
            time: None,
            verdict,
        }])
    }
}

impl Route {
    /// The term for this server in messages.
    pub fn noun(&self) -> &'static str {
        if self.is_gateway { "gateway" } else { "API server" }
    }

    /// Checks whether a gateway would accept a certificate from a fleet kit that lists the URL `issuer`.
    pub async fn probe_for_fleet(
        endpoint: &Endpoint,
        issuer: &str,
        kit: &Kit,
        kit_arg: &str,
        timeout: Duration,
    ) -> Self {
        let probe_result = probe::probe_issuer(endpoint, timeout).await;
        let mut route = Self::gateway(endpoint, &probe_result, &kit.ca_subject(), kit_arg);
        let Ok(response) = probe_result else { return route };
        route.is_gateway = response.is_gateway;
        if response.issuer.as_deref() != Some(issuer) {
            let own_url = response.issuer.as_deref().unwrap_or("none");
            route.verdict = Verdict::refuses(
                format!(
                    "the certificate would list {}, but the server reports this issuer URL: {}",
                    Escaped(issuer),
                    Escaped(own_url)
                ),
                SETUP_HINT,
            );
        } else if !response.is_gateway {
            route.verdict = Verdict::Refuses(Problem::no_gateway());
        } else if response.trusts(&kit.ca_subject()) == CaTrust::No {
            route.verdict = Verdict::refuses(
                format!("the gateway {} has not opted in to the kit", Escaped(issuer)),
                OPT_IN_REMEDY,
            );
        }
        route
    }

    fn api_server(
        endpoint: &Endpoint,
        probe_result: &Result<ProbeResponse, ProbeError>,
        subject: &[u8],
        kit_arg: &str,
    ) -> Self {
        let append_ca_remedy = format!(
            "append the output of `kubectl gatepass break-glass verify {kit_arg} --ca` to the API server's --client-ca-file"
        );
        let unknown = |cause: &str, remedy: &str| {
            let reason =
                format!("cannot determine whether the API server accepts the kit's certificates: {cause}");
            Verdict::Unknown(Problem::new(reason, remedy))
        };
        let verdict = match probe_result.as_ref().map(|response| response.trusts(subject)) {
            Ok(CaTrust::Yes) => Verdict::Accepts,
            Ok(CaTrust::No) => Verdict::refuses(
                "the API server does not accept the kit's certificates",
                append_ca_remedy,
            ),
            Ok(CaTrust::Unknown(cause)) => unknown(cause, &append_ca_remedy),
            Err(error) if error.is_unexpected_ca() => Verdict::refuses(
                "the server's certificate was not issued by the server CA that is recorded in the kit, so kubectl would reject it",
                "if a proxy terminates or inspects TLS, bypass it, because break-glass needs TLS passthrough; if the server's CA has \
                 changed, create a new kit: kubectl gatepass break-glass init --rotate",
            ),
            Err(error) => unknown(&error.to_string(), CHECK_NETWORK),
        };
        Self::new(endpoint, probe_result, verdict)
    }

    fn gateway(
        endpoint: &Endpoint,
        probe_result: &Result<ProbeResponse, ProbeError>,
        subject: &[u8],
        kit_arg: &str,
    ) -> Self {
        let escaped_url = Escaped(&endpoint.url);
        let verdict = match probe_result.as_ref().map(|response| response.trusts(subject)) {
            Ok(CaTrust::Yes) => Verdict::Accepts,
            Ok(CaTrust::No) => Verdict::refuses(
                format!("the gateway {escaped_url} does not accept the kit's certificates"),
                format!(
                    "upgrade the issuer if necessary, and add the kit file {kit_arg} to `breakGlass` in the Helm chart values or in \
                     issuer.yaml"
                ),
            ),
            Ok(CaTrust::Unknown(_)) => Verdict::refuses(
                format!(
                    "a proxy terminates TLS in front of the gateway {escaped_url}, and break-glass needs TLS passthrough: the client \
                     certificate would never reach the gateway"
                ),
                "pass TLS through to the gateway, and exempt this host from TLS inspection; or create a kit that connects directly \
                 to the API server",
            ),
            Err(error) if error.is_unexpected_ca() => Verdict::refuses(
                format!(
                    "the certificate of the gateway {escaped_url} was not issued by the CA that is pinned for it"
                ),
                "if the gateway's CA has changed, run the `kubectl gatepass setup` command from your platform team again. If a proxy \
                 terminates or inspects TLS, bypass it or exempt this host, because break-glass needs TLS passthrough",
            ),
            Err(error) => Verdict::refuses(format!("the gateway {error}"), CHECK_NETWORK),
        };
        Self {
            is_gateway: true,
            ..Self::new(endpoint, probe_result, verdict)
        }
    }

    fn new(endpoint: &Endpoint, probe_result: &Result<ProbeResponse, ProbeError>, verdict: Verdict) -> Self {
        Self {
            endpoint: endpoint.clone(),
            is_gateway: false,
            time: probe_result
                .as_ref()
                .ok()
                .and_then(|response| response.unverified_time),
            verdict,
        }
    }
}

pub const OPT_IN_REMEDY: &str = "upgrade the issuer if necessary, and add the kit with `fleet: true` to `breakGlass` in the Helm chart values or in issuer.yaml";
pub const BIND_REMEDY: &str = "bind the group gatepass:break-glass: set breakGlassClusterRole in the Helm chart values, or run `kubectl \
     apply -k deploy/break-glass` in the Gatepass repository";
const CHECK_NETWORK: &str = "make sure that the server is running and that this machine can reach it";

impl Verdict {
    /// `None` if the server accepts the certificates.
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Accepts => None,
            Self::Refuses(problem) | Self::Unknown(problem) => Some(problem),
        }
    }

    fn refuses(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Refuses(Problem::new(reason, remedy))
    }
}

impl Problem {
    pub fn no_gateway() -> Self {
        Self::new(
            "this context does not connect through a gateway, and only gateways accept a fleet kit",
            "select a context that uses the gateway, or use a kit for this cluster alone",
        )
    }

    pub(crate) fn new(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            remedy: remedy.into(),
        }
    }
}

/// Whether a trusted issuer's gateway accepts client certificates of the CA with this subject (DER). `None` if the issuer is not
/// trusted or does not respond.
pub(crate) fn gateway_accepts(
    issuer: &str,
    subject: &[u8],
    settings: &Settings,
    paths: &Paths,
) -> Option<bool> {
    let issuers = trusted_issuers(settings, paths);
    let issuer = issuers.iter().find(|trusted| same_url(&trusted.url, issuer))?;
    let probe_result = block_on(probe::probe(&issuer.url, issuer.ca.as_deref()));
    Some(probe_result.ok()?.ok()?.trusts(subject) == CaTrust::Yes)
}

/// The pinned issuers, and those that the configuration file trusts. Unreadable files are skipped, so that the kit's own server can
/// still be probed and used.
fn trusted_issuers(settings: &Settings, paths: &Paths) -> Vec<Endpoint> {
    let pinned = TrustedIssuersFile::new(paths.state_dir())
        .all()
        .unwrap_or_default();
    let pinned = pinned
        .into_iter()
        .map(|issuer| Endpoint::new(&issuer.url, issuer.certificate_authority.as_deref()));
    let mut issuers: Vec<_> = pinned.collect();
    for issuer in &settings.file.issuers {
        if issuers.iter().all(|known| !same_url(&known.url, &issuer.url))
            && let Ok(ca) = issuer.certificate_authority.clone().map(read_pem).transpose()
        {
            issuers.push(Endpoint::new(&issuer.url, ca.as_deref()));
        }
    }
    issuers
}
