//! Creates the CA certificates that are configured but do not exist yet: the certificate for a CA
//! key in a key service (an SSH agent, Vault or AWS KMS), and the CA for pod certificates.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gatepass_algorithm::KeyAlgorithm;
use gatepass_core::timestamp::Timestamp;
use gatepass_text::Reader;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use tower::BoxError;

use crate::ca::keys::secret::KeySecret;
use crate::ca::keys::unique_name;
use crate::ca::pki;
use crate::ca::signer::{KeyMatch, compare_key, create_ca};
use crate::config::Configuration;
use crate::config::sections::signer::key_header;

/// The time that the other replicas need to copy and reload the Secret, plus a safety margin.
const PROPAGATION_DELAY: Duration = Duration::from_secs(12);

/// Writes the missing CAs to `secret` or, if there is no Secret, to their configured files. An
/// invalid configuration is ignored here and reported when it is loaded.
pub(super) async fn create(
    file: &Path,
    secret: Option<&KeySecret>,
    now: Timestamp,
) -> Result<(), BoxError> {
    let Ok(configuration) = Configuration::read_without_files(file) else {
        return Ok(());
    };

    let mut was_missing = false;
    // Repeat until nothing is missing, because `append_to_files` appends nothing if another replica
    // has changed the Secret in the meantime.
    loop {
        let signer_ca = new_signer_ca(&configuration, now).await?;
        let signer_pem = signer_ca.as_ref().map(|(_, pem)| pem.as_str());
        let mut missing = new_pod_ca(&configuration, signer_pem, now)?;
        missing.extend(signer_ca);
        if missing.is_empty() {
            break;
        }

        was_missing = true;
        match secret {
            Some(secret) => secret.append_to_files(&missing).await?,
            None => {
                for (path, text) in &missing {
                    append(path, text).map_err(|error| format!("{}: {error}", path.display()))?;
                }
            }
        }
    }

    if was_missing && secret.is_some() && configuration.signer.is_switching() {
        tracing::info!("waiting for the other replicas to load the new key");
        tokio::time::sleep(PROPAGATION_DELAY).await;
    }
    Ok(())
}

/// Returns the CA file's path and the text to append to it, if the key in the key service has no
/// entry there yet.
async fn new_signer_ca(
    configuration: &Configuration,
    now: Timestamp,
) -> Result<Option<(PathBuf, String)>, BoxError> {
    let signer = &configuration.signer;
    let Some(service) = signer.service(configuration.directory())? else {
        return Ok(None);
    };
    let Some((name, path)) = signer.external_key() else {
        return Ok(None);
    };

    let header = key_header(&name);
    let path = configuration.directory().join(path);
    let text = if path.exists() {
        Reader::SMALL.lossy().read(&path)?.to_string()
    } else {
        String::new()
    };
    let certificates = |text: &str| pki::extract_certificates(text.as_bytes()).unwrap_or_default();

    if let Some((_, after_header)) = text.rsplit_once(&format!("{header}\n")) {
        // Start even if the key service is unreachable. But fail if the key does not match its
        // certificate, so that a rollout does not replace a working replica with one that cannot
        // sign.
        return match compare_key(&*service, &certificates(after_header), now).await {
            KeyMatch::Same | KeyMatch::Unknown => Ok(None),
            KeyMatch::Different => Err(format!(
                "the key `{name}` no longer matches its CA certificate: configure a new key or key \
                 version, or stop all replicas and remove this key's header line and certificate \
                 from {}",
                path.display()
            )
            .into()),
        };
    }

    // Reuse the file's first certificate if it matches the key: the operator may have supplied one
    // that their own CA signed.
    let mut pem = certificates(&text);
    if compare_key(&*service, &pem, now).await != KeyMatch::Same {
        pem = create_ca(service, unique_name("gatepass")?, now).await?;
    }

    Ok(Some((path, format!("\n{header}\n{pem}"))))
}

/// Returns the paths and contents of a new CA for pod certificates, if one is configured and
/// neither of its files exists. It has the client CA's algorithm. `new_client_ca` is a client CA
/// that has yet to be written.
fn new_pod_ca(
    configuration: &Configuration,
    new_client_ca: Option<&str>,
    now: Timestamp,
) -> Result<Vec<(PathBuf, String)>, BoxError> {
    let Some(files) = &configuration.pod_certificates else {
        return Ok(Vec::new());
    };

    let [certificate, key] =
        [&files.certificate, &files.key].map(|file| configuration.directory().join(&file.path));
    if certificate.exists() || key.exists() {
        return Ok(Vec::new());
    }

    let algorithm = match new_client_ca {
        Some(pem) => pki::key_algorithm(pem),
        None => configuration
            .signer
            .read_algorithm(configuration.directory()),
    };
    let ca = pki::generate_ca(
        algorithm.unwrap_or(KeyAlgorithm::DEFAULT),
        &unique_name("gatepass-services")?,
        &[ServerAuth, ClientAuth],
        now,
    )?;
    Ok(vec![
        (certificate, ca.pem()),
        (key, ca.key().serialize_pem()),
    ])
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    let is_utf16 = fs::read(path).is_ok_and(|bytes| bytes.contains(&0));
    if is_utf16 {
        return Err(io::Error::other(
            "cannot add a certificate to a UTF-16 file: save it as UTF-8",
        ));
    }

    fs::OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)?
        .write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::tests::{NOW, TestIssuer};

    #[test]
    fn leaves_utf16_file_unchanged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let utf16 = b"\xff\xfe#\0\n\0";
        fs::write(&file, utf16).unwrap();

        let error = append(file.path(), "certificate").unwrap_err();
        assert!(error.to_string().contains("a UTF-16 file"), "{error}");
        assert_eq!(fs::read(&file).unwrap(), utf16);
    }

    #[tokio::test]
    async fn pod_ca_has_the_algorithm_of_the_client_ca() {
        let issuer = TestIssuer::new();
        let file = issuer.config_path();
        append(
            &file,
            "podCertificates: {certificate: pods.crt, key: pods.key}\n",
        )
        .unwrap();
        let configuration = Configuration::read_without_files(&file).unwrap();
        let pod_algorithm = |new_client_ca: Option<&str>| {
            let files = new_pod_ca(&configuration, new_client_ca, NOW).unwrap();
            pki::key_algorithm(&files[0].1).unwrap()
        };

        for algorithm in KeyAlgorithm::ALL {
            let client_ca = pki::generate_ca(algorithm, "users", &[], NOW)
                .unwrap()
                .pem();
            assert_eq!(pod_algorithm(Some(&client_ca)), algorithm);

            fs::write(file.with_file_name("ca.crt"), client_ca).unwrap();
            assert_eq!(pod_algorithm(None), algorithm);
        }
    }
}
