//! Finds the CAs that load, but whose certificates clients would reject.
//!
//! The issuer starts with such a CA, because its other listeners may still be of use.

use gatepass_core::timestamp::Timestamp;
use url::Url;

use super::file::Configuration;
use crate::ca::pods::PodCa;
use crate::ca::verify::{CaDefect, verify_generated};

#[derive(Debug)]
pub(crate) struct CaProblem {
    pub(crate) message: String,
    /// False if the installation may work nevertheless.
    pub(crate) is_certain: bool,
}

impl CaProblem {
    pub(crate) fn log(&self) {
        let problem = &self.message;
        if self.is_certain {
            tracing::error!(problem, "clients cannot verify a generated certificate");
        } else {
            tracing::warn!(problem, "clients may reject a generated certificate");
        }
    }
}

/// Verifies the serving certificate, unless the operator has supplied it.
pub(super) fn of_serving_ca(
    config: &Configuration,
    certificate: &str,
    now: Timestamp,
) -> Option<CaProblem> {
    let tls = &config.listen.tls;
    if tls.certificate.is_some() {
        return None;
    }

    let url = Url::parse(&config.cluster.url).ok()?;
    let host = url.host_str()?.trim_matches(['[', ']']);
    let defect = verify_generated(certificate, &tls.authority.as_ref()?.text, host, now).err()?;

    // A proxy may not verify the certificate. Without a gateway, the only client is the plugin.
    let may_work = config.listen.terminating_proxy.is_some()
        || (config.gateway.is_none() && defect.is_ignored_by_plugin());

    Some(CaProblem {
        message: format!(
            "listen.tls.authority: clients cannot verify the certificate that the issuer generates \
             with this CA for {host}, localhost, 127.0.0.1 and ::1: {defect}. Use another CA, or \
             supply a serving certificate and its key in listen.tls.certificate and \
             listen.tls.key (with the chart, in tls.secret)"
        ),
        is_certain: !may_work,
    })
}

pub(super) fn of_pod_ca(ca: &PodCa, now: Timestamp) -> Option<CaProblem> {
    let defect = ca.verify_sample(now).err()?;

    Some(CaProblem {
        message: format!(
            "podCertificates.certificate: pods cannot verify a sample certificate from this CA, \
             for the service account default/default: {defect}. Use another CA: see \
             docs/pod-certificates.md#rotate-the-ca"
        ),
        // The CA may be restricted on purpose, to some namespaces or to clients.
        is_certain: matches!(defect, CaDefect::Subject(_)),
    })
}
