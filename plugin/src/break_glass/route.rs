//! Checks which servers would accept a kit's certificates. A route is one way into the cluster:
//! either its API server or its gateway.
//!
//! A probe connects as kubectl does, with a context's server, CA, `proxy-url` and
//! `tls-server-name`. The server must name the kit's CA in the TLS handshake, and a fleet's gateway
//! must report the URL that the certificate would list.
//!
//! Besides the route and the clocks, a drill checks this machine's settings and state directory,
//! and that the group is bound to a role with rules. It starts no login, so the binding is "not
//! checked" if the user is logged out or may not read bindings.

use gatepass_break_glass::kit::{Kit, pinned_ca};
use gatepass_client::config::settings::{Settings, read_pem};
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::runtime::block_on;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::hints::SETUP_HINT;
use gatepass_client::text::server::same_url;
use time::OffsetDateTime;

use super::hints::{ADD_KIT, CHECK_NETWORK, OPT_IN, REPLACE_KIT, trust_kit_ca};
use super::probe::{self, CaTrust, PROBE_TIMEOUT, ProbeError, ProbeResponse};
use crate::kubernetes::endpoint::Endpoint;

/// One server that was probed.
#[derive(Clone, Debug)]
pub struct ProbedRoute {
    pub endpoint: Endpoint,
    /// Whether it is known to be a gateway.
    pub is_gateway: bool,
    /// The `Date` header, which is authenticated only by TLS.
    pub time: Option<OffsetDateTime>,
    /// Whether the probe timed out.
    pub is_silent: bool,
    pub verdict: Acceptance,
}

/// Whether a server would accept a kit's certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Acceptance {
    Accepts,
    /// The certificates would not work at this server. This includes a gateway that cannot be
    /// reached.
    Refuses(Obstacle),
    /// The probe of an API server was inconclusive, or the server's clock is wrong.
    Unknown(Obstacle),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub reason: String,
    pub remedy: String,
}

impl ProbedRoute {
    /// Checks whether a server would accept the kit's certificates. `issuer` is the issuer URL of
    /// the context that has this route, and `kit_arg` is the kit's path, quoted for remedies.
    pub async fn probe(
        endpoint: &Endpoint,
        issuer: Option<&str>,
        kit: &Kit,
        kit_arg: &str,
    ) -> Self {
        let has_issuer_url = issuer.is_some_and(|issuer| endpoint.is_for(issuer));
        let response = match probe::probe(endpoint, PROBE_TIMEOUT).await {
            Ok(response) => response,
            Err(error) => {
                let is_gateway = has_issuer_url || kit.payload().fleet;
                return Self {
                    endpoint: endpoint.clone(),
                    is_gateway,
                    time: None,
                    is_silent: error.is_timeout(),
                    verdict: failure_verdict(&error, endpoint, is_gateway, kit),
                };
            }
        };

        let is_gateway = has_issuer_url || response.is_gateway;
        let trust = response.trusts(&kit.ca_subject());
        let verdict = if kit.payload().fleet {
            fleet_verdict(&response, trust, issuer.unwrap_or_default())
        } else if is_gateway {
            gateway_verdict(trust, &endpoint.url)
        } else {
            api_server_verdict(trust, kit_arg)
        };
        Self {
            endpoint: endpoint.clone(),
            is_gateway,
            time: response.unverified_time,
            is_silent: false,
            verdict,
        }
    }

    /// A gateway whose probe was abandoned after `limit`.
    pub fn unanswered_gateway(endpoint: Endpoint, limit: std::time::Duration) -> Self {
        let reason = format!(
            "{} has not responded within {} s",
            Escaped(&endpoint.url),
            limit.as_secs()
        );
        Self {
            endpoint,
            is_gateway: true,
            time: None,
            is_silent: true,
            verdict: Acceptance::refuses(reason, CHECK_NETWORK),
        }
    }

    /// The term for this server in messages.
    pub fn noun(&self) -> &'static str {
        if self.is_gateway {
            "gateway"
        } else {
            "API server"
        }
    }
}

const GATEWAY_KIT_HINT: &str = "If you need only the gateway, create a kit for it alone: run \
    `kubectl gatepass break-glass init` in the context that `setup` wrote, without --server and \
    --issuer";

const NEXT_CA_HINT: &str =
    "If the kit pins the server's next CA, it needs no change, and works here after the switch";

fn failure_verdict(
    error: &ProbeError,
    endpoint: &Endpoint,
    is_gateway: bool,
    kit: &Kit,
) -> Acceptance {
    if error.is_unexpected_ca() {
        let is_kit_ca = kit
            .server()
            .is_some_and(|server| pinned_ca(&server.ca) == endpoint.ca.as_deref());
        let (source, remedy) = if is_kit_ca && !is_gateway {
            ("kit", format!("{REPLACE_KIT}. {NEXT_CA_HINT}"))
        } else {
            ("context", SETUP_HINT.into())
        };
        return Acceptance::refuses(
            format!(
                "the certificate of {} was not issued by the CA that the {source} pins",
                Escaped(&endpoint.url)
            ),
            format!(
                "if a proxy terminates or inspects TLS, bypass it, because break-glass needs TLS \
                 passthrough. If the server's CA has changed, {remedy}"
            ),
        );
    }

    let mut remedy = CHECK_NETWORK.to_owned();
    if endpoint.route.is_some() {
        remedy += " through the context's proxy-url or tunnel";
    }
    if is_gateway {
        return Acceptance::refuses(format!("the gateway {error}"), remedy);
    }

    if kit.server().is_some_and(|server| server.issuer.is_some()) {
        remedy += &format!(". {GATEWAY_KIT_HINT}");
    }
    Acceptance::unknown(&error.to_string(), remedy)
}

/// `issuer` is the URL that the certificate would list.
fn fleet_verdict(response: &ProbeResponse, trust: CaTrust, issuer: &str) -> Acceptance {
    if response.issuer.as_deref() != Some(issuer) {
        let reason = format!(
            "the certificate would list {}, but the server reports this issuer URL: {}",
            Escaped(issuer),
            Escaped(response.issuer.as_deref().unwrap_or("none"))
        );
        return Acceptance::refuses(reason, SETUP_HINT);
    }

    if !response.is_gateway {
        return Acceptance::Refuses(Obstacle::no_gateway());
    }
    if trust == CaTrust::No {
        let reason = format!(
            "the gateway {} has not opted in to the kit",
            Escaped(issuer)
        );
        return Acceptance::refuses(reason, OPT_IN);
    }

    gateway_verdict(trust, issuer)
}

fn gateway_verdict(trust: CaTrust, url: &str) -> Acceptance {
    let url = Escaped(url);
    match trust {
        CaTrust::Yes => Acceptance::Accepts,
        CaTrust::No => Acceptance::refuses(
            format!("the gateway {url} does not accept the kit's certificates"),
            ADD_KIT,
        ),
        CaTrust::Unknown(_) => Acceptance::refuses(
            format!(
                "a proxy terminates TLS in front of the gateway {url}, and break-glass needs TLS \
                 passthrough: the client certificate would never reach the gateway"
            ),
            "pass TLS through to the gateway, and exempt this host from TLS inspection; or give \
             break-glass another route: docs/exposing-the-gateway.md#break-glass",
        ),
    }
}

fn api_server_verdict(trust: CaTrust, kit_arg: &str) -> Acceptance {
    let remedy = format!("{}. {GATEWAY_KIT_HINT}", trust_kit_ca(kit_arg));
    match trust {
        CaTrust::Yes => Acceptance::Accepts,
        CaTrust::No => Acceptance::refuses(
            "the API server does not accept the kit's certificates",
            remedy,
        ),
        CaTrust::Unknown(cause) => Acceptance::unknown(cause, remedy),
    }
}

impl Acceptance {
    /// `None` if the server accepts the certificates.
    pub fn problem(&self) -> Option<&Obstacle> {
        match self {
            Self::Accepts => None,
            Self::Refuses(problem) | Self::Unknown(problem) => Some(problem),
        }
    }

    fn unknown(cause: &str, remedy: String) -> Self {
        let reason =
            format!("cannot determine whether the server accepts the kit's certificates: {cause}");
        Self::Unknown(Obstacle::new(reason, remedy))
    }

    fn refuses(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::Refuses(Obstacle::new(reason, remedy))
    }
}

impl Obstacle {
    pub fn no_gateway() -> Self {
        Self::new(
            "this context does not connect through a gateway, and only gateways accept a fleet kit",
            "select a context that uses the gateway, or use a kit for this cluster alone",
        )
    }

    /// Combines two problems that must both be fixed.
    pub fn and(&self, other: &Self) -> Self {
        Self::new(
            format!("{}; and {}", self.reason, other.reason),
            format!("{}. Also {}", self.remedy, other.remedy),
        )
    }

    pub(crate) fn new(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            reason: reason.into(),
            remedy: remedy.into(),
        }
    }
}

/// Whether a trusted issuer's gateway accepts client certificates of the CA with this subject
/// (DER). `None` if the issuer is not trusted or does not respond.
pub(crate) fn gateway_accepts(
    issuer: &str,
    subject: &[u8],
    settings: &Settings,
    paths: &Paths,
) -> Option<bool> {
    let issuers = trusted_issuers(settings, paths);
    let issuer = issuers
        .iter()
        .find(|trusted| same_url(&trusted.url, issuer))?;
    let probe_result = block_on(probe::probe(issuer, PROBE_TIMEOUT));
    Some(probe_result.ok()?.ok()?.trusts(subject) == CaTrust::Yes)
}

/// The pinned issuers, and those that the configuration file trusts. Unreadable files are skipped.
fn trusted_issuers(settings: &Settings, paths: &Paths) -> Vec<Endpoint> {
    let pinned = TrustedIssuersFile::new(paths.state_dir())
        .all()
        .unwrap_or_default();
    let pinned = pinned
        .into_iter()
        .map(|issuer| Endpoint::new(&issuer.url, issuer.certificate_authority.as_deref()));

    let mut issuers: Vec<_> = pinned.collect();
    for issuer in &settings.file.issuers {
        if issuers
            .iter()
            .all(|known| !same_url(&known.url, &issuer.url))
            && let Ok(ca) = issuer
                .certificate_authority
                .clone()
                .map(read_pem)
                .transpose()
        {
            issuers.push(Endpoint::new(&issuer.url, ca.as_deref()));
        }
    }
    issuers
}
