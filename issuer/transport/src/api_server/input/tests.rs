use std::io;
use std::time::Duration;

use axum::body::HttpBody as _;
use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt as _;
use tokio::io::{AsyncWriteExt as _, Interest, copy, sink};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::super::test_support::{acceptor_and_ca, read_head};
use super::super::transport::MAX_POOLED_UPLOADS;
use super::super::{ApiServer, NoDeadline, anonymous_config};
use super::*;

const POD: &str = "/api/v1/namespaces/a/pods/b/proxy";
const TIMEOUT: Duration = Duration::from_secs(180);

/// Returns a body that stalls after its first line, and a sender that is closed with the body.
fn stalled_body() -> (Body, oneshot::Sender<&'static str>) {
    let (sender, rest) = oneshot::channel();
    let chunks = stream::iter([Ok("name: a\n")]).chain(stream::once(rest));
    (Body::from_stream(chunks), sender)
}

/// No socket buffer holds the first chunk, so hyper waits to write it, and does not poll the body.
fn blocking_body() -> Body {
    Body::from_stream(stream::iter([io::Result::Ok(vec![0; 64 << 20])]).chain(stream::pending()))
}

fn upload(path: &str, body: Body) -> (Request<Body>, Input) {
    let mut request = Request::post(path).body(body).unwrap();
    if path == POD {
        request.extensions_mut().insert(NoDeadline);
    }

    let input = Input::track(&mut request).unwrap();
    (request, input)
}

/// Sends a request, and returns the server's socket once the headers have arrived.
async fn send(request: Request<Body>) -> TcpStream {
    let (api_server, listener) = server_that_does_not_read().await;
    send_to(&api_server, &listener, request).await
}

async fn server_that_does_not_read() -> (ApiServer, TcpListener) {
    let (_, ca) = acceptor_and_ca();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let api_server = ApiServer::new(&anonymous_config(&url, Some(&ca)).unwrap()).unwrap();
    (api_server, listener)
}

async fn send_to(
    api_server: &ApiServer,
    listener: &TcpListener,
    request: Request<Body>,
) -> TcpStream {
    let api_server = api_server.clone();
    tokio::spawn(async move { api_server.send(request).await.map(drop) });

    let (mut socket, _) = listener.accept().await.unwrap();
    read_head(&mut socket).await;
    socket
}

/// Returns the number of bytes that arrive until the connection is closed or reset.
async fn read_rest(socket: &mut TcpStream) -> io::Result<u64> {
    timeout(TIMEOUT, copy(socket, &mut sink())).await.unwrap()
}

/// Does not read, because the rest of the data could then arrive before the reset.
async fn assert_is_reset(socket: &TcpStream) {
    let failure = timeout(TIMEOUT, socket.ready(Interest::ERROR)).await;
    failure.unwrap().unwrap();

    let error = socket.take_error().unwrap().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
}

#[test]
fn does_not_track_a_small_write() {
    let mut request = Request::post(POD).body(Body::from("{}")).unwrap();

    assert!(Input::track(&mut request).is_none());
}

#[tokio::test]
async fn cancelled_body_is_released_and_never_ends() {
    let (body, client) = stalled_body();
    let (request, input) = upload(POD, body);
    let mut body = request.into_body();
    body.frame().await.unwrap().unwrap();

    drop(input);

    assert!(client.is_closed());
    assert!(!body.is_end_stream());
    assert!(body.frame().await.unwrap().is_err());
}

#[test]
fn body_is_released_once_it_is_no_longer_sent() {
    let (body, client) = stalled_body();
    let (request, _input) = upload(POD, body);

    drop(request);

    assert!(client.is_closed());
}

#[tokio::test]
async fn cancelling_a_stalled_write_closes_its_pooled_connection() {
    let (body, _client) = stalled_body();
    let (request, input) = upload("/api/v1/namespaces", body);
    let mut socket = send(request).await;

    drop(input);

    let one_chunk = "8\r\nname: a\n\r\n";
    assert!(read_rest(&mut socket).await.unwrap() <= one_chunk.len() as u64);
}

#[tokio::test]
async fn cancelling_an_upload_resets_the_socket_of_a_hung_pod() {
    let (request, input) = upload(POD, blocking_body());
    let socket = send(request).await;

    drop(input);

    assert_is_reset(&socket).await;
}

#[tokio::test]
async fn write_behind_many_stalled_ones_can_be_reset() {
    let (api_server, listener) = server_that_does_not_read().await;
    let mut writes = Vec::new();
    for _ in 0..=MAX_POOLED_UPLOADS {
        let (request, input) = upload("/api/v1/namespaces", blocking_body());
        writes.push((input, send_to(&api_server, &listener, request).await));
    }
    let (input, socket) = writes.pop().unwrap();

    drop(input);

    assert_is_reset(&socket).await;
}

#[tokio::test]
async fn complete_upload_arrives_after_its_request_has_ended() {
    const LEN: usize = 32 << 20;
    let (request, input) = upload(POD, Body::from(vec![0; LEN]));
    let mut socket = send(request).await;

    drop(input);

    let mut body = tokio::io::AsyncReadExt::take(&mut socket, LEN as u64);
    assert_eq!(copy(&mut body, &mut sink()).await.unwrap(), LEN as u64);
}

#[tokio::test]
async fn discarding_input_spares_a_pooled_connection() {
    let (request, input) = upload("/api/v1/namespaces", Body::from(vec![0; 20_000]));
    let mut socket = send(request).await;

    input.discard();
    drop(input);

    let response = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n";
    socket.write_all(response).await.unwrap();
    assert_eq!(read_rest(&mut socket).await.unwrap(), 20_000);
}
