//! The gateway copies two parts of the API server: how a URL becomes a verb and a resource, and who
//! may impersonate. These tests compare each copy with the original. `tests/run` repeats them on
//! the oldest and the newest Kubernetes.

mod impersonation;
mod request_info;

use harness::net::http::{Http, HttpResponse};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("differential");

type Headers<'a> = &'a [(&'a str, &'a str)];

/// A user's client for either the gateway or the API server.
struct Client {
    http: Http,
    url: String,
    authorization: Option<String>,
}

impl Client {
    fn through_gateway(world: &World, user: &'static str) -> Self {
        world.idp.set_user(user, &json!({"groups": ["compared"]}));
        let (http, authorization) = world.machine(user).credential_at_gateway(&world.issuer);

        Self {
            http,
            url: world.issuer.direct_url(),
            authorization: Some(authorization),
        }
    }

    fn direct(world: &World, user: &str) -> Self {
        let identity = world.cluster.issue_certificate(user, &["compared"]);

        Self {
            http: Http::with_client_cert(&world.cluster.ca, &identity.certificate, &identity.key),
            url: world.cluster.url.clone(),
            authorization: None,
        }
    }

    /// `request` is a method and a URL, such as `GET /api`.
    fn send(&self, request: &str, headers: Headers<'_>, body: &str) -> HttpResponse {
        let (method, path) = request.split_once(' ').expect("a method and a URL");
        let url = format!("{}{path}", self.url);

        let mut headers = headers.to_vec();
        headers.push(("content-type", "application/json"));
        if let Some(authorization) = &self.authorization {
            headers.push(("authorization", authorization));
        }

        self.http
            .send(method, &url, &headers, body.into())
            .expect(request)
    }
}

#[track_caller]
fn assert_no_differences(differences: &[String], compared: usize) {
    eprintln!("{} differences in {compared} requests", differences.len());
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
