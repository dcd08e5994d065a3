//! A second API server that can share a load balancer with the first.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use reqwest::header::{HeaderMap, STRICT_TRANSPORT_SECURITY};

use super::{Cluster, FLAGS_FILE, spawn_api_server};
use crate::net::http::{Http, free_port};
use crate::net::line::Line;
use crate::system::paths::haproxy;
use crate::system::process::{ManagedProcess, StopSignal, until, write_atomically};

/// It has the cluster's serving certificate and service account key, but neither the issuer's CA
/// nor its webhooks.
pub struct Twin {
    pub port: u16,
    pub process: ManagedProcess,
    /// This server's own route to etcd.
    pub etcd: Line,
    dir: PathBuf,
}

impl Twin {
    pub fn start(cluster: &Cluster) -> Self {
        let dir = cluster.dir.join("twin");
        fs::create_dir_all(&dir).expect("the test directory is writable");
        for name in [
            "apiserver.crt",
            "apiserver.key",
            "service-accounts.key",
            "service-accounts.pub",
        ] {
            fs::copy(cluster.dir.join(name), dir.join(name)).expect("the cluster has the file");
        }
        write_atomically(&dir.join("client-ca.crt"), &cluster.admin_ca.pem());
        let flags = format!(
            "--service-account-issuer={}\n--strict-transport-security-directives=max-age=1",
            cluster.url
        );
        write_atomically(&dir.join(FLAGS_FILE), &flags);

        let etcd_address = cluster.etcd_url.trim_start_matches("http://").parse();
        let etcd = Line::to_address(etcd_address.expect("an address"));
        let port = free_port();
        let process = spawn_api_server(&dir, port, &url_of(&etcd), None);

        let http = Http::trusting(&cluster.ca);
        let url = format!("https://localhost:{port}/readyz");
        until("the twin is ready", || http.responds_ok(&url));
        Self {
            port,
            process,
            etcd,
            dir,
        }
    }

    /// Whether a response comes from a twin. No other API server has the flag for this header.
    pub fn has_sent(headers: &HeaderMap) -> bool {
        headers.contains_key(STRICT_TRANSPORT_SECURITY)
    }

    /// Kills the server, and starts it again without waiting until it is ready.
    pub fn restart(&mut self) {
        self.process.stop();
        self.process = spawn_api_server(&self.dir, self.port, &url_of(&self.etcd), None);
    }

    /// Starts HAProxy, and returns it with its port. New connections go to the twin while that is
    /// ready, and otherwise to the cluster's first server. Open connections are left alone.
    pub fn start_haproxy(&self, cluster: &Cluster) -> (ManagedProcess, u16) {
        let (port, twin_port, first_port) = (free_port(), self.port, cluster.port());
        let config = format!(
            "global
  nbthread 1
  maxconn 200
listen api
  bind 127.0.0.1:{port}
  timeout connect 5s
  timeout check 3s
  timeout client 1h
  timeout server 1h
  option redispatch
  option httpchk GET /readyz
  server twin 127.0.0.1:{twin_port} check check-ssl verify none inter 2s fall 2
  server first 127.0.0.1:{first_port} backup
"
        );
        let file = self.dir.join("haproxy.cfg");
        write_atomically(&file, &config);

        let mut command = Command::new(haproxy());
        command.arg("-f").arg(file);
        let log = self.dir.join("haproxy.log");
        (
            ManagedProcess::spawn("HAProxy", &command, &log, None, StopSignal::Kill),
            port,
        )
    }
}

fn url_of(etcd: &Line) -> String {
    format!("http://127.0.0.1:{}", etcd.port)
}
