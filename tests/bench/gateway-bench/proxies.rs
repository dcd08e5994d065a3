//! Other proxies in front of the same API server, for comparison. They use the issuer's serving
//! certificate.

use std::path::Path;
use std::process::Command;

use harness::idp::CLIENT_ID;
use harness::issuer::exchange::ManualLogin;
use harness::net::http::{Http, free_port};
use harness::system::process::{ManagedProcess, StopSignal, until, write_atomically};
use harness::world::World;

use crate::PODS;
use crate::endpoint::Endpoint;

/// Starts haproxy. It does not authenticate users, and connects to the API server with the
/// certificate of `direct`.
pub(crate) fn start_haproxy(world: &World, direct: &Endpoint) -> (ManagedProcess, Endpoint) {
    let path_of = |name: &str| world.dir.join(name);
    let read = |name| {
        std::fs::read_to_string(world.issuer.dir().join(name)).expect("the issuer's file exists")
    };
    write_atomically(
        &path_of("serving.pem"),
        &(read("serving.crt") + &read("serving.key")),
    );
    let identity = direct
        .identity
        .as_ref()
        .expect("the endpoint has a client certificate");
    let client_pem = format!("{}{}", identity.certificate, identity.key);
    write_atomically(&path_of("client.pem"), &client_pem);
    let port = free_port();
    let config = format!(
        "defaults
  mode http
  timeout connect 5s
  timeout client 1h
  timeout server 1h
listen api-server
  bind 127.0.0.1:{port} ssl crt serving.pem alpn h2,http/1.1
  http-reuse always
  server one 127.0.0.1:{upstream} ssl crt client.pem ca-file {ca} verify required verifyhost localhost
",
        upstream = direct.port,
        ca = world.cluster.ca_file().display(),
    );
    write_atomically(&path_of("haproxy.cfg"), &config);
    let mut command = Command::new("/usr/sbin/haproxy");
    command.args(["-f", "haproxy.cfg"]);
    start(
        world,
        command,
        Endpoint {
            port,
            ..direct.clone()
        },
    )
}

/// Starts a third-party gateway as `PROGRAM PORT IDENTITY-PROVIDER CLIENT-ID`, in a directory that
/// contains the files listed below. Requests to it present the certificate of `direct` and an ID
/// token.
pub(crate) fn start_third_party(
    world: &World,
    direct: &Endpoint,
    program: &Path,
) -> (ManagedProcess, String, Endpoint) {
    for (name, file) in [
        ("serving.crt", world.issuer.dir().join("serving.crt")),
        ("serving.key", world.issuer.dir().join("serving.key")),
        ("admin.kubeconfig", world.cluster.admin_kubeconfig()),
        (
            "client-ca.crt",
            world.cluster.ca_file().with_file_name("client-ca.crt"),
        ),
        ("idp-ca.crt", world.idp.ca_file.clone()),
    ] {
        std::fs::copy(file, world.dir.join(name)).expect("the path exists");
    }
    let port = free_port();
    let token = Some(format!(
        "Bearer {}",
        ManualLogin::new(&world.idp, "alice").id_token
    ));
    let mut command = Command::new(program);
    command.args([&port.to_string(), &world.idp.issuer, CLIENT_ID]);
    let (process, endpoint) = start(
        world,
        command,
        Endpoint {
            port,
            token,
            ..direct.clone()
        },
    );
    let name = program
        .file_name()
        .expect("a program")
        .display()
        .to_string();
    (process, name, endpoint)
}

fn start(
    world: &World,
    mut command: Command,
    mut endpoint: Endpoint,
) -> (ManagedProcess, Endpoint) {
    endpoint.ca.clone_from(&world.issuer.serving_ca);
    let log = world.dir.join("proxies.log");
    let process = ManagedProcess::spawn(
        "a proxy",
        command.current_dir(&world.dir),
        &log,
        None,
        StopSignal::Kill,
    );
    let (identity, token) = endpoint
        .identity
        .as_ref()
        .zip(endpoint.token.as_ref())
        .expect("the endpoint has a certificate and a token");
    let http = Http::with_client_cert(&endpoint.ca, &identity.certificate, &identity.key);
    let url = format!("https://localhost:{}{PODS}/small", endpoint.port);
    until("the proxy is ready (see proxies.log)", || {
        let response = http.send("GET", &url, &[("authorization", token)], Vec::new());
        response.ok().filter(|response| response.status == 200)
    });
    (process, endpoint)
}
