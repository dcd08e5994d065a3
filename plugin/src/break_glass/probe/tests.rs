use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::thread;

use gatepass_client::os::runtime::block_on;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig, ServerConnection, Stream};
use time::macros::datetime;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use super::*;

struct Ca {
    issuer: Issuer<'static, KeyPair>,
    der: CertificateDer<'static>,
    pem: String,
}

impl Ca {
    fn new(name: &str) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.distinguished_name.push(DnType::CommonName, name);
        let certificate = params.self_signed(&key).unwrap();
        Self {
            der: certificate.der().clone(),
            pem: certificate.pem(),
            issuer: Issuer::new(params, key),
        }
    }

    fn subject(&self) -> Vec<u8> {
        let (_, certificate) = X509Certificate::from_der(&self.der).unwrap();
        certificate.subject().as_raw().to_vec()
    }
}

/// Starts a fake API server that sends one response. If `client_cas` is `None`, it requests no
/// client certificate.
fn start_api_server(server_ca: &Ca, client_cas: Option<&[&Ca]>, response: &'static str) -> String {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap();
    let builder = match client_cas {
        None => builder.with_no_client_auth(),
        Some(cas) => {
            let mut roots = RootCertStore::empty();
            for ca in cas {
                roots.add(ca.der.clone()).unwrap();
            }
            let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider);
            builder.with_client_cert_verifier(verifier.allow_unauthenticated().build().unwrap())
        }
    };
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let params = CertificateParams::new(vec!["127.0.0.1".into()]).unwrap();
    let certificate = params.signed_by(&key, &server_ca.issuer).unwrap();
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let config = builder
        .with_single_cert(vec![certificate.der().clone()], key)
        .unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        let (mut tcp, _) = listener.accept().unwrap();
        let mut tls = ServerConnection::new(config.into()).unwrap();
        let mut stream = Stream::new(&mut tls, &mut tcp);
        let mut request = [0; 4096];
        // A client that does not trust the server sends no request.
        let Ok(length) = stream.read(&mut request) else {
            return;
        };
        let request = String::from_utf8_lossy(&request[..length]).into_owned();
        assert!(
            request.starts_with("GET /v1/cluster HTTP/1.1\r\n"),
            "{request}"
        );
        assert!(
            !request.to_lowercase().contains("authorization"),
            "{request}"
        );
        stream.write_all(response.as_bytes()).unwrap();
        stream.conn.send_close_notify();
        let _ = stream.flush();
        let _ = stream.read(&mut [0; 64]);
    });
    url
}

const UNAUTHORIZED: &str =
    "HTTP/1.1 401 Unauthorized\r\nDate: Sun, 22 Nov 2026 02:03:04 GMT\r\nContent-Length: 0\r\n\r\n";

fn probe_blocking(url: &str, ca: &Ca) -> Result<ProbeResponse, ProbeError> {
    block_on(probe(&Endpoint::new(url, Some(&ca.pem)), PROBE_TIMEOUT)).unwrap()
}

#[test]
fn reads_optional_date_from_any_response() {
    let ca = Ca::new("serving");
    let time = Some(datetime!(2026-11-22 02:03:04 UTC));
    let redirect = "HTTP/1.1 302 Found\r\nDate: Sun, 22 Nov 2026 02:03:04 GMT\r\n\
        Location: https://127.0.0.1:1/\r\n\
        Content-Length: 0\r\n\r\n";
    let no_date = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    let invalid_date = "HTTP/1.1 200 OK\r\nDate: tomorrow\r\nContent-Length: 0\r\n\r\n";
    for (response, expected) in [
        (UNAUTHORIZED, time),
        (redirect, time),
        (no_date, None),
        (invalid_date, None),
    ] {
        let url = start_api_server(&ca, None, response);
        assert_eq!(
            probe_blocking(&url, &ca).unwrap().unverified_time,
            expected,
            "{response}"
        );
    }
}

#[test]
fn reports_advertised_client_cas() {
    let (server_ca, kit_ca, other_ca) = (Ca::new("serving"), Ca::new("kit"), Ca::new("other"));
    let trusts = |client_cas: Option<&[&Ca]>| {
        let url = start_api_server(&server_ca, client_cas, UNAUTHORIZED);
        probe_blocking(&url, &server_ca)
            .unwrap()
            .trusts(&kit_ca.subject())
    };
    assert_eq!(trusts(Some(&[&other_ca, &kit_ca])), CaTrust::Yes);
    assert_eq!(trusts(Some(&[&other_ca])), CaTrust::No);
    assert!(matches!(trusts(None), CaTrust::Unknown(_)));
    let empty_ca_list = ProbeResponse {
        is_gateway: false,
        issuer: None,
        unverified_time: None,
        client_cas: Some(Vec::new()),
    };
    assert!(matches!(
        empty_ca_list.trusts(&kit_ca.subject()),
        CaTrust::Unknown(_)
    ));
}

#[test]
fn rejects_server_from_another_ca() {
    let (server_ca, other_ca) = (Ca::new("serving"), Ca::new("serving"));
    let url = start_api_server(&server_ca, None, UNAUTHORIZED);
    assert!(
        probe_blocking(&url, &other_ca)
            .unwrap_err()
            .is_unexpected_ca()
    );
}

#[test]
fn times_out_on_silent_server() {
    let ca = Ca::new("serving");
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let endpoint = Endpoint::new(&url, Some(&ca.pem));
    let probe_future = probe(&endpoint, Duration::from_millis(200));
    let error = block_on(probe_future).unwrap().unwrap_err();
    assert!(matches!(error, ProbeError::Timeout { .. }), "{error}");
}

#[test]
fn rejects_invalid_url_or_ca() {
    let ca = Ca::new("serving");
    for url in [
        "",
        "http://api",
        "https://a@b",
        "https://a?b",
        "https://a#b",
        "mailto:a",
        "\u{1b}",
    ] {
        let error = probe_blocking(url, &ca).unwrap_err();
        assert!(matches!(error, ProbeError::Url(_)), "{url:?}");
        assert!(
            gatepass_client::text::escape::is_plain(&error.to_string()),
            "{error}"
        );
    }
    let result = block_on(probe(
        &Endpoint::new("https://127.0.0.1:1", Some("no PEM")),
        PROBE_TIMEOUT,
    ))
    .unwrap();
    assert!(matches!(result, Err(ProbeError::Ca(..))));
}

#[test]
fn allows_a_server_with_a_path() {
    assert!(is_plain_https("https://api/k8s/c-1/"));
}

/// Runs another test in a child process, because the proxy comes from the environment.
#[test]
fn bypasses_proxy_for_loopback_like_kubectl() {
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("reports_advertised_client_cas")
        .env("HTTPS_PROXY", "http://127.0.0.1:1")
        .env_remove("NO_PROXY")
        .env_remove("no_proxy")
        .output();
    let stdout = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(stdout.contains("ok. 1 passed"), "{stdout}");
}
