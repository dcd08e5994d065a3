//! Tests the recorder with an S3 bucket that allows creating objects, but not overwriting them: its
//! policy requires `If-None-Match`.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::header::{ETAG, IF_NONE_MATCH};
use axum::http::{Response, StatusCode};
use futures_util::future::BoxFuture;
use gatepass_core::shell::frames::Channel;
use gatepass_recordings::storage::Storage;
use object_store::ClientOptions;
use object_store::aws::AmazonS3Builder;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use tokio::time::sleep;

use super::{Fixture, HOUR};
use crate::gateway::RecordingMode;

/// Replaces the S3 client's transport, so that no socket is opened and the clock can stay paused.
#[derive(Clone, Debug, Default)]
struct Bucket(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    keys: Vec<String>,
    loses_next_response: bool,
    breaks_next_connection: bool,
    forbids_all_writes: bool,
    /// The response to `If-None-Match` if the server does not support it. Such a server also
    /// forbids overwriting without it.
    unsupported_status: Option<StatusCode>,
    conditional_writes: usize,
}

impl Bucket {
    async fn open_shell(&self) -> Fixture {
        self.open_shell_in(RecordingMode::BestEffort).await
    }

    async fn open_shell_in(&self, mode: RecordingMode) -> Fixture {
        let client = AmazonS3Builder::new()
            .with_bucket_name("shells")
            .with_region("test")
            .with_endpoint("https://127.0.0.1")
            .with_access_key_id("id")
            .with_secret_access_key("secret")
            .with_http_connector(self.clone());
        let storage = Storage::new(Arc::new(client.build().unwrap()));
        let shell = Fixture::with_options(mode, 1, false, Some(storage), None).await;
        sleep(HOUR).await;
        shell
    }

    /// Returns `None` if the response is lost.
    fn put(&self, key: &str, is_conditional: bool) -> Option<StatusCode> {
        let mut state = self.0.lock().unwrap();
        state.conditional_writes += usize::from(is_conditional);
        let exists = state.keys.iter().any(|stored| stored == key);
        match (state.unsupported_status, is_conditional) {
            _ if state.forbids_all_writes => return Some(StatusCode::FORBIDDEN),
            (None, false) => return Some(StatusCode::FORBIDDEN),
            (None, true) if exists => return Some(StatusCode::PRECONDITION_FAILED),
            (Some(status), true) => return Some(status),
            (Some(_), false) if exists => return Some(StatusCode::FORBIDDEN),
            _ => {}
        }
        state.keys.push(key.to_owned());
        (!std::mem::take(&mut state.loses_next_response)).then_some(StatusCode::OK)
    }

    fn segment_numbers(&self) -> Vec<u32> {
        let state = self.0.lock().unwrap();
        let parse_number = |key: &String| {
            key.strip_suffix(".age")?
                .rsplit_once('/')?
                .1
                .parse::<u32>()
                .ok()
        };
        state.keys.iter().filter_map(parse_number).collect()
    }
}

impl HttpConnector for Bucket {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Bucket {
    fn call<'a, 'future>(
        &'a self,
        request: HttpRequest,
    ) -> BoxFuture<'future, Result<HttpResponse, HttpError>>
    where
        'a: 'future,
        Self: 'future,
    {
        let status = self.put(
            request.uri().path(),
            request.headers().contains_key(IF_NONE_MATCH),
        );
        let is_broken = std::mem::take(&mut self.0.lock().unwrap().breaks_next_connection);
        Box::pin(async move {
            if is_broken {
                return Err(HttpError::new(
                    HttpErrorKind::Interrupted,
                    std::io::Error::other("connection reset"),
                ));
            }
            let Some(status) = status else {
                return pending().await;
            };
            let response = Response::builder().status(status).header(ETAG, "\"1\"");
            Ok(response
                .body(HttpResponseBody::from(String::new()))
                .unwrap())
        })
    }
}

#[tokio::test(start_paused = true)]
async fn continues_after_timed_out_write_that_was_stored() {
    for unsupported_status in [None, Some(StatusCode::NOT_IMPLEMENTED)] {
        let bucket = Bucket::default();
        bucket.0.lock().unwrap().unsupported_status = unsupported_status;
        let mut shell = bucket.open_shell().await;
        bucket.0.lock().unwrap().loses_next_response = true;
        shell.server_sends(Channel::Stdout, b"first").await;
        sleep(Duration::from_secs(30)).await;
        shell.assert_failure_metric("continued");
        shell.server_sends(Channel::Stdout, b"second").await;
        sleep(Duration::from_secs(30)).await;
        assert_eq!(bucket.segment_numbers(), [0, 1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn falls_back_once_without_conditional_writes() {
    for status in [StatusCode::NOT_IMPLEMENTED, StatusCode::BAD_REQUEST] {
        let bucket = Bucket::default();
        bucket.0.lock().unwrap().unsupported_status = Some(status);
        let mut shell = bucket.open_shell().await;
        shell.server_sends(Channel::Stdout, b"first").await;
        sleep(Duration::from_secs(30)).await;
        assert_eq!(bucket.segment_numbers(), [0, 1]);
        assert_eq!(bucket.0.lock().unwrap().conditional_writes, 1);

        // The server is upgraded, and its policy now requires the condition.
        bucket.0.lock().unwrap().unsupported_status = None;
        shell.server_sends(Channel::Stdout, b"second").await;
        sleep(Duration::from_secs(30)).await;
        assert_eq!(bucket.segment_numbers(), [0, 1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn broken_connection_does_not_close_shell() {
    let bucket = Bucket::default();
    let mut shell = bucket.open_shell_in(RecordingMode::Required).await;
    bucket.0.lock().unwrap().breaks_next_connection = true;
    for output in [b"one", b"two"] {
        shell.server_sends(Channel::Stdout, output).await;
        sleep(Duration::from_secs(30)).await;
    }
    assert_eq!(bucket.segment_numbers(), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn keeps_segment_while_all_writes_are_forbidden() {
    let bucket = Bucket::default();
    let mut shell = bucket.open_shell().await;
    bucket.0.lock().unwrap().forbids_all_writes = true;
    shell.server_sends(Channel::Stdout, b"first").await;
    sleep(Duration::from_millis(30_500)).await;
    assert_eq!(bucket.segment_numbers(), [0]);
    bucket.0.lock().unwrap().forbids_all_writes = false;
    sleep(Duration::from_secs(30)).await;
    assert_eq!(bucket.segment_numbers(), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn logs_a_segment_that_already_exists_and_continues() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().unwrap()));
    // With only one dispatcher, tracing caches a log statement as disabled if another test's
    // thread reaches it first.
    let _second_dispatcher = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let _logging = tracing::subscriber::set_default(subscriber.finish());
    let bucket = Bucket::default();
    let mut shell = bucket.open_shell_in(RecordingMode::Required).await;
    let next_key = bucket.0.lock().unwrap().keys[0].replace("0.age", "1.age");
    bucket.put(&next_key, true);

    for output in [b"one", b"two"] {
        shell.server_sends(Channel::Stdout, output).await;
        sleep(Duration::from_secs(30)).await;
    }

    assert_eq!(bucket.segment_numbers(), [0, 1, 2]);
    let log = std::fs::read_to_string(log.path()).unwrap();
    assert_eq!(log.matches("segment already exists").count(), 1, "{log}");
}
