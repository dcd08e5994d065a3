//! A malicious proxy in front of the issuer: it records requests and can rewrite responses.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Body;
use axum::http::Response;
use http_body_util::BodyExt as _;
use serde_json::Value;

use crate::issuer::IssuerSetup;
use crate::net::http::Http;
use crate::net::server::{listen, serve};

/// A recorded request, with the data that the issuer's operator could read.
#[derive(Clone, Debug)]
pub struct RecordedRequest {
    /// Method and path.
    pub line: String,
    /// The `DPoP` header.
    pub proof: Option<String>,
    pub body: Vec<u8>,
}

/// Rewrites a response, given the request's method and path, the status and the body. `None` makes
/// the request hang.
pub type ResponseRewriter = dyn Fn(&str, u16, Value) -> Option<(u16, Value)> + Send + Sync;

/// Poses as the issuer. It records every request and forwards it to the real issuer, optionally
/// rewriting the response.
pub struct Interceptor {
    port: u16,
    recorded: Arc<Mutex<Vec<RecordedRequest>>>,
    rewriter: Arc<Mutex<Option<Arc<ResponseRewriter>>>>,
}

impl Interceptor {
    /// Listens on a free port in front of `issuer`, using the issuer's serving certificate.
    pub fn start(issuer: &IssuerSetup) -> Self {
        let read =
            |name: &str| std::fs::read(issuer.dir.join(name)).expect("`init` wrote the file");
        let http = Http::trusting(&String::from_utf8_lossy(&read("serving-ca.crt")));
        let upstream = issuer.direct_url();
        let recorded = Arc::new(Mutex::new(Vec::new()));
        let rewriter = Arc::new(Mutex::new(None::<Arc<ResponseRewriter>>));
        let (requests, shared_rewriter) = (Arc::clone(&recorded), Arc::clone(&rewriter));
        let router = Router::new().fallback(move |request: axum::extract::Request| {
            let (requests, http, upstream) =
                (Arc::clone(&requests), http.clone(), upstream.clone());
            let rewriter = shared_rewriter
                .lock()
                .expect("the mutex is not poisoned")
                .clone();
            async move { forward(request, &requests, &http, &upstream, rewriter.as_deref()).await }
        });
        let (listener, port) = listen();
        serve(listener, router, &read("serving.crt"), &read("serving.key"));
        Self {
            port,
            recorded,
            rewriter,
        }
    }

    /// Applies `rewriter` to all later responses.
    pub fn rewrite_responses(
        &self,
        rewriter: impl Fn(&str, u16, Value) -> Option<(u16, Value)> + Send + Sync + 'static,
    ) {
        *self.rewriter.lock().expect("the mutex is not poisoned") = Some(Arc::new(rewriter));
    }

    pub fn url(&self) -> String {
        format!("https://localhost:{}", self.port)
    }

    /// Returns the requests received so far.
    pub fn recorded(&self) -> Vec<RecordedRequest> {
        self.recorded
            .lock()
            .expect("the mutex is not poisoned")
            .clone()
    }
}

async fn forward(
    request: axum::extract::Request,
    requests: &Mutex<Vec<RecordedRequest>>,
    http: &Http,
    upstream: &str,
    rewriter: Option<&ResponseRewriter>,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let body = body
        .collect()
        .await
        .expect("the request body is complete")
        .to_bytes()
        .to_vec();
    let header = |name: &str| {
        head.headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .map(str::to_owned)
    };
    let proof = header(gatepass_api::PROOF_HEADER);
    let line = format!("{} {}", head.method, head.uri.path());
    requests
        .lock()
        .expect("the mutex is not poisoned")
        .push(RecordedRequest {
            line,
            proof: proof.clone(),
            body: body.clone(),
        });
    let mut headers = vec![("content-type", "application/json")];
    headers.extend(
        proof
            .as_deref()
            .map(|proof| (gatepass_api::PROOF_HEADER, proof)),
    );
    let url = format!("{upstream}{}", head.uri.path());
    let mut upstream_response = http
        .send_async(head.method.as_str(), &url, &headers, body)
        .await
        .expect("the issuer responds");
    if let Some(rewriter) = rewriter {
        let line = format!("{} {}", head.method, head.uri.path());
        match rewriter(&line, upstream_response.status, upstream_response.json()) {
            Some((status, body)) => {
                (upstream_response.status, upstream_response.body) =
                    (status, body.to_string().into_bytes())
            }
            None => std::future::pending().await,
        }
    }
    let mut response = Response::builder().status(upstream_response.status);
    if let Some(content_type) = upstream_response.headers.get("content-type") {
        response = response.header("content-type", content_type);
    }
    response
        .body(Body::from(upstream_response.body))
        .expect("the response is valid")
}
