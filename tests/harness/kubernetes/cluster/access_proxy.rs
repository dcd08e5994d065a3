//! A proxy in front of the API server that drops the `Impersonate-*` headers.

use std::path::PathBuf;

use axum::Router;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::request::Parts;

use super::Cluster;
use crate::net::http::Http;
use crate::net::server::{listen, serve};

impl Cluster {
    /// Starts the proxy, and returns an issuer kubeconfig that connects through it.
    pub fn issuer_kubeconfig_via_access_proxy(&self) -> PathBuf {
        let (http, upstream) = (Http::trusting(&self.ca), self.url.clone());
        let forward = move |head: Parts, body: Bytes| async move {
            let headers: Vec<_> = ["authorization", "content-type"]
                .into_iter()
                .filter_map(|name| Some((name, head.headers.get(name)?.to_str().ok()?)))
                .collect();
            let url = format!("{upstream}{}", head.uri);

            let request = http.send_async(head.method.as_str(), &url, &headers, body.to_vec());
            let response = request.await.map_err(|_| StatusCode::BAD_GATEWAY)?;
            let status = StatusCode::from_u16(response.status).expect("a status code");
            Ok::<_, StatusCode>((status, response.body))
        };

        let [certificate, key] = ["apiserver.crt", "apiserver.key"]
            .map(|name| std::fs::read(self.dir.join(name)).expect(name));
        let (listener, port) = listen();
        serve(
            listener,
            Router::new().fallback(forward),
            &certificate,
            &key,
        );
        self.issuer_kubeconfig_via(port)
    }
}
