//! Raw TLS connections, to observe a server's reaction to a client certificate without an HTTP
//! client in between.

use std::io::Read as _;
use std::net::TcpStream;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{AlertDescription, ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::net::http::tls_provider;
use crate::net::pki::Identity;
use crate::system::process::HANG_TIMEOUT;

/// Parses a PEM bundle into a root store.
pub fn roots(bundle: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(bundle.as_bytes()) {
        roots
            .add(certificate.expect("the harness writes PEM"))
            .expect("the certificate is a valid trust anchor");
    }
    roots
}

/// Builds a client configuration that trusts `ca` and optionally presents `identity`.
pub fn client_config(ca: &str, identity: Option<&Identity>) -> ClientConfig {
    let config = ClientConfig::builder_with_provider(tls_provider())
        .with_safe_default_protocol_versions()
        .expect("the crypto provider supports the default TLS versions")
        .with_root_certificates(roots(ca));
    match identity {
        None => config.with_no_client_auth(),
        Some(identity) => {
            let chain: Result<_, _> =
                CertificateDer::pem_slice_iter(identity.certificate.as_bytes()).collect();
            let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).expect("a key");
            config
                .with_client_auth_cert(chain.expect("PEM"), key)
                .expect("a certificate and its key")
        }
    }
}

/// Connects to `address` (`localhost:port`), optionally presenting `identity`, and returns the
/// server's alert. Returns `None` if the server closes the connection without an alert or waits for
/// a request.
///
/// In TLS 1.3 the client completes the handshake before the server has verified its certificate
/// (RFC 8446, section 4.4.2.4), so the alert arrives afterwards. This function sends no data:
/// unread data would make the server reset the connection, and the alert would be lost.
pub fn alert(ca: &str, identity: Option<&Identity>, address: &str) -> Option<AlertDescription> {
    let error = connect(ca, identity, address).read(&mut [0]).err()?;
    match error.get_ref()?.downcast_ref()? {
        rustls::Error::AlertReceived(alert) => Some(*alert),
        _ => None,
    }
}

/// Opens a connection. The first read, write or flush performs the handshake.
pub fn connect(
    ca: &str,
    identity: Option<&Identity>,
    address: &str,
) -> StreamOwned<ClientConnection, TcpStream> {
    let config = client_config(ca, identity);
    let name = ServerName::try_from("localhost").expect("a valid server name");
    let tls = ClientConnection::new(Arc::new(config), name).expect("a usable configuration");

    let tcp = TcpStream::connect(address).expect("the server listens");
    tcp.set_read_timeout(Some(HANG_TIMEOUT))
        .expect("the timeout is not zero");
    StreamOwned::new(tls, tcp)
}
