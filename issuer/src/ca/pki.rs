//! Generates CAs and issues TLS serving and client certificates. User certificates are signed in
//! `signer`.

use std::time::Duration;

use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::flows::exchange::Validity;
use gatepass_core::timestamp::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
    SigningKey,
};
use rustls::client::verify_server_name;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::ParsedCertificate;
use time::OffsetDateTime;
use url::Url;
use x509_cert::der::pem::{LineEnding, encode_string};
use x509_cert::time::Time;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;
use zeroize::Zeroizing;

use super::private_key::{self, KeyError};

#[derive(Debug, thiserror::Error)]
pub(crate) enum ServingError {
    #[error("the CA is not a PEM-encoded X.509 certificate")]
    InvalidCa,
    #[error(
        "the key does not match the CA certificate: the key file must contain that certificate's \
         key, and no other key"
    )]
    KeyMismatch,
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Signing(#[from] rcgen::Error),
}

/// Returns only the certificates in a file, as PEM. Returns `None` if there are none or if any is
/// malformed.
///
/// `pem::parse_many` cannot replace this parser: it skips a truncated last certificate, refuses a
/// blank line inside one, and finds the start of one in a comment.
pub(crate) fn extract_certificates(file: &[u8]) -> Option<String> {
    // Editors on Windows add a byte order mark, and `cat` joins files without a line break between
    // them.
    let text = String::from_utf8_lossy(file).replace('\u{feff}', "");
    let text = text.replace(
        "-----END CERTIFICATE----------BEGIN",
        "-----END CERTIFICATE-----\n-----BEGIN",
    );
    let certificates = CertificateDer::pem_slice_iter(text.as_bytes()).map(|certificate| {
        let certificate = certificate.ok()?;
        x509_parser::parse_x509_certificate(&certificate).ok()?;
        encode_string("CERTIFICATE", LineEnding::LF, &certificate).ok()
    });
    certificates
        .collect::<Option<String>>()
        .filter(|pem| !pem.is_empty())
}

/// The SubjectPublicKeyInfo of each certificate, in DER.
pub(crate) fn public_keys(bundle: &str) -> Vec<Vec<u8>> {
    Pem::iter_from_buffer(bundle.as_bytes())
        .map_while(Result::ok)
        .filter_map(|block| Some(block.parse_x509().ok()?.public_key().raw.to_vec()))
        .collect()
}

/// The algorithm of the first certificate's key. `None` if the file is malformed, or if Gatepass
/// generates no such keys.
pub(crate) fn key_algorithm(file: &str) -> Option<KeyAlgorithm> {
    let keys = public_keys(&extract_certificates(file.as_bytes())?);
    KeyAlgorithm::of_public_key(keys.first()?)
}

pub(crate) fn rcgen_algorithm(algorithm: KeyAlgorithm) -> &'static rcgen::SignatureAlgorithm {
    match algorithm {
        KeyAlgorithm::EcdsaP256 => &rcgen::PKCS_ECDSA_P256_SHA256,
        KeyAlgorithm::EcdsaP384 => &rcgen::PKCS_ECDSA_P384_SHA384,
    }
}

pub(crate) fn validity(certificate: &x509_cert::Certificate) -> Validity {
    let timestamp = |time: Time| Timestamp::from_unix(0) + time.to_unix_duration();
    let validity = certificate.tbs_certificate().validity();
    Validity {
        not_before: timestamp(validity.not_before),
        not_after: timestamp(validity.not_after),
    }
}

/// A PEM-encoded certificate and its private key.
pub(crate) struct PemPair {
    pub(crate) certificate: Zeroizing<String>,
    pub(crate) key: Zeroizing<String>,
}

/// How long before its creation a certificate becomes valid, to allow for clock skew.
pub(crate) const BACKDATING: Duration = Duration::from_mins(5);

/// The bounds of a ten-year validity period.
pub(crate) fn ten_year_validity(now: Timestamp) -> (Timestamp, Timestamp) {
    (now - BACKDATING, now + Duration::from_hours(3650 * 24))
}

/// The prefix of a key header: a comment line before a CA certificate that names the CA's key in an
/// SSH agent or a key service.
pub(crate) const KEY_HEADER_PREFIX: &str = "# gatepass signer: ";

/// Like [`extract_certificates`], but returns the whole file if it contains key headers.
pub(crate) fn extract_with_key_headers(file: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(file);
    if text.contains(KEY_HEADER_PREFIX) {
        Some(text.into_owned())
    } else {
        extract_certificates(file)
    }
}

/// Generates a CA that is valid for ten years and cannot sign intermediate CAs.
pub(crate) fn generate_ca(
    algorithm: KeyAlgorithm,
    name: &str,
    usages: &[ExtendedKeyUsagePurpose],
    now: Timestamp,
) -> Result<CertifiedIssuer<'static, KeyPair>, rcgen::Error> {
    let key = KeyPair::generate_for(rcgen_algorithm(algorithm))?;
    self_signed_ca(key, name, usages, now)
}

/// Like `generate_ca`, but with an existing key.
pub(crate) fn self_signed_ca<K: SigningKey>(
    key: K,
    name: &str,
    usages: &[ExtendedKeyUsagePurpose],
    now: Timestamp,
) -> Result<CertifiedIssuer<'static, K>, rcgen::Error> {
    let mut params = CertificateParams::default();
    set_name_and_validity(&mut params, name, ten_year_validity(now))?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.extended_key_usages = usages.to_vec();
    CertifiedIssuer::self_signed(params, key)
}

/// Issues a certificate for a new key. `validity` is `(notBefore, notAfter)`.
pub(crate) fn issue_certificate(
    algorithm: KeyAlgorithm,
    ca: &Issuer<'_, KeyPair>,
    name: &str,
    hosts: &[&str],
    usage: ExtendedKeyUsagePurpose,
    validity: (Timestamp, Timestamp),
) -> Result<PemPair, rcgen::Error> {
    let hosts: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut params = CertificateParams::new(hosts)?;
    set_name_and_validity(&mut params, name, validity)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![usage];
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate_for(rcgen_algorithm(algorithm))?;
    Ok(PemPair {
        certificate: params.signed_by(&key, ca)?.pem().into(),
        key: key.serialize_pem().into(),
    })
}

/// Issues a serving certificate for the host of `url` and for localhost, with the same validity
/// period as the CA. `ca` and `key` are PEM.
pub(crate) fn serving_certificate(
    algorithm: KeyAlgorithm,
    ca: &str,
    key: &str,
    url: &Url,
) -> Result<PemPair, ServingError> {
    let key = private_key::read_key_pair(key)?;
    let (_, pem) =
        x509_parser::pem::parse_x509_pem(ca.as_bytes()).map_err(|_| ServingError::InvalidCa)?;
    let parsed = pem.parse_x509().map_err(|_| ServingError::InvalidCa)?;
    if parsed.public_key().raw != key.subject_public_key_info() {
        return Err(ServingError::KeyMismatch);
    }

    let validity = parsed.validity();
    let validity = [validity.not_before, validity.not_after]
        .map(|time| Timestamp::from_unix(time.timestamp()))
        .into();

    let ca = Issuer::from_ca_cert_der(&pem.contents.as_slice().into(), key)?;
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let hosts = [host, "localhost", "127.0.0.1", "::1"];
    let usage = ExtendedKeyUsagePurpose::ServerAuth;
    Ok(issue_certificate(
        algorithm,
        &ca,
        "gatepass-issuer",
        &hosts,
        usage,
        validity,
    )?)
}

/// If the first certificate in `pem` is not valid for `host`, returns a DNS name that it is valid
/// for.
pub(crate) fn fallback_dns_name(pem: &str, host: &str) -> Option<String> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
    let parsed = ParsedCertificate::try_from(&der).ok()?;
    if verify_server_name(&parsed, &host.try_into().ok()?).is_ok() {
        return None;
    }
    let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
    let names = &certificate
        .subject_alternative_name()
        .ok()??
        .value
        .general_names;
    names.iter().find_map(|name| match name {
        // Turn a wildcard into a concrete name. Any label would match.
        GeneralName::DNSName(name) => Some(name.replace('*', "replica")),
        _ => None,
    })
}

pub(crate) fn set_name_and_validity(
    params: &mut CertificateParams,
    name: &str,
    (not_before, not_after): (Timestamp, Timestamp),
) -> Result<(), rcgen::Error> {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let date = |time: Timestamp| {
        OffsetDateTime::from_unix_timestamp(time.to_unix()).map_err(|_| rcgen::Error::Time)
    };
    (params.not_before, params.not_after) = (date(not_before)?, date(not_after)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::signer::Signer;

    #[test]
    fn extracts_certificates_from_untidy_files() {
        let pem = |name| {
            generate_ca(
                KeyAlgorithm::DEFAULT,
                name,
                &[],
                Timestamp::from_unix(1_790_000_000),
            )
            .unwrap()
            .pem()
            .replace("\r\n", "\n")
        };
        let (first, second) = (pem("one"), pem("two"));
        let both = format!("{first}{second}");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .unwrap()
            .serialize_pem();

        // Java and some web pages wrap base64 at 76 columns.
        let [begin, body @ .., end] = &first.trim_end().split('\n').collect::<Vec<_>>()[..] else {
            panic!("{first}")
        };
        let body = body.concat();
        let rewrapped = body.as_bytes().chunks(76).map(String::from_utf8_lossy);
        let rewrapped = format!(
            "{begin}\n{}\n{end}\n{second}",
            rewrapped.collect::<Vec<_>>().join("\n")
        );

        for file in [
            format!("# Ask the network team\n\n{first}\n# valid until 2030\n{second}\nthe end"),
            both.replace('\n', "\r\n"),
            rewrapped,
            both.replace('\n', "\n\n"),
            format!("{first}# {first}{second}"),
            format!("\u{feff}{first}\u{feff}{second}"),
            format!("{}{second}", first.trim_end()),
            format!("{key}{first}{key}{second}"),
            format!(
                "subject=CN = one\n{}\n\n\n{second}",
                first.replace('\n', " \n")
            ),
        ] {
            assert_eq!(
                extract_certificates(file.as_bytes()).as_ref(),
                Some(&both),
                "{file}"
            );
        }

        let latin1 = [b"# F\xfcr R\xfcckfragen\n", both.as_bytes()].concat();
        assert_eq!(extract_certificates(&latin1), Some(both));

        for file in [
            "",
            "no certificate",
            &key,
            &first[..200],
            &format!("{first}{}", &second[..200]),
            &first.replace("MII", "AAA"),
        ] {
            assert_eq!(extract_certificates(file.as_bytes()), None, "{file}");
        }
    }

    #[test]
    fn issues_serving_certificate_for_url_host() {
        let usage = ExtendedKeyUsagePurpose::ServerAuth;
        let ca = generate_ca(
            KeyAlgorithm::DEFAULT,
            "a",
            &[usage],
            Timestamp::from_unix(1_790_000_000),
        )
        .unwrap();
        let key = ca.key().serialize_pem();
        for (url, expected) in [
            ("https://gatepass.test:8443", "DNSName(\"gatepass.test\")"),
            (
                "https://[::2]",
                "IPAddress([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2])",
            ),
        ] {
            let issued = serving_certificate(
                KeyAlgorithm::DEFAULT,
                &ca.pem(),
                &key,
                &Url::parse(url).unwrap(),
            )
            .unwrap();
            let (_, pem) = x509_parser::pem::parse_x509_pem(issued.certificate.as_bytes()).unwrap();
            let issued = pem.parse_x509().unwrap();
            let (_, ca) = x509_parser::parse_x509_certificate(ca.der()).unwrap();
            issued.verify_signature(Some(ca.public_key())).unwrap();
            assert_eq!(
                (issued.issuer(), issued.validity()),
                (ca.subject(), ca.validity())
            );
            let names = format!(
                "{:?}",
                issued.subject_alternative_name().unwrap().unwrap().value
            );
            assert!(names.contains(expected), "{names}");
        }
    }

    #[test]
    fn another_key_in_the_key_file_never_signs() {
        let now = Timestamp::from_unix(1_790_000_000);
        let [old, ca] =
            ["old", "new"].map(|name| generate_ca(KeyAlgorithm::DEFAULT, name, &[], now).unwrap());
        let keys = old.key().serialize_pem() + &ca.key().serialize_pem();
        let url = Url::parse("https://gatepass.test").unwrap();

        let serving = serving_certificate(KeyAlgorithm::DEFAULT, &ca.pem(), &keys, &url);
        let signer = Signer::from_pem(&ca.pem(), &keys, now);

        for error in [
            serving.err().unwrap().to_string(),
            signer.unwrap_err().to_string(),
        ] {
            assert!(error.ends_with("and no other key"), "{error}");
        }
    }
}
