//! Signs with a key in AWS KMS.

use std::path::{Path, PathBuf};

use axum::http::Request;
use data_encoding::BASE64;
use futures_util::future::BoxFuture;
use gatepass_algorithm::KeyAlgorithm;
use gatepass_transport::https;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use reqwest::RequestBuilder;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE};
use serde::Deserialize;
use serde_json::{Value, json};
use tower::BoxError;
use url::Url;
use url::form_urlencoded::Serializer;

use super::key_service::{
    CredentialCache, KeyService, PublicKey, json_string, read_token, response_body,
};

/// An ECC_NIST_P256 or ECC_NIST_P384 key in AWS KMS.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Aws {
    /// Path to the PEM CA certificate. `serve` adds a certificate for this key if the file has
    /// none.
    pub(crate) certificate: PathBuf,
    /// The key's ARN. Aliases are not supported.
    key: String,
    /// The ARN of an IAM role to assume with `tokenFile`. If omitted, the issuer uses the
    /// environment variables AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY if they are set, and
    /// otherwise EKS Pod Identity.
    role: Option<String>,
    /// Path to a service account token with the audience sts.amazonaws.com. Required with `role`.
    #[serde(default)]
    token_file: PathBuf,
    /// The HTTPS URL of AWS KMS. Defaults to the endpoint in the key's region.
    url: Option<String>,
    /// The HTTPS URL of AWS STS, which is used to assume `role`. Defaults to the endpoint in the
    /// key's region.
    sts_url: Option<String>,
    /// Inline PEM CA certificates to trust for connections to KMS and STS. Defaults to the system's
    /// CAs.
    certificate_authority: Option<String>,
}

#[derive(Debug)]
struct Client {
    aws: Aws,
    region: String,
    kms: Url,
    sts: Url,
    http: reqwest::Client,
    credentials: CredentialCache<AwsCredential>,
}

impl Aws {
    /// Identifies the key in a comment line of the CA file.
    pub(crate) fn key_name(&self) -> String {
        format!("aws {}", self.key)
    }

    pub(crate) fn client(&self, directory: &Path) -> Result<impl KeyService + use<>, BoxError> {
        self.build(directory)
    }

    fn build(&self, directory: &Path) -> Result<Client, BoxError> {
        let ["arn", partition, "kms", region, _, "key", _] =
            self.key.split([':', '/']).collect::<Vec<_>>()[..]
        else {
            return Err(
                "`key` must be a key ARN of the form arn:aws:kms:REGION:ACCOUNT:key/ID".into(),
            );
        };

        let domain = dns_suffix(partition);
        let endpoint = |configured_url: &Option<String>, service| {
            Url::parse(
                &configured_url
                    .clone()
                    .unwrap_or(format!("https://{service}.{region}.{domain}")),
            )
        };

        Ok(Client {
            aws: Self {
                token_file: directory.join(&self.token_file),
                ..self.clone()
            },
            region: region.to_owned(),
            kms: endpoint(&self.url, "kms")?,
            sts: endpoint(&self.sts_url, "sts")?,
            http: https::signer_client(self.certificate_authority.as_deref())?,
            credentials: CredentialCache::new(),
        })
    }
}

/// The DNS suffix of a partition's service endpoints.
fn dns_suffix(partition: &str) -> &'static str {
    match partition {
        "aws-cn" => "amazonaws.com.cn",
        "aws-eusc" => "amazonaws.eu",
        "aws-iso" => "c2s.ic.gov",
        "aws-iso-b" => "sc2s.sgov.gov",
        "aws-iso-e" => "cloud.adc-e.uk",
        "aws-iso-f" => "csp.hci.ic.gov",
        _ => "amazonaws.com",
    }
}

impl Client {
    async fn log_in(&self) -> Result<AwsCredential, BoxError> {
        #[expect(
            clippy::disallowed_methods,
            reason = "AWS passes these to a pod only through the environment"
        )]
        let env_var = |name| {
            std::env::var(name).map_err(|_| {
                format!(
                    "signer.aws has no `role`, and the environment variable {name} is not set; \
                         see docs/keys.md#aws-kms"
                )
            })
        };

        if let Some(role) = &self.aws.role {
            return self.assume_role(role).await;
        }
        if let Ok(key_id) = env_var("AWS_ACCESS_KEY_ID") {
            return Ok(AwsCredential {
                key_id,
                secret_key: env_var("AWS_SECRET_ACCESS_KEY")?,
                token: env_var("AWS_SESSION_TOKEN").ok(),
            });
        }

        // The Pod Identity agent runs on the pod's node and serves plain HTTP.
        let request = https::client_builder()
            .https_only(false)
            .no_proxy()
            .build()?
            .get(env_var("AWS_CONTAINER_CREDENTIALS_FULL_URI")?);
        let token = read_token(env_var("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?.as_ref())?;
        let response = response_body(request.header(AUTHORIZATION, &*token)).await?;

        Ok(AwsCredential {
            key_id: json_string(&response, "/AccessKeyId")?,
            secret_key: json_string(&response, "/SecretAccessKey")?,
            token: json_string(&response, "/Token").ok(),
        })
    }

    async fn assume_role(&self, role: &str) -> Result<AwsCredential, BoxError> {
        let token = read_token(&self.aws.token_file)?;
        let form = [
            ("Action", "AssumeRoleWithWebIdentity"),
            ("Version", "2011-06-15"),
            ("RoleArn", role),
            ("RoleSessionName", "gatepass"),
            ("WebIdentityToken", &token),
        ];
        let form = Serializer::new(String::new()).extend_pairs(form).finish();

        let response = response_body(
            self.http
                .post(self.sts.clone())
                .header(CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(form),
        )
        .await?;

        // The response is XML. The values are base64, so they need no unescaping.
        let element_text = |name: &str| {
            let content_and_rest = response
                .split_once(&format!("<{name}>"))
                .and_then(|(_, rest)| rest.split_once('<'));
            content_and_rest
                .map(|(content, _)| content.trim().to_owned())
                .ok_or(format!("the STS response has no {name}"))
        };
        Ok(AwsCredential {
            key_id: element_text("AccessKeyId")?,
            secret_key: element_text("SecretAccessKey")?,
            token: Some(element_text("SessionToken")?),
        })
    }

    /// Builds a KMS request and signs it with AWS Signature Version 4.
    fn signed_request(
        &self,
        credentials: &AwsCredential,
        action: &str,
        body: String,
    ) -> Result<RequestBuilder, BoxError> {
        let mut request = Request::post(self.kms.as_str())
            .header(CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("x-amz-target", format!("TrentService.{action}"))
            .body(body.clone().into())?;
        AwsAuthorizer::new(credentials, "kms", &self.region).try_authorize(&mut request, None)?;
        let headers = request.into_parts().0.headers;
        Ok(self.http.post(self.kms.clone()).headers(headers).body(body))
    }

    /// Calls a KMS action on the key, and decodes the base64 value at `pointer` in the response.
    async fn call(
        &self,
        action: &str,
        mut body: Value,
        pointer: &str,
    ) -> Result<Vec<u8>, BoxError> {
        body["KeyId"] = self.aws.key.clone().into();
        let response = self.credentials.send(
            || self.log_in(),
            |credentials| self.signed_request(credentials, action, body.to_string()),
        );
        Ok(BASE64.decode(json_string(&response.await?, pointer)?.as_bytes())?)
    }
}

impl KeyService for Client {
    fn name(&self) -> &'static str {
        "AWS KMS"
    }

    fn public_key(&self) -> BoxFuture<'_, Result<Vec<u8>, BoxError>> {
        Box::pin(self.call("GetPublicKey", json!({}), "/PublicKey"))
    }

    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, BoxError>> {
        // Send a digest: KMS limits messages to 4096 bytes, which a certificate with many groups
        // exceeds.
        let message = BASE64.encode(key.algorithm.digest(message).as_ref());
        let algorithm = match key.algorithm {
            KeyAlgorithm::EcdsaP256 => "ECDSA_SHA_256",
            KeyAlgorithm::EcdsaP384 => "ECDSA_SHA_384",
        };
        let body =
            json!({"Message": message, "MessageType": "DIGEST", "SigningAlgorithm": algorithm});
        Box::pin(self.call("Sign", body, "/Signature"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derives_endpoints_from_the_key_arn() {
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        for (partition, region, domain) in [
            ("aws", "eu-west-1", "amazonaws.com"),
            ("aws-us-gov", "us-gov-west-1", "amazonaws.com"),
            ("aws-cn", "cn-north-1", "amazonaws.com.cn"),
            ("aws-eusc", "eusc-de-east-1", "amazonaws.eu"),
        ] {
            let key = format!("arn:{partition}:kms:{region}:123456789012:key/1");
            let aws: Aws =
                serde_json::from_value(json!({"certificate": "ca.crt", "key": key})).unwrap();
            let client = aws.build(Path::new("")).unwrap();
            assert_eq!(
                client.kms.as_str(),
                format!("https://kms.{region}.{domain}/")
            );
            assert_eq!(
                client.sts.as_str(),
                format!("https://sts.{region}.{domain}/")
            );
        }
    }
}
