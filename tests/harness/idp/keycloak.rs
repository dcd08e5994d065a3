//! A real Keycloak with an in-memory database.

mod step_up;

use std::ops::Deref;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use super::{CLIENT_ID, Provider};
use crate::net::http::{Http, HttpResponse, free_port};
use crate::net::pki::TestCa;
use crate::system::paths::{keycloak, root};
use crate::system::process::{ManagedProcess, StopSignal, within, write_atomically};

/// A running Keycloak. Gatepass's client requires PKCE, and its ID tokens are valid for a minute.
pub struct Keycloak {
    provider: Provider,
    url: String,
    http: Http,
    _process: ManagedProcess,
}

impl Deref for Keycloak {
    type Target = Provider;

    fn deref(&self) -> &Provider {
        &self.provider
    }
}

impl Keycloak {
    /// Starts Keycloak in `dir`. Each of the `users` is in the group `/dev`, except that a user
    /// named `partner` is in `/partners/dev`. The IDs of the users and of `/dev` are their names.
    pub fn start(dir: &Path, users: &[&str]) -> Self {
        Self::with_realm(dir, &realm(users))
    }

    fn with_realm(dir: &Path, realm: &Value) -> Self {
        std::fs::create_dir_all(dir).expect("the test directory is writable");
        let test_ca = TestCa::new("Keycloak");
        test_ca.server().write(dir, "tls");
        write_atomically(&dir.join("ca.crt"), &test_ca.pem());
        let port = free_port();
        let url = format!("https://localhost:{port}");
        let mut command = Command::new(keycloak());
        command
            .args([
                "start",
                "--optimized",
                "--cache=local",
                "--http-host=127.0.0.1",
            ])
            .args([format!("--https-port={port}"), format!("--hostname={url}")])
            .env("KC_HTTPS_CERTIFICATE_FILE", dir.join("tls.crt"))
            .env("KC_HTTPS_CERTIFICATE_KEY_FILE", dir.join("tls.key"))
            .env("KC_BOOTSTRAP_ADMIN_USERNAME", "admin")
            .env("KC_BOOTSTRAP_ADMIN_PASSWORD", "admin")
            // Without the optimizing compiler, a short run uses much less CPU time.
            .env("JAVA_OPTS_APPEND", "-XX:TieredStopAtLevel=1");
        let log = dir.join("idp.log");
        let server = Self {
            provider: Provider {
                issuer: format!("{url}/realms/test"),
                ca: test_ca.pem(),
                ca_file: dir.join("ca.crt"),
                pin_file: dir.join("unused"),
            },
            url,
            http: Http::trusting(&test_ca.pem()),
            _process: ManagedProcess::spawn("Keycloak", &command, &log, None, StopSignal::Term),
        };
        within(
            Duration::from_secs(600),
            "Keycloak is ready (see idp.log)",
            || server.admin_token(),
        );
        server.admin("POST", "", realm);
        server
    }

    /// Registers a confidential client with a service account, and returns that account's ID. The
    /// client also accepts users' passwords, as it does if an administrator leaves that flow on.
    pub fn add_service_account(&self, client_id: &str, secret: &str) -> String {
        let client = json!({
            "id": client_id,
            "clientId": client_id,
            "secret": secret,
            "publicClient": false,
            "serviceAccountsEnabled": true,
            "standardFlowEnabled": false,
            "directAccessGrantsEnabled": true,
        });
        self.admin("POST", "/test/clients", &client);

        let path = format!("/test/clients/{client_id}/service-account-user");
        let account = self.admin("GET", &path, &json!({})).json();
        account["id"].as_str().expect("an ID").to_owned()
    }

    /// Disables an account, as an administrator does to offboard a user.
    pub fn disable(&self, user: &str) {
        self.admin(
            "PUT",
            &format!("/test/users/{user}"),
            &json!({"enabled": false}),
        );
    }

    /// Removes a user from the group `dev`.
    pub fn remove_from_group(&self, user: &str) {
        self.admin(
            "DELETE",
            &format!("/test/users/{user}/groups/dev"),
            &json!({}),
        );
    }

    fn admin_token(&self) -> Option<String> {
        let url = format!("{}/realms/master/protocol/openid-connect/token", self.url);
        let form = "grant_type=password&client_id=admin-cli&username=admin&password=admin";
        let response = self.http.send(
            "POST",
            &url,
            &[("content-type", "application/x-www-form-urlencoded")],
            form.into(),
        );
        let tokens = response
            .ok()
            .filter(|response| response.status == 200)?
            .json();
        Some(format!("Bearer {}", tokens["access_token"].as_str()?))
    }

    fn admin(&self, method: &str, path: &str, body: &Value) -> HttpResponse {
        let token = self.admin_token().expect("the administrator can log in");
        let headers = [
            ("authorization", token.as_str()),
            ("content-type", "application/json"),
        ];
        let response = self.http.send(
            method,
            &format!("{}/admin/realms{path}", self.url),
            &headers,
            body.to_string().into(),
        );
        let response = response.expect("Keycloak responds");
        assert!(
            response.status < 300,
            "{method} {path}: {}",
            String::from_utf8_lossy(&response.body)
        );
        response
    }
}

/// The mapper follows the manual.
fn documents_full_paths() -> bool {
    let page = std::fs::read_to_string(root().join("docs/identity-providers.md"));
    page.expect("the page exists")
        .contains("*Full group path* on")
}

fn realm(users: &[&str]) -> Value {
    let user = |name: &&str| {
        json!({
            "id": name,
            "username": name,
            "enabled": true,
            "email": format!("{name}@example.com"),
            "firstName": name,
            "lastName": name,
            "groups": [if *name == "partner" { "/partners/dev" } else { "/dev" }],
            "realmRoles": ["offline_access"],
            "credentials": [{"type": "password", "value": format!("{name}-pw")}],
        })
    };
    let groups_mapper = json!({
        "name": "groups",
        "protocol": "openid-connect",
        "protocolMapper": "oidc-group-membership-mapper",
        "config": {"claim.name": "groups", "full.path": documents_full_paths().to_string(), "id.token.claim": "true"},
    });
    json!({
        "realm": "test",
        "enabled": true,
        "accessTokenLifespan": 60,
        "groups": [
            {"id": "dev", "name": "dev"},
            {"name": "partners", "subGroups": [{"name": "dev"}]},
        ],
        "users": users.iter().map(user).collect::<Vec<_>>(),
        "clients": [{
            "clientId": CLIENT_ID,
            "publicClient": true,
            "redirectUris": ["http://127.0.0.1/callback"],
            "protocolMappers": [groups_mapper],
            "attributes": {
                "pkce.code.challenge.method": "S256",
                "oauth2.device.authorization.grant.enabled": "true",
                "oauth2.device.polling.interval": "1",
            },
        }],
    })
}
