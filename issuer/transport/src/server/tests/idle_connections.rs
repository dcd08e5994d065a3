//! A webhook listener closes no connection that client-go may still reuse, unless it stops. It then
//! asks for a retry.

use super::*;

const CLIENT_GO_IDLE_TIMEOUT: Duration = Duration::from_secs(90);
const RETRY: &str = "HTTP/1.1 429 Too Many Requests\r\nRetry-After: 0\r\nConnection: close\r\n\
    Content-Length: 0\r\n\r\n";

/// Starts a server, and opens a connection that it has accepted but that has sent nothing.
async fn open_connection() -> (TestServer, TcpStream) {
    let limits = Limits {
        role: ListenerRole::Webhooks,
        max_connection_age: Duration::from_mins(5),
        shutdown_timeout: Duration::from_mins(5),
        ..limits()
    };
    let router = hello_router().route("/echo", post(async |body: String| body));
    let server = start_server(router, limits, None).await;
    let stream = TcpStream::connect(server.address).await.unwrap();

    // The server accepts connections in order.
    let mut later_stream = TcpStream::connect(server.address).await.unwrap();
    send(&mut later_stream, GET_AND_CLOSE).await;
    (server, stream)
}

async fn get_hello(stream: &mut TcpStream) -> String {
    stream.write_all(GET.as_bytes()).await.unwrap();

    let mut response = String::new();
    while !response.ends_with("hello") {
        response.push(stream.read_u8().await.expect("the server responds").into());
    }
    response
}

#[tokio::test]
async fn connection_is_reusable_until_a_response_announces_its_close() {
    let (_server, mut stream) = open_connection().await;

    // A fourth request would come after the maximum age.
    for is_last in [false, false, true] {
        skip_time(CLIENT_GO_IDLE_TIMEOUT).await;
        let response = get_hello(&mut stream).await;
        assert_eq!(
            response.contains("connection: close"),
            is_last,
            "{response}"
        );
    }

    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn closes_abandoned_connection() {
    let (_server, mut stream) = open_connection().await;

    skip_time(Duration::from_mins(2)).await;

    let read = tokio::time::timeout(Duration::from_secs(30), stream.read_u8()).await;
    assert!(read.expect("the server hangs up").is_err());
}

#[tokio::test]
async fn shutdown_asks_a_spare_connection_to_retry_and_does_not_wait_for_it() {
    let (server, mut stream) = open_connection().await;

    server.stop.send(()).unwrap();

    let stopped = tokio::time::timeout(Duration::from_secs(30), server.task).await;
    stopped.expect("the server stops").unwrap();
    assert_eq!(send(&mut stream, "").await, RETRY);
}

#[tokio::test]
async fn shutdown_asks_an_idle_connection_to_retry() {
    let (server, mut stream) = open_connection().await;
    get_hello(&mut stream).await;

    server.stop.send(()).unwrap();

    assert_eq!(send(&mut stream, "").await, RETRY);
}

#[tokio::test]
async fn request_to_retry_follows_the_response_in_progress() {
    let (server, mut stream) = open_connection().await;
    let head =
        "POST /echo HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\nExpect: 100-continue\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.read_exact(&mut [0; 12]).await.unwrap();
    let mut idle = TcpStream::connect(server.address).await.unwrap();
    get_hello(&mut idle).await;

    server.stop.send(()).unwrap();
    assert_eq!(send(&mut idle, "").await, RETRY);

    let rest = send(&mut stream, "done").await;
    assert!(rest.ends_with(&format!("done{RETRY}")), "{rest}");
}
