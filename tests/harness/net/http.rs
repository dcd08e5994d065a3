//! A small blocking HTTP client for the harness itself, used for readiness checks, the identity
//! provider's control API and raw requests.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use reqwest::header::HeaderMap;
use reqwest::{Certificate, Identity, Method, Response, StatusCode, redirect};
use tokio::runtime::Runtime;

use crate::system::process::HANG_TIMEOUT;

/// Waits until the gateway closes a watch, by aborting it or with a last event. Panics if the API
/// server ends the watch instead.
#[track_caller]
pub fn wait_until_closed(watch: Response) {
    let body =
        runtime().block_on(async { tokio::time::timeout(HANG_TIMEOUT, watch.bytes()).await });
    if let Ok(body) = body.expect("the watch is closed before the timeout") {
        let body = String::from_utf8_lossy(&body);
        let last_event = body.lines().last().unwrap_or_default();
        assert!(
            last_event.contains(r#""ERROR""#) && last_event.contains("Gatepass: "),
            "{body}"
        );
    }
}

/// A fully read response.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// Parses the body as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| {
            panic!(
                "invalid JSON ({error}): {}",
                String::from_utf8_lossy(&self.body)
            )
        })
    }
}

/// A client that trusts only the given CAs, follows no redirects and uses no proxy.
#[derive(Clone, Debug)]
pub struct Http {
    client: reqwest::Client,
}

/// The runtime that every blocking call of the harness runs on.
pub fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .expect("a runtime starts")
    })
}

/// Returns the crypto provider for all TLS in the harness.
pub fn tls_provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

impl Http {
    /// Creates a client that trusts only the CAs in the PEM bundle `ca`.
    ///
    /// Clients use HTTP/1.1, so that each open response has its own connection and no stream limit
    /// applies.
    pub fn trusting(ca: &str) -> Self {
        // Only the first call installs the provider. Later calls find the same one already
        // installed.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let roots = Certificate::from_pem_bundle(ca.as_bytes()).expect("a PEM bundle");
        let client = reqwest::Client::builder()
            .http1_only()
            .tls_certs_only(roots)
            .no_proxy()
            .redirect(redirect::Policy::none())
            .timeout(HANG_TIMEOUT)
            .build()
            .expect("the client configuration is valid");
        Self { client }
    }

    /// Creates a client that presents a client certificate. All arguments are PEM.
    pub fn with_client_cert(ca: &str, certificate: &str, key: &str) -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let roots = Certificate::from_pem_bundle(ca.as_bytes()).expect("a PEM bundle");
        let identity = Identity::from_pem(format!("{certificate}\n{key}").as_bytes())
            .expect("a certificate and its key");
        let client = reqwest::Client::builder()
            .http1_only()
            .tls_certs_only(roots)
            .identity(identity)
            .no_proxy()
            .redirect(redirect::Policy::none())
            .timeout(HANG_TIMEOUT)
            .build()
            .expect("the client configuration is valid");
        Self { client }
    }

    /// A client for plain HTTP on loopback.
    pub fn plain() -> Self {
        Self::trusting("")
    }

    /// Sends one request. Transport errors are returned as strings.
    pub fn send(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<HttpResponse, String> {
        runtime().block_on(self.send_async(method, url, headers, body))
    }

    /// Like `send`, for use inside the runtime.
    pub async fn send_async(
        &self,
        method: &str,
        url: &str,
        headers: &[(&str, &str)],
        body: Vec<u8>,
    ) -> Result<HttpResponse, String> {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let mut request = self.client.request(method, url).body(body);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response: Response = request.send().await.map_err(|error| format!("{error:?}"))?;
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        let body = response
            .bytes()
            .await
            .map_err(|error| format!("{error:?}"))?
            .to_vec();
        Ok(HttpResponse {
            status,
            headers,
            body,
        })
    }

    /// Sends a GET request without reading the response body.
    pub fn open(&self, url: &str, headers: &[(&str, &str)]) -> Response {
        let mut request = self.client.get(url).timeout(Duration::from_secs(600));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        runtime()
            .block_on(async { request.send().await })
            .expect("the server responds")
    }

    /// Returns whether `GET url` responds with 200.
    pub fn responds_ok(&self, url: &str) -> bool {
        self.send("GET", url, &[], Vec::new())
            .is_ok_and(|response| response.status == StatusCode::OK.as_u16())
    }

    /// POSTs JSON, asserts status 200, and parses the JSON response.
    pub fn post_json(&self, url: &str, body: &serde_json::Value) -> serde_json::Value {
        // Do not reuse connections: Node.js closes one after five idle seconds, even if a request
        // is already in transit.
        let headers = [
            ("content-type", "application/json"),
            ("connection", "close"),
        ];
        let response = self
            .send("POST", url, &headers, body.to_string().into_bytes())
            .unwrap_or_else(|error| panic!("{url}: {error}"));
        assert_eq!(
            response.status,
            200,
            "{url}: {}",
            String::from_utf8_lossy(&response.body)
        );
        response.json()
    }
}

/// Returns a free port. The port is below the kernel's ephemeral range, in a block reserved for
/// this process, so no other test or outgoing connection takes it before the caller binds it.
pub fn free_port() -> u16 {
    const BLOCK_SIZE: u16 = 2_000;
    /// A process reserves a block by listening on its first port.
    static RESERVED_BLOCK: OnceLock<(TcpListener, u16)> = OnceLock::new();
    static NEXT_OFFSET: AtomicU16 = AtomicU16::new(0);
    let listen = |port| TcpListener::bind(("127.0.0.1", port)).ok();
    let (_, first_port) = RESERVED_BLOCK.get_or_init(|| {
        let mut blocks = (12_000..32_000).step_by(BLOCK_SIZE.into());
        let free_block = blocks.find_map(|first_port| Some((listen(first_port)?, first_port)));
        free_block.expect("a block of ports is free")
    });
    loop {
        let port = first_port + 1 + NEXT_OFFSET.fetch_add(1, Ordering::Relaxed) % (BLOCK_SIZE - 1);
        if listen(port).is_some() {
            return port;
        }
    }
}
