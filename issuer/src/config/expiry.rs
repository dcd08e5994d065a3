//! When the configured certificates expire.

use gatepass_core::flows::exchange::Validity;
use gatepass_core::timestamp::Timestamp;
use x509_cert::Certificate;

use super::file::Configuration;
use super::values::File;
use crate::ca::pki;

/// The certificate that determines how long a setting works.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    pub(crate) setting: &'static str,
    validity: Validity,
}

impl Expiry {
    pub(crate) fn time(&self) -> Timestamp {
        self.validity.not_after
    }

    pub(crate) fn is_near(&self, now: Timestamp) -> bool {
        is_renewal_overdue(self.validity, now)
    }
}

/// Whether at most a tenth of the lifetime remains. A fixed period would always apply to a
/// short-lived certificate.
pub(super) fn is_renewal_overdue(validity: Validity, now: Timestamp) -> bool {
    let lifetime = validity.not_after.since(validity.not_before);
    now >= validity.not_after - lifetime / 10
}

pub(super) fn list(config: &Configuration, client_ca: Validity) -> Vec<Expiry> {
    // A chain needs all of its certificates, a trust bundle any, and a signing CA is the first.
    let chain = |file| validities(file).min_by_key(|validity| validity.not_after);
    let bundle = |file| validities(file).max_by_key(|validity| validity.not_after);
    let signing_ca = |file| validities(file).next();

    let tls = &config.listen.tls;
    let serving_ca = match tls.certificate {
        Some(_) => tls.authority.as_ref().and_then(bundle),
        None => tls.authority.as_ref().and_then(signing_ca),
    };
    let proxy = config.listen.terminating_proxy.as_ref();
    let webhooks = config.webhooks.as_ref();
    let pods = config.pod_certificates.as_ref();

    let settings = [
        ("signer", Some(client_ca)),
        (
            "listen.tls.certificate",
            tls.certificate.as_ref().and_then(chain),
        ),
        ("listen.tls.authority", serving_ca),
        (
            "listen.terminatingProxy.publicAuthority",
            proxy.and_then(|proxy| bundle(proxy.public_authority.as_ref()?)),
        ),
        (
            "webhooks.tls.certificate",
            webhooks.and_then(|webhooks| chain(&webhooks.tls.certificate)),
        ),
        (
            "webhooks.clients.ca",
            webhooks.and_then(|webhooks| bundle(&webhooks.clients.ca)),
        ),
        (
            "podCertificates.certificate",
            pods.and_then(|pods| signing_ca(&pods.certificate)),
        ),
    ];
    settings
        .into_iter()
        .filter_map(|(setting, validity)| validity.map(|validity| Expiry { setting, validity }))
        .collect()
}

fn validities(file: &File) -> impl Iterator<Item = Validity> {
    let certificates = Certificate::load_pem_chain(file.text.as_bytes()).unwrap_or_default();
    certificates
        .into_iter()
        .map(|certificate| pki::validity(&certificate))
}
