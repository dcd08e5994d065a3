//! A connection survives a request whose body is not read, unless the response announces its close.

use super::*;

const MIB: usize = 1024 * 1024;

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
    let chunked = format!("{MIB:x}\r\n{plain}\r\n0\r\n\r\n");
    let length = format!("Content-Length: {MIB}");

    for (path, header, body, status) in [
        ("/", &*length, &plain, 405),
        ("/", "Transfer-Encoding: chunked", &chunked, 405),
        ("/read", &*length, &plain, 200),
        ("/read", "Transfer-Encoding: chunked", &chunked, 200),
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

    assert_announces_close(&mut stream, 405).await;
}

#[tokio::test]
async fn discards_at_most_4_mib() {
    let body = vec![b'x'; 4 * MIB + 1];
    let (_server, mut stream) = start_post("/", &format!("Content-Length: {}", body.len())).await;

    stream.write_all(&body).await.unwrap();

    assert_announces_close(&mut stream, 405).await;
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
