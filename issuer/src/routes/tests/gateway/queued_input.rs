//! What becomes of a client's input when its request ends while the pod does not read. These tests
//! use the real listener, and play the API server's part on its sockets.

use std::future::poll_fn;
use std::io;

use axum::body::Bytes;
use gatepass_transport::api_server::test_support::read_head;
use h2::client::{ResponseFuture, SendRequest};
use h2::{Reason, SendStream};
use tokio::io::{AsyncWriteExt as _, copy, sink};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::closing::{Cause, Listener};
use super::*;

const TIMEOUT: Duration = Duration::from_secs(180);
/// No data has moved for this long if all buffers on the way are full. On a busy machine, a test may
/// continue before that, and then proves less, but does not fail.
const STALL_TIMEOUT: Duration = Duration::from_millis(300);
const PROXY: &str = "/api/v1/namespaces/shop/pods/web/proxy";

struct Fixture {
    gateway: Listener,
    api_server: TcpListener,
}

impl Fixture {
    async fn start() -> Self {
        let api_server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let gateway = Listener::in_front_of(Some(api_server.local_addr().unwrap())).await;
        Self {
            gateway,
            api_server,
        }
    }

    /// Accepts the next request, reads only its headers, and writes `response`.
    async fn accept(&self, response: &str) -> TcpStream {
        let (mut socket, _) = self.api_server.accept().await.unwrap();
        read_head(&mut socket).await;
        socket.write_all(response.as_bytes()).await.unwrap();
        socket
    }

    async fn connect(&self) -> SendRequest<Bytes> {
        let stream = TcpStream::connect(self.gateway.address).await.unwrap();
        let (client, driver) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(driver);
        client
    }

    async fn start_upload(&self) -> (ResponseFuture, SendStream<Bytes>) {
        let mut request = self.gateway.request(PROXY);
        *request.method_mut() = axum::http::Method::POST;
        self.connect().await.send_request(request, false).unwrap()
    }

    /// Returns the client's socket and the API server's.
    async fn open_tunnel(&self) -> (TcpStream, TcpStream) {
        let switch =
            "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n";
        let (mut client, pod) = tokio::join!(self.gateway.open_shell(), self.accept(switch));
        read_head(&mut client).await;
        (client, pod)
    }
}

async fn send_until_stalled(upload: &mut SendStream<Bytes>) {
    upload.reserve_capacity(1 << 30);
    while let Ok(capacity) = timeout(STALL_TIMEOUT, poll_fn(|cx| upload.poll_capacity(cx))).await {
        let chunk = vec![0; capacity.unwrap().unwrap()];
        upload.send_data(chunk.into(), false).unwrap();
    }
}

/// Waits without reading, because a reset must not queue behind the input.
async fn wait_for_reset(pod: &TcpStream) {
    let reset = async {
        while pod.peer_addr().is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let result = timeout(TIMEOUT, reset).await;
    result.expect("the gateway resets its connection to the API server");
}

#[tokio::test]
async fn cancelled_upload_releases_its_socket() {
    let fixture = Fixture::start().await;
    let (_response, mut upload) = fixture.start_upload().await;
    let (pod, ()) = tokio::join!(fixture.accept(""), send_until_stalled(&mut upload));

    upload.send_reset(Reason::CANCEL);

    wait_for_reset(&pod).await;
}

#[tokio::test]
async fn routine_close_resets_the_stream_of_a_stalled_upload() {
    let mut fixture = Fixture::start().await;
    let (response, mut upload) = fixture.start_upload().await;
    let begun = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
    let pod = fixture.accept(begun).await;
    let _response = response.await.unwrap();
    send_until_stalled(&mut upload).await;

    fixture.gateway.close_requests(Cause::LostGroup).await;

    let reset = timeout(TIMEOUT, poll_fn(|context| upload.poll_reset(context))).await;
    assert_eq!(reset.unwrap().unwrap(), Reason::CANCEL);
    wait_for_reset(&pod).await;
}

#[tokio::test]
async fn revocation_discards_the_queued_input_of_a_tunnel() {
    let mut fixture = Fixture::start().await;
    let (mut client, pod) = fixture.open_tunnel().await;
    let chunk = vec![0; 1 << 20];
    while let Ok(written) = timeout(STALL_TIMEOUT, client.write_all(&chunk)).await {
        written.unwrap();
    }

    fixture.gateway.close_requests(Cause::Revocation).await;

    wait_for_reset(&pod).await;
}

#[tokio::test]
async fn tunnel_that_its_client_closes_delivers_the_queued_input() -> io::Result<()> {
    const LEN: usize = 512 * 1024;
    let fixture = Fixture::start().await;
    let (mut client, mut pod) = fixture.open_tunnel().await;

    pod.shutdown().await?;
    let send = async {
        client.write_all(&vec![0; LEN]).await?;
        client.shutdown().await
    };
    let receive = async {
        // Give the tunnel the time to end while its input is queued.
        tokio::time::sleep(STALL_TIMEOUT).await;
        copy(&mut pod, &mut sink()).await
    };

    let ((), received) = tokio::try_join!(send, receive)?;
    assert_eq!(received, LEN as u64);
    Ok(())
}
