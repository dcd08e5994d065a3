//! While memory is plentiful, the kernel finishes a paused download after the server has closed its
//! connection. While sockets are full, it holds little of the download.

use super::*;
use crate::memory::SocketMemory;

/// More than a socket accepts with the limit on unsent data, and less than it accepts without it.
const DOWNLOAD_LEN: usize = 768 * 1024;
const UPGRADE: &str =
    "GET /shell HTTP/1.1\r\nHost: h\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n";

async fn shell(Extension(connection): Extension<Connection>, request: Request<Body>) -> StatusCode {
    let upgrade = hyper::upgrade::on(request);
    connection.set_tunnel(Box::pin(async move {
        let mut client = hyper_util::rt::TokioIo::new(upgrade.await.unwrap());
        client.write_all(&vec![0; DOWNLOAD_LEN]).await.unwrap();
    }));
    StatusCode::SWITCHING_PROTOCOLS
}

/// Returns a client that has read the first byte of the download.
async fn start_download(request: &str, limits: Limits) -> (TestServer, TcpStream) {
    let router = Router::new()
        .route("/", get(async || vec![0; DOWNLOAD_LEN]))
        .route("/shell", get(shell));
    let server = start_server(router, limits, None).await;

    let mut client = TcpStream::connect(server.address).await.unwrap();
    client.write_all(request.as_bytes()).await.unwrap();
    while client.read_u8().await.unwrap() != 0 {}
    (server, client)
}

async fn received_after_shutdown(request: &str) -> usize {
    let (server, mut client) = start_download(request, limits()).await;

    server.stop.send(()).unwrap();
    drop(server.task.await.unwrap());

    1 + client.read_to_end(&mut Vec::new()).await.unwrap()
}

#[tokio::test]
async fn kernel_holds_little_of_a_paused_download_while_sockets_are_full() {
    let limits = Limits {
        socket_memory: || Some(SocketMemory { held: 1, free: 0 }),
        ..limits()
    };
    for request in [GET, UPGRADE] {
        let (server, client) = start_download(request, limits).await;

        // On a paused clock, a timer expires only after the server has written all that it can.
        skip_time(Duration::from_secs(10)).await;

        let row = (0..100).find_map(|_| server_socket_fields(&server, &client));
        let row = row.expect("the connection is open");
        let (send_queue, _receive_queue) = row[4].split_once(':').unwrap();
        let held = usize::from_str_radix(send_queue, 16).unwrap();
        assert!(held < DOWNLOAD_LEN / 2, "{held} bytes for {request:?}");
    }
}

#[tokio::test]
async fn paused_response_arrives_whole_after_shutdown() {
    assert_eq!(received_after_shutdown(GET).await, DOWNLOAD_LEN);
}

#[tokio::test]
async fn paused_shell_output_arrives_whole_after_shutdown() {
    assert_eq!(received_after_shutdown(UPGRADE).await, DOWNLOAD_LEN);
}
