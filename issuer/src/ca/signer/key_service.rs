//! Shared code for CA keys that are in an SSH agent or a key service.

use std::fmt::Debug;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, Either, select_ok};
use gatepass_algorithm::{KeyAlgorithm, is_signed_by};
use gatepass_core::encoding::escape::sanitize;
use gatepass_core::refusal::Refusal;
use gatepass_core::timestamp::Timestamp;
use gatepass_http::CONNECT_TIMEOUT;
use gatepass_text::Reader;
use gatepass_transport::https::error_chain;
use rcgen::ExtendedKeyUsagePurpose::ClientAuth;
use reqwest::{RequestBuilder, Response, StatusCode};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tower::BoxError;
use zeroize::Zeroizing;

use super::CaCertificate;
use crate::ca::pki;

/// The public half of a key in a service.
pub(crate) struct PublicKey {
    pub(super) algorithm: KeyAlgorithm,
    /// The uncompressed point.
    pub(super) point: Vec<u8>,
}

impl PublicKey {
    /// Parses an uncompressed point, or a SubjectPublicKeyInfo in DER, which ends with one.
    fn parse(key: &[u8]) -> Result<Self, &'static str> {
        let algorithm =
            KeyAlgorithm::of_public_key(key).ok_or("the key is not ECDSA with P-256 or P-384")?;
        let point = key[key.len().saturating_sub(algorithm.point_len())..].to_vec();
        Ok(Self { algorithm, point })
    }
}

/// A service that signs with a non-exportable key.
pub(crate) trait KeyService: Debug + Send + Sync {
    /// The name to show in messages.
    fn name(&self) -> &'static str;

    /// Timeout for one operation, including DNS lookups and a login. It is shorter than the
    /// plugin's request timeout, so that users see a signer error instead of a generic timeout.
    fn timeout(&self) -> Duration {
        CONNECT_TIMEOUT
    }

    /// The public key: an uncompressed point, or SubjectPublicKeyInfo in DER.
    fn public_key(&self) -> BoxFuture<'_, Result<Vec<u8>, BoxError>>;

    /// Signs `message` with the algorithm of `key`, and returns the signature in DER.
    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a [u8],
    ) -> BoxFuture<'a, Result<Vec<u8>, BoxError>>;
}

/// Requests a signature from the service and verifies it against the CA's public `key`.
pub(super) async fn verified_signature(
    service: &dyn KeyService,
    key: &[u8],
    message: &[u8],
) -> Result<Vec<u8>, Refusal> {
    with_timeout(service, async {
        let signature = service.sign(&PublicKey::parse(key)?, message).await?;
        // If the service signed with the wrong key, fail here, so that the plugin does not replace
        // a working certificate with a broken one.
        if !is_signed_by(key, message, &signature) {
            let problem = "the signing key does not match the CA certificate; check the key and \
                certificate under `signer`";
            return Err(problem.into());
        }
        Ok(signature)
    })
    .await
}

async fn with_timeout<T>(
    service: &dyn KeyService,
    operation: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, Refusal> {
    let limit = service.timeout();
    let result = timeout(limit, operation)
        .await
        .unwrap_or_else(|_| Err(format!("timed out after {limit:?}").into()));
    result.map_err(|error| Refusal::Signer {
        service: service.name(),
        cause: error_chain(&*error),
    })
}

#[derive(PartialEq)]
pub(crate) enum KeyMatch {
    Same,
    Different,
    /// The certificate is unusable, or the key cannot be fetched.
    Unknown,
}

/// Compares the service's key with that of the first certificate in `pem`.
pub(crate) async fn compare_key(service: &dyn KeyService, pem: &str, now: Timestamp) -> KeyMatch {
    let Ok(ca) = CaCertificate::from_pem(pem, now) else {
        return KeyMatch::Unknown;
    };

    let is_certified = |key: PublicKey| ca.public_key().ends_with(&key.point);
    match with_timeout(service, service.public_key()).await {
        Ok(key) if PublicKey::parse(&key).is_ok_and(is_certified) => KeyMatch::Same,
        Ok(_) => KeyMatch::Different,
        Err(_) => KeyMatch::Unknown,
    }
}

/// Creates a self-signed CA certificate for the service's key and returns it as PEM.
pub(crate) async fn create_ca(
    service: Arc<dyn KeyService>,
    name: String,
    now: Timestamp,
) -> Result<String, BoxError> {
    /// Adapts a key service to rcgen. rcgen signs synchronously, so this type must not be used on
    /// the runtime's worker threads.
    struct RcgenKey(Arc<dyn KeyService>, PublicKey);

    impl rcgen::PublicKeyData for RcgenKey {
        fn der_bytes(&self) -> &[u8] {
            &self.1.point
        }

        fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
            pki::rcgen_algorithm(self.1.algorithm)
        }
    }

    impl rcgen::SigningKey for RcgenKey {
        fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
            let signature =
                Handle::current().block_on(verified_signature(&*self.0, &self.1.point, message));
            signature.map_err(|_| rcgen::Error::RemoteKeyError)
        }
    }

    let key = with_timeout(&*service, service.public_key()).await?;
    // Sign a test message first, to report why signing fails: rcgen's `RemoteKeyError` cannot carry
    // the cause.
    verified_signature(&*service, &key, b"gatepass: a trial").await?;

    let key = PublicKey::parse(&key)?;
    let ca = tokio::task::spawn_blocking(move || {
        pki::self_signed_ca(RcgenKey(service, key), &name, &[ClientAuth], now)
    });
    Ok(ca.await??.pem())
}

/// Caches the issuer's credentials for a key service.
pub(super) struct CredentialCache<T>(Mutex<Option<(Instant, Arc<T>)>>);

impl<T> Debug for CredentialCache<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CredentialCache(..)")
    }
}

impl<T> CredentialCache<T> {
    pub(super) fn new() -> Self {
        Self(Mutex::default())
    }

    /// Sends a request, logging in first if necessary. A 4xx response may mean that the credentials
    /// have expired, so in that case this method logs in again and retries once.
    pub(super) async fn send<F: Future<Output = Result<T, BoxError>>>(
        &self,
        log_in: impl Fn() -> F,
        build_request: impl Fn(&T) -> Result<RequestBuilder, BoxError>,
    ) -> Result<Zeroizing<String>, BoxError> {
        /// Limits the login rate when a service rejects every request.
        const MIN_LOGIN_INTERVAL: Duration = Duration::from_secs(1);

        let get_credentials = async |max_age: Duration| {
            let mut cached = self.0.lock().await;
            if let Some((_, credentials)) = cached
                .as_ref()
                .filter(|(cached_at, _)| cached_at.elapsed() < max_age)
            {
                return Ok::<_, BoxError>(Arc::clone(credentials));
            }
            let credentials = Arc::new(log_in().await?);
            *cached = Some((Instant::now(), Arc::clone(&credentials)));
            Ok(credentials)
        };

        match response_body(build_request(&*get_credentials(Duration::MAX).await?)?).await {
            Err(RequestError::Status(status, _)) if status.is_client_error() => {}
            response => return Ok(response?),
        }
        Ok(response_body(build_request(&*get_credentials(MIN_LOGIN_INTERVAL).await?)?).await?)
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error("the server returned {0}: {1}")]
    Status(StatusCode, String),
}

/// Sends the request and returns the response body if the status is 2xx.
pub(super) async fn response_body(
    request: RequestBuilder,
) -> Result<Zeroizing<String>, RequestError> {
    let response = send(request).await?;
    match (response.status(), response.text().await?) {
        (status, text) if status.is_success() => Ok(text.into()),
        (status, text) => Err(RequestError::Status(
            status,
            sanitize(text.trim(), 300).into_owned(),
        )),
    }
}

/// Sends a request a second time if its connection, which may have been idle, seems to be dead.
async fn send(request: RequestBuilder) -> reqwest::Result<Response> {
    /// After a failover, the old server's connections neither respond nor close.
    const SILENCE_LIMIT: Duration = Duration::from_secs(3);

    let Some(second) = request.try_clone() else {
        return request.send().await;
    };

    let mut first = pin!(request.send());
    match timeout(SILENCE_LIMIT, &mut first).await {
        Ok(Err(error)) if !error.is_connect() => second.send().await,
        Ok(result) => result,
        // The first attempt may only be waiting for a slow name server.
        Err(_) => {
            let second = pin!(second.send());
            let (response, _) = select_ok([Either::Left(first), Either::Right(second)]).await?;
            Ok(response)
        }
    }
}

/// Reads a token file. Call this for every login instead of caching the result, because the kubelet
/// rotates the token.
pub(super) fn read_token(file: &Path) -> Result<Zeroizing<String>, String> {
    let text = Reader::SMALL
        .read(file)
        .map_err(|error| format!("failed to read the token file: {error}"))?;
    Ok(text.trim().to_owned().into())
}

pub(super) fn json_string(response: &str, pointer: &str) -> Result<String, BoxError> {
    let response: serde_json::Value = serde_json::from_str(response)?;
    let value = response.pointer(pointer).and_then(|value| value.as_str());
    Ok(value
        .ok_or(format!("the JSON response has no string at {pointer}"))?
        .to_owned())
}

#[cfg(test)]
mod tests {
    use gatepass_transport::api_server::test_support::read_head;
    use gatepass_transport::https;
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    const RESPONSE: &[u8] = b"HTTP/1.1 204 No Content\r\n\r\n";

    enum Fate {
        Closed,
        Silent,
        Answered,
    }

    /// Whether a request succeeds at a server whose connections meet these fates, in turn.
    async fn succeeds(fates: &'static [Fate]) -> bool {
        let _ = gatepass_http::tls::provider().install_default();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let server = tokio::spawn(async move {
            let mut open_streams = Vec::new();
            for fate in fates {
                let (mut stream, _) = listener.accept().await.unwrap();
                read_head(&mut stream).await;
                match fate {
                    Fate::Closed => continue,
                    Fate::Silent => {}
                    Fate::Answered => stream.write_all(RESPONSE).await.unwrap(),
                }
                open_streams.push(stream);
            }
            open_streams
        });
        let client = https::client_builder().no_proxy().https_only(false);

        let response = response_body(client.build().unwrap().get(url)).await;
        server.abort();
        response.is_ok()
    }

    #[tokio::test]
    async fn repeats_a_request_once_if_its_connection_is_dead() {
        assert!(succeeds(&[Fate::Closed, Fate::Answered]).await);
        assert!(succeeds(&[Fate::Silent, Fate::Answered]).await);
        assert!(!succeeds(&[Fate::Closed, Fate::Closed, Fate::Answered]).await);
    }
}
