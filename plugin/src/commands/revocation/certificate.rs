//! Reads the targets of a revocation from a certificate file.

use std::path::Path;

use data_encoding::BASE64URL_NOPAD;
use gatepass_api::Marker;
use gatepass_api::gateway::BEARER_TOKEN_PREFIX;
use gatepass_api::revocation::Target;
use gatepass_break_glass::credential::credential_id;
use gatepass_text::Reader;
use serde_json::Value;
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;

use super::RevocationError;
use crate::scoped::credential_dir::TOKEN_FILE;

/// The common name of `lend` and `sudo` certificates. These certificates only prove possession of a
/// key; the user's identity is in the accompanying token.
const SCOPED_COMMON_NAME: &str = "gatepass:lent";
const BEGIN: &str = "-----BEGIN CERTIFICATE-----";

/// Returns revocation targets for each client certificate in a PEM file, and for its session. Keys
/// and CA certificates are skipped, and signatures are not verified.
pub(super) fn targets(path: &Path) -> Result<Vec<Target>, RevocationError> {
    let text = Reader::SMALL
        .lossy()
        .read(path)
        .map_err(|source| RevocationError::File {
            path: path.into(),
            source,
        })?;

    let mut targets = Vec::new();
    // Parse each block separately, so that a damaged one is reported instead of skipped.
    for (number, rest) in text.split(BEGIN).enumerate().skip(1) {
        let damaged = || RevocationError::DamagedCertificate {
            path: path.into(),
            number,
        };
        let block = pem::parse(format!("{BEGIN}{rest}")).map_err(|_| damaged())?;
        let (_, certificate) = parse_x509_certificate(block.contents()).map_err(|_| damaged())?;

        let mut names = certificate.subject().iter_common_name();
        if names.any(|name| name.as_str() == Ok(SCOPED_COMMON_NAME)) {
            let token = Reader::SMALL
                .read(&path.with_file_name(TOKEN_FILE))
                .unwrap_or_default();
            let session = session_of_token(token.trim(), &certificate);
            targets.push(session.ok_or_else(|| RevocationError::NoToken(path.into()))?);
        } else if groups(&certificate).any(|group| group == "system:masters") {
            return Err(RevocationError::Irrevocable);
        } else if !certificate.is_ca() {
            targets.push(Target::CredentialId(credential_id(block.contents())));
            targets.extend(groups(&certificate).filter_map(session_target));
        }
    }

    if targets.is_empty() {
        return Err(RevocationError::NoCertificate(path.into()));
    }
    Ok(targets)
}

/// The session of a `lend` or `sudo` token. Returns `None` if the token is malformed, or is a
/// gateway token for another key.
fn session_of_token(token: &str, certificate: &X509Certificate<'_>) -> Option<Target> {
    let decode = |text: &str| BASE64URL_NOPAD.decode(text.as_bytes()).ok();
    if let Some(bearer) = token.strip_prefix(BEARER_TOKEN_PREFIX) {
        let claims: Value = serde_json::from_slice(&decode(bearer.split('.').next()?)?).ok()?;
        return session_target(claims["marker"].as_str()?);
    }

    // A gateway token is itself an X.509 certificate, with the session marker among its groups.
    let der = decode(token)?;
    let (_, token) = parse_x509_certificate(&der).ok()?;
    if token.public_key() != certificate.public_key() {
        return None;
    }

    groups(&token).find_map(session_target)
}

fn groups<'a>(certificate: &'a X509Certificate<'_>) -> impl Iterator<Item = &'a str> {
    let groups = certificate.subject().iter_organization();
    groups.filter_map(|group| group.as_str().ok())
}

fn session_target(session_marker: &str) -> Option<Target> {
    let marker = Marker::parse(session_marker)?;
    Some(Target::Session(marker.session.into()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair};

    use super::*;

    fn leaf_der(groups: &[&str]) -> Vec<u8> {
        let mut params = CertificateParams::default();
        // rcgen keeps only one attribute per type, so the second organization is specified by its
        // OID.
        let types = [
            DnType::OrganizationName,
            DnType::CustomDnType(vec![2, 5, 4, 10]),
        ];
        for (name, group) in types.into_iter().zip(groups) {
            params.distinguished_name.push(name, *group);
        }
        let certificate = params
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap();
        certificate.der().to_vec()
    }

    fn ca_der() -> Vec<u8> {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .der()
            .to_vec()
    }

    fn targets_from_pem(blocks: &[(&str, &[u8])]) -> Result<Vec<Target>, RevocationError> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tls.pem");
        let blocks = blocks
            .iter()
            .map(|(tag, bytes)| pem::encode(&pem::Pem::new(*tag, *bytes)));
        fs::write(&path, blocks.collect::<String>()).unwrap();
        targets(&path)
    }

    #[test]
    fn reads_session_marker_from_pem_bundle() {
        let id = "a".repeat(26);
        let session = format!("{id}-{id}");
        let marker = format!("gatepass:session:{session}:1790000000:1790000600:{id}");
        let (leaf, ca) = (leaf_der(&["sre", &marker]), ca_der());
        let actual = targets_from_pem(&[
            ("PRIVATE KEY", b"k"),
            ("CERTIFICATE", &leaf),
            ("CERTIFICATE", &ca),
        ])
        .unwrap();
        assert_eq!(
            actual,
            [
                Target::CredentialId(credential_id(&leaf)),
                Target::Session(session)
            ]
        );
        for group in ["sre", "gatepass:session:x"] {
            let foreign = leaf_der(&[group]);
            let actual = targets_from_pem(&[("CERTIFICATE", &foreign)]).unwrap();
            assert_eq!(
                actual,
                [Target::CredentialId(credential_id(&foreign))],
                "{group}"
            );
        }
    }

    #[test]
    fn targets_every_client_certificate_in_bundle() {
        let leaves = [leaf_der(&["dev"]), leaf_der(&["sre"])];
        let actual = targets_from_pem(&[
            ("CERTIFICATE", &ca_der()),
            ("CERTIFICATE", &leaves[0]),
            ("CERTIFICATE", &leaves[1]),
        ]);
        assert_eq!(
            actual.unwrap(),
            leaves.map(|leaf| Target::CredentialId(credential_id(&leaf)))
        );
    }

    #[test]
    fn scoped_certificate_needs_its_own_token() {
        let id = "a".repeat(26);
        let marker = format!("gatepass:session:{id}-{id}:1790000000:1790000600:{id}");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = |kind, value: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(kind, value);
            params.self_signed(&key).unwrap()
        };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tls.crt");
        fs::write(
            &path,
            certificate(DnType::CommonName, SCOPED_COMMON_NAME).pem(),
        )
        .unwrap();
        assert!(matches!(targets(&path), Err(RevocationError::NoToken(_))));

        let targets_with_token = |token: String| {
            fs::write(dir.path().join(TOKEN_FILE), token).unwrap();
            targets(&path)
        };
        let gateway_token =
            BASE64URL_NOPAD.encode(certificate(DnType::OrganizationName, &marker).der());
        let claims = BASE64URL_NOPAD.encode(format!(r#"{{"marker":"{marker}"}}"#).as_bytes());
        for token in [
            gateway_token,
            format!("{BEARER_TOKEN_PREFIX}{claims}.tag.signature"),
        ] {
            assert_eq!(
                targets_with_token(token).unwrap(),
                [Target::Session(format!("{id}-{id}"))]
            );
        }
        for token in [BASE64URL_NOPAD.encode(&leaf_der(&[&marker])), "junk".into()] {
            assert!(matches!(
                targets_with_token(token),
                Err(RevocationError::NoToken(_))
            ));
        }
    }

    #[test]
    fn rejects_system_masters_certificate() {
        for groups in [&["system:masters"][..], &["sre", "system:masters"]] {
            let result = targets_from_pem(&[("CERTIFICATE", &leaf_der(groups))]);
            assert!(
                matches!(result, Err(RevocationError::Irrevocable)),
                "{groups:?}"
            );
        }
    }

    #[test]
    fn reports_file_without_certificate() {
        for blocks in [
            &[][..],
            &[("PRIVATE KEY", b"k" as &[u8])],
            &[("CERTIFICATE", &ca_der())],
        ] {
            let error = targets_from_pem(blocks).unwrap_err().to_string();
            assert!(
                error.contains("tls.pem contains no client certificate"),
                "{error}"
            );
        }
        let missing_file_error = targets(Path::new("/nonexistent")).unwrap_err().to_string();
        assert!(
            missing_file_error.contains("/nonexistent"),
            "{missing_file_error}"
        );
    }

    fn leaf_pem() -> String {
        pem::encode(&pem::Pem::new("CERTIFICATE", leaf_der(&["dev"]))).replace('\r', "")
    }

    fn targets_from(contents: impl AsRef<[u8]>) -> Result<Vec<Target>, RevocationError> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tls.pem");
        fs::write(&path, contents).unwrap();
        targets(&path)
    }

    #[test]
    fn reads_saved_forms() {
        let bundle = leaf_pem() + &leaf_pem();
        let expected = targets_from(&bundle).unwrap();
        assert_eq!(expected.len(), 2);

        let mut forms = gatepass_text::saved_forms::of(&bundle);
        forms.extend([
            ("joined on one line", bundle.replace("-\n-", "--").into()),
            ("indented", bundle.replace('\n', " \n  ").into()),
            ("Latin-1 note", [b"F\xfcr Jo\n", bundle.as_bytes()].concat()),
        ]);
        for (form, bytes) in forms {
            assert_eq!(targets_from(bytes).expect(form), expected, "{form}");
        }
    }

    #[test]
    fn damaged_certificate_is_not_skipped() {
        let pem = leaf_pem();
        let junk = pem::encode(&pem::Pem::new("CERTIFICATE", *b"junk"));
        for damaged in [&pem[..200], &pem.replacen("MI", "M…", 1), &junk] {
            let result = targets_from(format!("{pem}{damaged}\n{pem}"));
            assert!(matches!(
                result,
                Err(RevocationError::DamagedCertificate { number: 2, .. })
            ));
        }
    }
}
