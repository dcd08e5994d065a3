//! The dashboard's login, without Headlamp or a real browser.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};

use crate::issuer::IssuerSetup;
use crate::system::paths::asset;
use crate::system::process::write_secret;
use crate::world::World;

/// Enables the dashboard with an empty frontend. The provider needs the setting `webRedirect`.
pub fn enable(setup: &IssuerSetup) {
    write_secret(&setup.dir.join("secret"), "web secret");
    let headlamp = setup.dir.join("headlamp");
    fs::create_dir(&headlamp).expect("the directory is writable");
    fs::write(headlamp.join("index.html"), "headlampBaseUrl = __baseUrl__")
        .expect("the directory is writable");

    setup.edit(|config| {
        config["web"] = json!({
            "headlamp": headlamp,
            "clientId": "gatepass-web",
            "clientSecretFile": "secret",
        });
    });
}

/// Returns the `Cookie` header of a new browser session.
pub fn log_in(world: &World, user: &str) -> String {
    let open = |url: &str, cookie: &str| {
        let headers = [("sec-fetch-dest", "document"), ("cookie", cookie)];
        let response = world.issuer.http.send("GET", url, &headers, Vec::new());
        let headers = response.expect("the issuer responds").headers;
        let text = |value: &reqwest::header::HeaderValue| value.to_str().expect("ASCII").to_owned();
        let cookies = headers.get_all("set-cookie").iter().map(text);
        let pairs: Vec<_> = cookies
            .map(|cookie| cookie.split(';').next().expect("a pair").to_owned())
            .collect();
        (text(&headers["location"]), pairs.join("; "))
    };
    let (login_page, pending_login) = open(&format!("{}/ui/", world.issuer.url), "");
    let mut browser = Command::new("python3");
    browser.arg(asset("idp/browser-http.py"));
    browser.args(["--user", user, "--no-deliver", "--ca"]);
    let output = browser.arg(&world.idp.ca_file).arg(login_page).output();
    let result: Value =
        serde_json::from_slice(&output.expect("python3 runs").stdout).expect("JSON");
    let (_, cookie) = open(
        result["final"].as_str().expect("the callback URL"),
        &pending_login,
    );
    cookie
}
