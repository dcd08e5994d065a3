//! Reads a kubeconfig file, and loads the client configuration for the API server.

use std::path::Path;

use data_encoding::BASE64_MIME;
use gatepass_text::Reader;
use gatepass_transport::api_server;
use kube::Config;
use kube::config::{Kubeconfig, KubeconfigError};

/// Errors from creating the API server client.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(
        "no pod service account was found: {0}. An issuer outside the cluster needs \
         `revocation.kubeconfig`. To create one, run `gatepass-issuer init --dir NEW_DIR \
         --kubeconfig ADMIN_KUBECONFIG` and use NEW_DIR/issuer.kubeconfig"
    )]
    InCluster(#[from] kube::config::InClusterError),
    #[error("the kubeconfig cannot be used: {0}")]
    Kubeconfig(#[from] kube::config::KubeconfigError),
    /// Certificates or keys cannot be used.
    #[error("cannot set up the connection to the API server: {0}")]
    Client(#[from] kube::Error),
}

/// Loads the client configuration from the kubeconfig, or from the pod's service account if there
/// is none.
pub async fn client_config(kubeconfig: Option<&Path>) -> Result<Config, ConnectError> {
    match kubeconfig {
        Some(path) => Ok(api_server::config_from_kubeconfig(read(path)?).await?),
        None => Ok(Config::incluster()?),
    }
}

/// As in kubectl, paths in the file are relative to its directory. `Kubeconfig::read_from` has no
/// size limit, and accepts fewer encodings.
pub(crate) fn read(path: &Path) -> Result<Kubeconfig, KubeconfigError> {
    let text = Reader::LARGE
        .read(path)
        .map_err(|error| KubeconfigError::ReadConfig(error, path.to_owned()))?;
    let mut kubeconfig = Kubeconfig::from_yaml(&text)?;

    let mut files: Vec<&mut String> = Vec::new();
    for cluster in kubeconfig
        .clusters
        .iter_mut()
        .filter_map(|named| named.cluster.as_mut())
    {
        files.extend(&mut cluster.certificate_authority);
    }
    for user in kubeconfig
        .auth_infos
        .iter_mut()
        .filter_map(|named| named.auth_info.as_mut())
    {
        files.extend(&mut user.client_certificate);
        files.extend(&mut user.client_key);
        files.extend(&mut user.token_file);
        // A command without a slash is looked up in PATH.
        let command = user.exec.as_mut().and_then(|exec| exec.command.as_mut());
        files.extend(command.filter(|command| command.contains('/')));
    }

    let directory = path.parent().unwrap_or(Path::new(""));
    for file in files {
        *file = directory.join(file.as_str()).display().to_string();
    }
    Ok(kubeconfig)
}

/// The current user's client certificate as PEM, unless that user also has another credential.
pub(crate) fn required_client_certificate(kubeconfig: &Kubeconfig) -> Option<Vec<u8>> {
    let name = kubeconfig.current_context.as_ref()?;
    let context = kubeconfig
        .contexts
        .iter()
        .find(|entry| entry.name == *name)?;
    let name = context.context.as_ref()?.user.as_ref()?;
    let user = kubeconfig
        .auth_infos
        .iter()
        .find(|entry| entry.name == *name)?;
    let user = user.auth_info.as_ref()?;

    // The API server accepts a valid token beside an expired certificate.
    if user.token.is_some() || user.token_file.is_some() || user.exec.is_some() {
        return None;
    }

    if let Some(data) = &user.client_certificate_data {
        return BASE64_MIME.decode(data.as_bytes()).ok();
    }
    let file = Path::new(user.client_certificate.as_ref()?);
    Some(Reader::LARGE.read(file).ok()?.as_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TEXT: &str = "\
clusters:
- {name: a, cluster: {certificate-authority: ca.crt}}
users:
- {name: a, user: {client-certificate: a.crt, client-key: a.key, tokenFile: token}}
- {name: b, user: {client-key: /b.key, exec: {command: aws}}}
- {name: c, user: {exec: {command: bin/login}}}
";

    #[test]
    fn reads_saved_forms_as_kube_reads_the_original() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, TEXT).unwrap();
        let expected = json!(Kubeconfig::read_from(&file).unwrap());

        for (form, bytes) in gatepass_text::saved_forms::of(TEXT) {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(json!(read(file.path()).expect(form)), expected, "{form}");
        }
    }
}
