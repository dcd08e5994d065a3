//! One HTTP/2 connection with the flow control of client-go. The caller decides when each request
//! continues or is cancelled.

use std::sync::Arc;

use axum::BoxError;
use axum::body::Bytes;
use axum::http::Request;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, RecvStream, SendStream};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::net::http::runtime;
use crate::net::pki::Identity;
use crate::net::tls::client_config;
use crate::system::process::HANG_TIMEOUT;

pub struct Http2Client(SendRequest<Bytes>);

/// A request whose response has not been read yet.
pub struct OpenRequest {
    response: ResponseFuture,
    upload: SendStream<Bytes>,
}

/// A response whose body has not been read yet.
pub struct OpenResponse {
    pub status: u16,
    body: RecvStream,
}

#[track_caller]
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let result = runtime().block_on(async { timeout(HANG_TIMEOUT, future).await });
    result.expect("the server does not hang")
}

impl Http2Client {
    /// Connects to a loopback port, and waits for the response to a first request.
    pub fn connect(port: u16, ca: &str, identity: &Identity) -> Self {
        let mut config = client_config(ca, Some(identity));
        config.alpn_protocols = vec![b"h2".to_vec()];

        let sender = block_on(async {
            let tcp = TcpStream::connect(("127.0.0.1", port)).await?;
            tcp.set_nodelay(true)?;
            let tls = TlsConnector::from(Arc::new(config));
            let tls = tls.connect("localhost".try_into()?, tcp).await?;

            let (sender, connection) = h2::client::Builder::new()
                .initial_window_size(4 << 20)
                .initial_connection_window_size(1 << 30)
                .max_concurrent_reset_streams(100)
                .handshake(tls)
                .await?;
            tokio::spawn(connection);
            Ok::<_, BoxError>(sender)
        });

        let client = Self(sender.expect("the server accepts the connection"));
        assert_eq!(client.get("/version").finish(), 200);
        client
    }

    pub fn get(&self, path: &str) -> OpenRequest {
        self.start("GET", path, true)
    }

    /// Starts a request with a JSON body, which [`OpenRequest::send`] supplies.
    pub fn start_post(&self, path: &str) -> OpenRequest {
        self.start("POST", path, false)
    }

    pub fn post(&self, path: &str, json: &str) -> OpenRequest {
        let mut request = self.start_post(path);
        request.send(json);
        request.end_body();
        request
    }

    fn start(&self, method: &str, path: &str, is_complete: bool) -> OpenRequest {
        let request = Request::builder()
            .method(method)
            .uri(format!("https://localhost{path}"))
            .header("content-type", "application/json")
            .body(());

        let request = request.expect("the request is valid");
        let sent = self.0.clone().send_request(request, is_complete);
        let (response, upload) = sent.expect("the connection is open");
        OpenRequest { response, upload }
    }
}

impl OpenRequest {
    pub fn send(&mut self, text: &str) {
        let sent = self.upload.send_data(text.to_owned().into(), false);
        sent.expect("the request is open");
    }

    pub fn end_body(&mut self) {
        let sent = self.upload.send_data(Bytes::new(), true);
        sent.expect("the request is open");
    }

    pub fn cancel(mut self) {
        self.upload.send_reset(Reason::CANCEL);
    }

    #[track_caller]
    pub fn response(self) -> OpenResponse {
        let response = block_on(self.response).expect("the server responds");
        OpenResponse {
            status: response.status().as_u16(),
            body: response.into_body(),
        }
    }

    /// Reads the whole response, and returns its status.
    #[track_caller]
    pub fn finish(self) -> u16 {
        let response = self.response();
        let status = response.status;
        response.read().expect("the response is complete");
        status
    }
}

impl OpenResponse {
    #[track_caller]
    pub fn read(mut self) -> Result<Vec<u8>, h2::Error> {
        block_on(async {
            let mut body = Vec::new();
            while let Some(chunk) = self.body.data().await {
                let chunk = chunk?;
                self.body.flow_control().release_capacity(chunk.len())?;
                body.extend_from_slice(&chunk);
            }
            Ok(body)
        })
    }
}
