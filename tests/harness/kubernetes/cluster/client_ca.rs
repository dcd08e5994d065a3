//! The client CAs that an API server trusts: its bundle, and the list that it advertises in the TLS
//! handshake.

use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use rustls::client::ResolvesClientCert;
use rustls::pki_types::ServerName;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, SignatureScheme};

use super::Cluster;
use crate::net::http::tls_provider;
use crate::net::tls::roots;
use crate::system::process::{until, write_atomically};

/// Presents no client certificate, and records the CA names that the server accepts.
#[derive(Debug, Default)]
struct CaNameRecorder {
    subjects: Mutex<Vec<Vec<u8>>>,
}

impl ResolvesClientCert for CaNameRecorder {
    fn resolve(&self, subjects: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut recorded = self.subjects.lock().expect("the mutex is not poisoned");
        *recorded = subjects.iter().map(|subject| subject.to_vec()).collect();
        None
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl Cluster {
    /// Adds a client CA to the bundle, and waits until the API server has reloaded it.
    pub fn trust_client_ca(&self, pem: &str) {
        {
            let mut bundle = self.client_cas.lock().expect("the mutex is not poisoned");
            bundle.push_str(pem);
            write_atomically(&self.client_ca_file(), &bundle);
        }
        until("the API server has read the client CA bundle", || {
            // Read the bundle on every poll, because other tests may add CAs in the meantime.
            let bundle = self
                .client_cas
                .lock()
                .expect("the mutex is not poisoned")
                .clone();
            self.advertised_cas() == subjects(&bundle)
        });
    }

    /// The file that `--client-ca-file` names.
    pub fn client_ca_file(&self) -> PathBuf {
        self.dir.join("client-ca.crt")
    }

    /// Returns the client CA names from the API server's handshake. The API server trusts a new
    /// bundle before it advertises it, so every listed CA is already trusted.
    fn advertised_cas(&self) -> Vec<Vec<u8>> {
        let recorder = Arc::new(CaNameRecorder::default());
        let config = ClientConfig::builder_with_provider(tls_provider())
            .with_safe_default_protocol_versions()
            .expect("the crypto provider supports the default TLS versions")
            .with_root_certificates(roots(&self.ca))
            .with_client_cert_resolver(Arc::clone(&recorder) as Arc<dyn ResolvesClientCert>);
        let name = ServerName::try_from("localhost").expect("a name");
        let mut tls =
            ClientConnection::new(Arc::new(config), name).expect("a usable configuration");
        let address = self.url.trim_start_matches("https://");
        let mut tcp = TcpStream::connect(address).expect("the API server listens");
        tls.complete_io(&mut tcp)
            .expect("a handshake without a certificate succeeds");
        let mut ca_names = recorder
            .subjects
            .lock()
            .expect("the mutex is not poisoned")
            .clone();
        ca_names.sort();
        ca_names
    }
}

fn subjects(bundle: &str) -> Vec<Vec<u8>> {
    let mut subjects: Vec<_> = roots(bundle)
        .subjects()
        .into_iter()
        .map(|name| name.as_ref().to_vec())
        .collect();
    subjects.sort();
    subjects
}
