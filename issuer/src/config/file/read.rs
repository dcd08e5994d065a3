//! Reads the configuration file and the files that it names.

use std::path::{Path, PathBuf};

use serde_saphyr::UserMessageFormatter;

use super::{Configuration, Webhooks};
use crate::ca::keys::secret;
use crate::config::values::{File, FileKind};
use crate::config::{ConfigError, InvalidSetting, at_key, deserialize};

/// The path of the API server's CA certificate inside a pod.
const IN_CLUSTER_CA_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";

impl Configuration {
    /// Reads a configuration and all files that it names.
    pub fn read(file: &Path) -> Result<Self, ConfigError> {
        let read = || {
            let mut config_file = File::from(file.to_owned());
            // The surrounding error already names the file.
            config_file
                .read(Path::new(""), FileKind::Text)
                .map_err(|mut error| {
                    error.name = "the file".into();
                    InvalidSetting::without_key(error)
                })?;
            Self::parse(&config_file.text, file)
        };
        read().map_err(|problem| ConfigError::new(file, redact_pem(problem)))
    }

    /// Like [`Configuration::read`], with `text` as the content of `file`.
    pub(in crate::config) fn parse(text: &str, file: &Path) -> Result<Self, InvalidSetting> {
        let mut configuration = Self::parse_without_files(text)?;
        file.clone_into(&mut configuration.file);
        let is_in_pod =
            configuration.revocation.kubeconfig.is_none() && Path::new(IN_CLUSTER_CA_FILE).exists();
        if let Some(server) = configuration.cluster.api_server.as_mut().filter(|_| is_in_pod) {
            let cluster_ca = || PathBuf::from(IN_CLUSTER_CA_FILE).into();
            server.certificate_authority.get_or_insert_with(cluster_ca);
        }
        configuration.read_files()?;
        configuration.read_rotation(Path::new(secret::DIRECTORY))?;
        Ok(configuration)
    }

    /// Parses the configuration without reading the files that it refers to.
    pub(in crate::config) fn parse_without_files(text: &str) -> Result<Self, InvalidSetting> {
        let text = gatepass_escape::yaml::quote_go_strings(text);
        // Omit the source snippet from the parser's error, because the quoted lines could contain a private key.
        let value = serde_saphyr::from_str(&text).map_err(|error| {
            let error = error.without_snippet();
            InvalidSetting::without_key(format!(
                "invalid YAML: {}",
                error.render_with_formatter(&UserMessageFormatter)
            ))
        })?;
        deserialize::from_value(value)
    }

    /// Reads `file` but not the files that it refers to, so that the caller can create the missing ones. Returns `None` on any error.
    pub(crate) fn read_without_files(file: &Path) -> Option<Self> {
        let configuration = Self::parse_without_files(&std::fs::read_to_string(file).ok()?).ok()?;
        Some(Self {
            file: file.to_owned(),
            ..configuration
        })
    }

    /// The directory that paths in the configuration are relative to.
    pub fn directory(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    /// Reads all files that the configuration names. An error names the configuration key of the file that failed.
    fn read_files(&mut self) -> Result<(), InvalidSetting> {
        use FileKind::{Certificates, Secret};
        let directory = self.directory().to_owned();
        let read = |key: &str, file: &mut File, kind| file.read(&directory, kind).map_err(at_key(key));
        read("listen.tls.key", &mut self.listen.tls.key, Secret)?;
        for (key, file, kind) in self.signer.files() {
            read(key, file, kind)?;
        }
        if let Some(pods) = &mut self.pod_certificates {
            read("podCertificates.certificate", &mut pods.certificate, Certificates)?;
            read("podCertificates.key", &mut pods.key, Secret)?;
        }
        if let Some(file) = &mut self.listen.tls.certificate {
            read("listen.tls.certificate", file, Certificates)?;
        }
        if let Some(file) = &mut self.listen.tls.authority {
            read("listen.tls.authority", file, Certificates)?;
        }
        let proxy = self.listen.terminating_proxy.as_mut();
        if let Some(file) = proxy.and_then(|proxy| proxy.public_authority.as_mut()) {
            read("listen.terminatingProxy.publicAuthority", file, Certificates)?;
        }
        let api_server = self.cluster.api_server.as_mut();
        if let Some(file) = api_server.and_then(|server| server.certificate_authority.as_mut()) {
            read("cluster.apiServer.certificateAuthority", file, Certificates)?;
        }
        for entry in &mut self.break_glass {
            read("breakGlass", &mut entry.kit, FileKind::Text)?;
        }
        for file in &mut self.marker.keys {
            read("marker.keys", file, Secret)?;
        }
        if let Some(file) = &mut self.revocation.kubeconfig {
            read("revocation.kubeconfig", file, Secret)?;
        }
        if let Some(file) = self.web.as_mut().and_then(|web| web.client_secret_file.as_mut()) {
            read("web.clientSecretFile", file, Secret)?;
        }
        if let Some(Webhooks { clients, tls, .. }) = &mut self.webhooks {
            read("webhooks.clients.ca", &mut clients.ca, Certificates)?;
            read("webhooks.tls.certificate", &mut tls.certificate, Certificates)?;
            read("webhooks.tls.key", &mut tls.key, Secret)?;
        }
        Ok(())
    }
}

/// Removes PEM data from an error message, in case the operator pasted a private key. Keeps serde's trailing ", expected …".
pub(in crate::config) fn redact_pem(problem: InvalidSetting) -> InvalidSetting {
    const BEGIN: &str = "-----BEGIN";
    // Search the whole message, because the pasted PEM may also be part of the key path.
    match problem.to_string().split_once(BEGIN) {
        Some((before, pem)) => {
            let expected = pem.rfind(", expected ").map_or("", |start| &pem[start..]);
            InvalidSetting::without_key(format!("{before}{BEGIN}…{expected}"))
        }
        None => problem,
    }
}
