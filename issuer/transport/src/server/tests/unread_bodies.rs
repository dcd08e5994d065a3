//! A connection survives a request whose body is not read, unless the response announces its close.

use tokio::task::spawn_blocking;

use super::*;

const MIB: usize = 1024 * 1024;
const CHUNKED: &str = "Transfer-Encoding: chunked";

/// Starts a server, and sends it the head of a request. `/` refuses the request without reading it.
async fn start_post(path: &str, headers: &str) -> (TestServer, TcpStream) {
    let router = hello_router()
        .route("/read", post(async |_body: String| ()))
        .route("/echo", post(async |body: Body| body));
    let server = start_server(router, limits(), None).await;

    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let head = format!("POST {path} HTTP/1.1\r\nHost: h\r\n{headers}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    (server, stream)
}

fn chunked(body: &str) -> String {
    format!("{:x}\r\n{body}\r\n0\r\n\r\n", body.len())
}

/// Asserts that the server refuses the request without waiting for a timer.
async fn assert_refuses_at_once(stream: &mut TcpStream) {
    // A paused clock does not advance while a blocking task runs.
    tokio::time::pause();
    let (_sender, receiver) = std::sync::mpsc::channel::<()>();
    let watchdog = spawn_blocking(move || receiver.recv_timeout(Duration::from_secs(60)));

    tokio::select! {
        () = assert_announces_close(stream, 405) => {}
        _ = watchdog => panic!("the server waits for the body"),
    }
}

async fn read_head(stream: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.expect("the server responds").into());
    }
    head
}

async fn assert_announces_close(stream: &mut TcpStream, status: u16) {
    let head = read_head(stream).await;
    assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
    assert!(head.contains("connection: close"), "{head}");
}

#[tokio::test]
async fn connection_is_reusable_after_a_complete_body() {
    let plain = "x".repeat(MIB);
    let chunked = chunked(&plain);
    let length = format!("Content-Length: {MIB}");

    for (path, header, body, status) in [
        ("/", &*length, &plain, 405),
        ("/", CHUNKED, &chunked, 405),
        ("/read", &*length, &plain, 200),
        ("/read", CHUNKED, &chunked, 200),
    ] {
        let (_server, mut stream) = start_post(path, header).await;
        stream.write_all(body.as_bytes()).await.unwrap();

        let head = read_head(&mut stream).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{head}");
        assert!(send(&mut stream, GET_AND_CLOSE).await.ends_with("hello"));
    }
}

#[tokio::test]
async fn stops_waiting_for_a_stalled_body() {
    let (_server, mut stream) = start_post("/", "Content-Length: 1").await;

    let refusal = assert_announces_close(&mut stream, 405);
    let refused = tokio::time::timeout(Duration::from_secs(30), refusal).await;
    refused.expect("the server stops waiting");
}

#[tokio::test]
async fn discards_at_most_4_mib() {
    let (_server, mut stream) = start_post("/", CHUNKED).await;

    let body = chunked(&"x".repeat(4 * MIB + 1));
    stream.write_all(body.as_bytes()).await.unwrap();

    assert_announces_close(&mut stream, 405).await;
}

#[tokio::test]
async fn does_not_wait_for_a_body_that_is_declared_too_large() {
    let (_server, mut stream) = start_post("/", "Content-Length: 1000000000").await;

    assert_refuses_at_once(&mut stream).await;
}

#[tokio::test]
async fn shutdown_does_not_wait_for_a_stalled_body() {
    let (server, mut stream) = start_post("/", "Content-Length: 1").await;
    // The server accepts connections in order.
    let mut later_stream = TcpStream::connect(server.address).await.unwrap();
    send(&mut later_stream, GET_AND_CLOSE).await;

    server.stop.send(()).unwrap();
    skip_time(Duration::from_secs(1)).await;

    assert_refuses_at_once(&mut stream).await;
}

#[tokio::test]
async fn connection_is_reusable_after_100_continue() {
    let headers = format!("{CHUNKED}\r\nExpect: 100-continue");
    let (_server, mut stream) = start_post("/read", &headers).await;
    assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 100"));

    stream.write_all(chunked("x").as_bytes()).await.unwrap();

    assert!(read_head(&mut stream).await.starts_with("HTTP/1.1 200"));
    assert!(send(&mut stream, GET_AND_CLOSE).await.ends_with("hello"));
}

#[tokio::test]
async fn refusal_is_not_preceded_by_100_continue() {
    let (_server, mut stream) = start_post("/", "Content-Length: 1\r\nExpect: 100-continue").await;

    assert_announces_close(&mut stream, 405).await;
}

#[tokio::test]
async fn handler_receives_the_whole_body_after_it_has_responded() {
    let (_server, mut stream) = start_post("/echo", "Content-Length: 13").await;
    stream.write_all(b"before, ").await.unwrap();

    assert_announces_close(&mut stream, 200).await;

    assert_eq!(send(&mut stream, "after").await, "before, after");
}
