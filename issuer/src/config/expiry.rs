//! When the configured certificates expire.

use std::time::Duration;

use gatepass_core::flows::exchange::Validity;
use gatepass_core::timestamp::Timestamp;
use x509_cert::Certificate;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, SubjectKeyIdentifier};

use super::file::Configuration;
use super::referenced_file::File;
use crate::ca::pki;
use crate::kubernetes::kubeconfig;

const POD_CA: &str = "podCertificates.certificate";
const KUBECONFIG: &str = "revocation.kubeconfig";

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

    /// Whether the issuer reads this certificate only at startup.
    pub(crate) fn needs_restart(&self) -> bool {
        [POD_CA, KUBECONFIG].contains(&self.setting)
    }
}

/// The expiries of the certificates that are in use after a reload.
pub(super) fn after_reload(old: &[Expiry], new: &[Expiry]) -> Vec<Expiry> {
    let reloaded = new.iter().filter(|expiry| !expiry.needs_restart());
    let kept = old.iter().filter(|expiry| expiry.needs_restart());
    reloaded.chain(kept).copied().collect()
}

/// Whether at most a tenth of the lifetime remains. A fixed period would always apply to a
/// short-lived certificate.
pub(super) fn is_renewal_overdue(validity: Validity, now: Timestamp) -> bool {
    now >= validity.not_after - lifetime(validity) / 10
}

fn lifetime(validity: Validity) -> Duration {
    validity.not_after.since(validity.not_before)
}

pub(super) fn list(config: &Configuration, client_ca: Validity) -> Vec<Expiry> {
    // A trust bundle needs any of its certificates, and a signing CA is the first.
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
            tls.certificate
                .as_ref()
                .and_then(|file| chain(&file.text, tls.authority.as_ref())),
        ),
        ("listen.tls.authority", serving_ca),
        (
            "listen.terminatingProxy.publicAuthority",
            proxy.and_then(|proxy| bundle(proxy.public_authority.as_ref()?)),
        ),
        (
            "webhooks.tls.certificate",
            webhooks.and_then(|webhooks| chain(&webhooks.tls.certificate.text, None)),
        ),
        (
            "webhooks.clients.ca",
            webhooks.and_then(|webhooks| bundle(&webhooks.clients.ca)),
        ),
        (POD_CA, pods.and_then(|pods| signing_ca(&pods.certificate))),
        (
            KUBECONFIG,
            config
                .revocation
                .kubeconfig
                .as_ref()
                .and_then(client_certificate),
        ),
    ];
    settings
        .into_iter()
        .filter_map(|(setting, validity)| validity.map(|validity| Expiry { setting, validity }))
        .collect()
}

fn client_certificate(file: &File) -> Option<Validity> {
    let kubeconfig = kubeconfig::read(&file.path).ok()?;
    let pem = kubeconfig::required_client_certificate(&kubeconfig)?;
    chain(&pki::extract_certificates(&pem)?, None)
}

/// The first certificate to expire among those that clients need. `authority` has the CAs that
/// they trust, if those are known.
fn chain(pem: &str, authority: Option<&File>) -> Option<Validity> {
    let chain = certificates(pem);
    let trusted = authority
        .map(|file| certificates(&file.text))
        .unwrap_or_default();
    let (leaf, cas) = chain.split_first()?;

    let is_needed = |ca: &&Certificate| {
        let is_replaced = cas
            .iter()
            .chain(&trusted)
            .any(|other| replaces(other, ca, leaf));
        // A CA may still deliver an expired cross-certificate for old clients.
        let predates_leaf = pki::validity(ca).not_after < pki::validity(leaf).not_before;
        let leads_to_trusted_ca = chain.iter().any(|child| is_issuer(ca, child))
            && trusted.iter().any(|root| is_issuer(root, ca));
        !is_replaced && (!predates_leaf || leads_to_trusted_ca)
    };

    let needed = cas.iter().filter(is_needed).chain([leaf]);
    needed
        .map(pki::validity)
        .min_by_key(|validity| validity.not_after)
}

/// When the last certificate in a chain expires that can have signed the leaf. `None` if the chain
/// has no such certificate.
pub(super) fn of_direct_issuer(pem: &str) -> Option<Timestamp> {
    let chain = certificates(pem);
    let (leaf, cas) = chain.split_first()?;

    cas.iter()
        .filter(|ca| is_issuer(ca, leaf) && key_ids_match(ca, leaf) != Some(false))
        .map(|ca| pki::validity(ca).not_after)
        .max()
}

/// The total lifetime of the longest-lived certificate in a bundle.
pub(crate) fn longest_lifetime(pem: &str) -> Option<Duration> {
    certificates(pem)
        .iter()
        .map(pki::validity)
        .map(lifetime)
        .max()
}

/// Whether clients can verify `leaf` with `new` once `old` has expired.
fn replaces(new: &Certificate, old: &Certificate, leaf: &Certificate) -> bool {
    let has_same_name = new.tbs_certificate().subject() == old.tbs_certificate().subject();
    let has_same_key = new.tbs_certificate().subject_public_key_info()
        == old.tbs_certificate().subject_public_key_info();
    let expires_later = pki::validity(new).not_after > pki::validity(old).not_after;
    let needs_old_key = key_ids_match(old, leaf) == Some(true);

    has_same_name && expires_later && (has_same_key || !needs_old_key)
}

fn is_issuer(parent: &Certificate, child: &Certificate) -> bool {
    parent.tbs_certificate().subject() == child.tbs_certificate().issuer()
}

/// Whether `child` names the key of `parent` as its signer. `None` if either lacks the key ID.
fn key_ids_match(parent: &Certificate, child: &Certificate) -> Option<bool> {
    let (parent, child) = (parent.tbs_certificate(), child.tbs_certificate());
    let (_, subject) = parent.get_extension::<SubjectKeyIdentifier>().ok()??;
    let (_, authority) = child.get_extension::<AuthorityKeyIdentifier>().ok()??;
    Some(authority.key_identifier? == subject.0)
}

fn certificates(pem: &str) -> Vec<Certificate> {
    Certificate::load_pem_chain(pem.as_bytes()).unwrap_or_default()
}

fn validities(file: &File) -> impl Iterator<Item = Validity> {
    certificates(&file.text)
        .into_iter()
        .map(|certificate| pki::validity(&certificate))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, Issuer, KeyPair};

    use super::*;

    fn certificate(subject: &str, issuer: &str, from: i64, until: i64) -> String {
        let [subject, issuer] = [subject, issuer].map(|name| {
            let mut params = CertificateParams::default();
            let validity = (Timestamp::from_unix(from), Timestamp::from_unix(until));
            pki::set_name_and_validity(&mut params, name, validity).unwrap();
            params
        });

        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        subject
            .signed_by(&key, &Issuer::new(issuer, &key))
            .unwrap()
            .pem()
    }

    /// When a chain expires whose leaf was issued by `ca`, and is valid from 100 until 200.
    fn expiry(cas: &[String], trusted: Option<String>) -> i64 {
        let pem = certificate("leaf", "ca", 100, 200) + cas.concat().as_str();
        let authority = trusted.map(|pem| File {
            text: pem.into(),
            ..File::default()
        });
        chain(&pem, authority.as_ref()).unwrap().not_after.to_unix()
    }

    #[test]
    fn skips_a_cross_certificate_that_expired_before_the_leaf_was_issued() {
        assert_eq!(expiry(&[certificate("ca", "old root", 0, 50)], None), 200);
    }

    #[test]
    fn skips_a_certificate_that_has_a_later_one_with_its_subject() {
        let old = || certificate("ca", "old root", 0, 150);
        let new = || certificate("ca", "root", 0, 300);

        assert_eq!(expiry(&[old(), new()], None), 200);
        assert_eq!(expiry(&[old()], Some(new())), 200);
    }

    #[test]
    fn reports_a_needed_intermediate() {
        let root = certificate("root", "root", 0, 300);

        assert_eq!(expiry(&[certificate("ca", "root", 0, 150)], None), 150);
        assert_eq!(expiry(&[certificate("ca", "root", 0, 50)], Some(root)), 50);
    }
}
