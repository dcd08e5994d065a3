//! A listener with `keeps_idle_connections` closes no connection that client-go may still reuse.

use super::*;

const CLIENT_GO_IDLE_TIMEOUT: Duration = Duration::from_secs(90);

/// Starts a server, and opens a connection that it has accepted but that has sent nothing.
async fn open_connection() -> (TestServer, TcpStream) {
    let limits = Limits {
        keeps_idle_connections: true,
        max_connection_age: Duration::from_mins(5),
        shutdown_timeout: Duration::from_mins(5),
        ..limits()
    };
    let server = start_server(hello_router(), limits, None).await;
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
async fn spare_connection_does_not_delay_shutdown() {
    let (server, _stream) = open_connection().await;
    skip_time(limits().header_timeout).await;

    server.stop.send(()).unwrap();

    let stopped = tokio::time::timeout(Duration::from_secs(30), server.task).await;
    stopped.expect("the server stops").unwrap();
}
