//! Reads the configuration file and the files that it names.

use std::path::{Path, PathBuf};

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::HEXLOWER;
use gatepass_escape::yaml::{note_no_break_space, quote_go_strings};
use serde_saphyr::UserMessageFormatter;

use super::{Configuration, Webhooks};
use crate::ca::keys::secret;
use crate::config::referenced_file::{File, FileKind};
use crate::config::{ConfigError, InvalidSetting, at_key, deserialize};

/// The path of the API server's CA certificate inside a pod.
const IN_CLUSTER_CA_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";

impl Configuration {
    pub fn read(file: &Path) -> Result<Self, ConfigError> {
        Self::read_with(file, |text| Self::parse(text, file))
    }

    fn read_with(
        file: &Path,
        parse: impl Fn(&str) -> Result<Self, InvalidSetting>,
    ) -> Result<Self, ConfigError> {
        let reject = |problem| ConfigError::new(file, redact_pem(problem));

        let mut config_file = File::from(file.to_owned());
        // The surrounding error already names the file.
        config_file
            .read(Path::new(""), FileKind::Text)
            .map_err(|mut error| {
                error.name = "the file".into();
                reject(InvalidSetting::without_key(error))
            })?;

        let digest = HEXLOWER.encode(digest(&SHA256, config_file.text.as_bytes()).as_ref());
        match parse(&config_file.text) {
            Ok(configuration) => Ok(Self {
                digest,
                ..configuration
            }),
            Err(problem) => Err(ConfigError {
                digest: Some(digest),
                ..reject(problem)
            }),
        }
    }

    /// Like [`Configuration::read`], with `text` as the content of `file`.
    pub(in crate::config) fn parse(text: &str, file: &Path) -> Result<Self, InvalidSetting> {
        let mut configuration = Self::parse_without_files(text)?;
        file.clone_into(&mut configuration.file);
        let is_in_pod =
            configuration.revocation.kubeconfig.is_none() && Path::new(IN_CLUSTER_CA_FILE).exists();
        if let Some(server) = configuration.cluster.api_server.as_mut()
            && is_in_pod
        {
            let cluster_ca = || PathBuf::from(IN_CLUSTER_CA_FILE).into();
            server.certificate_authority.get_or_insert_with(cluster_ca);
        }
        let directory = configuration.directory().to_owned();
        for (key, file, kind) in configuration.files() {
            file.read(&directory, kind).map_err(at_key(key))?;
        }
        configuration.read_rotation(Path::new(secret::DIRECTORY))?;
        Ok(configuration)
    }

    /// Parses the configuration without reading the files that it refers to.
    pub(in crate::config) fn parse_without_files(text: &str) -> Result<Self, InvalidSetting> {
        Self::parse_yaml(text).map_err(|problem| InvalidSetting {
            reason: note_no_break_space(problem.reason, text),
            ..problem
        })
    }

    fn parse_yaml(text: &str) -> Result<Self, InvalidSetting> {
        let text = quote_go_strings(text);
        // Omit the source snippet from the parser's error, because the quoted lines could contain a
        // private key.
        let value = serde_saphyr::from_str(&text).map_err(|error| {
            let error = error.without_snippet();
            InvalidSetting::without_key(format!(
                "invalid YAML: {}",
                error.render_with_formatter(&UserMessageFormatter)
            ))
        })?;
        deserialize::from_value(value)
    }

    /// Reads `file` but not the files that it refers to, which may not exist yet.
    pub(crate) fn read_without_files(file: &Path) -> Result<Self, ConfigError> {
        let configuration = Self::read_with(file, Self::parse_without_files)?;
        Ok(Self {
            file: file.to_owned(),
            ..configuration
        })
    }

    /// The directory that paths in the configuration are relative to.
    pub fn directory(&self) -> &Path {
        self.file.parent().unwrap_or(Path::new(""))
    }

    /// All files that the configuration names, each with its configuration key.
    pub(in crate::config) fn files(&mut self) -> Vec<(&'static str, &mut File, FileKind)> {
        use FileKind::{Certificates, Secret, Text};
        let tls = &mut self.listen.tls;
        let mut files = vec![("listen.tls.key", &mut tls.key, Secret)];
        files.extend(self.signer.files());
        let mut add = |key, file: Option<_>, kind| files.extend(file.map(|file| (key, file, kind)));

        if let Some(pods) = &mut self.pod_certificates {
            add(
                "podCertificates.certificate",
                Some(&mut pods.certificate),
                Certificates,
            );
            add("podCertificates.key", Some(&mut pods.key), Secret);
        }

        add(
            "listen.tls.certificate",
            tls.certificate.as_mut(),
            Certificates,
        );
        add("listen.tls.authority", tls.authority.as_mut(), Certificates);

        let proxy = self.listen.terminating_proxy.as_mut();
        let proxy_ca = proxy.and_then(|proxy| proxy.public_authority.as_mut());
        add(
            "listen.terminatingProxy.publicAuthority",
            proxy_ca,
            Certificates,
        );

        let api_server = self.cluster.api_server.as_mut();
        let cluster_ca = api_server.and_then(|server| server.certificate_authority.as_mut());
        add(
            "cluster.apiServer.certificateAuthority",
            cluster_ca,
            Certificates,
        );

        for entry in &mut self.break_glass {
            add("breakGlass", Some(&mut entry.kit), Text);
        }
        for file in &mut self.marker.keys {
            add("marker.keys", Some(file), Secret);
        }
        add(
            "revocation.kubeconfig",
            self.revocation.kubeconfig.as_mut(),
            Secret,
        );

        let client_secret = self
            .web
            .as_mut()
            .and_then(|web| web.client_secret_file.as_mut());
        add("web.clientSecretFile", client_secret, Secret);
        if let Some(Webhooks { clients, tls, .. }) = &mut self.webhooks {
            add("webhooks.clients.ca", Some(&mut clients.ca), Certificates);
            add(
                "webhooks.tls.certificate",
                Some(&mut tls.certificate),
                Certificates,
            );
            add("webhooks.tls.key", Some(&mut tls.key), Secret);
        }

        files
    }
}

/// Removes PEM data from an error message, in case the operator pasted a private key. Keeps serde's
/// trailing ", expected …".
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
