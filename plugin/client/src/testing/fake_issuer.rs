//! A fake issuer for tests that serves scripted responses on a loopback port.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64URL_NOPAD;
use gatepass_api::gateway::probe;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, PublicKeyData as _};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::{ServerConfig, ServerConnection, Stream};
use serde_json::{Value, json};

/// A request that the fake server received.
pub struct RecordedRequest {
    pub path: String,
    pub authorization: Option<String>,
    pub proof: Value,
    pub body: Vec<u8>,
}

/// Makes [`fake_server`] hold the connection open without responding.
pub const NO_RESPONSE: (u16, Value) = (0, Value::Null);

/// Placeholder in a response for the server's own URL.
pub const OWN_URL: &str = "https://itself.invalid";

/// Placeholder in a response for the server's own CA.
pub const OWN_CA: &str = "its CA";

/// An issuer or identity provider that serves its scripted responses in order, then stops
/// listening.
pub struct FakeServer {
    pub url: String,
    pub ca: String,
    /// The CA's public key hash, as used by `kubeadm join`.
    pub ca_hash: [u8; 32],
    pub requests: mpsc::Receiver<RecordedRequest>,
}

impl FakeServer {
    /// Waits for the next recorded request.
    pub fn next(&self) -> RecordedRequest {
        self.requests
            .recv_timeout(Duration::from_secs(180))
            .expect("a request arrives")
    }
}

/// Waits until each server has received a request, and then advances tokio's clock by `timeout`.
/// The clock cannot stay paused, because it would then also skip ahead during TLS handshakes.
pub async fn time_out_requests(servers: &[FakeServer], timeout: Duration) {
    let start = tokio::time::Instant::now();
    for server in servers {
        while server.requests.try_recv().is_err() {
            assert!(
                start.elapsed() < timeout,
                "the requests are not sent at the same time"
            );
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    tokio::time::pause();
    tokio::time::advance(timeout).await;
    tokio::time::resume();
}

fn decode_claims(proof: &str) -> Value {
    let claims = proof.split('.').nth(1).unwrap_or_default();
    serde_json::from_slice(&BASE64URL_NOPAD.decode(claims.as_bytes()).unwrap()).unwrap()
}

/// Reads one request, including its body. Returns `None` if the connection ends first.
pub(super) fn read_request(stream: &mut impl std::io::Read) -> Option<RecordedRequest> {
    let (mut bytes, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        let count = stream.read(&mut chunk).ok().filter(|count| *count > 0)?;
        bytes.extend_from_slice(&chunk[..count]);
        let Some(head_end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else {
            continue;
        };
        let head = String::from_utf8(bytes[..head_end].to_vec()).unwrap();
        let header = |name: &str| {
            head.lines()
                .filter_map(|line| line.split_once(": "))
                .find(|(header_name, _)| header_name.eq_ignore_ascii_case(name))
                .map(|(_, value)| value.to_owned())
        };
        let length = header("content-length").map_or(0, |length| length.parse().unwrap());
        if bytes.len() - head_end - 4 == length {
            return Some(RecordedRequest {
                path: head.split(' ').nth(1).unwrap().into(),
                authorization: header("authorization"),
                proof: header("dpop").map_or(Value::Null, |proof| decode_claims(&proof)),
                body: bytes.split_off(head_end + 4),
            });
        }
    }
}

/// Returns a TLS configuration for 127.0.0.1, and its self-signed certificate.
pub(super) fn tls_config(key: &KeyPair) -> (Arc<ServerConfig>, String) {
    let mut params = CertificateParams::new(vec!["127.0.0.1".into()]).unwrap();
    // Mark the self-signed certificate as a CA, as `openssl req -x509` does.
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let certificate = params.self_signed(key).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der())),
        )
        .unwrap();

    // Pins are stored with LF line endings on every platform.
    (Arc::new(config), certificate.pem().replace("\r\n", "\n"))
}

/// Starts a server on a free port.
pub fn fake_server(responses: Vec<(u16, Value)>) -> FakeServer {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    fake_server_with_key(&key, responses)
}

/// Like [`fake_server`], with this key in its certificate.
pub fn fake_server_with_key(key: &KeyPair, responses: Vec<(u16, Value)>) -> FakeServer {
    let (config, ca) = tls_config(key);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let (sender, receiver) = mpsc::channel();
    let (own_url, own_ca) = (url.clone(), ca.clone());
    thread::spawn(move || {
        let mut stalled_connections = Vec::new();
        let mut responses = responses.into_iter().peekable();
        while responses.peek().is_some() {
            let (mut tcp, _) = listener.accept().unwrap();
            let mut tls = ServerConnection::new(config.clone()).unwrap();
            let mut stream = Stream::new(&mut tls, &mut tcp);
            // The plugin connects to the issuer during a refresh, and hangs up if the refresh fails.
            let Some(request) = read_request(&mut stream) else {
                continue;
            };
            // Respond to connectivity probes with 404, without consuming a scripted response.
            let (status, body) = if request.path == probe::PATH {
                problem(404, "not_found", "")
            } else {
                let _ = sender.send(request);
                responses.next().unwrap()
            };
            if status == NO_RESPONSE.0 {
                stalled_connections.push(tcp);
                continue;
            }
            let body = match body {
                _ if status == 204 => String::new(),
                Value::String(text) => text,
                body => body.to_string(),
            };
            let body = body.replace(OWN_URL, &own_url).replace(OWN_CA, &own_ca);
            let response = format!(
                "HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            );
            let _ = stream.write_all(response.as_bytes());
            stream.conn.send_close_notify();
            let _ = stream.flush();
            let _ = stream.read(&mut [0; 64]);
        }
        // Keep the unanswered connections open until the process exits.
        while !stalled_connections.is_empty() {
            thread::park();
        }
    });
    let ca_hash = digest(&SHA256, &key.subject_public_key_info());
    FakeServer {
        url,
        ca,
        ca_hash: ca_hash.as_ref().try_into().unwrap(),
        requests: receiver,
    }
}

/// An error response with a problem document.
pub fn problem(status: u16, code: &str, server_time: &str) -> (u16, Value) {
    let body = json!({
        "type": format!("urn:gatepass:problem:{code}"),
        "title": "t",
        "status": status,
        "code": code,
        "detail": "d",
        "requestId": "r",
        "serverTime": server_time,
    });
    (status, body)
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;
    use crate::http::{self, Request, Trust};

    #[tokio::test]
    async fn outlasts_a_client_that_hangs_up_before_its_request() {
        let server = fake_server(vec![(200, json!({}))]);
        drop(TcpStream::connect(server.url.trim_start_matches("https://")).unwrap());

        let trust = Trust {
            ca: Some(&server.ca),
            proxy_ca: None,
        };
        let client = http::connector(&server.url, None, trust, None).unwrap();
        let response = client.send(Request::get("/"), &[]).await.unwrap();

        assert_eq!(response.status(), 200);
    }
}
