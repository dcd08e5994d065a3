//! Signs with a key in the transit engine of Vault or OpenBao.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use futures_util::future::BoxFuture;
use gatepass_algorithm::KeyAlgorithm;
use gatepass_transport::https;
use reqwest::RequestBuilder;
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Deserialize;
use serde_json::{Value, json};
use tower::BoxError;
use zeroize::Zeroizing;

use super::key_service::{
    CredentialCache, KeyService, PublicKey, json_string, read_token, response_body,
};

/// An ecdsa-p256 or ecdsa-p384 key in the transit engine of Vault or OpenBao.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Vault {
    /// Path to the PEM CA certificate. `serve` adds a certificate for this key if the file has
    /// none.
    pub(crate) certificate: PathBuf,
    /// The HTTPS URL of the Vault server.
    url: String,
    /// Inline PEM CA certificates to trust for connections to Vault. Defaults to the system's CAs.
    certificate_authority: Option<String>,
    /// The name of the transit key.
    key: String,
    /// The key version to sign with. The issuer keeps using this version when the key is rotated in
    /// Vault.
    version: NonZeroU32,
    /// The mount path of the transit engine, preceded by the namespace if there is one, as in
    /// `team/transit`. Defaults to `transit`.
    mount: Option<String>,
    /// The Vault role to log in as, using the service account token in `tokenFile`.
    role: Option<String>,
    /// The path of the auth method for `role`. Defaults to `auth/kubernetes`.
    auth: Option<String>,
    /// Path to a service account token if `role` is set, and otherwise to a Vault token.
    token_file: PathBuf,
}

#[derive(Debug)]
struct Client {
    vault: Vault,
    http: reqwest::Client,
    credentials: CredentialCache<Zeroizing<String>>,
}

impl Vault {
    /// Identifies the key in a comment line of the CA file.
    pub(crate) fn key_name(&self) -> String {
        format!("vault {}/{} {}", self.mount(), self.key, self.version)
    }

    pub(crate) fn client(&self, directory: &Path) -> Result<impl KeyService + use<>, BoxError> {
        if !self.url.starts_with("https://") {
            Err("`url` must begin with https://")?;
        }
        let vault = Self {
            token_file: directory.join(&self.token_file),
            ..self.clone()
        };
        Ok(Client {
            vault,
            http: https::signer_client(self.certificate_authority.as_deref())?,
            credentials: CredentialCache::new(),
        })
    }

    fn mount(&self) -> &str {
        self.mount.as_deref().unwrap_or("transit").trim_matches('/')
    }
}

impl Client {
    fn request(&self, path: &str, body: Option<&Value>) -> RequestBuilder {
        let url = format!("{}/v1/{path}", self.vault.url.trim_end_matches('/'));
        match body {
            Some(body) => self.http.post(url).body(body.to_string()),
            None => self.http.get(url),
        }
    }

    async fn log_in(&self) -> Result<Zeroizing<String>, BoxError> {
        let token = read_token(&self.vault.token_file)?;
        let Some(role) = &self.vault.role else {
            return Ok(token);
        };
        let path = format!(
            "{}/login",
            self.vault
                .auth
                .as_deref()
                .unwrap_or("auth/kubernetes")
                .trim_matches('/')
        );
        let response =
            response_body(self.request(&path, Some(&json!({"role": role, "jwt": *token})))).await?;
        Ok(json_string(&response, "/auth/client_token")?.into())
    }

    /// Calls a transit endpoint for the key, and returns the string at `pointer` in the response.
    async fn call(
        &self,
        action: &str,
        body: Option<Value>,
        pointer: &str,
    ) -> Result<String, BoxError> {
        let path = format!("{}/{action}/{}", self.vault.mount(), self.vault.key);
        let request = |token: &Zeroizing<String>| {
            Ok(self.request(&path, body.as_ref()).bearer_auth(&**token))
        };
        json_string(
            &self.credentials.send(|| self.log_in(), request).await?,
            pointer,
        )
    }
}

impl KeyService for Client {
    fn name(&self) -> &'static str {
        "Vault"
    }

    fn public_key(&self) -> BoxFuture<'_, Result<Vec<u8>, BoxError>> {
        Box::pin(async {
            let pem = self
                .call(
                    "keys",
                    None,
                    &format!("/data/keys/{}/public_key", self.vault.version),
                )
                .await?;
            let key = SubjectPublicKeyInfoDer::from_pem_slice(pem.as_bytes());
            Ok(key
                .map_err(|_| "the key's type is not ecdsa-p256 or ecdsa-p384")?
                .to_vec())
        })
    }

    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, BoxError>> {
        Box::pin(async {
            let input = BASE64.encode(key.algorithm.digest(message).as_ref());
            let hash = match key.algorithm {
                KeyAlgorithm::EcdsaP256 => "sha2-256",
                KeyAlgorithm::EcdsaP384 => "sha2-384",
            };
            let body = json!({
                "input": input,
                "prehashed": true,
                "hash_algorithm": hash,
                "key_version": self.vault.version,
            });

            // The signature is base64 with a prefix such as `vault:v1:`.
            let signature = self.call("sign", Some(body), "/data/signature").await?;
            Ok(BASE64.decode(signature.rsplit(':').next().unwrap_or_default().as_bytes())?)
        })
    }
}
