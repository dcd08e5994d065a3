//! Diagnoses the proxies between this machine and an issuer: a reverse proxy that terminates TLS,
//! or a network that inspects it.

use gatepass_api::gateway::BearerTokens;
use gatepass_api::path;
use gatepass_http::probe::Problem;

use super::ca_change;
use crate::config::settings::{Settings, certificates_without, normalize_certificates};
use crate::config::trusted_issuers::TrustedIssuer;
use crate::http::{self, HttpError, Route, Trust};
use crate::text::escape::Escaped;
use crate::text::hints::INSPECTION_HINT;

/// An error for a certificate that is not from the expected CA, although the issuer still publishes
/// that CA. A proxy has probably replaced the certificate.
#[derive(Debug, thiserror::Error)]
#[error(
    "a proxy may terminate or inspect TLS: the certificate of {url} is from \"{}\", which Gatepass \
     does not trust for this issuer",
    Escaped(signer)
)]
pub struct Interception {
    url: String,
    signer: String,
}

impl Interception {
    /// Checks whether a proxy explains a failed certificate verification. `expected_ca` is the
    /// issuer's private CA, or `None` for the system's CAs. Returns `None` if the issuer publishes
    /// a different CA, or an additional one that signed the certificate, because the cause is then
    /// a CA change, not a proxy.
    ///
    /// The published CA is fetched without TLS verification. It only selects an error message, and
    /// must never influence what is trusted.
    pub async fn detect(url: &str, expected_ca: Option<&str>) -> Option<Self> {
        let response = http::get_unverified(&format!("{url}{}", path::AUTHORITY)).await;
        let published_ca = normalize_certificates(&String::from_utf8_lossy(&response.ok()?));

        let is_unchanged = match (expected_ca, published_ca) {
            // Either value may be a bundle of several certificates.
            (Some(expected_ca), Some(published_ca)) => {
                let is_subset = |part, whole| certificates_without(part, Some(whole)).is_none();
                // The last test opens two more connections, which is slow behind some proxies.
                is_subset(&published_ca, expected_ca)
                    || (is_subset(expected_ca, &published_ca)
                        && !ca_change::has_happened(url, None).await)
            }
            (None, None) => true,
            _ => false,
        };
        if !is_unchanged {
            return None;
        }

        let probe = http::probe(url, None, Trust::only(expected_ca)).ok()?;
        Some(Self {
            url: url.to_owned(),
            signer: probe.signer().await,
        })
    }

    /// The suggested next step. It mentions a misconfigured ingress first, so that the user does
    /// not set the ingress's CA as `proxyCertificateAuthority`, which would trust that CA for every
    /// issuer.
    pub fn hint(&self) -> String {
        format!(
            "if that CA belongs to the cluster or its ingress, ask your platform team to pass TLS \
             through, or to publish the CA (chart value terminatingProxy.publicCA, or tls.ca \
             without a proxy). If it belongs to your network's TLS inspection, {INSPECTION_HINT}. \
             If you do not recognize it, do not trust it"
        )
    }
}

/// The result of probing the network path to a gateway.
#[derive(Debug)]
pub enum Diagnosis {
    /// No proxy terminates TLS before the gateway.
    Passthrough,
    /// A proxy terminates TLS. `signer` names the CA of its certificate.
    Terminated {
        signer: String,
        problems: Vec<Problem>,
    },
}

pub struct Target<'a> {
    pub issuer: &'a TrustedIssuer,
    pub bearer_tokens: BearerTokens,
    /// The size of the user's bearer token, if they have one.
    pub token_bytes: Option<usize>,
    pub route: Option<&'a Route>,
}

impl Target<'_> {
    /// Probes the gateway.
    pub async fn diagnose(&self, settings: &Settings) -> Result<Diagnosis, HttpError> {
        let trust = settings.trust(self.issuer.certificate_authority.as_deref());
        let probe = http::probe(&self.issuer.url, self.route, trust)?;

        let Some(proxy) = probe.terminating_proxy().await? else {
            return Ok(Diagnosis::Passthrough);
        };

        let signer = Escaped(&proxy.signer).to_string();
        let mut problems = Vec::new();
        if self.bearer_tokens != BearerTokens::Always {
            let signer = signer.clone();
            problems.push(Problem::NoBearerTokens { signer });
        }
        let limit = probe
            .token_limit(&proxy, self.token_bytes.unwrap_or(1))
            .await?;
        problems.extend(limit.map(Problem::TokenLimit));
        problems.extend(probe.upgrade_problem().await?);
        Ok(Diagnosis::Terminated { signer, problems })
    }

    /// Describes a problem and the next step for a user.
    pub fn explain(&self, problem: &Problem) -> (String, String) {
        let message = match (problem, self.token_bytes) {
            (Problem::TokenLimit(1..), Some(bytes)) => {
                format!("{problem}, and your groups make your token {bytes} bytes long")
            }
            _ => problem.to_string(),
        };
        let follow_up = match problem {
            // A new login is needed, because the cached credential has no bearer token.
            Problem::NoBearerTokens { .. } => {
                ". After they have changed that setting, run: kubectl gatepass login"
            }
            _ => "",
        };
        (
            format!("{}: {message}", self.issuer.url),
            format!("ask your platform team to {}{follow_up}", problem.remedy()),
        )
    }

    /// Returns a warning for each problem that the probe finds. If the probe itself fails, returns
    /// no warnings, because the calling command does not depend on the diagnosis.
    pub async fn warnings(&self, settings: &Settings) -> Vec<String> {
        let Ok(Diagnosis::Terminated { problems, .. }) = self.diagnose(settings).await else {
            return Vec::new();
        };
        let warning = |problem| {
            let (message, next_step) = self.explain(problem);
            format!("WARNING: {message}\n  next: {next_step}")
        };
        problems.iter().map(warning).collect()
    }
}
