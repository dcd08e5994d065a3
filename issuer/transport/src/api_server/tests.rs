use axum::http::request::Builder;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::test_support::{acceptor_and_ca, read_head};
use super::*;
use crate::https;

/// Starts a server that responds to every request with these headers. Returns its URL and its
/// certificate, which is self-signed and marked as a CA.
async fn serve(headers: String) -> (String, String) {
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let certificate = params.self_signed(&key).unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(
        rustls::crypto::aws_lc_rs::default_provider().into(),
    )
    .with_safe_default_protocol_versions()
    .unwrap()
    .with_no_client_auth();
    let tls = tls.with_single_cert(
        vec![certificate.der().clone()],
        key.serialize_der().try_into().unwrap(),
    );
    let tls = TlsAcceptor::from(Arc::new(tls.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let response = format!("HTTP/1.1 201 Created\r\ncontent-length: 0\r\n{headers}\r\n");
        loop {
            let Ok(stream) = tls.accept(listener.accept().await.unwrap().0).await else {
                continue;
            };
            let mut lines = BufReader::new(stream).lines();
            while lines
                .next_line()
                .await
                .unwrap()
                .is_some_and(|line| !line.is_empty())
            {}
            lines
                .get_mut()
                .write_all(response.as_bytes())
                .await
                .unwrap();
            lines.get_mut().shutdown().await.unwrap();
        }
    });
    (url, certificate.pem())
}

async fn post(config: &Config) -> Result<Response<Body>, BoxError> {
    let request = Request::post("/").body(Body::empty()).unwrap();
    ApiServer::new(config).unwrap().send(request).await
}

#[tokio::test]
async fn accepts_maximum_number_of_warnings() {
    // The total length of these warnings is the API server's limit of 4,096 characters.
    let warnings = (0..1024).map(|number| format!("warning: 299 - \"{number:04}\"\r\n"));
    let (url, ca) = serve(warnings.collect()).await;
    let response = post(&anonymous_config(&url, Some(&ca)).unwrap())
        .await
        .unwrap();
    assert_eq!(response.headers().get_all("warning").iter().count(), 1024);
}

#[tokio::test]
async fn trusts_self_signed_certificate_only_if_pinned() {
    let ((url, ca), (_, other_ca)) = (serve(String::new()).await, serve(String::new()).await);
    for (trusted_ca, is_accepted) in [(&ca, true), (&other_ca, false)] {
        let response = post(&anonymous_config(&url, Some(trusted_ca)).unwrap()).await;
        assert_eq!(response.is_ok(), is_accepted);
        let response = https::client(Some(trusted_ca))
            .unwrap()
            .get(&url)
            .send()
            .await;
        assert_eq!(response.is_ok(), is_accepted);
    }
    let mut config = anonymous_config(&url, Some(&ca)).unwrap();
    config.tls_server_name = Some("other.example.com".into());
    let error = https::error_chain(&*post(&config).await.unwrap_err());
    assert!(error.contains("not valid for name"), "{error}");
}

/// The request line and headers that the server gets from this user of a kubeconfig.
async fn received_head(user: &str, request: Builder) -> String {
    let (tls, ca) = acceptor_and_ca();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let mut config = anonymous_config(&url, Some(&ca)).unwrap();
    config.auth_info = serde_saphyr::from_str(user).unwrap();

    let api_server = ApiServer::new(&config).unwrap();
    let request = request.body(Body::empty()).unwrap();
    tokio::spawn(async move { api_server.send(request).await });
    let (stream, _) = listener.accept().await.unwrap();
    read_head(&mut tls.accept(stream).await.unwrap()).await
}

/// The attributes that the server is asked to impersonate, if the kubeconfig sets all of them.
async fn impersonated_attributes(request: Builder) -> Vec<String> {
    let user =
        "{as: jörg, as-uid: ü1, as-groups: [dev, 運用], as-user-extra: {a.test/site: [Köln]}}";
    let head = received_head(user, request).await;

    let mut attributes: Vec<_> = head
        .lines()
        .filter_map(|line| line.strip_prefix("impersonate-"))
        .map(str::to_owned)
        .collect();
    attributes.sort_unstable();
    attributes
}

#[tokio::test]
async fn forwarded_user_gets_none_of_the_kubeconfigs_attributes() {
    let request = Request::get("/").header("impersonate-user", "carol");

    assert_eq!(impersonated_attributes(request).await, ["user: carol"]);
}

#[tokio::test]
async fn impersonates_the_kubeconfigs_user_in_utf_8() {
    assert_eq!(
        impersonated_attributes(Request::get("/")).await,
        [
            "extra-a.test%2fsite: Köln",
            "group: dev",
            "group: 運用",
            "uid: ü1",
            "user: jörg"
        ]
    );
}

/// Sends a request through an HTTPS proxy that has a password. Returns the proxy's connection.
async fn send_through_https_proxy(
    url: &str,
    ca_bundle: &str,
    request: Builder,
) -> (JoinHandle<Result<Response<Body>, BoxError>>, TcpStream) {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy_url = format!("https://user:secret@{}", proxy.local_addr().unwrap());
    let mut config = anonymous_config(url, Some(ca_bundle)).unwrap();
    config.proxy_url = Some(proxy_url.parse().unwrap());

    let api_server = ApiServer::new(&config).unwrap();
    let request = request.body(Body::empty()).unwrap();
    let call = tokio::spawn(async move { api_server.send(request).await });
    (call, proxy.accept().await.unwrap().0)
}

#[tokio::test]
async fn speaks_tls_to_an_https_proxy() {
    let (url, ca) = serve(String::new()).await;
    let (proxy, proxy_ca) = acceptor_and_ca();
    let (call, tcp) =
        send_through_https_proxy(&url, &[ca, proxy_ca].concat(), Request::get("/")).await;

    let mut client = proxy.accept(tcp).await.unwrap();
    let head = read_head(&mut client).await;
    let address = url.trim_start_matches("https://");
    assert!(head.starts_with(&format!("CONNECT {address} ")), "{head}");
    assert!(head.contains("Basic dXNlcjpzZWNyZXQ="), "{head}");

    let mut server = TcpStream::connect(address).await.unwrap();
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    tokio::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut server).await });
    assert_eq!(call.await.unwrap().unwrap().status(), 201);
}

#[tokio::test]
async fn shared_connection_does_not_offer_http2_to_the_proxy() {
    let (url, _) = serve(String::new()).await;
    let (proxy, proxy_ca) = acceptor_and_ca();
    let watch = Request::get("/").extension(AllowMultiplexing);
    let (_call, tcp) = send_through_https_proxy(&url, &proxy_ca, watch).await;

    let client = proxy.accept(tcp).await.unwrap();
    assert_eq!(client.get_ref().1.alpn_protocol().unwrap(), b"http/1.1");
}

#[tokio::test]
async fn refuses_an_untrusted_https_proxy() {
    let (url, ca) = serve(String::new()).await;
    let (proxy, _) = acceptor_and_ca();
    let (call, tcp) = send_through_https_proxy(&url, &ca, Request::get("/")).await;

    assert!(proxy.accept(tcp).await.is_err());
    let error = https::error_chain(&*call.await.unwrap().unwrap_err());
    assert!(error.contains("invalid peer certificate"), "{error}");
}

#[test]
fn connect_timeout_is_longer_for_hostnames() {
    for (url, expected) in [
        ("https://10.0.0.1", HANDSHAKE_TIMEOUT),
        ("https://[fd00::1]:6443", HANDSHAKE_TIMEOUT),
        ("https://api.example.com", CONNECT_TIMEOUT),
    ] {
        assert_eq!(
            connect_timeout(&anonymous_config(url, None).unwrap()),
            expected,
            "{url}"
        );
    }
}

#[test]
fn prefers_the_emulated_version() {
    for (git_version, emulated_minor, expected) in [
        ("v1.36.3-gke.100", Some("35"), Some(35)),
        ("v1.36.3", Some("35+"), Some(35)),
        ("v1.36.3", Some("36"), Some(36)),
        ("v1.32.0", None, Some(32)),
        ("unknown", None, None),
    ] {
        let version = Info {
            git_version: git_version.into(),
            emulation_minor: emulated_minor.map(Into::into),
            ..Info::default()
        };
        assert_eq!(
            effective_minor(&version),
            expected,
            "{git_version} {emulated_minor:?}"
        );
    }
}

#[tokio::test]
async fn sends_a_token_file_without_its_newline() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "secret\n").unwrap();
    let user = serde_json::json!({"tokenFile": file.path()}).to_string();

    let head = received_head(&user, Request::get("/")).await;

    assert!(head.contains("authorization: Bearer secret\r\n"), "{head}");
}

fn unconnected_config() -> Config {
    anonymous_config("https://127.0.0.1", Some(&acceptor_and_ca().1)).unwrap()
}

#[tokio::test]
async fn token_that_no_header_can_carry_is_an_error() {
    for token in ["secret-ä", "secret\n"] {
        let mut config = unconnected_config();
        config.auth_info.token = Some(token.into());

        let error = ApiServer::new(&config).map(drop).unwrap_err().to_string();

        assert!(
            error.contains("`token`") && !error.contains("secret"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn client_uses_the_pods_namespace() {
    let mut config = unconnected_config();
    config.default_namespace = "gatepass".into();

    let client = Endpoint::new(&config).unwrap().client();

    assert_eq!(client.default_namespace(), "gatepass");
}

#[tokio::test]
async fn ignores_the_namespace_of_a_kubeconfig() {
    let text = "
current-context: a
contexts: [{name: a, context: {cluster: a, user: a, namespace: long-gone}}]
clusters: [{name: a, cluster: {server: 'https://127.0.0.1'}}]
users: [{name: a, user: {}}]";

    let config = config_from_kubeconfig(Kubeconfig::from_yaml(text).unwrap()).await;

    assert_eq!(config.unwrap().default_namespace, "default");
}
