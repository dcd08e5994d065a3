//! The kernel finishes a download that is still paused when the server closes its connection.

use super::*;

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
async fn start_download(request: &str) -> (TestServer, TcpStream) {
    let router = Router::new()
        .route("/", get(async || vec![0; DOWNLOAD_LEN]))
        .route("/shell", get(shell));
    let server = start_server(router, limits(), None).await;

    let mut client = TcpStream::connect(server.address).await.unwrap();
    client.write_all(request.as_bytes()).await.unwrap();
    while client.read_u8().await.unwrap() != 0 {}
    (server, client)
}

async fn received_after_shutdown(request: &str) -> usize {
    let (server, mut client) = start_download(request).await;

    server.stop.send(()).unwrap();
    drop(server.task.await.unwrap());

    1 + client.read_to_end(&mut Vec::new()).await.unwrap()
}

#[tokio::test]
async fn paused_response_arrives_whole_after_shutdown() {
    assert_eq!(received_after_shutdown(GET).await, DOWNLOAD_LEN);
}

#[tokio::test]
async fn paused_shell_output_arrives_whole_after_shutdown() {
    assert_eq!(received_after_shutdown(UPGRADE).await, DOWNLOAD_LEN);
}
