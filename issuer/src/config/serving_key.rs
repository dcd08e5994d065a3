//! The certificate and key that the issuer presents to users' clients.

use gatepass_algorithm::KeyAlgorithm;
use gatepass_transport::server::TlsVersion;
use url::Url;

use super::file::Listen;
use super::{InvalidSetting, at_key};
use crate::ca::pki::{self, PemPair};
use crate::ca::private_key;

/// Returns the configured certificate, or a new one signed by `authority`.
pub(super) fn serving_key_pair(listen: &Listen, url: &str) -> Result<PemPair, InvalidSetting> {
    let key = &listen.tls.key.text;
    if let Some(certificate) = &listen.tls.certificate {
        private_key::read(key).map_err(at_key("listen.tls"))?;
        let (certificate, key) = (certificate.text.clone(), key.clone());
        return Ok(PemPair { certificate, key });
    }

    let authority = listen.tls.authority.as_ref().ok_or_else(|| {
        InvalidSetting::new(
            "listen.tls",
            "set `certificate`, or set `authority` to have the issuer generate the serving \
             certificate",
        )
    })?;
    let url = Url::parse(url).map_err(at_key("cluster.url"))?;
    pki::serving_certificate(generated_algorithm(listen), &authority.text, key, &url)
        .map_err(at_key("listen.tls"))
}

/// The algorithm of the serving key, if the issuer generates it.
pub(crate) fn generated_algorithm(listen: &Listen) -> KeyAlgorithm {
    // In TLS 1.2, the server's key must be on a curve that the client offers for key exchange. By
    // default, Envoy does not offer P-384: https://github.com/envoyproxy/envoy/issues/21053
    let has_tls_1_2_proxy =
        listen.terminating_proxy.is_some() && listen.tls.min_version == TlsVersion::V1_2;
    if has_tls_1_2_proxy {
        return KeyAlgorithm::EcdsaP256;
    }

    let ca = listen.tls.authority.as_ref();
    ca.and_then(|ca| pki::key_algorithm(&ca.text))
        .unwrap_or(KeyAlgorithm::DEFAULT)
}
